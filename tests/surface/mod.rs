//! Compatibility with the YAML files of mgmt. One table maps each of the 68 files in mgmt's
//! `examples/yaml` to a quorate test. A second table does the same for mgmt's YAML-related test
//! scripts. The tests use their own graphs, with shorter sleeps and intervals.

mod cluster;
mod driven;
mod files;
mod mcl;
mod metas;
mod order;
mod puppet;
mod refused;

use std::collections::BTreeSet;
use std::process::{Command, Output};

use support::{PROGRAM, Site};

/// Runs a graph until it has converged, and returns the test's folder.
fn converged(graph: &str) -> Site {
    let site = Site::new();
    site.write("site.yaml", graph);
    let mut agent = site.agent(&["--converged-timeout", "0", "yaml", "DIR/site.yaml"]);
    assert_eq!(agent.end().code(), Some(0), "{graph}{}", agent.log());
    site
}

/// The answer of `quorate check` for a graph.
fn answer(graph: &str) -> Output {
    let site = Site::new();
    let file = site.write("site.yaml", graph);
    Command::new(PROGRAM).arg("check").arg(file).output().expect("the program starts")
}

/// Asserts that `quorate check` rejects the graph, and returns the error messages.
fn refused(graph: &str) -> String {
    let output = answer(graph);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{graph}{said}");
    said
}

/// Maps each example graph that ships with mgmt to the quorate test that covers it. `refused.rs`
/// has a second table, for the examples that use unsupported features.
const ROWS: &[(&str, &str)] = &[
    ("autoedges1", "surface::files::files_come_after_their_managed_directory"),
    ("autoedges3", "surface::refused::invalid_directory_is_rejected_beside_valid_resources"),
    ("autoedges4", "debian::account::engine_users_and_groups"),
    ("autoedges5", "debian::pkg::engine_single_runs_change_only_declared_packages"),
    ("autogroup1", "debian::pkg::engine_running_agent_keeps_packages_installed"),
    ("autogroup2", "debian::pkg::engine_running_agent_keeps_packages_installed"),
    ("deep-dirs", "surface::files::missing_parent_blocks_only_its_own_file"),
    ("etcd1a", "surface::cluster::collected_file_fails_until_its_directory_exists"),
    ("etcd1b", "surface::cluster::collected_file_fails_until_its_directory_exists"),
    ("etcd1c", "surface::cluster::collected_file_fails_until_its_directory_exists"),
    ("etcd1d", "surface::cluster::collected_file_fails_until_its_directory_exists"),
    ("etcd1e", "surface::cluster::collected_file_fails_until_its_directory_exists"),
    ("exec1", "surface::order::chain_of_three_commands_runs_in_order"),
    ("exec1a", "surface::order::chain_of_two_commands_runs_in_order"),
    ("exec1b", "surface::order::guard_runs_before_its_command"),
    ("exec1c", "surface::driven::ended_watchcmd_is_an_event_and_restarts"),
    ("exec1d", "surface::driven::ended_watchcmd_is_an_event_and_restarts"),
    ("exec2", "surface::order::both_sides_of_a_diamond_run_at_once"),
    ("exec3", "surface::order::package_like_names_have_no_meaning"),
    ("exec3-sema", "surface::order::semaphore_of_one_runs_one_command_at_a_time"),
    ("file0", "surface::files::file_has_exactly_its_content"),
    ("file1", "surface::files::content_of_absent_file_is_rejected"),
    ("file2", "surface::files::missing_source_leaves_mirrored_tree_untouched"),
    ("file3", "surface::metas::infinite_limit_without_burst_is_no_limit"),
    ("file4", "surface::files::file_has_exactly_its_content"),
    ("graph0", "surface::files::file_after_noop_is_created"),
    ("graph10", "surface::order::fan_in_and_fan_out_run_in_three_steps"),
    ("graph1a", "surface::files::new_graph_leaves_files_of_old_one_on_disk"),
    ("graph1b", "surface::files::new_graph_leaves_files_of_old_one_on_disk"),
    ("graph3a", "surface::cluster::exported_files_reach_all_hosts_and_local_ones_stay"),
    ("graph3b", "surface::cluster::exported_files_reach_all_hosts_and_local_ones_stay"),
    ("graph3c", "surface::cluster::exported_files_reach_all_hosts_and_local_ones_stay"),
    ("graph4", "surface::cluster::empty_pattern_keeps_path_of_exporting_host"),
    ("graph5", "surface::cluster::empty_pattern_keeps_path_of_exporting_host"),
    ("graph6", "surface::files::smallest_graph_converges"),
    ("graph7", "surface::order::resource_without_edges_does_not_delay_others"),
    ("graph9", "surface::order::command_waits_for_all_three_predecessors"),
    ("group1", "debian::account::engine_users_and_groups"),
    ("hostname", "debian::system::engine_system_kinds_apply_or_fail_cleanly"),
    ("kv1", "surface::driven::keys_are_set_removed_and_compared"),
    ("kv2", "surface::driven::keys_are_set_removed_and_compared"),
    ("kv3", "surface::driven::keys_are_set_removed_and_compared"),
    ("kv4", "surface::driven::keys_are_set_removed_and_compared"),
    ("limit1", "surface::metas::timing::burst_heals_at_once_and_the_rest_one_by_one"),
    ("msg1", "surface::driven::message_without_priority_is_logged_at_each_tick"),
    ("noop0", "surface::files::smallest_graph_converges"),
    ("noop1", "surface::metas::file_with_noop_is_not_created"),
    ("noop2", "surface::metas::destructive_command_with_noop_is_not_run"),
    ("pkg1", "debian::pkg::engine_running_agent_keeps_packages_installed"),
    ("pkg2", "debian::pkg::engine_single_runs_change_only_declared_packages"),
    ("poll1", "surface::metas::timing::polled_file_heals_at_next_poll"),
    ("remote1", "surface::refused::remote_hosts_cause_a_warning"),
    ("remote2a", "surface::refused::remote_hosts_cause_a_warning"),
    ("remote2b", "surface::refused::remote_hosts_cause_a_warning"),
    ("retry1", "surface::metas::retry_sets_number_of_attempts_before_failure"),
    ("svc1", "debian::svc::engine_svc_refreshes_and_repairs_a_service"),
    ("svc2", "debian::svc::engine_svc_reports_errors_and_cron_runs_jobs"),
    ("timer1", "surface::driven::timing::command_runs_at_the_interval_of_its_timer"),
    ("timer2", "surface::driven::timing::command_runs_at_the_interval_of_its_timer"),
    ("user1", "debian::account::engine_users_and_groups"),
];

