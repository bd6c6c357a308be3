//! Decides when a host may change a service. A *turn* is: take the lock, drain, change the files,
//! restart, pass the probes, publish, release.
//!
//! 1. Exports and probes follow the record of a service, until a restart has replaced it.
//! 2. A host takes its turn before it changes the service. Until then, the old files stay.
//! 3. A host takes only that service's lock, and keeps it until its exports are in the store.
//! 4. A host with a published export restarts only while another host of that lock serves. Sick
//!    hosts go first.
//! 5. A change that has failed on a healthy host goes no further, and that host keeps the lock. A
//!    change that has not passed anywhere is tried on one sick host at most.
//! 6. Nothing blocks the cure. A host whose turn has failed takes a new one for new definitions,
//!    one that is cut off needs none, one that waits as the last backend keeps no lock, and rules
//!    4 and 5 apply only where the service has worked.
//!
//! Rule 1 does not delay the removal of an export or of a recipient. Under rule 2, new resources
//! that are ordered after a waiting service wait too. A reload needs no turn. Drift and collected
//! files are written at once, and only their restart waits.
//!
//! A host releases the lock when its probes have passed `rise` times, not counting a probe that was
//! already failing while the host served. A stopped service starts from the files that it has.
//! Where the service has never worked, the host holds the lock only for the restart.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::RecordedProbes;
use super::declared::{self, Service};
use super::gate::{DrainReport, Gate, Subject};
use super::locker::Demand;
use super::record::{self, RecordedExport, ServiceRecord, ServiceRecords, TurnStage};
use super::rules::{LockPeers, TurnWait};
use super::tracked::{Condition, TrackedService, recorded_standing};
use super::view::HostView;
use quorate_base::ident::{HostName, ResourceId};
use quorate_exchange::exchange::Address;
use quorate_exchange::gate::backends::Backends;
use quorate_exchange::locks::{Names, Wait};
use quorate_exchange::turns::{ServiceReport, TurnReport};
use quorate_resources::graph::Graph;

/// How long a serving host lets a sick one reach the queue first.
const HEAD_START: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnEffect {
    /// The service may be interrupted. Its probes must run again after it.
    Open {
        service: ResourceId,
        probes: Vec<ResourceId>,
    },
    /// The interruption is over. Each probe must now pass `rise` times within its `timeout`.
    Prove {
        service: ResourceId,
        checks: Vec<ResourceId>,
    },
    /// The same for a service that has never worked. The earlier results just no longer count.
    Recheck {
        service: ResourceId,
        checks: Vec<ResourceId>,
    },
    /// These probes have run with the fields of the record, and must run with their own.
    RunAgain(Vec<ResourceId>),
    /// A turn has passed or failed.
    Finished,
    Drained(DrainReport),
}

/// How the engine must treat the resources of the services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TurnRestrictions {
    /// The resources that may only check.
    pub(super) guarded: BTreeSet<ResourceId>,
    /// The services themselves, which must be able to start while their parts wait.
    pub(super) exempt: BTreeSet<ResourceId>,
    pub(super) probes: RecordedProbes,
}

/// The turns of all services of one host.
#[derive(Default)]
pub(super) struct Turns {
    services: BTreeMap<ResourceId, TrackedService>,
    /// The records of services that are not in the graph, which may be incomplete.
    unmatched: ServiceRecords,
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
    /// Goes on from what [`Turns::unsaved`] has returned to an earlier agent.
    pub(super) fn recall(saved: &[u8]) -> Self {
        let unmatched = record::decode(saved);
        Turns { unmatched, saved: (!saved.is_empty()).then(|| saved.to_vec()), ..Turns::default() }
    }

    /// The records, if they have changed since the last call. `Some(None)` means that there are
    /// none.
    pub(super) fn unsaved(&mut self) -> Option<Option<Vec<u8>>> {
        if !std::mem::take(&mut self.is_unsaved) {
            return None;
        }
        let mut records = self.unmatched.clone();
        for tracked in self.services.values() {
            records.insert(tracked.id.to_string(), tracked.record.clone());
        }
        let bytes = (!records.is_empty()).then(|| record::encode(records));
        (std::mem::replace(&mut self.saved, bytes) != self.saved).then(|| self.saved.clone())
    }

