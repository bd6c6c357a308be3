//! Tests of the export exchange between simulated hosts that share an in-memory store. The clock is
//! virtual, and advances only while all tasks wait.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_base::store::memory::MemoryStore;
use quorate_base::store::{
    Committed, LeaseId, Op, Rejection, Snapshot, StoreError, Txn, WatchReceiver, host_settings,
};
use quorate_exchange::exports::convergence::DeployStatus;
use quorate_exchange::exports::publish::wanted::Sealing;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::records::record::Life;
use quorate_exchange::exports::{Address, Content, Export, ExportTopic};
use quorate_template::CollectRule;
use quorate_template::matching::ThisHost;

mod failures;

/// How long a test waits for an expected state. This is longer than the lease of a host's presence
/// record.
const PATIENCE: Duration = Duration::from_secs(120);

/// A store that a test can switch off. The store is then unavailable to all hosts.
#[derive(Default)]
struct Switched {
    inner: MemoryStore,
    gone: watch::Sender<bool>,
    /// Writes to keys with this prefix are rejected.
    refused: Mutex<Option<String>>,
    /// All attempted transactions.
    tried: Mutex<Vec<Txn>>,
    /// All prefixes that were read. A `*` after a prefix means that only the keys were read, not
    /// their values.
    read: Mutex<Vec<String>>,
    /// One entry for each batch that a watch has delivered: the watched prefix, and the number of
    /// changes in the batch.
    reported: Arc<Mutex<Vec<(String, usize)>>>,
    refreshed: AtomicUsize,
    /// Whether the content of large exports cannot be read.
    stalls_bodies: AtomicBool,
    /// How long it takes to list the keys with a prefix.
    listing_delays: Mutex<BTreeMap<String, Duration>>,
}

impl Switched {
    fn check(&self) -> Result<(), StoreError> {
        match *self.gone.borrow() {
            true => Err(StoreError::Unavailable("switched off".to_owned())),
            false => Ok(()),
        }
    }
}

#[async_trait]
impl Store for Switched {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.check()?;
        if prefix.contains("/xb/") && self.stalls_bodies.load(Ordering::Relaxed) {
            return Err(StoreError::Unavailable("too slow".to_owned()));
        }
        self.read.lock().unwrap().push(prefix.to_owned());
        self.inner.range(prefix).await
    }

    async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.check()?;
        self.read.lock().unwrap().push(format!("{prefix}*"));
        let delay = self.listing_delays.lock().unwrap().get(prefix).copied();
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        self.inner.keys(prefix).await
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.check()?;
        let mut inner = self.inner.watch(prefix, from).await?;
        let mut gone = self.gone.subscribe();
        let (to, watched) = tokio::sync::mpsc::channel(4);
        let (reported, about) = (self.reported.clone(), prefix.to_owned());
        tokio::spawn(async move {
            loop {
                let message = tokio::select! {
                    _ = gone.wait_for(|gone| *gone) => None,
                    message = inner.recv() => message,
                };
                let last = message.is_none();
                if let Some(Ok(batch)) = &message {
                    reported.lock().unwrap().push((about.clone(), batch.changes.len()));
                }
                let message = message
                    .unwrap_or_else(|| Err(StoreError::Unavailable("switched off".to_owned())));
                if to.send(message).await.is_err() || last {
                    return;
                }
            }
        });
        Ok(watched)
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        self.check()?;
        self.tried.lock().unwrap().push(txn.clone());
        if let Some(refused) = &*self.refused.lock().unwrap() {
            let is_below = |op: &Op| match op {
                Op::Put { key, .. } | Op::Delete { key } => key.starts_with(refused),
            };
            if txn.then.iter().any(is_below) {
                let why = Rejection::PermissionDenied("permission denied".to_owned());
                return Err(StoreError::Refused(why));
            }
        }
        self.inner.txn(txn).await
    }

    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        self.check()?;
        self.inner.grant(ttl).await
    }

    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.check()?;
        self.refreshed.fetch_add(1, Ordering::Relaxed);
        self.inner.refresh(lease).await
    }

    fn leases_expire(&self) -> bool {
        self.inner.leases_expire()
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.check()?;
        self.inner.revoke(lease).await
    }
}

fn host(name: &str) -> HostName {
    HostName::parse(name).unwrap()
}

fn published(name: &str, content: &str) -> WantedExport {
    let fields = Fields::from([("content".to_owned(), Value::Str(content.to_owned()))]);
    WantedExport::plain("default", "file", name, fields)
}

/// Returns the subscriptions of the host `name`. The host has one collect rule for each resource
/// kind in `kinds`.
fn interest(name: &str, kinds: &[&str]) -> Interest {
    let rule = |kind: &&str| CollectRule::Mgmt {
        kind: (*kind).to_owned(),
        pattern: None,
        span: Default::default(),
    };
    let rules: Vec<CollectRule> = kinds.iter().map(rule).collect();
    Interest::of(&rules, ThisHost::new(host(name)))
}

/// The store and the state directories of a test.
struct Site {
    store: Arc<Switched>,
    folder: tempfile::TempDir,
    /// For all hosts.
    needs_digest: watch::Sender<bool>,
}

impl Site {
    fn new() -> Self {
        Site {
            store: Arc::default(),
            folder: tempfile::tempdir().unwrap(),
            needs_digest: watch::Sender::new(true),
        }
    }

