//! Test helpers that start the hosts of a cluster and run `quorate cluster …` on them.

use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_agent::api::socket::ask_cluster;
use quorate_cluster::requests::{Answer, Request};
use serde_json::Value;
use support::etcd::{etcd, ports};
use support::writer::Writer;
use support::{Agent, PROGRAM, Said, host, wait_for, wait_with};

/// A test host, together with its agent process if one is running.
pub(crate) struct Host {
    host: host::Host,
    agent: Option<Agent>,
    /// The graph file. Without one, the graph is empty.
    graph: Option<PathBuf>,
}

impl Deref for Host {
    type Target = host::Host;

    fn deref(&self) -> &host::Host {
        &self.host
    }
}

impl Host {
    pub(crate) fn new(name: &str) -> Host {
        Host { host: host::Host::new(name), agent: None, graph: None }
    }

    /// Starts the host's agent with these extra arguments.
    pub(crate) fn start(&mut self, words: &[&str]) {
        self.start_as(PROGRAM.command(), words);
    }

    /// Like [`Host::start`], but `command` names the agent's program.
    pub(crate) fn start_as(&mut self, mut command: Command, words: &[&str]) {
        command.args(["run", "--hostname", &self.name, "--prefix"]).arg(self.state()).args(words);
        match &self.graph {
            Some(file) => command.arg("yaml").arg(file),
            None => command.arg("empty"),
        };
        command.env("QUORATE_ETCD", etcd());
        self.agent = Some(self.spawn(command));
    }

    /// Writes the host's graph file. `DIR` in the text becomes the host's folder.
    pub(crate) fn graph(&mut self, text: &str) {
        self.graph = Some(self.write("site.yaml", text));
    }

    /// Starts the host's agent as a member of a cluster of this size.
    pub(crate) fn join(&mut self, size: u16, seed: Option<&str>) {
        let (size, client) = (size.to_string(), self.client_url());
        let peer = self.peer_url();
        let mut words = vec!["--ideal-cluster-size", &size, "--client-urls", &client];
        words.extend(["--server-urls", &peer, "--dead-after", "3"]);
        words.extend(seed.iter().flat_map(|seed| ["--seeds", seed]));
        self.start(&words);
    }

    /// Assigns new ports to the host. Stop the host's agent before you call this.
    pub(crate) fn moves(&mut self) {
        self.host.client = ports(4);
        self.host.peer = self.client + 1;
    }

    /// The host's `https://` client URL.
    pub(crate) fn secured_url(&self) -> String {
        format!("https://127.0.0.1:{}", self.client)
    }

    /// Starts the host's agent as a member of a three-voter cluster that uses TLS.
    pub(crate) fn join_secured(&mut self, seed: Option<&str>, words: &[&str]) {
        let (client, peer) = (self.secured_url(), format!("https://127.0.0.1:{}", self.peer));
        let mut all = vec!["--ideal-cluster-size", "3", "--client-urls", &client];
        all.extend(["--server-urls", &peer, "--dead-after", "3"]);
        all.extend(seed.iter().flat_map(|seed| ["--seeds", seed]));
        all.extend(words);
        self.start(&all);
    }

    /// Runs `quorate cluster WORDS` on this host.
    pub(crate) fn cluster(&self, words: &[&str]) -> Said {
        self.cluster_by(&etcd(), words)
    }

    /// Runs `quorate cluster WORDS` on this host with the given etcd program.
    pub(crate) fn cluster_by(&self, etcd: &Path, words: &[&str]) -> Said {
        let mut command = PROGRAM.command();
        command.arg("cluster").args(words).arg("--prefix").arg(self.state());
        Said::run(command.env("QUORATE_ETCD", etcd))
    }

    /// Writes a wrapper script that makes etcd behave like version 3.6 and later. Those versions do
    /// not serve the client API on the peer port.
    pub(crate) fn etcd_without_calls(&self) -> PathBuf {
        let file = self.path("etcd-without-calls");
        let text = format!(
            "#!/bin/sh\nfor word do shift; case $word in --listen-peer-urls=unix:*) \
             word=--listen-peer-urls=unix://nobody:0;; esac; set -- \"$@\" \"$word\"; done\n\
             exec {} \"$@\"\n",
            etcd().display()
        );
        std::fs::write(&file, text).expect("a file");
        std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).expect("a program");
        file
    }

    /// Waits until the report of `cluster status` on this host satisfies `wanted`, and returns it.
    pub(crate) fn until(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let report = || match ask_cluster(&self.state(), &Request::Status) {
            Ok(Answer::Status(report)) => serde_json::to_value(report).expect("JSON"),
            _ => Value::Null,
        };
        let what = || format!("{what}: {}\n{}", report(), self.log());
        wait_with(what, || Some(report()).filter(&wanted))
    }

    /// The log of the running agent.
    pub(crate) fn log(&self) -> String {
        self.agent.as_ref().map(Agent::log).unwrap_or_default()
    }

    pub(crate) fn pid(&self) -> i32 {
        self.agent.as_ref().expect("an agent").pid()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.agent.as_ref().expect("an agent").signal(signal);
    }

    /// Waits until the agent exits, and returns its exit code.
    pub(crate) fn end(&mut self) -> Option<i32> {
        self.agent.take().expect("an agent").end().code()
    }

    /// Signals the agent and waits until it exits.
    pub(crate) fn end_with(&mut self, with: Signal) -> Option<i32> {
        self.signal(with);
        self.end()
    }

    /// Kills the agent, and waits until its etcd has ended too. Until then, etcd may still write.
    pub(crate) fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.end();
        wait_for("its etcd ends", || self.etcds().is_empty().then_some(()));
    }
}

/// Runs `quorate state reset WORDS` on this host.
pub(crate) fn state_reset(host: &Host, words: &[&str]) -> Said {
    host.ask(&[&["state", "reset"], words].concat())
}

/// Starts a cluster of `n` hosts, named `h1`, `h2` and so on. The parameter `voters` is the desired
/// number of voters.
pub(crate) fn hosts(n: usize, voters: u16) -> Vec<Host> {
    let mut hosts: Vec<Host> = (1..=n).map(|n| Host::new(&format!("h{n}"))).collect();
    let seed = hosts[0].client_url();
    hosts[0].join(voters, None);
    for host in hosts.iter_mut().skip(1) {
        host.join(voters, Some(&seed));
    }
    let known = |report: &Value| report["cluster"]["hosts"].as_array().map_or(0, Vec::len) == n;
    let wanted = usize::from(voters).min(n);
    for host in &hosts {
        host.until("all hosts", |report| {
            up(report) == wanted && known(report) && report["cluster"]["quorum"] == true
        });
    }
    hosts
}

/// Starts a client that keeps writing to the store through the client URLs of these hosts.
pub(crate) fn writer(hosts: &[Host]) -> Writer {
    Writer::start(&hosts.iter().map(Deref::deref).collect::<Vec<_>>())
}

/// Counts the voters that a cluster status report lists as up.
pub(crate) fn up(report: &Value) -> usize {
    let hosts = report["cluster"]["hosts"].as_array().map(Vec::as_slice).unwrap_or_default();
    hosts.iter().filter(|one| one["role"] == "voter" && one["member"]["up"] == true).count()
}

/// The entry for `host` in a cluster status report.
pub(crate) fn of<'a>(report: &'a Value, host: &str) -> &'a Value {
    let hosts = report["cluster"]["hosts"].as_array().map(Vec::as_slice).unwrap_or_default();
    hosts.iter().find(|one| one["host"] == host).unwrap_or(&Value::Null)
}
