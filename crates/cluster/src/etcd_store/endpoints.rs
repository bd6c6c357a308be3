//! Selects one etcd member to receive the requests. That member stays in use until it fails.
//! Learners and members of other clusters are not used.
//!
//! A slow answer is no failure, and neither is an election. Both start a search, in which the same
//! member has a head start. So a busy store gets no new handshakes, and its watches go on.
//!
//! The `etcd-client` library has no failover of its own. If one of several URLs is unreachable, the
//! library still sends some calls there, and those calls fail.
//!
//! Probing all members continuously would save a few milliseconds, whereas an election takes a
//! second. With 200 agents and five members, the probes would cost 500 requests a second.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use etcd_client::{Client, Error as EtcdError, GetOptions, ResponseHeader};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::Access;
use super::connections::Connections;
use super::error::{Cause, is_silence, requires_root, tls_error};
use super::login::ConnectError;
use quorate_base::store::PREFIX;
use quorate_base::store::retry::{SHORTEST_LIMIT, SLOW_WINDOW, jittered};
use quorate_base::task;

/// After so many slow calls in a row, a search also asks each member for a key. A member can report
/// a good state, and still serve no request.
const SLOW_CALLS_MAX: u32 = 2;
/// The shortest and the longest delay between two searches for a working member.
const SEARCH_DELAY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(2));
/// During an outage, the client waits longer and longer between searches for a working member. The
/// delay is the time since the outage began, divided by `DELAY_FRACTION`.
const DELAY_FRACTION: u32 = 16;
/// The intervals of HTTP/2 pings on channels with open streams. `PING_OTHERS` is for an external
/// etcd. `PING_OURS` is for an etcd that an agent has started; such an etcd allows more frequent
/// pings.
const PING_OTHERS: Duration = Duration::from_secs(5);
const PING_OURS: Duration = Duration::from_secs(2);

/// A gRPC channel to the etcd member that was selected for requests.
#[derive(Clone)]
pub struct Bound {
    url: Arc<str>,
    client: Client,
    cluster: u64,
    /// The ID of the member. `None` if the URL may lead to a proxy with several members behind it.
    member: Option<u64>,
    /// Distinguishes this channel from later ones to the same URL.
    serial: u64,
}

impl Bound {
    /// A client for this member. Its requests are rejected while the member has no leader.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// The URL of the member.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The ID of the member's cluster.
    pub fn cluster(&self) -> u64 {
        self.cluster
    }

    /// Whether the member answers a read. It can answer only if it has a leader.
    pub(super) async fn answers(&self, limit: Duration) -> bool {
        header(&mut self.client(), limit).await.is_some_and(|header| self.owns(Some(&header)))
    }

    /// Whether an answer comes from the expected cluster and member. An answer without a header is
    /// accepted.
    ///
    /// The member ID matters because a new member may have taken over the URL. The new member could
    /// be a learner, or could lack a leader. So the client must check the new member before using
    /// it.
    pub fn owns(&self, header: Option<&ResponseHeader>) -> bool {
        let member = |h: &ResponseHeader| self.member.is_none_or(|member| member == h.member_id());
        header.is_none_or(|h| h.cluster_id() == self.cluster && member(h))
    }
}

#[derive(Default)]
struct Inner {
    urls: Vec<String>,
    /// The URLs that the agent was started with. Every search for a working member also tries these
    /// URLs, because the list `urls` can be out of date. For example, the cluster may have replaced
    /// all its voters while this host was offline.
    initial: Vec<String>,
    expected: Option<u64>,
    active: Option<Bound>,
    /// The connection that was active until a call on it was slow.
    doubted: Option<Bound>,
    /// How many searches have kept that connection since a call last succeeded.
    slow_calls: u32,
    /// If set, the next request to etcd goes to this URL, without a search for a working member.
    preferred: Option<String>,
    /// The start time of the current search for a working member. `None` if no search is going on.
    searching_since: Option<Instant>,
    serial: u64,
    /// Counts the changes of the credentials.
    generation: u64,
    /// The URL and the cluster ID of the last member that answered with an unexpected cluster ID.
    /// Used in error messages.
    foreign: Option<(String, u64)>,
}

