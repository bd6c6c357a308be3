//! The [`Store`] of a cluster, served by etcd. [`Endpoints`] selects the member that receives the
//! requests. Every call has a time limit and accepts only answers from the expected cluster.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use etcd_client::{
    Client, Compare as EtcdCompare, CompareOp, Error as EtcdError, GetOptions, KeyValue,
    PutOptions, ResponseHeader, Txn as EtcdTxn, TxnOp, TxnOpResponse,
};
use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{SemaphorePermit, watch};
use tokio::time::{Instant, timeout, timeout_at};

use quorate_base::store::retry::Backoff;
use quorate_base::store::{
    Committed, Compare, Entry, LeaseId, Op, Rejection, Snapshot, Store, StoreError, Txn,
    WatchReceiver,
};

mod access;
mod channel;
mod connections;
mod endpoints;
mod error;
mod login;
mod watching;

pub(crate) use access::Exported;
pub use access::{Access, ChannelOptions};
pub(crate) use connections::Connections;
pub use endpoints::{Bound, Endpoints};
pub(crate) use endpoints::{Obstacle, Obstacles, read_cluster_key};
pub(crate) use error::{Cause, RequestError, rejected_login, reports_full_database, requires_root};
use error::{Failure, classify};
use watching::Manner;

/// Number of entries on the first page of a range. Even with records of maximum size, such a page
/// fits into the usual message limit of 4 MiB.
const FIRST_PAGE: i64 = 60;
/// The maximum number of entries per page, so that no single answer takes too long.
const MAX_PAGE: i64 = 4_000;
/// The maximum number of entries per prefix when several prefixes are read in one request. Most
/// clusters have no more hosts than this limit, so a prefix with one record per host usually fits.
/// Even if all records have the maximum size, the answer holds only 16 MiB per prefix.
const SHARED_PAGE: i64 = 256;
/// For etcd, a limit of 0 means all entries.
const NO_LIMIT: i64 = 0;
/// The target size of a page, in bytes. Large ranges of keys are read in pages. An etcd request can
/// limit the number of entries, but not the number of bytes. So the client uses the entry sizes on
/// the previous page to estimate how many entries fit.
const PAGE_BYTES: usize = 2 << 20;
/// After this time, a call makes no further attempt. This is longer than the time needed to detect
/// a failed leader and elect a new one.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time that a new connection gets for its handshake and its first read.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How many attempts of a call have the usual time limit. During an election, a member can block a
/// write for 7 s, and these attempts reach the new leader sooner. For each later attempt, the limit
/// doubles, in case only this request is slow.
const SHORT_ATTEMPTS: u32 = 4;
/// The maximum size of an answer from etcd. The client library's default limit of 4 MiB is too low:
/// although large ranges of keys are read in pages, even a single page can exceed 4 MiB.
const MAX_MESSAGE_BYTES: usize = 256 << 20;
/// The first and the longest pause between two attempts of a call.
const PAUSES: (Duration, Duration) = (Duration::from_millis(30), Duration::from_secs(1));

/// Counts a call that is about to refresh a lease, while this value lives.
struct Renewal<'e>(&'e watch::Sender<usize>);

impl Drop for Renewal<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// A [`Store`] that is served by an etcd cluster.
#[derive(Clone)]
pub struct EtcdStore {
    endpoints: Arc<Endpoints>,
    /// If set, every request is delayed until this channel holds `true`.
    ready: Option<watch::Receiver<bool>>,
}

impl EtcdStore {
    /// Creates a store that uses these endpoints.
    pub fn new(endpoints: Arc<Endpoints>) -> Self {
        EtcdStore { endpoints, ready: None }
    }

    /// Creates a store that delays every request until the value in the channel `turn` is `true`.
    pub fn new_when_ready(endpoints: Arc<Endpoints>, turn: watch::Receiver<bool>) -> Self {
        EtcdStore { endpoints, ready: Some(turn) }
    }

    /// Waits for a connection. After a search, the calls that refresh a lease go first.
    async fn acquire(&self, is_renewal: bool) -> Bound {
        if let Some(turn) = &self.ready {
            // Ignore the error: `wait_for` fails only if the channel's sender was dropped. The
            // request then goes ahead.
            drop(turn.clone().wait_for(|ours| *ours).await);
        }
        let is_first = is_renewal || self.endpoints.is_connected();
        let bound = Box::pin(self.endpoints.acquire()).await;
        if !is_first {
            let mut renewals = self.endpoints.renewals.subscribe();
            drop(timeout(self.endpoints.access.limit(), renewals.wait_for(|it| *it == 0)).await);
        }
        bound
    }

