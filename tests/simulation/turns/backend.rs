//! One backend: a model of its machine and of the engine, around the real turns, gate and locker.
//!
//! The site has `file[release]`, which notifies `exec[restart]`, and then `probe[health]` and an
//! export with `while`. Each release listens on a port of its own, which its probe and export name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::exchange::Address;
use quorate::exchange::convergence::{ConvergenceRecord, DeployStatus};
use quorate::gate::backends::{self, Backends, ExportContent};
use quorate::gate::collectors::Collectors;
use quorate::gate::{Gate, Offer, Subject};
use quorate::ident::{HostName, ResourceId};
use quorate::kind::health::{Health, Tally};
use quorate::locks::{self, Locker};
use quorate::protocol::status::verdict::{HostFacts, Purpose, assess};
use quorate::protocol::status::{ResourceStatus, State};
use quorate::spec::{Fields, Value};
use quorate::store::follow::FollowEvent;
use quorate::store::{Batch, LeaseId, StoreError};
use quorate::turns::{
    CheckHealth, PartRole, RecordedExport, RunState, Service, TurnEffect, TurnHost, Turns,
};
use quorate_base::spec::HealthTerms;

use super::Cluster;
use super::balancer::Balancer;

const LOCK: &str = "shop";
const FALL: u32 = 2;
const RISE: u32 = 2;
/// In seconds.
const PROBE_TIMEOUT: u64 = 12;
const DRAIN_LIMIT: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quality {
    Good,
    /// It needs most of the probe's `timeout` to start.
    Slow,
    /// It never answers.
    Bad,
    /// `validate` rejects its file.
    Rejected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Release {
    pub(super) number: i64,
    pub(super) quality: Quality,
}

impl Release {
    pub(super) const FIRST: Release = Release { number: 1, quality: Quality::Good };

    pub(super) fn port(self) -> i64 {
        self.number
    }

    pub(super) fn export_fields(self) -> Fields {
        Fields::from([("any", Value::Str(self.port().to_string()))])
    }
}

/// The deploy that the store has for a host.
#[derive(Clone, PartialEq)]
pub(super) struct HostDeploy {
    pub(super) id: u64,
    pub(super) sha256: String,
    pub(super) release: Release,
    pub(super) rolled_back: Option<u64>,
}

/// What the judge must see.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deed {
    /// The host withdraws a working backend for its turn.
    Unlists,
    Writes {
        release: Release,
        has_lock: bool,
        was_serving: bool,
    },
    Restarts {
        has_lock: bool,
        was_serving: bool,
        is_drained: bool,
    },
    Publishes(Release),
    /// `is_back` is false if the service works, but the store lacks its export.
    ReleasesLock {
        is_back: bool,
    },
}

pub(super) fn address(from: &HostName) -> Address {
    Address {
        channel: "default".into(),
        kind: "value".into(),
        from: from.clone(),
        name: "backend".into(),
    }
}

/// The resources of the site.
struct Ids {
    file: ResourceId,
    restart: ResourceId,
    probe: ResourceId,
}

pub(super) struct Backend {
    pub(super) name: HostName,
    /// The machine, with what survives the agent.
    on_disk: Release,
    started: Option<Release>,
    /// Whether the service has passed a check since its start.
    has_passed_check: bool,
    ready_at: u64,
    pub(super) owes_restart: bool,
    pub(super) is_hung: bool,
    pub(super) is_damaged: bool,
    pub(super) is_in_maintenance: bool,
    saved: Vec<u8>,
    deploy: Option<HostDeploy>,
    agent: Option<Agent>,
    /// The last report in the store.
    pub(super) report: Option<ConvergenceRecord>,
}

struct Agent {
    turns: Turns,
    gate: Gate,
    view: AgentView,
    /// The news of the store that are on their way. `None` without a watch.
    inbox: Option<Vec<Batch>>,
    guarded: BTreeSet<ResourceId>,
    may_restart: bool,
    /// Whether the service was restarted since its last turn or drain began.
    has_restarted: bool,
    /// Whether the probe has given up since that restart. The turn then ends without its export.
    has_timed_out: bool,
    /// Whether the host served until the drain of its present turn.
    has_unlisted: bool,
    /// When the run of the probe gives up. `None` while it waits for the restart.
    probe_deadline: Option<u64>,
}

