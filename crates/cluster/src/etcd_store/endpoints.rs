//! Selects one etcd member to receive the requests. That member stays in use until it fails.
//! Learners and members of other clusters are not used.
//!
//! A slow answer is no failure. It starts a search, in which the same connection has a head start.
//! So a busy store gets no new handshakes, and its watches go on.
//!
//! The `etcd-client` library has no failover of its own. If one of several URLs is unreachable, the
//! library still sends some calls there, and those calls fail.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_client::{Client, GetOptions, ResponseHeader};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

use super::connections::Connections;
use super::error::{Cause, requires_root};
use super::{Access, ChannelOptions};
use quorate_base::store::PREFIX;
use quorate_base::store::retry::{SHORTEST_LIMIT, SLOW_WINDOW, jittered};

/// After so many slow calls in a row, other members get the head start. A member can report a good
/// state, and still serve no request.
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
    /// Why the last search found no member.
    obstacle: Option<Obstacle>,
    /// If set, the next request to etcd goes to this URL, without a search for a working member.
    preferred: Option<String>,
    /// The start time of the current search for a working member. `None` if no search is going on.
    searching_since: Option<Instant>,
    serial: u64,
    /// The URL and the cluster ID of the last member that answered with an unexpected cluster ID.
    /// Used in error messages.
    foreign: Option<(String, u64)>,
}

/// Why a member cannot be used. The last variant tells the most about a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    /// The connection or the request was refused at once.
    Refused,
    /// No answer came in time.
    Slow,
    /// The member is a learner, or knows no leader.
    NoLeader,
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Obstacle::Refused => "connections are refused",
            Obstacle::Slow => "the store is slow, or the network drops its answers",
            Obstacle::NoLeader => "the cluster has no leader",
        })
    }
}

/// The endpoints of a cluster.
pub struct Endpoints {
    inner: Mutex<Inner>,
    changed: Notify,
    /// The highest serial number of a connection that has failed.
    failed: tokio::sync::watch::Sender<Option<u64>>,
    /// A caller holds this lock while it searches for a working member. Other callers wait for the
    /// result of that search.
    choosing: tokio::sync::Mutex<()>,
    /// The connections of the current search.
    candidates: Connections,
    /// How many calls are about to refresh a lease.
    pub(super) renewals: tokio::sync::watch::Sender<usize>,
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
        Arc::new(Endpoints {
            inner: Mutex::new(Inner { initial: urls.clone(), urls, expected, ..Inner::default() }),
            changed: Notify::new(),
            failed: tokio::sync::watch::Sender::new(None),
            choosing: tokio::sync::Mutex::new(()),
            candidates: Connections::default(),
            renewals: tokio::sync::watch::Sender::new(0),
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
        let (cluster, client) = (self.expected()?, self.connect(&url).await.ok()?);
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
        self.failed.send_modify(|newest| *newest = Some(bound.serial).max(*newest));
        let mut inner = self.guard();
        if inner.active.as_ref().is_some_and(|a| a.serial == bound.serial) {
            inner.active = None;
        }
        inner.doubted.take_if(|doubted| doubted.serial == bound.serial);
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

    /// Whether calls need no search.
    pub(super) fn is_connected(&self) -> bool {
        self.guard().active.is_some()
    }

    /// Why the current search finds no member.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        self.guard().obstacle
    }

    /// Waits until this connection or a later one has failed.
    pub(super) async fn failed(&self, bound: &Bound) {
        drop(self.failed.subscribe().wait_for(|newest| *newest >= Some(bound.serial)).await);
    }

    /// Forces the next call to open a new channel, which uses the current credentials.
    pub fn reconnect(&self) {
        self.candidates.clear();
        let mut inner = self.guard();
        (inner.active, inner.doubted) = (None, None);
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
            let _choosing = self.choosing.lock().await;
            if self.guard().active.is_some() {
                continue;
            }
            if let Some(preferred) = self.connect_preferred().await {
                return preferred;
            }
            let changed = self.changed.notified();
            let kept = self.guard().doubted.as_ref().map(|doubted| doubted.serial);
            if let Some(chosen) = self.choose().await {
                // Fetch the URLs of all voters now, without waiting for the regular update. This
                // host may know only one member so far, and would have no fallback if that member
                // failed.
                self.candidates.clear();
                if kept != Some(chosen.serial) {
                    self.update_voters(&chosen).await;
                }
                continue;
            }
            let since = *self.guard().searching_since.get_or_insert_with(Instant::now);
            // No member answered. Search again after a delay, or as soon as the URLs change.
            timeout(jittered(search_delay(since.elapsed())), changed).await.ok();
        }
    }