    /// Waits until the convergence records satisfy the condition.
    async fn wait_for_records(
        &self,
        wanted: impl Fn(&BTreeMap<HostName, ConvergenceRecord>) -> bool,
    ) {
        let asked = async {
            while !wanted(&convergence::read_reports(&*self.store).await.unwrap().records) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(timeout(PATIENCE, asked).await.is_ok(), "no record matched in time");
    }

    fn start_in(&self, folder: &str, name: &str, noop: bool) -> ExchangeTasks {
        self.start_with(folder, name, noop, None)
    }

    /// Starts an agent as if the cluster had just reserved the host name for it.
    async fn start_named(&self, folder: &str, name: &str) -> ExchangeTasks {
        let claim = NameClaim { lease: LeaseId(0), revision: self.revision().await + 1 };
        self.start_with(folder, name, false, Some(claim))
    }

    fn start_with(
        &self,
        folder: &str,
        name: &str,
        noop: bool,
        claim: Option<NameClaim>,
    ) -> ExchangeTasks {
        let folder = self.folder.path().join(folder);
        let store: Arc<dyn Store> = self.store.clone();
        let trust = super::Trust::default();
        let operator_settings = super::operator_settings::start(&store, None, &folder, &trust);
        let cluster = super::ClusterInputs {
            name_claim: watch::channel(claim).1,
            needs_digest: self.needs_digest.subscribe(),
        };
        let exchange = start(store, host(name), folder, noop, operator_settings, cluster, trust);
        exchange.follower.interest.send_replace(Some(interest(name, &["file"])));
        exchange
    }

    fn start(&self, name: &str, exports: &[WantedExport]) -> ExchangeTasks {
        let exchange = self.start_in(name, name, false);
        exchange.publish.send_replace(Some(exports.to_vec()));
        exchange
    }

    async fn lease(&self, name: &str) -> Option<LeaseId> {
        let entries = self.store.inner.range(&keys::presence(&host(name))).await.unwrap().entries;
        entries.first()?.lease
    }

    async fn revision(&self) -> i64 {
        self.store.inner.range("/").await.unwrap().revision
    }
}

fn names(view: &ExportsView) -> Vec<String> {
    let name = |export: &Arc<quorate_exchange::exports::Export>| {
        let Address { from, name, .. } = &export.address;
        let content = match &export.content {
            Content::Fields(fields) => match fields.get("content") {
                Some(Value::Str(text)) => text.clone(),
                other => format!("{other:?}"),
            },
            other => format!("{other:?}"),
        };
        format!("{from} {name} {content}")
    };
    view.exports.iter().map(name).collect()
}

async fn shows(exchange: &ExchangeTasks, wanted: &[&str]) {
    let mut exports = exchange.exports.clone();
    let found = timeout(PATIENCE, exports.wait_for(|view| names(view) == wanted)).await;
    assert!(found.is_ok(), "wanted {wanted:?}, is {:?}", names(&exchange.exports.borrow()));
}

async fn says(exchange: &ExchangeTasks, wanted: &str) {
    let mut published = exchange.published.clone();
    let has_message =
        |view: &PublishView| view.messages.iter().any(|message| message.contains(wanted));
    let found = timeout(PATIENCE, published.wait_for(has_message)).await;
    assert!(found.is_ok(), "wanted {wanted:?}, is {:?}", exchange.published.borrow());
}

async fn is(exchange: &ExchangeTasks, state: StoreState) {
    let mut exports = exchange.exports.clone();
    let found = timeout(PATIENCE, exports.wait_for(|view| view.state == state)).await;
    assert!(found.is_ok(), "wanted {state:?}, is {:?}", exchange.exports.borrow().state);
}

#[tokio::test(start_paused = true)]
async fn each_host_sees_the_exports_of_all_hosts() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1"), published("/tmp/b", "2")]);
    let two = site.start("h2", &[published("a", "3")]);
    for exchange in [&one, &two] {
        shows(exchange, &["h1 /tmp/b 2", "h1 a 1", "h2 a 3"]).await;
        is(exchange, StoreState::Live).await;
    }
    one.publish.send_replace(Some(vec![published("a", "new")]));
    for exchange in [&one, &two] {
        shows(exchange, &["h1 a new", "h2 a 3"]).await;
    }
    two.publish.send_replace(Some(vec![]));
    shows(&one, &["h1 a new"]).await;
    assert_eq!(one.published.borrow().exports, 1);
}

/// While one thread is changing the exports, an unrelated event wakes up the publisher. The
/// publisher must not miss the change. This test needs real threads, so it uses the real clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_changed_during_a_wake_up_is_published() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "0")]);
    shows(&one, &["h1 a 0"]).await;
    for round in ["1", "2", "3"] {
        // Let the publisher handle the events from its last write. A late event would make the
        // publisher compare all exports again. The test would then pass even if the publisher had
        // missed the change below.
        sleep(Duration::from_millis(50)).await;
        one.publish.send_modify(|wanted| {
            one.convergence.send_replace(None);
            // This closure holds the lock of `one.publish`. Sleep to give the publisher time to
            // block on that lock. The test has no way to detect when the publisher has blocked.
            std::thread::sleep(Duration::from_millis(50));
            *wanted = Some(vec![published("a", round)]);
        });
        shows(&one, &[&format!("h1 a {round}")]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn exports_of_a_dead_host_end_with_its_lease() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    sleep(Duration::from_secs(600)).await;
    shows(&two, &["h1 a 1"]).await;
    let died = Instant::now();
    drop(one);
    shows(&two, &[]).await;
    let after = died.elapsed().as_secs();
    assert!((50..=71).contains(&after), "{after} s after its death, 70 s after a refresh");
}

#[tokio::test(start_paused = true)]
async fn standalone_agent_refreshes_no_leases() {
    let alone = Switched { inner: MemoryStore::standalone(), ..Switched::default() };
    let site = Site { store: Arc::new(alone), ..Site::new() };
    let one = site.start("h1", &[published("a", "1")]);
    shows(&one, &["h1 a 1"]).await;
    sleep(Duration::from_secs(20)).await;
    let refreshed = || site.store.refreshed.load(Ordering::Relaxed);
    let (revision, before) = (site.revision().await, refreshed());
    sleep(Duration::from_secs(24 * 3600)).await;
    shows(&one, &["h1 a 1"]).await;
    assert_eq!((site.revision().await, refreshed()), (revision, before));
}

#[tokio::test(start_paused = true)]
async fn quick_restart_writes_nothing() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    // Give both hosts time to publish their public keys.
    sleep(Duration::from_secs(1)).await;
    one.stop(false).await;
    sleep(Duration::from_secs(30)).await;
    let revision = site.revision().await;
    let tried = site.store.tried.lock().unwrap().len();
    let mut seen = two.exports.clone();
    seen.mark_unchanged();
    let one = site.start("h1", &[published("a", "1")]);
    sleep(Duration::from_secs(120)).await;
    assert_eq!(site.revision().await, revision, "nothing was written");
    assert_eq!(site.store.tried.lock().unwrap().len(), tried, "no write was attempted");
    assert!(!seen.has_changed().unwrap());
    shows(&two, &["h1 a 1"]).await;
    assert_eq!(one.published.borrow().exports, 1);
}

#[tokio::test(start_paused = true)]
async fn exports_removed_during_a_stop_do_not_reappear() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1"), published("b", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1", "h1 b 1"]).await;
    one.stop(false).await;
    shows(&two, &[]).await;
    let mut seen = two.exports.clone();
    seen.mark_unchanged();
    let _one = site.start("h1", &[published("b", "1")]);
    timeout(PATIENCE, seen.changed()).await.unwrap().unwrap();
    assert_eq!(names(&seen.borrow()), ["h1 b 1"]);
}

