//! Tests restart locks. A host's service is healthy while its file `up` exists. A restart deletes
//! that file, so the tests decide when a host recovers.

use std::fs;

use quorate_base::store::Change;
use quorate_exchange::locks;
use quorate_protocol::verdict::WaitCause;
use serde_json::json;
use support::{Said, Site, StatusExt as _, wait_with};

use crate::deploy::cluster::{Cluster, put};
use crate::deploy::sites::site;
use crate::deploy::waits::explains;

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];
const H2_IS_DOWN: &str = "h2 is down, and `min_up` is 2";
const H2_IS_PAUSED: &str = "h2 is paused, and `min_up` is 2";
const FAILED_ON_H2: &str = "this change has failed on h2";
const SITE: &str = "\
vars: {tier: web}
resources:
  file:
  - {name: 'HOME/conf', content: '1', notify: 'exec[restart]'}
  - {name: 'HOME/motd', content: hello}
  exec:
  - {name: restart, lock: '{{ vars.tier }}', refreshonly: true, shell: /bin/sh,
     cmd: 'rm -f HOME/up; cat HOME/conf >> HOME/restarts'}
  probe:
  - {name: up, path: 'HOME/up', every: 200ms, fall: 1, timeout: 1, after: 'exec[restart]'}
";

/// Three healthy hosts that have never restarted.
fn farm() -> Cluster {
    let cluster = Cluster::new();
    site(&cluster, SITE);
    for host in HOSTS {
        for (name, text) in [("conf", "1"), ("up", ""), ("restarts", "")] {
            fs::write(cluster.path(host, name), text).expect("a file");
        }
    }
    cluster.deploy(&[]).exits(0);
    cluster
}

/// h2 has restarted and stays broken. h3 waits for it.
fn stuck_farm() -> Cluster {
    let cluster = farm();
    drift(&cluster, "h2");
    cluster.gets("h2", "restarts", "1");
    drift(&cluster, "h3");
    shows(&cluster, "h3", H2_IS_DOWN);
    cluster
}

fn drift(cluster: &Cluster, host: &str) {
    fs::remove_file(cluster.path(host, "conf")).expect("a file");
}

fn recover(cluster: &Cluster, host: &str) {
    fs::write(cluster.path(host, "up"), "").expect("a file");
}

fn run(cluster: &Cluster, host: &str, words: &str) -> Said {
    let mut command = support::PROGRAM.command();
    Said::run(command.args(words.split(' ')).arg("--prefix").arg(cluster.host(host).state()))
}

fn prints(cluster: &Cluster, host: &str, words: &str, text: &str) {
    let output = || run(cluster, host, words).all();
    let what = || format!("{text:?} on {host}:\n{}\n{}", output(), cluster.agent(host).log());
    wait_with(what, || output().contains(text).then_some(()));
}

fn shows(cluster: &Cluster, host: &str, text: &str) {
    prints(cluster, host, "status", text);
}

fn all_locks_are_released(cluster: &Cluster) {
    prints(cluster, "h1", "lock list", "no host holds a lock");
}

/// Lets one host after the other recover, and checks that the rest waits for it.
fn take_turns(cluster: &Cluster, restarts: &str) {
    let has_restarted = |host: &&str| cluster.file(host, "restarts").expect("a file") == restarts;
    let mut left = HOSTS.to_vec();
    while !left.is_empty() {
        let what = || format!("a restart: {:?}", run(cluster, "h1", "status --on all --wide"));
        let holder = left.remove(wait_with(what, || left.iter().position(has_restarted)));
        for host in &left {
            let status = || run(cluster, host, "status").all();
            let names_holder = || {
                status().contains(&format!("which {holder} holds"))
                    || status().contains(&format!("failed on {holder}"))
                    || status().contains(&format!("{holder} is down"))
            };
            wait_with(status, || names_holder().then_some(()));
            assert!(!has_restarted(host));
        }
        recover(cluster, holder);
    }
    all_locks_are_released(cluster);
    cluster.all_have("restarts", restarts);
}