    /// Takes the exports of a new program. Its graph must follow.
    pub(super) fn declare_exports(&mut self, backends: Backends, others: BTreeSet<Address>) {
        self.declared = backends;
        self.other_exports = others;
        self.is_revised = true;
    }

    /// Takes the services of a graph that is about to run.
    pub(super) fn declare_graph(&mut self, graph: &Graph, me: &HostName) {
        let services = declared::services(graph, &self.declared);
        self.has_graph = true;
        for (id, gone) in self.services.extract_if(.., |id, _| !services.contains_key(id)) {
            self.unmatched.insert(id.to_string(), gone.record);
            self.is_revised = true;
        }
        let names: BTreeSet<String> = services.keys().map(ToString::to_string).collect();
        for (id, service) in services {
            let tracked = self.services.entry(id.clone()).or_insert_with(|| {
                let record = take_record(&mut self.unmatched, &id, &service, &names, me);
                TrackedService::new(id, record)
            });
            tracked.declare(service, me);
        }
    }

    /// Whether neither [`Turns::settle`] nor [`Turns::step`] has anything to decide.
    pub(super) fn is_unused(&self) -> bool {
        self.services.is_empty()
            && self.unmatched.is_empty()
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
            restrictions.probes.extend(tracked.recorded_probes());
            restrictions.guarded.extend(tracked.guarded());
            if !tracked.service.is_command {
                restrictions.exempt.insert(tracked.id.clone());
            }
        }
        gate.declare(backends, &self.other_exports);
        Some(restrictions)
    }

    /// Follows the runs and the checks: replaces records, and ends the stages of turns.
    pub(super) fn settle(&mut self, gate: &mut Gate, host: HostView<'_>) -> Vec<TurnEffect> {
        self.follow_store(host);
        if self.has_graph && host.around.is_graph_whole() && !self.unmatched.is_empty() {
            self.unmatched.clear();
            self.is_revised = true;
        }

        let is_away = gate.is_host_away();
        let mut effects = Vec::new();
        for tracked in self.services.values_mut() {
            effects.extend(tracked.settle(gate, host, is_away));
        }
        for effect in &effects {
            if matches!(effect, TurnEffect::Finished | TurnEffect::Recheck { .. }) {
                self.finished += 1;
            }
        }
        effects
    }

    /// Takes over the locks of an earlier agent, and what an operator has released.
    fn follow_store(&mut self, host: HostView<'_>) {
        let Some((locker, table)) = host.locker.and_then(|own| Some((own, own.table()?))) else {
            return;
        };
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
                self.services.values_mut().for_each(TrackedService::forgive);
                self.unmatched.values_mut().for_each(|record| record.failures.clear());
            }
        }
    }

    /// Asks for the turns that are needed, advances their drains, and opens those that may begin.
    pub(super) fn step(
        &mut self,
        now: Duration,
        gate: &mut Gate,
        host: HostView<'_>,
    ) -> Vec<TurnEffect> {
        for tracked in self.services.values_mut() {
            if tracked.stage() == Some(TurnStage::Changing) {
                continue;
            }
            let needs_turn = host.held.asks_to_interrupt(&tracked.id)
                || tracked.waiting_parts(host).next().is_some();
            if needs_turn && !host.held.is_paused() && !host.held.is_ending() {
                tracked.wants_since.get_or_insert(now);
                gate.ask(tracked.subject(), Some(tracked.id.clone()));
            } else if tracked.wants_since.take().is_some() {
                gate.end(&tracked.subject());
            }
        }

        self.plan(now, gate, host);
        // An operator's drain does not wait for the locks. It takes them as soon as it can, so that
        // no other host restarts while this one is out.
        let lock_wait = |subject: &Subject| {
            let wait = self.waits.get(subject).filter(|_| *subject != Subject::Maintenance);
            wait.map(ToString::to_string)
        };
        let reports = gate.step(now, host.around, lock_wait);
        let mut effects: Vec<TurnEffect> = reports.into_iter().map(TurnEffect::Drained).collect();
        effects.extend(self.open_turns(gate, host));

        for tracked in self.services.values_mut() {
            tracked.follow_exports(gate, host);
        }
        self.plan(now, gate, host);
        effects
    }

    fn open_turns(&mut self, gate: &Gate, host: HostView<'_>) -> Vec<TurnEffect> {
        let mut opening = Vec::new();
        for tracked in self.wanting() {
            if self.group_of(tracked, host).iter().all(|member| gate.is_open(&member.subject())) {
                opening.push((tracked.id.clone(), self.failed_elsewhere(tracked, host).is_none()));
            }
        }

        let mut effects = Vec::new();
        for (id, has_change) in opening {
            let Some(tracked) = self.services.get_mut(&id) else { continue };
            tracked.wants_since = None;
            tracked.begin_turn(TurnStage::Changing, has_change, host);
            effects.push(tracked.permit());
            self.overrides.retain(|lock| tracked.service.lock.as_ref() != Some(lock));
        }

        if gate.is_host_away() {
            for tracked in self.services.values_mut() {
                if !matches!(tracked.stage(), Some(TurnStage::Changing | TurnStage::Away)) {
                    tracked.begin_turn(TurnStage::Away, false, host);
                }
            }
        }
        if !gate.has_interruptions() {
            self.overrides.clear();
        }
        effects
    }

    fn wanting(&self) -> impl Iterator<Item = &TrackedService> {
        self.services.values().filter(|tracked| tracked.wants_since.is_some())
    }

    /// The services that share a waiting part with this one. They take their turn together.
    fn group_of<'a>(
        &'a self,
        first: &'a TrackedService,
        host: HostView<'_>,
    ) -> Vec<&'a TrackedService> {
        let mut group = vec![first];
        let mut next = 0;
        while let Some(&member) = group.get(next) {
            for other in self.wanting() {
                let is_shared = |part| other.needs_turn_for(part);
                if !group.iter().any(|known| known.id == other.id)
                    && member.waiting_parts(host).any(is_shared)
                {
                    group.push(other);
                }
            }
            next += 1;
        }
        group
    }

    /// The other hosts of a service's lock, unless the rules between hosts do not apply to it.
    fn peers<'a>(&self, tracked: &'a TrackedService, host: HostView<'a>) -> Option<LockPeers<'a>> {
        let lock = tracked.service.lock.as_ref()?;
        if !tracked.record.has_worked || self.overrides.contains(lock) || !host.needs_locks() {
            return None;
        }
        Some(LockPeers { me: host.name, lock, table: host.locker?.table()?, host })
    }

    fn failed_elsewhere(&self, tracked: &TrackedService, host: HostView<'_>) -> Option<TurnWait> {
        let peers = self.peers(tracked, host).filter(|_| tracked.is_outdated())?;
        peers.failed_elsewhere(&tracked.record.wanted, tracked.may_serve(host))
    }

    fn last_backend(
        &self,
        tracked: &TrackedService,
        gate: &Gate,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        let exports = tracked.exports();
        let is_listed =
            !exports.is_empty() && tracked.may_serve(host) && !gate.is_open(&Subject::Maintenance);
        self.peers(tracked, host).filter(|_| is_listed)?.last_backend(&exports)
    }

    /// The last backend gets its next turn only once another host serves, and that host may need
    /// the lock to recover. If the last turn has failed, its record still holds that change back.
    fn blocks_its_own_cure(
        &self,
        tracked: &TrackedService,
        gate: &Gate,
        host: HostView<'_>,
    ) -> bool {
        tracked.serves(host)
            && tracked.wants_since.is_some()
            && matches!(self.last_backend(tracked, gate, host), Some(TurnWait::LastBackend { .. }))
    }

    /// What keeps a service from queueing for its lock.
    fn obstacle(
        &self,
        tracked: &TrackedService,
        now: Duration,
        gate: &Gate,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        let lock = tracked.service.lock.as_ref()?;
        if !tracked.record.has_worked && tracked.condition(host) == Condition::Unchecked {
            return Some(TurnWait::FirstCheck);
        }

        if let Some(wait) = self.failed_elsewhere(tracked, host)
            && !tracked.can_restart_without_change(host)
        {
            return Some(wait);
        }
        if let Some(wait) = self.last_backend(tracked, gate, host) {
            return Some(wait);
        }

        if !tracked.serves(host) || host.locker?.holds(lock) {
            return None;
        }
        let is_early = tracked.wants_since.is_some_and(|since| now < since + HEAD_START);
        self.peers(tracked, host)?.sick_host_first(is_early && tracked.is_outdated())
    }

    /// Decides which locks the host wants and keeps, and why each interruption waits.
    fn plan(&mut self, now: Duration, gate: &Gate, host: HostView<'_>) {
        let mut demand =
            Demand { keeps: self.inherited.clone().unwrap_or_default(), ..Demand::default() };
        for tracked in self.services.values().filter(|tracked| tracked.keeps_lock()) {
            if !self.blocks_its_own_cure(tracked, gate, host) {
                demand.keeps.extend(tracked.service.lock.clone());
            }
        }

        let mut waits = BTreeMap::new();
        let mut blocked = Names::new();
        let mut ask = |subject: Subject, locks: Names, obstacle: Option<TurnWait>| {
            if locks.is_empty() || !host.needs_locks() {
                return;
            }
            let lock_wait =
                host.locker.map_or(Some(Wait::Asking), |locker| locker.wait_for(&locks));
            if obstacle.as_ref().is_some_and(TurnWait::can_be_overridden) {
                blocked.extend(locks.iter().cloned());
            }
            if obstacle.is_none() {
                demand.wanted.push(locks);
            }
            // A holder or a silent store explains more than what follows from it.
            let wait = match (obstacle, lock_wait) {
                (_, Some(wait @ (Wait::Held { .. } | Wait::Store(_)))) => {
                    Some(TurnWait::Lock(wait))
                }
                (obstacle, lock_wait) => obstacle.or(lock_wait.map(TurnWait::Lock)),
            };
            waits.extend(wait.map(|wait| (subject, wait)));
        };

        for tracked in self.wanting() {
            let group = self.group_of(tracked, host);
            let obstacle = group.iter().find_map(|member| self.obstacle(member, now, gate, host));
            ask(tracked.subject(), locks_of(group), obstacle);
        }

        // Other hosts may have to restart their proxies for a drain, so those locks come later.
        let drained = locks_of(self.services.values().filter(|own| !own.exports().is_empty()));
        let all = locks_of(self.services.values());
        if gate.is_open(&Subject::Reboot) {
            ask(Subject::Reboot, all.clone(), None);
        } else if gate.has_asked(&Subject::Reboot) {
            let obstacle =
                self.services.values().find_map(|own| self.last_backend(own, gate, host));
            ask(Subject::Reboot, drained.clone(), obstacle);
        }
        if gate.has_asked(&Subject::Maintenance) {
            ask(Subject::Maintenance, if drained.is_empty() { all } else { drained }, None);
        }

        if self.has_graph && !host.around.is_decommissioned(host.name) {
            let mut standing =
                Vec::from_iter(self.services.values().filter_map(|own| own.standing(host)));
            standing.extend(
                self.unmatched.values().filter(|old| old.has_worked).filter_map(recorded_standing),
            );
            for service in &mut standing {
                service.is_blocked = blocked.contains(&service.lock);
            }
            demand.standing = Some(standing);
        }
        demand.used_pass = self.last_pass.filter(|_| self.has_graph);

        let head_starts =
            self.wanting().filter_map(|tracked| Some(tracked.wants_since? + HEAD_START));
        self.next_due = head_starts.filter(|due| *due > now).min();
        self.waits = waits;
        self.demand = demand;
    }

    /// What the host's [`Locker`] must pursue. `None` until the locks of an earlier agent are
    /// known.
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

    /// Whether the host must follow which hosts are online.
    pub(super) fn competes(&self) -> bool {
        !self.waits.is_empty() || !self.demand.wanted.is_empty()
    }

    /// While the host competes for a lock: its exports, which older agents may have too.
    pub(super) fn contested_exports(&self) -> Vec<Address> {
        let services = self.services.values().filter(|_| self.competes());
        services.flat_map(TrackedService::exports).collect()
    }

    pub(super) fn wait_of(&self, subject: &Subject) -> Option<&TurnWait> {
        self.waits.get(subject)
    }

    /// A service whose probes have not decided about its turn yet.
    pub(super) fn checking_service(&self) -> Option<&ResourceId> {
        let mut services = self.services.values();
        services.find(|own| own.stage() == Some(TurnStage::Checking)).map(|own| &own.id)
    }

    /// A service for which the host keeps a lock, and whether its turn has failed.
    pub(super) fn lock_keeper(&self) -> Option<(&ResourceId, bool)> {
        let keepers =
            self.services.values().filter(|own| own.keeps_lock() && own.service.lock.is_some());
        keepers
            .map(|own| (&own.id, own.has_failed_turn()))
            .max_by_key(|(_, has_failed)| *has_failed)
    }

    /// `None` on a host without locks.
    pub(super) fn report(&self, host: HostView<'_>) -> Option<TurnReport> {
        let locker = host.locker?;
        let mut report = TurnReport { finished: self.finished, ..TurnReport::default() };
        for tracked in self.services.values() {
            let Some(lock) = tracked.service.lock.clone() else { continue };
            let is_sick = tracked.record.has_worked && !tracked.may_serve(host);
            report.services.push(ServiceReport {
                is_held: locker.stored().is_some_and(|claim| claim.locks.contains(&lock)),
                lock,
                has_failed: tracked.has_failed_turn(),
                serves: tracked.serves(host),
                has_exports: !tracked.exports().is_empty(),
                symptoms: if is_sick { tracked.symptoms() } else { BTreeSet::new() },
                ..ServiceReport::default()
            });
        }

        for wait in self.wanting().filter_map(|tracked| self.waits.get(&tracked.subject())) {
            let helpers = match wait {
                TurnWait::LastBackend { others, .. } => others.as_slice(),
                TurnWait::FailedElsewhere { host, .. } => std::slice::from_ref(host),
                TurnWait::Lock(Wait::Held { holder, .. }) if locker.has_failed(holder) => {
                    std::slice::from_ref(holder)
                }
                TurnWait::Lock(Wait::Held { .. } | Wait::Behind { .. })
                | TurnWait::SickHostFirst(_) => &[],
                TurnWait::Lock(_) | TurnWait::FirstCheck => continue,
            };
            report.is_waiting = true;
            report.needs.extend(helpers.iter().take(NEEDED_HOSTS_MAX).map(ToString::to_string));
        }
        Some(report)
    }
}

