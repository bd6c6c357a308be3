//! Hosts for tests, on the loopback interface. Each host has its own folder and ports. Its agent
//! runs as an ordinary process.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::etcd::{etcd, ports};
use crate::{Agent, PROGRAM, Site, StatusExt, WITH_FAULTS, wait_for, wait_with};

/// Parses an environment variable as `N` or `N..M`. Calls `usual` if the variable is not set.
pub fn numbers(variable: &str, usual: impl FnOnce() -> Vec<usize>) -> Vec<usize> {
    let Ok(text) = std::env::var(variable) else { return usual() };
    let number = |text: &str| match text.parse::<usize>() {
        Ok(number) => number,
        Err(_) => panic!("{variable} is N or N..M, not {text}"),
    };
    match text.split_once("..") {
        Some((first, end)) => (number(first)..number(end)).collect(),
        None => vec![number(&text)],
    }
}

/// Restarts an agent that was killed. Retries as long as the cluster says that the host name is in
/// use. The name may still be in use if the old process was killed before it saved its identity.
/// The cluster then treats the new process as a different agent, and rejects it until the old lease
/// expires.
pub fn insist(start: impl Fn() -> Agent) -> Agent {
    wait_for("the host name is free", || {
        let mut agent = start();
        let refused = wait_with(
            || agent.log(),
            || {
                let refused = agent.log().contains("is already used by another agent");
                refused.then_some(true).or_else(|| agent.try_status().map(|_| false))
            },
        );
        if refused {
            agent.end();
        }
        (!refused).then_some(agent)
    })
}

/// Kills an agent, and waits until its etcd has ended too. Until then, etcd may still write.
pub fn kill(host: &Host, agent: &mut Agent) {
    agent.kill();
    wait_for("its etcd ends", || host.etcds().is_empty().then_some(()));
}

/// A host with its folder and its ports. Its agent can be started any number of times.
pub struct Host {
    /// The host name.
    pub name: String,
    /// The port at which the host's etcd serves clients.
    pub client: u16,
    /// The port at which the host's etcd serves other members.
    pub peer: u16,
    /// The scheme of the host's URLs: `http` or `https`.
    pub scheme: &'static str,
    site: Site,
}

impl Deref for Host {
    type Target = Site;

    fn deref(&self) -> &Site {
        &self.site
    }
}

impl Host {
    /// Creates a host without TLS.
    pub fn new(name: &str) -> Host {
        // Reserve extra ports: with certificates, the agent also listens on port `peer + 1`.
        let client = ports(4);
        Host { name: name.into(), client, peer: client + 1, scheme: "http", site: Site::new() }
    }

    /// Creates a host with TLS.
    pub fn secured(name: &str) -> Host {
        Host { scheme: "https", ..Host::new(name) }
    }

