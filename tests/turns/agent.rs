//! The thin shell of an agent, around the real engine and the real [`HostServices`]. Its runs and
//! its monitors work on the model of the machine.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use dice::Dice;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Value};
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Batch, LeaseId, StoreError};
use quorate_engine::scheduler::{Command, Engine, Event, Options, RunId, Timestamp, VertexId};
use quorate_exchange::exports::Address;
use quorate_exchange::exports::collector::KeptTemplates;
use quorate_exchange::exports::convergence::{ConvergenceRecord, DeployStatus};
use quorate_exchange::exports::drains::lists::{SharedList, SharedLists};
use quorate_exchange::locks;
use quorate_kinds::kind::health::{Health, Tally};
use quorate_kinds::kind::{GraphView as _, Outcome, RunReport, Vertex, str_field};
use quorate_kinds::names::UNDO;
use quorate_protocol::status::State;
use quorate_protocol::verdict::WaitReason;
use quorate_services::{
    CheckHealth, EndedRun, HostServices, HostSurroundings, LockEvent, LockRequest, Offer, RunFate,
    RunTerms, ServiceEffect, Subject,
};

use super::deploys::HostDeploy;
use super::judge::Deed;
use super::machine::Machine;
use super::site::{self, PROBE_TIMEOUT, Quality, Version};
use super::{Cluster, old_agent};

const FALL: u32 = 2;
const RISE: u32 = 2;
const SHARED_FILE: &str = "file[env]";

struct Monitor {
    port: i64,
    tally: Tally,
    is_checked: bool,
    has_passed: bool,
}

impl Monitor {
    fn new(port: i64, was_unhealthy: bool) -> Monitor {
        let mut tally = Tally::new(FALL, RISE);
        if was_unhealthy {
            tally.resume_unhealthy();
        }
        Monitor { port, tally, is_checked: false, has_passed: false }
    }

    /// Returns whether the health has changed.
    fn check(&mut self, passes: bool) -> bool {
        let before = self.health();
        self.is_checked = true;
        if passes {
            self.tally.pass();
            self.has_passed = true;
        } else {
            self.tally.fail(true);
        }
        self.health() != before
    }

    fn health(&self) -> CheckHealth {
        match self.tally.health() {
            Health::Healthy if self.has_passed => CheckHealth::Confirmed,
            Health::Healthy => CheckHealth::Healthy,
            Health::Unhealthy => CheckHealth::Unhealthy,
            _ if self.is_checked => CheckHealth::Undecided,
            _ => CheckHealth::Unchecked,
        }
    }
}

/// What the agent knows besides its engine.
#[derive(Default)]
struct Knowledge {
    deploy: Option<u64>,
    deploys: BTreeMap<HostName, u64>,
    /// The monitor of `probe[role]`, which says nothing about health.
    role: Option<Monitor>,
    monitors: BTreeMap<ResourceId, Monitor>,
    is_published: bool,
    /// `None` while the store does not answer.
    online: Option<BTreeMap<HostName, i64>>,
    removed: BTreeSet<HostName>,
    is_rollback: bool,
    lists: SharedLists,
}

impl HostSurroundings for Knowledge {
    fn deploy(&self) -> Option<u64> {
        self.deploy
    }

    fn deploy_for(&self, host: &HostName) -> Option<u64> {
        self.deploys.get(host).copied()
    }

    fn is_graph_whole(&self) -> bool {
        self.deploy.is_some()
    }

    fn is_cut_off(&self) -> bool {
        false
    }

    fn is_rollback(&self) -> bool {
        self.is_rollback
    }

    fn are_undos_planned(&self) -> bool {
        self.is_graph_whole()
    }

    /// The operator takes only one host out of the group.
    fn is_service_kept_by_others(&self, _: &str) -> bool {
        true
    }

    fn lists_with(&self, export: &Address) -> Option<&[SharedList]> {
        self.lists.get(export).map(Vec::as_slice)
    }

