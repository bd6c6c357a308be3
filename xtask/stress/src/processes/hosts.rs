//! Runs the hosts of a cluster on loopback. Each host runs either an agent or only etcd. The
//! function [`script`] forms the same cluster without agents, as a baseline for comparisons.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use etcd_client::MemberAddOptions;
use nix::sys::signal::Signal;

use super::certificates::Certificates;
use super::gateway::Gateway;
use super::member::Member;
use super::{Process, free_port, is_free, until};

/// How long a cluster may take to form before it counts as failed.
const FORMED: Duration = Duration::from_secs(60);
/// How long a member may take to answer a probe.
const SOON: Duration = Duration::from_millis(500);
/// How often to check whether the agents have formed their cluster. A check may query every host,
/// so more frequent checks would slow the cluster down. The baseline without agents ([`script`])
/// has less of this load, because it polls only one member at a time. Frequent checks would
/// therefore make the agents look too slow in comparison.
const PROBE_EVERY: Duration = Duration::from_millis(17);
/// The exit code of `quorate deploy` if hosts are not ready in time.
const NOT_READY: i32 = 6;

/// The programs and settings that all hosts use.
#[derive(Clone)]
pub(crate) struct Programs {
    /// The agent.
    pub(crate) agent: PathBuf,
    /// The etcd binary. The agents run this binary, and so does the function [`script`].
    pub(crate) etcd: PathBuf,
    /// The certificate files that all hosts share, or `None` without TLS.
    pub(crate) certificates: Option<Certificates>,
}

impl Programs {
    /// Settings for hosts that run only etcd, without an agent and without TLS.
    pub(crate) fn etcd_alone(etcd: &Path) -> Programs {
        let (agent, etcd) = (PathBuf::new(), etcd.to_owned());
        Programs { agent, etcd, certificates: None }
    }

    fn url(&self, port: u16) -> String {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{port}")
    }
}

/// A host with its ports, its folder and its process.
pub(crate) struct Host {
    client: u16,
    peer: u16,
    name: String,
    folder: PathBuf,
    /// The UNIX socket of the host's etcd. A client can connect to this socket without a
    /// certificate.
    socket: PathBuf,
    process: Option<Process>,
    /// The processors that the host's agent may use, as `taskset` reads them. `None` means all.
    pub(crate) processors: Option<String>,
}

impl Host {
    /// Hosts h1, h2 and so on, each with a folder below `folder`. None of them runs yet.
    pub(crate) fn set(count: usize, folder: &Path) -> anyhow::Result<Vec<Host>> {
        let host = |number| {
            let name = format!("h{number}");
            let folder = folder.join(&name);
            fs::create_dir_all(&folder)?;
            let socket = folder.join("client:0");
            let (client, peer) = (free_port(), free_port());
            Ok(Host { client, peer, name, folder, socket, process: None, processors: None })
        };
        (1..=count).map(host).collect()
    }

    /// The agent's state directory. The agent rejects a state directory that contains unrelated
    /// files, so the host's folder itself cannot be used.
    fn state(&self) -> PathBuf {
        self.folder.join("state")
    }

    /// The path of a file in the host's folder. That folder is the working directory of the host's
    /// processes.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// A client for the host's etcd.
    pub(crate) fn member(&self) -> Member {
        Member::socket(&self.socket)
    }

    /// The metrics of the host's etcd.
    pub(crate) fn etcd_metrics(&self, within: Duration) -> anyhow::Result<String> {
        Gateway::socket(&self.socket).metrics(within)
    }

    /// The host's client port.
    pub(crate) fn port(&self) -> u16 {
        self.client
    }

    /// The host's client URL.
    pub(crate) fn url(&self, programs: &Programs) -> String {
        programs.url(self.client)
    }

    fn run(&mut self, mut command: Command) -> anyhow::Result<()> {
        command.current_dir(&self.folder);
        self.process = Some(Process::start(&mut command, &self.folder.join("log"))?);
        Ok(())
    }

    /// Starts the agent. If `seeds` is empty, the agent creates a cluster whose desired size is
    /// `size`.
    pub(crate) fn agent(
        &mut self,
        programs: &Programs,
        size: usize,
        seeds: &[String],
    ) -> anyhow::Result<()> {
        let command = self.command(programs, size, seeds);
        self.socket = self.state().join("sock/client:0");
        self.run(command)
    }

    fn agent_program(&self, programs: &Programs) -> Command {
        let Some(processors) = &self.processors else { return Command::new(&programs.agent) };
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", processors]).arg(&programs.agent);
        command
    }

