//! Decides whether a host is well, and why it waits. Every command that needs to know asks
//! [`assess`], and only formats its answer.

mod facts;
mod problem;
#[cfg(test)]
mod tests;
mod wait;

use std::time::Duration;

pub use self::facts::HostFacts;
pub use self::problem::{HostProblem, ProblemKind, Purpose};
pub use self::wait::{WaitCause, WaitReason};
use crate::status::{Problem, ResourceHealth, ResourceStatus, State};
use crate::text::{counted, listed, listed_up_to};

/// How many reasons with the same cause a verdict lists. A graph can have thousands.
const LISTED_PER_CAUSE: usize = 5;

/// The problems of a host and its reasons to wait, each with the most important first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostVerdict {
    /// What is wrong.
    pub problems: Vec<HostProblem>,
    /// What is held back.
    pub waits: Vec<WaitReason>,
}

/// Judges a host.
pub fn assess(facts: HostFacts<'_>) -> HostVerdict {
    let mut verdict = HostVerdict { problems: Vec::new(), waits: facts.waits };
    let problems = &mut verdict.problems;

    if let Some(message) = facts.replaced_store {
        problems.push(HostProblem::new(ProblemKind::StoreReplaced, message));
    }
    if let Some(deploy) = facts.rejected_deploy {
        // The record of the deploy has only the start of the error.
        let why = facts.graph_error.unwrap_or(deploy.why);
        let subject = format!("deploy {}", deploy.id);
        let text = format!("{subject} rejected: {why}");
        problems.push(HostProblem::new(ProblemKind::DeployRejected, text).of(subject));
    } else if let Some(why) = facts.graph_error {
        let text = format!("graph file rejected, the previous graph keeps running: {why}");
        problems.push(HostProblem::new(ProblemKind::GraphRejected, text).of("the graph"));
    }
    for why in facts.outdated_parts {
        let problem = HostProblem::new(ProblemKind::SiteOutdated, format!("not updated: {why}"));
        problems.push(problem.of("a part of the site"));
    }

    let mut blocked = 0;
    for resource in facts.resources.iter().filter(|resource| !resource.border) {
        blocked += usize::from(resource.state == State::Blocked);
        verdict.judge_resource(resource);
        verdict.waits.extend(wait_of(resource));
    }
    verdict.waits.extend(endless_retries(facts.resources));

    let problems = &mut verdict.problems;
    if blocked + facts.unlisted_failures > 0 {
        let count = blocked + facts.unlisted_failures;
        problems.push(HostProblem::counted(ProblemKind::ResourceBlocked, count));
    }
    if let Some((count, message)) = facts.held_undos {
        problems.push(HostProblem { count, ..HostProblem::new(ProblemKind::UndoHeld, message) });
    }
    problems.extend(facts.findings);

    verdict.waits.sort_by_key(|reason| reason.cause.known().unwrap_or(WaitCause::Running));
    verdict.waits = abridged(verdict.waits);

    for reason in verdict.waits.iter().filter(|reason| reason.needs_operator) {
        let problem = HostProblem::new(ProblemKind::OperatorNeeded, reason.to_string());
        verdict.problems.push(problem.of(&reason.subject));
    }
    verdict
}

/// The wait that the status of a resource shows by itself.
fn wait_of(resource: &ResourceStatus) -> Option<WaitReason> {
    let ResourceStatus { id, blocked_by, in_loop, .. } = resource;
    let since = Duration::from_millis(resource.since_ms.unwrap_or_default());
    if resource.state == State::Blocked {
        let why = format!("waits for {}", blocked_by.join(", "));
        return Some(WaitReason::new(WaitCause::Blocked, id, why, since, "that succeeds"));
    }
    (!in_loop.is_empty()).then(|| loop_reason(id, in_loop, since))
}

/// One reason for all resources that are retried without a limit, since each has its error above
/// it. A limited number of retries is work that is still to come, so the agent reports it itself.
fn endless_retries(resources: &[ResourceStatus]) -> Option<WaitReason> {
    let is_endless = |resource: &&ResourceStatus| {
        resource.next_retry_ms.is_some() && resource.retries_left.is_none()
    };
    let retried = Vec::from_iter(resources.iter().filter(is_endless));
    let next = retried.iter().filter_map(|resource| resource.next_retry_ms).min()?;
    let since = retried.iter().filter_map(|resource| resource.since_ms).min().unwrap_or_default();

    let names = listed_up_to(retried.iter().map(|resource| &resource.id), LISTED_PER_CAUSE);
    let since = Duration::from_millis(since);
    let reason = WaitReason::new(
        WaitCause::EndlessRetry,
        names,
        "will be retried",
        since,
        "the next attempt",
    );
    Some(reason.ending_at(Some(Duration::from_millis(next))))
}

