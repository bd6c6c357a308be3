//! Decides when a host may change a service. A *turn* is: take the locks, drain, change the files,
//! restart, pass the probes, publish, release. A reload for a new site takes one without the drain.
//!
//! 1. Exports and probes follow the record of a service, until a restart has replaced it.
//! 2. A host takes its turn before it changes the service. Until then, the old files stay.
//! 3. A turn takes all its locks at once, also that of a migration of the same change. It never
//!    waits for another lock, a fix or a person.
//! 4. A healthy service stops only after three tests: `min_up` others have answered afresh, each of
//!    its lists keeps another healthy entry, and its drain has succeeded. A host that is down by
//!    itself needs none of them, and goes first.
//! 5. A change is stopped when it breaks a healthy host, in its turn or while another host still
//!    lacks it. One that has not passed anywhere is tried on one unhealthy host at most.
//! 6. A restart for a repair or a collected value does not wait with a change. A host that is cut
//!    off needs no turn, and rules 4 and 5 apply only where the service has worked.
//! 7. A healthy primary takes a release after the others, and hands its role over before it stops.
//!
//! An undo and a rename take turns too; see [`super::leaving`].
//!
//! Rule 1 does not delay the removal of an export or of a recipient. Under rule 2, new resources
//! that are ordered after a waiting service wait too. Drift and collected values are written at
//! once, and only their restart waits.
//!
//! A host releases the lock when its probes have passed `rise` times, not counting a probe that was
//! already failing while the host was healthy. A stopped service starts from the files that it has.
//! Where the service has never worked, the host holds the lock only for the restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::declared::{self, Service};
use super::gate::{Gate, Subject};
use super::locker::{Demand, LockWish};
use super::peers::LockPeers;
use super::primary::SwitchoverStage;
use super::record::{
    RecordedExport, SavedServices, ServiceRecord, ServiceRecords, TurnStage, resource_id,
};
use super::relations;
use super::rules::{TurnPlan, TurnRules};
use super::tracked::{TrackedService, TrackedServices};
use super::turn_effect::TurnEffect;
use super::turn_wait::TurnWait;
use super::view::{HostSurroundings, HostView};
use quorate_base::ident::{HostName, ResourceId, listed};
use quorate_base::secrets;
use quorate_base::spec::Fields;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::collector::KeptTemplates;
use quorate_exchange::exports::drains::backends::Backends;
use quorate_exchange::locks::turns::TurnReport;
use quorate_exchange::locks::{HostStanding, Names, ServiceStanding, Wait, mention};
use quorate_protocol::status::State;

/// How many other hosts a report names. Every waiting deploy reads all reports.
const NEEDED_HOSTS_MAX: usize = 8;

/// The probes that a monitor checks with other fields than the graph has, or not at all.
pub type RecordedProbes = BTreeMap<ResourceId, Option<Fields>>;

/// How the engine must treat the resources of the services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TurnRestrictions {
    /// The resources that may only check.
    pub(super) guarded: BTreeSet<ResourceId>,
    /// The services themselves, which must be able to start while their parts wait.
    pub(super) exempt: BTreeSet<ResourceId>,
    pub(super) probes: RecordedProbes,
    pub(super) templates: KeptTemplates,
}

/// What the interruptions of a host wait for.
struct WaitPlan {
    waits: BTreeMap<Subject, TurnWait>,
    /// The locks for which the host may queue.
    wanted: Vec<LockWish>,
    /// The locks for which a rule keeps it from queueing.
    blocked: Names,
}

/// The turns of all services of one host.
#[derive(Default)]
pub(super) struct Turns {
    services: TrackedServices,
    /// The services under each lock, as of the last graph. Some may have left since.
    services_by_lock: BTreeMap<String, Vec<ResourceId>>,
    /// What is saved besides the records of those: the records of services that the graph lacks
    /// while it may be incomplete, and the failures of services that the host has lost.
    rest: SavedServices,
    /// The exports with `while` as the site declares them, and the addresses of all others.
    declared: Backends,
    other_exports: BTreeSet<Address>,
    /// The locks of an earlier agent that no service has taken over yet. `None` until they are
    /// read.
    inherited: Option<Names>,
    /// The locks under which an operator has allowed one turn despite rules 4 and 5.
    overrides: Names,
    last_pass: Option<i64>,
    waits: BTreeMap<Subject, TurnWait>,
    demand: Demand,
    next_due: Option<Duration>,
    finished: u64,
    has_graph: bool,
    is_revised: bool,
    is_unsaved: bool,
    /// The last result of [`Turns::unsaved`].
    saved: Option<Vec<u8>>,
}

