//! One service of this host: compares the site with the record, and takes a turn through its
//! stages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::declared::{PartRole, Service};
use super::failures::CHANGES_MAX;
use super::gate::{Gate, Offer, Subject};
use super::min_up::Outages;
use super::peers::LockPeers;
use super::primary::Switchover;
use super::record::{
    Definitions, ServiceRecord, Turn, TurnStage, are_other_probes, fields_from_json, resource_id,
};
use super::relations::Relations;
use super::turn_effect::TurnEffect;
use super::turn_wait::TurnWait;
use super::view::{CheckHealth, HostView, RunState};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::secrets;
use quorate_base::spec::Fields;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::collector::KeptTemplates;
use quorate_exchange::exports::drains::backends::{Backend, Backends};
use quorate_exchange::locks::turns::ServiceReport;
use quorate_exchange::locks::{ServiceChange, ServiceStanding};
use quorate_kinds::names::UNDO;

/// How long a healthy host lets an unhealthy one reach the queue first.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);

/// How far the host has got with the wanted definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Busy,
    /// A part waits for the turn, or for the end of a pause.
    Postponed,
    /// A part has failed, so nothing was restarted.
    Stuck,
    /// The run of the service has failed, so the old process may still be there.
    Broken,
    Applied,
}

/// Whether the running service works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Healthy,
    /// A probe has no result at all.
    Unchecked,
    /// The checks have not decided yet.
    Uncertain,
    Unhealthy,
}

pub(super) type TrackedServices = BTreeMap<ResourceId, TrackedService>;

pub(super) struct TrackedService {
    pub(super) id: ResourceId,
    pub(super) service: Service,
    pub(super) record: ServiceRecord,
    pub(super) relations: Relations,
    /// Whether the record has changed since [`super::turns::Turns`] last looked.
    pub(super) is_revised: bool,
    /// Whether the site no longer has the service; see [`super::leaving`].
    pub(super) is_leaving: bool,
    /// The parts whose definition is not that of the record.
    changed: Vec<ResourceId>,
    /// The parts that may need a turn: the changed ones, and those that follow others.
    unsettled_parts: BTreeSet<ResourceId>,
    /// Whether the service may not run with the wanted definitions yet.
    is_outdated: bool,
    /// The checks and the exports of the service as it runs, each export with its check.
    checks: Vec<ResourceId>,
    exports: Vec<(Address, ResourceId)>,
    /// Whether the store has had those exports since they were last withdrawn.
    is_published: bool,
    /// Since when the service wants a turn.
    pub(super) wants_since: Option<Duration>,
    /// Since when the service is healthy with a change that it has stopped.
    pub(super) healthy_since: Option<Duration>,
    pub(super) outages: Outages,
    pub(super) switchover: Switchover,
    /// When the checks after a reload begin. Until then, an old worker may answer them.
    checks_begin: Option<Duration>,
    /// The last [`super::HeldRuns::refresh_count`].
    refresh_count: u64,
    /// Whether the engine knows about an owed restart.
    is_restart_requested: bool,
}

impl TrackedService {
    pub(super) fn new(id: ResourceId, mut record: ServiceRecord) -> Self {
        // The gate of the last agent is gone, so an interrupted change needs a new turn.
        if let Some(turn) = &mut record.turn
            && turn.stage != TurnStage::Failed
        {
            turn.stage = TurnStage::Away;
            turn.covers_wanted = false;
        }
        TrackedService {
            id,
            service: Service::default(),
            record,
            relations: Relations::default(),
            is_revised: true,
            is_leaving: false,
            changed: Vec::new(),
            unsettled_parts: BTreeSet::new(),
            is_outdated: true,
            checks: Vec::new(),
            exports: Vec::new(),
            is_published: false,
            wants_since: None,
            healthy_since: None,
            outages: Outages::default(),
            switchover: Switchover::default(),
            checks_begin: None,
            refresh_count: 0,
            is_restart_requested: false,
        }
    }

    /// Begins to track a service that already works as `running` describes it. So a lock holds
    /// even the release that brings it.
    pub(super) fn of_running(id: ResourceId, running: Service) -> Self {
        let change = ServiceChange { digest: running.public_digest, ..ServiceChange::default() };
        let record = ServiceRecord {
            has_worked: true,
            wanted: change.clone(),
            wanted_parts: running.definitions.parts.clone(),
            wanted_probes: running.definitions.probes.clone(),
            passed: Some(change),
            running: Some(running.definitions),
            ..ServiceRecord::default()
        };
        TrackedService::new(id, record)
    }

    pub(super) fn subject(&self) -> Subject {
        Subject::Resource(self.id.clone())
    }