/// Explains why a resource with [`ResourceStatus::in_loop`] is left as it is.
pub fn loop_reason(id: &str, members: &[String], since: Duration) -> WaitReason {
    let cause = match members {
        [] | [_] => "each of its changes leads to another".to_owned(),
        _ => format!("{} keep undoing each other's changes", listed(members)),
    };
    let why = format!("is in a loop, so the agent leaves it: {cause}");
    WaitReason::new(WaitCause::Loop, id, why, since, "you fix that, or run `quorate retry`")
        .needing_operator()
}

/// Replaces all but the first reasons of each cause with their number.
fn abridged(waits: Vec<WaitReason>) -> Vec<WaitReason> {
    let mut kept = Vec::new();
    for group in waits.chunk_by(|one, other| one.cause == other.cause) {
        if group.len() <= LISTED_PER_CAUSE + 1 {
            kept.extend_from_slice(group);
            continue;
        }

        let (first, others) = group.split_at(LISTED_PER_CAUSE);
        kept.extend_from_slice(first);
        kept.push(WaitReason {
            subject: format!("{} more", others.len()),
            why: "wait in the same way".to_owned(),
            detail: None,
            since_ms: others.iter().map(|reason| reason.since_ms).min().unwrap_or_default(),
            end: "each has its turn".to_owned(),
            until_ms: None,
            needs_operator: others.iter().any(|reason| reason.needs_operator),
            advice: Some("`quorate status --wide` shows all resources".to_owned()),
            ..others[0].clone()
        });
    }
    kept
}

impl HostVerdict {
    fn judge_resource(&mut self, resource: &ResourceStatus) {
        let id = &resource.id;
        let mut add = |kind, text: String| self.problems.push(HostProblem::new(kind, text).of(id));
        let is_busy = resource.state == State::Running || resource.state == State::Pending;

        if resource.state == State::Failed {
            let why = resource.error.as_deref().unwrap_or_default();
            add(ProblemKind::ResourceFailed, format!("{id} failed: {why}"));
        } else if let Some(warning) = &resource.warning {
            add(ProblemKind::ResourceWarning, format!("{id}: {warning}"));
        } else if is_busy && resource.health == Some(ResourceHealth::Unhealthy.into()) {
            // A service is expected to be down while it starts. Its probe judges that.
            if id.starts_with("probe[") {
                let why = resource.note.as_deref().unwrap_or("its checks fail");
                add(ProblemKind::ProbeFailing, format!("{id} is unhealthy: {why}"));
            }
        }

        if let Some(times) = resource.changed_back {
            let text = format!(
                "{id} had to be corrected {times} times in a row: something else keeps changing it"
            );
            add(ProblemKind::ResourceWarning, text);
        }
    }

    /// The problems because of which the host is not good enough for this purpose.
    pub fn failures(&self, purpose: Purpose) -> impl Iterator<Item = &HostProblem> {
        self.problems.iter().filter(move |problem| problem.fails(purpose))
    }

    /// Whether there is any such problem.
    pub fn fails(&self, purpose: Purpose) -> bool {
        self.failures(purpose).next().is_some()
    }

    /// The word for the most important problem, as the store has it.
    pub fn main_problem(&self) -> Option<Problem> {
        let kinds = self.failures(Purpose::Status).filter_map(|problem| problem.kind.known());
        kinds.min()?.in_store()
    }

    /// How many resources, exports or undos have a problem with this word.
    pub fn count(&self, word: Problem) -> usize {
        let problems = self.problems.iter().filter(|problem| problem.in_store() == Some(word));
        problems.map(|problem| problem.count).sum()
    }

    fn has(&self, word: Problem) -> bool {
        self.problems.iter().any(|problem| problem.in_store() == Some(word))
    }

    /// Why the key `health` of the status is `degraded`. Failed resources do not count for it.
    pub fn degradation(&self) -> Option<String> {
        let exports = self.count(Problem::Exports);
        if exports > 0 {
            Some(format!("{} not applied or not published", counted(exports, "export")))
        } else if self.has(Problem::Stale) {
            Some("a part of the site is not updated".to_owned())
        } else if self.has(Problem::Undo) {
            Some("an undo needs an operator".to_owned())
        } else if self.has(Problem::Store) {
            Some("the store was replaced or went back to older data".to_owned())
        } else {
            None
        }
    }

    /// The most important reason why the host has not converged.
    pub fn main_wait(&self) -> Option<&WaitReason> {
        self.waits.iter().find(|reason| reason.delays)
    }
}