    /// Like [`Self::acquire`]. If the store is slow, also waits for a place among the calls.
    async fn admit(&self, is_renewal: bool) -> (Bound, Option<SemaphorePermit<'_>>) {
        let bound = self.acquire(is_renewal).await;
        if is_renewal || !self.endpoints.is_slow() {
            return (bound, None);
        }
        let place = self.endpoints.window.acquire().await.ok();
        // The connection may have been replaced meanwhile.
        (self.acquire(is_renewal).await, place)
    }

    /// The endpoints of this store.
    pub fn endpoints(&self) -> &Arc<Endpoints> {
        &self.endpoints
    }

    /// Reads the entries below each prefix, all at the same revision. This also works while the
    /// database of etcd is full.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn read_many(
        &self,
        prefixes: &[String],
    ) -> Result<(Vec<Vec<Entry>>, i64), StoreError> {
        self.read_together(prefixes, NO_LIMIT).await
    }

    /// Reads all prefixes with one request. A prefix with more than `limit` entries is read again,
    /// in pages.
    async fn read_together(
        &self,
        prefixes: &[String],
        limit: i64,
    ) -> Result<(Vec<Vec<Entry>>, i64), StoreError> {
        let (lists, revision) = match self.read_in_transaction(prefixes, limit).await {
            // With a full database, old versions of etcd (up to 3.4.19 and 3.5.6) reject all
            // transactions, even read-only ones (etcd-io/etcd#13429).
            Err(StoreError::Refused(Rejection::DatabaseFull(_))) => {
                return self.read_one_by_one(prefixes).await;
            }
            answer => answer?,
        };
        let whole = prefixes.iter().zip(lists).map(|(prefix, list)| async move {
            match list {
                Some(entries) => Ok(entries),
                None => {
                    self.pages(prefix, GetOptions::new(), revision).await.map(|all| all.entries)
                }
            }
        });
        Ok((try_join_all(whole).await?, revision))
    }

    /// Reads like [`EtcdStore::read_many`], but with one request per prefix.
    ///
    /// # Errors
    /// See [`StoreError`].
    pub async fn read_one_by_one(
        &self,
        prefixes: &[String],
    ) -> Result<(Vec<Vec<Entry>>, i64), StoreError> {
        let (mut lists, mut revision) = (Vec::new(), 0);
        for prefix in prefixes {
            let found = self.pages(prefix, GetOptions::new(), revision).await?;
            revision = found.revision;
            lists.push(found.entries);
        }
        Ok((lists, revision))
    }

    /// Reads all prefixes in one transaction. The result has `None` for each prefix with more than
    /// `limit` entries.
    async fn read_in_transaction(
        &self,
        prefixes: &[String],
        limit: i64,
    ) -> Result<(Vec<Option<Vec<Entry>>>, i64), StoreError> {
        tracing::trace!(?prefixes, "reading prefixes in one transaction");
        self.call(async |client: Client| {
            let gets: Vec<TxnOp> = prefixes
                .iter()
                .map(|p| {
                    TxnOp::get(p.as_str(), Some(GetOptions::new().with_prefix().with_limit(limit)))
                })
                .collect();
            let mut kv = client.kv_client().max_decoding_message_size(MAX_MESSAGE_BYTES);
            let answer = kv.txn(EtcdTxn::new().and_then(gets)).await?;
            let lists = answer
                .op_responses()
                .into_iter()
                .map(|response| match response {
                    TxnOpResponse::Get(get) if !get.more() => {
                        Some(get.kvs().iter().map(entry).collect())
                    }
                    _ => None,
                })
                .collect();
            Ok((answer.header().cloned(), (lists, revision(answer.header()))))
        })
        .await
    }

    /// Reads all entries below `prefix` in pages, at `revision`. Revision 0 means the current
    /// revision.
    async fn pages(
        &self,
        prefix: &str,
        options: GetOptions,
        revision: i64,
    ) -> Result<Snapshot, StoreError> {
        tracing::trace!(prefix, revision, "loaded the keys under a prefix");
        let mut snapshot = Snapshot { revision, entries: Vec::new() };
        let end = prefix_end(prefix.as_bytes());
        // Do not request a sort order. Keys are sorted anyway, and an explicit order makes etcd
        // read the whole range again for each page.
        let options = options.with_range(end);
        let mut start = prefix.as_bytes().to_vec();
        let mut limit = FIRST_PAGE;
        loop {
            let options = options.clone().with_limit(limit).with_revision(snapshot.revision);
            let page = self.call(|client: Client| {
                let (from, options) = (start.clone(), options.clone());
                async move {
                    let mut kv = client.kv_client().max_decoding_message_size(MAX_MESSAGE_BYTES);
                    let answer = kv.get(from, Some(options)).await?;
                    Ok((answer.header().cloned(), answer))
                }
            });
            let page = page.await?;
            if snapshot.revision == 0 {
                snapshot.revision = self::revision(page.header());
            }
            limit = next_page_size(page.kvs().iter().map(|kv| kv.key().len() + kv.value().len()));
            snapshot.entries.extend(page.kvs().iter().map(entry));
            match page.kvs().last() {
                Some(last) if page.more() => {
                    start = last.key().to_vec();
                    start.push(0);
                }
                _ => return Ok(snapshot),
            }
        }
    }

    /// Tries one endpoint after another until one answers or [`CALL_TIMEOUT`] has passed.
    ///
    /// If the answer to a write is lost, the write is sent again. This is safe: a write is either
    /// idempotent or guarded by the comparisons of a transaction. However, a repeated transaction
    /// can fail its comparisons because its first attempt has already changed the keys. The caller
    /// then gets `applied: false`, and must read the keys to learn the outcome.
    async fn call<T, F, R>(&self, request: F) -> Result<T, StoreError>
    where
        F: Fn(Client) -> R,
        R: Future<Output = Result<(Option<ResponseHeader>, T), EtcdError>>,
    {
        // Each caller's future would hold all of this one, and deep callers would fill the stack.
        Box::pin(self.call_as(false, request)).await
    }

    async fn call_as<T, F, R>(&self, is_renewal: bool, request: F) -> Result<T, StoreError>
    where
        F: Fn(Client) -> R,
        R: Future<Output = Result<(Option<ResponseHeader>, T), EtcdError>>,
    {
        let (access, deadline) = (&self.endpoints.access, Instant::now() + CALL_TIMEOUT);
        let (mut backoff, mut tries) = (Backoff::new(PAUSES.0, PAUSES.1), 0_u32);
        let mut last = None;
        while Instant::now() < deadline {
            let Ok((bound, place)) = timeout_at(deadline, Box::pin(self.admit(is_renewal))).await
            else {
                break;
            };
            tries += 1;
            let limit = access.limit() * 2_u32.pow(tries.saturating_sub(SHORT_ATTEMPTS).min(5));
            let (sent, mut answer) = (Instant::now(), Box::pin(request(bound.client())));
            // A call may have waited for most of its time. If its attempt got only the rest, a busy
            // store would answer every request too late.
            let last_moment = deadline.max(sent + access.limit());
            let mut result = timeout_at(last_moment.min(sent + limit), &mut answer).await;
            if result.is_err() {
                access.pace().timed_out(sent.into_std());
                // Without a budget, the call waits for its answer instead of asking again.
                if !is_renewal && !access.pace().may_repeat(Instant::now().into_std()) {
                    result = timeout_at(last_moment, &mut answer).await;
                }
            }
            drop(place);
            let failure = match result {
                Ok(Ok((header, value))) if bound.owns(header.as_ref()) => {
                    access.pace().answered(sent.into_std(), Instant::now().into_std());
                    // A leader whose disk hangs still renews leases, but serves nothing else.
                    if !is_renewal {
                        self.endpoints.trust();
                    }
                    return Ok(value);
                }
                Ok(Ok(_)) => {
                    Failure::Switch("a different etcd server now answers at this address".into())
                }
                Ok(Err(error)) => classify(&error),
                Err(_) => Failure::Busy("the request timed out".into()),
            };
            last = Some((self.note(&bound, failure)?, bound.url().to_owned()));
            // An attempt that has waited for its whole limit has had its pause.
            tokio::time::sleep_until(sent + backoff.pause(sent.into_std())).await;
        }
        let mut urls = self.endpoints.urls();
        Err(StoreError::Unavailable(match last {
            None if urls.is_empty() => "its address is not known yet".to_owned(),
            None if self.endpoints.is_connected() => Obstacle::Slow.to_string(),
            None => {
                let why = self.endpoints.obstacle().map(|why| format!(": {why}"));
                format!("no connection to {}{}", urls.join(" or "), why.unwrap_or_default())
            }
            Some((why, url)) => {
                urls.retain(|other| *other != url);
                match urls.is_empty() {
                    true => format!("{why} (endpoint: {url})"),
                    false => {
                        format!("{why} (endpoint: {url}; other endpoints: {})", urls.join(", "))
                    }
                }
            }
        }))
    }

    /// Tells the endpoints about a failed attempt. Returns its reason, or the error of the call.
    fn note(&self, bound: &Bound, failure: Failure) -> Result<String, StoreError> {
        let why = match failure {
            Failure::Final(error) => return Err(error),
            Failure::Switch(why) => {
                self.endpoints.fail(bound);
                why
            }
            Failure::Busy(why) => {
                self.endpoints.doubt(bound);
                why
            }
        };
        tracing::debug!(endpoint = bound.url(), why, "a request to the store failed, trying again");
        Ok(why)
    }

    async fn open_watch(
        &self,
        prefix: &str,
        from: i64,
        manner: Manner,
    ) -> Result<WatchReceiver, StoreError> {
        tracing::trace!(prefix, from, "watching a prefix in the store");
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut last = StoreError::Unavailable("no connection".into());
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        while Instant::now() < deadline {
            let Ok((bound, place)) = timeout_at(deadline, Box::pin(self.admit(false))).await else {
                break;
            };
            let opened =
                Box::pin(watching::open(&self.endpoints, &bound, prefix, from, manner)).await;
            drop(place);
            match opened {
                Ok(watched) => return Ok(watched),
                Err(failure) => {
                    let why = self.note(&bound, failure)?;
                    last = StoreError::Unavailable(format!("{why} (endpoint: {})", bound.url()));
                    backoff.wait().await;
                }
            }
        }
        Err(last)
    }
}