    fn command(&self, programs: &Programs, size: usize, seeds: &[String]) -> Command {
        let mut command = self.agent_program(programs);
        command.env("QUORATE_ETCD", &programs.etcd);
        command.args(["run", "--hostname", &self.name]).arg("--prefix").arg(self.state());
        command.args(["--ideal-cluster-size", &size.to_string()]);
        command.args(["--client-urls", &programs.url(self.client)]);
        command.args(["--server-urls", &programs.url(self.peer)]);
        if let Some(files) = &programs.certificates {
            command.arg("--cert-file").arg(&files.cert).arg("--key-file").arg(&files.key);
            command.arg("--trusted-ca-file").arg(&files.authority);
        }
        if !seeds.is_empty() {
            command.args(["--seeds", &seeds.join(",")]);
        }
        command.arg("empty");
        command
    }

    /// Deploys a directory from this host, and waits until all hosts have converged.
    pub(crate) fn deploy(&self, programs: &Programs, site: &Path) -> anyhow::Result<()> {
        let site = site.to_string_lossy();
        self.command_exits(programs, &["deploy", &site], &[0])
    }

    /// Deploys a directory from this host, without waiting for the hosts to apply it.
    pub(crate) fn store(&self, programs: &Programs, site: &Path) -> anyhow::Result<()> {
        let site = site.to_string_lossy();
        self.command_exits(programs, &["deploy", "--wait", "0", &site], &[0, NOT_READY])
    }

    /// Runs a command on this host. Fails unless its exit code is in `codes`.
    fn command_exits(
        &self,
        programs: &Programs,
        words: &[&str],
        codes: &[i32],
    ) -> anyhow::Result<()> {
        let mut command = Command::new(&programs.agent);
        command.args(words).env("QUORATE_PREFIX", self.state());
        let done = command.output().context("cannot run the quorate binary")?;
        if !done.status.code().is_some_and(|code| codes.contains(&code)) {
            bail!("{}: {}", words.join(" "), String::from_utf8_lossy(&done.stderr));
        }
        Ok(())
    }

    /// Starts an agent as a client of the cluster. With `user`, the agent runs under that user ID,
    /// with its own copy of the certificates.
    pub(crate) fn client(
        &mut self,
        programs: &Programs,
        seed: &str,
        user: Option<u32>,
    ) -> anyhow::Result<()> {
        let mut command = self.agent_program(programs);
        let mut certificates = programs.certificates.clone();
        if let Some(user) = user {
            nix::unistd::chown(&self.folder, Some(user.into()), None)?;
            command.uid(user);
            if let Some(files) = &mut certificates {
                for file in [&mut files.authority, &mut files.cert, &mut files.key] {
                    let copy = self.folder.join(file.file_name().context("no file name")?);
                    fs::copy(&file, &copy)?;
                    nix::unistd::chown(&copy, Some(user.into()), None)?;
                    *file = copy;
                }
            }
        }
        command.args(["run", "--no-server", "--hostname", &self.name]);
        command.arg("--prefix").arg(self.state()).args(["--seeds", seed]);
        if let Some(files) = &certificates {
            command.arg("--cert-file").arg(&files.cert).arg("--key-file").arg(&files.key);
            command.arg("--trusted-ca-file").arg(&files.authority);
        }
        command.arg("empty");
        self.run(command)
    }

    /// Starts an etcd with the flags that an agent passes to its own etcd.
    pub(crate) fn etcd(
        &mut self,
        programs: &Programs,
        list: &str,
        state: &str,
    ) -> anyhow::Result<()> {
        let mut command = Command::new(&programs.etcd);
        let data = self.folder.join("data");
        let (data, client) = (data.to_string_lossy(), programs.url(self.client));
        let peer = programs.url(self.peer);
        for (flag, value) in [
            ("name", self.name.as_str()),
            ("data-dir", &data),
            ("listen-client-urls", &format!("{client},unix://client:0")),
            ("advertise-client-urls", &client),
            ("listen-peer-urls", &peer),
            ("initial-advertise-peer-urls", &peer),
            ("initial-cluster", list),
            ("initial-cluster-state", state),
            ("initial-cluster-token", "bench"),
            ("pre-vote", "true"),
            ("strict-reconfig-check", "false"),
            ("logger", "zap"),
            ("log-outputs", "stderr"),
            ("log-level", "info"),
            ("quota-backend-bytes", "4294967296"),
            ("auto-compaction-mode", "periodic"),
            ("auto-compaction-retention", "1h"),
            ("max-txn-ops", "512"),
            ("grpc-keepalive-min-time", "1s"),
            ("snapshot-count", "10000"),
            ("heartbeat-interval", "100"),
            ("election-timeout", "1000"),
        ] {
            command.arg(format!("--{flag}={value}"));
        }
        for side in ["", "peer-"] {
            let Some(files) = &programs.certificates else { break };
            command.arg(format!("--{side}cert-file={}", files.cert.display()));
            command.arg(format!("--{side}key-file={}", files.key.display()));
            command.arg(format!("--{side}trusted-ca-file={}", files.authority.display()));
            command.arg(format!("--{side}client-cert-auth=true"));
        }
        if programs.certificates.is_some() {
            command.arg("--enable-grpc-gateway=false");
        }
        // Remove the socket that a killed etcd leaves behind.
        drop(fs::remove_file(&self.socket));
        self.run(command)
    }

