//! Decides the next change of membership. Changes happen one at a time, and each must leave a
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
    /// Its id.
    #[serde(with = "hex")]
    pub id: u64,
    /// Its host; empty when no record names it.
    pub host: String,
    /// The zone of its host, if it has one. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// It answers with the right ids, a leader and the current term.
    pub up: bool,
    /// It has been unreachable for longer than `dead-after`, and its agent has lost its name claim.
    /// A dead voter is never `up`.
    pub dead: bool,
    /// It has asked to leave.
    pub leaving: bool,
    /// A person added the voter: for a minute, it has had neither a nomination nor a name that an
    /// agent gave it.
    pub stranger: bool,
    /// Orders the voters by when they joined; 0 for the first one.
    pub joined: i64,
    /// Its last raft log index, used to choose the next leader.
    pub index: u64,
}

/// A learner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Learner {
    /// Its id.
    #[serde(with = "hex")]
    pub id: u64,
    /// Its host; empty when no record names it.
    pub host: String,
    /// The zone of its host, if it has one. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// It answers with the right ids, and its log is close to the leader's.
    pub ready: bool,
    /// It has been ready for long enough to get a vote: for 10 s, unless all voters are healthy or
    /// the controller has just started.
    pub stable: bool,
    /// Why it cannot become a voter, if it cannot.
    pub lost: Option<RemovalReason>,
}

/// Why a learner is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalReason {
    /// A person added it.
    Foreign,
    /// Its agent no longer runs.
    Gone,
    /// It has asked to leave.
    Leaving,
    /// It did not answer in time.
    Silent,
    /// It answers, but its log does not grow.
    Stuck,
}

impl RemovalReason {
    /// Describes the reason for people.
    pub fn why(self) -> &'static str {
        match self {
            RemovalReason::Foreign => "it was not added by quorate",
            RemovalReason::Gone => "the agent of the new member does not run",
            RemovalReason::Leaving => "requested",
            RemovalReason::Silent => "the new member did not become ready in time",
            RemovalReason::Stuck => "the new member does not catch up",
        }
    }

    /// After these failures, the host has to wait before its next attempt, since it would fail
    /// again.
    pub const FAILURES: [RemovalReason; 2] = [RemovalReason::Silent, RemovalReason::Stuck];
}

/// A host that could serve and is not a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpareHost {
    /// Its name.
    pub host: String,
    /// The zone of the host, if it has one. Hosts in one zone can fail together.
    pub zone: Option<String>,
    /// How many times in a row it failed to join.
    pub fails: u32,
    /// When it first offered to serve, in seconds since 1970. The oldest offer is accepted first.
    pub since: u64,
    /// Why it cannot become a member, if it cannot.
    pub barred: Option<UnusableReason>,
}

/// Why a spare cannot become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnusableReason {
    /// It failed to join, and has to wait before its next attempt.
    Quarantined {
        /// How many times it failed.
        fails: u32,
        /// The reason of the last failure.
        why: String,
    },
    /// It has asked to wait before it joins.
    Resting,
    /// It is leaving.
    Leaving,
    /// Its etcd cannot join the cluster.
    Version {
        /// The version of its etcd.
        has: Version,
        /// The oldest version among the members.
        oldest: Version,
    },
    /// An operator has excluded it.
    Excluded(Excluded),
    /// A member uses one of its peer URLs.
    Address {
        /// The member's host.
        host: String,
    },
}

/// All facts for a decision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionInput {
    /// The desired size.
    pub desired: u16,
    /// The minimum number of voters that must remain after a change; at least 1.
    pub floor: u16,
    /// An even number of voters is allowed as well.
    pub allow_even: bool,
    /// etcd itself checks changes too, and adds no member while a voter is down.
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
    /// The current change, and its host.
    pub ticket: Option<(ChangeKind, String)>,
}

/// One change of membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add a spare as a learner.
    AddLearner {
        /// Its host.
        host: String,
    },
    /// Make a learner a voter.
    Promote {
        /// Its id.
        id: u64,
    },
    /// Remove a member.
    Remove {
        /// Its id.
        id: u64,
        /// The reason, as text for people.
        why: &'static str,
    },
    /// Move the leadership to another voter.
    MoveLeader {
        /// Its id.
        to: u64,
    },
}

/// The next change, and the reasons why hosts wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The next change, if any.
    pub action: Option<Action>,
    /// Hosts that wait, with the reason.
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

    /// The number of voters to aim for: the largest odd number that exceeds neither the desired
    /// size nor the number of available hosts. Even numbers count only if they are allowed.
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

    /// Whether enough voters remain without this one, and those that answer have a quorum.
    pub fn can_remove(&self, voter: &Voter) -> bool {
        self.voters.len() > self.least() && self.votes().without(voter.up).has_quorum()
    }

    /// Whether the voters that answer still have a quorum after a ready learner becomes a voter.
    pub fn can_promote(&self) -> bool {
        self.votes().promoted().has_quorum()
    }

    /// Returns the cluster after this learner has become a voter, if nothing else changes.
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

    /// Whether a change is still safe in the present cluster. The decision may be old, and an
    /// earlier attempt may have succeeded.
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
                    // A voter stays if it answers again, or has withdrawn its request to leave.
                    let still = v.dead || v.leaving || v.stranger || self.too_many();
                    still && v.id != self.leader && self.can_remove(v)
                }),
            }
    }

    /// How many remaining members are in this zone. The result is 0 for a host without a zone.
    fn in_zone(&self, zone: Option<&String>) -> usize {
        let Some(zone) = zone else { return 0 };
        let voters = self.voters.iter().filter(|v| !v.dead && !v.leaving).map(|v| &v.zone);
        let members = voters.chain(self.learners.iter().map(|l| &l.zone));
        members.flatten().filter(|one| *one == zone).count()
    }
}
