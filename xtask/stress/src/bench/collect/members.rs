//! Runs three etcd members on loopback and measures their traffic. Also provides clients that
//! write, read and watch.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::baseline::Output;
use crate::processes::gateway::{Gateway, decode, encode, range};
use crate::processes::hosts::{Host, Programs};
use crate::processes::until;
use crate::processes::usage::Usage;

const MEMBERS: usize = 3;
/// Time limit for a member to start or to answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// The running etcd members. Dropping this value kills their processes.
pub(super) struct Members {
    hosts: Vec<Host>,
}

impl Members {
    /// Starts the members with their data in `folder`, and waits until they answer.
    pub(super) fn start(etcd: &Path, folder: &Path) -> anyhow::Result<Members> {
        let programs = Programs::etcd_alone(etcd);
        let mut hosts = Host::set(MEMBERS, folder)?;
        let list: Vec<String> = hosts.iter().map(|host| host.entry(&programs)).collect();
        hosts.iter_mut().try_for_each(|host| host.etcd(&programs, &list.join(","), "new"))?;
        let all_serve = || hosts.iter().all(|host| host.gateway().serves(PATIENCE));
        until("three members", Instant::now(), PATIENCE, all_serve)?;
        Ok(Members { hosts })
    }

    /// The members' client URLs, separated by commas.
    pub(super) fn urls(&self) -> String {
        let urls = self.hosts.iter().map(|host| format!("http://127.0.0.1:{}", host.port()));
        urls.collect::<Vec<_>>().join(",")
    }

    /// A client of one member.
    pub(super) fn client(&self, at: usize) -> Client {
        let port = self.hosts[at % MEMBERS].port();
        Client(Gateway::tcp(format_args!("127.0.0.1:{port}")))
    }

    /// Total bytes sent to clients, summed over all members.
    pub(super) fn sent(&self) -> anyhow::Result<f64> {
        self.counted("etcd_network_client_grpc_sent_bytes_total")
    }

    /// Total bytes received from clients, summed over all members.
    pub(super) fn received(&self) -> anyhow::Result<f64> {
        self.counted("etcd_network_client_grpc_received_bytes_total")
    }

    fn counted(&self, name: &str) -> anyhow::Result<f64> {
        Ok(self.by_method(name)?.values().sum())
    }

    /// The number of received messages for each gRPC method, summed over all members.
    pub(super) fn messages(&self) -> anyhow::Result<BTreeMap<String, f64>> {
        self.by_method("grpc_server_msg_received_total")
    }

    /// Sums a metric over all members. If the metric has a `grpc_method` label, returns one sum per
    /// gRPC method.
    fn by_method(&self, name: &str) -> anyhow::Result<BTreeMap<String, f64>> {
        let mut sums = BTreeMap::new();
        for at in 0..MEMBERS {
            let text = self.client(at).0.metrics(PATIENCE)?;
            for line in text.lines().filter(|line| line.starts_with(name)) {
                let method = line.split_once("grpc_method=\"").and_then(|it| it.1.split_once('"'));
                let method = method.map_or("", |(method, _)| method).to_owned();
                let value = line.rsplit_once(' ').and_then(|it| it.1.parse::<f64>().ok());
                *sums.entry(method).or_default() += value.unwrap_or(0.0);
            }
        }
        Ok(sums)
    }

    /// Processor time that all members have used.
    pub(super) fn cpu(&self) -> Duration {
        let processes = self.hosts.iter().filter_map(|host| host.process().ok());
        processes.map(|process| cpu(process.id())).sum()
    }
}

/// Processor time that a process has used; zero if it has ended.
pub(super) fn cpu(process: u32) -> Duration {
    Usage::of(process).map_or(Duration::ZERO, |usage| usage.cpu)
}

/// An etcd client that sends all its requests to the same etcd member.
pub(super) struct Client(pub(super) Gateway);

/// Builds a put operation for a transaction.
pub(super) fn put(key: &str, value: &[u8]) -> Value {
    json!({"requestPut": {"key": encode(key), "value": encode(value)}})
}

impl Client {
    /// Writes all `puts` in one transaction.
    pub(super) fn write(&self, puts: &[Value]) -> anyhow::Result<()> {
        self.0.ask("/v3/kv/txn", &json!({"success": puts}), PATIENCE).map(drop)
    }

    /// The revision of the store, which counts its writes.
    pub(super) fn revision(&self) -> anyhow::Result<u64> {
        let answer = self.0.ask("/v3/kv/range", &json!({"key": encode("any")}), PATIENCE)?;
        Ok(answer["header"]["revision"].as_str().unwrap_or_default().parse()?)
    }

    /// Watches a prefix, and sends the time of each change to the returned channel. If `output` is
    /// given, each change is first written there.
    pub(super) fn watch(
        &self,
        prefix: &str,
        mut output: Option<Output>,
    ) -> anyhow::Result<mpsc::Receiver<Instant>> {
        let mut lines = self.0.watch(prefix)?.lines();
        let (to, moments) = mpsc::channel();
        std::thread::spawn(move || {
            while let Some(Ok(line)) = lines.next() {
                if !line.contains("\"events\"") {
                    continue;
                }
                let placed = output.as_mut().is_none_or(|output| output.write(&line).is_ok());
                if !placed || to.send(Instant::now()).is_err() {
                    return;
                }
            }
        });
        Ok(moments)
    }

    /// Reads all keys below `prefix`, one page at a time. Returns the number of keys.
    pub(super) fn read(&self, prefix: &str, page: usize) -> anyhow::Result<usize> {
        let (mut body, mut count) = (range(prefix), 0);
        body["limit"] = json!(page);
        loop {
            let answer = self.0.ask("/v3/kv/range", &body, PATIENCE)?;
            let all = answer["kvs"].as_array().map_or(&[][..], Vec::as_slice);
            count += all.len();
            let last = all.last().and_then(|one| decode(&one["key"]));
            let Some(last) = last.filter(|_| answer["more"] == true) else { return Ok(count) };
            // Continue after the last key: appending a zero byte gives the next possible key.
            body["key"] = json!(encode(format!("{last}\0")));
        }
    }
}