#[test]
#[ignore = "needs etcd"]
fn deploy_and_rollback_restart_one_host_at_a_time() {
    let cluster = farm();
    let is_lock = |it: &Change| matches!(it, Change::Put(entry) if entry.key.contains("/lock"));
    assert!(!cluster.changes(&locks::prefix(), 0).iter().any(is_lock), "no restart, no write");

    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&["--wait", "0"]);
    take_turns(&cluster, "2");
    cluster.ask(&["rollback", "--wait", "0"]);
    take_turns(&cluster, "21");
    prints(&cluster, "h2", "events", "released the lock `web`");
}

#[test]
#[ignore = "needs etcd"]
fn broken_host_blocks_no_repair_and_can_be_overruled() {
    let cluster = stuck_farm();
    let waiting = explains(&cluster, "h3", WaitCause::Lock, H2_IS_DOWN).to_string();
    assert!(waiting.contains("Repair h2") && !waiting.contains("host remove"), "{waiting}");
    prints(&cluster, "h1", "deploy status", H2_IS_DOWN);
    prints(&cluster, "h1", "lock list", H2_IS_DOWN);
    let mut listed = run(&cluster, "h1", "lock list --json").exits(0).json();
    listed["locks"][0].as_object_mut().unwrap().remove("why").unwrap();
    assert_eq!(
        listed["locks"],
        json!([{"lock": "web", "holder": null, "waiting": ["h3"], "reason": "min-up"}])
    );

    fs::remove_file(cluster.path("h3", "motd")).unwrap();
    cluster.gets("h3", "motd", "hello");
    drift(&cluster, "h3");
    cluster.gets("h3", "conf", "1");
    drift(&cluster, "h2");
    cluster.gets("h2", "restarts", "11");
    cluster.gets("h3", "restarts", "");

    prints(&cluster, "h1", "lock list --json", "min-up");
    run(&cluster, "h1", "lock release h3").exits(0).says("h3 may take one turn");
    cluster.gets("h3", "restarts", "1");
    recover(&cluster, "h3");
    all_locks_are_released(&cluster);
}

