//! A client that writes continuously, as fast as it receives answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::{Change, Op, Store, Txn};
use quorate_cluster::etcd_store::{Endpoints, EtcdStore};
use quorate_cluster::records::keys::{self, EndpointsRecord};

use crate::host::Host;
use crate::wait_with;

/// Writes one key after the other and remembers the acknowledged ones.
pub struct Writer {
    end: Arc<AtomicBool>,
    good: Arc<AtomicUsize>,
    thread: JoinHandle<Written>,
}

/// The result of the writes.
#[derive(Debug)]
pub struct Written {
    /// Acknowledged writes.
    pub good: usize,
    /// Acknowledged writes that are missing at the end.
    pub lost: Vec<usize>,
    /// The number of rejected or unanswered writes.
    pub failed: usize,
    /// The longest time between two acknowledgements.
    pub gap: Duration,
}

impl Writer {
    /// Begins to write to these hosts.
    pub fn start(hosts: &[&Host]) -> Writer {
        let urls: Vec<String> = hosts.iter().map(|h| h.client_url()).collect();
        let end = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&end);
        let good = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&good);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(write(urls, &ended, &count))
        });
        Writer { end, good, thread }
    }

    /// Waits until the number of acknowledged writes has grown by `more`.
    pub fn goes_on(&self, more: usize) {
        let wanted = self.good.load(Ordering::Relaxed) + more;
        let what = || format!("{more} more writes");
        wait_with(what, || (self.good.load(Ordering::Relaxed) >= wanted).then_some(()));
    }

    /// Waits for 100 more successful writes, stops writing, and reads all keys back.
    pub fn end(self) -> Written {
        self.goes_on(100);
        self.end.store(true, Ordering::Relaxed);
        let written = self.thread.join().expect("a writer");
        println!("writes: {written:?}");
        assert!(written.good > 0, "{written:?}");
        assert!(written.lost.is_empty(), "{written:?}");
        written
    }
}

/// The prefix of the written keys.
pub const WRITES: &str = "/quorate/1/kv/life/";

async fn write(urls: Vec<String>, end: &AtomicBool, count: &AtomicUsize) -> Written {
    let endpoints = Endpoints::new(urls, None, true);
    let store = EtcdStore::new(Arc::clone(&endpoints));
    // Keep the endpoints up to date, as agents do. Otherwise, the client would not learn the new
    // addresses of other members.
    let learning = tokio::spawn(learn(store.clone(), endpoints));
    let (mut good, mut failed) = (Vec::new(), 0);
    let (mut gap, mut last) = (Duration::ZERO, Instant::now());
    let mut n = 0_usize;
    while !end.load(Ordering::Relaxed) {
        let key = format!("{WRITES}{n:08}");
        let put = Op::Put { key, value: b"x".to_vec(), lease: None };
        match store.txn(Txn { when: Vec::new(), then: vec![put] }).await {
            Ok(_) => {
                gap = gap.max(last.elapsed());
                last = Instant::now();
                good.push(n);
                count.store(good.len(), Ordering::Relaxed);
            }
            Err(_) => failed += 1,
        }
        n += 1;
        tokio::time::sleep(Duration::from_millis(8)).await;
    }
    learning.abort();
    let there = store.range(WRITES).await.expect("the writes can be read back");
    let there: Vec<String> = there.entries.into_iter().map(|e| e.key).collect();
    let lost = good.iter().filter(|n| there.binary_search(&format!("{WRITES}{n:08}")).is_err());
    Written { good: good.len(), lost: lost.copied().collect(), failed, gap }
}

/// Keeps `endpoints` up to date with the URLs of the current voters. The controller publishes these
/// URLs under one key in the store, and this function watches that key.
pub async fn learn(store: EtcdStore, endpoints: Arc<Endpoints>) {
    let mut news = follow(Arc::new(store), &keys::endpoints());
    while let Some(message) = news.recv().await {
        let record = match message {
            FollowEvent::Reset(all) => all.entries.into_iter().next(),
            FollowEvent::Changes(batch) => {
                batch.changes.into_iter().find_map(|change| match change {
                    Change::Put(entry) => Some(entry),
                    Change::Delete { .. } => None,
                })
            }
            FollowEvent::Lost(_) => None,
        };
        if let Some(record) = record.and_then(|entry| keys::read::<EndpointsRecord>(&entry.value)) {
            endpoints.set_voters(record.list.into_iter().flat_map(|voter| voter.urls).collect());
        }
    }
}