/// The state of the engine and the monitor, and what the agent knows of the store.
struct AgentView {
    name: HostName,
    ids: Ids,
    deploy: Option<HostDeploy>,
    file: RunState,
    restart: RunState,
    probe: RunState,
    held: BTreeSet<ResourceId>,
    asks: bool,
    is_paused: bool,
    monitored_port: i64,
    tally: Tally,
    is_checked: bool,
    has_passed: bool,
    locker: Locker,
    is_published: bool,
    /// `None` while the store does not answer.
    online: Option<BTreeSet<HostName>>,
    /// All agents are new ones, so their exports say nothing more than their standing.
    no_exports: BTreeSet<Address>,
}

impl TurnHost for AgentView {
    fn name(&self) -> &HostName {
        &self.name
    }

    fn deploy(&self) -> Option<u64> {
        self.deploy.as_ref().map(|deploy| deploy.id)
    }

    fn is_graph_whole(&self) -> bool {
        true
    }

    fn is_paused(&self) -> bool {
        self.is_paused
    }

    fn is_cut_off(&self) -> bool {
        false
    }

    fn run_state(&self, id: &ResourceId) -> RunState {
        match id.kind() {
            "file" => self.file,
            "exec" if self.file == RunState::Busy => RunState::Busy,
            "exec" => self.restart,
            _ => self.probe,
        }
    }

    fn waiting_resources(&self) -> &BTreeSet<ResourceId> {
        &self.held
    }

    fn asks_to_interrupt(&self, _: &ResourceId) -> bool {
        self.asks
    }

    fn can_reload(&self, _: &ResourceId) -> Option<bool> {
        None
    }

    fn health(&self, _: &ResourceId) -> CheckHealth {
        match self.tally.health() {
            Health::Healthy if self.has_passed => CheckHealth::Confirmed,
            Health::Healthy => CheckHealth::Healthy,
            Health::Unhealthy => CheckHealth::Unhealthy,
            _ if self.is_checked => CheckHealth::Undecided,
            _ => CheckHealth::Unchecked,
        }
    }

    fn is_published(&self, _: &Address) -> bool {
        self.is_published
    }

    fn is_refused(&self, _: &Address) -> bool {
        false
    }

    fn locker(&self) -> Option<&Locker> {
        Some(&self.locker)
    }

    fn is_online(&self, host: &HostName) -> Option<bool> {
        self.online.as_ref().map(|online| online.contains(host))
    }

    fn is_decommissioned(&self, _: &HostName) -> bool {
        false
    }

    fn stored_exports(&self) -> Option<&BTreeSet<Address>> {
        self.online.is_some().then_some(&self.no_exports)
    }
}

impl AgentView {
    fn start_monitor(&mut self, port: i64, was_unhealthy: bool) {
        self.monitored_port = port;
        self.tally = Tally::new(FALL, RISE);
        if was_unhealthy {
            self.tally.resume_unhealthy();
        }
        self.is_checked = false;
        self.has_passed = false;
    }

    fn is_confirmed(&self) -> bool {
        self.health(&self.ids.probe) == CheckHealth::Confirmed
    }
}

impl Agent {
    fn new(name: &HostName, saved: &[u8]) -> Agent {
        let ids = Ids {
            file: ResourceId::new("file", "release"),
            restart: ResourceId::new("exec", "restart"),
            probe: ResourceId::new("probe", "health"),
        };
        let view = AgentView {
            name: name.clone(),
            ids,
            deploy: None,
            file: RunState::Busy,
            restart: RunState::Done,
            probe: RunState::Busy,
            held: BTreeSet::new(),
            asks: false,
            is_paused: false,
            monitored_port: 0,
            tally: Tally::new(FALL, RISE),
            is_checked: false,
            has_passed: false,
            locker: Locker::new(name.clone()),
            is_published: false,
            online: None,
            no_exports: BTreeSet::new(),
        };
        Agent {
            turns: Turns::recall(saved),
            gate: Gate::default(),
            view,
            inbox: None,
            guarded: BTreeSet::new(),
            may_restart: false,
            has_restarted: false,
            has_timed_out: false,
            has_unlisted: false,
            probe_deadline: None,
        }
    }

