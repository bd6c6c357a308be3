//! Waits after each step until the hosts that collect its exports have applied them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::{Instant, interval_at, timeout};

use super::wait::{Hosts, LAST_LOOK, PROGRESS, VERY_LONG, update_hosts};
use crate::cli::remote;
use crate::cli::request::CommandError;
use crate::fleet::known::{Known, silent};
use crate::stderr::tell;
use quorate_base::ident::HostName;
use quorate_base::store::follow::follow;
use quorate_base::store::{LeaseId, Op, Store, StoreError, Txn};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploy::DeployRecord;
use quorate_exchange::deploy::collectors::{self, Forecasts, Outcome};
use quorate_exchange::deploy::progress::{HostState, KnownHost};
use quorate_exchange::deploy::rollout::TimeLimit;
use quorate_exchange::exchange::acks::{self, Ack, Request};
use quorate_exchange::exchange::records::keys;

/// The request of a killed command disappears after this time.
const REQUEST_LEASE: Duration = Duration::from_secs(15);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a rollout waits to learn what already fails. A busy host answers too.
const SURVEY_LIMIT: Duration = Duration::from_secs(10);

/// The collecting hosts during one rollout or rollback.
#[derive(Default)]
pub(super) struct Collectors {
    /// The prediction for all steps together.
    plan: Forecasts,
    /// The failures and holds of each host that fail no step.
    tolerated: BTreeMap<HostName, Ack>,
    /// How many holds each host had at its last answer.
    held: BTreeMap<HostName, usize>,
}

/// A step whose own hosts have finished.
pub(super) struct FinishedStep<'a> {
    /// The cluster before the step. `None` if an earlier command has begun the step.
    pub(super) before: Option<&'a Known>,
    pub(super) hosts: &'a BTreeMap<HostName, HostState>,
    /// The prediction for this step alone.
    pub(super) forecasts: &'a Forecasts,
}

/// What has become of the exports of one step.
#[derive(Default)]
pub(super) struct Collected {
    pub(super) outcomes: BTreeMap<HostName, Outcome>,
    /// The hosts whose exports the step has changed.
    pub(super) exporters: BTreeSet<HostName>,
}

impl Collectors {
    /// Asks the collecting hosts what fails before the first step. `begun` is the record of an
    /// interrupted rollout of the same files.
    pub(super) async fn survey(
        store: &Arc<dyn Store>,
        known: &Known,
        plan: Forecasts,
        begun: Option<&DeployRecord>,
    ) -> Result<Self, CommandError> {
        let mut hosts = known.hosts.clone();
        hosts.retain(|_, host| host.topics().is_some_and(|topics| !topics.is_empty()));
        if let Some(begun) = begun {
            hosts.retain(|name, _| begun.troubled_collectors.contains(name.as_str()));
        }
        let topics = all_topics(&hosts);
        let is_open = |_: &HostName, host: &KnownHost, id| match host.ack(id) {
            None if host.absence().is_none() => Standing::Open,
            _ => Standing::Over,
        };
        let id = ask(store, &mut hosts, topics, 0, SURVEY_LIMIT, &is_open).await?;

        let mut all = Collectors::with_plan(plan);
        for (name, host) in &hosts {
            let mut ack = host.ack(id).cloned().unwrap_or_default();
            // An absent host may return during the rollout, with the failures of its last report.
            if let Some(status) = host.status().filter(|it| !ack.done && it.failures > ack.failures)
            {
                ack.failures = status.failures;
                ack.failed.clone_from(&status.failed);
            }
            all.held.insert(name.clone(), ack.held);
            ack.held += all.plan.get(name).map_or(0, |it| it.new_holds);
            all.tolerated.insert(name.clone(), ack);
        }
        Ok(all)
    }

    /// Tolerates only the holds that `plan` predicts.
    pub(super) fn with_plan(plan: Forecasts) -> Self {
        let mut tolerated = BTreeMap::new();
        for (host, forecast) in &plan {
            tolerated.insert(host.clone(), Ack { held: forecast.new_holds, ..Ack::default() });
        }
        Collectors { plan, tolerated, held: BTreeMap::new() }
    }

    /// Waits for the hosts that collect what the step has changed. With `ends_on_failure`, the
    /// first failure ends the wait.
    pub(super) async fn wait(
        &mut self,
        store: &Arc<dyn Store>,
        step: FinishedStep<'_>,
        limit: Duration,
        ends_on_failure: bool,
    ) -> Result<Collected, CommandError> {
        let now = Known::read(&**store).await?;
        let before = step.before.map_or(&[][..], |known| &known.exports);
        let mut changed = collectors::changed(before, &now.exports);
        changed.retain(|export| step.hosts.contains_key(&export.address.from));
        let mut hosts = now.hosts.clone();
        hosts.retain(|name, host| {
            // Nobody knows any more what an interrupted step has withdrawn.
            let may_have_lost = step.before.is_none()
                && self.plan.contains_key(name)
                && host.topics().is_some_and(|topics| !topics.is_empty());
            // An older agent reports no topics.
            let planned = self.plan.get(name).filter(|_| host.topics().is_none());
            let forecast = step.forecasts.get(name).or(planned);
            may_have_lost || collectors::is_affected(host, forecast, &changed)
        });
        let topics = match step.before {
            Some(_) => changed.iter().map(|export| export.address.slot().to_string()).collect(),
            None => all_topics(&hosts),
        };

        for (name, forecast) in step.forecasts {
            let held = self.held.entry(name.clone()).or_default();
            *held += forecast.new_holds;
            let tolerated = self.tolerated.entry(name.clone()).or_default();
            tolerated.held = tolerated.held.max(*held);
        }
        let nothing = Ack::default();
        let judge = |name: &HostName, host: &KnownHost, id| {
            Outcome::of(host, id, self.tolerated.get(name).unwrap_or(&nothing))
        };
        let standing = |name: &HostName, host: &KnownHost, id| match judge(name, host, id) {
            Outcome::Late(_) => Standing::Open,
            outcome if outcome.fails_step() && ends_on_failure => Standing::Decisive,
            _ => Standing::Over,
        };
        let id = ask(store, &mut hosts, topics, now.published, limit, &standing).await?;

        let mut collected = Collected::default();
        for (name, host) in &hosts {
            collected.outcomes.insert(name.clone(), judge(name, host, id));
            self.held.extend(host.ack(id).map(|ack| (name.clone(), ack.held)));
        }
        if step.before.is_some() {
            collected.exporters.extend(changed.iter().map(|export| export.address.from.clone()));
        }
        Ok(collected)
    }
}

