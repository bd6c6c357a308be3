//! The membership of one host as a state machine: find the cluster, offer to join, start etcd, run
//! as a member, and start over after a removal.
//!
//! The `runtime` reports events and carries out commands. The state machine waits for the
//! result of at most one command at a time. The result arrives as an event. A command that is
//! replaced by a newer command never reports a result.

use std::time::Duration;

use self::after_exit::Cause;
use super::etcd::flags::Mode;
use super::startup::Start;
use super::state_folder::Phase;
use super::topology::status::Role;

pub mod after_exit;
mod machine;
#[cfg(test)]
mod tests;

pub use machine::Membership;

/// The health of this host's etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Health {
    /// etcd has the expected cluster ID and member ID.
    pub has_expected_ids: bool,
    /// Whether etcd reports that it has a leader.
    pub led: bool,
    /// The member is a learner.
    pub learner: bool,
}

/// A request from the controller to start etcd on this host. The controller has already added the
/// host to etcd's member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nomination {
    /// The sequence number of the membership change that added the member.
    pub seq: i64,
    /// The member's id.
    pub member: u64,
}

/// An input of the state machine.
///
/// Some events come with a message for the operator. The `runtime` keeps the message; it
/// is not part of this enum. To show the message, the state machine returns a [`Command`] with
/// [`Wording::EventMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The agent has started and has chosen its first action, such as creating or joining a
    /// cluster.
    Begin {
        /// The first thing to do, as chosen by [`crate::startup::decide`].
        start: Start,
        /// The membership phase that is stored in the state directory.
        phase: Phase,
        /// The member ID in the state directory.
        member: Option<u64>,
    },
    /// The current command has succeeded.
    Done,
    /// The current command has failed, and may be tried again.
    Failed,
    /// The state directory cannot be written. The event's message says why.
    WriteFailed,
    /// No member answers yet. The event's message says which members were tried and why they
    /// failed. The current command continues.
    ClusterUnreachable,
    /// The current command is blocked. For example, a member rejects this host, or a seed belongs
    /// to another cluster. The event's message gives the reason. The command keeps trying.
    Blocked,
    /// The lease that reserves this host's name in the store was lost or replaced. When that lease
    /// ends, the store deletes the host's offer to run etcd. So the agent must write the offer
    /// again.
    NameClaimChanged,
    /// The controller asks this host to start etcd as a new member. `None` means that the store
    /// holds no such request.
    Nomination(Option<Nomination>),
    /// The result of a probe of this host's etcd.
    Probed {
        /// etcd's answer, if there was one.
        health: Option<Health>,
        /// More than half of the voters answered recently.
        quorum: bool,
    },
    /// etcd has exited.
    EtcdExited {
        /// Why etcd exited. The event's message is etcd's last log line.
        cause: Cause,
        /// Whether the remaining voters still form a quorum while this host's etcd is down.
        others_have_quorum: bool,
    },
    /// This host was removed from the cluster, and its etcd has not noticed. The evidence is that
    /// the other voters have a quorum and no longer list this host.
    RemovedFromCluster,
    /// Time has passed.
    TimerFired,
}

/// Which text the agent shows in this host's status or in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wording {
    /// No text.
    Nothing,
    /// This text.
    Text(&'static str),
    /// The message of the most recently handled [`Event`].
    EventMessage,
    /// The reason why no usable etcd binary was found on this host. No text is shown if the host is
    /// configured as a client, because a client needs no etcd.
    NoEtcd,
    /// The same message as [`Wording::EventMessage`], plus a note that asks an operator to solve
    /// the problem.
    RepairNeeded {
        /// The reason that etcd has logged.
        class: Option<crate::etcd::log::Class>,
        /// How many times in a row etcd exited for this reason.
        times: u32,
    },
}

/// The agent's next step after a failure, as reported in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follows {
    /// The cluster is created again from scratch.
    CreateAgain,
    /// The join has failed. The host asks the controller to remove the new member, and tries to
    /// join again later.
    AskAgain,
    /// The host's member list is outdated. The host becomes a spare and offers to join again.
    BecomeSpare,
    /// The host abandons its etcd member and asks the cluster to remove that member.
    GiveUp,
}

/// A command for the `runtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Show this role in this host's status from now on.
    SetRole(Role, Wording),
    /// Write to the log.
    LogFailure(Wording, Follows),
    /// Send KILL to etcd. Its exit arrives as an event.
    KillEtcd,
    /// Add the URL of this host's etcd to the URLs that the store client may connect to.
    UseLocalEtcd,
    /// Contact all known hosts until a member answers. Then check that the member belongs to this
    /// host's cluster.
    FindCluster,
    /// Announce in the store that this host is willing to run etcd. Retry until the write succeeds.
    Offer {
        /// The time of the host's first offer to run etcd. The controller prefers the host that has
        /// waited longest.
        since: Duration,
        /// How many seconds the controller should wait before it adds this host as a member.
        not_before: u64,
    },
    /// Prepare to create a cluster. The agent archives old data, generates the cluster's UUID and
    /// its `--initial-cluster-token`, and sets the phase to `bootstrapping`.
    CreateCluster,
    /// Prepare to join the cluster. The agent first archives old data. It then saves the member ID
    /// and the member list, which both come from the controller. Finally, it sets the phase to
    /// `joining`.
    SaveNomination,
    /// If this host's URLs in the member list are outdated, ask another voter to correct them.
    UpdateUrlsViaPeers,
    /// Start etcd.
    SpawnEtcd(Mode),
    /// Store the cluster ID and member ID of this host's etcd, and set the phase to `member`. If
    /// this host creates the cluster, write the cluster's records first.
    SaveMemberIds {
        /// How etcd was started.
        mode: Mode,
        /// The member has a vote.
        votes: bool,
    },
    /// Ask the local etcd to correct this host's URLs in the member list.
    UpdateUrlsViaLocalEtcd,
    /// Archive etcd's data, but keep `identity.json` as it is. The string is the reason, which
    /// becomes part of the archive's name.
    ArchiveDataOnly(&'static str),
    /// Archive etcd's data, and delete the membership from `identity.json`. The string gives the
    /// reason and goes into the archive's name.
    ArchiveAndForgetMember(&'static str),
    /// Ask the controller to remove this host from etcd's member list. The request is written to
    /// the store, with retries until the write succeeds. The string is the reason for the removal.
    RequestRemoval(&'static str),
}

impl Command {
    /// Whether the command has a result, which arrives later as an event.
    pub fn has_outcome(self) -> bool {
        use Command::{KillEtcd, LogFailure, SetRole, UseLocalEtcd};
        !matches!(self, SetRole(..) | LogFailure(..) | KillEtcd | UseLocalEtcd)
    }
}

/// How often to probe this host's etcd. The interval depends on the state of etcd. When the state
/// changes, the next probe is sent at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeTiming {
    /// etcd is starting.
    Starting,
    /// The member is a learner, or knows no leader.
    Waiting,
    /// The member is a voter.
    Voting,
}