/// Maps each test script of mgmt to the quorate test that covers the same behaviour. Only the
/// scripts about YAML and about stopping an agent are listed. The remaining scripts cover features
/// that quorate lacks: mgmt's language, its Go library and its network interfaces.
const SHELL_ROWS: [(&str, &str); 29] = [
    ("t1", "cli::help_lists_commands_examples_and_exit_codes"),
    ("t2", "surface::files::graph_creates_and_removes_files"),
    ("t3", "surface::cluster::exported_files_reach_all_hosts_and_local_ones_stay"),
    ("t5", "surface::order::fan_in_and_fan_out_run_in_three_steps"),
    ("t5b", "surface::order::command_waits_for_all_three_predecessors"),
    ("t6", "surface::files::timing::changed_files_heal_within_a_second"),
    ("t7", "surface::files::agent_without_resources_exits_with_0_on_interrupt"),
    ("augeas-1", "surface::refused::unsupported_kinds_are_rejected_by_name"),
    ("exec-fail", "surface::driven::failed_command_gives_its_own_exit_code"),
    ("exec-usergroup", "surface::driven::command_runs_as_its_user_and_group"),
    ("file-mode", "surface::files::octal_mode_works_with_and_without_quotes"),
    ("file-owner", "surface::files::file_owner_can_be_name_or_number"),
    ("file-move", "surface::files::moved_file_is_created_again"),
    (
        "file-move-upper-dir",
        "surface::files::moved_parent_directory_is_noticed_and_heals_on_return",
    ),
    ("graph-exit1", "agent::first_signal_finishes_running_step_and_starts_no_other"),
    ("graph-exit2", "surface::metas::interrupt_ends_agent_that_waits_for_a_retry"),
    ("graph-fanin-1", "surface::order::command_waits_for_all_three_predecessors"),
    ("sema-1", "surface::order::global_semaphore_limits_all_resources"),
    ("etcd-two-hosts", "etcd::three_agents_form_a_cluster"),
    ("etcd-three-hosts", "etcd::three_agents_form_a_cluster"),
    ("etcd-conflicting-server", "etcd::start_with_conflicting_directory_name_or_port_is_rejected"),
    ("etcd-clustersize", "etcd::spare_waits_at_desired_size_and_replaces_leaving_voter"),
    ("prometheus-1", "seeing::metrics_are_served_despite_malformed_requests"),
    ("prometheus-2", "seeing::metrics_are_served_despite_malformed_requests"),
    ("prometheus-3", "seeing::metrics_are_served_despite_malformed_requests"),
    ("prometheus-4", "seeing::metrics_are_served_despite_malformed_requests"),
    ("etcd1 in a cluster", "deploy::mcl::cluster_example_gives_the_same_files_as_in_yaml"),
    ("yaml-change1", "agent::edit_replaces_graph_unless_file_is_invalid"),
    ("many files", "surface::files::edit_of_one_in_10000_files_touches_only_that_file"),
];

/// Keeps the tables above from going stale. It does not run mgmt's files, which are under the GPL.
/// Only `cargo xtask test` knows the tests of all packages, and which of them it requires.
#[test]
#[ignore = "needs cargo xtask test"]
fn mgmt_tables_name_only_required_tests() {
    let Some(list) = std::env::var_os("XTASK_REQUIRED_TESTS") else {
        return support::skip("the list of tests is missing; run `cargo xtask test mgmt_tables`");
    };
    let list = std::fs::read_to_string(list).expect("the list of tests");
    let required: BTreeSet<&str> = list.lines().collect();
    for (example, test) in ROWS.iter().chain(&SHELL_ROWS) {
        assert!(required.contains(test), "{example}: {test} is not a required test");
    }

    let all: BTreeSet<&str> = ROWS.iter().map(|(row, _)| *row).chain(refused::files()).collect();
    assert_eq!(all.len(), 68, "{all:?}");
    assert_eq!(ROWS.len() + refused::files().count(), 68, "a row is there twice");
}