impl Turns {
    pub(super) fn recall(saved: &[u8], boot: &str) -> Self {
        let mut rest = SavedServices::decode(saved);
        boot.clone_into(&mut rest.boot);
        Turns { rest, saved: (!saved.is_empty()).then(|| saved.to_vec()), ..Turns::default() }
    }

    /// The records, if they have changed since the last call. `Some(None)` means that there are
    /// none.
    pub(super) fn unsaved(&mut self) -> Option<Option<Vec<u8>>> {
        // Only an agent without records takes its failures from the store, so that comes first.
        let awaits_store = self.saved.is_none() && self.inherited.is_none() && self.has_locks();
        if awaits_store || !std::mem::take(&mut self.is_unsaved) {
            return None;
        }
        let mut all = self.rest.clone();
        for tracked in self.services.values() {
            all.services.insert(tracked.id.to_string(), tracked.record.clone());
        }
        let bytes = (!all.is_empty()).then(|| all.encode());
        (std::mem::replace(&mut self.saved, bytes) != self.saved).then(|| self.saved.clone())
    }

    /// Takes the exports of a new program. Its graph must follow.
    pub(super) fn declare_exports(&mut self, backends: Backends, others: BTreeSet<Address>) {
        self.declared = backends;
        self.other_exports = others;
        self.is_revised = true;
    }

    /// Takes the services of a graph that is about to run. Returns those that it no longer has.
    pub(super) fn declare_graph(
        &mut self,
        graph: &Graph,
        engine: &Engine,
        is_new_site: bool,
        me: &HostName,
        around: &dyn HostSurroundings,
    ) -> Vec<ResourceId> {
        let services = declared::services(graph, &self.declared, me);
        self.has_graph = true;
        let mut lost = BTreeMap::new();
        for (id, mut gone) in self.services.extract_if(.., |id, _| !services.contains_key(id)) {
            // The engine forgets a refresh with its resource, which may return before its undo.
            let is_notified = engine.notifiers_of(&id).next().is_some();
            gone.record.owes_restart |= is_notified && !gone.service.is_command;
            self.rest.services.insert(id.to_string(), gone.record.clone());
            lost.insert(id, gone);
            self.is_revised = true;
        }
        let names: BTreeSet<String> = services.keys().map(ToString::to_string).collect();
        for (id, service) in services {
            let tracked = self.services.entry(id.clone()).or_insert_with(|| {
                let record = take_record(&mut self.rest.services, &id, &service, &names, me);
                let is_new = record.is_none() && !service.is_command;
                match is_new.then(|| declared::running_service(&id, engine, me)).flatten() {
                    Some(running) => TrackedService::of_running(id, running),
                    None => TrackedService::new(id, record.unwrap_or_default()),
                }
            });
            tracked.declare(service, is_new_site, me);
        }
        self.keep_leaving_services(&mut lost, graph, me, around);

        relations::relate(&mut self.services);
        self.services_by_lock = relations::services_by_lock(&self.services);
        lost.into_keys().collect()
    }

    /// Goes on tracking the services that must not stop without a turn, and takes them out of
    /// `lost`. An earlier agent may have left their records.
    fn keep_leaving_services(
        &mut self,
        lost: &mut TrackedServices,
        graph: &Graph,
        me: &HostName,
        around: &dyn HostSurroundings,
    ) {
        let is_leaving = |name: &String, record: &mut ServiceRecord| {
            let was_leaving = lost.get(&resource_id(name)).is_some_and(|own| own.is_leaving);
            let is_kept = record.lock.iter().any(|lock| around.is_service_kept_by_others(lock));
            is_kept && (was_leaving || record.may_be_serving())
        };
        for (name, record) in Vec::from_iter(self.rest.services.extract_if(.., is_leaving)) {
            let id = resource_id(&name);
            let mut tracked =
                lost.remove(&id).unwrap_or_else(|| TrackedService::new(id.clone(), record));
            tracked.leave(&declared::undos(graph), me);
            self.services.insert(id, tracked);
        }
    }

    /// Whether neither [`Turns::settle`] nor [`Turns::step`] has anything to decide.
    pub(super) fn is_unused(&self) -> bool {
        self.services.is_empty()
            && self.rest.is_empty()
            && self.declared.is_empty()
            && !self.is_revised
    }

