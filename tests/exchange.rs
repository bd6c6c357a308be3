//! Tests how hosts exchange exports through a real etcd. Some tests count how many reads a
//! collecting host makes, and how many watch events it receives. Other tests simulate the loss of
//! the store, or exchange files between real agents.
//!
//! Needs the etcd program. The tests look for etcd in `QUORATE_ETCD`, on PATH and in the target
//! directory, and fail if it is missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use quorate::ident::HostName;
use quorate_agent::exchange::{ClusterInputs, ExchangeTasks, ExportsView, start};
use quorate_base::spec::{Fields, Value};
use quorate_base::store::{
    Committed, LeaseId, Op, Snapshot, Store, StoreError, Txn, WATCH_QUEUE, WatchReceiver,
};
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use quorate_exchange::exports::ExportTopic;
use quorate_exchange::exports::publish::plan::{StoredExports, plan};
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::records::host::{Presence, Session};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::roster::interest::Interest;
use quorate_protocol::status::StoreState;
use quorate_template::{CollectRule, ThisHost};
use tokio::sync::watch;
use tokio::time::timeout;

mod coming;
mod crash;
mod own;
mod presence;
mod sealed;
mod short_lifetime;

use support::etcd::{etcd, ports};
use support::{Agent, DEADLINE, PROGRAM, Said, wait_with};

/// An etcd with one member on loopback.
struct Etcd {
    folder: tempfile::TempDir,
    port: u16,
    child: Child,
}

