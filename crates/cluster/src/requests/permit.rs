//! Checks whether an operator's request about a host is allowed. For an allowed request, the check
//! returns the membership changes that will follow. For a rejected request, the error message
//! suggests an alternative. A request that would break the quorum is rejected, even with `--force`.

use std::collections::BTreeSet;

use crate::leader::decide::{DecisionInput, Voter};
use crate::leader::plan::{self, Plan};
use crate::leader::writes::NameClaim;
use crate::quorum::quorum;
use crate::topology::records::Records;
use quorate_base::ident::counted;

/// The cluster state against which requests are checked.
pub struct RequestContext {
    /// The cluster state on which the controller based its last decision.
    pub seen: DecisionInput,
    /// The cluster's records, as read from the store for this request.
    pub records: Records,
}

/// An approved request from an operator. Says which member is affected and what will change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permitted {
    /// The host's member ID, if the host is a member.
    pub member: Option<u64>,
    /// The membership changes that the request will cause.
    pub plan: Plan,
    /// Remarks for the operator to read before the change.
    pub notes: Vec<String>,
}

/// The role of a host.
enum HostPosition<'a> {
    Voter(&'a Voter),
    Learner(u64),
    Outside,
}

impl RequestContext {
    /// Looks up the [`NameClaim`] of the agent on `host`. Returns `None` if no running agent holds
    /// one.
    pub fn claim(&self, host: &str) -> Option<NameClaim> {
        let found = self.records.hosts.get(host)?;
        Some(NameClaim { lease: found.lease?, revision: found.revision })
    }

    fn place(&self, host: &str) -> Result<HostPosition<'_>, String> {
        if let Some(voter) = self.seen.voters.iter().find(|one| one.host == host) {
            return Ok(HostPosition::Voter(voter));
        }
        if let Some(learner) = self.seen.learners.iter().find(|one| one.host == host) {
            return Ok(HostPosition::Learner(learner.id));
        }
        if self.claim(host).is_some() {
            return Ok(HostPosition::Outside);
        }
        let members = self.seen.voters.iter().map(|one| one.host.clone());
        let learners = self.seen.learners.iter().map(|one| one.host.clone());
        let present = self.records.hosts.keys().filter(|host| self.claim(host).is_some());
        let all: BTreeSet<String> = members.chain(learners).chain(present.cloned()).collect();
        let all: Vec<String> = all.into_iter().collect();
        Err(format!("no host is named {host}; known hosts: {}", all.join(", ")))
    }

    /// Returns the membership changes that the controller would plan if member `id` asked to leave.
    fn without(&self, id: u64) -> Plan {
        plan::plan(&plan::leaving(&self.seen, id))
    }

    fn quorum(&self) -> Result<(), String> {
        if self.seen.has_quorum() {
            return Ok(());
        }
        let (up, voters) = (self.seen.voters_up(), counted(self.seen.voters.len(), "voter"));
        Err(format!(
            "no quorum: {up} of {voters} answer, so members cannot be changed; see `quorate \
             cluster status`"
        ))
    }

    /// Checks that this voter can be removed, now or after another host has replaced it.
    fn can_go(&self, voter: &Voter) -> Result<(), String> {
        if plan::lets_go(&self.seen, voter.id) {
            return Ok(());
        }
        let n = self.seen.voters.len();
        if n == 1 {
            return Err(format!(
                "{} is the only voter, so removing it would lose the data; add another host \
                 first, or just stop the agent, which keeps the data",
                voter.host
            ));
        }
        if n <= self.seen.min_voters() {
            return Err(format!(
                "this cluster keeps at least {} (set by --min-cluster-size when the cluster was \
                 created); first let another host join",
                counted(self.seen.min_voters(), "voter")
            ));
        }
        let left = self.seen.voters_up().saturating_sub(usize::from(voter.up));
        Err(format!(
            "without {}, only {left} of {} would answer, but a quorum needs {}; first start the \
             voters that do not answer",
            voter.host,
            counted(n - 1, "voter"),
            quorum(n - 1)
        ))
    }
}

/// Checks that a host with this name exists.
///
/// # Errors
/// Fails if the host is unknown. The error message lists the known hosts.
pub fn exists(known: &RequestContext, host: &str) -> Result<(), String> {
    known.place(host).map(drop)
}