#[tokio::test(start_paused = true)]
async fn noop_run_writes_nothing_and_reports_changes() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1"), published("b", "1")]);
    shows(&one, &["h1 a 1", "h1 b 1"]).await;
    one.stop(false).await;
    let revision = site.revision().await;
    let noop = site.start_in("h1", "h1", true);
    noop.publish.send_replace(Some(vec![]));
    says(&noop, "would withdraw 2 exports").await;
    noop.publish.send_replace(Some(vec![published("a", "2"), published("b", "1")]));
    says(&noop, "would publish 1 export").await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(site.revision().await, revision);
    shows(&noop, &["h1 a 1", "h1 b 1"]).await;
}

#[tokio::test(start_paused = true)]
async fn duplicate_host_name_does_not_replace_exports() {
    let site = Site::new();
    let first = site.start("h1", &[published("a", "first")]);
    shows(&first, &["h1 a first"]).await;
    let second = site.start_in("copy", "h1", false);
    second.publish.send_replace(Some(vec![published("a", "second")]));
    says(&second, "XE05 host name h1 is already used by another agent (ID ").await;
    let revision = site.revision().await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(site.revision().await, revision);
    first.stop(false).await;
    shows(&second, &["h1 a second"]).await;
    assert_eq!(second.published.borrow().messages, [""; 0]);
}

/// Two agents use the name h1, and the second one takes over. The second agent has 300 exports, so
/// that its takeover needs several transactions.
#[tokio::test(start_paused = true)]
async fn agent_with_the_newer_name_claim_takes_over() {
    let site = Site::new();
    let old = site.start_named("old", "h1").await;
    old.publish.send_replace(Some(vec![published("a", "old")]));
    shows(&old, &["h1 a old"]).await;
    let (new, began) = (site.start_named("new", "h1").await, Instant::now());
    new.publish.send_replace(Some((0..300).map(|n| published(&format!("n{n}"), "x")).collect()));
    shows_count(&new, 300).await;
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    says(&old, "XE05 host name h1 is already used by another agent (ID ").await;
    let revision = site.revision().await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(site.revision().await, revision);
}

#[tokio::test(start_paused = true)]
async fn displaced_agent_leaves_its_successor_alone() {
    let site = Site::new();
    let run = |exchange: &ExchangeTasks, content| {
        let export = WantedExport { life: Life::For(600), ..published("a", content) };
        exchange.publish.send_replace(Some(vec![export]));
        exchange.convergence.send_replace(Some(ConvergenceRecord::new(1, "e", true)));
    };
    let old = site.start_named("old", "h1").await;
    run(&old, "old");
    site.wait_for_records(|records| records.len() == 1).await;
    let new = site.start_named("new", "h1").await;
    run(&new, "new");
    shows(&new, &["h1 a new"]).await;
    says(&old, "XE05").await;
    sleep(Duration::from_secs(5)).await;
    let revision = site.revision().await;
    old.stop(true).await;
    assert_eq!(site.revision().await, revision);
}

#[tokio::test(start_paused = true)]
async fn copied_state_directory_does_not_replace_exports() {
    let site = Site::new();
    let first = site.start("h1", &[published("a", "first")]);
    shows(&first, &["h1 a first"]).await;
    let second = site.start("h1", &[published("a", "second")]);
    says(
        &first,
        "XE05 host name h1 is already used by another agent with a copy of the same state \
        directory",
    )
    .await;
    let revision = site.revision().await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(site.revision().await, revision);
    shows(&first, &["h1 a second"]).await;
    second.stop(false).await;
    shows(&first, &["h1 a first"]).await;
}

#[tokio::test(start_paused = true)]
async fn exports_stay_while_the_store_is_unavailable() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    site.store.gone.send_replace(true);
    is(&two, StoreState::Stale).await;
    one.publish.send_replace(Some(vec![published("a", "2")]));
    sleep(Duration::from_secs(30)).await;
    shows(&two, &["h1 a 1"]).await;
    site.store.gone.send_replace(false);
    is(&two, StoreState::Live).await;
    shows(&two, &["h1 a 2"]).await;
}

#[tokio::test(start_paused = true)]
async fn host_publishes_after_others_changed_during_an_outage() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[published("b", "1")]);
    shows(&one, &["h1 a 1", "h2 b 1"]).await;
    for round in 2..8 {
        site.store.gone.send_replace(true);
        is(&one, StoreState::Stale).await;
        let ops = [keys::publisher(&host("h2")), keys::presence(&host("h2"))];
        let put = |key: String| Op::Put { key, value: format!("{round}").into(), lease: None };
        let then = ops.into_iter().map(put).collect();
        site.store.inner.txn(Txn { when: vec![], then }).await.unwrap();
        site.store.gone.send_replace(false);
        // Give h1 time to reconnect before its export changes.
        sleep(Duration::from_secs(10)).await;
        let content = format!("{round}");
        one.publish.send_replace(Some(vec![published("a", &content)]));
        let wanted = format!("h1 a {content}");
        let mut exports = one.exports.clone();
        let reported = exports.wait_for(|view| names(view).contains(&wanted));
        assert!(
            timeout(PATIENCE, reported).await.is_ok(),
            "round {round}: {:?}",
            names(&one.exports.borrow())
        );
    }
    two.stop(false).await;
}

#[tokio::test(start_paused = true)]
async fn no_exports_are_reported_before_the_first_complete_read() {
    let site = Site::new();
    site.store.gone.send_replace(true);
    let one = site.start("h1", &[published("a", "1")]);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(one.exports.borrow().state, StoreState::Syncing);
    site.store.gone.send_replace(false);
    shows(&one, &["h1 a 1"]).await;
}

#[tokio::test(start_paused = true)]
async fn lost_lease_is_replaced() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    let lost = site.lease("h1").await.unwrap();
    site.store.inner.revoke(lost).await.unwrap();
    assert_eq!(site.lease("h1").await, None);
    let again = async {
        while site.lease("h1").await.is_none() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, again).await.unwrap();
    shows(&two, &["h1 a 1"]).await;
    sleep(Duration::from_secs(300)).await;
    shows(&two, &["h1 a 1"]).await;
    one.stop(false).await;
}