    /// Takes what a new graph declares.
    pub(super) fn declare(&mut self, mut service: Service, is_new_site: bool, me: &HostName) {
        // A rename is a restart, so the old process stops only in the turn of the new one.
        let is_former =
            |undo: &&ResourceId| self.record.former_name.as_deref() == Some(undo.name());
        if let Some(undo) = service.undos.iter().find(is_former) {
            service.parts.insert(undo.clone(), PartRole::UNDO);
        }
        if self.service == service && !self.is_revised {
            return;
        }
        if self.service.switchover != service.switchover {
            self.switchover.forget_failure();
        }
        self.is_leaving = false;
        self.record.min_up = service.min_up;
        if self.record.lock != service.lock {
            let former = std::mem::replace(&mut self.record.lock, service.lock.clone());
            self.record.former_lock = former.or(self.record.former_lock.take());
        }
        let probes = &service.definitions.probes;
        let is_new_change = self.record.wanted_parts != service.definitions.parts
            || are_other_probes(&self.record.wanted_probes, probes);
        self.record.wanted_probes.clone_from(probes);
        if is_new_change {
            self.replace_wanted(&service, is_new_site);
        }

        let record = &mut self.record;
        self.is_outdated = match &record.running {
            Some(running) => {
                running.parts != service.definitions.parts
                    || are_other_probes(&running.probes, probes)
            }
            None => !service.is_command && (self.is_outdated || is_new_change),
        };
        self.service = service;
        if !self.is_outdated && record.running.is_some() {
            record.running = Some(self.service.definitions.clone());
            record.site_changes.clear();
            record.former_name = None;
        }
        self.compare(me);
    }

    /// Whether the service still runs under its former name, whose undo waits for the turn.
    pub(super) fn awaits_rename(&self) -> bool {
        let Some(name) = &self.record.former_name else { return false };
        self.is_outdated && self.service.undos.iter().any(|undo| undo.name() == name)
    }

    fn replace_wanted(&mut self, service: &Service, is_new_site: bool) {
        // Files that no restart has loaded are unproven, however healthy the old service is.
        if self.has_unloaded_parts() {
            self.record.note_failure();
        }

        let record = &mut self.record;
        let parts = &service.definitions.parts;
        let before = std::mem::replace(&mut record.wanted_parts, parts.clone());
        if is_new_site && service.lock.is_some() {
            let names = before.keys().chain(parts.keys());
            let changed = names.filter(|name| before.get(*name) != parts.get(*name));
            record.site_changes.extend(changed.cloned());
        }
        self.healthy_since = None;
        if let Some(turn) = &mut record.turn {
            turn.covers_wanted = false;
        }

        let digest = &service.public_digest;
        let earlier = &mut record.wanted_before;
        let mut wanted = match earlier.iter().position(|change| change.digest == *digest) {
            Some(at) => earlier.remove(at),
            None => ServiceChange { digest: digest.clone(), ..ServiceChange::default() },
        };
        wanted.neutral_digest.clone_from(&service.neutral_digest);
        wanted.follows_deploy = record.wanted.highest_deploy();
        let replaced = std::mem::replace(&mut record.wanted, wanted);
        if !replaced.deploys.is_empty() && replaced.digest != *digest {
            earlier.push(replaced);
            earlier.drain(..earlier.len().saturating_sub(CHANGES_MAX));
        }
    }

    /// Goes on with the recorded definitions instead of declared ones.
    pub(super) fn keep_running(&mut self, running: Definitions, me: &HostName) {
        self.service.definitions = running;
        self.is_outdated = false;
        self.compare(me);
    }

    /// The definitions that the probes and exports follow.
    pub(super) fn in_effect(&self) -> &Definitions {
        self.record.running.as_ref().unwrap_or(&self.service.definitions)
    }

    fn compare(&mut self, me: &HostName) {
        let wanted = &self.service.definitions.parts;
        let running = self.record.running.as_ref().map(|running| &running.parts);
        let differs = |id: &&ResourceId| {
            let name = id.to_string();
            let digest = wanted.get(&name);
            digest.is_some() && running.is_none_or(|running| running.get(&name) != digest)
        };
        let parts = self.service.parts.keys().filter(|_| self.is_outdated);
        self.changed = parts.filter(differs).cloned().collect();
        let following = self.service.parts.iter().filter(|(_, role)| role.follows_others);
        self.unsettled_parts = following.map(|(id, _)| id).chain(&self.changed).cloned().collect();

        self.checks = self.in_effect().checks.keys().map(|check| resource_id(check)).collect();
        let may_stay = self.successor_export(me).is_some();
        let mut exports = Vec::new();
        for export in self.in_effect().exports.iter().filter(|own| !own.follows_role) {
            let address = export.address(me);
            if may_stay || self.declares(&address) {
                exports.push((address, resource_id(&export.check)));
            }
        }
        self.exports = exports;
        self.is_revised = true;
    }

    fn declares(&self, address: &Address) -> bool {
        let declared = &self.service.definitions.exports;
        declared.iter().any(|export| export.address(&address.from) == *address)
    }

    /// A declared export that the record lacks. A recorded export that the site lacks was then
    /// renamed, and stays until the restart. Otherwise it was removed, which applies at once.
    fn successor_export(&self, me: &HostName) -> Option<Address> {
        let recorded = &self.in_effect().exports;
        let mut declared = self.service.definitions.exports.iter().map(|new| new.address(me));
        declared.find(|new| !recorded.iter().any(|old| old.address(me) == *new))
    }