impl Etcd {
    fn start() -> Etcd {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), ports(2));
        let child = Etcd::spawn(folder.path(), port);
        Etcd { folder, port, child }
    }

    fn spawn(folder: &Path, port: u16) -> Child {
        let (client, peer) =
            (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
        Command::new(etcd())
            .args(["--name", "one", "--data-dir"])
            .arg(folder.join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("one={peer}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd starts")
    }

    fn kill(&mut self) {
        self.child.kill().expect("etcd is ours to kill");
        self.child.wait().expect("etcd is ours to wait for");
    }

    /// Restarts etcd. If `emptied` is true, etcd loses its data.
    fn again(&mut self, emptied: bool) {
        if emptied {
            std::fs::remove_dir_all(self.folder.path().join("data")).expect("its data");
        }
        self.child = Etcd::spawn(self.folder.path(), self.port);
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn store(&self) -> Arc<Counted> {
        let endpoints = Endpoints::new(vec![self.url()], None, false);
        Arc::new(Counted { inner: EtcdStore::new(endpoints), ..Counted::new() })
    }

    /// Compacts etcd's history: removes all revisions that are older than `revision`.
    fn compact(&self, revision: i64) {
        let body = format!("{{\"revision\":{revision},\"physical\":true}}");
        let request = support::http::client().post(format!("{}/v3/kv/compaction", self.url()));
        let mut answer = request.send(body).expect("an answer");
        assert_eq!(answer.status(), 200, "{:?}", answer.body_mut().read_to_string());
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A store that counts requests and changes, and can be disconnected.
struct Counted {
    inner: EtcdStore,
    gone: watch::Sender<bool>,
    /// Number of reads of a whole prefix.
    ranges: AtomicUsize,
    /// Number of entries that `Store::changed` returned.
    changed: AtomicUsize,
    txns: AtomicUsize,
    /// The watched prefix and the revision of each change that was received.
    received: Arc<Mutex<Vec<(String, i64)>>>,
    /// Changes up to this revision do not count, even if a watch delivers them late.
    forgotten: AtomicI64,
}

impl Counted {
    fn new() -> Counted {
        Counted {
            inner: EtcdStore::new(Endpoints::new(Vec::new(), None, false)),
            gone: watch::Sender::new(false),
            ranges: AtomicUsize::new(0),
            changed: AtomicUsize::new(0),
            txns: AtomicUsize::new(0),
            received: Arc::default(),
            forgotten: AtomicI64::new(0),
        }
    }

    fn check(&self) -> Result<(), StoreError> {
        match *self.gone.borrow() {
            true => Err(StoreError::Unavailable("cut off".to_owned())),
            false => Ok(()),
        }
    }

    fn received_below(&self, prefix: &str) -> usize {
        let received = self.received.lock().expect("nobody panicked");
        let forgotten = self.forgotten.load(Ordering::SeqCst);
        received.iter().filter(|(about, revision)| about == prefix && *revision > forgotten).count()
    }

    async fn forget(&self) {
        let now = self.inner.keys(&keys::presence_prefix()).await.expect("etcd answers");
        self.forgotten.store(now.revision, Ordering::SeqCst);
        for count in [&self.ranges, &self.changed, &self.txns] {
            count.store(0, Ordering::SeqCst);
        }
    }
}

#[async_trait]
impl Store for Counted {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.check()?;
        self.ranges.fetch_add(1, Ordering::SeqCst);
        self.inner.range(prefix).await
    }

    async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.check()?;
        let keys = self.inner.keys(prefix).await?;
        assert!(keys.entries.iter().all(|entry| entry.value.is_empty()), "keys only");
        Ok(keys)
    }

    async fn changed(&self, prefix: &str, since: i64) -> Result<Snapshot, StoreError> {
        self.check()?;
        let found = self.inner.changed(prefix, since).await?;
        self.changed.fetch_add(found.entries.len(), Ordering::SeqCst);
        Ok(found)
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.check()?;
        let mut inner = self.inner.watch(prefix, from).await?;
        let mut gone = self.gone.subscribe();
        let (received, about) = (self.received.clone(), prefix.to_owned());
        let (to, watched) = tokio::sync::mpsc::channel(WATCH_QUEUE);
        tokio::spawn(async move {
            loop {
                let message = tokio::select! {
                    _ = gone.wait_for(|gone| *gone) => {
                        Err(StoreError::Unavailable("cut off".to_owned()))
                    }
                    message = inner.recv() => match message {
                        Some(message) => message,
                        None => return,
                    },
                };
                if let Ok(batch) = &message {
                    for change in &batch.changes {
                        let revision = match change {
                            quorate_base::store::Change::Put(entry) => entry.revision,
                            quorate_base::store::Change::Delete { .. } => batch.revision,
                        };
                        received.lock().expect("nobody panicked").push((about.clone(), revision));
                    }
                }
                let last = message.is_err();
                if to.send(message).await.is_err() || last {
                    return;
                }
            }
        });
        Ok(watched)
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        self.check()?;
        self.txns.fetch_add(1, Ordering::SeqCst);
        self.inner.txn(txn).await
    }

    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.check()?;
        self.inner.grant(ttl).await
    }

    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.check()?;
        self.inner.refresh(lease).await
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.check()?;
        self.inner.revoke(lease).await
    }

    fn identity(&self) -> Option<u64> {
        self.inner.identity()
    }
}

fn host(name: &str) -> HostName {
    HostName::parse(name).expect("a host name")
}

fn published(kind: &str, name: &str, content: &str) -> WantedExport {
    let fields = Fields::from([("content".to_owned(), Value::Str(content.to_owned()))]);
    WantedExport::plain("default", kind, name, fields)
}

/// A host that collects exports of these kinds.
fn collector(store: Arc<Counted>, folder: &Path, name: &str, kinds: &[&str]) -> ExchangeTasks {
    let rule = |kind: &&str| CollectRule::Mgmt {
        kind: (*kind).to_owned(),
        pattern: None,
        span: Default::default(),
    };
    let rules: Vec<CollectRule> = kinds.iter().map(rule).collect();
    // The cluster has no host labels and no export policy.
    let operator_settings = watch::channel(Arc::default()).1;
    let exchange = start(
        store,
        host(name),
        folder.join(name),
        false,
        operator_settings,
        ClusterInputs { name_claim: watch::channel(None).1, needs_digest: watch::channel(true).1 },
        Default::default(),
    );
    exchange.follower.interest.send_replace(Some(Interest::of(&rules, ThisHost::new(host(name)))));
    exchange.publish.send_replace(Some(Vec::new()));
    exchange
}

/// A host that publishes these exports and collects nothing.
fn exporter(store: Arc<Counted>, folder: &Path, name: &str, all: &[WantedExport]) -> ExchangeTasks {
    let exchange = collector(store, folder, name, &[]);
    exchange.publish.send_replace(Some(all.to_vec()));
    exchange
}