    fn load(&mut self, deploy: &HostDeploy, has_template: bool) {
        let release = deploy.release;
        let old = self.view.deploy.replace(deploy.clone());
        if old.is_some_and(|old| old.release == release) {
            return;
        }

        let AgentView { name, ids, .. } = &self.view;
        let export = backends::Backend {
            terms: HealthTerms {
                check: ids.probe.clone(),
                services: None,
                drain_limit: DRAIN_LIMIT,
                linger: Duration::from_secs(1),
            },
            services: [ids.restart.clone()].into(),
            content: Some(ExportContent {
                fields: release.export_fields(),
                ..ExportContent::default()
            }),
            declared_as: address(name),
        };
        let digest = if has_template {
            format!("{}-{name}", release.number)
        } else {
            release.number.to_string()
        };
        let mut service = Service { lock: Some(LOCK.to_owned()), ..Service::default() };
        service.parts.insert(ids.file.clone(), PartRole::default());
        service.definitions.parts.insert(ids.file.to_string(), digest.clone());
        let probe = BTreeMap::from([("port".to_owned(), release.port().into())]);
        service.definitions.checks.insert(ids.probe.to_string(), Some(probe));
        service.definitions.exports.push(RecordedExport::of(&address(name), &export));
        service.public_digest = digest;

        self.turns.declare_exports(Backends::from([(address(name), export)]), BTreeSet::new());
        self.turns.declare_services([(ids.restart.clone(), service)].into(), name);
        self.view.file = RunState::Busy;
        self.run_probe();
        self.carry_out(Vec::new());
    }

    fn run_probe(&mut self) {
        self.view.probe = RunState::Busy;
        self.probe_deadline = None;
    }

    fn carry_out(&mut self, effects: Vec<TurnEffect>) {
        let view = &mut self.view;
        if let Some(restrictions) = self.turns.take_restrictions(&mut self.gate, view) {
            let recorded = restrictions.probes.get(&view.ids.probe).and_then(Option::as_ref);
            let port = match recorded.and_then(|fields| fields.get("port")) {
                Some(Value::Int(port)) => *port,
                _ => view.deploy.as_ref().map_or(0, |deploy| deploy.release.port()),
            };
            if port != view.monitored_port {
                view.start_monitor(port, view.tally.health() == Health::Unhealthy);
            }
            self.guarded = restrictions.guarded;
        }
        if !self.guarded.contains(&view.ids.file) && view.held.remove(&view.ids.file) {
            view.file = RunState::Busy;
        }

        for effect in effects {
            match effect {
                TurnEffect::Open { .. } => {
                    self.may_restart = true;
                    self.has_restarted = false;
                }
                TurnEffect::Prove { .. } => {
                    self.may_restart = false;
                    self.view.start_monitor(self.view.monitored_port, true);
                }
                TurnEffect::Recheck { .. } => {
                    self.may_restart = false;
                    self.view.has_passed = false;
                }
                TurnEffect::RunAgain(_) => {}
                TurnEffect::Finished | TurnEffect::Drained(_) => continue,
            }
            self.run_probe();
        }
    }

    fn subject(&self) -> Subject {
        Subject::Resource(self.view.ids.restart.clone())
    }

    fn is_converged(&self) -> bool {
        let view = &self.view;
        ![view.file, view.restart, view.probe].contains(&RunState::Busy)
            && self.turns.wanting_services().next().is_none()
            && self.turns.checking_service().is_none()
    }

