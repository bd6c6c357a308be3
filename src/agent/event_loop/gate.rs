//! Tells the [`Turns`] and the [`Gate`] what happens on this host, and carries out their decisions.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::Agent;
use crate::agent::desired::Run;
use crate::agent::drain::Drain;
use quorate_base::events::{self, Action, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::state_file::{self, Survives};
use quorate_exchange::gate::{DrainReport, Gate, Subject, backends};
use quorate_exchange::questions::{DrainQuery, DrainState};
use quorate_exchange::turns::{self, CheckHealth, RunState, TurnEffect, TurnHost as _, Turns};
use quorate_protocol::verdict::{WaitCause, WaitReason};
use quorate_resources::engine::Event;
use quorate_resources::graph::Graph;
use quorate_resources::kind::str_field;

/// The records of the services. Exists only while the host has any.
const FILE: &str = "services.json";
/// A job that waits for its reboot asks again every second. After this silence, it is gone.
const REBOOT_SILENCE_LIMIT: Duration = Duration::from_secs(15);
/// How long a drained host waits for a reboot that does not come.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);

pub(super) struct Gating {
    pub(super) machine: Gate,
    pub(super) turns: Turns,
    pub(super) drain: Drain,
    /// When to give up the reboot that a job has announced.
    reboot_expires: Option<Instant>,
    reboot: watch::Sender<Option<DrainState>>,
    maintenance: watch::Sender<Option<DrainState>>,
    shutdown: watch::Sender<Option<DrainState>>,
}

impl Gating {
    pub(super) fn new(drain: Drain, state_dir: &Path) -> Self {
        Gating {
            machine: Gate::default(),
            turns: Turns::recall(&std::fs::read(state_dir.join(FILE)).unwrap_or_default()),
            drain,
            reboot_expires: None,
            reboot: watch::Sender::default(),
            maintenance: watch::Sender::default(),
            shutdown: watch::Sender::default(),
        }
    }

    pub(super) fn next_due(&self, start: Instant) -> Option<Instant> {
        let timers = [self.machine.next_due(), self.turns.next_due()].into_iter().flatten();
        timers.map(|due| start + due).chain(self.reboot_expires).min()
    }

    /// Whether a job has announced a reboot.
    pub(super) fn awaits_reboot(&self) -> bool {
        self.reboot_expires.is_some()
    }

    /// Why a resource may not interrupt its service yet.
    pub(super) fn wait_of(&self, id: &ResourceId) -> Option<String> {
        let state = self.machine.state(&Subject::Resource(id.clone()))?;
        state.is_waiting().then(|| state.text().to_owned())
    }
}

impl Agent {
    /// Finds the exports with `while`. This must happen before their graph runs.
    pub(super) fn declare_backends(&mut self, run: &Run) {
        let program = self.desired.program();
        let has_while = || program.resources.iter().any(|it| backends::health_terms(it).is_some());
        if run.only_collected.is_none() && (!self.gate.machine.is_unused() || has_while()) {
            let (all, others) = backends::declared(program, &self.desired.inputs().me, &run.graph);
            self.gate.turns.declare_exports(all, others);
        }
    }

    /// Finds the services of a graph that is about to run, and what must wait for their turns.
    pub(super) fn guard_services(&mut self, graph: &Graph) {
        if self.executor.is_ending() {
            return;
        }
        let turns = &mut self.gate.turns;
        turns.declare_services(
            turns::services(graph, turns.declared_exports()),
            &self.settings.host,
        );
        self.update_restrictions(true);
    }

    /// Lends the turns and their gate to `work`, which sees the rest of the agent as their host.
    fn with_turns<T>(&mut self, work: impl FnOnce(&mut Turns, &mut Gate, &Agent) -> T) -> T {
        let mut turns = std::mem::take(&mut self.gate.turns);
        let mut gate = std::mem::take(&mut self.gate.machine);
        let result = work(&mut turns, &mut gate, self);
        self.gate.turns = turns;
        self.gate.machine = gate;
        result
    }

    fn update_restrictions(&mut self, graph_follows: bool) {
        let restrictions = self.with_turns(|turns, gate, host| turns.take_restrictions(gate, host));
        let Some(restrictions) = restrictions else { return };
        self.executor.restrict(restrictions, graph_follows);

        let services = self.gate.turns.service_ids().chain(self.gate.machine.services());
        self.executor.notes.permits().guard(services.cloned().collect());
    }

    pub(super) async fn review_gate(&mut self) {
        let asking = self.take_interruptions();
        self.connect_locks();
        if !self.gate.machine.is_unused() || !self.gate.turns.is_unused() || self.locker().is_some()
        {
            self.step_turns().await;
        }
        self.pursue_locks();

        for id in asking {
            // A paused agent only checks, so that run gives up the resource's place.
            if self.pause.ends.is_none() {
                let is_service_waiting = self.gate.turns.wanting_services().any(|own| *own == id);
                if is_service_waiting || self.gate.wait_of(&id).is_some() {
                    continue;
                }
                self.executor.notes.permits().grant(&id);
            }
            if self.executor.engine.admit(&id) {
                self.feed(Event::Due).await;
            }
        }
        let Gating { machine, turns, reboot, maintenance, .. } = &self.gate;
        let locking =
            turns.wait_of(&Subject::Reboot).map(|wait| DrainState::Locked(wait.to_string()));
        update(reboot, locking.or_else(|| machine.state(&Subject::Reboot)));
        let mut state = machine.state(&Subject::Maintenance);
        if let Some(DrainState::Drained(text)) = &mut state
            && let Some(warning) = self.maintenance_warning()
        {
            *text = format!("{text}; {warning}");
        }
        update(maintenance, state);
        update(&self.gate.shutdown, machine.state(&Subject::Shutdown));
        self.apply_desired().await;
    }

    /// Tells the gate which interruptions have begun and ended. Returns the resources that ask.
    fn take_interruptions(&mut self) -> Vec<ResourceId> {
        let gate = &mut self.gate.machine;
        let permits = self.executor.notes.permits();
        let mut asking = permits.asking();
        for (id, _) in asking.extract_if(.., |id, _| !self.executor.engine.has_run_ahead(id)) {
            permits.end(&id);
        }
        // The interruption of a service belongs to its turn. That of a removed one ends with its
        // undo.
        let is_undo = |id: &ResourceId| !self.gate.turns.has_service(id);
        let mut ended: Vec<_> =
            permits.take_ended().into_iter().filter(is_undo).map(Subject::Resource).collect();

        self.gate.reboot_expires.take_if(|at| *at <= Instant::now());
        let reboots = self.gate.reboot_expires.is_some();
        let is_drained = self.pause.current.borrow().as_ref().is_some_and(|pause| pause.drain);
        for (subject, is_wanted) in [(Subject::Reboot, reboots), (Subject::Maintenance, is_drained)]
        {
            if is_wanted {
                gate.ask(subject, None);
            } else {
                ended.push(subject);
            }
        }
        for check in ended.iter().flat_map(|subject| gate.end(subject)) {
            self.executor.notes.health().recheck(&check);
        }
        for (id, service) in asking.iter().filter(|(id, _)| is_undo(id)) {
            gate.ask(Subject::Resource(id.clone()), Some(service.clone()));
        }
        asking.into_keys().collect()
    }

    async fn step_turns(&mut self) {
        let is_settled = self.has_settled()
            && self.executor.waiting.held.is_empty()
            && !self.undos.undoer.is_undecided()
            && self.executor.engine.bad() == 0;
        let Gating { machine, drain, .. } = &mut self.gate;
        if let Some((round, collectors)) = drain.answers.borrow_and_update().clone() {
            machine.hear(round, collectors);
        }
        if is_settled {
            machine.forget_retired();
        }

        if !self.executor.is_ending() {
            let effects = self.with_turns(|turns, gate, host| turns.settle(gate, host));
            self.carry_out(effects).await;
        }
        let now = self.executor.clock.start.elapsed();
        let effects = self.with_turns(|turns, gate, host| turns.step(now, gate, host));
        self.carry_out(effects).await;

        let gate = &self.gate.machine;
        self.desired.set_offers(gate.offers(), gate.backends());
        update(&self.gate.drain.round, gate.round().clone());
    }

    async fn carry_out(&mut self, effects: Vec<TurnEffect>) {
        self.update_restrictions(false);
        let mut runs = BTreeSet::new();
        for effect in effects {
            match effect {
                TurnEffect::Open { service, probes } => {
                    self.executor.notes.permits().grant(&service);
                    runs.extend(probes);
                }
                TurnEffect::Prove { service, checks } => {
                    self.executor.notes.permits().revoke(&service);
                    checks.iter().for_each(|check| self.executor.start_check_over(check));
                    runs.extend(checks.into_iter().filter(|check| check.kind() == "probe"));
                }
                TurnEffect::Recheck { service, checks } => {
                    self.executor.notes.permits().revoke(&service);
                    checks.iter().for_each(|check| self.executor.notes.health().recheck(check));
                }
                TurnEffect::RunAgain(probes) => runs.extend(probes),
                TurnEffect::Finished => {}
                TurnEffect::Drained(report) => {
                    self.gate.drain.note(&report);
                    record(report);
                }
            }
        }
        self.executor.release_changes(runs).await;
    }

    /// Updates [`FILE`].
    pub(super) async fn save_services(&mut self) {
        let Some(records) = self.gate.turns.unsaved().filter(|_| !self.settings.noop) else {
            return;
        };
        let path = self.state_dir.join(FILE);
        let result = match records {
            Some(bytes) => state_file::write_from_task(&path, bytes, Survives::PowerFailure).await,
            None => state_file::remove(&path),
        };
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "cannot update a state file");
        }
    }

    /// A check whose next result decides about an export. That result is sure to come.
    pub(super) fn awaited_check(&self) -> Option<&ResourceId> {
        let vertices = &self.executor.running.graph.vertices;
        let should_run = |id| {
            vertices.get(id).is_some_and(|it| str_field(&it.fields, "state") != Some("stopped"))
        };
        let backends = self.gate.machine.backends().values().filter(|it| it.content.is_some());
        backends.map(|backend| &backend.terms.check).find(|check| {
            let is_decided = matches!(
                self.health(check),
                CheckHealth::Confirmed | CheckHealth::Unhealthy | CheckHealth::Unmonitored
            );
            self.run_state(check) == RunState::Done && should_run(check) && !is_decided
        })
    }

    pub(super) fn withheld_exports(&self) -> Vec<WaitReason> {
        self.gate.turns.export_reasons(&self.gate.machine, self)
    }

    /// Why the subject may not interrupt its service yet.
    pub(super) fn gate_reason(&self, subject: &Subject) -> Option<WaitReason> {
        let reason = self.gate.machine.wait_reason(subject);
        let Some(wait) = self.gate.turns.wait_of(subject) else { return reason };

        let since = Duration::from_millis(reason.map_or(0, |reason| reason.since_ms));
        let mut reason =
            WaitReason::new(WaitCause::Lock, subject, format!("is {wait}"), since, wait.end());
        reason.advice = wait.advice(self.name(), self);
        Some(reason)
    }

    /// Why the services whose parts wait have not got their turn yet.
    pub(super) fn turn_reasons(&self, since: Duration) -> Vec<WaitReason> {
        let mut reasons = Vec::new();
        // The engine explains a service whose own run waits.
        for id in self.gate.turns.wanting_services().filter(|id| !self.asks_to_interrupt(id)) {
            let shares = || {
                let why = "is waiting for a service that shares a resource with it";
                WaitReason::new(WaitCause::Drain, id, why, since, "that one is drained")
            };
            reasons.push(self.gate_reason(&Subject::Resource(id.clone())).unwrap_or_else(shares));
        }
        reasons
    }

    pub(super) async fn follow_drain(
        &mut self,
        query: DrainQuery,
    ) -> watch::Receiver<Option<DrainState>> {
        self.gate.reboot_expires = match query {
            DrainQuery::Maintenance => return self.gate.maintenance.subscribe(),
            DrainQuery::BeforeReboot => Some(Instant::now() + REBOOT_SILENCE_LIMIT),
            DrainQuery::Rebooting => Some(Instant::now() + SHUTDOWN_LIMIT),
            DrainQuery::NoReboot => None,
            DrainQuery::Shutdown => {
                self.gate.machine.ask(Subject::Shutdown, None);
                self.review_gate().await;
                return self.gate.shutdown.subscribe();
            }
        };
        self.review_gate().await;
        self.gate.reboot.subscribe()
    }
}

fn update<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    if *channel.borrow() != value {
        channel.send_replace(value);
    }
}

fn record(DrainReport { subject, is_complete, text }: DrainReport) {
    let action = if is_complete {
        tracing::info!("{text}");
        Action::Ended
    } else {
        tracing::warn!("{text}");
        Action::Abandoned
    };
    journal::record(events::Event::new(Kind::Export, action, subject, text));
}