    /// Tells the gate about changed records. Returns the new restrictions, if there may be any.
    pub(super) fn take_restrictions(
        &mut self,
        gate: &mut Gate,
        me: &HostName,
    ) -> Option<TurnRestrictions> {
        for tracked in self.services.values_mut() {
            self.is_revised |= std::mem::take(&mut tracked.is_revised);
        }
        if !std::mem::take(&mut self.is_revised) {
            return None;
        }
        self.is_unsaved = true;

        let mut backends = self.declared.clone();
        let mut restrictions = TurnRestrictions::default();
        for tracked in self.services.values() {
            tracked.restore_exports(&mut backends, me);
            if tracked.is_leaving {
                let earlier =
                    gate.backends().iter().filter(|(_, own)| own.services.contains(&tracked.id));
                for (address, backend) in
                    earlier.filter(|(own, _)| !self.other_exports.contains(own))
                {
                    backends.entry(address.clone()).or_insert_with(|| backend.clone());
                }
            }
            restrictions.probes.extend(tracked.recorded_probes());
            restrictions.templates.extend(tracked.kept_templates());
            restrictions.guarded.extend(tracked.guarded());
            if !tracked.service.is_command && !tracked.awaits_rename() {
                restrictions.exempt.insert(tracked.id.clone());
            }
        }
        gate.declare_backends(backends, &self.other_exports);
        Some(restrictions)
    }

    /// Follows the runs and the checks: replaces records, and ends the stages of turns.
    pub(super) fn settle(
        &mut self,
        now: Duration,
        gate: &mut Gate,
        host: HostView<'_>,
    ) -> Vec<TurnEffect> {
        self.follow_store(host);
        if self.has_graph && host.around.is_graph_whole() {
            self.follow_lost_services(host);
        }

        let mut effects = Vec::new();
        for (id, tracked) in self.services.extract_if(.., |_, own| own.has_left(host)) {
            gate.end_interruption(&tracked.subject());
            self.rest.services.insert(id.to_string(), tracked.into_lost_record());
            self.is_revised = true;
            effects.push(TurnEffect::Recheck { service: id, checks: Vec::new() });
        }
        for tracked in self.services.values_mut() {
            effects.extend(tracked.settle(now, gate, host));
        }
        for effect in &effects {
            if matches!(effect, TurnEffect::Finished | TurnEffect::Recheck { .. }) {
                self.finished += 1;
            }
        }
        effects
    }

    /// Takes over what an earlier agent has left in the store, and what an operator has released.
    fn follow_store(&mut self, host: HostView<'_>) {
        let Some((locker, table)) = host.locker.and_then(|own| Some((own, own.table()?))) else {
            return;
        };
        if self.inherited.is_none() && self.saved.is_none() {
            // The agent may have been reinstalled after a failure.
            for stored in table.standings.get(host.name).into_iter().flat_map(|own| &own.services) {
                self.rest.keep_failures(&stored.lock, stored.failures.iter().chain(&stored.trying));
                self.is_revised = true;
            }
        }
        let held = || locker.stored().map(|claim| claim.locks.clone()).unwrap_or_default();
        let inherited = self.inherited.get_or_insert_with(held);
        if self.has_graph && host.around.is_graph_whole() && !inherited.is_empty() {
            for tracked in self.services.values_mut() {
                if tracked.service.lock.as_ref().is_some_and(|lock| inherited.contains(lock)) {
                    tracked.inherit_lock();
                }
            }
            inherited.clear();
        }

        if let Some(pass) = table.passes.get(host.name)
            && self.last_pass.replace(pass.revision) != Some(pass.revision)
        {
            self.overrides.clone_from(&pass.locks);
            if pass.locks.is_empty() {
                self.services.values_mut().for_each(|tracked| tracked.record.forgive());
                self.rest.services.values_mut().for_each(ServiceRecord::forgive);
                self.rest.failures.clear();
                self.is_revised = true;
            }
        }
    }

    /// A change stays stopped when its service leaves the host, and when it returns.
    fn follow_lost_services(&mut self, host: HostView<'_>) {
        if self.rest.is_empty() {
            return;
        }
        let before = self.rest.failures.clone();
        for record in std::mem::take(&mut self.rest.services).into_values() {
            if let Some(lock) = &record.lock {
                self.rest.keep_failures(lock, record.failures.iter().chain(&record.trying()));
            }
            self.is_revised = true;
        }

        self.rest.failures.retain(|lock, failures| {
            let has_lock = |own: &&mut TrackedService| own.service.lock.as_ref() == Some(lock);
            let heirs = self.services.values_mut().filter(has_lock);
            if let Some(heir) = heirs.min_by_key(|own| own.service.is_command) {
                heir.inherit_failures(std::mem::take(failures));
            } else if let Some(peers) = LockPeers::of(lock, host) {
                failures.retain(|failure| !peers.have_left_behind(&failure.change));
            }
            !failures.is_empty()
        });
        self.is_revised |= self.rest.failures != before;
    }

