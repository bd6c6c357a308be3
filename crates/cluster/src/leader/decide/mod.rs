//! Decides the next change of membership.
//!
//! In each round, the controller builds a [`DecisionInput`] with [`super::clocks`], calls
//! [`decide`], and carries out the resulting [`Action`]. `rules` selects that action, and `reasons`
//! explains why other hosts have to wait. Both rely on the quorum arithmetic in this file.
//!
//! A host joins in stages. A *spare* offers to run etcd, a *learner* copies the data, and a *voter*
//! also counts towards the quorum. Changes happen one at a time, and each must preserve the quorum.

mod hosts;
mod reasons;
mod rules;

use serde::{Deserialize, Serialize};

use crate::member_id::hex;
use crate::quorum::Votes;
use crate::records::keys::ChangeKind;

pub use hosts::{Learner, RemovalReason, SpareHost, UnusableReason, Voter};
pub use reasons::summarize_reasons;

/// Selects the next membership change.
pub fn decide(input: &DecisionInput) -> Decision {
    let action = rules::next(input);
    let held = reasons::held(input, action.as_ref());
    Decision { action, held }
}

/// The controller's decision: the next membership change, and the reasons why other changes are not
/// made now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The next change, if any.
    pub action: Option<Action>,
    /// Why hosts are not added, promoted or removed now. Each entry is `(host, reason)`.
    pub held: Vec<(String, String)>,
}

/// One step that the controller can take to change etcd's members or leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Add a spare as a learner.
    AddLearner {
        /// The host name of the spare to add.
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
        /// Why the member is removed, as human-readable text.
        why: &'static str,
    },
    /// Move the leadership to another voter.
    MoveLeader {
        /// The member ID of the voter that should become the leader.
        to: u64,
    },
}

/// The cluster state on which a membership decision is based.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DecisionInput {
    /// How many voters the cluster should have.
    pub desired: u16,
    /// The minimum number of voters that must remain after a change; at least 1.
    pub floor: u16,
    /// Whether the cluster may have an even number of voters.
    pub allow_even: bool,
    /// Whether etcd runs with `--strict-reconfig-check`. If so, etcd rejects new members while a
    /// voter is down.
    pub strict: bool,
    /// The members that count towards the quorum.
    pub voters: Vec<Voter>,
    /// The members that have no vote yet.
    pub learners: Vec<Learner>,
    /// The hosts that offer to become members, including those that are barred.
    pub spares: Vec<SpareHost>,
    /// The ID of the leader; 0 when there is none.
    #[serde(with = "hex")]
    pub leader: u64,
    /// The membership change that is under way, and the host that it affects.
    pub ticket: Option<(ChangeKind, String)>,
}

impl DecisionInput {
    /// How many voters are healthy.
    pub fn voters_up(&self) -> usize {
        self.voters.iter().filter(|voter| voter.up).count()
    }

    /// The number of voters, and how many of them are healthy.
    pub fn votes(&self) -> Votes {
        Votes { voters: self.voters.len(), up: self.voters_up() }
    }

    /// Whether more than half of the voters are healthy.
    pub fn has_quorum(&self) -> bool {
        self.votes().has_quorum()
    }

    /// The spares that can become members.
    pub fn usable_spares(&self) -> impl Iterator<Item = &SpareHost> {
        self.spares.iter().filter(|spare| spare.barred.is_none())
    }

    /// How many hosts will stay voters or could become one.
    pub fn candidates(&self) -> usize {
        let voters = self.voters.iter().filter(|voter| !voter.must_be_removed()).count();
        let learners = self.learners.iter().filter(|learner| learner.lost.is_none()).count();
        voters + learners + self.usable_spares().count()
    }

    /// The number of voters that this cluster aims for; see [`target`].
    pub fn target(&self) -> usize {
        target(self.candidates(), self.desired, self.allow_even)
    }

    /// Whether there are more voters than desired.
    pub fn has_surplus_voters(&self) -> bool {
        self.voters.len() > usize::from(self.desired.max(1))
    }

    /// The minimum number of voters that must remain after a change.
    pub fn min_voters(&self) -> usize {
        usize::from(self.floor.max(1))
    }

    /// Whether the cluster would keep its minimum size and its quorum without `voter`.
    pub fn can_remove(&self, voter: &Voter) -> bool {
        self.voters.len() > self.min_voters() && self.votes().without(voter.up).has_quorum()
    }

    /// Whether the cluster would still have a quorum after promoting a ready learner.
    pub fn can_promote(&self) -> bool {
        self.votes().promoted().has_quorum()
    }

    /// Predicts the state of the cluster after this learner has become a voter. Assumes that
    /// nothing else changes.
    pub fn after_promotion(&self, id: u64) -> DecisionInput {
        let mut after = self.clone();
        for learner in after.learners.extract_if(.., |learner| learner.id == id) {
            after.voters.push(Voter {
                id,
                host: learner.host,
                zone: learner.zone,
                up: true,
                // The promoted learner is the newest voter.
                joined: i64::MAX,
                ..Voter::default()
            });
        }
        after
    }

    /// Whether a change that was decided earlier is still safe. The cluster may have changed since
    /// the decision, and an earlier attempt at this change may already have succeeded.
    pub fn is_still_safe(&self, kind: ChangeKind, member: u64) -> bool {
        if !self.has_quorum() {
            return false;
        }

        match kind {
            // Only one host joins at a time.
            ChangeKind::Add => self.learners.is_empty(),
            ChangeKind::Promote => {
                let learner = self.learners.iter().find(|learner| learner.id == member);
                let is_ready =
                    learner.is_some_and(|learner| learner.ready && learner.lost.is_none());
                is_ready && self.can_promote()
            }
            ChangeKind::Remove => {
                let Some(voter) = self.voters.iter().find(|voter| voter.id == member) else {
                    // Removing a member without a vote cannot cost the quorum.
                    return true;
                };
                // The voter may have come back, or withdrawn its request to leave.
                let is_still_unwanted = voter.must_be_removed() || self.has_surplus_voters();
                let is_leader = voter.id == self.leader;
                is_still_unwanted && !is_leader && self.can_remove(voter)
            }
        }
    }

    /// Counts the learners and voters in `zone`, except for voters that are dead or leaving.
    /// Returns 0 if `zone` is `None`.
    fn members_in_zone(&self, zone: Option<&String>) -> usize {
        if zone.is_none() {
            return 0;
        }

        let staying_voters = self.voters.iter().filter(|voter| !voter.dead && !voter.leaving);
        let voters = staying_voters.filter(|voter| voter.zone.as_ref() == zone).count();
        let learners = self.learners.iter().filter(|learner| learner.zone.as_ref() == zone).count();
        voters + learners
    }
}

/// The number of voters to aim for: the desired size, or the number of candidates if that is
/// smaller. Unless `allow_even` is set, an even number is rounded down, because its last voter
/// would not raise the failure tolerance.
pub fn target(candidates: usize, desired: u16, allow_even: bool) -> usize {
    let size = candidates.min(usize::from(desired));
    if size.is_multiple_of(2) && !allow_even { size.saturating_sub(1) } else { size }
}
