//! Jobs: commands, reboots, upgrades and removals that a host runs at most once.
//!
//! This file has their formats. `quorate_agent::jobs` runs a job on a host, and
//! `quorate_fleet::roll` takes it from host to host.

pub mod removal;
pub mod starts;

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::exports::convergence::Pause;
use quorate_base::seal::{PrivateKey, PublicKey};

/// The format version of a [`Job`] and of an [`Outcome`].
pub const VERSION: u32 = 1;
/// How long a host remembers a job.
pub const KEPT_SECONDS: u64 = 30 * DAY_SECONDS;
const DAY_SECONDS: u64 = 24 * 3600;
/// The longest command. Its event holds all of it.
pub const COMMAND_BYTES_MAX: usize = 8 << 10;
/// The largest package that travels through the store. The voters keep it in memory. Our own has
/// about 30 MiB, with its etcd.
pub const PACKAGE_BYTES_MAX: usize = 64 << 20;
/// Keeps other sealed data from passing for a job.
const CONTEXT: &[u8] = b"job";

/// The name of a job: 4 hex digits for its day, and 8 random ones. It is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct JobId(String);

/// A text is not a [`JobId`].
#[derive(Debug, Error)]
#[error("the ID of a job has 12 hex digits")]
pub struct InvalidId;

impl JobId {
    /// The ID of a job that begins now.
    pub fn new(now_seconds: u64, random: u32) -> Self {
        JobId(format!("{:04x}{random:08x}", (now_seconds / DAY_SECONDS) & 0xffff))
    }

    /// Whether hosts may have forgotten the job, and would run it again.
    pub fn is_expired(&self, now_seconds: u64) -> bool {
        let day = u64::from_str_radix(&self.0[..4], 16).unwrap_or_default();
        now_seconds + DAY_SECONDS >= day * DAY_SECONDS + KEPT_SECONDS
    }
}

impl TryFrom<String> for JobId {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        let is_valid = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| JobId(text.to_ascii_lowercase())).ok_or(InvalidId)
    }
}

impl std::str::FromStr for JobId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The content of `job.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The version of the format.
    pub v: u32,
    /// The same on all hosts.
    pub id: JobId,
    /// `USER@MACHINE`, as the caller claims.
    pub by: String,
    /// The work.
    pub task: Task,
    /// Whether it starts despite a pause or a full disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Whether a command takes the host's turn.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drain: bool,
}

/// What a job does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Task {
    /// Runs a program, without a shell.
    Command {
        /// The program and its arguments.
        words: Vec<String>,
        /// The user, if it is not the agent's.
        user: Option<String>,
        /// After this time, all its processes are killed.
        timeout_seconds: u64,
    },
    /// Reboots the host.
    Reboot {
        /// Only if `/run/reboot-required` exists.
        if_needed: bool,
    },
    /// Installs the package of quorate that has this SHA-256.
    Package(String),
    /// Installs this version of quorate from the host's repository.
    Version(String),
    /// Installs the archive of etcd that has this SHA-256.
    Etcd(String),
    /// Stops the agent for good, and deletes its keys.
    Remove {
        /// Whether the programs go too.
        uninstall: bool,
    },
}

impl Task {
    pub fn is_upgrade(&self) -> bool {
        matches!(self, Task::Package(_) | Task::Version(_) | Task::Etcd(_))
    }

    /// The SHA-256 of the file that travels with the job.
    pub fn package(&self) -> Option<&str> {
        match self {
            Task::Package(sha256) | Task::Etcd(sha256) => Some(sha256),
            _ => None,
        }
    }

    /// Whether the result of one task can stand for that of the other. Time limits may differ.
    pub fn is_like(&self, other: &Task) -> bool {
        match (self, other) {
            (
                Task::Command { words, user, .. },
                Task::Command { words: same, user: as_user, .. },
            ) => words == same && user == as_user,
            _ => self == other,
        }
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Task::Command { words, user, .. } => {
                let quoter = shlex::Quoter::new().allow_nul(true);
                f.write_str(&quoter.join(words.iter().map(String::as_str)).unwrap_or_default())?;
                user.iter().try_for_each(|user| write!(f, " (as {user})"))
            }
            Task::Reboot { if_needed: false } => f.write_str("reboot"),
            Task::Reboot { if_needed: true } => f.write_str("reboot if needed"),
            Task::Package(sha256) => write!(f, "upgrade to the package {sha256}"),
            Task::Version(version) => write!(f, "upgrade to version {version}"),
            Task::Etcd(sha256) => write!(f, "upgrade to the etcd in {sha256}"),
            Task::Remove { uninstall: false } => f.write_str("remove the host"),
            Task::Remove { uninstall: true } => f.write_str("remove the host, and uninstall"),
        }
    }
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// The exit code of the command.
    Exit(i32),
    /// The signal that has killed the command.
    Signal(i32),
    /// The command was killed at its time limit.
    TimedOut,
    /// The host has booted since the job began.
    Rebooted,
    /// A new agent with this version runs.
    Upgraded(String),
    /// The host needed no reboot or no upgrade.
    NotNeeded,
    /// Why the job could not do its work.
    Failed(String),
    /// The job has vanished without a result, as in a power failure.
    Unknown,
}

impl End {
    /// The end of a job that an operator has cancelled.
    pub fn cancelled(by: &str) -> End {
        End::Failed(format!("cancelled by {by}"))
    }

    /// Whether further hosts may follow.
    pub fn is_success(&self) -> bool {
        matches!(self, End::Exit(0) | End::Rebooted | End::Upgraded(_) | End::NotNeeded)
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::Exit(code) => write!(f, "exit {code}"),
            End::Signal(signal) => write!(f, "killed by signal {signal}"),
            End::TimedOut => f.write_str("killed after --timeout"),
            End::Rebooted => f.write_str("rebooted"),
            End::Upgraded(version) => write!(f, "upgraded to {version}"),
            End::NotNeeded => f.write_str("nothing to do"),
            End::Failed(why) => write!(f, "failed: {why}"),
            End::Unknown => f.write_str("started, result unknown"),
        }
    }
}

/// The content of `result.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The version of the format.
    pub v: u32,
    /// How the job has ended.
    pub end: End,
    /// The end of its standard output.
    pub stdout: String,
    /// The end of its standard error.
    pub stderr: String,
    /// How many bytes are missing from the start of standard output.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stdout_cut: u64,
    /// The same for standard error.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stderr_cut: u64,
    /// Whether a process of the command lives on, and its further output is dropped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub background: bool,
    /// Why a collector may still have applied an export when the work began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_drain: Option<String>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl From<End> for Outcome {
    fn from(end: End) -> Self {
        Outcome {
            v: VERSION,
            end,
            stdout: String::new(),
            stderr: String::new(),
            stdout_cut: 0,
            stderr_cut: 0,
            background: false,
            failed_drain: None,
        }
    }
}