    fn health(&self, check: &ResourceId) -> CheckHealth {
        let monitor = if is_role(check) { self.role.as_ref() } else { self.monitors.get(check) };
        monitor.map_or(CheckHealth::Unmonitored, Monitor::health)
    }

    fn is_published(&self, _: &Address) -> bool {
        self.is_published
    }

    fn is_refused(&self, _: &Address, _: &Engine) -> bool {
        false
    }

    fn is_online(&self, host: &HostName) -> Option<bool> {
        self.online.as_ref().map(|online| online.contains_key(host))
    }

    fn online_since(&self, host: &HostName) -> i64 {
        self.online.as_ref().and_then(|online| online.get(host).copied()).unwrap_or_default()
    }

    fn is_decommissioned(&self, host: &HostName) -> bool {
        self.removed.contains(host)
    }
}

struct Run {
    vertex: VertexId,
    id: RunId,
    resource: Arc<Vertex>,
    /// The version that the site has for a file.
    version: Option<Version>,
    may_change: bool,
    terms: RunTerms,
    since: u64,
    /// A command prepares for one round before it replaces the process.
    has_prepared: bool,
}

pub(super) struct Agent {
    engine: Engine,
    pub(super) services: HostServices,
    known: Knowledge,
    runs: Vec<Run>,
    /// The deploy and the address of the database in the running graph.
    loaded: Option<(HostDeploy, usize)>,
    database: usize,
    templates: KeptTemplates,
    /// Whether this agent has put its claim into the store.
    has_claim: bool,
    /// The news of the store that are on their way. `None` without a watch.
    inbox: Option<Vec<Batch>>,
    request: Option<LockRequest>,
    /// The service whose switchover is under way.
    pub(super) switchover: Option<ResourceId>,
    is_pausing_requests: bool,
    pause: Option<bool>,
    /// Like the real loop, the agent decides only after an event.
    has_news: bool,
    is_report_due: bool,
    /// Whether a run has failed since the last turn began. The turn then ends without its export.
    has_failed_run: bool,
    now: Timestamp,
}

/// What one round of an agent can touch.
pub(super) struct Round<'a> {
    pub(super) machine: &'a mut Machine,
    pub(super) cluster: &'a mut Cluster,
    pub(super) dice: &'a mut Dice,
    pub(super) deeds: Vec<Deed>,
}

/// The agent has died between two effects.
pub(super) struct Crash;

fn is_role(probe: &ResourceId) -> bool {
    probe.name() == "role"
}

fn service_name(id: &ResourceId) -> &'static str {
    if id.name() == "side" { "side" } else { "app" }
}

impl Agent {
    pub(super) fn start(machine: &mut Machine) -> Agent {
        let state = &mut machine.state;
        let interrupted = std::mem::take(&mut state.begun_refreshes);
        let boot = machine.boots.to_string();
        if let Some(saved) = HostServices::note_interruptions(&state.services, &boot, &interrupted)
        {
            state.services = saved;
        }
        let mut engine = Engine::new(Options::default());
        engine.inherit_refreshes(state.owed_refreshes.iter().cloned().collect());
        Agent {
            engine,
            services: HostServices::recall(machine.name.clone(), &state.services, &boot),
            known: Knowledge::default(),
            runs: Vec::new(),
            loaded: None,
            database: machine.database,
            templates: KeptTemplates::new(),
            has_claim: false,
            inbox: None,
            request: None,
            switchover: None,
            is_pausing_requests: false,
            pause: None,
            has_news: true,
            is_report_due: true,
            has_failed_run: true,
            now: Timestamp::default(),
        }
    }

    /// One check of each monitor.
    pub(super) fn check(&mut self, machine: &Machine, cluster: &Cluster, is_cluster_whole: bool) {
        if cluster.shape.has_primary {
            let monitor = self.known.role.get_or_insert_with(|| Monitor::new(0, false));
            self.has_news |= monitor.check(cluster.is_primary(&machine.name));
        }
        for (id, monitor) in &mut self.known.monitors {
            let service = service_name(id);
            let has_port = service == "side" || machine.port() == Some(monitor.port as usize);
            self.has_news |=
                monitor.check(machine.works(service, cluster) && has_port && is_cluster_whole);
        }
    }

