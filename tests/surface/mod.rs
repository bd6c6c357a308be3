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
use std::path::Path;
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

/// A reference to a test: the path of a source file, and a string to find in that file. The string
/// is usually the name of the test function.
type Shown = (&'static str, &'static str);

const ORDER: &str = "tests/surface/order.rs";
const FILES: &str = "tests/surface/files.rs";
const METAS: &str = "tests/surface/metas.rs";
const DRIVEN: &str = "tests/surface/driven.rs";
const CLUSTER: &str = "tests/surface/cluster.rs";
const ACCOUNT: &str = "xtask/tests/debian/account.rs";
const PKG: &str = "xtask/tests/debian/pkg.rs";
const SVC: &str = "xtask/tests/debian/svc.rs";
const REFUSED: &str = "tests/surface/refused.rs";

/// Maps each example graph that ships with mgmt to the quorate test that covers it. `refused.rs`
/// has a second table, for the examples that use unsupported features.
const ROWS: &[(&str, Shown)] = &[
    ("autoedges1", (FILES, "fn files_come_after_their_managed_directory")),
    ("autoedges3", (REFUSED, "fn invalid_directory_is_rejected_beside_valid_resources")),
    ("autoedges4", (ACCOUNT, "fn accounts_come_before_their_files_and_go_after_them")),
    ("autoedges5", (PKG, "fn dry_run_changes_nothing")),
    ("autogroup1", (PKG, "fn failed_packages_do_not_trigger_each_other")),
    ("autogroup2", (PKG, "fn lock_holder_is_named_and_awaited")),
    ("deep-dirs", (FILES, "fn missing_parent_blocks_only_its_own_file")),
    ("etcd1a", (CLUSTER, "fn collected_file_fails_until_its_directory_exists")),
    ("etcd1b", (CLUSTER, "fn collected_file_fails_until_its_directory_exists")),
    ("etcd1c", (CLUSTER, "fn collected_file_fails_until_its_directory_exists")),
    ("etcd1d", (CLUSTER, "fn collected_file_fails_until_its_directory_exists")),
    ("etcd1e", (CLUSTER, "fn collected_file_fails_until_its_directory_exists")),
    ("exec1", (ORDER, "fn chain_of_three_commands_runs_in_order")),
    ("exec1a", (ORDER, "fn chain_of_two_commands_runs_in_order")),
    ("exec1b", (ORDER, "fn guard_runs_before_its_command")),
    ("exec1c", (DRIVEN, "fn ended_watchcmd_is_an_event_and_restarts")),
    ("exec1d", (DRIVEN, "fn ended_watchcmd_is_an_event_and_restarts")),
    ("exec2", (ORDER, "fn both_sides_of_a_diamond_run_at_once")),
    ("exec3", (ORDER, "fn package_like_names_have_no_meaning")),
    ("exec3-sema", (ORDER, "fn semaphore_of_one_runs_one_command_at_a_time")),
    ("file0", (FILES, "fn file_has_exactly_its_content")),
    ("file1", (FILES, "fn content_of_absent_file_is_rejected")),
    ("file2", (FILES, "fn missing_source_leaves_mirrored_tree_untouched")),
    ("file3", (METAS, "fn infinite_limit_without_burst_is_no_limit")),
    ("file4", (FILES, "fn file_has_exactly_its_content")),
    ("graph0", (FILES, "fn file_after_noop_is_created")),
    ("graph10", (ORDER, "fn fan_in_and_fan_out_run_in_three_steps")),
    ("graph1a", (FILES, "fn new_graph_leaves_files_of_old_one_on_disk")),
    ("graph1b", (FILES, "fn new_graph_leaves_files_of_old_one_on_disk")),
    ("graph3a", (CLUSTER, "fn exported_files_reach_all_hosts_and_local_ones_stay")),
    ("graph3b", (CLUSTER, "fn exported_files_reach_all_hosts_and_local_ones_stay")),
    ("graph3c", (CLUSTER, "fn exported_files_reach_all_hosts_and_local_ones_stay")),
    ("graph4", (CLUSTER, "fn empty_pattern_keeps_path_of_exporting_host")),
    ("graph5", (CLUSTER, "fn empty_pattern_keeps_path_of_exporting_host")),
    ("graph6", (FILES, "fn smallest_graph_converges")),
    ("graph7", (ORDER, "fn resource_without_edges_does_not_delay_others")),
    ("graph9", (ORDER, "fn command_waits_for_all_three_predecessors")),
    ("group1", (ACCOUNT, "fn accounts_come_before_their_files_and_go_after_them")),
    ("hostname", ("xtask/tests/debian/system.rs", "hostname")),
    ("kv1", (DRIVEN, "fn keys_are_set_removed_and_compared")),
    ("kv2", (DRIVEN, "fn keys_are_set_removed_and_compared")),
    ("kv3", (DRIVEN, "fn keys_are_set_removed_and_compared")),
    ("kv4", (DRIVEN, "fn keys_are_set_removed_and_compared")),
    ("limit1", (METAS, "fn burst_heals_at_once_and_the_rest_one_by_one")),
    ("msg1", (DRIVEN, "fn message_without_priority_is_logged_at_each_tick")),
    ("noop0", (FILES, "fn smallest_graph_converges")),
    ("noop1", (METAS, "fn file_with_noop_is_not_created")),
    ("noop2", (METAS, "fn destructive_command_with_noop_is_not_run")),
    ("pkg1", (PKG, "fn removed_package_returns")),
    ("pkg2", (PKG, "fn undeclared_removal_is_rejected")),
    ("poll1", (METAS, "fn polled_file_heals_at_next_poll")),
    ("remote1", (REFUSED, "fn remote_hosts_cause_a_warning")),
    ("remote2a", (REFUSED, "fn remote_hosts_cause_a_warning")),
    ("remote2b", (REFUSED, "fn remote_hosts_cause_a_warning")),
    ("retry1", (METAS, "fn retry_sets_number_of_attempts_before_failure")),
    ("svc1", (SVC, "fn killed_service_runs_again_also_after_reexec")),
    ("svc2", (SVC, "fn session_service_starts")),
    ("timer1", (DRIVEN, "fn command_runs_at_the_interval_of_its_timer")),
    ("timer2", (DRIVEN, "fn command_runs_at_the_interval_of_its_timer")),
    ("user1", (ACCOUNT, "fn removed_user_comes_back")),
];

