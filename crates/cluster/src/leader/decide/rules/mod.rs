//! The rules that select the next membership change. [`super::decide`] calls [`next`] in each round
//! of the controller. The rules are tried in order, and the first match wins.
//!
//! A *spare* offers to run etcd, a *learner* copies the data, and a *voter* also counts towards the
//! quorum. A voter is *dead* once it has been down for too long. The *failure tolerance* is the
//! number of voters that can still fail before the cluster loses its quorum.

use std::cmp::Reverse;

use super::{Action, DecisionInput, Learner, RemovalReason, Voter};
use crate::quorum::Votes;

/// Tries the rules in order, and returns the first change that a rule selects.
pub(super) fn next(cluster: &DecisionInput) -> Option<Action> {
    let is_change_under_way = cluster.ticket.is_some();
    let has_leader = cluster.leader != 0;
    if is_change_under_way || !has_leader || !cluster.has_quorum() {
        return None;
    }

    let rules: [fn(&DecisionInput) -> Option<Action>; 7] = [
        remove_failed_learner,
        remove_manually_added_voter,
        remove_leaving_voter,
        replace_dead_voter,
        remove_surplus_voter,
        add_missing_voter,
        adjust_standby_learner,
    ];
    rules.iter().find_map(|rule| rule(cluster))
}

/// Rule 1: remove a learner that cannot become a voter. This is always safe, since it has no vote.
fn remove_failed_learner(cluster: &DecisionInput) -> Option<Action> {
    for learner in &cluster.learners {
        if let Some(reason) = learner.lost {
            return Some(Action::Remove { id: learner.id, why: reason.why() });
        }
    }
    None
}

/// Rule 1, second part: remove a voter that was added manually. Such a voter counts towards the
/// quorum, but no agent runs it.
fn remove_manually_added_voter(cluster: &DecisionInput) -> Option<Action> {
    let mut manually_added = cluster.voters.iter().filter(|voter| voter.stranger);
    let voter = manually_added.find(|voter| cluster.can_remove(voter))?;
    remove_or_move_leader(cluster, voter, "it was not added by quorate")
}

/// Rule 2: remove voters that have asked to leave. If fewer than [`DecisionInput::target`] voters
/// would remain, promote a ready learner before the removal.
fn remove_leaving_voter(cluster: &DecisionInput) -> Option<Action> {
    let mut leavers: Vec<&Voter> = cluster.voters.iter().filter(|voter| voter.leaving).collect();
    if leavers.is_empty() {
        return None;
    }

    // Voters that are down are removed first: they do not help the quorum, and may block other
    // removals. The leader is removed last. This way, the leadership moves only once, and never to
    // a host that is also leaving.
    leavers.sort_by_key(|voter| (voter.up, voter.id == cluster.leader, voter.id));
    if cluster.voters.len() <= cluster.target()
        && let Some(promote) = promote_if_possible(cluster)
    {
        return Some(promote);
    }

    if let Some(voter) = leavers.into_iter().find(|voter| cluster.can_remove(voter)) {
        let data_lost = "it has lost or discarded its etcd data";
        let why = if voter.data_lost { data_lost } else { RemovalReason::Leaving.why() };
        return remove_or_move_leader(cluster, voter, why);
    }

    // No leaving voter can be removed safely yet, so the cluster needs another voter first.
    if cluster.learners.is_empty() { add_best_spare(cluster) } else { promote_if_possible(cluster) }
}

/// Rule 3: replace a dead voter. The dead voter is normally removed before its replacement gets a
/// vote, so that the number of voters does not grow.
///
/// Sometimes no host can replace the dead voter. The rule then computes the failure tolerance that
/// the cluster would have if all dead voters were removed. The rule removes the voter only if that
/// tolerance is higher than the current one. For example, a cluster with three live voters and a
/// dead one has a quorum of three, and tolerates no failure. Without the dead voter, the quorum is
/// two, and one voter may fail.
fn replace_dead_voter(cluster: &DecisionInput) -> Option<Action> {
    let voter = cluster.voters.iter().filter(|voter| voter.dead).min_by_key(|voter| voter.id)?;
    let votes = cluster.votes();
    let tolerance = votes.tolerance();
    let can_remove = cluster.can_remove(voter);
    let remove = |why| Some(Action::Remove { id: voter.id, why });

    if ready_learner(cluster).is_some() {
        if can_remove {
            return remove("it is dead, and its replacement is ready");
        }

        // The dead voter cannot be removed yet. Promote the learner if the promotion raises the
        // failure tolerance. A cluster at its minimum size needs an extra voter before the dead
        // voter can be removed. In such a cluster, promote the learner even if the tolerance stays
        // the same.
        let new_tolerance = votes.promoted().tolerance();
        let is_at_minimum_size = votes.voters <= cluster.min_voters();
        let unblocks_removal = is_at_minimum_size && new_tolerance >= tolerance;
        let should_promote = new_tolerance > tolerance || unblocks_removal;
        return if should_promote { promote_if_possible(cluster) } else { None };
    }

    let has_spare = cluster.usable_spares().next().is_some();
    if cluster.learners.is_empty() && has_spare {
        // With `--etcd-strict`, etcd rejects new members while a voter is down. So remove the dead
        // voter first.
        if cluster.strict && can_remove {
            return remove("it is dead, and a spare can replace it");
        }
        return add_best_spare(cluster);
    }

    let dead_voters = cluster.voters.iter().filter(|voter| voter.dead).count();
    let votes_without_dead = Votes { voters: votes.voters - dead_voters, ..votes };
    let removal_raises_tolerance = votes_without_dead.tolerance() > tolerance;
    let has_no_replacement = cluster.learners.is_empty();
    if has_no_replacement && removal_raises_tolerance && can_remove {
        return remove("it is dead, and dead voters make a quorum harder to reach");
    }
    None
}