    fn report(&self) -> Option<ConvergenceRecord> {
        let view = &self.view;
        let is_unhealthy = view.tally.health() == Health::Unhealthy;
        let mut resources = Vec::new();
        for (id, has_failed) in [
            (&view.ids.file, view.file == RunState::Failed),
            (&view.ids.probe, view.probe == RunState::Failed || is_unhealthy),
        ] {
            if has_failed && self.is_converged() {
                let state = State::Failed.into();
                resources.push(ResourceStatus { id: id.to_string(), state, ..Default::default() });
            }
        }
        let verdict = assess(HostFacts { resources: &resources, ..HostFacts::default() });
        let failed: Vec<String> =
            verdict.failures(Purpose::DeployStep).map(|problem| problem.subject.clone()).collect();

        let deploy = view.deploy.as_ref()?;
        let mut record = ConvergenceRecord::new(0, "", self.is_converged());
        record.collects = Some(BTreeSet::new());
        record.turns = self.turns.report(view);
        Some(record.with_deploy(DeployStatus {
            follows: true,
            id: Some(deploy.id),
            sha256: Some(deploy.sha256.clone()),
            rolled_back: deploy.rolled_back,
            failures: failed.len(),
            failed,
            ..DeployStatus::default()
        }))
    }
}

impl Backend {
    pub(super) fn new(name: HostName) -> Backend {
        Backend {
            agent: Some(Agent::new(&name, &[])),
            name,
            on_disk: Release::FIRST,
            started: Some(Release::FIRST),
            has_passed_check: false,
            ready_at: 0,
            owes_restart: false,
            is_hung: false,
            is_damaged: false,
            is_in_maintenance: false,
            saved: Vec::new(),
            deploy: None,
            report: None,
        }
    }

    pub(super) fn is_powered(&self) -> bool {
        self.started.is_some()
    }

    pub(super) fn last_started(&self) -> Option<Release> {
        self.started
    }

    pub(super) fn works(&self, cluster: &Cluster) -> bool {
        let is_broken = self.is_hung || self.is_damaged || cluster.is_database_down;
        let is_good = self.started.is_some_and(|release| release.quality != Quality::Bad);
        is_good && !is_broken && cluster.now >= self.ready_at
    }

    fn start_service(&mut self, cluster: &Cluster) {
        self.has_passed_check = false;
        self.started = Some(self.on_disk);
        self.is_hung = false;
        self.ready_at = cluster.now + if self.on_disk.quality == Quality::Slow { 8 } else { 2 };
    }

    pub(super) fn kill_agent(&mut self) {
        self.agent = None;
    }

    pub(super) fn lose_power(&mut self) {
        self.kill_agent();
        self.started = None;
    }

    /// Returns whether there was anything to mend. A machine boots with the files that it has.
    pub(super) fn mend(&mut self, cluster: &Cluster) -> bool {
        let had_fault = self.agent.is_none() || self.is_damaged || self.is_in_maintenance;
        self.is_damaged = false;
        self.is_in_maintenance = false;
        if !self.is_powered() {
            self.start_service(cluster);
        }
        self.agent.get_or_insert_with(|| Agent::new(&self.name, &self.saved));
        had_fault
    }

    /// One check of the monitor.
    pub(super) fn check(&mut self, cluster: &Cluster) -> Result<(), String> {
        let works = self.works(cluster);
        let Some(Agent { view, .. }) = &mut self.agent else { return Ok(()) };
        view.is_checked = true;
        if works && self.started.is_some_and(|release| release.port() == view.monitored_port) {
            view.tally.pass();
            view.has_passed = true;
            self.has_passed_check = true;
            return Ok(());
        }

        view.tally.fail(true);
        // A service that has passed stays healthy while its next release waits for a turn.
        let is_waiting = view.held.contains(&view.ids.file) && !self.owes_restart;
        if works && is_waiting && self.has_passed_check {
            return Err(format!("{} probes a release that it has not started", self.name));
        }
        Ok(())
    }

    pub(super) fn hear(&mut self, news: &[Batch]) {
        if let Some(inbox) = self.agent.as_mut().and_then(|agent| agent.inbox.as_mut()) {
            inbox.extend_from_slice(news);
        }
    }

    pub(super) fn hear_collectors(&mut self, collectors: Collectors) {
        if let Some(Agent { gate, .. }) = &mut self.agent {
            gate.hear(gate.round().number, collectors);
        }
    }

