//! Explains why hosts keep their present roles, in one sentence per host.

use std::collections::HashMap;

use super::rules::voters_in_removal_order;
use super::{Action, DecisionInput, Learner, SpareHost, UnusableReason, Voter};
use quorate_base::ident::{counted, listed};

/// Returns the hosts that keep their present roles for now, with a reason for each host.
pub(super) fn held(seen: &DecisionInput, action: Option<&Action>) -> Vec<(String, String)> {
    let mut held = Vec::new();
    for spare in &seen.spares {
        let added = matches!(action, Some(Action::AddLearner { host }) if *host == spare.host);
        if !added {
            held.push((spare.host.clone(), of_spare(seen, spare)));
        }
    }
    let acts_on = |member: u64| match action {
        Some(Action::Promote { id } | Action::Remove { id, .. }) => *id == member,
        // The controller moves the leadership so that it can remove the current leader. So
        // `MoveLeader` counts as an action on the current leader, not on the next leader.
        Some(Action::MoveLeader { .. }) => member == seen.leader,
        _ => false,
    };
    for learner in seen.learners.iter().filter(|l| !acts_on(l.id)) {
        held.push((learner.host.clone(), of_learner(seen, learner)));
    }
    for voter in seen.voters.iter().filter(|v| !acts_on(v.id)) {
        let reason = of_voter(seen, voter).or_else(|| too_many(seen, voter, action));
        held.extend(reason.map(|reason| (voter.host.clone(), reason)));
    }
    held
}

/// The maximum number of host names in one line. Further hosts appear only as a count.
const NAMED: usize = 3;

/// Summarises why hosts keep their present roles, with one line for each reason. This keeps the
/// output short in a large cluster, where most hosts share one reason. The lines are in the order
/// in which the reasons first occur.
pub fn summarize_reasons(held: &[(String, String)]) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    let mut places: HashMap<&str, usize> = HashMap::new();
    for (host, reason) in held {
        let place = *places.entry(reason).or_insert_with(|| {
            groups.push((reason, Vec::new()));
            groups.len() - 1
        });
        if let Some((_, hosts)) = groups.get_mut(place) {
            hosts.push(host);
        }
    }
    let line = |(reason, hosts): (&str, Vec<&str>)| {
        let first = hosts.first().copied().unwrap_or_default();
        let named = hosts.iter().take(NAMED).skip(1).map(|host| (*host).to_owned());
        let more = (hosts.len() > NAMED).then(|| format!("{} more", hosts.len() - NAMED));
        let others = listed(named.chain(more));
        match others.is_empty() {
            true => format!("{first} {reason}"),
            false => format!("{first} {reason}; the same applies to {others}"),
        }
    };
    groups.into_iter().map(line).collect()
}

/// Returns why all membership changes are blocked, or `None` if changes are possible.
fn nothing_goes(seen: &DecisionInput) -> Option<String> {
    if !seen.has_quorum() {
        let voters = counted(seen.voters.len(), "voter");
        let up = seen.voters_up();
        return Some(format!("waiting for the cluster to have a quorum ({up} of {voters} answer)"));
    }
    if seen.leader == 0 {
        return Some("waiting for the cluster to elect a leader".into());
    }
    let (kind, host) = seen.ticket.as_ref()?;
    Some(format!(
        "waiting for another membership change to finish ({} {host})",
        kind.describe_action()
    ))
}

fn of_spare(seen: &DecisionInput, spare: &SpareHost) -> String {
    let n = seen.voters.len();
    if let Some(barred) = &spare.barred {
        return of_barred(barred);
    }
    if let Some(reason) = nothing_goes(seen) {
        return format!("is {reason}");
    }
    let replaces = seen.voters.iter().any(|v| v.dead || v.leaving);
    match seen.learners.first() {
        _ if n >= usize::from(seen.desired) && !replaces => {
            format!("stays a spare, because the cluster already has {}", counted(n, "voter"))
        }
        Some(learner) if n < seen.target() || replaces => {
            format!("can join only after {} has joined", learner.host)
        }
        _ if seen.strict && seen.voters_up() < n => {
            "cannot join until all voters answer (--etcd-strict)".into()
        }
        _ if n >= seen.target() && !replaces && seen.voters.iter().any(|v| v.stranger) => {
            "stays a spare, because the cluster must remove a voter that quorate did not add".into()
        }
        _ if n >= seen.target() && !replaces => odd_one(n, seen.desired.into()),
        _ => "waits for its turn: members are added one at a time".into(),
    }
}