    pub(super) fn hear(&mut self, news: &[Batch]) {
        if let Some(inbox) = &mut self.inbox {
            inbox.extend_from_slice(news);
        }
    }

    pub(super) fn wake(&mut self) {
        self.has_news = true;
    }

    /// Another program has changed a file.
    pub(super) fn notice_drift(&mut self) {
        let files = self.engine.vertices().filter(|view| view.id.resource.kind() == "file");
        for vertex in Vec::from_iter(files.map(|view| view.id.clone())) {
            self.feed(Event::Touched(vertex));
        }
    }

    pub(super) fn retry(&mut self) {
        self.services.retry_switchovers();
        self.feed(Event::RetryFailed);
    }

    /// One round of the loop. With `is_slow`, no message passes.
    pub(super) fn work(
        &mut self,
        round: &mut Round<'_>,
        deploy: HostDeploy,
        is_slow: bool,
    ) -> Result<(), Crash> {
        self.now = Timestamp(round.cluster.time());
        let is_connected = !round.cluster.is_stalled && !is_slow;
        let machine = &mut *round.machine;
        if is_connected && (machine.pause.is_none() || machine.state.deploy.is_none()) {
            machine.state.highest_deploy = machine.state.highest_deploy.max(deploy.id);
            machine.state.deploy = Some(deploy);
        }
        if is_connected {
            self.database = round.cluster.database;
        }
        if !is_slow {
            self.read_store(round.cluster, machine);
        }

        self.follow_pause(machine.pause);
        self.load(round);
        self.review(round)?;
        for run in std::mem::take(&mut self.runs) {
            self.advance(run, round);
            self.review(round)?;
        }
        if is_connected {
            self.write_store(round);
        }
        Ok(())
    }

    fn read_store(&mut self, cluster: &Cluster, machine: &Machine) {
        let claims = cluster.claims.iter().map(|(name, claim)| (name.clone(), claim.revision));
        let online = (!cluster.is_stalled).then(|| claims.collect());
        self.has_news |= online != self.known.online;
        let mut events = Vec::new();
        if cluster.is_stalled {
            let lost = FollowEvent::Lost(StoreError::Unavailable("no answer".to_owned()));
            events.extend(self.inbox.take().map(|_| lost));
        } else if let Some(news) = self.inbox.replace(Vec::new()) {
            events.extend(news.into_iter().map(FollowEvent::Changes));
        } else {
            events.push(FollowEvent::Reset(cluster.store.range(&locks::prefix())));
        }
        self.known.online = online;
        self.known.removed.clone_from(&cluster.removed);
        if !cluster.is_stalled && self.known.lists != cluster.lists {
            self.known.lists.clone_from(&cluster.lists);
            self.has_news = true;
        }
        if !cluster.is_stalled && self.known.deploys != cluster.deploys {
            self.known.deploys.clone_from(&cluster.deploys);
            self.has_news = true;
        }
        if machine.has_old_agent {
            events.iter_mut().for_each(|event| old_agent::read_own_standing(event, &machine.name));
        }

        self.services.set_following_locks(true);
        let pause_end =
            std::mem::take(&mut self.is_pausing_requests).then_some(LockEvent::PauseEnded);
        for event in events.into_iter().map(LockEvent::Observed).chain(pause_end) {
            self.services.take_lock_event(event);
            self.has_news = true;
        }
    }

    pub(super) fn follow_pause(&mut self, pause: Option<bool>) {
        if std::mem::replace(&mut self.pause, pause) != pause {
            let left = self.services.held.set_paused(&self.engine, pause.is_some());
            self.run_again(left);
            self.services.set_interruption(Subject::Maintenance, pause == Some(true));
        }
    }