    /// While a restart is owed, puts the recorded exports in the place of the declared ones.
    pub(super) fn restore_exports(&self, backends: &mut Backends, me: &HostName) {
        if !self.is_outdated {
            return;
        }
        for export in &self.service.definitions.exports {
            if let Some(backend) = backends.get_mut(&export.address(me)) {
                backend.content = None;
            }
        }
        for export in self.record.running.iter().flat_map(|running| &running.exports) {
            let address = export.address(me);
            let model = if self.declares(&address) {
                Some(address.clone())
            } else {
                self.successor_export(me)
            };
            let Some(declared) = model.and_then(|model| backends.get(&model)) else { continue };

            let mut backend = Backend { content: export.content(), ..declared.clone() };
            backend.terms.check = resource_id(&export.check);
            backend.follows_role = export.follows_role;
            backends.insert(address, backend);
        }
    }

    /// While a restart is owed, the monitors use the recorded probes. `None` stands for a new
    /// probe, which has nothing to check yet.
    pub(super) fn recorded_probes(&self) -> BTreeMap<ResourceId, Option<Fields>> {
        let mut probes = BTreeMap::new();
        let is_recorded = self.is_outdated || self.is_leaving;
        let Some(running) = self.record.running.as_ref().filter(|_| is_recorded) else {
            return probes;
        };
        for (check, fields) in &self.service.definitions.checks {
            if fields.is_some() && !running.checks.contains_key(check) {
                probes.insert(resource_id(check), None);
            }
        }
        for (check, fields) in &running.checks {
            if let Some(fields) = fields {
                probes.insert(resource_id(check), Some(fields_from_json(fields)));
            }
        }
        if let Some(probe) = &running.primary {
            probes.insert(resource_id(&probe.id), Some(fields_from_json(&probe.fields)));
        }
        probes
    }

    /// The resources that may only check at present.
    pub(super) fn guarded(&self) -> BTreeSet<ResourceId> {
        let mut guarded = BTreeSet::new();
        let Some(running) = &self.record.running else { return guarded };
        if self.record.turn.as_ref().is_some_and(|turn| turn.covers_wanted) {
            return guarded;
        }
        guarded.extend(self.unsettled_parts.iter().filter(|id| self.needs_turn_for(id)).cloned());
        for undo in &self.service.undos {
            if self.is_outdated && running.needs.contains(undo.name()) {
                guarded.insert(undo.clone());
            }
        }
        guarded
    }

    /// The templates with which the gathered parts follow the exports until the turn. Without its
    /// template, such a part stays as it is.
    pub(super) fn kept_templates(&self) -> KeptTemplates {
        let all = self.record.running.iter().flat_map(|running| &running.templates);
        let all = all.map(|(name, recorded)| (resource_id(name), recorded));
        let waiting = all.filter(|(id, _)| self.needs_turn_for(id));
        waiting.map(|(id, recorded)| (id, recorded.template())).collect()
    }