    /// Asks for the turns that are needed, advances their drains, and opens those that may begin.
    pub(super) fn step(
        &mut self,
        now: Duration,
        gate: &mut Gate,
        host: HostView<'_>,
    ) -> Vec<TurnEffect> {
        self.follow_needs(now, gate, host);
        self.waits = self.plan_waits(now, gate, host).waits;
        self.insist_on_drains(now, gate, host);

        // A new agent must know its services before a maintenance that has waited can begin.
        let is_away = |own: &ServiceRecord| own.turn.iter().any(|it| it.stage == TurnStage::Away);
        let is_early = !self.has_graph
            && self.rest.services.values().any(|own| own.lock.is_some() && !is_away(own));
        let lock_wait = |subject: &Subject| match self.waits.get(subject) {
            Some(wait) if *subject == Subject::Maintenance => Some(wait.with_advice(host.name)),
            Some(wait) => Some(wait.to_string()),
            None if is_early && *subject == Subject::Maintenance => Some(Wait::Asking.to_string()),
            None => None,
        };
        let reports = gate.step(now, host.around, lock_wait);
        let mut effects: Vec<TurnEffect> = reports.into_iter().map(TurnEffect::Drained).collect();
        effects.extend(self.open_turns(now, gate, host));

        for tracked in self.services.values_mut() {
            tracked.follow_exports(gate, host);
        }
        self.plan(now, gate, host);

        // Rule 3: a newer change can make a resource before the service wait. Its turn then ends.
        for tracked in self.services.values_mut() {
            if tracked.is_held_up_by(&self.waits) {
                effects.extend(tracked.suspend_turn(host));
            }
        }
        effects.extend(self.begin_switchovers(now, gate, host));
        effects
    }

    /// Rule 7: a switchover begins when the host has its locks, and nothing else is in the way.
    fn begin_switchovers(
        &mut self,
        now: Duration,
        gate: &Gate,
        host: HostView<'_>,
    ) -> Vec<TurnEffect> {
        let rules = self.rules(now, gate, host);
        let mut requests = BTreeMap::new();
        for (subject, _) in self.waits.iter().filter(|(_, wait)| **wait == TurnWait::Switchover) {
            for tracked in self.stopped_by(subject, &rules) {
                if tracked.switchover.stage == SwitchoverStage::Idle {
                    requests.extend(
                        rules.switchover(tracked).map(|request| (tracked.id.clone(), request)),
                    );
                }
            }
        }

        let is_host_leaving =
            gate.has_interruption(&Subject::Reboot) || gate.has_interruption(&Subject::Maintenance);
        for tracked in self.services.values_mut() {
            let is_wanted = is_host_leaving || tracked.wants_since.is_some();
            if !is_wanted {
                tracked.switchover.forget_failure();
            }
            let keeps_place =
                is_wanted && tracked.service.lock.iter().any(|lock| host.has_lock(lock));
            if requests.contains_key(&tracked.id) {
                tracked.switchover.stage = SwitchoverStage::Running;
            } else if tracked.switchover.stage == SwitchoverStage::Done && !keeps_place {
                tracked.switchover.stage = SwitchoverStage::Idle;
            }
        }
        requests.into_values().map(TurnEffect::SwitchOver).collect()
    }

    /// Returns the probe whose result is now outdated.
    pub(super) fn end_switchover(
        &mut self,
        now: Duration,
        service: &ResourceId,
        result: Result<(), String>,
    ) -> Option<ResourceId> {
        let tracked = self.services.get_mut(service)?;
        let probe = tracked.role_probe_id().filter(|_| result.is_ok());
        tracked.switchover.end(now, result);
        probe
    }

    pub(super) fn retry_switchovers(&mut self) {
        self.services.values_mut().for_each(|tracked| tracked.switchover.forget_failure());
    }

    /// Also those that a service keeps until its restart.
    pub(super) fn role_probes(&self) -> impl Iterator<Item = ResourceId> {
        self.services.values().filter_map(TrackedService::role_probe_id)
    }