    fn load(&mut self, round: &mut Round<'_>) {
        let machine = &mut *round.machine;
        let Some(deploy) = &machine.state.deploy else { return };
        let is_new_site = self.loaded.as_ref().is_none_or(|(old, _)| old != deploy);
        if !is_new_site && self.loaded.as_ref().is_some_and(|(_, old)| *old == self.database) {
            return;
        }
        self.loaded = Some((deploy.clone(), self.database));
        self.known.deploy = Some(deploy.id);
        self.known.is_rollback = machine.state.is_rolled_back();
        self.run_graph(round, is_new_site);
    }

    fn run_graph(&mut self, round: &mut Round<'_>, is_new_site: bool) {
        let machine = &mut *round.machine;
        let Some((deploy, database)) = &self.loaded else { return };
        let shape = round.cluster.shape;
        let program =
            site::compile(shape, &deploy.release, &machine.name, *database, &self.templates);
        let mut graph = (*program.graph).clone();
        // The site of a host that has left the group has a stand-in for its undos: that of `app`,
        // and that of the file that both services read.
        if let Some(stand_in) = graph.vertices.remove(&ResourceId::new("noop", "undo")) {
            for name in [shape.app(), SHARED_FILE] {
                let id = ResourceId::new(UNDO, name);
                let undo = Vertex { id: id.clone(), ..Vertex::clone(&stand_in) };
                graph.vertices.insert(id, Arc::new(undo));
            }
            for run in self.runs.iter_mut().filter(|run| run.resource.id.kind() != UNDO) {
                run.may_change = false;
            }
        }
        if let Some(old) = self.engine.graph() {
            graph.reuse_unchanged_vertices(old);
        }
        self.services.declare_exports(program.backends.clone(), program.other_exports.clone());
        self.services.declare_graph(&graph, &self.engine, is_new_site, &self.known);
        self.services.held.take_graph(&graph);
        self.feed(Event::Graph(Arc::new(graph)));
        self.update_monitors(round);
    }

    fn update_monitors(&mut self, round: &mut Round<'_>) {
        let mut old = std::mem::take(&mut self.known.monitors);
        let mut probes = BTreeMap::new();
        for vertex in self.engine.graph().into_iter().flat_map(|graph| graph.vertices.values()) {
            if vertex.id.kind() == "probe" {
                probes.insert(&vertex.id, Some(&vertex.fields));
            }
        }
        probes.extend(self.services.recorded_probes().iter().map(|(id, own)| (id, own.as_ref())));

        for (id, fields) in probes {
            let Some(fields) = fields.filter(|_| !is_role(id)) else { continue };
            let Some(Value::Int(port)) = fields.get("port") else { panic!("a probe has a port") };
            if let Some(number) = (*port as usize).checked_sub(site::WRONG_PORT) {
                let version = Version { number, quality: Quality::Bad };
                if old.get(id).is_some_and(|old| old.port != *port) {
                    round.deeds.push(Deed::Writes { file: "probe", version });
                }
            }
            let monitor = match old.remove(id) {
                Some(monitor) if monitor.port == *port => monitor,
                old => Monitor::new(
                    *port,
                    old.is_some_and(|old| old.health() == CheckHealth::Unhealthy),
                ),
            };
            self.known.monitors.insert(id.clone(), monitor);
        }
    }

