//! Tells the [`Gate`] what happens on this host, and carries out its decisions.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::Agent;
use crate::agent::desired::Run;
use crate::agent::drain::Drain;
use quorate_base::events::{self, Action, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_exchange::exchange::Address;
use quorate_exchange::gate::{DrainReport, Gate, Subject, Surroundings, backends};
use quorate_exchange::locks;
use quorate_exchange::questions::{DrainQuery, DrainState};
use quorate_protocol::verdict::{WaitCause, WaitReason};
use quorate_resources::engine::{Event, State};
use quorate_resources::kind::str_field;

/// A job that waits for its reboot asks again every second. After this silence, it is gone.
const REBOOT_SILENCE_LIMIT: Duration = Duration::from_secs(15);
/// How long a drained host waits for a reboot that does not come.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);

pub(super) struct Gating {
    pub(super) machine: Gate,
    pub(super) drain: Drain,
    /// When to give up the reboot that a job has announced.
    reboot_expires: Option<Instant>,
    reboot: watch::Sender<Option<DrainState>>,
    maintenance: watch::Sender<Option<DrainState>>,
    shutdown: watch::Sender<Option<DrainState>>,
}

impl Gating {
    pub(super) fn new(drain: Drain) -> Self {
        Gating {
            machine: Gate::default(),
            drain,
            reboot_expires: None,
            reboot: watch::Sender::default(),
            maintenance: watch::Sender::default(),
            shutdown: watch::Sender::default(),
        }
    }

    pub(super) fn next_due(&self, start: Instant) -> Option<Instant> {
        self.machine.next_due().map(|due| start + due).into_iter().chain(self.reboot_expires).min()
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

struct Host<'a>(&'a Agent);

impl Surroundings for Host<'_> {
    fn is_healthy(&self, check: &ResourceId) -> bool {
        self.0.executor.notes.health().is_confirmed(check)
    }

    fn is_unhealthy(&self, check: &ResourceId) -> bool {
        self.0.shows_failure(check)
    }

    fn may_change_soon(&self, service: &ResourceId) -> bool {
        self.0.executor.engine.may_change_soon(service)
    }

    fn should_run(&self, service: &ResourceId) -> bool {
        let vertex = self.0.executor.running.graph.vertices.get(service);
        vertex.is_some_and(|it| str_field(&it.fields, "state") != Some("stopped"))
    }

    fn is_published(&self, export: &Address) -> bool {
        self.0.desired.is_published(export)
    }

    fn lock_wait(&self, subject: &Subject) -> Option<String> {
        match subject {
            Subject::Resource(id) => self.0.lock_wait(Some(id)),
            Subject::Reboot => self.0.lock_wait(None),
            Subject::Maintenance | Subject::Shutdown => None,
        }
    }

    fn is_cut_off(&self) -> bool {
        self.0.is_cut_off()
    }
}

impl Agent {
    /// Finds the services that need a permit. This must happen before their graph runs.
    pub(super) fn guard_services(&mut self, run: &Run) {
        let gate = &mut self.gate.machine;
        let program = self.desired.program();
        let has_while = || program.resources.iter().any(|it| backends::health_terms(it).is_some());
        if run.only_collected.is_none() && (!gate.is_unused() || has_while()) {
            let (all, others) = backends::declared(program, &self.desired.inputs().me, &run.graph);
            gate.declare(all, &others);
        }

        let mut guarded: BTreeSet<ResourceId> = gate.services().cloned().collect();
        guarded.extend(locks::services(&run.graph, gate.backends()).into_keys());
        self.executor.notes.permits().guard(guarded);
    }

    pub(super) async fn review_gate(&mut self) {
        let asking = self.take_interruptions();
        self.review_locks();
        if !self.gate.machine.is_unused() {
            self.step_gate();
            self.review_locks();
        }

        for id in asking {
            // A paused agent only checks, so that run gives up the resource's place.
            if self.pause.ends.is_none() {
                if self.gate.wait_of(&id).is_some() {
                    continue;
                }
                self.executor.notes.permits().grant(&id);
            }
            if self.executor.engine.admit(&id) {
                self.feed(Event::Due).await;
            }
        }
        let Gating { machine, reboot, maintenance, .. } = &self.gate;
        update(reboot, machine.state(&Subject::Reboot));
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
        let mut ended: Vec<_> = permits.take_ended().into_iter().map(Subject::Resource).collect();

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
        for check in ended.iter().flat_map(|subject| self.locks.checks_of(subject)) {
            self.executor.notes.health().recheck(check);
        }
        for (id, service) in &asking {
            gate.ask(Subject::Resource(id.clone()), Some(service.clone()));
        }
        asking.into_keys().collect()
    }

    fn step_gate(&mut self) {
        let mut gate = std::mem::take(&mut self.gate.machine);
        if let Some((round, collectors)) = self.gate.drain.answers.borrow_and_update().clone() {
            gate.hear(round, collectors);
        }
        if self.has_settled()
            && !self.undos.undoer.is_undecided()
            && self.executor.engine.bad() == 0
        {
            gate.forget_retired();
        }
        for report in gate.step(self.executor.clock.start.elapsed(), &Host(self)) {
            self.gate.drain.note(&report);
            record(report);
        }

        self.desired.set_offers(gate.offers());
        update(&self.gate.drain.round, gate.round().clone());
        self.gate.machine = gate;
    }

    /// Whether the exports of a service are in the store again.
    pub(super) fn has_recovered(&self, service: &ResourceId) -> bool {
        self.gate.machine.is_back(service, &Host(self))
    }

    /// A check whose next result decides about an export. That result is sure to come.
    pub(super) fn awaited_check(&self) -> Option<&ResourceId> {
        let host = Host(self);
        self.gate.machine.backends().values().map(|it| &it.terms.check).find(|check| {
            self.executor.engine.state_of(check) == Some(State::Ok)
                && host.should_run(check)
                && !host.is_healthy(check)
                && !host.is_unhealthy(check)
        })
    }

    pub(super) fn withheld_exports(&self) -> Vec<WaitReason> {
        self.gate.machine.export_reasons(&Host(self))
    }

    /// Why the subject may not interrupt its service yet.
    pub(super) fn gate_reason(&self, subject: &Subject) -> Option<WaitReason> {
        let mut reason = self.gate.machine.wait_reason(subject)?;
        if reason.cause == WaitCause::Lock {
            reason.advice = self.lock_advice();
        }
        Some(reason)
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