#[async_trait]
impl Store for EtcdStore {
    async fn range(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.pages(prefix, GetOptions::new(), 0).await
    }

    async fn ranges(&self, prefixes: &[String]) -> Result<Vec<Snapshot>, StoreError> {
        let (lists, revision) = self.read_together(prefixes, SHARED_PAGE).await?;
        Ok(lists.into_iter().map(|entries| Snapshot { entries, revision }).collect())
    }

    async fn keys(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.pages(prefix, GetOptions::new().with_keys_only(), 0).await
    }

    async fn changed(&self, prefix: &str, since: i64) -> Result<Snapshot, StoreError> {
        self.pages(prefix, GetOptions::new().with_min_mod_revision(since), 0).await
    }

    async fn accepts_connection(&self, urls: &[String]) -> bool {
        let urls = if urls.is_empty() { self.endpoints.urls() } else { urls.to_vec() };
        let limit = self.endpoints.access.limit().max(CONNECTION_TIMEOUT);
        let ask = async |url: String| {
            let client =
                self.endpoints.access.connect(&url, ChannelOptions::default(), limit).await;
            let Ok(mut client) = client else { return false };
            matches!(read_cluster_key(&mut client, GetOptions::new(), limit).await, Some(Ok(_)))
        };
        // A member that drops all packets must not use up the caller's time.
        let mut answers = FuturesUnordered::from_iter(urls.into_iter().map(ask));
        while let Some(has_answered) = answers.next().await {
            if has_answered {
                return true;
            }
        }
        false
    }