    fn feed(&mut self, event: Event) {
        self.has_news = true;
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            for command in self.engine.step(self.now, event) {
                match command {
                    Command::Watch(vertex) => {
                        events.push_back(Event::Watching { vertex, error: None })
                    }
                    Command::Run { vertex, run, refresh, .. } => {
                        self.start_run(vertex, run, refresh)
                    }
                    _ => {}
                }
            }
        }
    }

    fn run_again(&mut self, ids: impl IntoIterator<Item = ResourceId>) {
        for id in ids {
            self.engine.run_again(self.now, &id);
        }
        self.feed(Event::Due);
    }

    fn start_run(&mut self, vertex: VertexId, id: RunId, refresh: bool) {
        let held = &mut self.services.held;
        let may_change = held.may_change(&mut self.engine, &vertex, id);
        let terms = held.start_run(&vertex.resource, id, refresh);
        let resource = self.engine.vertex(&vertex).expect("the graph has it").clone();
        let files = self.loaded.as_ref().map(|(deploy, _)| &deploy.release.files);
        let version = files.and_then(|files| files.get(resource.id.name())).copied();
        if let Some(monitor) = self.known.monitors.get_mut(&resource.id).filter(|_| may_change) {
            monitor.has_passed = false;
        }
        let since = self.now.0.as_secs();
        self.runs.push(Run {
            vertex,
            id,
            resource,
            version,
            may_change,
            terms,
            since,
            has_prepared: false,
        });
    }

    fn advance(&mut self, mut run: Run, round: &mut Round<'_>) {
        let id = run.vertex.resource.clone();
        let mut report = RunReport::default();
        let result = match id.kind() {
            "file" => Some(write_file(&run, round)),
            UNDO if id.name() == SHARED_FILE => Some(Ok(undo_shared_file(&run, round.machine))),
            UNDO => Some(undo_service(&run, &mut report, round)),
            "exec" | "svc" => refresh_service(&mut run, &mut report, round),
            "probe" if !is_role(&id) => match self.known.health(&id) {
                CheckHealth::Confirmed | CheckHealth::Unmonitored => Some(Ok(Outcome::Unchanged)),
                _ if !run.may_change => Some(Ok(Outcome::NotYet("no answer".to_owned()))),
                _ if round.cluster.now < run.since + PROBE_TIMEOUT => None,
                _ => Some(Err("gave up waiting".to_owned())),
            },
            _ => Some(Ok(Outcome::Unchanged)),
        };
        let Some(mut result) = result else { return self.runs.push(run) };

        self.has_failed_run |= result.is_err() && report.would_interrupt.is_none();
        let Run { vertex, id: run, terms: RunTerms { refresh: refreshed, .. }, .. } = run;
        let state = &mut round.machine.state;
        if let (Ok(Outcome::Changed(_)), Some(graph)) = (&result, self.engine.graph()) {
            state
                .owed_refreshes
                .extend(graph.notified_by(&id).into_iter().map(|to| (id.clone(), to)));
        }
        let ended = EndedRun { vertex: &vertex, run, result: &mut result, refreshed, report };
        let event = match self.services.held.end_run(&mut self.engine, ended) {
            RunFate::TakenBack => {
                self.services.held.take_back(&mut self.engine, vertex, run, refreshed)
            }
            _ => Event::Finished { vertex, run, result, sent: Fields::new() },
        };
        self.feed(event);

        state.begun_refreshes.remove(&id);
        if !self.services.held.keeps_refresh(&id) {
            state.owed_refreshes.retain(|(_, to)| *to != id);
        }
        state
            .owed_refreshes
            .extend(self.engine.notifiers_of(&id).map(|from| (from.clone(), id.clone())));
    }

    fn review(&mut self, round: &mut Round<'_>) -> Result<(), Crash> {
        if !self.has_news && self.services.next_due().is_none_or(|due| due > self.now.0) {
            return Ok(());
        }
        let has_recovered = |id: &&ResourceId| {
            self.known.health(id) == CheckHealth::Confirmed
                && self.engine.state_of(id) == Some(State::Failed)
        };
        let recovered = Vec::from_iter(self.known.monitors.keys().filter(has_recovered).cloned());
        if !recovered.is_empty() {
            self.run_again(recovered);
        }

        let was_offered = !self.services.gate().is_drained();
        for _ in 0..100 {
            let effects = self.services.review(self.now.0, &mut self.engine, &self.known);
            if effects.is_empty() {
                if was_offered && self.services.gate().is_drained() && self.pause.is_none() {
                    let mut checks = self.known.monitors.values();
                    let is_healthy =
                        checks.next().is_some_and(|app| app.tally.health() == Health::Healthy);
                    round.deeds.extend(is_healthy.then_some(Deed::Unlists));
                }
                self.has_news = false;
                self.is_report_due = true;
                return Ok(());
            }
            for effect in effects {
                if round.cluster.is_at_risk && round.dice.one_in(150) {
                    return Err(Crash);
                }
                self.carry_out(effect, round);
            }
        }
        panic!("the effects of {} do not end", round.machine.name);
    }

    fn carry_out(&mut self, effect: ServiceEffect, round: &mut Round<'_>) {
        match effect {
            ServiceEffect::Save(records) => {
                round.machine.state.services = records.unwrap_or_default()
            }
            ServiceEffect::KeepTemplates(templates) => {
                self.templates = templates;
                self.run_graph(round, false);
            }
            ServiceEffect::Monitor => self.update_monitors(round),
            ServiceEffect::SwitchOver(request) => self.switchover = Some(request.service),
            ServiceEffect::StartOver(check) if is_role(&check) => {
                self.known.role = Some(Monitor::new(0, true));
            }
            ServiceEffect::StartOver(check) => {
                self.known
                    .monitors
                    .entry(check)
                    .and_modify(|own| *own = Monitor::new(own.port, true));
            }
            ServiceEffect::Recheck(check) => {
                self.known.monitors.entry(check).and_modify(|own| own.has_passed = false);
            }
            ServiceEffect::Run(ids) => self.run_again(ids),
            ServiceEffect::Request(request) => self.request = Some(request),
            ServiceEffect::Drained(_) | ServiceEffect::LocksChanged { .. } => {}
        }
    }

    fn write_store(&mut self, round: &mut Round<'_>) {
        let Round { machine, cluster, deeds, .. } = round;
        let name = &machine.name;
        cluster.renew_claim(name, !std::mem::replace(&mut self.has_claim, true));
        let lock = cluster.shape.lock("app");
        if let Some(request) = self.request.take() {
            let mut txn = request.txn(request.needs_lease().then_some(LeaseId(1)));
            if machine.has_old_agent {
                old_agent::write_own_standing(&mut txn, name, cluster);
            }
            let had_lock = cluster.locks_of(name).contains(lock);
            self.services.take_lock_event(LockEvent::Answered(Ok(cluster.store.txn(txn))));
            self.is_pausing_requests = true;
            self.has_news = true;
            self.has_failed_run &= had_lock;
            if had_lock && !cluster.locks_of(name).contains(lock) {
                deeds.push(Deed::ReleasesLock);
            }
        }

        let address = site::address(name, "backend");
        let gate = self.services.gate();
        let content = gate.backends().get(&address).and_then(|own| own.content.as_ref());
        match (gate.offers().get(&address), content) {
            (Some(Offer::Publish), Some(content)) => {
                let port = str_field(&content.fields, "any").and_then(|port| port.parse().ok());
                let port = port.expect("an export names a port");
                if cluster.exports.insert(name.clone(), port) != Some(port) {
                    deeds.push(Deed::Publishes { port });
                }
            }
            (Some(Offer::Withdraw) | None, _) if self.loaded.is_some() => {
                cluster.exports.remove(name);
            }
            _ => {}
        }
        let is_published = cluster.exports.contains_key(name);
        self.has_news |=
            std::mem::replace(&mut self.known.is_published, is_published) != is_published;

        if std::mem::take(&mut self.is_report_due)
            && let Some(report) = self.report()
        {
            machine.report = Some(report);
        }
    }

    fn is_converged(&self) -> bool {
        self.loaded.is_some()
            && self.engine.is_quiescent()
            && !self.services.wants_turn()
            && self.services.checking_service().is_none()
    }

    fn failures(&self) -> Vec<String> {
        let mut failed =
            BTreeSet::from_iter(self.engine.in_state(State::Failed).map(|view| &view.id.resource));
        let monitors = self.known.monitors.iter();
        failed.extend(
            monitors.filter(|(_, own)| own.health() == CheckHealth::Unhealthy).map(|(id, _)| id),
        );
        failed.into_iter().map(ToString::to_string).collect()
    }

    fn report(&self) -> Option<ConvergenceRecord> {
        let (deploy, _) = self.loaded.as_ref()?;
        let failed = if self.is_converged() { self.failures() } else { Vec::new() };
        let mut record = ConvergenceRecord::new(0, "", self.is_converged());
        record.turns = self.services.report(&self.engine, &self.known);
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

    /// The deploy that the host reports as applied, with all its services healthy.
    pub(super) fn passed_deploy(&self) -> Option<&HostDeploy> {
        let is_healthy =
            self.known.monitors.values().all(|own| own.health() == CheckHealth::Confirmed);
        let has_passed = is_healthy
            && self.pause.is_none()
            && !self.has_news
            && self.is_converged()
            && self.engine.bad() == 0;
        self.loaded.as_ref().map(|(deploy, _)| deploy).filter(|_| has_passed)
    }

    /// Whether `app` has passed its probe, in its last run and now.
    pub(super) fn is_confirmed(&self) -> bool {
        let probe = ResourceId::new("probe", "app");
        self.known.health(&probe) == CheckHealth::Confirmed && !self.has_failed_run
    }

    /// The port that the probe of `app` asks.
    pub(super) fn probed_port(&self) -> Option<usize> {
        Some(self.known.monitors.get(&ResourceId::new("probe", "app"))?.port as usize)
    }

    /// Whether a failure keeps a service from running at all.
    pub(super) fn is_blocked(&self) -> bool {
        let mut blocked = self.engine.in_state(State::Blocked);
        blocked.any(|view| view.id.resource.kind() != "probe" && view.id.resource.name() == "app")
    }

    /// What `quorate status` says about the waits of the services.
    pub(super) fn reasons(&self) -> Vec<WaitReason> {
        let mut all = self.services.turn_reasons(Duration::ZERO);
        for (id, _) in self.engine.wait_reasons() {
            all.extend(self.services.wait_reason(&Subject::Resource(id.clone())));
        }
        all.extend(self.services.held_locks_reason(Duration::ZERO));
        all
    }

    pub(super) fn asks_for_retry(&self) -> bool {
        self.errors().iter().any(|error| error.contains("`quorate retry`"))
    }

    pub(super) fn errors(&self) -> Vec<String> {
        self.engine.summary().failed.into_iter().map(|failure| failure.error).collect()
    }
}