/// Checks that a host can leave. The host's own agent carries out the request.
///
/// # Errors
/// If the request is rejected, the error gives the reason in one sentence.
pub fn leave(known: &RequestContext, host: &str) -> Result<Permitted, String> {
    let place = known.place(host)?;
    if known.claim(host).is_none() {
        return Err(format!(
            "{host} cannot leave because its agent is not running; wait until the host counts as \
             dead, then run `quorate cluster remove {host}`"
        ));
    }
    let notes = Vec::new();
    match place {
        HostPosition::Outside => {
            Ok(Permitted { member: None, plan: plan::plan(&known.seen), notes })
        }
        HostPosition::Learner(id) => {
            Ok(Permitted { member: Some(id), plan: known.without(id), notes })
        }
        HostPosition::Voter(voter) => {
            known.quorum()?;
            known.can_go(voter)?;
            let plan = known.without(voter.id);
            Ok(Permitted { member: Some(voter.id), notes: fewer(&plan), plan })
        }
    }
}

/// Checks that the controller can remove a member without the help of that member's agent.
///
/// # Errors
/// If the request is rejected, the error gives the reason in one sentence.
pub fn remove(known: &RequestContext, host: &str, force: bool) -> Result<Permitted, String> {
    let (id, plan, mut notes) = match known.place(host)? {
        HostPosition::Outside => {
            return Err(format!("{host} is not an etcd member: there is nothing to remove"));
        }
        HostPosition::Learner(id) if !force => {
            let id = crate::member_id::show_id(id);
            return Err(format!(
                "{host} is a learner (member {id}), which is removed automatically if it fails; \
                 pass `--force` to remove it now"
            ));
        }
        HostPosition::Learner(id) => (id, known.without(id), Vec::new()),
        HostPosition::Voter(voter) => {
            known.quorum()?;
            known.can_go(voter)?;
            if !voter.dead && !force {
                return Err(not_dead(voter));
            }
            let plan = known.without(voter.id);
            (voter.id, plan.clone(), fewer(&plan))
        }
    };
    // After a host has crashed, its key `host/NAME` remains in the store until the lease expires.
    // So the key alone does not prove that the host is running. The host's etcd must also answer.
    let is_down = known.seen.voters.iter().any(|voter| voter.id == id && !voter.up);
    notes.push(match known.claim(host).is_some() && !is_down {
        true => {
            format!("{host} is still running: it will archive its etcd data and become a spare")
        }
        false => format!("if {host} returns, it archives its data and joins as a new member"),
    });
    Ok(Permitted { member: Some(id), plan, notes })
}

fn not_dead(voter: &Voter) -> String {
    let host = &voter.host;
    if voter.up {
        return format!(
            "{host} is still running; run `quorate cluster leave {host}`, or pass `--force` to \
             remove it immediately"
        );
    }
    format!(
        "{host} does not answer, but does not count as dead yet; wait, or pass `--force` to \
         remove it now"
    )
}

fn fewer(plan: &Plan) -> Vec<String> {
    let lost = plan.tolerance_to < plan.tolerance_from;
    let note = || {
        format!(
            "the failure tolerance drops from {} ({}) to {} ({})",
            plan.tolerance_from,
            counted(plan.from, "voter"),
            plan.tolerance_to,
            counted(plan.to, "voter")
        )
    };
    lost.then(note).into_iter().collect()
}