#[test]
#[ignore = "needs etcd"]
fn waiting_host_keeps_its_files_and_its_probe_across_a_kill() {
    let mut cluster = stuck_farm();
    let next = SITE.replace("path: 'HOME/up'", "path: 'HOME/next'").replace("'1'", "'2'");
    site(&cluster, &next.replace("hello", "bye"));
    cluster.deploy(&["--on", "h1", "--wait", "0"]);
    cluster.gets("h1", "motd", "bye");
    shows(&cluster, "h1", H2_IS_DOWN);
    assert!(!run(&cluster, "h1", "status").all().contains("`noop`"));

    cluster.kill("h3");
    cluster.deploy(&["--wait", "0", "--on", "h3"]);
    cluster.start(&["h3"]);
    cluster.gets("h3", "motd", "bye");
    shows(&cluster, "h3", H2_IS_DOWN);
    prints(&cluster, "h3", "status --json", r#""health":"healthy""#);
    for host in ["h1", "h3"] {
        assert_eq!(cluster.file(host, "conf").unwrap(), "1");
        assert_eq!(cluster.file(host, "restarts").unwrap(), "");
    }
}

#[test]
#[ignore = "needs etcd"]
fn fix_in_steps_begins_with_the_broken_host() {
    let cluster = farm();
    let cure = "cat HOME/conf >> HOME/restarts; grep -q 2 HOME/conf || touch HOME/up'";
    let curable = SITE.replace("cat HOME/conf >> HOME/restarts'", cure);
    site(&cluster, &curable.replace("'1'", "'2'"));
    cluster.deploy(&["--on", "h3"]).exits(6);
    cluster.deploy(&[]).exits(6).says("this change has failed on h3");

    site(&cluster, &curable.replace("'1'", "'3'"));
    cluster.deploy(&["--dry-run"]).says("would wait for h3, because exec[restart] has");
    cluster.deploy(&["--steps", "1,all"]).exits(0).says("step 1/2  h3");
    assert_eq!(HOSTS.map(|host| cluster.file(host, "restarts").unwrap()), ["3", "3", "23"]);
}

#[test]
#[ignore = "needs etcd"]
fn step_that_only_waits_for_its_turn_is_not_rolled_back() {
    let cluster = farm();
    run(&cluster, "h3", "pause 1h --drain").exits(0);
    site(&cluster, &SITE.replace("'1'", "'2'").replace("rm -f HOME/up; ", ""));
    cluster.deploy(&["--on", "h1", "--wait", "0"]);
    shows(&cluster, "h1", "h3 is paused");

    cluster.deploy(&["--steps", "1,all", "--wait", "2s"]).exits(6).says("nothing was rolled back");
    run(&cluster, "h3", "resume").exits(0);
    cluster.gets("h1", "restarts", "2");
}

#[test]
#[ignore = "needs etcd"]
fn change_is_tried_on_one_unhealthy_host_until_released() {
    let cluster = farm();
    for host in HOSTS {
        fs::remove_file(cluster.path(host, "up")).unwrap();
        shows(&cluster, host, "unhealthy");
    }
    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&["--on", "h2"]).exits(6);
    cluster.deploy(&["--wait", "0"]);
    for host in ["h1", "h3"] {
        explains(&cluster, host, WaitCause::Lock, "this change has not cured h2");
    }
    prints(&cluster, "h1", "lock list", "h1 h3");

    run(&cluster, "h1", "lock release h3").exits(0).says("h3 may take one turn");
    cluster.gets("h3", "restarts", "2");
    assert_eq!(cluster.file("h1", "conf").unwrap(), "1");
}

#[test]
#[ignore = "needs etcd"]
fn stored_record_and_standing_still_hold_a_change_back() {
    let mut cluster = farm();
    cluster.stop("h3");
    let saved = cluster.host("h3").state().join("services.json");
    fs::write(saved, include_str!("../compat/services-1.json")).unwrap();
    let standing = include_bytes!("../compat/standing-1.json").to_vec();
    let entry = ("/quorate/1/s/h9/services".to_owned(), standing);
    cluster.with_store(|store| async move { put(&store, vec![entry]).await });

    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    cluster.start(&["h3"]);
    shows(&cluster, "h3", "this change has failed on h9");
    assert_eq!(cluster.file("h3", "conf").unwrap(), "1");
}

#[test]
#[ignore = "needs etcd"]
fn stored_turn_of_a_removed_host_holds_its_change_back() {
    let cluster = farm();
    let standing = include_bytes!("../compat/standing-1-removed.json").to_vec();
    let entry = ("/quorate/1/s/h9/services".to_owned(), standing);
    cluster.with_store(|store| async move { put(&store, vec![entry]).await });

    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    shows(&cluster, "h3", "this change may have broken h9");
    assert_eq!(cluster.file("h3", "conf").unwrap(), "1");
}

/// A release has broken h2, and the other hosts wait with it.
fn stopped_farm() -> Cluster {
    let cluster = farm();
    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&["--on", "h2"]).exits(6);
    cluster.deploy(&["--wait", "0"]);
    shows(&cluster, "h3", FAILED_ON_H2);
    cluster
}

