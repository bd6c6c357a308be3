//! Predicts the next membership changes, based on the cluster's present state. Assumes that all
//! hosts obey the controller's decisions and that nothing fails.

use serde::{Deserialize, Serialize};

use super::decide::{Action, DecisionInput, Learner, RemovalReason, SpareHost, decide};
use super::explanation;
use crate::quorum::Votes;
use quorate_base::ident::counted;

/// The maximum number of steps in a plan. This is only a safeguard: real plans are shorter, and the
/// decisions never form a cycle.
const STEPS: usize = 64;

/// The predicted membership changes, with the number of voters before and after them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The steps in order, as human-readable text.
    pub steps: Vec<String>,
    /// The number of voters now.
    pub from: usize,
    /// The number of voters once all steps of the plan are done.
    pub to: usize,
    /// The failure tolerance before the plan starts: how many voters can fail without loss of the
    /// quorum.
    pub tolerance_from: usize,
    /// The failure tolerance once all steps of the plan are done.
    pub tolerance_to: usize,
}

/// Predicts the membership changes for a cluster in the state `seen`.
pub fn plan(seen: &DecisionInput) -> Plan {
    follow(seen).0
}

/// Returns a copy of `seen` in which this member has asked to leave.
pub fn leaving(seen: &DecisionInput, id: u64) -> DecisionInput {
    let mut seen = seen.clone();
    seen.voters.iter_mut().filter(|one| one.id == id).for_each(|one| one.leaving = true);
    let learners = seen.learners.iter_mut().filter(|one| one.id == id);
    learners.for_each(|one| one.lost = Some(RemovalReason::Leaving));
    seen
}

/// Whether this voter would eventually be removed if it asked to leave.
pub fn lets_go(seen: &DecisionInput, id: u64) -> bool {
    let (_, end) = follow(&leaving(seen, id));
    end.voters.iter().all(|one| one.id != id)
}

/// Simulates the controller's decisions on a copy of `seen`, until no membership change is left to
/// make. Returns the plan, and the state that the cluster would then have.
fn follow(seen: &DecisionInput) -> (Plan, DecisionInput) {
    let mut now = DecisionInput { ticket: None, ..seen.clone() };
    let before = now.votes();
    let mut plan =
        Plan { from: before.voters, tolerance_from: before.tolerance(), ..Plan::default() };
    let mut fresh = u64::MAX;
    while plan.steps.len() < STEPS {
        // Assume that joining learners become ready. If a join fails, the controller just tries
        // again with a spare. The cluster ends up with the same number of voters, whether the first
        // attempt or a retry succeeds. So the plan does not need to simulate failed joins.
        for learner in now.learners.iter_mut().filter(|one| one.lost.is_none()) {
            (learner.ready, learner.stable) = (true, true);
        }
        let Some(action) = decide(&now).action else { break };
        plan.steps.push(explanation::sentence(&now, &action));
        obey(&mut now, action, fresh);
        fresh -= 1;
    }
    plan.to = now.voters.len();
    plan.tolerance_to = now.votes().tolerance();
    (plan, now)
}

fn obey(now: &mut DecisionInput, action: Action, fresh: u64) {
    match action {
        Action::AddLearner { host } => {
            let spare = now.spares.iter().position(|spare| spare.host == host);
            let zone = spare.and_then(|at| now.spares.remove(at).zone);
            let learner = Learner { id: fresh, host, zone, ready: true, ..Learner::default() };
            now.learners.push(learner);
        }
        Action::Promote { id } => *now = now.after_promotion(id),
        Action::Remove { id, .. } => {
            let gone = now.voters.iter().find(|one| one.id == id);
            // A removed voter that is healthy becomes a spare again. It is the last in line to
            // become a voter.
            let spare = gone.filter(|one| one.up && !one.leaving);
            let spare = spare.map(|one| SpareHost {
                since: u64::MAX,
                host: one.host.clone(),
                zone: one.zone.clone(),
                ..SpareHost::default()
            });
            now.spares.extend(spare);
            now.voters.retain(|one| one.id != id);
            now.learners.retain(|one| one.id != id);
        }
        Action::MoveLeader { to } => now.leader = to,
    }
}

/// Parses the desired number of voters from the command line.
///
/// # Errors
/// The text is not a valid number of voters.
pub fn size(text: &str) -> Result<u16, String> {
    match text.parse::<u16>() {
        Ok(0) => {
            Err("a cluster needs at least 1 voter; to stop the cluster, stop each agent with \
                SIGTERM, which keeps the data"
                .to_owned())
        }
        Ok(n @ 1..=7) => Ok(n),
        Ok(n) => Err(format!(
            "{n} voters are slower than 7 and hardly safer, since each write waits for more than \
             half of them; choose at most 7 (further hosts can use the cluster without a vote)"
        )),
        Err(_) => Err("expected a number of voters from 1 to 7".to_owned()),
    }
}

