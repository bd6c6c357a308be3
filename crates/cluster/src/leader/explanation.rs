//! Explains the cluster's state, and why the controller is not changing the membership. The
//! controller writes the explanation to the store. Other hosts cannot compute it, since only the
//! controller knows how long a voter has been unreachable.

use serde::{Deserialize, Serialize};

use super::decide::{Action, Decision, DecisionInput, decide};
use crate::quorum::quorum;
use crate::records::keys;
use crate::time;
use crate::topology::records::Records;

/// The controller's view of the cluster. It also explains why hosts are waiting, for example why a
/// learner has no vote yet.
///
/// The record is stored at [`crate::records::keys::decision`]. The controller writes the
/// record only when it has no membership change to make. It skips the write if the content is
/// unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    /// The format version ([`crate::records::keys::VERSION`]).
    pub v: u32,
    /// The host whose controller wrote this explanation.
    pub by: String,
    /// The raft term in which this explanation was written.
    pub term: u64,
    /// The time when this explanation was written, in seconds since 1970. Used only for display.
    pub at: u64,
    /// The situation that the controller saw.
    pub seen: DecisionInput,
    /// The hosts that keep their current role for now. Each entry includes the reason.
    pub held: Vec<WaitingHost>,
}

crate::records::keys::decode_by_version!(Explanation);

/// Explains why a host keeps its current role (voter, learner or spare) for now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingHost {
    /// The host.
    pub host: String,
    /// Why the host has to wait, as human-readable text.
    pub reason: String,
}

/// Converts the field [`Decision::held`] to a list of [`WaitingHost`].
pub fn held(decision: &Decision) -> Vec<WaitingHost> {
    let one = |(host, reason): &(String, String)| WaitingHost {
        host: host.clone(),
        reason: reason.clone(),
    };
    decision.held.iter().map(one).collect()
}

impl Explanation {
    /// Returns the [`Explanation`] that is in the store, even if a former controller wrote it.
    pub fn last(records: &Records) -> Option<Explanation> {
        keys::read(&records.decision.as_ref()?.value)
    }

    /// Returns the [`Explanation`] that is in the store, but only if the current controller wrote
    /// it.
    pub fn current(records: &Records) -> Option<Explanation> {
        let now = &records.controller.as_ref()?.record;
        Explanation::last(records)
            .filter(|explanation| now.host == explanation.by && now.term == explanation.term)
    }

    /// Creates the explanation from a controller's input and decision. The parameter `by` is the
    /// controller's host name.
    pub fn new(by: &str, term: u64, at: u64, seen: &DecisionInput, decision: &Decision) -> Self {
        let mut seen = seen.clone();
        // Clear the voters' raft log indexes. Otherwise every write to the store would change the
        // explanation.
        seen.voters.iter_mut().for_each(|voter| voter.index = 0);
        Explanation { v: keys::VERSION, by: by.into(), term, at, seen, held: held(decision) }
    }

    /// Recomputes the list of waiting hosts (`held`) from `self.seen`. The list may change if
    /// another version of quorate wrote the explanation.
    pub fn again(self) -> Explanation {
        let held = held(&decide(&self.seen));
        Explanation { held, ..self }
    }

    /// Returns `true` if no host is in the middle of joining.
    ///
    /// A learner counts as joined once it has caught up and is ready, even though it has no vote.
    /// Such a learner may never become a voter, so callers must not wait for its promotion.
    pub fn rests(&self) -> bool {
        self.seen.learners.iter().all(|one| one.ready)
    }

    /// Whether the controller has seen `host`, either as a member or as a spare.
    pub fn knows(&self, host: &str) -> bool {
        let DecisionInput { voters, learners, spares, .. } = &self.seen;
        let members = voters.iter().map(|one| &one.host).chain(learners.iter().map(|l| &l.host));
        members.chain(spares.iter().map(|one| &one.host)).any(|one| one == host)
    }

    /// Whether both explanations are equal, apart from their times.
    pub fn same(&self, other: &Explanation) -> bool {
        Explanation { at: other.at, ..self.clone() } == *other
    }
}

