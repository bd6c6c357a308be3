//! Requests about the cluster, and the agent's answers. The `quorate` command sends these requests
//! to the agent's socket. For compatibility, new versions may add fields but never remove any.

pub mod permit;
pub mod roll;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::etcd::snapshot::Snapshot;
use super::leader::explanation::Explanation;
use super::leader::plan::Plan;
use super::records::keys::HistoryRecord;
use super::recovery::Recovery;
use super::report::Report;
use super::tls::Secret;
use super::tls::succession::{Step, View};
use super::tls::token::NewToken;
use quorate_base::ident::counted;

/// A request. The agent sends exactly one answer, within [`Request::patience`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Report the status of every host and member, and any membership change in progress.
    Status,
    /// Return the controller's latest explanation of its decisions.
    Explain,
    /// Create a join token.
    Token {
        /// How many seconds the token is valid.
        seconds: u64,
        /// How many hosts may use the token.
        uses: u16,
    },
    /// Create a join token that lets a host share names and addresses with other hosts. The host's
    /// certificate may then contain names that are already in use.
    SharedToken {
        /// How many seconds the token is valid.
        seconds: u64,
        /// How many hosts may use the token.
        uses: u16,
        /// DNS names and IP addresses that several hosts may share. A joining host may request them
        /// for its certificate, even if another host already uses them. For example, all hosts
        /// behind a NAT router need the same public address in their certificates.
        shared: Vec<String>,
    },
    /// Create a token for a deployer: a machine that runs no agent but may deploy to the cluster.
    DeployerToken {
        /// How many seconds the token is valid.
        seconds: u64,
        /// How many machines may use the token.
        uses: u16,
    },
    /// Create a token for a reader: a machine that runs no agent and may change nothing.
    ReaderToken {
        /// How many seconds the token is valid.
        seconds: u64,
        /// How many machines may use the token.
        uses: u16,
    },
    /// Create a token for a deployer or a reader, with further terms.
    LoginToken(LoginTerms),
    /// Like [`Request::SharedToken`], and each host that joins gets labels.
    LabelledToken {
        /// How many seconds the token is valid.
        seconds: u64,
        /// How many hosts may use the token.
        uses: u16,
        /// DNS names and IP addresses that several hosts may share.
        shared: Vec<String>,
        /// The labels.
        labels: std::collections::BTreeMap<String, String>,
    },
    /// Show or change the desired number of voters.
    Size {
        /// The new size. With `None`, the request only shows the current size.
        n: Option<u16>,
        /// Only show the plan.
        dry: bool,
    },
    /// Make a host leave the cluster.
    Leave {
        /// The host's name. The default is the host whose agent receives the request.
        host: Option<String>,
        /// Only show the plan.
        dry: bool,
    },
    /// Remove a member.
    Remove {
        /// The member's host name.
        host: String,
        /// Remove a voter even if it has not been declared dead. Removing a learner also requires
        /// this flag.
        force: bool,
        /// Only show the plan.
        dry: bool,
    },
    /// Make another voter the leader.
    MoveLeader {
        /// The member's host name.
        host: String,
    },
    /// Announce a planned absence of a host.
    Away {
        /// The host name.
        host: String,
        /// How many seconds the host will be absent; 0 cancels the planned absence.
        seconds: u64,
    },
    /// Restart the agent of a host.
    Restart {
        /// The host name.
        host: String,
    },
    /// List the finished membership changes.
    History,
    /// Recover the cluster on this host, and restart the agent.
    Recover {
        /// An ID for this request. The agent saves it with the recovery's result in the state
        /// directory.
        request: String,
        /// The kind of recovery.
        recovery: Recovery,
    },
    /// Restore a snapshot into a temporary directory, while the agent goes on running.
    Rehearse {
        /// The absolute path of the snapshot file.
        file: std::path::PathBuf,
    },
    /// Save a snapshot in the agent's state directory.
    SnapshotSave,
    /// Return the URLs and credentials that a command on this host needs to reach the store.
    StoreAccess,
    /// Replace the CA that issues the certificates.
    Authority {
        /// The step of the CA replacement to carry out.
        step: Step,
    },
}

/// The terms of a token for a machine without an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginTerms {
    /// How many seconds the token is valid.
    pub seconds: u64,
    /// How many machines may use the token.
    pub uses: u16,
    /// Whether they may only read.
    pub reader: bool,
    /// How many seconds their certificates are valid, if not as long as usual.
    pub lasts: Option<u64>,
    /// The SHA-256 of the key of the deployer that asks. Only a voter sets it.
    #[serde(skip)]
    pub creator: Option<String>,
}