#[tokio::test(start_paused = true)]
async fn removed_or_damaged_records_are_restored() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1"), published("b", "1")]);
    shows(&one, &["h1 a 1", "h1 b 1"]).await;
    let records = site.store.inner.range("/quorate/1/x/").await.unwrap().entries;
    let ops = vec![
        Op::Delete { key: records[0].key.clone() },
        Op::Put { key: records[1].key.clone(), value: b"garbage".to_vec(), lease: None },
        Op::Put { key: format!("{}x", records[1].key), value: b"{}".to_vec(), lease: None },
    ];
    site.store.inner.txn(Txn { when: vec![], then: ops }).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    shows(&one, &["h1 a 1", "h1 b 1"]).await;
    let repaired = site.store.inner.range("/quorate/1/x/").await.unwrap().entries;
    let keys = |entries: &[quorate_base::store::Entry]| {
        entries.iter().map(|entry| entry.key.clone()).collect::<Vec<_>>()
    };
    assert_eq!(keys(&repaired), keys(&records));
}

#[tokio::test(start_paused = true)]
async fn large_set_of_exports_appears_at_once() {
    let site = Site::new();
    let two = site.start("h2", &[]);
    is(&two, StoreState::Live).await;
    let mut seen = two.exports.clone();
    let sizes = tokio::spawn(async move {
        let mut sizes = Vec::new();
        while sizes.last() != Some(&400) {
            seen.changed().await.unwrap();
            sizes.push(seen.borrow_and_update().exports.len());
        }
        sizes
    });
    let set = |count: usize| (0..count).map(|at| published(&format!("f{at}"), "1")).collect();
    let one = site.start_in("h1", "h1", false);
    for count in [300, 400] {
        one.publish.send_replace(Some(set(count)));
        let mut published = one.published.clone();
        timeout(PATIENCE, published.wait_for(|view| view.exports == count)).await.unwrap().unwrap();
        let mut own = one.exports.clone();
        timeout(PATIENCE, own.wait_for(|view| view.exports.len() == count)).await.unwrap().unwrap();
    }
    let sizes = timeout(PATIENCE, sizes).await.unwrap().unwrap();
    assert!(sizes.iter().all(|size| [0, 300, 400].contains(size)), "{sizes:?}");
    let tried = site.store.tried.lock().unwrap();
    assert!(tried.iter().all(|txn| txn.then.len() <= 128), "etcd's limit");
}

#[tokio::test(start_paused = true)]
async fn host_is_not_present_before_its_graph_is_known() {
    let site = Site::new();
    let one = site.start_in("h1", "h1", false);
    is(&one, StoreState::Live).await;
    sleep(Duration::from_secs(60)).await;
    assert!(site.store.tried.lock().unwrap().is_empty());
    one.stop(false).await;
}

#[tokio::test(start_paused = true)]
async fn convergence_record_stays_until_its_host_withdraws() {
    let site = Site::new();
    let one = site.start("h1", &[]);
    let two = site.start("h2", &[]);
    let wait_for_records = async |wanted: &[(&str, bool)]| {
        site.wait_for_records(|records| {
            let converged = records.iter().map(|(from, record)| (from.as_str(), record.converged));
            converged.eq(wanted.iter().copied())
        })
        .await;
    };
    one.convergence.send_replace(Some(ConvergenceRecord::new(1, "e", true)));
    two.convergence.send_replace(Some(ConvergenceRecord::new(1, "e", false)));
    wait_for_records(&[("h1", true), ("h2", false)]).await;
    // h2 gets its graph from `quorate deploy`. Such a host leaves its convergence record in the
    // store when it goes offline, so that others can still see which deploy it runs.
    let follows = DeployStatus { follows: true, ..Default::default() };
    let record = ConvergenceRecord::new(1, "e", true).with_deploy(follows);
    two.convergence.send_replace(Some(record));
    wait_for_records(&[("h1", true), ("h2", true)]).await;
    let both = ["h1", "h2"].map(host);
    assert_eq!(*one.exports.borrow().hosts, both);
    two.stop(false).await;
    let mut exports = one.exports.clone();
    assert!(timeout(PATIENCE, exports.wait_for(|view| *view.hosts == both[..1])).await.is_ok());
    wait_for_records(&[("h1", true), ("h2", true)]).await;
    one.stop(true).await;
    wait_for_records(&[("h2", true)]).await;
}

#[tokio::test(start_paused = true)]
async fn changing_convergence_is_written_at_most_twice_a_second() {
    let site = Site::new();
    let one = site.start("h1", &[]);
    for round in 0..100 {
        one.convergence.send_replace(Some(ConvergenceRecord::new(round, "e", round % 2 == 0)));
        sleep(Duration::from_millis(50)).await;
    }
    // The last convergence record must reach the store.
    site.wait_for_records(|records| records.values().any(|one| one.generation == 99)).await;
    let key = keys::convergence(&host("h1"));
    let tried = site.store.tried.lock().unwrap();
    let ops = tried.iter().flat_map(|txn| &txn.then);
    let writes = ops.filter(|op| matches!(op, Op::Put { key: of, .. } if *of == key)).count();
    assert!((2..=12).contains(&writes), "{writes} in five seconds");
}

/// The record of a host that has applied deploy 1 and the exports in `view`.
fn deployed(view: &ExportsView) -> ConvergenceRecord {
    let status = DeployStatus { follows: true, id: Some(1), ..DeployStatus::default() };
    let mut record = ConvergenceRecord::new(1, &view.digest, true).with_deploy(status);
    record.coverage = view.coverage;
    record
}

impl Site {
    /// Starts a host that follows deploys, and has reported that it has none.
    async fn start_without_deploy(&self, name: &str) -> ExchangeTasks {
        let exchange = self.start(name, &[]);
        let status = DeployStatus { follows: true, ..DeployStatus::default() };
        let record = ConvergenceRecord::new(0, "", true).with_deploy(status);
        exchange.convergence.send_replace(Some(record));
        self.wait_for_records(|records| records.contains_key(&host(name))).await;
        exchange
    }

