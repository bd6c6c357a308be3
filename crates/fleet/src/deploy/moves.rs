//! Tells the operator what becomes of the exports that a deploy takes from offline hosts. The
//! voters withdraw those that have moved.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use quorate_base::ident::shown;
use quorate_base::stderr::tell;
use quorate_base::store::follow::follow;
use quorate_base::store::{Store, StoreError};
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::records::keys;

/// How long the voters get for a withdrawal.
const WITHDRAWAL_LIMIT: Duration = Duration::from_secs(10);

/// The warning for an export that no agent is going to withdraw.
pub(crate) fn stays(export: &Address, why: &str) -> String {
    let (id, host) = (shown(&export.id().to_string()), &export.from);
    format!(
        "warning: {id} of {host} stays published, because {why}; to delete all exports of {host}, \
         run `quorate exports purge --from {host}` on a voter\n"
    )
}

/// Waits for the withdrawals that are due, and names them. Returns the moves whose new export is
/// still missing.
pub(super) async fn await_withdrawals(
    store: &Arc<dyn Store>,
    moves: Vec<ExportMove>,
) -> Vec<ExportMove> {
    let waits = moves.iter().map(|one| timeout(WITHDRAWAL_LIMIT, await_withdrawal(store, one)));
    let results = join_all(waits).await;

    let mut early = Vec::new();
    for (one, result) in moves.into_iter().zip(results) {
        let id = shown(&one.old.id().to_string());
        let (from, to) = (&one.old.from, &one.new.from);
        match result {
            Ok(Ok(true)) => tell(format_args!("withdrew  {id} of {from}; {to} exports it now\n")),
            Ok(Ok(false)) => early.push(one),
            Ok(Err(_)) | Err(_) => tell(stays(&one.old, "no voter has withdrawn it in time")),
        }
    }
    early
}

/// Returns false at once if the new export is missing.
async fn await_withdrawal(store: &Arc<dyn Store>, one: &ExportMove) -> Result<bool, StoreError> {
    if store.get(&keys::record(&one.new)).await?.is_none() {
        return Ok(false);
    }
    let old = keys::record(&one.old);
    let mut changes = follow(store.clone(), &old);
    while store.get(&old).await?.is_some() {
        changes.recv().await;
    }
    Ok(true)
}

/// The line for a move that the command does not live to see.
pub(super) fn pending(ExportMove { old, new }: &ExportMove) -> String {
    let id = shown(&old.id().to_string());
    format!("{id} of {} stays published until {} has published it\n", old.from, new.from)
}
