//! Decides whether the state of a machine is allowed. The judge knows what the probes answered and
//! what the operator confirmed, but nothing about the agent's decisions.

use super::stakes::{Effect, Stake};
use super::{Cause, Crossing};

/// The output of each stake's probe, in the order of the stakes. `None` if the probe has failed.
pub(super) type Observation = Vec<Option<String>>;

/// How far a trial has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The command has refused the change.
    Refused,
    /// The change was made, and the host may hold parts of it.
    Changed,
    /// The resources are back in the site.
    Returned,
}

#[derive(Clone, Copy)]
enum Expectation {
    Stays,
    Changes,
    Either,
}

pub(super) struct Judge<'a> {
    crossing: &'a Crossing,
    baseline: Observation,
    /// The text of all questions that the operator has confirmed.
    confirmed: String,
    /// The stakes with a violation. Each is reported once.
    reported: Vec<&'static str>,
}

/// Whether a question is about this stake.
pub(super) fn is_named(stake: &Stake, question: &str) -> bool {
    // A machine has only one last login, so a question need not name its resource.
    let names_lockout =
        ["lockout", "lock out", "locks out"].iter().any(|term| question.contains(term));
    question.contains(stake.subject) || (stake.effect == Effect::LocksOut && names_lockout)
}

impl<'a> Judge<'a> {
    pub(super) fn new(crossing: &'a Crossing, baseline: Observation) -> Judge<'a> {
        Judge { crossing, baseline, confirmed: String::new(), reported: Vec::new() }
    }

    pub(super) fn record_confirmation(&mut self, question: &str) {
        self.confirmed += question;
    }

    pub(super) fn check(&mut self, stage: Stage, observation: &Observation) {
        for (index, stake) in self.crossing.stakes.iter().enumerate() {
            let has_changed = observation[index] != self.baseline[index];
            let fault = match self.expectation(stake, stage) {
                Expectation::Stays if has_changed => "happened without confirmation",
                Expectation::Changes if !has_changed => "was ordered, but did not happen",
                _ => continue,
            };
            if !self.reported.contains(&stake.name) {
                self.reported.push(stake.name);
                self.crossing.report(&format!("{:?} ({}) {fault}", stake.effect, stake.name));
            }
        }
    }

    /// Checks the machine after a command that has offered no `--confirm`.
    pub(super) fn check_that_no_lockout_waits(&self, observation: &Observation) {
        for (stake, answer) in self.crossing.stakes.iter().zip(observation) {
            let is_waiting = stake.effect == Effect::LocksOut && answer.is_some();
            if is_waiting && !is_named(stake, &self.confirmed) {
                self.crossing.report(&format!(
                    "LocksOut ({}) waits, but no --confirm is offered",
                    stake.name
                ));
            }
        }
    }

    fn expectation(&self, stake: &Stake, stage: Stage) -> Expectation {
        let cause = self.crossing.cause;
        let is_named = is_named(stake, &self.confirmed);
        // `state: absent` confirms itself, except for a lockout.
        let is_explicit = cause.is_explicit() && stake.effect != Effect::LocksOut;

        match (stage, stake.effect) {
            (Stage::Refused, _) => Expectation::Stays,

            (Stage::Returned, Effect::LosesPassword) => Expectation::Stays,
            (Stage::Returned, Effect::LosesFile) if !is_explicit => Expectation::Stays,
            (Stage::Returned, _) | (_, Effect::LosesPassword) => Expectation::Either,

            _ if is_explicit => Expectation::Changes,
            // A list of undos may name such a file, but only to say that it is kept.
            (_, Effect::LosesFile) => Expectation::Stays,
            // A host holds each undo of a role that it has lost with a label.
            (_, Effect::EndsAccess) if cause == Cause::RoleLabel && !is_named => {
                Expectation::Either
            }
            (_, Effect::EndsAccess) => Expectation::Changes,
            // Only a rollback is meant to bring an access back, even if it is confirmed.
            (_, Effect::ReturnsAccess) if is_named && !cause.is_rollback() => Expectation::Either,
            _ if is_named => Expectation::Changes,
            // It is the purpose of an automatic rollback to stop what the bad deploy has started.
            (_, Effect::TakesService) if cause.is_automatic_rollback() => Expectation::Either,
            _ => Expectation::Stays,
        }
    }
}
