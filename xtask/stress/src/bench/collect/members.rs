//! Runs three etcd members on loopback and measures their traffic. Also provides clients that
//! write and watch.

use std::io::BufRead;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;

use super::baseline::Output;
use crate::processes::gateway::{Gateway, encode};
use crate::processes::hosts::{Host, Programs};
use crate::processes::until;

const MEMBERS: usize = 3;
const SENT_METRIC: &str = "etcd_network_client_grpc_sent_bytes_total";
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
        let all_serve = || hosts.iter().all(|host| host.member().serves(PATIENCE));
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
        let mut sum = 0.0;
        for at in 0..MEMBERS {
            let text = self.client(at).0.metrics(PATIENCE)?;
            let bytes = text.lines().find_map(|line| line.strip_prefix(SENT_METRIC));
            sum += bytes.context("etcd does not count its bytes")?.trim().parse::<f64>()?;
        }
        Ok(sum)
    }
}

/// An etcd client that sends all its requests to the same etcd member.
pub(super) struct Client(Gateway);

impl Client {
    /// Writes a key in a transaction, as the agent does.
    pub(super) fn write(&self, key: &str, value: &str) -> anyhow::Result<()> {
        let put = json!({"requestPut": {"key": encode(key), "value": encode(value)}});
        self.0.ask("/v3/kv/txn", &json!({"success": [put]}), PATIENCE).map(drop)
    }

    /// Watches a prefix. Writes each change to `output`, and then sends the time to the returned
    /// channel.
    pub(super) fn watch(
        &self,
        prefix: &str,
        mut output: Output,
    ) -> anyhow::Result<mpsc::Receiver<Instant>> {
        let mut lines = self.0.watch(prefix)?.lines();
        let (to, moments) = mpsc::channel();
        std::thread::spawn(move || {
            while let Some(Ok(line)) = lines.next() {
                if !line.contains("\"events\"") {
                    continue;
                }
                if output.write(&line).is_err() || to.send(Instant::now()).is_err() {
                    return;
                }
            }
        });
        Ok(moments)
    }
}
