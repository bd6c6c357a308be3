//! Follows the hosts and the deploys while a rollout waits, and keeps its request to the collecting
//! hosts in the store.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep_until, timeout};

use crate::CommandError;
use crate::known::silent;
use crate::rollout::RolloutEvent;
use quorate_agent::api::host_list::{update_host, update_hosts};
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::{Change, LeaseId, Op, Store, StoreError, Txn};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::progress::{KnownHost, KnownHosts};
use quorate_exchange::deploys::{self, Deploys};
use quorate_exchange::exports::acks::{self, Request};
use quorate_exchange::exports::records::keys;

/// The request of a killed command disappears after this time.
const REQUEST_LEASE: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the store may take for a request without which a rollout can go on.
pub(super) const OPTIONAL_REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// The watches of one wait.
pub(super) struct RolloutWatch {
    store: Arc<dyn Store>,
    reports: Receiver<FollowEvent>,
    claims: Receiver<FollowEvent>,
    hosts: KnownHosts,
    records: Option<Receiver<FollowEvent>>,
    deploys: Deploys,
    request: Option<PostedRequest>,
}

struct PostedRequest {
    request: Request,
    lease: LeaseId,
    next_renewal: Instant,
}

impl RolloutWatch {
    pub(super) fn of_hosts(store: &Arc<dyn Store>, hosts: KnownHosts) -> Self {
        RolloutWatch {
            store: store.clone(),
            reports: follow(store.clone(), &keys::convergence_prefix()),
            claims: follow(store.clone(), &PerHost::Host.all()),
            hosts,
            records: None,
            deploys: Deploys::default(),
            request: None,
        }
    }

    pub(super) fn with_deploys(self) -> Self {
        RolloutWatch { records: Some(follow(self.store.clone(), &deploys::prefix())), ..self }
    }

    /// Stores the request until the watch ends.
    pub(super) async fn post(&mut self, request: Request) -> Result<RolloutEvent, CommandError> {
        let lease = self.store.grant(REQUEST_LEASE).await.map_err(silent)?;
        let key = format!("{}{}", acks::deployer_prefix(), uuid::Uuid::new_v4().simple());
        let put = Op::Put { key, value: request.encode(), lease: Some(lease) };
        let txn = Txn { when: Vec::new(), then: vec![put] };
        let committed = self.store.txn(txn).await.map_err(silent)?;

        let next_renewal = Instant::now() + RENEWAL_INTERVAL;
        self.request = Some(PostedRequest { request, lease, next_renewal });
        Ok(RolloutEvent::Asked(committed.revision))
    }

    /// Waits for a change, but not beyond `due`.
    pub(super) async fn next_event(&mut self, due: Instant) -> Result<RolloutEvent, CommandError> {
        loop {
            let renewal = self.request.as_ref().map(|posted| posted.next_renewal);
            let event = tokio::select! {
                Some(event) = self.reports.recv() => {
                    self.note_hosts(event, |host| host.record = None)
                }
                Some(event) = self.claims.recv() => {
                    self.note_hosts(event, |host| host.online = false)
                }
                Some(event) = async { self.records.as_mut()?.recv().await } => {
                    self.note_deploys(event)
                }
                () = sleep_until(renewal.unwrap_or(due)), if renewal.is_some() => {
                    self.renew().await?
                }
                () = sleep_until(due) => Some(RolloutEvent::Due),
            };
            if let Some(event) = event {
                return Ok(event);
            }
        }
    }

    pub(super) async fn end(self) {
        if let Some(posted) = self.request {
            // If this fails, the lease expires.
            drop(timeout(OPTIONAL_REQUEST_LIMIT, self.store.revoke(posted.lease)).await);
        }
    }

    /// Posts the request again if its lease has expired.
    async fn renew(&mut self) -> Result<Option<RolloutEvent>, CommandError> {
        let Some(mut posted) = self.request.take() else { return Ok(None) };
        let renewed = timeout(OPTIONAL_REQUEST_LIMIT, self.store.refresh(posted.lease)).await;
        if renewed == Ok(Err(StoreError::LeaseGone)) {
            return self.post(posted.request).await.map(Some);
        }
        posted.next_renewal += RENEWAL_INTERVAL;
        self.request = Some(posted);
        Ok(None)
    }

    fn note_hosts(
        &mut self,
        event: FollowEvent,
        clear: fn(&mut KnownHost),
    ) -> Option<RolloutEvent> {
        let FollowEvent::Changes(batch) = &event else {
            update_hosts(&mut self.hosts, event, clear);
            return Some(RolloutEvent::Hosts(self.hosts.clone()));
        };

        // This only finds the names of the hosts in the keys.
        let mut changed = KnownHosts::new();
        for change in &batch.changes {
            match change {
                Change::Put(entry) => update_host(&mut changed, &entry.key, None),
                Change::Delete { key } => update_host(&mut changed, key, None),
            }
        }
        update_hosts(&mut self.hosts, event, clear);
        for (name, host) in &mut changed {
            host.clone_from(self.hosts.get(name)?);
        }
        Some(RolloutEvent::Hosts(changed))
    }

    fn note_deploys(&mut self, event: FollowEvent) -> Option<RolloutEvent> {
        match event {
            FollowEvent::Reset(all) => self.deploys = Deploys::new(&all.entries),
            FollowEvent::Changes(batch) => {
                for change in &batch.changes {
                    self.deploys.change(change);
                }
            }
            FollowEvent::Lost(_) => return None,
        }
        Some(RolloutEvent::Deploys(self.deploys.clone()))
    }
}