    /// Notes which services want a turn, and which commands belong to one.
    fn follow_needs(&mut self, now: Duration, gate: &mut Gate, host: HostView<'_>) {
        let may_take_turns = !host.held.is_paused() && !host.held.is_ending();
        let (needy, others): (Vec<_>, Vec<_>) =
            self.services.values().partition(|own| may_take_turns && own.needs_turn(host));
        let is_brought_along = |own: &&TrackedService| {
            needy.iter().any(|other| other.is_related_to(own) && other.brings_along(own, host))
        };
        let needed = needy.iter().copied().chain(others.into_iter().filter(is_brought_along));
        let needed: BTreeSet<ResourceId> = needed.map(|own| own.id.clone()).collect();

        for tracked in self.services.values_mut() {
            if tracked.stage() == Some(TurnStage::Changing) {
                continue;
            }
            if needed.contains(&tracked.id) {
                tracked.wants_since.get_or_insert(now);
                gate.request_turn(&tracked.id, tracked.only_reloads(host));
                gate.note_rename(&tracked.subject(), tracked.awaits_rename());
            } else if tracked.wants_since.take().is_some() {
                gate.end_interruption(&tracked.subject());
            }
        }
    }

    /// Tells the gate which collectors can make the drain of each turn fail.
    fn insist_on_drains(&self, now: Duration, gate: &mut Gate, host: HostView<'_>) {
        let rules = self.rules(now, gate, host);
        let demands = self.wanting().map(|own| (own.subject(), rules.reliant_collectors(own)));
        for (subject, collectors) in Vec::from_iter(demands) {
            gate.require_collectors(&subject, collectors);
        }
    }

    fn open_turns(&mut self, now: Duration, gate: &Gate, host: HostView<'_>) -> Vec<TurnEffect> {
        let rules = self.rules(now, gate, host);
        // A part whose check is still running would make its change only after the later parts.
        let is_running = |part: &ResourceId| host.engine.state_of(part) == Some(State::Running);
        let is_ready = |member: &TrackedService| {
            gate.is_cleared(&member.subject()) && !member.guarded().iter().any(is_running)
        };
        let mut opening = Vec::new();
        let cleared = self.wanting().filter(|own| gate.is_cleared(&own.subject()));
        for (_, TurnPlan { members, has_change, obstacle }) in rules.plan_all(cleared) {
            if obstacle.is_none() && members.iter().all(|member| is_ready(member)) {
                opening.extend(members.iter().map(|member| (member.id.clone(), has_change)));
            }
        }

        let mut effects = Vec::new();
        for (id, has_change) in opening {
            let Some(tracked) = self.services.get_mut(&id) else { continue };
            if tracked.wants_since.take().is_some() {
                effects.extend(tracked.open_turn(has_change, host));
                self.overrides.retain(|lock| tracked.service.lock.as_ref() != Some(lock));
            }
        }

        if gate.is_host_out_of_service() {
            for tracked in self.services.values_mut() {
                if !tracked.is_interrupted() {
                    tracked.begin_turn(TurnStage::Away, false, host);
                }
            }
        }
        if gate.is_host_out_of_service() || !gate.has_interruptions() {
            self.overrides.clear();
        }
        effects
    }

    fn wanting(&self) -> impl Iterator<Item = &TrackedService> {
        self.services.values().filter(|tracked| tracked.wants_since.is_some())
    }

    fn wanting_service(&self, id: &ResourceId) -> Option<&TrackedService> {
        self.services.get(id).filter(|tracked| tracked.wants_since.is_some())
    }

