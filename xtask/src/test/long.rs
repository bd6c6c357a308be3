//! What `--long` adds to the required tests, and the parts into which that is divided.

use super::plan::{CHAPTERS_AT_ONCE, Job, Load, Runner};
use lab::image::SUITES;

/// A part of `--long`. Each takes less than an hour on 2 processors, with its builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    /// The required tests, with the agent that `cargo install` builds
    Release,
    /// Further rounds, large inputs and second variants of required tests
    Variants,
    /// The limits on speed, each test alone
    Speed,
    /// The store and its recovery, with the etcd of three Debian releases
    Etcd,
    /// The book with each etcd, and its pages in a browser
    Books,
    /// Other systems and whole servers: reboots, upgrades, 30 nodes, Puppet and Ansible
    Machines,
    /// The portable packages
    Portable,
    /// Random faults while clients write and hosts collect exports
    Chaos,
    /// The tests in containers and the book, on the newest Docker
    Docker,
    /// The tests in containers and an example, on Podman
    Podman,
    /// A build for arm64, and a cluster of it under QEMU
    Arm64,
}

impl Part {
    /// Whether the part has tests, besides commands of the toolkit.
    pub(super) fn needs_programs(self) -> bool {
        !matches!(self, Part::Books | Part::Chaos | Part::Docker | Part::Podman)
    }
}

