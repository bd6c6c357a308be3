//! The agent's interface to the services of its host.
//!
//! The agent passes each run of the engine through [`HostServices::held`], and reports all other
//! events with the methods in this file. After each event, it calls [`HostServices::review`] and
//! carries out the effects, until there are none. `review` decides, and `reasons` explains waits.
//!
//! An *interruption* is anything that stops a service for a while, such as a restart or a reboot.
//! A *turn* is this host's part in a rolling restart: it takes the locks, drains, restarts, and
//! waits until its checks pass. A *check* is a probe or a unit whose health the agent monitors.

mod reasons;
mod review;

use std::collections::BTreeSet;
use std::time::Duration;

use super::gate::{DrainReport, Gate, Subject};
use super::held_runs::HeldRuns;
use super::locker::{LockEvent, LockRequest, Locker};
use super::primary::SwitchoverRequest;
use super::record::SavedServices;
use super::turns::{RecordedProbes, Turns};
use super::view::{HostSurroundings, HostView};
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::collector::KeptTemplates;
use quorate_exchange::exports::drains::backends::Backends;
use quorate_exchange::exports::drains::collectors::Collectors;
use quorate_exchange::locks::Names;
use quorate_exchange::locks::turns::TurnReport;

/// The state of all services of one host.
pub struct HostServices {
    name: HostName,
    /// Decides for each run of the engine whether it may change its resource.
    pub held: HeldRuns,
    turns: Turns,
    gate: Gate,
    /// `None` while the host has nothing to do with locks, so that it causes no traffic.
    locker: Option<Locker>,
    /// The probes as of the last [`ServiceEffect::Monitor`].
    probes: RecordedProbes,
    /// The templates as of the last [`ServiceEffect::KeepTemplates`].
    templates: KeptTemplates,
    /// The held locks as of the last [`ServiceEffect::LocksChanged`].
    reported_locks: Names,
    /// The held locks that the host no longer needs.
    unneeded_locks: Names,
    /// The effects that the next review returns.
    pending_effects: Vec<ServiceEffect>,
    /// The resources that the next review asks the engine to run again.
    pending_runs: BTreeSet<ResourceId>,
    /// The probes whose run had begun before their checks started over.
    early_probes: BTreeSet<ResourceId>,
}

/// An action that a review asks of the agent. The agent must keep their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceEffect {
    /// Keep these records for [`HostServices::recall`]. `None` means that there are none.
    Save(Option<Vec<u8>>),
    /// Gather these resources with earlier templates, and run the resulting graph.
    KeepTemplates(KeptTemplates),
    /// Update the monitors, because [`HostServices::recorded_probes`] has changed.
    Monitor,
    /// Count the check as unhealthy until it has passed `rise` times.
    StartOver(ResourceId),
    /// The earlier results of the check no longer confirm that it is healthy.
    Recheck(ResourceId),
    /// Pass these resources to [`Engine::run_again`].
    Run(BTreeSet<ResourceId>),
    /// Send this request to the store, and answer with [`LockEvent::Answered`].
    Request(LockRequest),
    /// A drain has succeeded or failed.
    Drained(DrainReport),
    /// Hand the role of primary over, and answer with [`HostServices::end_switchover`].
    SwitchOver(SwitchoverRequest),
    /// The host has taken or lost a lock, as `text` describes.
    LocksChanged { has_gained: bool, text: String },
}

// The start of an agent, and the events that it reports.
impl HostServices {
    /// Restores the services from the last [`ServiceEffect::Save`] of an earlier agent. `boot`
    /// differs after each start of the machine.
    pub fn recall(name: HostName, saved: &[u8], boot: &str) -> Self {
        HostServices {
            name,
            held: HeldRuns::default(),
            turns: Turns::recall(saved, boot),
            gate: Gate::default(),
            locker: None,
            probes: RecordedProbes::new(),
            templates: KeptTemplates::new(),
            reported_locks: Names::new(),
            unneeded_locks: Names::new(),
            pending_effects: Vec::new(),
            pending_runs: BTreeSet::new(),
            early_probes: BTreeSet::new(),
        }
    }

    /// Revises the last [`ServiceEffect::Save`] of an agent that stopped during the refreshes of
    /// `interrupted`. Returns `None` if none of these resources concerns a service.
    pub fn note_interruptions(
        saved: &[u8],
        boot: &str,
        interrupted: &BTreeSet<ResourceId>,
    ) -> Option<Vec<u8>> {
        let mut saved = SavedServices::decode(saved);
        let is_revised = saved.note_interruptions(boot, interrupted);
        is_revised.then(|| saved.encode())
    }

    /// Takes the exports of a new program: those with `while` as `backends`, and the addresses of
    /// the others. The caller must pass the program's graph to [`Self::declare_graph`] next.
    pub fn declare_exports(&mut self, backends: Backends, others: BTreeSet<Address>) {
        self.turns.declare_exports(backends, others);
    }

    /// Finds the services of a graph that is about to run, and the resources that must wait for
    /// their turns. `is_new_site` says that a deploy or a graph file has caused the graph, and not
    /// a changed fact or export.
    pub fn declare_graph(
        &mut self,
        graph: &Graph,
        engine: &Engine,
        is_new_site: bool,
        around: &dyn HostSurroundings,
    ) {
        // An engine that is stopping takes no new graph.
        if self.held.is_ending() {
            return;
        }

        let removed = self.turns.declare_graph(graph, engine, is_new_site, &self.name, around);
        // A service that leaves in the middle of its turn must not find it open when it returns.
        for service in removed {
            self.held.revoke(&service);
            self.end_interruption(&Subject::Resource(service));
        }
        self.update_restrictions();
    }