async fn until(exchange: &ExchangeTasks, what: &str, good: impl Fn(&ExportsView) -> bool) {
    let mut views = exchange.exports.clone();
    // The result holds a read lock. A second borrow beside it would deadlock with a waiting writer.
    let is_found = timeout(DEADLINE, views.wait_for(|view| good(view))).await.is_ok();
    let view = exchange.exports.borrow();
    assert!(is_found, "{what}: {} exports, {:?}", view.exports.len(), view.state);
}

fn content(view: &ExportsView, name: &str) -> Option<String> {
    let one = view.exports.iter().find(|one| one.address.name == name)?;
    match &one.content {
        quorate_exchange::exports::Content::Fields(fields) => match fields.get("content") {
            Some(Value::Str(text)) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    }
}

/// Simulates hosts that exist only as keys in the store. Writes `count` exports in total, ten for
/// each host.
async fn thousand(store: &dyn Store, count: usize) {
    for number in 0..count / 10 {
        let me = host(&format!("n{number}"));
        let all: Vec<WantedExport> = (0..10)
            .map(|at| published("file", &format!("f{number}-{at}"), &"x".repeat(1_000)))
            .collect();
        let session = Session {
            instance: "i".into(),
            run: "r".into(),
            session: number.to_string(),
            at: None,
        };
        let mut txns = plan(&me, &StoredExports::default(), &all, &session).txns;
        let value = Presence::new("i", &number.to_string()).encode();
        txns[0].then.push(Op::Put { key: keys::presence(&me), value, lease: None });
        for txn in txns {
            // Ignore the `applied` flag: if the client retries a write that has already succeeded,
            // etcd reports the retry as not applied.
            store.txn(txn).await.expect("etcd answers");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn exports_are_read_once_and_then_only_their_changes() {
    let etcd = Etcd::start();
    let folder = tempfile::tempdir().expect("a folder");
    let writing = etcd.store();
    thousand(&*writing, 10_000).await;
    let one = exporter(etcd.store(), folder.path(), "one", &[published("file", "a", "1")]);
    let (store, idle) = (etcd.store(), etcd.store());
    let two = collector(store.clone(), folder.path(), "two", &["file"]);
    let none = collector(idle.clone(), folder.path(), "none", &["kv"]);
    until(&two, "all", |view| view.exports.len() == 10_001).await;
    until(&none, "nothing of it", |view| view.state == StoreState::Live).await;
    store.forget().await;
    idle.forget().await;
    one.publish.send_replace(Some(vec![published("file", "a", "2")]));
    until(&two, "the change", |view| content(view, "a").as_deref() == Some("2")).await;
    let files = keys::slot_prefix(&ExportTopic::new("default", "file"));
    assert_eq!(store.ranges.load(Ordering::SeqCst), 0, "nothing is read again");
    assert_eq!(store.received_below(&files), 1, "one record");
    assert_eq!(store.received_below(&keys::publishers_prefix()), 1, "one publisher key");
    assert_eq!(idle.received_below(&files), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn changes_during_an_outage_are_read_after_compaction() {
    let etcd = Etcd::start();
    let folder = tempfile::tempdir().expect("a folder");
    let all: Vec<WantedExport> =
        (0..50).map(|at| published("file", &format!("f{at}"), "1")).collect();
    let one = exporter(etcd.store(), folder.path(), "one", &all);
    let store = etcd.store();
    let two = collector(store.clone(), folder.path(), "two", &["file"]);
    until(&two, "all", |view| view.exports.len() == 50).await;
    store.gone.send_replace(true);
    until(&two, "the loss", |view| view.state == StoreState::Stale).await;
    let mut changed = all[1..].to_vec();
    changed[7] = published("file", "f8", "2");
    one.publish.send_replace(Some(changed));
    let mut seen = one.published.clone();
    timeout(DEADLINE, seen.wait_for(|view| view.exports == 49))
        .await
        .expect("in time")
        .expect("runs");
    let now = etcd.store().range("/quorate/1/xo/").await.expect("etcd answers").revision;
    etcd.compact(now);
    store.forget().await;
    store.gone.send_replace(false);
    until(&two, "both", |view| {
        view.exports.len() == 49 && content(view, "f8").as_deref() == Some("2")
    })
    .await;
    assert_eq!(store.ranges.load(Ordering::SeqCst), 0, "nothing is read as a whole");
    let read = store.changed.load(Ordering::SeqCst);
    // Allow two extra reads. The collecting host may have written two keys of its own just before
    // the connection broke: its presence record and its public key. If the host missed the watch
    // events for these writes, it reads both keys after reconnecting.
    assert!((2..=4).contains(&read), "{read} values for one record and its publisher key");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn two_hundred_changes_are_seen_at_once() {
    let etcd = Etcd::start();
    let folder = tempfile::tempdir().expect("a folder");
    let set = |content: &str| {
        let one = |at: usize| published(["file", "kv"][at % 2], &format!("f{at}"), content);
        (0..200).map(one).collect::<Vec<_>>()
    };
    let publishing = etcd.store();
    let one = exporter(publishing.clone(), folder.path(), "one", &set("0"));
    let two = collector(etcd.store(), folder.path(), "two", &["file", "kv"]);
    until(&two, "all", |view| view.exports.len() == 200).await;
    let mut views = two.exports.clone();
    let watching = tokio::spawn(async move {
        loop {
            let contents: BTreeSet<Option<String>> = {
                let view = views.borrow_and_update();
                let names = view.exports.iter().map(|one| one.address.name.clone());
                names.map(|name| content(&view, &name)).collect()
            };
            assert_eq!(contents.len(), 1, "a mix of old and new");
            if contents.contains(&Some("5".to_owned())) {
                return;
            }
            views.changed().await.expect("it runs");
        }
    });
    publishing.forget().await;
    for round in 1..=5 {
        one.publish.send_replace(Some(set(&round.to_string())));
        let mut seen = one.published.clone();
        timeout(DEADLINE, seen.wait_for(|view| view.exports == 200))
            .await
            .expect("time")
            .expect("runs");
        let late = collector(etcd.store(), folder.path(), &format!("late{round}"), &["file", "kv"]);
        until(&late, "a whole set", |view| view.exports.len() == 200).await;
    }
    timeout(DEADLINE, watching).await.expect("in time").expect("no mix");
    assert!(publishing.txns.load(Ordering::SeqCst) >= 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn large_field_arrives_and_its_pieces_go_with_it() {
    let etcd = Etcd::start();
    let folder = tempfile::tempdir().expect("a folder");
    let large = "0123456789abcdef".repeat((4 << 20) / 16);
    let one = exporter(etcd.store(), folder.path(), "one", &[published("file", "a", &large)]);
    let two = collector(etcd.store(), folder.path(), "two", &["file"]);
    until(&two, "the body", |view| content(view, "a").as_deref() == Some(&*large)).await;
    one.publish.send_replace(Some(vec![published("file", "a", "small")]));
    until(&two, "the small one", |view| content(view, "a").as_deref() == Some("small")).await;
    let store = etcd.store();
    let deadline = Instant::now() + DEADLINE;
    while !store.keys("/quorate/1/xb/").await.expect("etcd answers").entries.is_empty() {
        assert!(Instant::now() < deadline, "its pieces are removed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn empty_store_withdraws_nothing() {
    let mut etcd = Etcd::start();
    let folder = tempfile::tempdir().expect("a folder");
    let one = exporter(etcd.store(), folder.path(), "one", &[published("file", "a", "1")]);
    let two = collector(etcd.store(), folder.path(), "two", &["file"]);
    until(&two, "the export", |view| view.exports.len() == 1).await;
    let revision = two.exports.borrow().revision;
    two.stop(false).await;
    one.stop(false).await;
    etcd.kill();
    let two = collector(etcd.store(), folder.path(), "two", &["file"]);
    until(&two, "what was collected", |view| {
        view.exports.len() == 1 && view.state == StoreState::Stale
    })
    .await;
    etcd.again(true);
    until(&two, "the doubt", |view| view.doubt.is_some()).await;
    let doubt = two.exports.borrow().doubt.clone().unwrap_or_default();
    assert!(doubt.starts_with("stale: "), "{doubt}");
    assert!(
        doubt.contains("went back from") || doubt.contains("another one"),
        "{revision}: {doubt}"
    );
    assert_eq!(two.exports.borrow().exports.len(), 1);
    two.follower.accept.send_modify(|count| *count += 1);
    until(&two, "the empty store", |view| {
        view.exports.is_empty() && view.state == StoreState::Live
    })
    .await;
}

/// Starts a real agent that uses an existing etcd.
fn agent(folder: &Path, etcd: &Etcd, name: &str, graph: &str) -> Agent {
    agent_with(folder, etcd, name, graph, &[])
}

fn agent_with(folder: &Path, etcd: &Etcd, name: &str, graph: &str, flags: &[&str]) -> Agent {
    let file = folder.join(format!("{name}.yaml"));
    std::fs::write(&file, graph.replace("DIR", &folder.display().to_string())).expect("a file");
    let mut command = PROGRAM.command();
    command.args(["run", "--hostname", name, "--no-server", "--seeds", &etcd.url(), "--prefix"]);
    command.arg(state(folder, name)).args(flags).arg("yaml").arg(&file);
    command.env("QUORATE_LOG", "info,quorate_cluster=debug");
    Agent::spawn(command, state(folder, name), folder.join(format!("{name}.log")))
}

/// The state directory of the agent `name`.
fn state(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("state-{name}"))
}

/// Runs `quorate WORDS` for the agent `name`.
fn ask(folder: &Path, name: &str, words: &[&str]) -> Said {
    Said::run(PROGRAM.command().args(words).arg("--prefix").arg(state(folder, name)))
}

#[track_caller]
fn wait_for(what: &str, agents: &[Agent], condition: impl Fn() -> bool) {
    let logs = || agents.iter().map(Agent::log).collect::<Vec<_>>().join("\n--\n");
    wait_with(|| format!("{what}:\n{}", logs()), || condition().then_some(()));
}

// tier: quick
#[test]
#[ignore = "needs etcd"]
fn three_agents_collect_the_files_of_all() {
    let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let graph = |name: &str| {
        let files: String = [1, 2]
            .map(|n| {
                format!(
                    "  - name: local{n}\n    path: DIR/{name}/f{n}{name}\n    content: local\n  \
                     - name: \"@@file{n}{name}\"\n    path: DIR/{name}/ff{n}{name}\n    \
                     content: from {name}\n"
                )
            })
            .concat();
        format!(
            "graph: g\nresources:\n  file:\n{files}collect:\n- kind: file\n  pattern: DIR/{name}/\n"
        )
    };
    let names = ["A", "B", "C"];
    for name in names {
        std::fs::create_dir(folder.path().join(name)).expect("a folder");
    }
    let agents = names.map(|name| agent(folder.path(), &etcd, name, &graph(name)));
    let right = || {
        names.iter().all(|at| {
            let path = |name: String| folder.path().join(at).join(name);
            let own = [1, 2].iter().all(|n| path(format!("f{n}{at}")).is_file());
            let mut all = names.iter().flat_map(|from| [1, 2].map(|n| (n, from)));
            own && all.all(|(n, from)| {
                let text = std::fs::read_to_string(path(format!("ff{n}{from}")));
                text.is_ok_and(|text| text == format!("from {from}"))
            })
        })
    };
    wait_for("the files of all", &agents, right);
    let count = |at: &str| std::fs::read_dir(folder.path().join(at)).expect("a folder").count();
    assert_eq!(names.map(count), [8; 3], "there are no other files");
}

#[test]
#[ignore = "needs etcd"]
fn foreign_etcd_that_ends_early_is_reported_with_members() {
    let (mut etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let agents = [agent(folder.path(), &etcd, "h1", "graph: empty\n")];
    let found = "cluster members found | members=1";
    wait_for("the client", &agents, || agents[0].log().contains(found));
    etcd.kill();
    let status = || ask(folder.path(), "h1", &["status"]).out;
    wait_for("the loss", &agents, || status().contains("no member of the cluster answers"));
    let report = status();
    assert!(report.contains("0 of 1 voter up"), "{report}");
    assert!(report.contains(&format!("member     one voter down, {}", etcd.url())), "{report}");
}

#[test]
#[ignore = "needs etcd"]
fn member_changes_are_rejected_on_external_etcd() {
    let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
    let agents = [agent(folder.path(), &etcd, "h1", "graph: empty\n")];
    let ask = |words: &[&str]| ask(folder.path(), "h1", &[&["cluster"], words].concat());
    let seen = || ask(&["status"]).out.contains("leader ");
    wait_for("the client sees the cluster", &agents, seen);
    for words in [&["size"][..], &["size", "5"], &["remove", "h9"]] {
        let said = ask(words);
        assert_eq!(said.code, 3, "{words:?} {said:?}");
        assert_eq!(
            said.err,
            "error: quorate does not manage the members of this external etcd cluster; change them \
             with `etcdctl member`\n"
        );
    }
}

mod timing {
    use support::{assert_before_lease_ends, assert_within, timed};

    use super::*;

    #[test]
    #[ignore = "needs etcd"]
    fn files_fail_alone_until_their_directory_exists() {
        let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
        let dirs: String = ["A", "B", "C", "D", "E"]
            .map(|n| {
                format!("  - name: \"@@dir_{n}\"\n    path: /tmp/mgmt{n}/\n    state: exists\n")
            })
            .concat();
        let graph = format!(
            "graph: g\nresources:\n  file:\n  - name: \"@@filea\"\n    path: /tmp/mgmtA/fA\n    \
             content: x\n{dirs}collect:\n- kind: file\n  pattern: DIR/mgmtA/\n"
        );
        let agents = [agent(folder.path(), &etcd, "A", &graph)];
        let failed = || agents[0].log().matches(" failed: ").count() >= 6;
        wait_for("six errors", &agents, failed);
        let made = folder.path().join("mgmtA");
        std::fs::create_dir(&made).expect("a folder");
        let names = ["mgmtA", "mgmtB", "mgmtC", "mgmtD", "mgmtE"];
        let began = Instant::now();
        wait_for("all six", &agents, || {
            made.join("fA").is_file() && names.iter().all(|name| made.join(name).is_dir())
        });
        assert_within(20, "one retry", began.elapsed());
    }

    #[test]
    #[ignore = "needs etcd"]
    fn edited_export_arrives_soon_and_goes_with_withdraw() {
        let (etcd, folder) = (Etcd::start(), tempfile::tempdir().expect("a folder"));
        let one = |content: &str| {
            format!(
                "graph: g\nresources:\n  kv:\n  - name: \"@@k\"\n    key: k\n    value: {content}\n"
            )
        };
        let gather = "graph: g\nresources: {}\ncollect:\n- rule: up\n  kind: \
            kv\n  gather:\n    kind: file\n    name: up\n    path: DIR/up\n    content: \"{% for \
            e in exports %}{{ e.host }} {{ e.fields.value }}\\n{% endfor %}\"\n  within: DIR/\n";
        let mut agents = vec![
            agent(folder.path(), &etcd, "two", gather),
            agent(folder.path(), &etcd, "one", &one("1")),
        ];
        let holds = |text: &str| {
            std::fs::read_to_string(folder.path().join("up")).is_ok_and(|found| found == text)
        };
        wait_for("the first", &agents, || holds("one 1\n"));
        std::fs::write(folder.path().join("one.yaml"), one("2")).expect("an edit");
        wait_for("the edit", &agents, || holds("one 2\n"));
        drop(agents.pop());
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let put = Op::Put {
                key: "/quorate/1/h/one".to_owned(),
                value: br#"{"v":1,"labels":{},"decommissioned":true}"#.to_vec(),
                lease: None,
            };
            etcd.store().txn(Txn { when: vec![], then: vec![put] }).await.expect("etcd answers");
        });
        let (_, took) = timed(|| wait_for("nothing is left of it", &agents, || holds("")));
        assert_before_lease_ends("the withdrawal", took);
        assert_within(10, "the withdrawal", took);
    }
}
