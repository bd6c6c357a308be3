//! Decides the next change of membership. Changes happen one at a time, and each must preserve the
//! quorum. A host becomes a learner before it becomes a voter. [`super::clocks`] provides the
//! input.

use serde::{Deserialize, Serialize};

use super::eligible::Excluded;
use crate::cluster::etcd::flags::Version;
use crate::cluster::member_id::hex;
use crate::cluster::quorum::Votes;
use crate::cluster::records::keys::ChangeKind;

mod reasons;
mod rules;

pub use reasons::summed_up;

/// A voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Voter {
    /// The voter's ID.
    #[serde(with = "hex")]
    pub id: u64,
    /// The member's host name; empty if unknown.
    pub host: String,
    /// The zone of the member's host, if any. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// The voter answers with the expected cluster ID and member ID. It also agrees with this host
    /// on the leader and the term, and does not lag far behind.
    pub up: bool,
    /// The voter has been unreachable for longer than `--dead-after`. If only its etcd is down and
    /// its agent still runs, ten times `--dead-after` must pass. A dead voter is never `up`.
    pub dead: bool,
    /// The voter has asked to leave, or has to leave because of a label or lost data.
    pub leaving: bool,
    /// The voter leaves because its host no longer has usable etcd data.
    pub data_lost: bool,
    /// The voter was added manually, for example with `etcdctl`. A member that joins through an
    /// agent has a generated name, and a record in the store that asked its host to start etcd.
    /// This field becomes true once both have been missing for a minute.
    pub stranger: bool,
    /// A sort key that is higher for voters that joined later; 0 for the first voter.
    pub joined: i64,
    /// The voter's last raft log index, used to choose the next leader.
    pub index: u64,
}

/// A learner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Learner {
    /// The learner's ID.
    #[serde(with = "hex")]
    pub id: u64,
    /// The member's host name; empty if unknown.
    pub host: String,
    /// The zone of the member's host, if any. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// The learner reports the expected cluster ID and member ID, and its log is close to the
    /// leader's.
    pub ready: bool,
    /// The learner has been ready for long enough to become a voter. Normally that takes 10 s. If
    /// all voters are healthy, or if the controller has just started, a ready learner counts as
    /// stable at once.
    pub stable: bool,
    /// Why the learner cannot become a voter; `None` if it can.
    pub lost: Option<RemovalReason>,
}

/// Why a learner is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalReason {
    /// The learner was added manually.
    Foreign,
    /// The learner's agent no longer runs.
    Gone,
    /// The learner has asked to leave.
    Leaving,
    /// The learner did not answer in time.
    Silent,
    /// The learner answers, but its log does not grow.
    Stuck,
}

impl RemovalReason {
    /// Returns the reason as human-readable text.
    ///
    /// Do not reword the texts of [`Self::FAILURES`]. The text is stored in the record of a
    /// membership change. A controller recognises a failed join by comparing the stored text with
    /// its own, and that controller may run another version of quorate.
    pub fn why(self) -> &'static str {
        match self {
            RemovalReason::Foreign => "it was not added by quorate",
            RemovalReason::Gone => "the agent of the new member is not running",
            RemovalReason::Leaving => "requested",
            RemovalReason::Silent => "the new member did not become ready in time",
            RemovalReason::Stuck => "the new member does not catch up",
        }
    }

    /// The removal reasons that count as a failed join. After such a removal, the host must wait
    /// before it joins again, since an immediate retry would probably fail too.
    pub const FAILURES: [RemovalReason; 2] = [RemovalReason::Silent, RemovalReason::Stuck];
}

/// A host that can run etcd but is not a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpareHost {
    /// The host's name.
    pub host: String,
    /// The zone of the host, if it has one. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// How many times in a row the host failed to join.
    pub fails: u32,
    /// When the host first offered to run etcd, in seconds since 1970. The oldest offer is accepted
    /// first.
    pub since: u64,
    /// Why the host cannot become a member; `None` if it can.
    pub barred: Option<UnusableReason>,
}

/// Why a spare cannot become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnusableReason {
    /// The spare failed to join, and has to wait before its next attempt.
    Quarantined {
        /// How many times the spare failed.
        fails: u32,
        /// The reason of the last failure.
        why: String,
    },
    /// The spare's agent has requested a delay before the spare is added.
    Resting,
    /// The spare is leaving.
    Leaving,
    /// The spare's etcd cannot join the cluster.
    Version {
        /// The version of the spare's etcd.
        has: Version,
        /// The oldest version among the members.
        oldest: Version,
    },
    /// An operator has excluded the spare.
    Excluded(Excluded),
    /// A member already uses one of the spare's peer URLs.
    Address {
        /// The host of this member.
        host: String,
    },
}

/// The cluster state on which a membership decision is based.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionInput {
    /// The desired size.
    pub desired: u16,
    /// The minimum number of voters that must remain after a change; at least 1.
    pub floor: u16,
    /// Whether the cluster may have an even number of voters.
    pub allow_even: bool,
    /// Whether etcd runs with `--strict-reconfig-check`. If so, etcd rejects new members while a
    /// voter is down.
    pub strict: bool,
    /// All voters.
    pub voters: Vec<Voter>,
    /// All learners.
    pub learners: Vec<Learner>,
    /// All spares.
    pub spares: Vec<SpareHost>,
    /// The id of the leader; 0 when there is none.
    #[serde(with = "hex")]
    pub leader: u64,
    /// The membership change that is under way, and the host that it affects.
    pub ticket: Option<(ChangeKind, String)>,
}

