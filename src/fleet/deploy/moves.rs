//! Withdraws the exports that a deploy moves away from offline hosts.
//!
//! This runs beside the rollout, because a rule with `max: 1` applies nothing while it sees both
//! exports, and a step waits for that rule.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::agent::exchange::forbidden::may_write;
use crate::stderr::tell;
use quorate_base::ident::shown;
use quorate_base::store::follow::follow;
use quorate_base::store::{Compare, Store, StoreError};
use quorate_base::task;
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploy::preview::ExportMove;
use quorate_exchange::exchange::Address;
use quorate_exchange::exchange::records::keys;
use quorate_exchange::exchange::requests::listing::StoredSite;
use quorate_exchange::exchange::requests::purge;

/// The time limit for the requests of one attempt.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);

/// The moves of one rollout.
#[derive(Default)]
pub(super) struct ExportMover {
    planned: Vec<ExportMove>,
    running: Option<(CancellationToken, JoinHandle<()>)>,
}

impl ExportMover {
    /// Takes the moves of a check. They begin with [`Self::start`].
    pub(super) fn plan(&mut self, moves: &[ExportMove]) {
        self.planned = moves.to_vec();
    }

    /// Begins to wait for the new exports. Call this when the deploy is stored.
    pub(super) fn start(&mut self, store: &Arc<dyn Store>) {
        if self.running.is_some() || self.planned.is_empty() {
            return;
        }
        let (store, moves) = (Arc::clone(store), std::mem::take(&mut self.planned));
        let end = CancellationToken::new();
        let ended = end.clone();
        let task = task::spawn(async move {
            join_all(moves.iter().map(|one| carry_out(&store, one, &ended))).await;
        });
        self.running = Some((end, task));
    }

    /// Leaves the old exports alone, because the deploy is rolled back.
    pub(super) fn abandon(&mut self) {
        if let Some((_, task)) = self.running.take() {
            task.abort();
        }
    }

    /// Makes a last attempt, and names the exports that stay.
    pub(super) async fn finish(&mut self) {
        if let Some((end, task)) = self.running.take() {
            end.cancel();
            drop(task.await);
        }
    }
}

/// The warning for an export that no agent is going to withdraw.
pub(super) fn stays(export: &Address, why: &str) -> String {
    let (id, host) = (shown(&export.id().to_string()), &export.from);
    format!(
        "warning: {id} of {host} stays published, because {why}; to delete all exports of {host}, \
         run `quorate exports purge --from {host}` on a voter\n"
    )
}

/// Whether this login may withdraw the export. Without an answer, the attempt shows that.
pub(super) async fn may_withdraw(store: &dyn Store, export: &Address) -> bool {
    may_write(store, keys::own_prefix(&export.slot(), &export.from)).await.unwrap_or(true)
}

enum Attempt {
    Withdrawn,
    /// Somebody else has withdrawn it, or its host is back and does so itself.
    Needless,
    /// The new export is missing.
    TooEarly,
    /// The old host's records have changed since they were read.
    Overtaken,
}

async fn carry_out(store: &Arc<dyn Store>, one: &ExportMove, end: &CancellationToken) {
    let ExportMove { old, new } = one;
    let mut events = follow(Arc::clone(store), &keys::record(new));
    loop {
        let mut is_last = end.run_until_cancelled(events.recv()).await.flatten().is_none();
        let why = loop {
            match timeout(ATTEMPT_LIMIT, withdraw(&**store, one)).await {
                Ok(Ok(Attempt::Withdrawn)) => {
                    let id = shown(&old.id().to_string());
                    let (from, to) = (&old.from, &new.from);
                    return tell(format_args!("withdrew  {id} of {from}; {to} exports it now\n"));
                }
                Ok(Ok(Attempt::Needless)) => return,
                Ok(Ok(Attempt::TooEarly)) => {
                    break format!("{} has not published it yet", new.from);
                }
                Ok(Ok(Attempt::Overtaken)) if !is_last => is_last = end.is_cancelled(),
                Ok(Ok(Attempt::Overtaken)) => break "its host's records keep changing".to_owned(),
                Ok(Err(error)) => break format!("it cannot be deleted ({error})"),
                Err(_) => break "the store does not answer".to_owned(),
            }
        };
        if is_last {
            return tell(stays(old, &why));
        }
    }
}

async fn withdraw(store: &dyn Store, one: &ExportMove) -> Result<Attempt, StoreError> {
    let (host, old) = (&one.old.from, keys::record(&one.old));
    let claim = PerHost::Host.of(host.as_str());
    if store.get(&claim).await?.is_some() || store.get(&old).await?.is_none() {
        return Ok(Attempt::Needless);
    }
    let Some(new) = store.get(&keys::record(&one.new)).await? else {
        return Ok(Attempt::TooEarly);
    };

    // The summary is read before the records, so a change in between fails its condition.
    let parts = StoredSite {
        presences: store.range(&keys::presence(host)).await?,
        publishers: store.range(&keys::publisher(host)).await?,
        records: store.range(&keys::records_prefix()).await?,
        ..StoredSite::default()
    };
    let chunks = store.keys(&keys::bodies_prefix(host)).await?;
    for mut txn in purge::transactions(&parts, host, &[old], chunks) {
        txn.when.push(Compare::Missing(claim.clone()));
        txn.when.push(Compare::Revision(new.key.clone(), new.revision));
        if !store.txn(txn).await?.applied {
            return Ok(Attempt::Overtaken);
        }
    }
    Ok(Attempt::Withdrawn)
}
