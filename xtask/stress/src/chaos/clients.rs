//! Runs clients that write and read while nodes fail, and records the responses.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};

use super::history::{Act, Op};
use crate::processes::gateway::{Gateway, decode, encode, number, range};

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
    nodes: Vec<Gateway>,
    start: Instant,
    ops: Mutex<Vec<Op>>,
}

/// The running clients. Dropping this value waits until each client has finished its last request.
pub(super) struct Work {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

/// A response from etcd, with its revision and cluster ID.
struct Answer {
    body: Value,
    revision: u64,
    cluster: u64,
}

impl Store {
    pub(super) fn new(nodes: Vec<Gateway>) -> Arc<Store> {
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
        let body = json!({"key": encode(key), "value": encode("x")});
        let begin = self.now();
        let answer = self.ask(node, "/v3/kv/put", &body, ANSWER)?;
        self.note(node, begin, Act::Put { writer, number }, &answer);
        Ok(())
    }

    fn swap(&self, node: usize) -> anyhow::Result<()> {
        let (value, modified) = self.read(node, ANSWER)?;
        let to = value + 1;
        let key = encode(COUNTER);
        let put = json!({"request_put": {"key": key, "value": encode(to.to_string())}});
        let same = json!({"key": key, "target": "MOD", "result": "EQUAL",
                          "mod_revision": modified.to_string()});
        let body = json!({"compare": [same], "success": [put]});
        let begin = self.now();
        let answer = self.ask(node, "/v3/kv/txn", &body, ANSWER)?;
        if answer.body["succeeded"] == true {
            self.note(node, begin, Act::Swap { to }, &answer);
        }
        Ok(())
    }

    /// Reads the counter that the clients increment. Returns the counter's value, and the revision
    /// at which that value was written.
    fn read(&self, node: usize, within: Duration) -> anyhow::Result<(u64, u64)> {
        let begin = self.now();
        let body = json!({"key": encode(COUNTER)});
        let answer = self.ask(node, "/v3/kv/range", &body, within)?;
        let pair = &answer.body["kvs"][0];
        let value = decode(&pair["value"]).map_or(Ok(0), |text| text.parse())?;
        let modified = number(&pair["mod_revision"]).unwrap_or(0);
        self.note(node, begin, Act::Read { value }, &answer);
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
        let mut body = range(WRITTEN);
        body["keys_only"] = json!(true);
        let answer = self.ask(node, "/v3/kv/range", &body, LAST)?;
        let pairs = answer.body["kvs"].as_array().into_iter().flatten();
        let read = |pair: &Value| -> Option<(u8, u64)> {
            let key = decode(&pair["key"])?;
            let (writer, number) = key.strip_prefix(WRITTEN)?.split_once('/')?;
            Some((writer.parse().ok()?, number.parse().ok()?))
        };
        Ok((pairs.filter_map(read).collect(), counter))
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    fn note(&self, node: usize, begin: u64, act: Act, answer: &Answer) {
        let node = u8::try_from(node + 1).unwrap_or(u8::MAX);
        let (revision, cluster) = (answer.revision, answer.cluster);
        let op = Op { begin, end: self.now(), node, act, revision, cluster };
        self.ops.lock().unwrap_or_else(PoisonError::into_inner).push(op);
    }

    fn ask(
        &self,
        node: usize,
        path: &str,
        body: &Value,
        within: Duration,
    ) -> anyhow::Result<Answer> {
        let body = self.nodes.get(node).context("no such node")?.ask(path, body, within)?;
        let header = &body["header"];
        let revision = number(&header["revision"]).context("the response has no revision")?;
        let cluster = number(&header["cluster_id"]).context("the response has no cluster ID")?;
        Ok(Answer { revision, cluster, body })
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        // Ignore errors: a client that panicked has printed the reason.
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}