    fn identity(&self) -> Option<u64> {
        self.endpoints.expected()
    }

    async fn watch(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        let is_quiet = self.endpoints.access.is_of_agent();
        let manner = if is_quiet { Manner::Quiet } else { Manner::Probing };
        self.open_watch(prefix, from, manner).await
    }

    async fn watch_quietly(&self, prefix: &str, from: i64) -> Result<WatchReceiver, StoreError> {
        self.open_watch(prefix, from, Manner::Quiet).await
    }

    async fn txn(&self, txn: Txn) -> Result<Committed, StoreError> {
        // Do not log the values, which can be secrets.
        tracing::trace!(changes = txn.then.len(), "writing a transaction to the store");
        let request = transaction(&txn);
        let tries = AtomicU32::new(0);
        self.call(|mut client: Client| {
            let request = request.clone();
            let repeated = tries.fetch_add(1, Ordering::Relaxed) > 0;
            async move {
                let answer = client.txn(request).await?;
                let revision = revision(answer.header());
                let committed = Committed { applied: answer.succeeded(), repeated, revision };
                Ok((answer.header().cloned(), committed))
            }
        })
        .await
    }

    async fn grant(&self, ttl: Duration) -> Result<LeaseId, StoreError> {
        // Round up to whole seconds, the unit of etcd, so that the lease is never too short.
        let seconds = i64::try_from(ttl.as_secs_f64().ceil() as u64).unwrap_or(i64::MAX).max(1);
        self.call(|mut client: Client| async move {
            let answer = client.lease_grant(seconds, None).await?;
            Ok((answer.header().cloned(), LeaseId(answer.id())))
        })
        .await
    }