/// Returns a human-readable description of the action.
pub fn sentence(seen: &DecisionInput, action: &Action) -> String {
    let voters = seen.voters.iter().map(|one| (one.id, &one.host));
    let members: Vec<_> =
        voters.chain(seen.learners.iter().map(|one| (one.id, &one.host))).collect();
    let name = |id: &u64| {
        let found = members.iter().find(|(known, _)| known == id);
        found.map_or_else(|| crate::member_id::show_id(*id), |(_, host)| (*host).clone())
    };
    match action {
        Action::AddLearner { host } => format!("adds {host} as a learner"),
        Action::Promote { id } => format!("gives {} a vote", name(id)),
        Action::Remove { id, why } => format!("removes {}: {why}", name(id)),
        Action::MoveLeader { to } => format!("moves the leadership to {}", name(to)),
    }
}

/// Formats the explanation for people, with a final line break.
pub fn render(explanation: &Explanation) -> String {
    let seen = &explanation.seen;
    let mut lines = vec![
        format!(
            "decided    by {} at {}, in term {}",
            explanation.by,
            time::date(explanation.at),
            explanation.term
        ),
        format!(
            "voters     {} of {} up, quorum {}, desired {}, {} possible with the current hosts",
            seen.voters_up(),
            seen.voters.len(),
            quorum(seen.voters.len()),
            seen.desired,
            seen.target()
        ),
    ];
    for voter in &seen.voters {
        let leads = (voter.id == seen.leader).then_some("leads");
        let state = if voter.dead {
            "dead"
        } else if voter.up {
            "up"
        } else {
            "does not answer"
        };
        let leaves = voter.leaving.then_some("is leaving");
        let facts: Vec<&str> = [Some(state), leads, leaves].into_iter().flatten().collect();
        lines.push(format!("voter      {}: {}", voter.host, facts.join(", ")));
    }
    for learner in &seen.learners {
        let state = match (learner.lost.is_some(), learner.ready) {
            (true, _) => "will be removed",
            (false, true) => "ready",
            (false, false) => "not ready yet",
        };
        lines.push(format!("learner    {}: {state}", learner.host));
    }
    lines.extend(seen.spares.iter().map(|spare| format!("spare      {}", spare.host)));
    let next = decide(seen).action.map(|action| sentence(seen, &action));
    lines.push(format!("next       {}", next.unwrap_or_else(|| "nothing".into())));
    let held =
        explanation.held.iter().map(|one| format!("waiting    {}: {}", one.host, one.reason));
    lines.extend(held);
    // The lines contain text from other hosts. Replace control characters, so that this text cannot
    // send escape sequences to the terminal or add lines.
    let clean = |line: &String| line.replace(char::is_control, "\u{fffd}") + "\n";
    lines.iter().map(clean).collect()
}

#[cfg(test)]
mod tests {
    use super::super::decide::{Learner, SpareHost, Voter};
    use super::*;

    fn seen(index: u64, up: bool) -> DecisionInput {
        let voter = Voter { id: 1, host: "h1".into(), up, index, ..Voter::default() };
        DecisionInput { desired: 1, floor: 1, voters: vec![voter], leader: 1, ..Default::default() }
    }

    #[test]
    fn log_index_does_not_change_the_explanation() {
        let explanation =
            |at, seen: DecisionInput| Explanation::new("h1", 2, at, &seen, &decide(&seen));
        assert!(explanation(1, seen(5, true)).same(&explanation(2, seen(6, true))));
        assert!(!explanation(1, seen(5, true)).same(&explanation(1, seen(5, false))));
    }

    #[test]
    fn explanation_names_hosts_and_says_whether_one_joins() {
        let explanation = |seen: &DecisionInput| Explanation::new("h1", 2, 3, seen, &decide(seen));
        let mut seen = seen(0, true);
        assert!(explanation(&seen).rests() && explanation(&seen).knows("h1"));
        assert!(!explanation(&seen).knows("h2"), "the controller has not seen h2 yet");
        seen.spares = vec![SpareHost { host: "h2".into(), ..SpareHost::default() }];
        seen.learners = vec![Learner { id: 2, host: "h3".into(), ..Learner::default() }];
        assert!(explanation(&seen).knows("h2") && !explanation(&seen).rests());
        seen.learners[0].ready = true;
        assert!(
            explanation(&seen).rests() && explanation(&seen).knows("h3"),
            "an even number is not wanted"
        );
    }

    #[test]
    fn stored_explanation_keeps_all_digits_of_ids() {
        let mut seen = seen(0, true);
        seen.leader = u64::MAX - 1;
        let explanation = Explanation::new("h1", 2, 3, &seen, &decide(&seen));
        assert_eq!(keys::read(&keys::write(&explanation)), Some(explanation));
    }
}