impl Request {
    /// How long the agent may take to answer.
    pub fn patience(&self) -> Duration {
        Duration::from_secs(match self {
            Request::Status | Request::Explain | Request::History | Request::Token { .. } => 10,
            Request::SharedToken { .. } | Request::DeployerToken { .. } => 10,
            Request::ReaderToken { .. } | Request::LabelledToken { .. } => 10,
            Request::LoginToken(_) => 10,
            // These requests may save a snapshot. Saving is slow if the store is large or the disk
            // is slow.
            Request::SnapshotSave | Request::Size { .. } | Request::Remove { .. } => 300,
            // These read a whole snapshot, or restore it.
            Request::Recover { .. } => 300,
            Request::Rehearse { .. } => 3_600,
            _ => 20,
        })
    }
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// The answer to [`Request::Status`].
    Status(Box<Report>),
    /// The answer to [`Request::Explain`].
    Explain(Box<Explanation>),
    /// A token.
    Token(NewToken),
    /// The answer to a request for a membership change, such as [`Request::Leave`]. The answer
    /// lists the planned steps.
    Planned(Box<Planned>),
    /// The stored history, the oldest change first.
    History(Vec<HistoryRecord>),
    /// A snapshot was saved.
    Saved(Snapshot),
    /// How far the replacement of the CA has progressed.
    Authority(View),
    /// The answer to [`Request::StoreAccess`].
    StoreAccess(Box<StoreAccess>),
    /// The request was carried out. The text describes the result.
    Said(String),
    /// The agent runs standalone, without a cluster.
    Alone,
    /// The request was rejected. One sentence says why, and what to do.
    Refused(String),
    /// The request failed, or the answer did not come in time.
    Failed(String),
}

/// The URLs and credentials that a command needs to reach the store. Only the user that runs the
/// agent can request them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreAccess {
    /// The name of the host whose agent provided these URLs and credentials.
    pub host: String,
    /// The client URLs of members.
    pub urls: Vec<String>,
    /// The ID of the cluster.
    pub cluster: Option<u64>,
    /// Whether quorate agents run the etcd members; `false` for an external etcd cluster.
    pub ours: bool,
    /// A pair `(url, name)`. When a command connects to `url`, TLS checks the server's certificate
    /// against `name`, not against the host in the URL.
    pub alias: Option<(String, String)>,
    /// The trusted CA in PEM form.
    pub authority: Option<String>,
    /// The client certificate and its private key, in PEM form.
    pub certificate: Option<(String, Secret)>,
    /// The name of an etcd user and its password.
    pub user: Option<(String, Secret)>,
}

/// The answer to a request for a membership change. For a dry run, the answer describes only the
/// plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// The desired number of voters. Set only in the answer to [`Request::Size`].
    pub wanted: Option<u16>,
    /// The previous value of the desired number of voters.
    pub wanted_before: Option<u16>,
    /// The host that the request is about.
    pub host: Option<String>,
    /// The etcd member ID of `host`, as 16 hex digits.
    pub member: Option<String>,
    /// The planned steps.
    pub plan: Plan,
    /// Notes for people.
    pub notes: Vec<String>,
    /// Whether the change has begun. It is `false` for a dry run, and if there is nothing to do.
    pub begun: bool,
}

impl Planned {
    /// Formats the plan for people, with a final line break.
    pub fn render(&self) -> String {
        let mut lines = Vec::new();
        if let (Some(now), Some(before)) = (self.wanted, self.wanted_before) {
            let mut line = format!("desired size {now}");
            if now != before {
                line.push_str(&format!(" (was {before})"));
            }
            lines.push(line);
        }
        let plan = &self.plan;
        let steps = plan.steps.iter().enumerate();
        lines.extend(steps.map(|(n, step)| format!("{:>3}. {step}", n + 1)));
        lines.push(if plan.from == plan.to {
            format!("{}, failure tolerance {}", counted(plan.from, "voter"), plan.tolerance_from)
        } else {
            format!(
                "{}, failure tolerance {}; afterwards {}, failure tolerance {}",
                counted(plan.from, "voter"),
                plan.tolerance_from,
                counted(plan.to, "voter"),
                plan.tolerance_to
            )
        });
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        // Some of the text comes from other hosts. Replace control characters, so that such text
        // cannot send escape sequences to the terminal or insert a line break.
        lines.iter().map(|line| line.replace(char::is_control, "\u{fffd}") + "\n").collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_shows_numbered_steps_and_the_new_tolerance() {
        let planned = Planned {
            wanted: Some(3),
            wanted_before: Some(1),
            plan: Plan {
                steps: vec!["adds h2 as a learner".into(), "gives h2 a vote".into()],
                from: 1,
                to: 3,
                tolerance_from: 0,
                tolerance_to: 1,
            },
            notes: vec!["a\nb".into()],
            ..Planned::default()
        };
        assert_eq!(
            planned.render(),
            "desired size 3 (was 1)\n  1. adds h2 as a learner\n  2. gives h2 a vote\n\
             1 voter, failure tolerance 0; afterwards 3 voters, failure tolerance 1\n\
             note: a\u{fffd}b\n"
        );
    }
}