/// The file has the number of its template, and the address of the database.
fn write_gathered_file(run: &Run, round: &mut Round<'_>) -> Result<Outcome, String> {
    let machine = &mut *round.machine;
    let content = str_field(&run.resource.fields, "content").expect("the file has a content");
    let numbers = Vec::from_iter(content.split(' ').map(|it| it.parse().expect("a number")));
    let database: usize = numbers[1];
    let conf =
        round.cluster.confs.get(&numbers[0]).filter(|it| machine.files.get("conf") != Some(*it));
    if machine.database == database && conf.is_none() {
        return Ok(Outcome::Unchanged);
    } else if !run.may_change {
        return Ok(Outcome::WouldChange("written".into()));
    }
    if let Some(&version) = conf {
        if version.quality == Quality::Rejected {
            return Err("`validate` rejects it".to_owned());
        }
        machine.files.insert("conf", version);
        round.deeds.push(Deed::Writes { file: "conf", version });
    }
    machine.database = database;
    Ok(Outcome::Changed("written".to_owned()))
}

fn write_file(run: &Run, round: &mut Round<'_>) -> Result<Outcome, String> {
    let Some(version) = run.version else { return write_gathered_file(run, round) };
    let machine = &mut *round.machine;

    let name = ["unit", "conf", "env"].into_iter().find(|name| *name == run.resource.id.name());
    let name = name.expect("the site has three files");
    if machine.files.get(name) == Some(&version) {
        Ok(Outcome::Unchanged)
    } else if !run.may_change {
        Ok(Outcome::WouldChange("written".into()))
    } else if version.quality == Quality::Rejected {
        Err("`validate` rejects it".to_owned())
    } else {
        machine.files.insert(name, version);
        round.deeds.push(Deed::Writes { file: name, version });
        Ok(Outcome::Changed("written".to_owned()))
    }
}

