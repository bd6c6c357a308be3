//! Tests what happens to the exports of an agent that is killed or restarted. Also tests exporting
//! with `--noop`, and exporting from two agents with the same host name.

use super::*;

/// How long a host's exports remain after the last renewal of its lease. Real agents use the same
/// value.
const TTL: Duration = Duration::from_secs(60);

/// A graph that exports these files.
pub(super) fn exports(names: &[&str]) -> String {
    let one = |name: &&str| {
        let path = format!("DIR/from/{name}");
        format!("  - name: \"@@{name}\"\n    path: {path}\n    content: \"{name}\\n\"\n")
    };
    let files: String = names.iter().map(one).collect();
    match names {
        [] => "graph: web\nresources: {}\n".to_owned(),
        _ => format!("graph: web\nresources:\n  file:\n{files}"),
    }
}

/// A graph that collects the files of all hosts, and writes the names of these files to `DIR/list`.
pub(super) const COLLECTS: &str = "graph: lb\nresources:\n  file:\n  - name: here\n    path: \
    DIR/here/\n    state: exists\ncollect:\n- rule: list\n  kind: file\n  final: false\n  \
    within: DIR/\n  gather:\n    kind: file\n    name: list\n    path: DIR/list\n    \
    content: \"{% for e in exports %}{{ e.name }}\\n{% endfor %}\"\n- rule: files\n  kind: \
    file\n  into: DIR/here/\n";

/// One etcd and a collecting agent, `lb1`. The field `seen` is the test's own store client. This
/// client watches the same keys as `lb1`, and counts the events that arrive.
pub(super) struct Site {
    pub(super) etcd: Etcd,
    pub(super) folder: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    seen: Arc<Counted>,
    watching: ExchangeTasks,
    pub(super) lb1: Agent,
}

impl Site {
    pub(super) fn new() -> Site {
        Site::of(COLLECTS)
    }

    /// Starts `lb1` with this graph.
    pub(super) fn of(graph: &str) -> Site {
        let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let seen = etcd.store();
        let watching =
            runtime.block_on(async { collector(seen.clone(), folder.path(), "seen", &["file"]) });
        let lb1 = agent(folder.path(), &etcd, "lb1", graph);
        Site { etcd, folder, runtime, seen, watching, lb1 }
    }

    pub(super) fn web1(&self, names: &[&str], flags: &[&str]) -> Agent {
        agent_with(self.folder.path(), &self.etcd, "web1", &exports(names), flags)
    }

    /// Starts `web1` with one export for each of `names`. Waits until `lb1` has collected the
    /// exports, and then kills `web1`.
    fn ran(&self, names: &[&str]) {
        let web1 = self.web1(names, &[]);
        self.lists(names);
        drop(web1);
    }

    /// Waits until `lb1` lists these exports.
    pub(super) fn lists(&self, names: &[&str]) {
        let wanted: String = names.iter().map(|name| format!("{name}\n")).collect();
        let list = self.folder.path().join("list");
        let found = || std::fs::read_to_string(&list).unwrap_or_default();
        let what = || format!("{wanted:?}, is {:?}: {}", found(), self.lb1.log());
        wait_with(what, || (found() == wanted).then_some(()));
    }

    /// Returns the key and revision of each export record, publisher record and presence record of
    /// `web1`. The host's status is not included.
    fn keys(&self) -> Vec<(String, i64)> {
        let mut all = Vec::new();
        for prefix in ["/quorate/1/x/", "/quorate/1/xo/web1", "/quorate/1/s/web1"] {
            let found = self.runtime.block_on(self.seen.inner.range(prefix)).expect("etcd answers");
            let mine = found.entries.into_iter().filter(|one| one.key.contains("/web1"));
            all.extend(mine.map(|one| (one.key, one.revision)));
        }
        all
    }

    fn presence(&self) -> quorate_base::store::Entry {
        let key = keys::presence(&host("web1"));
        let found = self.runtime.block_on(self.seen.inner.range(&key)).expect("etcd answers");
        found.entries.into_iter().next().expect("web1 is present")
    }

    fn lease(&self) -> LeaseId {
        self.presence().lease.expect("presences have leases")
    }

    fn instance(&self) -> String {
        Presence::decode(&self.presence().value).expect("ours").instance
    }

    /// Waits until all three hosts have a presence record in the store, then resets the event
    /// counters in `self.seen`. Without the wait, `lb1` might write its presence record after the
    /// reset, and that write would be counted.
    fn forget(&self) {
        self.sees(3, 2);
        self.runtime.block_on(self.seen.forget());
    }

    /// Waits until the test's own client sees this many hosts and exports. `lb1` may be quicker.
    fn sees(&self, hosts: usize, exports: usize) {
        wait_for("the hosts and exports", &[], || {
            let view = self.watching.exports.borrow();
            view.hosts.len() == hosts && view.exports.len() == exports
        });
    }

    /// Counts the changes that were received since the last call to `forget`. The first count is
    /// for presence records, the second for exports.
    fn received(&self) -> [usize; 2] {
        let files =
            self.seen.received_below(&keys::slot_prefix(&ExportTopic::new("default", "file")));
        let closing = self.seen.received_below(&keys::publishers_prefix());
        [self.seen.received_below(&keys::presence_prefix()), files + closing]
    }

    pub(super) fn generation(&self) -> u64 {
        self.lb1.status().graph.generation
    }
}