    /// The parts that have found something to change, and wait for the turn.
    pub(super) fn waiting_parts<'a>(
        &'a self,
        host: HostView<'a>,
    ) -> impl Iterator<Item = &'a ResourceId> {
        let waiting = self.unsettled_parts.intersection(host.held.changes());
        waiting.filter(|id| self.needs_turn_for(id))
    }

    /// Whether this resource is a part that may change only in a turn.
    pub(super) fn needs_turn_for(&self, id: &ResourceId) -> bool {
        let is_covered = self.record.turn.as_ref().is_some_and(|turn| turn.covers_wanted);
        let Some(role) = self.service.parts.get(id).filter(|_| !is_covered) else { return false };
        let follows = role.follows_others && (self.is_outdated || id.kind() == UNDO);
        // A reload waits only for what a new site has changed.
        let site_changes = &self.record.site_changes;
        let is_from_site =
            || (follows && !site_changes.is_empty()) || site_changes.contains(&id.to_string());
        self.record.running.is_some()
            && (follows || self.changed.binary_search(id).is_ok())
            && (!self.is_reloaded(id) || is_from_site())
    }

    fn is_reloaded(&self, part: &ResourceId) -> bool {
        self.record.can_reload && self.service.parts.get(part).is_some_and(|role| role.is_reloaded)
    }

    /// Whether a run waits for the next turn.
    pub(super) fn needs_turn(&self, host: HostView<'_>) -> bool {
        self.stage() != Some(TurnStage::Changing)
            && (host.held.asks_to_interrupt(&self.id)
                || self.waiting_parts(host).next().is_some()
                || self.only_probes_wait(host))
    }

    /// Whether the site has edited a probe, and no turn has allowed that yet.
    fn has_untried_probes(&self) -> bool {
        let is_covered = self.record.turn.as_ref().is_some_and(|turn| turn.covers_wanted);
        let wanted = &self.service.definitions.probes;
        !is_covered && self.record.running.iter().any(|old| are_other_probes(&old.probes, wanted))
    }

    /// Whether the edit of a probe needs a turn of its own, because nothing else is left to change.
    fn only_probes_wait(&self, host: HostView<'_>) -> bool {
        self.has_untried_probes()
            && host.around.is_graph_whole()
            && self.progress_of_runs(host) == Progress::Applied
    }

    /// Whether the next turn needs no drain.
    pub(super) fn only_reloads(&self, host: HostView<'_>) -> bool {
        (self.record.can_reload || self.only_probes_wait(host))
            && !host.held.asks_to_interrupt(&self.id)
            && self.waiting_parts(host).all(|part| self.is_reloaded(part))
    }

    /// Whether a part that waits for this service's turn belongs to the change of `other` too.
    pub(super) fn waits_with(&self, other: &TrackedService, host: HostView<'_>) -> bool {
        let is_shared = |part: &ResourceId| {
            other.needs_turn_for(part) || other.changed.binary_search(part).is_ok()
        };
        self.waiting_parts(host).any(is_shared)
    }

    /// Whether the next turn of this service would have to wait for the lock of `other`.
    pub(super) fn brings_along(&self, other: &TrackedService, host: HostView<'_>) -> bool {
        let notifiers = &other.service.notifiers;
        let is_triggered = |part: &ResourceId| *part == other.id || notifiers.contains(part);
        // The turn may open before every changed part has been checked.
        let changed = self.changed.iter().filter(|part| self.needs_turn_for(part));
        let mut parts = self.waiting_parts(host).chain(changed);
        if other.service.is_command && (notifiers.contains(&self.id) || parts.any(is_triggered)) {
            return true;
        }
        let is_held = other.service.is_command && host.held.changes().contains(&other.id);
        (is_held || host.held.asks_to_interrupt(&other.id))
            && self.needed_services().any(|id| *id == other.id)
    }

    /// This service, and those before it.
    fn needed_services(&self) -> impl Iterator<Item = &ResourceId> {
        std::iter::once(&self.id).chain(&self.relations.earlier)
    }

    /// Whether this service waits for a turn, or one before it does.
    pub(super) fn is_held_up_by(&self, waits: &BTreeMap<Subject, TurnWait>) -> bool {
        self.needed_services().any(|id| waits.contains_key(&Subject::Resource(id.clone())))
    }

    /// Whether the service can be restarted for a repair or a collected value, while its change
    /// goes on waiting. One that still works must not load what a failed turn has left behind.
    pub(super) fn can_restart_without_change(&self, host: HostView<'_>) -> bool {
        let name = self.id.to_string();
        let own = self.service.definitions.parts.get(&name);
        // A probe of the whole cluster also fails on the members that work.
        let may_work = self.may_be_healthy(host) || !self.is_down_by_itself(host);
        !self.service.is_command
            && !self.is_leaving
            && host.held.asks_to_interrupt(&self.id)
            && self.in_effect().parts.get(&name) == own
            && (!self.is_outdated
                || self.waiting_parts(host).next().is_some()
                || (self.has_untried_probes() && self.changed.is_empty()))
            && !(self.has_unloaded_parts() && may_work)
    }

    /// Whether the service has not been healthy since a turn has changed it.
    pub(super) fn is_broken(&self, host: HostView<'_>) -> bool {
        self.record.turn.as_ref().is_some_and(|turn| !turn.may_be_intact)
            && self.condition(host) != Condition::Healthy
    }

    pub(super) fn note_may_be_intact(&mut self) {
        if let Some(turn) = &mut self.record.turn {
            self.is_revised |= !std::mem::replace(&mut turn.may_be_intact, true);
        }
    }

    /// Whether its unit does not run.
    pub(super) fn is_stopped(&self, host: HostView<'_>) -> bool {
        host.health(&self.id) == CheckHealth::Unhealthy && !self.awaits_rename()
    }

    /// Whether no balancer can list a service with exports. One that the agent has adopted gets
    /// them only with its first restart.
    pub(super) fn is_withdrawn(&self, host: HostView<'_>) -> bool {
        self.condition(host) == Condition::Unhealthy
            || (!self.is_published && self.record.running.is_none())
            || self.exports.iter().any(|(address, _)| host.is_refused(address))
    }

    /// When something may change without an event.
    pub(super) fn timers(&self) -> impl Iterator<Item = Duration> {
        let head_start = self.wants_since.map(|since| since + HEAD_START);
        let proof = self.healthy_since.map(|since| since + self.service.probe_timeout);
        [head_start, proof, self.checks_begin, self.switchover.retry_at()]
            .into_iter()
            .chain(self.outages.timers())
            .flatten()
    }

    pub(super) fn checks(&self) -> &[ResourceId] {
        &self.checks
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    fn progress(&self, host: HostView<'_>) -> Progress {
        match self.progress_of_runs(host) {
            Progress::Applied if self.has_untried_probes() => Progress::Postponed,
            progress => progress,
        }
    }

    fn progress_of_runs(&self, host: HostView<'_>) -> Progress {
        let own = host.run_state(&self.id);
        if own == RunState::Busy {
            return Progress::Busy;
        }
        let mut progress = match own {
            RunState::Failed => Progress::Broken,
            RunState::Blocked => Progress::Stuck,
            RunState::Postponed => Progress::Postponed,
            _ => Progress::Applied,
        };
        for part in &self.changed {
            match self.part_state(part, host) {
                RunState::Busy => return Progress::Busy,
                RunState::Failed | RunState::Blocked => progress = Progress::Stuck,
                RunState::Postponed if progress != Progress::Stuck => {
                    progress = Progress::Postponed
                }
                _ => {}
            }
        }
        let has_work_left = self.record.owes_restart
            || self.waiting_parts(host).next().is_some()
            || !self.service.notifiers.is_disjoint(host.held.changes());
        if progress == Progress::Applied && has_work_left {
            return Progress::Postponed;
        }
        progress
    }

    /// How far the wanted version of a changed part has got. The graph may lack that version of a
    /// gathered part.
    fn part_state(&self, part: &ResourceId, host: HostView<'_>) -> RunState {
        let state = host.run_state(part);
        if self.service.parts[part].has_old_template {
            // Once it waits no more, the graph with its new template is about to come.
            let waits = host.held.changes().contains(part) && state != RunState::Busy;
            return if waits { RunState::Postponed } else { RunState::Busy };
        }
        let was_there = |running: &Definitions| running.parts.contains_key(&part.to_string());
        if state == RunState::NotInGraph && self.record.running.as_ref().is_some_and(was_there) {
            return RunState::Postponed;
        }
        state
    }

    /// With exports, only their checks decide.
    pub(super) fn condition(&self, host: HostView<'_>) -> Condition {
        let own = self.checks.iter().filter(|_| self.exports.is_empty());
        let mut condition = Condition::Healthy;
        for check in own.chain(self.exports.iter().map(|(_, check)| check)) {
            match (host.health(check), host.run_state(check)) {
                (CheckHealth::Unhealthy, _) | (CheckHealth::Unmonitored, RunState::Failed) => {
                    return Condition::Unhealthy;
                }
                (CheckHealth::Healthy | CheckHealth::Confirmed, _) => {}
                (CheckHealth::Unmonitored, state)
                    if state == RunState::Done || self.record.has_worked => {}
                (CheckHealth::Unchecked, _) => condition = Condition::Unchecked,
                _ if condition == Condition::Healthy => condition = Condition::Uncertain,
                _ => {}
            }
        }
        condition
    }

    /// Whether an interruption could cost requests. A service in doubt counts as healthy.
    pub(super) fn may_be_healthy(&self, host: HostView<'_>) -> bool {
        self.record.has_worked && self.condition(host) != Condition::Unhealthy
    }

    pub(super) fn exports(&self) -> Vec<Address> {
        self.exports.iter().map(|(address, _)| address.clone()).collect()
    }

    pub(super) fn stage(&self) -> Option<TurnStage> {
        self.record.turn.as_ref().map(|turn| turn.stage)
    }

    /// Whether the service takes a turn that ends by itself.
    pub(super) fn is_in_turn(&self) -> bool {
        matches!(self.stage(), Some(TurnStage::Changing | TurnStage::Checking))
    }

    /// Whether the last turn has failed, although the host was healthy before.
    pub(super) fn has_failed_turn(&self) -> bool {
        let turn = self.record.turn.as_ref();
        turn.is_some_and(|turn| turn.stage == TurnStage::Failed && turn.was_healthy)
    }

    /// The probes that decide about the turn.
    fn judging_probes(&self) -> Vec<ResourceId> {
        self.judging_checks().filter(|check| check.kind() == "probe").cloned().collect()
    }

    fn judging_checks(&self) -> impl Iterator<Item = &ResourceId> {
        let excused = self.record.turn.as_ref().map(|turn| &turn.excused);
        self.checks.iter().filter(move |check| {
            excused
                .is_none_or(|excused| excused.is_empty() || !excused.contains(&check.to_string()))
        })
    }

    /// Begins a turn. One that follows an unfinished turn is judged as that one would have been.
    pub(super) fn begin_turn(&mut self, stage: TurnStage, has_change: bool, host: HostView<'_>) {
        // A change that is replaced before it has passed must not go further either.
        if has_change && self.record.probation.as_ref().is_some_and(|own| own.suspicion.is_some()) {
            self.fail_late();
        }
        let tried = self.record.turn.as_ref().and_then(|turn| turn.change.as_ref());
        let is_replaced = tried.is_some_and(|tried| tried.digest != self.record.wanted.digest);
        let has_passed = self.condition(host) == Condition::Healthy && !self.was_paused();
        if has_change && is_replaced && !has_passed {
            self.record.note_failure();
        }
        if has_change && self.record.probation.is_some() && self.is_outdated {
            self.record.probation = None;
        }

        let earlier = self.record.turn.take();
        let is_healthy = self.may_be_healthy(host) || self.service.is_command;
        let mut excused = BTreeSet::new();
        for check in self.checks.iter().filter(|_| is_healthy) {
            let has_failed = host.health(check) == CheckHealth::Unmonitored
                && host.run_state(check) == RunState::Failed;
            if has_failed || host.health(check) == CheckHealth::Unhealthy {
                excused.insert(check.to_string());
            }
        }

        // Maintenance changes nothing that could break the service.
        let may_be_intact = stage == TurnStage::Away;
        let mut turn = Turn { stage, excused, may_be_intact, ..Turn::default() };
        // A probe of the whole cluster may only have failed for the host that was away before.
        turn.was_healthy =
            is_healthy || (may_be_intact && self.record.has_worked && self.exports.is_empty());
        if let Some(earlier) = earlier {
            turn.may_be_intact &= earlier.may_be_intact;
            turn.was_healthy |= earlier.was_healthy;
            turn.change = earlier.change;
            turn.interruptions = earlier.interruptions;
            turn.was_paused = earlier.was_paused && !has_change;
            turn.covers_wanted = earlier.covers_wanted;
            // A check that the earlier turn has broken is no old failure.
            if earlier.was_healthy {
                turn.excused = earlier.excused;
            }
        }
        turn.covers_wanted |= has_change;
        if has_change && let Some(running) = &mut self.record.running {
            // These parts may now be in either version, so even the way back needs a turn.
            for part in &self.changed {
                running.parts.insert(part.to_string(), String::new());
                running.templates.remove(&part.to_string());
            }
        }
        self.record.turn = Some(turn);
        self.checks_begin = None;
        self.healthy_since = None;
        self.is_revised = true;
        self.note_change(host);
    }

    /// Whether a turn may have written parts that no restart has loaded.
    pub(super) fn has_unloaded_parts(&self) -> bool {
        let running = self.record.running.as_ref();
        running.is_some_and(|running| running.parts.values().any(String::is_empty))
    }

    /// Begins the turn that the service has waited for.
    pub(super) fn open_turn(&mut self, has_change: bool, host: HostView<'_>) -> Option<TurnEffect> {
        let is_reload = self.only_reloads(host);
        self.begin_turn(TurnStage::Changing, has_change, host);
        self.record.turn.as_mut()?.is_reload = is_reload;

        let probes = if self.record.has_worked { self.judging_probes() } else { Vec::new() };
        (!is_reload).then(|| TurnEffect::Open { service: self.id.clone(), probes })
    }

    /// Takes back the permit of a turn whose restart has not begun, so that it needs another one.
    pub(super) fn suspend_turn(&mut self, host: HostView<'_>) -> Option<TurnEffect> {
        let turn = self.record.turn.as_mut().filter(|turn| turn.stage == TurnStage::Changing)?;
        // A deferred run waits only for its permit, as a repair does beside a waiting change.
        let is_running = host.engine.running().any(|vertex| vertex.resource == self.id);
        if is_running || host.engine.is_deferred(&self.id) {
            return None;
        }
        turn.stage = TurnStage::Away;
        turn.covers_wanted = false;
        self.is_revised = true;
        Some(TurnEffect::Recheck { service: self.id.clone(), checks: Vec::new() })
    }

    /// Lets the lock of an earlier agent stay until the service has passed its checks.
    pub(super) fn inherit_lock(&mut self) {
        if self.record.turn.is_none() {
            // That agent would have recorded a turn before it changed anything.
            self.record.turn =
                Some(Turn { was_healthy: true, may_be_intact: true, ..Turn::default() });
            self.is_revised = true;
        }
    }

    /// Notes under which deploys the host wants its change, and tells the turn.
    fn note_change(&mut self, host: HostView<'_>) {
        let record = &mut self.record;
        if let Some(deploy) = host.around.deploy().filter(|id| !record.wanted.deploys.contains(id))
        {
            record.wanted.add_deploy(deploy);
            let failed = record.failures.iter_mut().map(|failure| &mut failure.change);
            let watched = record.probation.iter_mut().map(|probation| &mut probation.change);
            for change in failed.chain(watched).filter(|own| own.digest == record.wanted.digest) {
                change.add_deploy(deploy);
            }
            self.is_revised = true;
        }

        let change = record.new_change().cloned();
        if let Some(turn) = &mut record.turn
            && turn.covers_wanted
            && turn.change != change
        {
            turn.change = change;
            self.is_revised = true;
            if turn.stage == TurnStage::Failed {
                self.record.note_failure();
            }
        }
    }

    fn enter(&mut self, stage: TurnStage) {
        if let Some(turn) = &mut self.record.turn {
            turn.stage = stage;
            self.is_revised = true;
        }
    }

    /// Follows the runs and checks.
    pub(super) fn settle(
        &mut self,
        now: Duration,
        gate: &mut Gate,
        host: HostView<'_>,
    ) -> Option<TurnEffect> {
        if self.is_leaving {
            self.follow_outages(now, host);
            return self.end_absence(gate, host);
        }
        self.note_change(host);
        self.follow_runs(host);
        self.follow_outages(now, host);
        self.forget_old_failures(host);
        if self.record.owes_restart && !std::mem::replace(&mut self.is_restart_requested, true) {
            // A migration may be half done, and a restart may be what ends the agent each time.
            let interruptions = self.record.turn.as_ref().map_or(0, |turn| turn.interruptions);
            let needs_operator = self.service.is_command || interruptions > 1;
            return Some(TurnEffect::Repeat { service: self.id.clone(), needs_operator });
        }

        let progress = self.progress(host);
        let mut edited_probes = Vec::new();
        if progress == Progress::Applied
            && (self.is_outdated || (self.record.has_worked && self.record.running.is_none()))
        {
            for (check, fields) in &self.service.definitions.checks {
                if self.in_effect().checks.get(check) != Some(fields) {
                    edited_probes.push(resource_id(check));
                }
            }
            self.replace_record(host);
        }

        // A unit that cannot reload after all needs another turn, with a drain.
        let is_reload = self.record.turn.as_ref().is_some_and(|turn| turn.is_reload);
        let is_stuck = is_reload && host.held.asks_to_interrupt(&self.id);
        match self.stage() {
            Some(TurnStage::Changing) if progress == Progress::Busy && !is_stuck => None,
            Some(TurnStage::Away)
                if gate.is_host_out_of_service()
                    || gate.has_interruption(&Subject::Maintenance) =>
            {
                None
            }
            Some(TurnStage::Changing | TurnStage::Away) => {
                gate.end_interruption(&self.subject());
                self.enter(TurnStage::Checking);
                if !self.record.has_worked && !self.service.is_command {
                    self.record.turn = None;
                    let checks = self.checks.clone();
                    return Some(TurnEffect::Recheck { service: self.id.clone(), checks });
                }
                let delay = if is_reload { self.service.probe_interval } else { Duration::ZERO };
                self.checks_begin = Some(now + delay);
                self.begin_checks(now)
            }
            _ if !edited_probes.is_empty() => Some(TurnEffect::RunAgain(edited_probes)),
            Some(TurnStage::Checking | TurnStage::Failed) => {
                self.begin_checks(now).or_else(|| self.judge(now, progress, gate, host))
            }
            None => {
                self.adopt(now, progress, host);
                self.follow_probation(host)
            }
        }
    }

    fn follow_runs(&mut self, host: HostView<'_>) {
        if let Some(can_reload) = host.held.can_reload(&self.id)
            && can_reload != self.record.can_reload
        {
            self.record.can_reload = can_reload;
            self.is_revised = true;
        }

        if let Some(turn) = self.record.turn.as_mut().filter(|_| host.held.is_paused()) {
            self.is_revised |= !turn.was_paused;
            turn.was_paused = true;
        }

        let count = host.held.refresh_count(&self.id);
        if std::mem::replace(&mut self.refresh_count, count) >= count {
            return;
        }
        if std::mem::take(&mut self.is_restart_requested) {
            self.record.owes_restart = false;
            self.is_revised = true;
        }
        // Outside a turn, the checks may still show what an operator had put in place by hand.
        if self.stage() != Some(TurnStage::Changing) && self.record.wanted_failure().is_some() {
            self.record.must_stay_healthy = true;
            self.healthy_since = None;
            self.is_revised = true;
        }
    }

    fn begin_checks(&mut self, now: Duration) -> Option<TurnEffect> {
        self.checks_begin.take_if(|begin| *begin <= now)?;
        let checks = self.judging_checks().cloned().collect();
        Some(TurnEffect::Prove { service: self.id.clone(), checks })
    }

    /// The service has run with the wanted definitions, or has needed no run for them.
    fn replace_record(&mut self, host: HostView<'_>) {
        // A service that is meant to stay stopped begins anew when the site starts it again.
        self.record.has_worked &= !self.service.stays_stopped;
        self.record.running = self.record.has_worked.then(|| self.service.definitions.clone());
        // An edit that changes nothing on the host leaves it with the change of its turn.
        if let Some(turn) = &mut self.record.turn {
            turn.covers_wanted = true;
        }
        self.is_outdated = false;
        self.record.site_changes.clear();
        self.record.former_name = None;
        self.note_change(host);
        self.compare(host.name);
    }

    fn judge(
        &mut self,
        now: Duration,
        progress: Progress,
        gate: &Gate,
        host: HostView<'_>,
    ) -> Option<TurnEffect> {
        if self.checks_begin.is_none() && self.condition(host) == Condition::Healthy {
            self.note_may_be_intact();
        }

        if self.verdict(progress, gate, host)? {
            // A turn that an earlier agent has left unfinished goes on with the next one.
            let tried = self.record.turn.as_ref().and_then(|turn| turn.change.as_ref());
            let is_unfinished = tried.is_some_and(|own| own.digest == self.record.wanted.digest)
                && self.needs_turn(host);
            if is_unfinished && !host.held.is_paused() {
                return None;
            }
            self.end_turn(host);
            self.adopt(now, progress, host);
            return Some(TurnEffect::Finished);
        }
        if self.stage() == Some(TurnStage::Failed) {
            return None;
        }
        self.enter(TurnStage::Failed);
        self.record.note_failure();
        Some(TurnEffect::Finished)
    }

    /// `None` while the turn is undecided.
    fn verdict(&self, progress: Progress, gate: &Gate, host: HostView<'_>) -> Option<bool> {
        match progress {
            Progress::Busy => return None,
            Progress::Stuck | Progress::Broken => return Some(false),
            Progress::Postponed | Progress::Applied => {}
        }

        if self.checks_begin.is_some() {
            return None;
        }

        let mut is_decided = true;
        for check in self.judging_checks() {
            match (host.health(check), host.run_state(check)) {
                (CheckHealth::Confirmed, _) => {}
                // The run of a probe waits for its `timeout`.
                (_, RunState::Busy) => is_decided = false,
                (CheckHealth::Unhealthy, _) | (_, RunState::Failed) => return Some(false),
                (CheckHealth::Unmonitored, _) => {}
                _ => is_decided = false,
            }
        }
        for (address, _) in &self.exports {
            if is_decided && host.is_refused(address) {
                return Some(false);
            }
            // An export whose content only the store has cannot return before the restart.
            let can_return = gate.backends().get(address).is_some_and(|own| own.content.is_some());
            let is_back = gate.offers().get(address) == Some(&Offer::Publish)
                && host.around.is_published(address);
            is_decided &= is_back || !can_return;
        }
        is_decided.then_some(true)
    }

    /// Notes that the service works outside a turn.
    fn adopt(&mut self, now: Duration, progress: Progress, host: HostView<'_>) {
        if self.service.stays_stopped || self.condition(host) != Condition::Healthy {
            self.healthy_since = None;
            return;
        }
        if !self.record.has_worked && !self.service.is_command {
            self.record.has_worked = true;
            self.is_revised = true;
        }
        if progress != Progress::Applied {
            self.healthy_since = None;
            return;
        }
        if self.record.running.is_none() && !self.service.is_command {
            self.replace_record(host);
        }
        self.note_pass(now, host);
    }

    /// Follows whether the exports are in the store. The publisher's own view wavers with each
    /// write, so only a withdrawal or a refusal takes that back.
    pub(super) fn follow_exports(&mut self, gate: &Gate, host: HostView<'_>) {
        let addresses = || self.exports.iter().map(|(address, _)| address);
        let is_gone = |address: &Address| {
            gate.offers().get(address) == Some(&Offer::Withdraw) || host.is_refused(address)
        };
        if addresses().any(is_gone) {
            self.is_published = false;
        } else if !self.is_published {
            self.is_published = addresses().all(|address| host.around.is_published(address));
        }
    }

    /// Whether other hosts can rely on this one.
    pub(super) fn is_healthy(&self, host: HostView<'_>) -> bool {
        self.is_published && !self.is_interrupted() && self.condition(host) == Condition::Healthy
    }

    pub(super) fn is_interrupted(&self) -> bool {
        matches!(self.stage(), Some(TurnStage::Changing | TurnStage::Away))
    }

    pub(super) fn is_present(&self, host: HostView<'_>) -> bool {
        !host.held.is_paused() && !self.is_interrupted()
    }

    /// `None` without a lock, and until the store has been read.
    pub(super) fn peers<'a>(&'a self, host: HostView<'a>) -> Option<LockPeers<'a>> {
        LockPeers::of(self.service.lock.as_ref()?, host)
    }

    /// `None` for a service without a lock.
    pub(super) fn standing(&self, host: HostView<'_>) -> Option<ServiceStanding> {
        let is_healthy =
            !host.held.is_paused() && (self.service.is_command || self.is_healthy(host));
        let fails = !is_healthy
            && self.record.has_worked
            && self.is_present(host)
            && self.outages.has_started;
        // Nobody may rely on a service that can have started with a change that has not passed.
        let standing = self.record.standing()?;
        let is_broken = self.is_broken(host)
            || self.has_tried_change()
            || self.has_unloaded_parts()
            || standing.stops().next().is_some();
        Some(ServiceStanding {
            is_member: self.is_member(host),
            is_healthy,
            only_fails_probe: fails && !self.is_stopped(host) && !is_broken,
            is_broken: fails && is_broken,
            is_paused: host.held.is_paused(),
            answers_roll_calls: match self.service.min_up {
                Some(min_up) => min_up > 0,
                None => !self.service.is_command,
            },
            is_primary: self.is_primary(host),
            finished_deploy: self.finished_deploy(host),
            is_command: self.service.is_command,
            is_lost: self.service.stays_stopped,
            ..standing
        })
    }

    /// Whether this is one of the service's hosts. A reinstalled host stays one.
    fn is_member(&self, host: HostView<'_>) -> bool {
        let was_member = || self.peers(host).is_some_and(|peers| peers.include_this_host());
        !self.service.stays_stopped && (self.record.has_worked || was_member())
    }

    /// `None` for a service without a lock.
    pub(super) fn report(&self, host: HostView<'_>) -> Option<ServiceReport> {
        let lock = self.service.lock.clone()?;
        let mut report = ServiceReport {
            lock,
            resource: secrets::hide(&self.id.to_string()).into_owned(),
            min_up: self.service.min_up,
            is_member: self.is_member(host),
            is_down: self.is_down_by_itself(host),
            reloads: self.service.parts.keys().any(|part| self.is_reloaded(part)),
            has_failed: self.has_failed_turn(),
            serves: self.is_healthy(host),
            is_primary: self.is_primary(host) && self.may_be_healthy(host),
            probe_timeout_seconds: self.service.probe_timeout.as_secs(),
            ..ServiceReport::default()
        };
        if self.record.has_worked && !self.may_be_healthy(host) {
            report.symptoms.extend(self.checks.iter().chain([&self.id]).map(ToString::to_string));
        }

        // A host that tries a stopped change again may still end the stop. And a probe tells the
        // cause only when it gives up.
        let is_probing =
            || self.judging_probes().iter().any(|probe| host.run_state(probe) == RunState::Busy);
        let is_trying = || self.wants_since.is_some() || self.is_in_turn() || is_probing();
        if let Some(failure) =
            self.record.wanted_failure().filter(|own| own.was_healthy && !is_trying())
        {
            report.stopped_deploys.clone_from(&failure.change.deploys);
        }
        Some(report)
    }
}