/// What a host knows about a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// It has not started.
    Absent,
    /// It runs, or its reboot is still to come.
    Running,
    /// It is over.
    Ended(Outcome),
}

/// What a host has done about a job that an operator cancels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cancellation {
    /// It was running, and is over now.
    Stopped,
    /// It had not started, and never will.
    Prevented,
    /// It was over before.
    Ended,
    /// It cannot be stopped. Half a reboot or upgrade would be worse than a whole one.
    Running,
}

/// A job that only its hosts can read. All hosts can read questions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedJob {
    keys: BTreeMap<String, String>,
    data: String,
}

impl Job {
    /// Whether the job may start during this pause. A reboot is a usual part of maintenance.
    pub fn passes(&self, pause: &Pause) -> bool {
        self.force || (pause.drain && matches!(self.task, Task::Reboot { .. }))
    }

    /// Seals the job. Returns `None` if the key of a host is invalid.
    pub fn seal(
        &self,
        sender: &PrivateKey,
        hosts: &BTreeMap<String, PublicKey>,
    ) -> Option<SealedJob> {
        let sealed = sender.seal(CONTEXT, &serde_json::to_vec(self).ok()?, hosts).ok()?;
        let keys = sealed.keys.into_iter().map(|(host, key)| (host, STANDARD.encode(key)));
        Some(SealedJob {
            keys: keys.collect::<BTreeMap<_, _>>(),
            data: STANDARD.encode(sealed.bytes),
        })
    }

    /// Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Job> {
        serde_json::from_slice(bytes).ok().filter(|job: &Job| job.v == VERSION)
    }
}

impl SealedJob {
    /// Returns `None` if the job is not sealed for this host and key.
    pub fn open(&self, host: &str, key: &PrivateKey) -> Option<Job> {
        let own = STANDARD.decode(self.keys.get(host)?).ok()?;
        Job::decode(&key.open(CONTEXT, host, &own, &STANDARD.decode(&self.data).ok()?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_no_path_and_expires_before_hosts_forget_it() {
        assert!(serde_json::from_str::<JobId>("\"../../../etc\"").is_err());
        let now = 20_000 * DAY_SECONDS;
        let id = JobId::new(now, 7);
        assert!(!id.is_expired(now + 28 * DAY_SECONDS));
        assert!(id.is_expired(now + 29 * DAY_SECONDS));
    }

    #[test]
    fn only_its_hosts_can_open_a_job() {
        let [own, other] = [1, 2].map(|seed| PrivateKey::new([seed; 32].into()));
        let task = Task::Reboot { if_needed: false };
        let job = Job {
            v: VERSION,
            id: JobId::new(0, 0),
            by: "ann".into(),
            task,
            force: false,
            drain: false,
        };
        let sealed = job.seal(&other, &[("h1".to_owned(), own.public())].into()).unwrap();
        assert_eq!(sealed.open("h1", &other), None);
        assert_eq!(sealed.open("h1", &own), Some(job));
    }
}