/// Stops `side`, and takes its file away.
fn undo_shared_file(run: &Run, machine: &mut Machine) -> Outcome {
    if !machine.files.contains_key("env") {
        return Outcome::Unchanged;
    } else if !run.may_change {
        return Outcome::WouldChange("removed".into());
    }
    machine.processes.remove("side");
    machine.files.remove("env");
    Outcome::Changed("removed".to_owned())
}

/// Stops `app`, and takes its own files away.
fn undo_service(
    run: &Run,
    report: &mut RunReport,
    round: &mut Round<'_>,
) -> Result<Outcome, String> {
    let Round { machine, cluster, deeds, .. } = round;
    if !machine.files.contains_key("unit") {
        return Ok(Outcome::Unchanged);
    } else if !run.may_change {
        return Ok(Outcome::WouldChange("stopped".into()));
    }
    let app = ResourceId::new(if cluster.shape.can_reload { "svc" } else { "exec" }, "app");
    if run.terms.protected.as_ref().is_some_and(|all| all.contains(&app)) {
        report.would_interrupt = Some(app);
        return Err("no permit".to_owned());
    }

    if !machine.is_new {
        deeds.push(Deed::Stops { has_worked: machine.works("app", cluster) });
    }
    machine.processes.remove("app");
    machine.files.retain(|name, _| *name == "env");
    machine.state.owed_refreshes.clear();
    machine.is_new = true;
    Ok(Outcome::Changed("stopped".to_owned()))
}