/// Returns a note if the desired size `n` is even. An even size gains nothing: for example, four
/// voters tolerate one failure, and so do three. The parameter `to` is the number of voters that
/// the cluster will really have.
pub fn even(n: u16, to: usize) -> Option<String> {
    let odd = n.checked_sub(1).filter(|odd| n.is_multiple_of(2) && *odd > 0)?;
    let lose = Votes { voters: n.into(), up: n.into() }.tolerance();
    let instead = match to >= usize::from(n) {
        true => format!("a size of {odd} would be just as safe, and faster"),
        false => format!("the cluster will have only {}", counted(to, "voter")),
    };
    let failures = counted(lose, "failure");
    Some(format!(
        "{n} voters tolerate {failures}, the same as {}; {instead}",
        counted(odd.into(), "voter")
    ))
}

/// Returns a note if the cluster has too few hosts to reach its desired size. The function counts
/// the hosts that are voters or could become voters. Returns `None` if the desired size is even,
/// because [`even`] covers that case.
pub fn short(seen: &DecisionInput) -> Option<String> {
    let wanted = usize::from(seen.desired);
    let more = wanted.checked_sub(seen.candidates()).filter(|more| *more > 0 && wanted % 2 == 1)?;
    Some(match more {
        1 => "1 more host is needed; it becomes a voter after it joins".to_owned(),
        _ => format!("{more} more hosts are needed; they become voters after they join"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::decide::Voter;

    fn seen(voters: u64, spares: u64, desired: u16) -> DecisionInput {
        let voter = |id: u64| Voter { id, host: format!("h{id}"), up: true, ..Voter::default() };
        let spare = |n: u64| SpareHost { since: n, host: format!("h{n}"), ..SpareHost::default() };
        DecisionInput {
            desired,
            floor: 1,
            voters: (1..=voters).map(voter).collect(),
            spares: (voters + 1..=voters + spares).map(spare).collect(),
            leader: 1,
            ..DecisionInput::default()
        }
    }

    #[test]
    fn growing_takes_two_steps_for_each_host_and_ends_where_it_says() {
        let plan = plan(&seen(3, 2, 5));
        assert_eq!(
            plan.steps,
            ["adds h4 as a learner", "gives h4 a vote", "adds h5 as a learner", "gives h5 a vote",]
        );
        assert_eq!((plan.from, plan.to, plan.tolerance_from, plan.tolerance_to), (3, 5, 1, 2));
    }

    #[test]
    fn plan_for_fewer_voters_keeps_the_leader() {
        let plan = plan(&seen(5, 0, 3));
        assert_eq!((plan.to, plan.steps.len()), (3, 2), "{plan:?}");
        assert!(plan.steps.iter().all(|step| step.starts_with("removes h")), "{plan:?}");
        assert!(plan.steps.iter().all(|step| !step.starts_with("removes h1:")), "{plan:?}");
    }

    #[test]
    fn plan_ends_for_every_pair_of_sizes() {
        for voters in 1..=7 {
            for spares in 0..=6 {
                for desired in 1..=7 {
                    let plan = plan(&seen(voters, spares, desired));
                    assert!(plan.steps.len() < 20, "{voters} {spares} {desired}: {plan:?}");
                    assert!(plan.to <= usize::from(desired).max(1), "{desired}: {plan:?}");
                }
            }
        }
    }

    #[test]
    fn plan_uses_available_hosts_if_too_few_exist() {
        assert_eq!(plan(&seen(1, 2, 5)).to, 3);
        assert_eq!(plan(&seen(3, 0, 5)).to, 3);
    }

    #[test]
    fn none_and_more_than_seven_are_explained() {
        assert_eq!(size("7"), Ok(7));
        assert!(size("0").is_err_and(|why| why.contains("stop each agent")));
        assert!(size("9").is_err_and(|why| why.starts_with("9 voters are slower")));
        assert!(size("many").is_err_and(|why| why.contains("1 to 7")));
    }

    #[test]
    fn only_even_numbers_of_voters_are_explained() {
        assert_eq!(even(3, 3), None);
        let four = even(4, 3).unwrap();
        assert_eq!(
            four,
            "4 voters tolerate 1 failure, the same as 3 voters; the cluster will \
             have only 3 voters"
        );
        assert!(even(2, 1).unwrap().ends_with("will have only 1 voter"));
        // With five voters and a desired size of four, the cluster shrinks to four voters, not to
        // three.
        let stay = even(4, plan(&seen(5, 0, 4)).to).unwrap();
        assert!(stay.ends_with("a size of 3 would be just as safe, and faster"), "{stay}");
        assert_eq!(even(0, 0), None);
    }

    #[test]
    fn number_of_missing_hosts_matches_the_reasons() {
        assert_eq!(short(&seen(3, 2, 5)), None);
        assert_eq!(short(&seen(3, 0, 4)), None);
        assert!(short(&seen(3, 0, 5)).is_some_and(|note| note.starts_with("2 more hosts are")));
        let one = seen(3, 1, 5);
        assert!(short(&one).is_some_and(|note| note.starts_with("1 more host is needed")));
        let reason = "stays a spare: 4 voters would tolerate the same number of failures as the \
             current 3 voters. If you add another host, the cluster grows to 5 voters";
        assert_eq!(decide(&one).held, [("h4".to_owned(), reason.to_owned())]);
    }
}