/// Why a member cannot be used. The last variant tells the most about a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// The connection or the request was refused at once.
    Refused,
    /// No answer came in time.
    Slow,
    /// The TLS handshake has failed. The text is that of the TLS library.
    Tls(String),
    /// etcd rejects the user or the password. The text is etcd's.
    LoginRejected(String),
    /// The member belongs to the cluster with this ID.
    OtherCluster(u64),
    /// The member is a learner, or knows no leader.
    NoLeader,
}

/// The obstacle of each member, by its URL.
pub(crate) type Obstacles = BTreeMap<String, Obstacle>;

impl Obstacle {
    /// Returns the obstacle behind a request that has failed after `waited`.
    fn of(error: &EtcdError, waited: Duration) -> Obstacle {
        if Cause::of(error) == Cause::NoLeader {
            Obstacle::NoLeader
        } else if let Some(error) = tls_error(error) {
            Obstacle::Tls(error.to_string())
        } else if is_silence(error) || waited >= SHORTEST_LIMIT {
            // The connection may have waited for much longer than this request.
            Obstacle::Slow
        } else {
            Obstacle::Refused
        }
    }
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Obstacle::Refused => f.write_str("connections are refused"),
            Obstacle::Slow => f.write_str("the store is slow, or the network drops its answers"),
            Obstacle::Tls(why) => write!(f, "the TLS handshake fails ({why})"),
            Obstacle::LoginRejected(why) => write!(f, "the login is rejected ({why})"),
            Obstacle::OtherCluster(_) => f.write_str("another cluster answers there"),
            Obstacle::NoLeader => f.write_str("the cluster has no leader"),
        }
    }
}

/// The endpoints of a cluster.
pub struct Endpoints {
    this: Weak<Endpoints>,
    inner: Mutex<Inner>,
    changed: Notify,
    /// The result of the last search.
    chosen: watch::Sender<Option<Bound>>,
    /// Why the last search found no member. Empty if it found one.
    obstacles: watch::Sender<Obstacles>,
    /// A caller holds this lock while it searches for a working member. Other callers wait for the
    /// result of that search.
    choosing: Arc<tokio::sync::Mutex<()>>,
    /// The connections to all members that were asked.
    connections: Connections,
    /// How many calls are about to refresh a lease.
    pub(super) renewals: watch::Sender<usize>,
    /// While the store is slow, each other call needs one of these places.
    pub(super) window: Semaphore,
    /// True if quorate agents run the etcd servers, false for an external etcd cluster.
    run_by_agents: bool,
    pub(super) access: Arc<Access>,
}

impl Endpoints {
    /// Creates endpoints without credentials. The parameter `expected` is the cluster ID; pass
    /// `None` to accept the cluster of the first member that answers. Set `ours` to true if quorate
    /// runs the etcd cluster, and to false for an external etcd.
    pub fn new(urls: Vec<String>, expected: Option<u64>, ours: bool) -> Arc<Self> {
        Endpoints::with_access(urls, expected, ours, Arc::default())
    }

    /// Creates endpoints with credentials.
    pub fn with_access(
        urls: Vec<String>,
        expected: Option<u64>,
        ours: bool,
        access: Arc<Access>,
    ) -> Arc<Self> {
        let ping_interval = if ours { PING_OURS } else { PING_OTHERS };
        Arc::new_cyclic(|this| Endpoints {
            this: this.clone(),
            inner: Mutex::new(Inner { initial: urls.clone(), urls, expected, ..Inner::default() }),
            changed: Notify::new(),
            chosen: watch::Sender::new(None),
            obstacles: watch::Sender::default(),
            choosing: Arc::default(),
            connections: Connections::new(Arc::clone(&access), ping_interval, true),
            renewals: watch::Sender::new(0),
            window: Semaphore::new(SLOW_WINDOW),
            run_by_agents: ours,
            access,
        })
    }

    /// The current URLs.
    pub fn urls(&self) -> Vec<String> {
        self.guard().urls.clone()
    }

    /// The current URLs, with the active one first.
    pub(crate) fn urls_active_first(&self) -> Vec<String> {
        let inner = self.guard();
        let mut urls = inner.urls.clone();
        urls.sort_by_key(|url| inner.active.as_ref().is_none_or(|active| *active.url != **url));
        urls
    }

    /// Skips the initial search for a working member: the next call goes directly to the first URL.
    /// This saves two round trips, which matters for short CLI commands. If that call fails, the
    /// usual search follows. Has no effect unless the cluster ID is known.
    pub(crate) fn prefer_first(&self) {
        let mut inner = self.guard();
        inner.preferred = inner.urls.first().cloned();
    }