    /// Notes that the host has finished its change of the graph.
    pub fn forget_retired_exports(&mut self) {
        self.gate.forget_retired_backends();
    }

    /// Begins or ends an interruption of the whole host.
    pub fn set_interruption(&mut self, subject: Subject, is_wanted: bool) {
        if is_wanted {
            self.gate.request_interruption(subject, None);
        } else {
            self.end_interruption(&subject);
        }
    }

    /// While the host follows the locks, it must pass their events to [`Self::take_lock_event`].
    pub fn set_following_locks(&mut self, follows: bool) {
        if !follows {
            self.locker = None;
        } else if self.locker.is_none() {
            self.locker = Some(Locker::new(self.name.clone()));
        }
    }

    pub fn take_lock_event(&mut self, event: LockEvent) {
        if let Some(locker) = &mut self.locker {
            locker.take_event(event);
        }
    }

    /// Takes the answers of the collecting hosts to a [`crate::Round`] of the gate.
    pub fn take_collector_answers(&mut self, round: u64, collectors: Collectors) {
        self.gate.record_answers(round, collectors);
    }

    /// Takes the result of a [`ServiceEffect::SwitchOver`]. `Ok` means that the host is no longer
    /// the primary.
    pub fn end_switchover(
        &mut self,
        now: Duration,
        service: &ResourceId,
        result: Result<(), String>,
    ) {
        if let Some(role_probe) = self.turns.end_switchover(now, service, result) {
            // The exports that follow the role must not wait for `fall` failed checks.
            self.pending_effects.push(ServiceEffect::StartOver(role_probe));
        }
    }

    /// Cancels the delay after a failed switchover.
    pub fn retry_switchovers(&mut self) {
        self.turns.retry_switchovers();
    }

    fn end_interruption(&mut self, subject: &Subject) {
        for outdated_check in self.gate.end_interruption(subject) {
            self.pending_effects.push(ServiceEffect::Recheck(outdated_check));
        }
    }

    /// Passes on which resources must wait for a turn, and which templates and probes must stay as
    /// the running services have them.
    fn update_restrictions(&mut self) {
        let Some(restrictions) = self.turns.take_restrictions(&mut self.gate, &self.name) else {
            return;
        };
        let protected = self.turns.service_ids().chain(self.gate.services()).cloned().collect();
        self.held.restrict(restrictions.guarded, restrictions.exempt, protected);

        if self.templates != restrictions.templates {
            self.templates = restrictions.templates;
            self.pending_effects.push(ServiceEffect::KeepTemplates(self.templates.clone()));
        }
        if self.probes != restrictions.probes {
            self.probes = restrictions.probes;
            self.pending_effects.push(ServiceEffect::Monitor);
        }
    }
}

// The state that the agent reads between reviews.
impl HostServices {
    /// When the next review is due even without an event.
    pub fn next_due(&self) -> Option<Duration> {
        [self.gate.next_due(), self.turns.next_due()].into_iter().flatten().min()
    }

    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    pub fn locker(&self) -> Option<&Locker> {
        self.locker.as_ref()
    }

    /// The exports for which [`HostSurroundings::lists_with`] must have an answer.
    pub fn watched_exports(&self) -> BTreeSet<Address> {
        self.turns.watched_exports()
    }

    pub fn recorded_probes(&self) -> &RecordedProbes {
        &self.probes
    }

    /// The probes that tell whether this host is a primary. They say nothing about its health.
    pub fn role_probes(&self) -> BTreeSet<ResourceId> {
        self.turns.role_probes().collect()
    }

    /// Whether the services use locks at all. See also [`Self::holds_lock`].
    pub fn has_locks(&self) -> bool {
        self.turns.has_locks()
    }

    /// Whether the store lists this host as the holder of a lock.
    pub fn holds_lock(&self) -> bool {
        self.locker.as_ref().is_some_and(|locker| locker.stored().is_some())
    }

    /// Whether the host is about to release a lock, or to leave the queue for one. An agent that
    /// exits when it has converged must not leave a lock behind.
    pub fn is_releasing_lock(&self) -> bool {
        let (Some(locker), Some(demand)) = (&self.locker, self.turns.demand()) else {
            return false;
        };
        let is_leaving_queue = locker.place_in_queue().is_some() && demand.wanted.is_empty();
        let has_something_to_release = is_leaving_queue || !self.unneeded_locks.is_empty();
        has_something_to_release && locker.error().is_none()
    }

    /// Whether a service wants a turn, or is draining for it.
    pub fn wants_turn(&self) -> bool {
        self.turns.wanting_services().next().is_some()
    }

    /// A service whose probes have not yet decided whether its turn has passed.
    pub fn checking_service(&self) -> Option<&ResourceId> {
        self.turns.checking_service()
    }

    /// Describes the turns for a deploy that waits for them. `None` on a host without locks.
    pub fn report(&self, engine: &Engine, around: &dyn HostSurroundings) -> Option<TurnReport> {
        self.turns.report(&self.gate, self.view(engine, around))
    }

    fn view<'a>(&'a self, engine: &'a Engine, around: &'a dyn HostSurroundings) -> HostView<'a> {
        let locker = self.locker.as_ref();
        HostView { name: &self.name, engine, held: &self.held, locker, around }
    }
}
