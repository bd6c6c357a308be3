//! Asks hosts for what their reports leave out: why resources have failed, and what a rollback has
//! undone.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::fleet::CommandError;
use crate::fleet::ask::ask;
use crate::fleet::connection::Connected;
use crate::fleet::known::Known;
use crate::protocol::status::Status;
use quorate_base::collections::OrderBy as _;
use quorate_base::events::{Action, Event, Listing, Selection};
use quorate_base::ident::HostName;
use quorate_exchange::deploy::rollout::RollbackResult;
use quorate_exchange::questions::Query;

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

/// The events of each host about what this rollback has undone or kept.
pub(crate) async fn undos(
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
        events.order_by(|left, right| left.text.cmp(&right.text));
        undos.insert(host, events);
    }
    Ok(undos)
}
