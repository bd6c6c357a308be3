//! The services of one host: when their files may change, when they may restart, and which of their
//! exports are published. [`HostServices`] joins the parts:
//!
//! | Part | Decides |
//! |---|---|
//! | `declared` | which resources of a graph make up a service |
//! | `turns`, `tracked`, `rules` | when a service gets its turn, and whether that has passed |
//! | `peers`, `min_up`, `last_entry` | how the other hosts are, and whether they can stand in |
//! | `primary` | when the primary of a service may hand its role over, and restart |
//! | `leaving` | when a service that the site has taken from this host may stop |
//! | `stops` | when a change counts as failed on this host, and when that ends |
//! | `gate` | which exports are published, and when a drain is over |
//! | `locker` | what the host writes to take and release its locks |
//! | `held_runs` | what each run of the engine may do meanwhile |
//!
//! The agent passes each run through [`HostServices::held`]. After each event, it calls
//! [`HostServices::review`] and carries out the effects, until there are none.

#![expect(missing_docs, reason = "a name that only the crates above use may speak for itself")]
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod declared;
mod failures;
mod gate;
mod held_runs;
mod last_entry;
mod leaving;
mod locker;
mod min_up;
mod peers;
mod primary;
mod reasons;
mod record;
mod rules;
mod stops;
mod tracked;
mod turn_effect;
mod turn_wait;
mod turns;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::gate::{DrainReport, Gate, Offer, Round, Subject};
pub use self::held_runs::{EndedRun, HeldRuns, RunFate, RunTerms};
pub use self::locker::{Demand, LockEvent, LockRequest, LockWish, Locker};
pub use self::primary::SwitchoverRequest;
use self::record::SavedServices;
use self::turn_effect::TurnEffect;
use self::turns::Turns;
use self::view::HostView;
pub use self::view::{CheckHealth, HostSurroundings};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Fields;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::collector::KeptTemplates;
use quorate_exchange::exports::drains::backends::Backends;
use quorate_exchange::exports::drains::collectors::Collectors;
use quorate_exchange::locks::Names;
use quorate_exchange::locks::turns::TurnReport;
use quorate_protocol::status::State;

/// The probes that a monitor checks with other fields than the graph has, or not at all.
pub type RecordedProbes = BTreeMap<ResourceId, Option<Fields>>;

/// What the agent must do, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceEffect {
    /// Keep these records for [`HostServices::recall`]. `None` means that there are none.
    Save(Option<Vec<u8>>),
    /// Gather these resources with earlier templates, and run the resulting graph.
    KeepTemplates(KeptTemplates),
    /// [`HostServices::recorded_probes`] has changed.
    Monitor,
    /// The check counts as unhealthy until it has passed `rise` times.
    StartOver(ResourceId),
    /// The earlier results of the check no longer confirm it.
    Recheck(ResourceId),
    /// Pass these resources to [`Engine::run_again`].
    Run(BTreeSet<ResourceId>),
    /// Send this request, and answer with [`LockEvent::Answered`].
    Request(LockRequest),
    Drained(DrainReport),
    /// Carry this out, and answer with [`HostServices::end_switchover`].
    SwitchOver(SwitchoverRequest),
    /// The host has taken or lost a lock, as the text says.
    LocksChanged {
        has_gained: bool,
        text: String,
    },
}

pub struct HostServices {
    name: HostName,
    pub held: HeldRuns,
    turns: Turns,
    gate: Gate,
    /// `None` while the host has nothing to do with locks, so that it causes no traffic.
    locker: Option<Locker>,
    probes: RecordedProbes,
    templates: KeptTemplates,
    /// The held locks, as the last effect has reported them.
    reported_locks: Names,
    /// The held locks that the host no longer needs.
    given_up_locks: Names,
    /// The effects of the next review.
    effects: Vec<ServiceEffect>,
    runs: BTreeSet<ResourceId>,
    /// The probes whose run had begun before their checks started over.
    early_probes: BTreeSet<ResourceId>,
}