/// Rule 4: remove surplus voters. The leader is the last choice for removal.
fn remove_surplus_voter(cluster: &DecisionInput) -> Option<Action> {
    if !cluster.has_surplus_voters() {
        return None;
    }
    let voter =
        voters_in_removal_order(cluster).into_iter().find(|voter| cluster.can_remove(voter))?;
    remove_or_move_leader(cluster, voter, "the cluster has too many voters")
}

/// Returns all voters in the order in which they should be removed. Voters that are down come
/// first, and the leader comes last. Among the rest, a voter comes earlier if it shares its zone
/// with another member. In a tie, the newest voter comes first.
pub(super) fn voters_in_removal_order(cluster: &DecisionInput) -> Vec<&Voter> {
    let mut order: Vec<&Voter> = cluster.voters.iter().collect();
    order.sort_by_key(|voter| {
        let is_leader = voter.id == cluster.leader;
        let is_alone_in_zone = cluster.members_in_zone(voter.zone.as_ref()) < 2;
        let newest_first = Reverse((voter.joined, voter.id));
        // `false` sorts before `true`.
        (voter.up, !voter.dead, is_leader, is_alone_in_zone, newest_first)
    });
    order
}

/// Rule 5: add voters if more are desired and there are hosts for them. A host first becomes a
/// learner, then a voter. Unless even sizes are allowed, the cluster aims for an odd number of
/// voters. So it adds a fourth voter, for example, only if a fifth host is available too.
fn add_missing_voter(cluster: &DecisionInput) -> Option<Action> {
    if cluster.voters.len() >= cluster.target() {
        return None;
    }
    let Some(learner) = cluster.learners.first() else { return add_best_spare(cluster) };

    // A learner is stable once it has been ready for long enough.
    if learner.stable { promote_if_possible(cluster) } else { None }
}

/// Rule 6: add or remove a standby learner, which copies the data but is not about to become a
/// voter.
///
/// - Add a learner if the cluster has a single voter, no learner, and a desired size above one. For
///   example, the second host of a two-host cluster normally becomes such a learner. It then has a
///   copy of the data, but no vote.
/// - Remove the learner once the cluster has reached its desired size. The learner's host becomes a
///   spare again. But keep the learner if it is needed to replace a dead or leaving voter.
fn adjust_standby_learner(cluster: &DecisionInput) -> Option<Action> {
    let voter_count = cluster.voters.len();
    if voter_count >= usize::from(cluster.desired) {
        let needs_replacement = cluster.voters.iter().any(|voter| voter.dead || voter.leaving);
        if needs_replacement {
            return None;
        }
        let learner = cluster.learners.first()?;
        return Some(Action::Remove {
            id: learner.id,
            why: "it is a learner, and the cluster already has enough voters",
        });
    }
    if voter_count == 1 && cluster.learners.is_empty() { add_best_spare(cluster) } else { None }
}

/// Removes a voter. If the voter is the leader, the leadership is moved first.
fn remove_or_move_leader(
    cluster: &DecisionInput,
    voter: &Voter,
    why: &'static str,
) -> Option<Action> {
    if voter.id != cluster.leader {
        return Some(Action::Remove { id: voter.id, why });
    }

    // Prefer a successor that will stay in the cluster, and then the one with the longest raft log.
    let candidates = cluster.voters.iter().filter(|other| other.up && other.id != voter.id);
    let successor = candidates.max_by_key(|candidate| {
        let will_stay = !candidate.leaving && !candidate.stranger;
        (will_stay, candidate.index, candidate.id)
    })?;
    Some(Action::MoveLeader { to: successor.id })
}

/// Returns a ready learner. [`remove_failed_learner`] runs first, and has already removed all
/// learners that cannot become voters.
fn ready_learner(cluster: &DecisionInput) -> Option<&Learner> {
    cluster.learners.iter().find(|learner| learner.ready)
}

/// Promotes a ready learner, provided that the cluster would keep its quorum.
fn promote_if_possible(cluster: &DecisionInput) -> Option<Action> {
    let learner = ready_learner(cluster)?;
    cluster.can_promote().then_some(Action::Promote { id: learner.id })
}

/// Adds a spare host as a learner. Picks a spare from the zone with the fewest members. In a tie,
/// picks the spare with the fewest failed joins, and then the one that has waited longest.
fn add_best_spare(cluster: &DecisionInput) -> Option<Action> {
    if cluster.strict && cluster.voters_up() < cluster.voters.len() {
        // With `--etcd-strict`, etcd would reject the new member.
        return None;
    }
    cluster
        .usable_spares()
        .min_by_key(|spare| {
            (cluster.members_in_zone(spare.zone.as_ref()), spare.fails, spare.since, &spare.host)
        })
        .map(|spare| Action::AddLearner { host: spare.host.clone() })
}

#[cfg(test)]
mod goldens;
#[cfg(test)]
mod model;
#[cfg(test)]
mod schedules;
