//! On a voter, withdraws the exports that the newest deploy has moved away from offline hosts.
//!
//! The voters do this, because a deployer may not write exports, and its command may end before the
//! new export is published. Each attempt compares what it has read, so all voters can try at once.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::watch;

use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Compare, Store, StoreError};
use quorate_base::task;
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::export_move::ExportMove;
use quorate_exchange::deploys::{self, Deploys};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::requests::listing::StoredSettings;
use quorate_exchange::exports::requests::purge;

/// Starts the task. It ends with the sender of `is_voter`.
pub(crate) fn start(store: Arc<dyn Store>, mut is_voter: watch::Receiver<bool>) {
    task::spawn(async move {
        while is_voter.wait_for(|is_voter| *is_voter).await.is_ok() {
            tokio::select! {
                () = follow_deploys(&store) => return,
                _ = is_voter.wait_for(|is_voter| !*is_voter) => {}
            }
        }
    });
}

async fn follow_deploys(store: &Arc<dyn Store>) {
    let mut events = follow(store.clone(), &deploys::prefix());
    let mut deploys = Deploys::default();
    loop {
        let moves = deploys.newest().map_or(&[][..], |(_, record)| &record.moves);
        let event = tokio::select! {
            event = events.recv() => event,
            _ = join_all(moves.iter().map(|one| carry_out(store, one))), if !moves.is_empty() => {
                events.recv().await
            }
        };
        match event {
            Some(FollowEvent::Reset(all)) => deploys = Deploys::new(&all.entries),
            Some(FollowEvent::Changes(batch)) => {
                batch.changes.iter().for_each(|change| deploys.change(change));
            }
            Some(FollowEvent::Lost(_)) => {}
            None => return,
        }
    }
}

enum Attempt {
    Withdrawn,
    /// The old export is gone, its host is online, or the new export is missing.
    NotDue,
    /// The old host's records have changed since they were read.
    Overtaken,
}

/// Makes an attempt whenever the new export appears, or the old host goes offline.
async fn carry_out(store: &Arc<dyn Store>, one: &ExportMove) {
    let mut records = follow(store.clone(), &keys::record(&one.new));
    let mut claims = follow(store.clone(), &PerHost::Host.of(one.old.from.as_str()));
    loop {
        tokio::select! {
            Some(_) = records.recv() => {}
            Some(_) = claims.recv() => {}
            else => return,
        }

        let mut backoff = Backoff::default();
        loop {
            match withdraw(&**store, one).await {
                Ok(Attempt::NotDue) => break,
                Ok(Attempt::Withdrawn) => {
                    let (export, from, to) = (one.old.id(), &one.old.from, &one.new.from);
                    tracing::info!(%export, %from, %to, "withdrew an export that has moved");
                    break;
                }
                Ok(Attempt::Overtaken) => {}
                Err(error) => tracing::debug!(%error, "cannot withdraw a moved export, retrying"),
            }
            backoff.wait().await;
        }
    }
}

async fn withdraw(store: &dyn Store, one: &ExportMove) -> Result<Attempt, StoreError> {
    let (host, old) = (&one.old.from, keys::record(&one.old));
    let claim = PerHost::Host.of(host.as_str());
    if store.get(&claim).await?.is_some() || store.get(&old).await?.is_none() {
        return Ok(Attempt::NotDue);
    }
    let Some(new) = store.get(&keys::record(&one.new)).await? else {
        return Ok(Attempt::NotDue);
    };

    // The summary is read before the records, so a change in between fails its condition.
    let parts = StoredSettings {
        presences: store.range(&keys::presence(host)).await?,
        publishers: store.range(&keys::publisher(host)).await?,
        records: store.range(&keys::records_prefix()).await?,
        ..StoredSettings::default()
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