    async fn refresh(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.endpoints.renewals.send_modify(|count| *count += 1);
        let _renewal = Renewal(&self.endpoints.renewals);
        self.call_as(true, |mut client: Client| async move {
            // `lease_keep_alive` renews the lease once and waits for etcd's answer. The library
            // does not expose the response header, so this closure returns `None` in place of a
            // header.
            client.lease_keep_alive(lease.0).await?;
            Ok((None, ()))
        })
        .await
    }

    async fn revoke(&self, lease: LeaseId) -> Result<(), StoreError> {
        self.call(|mut client: Client| async move {
            let answer = client.lease_revoke(lease.0).await?;
            Ok((answer.header().cloned(), ()))
        })
        .await
    }
}

fn transaction(txn: &Txn) -> EtcdTxn {
    let when: Vec<EtcdCompare> = txn
        .when
        .iter()
        .map(|compare| match compare {
            Compare::Missing(key) => {
                EtcdCompare::create_revision(key.as_str(), CompareOp::Equal, 0)
            }
            Compare::Revision(key, revision) => {
                EtcdCompare::mod_revision(key.as_str(), CompareOp::Equal, *revision)
            }
        })
        .collect();
    let then: Vec<TxnOp> = txn
        .then
        .iter()
        .map(|op| match op {
            Op::Put { key, value, lease } => {
                let options = lease.map(|lease| PutOptions::new().with_lease(lease.0));
                TxnOp::put(key.as_str(), value.clone(), options)
            }
            Op::Delete { key } => TxnOp::delete(key.as_str(), None),
        })
        .collect();
    EtcdTxn::new().when(when).and_then(then)
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, ResponseHeader::revision)
}

/// Converts an etcd key-value pair to an [`Entry`]. Invalid UTF-8 in a key becomes U+FFFD. A key
/// with that character matches none of quorate's own keys.
pub(crate) fn entry(kv: &KeyValue) -> Entry {
    Entry {
        key: String::from_utf8_lossy(kv.key()).into_owned(),
        value: kv.value().to_vec(),
        revision: kv.mod_revision(),
        lease: (kv.lease() != 0).then_some(LeaseId(kv.lease())),
    }
}

/// Returns how many entries to request for the next page, given the entry sizes on this page.
fn next_page_size(sizes: impl Iterator<Item = usize>) -> i64 {
    let largest = sizes.max().unwrap_or(0).max(1);
    i64::try_from(PAGE_BYTES / largest).unwrap_or(MAX_PAGE).clamp(1, MAX_PAGE)
}

/// Returns the exclusive upper bound for keys with the given prefix. Returns `\0` if there is no
/// upper bound; for etcd, this value means "up to the last key".
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_is_the_first_key_after_the_prefix() {
        assert_eq!(prefix_end(b"/a/"), b"/a0");
        assert_eq!(prefix_end(&[1, 255]), [2]);
        assert_eq!(prefix_end(&[255, 255]), [0]);
        assert_eq!(prefix_end(b""), [0]);
    }

    #[test]
    fn next_page_aims_at_two_mebibytes() {
        assert_eq!(next_page_size([1_024, 200].into_iter()), 2_048);
        assert_eq!(next_page_size([64 << 10; 60].into_iter()), 32);
        assert_eq!(next_page_size([3 << 20].into_iter()), 1);
        assert_eq!(next_page_size(std::iter::empty()), MAX_PAGE);
        assert!(FIRST_PAGE as usize * (64 << 10) < 4 << 20);
    }

    #[tokio::test(start_paused = true)]
    async fn error_lists_the_endpoints_if_none_answers() {
        const SLOW: endpoints::Obstacle = endpoints::Obstacle::Slow;
        // These listeners never accept a connection.
        let silent = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [a, b] = silent.each_ref().map(|one| format!("http://{}", one.local_addr().unwrap()));
        for (urls, wanted) in [
            (vec![], "its address is not known yet".to_owned()),
            (vec![a.clone()], format!("no connection to {a}: {SLOW}")),
            (vec![a.clone(), b.clone()], format!("no connection to {a} or {b}: {SLOW}")),
        ] {
            let store = EtcdStore::new(Endpoints::new(urls, None, true));
            assert_eq!(store.range("/a/").await.unwrap_err(), StoreError::Unavailable(wanted));
        }
    }
}