    /// One round of the agent's loop. With `is_slow`, no message passes in this round.
    pub(super) fn work(
        &mut self,
        cluster: &mut Cluster,
        deploy: HostDeploy,
        is_slow: bool,
    ) -> Vec<Deed> {
        let mut deeds = Vec::new();
        let Some(mut agent) = self.agent.take() else { return deeds };
        let is_connected = !cluster.is_stalled && !is_slow;
        if is_connected && (!self.is_in_maintenance || self.deploy.is_none()) {
            self.deploy = Some(deploy);
        }
        if !is_slow {
            read_store(&mut agent, cluster);
        }

        if let Some(deploy) = &self.deploy {
            agent.load(deploy, cluster.has_template);
            self.follow_maintenance(&mut agent);
            self.run_resources(&mut agent, cluster, &mut deeds);

            let was_offered = agent.gate.offers().values().all(|offer| *offer != Offer::Withdraw);
            let effects = agent.turns.settle(&mut agent.gate, &agent.view);
            agent.carry_out(effects);
            let effects = agent.turns.step(cluster.time(), &mut agent.gate, &agent.view);
            agent.carry_out(effects);

            let is_withdrawn = agent.gate.offers().values().any(|offer| *offer == Offer::Withdraw);
            let is_healthy = agent.view.tally.health() == Health::Healthy && self.works(cluster);
            if was_offered && is_withdrawn && is_healthy && !self.is_in_maintenance {
                deeds.push(Deed::Unlists);
                agent.has_restarted = false;
                agent.has_unlisted = true;
            }
            if let Some(records) = agent.turns.unsaved() {
                self.saved = records.unwrap_or_default();
            }
        }
        if is_connected {
            self.write_store(&mut agent, cluster, &mut deeds);
        }
        self.agent = Some(agent);
        deeds
    }

    fn follow_maintenance(&self, agent: &mut Agent) {
        if self.is_in_maintenance {
            agent.gate.ask(Subject::Maintenance, None);
        } else if !agent.gate.end(&Subject::Maintenance).is_empty() {
            agent.view.has_passed = false;
        }
        let was_paused = std::mem::replace(&mut agent.view.is_paused, self.is_in_maintenance);
        if was_paused && !self.is_in_maintenance && agent.view.file != RunState::Done {
            agent.view.file = RunState::Busy;
        }
    }

    /// Runs the next resource that is due.
    fn run_resources(&mut self, agent: &mut Agent, cluster: &Cluster, deeds: &mut Vec<Deed>) {
        let key = locks::held_key(&self.name);
        let has_lock = cluster.store.range(&key).get(&key).is_some();
        let is_listed = agent.has_unlisted || cluster.exports.contains_key(&self.name);
        let was_serving =
            is_listed && self.works(cluster) && agent.view.tally.health() == Health::Healthy;
        let view = &mut agent.view;
        let wanted = view.deploy.as_ref().expect("a deploy is loaded").release;
        if view.file == RunState::Busy {
            view.held.clear();
            view.file = if wanted == self.on_disk {
                RunState::Done
            } else if view.is_paused {
                RunState::Postponed
            } else if agent.guarded.contains(&view.ids.file) {
                view.held.insert(view.ids.file.clone());
                RunState::Postponed
            } else if wanted.quality == Quality::Rejected {
                RunState::Failed
            } else {
                // Taking back files that no restart has loaded is a repair, and needs no turn.
                if Some(wanted) != self.started {
                    deeds.push(Deed::Writes { release: wanted, has_lock, was_serving });
                }
                self.on_disk = wanted;
                self.owes_restart = true;
                RunState::Done
            };
        }

        let was_due = view.restart == RunState::Busy;
        view.asks = false;
        view.restart = match view.file {
            _ if !self.owes_restart => RunState::Done,
            RunState::Failed => RunState::Blocked,
            _ if view.is_paused => RunState::Postponed,
            _ if !was_due => RunState::Busy,
            _ if !agent.may_restart
                && !agent.gate.is_open(&Subject::Resource(view.ids.restart.clone())) =>
            {
                view.asks = true;
                RunState::Busy
            }
            _ => {
                let is_drained =
                    agent.gate.offers().values().all(|offer| *offer == Offer::Withdraw);
                deeds.push(Deed::Restarts { has_lock, was_serving, is_drained });
                self.start_service(cluster);
                self.owes_restart = false;
                agent.has_restarted = true;
                agent.has_timed_out = false;
                agent.has_unlisted = false;
                RunState::Done
            }
        };

        if view.probe == RunState::Failed && view.is_confirmed() {
            view.probe = RunState::Done;
        }
        if view.probe == RunState::Busy && view.restart != RunState::Busy {
            let deadline = *agent.probe_deadline.get_or_insert(cluster.now + PROBE_TIMEOUT);
            if view.is_confirmed() {
                view.probe = RunState::Done;
            } else if cluster.now >= deadline {
                view.probe = RunState::Failed;
                agent.has_timed_out = true;
            }
        }
    }

