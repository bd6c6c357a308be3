//! Keeps the records up to date that the controller maintains besides the membership itself.

use std::time::Duration;

use super::Round;
use crate::leader::clocks::Clocks;
use crate::leader::decide::Decision;
use crate::leader::explanation::Explanation;
use crate::leader::writes;
use crate::records::keys::{self, LeaveRecord};
use crate::runtime::now_seconds;
use crate::topology::records::Versioned;
use quorate_base::store::{Store, StoreError};

/// How many finished membership changes the history keeps.
const MAX_HISTORY_ENTRIES: usize = 200;

/// Writes to the store why the controller is not changing the membership, so that other hosts can
/// show the reasons to users. Does nothing if the `published` explanation is still accurate.
pub(super) async fn publish_explanation(
    round: &Round<'_>,
    decision: &Decision,
    published: &mut Option<Explanation>,
) -> Result<(), StoreError> {
    let term = round.topology.local_member.term;
    let explanation =
        Explanation::new(&round.context.host, term, now_seconds(), round.input, decision);
    if published.as_ref().is_some_and(|published| explanation.same(published)) {
        return Ok(());
    }

    let committed = round.store.txn(writes::explanation(&explanation, round.fence)).await?;
    if committed.applied {
        *published = Some(explanation);
    }
    Ok(())
}

/// Deletes the records of former members, and the leave requests whose deadline has passed.
pub(super) async fn delete_stale_records(
    round: &Round<'_>,
    clocks: &mut Clocks,
    now: Duration,
) -> Result<(), StoreError> {
    let has_expired = |request: &Versioned<LeaveRecord>| {
        let deadline = request.record.deadline.map(Duration::from_secs);
        deadline.is_some_and(|deadline| clocks.age(request.revision, now) > deadline)
    };
    if let Some(txn) = writes::sweep(round.topology.stale_keys(has_expired), round.fence) {
        round.store.txn(txn).await?;
    }
    Ok(())
}

/// Updates the stored list of the voters' URLs, and the stored digest of each member's TLS key.
pub(super) async fn update_member_records(round: &Round<'_>) -> Result<(), StoreError> {
    let revision = round.topology.records.endpoints.as_ref().map(|stored| stored.revision);
    if let Some(endpoints) = round.topology.updated_endpoints_record()
        && let Some(txn) = writes::endpoints(&endpoints, revision, round.fence)
    {
        round.store.txn(txn).await?;
    }
    if let Some(txn) = writes::notes(&round.topology.missing_member_records(), round.fence) {
        round.store.txn(txn).await?;
    }
    Ok(())
}

/// Trims the history of membership changes to its newest entries.
pub(super) async fn trim_history(round: &Round<'_>) -> Result<(), StoreError> {
    let history = round.store.range(&keys::histories()).await?;
    let surplus = history.entries.len().saturating_sub(MAX_HISTORY_ENTRIES);
    let oldest = history.entries.into_iter().take(surplus).map(|entry| entry.key);
    if let Some(txn) = writes::sweep(oldest, round.fence) {
        round.store.txn(txn).await?;
    }
    Ok(())
}
