//! Makes one membership change in three steps: open a ticket in the store, send the request to
//! etcd, and close the ticket.
//!
//! The *ticket* is the record of the change that is under way. Each round of the controller calls
//! [`resume`] if a ticket is still open, and otherwise [`begin`] if it has decided on a change.
//! Closing the ticket of a new member also writes its *nomination*, which asks its host to start
//! etcd. The `fault::change_point` calls only mark places at which tests crash the agent.

use std::time::Duration;

use super::{MIN_PAUSE, Round, RoundOutcome};
use crate::etcd_store::Cause;
use crate::leader::change::{self, TicketOutcome};
use crate::leader::decide::{Action, RemovalReason};
use crate::leader::writes::{self, ClosingUpdates};
use crate::records::keys::{ChangeKind, ChangeRecord};
use crate::runtime::{fault, now_seconds};
use crate::topology::records::Versioned;
use quorate_base::store::{Store, StoreError};

/// The controller does not act on data older than this.
const MAX_DATA_AGE: Duration = Duration::from_secs(2);
/// If a member is removed, and another is added at the same address within one second, etcd
/// mistakes the new member for the removed one. The controller waits this long before it retries.
const ADDRESS_REUSE_PAUSE: Duration = Duration::from_millis(1_100);

/// A ticket, and the store revision at which it was opened.
struct OpenTicket {
    change: ChangeRecord,
    revision: i64,
}

/// Begins the change that the controller has decided on.
pub(super) async fn begin(round: &Round<'_>, action: Action) -> Result<RoundOutcome, StoreError> {
    // `Acted` starts the next round at once, which reads fresh data.
    if has_outdated_data(round) {
        return Ok(RoundOutcome::Acted);
    }
    if let Action::MoveLeader { to } = action {
        transfer_leadership(round, to).await?;
        return Ok(RoundOutcome::Follower);
    }

    let Some(change) =
        change::new_ticket(&action, round.topology, &round.context.host, now_seconds())
    else {
        return Ok(RoundOutcome::Idle);
    };
    // The store does not apply this write if another ticket is open, or if another agent has become
    // the controller.
    let opened = round.store.txn(writes::open_ticket(&change, round.fence)).await?;
    if opened.applied {
        fault::change_point(change.kind, "opened");
        apply_with_follow_ups(round, OpenTicket { change, revision: opened.revision }).await?;
    }
    Ok(RoundOutcome::Acted)
}

/// Finishes, cancels or retries the change whose ticket has been open for `age`.
pub(super) async fn resume(
    round: &Round<'_>,
    stored: &Versioned<ChangeRecord>,
    age: Duration,
) -> Result<RoundOutcome, StoreError> {
    let ticket = OpenTicket { change: stored.record.clone(), revision: stored.revision };
    match change::check_ticket(round.topology, &ticket.change, round.input, age) {
        TicketOutcome::Done(nomination) => {
            let updates = change::closing_updates(round.topology, &ticket.change, nomination);
            close_ticket(round, &ticket, change::DONE, updates).await?;
        }
        TicketOutcome::Cancel => {
            close_ticket(round, &ticket, change::CANCELLED, ClosingUpdates::default()).await?;
        }
        TicketOutcome::Send => apply_with_follow_ups(round, ticket).await?,
    }
    Ok(RoundOutcome::Acted)
}

/// Makes another voter the leader. If that succeeds, gives up the controller role too.
async fn transfer_leadership(round: &Round<'_>, successor: u64) -> Result<(), StoreError> {
    let transfer = round.context.rpc.move_leader(&round.context.own_url, successor).await;
    let successor_host = round.topology.host_of(successor);
    match transfer {
        Ok(()) => {
            tracing::info!(
                to = successor_host,
                moved = "yes",
                "handed the leadership to another voter"
            );
            round.store.txn(writes::release_controller_role(round.fence)).await?;
        }
        Err(error) => {
            tracing::info!(
                to = successor_host,
                moved = "no",
                why = error.message,
                "leadership transfer failed"
            );
        }
    }
    Ok(())
}

/// Applies a change and those that follow at once: a promotion may add the next learner.
async fn apply_with_follow_ups(round: &Round<'_>, first: OpenTicket) -> Result<(), StoreError> {
    let mut ticket = first;
    while let Some(next) = apply(round, &ticket).await? {
        ticket = next;
    }
    Ok(())
}

/// Sends a change to etcd and closes its ticket. Returns the next ticket, if one was opened.
async fn apply(round: &Round<'_>, ticket: &OpenTicket) -> Result<Option<OpenTicket>, StoreError> {
    if has_outdated_data(round) {
        return Ok(None);
    }

    let change = &ticket.change;
    let why = RemovalReason::for_log(&change.why);
    // For example: "promoting the learner h3: it is ready".
    tracing::info!("{} {}: {why}", change.kind.describe_action(), change.host);
    let rpc = &round.context.rpc;
    let url = &round.context.own_url;
    let response = match change.kind {
        ChangeKind::Add => rpc.add_learner(url, &change.peer).await.map(|(id, members)| {
            Some(change::build_nomination(round.topology, change, id, &members))
        }),
        ChangeKind::Promote => rpc.promote(url, change.member).await.map(|()| None),
        ChangeKind::Remove => rpc.remove(url, change.member).await.map(|()| None),
    };
    let nomination = match response {
        Ok(nomination) => nomination,
        // An error does not prove that the change failed, so the ticket stays open. The next round
        // shows whether the membership has changed.
        Err(error) => {
            tracing::debug!(why = error.message, "a membership change failed");
            let is_reused_address = error.cause == Cause::NotFound;
            let pause = if is_reused_address { ADDRESS_REUSE_PAUSE } else { MIN_PAUSE };
            tokio::time::sleep(pause).await;
            return Ok(None);
        }
    };
    fault::change_point(change.kind, "made");

    // After a promotion, open the ticket for the next learner in the same transaction. But skip
    // that if this round's data has become too old while the controller waited for etcd.
    let next = if has_outdated_data(round) {
        None
    } else {
        change::follow_up_change(change, round.topology, round.input, now_seconds())
    };
    let updates =
        ClosingUpdates { next, ..change::closing_updates(round.topology, change, nomination) };
    close_ticket(round, ticket, change::DONE, updates).await
}

/// Marks a change as finished, and updates the affected records in the same transaction. Returns
/// the next ticket, if that transaction has opened one.
async fn close_ticket(
    round: &Round<'_>,
    ticket: &OpenTicket,
    outcome: &str,
    updates: ClosingUpdates,
) -> Result<Option<OpenTicket>, StoreError> {
    let history_entry = change::history_entry(&ticket.change, outcome, now_seconds());
    let txn = writes::close_ticket(&history_entry, ticket.revision, &updates, round.fence);
    let closed = round.store.txn(txn).await?;
    fault::change_point(ticket.change.kind, "closed");

    if closed.applied
        && let Some(change) = updates.next
    {
        fault::change_point(change.kind, "opened");
        return Ok(Some(OpenTicket { change, revision: closed.revision }));
    }
    Ok(None)
}

fn has_outdated_data(round: &Round<'_>) -> bool {
    round.read_at.elapsed() > MAX_DATA_AGE
}