/// One change of membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add a spare as a learner.
    AddLearner {
        /// The host of this member.
        host: String,
    },
    /// Make a learner a voter.
    Promote {
        /// The member's ID.
        id: u64,
    },
    /// Remove a member.
    Remove {
        /// The member's ID.
        id: u64,
        /// The reason, as text for people.
        why: &'static str,
    },
    /// Move the leadership to another voter.
    MoveLeader {
        /// The member's ID.
        to: u64,
    },
}

/// The next change, and the reasons why hosts wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The next change, if any.
    pub action: Option<Action>,
    /// The hosts that are not added, promoted or removed for now, each with the reason.
    pub held: Vec<(String, String)>,
}

/// Selects the next membership change.
pub fn decide(seen: &DecisionInput) -> Decision {
    let action = rules::next(seen);
    let held = reasons::held(seen, action.as_ref());
    Decision { action, held }
}

impl DecisionInput {
    /// How many voters answer.
    pub fn up(&self) -> usize {
        self.voters.iter().filter(|v| v.up).count()
    }

    /// The number of voters, and how many of them answer.
    pub fn votes(&self) -> Votes {
        Votes { voters: self.voters.len(), up: self.up() }
    }

    /// More than half of the voters answer.
    pub fn has_quorum(&self) -> bool {
        self.votes().has_quorum()
    }

    /// The spares that can become members.
    pub fn usable(&self) -> impl Iterator<Item = &SpareHost> {
        self.spares.iter().filter(|s| s.barred.is_none())
    }

    /// How many hosts are voters or could become one.
    pub fn candidates(&self) -> usize {
        let stays = |v: &&Voter| !v.dead && !v.leaving && !v.stranger;
        let staying = self.voters.iter().filter(stays).count();
        let learners = self.learners.iter().filter(|l| l.lost.is_none()).count();
        staying + learners + self.usable().count()
    }

    /// The number of voters to aim for. This is the desired size, or the number of available hosts
    /// if that is smaller. An even number is rounded down to an odd one, unless `allow_even` is
    /// set.
    pub fn target(&self) -> usize {
        let most = self.candidates().min(usize::from(self.desired));
        let odd = most % 2 == 1 || most == 0 || self.allow_even;
        if odd { most } else { most - 1 }
    }

    /// Whether there are more voters than desired.
    pub fn too_many(&self) -> bool {
        self.voters.len() > usize::from(self.desired.max(1))
    }

    /// The minimum number of voters that must remain after a change.
    pub fn least(&self) -> usize {
        usize::from(self.floor.max(1))
    }

    /// Whether `voter` can be removed. The cluster must keep its minimum number of voters, and the
    /// remaining voters that answer must form a quorum.
    pub fn can_remove(&self, voter: &Voter) -> bool {
        self.voters.len() > self.least() && self.votes().without(voter.up).has_quorum()
    }

    /// Whether the cluster would still have a quorum after promoting a ready learner.
    pub fn can_promote(&self) -> bool {
        self.votes().promoted().has_quorum()
    }

    /// Predicts the state of the cluster after this learner has become a voter. Assumes that
    /// nothing else changes.
    pub fn promoted(&self, id: u64) -> DecisionInput {
        let mut after = self.clone();
        let (given, rest) = after.learners.into_iter().partition(|learner| learner.id == id);
        after.learners = rest;
        after.voters.extend(Vec::into_iter(given).map(|Learner { id, host, zone, .. }| Voter {
            id,
            host,
            zone,
            up: true,
            joined: i64::MAX,
            ..Voter::default()
        }));
        after
    }

    /// Whether a change that was decided earlier is still safe. The cluster may have changed since
    /// the decision, and an earlier attempt at this change may already have succeeded.
    pub fn still_safe(&self, kind: ChangeKind, member: u64) -> bool {
        let learner = self.learners.iter().find(|l| l.id == member);
        let voter = self.voters.iter().find(|v| v.id == member);
        self.has_quorum()
            && match kind {
                ChangeKind::Add => self.learners.is_empty(),
                ChangeKind::Promote => {
                    learner.is_some_and(|l| l.ready && l.lost.is_none()) && self.can_promote()
                }
                ChangeKind::Remove => voter.is_none_or(|v| {
                    // Cancel the removal if the voter answers again, or has withdrawn its request
                    // to leave.
                    let still = v.dead || v.leaving || v.stranger || self.too_many();
                    still && v.id != self.leader && self.can_remove(v)
                }),
            }
    }

    /// Counts the learners and voters in `zone`, except for voters that are dead or leaving.
    /// Returns 0 if `zone` is `None`.
    fn in_zone(&self, zone: Option<&String>) -> usize {
        let Some(zone) = zone else { return 0 };
        let voters = self.voters.iter().filter(|v| !v.dead && !v.leaving).map(|v| &v.zone);
        let members = voters.chain(self.learners.iter().map(|l| &l.zone));
        members.flatten().filter(|one| *one == zone).count()
    }
}