/// Checks that `host` can become the leader. Returns its member ID, or `None` if it is the leader
/// already.
///
/// # Errors
/// If the request is rejected, the error gives the reason in one sentence.
pub fn move_leader(known: &RequestContext, host: &str) -> Result<Option<u64>, String> {
    known.quorum()?;
    match known.place(host)? {
        HostPosition::Voter(voter) if voter.id == known.seen.leader => Ok(None),
        HostPosition::Voter(voter) if voter.up && !voter.leaving => Ok(Some(voter.id)),
        HostPosition::Voter(voter) if voter.leaving => {
            Err(format!("{host} is leaving, and cannot lead"))
        }
        HostPosition::Voter(_) => Err(format!("{host} does not answer, and cannot lead")),
        HostPosition::Learner(_) => Err(format!("{host} is a learner, and cannot lead")),
        HostPosition::Outside => Err(format!("{host} is not an etcd member, and cannot lead")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::clocks::tests::agent;
    use crate::leader::decide::{Learner, SpareHost};

    /// A cluster with one voter (`h1`, `h2`, …) per letter of `states`: `u` is up, `d` is down, and
    /// `x` is dead.
    fn seen(states: &str) -> DecisionInput {
        let voter = |(n, state): (usize, char)| Voter {
            id: n as u64 + 1,
            host: format!("h{}", n + 1),
            up: state == 'u',
            dead: state == 'x',
            ..Voter::default()
        };
        DecisionInput {
            desired: u16::try_from(states.len()).unwrap(),
            floor: 1,
            voters: states.chars().enumerate().map(voter).collect(),
            leader: 1,
            ..DecisionInput::default()
        }
    }

    fn judge<T>(seen: &DecisionInput, alive: &str, ask: impl Fn(&RequestContext) -> T) -> T {
        let records =
            Records { hosts: alive.split(' ').map(agent).collect(), ..Records::default() };
        ask(&RequestContext { seen: seen.clone(), records })
    }

    #[test]
    fn host_may_leave_only_if_a_quorum_remains() {
        for (states, alive, host, refusal) in [
            ("uuu", "h1 h2 h3", "h2", None),
            ("uuu", "h1 h2 h3", "h1", None),
            ("u", "h1", "h1", Some("is the only voter")),
            ("uud", "h1 h2", "h3", Some("cannot leave because its agent is not running")),
            ("uud", "h1 h2", "h2", Some("without h2, only 1 of 2 voters would answer")),
            ("udd", "h1", "h1", Some("no quorum: 1 of 3 voters answer")),
            ("uuu", "h1 h2 h3", "h9", Some("no host is named h9; known hosts: h1, h2, h3")),
            ("uuu", "h1 h2 h3 h4", "h4", None),
        ] {
            let said = judge(&seen(states), alive, |known| leave(known, host));
            match refusal {
                None => assert!(said.is_ok(), "{states} {host}: {said:?}"),
                Some(why) => {
                    assert!(said.as_ref().is_err_and(|s| s.contains(why)), "{host}: {said:?}")
                }
            }
        }
    }

    #[test]
    fn leave_plan_shows_the_lower_tolerance() {
        let said = judge(&seen("uuu"), "h1 h2 h3", |known| leave(known, "h3")).unwrap();
        assert_eq!(said.notes, ["the failure tolerance drops from 1 (3 voters) to 0 (2 voters)"]);
        let mut with_spare = seen("uuu");
        with_spare.spares.push(SpareHost { since: 1, host: "h4".into(), ..SpareHost::default() });
        let said = judge(&with_spare, "h1 h2 h3 h4", |known| leave(known, "h3")).unwrap();
        assert_eq!((said.notes.len(), said.plan.to), (0, 3), "{said:?}");
    }

    #[test]
    fn only_dead_voters_are_removed_without_force() {
        for (states, host, force, refusal) in [
            ("uux", "h3", false, None),
            ("uud", "h3", false, Some("does not count as dead yet")),
            ("uud", "h3", true, None),
            ("uuu", "h3", false, Some("h3 is still running; run `quorate cluster leave h3`")),
            ("uuu", "h3", true, None),
            ("uxd", "h2", true, Some("no quorum")),
            ("uxuud", "h2", false, None),
            ("uud", "h2", true, Some("only 1 of 2 voters would answer")),
        ] {
            let said = judge(&seen(states), "h1 h2", |known| remove(known, host, force));
            match refusal {
                None => assert!(said.is_ok(), "{states} {host}: {said:?}"),
                Some(why) => {
                    assert!(said.as_ref().is_err_and(|s| s.contains(why)), "{host}: {said:?}")
                }
            }
        }
        let said = judge(&seen("uuu"), "h1 h2 h3 h4", |known| remove(known, "h4", true));
        assert!(said.is_err_and(|why| why.contains("nothing to remove")));
    }

    #[test]
    fn killed_voter_is_not_described_as_running() {
        // After h3 has failed, the store still lists its agent as running for some seconds.
        let note = |states| {
            let removal = judge(&seen(states), "h1 h2 h3", |known| remove(known, "h3", true));
            removal.unwrap().notes.pop().unwrap()
        };
        assert!(note("uuu").starts_with("h3 is still running"));
        assert!(note("uud").starts_with("if h3 returns"));
    }

    #[test]
    fn leadership_moves_only_to_reachable_voters() {
        let mut seen = seen("uud");
        let learner = Learner { id: 9, host: "h4".into(), ready: true, ..Learner::default() };
        seen.learners.push(learner);
        let ask = |host: &str| judge(&seen, "h1 h2 h4 h5", |known| move_leader(known, host));
        assert_eq!(ask("h1"), Ok(None));
        assert_eq!(ask("h2"), Ok(Some(2)));
        assert!(ask("h3").is_err_and(|why| why.contains("does not answer")));
        assert!(ask("h4").is_err_and(|why| why.contains("is a learner")));
        assert!(ask("h5").is_err_and(|why| why.contains("not an etcd member")));
    }
}