    fn rules<'a>(&'a self, now: Duration, gate: &'a Gate, host: HostView<'a>) -> TurnRules<'a> {
        TurnRules { services: &self.services, overrides: &self.overrides, gate, now, host }
    }

    fn services_with(&self, lock: &str) -> impl Iterator<Item = &TrackedService> + use<'_> {
        let ids = self.services_by_lock.get(lock).into_iter().flatten();
        ids.filter_map(|id| self.services.get(id))
    }

    /// Decides which locks the host wants and keeps, and why each interruption waits.
    fn plan(&mut self, now: Duration, gate: &Gate, host: HostView<'_>) {
        let WaitPlan { waits, wanted, blocked } = self.plan_waits(now, gate, host);
        self.waits = waits;

        let has_standing = self.has_graph && !host.around.is_decommissioned(host.name);
        self.demand = Demand {
            wanted,
            keeps: self.kept_locks(gate),
            offline: host.offline_holders(),
            standing: has_standing.then(|| self.standing(&blocked, host)),
            online_since: host.around.online_since(host.name),
            used_pass: self.last_pass.filter(|_| self.has_graph),
        };

        let timers = self.services.values().flat_map(TrackedService::timers);
        self.next_due = timers.filter(|due| *due > now).min();
    }

    fn plan_waits(&self, now: Duration, gate: &Gate, host: HostView<'_>) -> WaitPlan {
        let offline = host.offline_holders();
        let mut wanted = Vec::new();
        let mut waits = BTreeMap::new();
        let mut blocked = Names::new();
        let rules = self.rules(now, gate, host);
        for (subjects, wish, obstacle) in self.wishes(&rules, gate) {
            if wish.locks.is_empty() || !host.needs_locks() {
                continue;
            }
            let lock_wait = match host.locker {
                Some(locker) => locker.wait_for(&wish, &offline),
                None => Some(Wait::Asking),
            };
            if obstacle.as_ref().is_some_and(TurnWait::can_be_overridden) {
                blocked.extend(wish.locks.iter().cloned());
            }
            let mut last_wait = None;
            if obstacle.is_none() {
                if let Some(subject) = subjects.iter().find(|subject| gate.is_locking(subject)) {
                    last_wait = self.roll_call(subject, &wish, &rules);
                    last_wait = last_wait.or_else(|| self.switchover_wait(subject, &rules));
                }
                wanted.push(wish);
            }
            // A holder or a silent store explains more than what follows from it.
            let wait = match (obstacle, lock_wait) {
                (_, Some(wait @ (Wait::Held { .. } | Wait::Store(_)))) => {
                    Some(TurnWait::Lock(wait))
                }
                (obstacle, lock_wait) => obstacle.or(lock_wait.map(TurnWait::Lock)),
            };
            for subject in subjects {
                let last_wait = last_wait.as_ref().filter(|_| gate.is_locking(&subject));
                let wait = wait.as_ref().or(last_wait).cloned();
                waits.extend(wait.map(|wait| (subject, self.hide_undeclared_lock(wait))));
            }
        }
        WaitPlan { waits, wanted, blocked }
    }

    /// Why an interruption that has its locks must wait for the answers of other hosts.
    fn roll_call<'a>(
        &'a self,
        subject: &Subject,
        wish: &LockWish,
        rules: &TurnRules<'a>,
    ) -> Option<TurnWait> {
        let is_turn = matches!(subject, Subject::Resource(_));
        let goes_down = |own: &&TrackedService| match is_turn {
            true => own.wants_since.is_some(),
            false => own.stage() != Some(TurnStage::Away),
        };
        let locking = wish.locks.iter().flat_map(|lock| self.services_with(lock));
        locking.filter(goes_down).find_map(|own| rules.roll_call(own, is_turn))
    }

    /// The services of one turn wait together, so that none is drained for a failing switchover.
    fn switchover_wait<'a>(&'a self, subject: &Subject, rules: &TurnRules<'a>) -> Option<TurnWait> {
        let mut services = self.stopped_by(subject, rules).into_iter();
        services.any(|own| rules.switchover(own).is_some()).then_some(TurnWait::Switchover)
    }

    /// The services that an interruption stops.
    fn stopped_by<'a>(
        &'a self,
        subject: &Subject,
        rules: &TurnRules<'a>,
    ) -> Vec<&'a TrackedService> {
        let wanting = match subject {
            Subject::Resource(id) => self.wanting_service(id),
            _ => None,
        };
        let Some(tracked) = wanting else {
            return self
                .services
                .values()
                .filter(|own| own.stage() != Some(TurnStage::Away))
                .collect();
        };
        let mut members = rules.plan(tracked).members;
        members.retain(|own| !own.only_reloads(rules.host));
        members
    }

    /// The service whose lock this is, if the site does not name that lock.
    pub(super) fn service_of_undeclared(&self, lock: &str) -> Option<&ResourceId> {
        let tracked = self.services_with(lock).next()?;
        (!tracked.service.is_lock_declared).then_some(&tracked.id)
    }

    fn hide_undeclared_lock(&self, wait: TurnWait) -> TurnWait {
        match wait {
            TurnWait::Lock(Wait::Held { lock, holder: host } | Wait::Behind { lock, host })
                if self.service_of_undeclared(&lock).is_some() =>
            {
                TurnWait::OtherTurn(host)
            }
            wait => wait,
        }
    }

    /// Names some locks in a sentence, by their services if the site names none of them.
    pub(super) fn mention(&self, locks: &Names) -> String {
        let services: Option<Vec<_>> =
            locks.iter().map(|lock| self.service_of_undeclared(lock)).collect();
        match services {
            Some(all) => secrets::hide(&format!("the turn of {}", listed(all))).into_owned(),
            None => mention(locks),
        }
    }

    /// The exports of the services that want a turn.
    pub(super) fn watched_exports(&self) -> BTreeSet<Address> {
        let locking = self.wanting().filter(|tracked| tracked.service.lock.is_some());
        locking.flat_map(TrackedService::exports).collect()
    }

    /// The locks that each interruption needs, and the rule that keeps it from queueing for them.
    fn wishes<'a>(
        &'a self,
        rules: &TurnRules<'a>,
        gate: &Gate,
    ) -> Vec<(Vec<Subject>, LockWish, Option<TurnWait>)> {
        let mut wishes = Vec::new();
        for (services, plan) in rules.plan_all(self.wanting()) {
            let subjects = services.into_iter().map(TrackedService::subject).collect();
            wishes.push((subjects, plan.wish(rules.host), plan.obstacle));
        }

        for subject in [Subject::Reboot, Subject::Maintenance] {
            if !gate.has_interruption(&subject) {
                continue;
            }
            let mut present = Vec::from_iter(self.services.values());
            present.retain(|own| own.stage() != Some(TurnStage::Away));
            let obstacle = present
                .iter()
                .find_map(|own| rules.min_up(own).or_else(|| rules.switchover_obstacle(own)));

            // A reboot is a turn. Maintenance needs the locks only to go down in good order.
            let mut locking = present;
            if subject == Subject::Reboot {
                locking = self.services.values().collect();
            }
            // Other hosts may have to restart their proxies for a drain, so those locks come later.
            let drains = |own: &&TrackedService| {
                let hands_over = !own.exports().is_empty() || own.service.switchover.is_some();
                own.service.lock.is_some() && hands_over
            };
            if !gate.is_cleared(&subject) && locking.iter().any(drains) {
                locking.retain(drains);
            }
            let locks = locking.iter().filter_map(|own| own.service.lock.clone()).collect();
            wishes.push((vec![subject], LockWish { locks, ..LockWish::default() }, obstacle));
        }
        wishes
    }

    /// Rule 3: only a turn that ends by itself keeps all other hosts waiting.
    fn kept_locks(&self, gate: &Gate) -> Names {
        let mut locks = self.inherited.clone().unwrap_or_default();
        for tracked in self.services.values() {
            let is_returning = tracked.stage() == Some(TurnStage::Away)
                && !gate.has_interruption(&Subject::Maintenance);
            if tracked.stage() == Some(TurnStage::Changing)
                || tracked.switchover.stage == SwitchoverStage::Running
                || ((tracked.is_in_turn() || is_returning) && !tracked.is_held_up_by(&self.waits))
            {
                locks.extend(tracked.service.lock.clone());
            }
        }
        locks
    }

    fn standing(&self, blocked: &Names, host: HostView<'_>) -> HostStanding {
        let mut all = Vec::from_iter(self.services.values().filter_map(|own| own.standing(host)));
        all.extend(self.rest.services.values().filter_map(|record| {
            let standing = record.standing()?;
            Some(ServiceStanding {
                is_member: record.has_worked,
                is_lost: !record.has_worked,
                ..standing
            })
        }));
        for (lock, failures) in self.rest.failures.clone() {
            all.push(ServiceStanding { lock, failures, is_lost: true, ..Default::default() });
        }

        all.retain(|service| !service.is_lost || service.stops().next().is_some());
        for service in &mut all {
            service.is_blocked = blocked.contains(&service.lock);
        }
        all
    }

    /// What the host's locker must pursue. `None` until the locks of an earlier agent are known.
    pub(super) fn demand(&self) -> Option<&Demand> {
        self.inherited.is_some().then_some(&self.demand)
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.next_due
    }

    /// The resources that must ask before they restart or stop.
    pub(super) fn service_ids(&self) -> impl Iterator<Item = &ResourceId> {
        self.services.keys()
    }

    pub(super) fn has_service(&self, id: &ResourceId) -> bool {
        self.services.contains_key(id)
    }

    pub(super) fn has_locks(&self) -> bool {
        self.services.values().any(|tracked| tracked.service.lock.is_some())
    }

    /// The services that want a turn, or are draining for it.
    pub(super) fn wanting_services(&self) -> impl Iterator<Item = &ResourceId> {
        self.wanting().map(|tracked| &tracked.id)
    }

    pub(super) fn wants_turn(&self, id: &ResourceId) -> bool {
        self.wanting_service(id).is_some()
    }

    pub(super) fn needs_operator(&self) -> bool {
        self.waits.values().any(TurnWait::needs_operator)
    }

    pub(super) fn wait_of(&self, subject: &Subject) -> Option<&TurnWait> {
        self.waits.get(subject)
    }

    /// A service whose probes have not decided about its turn yet.
    pub(super) fn checking_service(&self) -> Option<&ResourceId> {
        let mut services = self.services.values();
        services.find(|own| own.stage() == Some(TurnStage::Checking)).map(|own| &own.id)
    }

    /// A service for whose turn the host keeps a lock.
    pub(super) fn lock_keeper(&self) -> Option<&ResourceId> {
        let mut services = self.services.values();
        services.find(|own| own.is_in_turn() && own.service.lock.is_some()).map(|own| &own.id)
    }

    /// `None` on a host without locks.
    pub(super) fn report(&self, gate: &Gate, host: HostView<'_>) -> Option<TurnReport> {
        host.locker?;
        let mut report = TurnReport { finished: self.finished, ..TurnReport::default() };
        for tracked in self.services.values() {
            let Some(mut service) = tracked.report(host) else { continue };
            let wait = self.waits.get(&tracked.subject());
            service.awaits_min_up = matches!(wait, Some(TurnWait::MinUp { .. }));
            report.services.push(service);
        }

        for tracked in self.wanting() {
            // The host stays blocked while it repeats a failed drain.
            report.is_blocked |= gate.has_failed(&tracked.subject());
            if let Some(wait) = self.waits.get(&tracked.subject()) {
                report_wait(wait, &mut report, host);
            }
        }
        Some(report)
    }
}