    fn write_store(&mut self, agent: &mut Agent, cluster: &mut Cluster, deeds: &mut Vec<Deed>) {
        cluster.claims.insert(self.name.clone(), cluster.now);
        let locker = &mut agent.view.locker;
        locker.end_pause();
        let had_lock = locker.holds(LOCK);
        if let Some(request) = agent.turns.demand().and_then(|demand| locker.next_request(demand)) {
            let txn = request.txn(request.needs_lease().then_some(LeaseId(1)));
            locker.answered(Ok(cluster.store.txn(txn)));
        }
        if had_lock && !locker.holds(LOCK) && std::mem::take(&mut agent.has_restarted) {
            let is_back = !agent.view.is_confirmed() || cluster.exports.contains_key(&self.name);
            let is_excused = agent.has_timed_out || self.is_in_maintenance;
            deeds.push(Deed::ReleasesLock { is_back: is_back || is_excused });
        }

        let address = address(&self.name);
        let content = agent.gate.backends().get(&address).and_then(|own| own.content.as_ref());
        match (agent.gate.offers().get(&address), content) {
            (Some(Offer::Withdraw), _) => drop(cluster.exports.remove(&self.name)),
            (Some(Offer::Publish), Some(content)) => {
                let port = quorate::kind::str_field(&content.fields, "any")
                    .and_then(|port| port.parse().ok());
                let number = port.expect("an export names a port");
                let quality = self.started.map_or(Quality::Good, |release| release.quality);
                let release = Release { number, quality };
                agent.has_unlisted = false;
                if cluster.exports.insert(self.name.clone(), release) != Some(release) {
                    deeds.push(Deed::Publishes(release));
                }
            }
            _ => {}
        }
        agent.view.is_published = cluster.exports.contains_key(&self.name);
        if let Some(report) = agent.report() {
            self.report = Some(report);
        }
    }

    /// Why the service has not got its turn.
    pub(super) fn reason(&self) -> Option<String> {
        let agent = self.agent.as_ref()?;
        let reason = agent.gate.wait_reason(&agent.subject())?;
        Some(reason.why).filter(|why| why.starts_with("is waiting"))
    }

    pub(super) fn explains_its_waits(&self) -> Result<(), String> {
        let Some(agent) = &self.agent else { return Ok(()) };
        let is_held = !agent.view.held.is_empty() && !self.is_in_maintenance;
        let is_changing = agent.gate.is_open(&agent.subject());
        if (is_held || agent.view.asks) && !is_changing && self.reason().is_none() {
            return Err(format!("{} waits without a reason", self.name));
        }
        Ok(())
    }

    /// Whether the host serves this release, and has nothing left to do.
    pub(super) fn rests_with(&self, release: Release, balancer: &Balancer) -> bool {
        let is_idle = |agent: &Agent| agent.is_converged() && !agent.view.locker.has_record();
        self.started == Some(release)
            && balancer.reaches(self)
            && self.agent.as_ref().is_some_and(is_idle)
    }
}

fn read_store(agent: &mut Agent, cluster: &Cluster) {
    let view = &mut agent.view;
    if cluster.is_stalled {
        agent.inbox = None;
        view.online = None;
        view.locker.observe(&FollowEvent::Lost(StoreError::Unavailable("no answer".to_owned())));
        return;
    }

    view.online = Some(cluster.claims.keys().cloned().collect());
    match agent.inbox.replace(Vec::new()) {
        Some(news) => {
            news.into_iter().for_each(|batch| view.locker.observe(&FollowEvent::Changes(batch)))
        }
        None => view.locker.observe(&FollowEvent::Reset(cluster.store.range(&locks::prefix()))),
    }
}