/// Maps each test script of mgmt to the quorate test that covers the same behaviour. Only the
/// scripts about YAML and about stopping an agent are listed. The remaining scripts cover features
/// that quorate lacks: mgmt's language, its Go library and its network interfaces.
const SHELL_ROWS: [(&str, Shown); 29] = [
    ("t1", ("tests/cli.rs", "fn help_lists_commands_examples_and_exit_codes")),
    ("t2", (FILES, "fn graph_creates_and_removes_files")),
    ("t3", (CLUSTER, "fn exported_files_reach_all_hosts_and_local_ones_stay")),
    ("t5", (ORDER, "fn fan_in_and_fan_out_run_in_three_steps")),
    ("t5b", (ORDER, "fn command_waits_for_all_three_predecessors")),
    ("t6", (FILES, "fn changed_files_heal_within_a_second")),
    ("t7", (FILES, "fn agent_without_resources_exits_with_0_on_interrupt")),
    ("augeas-1", (REFUSED, "kind `augeas` is not supported yet")),
    ("exec-fail", (DRIVEN, "fn failed_command_gives_its_own_exit_code")),
    ("exec-usergroup", (DRIVEN, "fn command_runs_as_its_user_and_group")),
    ("file-mode", (FILES, "fn octal_mode_works_with_and_without_quotes")),
    ("file-owner", (FILES, "fn file_owner_can_be_name_or_number")),
    ("file-move", (FILES, "fn moved_file_is_created_again")),
    ("file-move-upper-dir", (FILES, "fn moved_parent_directory_is_noticed_and_heals_on_return")),
    (
        "graph-exit1",
        ("tests/agent.rs", "fn first_signal_finishes_running_step_and_starts_no_other"),
    ),
    ("graph-exit2", (METAS, "fn interrupt_ends_agent_that_waits_for_a_retry")),
    ("graph-fanin-1", (ORDER, "fn command_waits_for_all_three_predecessors")),
    ("sema-1", (ORDER, "fn global_semaphore_limits_all_resources")),
    ("etcd-two-hosts", ("tests/etcd.rs", "fn three_agents_form_a_cluster()")),
    ("etcd-three-hosts", ("tests/etcd.rs", "fn three_agents_form_a_cluster()")),
    (
        "etcd-conflicting-server",
        ("tests/etcd.rs", "fn start_with_conflicting_directory_name_or_port_is_rejected"),
    ),
    (
        "etcd-clustersize",
        ("tests/etcd.rs", "fn spare_waits_at_desired_size_and_replaces_leaving_voter"),
    ),
    ("prometheus-1", ("tests/seeing/main.rs", "metrics")),
    ("prometheus-2", ("tests/seeing/main.rs", "metrics")),
    ("prometheus-3", ("tests/seeing/main.rs", "quorate_runs_total")),
    ("prometheus-4", ("tests/seeing/main.rs", "quorate_resources")),
    ("etcd1 in a cluster", ("examples/etcd1/README.md", "etcd1e.yaml")),
    ("yaml-change1", ("tests/agent.rs", "fn edit_replaces_graph_unless_file_is_invalid")),
    ("many files", (FILES, "fn edit_of_one_in_10000_files_touches_only_that_file")),
];

#[test]
fn every_mgmt_example_has_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (row, (file, words)) in ROWS.iter().chain(&SHELL_ROWS) {
        let text = std::fs::read_to_string(root.join(file)).expect(file);
        assert!(text.contains(words), "{row}: {file} has no {words:?} any more");
    }
    let all: BTreeSet<&str> = ROWS.iter().map(|(row, _)| *row).chain(refused::files()).collect();
    assert_eq!(all.len(), 68, "{all:?}");
    assert_eq!(ROWS.len() + refused::files().count(), 68, "a row is there twice");
}