/// Says whether a service waits for other hosts, and for which.
fn report_wait(wait: &TurnWait, report: &mut TurnReport, host: HostView<'_>) {
    let mut needed = Vec::new();
    match wait {
        TurnWait::MinUp { down, .. } | TurnWait::NoReplica(down) => {
            needed.extend(down.iter().map(|own| &own.name))
        }
        TurnWait::LastEntry { collector, down, .. } => {
            needed.extend(down.iter().map(|own| &own.name));
            report.awaits.insert(collector.to_string());
        }
        TurnWait::Stopped { host, .. } => {
            report.stopped_by = Some(host.to_string());
            needed.push(host);
        }
        TurnWait::Lock(Wait::Held { .. } | Wait::Behind { .. })
        | TurnWait::OtherTurn(_)
        | TurnWait::PausedCollector(_)
        | TurnWait::FailedDrain(_)
        | TurnWait::Unproven(_)
        | TurnWait::ReplicasFirst(_)
        | TurnWait::FailedSwitchover(_)
        | TurnWait::UnhealthyHostFirst(_) => {}
        TurnWait::Lock(_)
        | TurnWait::FirstCheck
        | TurnWait::Doubt
        | TurnWait::RollCall(_)
        | TurnWait::Switchover => {
            return;
        }
    }

    report.is_waiting = true;
    report.is_blocked |= match wait {
        // A host that is online finds out by itself whether its change works.
        TurnWait::Unproven(other) => host.around.is_online(other) == Some(false),
        TurnWait::ReplicasFirst(_) => false,
        wait => wait.can_be_overridden(),
    };
    for name in needed.into_iter().take(NEEDED_HOSTS_MAX) {
        report.needs.insert(name.to_string());
        report.awaits.insert(name.to_string());
    }
}