/// Required tests, each with further tests of its behaviour that only `--long` runs. Those are
/// second variants, large inputs, or the same steps with a limit on time.
pub(super) const FURTHER: &[(&str, &[&str])] = &[
    (
        "exchange::publish::plan::tests::export_that_exceeds_the_room_of_its_host_is_refused",
        &["exchange::publish::plan::tests::exports_of_one_host_are_limited_in_size"],
    ),
    (
        "membership::hosts_form_one_cluster_of_the_desired_size",
        &["membership::hosts_form_one_cluster_with_further_seeds"],
    ),
    (
        "hostile::check_rejects_hostile_files_in_bounded_memory",
        &["hostile::timing::check_rejects_each_hostile_file_within_30_seconds"],
    ),
    // Clusters of processes.
    (
        "cluster_commands::secured::cluster_with_own_authority_recovers",
        &[
            "cluster_commands::secured::cluster_recovers_after_all_addresses_changed",
            "cluster_commands::secured::cluster_with_certificate_files_recovers",
        ],
    ),
    (
        "cluster_commands::kept::recovery_from_older_survivor_needs_from_flag",
        &["cluster_commands::kept::recovery_from_named_older_survivor_uses_its_data"],
    ),
    (
        "deploy::changing::second_deploy_runs_only_resources_of_changed_files",
        &[
            "deploy::changing::timing::deploy_reaches_three_hosts_within_two_seconds",
            "deploy::sizes::timing::largest_deploy_delays_no_other_write_by_a_second",
        ],
    ),
    (
        "etcd::three_agents_form_a_cluster",
        &["etcd::timing::three_agents_form_a_cluster_within_5_seconds"],
    ),
    (
        "etcd::full_store_accepts_writes_again_and_keeps_leases",
        &["etcd::timing::full_store_accepts_writes_again_within_5_seconds"],
    ),
    ("etcd::spare_replaces_dead_voter", &["life::timing::clusters_heal_within_their_limits"]),
    (
        "etcd_tls::tokens::three_agents_join_by_tokens",
        &["etcd_tls::tokens::timing::three_agents_join_by_tokens_within_5_seconds"],
    ),
    (
        "life::clients::disconnected_client_keeps_files_and_collects_afterwards",
        &["life::timing::client_collects_within_4_seconds_after_an_outage"],
    ),
    (
        "life::damage::member_rejoins_after_its_log_was_truncated",
        &[
            "life::damage::member_rejoins_after_its_database_was_overwritten",
            "life::damage::member_rejoins_after_its_log_was_overwritten",
            "life::damage::member_rejoins_if_it_has_data_of_another",
            "life::timing::damaged_member_rejoins_within_20_seconds",
        ],
    ),
    (
        "life::joining::joining_host_that_never_answers_blocks_no_other",
        &[
            "life::joining::joining_host_that_answers_slowly_blocks_no_other",
            "life::joining::joining_host_that_keeps_crashing_blocks_no_other",
            "life::joining::joining_host_with_wrong_address_blocks_no_other",
        ],
    ),
    (
        "life::moving::killed_cluster_accepts_writes_with_two_of_three_hosts",
        &[
            "engine_cluster::power::engine_cluster_returns_after_a_power_cut",
            "life::moving::timing::killed_cluster_accepts_writes_within_10_seconds",
        ],
    ),
    (
        "life::pairs::join_completes_after_both_sides_were_killed",
        &["life::timing::join_completes_within_18_seconds_after_two_kills"],
    ),
    (
        "life::stopping::killed_agents_leave_no_etcd_and_lose_no_write",
        &["life::stopping::timing::etcd_of_killed_agent_ends_within_a_second"],
    ),
    (
        "deploy::returning::return_restores_changed_files_and_leaves_new_ones",
        &["engine_cluster::deployed::engine_host_that_a_deploy_cuts_off_returns_by_itself"],
    ),
    // Servers and the toolkit.
    (
        "debian::pkg::engine_single_runs_change_only_declared_packages",
        &[
            "debian::nodes::engine_node_installs_packages_from_its_repository",
            "debian::pkg::engine_dnf_installs_upgrades_and_removes",
        ],
    ),
    (
        "kind::setting::tests::postgresql_conf_keeps_its_quotes_and_comments",
        &["debian::dialects::engine_programs_read_back_the_values_of_settings"],
    ),
    (
        "books::pages::engine_page_runs_in_place_and_gets_only_real_output",
        &["books::pages::engine_page_starts_and_breaks_a_cluster"],
    ),
    (
        "collected_files::collected_files_are_right_at_every_moment",
        &[
            "engine_cluster::chaos::engine_cluster_recovers_from_a_schedule_of_faults",
            "engine_cluster::chaos::engine_requests_without_a_quorum_do_not_delay_the_repair",
        ],
    ),
    (
        "engine_cluster::engine_cluster_is_created_repaired_and_removed",
        &["engine_cluster::figures::engine_clusters_of_each_size_come_up_and_go_in_time"],
    ),
    (
        "engine_cluster::engine_only_one_command_creates_a_cluster",
        &["engine_cluster::timing::engine_up_with_nothing_to_do_ends_within_a_second"],
    ),
    (
        "engine_cluster::faults::engine_cut_survives_a_restart_and_heals",
        &[
            "engine_cluster::apart::engine_repeated_cuts_leave_nothing_behind",
            "engine_cluster::faults::engine_ring_and_bridge_cut_distant_nodes",
        ],
    ),
    (
        "engine_cluster::faults::engine_timed_cut_ends_by_itself",
        &[
            "engine_cluster::apart::timing::engine_rejected_connection_fails_immediately",
            "engine_cluster::apart::timing::engine_timed_cut_ends_after_its_command_was_killed",
        ],
    ),
    (
        "engine_cluster::snapshots::engine_snapshot_starts_a_second_cluster",
        &["engine_cluster::figures::engine_snapshot_is_saved_in_time"],
    ),
    (
        "engine_cluster::view::live::engine_deploy_rolls_out_and_back",
        &["engine_cluster::view::live::timing::engine_page_keeps_up"],
    ),
    (
        "engine_cluster::view::tour::reading::engine_edited_export_reaches_other_hosts",
        &[
            "engine_cluster::view::tour::reading::engine_all_pages_of_the_first_three_parts_pass",
            "engine_cluster::view::tour::reading::timing::engine_output_appears_within_300_ms",
        ],
    ),
    (
        "engine_cluster::view::tour::guards::engine_text_of_the_reader_never_runs_on_the_machine",
        &["engine_cluster::view::tour::guards::engine_systemd_nodes_take_text_only_with_the_flag"],
    ),
    (
        "engine_cluster::without_an_engine_every_verb_says_so",
        &["engine_cluster::timing::without_an_engine_every_verb_says_so_at_once"],
    ),
    (
        "engine_cluster::worn::engine_bad_network_survives_a_restart_and_heals",
        &["engine_cluster::worn::timing::engine_rate_to_one_node_does_not_limit_others"],
    ),
    (
        "engine_cluster::worn::timing::engine_delay_to_one_node_is_exact_and_ends",
        &["engine_cluster::worn::engine_a_bad_network_ends_by_itself"],
    ),
];

