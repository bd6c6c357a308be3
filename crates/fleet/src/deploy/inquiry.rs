//! Asks hosts for what their reports leave out: why resources have failed, which rules lack their
//! result, and what a rollback has undone.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::CommandError;
use crate::ask::ask;
use crate::connection::Connected;
use crate::known::Known;
use crate::rollout::RollbackResult;
use quorate_base::events::{Action, Event, Listing, Selection};
use quorate_base::ident::HostName;
use quorate_exchange::questions::Query;
use quorate_protocol::status::Status;
use quorate_protocol::verdict::{ProblemKind, WaitCause};

/// How long to wait for the answers. They delay a rollback, or the end of the command.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// The status of each of these hosts that answers.
pub(super) async fn statuses(
    hosts: &[HostName],
    connected: &Connected,
) -> Result<Vec<(HostName, Status)>, CommandError> {
    let hosts = Known::read(&*connected.store).await?.among(hosts);
    let mut statuses = Vec::new();
    for (host, answer) in ask(connected, &hosts, &Query::Status, None, ANSWER_LIMIT).await? {
        if let Ok(status) = answer {
            statuses.push((host, Status::from_json(&status)));
        }
    }
    Ok(statuses)
}

/// What each host says about the rules that lack their result, or a part of it. A deploy for some
/// hosts can cause that on any other.
pub async fn unfulfilled_rules(
    known: &Known,
    connected: &Connected,
) -> Result<Vec<(HostName, String)>, CommandError> {
    let mut troubled = BTreeMap::new();
    for (name, host) in &known.hosts {
        let report = host.status();
        // A report names only the most important problem, so any of them may hide a rule.
        if let Some(report) = report.filter(|report| host.online && report.problem.is_some()) {
            troubled.insert(name.clone(), report.reasons.clone());
        }
    }
    let mut found = Vec::new();
    if troubled.is_empty() {
        return Ok(found);
    }

    let hosts = known.among(&Vec::from_iter(troubled.keys().cloned()));
    for (host, answer) in ask(connected, &hosts, &Query::Status, None, ANSWER_LIMIT).await? {
        if let Ok(status) = answer {
            use ProblemKind::{ExpectationMissed, ExportRejected, TemplateFailed, Unpublished};
            for problem in Status::from_json(&status).verdict().problems {
                let kind = problem.kind.known();
                if matches!(
                    kind,
                    Some(ExpectationMissed | ExportRejected | TemplateFailed | Unpublished)
                ) && !problem.text.is_empty()
                {
                    found.push((host.clone(), problem.text));
                }
            }
        } else {
            // The report of a host that answers no questions names at least one such rule.
            for reason in troubled.remove(&host).unwrap_or_default() {
                if reason.cause == WaitCause::Guard || reason.cause == WaitCause::UnusableExport {
                    found.push((host.clone(), reason.summary()));
                }
            }
        }
    }
    Ok(found)
}

/// The events of each host about what this rollback has undone or kept.
pub async fn undos(
    rollback: &RollbackResult,
    connected: &Connected,
) -> Result<BTreeMap<HostName, Vec<Event>>, CommandError> {
    let mut undos = BTreeMap::new();
    if rollback.undoing.is_empty() {
        return Ok(undos);
    }

    let hosts = Known::read(&*connected.store).await?.among(&rollback.undoing);
    let seconds = Some((rollback.duration + ANSWER_LIMIT).as_secs() + 1);
    let query = Query::Events(Selection { seconds, ..Selection::default() });
    for (host, answer) in ask(connected, &hosts, &query, None, ANSWER_LIMIT).await? {
        let Ok(Listing { mut events, .. }) = answer else { continue };
        let start = events.iter().rposition(|event| event.action == Action::RolledBack);
        events.drain(..start.unwrap_or_default());
        events.retain(|event| event.action == Action::Undone || event.action == Action::Kept);
        events.sort_by(|left, right| left.text.cmp(&right.text));
        undos.insert(host, events);
    }
    Ok(undos)
}