/// `None` while the run goes on.
fn refresh_service(
    run: &mut Run,
    report: &mut RunReport,
    round: &mut Round<'_>,
) -> Option<Result<Outcome, String>> {
    let Round { machine, cluster, deeds, .. } = round;
    let id = &run.vertex.resource;
    let is_unit = id.kind() == "svc";
    let process = machine.processes.get("app").filter(|_| is_unit);
    let can_reload = process.is_some_and(|app| app.files.get("unit") == machine.files.get("unit"));
    // A unit compares the times of its files with its last refresh.
    let has_missed_refresh = process.is_some_and(|app| app.files != machine.files);
    report.can_reload = is_unit.then_some(true);
    if !run.terms.refresh && !has_missed_refresh {
        return Some(Ok(Outcome::Unchanged));
    } else if !run.may_change {
        return Some(Ok(Outcome::WouldChange("restarted".into())));
    } else if can_reload {
        machine.reload(cluster);
        return Some(Ok(Outcome::Changed("reloaded".to_owned())));
    }

    let is_down = is_unit && process.is_none();
    if !is_down && run.terms.protected.as_ref().is_some_and(|all| all.contains(id)) {
        report.would_interrupt = Some(id.clone());
        return Some(Err("no permit".to_owned()));
    }
    if !is_unit && !std::mem::replace(&mut run.has_prepared, true) {
        machine.state.owed_refreshes.retain(|(_, to)| to != id);
        machine.state.begun_refreshes.insert(id.clone());
        return None;
    }

    if id.name() == "migrate" {
        deeds.push(Deed::Migrates);
        if machine.has(Quality::Unmigratable) {
            return Some(Err("the migration fails".to_owned()));
        }
        machine.migrated.extend(machine.files.get("unit"));
    } else if id.name() == "app" && machine.has(Quality::Refused) {
        return Some(Err("the restart refuses the files".to_owned()));
    } else {
        let service = service_name(id);
        if !is_down {
            deeds.push(Deed::Restarts { service, has_worked: machine.works(service, cluster) });
        }
        machine.start(service, cluster);
    }
    Some(Ok(Outcome::Changed("restarted".to_owned())))
}
