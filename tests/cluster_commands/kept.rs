//! Tests for `cluster snapshot`, `recover`, `rejoin` and `state reset`. The tests check that lost
//! data can be restored, and that these commands delete nothing.

use std::path::Path;
use std::time::Duration;

use quorate_base::store::{Op, Store, Txn};
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use serde_json::Value;
use support::{Said, wait_with};

use super::hosts::{Host, hosts, of, state_reset, up};

/// Writes a key through this host's etcd.
fn put(host: &Host, key: &str, value: &str) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let put = Op::Put { key: format!("/quorate/1/kv/{key}"), value: value.into(), lease: None };
    let store = EtcdStore::new(Endpoints::new(vec![host.client_url()], None, true));
    runtime.block_on(store.txn(Txn { when: Vec::new(), then: vec![put] })).expect("a write");
}

fn get(host: &Host, key: &str) -> Option<String> {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let store = EtcdStore::new(Endpoints::new(vec![host.client_url()], None, true));
    let key = format!("/quorate/1/kv/{key}");
    let found = runtime.block_on(store.range(&key)).expect("a read");
    found.entries.first().map(|entry| String::from_utf8(entry.value.clone()).expect("text"))
}

fn archives(host: &Host, reason: &str) -> usize {
    let Ok(entries) = std::fs::read_dir(host.state().join("archive")) else { return 0 };
    let named = |name: &str| name.ends_with(&format!("-{reason}"));
    entries.flatten().filter(|one| named(&one.file_name().to_string_lossy())).count()
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn running_survivor_recovers_and_lost_hosts_rejoin() {
    let mut hosts = hosts(3, 3);
    put(&hosts[0], "a", "kept");
    let refused = hosts[0].cluster(&["recover", "--lost-quorum"]);
    assert_eq!(refused.code, 3, "{}", refused.all());
    assert!(
        refused.err.contains("recovery is not needed: the cluster has a quorum"),
        "{}",
        refused.err
    );
    hosts[1].kill();
    hosts[2].kill();
    hosts[0].until("no quorum", |report| report["cluster"]["quorum"] == false);
    let started = std::time::Instant::now();
    let said = hosts[0].cluster(&["recover", "--lost-quorum"]);
    println!("recovered after {:?}: {}", started.elapsed(), said.all());
    assert_eq!(said.code, 0, "{}", said.all());
    assert!(
        said.out
            .starts_with("recovered the cluster from the data of h1 (one of 3 voters) at term "),
        "{}",
        said.out
    );
    assert!(said.out.contains("may be missing"), "{}", said.out);
    // `cluster recover` returns only after the cluster accepts writes, so the quorum must exist
    // now.
    let report = hosts[0].cluster(&["status", "--json"]).json();
    let cluster = &report["cluster"];
    assert_eq!((&cluster["quorum"], &cluster["voters"]), (&true.into(), &1.into()), "{report}");
    hosts[0].until("one voter", |report| up(report) == 1 && report["cluster"]["epoch"] == 1);
    assert_eq!(get(&hosts[0], "a").as_deref(), Some("kept"));
    assert_eq!(archives(&hosts[0], "before-recover"), 1);
    // The old members learn that they were removed, and join as new members.
    let seed = hosts[0].client_url();
    hosts[1].join(3, Some(&seed));
    hosts[2].join(3, Some(&seed));
    hosts[0].until("three voters again", |report| up(report) == 3);
    assert_eq!(get(&hosts[2], "a").as_deref(), Some("kept"));
    assert_eq!(hosts[0].end_with(nix::sys::signal::Signal::SIGTERM), Some(0), "one process still");
}

#[test]
#[ignore = "needs etcd"]
fn stopped_host_recovers_unless_a_quorum_is_possible() {
    let mut hosts = hosts(3, 3);
    put(&hosts[0], "a", "kept");
    // Add a dummy write after `a`, because a recovery may lose the newest write. etcd does not
    // immediately record on disk that a write is committed. etcd records the commit only when it
    // saves the next write.
    put(&hosts[0], "last", "may go");
    hosts[0].kill();
    let said = hosts[0].cluster(&["recover", "--lost-quorum"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(
        said.err.contains("3 of 3 voters (") && said.err.contains("recovery is not needed"),
        "{}",
        said.err
    );
    hosts[1].kill();
    // Retry, because a killed agent's etcd keeps running for a moment.
    let wanted = "2 of 3 voters (h1, h3) can still form a quorum, so recovery is not needed";
    let recover = || hosts[0].cluster(&["recover", "--lost-quorum"]);
    wait_with(|| recover().all(), || recover().err.contains(wanted).then_some(()));
    hosts[2].kill();
    let other = hosts[0].cluster(&["recover", "--lost-quorum", "--from", "h2"]);
    assert_eq!(other.code, 3, "{}", other.all());
    assert!(other.err.contains("run this command on h2"), "{}", other.err);
    assert_eq!(archives(&hosts[0], "before-recover"), 0, "refusals change nothing");
    let etcd = hosts[0].etcd_without_calls();
    let said = hosts[0].cluster_by(&etcd, &["recover", "--lost-quorum", "--json"]);
    assert_eq!(said.code, 0, "{}", said.all());
    let done = said.json()["done"].as_str().unwrap().to_owned();
    assert!(done.ends_with("; now start the agent of h1"), "{done}");
    hosts[0].join(3, None);
    hosts[0].until("one voter", |report| up(report) == 1 && report["cluster"]["epoch"] == 1);
    assert_eq!(get(&hosts[0], "a").as_deref(), Some("kept"));
}

/// Creates a cluster without a quorum, in which h1 has older data than h2. Starts five voters,
/// kills h1, and writes a key. Then kills h3, h4 and h5, so that only h2 is still running.
fn one_behind() -> Vec<Host> {
    let mut hosts = hosts(5, 5);
    hosts[0].kill();
    put(&hosts[1], "late", "only on the others");
    for n in [4, 3, 2] {
        hosts[n].kill();
    }
    hosts[1].until("no quorum", |report| report["cluster"]["quorum"] == false);
    hosts
}

#[test]
#[ignore = "needs etcd"]
fn recovery_from_older_survivor_needs_from_flag() {
    let hosts = one_behind();
    let said = hosts[0].cluster(&["recover", "--lost-quorum"]);
    assert_eq!(said.code, 3, "{}", said.all());
    assert!(said.err.contains("h2 has newer data"), "{}", said.err);
    assert!(said.err.contains("pass `--from h1`"), "{}", said.err);
    let said = hosts[1].cluster(&["recover", "--lost-quorum"]);
    assert_eq!(said.code, 0, "{}", said.all());
    hosts[1].until("one voter", |report| up(report) == 1 && report["cluster"]["epoch"] == 1);
    assert_eq!(get(&hosts[1], "late").as_deref(), Some("only on the others"));
}

/// `--from h1` recovers the cluster from h1, although h2 has newer data. The new cluster has h1 as
/// its only voter, and lacks the write that h1 missed.
// tier: long
#[test]
#[ignore = "needs etcd"]
fn recovery_from_named_older_survivor_uses_its_data() {
    let hosts = one_behind();
    let said = hosts[0].cluster(&["recover", "--lost-quorum", "--from", "h1"]);
    assert_eq!(said.code, 0, "{}", said.all());
    let mut hosts = hosts;
    hosts[0].join(5, None);
    hosts[0].until("one voter", |report| up(report) == 1 && report["cluster"]["epoch"] == 1);
    assert_eq!(get(&hosts[0], "late"), None);
}

#[test]
#[ignore = "needs etcd"]
fn snapshots_are_checked_and_the_last_five_kept() {
    let hosts = hosts(1, 1);
    let none = hosts[0].cluster(&["snapshot", "list"]);
    assert_eq!(none.out, "this host has no snapshots yet\n");
    let saved = hosts[0].cluster(&["snapshot", "save", "--json"]).json();
    assert_eq!(saved["whole"], true, "{saved}");
    let file = Path::new(saved["file"].as_str().unwrap());
    let mut bytes = std::fs::read(file).unwrap();
    bytes[5_000] ^= 1;
    let damaged = file.with_file_name("20200101T000000Z-1577836800-damaged.db");
    std::fs::write(&damaged, bytes).unwrap();
    let listed = hosts[0].cluster(&["snapshot", "list"]);
    let lines: Vec<&str> = listed.out.lines().collect();
    assert!(lines[0].contains("DAMAGED") && lines[1].contains("complete"), "{}", listed.out);
    let refused = hosts[0].cluster(&["snapshot", "restore", damaged.to_str().unwrap()]);
    assert_eq!(refused.code, 3, "{}", refused.all());
    assert!(refused.err.contains("not a complete snapshot"), "{}", refused.err);
    for _ in 0..6 {
        // Wait for the next second, because snapshot names contain the time in seconds.
        std::thread::sleep(std::time::Duration::from_millis(1100));
        assert_eq!(hosts[0].cluster(&["snapshot", "save"]).code, 0);
    }
    let listed = hosts[0].cluster(&["snapshot", "list", "--json"]).json();
    let kept = listed["snapshots"].as_array().unwrap();
    let asked: Vec<_> = kept.iter().filter(|one| one["why"] == "asked").collect();
    assert_eq!(asked.len(), 5, "{listed}");
    assert!(asked.iter().all(|one| one["whole"] == true), "{listed}");
    assert!(damaged.exists(), "a damaged snapshot does not count towards the limit");
}

#[test]
#[ignore = "needs etcd"]
fn old_members_join_restored_cluster_only_after_rejoin() {
    let mut hosts = hosts(3, 3);
    put(&hosts[0], "a", "old");
    let saved = hosts[1].cluster(&["snapshot", "save", "--json"]).json();
    let file = saved["file"].as_str().unwrap().to_owned();
    put(&hosts[0], "a", "new");
    let before = hosts[0].cluster(&["status", "--json"]).json()["cluster"]["uuid"].clone();
    let alive = hosts[0].cluster(&["snapshot", "restore", &file]);
    assert_eq!(alive.code, 3, "{}", alive.all());
    assert!(alive.err.contains("the restore would create a second cluster"), "{}", alive.err);
    hosts.iter_mut().for_each(Host::kill);
    let said = hosts[0].cluster(&["snapshot", "restore", &file]);
    assert_eq!(said.code, 0, "{}", said.all());
    hosts[0].join(3, None);
    let other = |report: &Value| {
        let uuid = &report["cluster"]["uuid"];
        up(report) == 1 && uuid.is_string() && *uuid != before
    };
    hosts[0].until("another cluster", other);
    assert_eq!(get(&hosts[0], "a").as_deref(), Some("old"));
    let running = hosts[0].cluster(&["rejoin"]);
    assert_eq!(running.code, 3, "{}", running.all());
    assert!(running.err.contains("is in use by h1"), "{}", running.err);
    let seed = hosts[0].client_url();
    let rejoined = hosts[1].cluster(&["rejoin", "--json"]);
    assert_eq!(rejoined.code, 0, "{}", rejoined.all());
    assert_eq!(rejoined.json()["cluster"], before);
    assert_eq!(archives(&hosts[1], "rejoin"), 1);
    hosts[1].join(3, Some(&seed));
    // h3 has not run `cluster rejoin`. It must not become a member of the new cluster, and must not
    // prevent h2 from joining.
    hosts[2].join(3, Some(&seed));
    let report = hosts[0].until("the one that rejoined", |report| {
        !of(report, "h2")["member"].is_null() && of(report, "h2")["member"]["up"] == true
    });
    assert!(of(&report, "h3")["member"].is_null(), "{report}");
}

/// A host has a `gather` rule that combines all exports into the file `list`. The test saves a
/// snapshot, kills that host, and restores the snapshot on a new host. Both hosts use the same path
/// for `list`, so the new host finds the old file.
///
/// The new host collects nothing from the restored store until the user runs
/// `collect accept --store`. Until then, the host must not overwrite `list` with an empty file.
#[test]
#[ignore = "needs etcd"]
fn restore_on_a_new_machine_keeps_a_gathered_file() {
    let folder = tempfile::tempdir().unwrap();
    let (site, list) = (folder.path().join("site.yaml"), folder.path().join("list"));
    let graph = "graph: g\nresources:\n  kv:\n  - {name: '@@a', value: x}\ncollect:\n\
        - kind: kv\n  gather: {kind: file, name: list, path: LIST, content: \
        '{% for e in exports %}{{ e.name }}{% endfor %}'}\n";
    std::fs::write(&site, graph.replace("LIST", list.to_str().unwrap())).unwrap();
    let listed = || std::fs::read_to_string(&list).unwrap_or_default();
    let status = |host: &Host, text: &str| {
        let status = || host.ask(&["status"]).all();
        wait_with(status, || status().contains(text).then_some(status()))
    };
    let mut lost = hosts(1, 1).remove(0);
    assert_eq!(lost.ask(&["deploy", site.to_str().unwrap()]).code, 0);
    wait_with(listed, || (listed() == "a").then_some(()));
    let saved = lost.cluster(&["snapshot", "save", "--json"]).json();
    lost.kill();
    let new = hosts(1, 1).remove(0);
    status(&new, "converged  yes");
    let said = new.cluster(&["snapshot", "restore", saved["file"].as_str().unwrap()]);
    assert_eq!(said.code, 0, "{}", said.all());
    status(&new, "1 exported");
    // A newly started agent waits 5 s before it writes the file of a `gather` rule. Sleep longer
    // than that, and then check that the file `list` was not overwritten.
    std::thread::sleep(Duration::from_secs(7));
    let waiting = status(&new, "quorate collect accept --store");
    assert_eq!(listed(), "a", "{waiting}");
    assert!(!waiting.contains("the store does not answer"), "{waiting}");
    assert!(!waiting.contains("the store is unavailable"), "{waiting}");
    std::fs::remove_file(&list).unwrap();
    assert_eq!(new.ask(&["collect", "accept", "--store"]).code, 0);
    wait_with(listed, || (listed() == "a").then_some(()));
}

#[test]
#[ignore = "needs etcd"]
fn state_reset_needs_stopped_agent_and_archives_data() {
    let mut hosts = hosts(1, 1);
    let running: Said = state_reset(&hosts[0], &[]);
    assert_eq!(running.code, 3, "{}", running.all());
    assert!(running.err.contains("is in use by h1"), "{}", running.err);
    assert!(running.err.contains("; stop that agent first"), "{}", running.err);
    let before = hosts[0].cluster(&["status", "--json"]).json();
    hosts[0].kill();
    let done = state_reset(&hosts[0], &["--new-identity", "--json"]);
    assert_eq!(done.code, 0, "{}", done.all());
    let archive = done.json()["archive"].as_str().unwrap().to_owned();
    assert!(Path::new(&archive).join("etcd/member/wal").exists());
    assert_ne!(done.json()["instance"], before["instance"]);
    hosts[0].join(1, None);
    let report = hosts[0].until("a new cluster", |report| up(report) == 1);
    assert_ne!(report["cluster"]["uuid"], before["cluster"]["uuid"]);
    let none = Host::new("h9");
    assert_eq!(state_reset(&none, &[]).code, 3);
}

mod timing {
    use support::{assert_before_lease_ends, timed};

    use super::*;

    /// A host is lost, and its snapshot is restored on a new machine. The restored store lists the
    /// old agent as online for another minute. The new agent must publish its exports without
    /// waiting that long.
    #[test]
    #[ignore = "needs etcd"]
    fn host_restored_on_a_new_machine_publishes_at_once() {
        let start = |content: &str| {
            let mut host = Host::new("h1");
            host.graph(&format!(
                "graph: g\nresources:\n  file:\n  - {{name: '@@a', path: /a, content: {content}}}\n"
            ));
            host.join(1, None);
            host
        };
        let publishes = |host: &Host, content: &str| {
            let get = || host.ask(&["exports", "get", "file[a]"]).all();
            let status = || host.ask(&["status"]).all();
            wait_with(status, || get().contains(content).then_some(()));
        };
        let mut lost = start("from-the-lost-host");
        publishes(&lost, "from-the-lost-host");
        let saved = lost.cluster(&["snapshot", "save", "--json"]).json();
        lost.kill();
        let new = start("from-the-new-host");
        publishes(&new, "from-the-new-host");
        let said = new.cluster(&["snapshot", "restore", saved["file"].as_str().unwrap()]);
        assert_eq!(said.code, 0, "{}", said.all());
        assert_before_lease_ends("the export", timed(|| publishes(&new, "from-the-new-host")).1);
    }
}