    /// How long h1 holds back its report on `view`, on the virtual clock.
    async fn delay_of_report(&self, h1: &ExchangeTasks, view: &ExportsView) -> Duration {
        let start = Instant::now();
        h1.convergence.send_replace(Some(deployed(view)));
        self.wait_for_records(|records| {
            let record = &records[&host("h1")];
            record.deploy_id() == Some(1) && record.exports == view.digest
        })
        .await;
        start.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn report_of_a_deploy_waits_only_if_it_lacks_own_exports() {
    for has_own_export in [true, false] {
        let site = Site::new();
        let one = site.start_without_deploy("h1").await;
        let mut view = one.exports.borrow().clone();
        one.publish.send_replace(Some(vec![published("a", "1")]));
        shows(&one, &["h1 a 1"]).await;
        if has_own_export {
            view = one.exports.borrow().clone();
        }
        let delay = site.delay_of_report(&one, &view).await;
        assert_eq!(delay < Duration::from_millis(100), has_own_export, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn export_right_after_a_deploy_is_reported_soon() {
    let site = Site::new();
    let one = site.start_without_deploy("h1").await;
    let view = one.exports.borrow().clone();
    site.delay_of_report(&one, &view).await;

    let _two = site.start("h2", &[published("b", "2")]);
    shows(&one, &["h2 b 2"]).await;
    let view = one.exports.borrow().clone();
    let delay = site.delay_of_report(&one, &view).await;
    assert!(delay < Duration::from_millis(100), "{delay:?}");
}

#[tokio::test(start_paused = true)]
async fn report_of_a_deploy_waits_for_the_lease_of_an_export() {
    let site = Site::new();
    let one = site.start_without_deploy("h1").await;
    let two = site.start("h2", &[]);
    site.wait_for_records(|_| one.exports.borrow().hosts.len() == 2).await;
    *site.store.refused.lock().unwrap() = Some(keys::lifetime(&host("h2"), 10));
    let export = WantedExport { life: Life::For(10), ..published("b", "2") };
    two.publish.send_replace(Some(vec![export]));
    site.wait_for_records(|_| one.exports.borrow().coverage.awaits_lease).await;

    let view = one.exports.borrow().clone();
    assert!(site.delay_of_report(&one, &view).await >= Duration::from_secs(1));

    *site.store.refused.lock().unwrap() = None;
    shows(&one, &["h2 b 2"]).await;
    assert!(!one.exports.borrow().coverage.awaits_lease);
}

#[tokio::test(start_paused = true)]
async fn changed_export_overtakes_the_report_of_a_busy_host() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    one.convergence.send_replace(Some(ConvergenceRecord::new(1, "e", true)));
    site.wait_for_records(|records| records.contains_key(&host("h1"))).await;
    let before = site.store.tried.lock().unwrap().len();

    // The host is busy with a new graph, whose export waits for a resource.
    one.convergence.send_replace(Some(ConvergenceRecord::new(2, "e", false)));
    sleep(Duration::from_millis(5)).await;
    one.publish.send_replace(Some(vec![published("a", "2")]));
    site.wait_for_records(|records| !records[&host("h1")].converged).await;

    let tried = site.store.tried.lock().unwrap();
    let first_write = |wanted: String| {
        let is_wanted = |op: &Op| matches!(op, Op::Put { key, .. } if *key == wanted);
        tried[before..].iter().position(|txn| txn.then.iter().any(is_wanted)).unwrap()
    };
    let export = first_write(keys::publisher(&host("h1")));
    let report = first_write(keys::convergence(&host("h1")));
    assert!(export < report);
}

#[tokio::test(start_paused = true)]
async fn unchanged_exports_cause_no_store_calls() {
    let site = Site::new();
    let all: Vec<WantedExport> = (0..300).map(|at| published(&format!("f{at}"), "1")).collect();
    let one = site.start("h1", &all);
    let mut published = one.published.clone();
    timeout(PATIENCE, published.wait_for(|view| view.exports == 300)).await.unwrap().unwrap();
    sleep(Duration::from_secs(5)).await;
    let calls = || {
        let reads = site.store.read.lock().unwrap().len();
        let renewals = site.store.refreshed.load(Ordering::Relaxed);
        (site.store.tried.lock().unwrap().len(), reads - renewals)
    };
    let before = calls();
    one.publish.send_replace(Some(all.clone()));
    one.convergence.send_replace(None);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(calls(), before, "only renewals, each with one read");
    one.stop(false).await;
    let tried = site.store.tried.lock().unwrap().len();
    let one = site.start("h1", &all);
    shows_count(&one, 300).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(site.store.tried.lock().unwrap().len(), tried, "a restart writes nothing");
}

async fn shows_count(exchange: &ExchangeTasks, count: usize) {
    let mut exports = exchange.exports.clone();
    let found = timeout(PATIENCE, exports.wait_for(|view| view.exports.len() == count)).await;
    assert!(found.is_ok(), "wanted {count}, is {}", exchange.exports.borrow().exports.len());
}

fn of_kind(kind: &str, name: &str) -> WantedExport {
    WantedExport::plain("default", kind, name, Fields::new())
}

fn kinds(exchange: &ExchangeTasks) -> Vec<String> {
    let kind = |export: &Arc<Export>| export.address.kind.clone();
    exchange.exports.borrow().exports.iter().map(kind).collect()
}

#[tokio::test(start_paused = true)]
async fn unwanted_kinds_are_not_followed() {
    let site = Site::new();
    let two = site.start("h2", &[]);
    is(&two, StoreState::Live).await;
    let one = site.start("h1", &[published("a", "1"), of_kind("kv", "k")]);
    shows(&two, &["h1 a 1"]).await;
    let slot = ExportTopic::new("default", "kv");
    let to_two = |prefix: &str| {
        let reported = site.store.reported.lock().unwrap();
        reported.iter().filter(|(about, _)| about == prefix).count()
    };
    assert_eq!(to_two(&keys::slot_prefix(&slot)), 0);
    assert_eq!(to_two(&keys::slot_prefix(&ExportTopic::new("default", "file"))), 2, "one each");
    drop(one);
}

#[tokio::test(start_paused = true)]
async fn changed_rules_keep_known_exports() {
    let site = Site::new();
    let _one = site.start("h1", &[published("a", "1"), of_kind("kv", "k")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    let reads = |kind: &str| {
        let prefix = keys::slot_prefix(&ExportTopic::new("default", kind));
        site.store.read.lock().unwrap().iter().filter(|read| **read == prefix).count()
    };
    let before = reads("file");
    let mut seen = two.exports.clone();
    let mut counts = vec![];
    two.follower.interest.send_replace(Some(interest("h2", &["file", "kv"])));
    while kinds(&two) != ["file", "kv"] {
        timeout(PATIENCE, seen.changed()).await.unwrap().unwrap();
        counts.push(seen.borrow_and_update().exports.len());
    }
    assert!(counts.iter().all(|count| *count >= 1), "known exports stay: {counts:?}");
    assert_eq!(reads("file"), before, "the topic is not read again");
    assert!(two.exports.borrow().slots.contains(&ExportTopic::new("default", "kv")));
    two.follower.interest.send_replace(Some(interest("h2", &["kv"])));
    let only = |view: &ExportsView| view.exports.len() == 1 && view.slots.len() == 1;
    assert!(timeout(PATIENCE, seen.wait_for(only)).await.is_ok());
    assert_eq!(kinds(&two), ["kv"]);
}

#[tokio::test(start_paused = true)]
async fn changes_of_several_kinds_appear_together() {
    let site = Site::new();
    let two = site.start("h2", &[]);
    two.follower.interest.send_replace(Some(interest("h2", &["file", "kv"])));
    let set = |content: &str| {
        let kv = Fields::from([("content".to_owned(), Value::Str(content.to_owned()))]);
        vec![published("a", content), WantedExport::plain("default", "kv", "k", kv)]
    };
    let one = site.start("h1", &set("0"));
    shows(&two, &["h1 a 0", "h1 k 0"]).await;
    for round in 1..20 {
        one.publish.send_replace(Some(set(&round.to_string())));
        let mut seen = two.exports.clone();
        let wanted = [format!("h1 a {round}"), format!("h1 k {round}")];
        let done = async {
            loop {
                let now = names(&seen.borrow_and_update());
                if now == wanted {
                    return;
                }
                assert_eq!(now[0].replace('a', "k"), now[1], "the view mixes old and new exports");
                seen.changed().await.unwrap();
            }
        };
        timeout(PATIENCE, done).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn large_export_is_fetched_only_by_matching_hosts() {
    let site = Site::new();
    let large = "x".repeat(3 << 20);
    let one = site.start("h1", &[published("big", &large), published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1", &format!("h1 big {large}")]).await;
    let none = site.start_in("h3", "h3", false);
    none.follower.interest.send_replace(Some(interest("h3", &["kv"])));
    is(&none, StoreState::Live).await;
    let pieces = |reads: &[String]| reads.iter().filter(|read| read.contains("/xb/h1/")).count();
    let read = site.store.read.lock().unwrap().clone();
    assert_eq!(pieces(&read), 7 * 2 + 1, "two collecting hosts read it, plus one lookup");
    let mut seen = two.exports.clone();
    let shorter = "y".repeat(200_000);
    one.publish.send_replace(Some(vec![published("big", &shorter), published("a", "1")]));
    let gone = async {
        while names(&seen.borrow_and_update()) != ["h1 a 1", &format!("h1 big {shorter}")] {
            assert_eq!(names(&two.exports.borrow()).len(), 2, "the old export stays meanwhile");
            seen.changed().await.unwrap();
        }
    };
    timeout(PATIENCE, gone).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    let left = site.store.inner.range("/quorate/1/xb/").await.unwrap().entries;
    assert_eq!(left.len(), 1, "the parts of the old content are removed");
    let tried = site.store.tried.lock().unwrap();
    let size = |op: &Op| match op {
        Op::Put { key, value, .. } => key.len() + value.len(),
        Op::Delete { key } => key.len(),
    };
    let fits = |txn: &Txn| txn.then.iter().map(size).sum::<usize>() <= 1 << 20;
    assert!(tried.iter().all(fits));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn too_large_export_does_not_block_the_others() {
    let site = Site::new();
    let one = site.start("h1", &[published("big", &"x".repeat(20 << 20)), published("a", "1")]);
    shows(&one, &["h1 a 1"]).await;
    says(&one, "XE02 file[big] is not published: the export has 209715").await;
}

#[tokio::test(start_paused = true)]
async fn forged_record_with_too_much_data_is_not_fetched() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    shows(&one, &["h1 a 1"]).await;
    let digest = format!("sha256:{}", "0".repeat(64));
    let forged = format!(
        "{{\"v\":3,\"schema\":\"file@1\",\"life\":\"permanent\",\"session\":\"x\",\"gen\":0,\
         \"body\":\"{digest}\",\"size\":99000000000,\"digest\":\"{digest}\"}}"
    );
    let address = Address {
        channel: "default".into(),
        kind: "file".into(),
        from: host("evil"),
        name: "f".into(),
    };
    let put = Op::Put { key: keys::record(&address), value: forged.into_bytes(), lease: None };
    let before = site.store.read.lock().unwrap().len();
    site.store.inner.txn(Txn { when: vec![], then: vec![put] }).await.unwrap();
    let held = |view: &ExportsView| {
        let broken = |one: &Arc<Export>| match &one.content {
            Content::Broken(why) => why.contains("the limit is 16777216"),
            _ => false,
        };
        view.exports.iter().any(broken)
    };
    // Agents ignore an unreadable record from an offline host. So write a presence key, which marks
    // the host as online.
    let lives = Op::Put {
        key: keys::presence(&host("evil")),
        value: quorate_exchange::exports::records::host::Presence::new("i", "s").encode(),
        lease: None,
    };
    let session = quorate_exchange::exports::records::host::Session {
        instance: "i".into(),
        run: "r".into(),
        session: "s".into(),
        at: None,
    };
    let publisher = Op::Put {
        key: keys::publisher(&host("evil")),
        value: quorate_exchange::exports::records::host::Publisher::new(&session, 1).encode(),
        lease: None,
    };
    let then = vec![lives, publisher];
    site.store.inner.txn(Txn { when: vec![], then }).await.unwrap();
    let mut seen = one.exports.clone();
    assert!(timeout(PATIENCE, seen.wait_for(held)).await.is_ok());
    assert_eq!(site.store.read.lock().unwrap().len(), before, "nothing is fetched");
}

#[tokio::test(start_paused = true)]
async fn exports_of_a_decommissioned_host_disappear_at_once() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    let write = async |value: &[u8]| {
        let key = host_settings::key(&host("h1"));
        let put = Op::Put { key, value: value.to_vec(), lease: None };
        site.store.inner.txn(Txn { when: vec![], then: vec![put] }).await.unwrap();
    };
    let written = Instant::now();
    write(br#"{"v":1,"labels":{},"decommissioned":true}"#).await;
    shows(&two, &[]).await;
    assert!(written.elapsed().as_secs() < 1);
    says(&one, "XE03 cannot publish the exports of h1: the host was removed").await;
    sleep(Duration::from_secs(300)).await;
    assert!(site.lease("h1").await.is_some(), "its lease is kept alive");
    shows(&two, &[]).await;
    write(br#"{"v":1,"labels":{}}"#).await;
    shows(&two, &["h1 a 1"]).await;
}

#[tokio::test(start_paused = true)]
async fn export_with_a_duration_outlives_its_host() {
    let site = Site::new();
    let mut long = published("long", "1");
    long.life = quorate_exchange::exports::records::record::Life::For(600);
    let one = site.start("h1", &[long.clone(), published("short", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 long 1", "h1 short 1"]).await;
    sleep(Duration::from_secs(1_800)).await;
    shows(&two, &["h1 long 1", "h1 short 1"]).await;
    let died = Instant::now();
    drop(one);
    shows(&two, &["h1 long 1"]).await;
    assert!(died.elapsed().as_secs() <= 71);
    let mut seen = two.exports.clone();
    let gone = timeout(Duration::from_secs(900), seen.wait_for(|view| view.exports.is_empty()));
    gone.await.unwrap().unwrap();
    let after = died.elapsed().as_secs();
    assert!((540..=611).contains(&after), "{after} s, refreshed at least once a minute");
    let one = site.start("h1", &[published("short", "1")]);
    shows(&two, &["h1 short 1"]).await;
    sleep(Duration::from_secs(5)).await;
    let left = site.store.inner.range("/quorate/1/s/h1/").await.unwrap().entries;
    assert_eq!(left, [], "no export needs the long lease");
    drop(one);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_exports_disappear_at_once() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    // A host announces its leave only after it has read its own exports back.
    shows(&one, &["h1 a 1"]).await;
    let stopped = Instant::now();
    one.stop(true).await;
    shows(&two, &[]).await;
    assert!(stopped.elapsed().as_secs() < 1);
}

#[tokio::test(start_paused = true)]
async fn collected_exports_survive_a_restart_without_the_store() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    sleep(Duration::from_secs(10)).await;
    two.stop(false).await;
    site.store.gone.send_replace(true);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    assert_eq!(two.exports.borrow().state, StoreState::Stale);
    assert!(two.exports.borrow().since.is_some(), "the view records when it became stale");
    site.store.gone.send_replace(false);
    is(&two, StoreState::Live).await;
    shows(&two, &["h1 a 1"]).await;
    drop(one);
}

#[tokio::test(start_paused = true)]
async fn emptied_store_is_ignored_until_it_is_accepted() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    sleep(Duration::from_secs(10)).await;
    let revision = two.exports.borrow().revision;
    two.stop(false).await;
    drop(one);
    let emptied = Site { store: Arc::default(), ..site };
    let two = emptied.start("h2", &[]);
    let doubted = |view: &ExportsView| view.doubt.is_some();
    let mut seen = two.exports.clone();
    let found = timeout(PATIENCE, seen.wait_for(doubted)).await.unwrap().unwrap().clone();
    let wanted = format!("stale: the store went back from revision {revision} to 1; ");
    assert!(found.doubt.as_ref().unwrap().starts_with(&wanted), "{:?}", found.doubt);
    sleep(Duration::from_secs(300)).await;
    shows(&two, &["h1 a 1"]).await;
    assert_eq!(two.exports.borrow().state, StoreState::Stale);
    two.follower.accept.send_modify(|count| *count += 1);
    shows(&two, &[]).await;
    is(&two, StoreState::Live).await;
}

/// An export whose content is to be encrypted (sealed) for these hosts.
fn sealed_for(hosts: &[&str], content: &str) -> WantedExport {
    let names = BTreeSet::from(["content".to_owned()]);
    WantedExport {
        to: HostSelector::Names(hosts.iter().map(|name| (*name).to_owned()).collect()),
        sealing: Sealing::Wanted(names),
        ..published("a", content)
    }
}

/// Returns the raw value of the export in the store. Returns `None` unless the store holds exactly
/// one export, and that export is encrypted for exactly these hosts.
async fn sealed(site: &Site, hosts: &[&str]) -> Option<Vec<u8>> {
    let found = site.store.inner.range(&keys::records_prefix()).await.unwrap().entries;
    let [entry] = found.as_slice() else { return None };
    let seal = quorate_exchange::exports::records::record::decode("file", &entry.value).seal?;
    seal.keys.keys().eq(hosts).then(|| entry.value.clone())
}

#[tokio::test(start_paused = true)]
async fn sealed_export_waits_for_keys_and_follows_their_changes() {
    let site = Site::new();
    let one = site.start("h1", &[sealed_for(&["h2"], "secret")]);
    let waits = "XE06 file[a] is not published: its recipient h2 has no public key yet";
    says(&one, waits).await;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(sealed(&site, &["h2"]).await, None);
    let began = Instant::now();
    let two = site.start("h2", &[]);
    shows_count(&two, 1).await;
    assert!(began.elapsed().as_secs() < 1, "a new key triggers sealing immediately");
    let first = sealed(&site, &["h2"]).await.unwrap();
    one.publish.send_replace(Some(vec![sealed_for(&["h2", "h3"], "secret")]));
    says(&one, "h3 has no public key yet").await;
    sleep(Duration::from_secs(30)).await;
    let without_h3 = sealed(&site, &["h2"]).await.expect("h2 gets it while h3 has no key");
    assert_ne!(without_h3, first, "it names both recipients");
    let three = site.start("h3", &[]);
    shows_count(&three, 1).await;
    sleep(Duration::from_secs(30)).await;
    let both = sealed(&site, &["h2", "h3"]).await.unwrap();
    one.stop(false).await;
    let (revision, tried) = (site.revision().await, site.store.tried.lock().unwrap().len());
    let one = site.start("h1", &[sealed_for(&["h2", "h3"], "secret")]);
    sleep(Duration::from_secs(30)).await;
    assert_eq!(one.published.borrow().exports, 1);
    assert_eq!(site.revision().await, revision, "nothing is written");
    assert_eq!(site.store.tried.lock().unwrap().len(), tried, "no write was attempted");
    two.stop(false).await;
    std::fs::remove_file(site.folder.path().join("h2/seal.key")).unwrap();
    let _two = site.start("h2", &[]);
    sleep(Duration::from_secs(30)).await;
    assert_ne!(sealed(&site, &["h2", "h3"]).await.unwrap(), both, "sealed for the new key");
    one.publish.send_replace(Some(vec![published("a", "open")]));
    shows(&one, &["h1 a open"]).await;
    one.publish.send_replace(Some(vec![sealed_for(&["h9"], "secret")]));
    shows(&one, &[]).await;
}

#[test]
fn waiting_export_counts_once() {
    for (exports, stays, awaited, settled) in [
        (0, 0, 0, 0),
        (2, 0, 0, 2),
        (1, 0, 1, 2),
        (1, 1, 1, 1),
        (2, 1, 1, 2),
        // The resource has run, but the store still has the older version of its export.
        (1, 1, 0, 0),
    ] {
        let view = PublishView { exports, stays, ..PublishView::default() };
        assert_eq!(view.settled(awaited), settled, "{exports} {stays} {awaited}");
    }
}

#[tokio::test(start_paused = true)]
async fn site_data_is_read_once_by_each_agent() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    shows(&one, &["h1 a 1"]).await;
    let hosts = host_settings::prefix();
    let reads = site.store.read.lock().unwrap().iter().filter(|read| **read == hosts).count();
    assert_eq!(reads, 1);
}

#[tokio::test(start_paused = true)]
async fn changed_public_key_is_restored_with_a_limited_rate() {
    let site = Site::new();
    let one = site.start("h1", &[]);
    let key = keys::seal_key(&host("h1"));
    let stored = async || {
        let found = site.store.inner.range(&key).await.unwrap().entries;
        found.first().map(|entry| entry.value.clone())
    };
    let ours = quorate_exchange::exports::sealing::encode(&one.key.as_ref().unwrap().public());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(stored().await, Some(ours.clone()));
    let before = site.store.tried.lock().unwrap().len();
    for _ in 0..100 {
        let put = Op::Put { key: key.clone(), value: b"{}".to_vec(), lease: None };
        site.store.inner.txn(Txn { when: vec![], then: vec![put] }).await.unwrap();
        sleep(Duration::from_millis(50)).await;
    }
    let tried = site.store.tried.lock().unwrap().len() - before;
    assert!((2..=8).contains(&tried), "{tried} times in five seconds");
    sleep(Duration::from_secs(5)).await;
    assert_eq!(stored().await, Some(ours));
}

#[tokio::test(start_paused = true)]
async fn rejected_public_key_does_not_block_exports() {
    let site = Site::new();
    let key = keys::seal_key(&host("h1"));
    *site.store.refused.lock().unwrap() = Some(key.clone());
    let one = site.start("h1", &[published("a", "1")]);
    for content in ["1", "2", "3"] {
        one.publish.send_replace(Some(vec![published("a", content)]));
        shows(&one, &[&format!("h1 a {content}")]).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(one.published.borrow().messages, [""; 0]);
    }
    *site.store.refused.lock().unwrap() = None;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(site.store.inner.range(&key).await.unwrap().entries.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn large_sealed_export_stays_while_a_key_is_missing() {
    let site = Site::new();
    let large = "x".repeat(300_000);
    let two = site.start("h2", &[]);
    let one = site.start("h1", &[sealed_for(&["h2"], &large)]);
    let opened = |view: &ExportsView| {
        let export = view.exports.first()?;
        let Content::Sealed(content) = &export.content else { return None };
        let me = ThisHost { key: two.key.clone(), ..ThisHost::new(host("h2")) };
        let fields = quorate_exchange::exports::sealing::open(export, content, &me).ok()?;
        fields.get("content").cloned()
    };
    let mut seen = two.exports.clone();
    let wanted = Some(Value::Str(large.clone()));
    let found = timeout(PATIENCE, seen.wait_for(|view| opened(view) == wanted)).await.is_ok();
    assert!(found, "{:?}", two.exports.borrow().exports.len());
    let pieces = async || site.store.inner.range("/quorate/1/xb/").await.unwrap().entries.len();
    let before = pieces().await;
    assert!(before >= 1);
    one.publish.send_replace(Some(vec![sealed_for(&["h9"], "another")]));
    says(&one, "h9 has no public key yet").await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(pieces().await, before);
    assert_eq!(opened(&two.exports.borrow()), wanted, "the published export stays");
    one.publish.send_replace(Some(vec![sealed_for(&["h2"], "small")]));
    let small = Some(Value::Str("small".to_owned()));
    timeout(PATIENCE, seen.wait_for(|view| opened(view) == small)).await.unwrap().unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(pieces().await, 0);
}

/// Starts a host that exports one file, has no collect rule, and needs no digest.
fn without_rules(site: &Site, name: &str) -> ExchangeTasks {
    site.needs_digest.send_replace(false);
    let exchange = site.start(name, &[published("/a", name)]);
    exchange.follower.interest.send_replace(Some(interest(name, &[])));
    exchange
}

#[tokio::test(start_paused = true)]
async fn events_of_a_host_without_rules_do_not_grow() {
    let mut events_per_host = Vec::new();
    for count in [2, 8] {
        let site = Site::new();
        let mut hosts = Vec::new();
        for number in 0..count {
            let exchange = without_rules(&site, &format!("h{number}"));
            exchange.published.clone().wait_for(|view| view.exports == 1).await.unwrap();
            hosts.push(exchange);
        }
        // The clock is virtual, so this ends when no task has work left.
        sleep(Duration::from_secs(1)).await;
        let reported = site.store.reported.lock().unwrap();
        events_per_host.push(reported.iter().map(|(_, changes)| changes).sum::<usize>() / count);
    }
    assert_eq!(events_per_host[0], events_per_host[1]);
}

#[tokio::test(start_paused = true)]
async fn first_rule_gets_the_exports_of_all_hosts_at_once() {
    let site = Site::new();
    let [_one, two] = ["h1", "h2"].map(|name| without_rules(&site, name));
    sleep(Duration::from_secs(1)).await;
    is(&two, StoreState::Live).await;
    assert_eq!(two.exports.borrow().digest, "");

    two.follower.interest.send_replace(Some(interest("h2", &["file"])));
    let mut views = two.exports.clone();
    let first_whole = views.wait_for(|view| !view.slots.is_empty()).await.unwrap().clone();
    assert_eq!(names(&first_whole), ["h1 /a h1", "h2 /a h2"]);
    let stored = convergence::read_reports(&*site.store).await.unwrap();
    assert_eq!((&first_whole.digest, &first_whole.hosts), (&stored.digest, &stored.present));

    two.follower.interest.send_replace(Some(interest("h2", &[])));
    views.wait_for(|view| view.digest.is_empty() && view.exports.is_empty()).await.unwrap();
}