impl Collected {
    pub(super) fn has_failed(&self) -> bool {
        self.outcomes.values().any(Outcome::fails_step)
    }

    /// The lines for the hosts about which `states` does not say enough.
    pub(super) fn text(&self, states: &BTreeMap<HostName, HostState>) -> String {
        let news = self
            .outcomes
            .iter()
            .filter(|(host, it)| it.fails_step() || !states.contains_key(*host));
        remote::lines(news.map(|(host, outcome)| (host, outcome.text())))
    }

    pub(super) fn add_to(&self, document: &mut Json) {
        let entry = |(host, outcome): (&HostName, &Outcome)| {
            let text = outcome.text();
            json!({"host": host.as_str(), "state": outcome.word(), "text": text})
        };
        if !self.outcomes.is_empty() {
            document["collectors"] = self.outcomes.iter().map(entry).collect();
        }
    }
}

fn all_topics(hosts: &Hosts) -> BTreeSet<String> {
    hosts.values().filter_map(KnownHost::topics).flatten().cloned().collect()
}

/// Whether the wait for a host goes on.
#[derive(PartialEq, Eq)]
enum Standing {
    Open,
    Over,
    /// The answers of the other hosts no longer matter.
    Decisive,
}

/// Keeps a request in the store, and `hosts` up to date, until no host is open or `limit` has
/// passed. Returns the revision that identifies the request.
async fn ask(
    store: &Arc<dyn Store>,
    hosts: &mut Hosts,
    topics: BTreeSet<String>,
    revision: i64,
    limit: Duration,
    standing: &dyn Fn(&HostName, &KnownHost, i64) -> Standing,
) -> Result<i64, CommandError> {
    if hosts.values().all(|host| host.absence().is_some()) {
        return Ok(0);
    }
    let request = Request::new(hosts.keys().map(ToString::to_string).collect(), topics, revision);
    let mut reports = follow(store.clone(), &keys::convergence_prefix());
    let mut claims = follow(store.clone(), &PerHost::Host.all());
    let (mut lease, mut id) = post(&**store, &request).await.map_err(silent)?;

    let start = Instant::now();
    let mut ticks = interval_at(start + PROGRESS, PROGRESS);
    let mut renewals = interval_at(start + RENEWAL_INTERVAL, RENEWAL_INTERVAL);
    let mut time_limit = TimeLimit::new(limit);
    let mut shown = String::new();
    loop {
        hosts.retain(|name, _| request.collectors.contains(name.as_str()));
        let is_decided =
            hosts.iter().any(|(name, it)| standing(name, it, id) == Standing::Decisive);
        let open = hosts.iter().filter(|(name, it)| standing(name, it, id) == Standing::Open);
        let rule_wait = open.clone().filter_map(|(_, host)| host.rule_wait()).max();
        let open = Vec::from_iter(open.map(|(name, _)| name.as_str())).join(", ");
        if is_decided || open.is_empty() || time_limit.left(start.elapsed(), rule_wait).is_none() {
            break;
        }

        tokio::select! {
            Some(event) = reports.recv() => update_hosts(hosts, event, |it| it.record = None),
            Some(event) = claims.recv() => update_hosts(hosts, event, |it| it.online = false),
            _ = renewals.tick() => {
                let renewed = timeout(LAST_LOOK, store.refresh(lease)).await;
                if renewed == Ok(Err(StoreError::LeaseGone)) {
                    (lease, id) = post(&**store, &request).await.map_err(silent)?;
                }
            }
            _ = ticks.tick() => {
                let why = if rule_wait.is_some() { ", after the `wait` of a rule" } else { "" };
                let line = format!("waiting   for {open} to apply the exports{why}\n");
                let is_shown = start.elapsed() >= VERY_LONG || std::io::stderr().is_terminal();
                if line != shown && is_shown {
                    tell(&line);
                    shown = line;
                }
            }
        }
    }
    // If this fails, the lease expires.
    drop(timeout(LAST_LOOK, store.revoke(lease)).await);
    Ok(id)
}

async fn post(store: &dyn Store, request: &Request) -> Result<(LeaseId, i64), StoreError> {
    let lease = store.grant(REQUEST_LEASE).await?;
    let key = format!("{}{}", acks::deployer_prefix(), uuid::Uuid::new_v4().simple());
    let put = Op::Put { key, value: request.encode(), lease: Some(lease) };
    Ok((lease, store.txn(Txn { when: Vec::new(), then: vec![put] }).await?.revision))
}