    async fn connect_preferred(&self) -> Option<Bound> {
        let url = self.guard().preferred.take()?;
        let (cluster, client) = (self.expected()?, self.connections.get(&url).await.ok()?);
        let mut inner = self.guard();
        let bound = Bound { url: url.into(), client, cluster, member: None, serial: inner.serial };
        Some(inner.active.insert(bound).clone())
    }

    /// Returns true if quorate agents run the etcd servers, false for an external etcd cluster.
    pub(crate) fn are_run_by_agents(&self) -> bool {
        self.run_by_agents
    }

    /// The id of the cluster, once it is known.
    pub fn expected(&self) -> Option<u64> {
        self.guard().expected
    }

    /// Returns the URL and the cluster ID of the last member that answered with an unexpected
    /// cluster ID. Returns `None` if that URL is no longer among [`Endpoints::urls`].
    pub fn foreign(&self) -> Option<(String, u64)> {
        let inner = self.guard();
        inner.foreign.clone().filter(|(url, _)| inner.urls.contains(url))
    }

    /// From now on, accepts answers only from the cluster with the given ID.
    pub fn bind(&self, cluster: u64) {
        let mut inner = self.guard();
        inner.expected = Some(cluster);
        if inner.active.as_ref().is_some_and(|a| a.cluster != cluster) {
            inner.active = None;
        }
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Replaces the URLs. An empty list is ignored.
    pub fn set(&self, urls: Vec<String>) {
        let mut inner = self.guard();
        if urls.is_empty() || inner.urls == urls {
            return;
        }
        inner.urls = urls;
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Puts a URL at the head of the list.
    pub fn add(&self, url: &str) {
        let mut urls = self.urls();
        urls.retain(|u| u != url);
        urls.insert(0, url.to_owned());
        self.set(urls);
    }

    /// Stops using the given connection. Does nothing if another connection has already replaced
    /// it.
    pub fn fail(&self, bound: &Bound) {
        let mut inner = self.guard();
        let is_same = |other: &mut Bound| other.serial == bound.serial;
        if inner.active.take_if(is_same).or(inner.doubted.take_if(is_same)).is_some() {
            self.connections.forget(&bound.url);
        }
    }

    /// Looks for a better member before the next call, but keeps the connection until then.
    pub(super) fn doubt(&self, bound: &Bound) {
        let mut inner = self.guard();
        if inner.active.as_ref().is_some_and(|a| a.serial == bound.serial) {
            inner.doubted = inner.active.take();
        }
    }

    /// Notes that a call has succeeded.
    pub(super) fn trust(&self) {
        self.guard().slow_calls = 0;
    }

    /// Whether a recent answer of the store was slow, or is missing.
    pub(crate) fn is_slow(&self) -> bool {
        self.access.pace().is_slow(Instant::now().into_std())
    }

    /// Whether calls need no search.
    pub(super) fn is_connected(&self) -> bool {
        self.guard().active.is_some()
    }

    /// Why the current search finds no member.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.obstacles.borrow().values().max().cloned()
    }

    /// Follows the obstacles of the searches. They are empty while a member is in use.
    pub(crate) fn obstacles(&self) -> watch::Receiver<Obstacles> {
        self.obstacles.subscribe()
    }

    /// Waits until a search has chosen another member than this one.
    pub(super) async fn left(&self, bound: &Bound) {
        let is_other = |chosen: &Option<Bound>| {
            chosen.as_ref().is_some_and(|it| it.url != bound.url || it.member != bound.member)
        };
        drop(self.chosen.subscribe().wait_for(is_other).await);
    }

    /// Forces the next call to open a new channel, which uses the current credentials.
    pub fn reconnect(&self) {
        self.connections.clear();
        let mut inner = self.guard();
        (inner.active, inner.doubted) = (None, None);
        inner.generation += 1;
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Returns the active endpoint. If there is none, searches until a working member answers.
    /// Concurrent callers share one search, since each attempt can cost a TLS handshake.
    pub async fn acquire(&self) -> Bound {
        loop {
            if let Some(active) = self.guard().active.clone() {
                return active;
            }
            let choosing = Arc::clone(&self.choosing).lock_owned().await;
            let this = self.this.upgrade().expect("the endpoints exist only in an `Arc`");
            // The caller that has waited longest gets the lock, and is the next to give up. Its
            // search must go on then, or no search would last until a slow member has answered.
            let search = task::spawn(async move {
                this.search().await;
                drop(choosing);
            });
            if let Err(error) = search.await
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }

    /// Looks once for a working member, unless there is one. Pauses if it finds none.
    async fn search(&self) {
        if self.is_connected() || self.connect_preferred().await.is_some() {
            return;
        }
        let changed = self.changed.notified();
        let kept = self.guard().doubted.as_ref().map(|doubted| doubted.serial);
        let Some(chosen) = self.choose().await else {
            let since = *self.guard().searching_since.get_or_insert_with(Instant::now);
            // The pause ends as soon as the URLs change.
            timeout(jittered(search_delay(since.elapsed())), changed).await.ok();
            return;
        };
        // Fetch the URLs of all voters now, without waiting for the regular update. This host may
        // know only one member so far, and would have no fallback if that member failed.
        if kept != Some(chosen.serial) {
            self.update_voters(&chosen).await;
        }
    }

    /// Asks all members for their status, and selects the first usable member.
    async fn choose(&self) -> Option<Bound> {
        let (urls, doubted, is_first) = {
            let inner = self.guard();
            let mut urls = inner.urls.clone();
            urls.extend(inner.initial.iter().filter(|url| !inner.urls.contains(url)).cloned());
            let doubted =
                inner.doubted.clone().filter(|doubted| urls.iter().any(|it| **it == *doubted.url));
            (urls, doubted, inner.searching_since.is_none())
        };
        let limit = self.access.limit();
        // A switch repeats all watches, so the first search hears the old member out.
        let head_start = if is_first { limit } else { limit / 5 };
        let old_has_answered = watch::Sender::new(doubted.is_none());
        let is_old = |url: &str| doubted.as_ref().is_some_and(|doubted| *doubted.url == *url);
        let ask = async |url: String, is_repeated: bool| {
            if is_repeated {
                tokio::time::sleep(jittered(SEARCH_DELAY.1)).await;
            } else if !is_old(&url) {
                drop(timeout(head_start, old_has_answered.subscribe().wait_for(|it| *it)).await);
            }
            (self.probe(&url, limit).await, url, is_repeated)
        };
        let mut unheard = urls.len();
        let mut asked: FuturesUnordered<_> = urls.into_iter().map(|url| ask(url, false)).collect();
        let mut obstacles = Obstacles::new();
        // After an election or a general silence, the old member probably works again too.
        let mut may_have_recovered = !is_first;
        while unheard > 0
            && let Some((answer, url, is_repeated)) = asked.next().await
        {
            unheard -= usize::from(!is_repeated);
            if is_old(&url) {
                old_has_answered.send_replace(true);
            }
            match answer {
                ProbeResult::Fit(mut member) => {
                    if let Some(old) = doubted.as_ref().filter(|_| may_have_recovered)
                        && !is_old(&url)
                        && let ProbeResult::Fit(old) =
                            self.probe(&old.url, self.access.limit()).await
                    {
                        member = old;
                    }
                    if let Some(bound) = self.select(*member) {
                        return Some(bound);
                    }
                }
                ProbeResult::Unfit(why) => {
                    may_have_recovered |= why == Obstacle::NoLeader;
                    match why {
                        Obstacle::OtherCluster(cluster) => {
                            self.guard().foreign = Some((url.clone(), cluster));
                        }
                        Obstacle::Slow => {}
                        // A member that hangs must not delay the return of another one.
                        _ => asked.push(ask(url.clone(), true)),
                    }
                    obstacles.insert(url, why);
                }
            }
        }
        self.obstacles.send_replace(obstacles);
        None
    }

    /// Makes this member the active one, unless the search has become outdated meanwhile.
    fn select(&self, found: Found) -> Option<Bound> {
        let Found { url, client, cluster, member, generation } = found;
        let mut inner = self.guard();
        let is_foreign = inner.expected.is_some_and(|expected| expected != cluster);
        if is_foreign || generation != inner.generation {
            return None;
        }
        let member = self.run_by_agents.then_some(member);
        let is_same = inner.doubted.take().is_some_and(|it| *it.url == url && it.member == member);
        inner.serial += u64::from(!is_same);
        inner.slow_calls = if is_same { inner.slow_calls + 1 } else { 0 };
        inner.foreign.take_if(|(at, _)| *at == url);
        tracing::debug!(endpoint = url, "store endpoint chosen");
        let bound = Bound { url: url.into(), client, cluster, member, serial: inner.serial };
        (inner.expected, inner.active) = (Some(cluster), Some(bound.clone()));
        inner.searching_since = None;
        self.obstacles.send_replace(Obstacles::new());
        self.chosen.send_replace(Some(bound.clone()));
        Some(bound)
    }

    /// Asks the given member for the client URLs of all voters, and stores these URLs.
    async fn update_voters(&self, bound: &Bound) {
        let mut client = bound.client();
        if let Ok(Ok(list)) = timeout(self.access.limit(), client.member_list()).await
            && bound.owns(list.header())
        {
            let voters = list.members().iter().filter(|m| !m.is_learner());
            self.set_voters(voters.flat_map(|m| m.client_urls().iter().cloned()).collect());
        }
    }

    /// Replaces the URLs with those of the voters. URLs that were already in the list come first.
    pub fn set_voters(&self, voters: Vec<String>) {
        self.set(in_stable_order(&self.urls(), voters));
    }

    /// Checks the member at this URL.
    async fn probe(&self, url: &str, limit: Duration) -> ProbeResult {
        let (expected, generation, must_read) = {
            let inner = self.guard();
            (inner.expected, inner.generation, inner.slow_calls >= SLOW_CALLS_MAX)
        };
        let began = Instant::now();
        let unfit = || {
            let is_slow = began.elapsed() >= SHORTEST_LIMIT;
            ProbeResult::Unfit(if is_slow { Obstacle::Slow } else { Obstacle::Refused })
        };
        let mut client = match self.connections.get(url).await {
            Ok(client) => client,
            Err(ConnectError::TimedOut) => return ProbeResult::Unfit(Obstacle::Slow),
            Err(ConnectError::LoginRejected(why)) => {
                return ProbeResult::Unfit(Obstacle::LoginRejected(why));
            }
            Err(ConnectError::Failed(error)) => {
                return ProbeResult::Unfit(Obstacle::of(&error, began.elapsed()));
            }
        };
        let ids = |header: &ResponseHeader| (header.cluster_id(), header.member_id());
        let (ids, fit) = match self.access.timed(limit, Box::pin(client.status())).await {
            Some(Ok(status)) => {
                (status.header().map(ids), status.leader() != 0 && !status.is_learner())
            }
            // This etcd reports its status only to `root`, so try a read instead. A successful read
            // shows that the member is a voter and has a leader.
            Some(Err(error)) if requires_root(&error) => {
                (header(&mut client, limit).await.as_ref().map(ids), true)
            }
            Some(Err(error)) => {
                let obstacle = Obstacle::of(&error, began.elapsed());
                if obstacle != Obstacle::NoLeader {
                    self.connections.forget(url);
                }
                return ProbeResult::Unfit(obstacle);
            }
            None => return unfit(),
        };
        let Some((cluster, member)) = ids else { return unfit() };
        if expected.is_some_and(|expected| expected != cluster) {
            return ProbeResult::Unfit(Obstacle::OtherCluster(cluster));
        }
        if !fit {
            return ProbeResult::Unfit(Obstacle::NoLeader);
        }
        if must_read {
            match read_cluster_key(&mut client, GetOptions::new(), limit).await {
                None => return ProbeResult::Unfit(Obstacle::Slow),
                // An election cancels the reads that wait.
                Some(Err(Cause::NoLeader | Cause::Other)) => {
                    return ProbeResult::Unfit(Obstacle::NoLeader);
                }
                // A member that rejects this host does serve requests.
                Some(_) => {}
            }
        }
        let found = Found { url: url.to_owned(), client, cluster, member, generation };
        ProbeResult::Fit(Box::new(found))
    }

    fn guard(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A working member.
struct Found {
    url: String,
    client: Client,
    cluster: u64,
    member: u64,
    /// [`Inner::generation`] at the start of the probe.
    generation: u64,
}

enum ProbeResult {
    Fit(Box<Found>),
    Unfit(Obstacle),
}

/// Reads the key `cluster` and returns the response header. Every host may read this key. The read
/// succeeds only on a voter that has a leader.
async fn header(client: &mut Client, patience: Duration) -> Option<ResponseHeader> {
    read_cluster_key(client, GetOptions::new(), patience).await?.ok()
}

/// Reads the key `cluster`. Returns `None` if there is no answer in time.
pub(crate) async fn read_cluster_key(
    client: &mut Client,
    options: GetOptions,
    patience: Duration,
) -> Option<Result<ResponseHeader, Cause>> {
    let key = format!("{PREFIX}cluster");
    let answer = timeout(patience, client.get(key, Some(options.with_keys_only()))).await.ok()?;
    match answer {
        Ok(answer) => answer.header().cloned().map(Ok),
        Err(error) => Some(Err(Cause::of(&error))),
    }
}

/// Returns the delay before the next search, after an outage that has lasted for `waited`.
fn search_delay(waited: Duration) -> Duration {
    (waited / DELAY_FRACTION).clamp(SEARCH_DELAY.0, SEARCH_DELAY.1)
}

/// Sorts `new`. URLs that are also in `known` come first, in the order of `known`.
fn in_stable_order(known: &[String], mut new: Vec<String>) -> Vec<String> {
    new.sort();
    new.dedup();
    let place = |url: &String| known.iter().position(|k| k == url).unwrap_or(usize::MAX);
    new.sort_by_key(place);
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|s| (*s).to_owned()).collect()
    }

    #[test]
    fn endpoint_list_ignores_an_empty_update() {
        let endpoints = Endpoints::new(texts(&["http://a", "http://b"]), None, true);
        endpoints.set(Vec::new());
        assert_eq!(endpoints.urls(), ["http://a", "http://b"]);
        endpoints.set(texts(&["http://c"]));
        endpoints.add("http://own");
        endpoints.add("http://own");
        assert_eq!(endpoints.urls(), ["http://own", "http://c"]);
    }

    #[test]
    fn search_delay_grows_with_the_time_without_a_member() {
        let (mut waited, mut rounds) = (Duration::ZERO, 0);
        while waited < Duration::from_secs(60) {
            let next = search_delay(waited);
            assert!(next <= SEARCH_DELAY.0.max(waited / DELAY_FRACTION), "{waited:?}: {next:?}");
            waited += next;
            rounds += 1;
        }
        assert!(rounds < 200, "{rounds} rounds in a minute");
    }

    #[tokio::test]
    async fn waiting_callers_share_one_search() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let endpoints = Endpoints::new(vec![url], None, true);
        let waiting = futures_util::future::join_all((0..20).map(|_| endpoints.acquire()));
        let mut tries = 0;
        let counting = async {
            let began = std::time::Instant::now();
            while tries < 2 || began.elapsed() < Duration::from_secs(1) {
                // The listener closes each connection immediately.
                drop(listener.accept().await.unwrap());
                tries += 1;
            }
        };
        tokio::select! {
            _ = waiting => panic!("no etcd runs at this URL"),
            () = counting => {}
        }
        assert!(tries < 100, "{tries} connections for 20 waiting callers");
    }

    #[tokio::test]
    async fn search_goes_on_after_its_caller_gives_up() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let endpoints = Endpoints::new(vec![url], None, true);
        assert!(timeout(SHORTEST_LIMIT / 10, endpoints.acquire()).await.is_err());
        let _ended = endpoints.choosing.lock().await;
        assert_eq!(endpoints.obstacle(), Some(Obstacle::Slow));
    }

    #[tokio::test]
    async fn search_and_probes_of_an_agent_share_a_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let access = Access::of_agent(None);
        let endpoints = Endpoints::with_access(vec![url.clone()], None, true, access.clone());
        assert!(endpoints.choose().await.is_none());
        let mut probe = Connections::new(access, PING_OTHERS, false).get(&url).await.unwrap();
        assert!(timeout(SHORTEST_LIMIT, probe.status()).await.is_err());
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
    }

    #[test]
    fn known_urls_keep_their_order() {
        let known = texts(&["http://own", "http://c"]);
        let new = texts(&["http://a", "http://c", "http://own", "http://a"]);
        assert_eq!(in_stable_order(&known, new), ["http://own", "http://c", "http://a"]);
    }

    #[tokio::test]
    async fn search_keeps_its_connection_to_a_slow_member() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let endpoints = Endpoints::new(vec![url], None, true);
        for _ in 0..3 {
            assert!(endpoints.choose().await.is_none());
        }
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
    }
}