/// To save time, the test revokes the lease of the killed agent. With `QUORATE_LEASES=whole`, the
/// test waits until the lease expires instead. That takes another minute.
// tier: quick
#[test]
#[ignore = "needs etcd"]
fn exports_of_killed_host_go_with_its_lease() {
    let site = Site::new();
    let web1 = site.web1(&["a", "b"], &[]);
    site.lists(&["a", "b"]);
    let here = ["here/a", "here/b"].map(|name| site.folder.path().join(name));
    wait_for("the files", &[], || here.iter().all(|path| path.is_file()));
    site.forget();
    drop(web1);
    let killed = Instant::now();
    if std::env::var("QUORATE_LEASES").is_ok_and(|how| how == "whole") {
        site.lists(&[]);
        // The agent renews its lease three times per TTL. So at least two thirds of the TTL
        // remained when the agent was killed. The host then has 10 s to register again.
        let took = killed.elapsed();
        assert!((TTL * 2 / 3..TTL + Duration::from_secs(15)).contains(&took), "{took:?}");
    } else {
        let lease = site.lease();
        site.runtime.block_on(site.seen.revoke(lease)).expect("etcd answers");
        site.lists(&[]);
    }
    site.sees(2, 0);
    assert_eq!(site.received(), [1, 0], "one event, and none about the exports");
    assert!(here.iter().all(|path| path.is_file()), "forgotten, not removed");
}

#[test]
#[ignore = "needs etcd"]
fn exporting_host_that_restarts_soon_causes_no_event() {
    let site = Site::new();
    site.ran(&["a", "b"]);
    site.lb1.until(|status| status.converged);
    let (before, generation) = (site.keys(), site.generation());
    site.forget();
    let web1 = site.web1(&["a", "b"], &[]);
    web1.until(|status| status.exports == 2);
    // The restart of `web1` must cause no watch event. To be sure that no event is still on its
    // way, let a third host export `c`, and wait until `c` is collected. Watch events arrive in
    // order, so all earlier events have been counted by then.
    let third = agent(site.folder.path(), &site.etcd, "web3", &exports(&["c"]));
    site.lists(&["a", "b", "c"]);
    site.sees(4, 3);
    drop(third);
    assert_eq!(site.keys(), before, "nothing was written");
    assert_eq!(site.received(), [1, 2], "only the third host caused events");
    assert_eq!(site.generation(), generation + 1, "one graph, for the third host");
}

#[test]
#[ignore = "needs etcd"]
fn export_deleted_while_agent_was_down_is_withdrawn() {
    let site = Site::new();
    site.ran(&["a", "b"]);
    assert_eq!(site.keys().iter().filter(|(key, _)| key.ends_with("/a")).count(), 1);
    let _web1 = site.web1(&["b"], &[]);
    site.lists(&["b"]);
    assert_eq!(site.keys().iter().filter(|(key, _)| key.ends_with("/a")).count(), 0);
}

#[test]
#[ignore = "needs etcd"]
fn noop_run_writes_nothing_and_logs_what_it_would() {
    let site = Site::new();
    site.ran(&["a", "b"]);
    let before = site.keys();
    assert_eq!(before.len(), 4, "two records, the publisher key and the presence: {before:?}");
    let looks = [site.web1(&[], &["--noop"])];
    wait_for("the withdrawal in the log", &looks, || {
        looks[0].log().contains("would withdraw 2 exports")
    });
    drop(looks);
    let more = [site.web1(&["a", "c"], &["--noop"])];
    wait_for("the publication in the log", &more, || {
        more[0].log().contains("would publish 1 export")
    });
    wait_for("the withdrawal in the log", &more, || {
        more[0].log().contains("would withdraw 1 export")
    });
    assert_eq!(site.keys(), before);
    site.lists(&["a", "b"]);
}

#[test]
#[ignore = "needs etcd"]
fn second_agent_with_same_host_name_publishes_nothing() {
    let site = Site::new();
    let first = site.web1(&["a"], &[]);
    site.lists(&["a"]);
    let before = site.keys();
    // The name `web1` is taken, so a second agent with that name would fail at startup. Instead of
    // a whole agent, start only the task that publishes exports. This task must detect the name
    // conflict by itself, and publish nothing.
    let second = site.runtime.block_on(async {
        let folder = site.folder.path().join("second");
        let second =
            exporter(site.etcd.store(), &folder, "web1", &[published("file", "other", "1")]);
        let mut views = second.published.clone();
        let refused = timeout(DEADLINE, views.wait_for(|view| !view.messages.is_empty())).await;
        assert!(refused.is_ok_and(|refused| refused.is_ok()), "the conflict is reported");
        second
    });
    let view = second.published.borrow().clone();
    let why =
        format!("XE05 host name web1 is already used by another agent (ID {}), ", site.instance());
    assert_eq!(view.exports, 0);
    assert!(view.messages[0].starts_with(&why), "{:?}", view.messages);
    assert_eq!(site.keys(), before);
    let other = site.folder.path().join("other");
    std::fs::create_dir(&other).expect("a folder");
    let mut third = agent(&other, &site.etcd, "web1", &exports(&["z"]));
    assert_eq!(third.exit_code(), 3, "{}", third.log());
    assert!(third.log().contains("web1"), "{}", third.log());
    assert_eq!(site.keys(), before, "an agent of that name does not even start");
    drop(first);
}

mod timing {
    use support::{assert_before_lease_ends, assert_within, timed};

    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn host_that_leaves_withdraws_its_exports_at_once() {
        let site = Site::new();
        let web1 = site.web1(&["a", "b"], &[]);
        site.lists(&["a", "b"]);
        web1.signal(nix::sys::signal::Signal::SIGINT);
        let (_, took) = timed(|| site.lists(&[]));
        assert_before_lease_ends("the withdrawal", took);
        assert_within(TTL.as_secs() / 3, "the withdrawal", took);
    }
}