/// The record of a service. A renamed service also takes the record of one that has left the graph,
/// and had its lock, one of its exports or one of its probes.
fn take_record(
    records: &mut ServiceRecords,
    id: &ResourceId,
    service: &Service,
    declared: &BTreeSet<String>,
    me: &HostName,
) -> Option<ServiceRecord> {
    if let Some(record) = records.remove(&id.to_string()) {
        return Some(record);
    }
    let is_declared = |old: &RecordedExport| {
        service.definitions.exports.iter().any(|new| new.address(me) == old.address(me))
    };
    let is_predecessor = |name: &String, old: &mut ServiceRecord| {
        let mut exports = old.running.iter().flat_map(|running| &running.exports);
        let has_same_lock = old.lock.is_some() && old.lock == service.lock;
        let is_alike = old.has_worked != service.is_command;
        let mut probes = old.running.iter().flat_map(|running| running.checks.values().flatten());
        let has_same_probe =
            probes.any(|old| service.definitions.checks.values().flatten().any(|new| new == old));
        let is_same = has_same_lock || exports.any(is_declared) || has_same_probe;
        !declared.contains(name) && is_alike && is_same
    };
    let (name, mut record) = records.extract_if(.., is_predecessor).next()?;
    record.former_name.get_or_insert(name);
    Some(record)
}