    /// The host's entry in etcd's `--initial-cluster` flag.
    pub(crate) fn entry(&self, programs: &Programs) -> String {
        format!("{}={}", self.name, programs.url(self.peer))
    }

    /// The running process. Fails if it has not been started or has been stopped.
    pub(crate) fn process(&self) -> anyhow::Result<&Process> {
        self.process.as_ref().context("the host is not running")
    }

    /// The process id of the etcd that the host's agent runs.
    pub(crate) fn etcd_id(&self) -> anyhow::Result<u32> {
        self.process()?.children()?.first().copied().context("the agent runs no etcd")
    }

    /// Sends SIGINT to the host's agent, and waits until it has exited.
    pub(crate) fn interrupt(&mut self, within: Duration) -> anyhow::Result<()> {
        let mut process = self.process.take().context("the host is not running")?;
        process.signal(Signal::SIGINT)?;
        let status = process.wait(within)?;
        ensure!(status.success(), "an agent that was interrupted ended with {status}");
        Ok(())
    }

    /// Kills the host's process and waits until its ports are free. If the process is an agent, its
    /// etcd exits too.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.process = None;
        let is_gone = || is_free(self.client) && is_free(self.peer);
        until("free ports", Instant::now(), Duration::from_secs(5), is_gone).map(drop)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.kill());
        // Delete the host's data, so that repeated rounds do not fill the disk. Keep the logs for
        // debugging.
        for data in ["data", "state"] {
            drop(fs::remove_dir_all(self.folder.join(data)));
        }
    }
}

/// Starts all agents at once. Waits until all hosts are voters and can answer a
/// read request. The first agent creates the cluster.
pub(crate) fn form(programs: &Programs, hosts: &mut [Host]) -> anyhow::Result<Duration> {
    let start = Instant::now();
    let size = hosts.len();
    let first = hosts.first().context("no hosts")?;
    let seed = [first.url(programs)];
    for (number, host) in hosts.iter_mut().enumerate() {
        host.agent(programs, size, if number > 0 { &seed } else { &[] })?;
    }
    let first = hosts[0].member();
    until("formation", start, FORMED, || {
        let formed = first.voters() == size && serving(hosts) == size;
        std::thread::sleep(if formed { Duration::ZERO } else { PROBE_EVERY });
        formed
    })
}

/// How many hosts answer a linearizable read.
fn serving(hosts: &[Host]) -> usize {
    hosts.iter().filter(|host| host.member().serves(SOON)).count()
}

/// Forms an etcd cluster without agents, as an administrator's script would. Benchmarks compare the
/// agents with this baseline. The function starts one etcd. Each further voter is then added as a
/// learner, started and promoted.
pub(crate) fn script(programs: &Programs, hosts: &mut [Host]) -> anyhow::Result<Duration> {
    let start = Instant::now();
    let Some((first, others)) = hosts.split_first_mut() else { bail!("no hosts") };
    let mut list = first.entry(programs);
    first.etcd(programs, &list, "new")?;
    let leader = first.member();
    until("the first member", start, FORMED, || leader.serves(SOON))?;
    for host in others {
        let learner = Some(MemberAddOptions::new().with_is_learner());
        let peer = [programs.url(host.peer)];
        let added = leader.ask(FORMED, async |etcd| etcd.member_add(peer, learner).await)?;
        list = format!("{list},{}", host.entry(programs));
        host.etcd(programs, &list, "existing")?;
        let id = added.member().context("etcd does not name the new member")?.id();
        // etcd rejects the promotion until the learner has caught up.
        until("a promotion", Instant::now(), FORMED, || {
            leader.ask(SOON, async |etcd| etcd.member_promote(id).await).is_ok()
        })?;
        until("the new member", Instant::now(), FORMED, || host.member().serves(SOON))?;
    }
    Ok(start.elapsed())
}