/// Required tests that call `scaled`. `--long` runs them again with more rounds or larger inputs.
pub(super) const SCALED: &[&str] = &[
    "debian::histories::engine_no_history_locks_out_or_loses_data",
    "debian::web_farm::engine_steps_lose_no_request_and_stop_at_a_failure",
    "deploy::data_histories::no_history_loses_a_row_without_consent",
    "deploy::planning::plan_announces_what_happens_on_disk",
    "deploy::sites::graph_of_each_host_equals_the_plan",
    "deploy::sizes::newest_50_deploys_stay_and_can_be_restored",
    "deploy::undo_histories::any_history_ends_in_its_start_state",
    "engine_cluster::engine_an_interrupt_at_any_moment_of_up_leaves_nothing",
    "engine_cluster::engine_gc_removes_only_leftovers_of_a_killed_up",
    "engine_cluster::nodes::engine_a_cluster_shrinks_to_one_node_that_can_not_be_removed",
    "engine_cluster::nodes::engine_added_node_replaces_a_leaving_voter",
    "engine_cluster::view::live::engine_deploy_rolls_out_and_back",
    "hostile::run_rejects_hostile_files_before_start",
    "hostile::running_agent_keeps_its_graph_after_hostile_edits",
    "life::kills::agent_rejoins_after_kills_at_random_moments",
    "life::leaving::cluster_keeps_data_after_first_host_leaves",
    "life::lost_options::wrong_options_never_delete_files",
    "life::moving::killed_cluster_accepts_writes_with_two_of_three_hosts",
    "life::pairs::join_completes_after_both_sides_were_killed",
    "life::stopping::agent_restarted_right_after_a_kill_is_accepted",
    "life::stopping::killed_agents_leave_no_etcd_and_lose_no_write",
    "power::cuts::no_cut_on_ext4_loses_anything",
    "power::cuts::no_cut_on_xfs_loses_anything",
];

/// Required tests with random cases. `--long` runs them again with this variable and this value.
pub(super) const MORE_CASES: &[(&str, &str, &str)] = &[
    ("chapter::tests::no_text_makes_the_reader_panic", "PROPTEST_CASES", "10000"),
    (
        "deploy::preview::random::predicted_graphs_are_those_that_hosts_reach",
        "QUORATE_CASES",
        "400",
    ),
    ("engine::tests::random::random_schedules_match_the_model", "QUORATE_SCHEDULES", "1000"),
    (
        "exchange::collector::tests::model::legacy_rules_give_the_paths_of_the_model",
        "QUORATE_CASES",
        "10000",
    ),
    (
        "exchange::publish::plan::tests::watches_that_tell_in_any_order_never_show_a_mix",
        "PROPTEST_CASES",
        "256",
    ),
    ("expand::tests::mcl::damaged_program_gets_errors_with_places", "PROPTEST_CASES", "10000"),
    ("runner::redact::tests::redaction_is_idempotent", "PROPTEST_CASES", "10000"),
    ("simulation::all_hosts_end_up_as_their_files_say", "QUORATE_SEEDS", "500"),
    (
        "yaml::partial::edit::tests::an_edit_that_is_read_alone_gives_what_the_whole_text_gives",
        "PROPTEST_CASES",
        "10000",
    ),
    ("yaml::partial::edit::tests::two_changes_far_apart_are_one_edit", "PROPTEST_CASES", "10000"),
    ("yaml::partial::pieces::tests::joined_pieces_equal_the_whole_text", "PROPTEST_CASES", "10000"),
];

/// The one test of [`Part::Portable`]. It compiles for most of an hour.
pub(super) const PORTABLE: &str = "machines::long::engine_portable_package_runs_on_debian_12";

/// The one test of [`Part::Arm64`].
pub(super) const ARM64: &str = "machines::long::agents_for_arm64_form_a_cluster";

/// Whether only `--long` runs this test.
pub(super) fn is_long(test: &Job) -> bool {
    test.group == "machines" || FURTHER.iter().any(|(_, further)| further.contains(&&*test.name))
}