/// Returns a message that explains why a host stays a spare: adding the host would make the number
/// of voters even.
fn odd_one(n: usize, desired: usize) -> String {
    let gain = match desired > n + 1 {
        true => format!(". If you add another host, the cluster grows to {} voters", n + 2),
        false => String::new(),
    };
    let (even, odd) = (n + 1, counted(n, "voter"));
    format!(
        "stays a spare: {even} voters would tolerate the same number of failures as the current \
         {odd}{gain}"
    )
}

fn of_barred(barred: &UnusableReason) -> String {
    match barred {
        UnusableReason::Quarantined { fails, why } => {
            let times = if *fails == 1 { "once".into() } else { format!("{fails} times") };
            format!("failed to join {times} ({why}); will retry after a delay")
        }
        UnusableReason::Excluded(excluded) => excluded.why().into(),
        UnusableReason::Resting => "is pausing before its next attempt to join".into(),
        UnusableReason::Leaving => "is leaving the cluster".into(),
        UnusableReason::Version { has, oldest } => {
            format!("has etcd {has}, which cannot join a cluster that runs etcd {oldest}")
        }
        UnusableReason::Address { host } => {
            format!("cannot join: {host} already uses the same peer URL")
        }
    }
}

fn of_learner(seen: &DecisionInput, learner: &Learner) -> String {
    if let Some(lost) = learner.lost {
        return format!("will be removed: {}", lost.why());
    }
    if !learner.ready {
        return "is waiting for its etcd to become ready".into();
    }
    if let Some(reason) = nothing_goes(seen) {
        return format!("is {reason}");
    }
    if seen.voters.len() >= seen.target() {
        return "stays a learner, because the cluster avoids an even number of voters".into();
    }
    if !seen.can_promote() {
        return "cannot become a voter yet: too few voters are reachable".into();
    }
    if learner.stable {
        "waits for its turn to become a voter".into()
    } else {
        "must run stably for 10 s before it becomes a voter, because another voter is unhealthy"
            .into()
    }
}

fn of_voter(seen: &DecisionInput, voter: &Voter) -> Option<String> {
    let n = seen.voters.len();
    let wish = match voter {
        Voter { leaving: true, .. } => "cannot leave",
        Voter { stranger: true, .. } => "is a voter that quorate did not add. It cannot be removed",
        Voter { dead: true, .. } => return Some(of_dead(seen, voter)),
        Voter { up: false, .. } => return Some("does not answer".into()),
        _ => return None,
    };
    if n == 1 {
        return Some("cannot be removed: it is the only voter and holds the data".into());
    }
    if let Some(reason) = nothing_goes(seen) {
        return Some(format!("{wish} yet: {reason}"));
    }
    let reason = match cannot_go(seen, voter) {
        Some(reason) => reason,
        None => "members are removed one at a time".into(),
    };
    Some(format!("{wish} yet: {reason}"))
}

fn of_dead(seen: &DecisionInput, voter: &Voter) -> String {
    if let Some(reason) = nothing_goes(seen) {
        return format!("is dead, and cannot be replaced yet: {reason}");
    }
    if let Some(learner) = seen.learners.iter().find(|l| l.lost.is_none()) {
        return format!("is dead; {} is joining to replace it", learner.host);
    }
    match (seen.usable_spares().next(), cannot_go(seen, voter)) {
        (Some(_), _) => "is dead, and will be replaced".into(),
        (None, Some(reason)) => {
            format!("is dead, and no host can replace it. It cannot be removed yet: {reason}")
        }
        (None, None) => "is dead, and no other host can replace it".into(),
    }
}

fn too_many(seen: &DecisionInput, voter: &Voter, action: Option<&Action>) -> Option<String> {
    let wanted = seen.desired.max(1);
    let first = voters_in_removal_order(seen).first().is_some_and(|victim| victim.id == voter.id);
    if !seen.has_surplus_voters() || action.is_some() || !first {
        return None;
    }
    let reason = nothing_goes(seen).or_else(|| cannot_go(seen, voter))?;
    Some(format!("stays a voter, although the desired cluster size is {wanted}: {reason}"))
}

/// Returns why a voter cannot be removed, or `None` if it can.
fn cannot_go(seen: &DecisionInput, voter: &Voter) -> Option<String> {
    let n = seen.voters.len();
    if seen.can_remove(voter) {
        return None;
    }
    let least = seen.min_voters();
    Some(match n <= least {
        true if least > 1 => {
            format!("the cluster was created with a --min-cluster-size of {least}")
        }
        true => "the cluster must keep at least 1 voter".into(),
        false => "too few other voters answer".into(),
    })
}