    /// The URL at which the host's etcd serves clients.
    pub fn client_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.client)
    }

    /// The URL at which the host's etcd serves other members.
    pub fn peer_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.scheme, self.peer)
    }

    /// The `quorate run` arguments for a member of a three-voter cluster.
    pub fn words(&self, seeds: &[&Host]) -> Vec<String> {
        self.words_for(seeds, &["empty"])
    }

    /// Like `words`, but with the given graph instead of an empty one.
    pub fn words_for(&self, seeds: &[&Host], graph: &[&str]) -> Vec<String> {
        let mut words: Vec<String> = [
            ("--hostname", self.name.clone()),
            ("--prefix", self.state().display().to_string()),
            ("--client-urls", self.client_url()),
            ("--server-urls", self.peer_url()),
            ("--ideal-cluster-size", "3".into()),
            ("--dead-after", "3".into()),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect();
        for seed in seeds {
            words.extend(["--seeds".into(), seed.client_url()]);
        }
        words.extend(graph.iter().map(|word| (*word).to_owned()));
        words
    }

    /// Starts the host's agent.
    pub fn start(&self, seeds: &[&Host]) -> Agent {
        self.start_with(&self.words(seeds))
    }

    /// Starts the host's agent with `founder` as its seed. If this host is `founder`, it gets no
    /// seed.
    pub fn again(&self, founder: &Host) -> Agent {
        if self.name == founder.name { self.start(&[]) } else { self.start(&[founder]) }
    }

    /// Starts the host's agent as a client with this graph.
    pub fn client(&self, seeds: &[&Host], graph: &[&str]) -> Agent {
        let mut words = vec!["--hostname".to_owned(), self.name.clone()];
        words.extend(["--prefix".into(), self.state().display().to_string()]);
        for seed in seeds {
            words.extend(["--seeds".into(), seed.client_url()]);
        }
        words.push("--no-server".into());
        words.extend(graph.iter().map(|word| (*word).to_owned()));
        self.start_with(&words)
    }

    /// Sends a signal to the host's etcd.
    pub fn signal_etcd(&self, signal: Signal) {
        for pid in self.etcds() {
            signal::kill(Pid::from_raw(pid), signal).expect("a signal");
        }
    }

    /// Starts the host's agent. Passes `words` as arguments to `quorate run`.
    pub fn start_with(&self, words: &[String]) -> Agent {
        self.spawn(self.command(words))
    }

    /// Builds the `quorate run` command for the host's agent, with `words` as the arguments.
    pub fn command(&self, words: &[String]) -> Command {
        let mut command = PROGRAM.command();
        command.arg("run").args(words).env("QUORATE_ETCD", etcd());
        command
    }

    /// Like `start_with`, but starts the debug agent. With `fault`, the agent kills itself at that
    /// fault point.
    pub fn start_with_fault(&self, words: &[String], fault: Option<&str>) -> Agent {
        let mut command = WITH_FAULTS.command();
        command.arg("run").args(words).env("QUORATE_ETCD", etcd());
        command.envs(fault.map(|point| ("QUORATE_FAULT", point)));
        self.spawn(command)
    }

    /// Starts the agent and checks that it fails with this exit code and message (`*` is a
    /// wildcard). The state directory must stay unchanged.
    pub fn refused(&self, words: &[String], code: i32, sentence: &str) {
        self.refused_as(self.command(words), code, sentence);
    }

    /// Like `refused`, but runs the given command.
    pub fn refused_as(&self, command: Command, code: i32, sentence: &str) {
        let before = Trace::of(&self.state());
        self.spawn(command).refused(code, sentence);
        let after = Trace::of(&self.state());
        assert_eq!(after, before, "the refused start changed {}", self.state().display());
    }

    /// Calls the closure `something`, and checks that it does not change the state directory of
    /// `agent`. The agent and its etcd are paused during the call, so that they write nothing
    /// themselves.
    pub fn untouched_by(&self, agent: &Agent, something: impl FnOnce()) {
        let still = Still::now(self, agent);
        // A process may finish a write before it stops.
        let mut last = None;
        let before = wait_for("the folder stops changing", || {
            let earlier = last.replace(Trace::of(&self.state()));
            earlier.filter(|earlier| Some(earlier) == last.as_ref() && still.has_stopped())
        });
        something();
        assert_eq!(Trace::of(&self.state()), before, "{} was changed", self.state().display());
        drop(still);
    }

    /// The IDs of the etcd processes that use this host's data.
    pub fn etcds(&self) -> Vec<i32> {
        etcds(&self.state())
    }

    /// A field of the host's `identity.json`.
    pub fn identity(&self, field: &str) -> Value {
        let text = fs::read(self.state().join("identity.json")).expect("an identity");
        let identity: Value = serde_json::from_slice(&text).expect("a readable identity");
        identity[field].clone()
    }

    /// Returns the reasons why the agent has archived old data, one per archive. The name of each
    /// archive contains a reason, such as `removed`.
    pub fn archived(&self) -> Vec<String> {
        let Ok(archive) = fs::read_dir(self.state().join("archive")) else { return Vec::new() };
        let mut names: Vec<String> =
            archive.flatten().map(|e| e.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names.iter().filter_map(|n| Some(n.split_once('-')?.1.to_owned())).collect()
    }
}

/// Processes that are paused until this guard is dropped.
struct Still(Vec<Pid>);

impl Still {
    fn now(host: &Host, agent: &Agent) -> Still {
        let all = host.etcds().into_iter().chain([agent.pid()]).map(Pid::from_raw);
        let still = Still(all.collect());
        still.0.iter().for_each(|pid| signal::kill(*pid, Signal::SIGSTOP).expect("a signal"));
        still
    }

    /// Whether all threads of all processes have stopped.
    fn has_stopped(&self) -> bool {
        let threads = self.0.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        let mut states = threads.flatten().flatten().map(|thread| thread.path().join("status"));
        states.all(|file| fs::read_to_string(file).is_ok_and(|text| text.contains("State:\tT")))
    }
}

impl Drop for Still {
    fn drop(&mut self) {
        // Resume the processes even after a failure, because a stopped process cannot handle the
        // signal to exit.
        for pid in &self.0 {
            signal::kill(*pid, Signal::SIGCONT).ok();
        }
    }
}

/// Waits until each agent sees this number of voters and a leader.
#[track_caller]
pub fn healthy(agents: &[&Agent], size: usize) {
    for agent in agents {
        agent.until(|now| now.voters() == size && now.has_quorum() && now.leader().is_some());
    }
}

/// Three hosts that have formed a cluster of three voters.
pub fn three() -> ([Host; 3], [Agent; 3]) {
    let hosts = ["h1", "h2", "h3"].map(Host::new);
    let agents = [hosts[0].start(&[]), hosts[1].start(&[&hosts[0]]), hosts[2].start(&[&hosts[0]])];
    healthy(&agents.each_ref(), 3);
    (hosts, agents)
}

/// Everything in a directory: the kind and mode of each entry, and the digest of each file.
#[derive(Debug, PartialEq, Eq)]
pub struct Trace(BTreeMap<PathBuf, (u32, String)>);

impl Trace {
    /// Reads the current content of the directory. The result is empty if the directory does not
    /// exist.
    pub fn of(folder: &Path) -> Trace {
        let mut found = BTreeMap::new();
        let mut left = vec![folder.to_owned()];
        while let Some(path) = left.pop() {
            let Ok(about) = fs::symlink_metadata(&path) else { continue };
            let digest = if about.is_file() {
                format!("{:?}", Sha256::digest(fs::read(&path).expect("a readable file")))
            } else {
                String::new()
            };
            if about.is_dir() {
                left.extend(fs::read_dir(&path).expect("a folder").flatten().map(|e| e.path()));
            }
            found.insert(path, (about.permissions().mode(), digest));
        }
        Trace(found)
    }

    /// The relative path and the digest of each entry, and whether its owner may execute it.
    pub fn contents(&self) -> Vec<(&Path, &str, bool)> {
        let Some(root) = self.0.keys().next() else { return Vec::new() };
        let entries = self.0.iter().map(|(path, (mode, digest))| {
            (path.strip_prefix(root).unwrap_or(path), digest.as_str(), mode & 0o100 != 0)
        });
        entries.collect()
    }
}

/// The IDs of the etcd processes that keep their data in the state directory `state`.
pub fn etcds(state: &Path) -> Vec<i32> {
    let folder = state.parent().expect("a folder").canonicalize().expect("the folder is there");
    let wanted = format!("--data-dir={}/state/etcd", folder.display());
    let mut found = Vec::new();
    for process in fs::read_dir("/proc").expect("Linux").flatten() {
        let arguments = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let named = arguments.split(|b| *b == 0).any(|a| a == wanted.as_bytes());
        if let (true, Some(name)) = (named, process.file_name().to_str()) {
            found.extend(name.parse::<i32>());
        }
    }
    found
}