/// Returns the jobs that `--long` adds, each with its part.
pub(super) fn jobs(tests: &[Job]) -> Vec<(Part, Job)> {
    let mut jobs = vec![
        (Part::Speed, Job::toolkit("heal", "bench heal", Load::Alone)),
        (
            Part::Speed,
            Job::toolkit("stall", "bench cluster --rows stall --agents 500", Load::Alone),
        ),
        (Part::Chaos, Job::toolkit("chaos", "chaos --only store --seeds 1..20", Load::Alone)),
        (Part::Books, Job::toolkit("examples", "examples run --no-cache", Load::Alone)),
        (Part::Books, Job::toolkit("browser", "book build --browser --plain", Load::Alone)),
        (Part::Docker, on_engine("docker", "test --containers")),
        (Part::Docker, on_engine("docker", "book verify --again --no-cache --jobs 2")),
        (Part::Podman, on_engine("podman", "test --containers")),
        (
            Part::Podman,
            Job {
                group: "podman".into(),
                ..on_engine("rootless", "examples run etcd1 --no-cache")
            },
        ),
    ];
    for suite in SUITES {
        let arguments = format!("book verify --again --no-cache --jobs {CHAPTERS_AT_ONCE}");
        let book = Job::toolkit(&format!("book {suite}"), &arguments, Load::Alone);
        jobs.push((Part::Books, Job { suite: Some(suite), ..book }));
    }
    jobs.extend(chaos_for_files().into_iter().map(|job| (Part::Chaos, job)));
    for test in tests.iter().filter(|test| test.suite.is_none()) {
        jobs.extend(further_runs(test));
        jobs.extend(with_each_etcd(test).into_iter().map(|job| (Part::Etcd, job)));
    }
    jobs
}

/// A command of the toolkit on an engine of `.ci/engine`. The machine needs no engine for it.
fn on_engine(kind: &'static str, arguments: &str) -> Job {
    let job = Job::toolkit(kind, arguments, Load::Alone);
    Job { runner: Runner::OnEngine(kind), needs_engine: false, ..job }
}

/// Tests the collected files with each etcd: with short leases, and with stalls of over a minute.
fn chaos_for_files() -> Vec<Job> {
    let mut jobs = Vec::new();
    for (suite, seeds) in SUITES.into_iter().zip(["1..12", "13..24", "25..36"]) {
        for arguments in [
            format!("chaos --only files --seeds {seeds} --for 45s --jobs 4"),
            "chaos --kinds stall-store,stall-leader --whole-leases --seeds 1..4 --jobs 4"
                .to_owned(),
        ] {
            let job = Job::toolkit(&format!("chaos {suite}"), &arguments, Load::Alone);
            jobs.push(Job { suite: Some(suite), needs_engine: false, ..job });
        }
    }
    jobs
}

/// The job with the whole machine, and so with its limits on speed.
fn alone(test: &Job) -> Job {
    Job { load: Load::Alone, variable: None, ..test.clone() }
}

fn further_runs(test: &Job) -> Vec<(Part, Job)> {
    let with = |group: &str, variable| Job {
        group: group.into(),
        variable: Some(variable),
        ..test.clone()
    };
    let mut jobs = Vec::new();
    if test.is_timing() {
        jobs.push((Part::Speed, Job { group: "speed".into(), ..alone(test) }));
    } else if test.name == PORTABLE {
        jobs.push((Part::Portable, alone(test)));
    } else if test.name == ARM64 {
        jobs.push((Part::Arm64, alone(test)));
    } else if test.group == "machines" {
        jobs.push((Part::Machines, alone(test)));
    } else if is_long(test) {
        jobs.push((Part::Variants, Job { group: "variants".into(), ..test.clone() }));
    }

    if SCALED.contains(&&*test.name) {
        jobs.push((Part::Variants, with("variants", ("QUORATE_LONG", "1"))));
    }
    if let Some((_, variable, value)) = MORE_CASES.iter().find(|(name, ..)| *name == test.name) {
        jobs.push((Part::Variants, with("variants", (variable, value))));
    }
    if test.name.starts_with("debian::dialects::") {
        jobs.push((Part::Variants, with("dialects", ("QUORATE_VALUES", "500"))));
    }
    if test.group == "exchange" && test.name.contains("killed_host") {
        let whole = with("leases", ("QUORATE_LEASES", "whole"));
        jobs.push((Part::Speed, Job { load: Load::Alone, ..whole }));
    }
    jobs
}

/// Repeats a test with the etcd of each Debian release, if it depends on etcd's behaviour.
fn with_each_etcd(test: &Job) -> Vec<Job> {
    let recovers = test.name.contains("recover") || test.name.contains("auth");
    let subject = match test.group.as_str() {
        "etcd" | "etcd_tls" => "store",
        "etcd timing" | "etcd_tls timing" => "store timing",
        "cluster_commands" | "life" | "deploy" if recovers => "recovery",
        "view timing" if test.name.contains("election") => "store timing",
        _ => return Vec::new(),
    };
    let job = if test.is_timing() { alone(test) } else { test.clone() };
    let of_suite =
        |suite| Job { group: format!("{subject} {suite}"), suite: Some(suite), ..job.clone() };
    SUITES.map(of_suite).into()
}
