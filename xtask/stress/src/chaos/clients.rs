//! Runs clients that write and read while nodes fail, and records the responses.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use etcd_client::{Compare, CompareOp, GetOptions, KeyValue, ResponseHeader, Txn, TxnOp};

use super::history::{Act, Op};
use crate::processes::member::Member;

/// Time limit for a response. A leader election takes longer than this limit. So during an
/// election, a client stops waiting and tries other nodes.
const ANSWER: Duration = Duration::from_secs(1);
/// Time limit for each request that reads back the store's data at the end of the test.
const LAST: Duration = Duration::from_secs(10);
/// Time between two requests of a client.
const PACE: Duration = Duration::from_millis(100);
/// The key of the counter that clients increment.
const COUNTER: &str = "chaos/counter";
/// The prefix of the writers' keys. The rest of each key is the writer's ID and a sequence number.
const WRITTEN: &str = "chaos/written/";
/// The clients: some write keys, some increment the counter by compare-and-swap, and some read.
const CLIENTS: [Kind; 6] =
    [Kind::Writer(1), Kind::Writer(2), Kind::Swapper, Kind::Swapper, Kind::Reader, Kind::Reader];

#[derive(Clone, Copy)]
enum Kind {
    Writer(u8),
    Swapper,
    Reader,
}

/// Sends requests to the nodes' etcd members and records the responses.
pub(super) struct Store {
    /// The etcd members of h1, h2 and so on.
    nodes: Vec<Member>,
    start: Instant,
    ops: Mutex<Vec<Op>>,
}

/// The running clients. Dropping this value waits until each client has finished its last request.
pub(super) struct Work {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Store {
    pub(super) fn new(nodes: Vec<Member>) -> Arc<Store> {
        Arc::new(Store { nodes, start: Instant::now(), ops: Mutex::default() })
    }

    /// Starts the clients.
    pub(super) fn work(self: &Arc<Store>) -> Work {
        let stop = Arc::new(AtomicBool::new(false));
        let client = |(number, kind): (usize, &Kind)| {
            let (store, kind, stop) = (self.clone(), *kind, stop.clone());
            std::thread::spawn(move || store.client(number, kind, &stop))
        };
        let clients = CLIENTS.iter().enumerate().map(client).collect();
        Work { stop, clients }
    }

    /// Returns the requests that have succeeded so far, each with its result.
    pub(super) fn ops(&self) -> Vec<Op> {
        self.ops.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn client(&self, first: usize, kind: Kind, stop: &AtomicBool) {
        let mut node = first % self.nodes.len().max(1);
        let mut number = 0;
        while !stop.load(Ordering::SeqCst) {
            let next = Instant::now() + PACE;
            number += 1;
            let done = match kind {
                Kind::Writer(writer) => self.put(node, writer, number),
                Kind::Swapper => self.swap(node),
                Kind::Reader => self.read(node, ANSWER).map(drop),
            };
            // A reading client moves to the next node after every request. The other clients move
            // on only after a failed request.
            if done.is_err() || matches!(kind, Kind::Reader) {
                node = (node + 1) % self.nodes.len().max(1);
            }
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
    }

    fn put(&self, node: usize, writer: u8, number: u64) -> anyhow::Result<()> {
        let key = format!("{WRITTEN}{writer}/{number:08}");
        let begin = self.now();
        let answer = self.member(node)?.ask(ANSWER, async |etcd| etcd.put(key, "x", None).await)?;
        self.note(node, begin, Act::Put { writer, number }, answer.header())
    }

    fn swap(&self, node: usize) -> anyhow::Result<()> {
        let (value, modified) = self.read(node, ANSWER)?;
        let to = value + 1;
        let unchanged = Compare::mod_revision(COUNTER, CompareOp::Equal, modified);
        let swap =
            Txn::new().when([unchanged]).and_then([TxnOp::put(COUNTER, to.to_string(), None)]);
        let begin = self.now();
        let answer = self.member(node)?.ask(ANSWER, async |etcd| etcd.txn(swap).await)?;
        if answer.succeeded() {
            self.note(node, begin, Act::Swap { to }, answer.header())?;
        }
        Ok(())
    }

    /// Reads the counter that the clients increment. Returns the counter's value, and the revision
    /// at which that value was written.
    fn read(&self, node: usize, within: Duration) -> anyhow::Result<(u64, i64)> {
        let begin = self.now();
        let answer = self.member(node)?.ask(within, async |etcd| etcd.get(COUNTER, None).await)?;
        let (value, modified) = match answer.kvs().first() {
            Some(pair) => (pair.value_str()?.parse()?, pair.mod_revision()),
            None => (0, 0),
        };
        self.note(node, begin, Act::Read { value }, answer.header())?;
        Ok((value, modified))
    }

    /// Reads the test clients' data from the store. Tries each node until one answers. Returns a
    /// (writer ID, sequence number) pair for each written key. Also returns the value of the
    /// counter that the clients increment.
    pub(super) fn kept(&self) -> anyhow::Result<(BTreeSet<(u8, u64)>, u64)> {
        let mut answer = Err(anyhow::anyhow!("there are no nodes"));
        for node in 0..self.nodes.len() {
            answer = self.kept_by(node);
            if answer.is_ok() {
                break;
            }
        }
        answer
    }

    fn kept_by(&self, node: usize) -> anyhow::Result<(BTreeSet<(u8, u64)>, u64)> {
        let (counter, _) = self.read(node, LAST)?;
        let options = GetOptions::new().with_prefix().with_keys_only();
        let answer = self.member(node)?.ask(LAST, async |etcd| {
            // The keys of a long run exceed gRPC's default limit for a message.
            etcd.kv_client().max_decoding_message_size(usize::MAX).get(WRITTEN, Some(options)).await
        })?;
        let read = |pair: &KeyValue| -> Option<(u8, u64)> {
            let (writer, number) = pair.key_str().ok()?.strip_prefix(WRITTEN)?.split_once('/')?;
            Some((writer.parse().ok()?, number.parse().ok()?))
        };
        Ok((answer.kvs().iter().filter_map(read).collect(), counter))
    }

    fn member(&self, node: usize) -> anyhow::Result<&Member> {
        self.nodes.get(node).context("no such node")
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn note(
        &self,
        node: usize,
        begin: u64,
        act: Act,
        header: Option<&ResponseHeader>,
    ) -> anyhow::Result<()> {
        let header = header.context("the response has no header")?;
        let node = u8::try_from(node + 1).unwrap_or(u8::MAX);
        let (revision, cluster) = (header.revision().try_into()?, header.cluster_id());
        let op = Op { begin, end: self.now(), node, act, revision, cluster };
        self.ops.lock().unwrap_or_else(PoisonError::into_inner).push(op);
        Ok(())
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Ignore errors: a client that panicked has printed the reason.
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}