impl HostServices {
    /// Revises the last [`ServiceEffect::Save`] of an agent that has ended during the refreshes of
    /// `interrupted`. `None` if they concern no service.
    pub fn note_interruptions(
        saved: &[u8],
        boot: &str,
        interrupted: &BTreeSet<ResourceId>,
    ) -> Option<Vec<u8>> {
        let mut saved = SavedServices::decode(saved);
        saved.note_interruptions(boot, interrupted).then(|| saved.encode())
    }

    /// Goes on from the records of an earlier agent. `boot` differs after each start of the
    /// machine.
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
            given_up_locks: Names::new(),
            effects: Vec::new(),
            runs: BTreeSet::new(),
            early_probes: BTreeSet::new(),
        }
    }

    /// Takes the exports with `while` of a new program, and the addresses of its others. Its graph
    /// must follow.
    pub fn declare_exports(&mut self, backends: Backends, others: BTreeSet<Address>) {
        self.turns.declare_exports(backends, others);
    }

    /// Finds the services of a graph that is about to run, and what must wait for their turns.
    /// `is_new_site` says that a deploy or a graph file has caused it, and no fact or export.
    pub fn declare_graph(
        &mut self,
        graph: &Graph,
        engine: &Engine,
        is_new_site: bool,
        around: &dyn HostSurroundings,
    ) {
        if self.held.is_ending() {
            return;
        }
        // A service that leaves in the middle of its turn must not find it open when it returns.
        for lost in self.turns.declare_graph(graph, engine, is_new_site, &self.name, around) {
            self.held.revoke(&lost);
            self.end_interruption(&Subject::Resource(lost));
        }
        self.update_restrictions();
    }

    /// Begins or ends an interruption of the whole host.
    pub fn set_interruption(&mut self, subject: Subject, is_wanted: bool) {
        if is_wanted {
            self.gate.ask(subject, None);
        } else {
            self.end_interruption(&subject);
        }
    }

    fn end_interruption(&mut self, subject: &Subject) {
        self.effects.extend(self.gate.end(subject).into_iter().map(ServiceEffect::Recheck));
    }

    /// While the host follows the locks, it must pass their events to [`Self::take_lock_event`].
    pub fn set_following_locks(&mut self, follows: bool) {
        if follows != self.locker.is_some() {
            self.locker = follows.then(|| Locker::new(self.name.clone()));
        }
    }

    pub fn take_lock_event(&mut self, event: LockEvent) {
        if let Some(locker) = &mut self.locker {
            locker.take_event(event);
        }
    }

    /// Takes the answers of the collectors to a [`Round`] of the gate.
    pub fn hear_collectors(&mut self, round: u64, collectors: Collectors) {
        self.gate.hear(round, collectors);
    }

    /// `Ok` says that the host is not the primary now.
    pub fn end_switchover(
        &mut self,
        now: Duration,
        service: &ResourceId,
        result: Result<(), String>,
    ) {
        // The exports that follow the role must not wait for `fall` failed checks.
        let probe = self.turns.end_switchover(now, service, result);
        self.effects.extend(probe.map(ServiceEffect::StartOver));
    }

    /// Ends the delay after a failed switchover.
    pub fn retry_switchovers(&mut self) {
        self.turns.retry_switchovers();
    }

    /// The probes that tell whether this host is a primary. They say nothing about its health.
    pub fn role_probes(&self) -> BTreeSet<ResourceId> {
        self.turns.role_probes().collect()
    }

    /// Notes that the host has finished its change of the graph.
    pub fn forget_retired_exports(&mut self) {
        self.gate.forget_retired();
    }

    /// Decides what follows from the events so far. Each stage relies on the effects of the earlier
    /// ones: the gate, for example, must not see a result that a turn has just made worthless.
    pub fn review(
        &mut self,
        now: Duration,
        engine: &mut Engine,
        around: &dyn HostSurroundings,
    ) -> Vec<ServiceEffect> {
        self.follow_undos(engine);
        self.follow_early_probes(engine, around);
        let is_used = !self.gate.is_unused() || !self.turns.is_unused() || self.locker.is_some();
        if is_used && self.effects.is_empty() && !self.held.is_ending() {
            self.decide(engine, around, |turns, gate, host| turns.settle(now, gate, host));
        }
        if is_used && self.effects.is_empty() && self.runs.is_empty() {
            self.decide(engine, around, |turns, gate, host| turns.step(now, gate, host));
        }
        self.runs.extend(self.held.take_free_changes(engine));
        if self.effects.is_empty() && self.runs.is_empty() {
            self.pursue_locks();
        }
        self.admit_interruptions(engine);

        // A crash must not lose the record of anything that has begun.
        let mut effects = Vec::from_iter(self.turns.unsaved().map(ServiceEffect::Save));
        effects.append(&mut self.effects);
        if !self.runs.is_empty() {
            effects.push(ServiceEffect::Run(std::mem::take(&mut self.runs)));
        }
        effects
    }

    /// The interruption of a service belongs to its turn. That of a removed one begins and ends
    /// with its undo.
    fn follow_undos(&mut self, engine: &Engine) {
        for id in self.held.take_ended_interruptions(engine) {
            if !self.turns.has_service(&id) {
                self.end_interruption(&Subject::Resource(id));
            }
        }
        for (id, service) in self.held.interruptions() {
            if !self.turns.has_service(id) {
                self.gate.ask(Subject::Resource(id.clone()), Some(service.clone()));
            }
        }
    }

    /// Repeats the run of a probe that has passed with a result from before the restart.
    fn follow_early_probes(&mut self, engine: &Engine, around: &dyn HostSurroundings) {
        let mut repeated = BTreeSet::new();
        for probe in self.early_probes.extract_if(.., |probe| !engine.has_run_ahead(probe)) {
            let has_failed = engine.state_of(&probe) == Some(State::Failed);
            if !has_failed && around.health(&probe) != CheckHealth::Confirmed {
                repeated.insert(probe);
            }
        }
        if !repeated.is_empty() {
            self.effects.push(ServiceEffect::Run(repeated));
        }
    }

    fn decide(
        &mut self,
        engine: &Engine,
        around: &dyn HostSurroundings,
        stage: impl FnOnce(&mut Turns, &mut Gate, HostView<'_>) -> Vec<TurnEffect>,
    ) {
        let HostServices { name, held, locker, turns, gate, .. } = self;
        let host = HostView { name, engine, held, locker: locker.as_ref(), around };
        let effects = stage(turns, gate, host);
        self.update_restrictions();

        for effect in effects {
            match effect {
                TurnEffect::Open { service, probes } => {
                    self.held.permit(&service);
                    self.runs.extend(probes);
                }
                TurnEffect::Prove { service, checks } => {
                    self.held.revoke(&service);
                    for probe in checks.iter().filter(|id| id.kind() == "probe") {
                        // A second run would make a bad release fail only after twice the timeout.
                        if engine.runs_after(probe, &service) {
                            self.early_probes.insert(probe.clone());
                        } else {
                            self.runs.insert(probe.clone());
                        }
                    }
                    self.effects.extend(checks.into_iter().map(ServiceEffect::StartOver));
                }
                TurnEffect::Recheck { service, checks } => {
                    self.held.revoke(&service);
                    self.effects.extend(checks.into_iter().map(ServiceEffect::Recheck));
                }
                TurnEffect::RunAgain(probes) => self.runs.extend(probes),
                TurnEffect::StartOver(checks) => {
                    self.effects.extend(checks.into_iter().map(ServiceEffect::StartOver));
                }
                TurnEffect::Repeat { service, needs_operator } => {
                    self.held.repeat_refresh(&service, needs_operator);
                    self.runs.insert(service);
                }
                TurnEffect::Finished => {}
                TurnEffect::Drained(report) => self.effects.push(ServiceEffect::Drained(report)),
                TurnEffect::SwitchOver(request) => {
                    self.effects.push(ServiceEffect::SwitchOver(request))
                }
            }
        }
    }

    fn update_restrictions(&mut self) {
        let Some(restrictions) = self.turns.take_restrictions(&mut self.gate, &self.name) else {
            return;
        };
        let protected = self.turns.service_ids().chain(self.gate.services()).cloned().collect();
        self.held.restrict(restrictions.guarded, restrictions.exempt, protected);
        if self.templates != restrictions.templates {
            self.templates = restrictions.templates;
            self.effects.push(ServiceEffect::KeepTemplates(self.templates.clone()));
        }
        if self.probes != restrictions.probes {
            self.probes = restrictions.probes;
            self.effects.push(ServiceEffect::Monitor);
        }
    }

    /// Lets the runs that were taken back go on, unless they still wait for a turn or a drain.
    fn admit_interruptions(&mut self, engine: &Engine) {
        let mut ready = Vec::from_iter(self.held.interruptions().keys().cloned());
        ready.retain(|id| engine.is_deferred(id));
        for id in ready {
            // A paused agent only checks, so that run gives up the resource's place.
            if !self.held.is_paused() {
                let is_drained = self.gate.may_interrupt(&Subject::Resource(id.clone()));
                if !is_drained || self.turns.wanting_services().any(|own| *own == id) {
                    continue;
                }
                self.held.permit(&id);
            }
            self.runs.insert(id);
        }
    }

    fn pursue_locks(&mut self) {
        self.report_locks();
        let (Some(locker), Some(demand)) = (&mut self.locker, self.turns.demand()) else { return };
        self.effects.extend(locker.next_request(demand).map(ServiceEffect::Request));

        self.given_up_locks = locker.stored().map(|own| own.locks.clone()).unwrap_or_default();
        self.given_up_locks.retain(|lock| !demand.needs(lock));
    }

    fn report_locks(&mut self) {
        let none = Names::new();
        let held = self.locker.as_ref().and_then(Locker::stored).map_or(&none, |own| &own.locks);
        if *held == self.reported_locks {
            return;
        }
        let lost = &self.reported_locks - held;
        let text = if lost.is_empty() {
            format!("this host holds {}", self.turns.mention(held))
        } else if lost.is_subset(&self.given_up_locks) {
            format!("released {}", self.turns.mention(&lost))
        } else {
            format!("this host no longer holds {}", self.turns.mention(&lost))
        };
        self.effects.push(ServiceEffect::LocksChanged { has_gained: lost.is_empty(), text });
        self.reported_locks = held.clone();
    }

    fn view<'a>(&'a self, engine: &'a Engine, around: &'a dyn HostSurroundings) -> HostView<'a> {
        let locker = self.locker.as_ref();
        HostView { name: &self.name, engine, held: &self.held, locker, around }
    }

    /// When the next review is due even without an event.
    pub fn next_due(&self) -> Option<Duration> {
        [self.gate.next_due(), self.turns.next_due()].into_iter().flatten().min()
    }

    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// The exports for which [`HostSurroundings::lists_with`] must have an answer.
    pub fn watched_exports(&self) -> BTreeSet<Address> {
        self.turns.watched_exports()
    }

    pub fn locker(&self) -> Option<&Locker> {
        self.locker.as_ref()
    }

    pub fn recorded_probes(&self) -> &RecordedProbes {
        &self.probes
    }

    pub fn has_locks(&self) -> bool {
        self.turns.has_locks()
    }

    pub fn holds_lock(&self) -> bool {
        self.locker.as_ref().is_some_and(|locker| locker.stored().is_some())
    }

    /// An agent that exits when it has converged must not leave a lock behind.
    pub fn is_releasing_lock(&self) -> bool {
        let (Some(locker), Some(demand)) = (&self.locker, self.turns.demand()) else {
            return false;
        };
        let leaves_queue = locker.place().is_some() && demand.wanted.is_empty();
        (leaves_queue || !self.given_up_locks.is_empty()) && locker.error().is_none()
    }

    /// Whether a service wants a turn, or is draining for it.
    pub fn wants_turn(&self) -> bool {
        self.turns.wanting_services().next().is_some()
    }

    /// A service whose probes have not decided about its turn yet.
    pub fn checking_service(&self) -> Option<&ResourceId> {
        self.turns.checking_service()
    }

    /// `None` on a host without locks.
    pub fn report(&self, engine: &Engine, around: &dyn HostSurroundings) -> Option<TurnReport> {
        self.turns.report(&self.gate, self.view(engine, around))
    }
}
