//! A running agent, and questions about its status.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use nix::sys::signal::Signal;
use quorate_agent::api::status::{self, MemberView, ResourceStatus};

use crate::process::Process;
use crate::{Role, State, Status, fits, wait_with};

/// A running agent. Dropping it kills the agent.
pub struct Agent {
    process: Process,
    state: PathBuf,
    log: PathBuf,
}

impl Agent {
    /// Starts an agent with this command and state directory. Its log goes into a file.
    pub fn spawn(mut command: Command, state: PathBuf, log: PathBuf) -> Agent {
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(File::create(&log).expect("a log"));
        Agent { process: Process::start(&mut command), state, log }
    }

    /// The agent's process ID.
    pub fn pid(&self) -> i32 {
        self.process.pid()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Waits for the agent to exit, and returns its exit status.
    #[track_caller]
    pub fn end(&mut self) -> ExitStatus {
        let what = || format!("the agent ends; its log:\n{}", read(&self.log));
        wait_with(what, || self.process.try_end())
    }

    /// Waits for the agent to exit, and returns its exit code. The code is 128 or more if a signal
    /// killed the agent.
    #[track_caller]
    pub fn exit_code(&mut self) -> i32 {
        let status = self.end();
        status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
    }

    /// Sends a signal, and waits for the exit code.
    #[track_caller]
    pub fn stop(&mut self, signal: Signal) -> i32 {
        self.signal(signal);
        self.exit_code()
    }

    /// Kills the agent.
    pub fn kill(&mut self) {
        self.stop(Signal::SIGKILL);
    }

    /// Whether the agent's process has ended. Does not reap the process.
    pub fn is_gone(&self) -> bool {
        let state = std::fs::read_to_string(format!("/proc/{}/stat", self.pid()));
        state.unwrap_or_default().rsplit(") ").next().is_some_and(|rest| rest.starts_with('Z'))
    }

    /// Checks that the agent fails to start and exits with `code`. It must print exactly one error,
    /// which must match the pattern `sentence`.
    #[track_caller]
    pub fn refused(&mut self, code: i32, sentence: &str) {
        let got = self.exit_code();
        let log = self.log();
        assert_eq!(got, code, "{log}");
        let said = log.lines().filter_map(|line| line.strip_prefix("error: ")).collect::<Vec<_>>();
        assert_eq!(said.len(), 1, "one sentence: {log}");
        assert!(fits(said[0], sentence), "said:   {}\nwanted: {sentence}", said[0]);
    }

    /// The status, if the agent answers on its socket.
    pub fn try_status(&self) -> Option<Status> {
        status::ask(&self.state).ok()
    }

    /// Waits until the agent answers, and returns its status.
    #[track_caller]
    pub fn status(&self) -> Status {
        self.status_where("the agent answers", |_| true)
    }

    /// Waits until the status fulfils the condition. After the deadline, panics with `what`, the
    /// status and the log.
    #[track_caller]
    pub fn status_where(&self, what: &str, good: impl Fn(&Status) -> bool) -> Status {
        let what =
            || format!("{what}\n{:.5000}\n{}", format!("{:?}", self.try_status()), self.log());
        wait_with(what, || self.try_status().filter(&good))
    }

    /// Like [`Agent::status_where`], for a condition that needs no description.
    #[track_caller]
    pub fn until(&self, good: impl Fn(&Status) -> bool) -> Status {
        self.status_where("the awaited status", good)
    }

    /// Waits until the agent has this role.
    #[track_caller]
    pub fn role(&self, role: Role) -> Status {
        self.status_where(role.as_str(), |status| status.role == role)
    }

    /// Waits until the agent's status shows the role `blocked` and a reason that matches `reason`.
    /// A blocked agent needs a person to solve its problem.
    #[track_caller]
    pub fn blocked(&self, reason: &str) {
        self.until(|status| status.role == Role::Blocked && fits(status.reason(), reason));
    }

    /// The log so far.
    pub fn log(&self) -> String {
        read(&self.log)
    }
}

fn read(log: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned()
}

/// Questions that many tests ask about a status.
pub trait StatusExt {
    /// The resource with this ID, such as `file[/etc/motd]`.
    fn resource(&self, id: &str) -> Option<&ResourceStatus>;
    /// Whether the resource `id` exists and is in this state.
    fn is(&self, id: &str, state: State) -> bool;
    /// The errors of all resources, one on each line.
    fn errors(&self) -> String;
    /// The reason for the host's role, or an empty text.
    fn reason(&self) -> &str;
    /// The members of the cluster.
    fn members(&self) -> &[MemberView];
    /// The number of voters that are up.
    fn voters(&self) -> usize;
    /// The host whose etcd is the leader.
    fn leader(&self) -> Option<&str>;
    /// Whether the host sees a cluster that lacks a quorum.
    fn lacks_quorum(&self) -> bool;
    /// The number of the deploy that the host runs.
    fn deploy_id(&self) -> Option<u64>;
}

impl StatusExt for Status {
    fn resource(&self, id: &str) -> Option<&ResourceStatus> {
        self.resources.iter().find(|resource| resource.id == id)
    }

    fn is(&self, id: &str, state: State) -> bool {
        self.resource(id).is_some_and(|resource| resource.state == state)
    }

    fn errors(&self) -> String {
        let errors = self.resources.iter().filter_map(|resource| resource.error.as_deref());
        errors.collect::<Vec<_>>().join("\n")
    }

    fn reason(&self) -> &str {
        self.reason.as_deref().unwrap_or_default()
    }

    fn members(&self) -> &[MemberView] {
        self.cluster.as_ref().map_or(&[], |cluster| &cluster.members)
    }

    fn voters(&self) -> usize {
        self.members().iter().filter(|member| member.role == Role::Voter && member.up).count()
    }

    fn leader(&self) -> Option<&str> {
        self.cluster.as_ref()?.leader.as_deref()
    }

    fn lacks_quorum(&self) -> bool {
        self.cluster.is_some() && !self.has_quorum()
    }

    fn deploy_id(&self) -> Option<u64> {
        self.deploy.as_ref()?.id
    }
}