/// How many other hosts a report names. Every waiting deploy reads all reports.
const NEEDED_HOSTS_MAX: usize = 8;

fn locks_of<'a>(services: impl IntoIterator<Item = &'a TrackedService>) -> Names {
    services.into_iter().filter_map(|tracked| tracked.service.lock.clone()).collect()
}

/// The record of a service. The name of a command is often its text, so a new service also takes
/// the record of one that has left the graph, and had its lock or one of its exports.
fn take_record(
    records: &mut ServiceRecords,
    id: &ResourceId,
    service: &Service,
    declared: &BTreeSet<String>,
    me: &HostName,
) -> ServiceRecord {
    if let Some(record) = records.remove(&id.to_string()) {
        return record;
    }
    let is_declared = |old: &RecordedExport| {
        service.definitions.exports.iter().any(|new| new.address(me) == old.address(me))
    };
    let is_predecessor = |name: &String, old: &mut ServiceRecord| {
        let mut exports = old.running.iter().flat_map(|running| &running.exports);
        let has_same_lock = old.lock.is_some() && old.lock == service.lock;
        let is_alike = old.has_worked != service.is_command;
        !declared.contains(name) && is_alike && (has_same_lock || exports.any(is_declared))
    };
    records.extract_if(.., is_predecessor).next().map(|(_, record)| record).unwrap_or_default()
}
