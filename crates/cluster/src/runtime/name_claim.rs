//! Claims this host's name in the cluster. The claim is the key `host/NAME`, with a lease that a
//! task keeps alive. If the lease is lost, the task claims the name again. It never takes a name
//! that another agent holds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Context, fault};
use crate::StartError;
use crate::leader::writes::{self, NameClaim};
use crate::name_claim::{self, Asking};
use crate::records::keys::{self, HostRecord, PerHost};
use crate::topology::status::Role;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Rejection, Store, StoreError};

/// How long a name stays taken after its agent last refreshed the lease.
pub(super) const TTL: Duration = Duration::from_secs(10);
/// How often the lease is refreshed. The lease stays valid even if two refreshes in a row fail.
const REFRESH: Duration = Duration::from_secs(3);
/// The pause before a rejected claim is tried again. The other agent may be about to stop.
const AGAIN: Duration = Duration::from_secs(1);

/// Why this host could not claim its name.
pub(super) enum ClaimError {
    /// Another agent has the name.
    Taken(StartError),
    /// The store did not answer.
    Store(StoreError),
}

impl From<StoreError> for ClaimError {
    fn from(error: StoreError) -> Self {
        ClaimError::Store(error)
    }
}

/// Claims this host's name. The claim succeeds if the name is free, or is held by an earlier agent
/// with the same state directory.
pub(super) async fn claim(agent: &Context) -> Result<NameClaim, ClaimError> {
    let key = PerHost::Host.of(&agent.host);
    let (lease, seen) = tokio::join!(agent.store.grant(TTL), agent.store.range(&key));
    let (lease, mut snapshot) = (lease?, seen?);
    let own = record(agent);
    let asking = Asking {
        host: &agent.host,
        instance: &own.instance,
        machine: &own.machine,
        place: &own.place,
        folder: agent.folder.path(),
    };
    // The loop repeats only if another writer has changed the key in the meantime.
    loop {
        let current = snapshot.get(&key);
        if let Some(entry) = current {
            let holder: Option<HostRecord> = keys::read(&entry.value);
            if let Some(error) = name_claim::refusal(asking, holder.as_ref()) {
                // Ignore errors: the unused lease also expires by itself.
                drop(agent.store.revoke(lease).await);
                return Err(ClaimError::Taken(error));
            }
        }
        let seen = current.map(|entry| entry.revision);
        let committed = agent.store.txn(writes::claim(&agent.host, &own, seen, lease)).await?;
        if committed.applied {
            fault::point("claimed");
            if let Err(error) = agent.folder.update(|identity| identity.renamable = false) {
                tracing::debug!(%error, "cannot tie the state directory to the host name");
            }
            return Ok(NameClaim { lease, revision: committed.revision });
        }
        snapshot = agent.store.range(&key).await?;
    }
}

fn record(agent: &Context) -> HostRecord {
    HostRecord {
        v: keys::VERSION,
        instance: agent.instance.clone(),
        machine: agent.machine.clone(),
        place: agent.folder.place(),
        boot: super::state_folder::boot(),
        pid: std::process::id(),
        started: agent.started,
        client: agent.addresses.client.clone(),
        peer: agent.addresses.peer.clone(),
        zone: agent.settings.zone.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        etcd: agent.etcd.program.as_ref().map(|e| e.version.to_string()),
        lacks_restore_tool: agent.etcd.program.iter().any(|etcd| etcd.restore_tool().is_none()),
        key: agent.tls.key_digest().unwrap_or_default(),
        members_only: agent.folder.identity().members_only,
        trust: agent.tls.rests_on(),
    }
}

/// Waits until the agent has found its cluster. Then claims the host name, and keeps it until this
/// future is dropped.
pub(super) async fn run(agent: Arc<Context>) {
    let mut settled = agent.signals.cluster_confirmed.subscribe();
    if settled.wait_for(|known| *known).await.is_err() {
        return;
    }
    let mut current = *agent.signals.claim.borrow();
    let mut backoff = Backoff::default();
    let mut has_warned = false;
    loop {
        let claimed = match current.take() {
            Some(held) => Ok(held),
            None => claim(&agent).await,
        };
        agent.signals.claim_attempted.send_replace(true);
        let held = match claimed {
            Ok(held) => held,
            Err(ClaimError::Taken(error)) => {
                agent.set_role(Role::Blocked, Some(error.to_string()));
                tokio::time::sleep(AGAIN).await;
                continue;
            }
            Err(ClaimError::Store(error)) => {
                if matches!(error, StoreError::Refused(Rejection::DatabaseFull(_))) && !has_warned {
                    has_warned = true;
                    tracing::warn!(%error, "cannot register this host in the cluster, retrying");
                } else {
                    tracing::debug!(%error, "cannot register the host name in the cluster yet");
                }
                backoff.wait().await;
                continue;
            }
        };
        agent.signals.claim.send_replace(Some(held));
        backoff = Backoff::default();
        has_warned = false;
        keep(&agent, held).await;
        tracing::info!("renewing this host's registration in the cluster");
        agent.signals.claim.send_replace(None);
    }
}

/// Keeps refreshing the lease. Returns when the lease is lost. Also returns when this host's
/// details have changed, so that the caller can write them to the key `host/NAME`.
async fn keep(agent: &Context, claim: NameClaim) {
    let (mut pause, mut lost) = (REFRESH, None);
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = agent.signals.reclaim.notified() => return,
        }
        let began = Instant::now();
        match agent.store.refresh(claim.lease).await {
            // Keep trying, since the lease may still exist. Leases do not expire while the cluster
            // has no quorum.
            Err(error) if error != StoreError::LeaseGone => {
                if lost.is_none() {
                    tracing::warn!(%error, "cannot reach the cluster, retrying");
                }
                // The call has had its own pauses, unless the store has rejected it.
                pause = REFRESH.saturating_sub(began.elapsed());
                lost.get_or_insert(began);
            }
            result => {
                if let Some(since) = lost.take() {
                    let seconds = since.elapsed().as_secs();
                    tracing::info!("the cluster answers again after {seconds} s");
                }
                if result.is_err() {
                    return;
                }
                pause = REFRESH;
            }
        }
    }
}
