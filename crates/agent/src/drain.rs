//! Asks the collectors whether they have dropped the exports that this host has withdrawn. Outside
//! a round of the gate, nothing is read or written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, interval_at, timeout};

use super::executor::since_1970;
use quorate_base::ident::{HostName, shown_up_to};
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Change, LeaseId, Op, Store, StoreError, Txn};
use quorate_base::{secrets, task};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::acks::{self, Request};
use quorate_exchange::exports::convergence::{ConvergenceRecord, FailedDrain, WHY_MAX};
use quorate_exchange::exports::drains::collectors::Collectors;
use quorate_exchange::exports::records::keys;
use quorate_services::{DrainReport, Round};

/// The request of a killed agent disappears after this time.
const REQUEST_LEASE: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

/// The answers so far, with the number of their round.
type Answers = Option<(u64, Collectors)>;

/// The channels of the task, which ends when they are dropped.
pub(super) struct Drain {
    pub(super) round: watch::Sender<Round>,
    pub(super) answers: watch::Receiver<Answers>,
    /// For the host's report, from which a deploy learns of it.
    pub(super) last_failure: Option<FailedDrain>,
}

impl Drain {
    pub(super) fn start(store: Arc<dyn Store>, host: HostName) -> Self {
        let (round, rounds) = watch::channel(Round::default());
        let (sender, answers) = watch::channel(None);
        task::spawn(Asker { store, host, answers: sender, lease: None }.run(rounds));
        Drain { round, answers, last_failure: None }
    }

    pub(super) fn note(&mut self, report: &DrainReport) {
        if !report.is_complete {
            let mut text = report.text.clone();
            secrets::hide_in(&mut text);
            let at_ms = u64::try_from(since_1970().as_millis()).unwrap_or_default();
            self.last_failure = Some(FailedDrain { at_ms, text: shown_up_to(&text, WHY_MAX) });
        }
    }
}

struct Asker {
    store: Arc<dyn Store>,
    host: HostName,
    answers: watch::Sender<Answers>,
    lease: Option<LeaseId>,
}

impl Asker {
    async fn run(mut self, mut rounds: watch::Receiver<Round>) {
        loop {
            let round = rounds.borrow_and_update().clone();
            tokio::select! {
                changed = rounds.changed() => if changed.is_err() { return },
                () = self.keep_asking(&round), if !round.exports.is_empty() => {}
            }
            if let Some(lease) = self.lease.take() {
                // If this fails, the lease expires.
                drop(timeout(REVOKE_TIMEOUT, self.store.revoke(lease)).await);
            }
        }
    }

    /// Never returns. The gate has the time limit.
    async fn keep_asking(&mut self, round: &Round) {
        let mut backoff = Backoff::brief();
        loop {
            if let Err(error) = self.ask(round).await {
                tracing::debug!(%error, "cannot ask the collecting hosts, retrying");
            }
            backoff.wait().await;
        }
    }

    /// Passes on the answers. Returns if the host must ask again.
    async fn ask(&mut self, round: &Round) -> Result<(), StoreError> {
        let revision = self.withdrawal(round).await?;
        let mut reports = follow(self.store.clone(), &keys::convergence_prefix());
        let mut claims = follow(self.store.clone(), &PerHost::Host.all());
        let mut hosts = BTreeMap::new();
        for first in [reports.recv().await, claims.recv().await] {
            let Some(FollowEvent::Reset(all)) = first else { return Ok(()) };
            all.entries.into_iter().for_each(|entry| update(&mut hosts, Change::Put(entry)));
        }

        let mut renewals = interval_at(Instant::now() + RENEWAL_INTERVAL, RENEWAL_INTERVAL);
        let mut request = Request::for_drain(&round.exports, revision);
        let mut id = None;
        loop {
            let collectors = Collectors::of(&hosts, &round.exports, &self.host, id);
            let names: BTreeSet<_> = collectors.0.keys().map(ToString::to_string).collect();
            if !collectors.have_answered() && !names.is_subset(&request.collectors) {
                request.collectors = names;
                id = Some(self.post(&request).await?);
            }
            self.answers.send_replace(Some((round.number, collectors)));

            let event = tokio::select! {
                event = reports.recv() => event,
                event = claims.recv() => event,
                _ = renewals.tick() => {
                    if let Some(lease) = self.lease {
                        self.store.refresh(lease).await?;
                    }
                    continue;
                }
            };
            let Some(FollowEvent::Changes(batch)) = event else { return Ok(()) };
            batch.changes.into_iter().for_each(|change| update(&mut hosts, change));
        }
    }

    /// Waits until the exports have left the store. Returns the revision of the publisher record.
    async fn withdrawal(&self, round: &Round) -> Result<i64, StoreError> {
        let publisher = keys::publisher(&self.host);
        let mut changes = follow(self.store.clone(), &publisher);
        for export in &round.exports {
            while self.store.get(&keys::record(export)).await?.is_some() {
                changes.recv().await;
            }
        }
        Ok(self.store.get(&publisher).await?.map_or(0, |entry| entry.revision))
    }

    async fn post(&mut self, request: &Request) -> Result<i64, StoreError> {
        self.lease = Some(self.store.grant(REQUEST_LEASE).await?);
        let key = acks::host_key(&self.host);
        let put = Op::Put { key, value: request.encode(), lease: self.lease };
        Ok(self.store.txn(Txn { when: Vec::new(), then: vec![put] }).await?.revision)
    }
}

fn update(hosts: &mut BTreeMap<HostName, KnownHost>, change: Change) {
    let (key, value) = match change {
        Change::Put(entry) => (entry.key, Some(entry.value)),
        Change::Delete { key } => (key, None),
    };
    if let Some(host) = keys::convergence_of(&key) {
        hosts.entry(host).or_default().record = value.and_then(|it| ConvergenceRecord::decode(&it));
    } else if let Some(Ok(host)) = PerHost::Host.host(&key).map(|name| HostName::parse(&name)) {
        hosts.entry(host).or_default().online = value.is_some();
    }
}