    /// Asks all members for their status, and selects the first usable member.
    async fn choose(&self) -> Option<Bound> {
        let (urls, expected, doubted, is_favoured) = {
            let inner = self.guard();
            let mut urls = inner.urls.clone();
            urls.extend(inner.initial.iter().filter(|url| !inner.urls.contains(url)).cloned());
            (urls, inner.expected, inner.doubted.clone(), inner.slow_calls < SLOW_CALLS_MAX)
        };
        let limit = self.access.limit();
        // Each other member costs a handshake, and a switch repeats all watches. So the first
        // search hears the old member out. An election takes longer than that anyway.
        let is_first = is_favoured && self.guard().searching_since.is_none();
        let head_start = if is_first { limit } else { limit / 5 };
        let ask = async |url: &String| {
            let kept = doubted.as_ref().filter(|doubted| *doubted.url == **url);
            if doubted.is_some() && kept.is_some() != is_favoured {
                tokio::time::sleep(head_start).await;
            }
            (self.probe(url, expected, kept, limit).await, kept)
        };
        let mut asked: FuturesUnordered<_> = urls.iter().map(ask).collect();
        let mut obstacle = None;
        while let Some((answer, kept)) = asked.next().await {
            let mut inner = self.guard();
            match answer {
                ProbeResult::Fit(client, (cluster, member), url) => {
                    if inner.expected.is_some_and(|expected| expected != cluster) {
                        continue;
                    }
                    let member = self.run_by_agents.then_some(member);
                    // The connection may have failed meanwhile, or lead to another member now.
                    let old = inner.doubted.take();
                    let is_same = kept.is_some()
                        && old
                            .as_ref()
                            .is_some_and(|it| it.member.is_none() || it.member == member);
                    if kept.is_some() && old.is_none() {
                        continue;
                    }
                    if let Some(old) = old.as_ref().filter(|_| !is_same) {
                        self.failed.send_modify(|newest| *newest = Some(old.serial).max(*newest));
                    }
                    inner.serial += u64::from(!is_same);
                    inner.slow_calls = if is_same { inner.slow_calls + 1 } else { 0 };
                    let serial = inner.serial;
                    tracing::debug!(endpoint = url, "store endpoint chosen");
                    let bound = Bound { url: url.into(), client: *client, cluster, member, serial };
                    (inner.expected, inner.active) = (Some(cluster), Some(bound.clone()));
                    (inner.searching_since, inner.obstacle) = (None, None);
                    return Some(bound);
                }
                ProbeResult::Foreign(cluster, url) => inner.foreign = Some((url, cluster)),
                ProbeResult::Unfit(why) => obstacle = obstacle.max(Some(why)),
            }
        }
        let mut inner = self.guard();
        inner.obstacle = obstacle;
        // After a long silence, a new connection is quicker than the old one's next packet.
        let is_long = inner.searching_since.is_some_and(|since| since.elapsed() > limit * 2);
        if let Some(old) =
            inner.doubted.take_if(|_| is_long && obstacle != Some(Obstacle::NoLeader))
        {
            self.failed.send_modify(|newest| *newest = Some(old.serial).max(*newest));
        }
        None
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

    /// Checks the member at this URL, over the connection `kept` if there is one.
    async fn probe(
        &self,
        url: &str,
        expected: Option<u64>,
        kept: Option<&Bound>,
        limit: Duration,
    ) -> ProbeResult {
        let began = Instant::now();
        let unfit = || {
            let is_slow = began.elapsed() >= SHORTEST_LIMIT;
            ProbeResult::Unfit(if is_slow { Obstacle::Slow } else { Obstacle::Refused })
        };
        // A connection from an earlier round has not led to a working member.
        self.candidates.doubt(url, limit);
        let client = match kept {
            Some(kept) => Some(kept.client()),
            None => self.candidates.get(url, self.connect(url)).await,
        };
        let Some(mut client) = client else { return unfit() };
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
            Some(Err(error)) if Cause::of(&error) == Cause::NoLeader => {
                return ProbeResult::Unfit(Obstacle::NoLeader);
            }
            _ => return unfit(),
        };
        let Some((cluster, member)) = ids else { return unfit() };
        if expected.is_some_and(|expected| expected != cluster) {
            return ProbeResult::Foreign(cluster, url.to_owned());
        }
        if !fit {
            return ProbeResult::Unfit(Obstacle::NoLeader);
        }
        ProbeResult::Fit(Box::new(client), (cluster, member), url.to_owned())
    }

    async fn connect(&self, url: &str) -> Result<Client, etcd_client::Error> {
        let pinged = Some(if self.run_by_agents { PING_OURS } else { PING_OTHERS });
        self.access
            .connect(
                url,
                ChannelOptions { ping_interval: pinged, require_leader: true },
                self.access.limit(),
            )
            .await
    }

    fn guard(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

enum ProbeResult {
    /// A working member: its client, its cluster ID and member ID, and its URL.
    Fit(Box<Client>, (u64, u64), String),
    Foreign(u64, String),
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
            // The listener closes each connection immediately.
            while listener.accept().await.is_ok() {
                tries += 1;
            }
        };
        let both = async { tokio::join!(waiting, counting) };
        assert!(timeout(Duration::from_secs(1), both).await.is_err(), "no etcd runs at this URL");
        assert!((2..100).contains(&tries), "{tries} connections for 20 waiting callers");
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