#[test]
#[ignore = "needs etcd"]
fn stop_outlasts_its_host_until_one_release() {
    let mut cluster = stopped_farm();
    cluster.stop("h2");
    run(&cluster, "h1", "host remove h2 --yes").exits(0);
    for host in ["h1", "h3"] {
        shows(&cluster, host, "this change has failed on h2");
        assert_eq!(cluster.file(host, "conf").unwrap(), "1");
    }
    prints(&cluster, "h1", "lock list --json", "stopped");
    run(&cluster, "h3", "status").exits(1).says("run `quorate deploy rollback`");

    run(&cluster, "h1", "lock release h2").exits(0).says("may try the changes");
    let has_it = |host| cluster.file(host, "conf").is_some_and(|text| text == "2");
    support::wait_for("the next turn", || (has_it("h1") || has_it("h3")).then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn repair_by_hand_does_not_free_the_change() {
    let cluster = stopped_farm();
    run(&cluster, "h2", "pause 1h").exits(0);
    fs::write(cluster.path("h2", "conf"), "1").unwrap();
    recover(&cluster, "h2");
    shows(&cluster, "h3", FAILED_ON_H2);

    let fix = SITE.replace("'1'", "'3'").replace("rm -f HOME/up; ", "");
    site(&cluster, &fix.replace("refreshonly", "min_up: 1, refreshonly"));
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    cluster.gets("h3", "restarts", "3");
}

#[test]
#[ignore = "needs etcd"]
fn lower_min_up_acts_at_once_and_runs_nothing_again() {
    let cluster = farm();
    let once =
        "  exec:\n  - {name: once, lock: first, shell: /bin/sh, cmd: 'printf x >> HOME/runs'}\n";
    let text = SITE.replace("  exec:\n", once);
    site(&cluster, &text);
    cluster.deploy(&[]).exits(0);
    run(&cluster, "h2", "pause 1h --drain").exits(0);
    drift(&cluster, "h3");
    shows(&cluster, "h3", H2_IS_PAUSED);

    site(
        &cluster,
        &text.replace("refreshonly", "min_up: 1, refreshonly").replace("first", "second"),
    );
    cluster.plan(&[]).exits(0).says("exec[restart] on h1 h2 h3, with min_up 1");
    cluster.deploy(&["--wait", "0"]);
    cluster.gets("h3", "restarts", "1");
    recover(&cluster, "h3");
    all_locks_are_released(&cluster);
    cluster.gets("h1", "restarts", "");
    cluster.all_have("runs", "x");
}

#[test]
#[ignore = "needs etcd"]
fn lock_holds_the_release_that_brings_it() {
    let cluster = Cluster::new();
    site(&cluster, &SITE.replace("lock: '{{ vars.tier }}', ", "").replace("rm -f", "touch"));
    cluster.deploy(&[]).exits(0);

    site(&cluster, &SITE.replace("'1'", "'2'"));
    cluster.deploy(&[]).exits(6);
    let changed = HOSTS.iter().filter(|host| cluster.file(host, "conf").unwrap() == "2");
    assert_eq!(changed.count(), 1);
}

#[test]
#[ignore = "needs etcd"]
fn hidden_export_waits_for_what_comes_before_it() {
    let cluster = Cluster::new();
    let text = "\
resources:
  exec: [{name: migrate, cmd: 'true'}]
  value: [{name: '@@release', any: one, after: 'exec[migrate]'}]
";
    site(&cluster, text);
    cluster.deploy(&[]).exits(0);
    site(&cluster, &text.replace("'true'", "'false'").replace("one", "two"));
    cluster.deploy(&[]).exits(6);
    let exports = run(&cluster, "h1", "exports list --json").exits(0).all();
    assert!(exports.contains("\"one\"") && !exports.contains("\"two\""), "{exports}");
}

#[test]
#[ignore = "needs etcd"]
fn waiting_restart_survives_killed_agents() {
    let mut cluster = stuck_farm();
    cluster.kill("h2");
    cluster.kill("h3");
    cluster.start(&["h2", "h3"]);
    shows(&cluster, "h3", H2_IS_DOWN);
    cluster.gets("h3", "restarts", "");
    recover(&cluster, "h2");
    cluster.gets("h3", "restarts", "1");
}

#[test]
#[ignore = "needs etcd"]
fn removal_that_frees_a_restart_needs_consent() {
    let mut cluster = stuck_farm();
    cluster.stop("h2");
    prints(&cluster, "h1", "host remove h2 --dry-run", "`min_up`: exec[restart] on h3");
    let refusal = run(&cluster, "h1", "host remove h2 --yes").all();
    assert_eq!(cluster.file("h3", "restarts").unwrap(), "");

    let (_, code) = refusal.rsplit_once("--confirm ").expect("a code");
    run(&cluster, "h1", &format!("host remove h2 --confirm {}", code.trim())).exits(0);
    cluster.gets("h3", "restarts", "1");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn dead_host_loses_its_place_and_a_live_one_keeps_it() {
    let mut cluster = farm();
    site(&cluster, &SITE.replace("timeout: 1,", "timeout: 600,"));
    cluster.deploy(&[]).exits(0);
    drift(&cluster, "h2");
    cluster.gets("h2", "restarts", "1");
    drift(&cluster, "h3");
    shows(&cluster, "h3", "which h2 holds");
    let before = cluster.revision();
    drift(&cluster, "h1");
    prints(&cluster, "h1", "lock list", "h3 h1");
    cluster.kill("h3");
    prints(&cluster, "h1", "lock list", "web   h2      h1\n");
    assert_eq!(cluster.changes("/quorate/1/s/h1/lock", before).len(), 1);
}

#[test]
#[ignore = "needs etcd"]
fn even_an_unhealthy_service_waits_for_the_store() {
    let mut cluster = farm();
    cluster.kill("h1");
    drift(&cluster, "h2");
    shows(&cluster, "h2", "is waiting for its lock, because the store is unavailable");
    cluster.gets("h2", "restarts", "");
    fs::remove_file(cluster.path("h2", "up")).unwrap();
    shows(&cluster, "h2", "unhealthy");
    assert_eq!(cluster.file("h2", "restarts").unwrap(), "");
    cluster.start(&["h1"]);
    cluster.gets("h2", "restarts", "1");
}

#[test]
#[ignore = "needs etcd"]
fn cut_off_host_rolls_back_without_the_lock() {
    let mut cluster = stuck_farm();
    site(&cluster, &SITE.replace("'1'", "'2'").replace("hello", "bye"));
    cluster.deploy(&["--on", "h3", "--return-after", "2", "--wait", "0"]);
    cluster.gets("h3", "motd", "bye");
    cluster.kill("h1");
    cluster.gets("h3", "restarts", "1");
}

// tier: long
#[test]
#[ignore = "needs etcd"]
fn host_that_starts_cut_off_rolls_back_without_the_lock() {
    let mut cluster = stuck_farm();
    site(&cluster, &SITE.replace("'1'", "'2'").replace("hello", "bye"));
    cluster.deploy(&["--on", "h3", "--wait", "0"]);
    cluster.gets("h3", "motd", "bye");
    shows(&cluster, "h3", H2_IS_DOWN);
    cluster.kill("h3");
    cluster.kill("h1");
    cluster.start(&["h3"]);
    cluster.gets("h3", "restarts", "1");
}

#[test]
#[ignore = "needs etcd"]
fn renamed_lock_still_counts_a_dead_host() {
    let mut cluster = stuck_farm();
    cluster.stop("h2");
    site(&cluster, &SITE.replace("tier: web", "tier: front"));
    cluster.deploy(&["--wait", "0"]);
    prints(&cluster, "h1", "lock list", "front");
    shows(&cluster, "h3", H2_IS_DOWN);
    assert_eq!(cluster.file("h3", "restarts").unwrap(), "");

    site(&cluster, &SITE.replace("lock: '{{ vars.tier }}', ", ""));
    cluster.deploy(&["--wait", "0"]);
    all_locks_are_released(&cluster);
}

#[test]
#[ignore = "needs etcd"]
fn stored_lock_is_released_by_a_graph_without_locks() {
    let mut cluster = Cluster::before_second_deploy();
    cluster.stop("h2");
    let saved = cluster.host("h2").state().join("locks.json");
    assert!(!saved.exists());
    fs::write(&saved, include_str!("../compat/locks-1.json")).unwrap();
    let record = include_bytes!("../compat/lock-record-1.json").to_vec();
    let entry = ("/quorate/1/s/h2/lock".to_owned(), record);
    cluster.with_store(|store| async move { put(&store, vec![entry]).await });
    run(&cluster, "h1", "lock list").exits(0).says("db    h2      -");

    cluster.start(&["h2"]);
    all_locks_are_released(&cluster);
    support::wait_for("the state file to go", || (!saved.exists()).then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn single_run_takes_only_its_own_lock_and_leaves_none() {
    let mut cluster = Cluster::of(&["h1", "h2"]);
    let commands = "[{name: a, cmd: 'true', lock: a}, {name: b, refreshonly: true, lock: b}]";
    cluster.write("own.yaml", &format!("graph: g\nresources: {{exec: {commands}}}\n"));
    let file = cluster.directory().join("own.yaml");
    cluster.start(&["h1"]);
    cluster.start_with("h2", &["--converged-timeout", "0", "yaml", file.to_str().unwrap()]);
    let mut agent = cluster.agents.remove("h2").unwrap();
    assert_eq!(agent.exit_code(), 0);
    assert!(agent.log().contains("released the lock `a`"), "{}", agent.log());
    run(&cluster, "h1", "lock list").says("no host holds a lock");
}

#[test]
fn standalone_agent_gets_its_lock() {
    let site = Site::new();
    let graph = "graph: g\nresources: {exec: [{name: a, cmd: touch DIR/ran, lock: web}]}\n";
    let file = site.write("site.yaml", graph);
    let agent = site.agent(&["yaml", file.to_str().unwrap()]);
    agent.until(|status| status.converged && status.resource("exec[a]").is_some());
    assert!(site.read("ran").is_some());
}

#[test]
fn invalid_name_of_a_lock_is_rejected() {
    let site = Site::new();
    for (name, message) in [("true", "needs a name"), ("'web:2'", "no count"), ("'*'", "valid")] {
        let graph = format!("graph: g\nresources: {{svc: [{{name: a, lock: {name}}}]}}\n");
        let file = site.write("site.yaml", &graph);
        Said::run(support::PROGRAM.command().arg("check").arg(file)).exits(1).says(message);
    }
}

#[test]
#[ignore = "needs etcd"]
fn host_in_maintenance_keeps_the_others_from_restarting() {
    let cluster = farm();
    run(&cluster, "h2", "pause 1h --drain").exits(0);
    drift(&cluster, "h3");
    shows(&cluster, "h3", H2_IS_PAUSED);
    run(&cluster, "h2", "resume").exits(0);
    cluster.gets("h3", "restarts", "1");
}

#[test]
#[ignore = "needs etcd"]
fn hosts_of_one_entry_share_a_default_lock() {
    let cluster = Cluster::new();
    let text = "\
resources:
  svc:
  - {name: db, hosts: [h1, h2]}
  - {name: db, hosts: [h3]}
  - {name: unprobed}
  - {name: alone, lock: []}
  probe: [{name: up, port: 1, every: 1s, after: ['svc[db]', 'svc[alone]']}]
";
    site(&cluster, text);
    assert_eq!(
        cluster.plan(&["--json"]).exits(0).json()["services"],
        json!([
            {"lock": "svc.db", "resources": ["svc[db]"], "hosts": ["h1", "h2"], "min_up": 1},
            {"lock": "svc.db.2", "resources": ["svc[db]"], "hosts": ["h3"], "min_up": 0},
        ])
    );
}
