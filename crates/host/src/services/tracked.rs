//! One service of this host: compares the site with the record, and takes a turn through its
//! stages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::declared::Service;
use super::gate::{Gate, Offer, Subject};
use super::record::{Definitions, ServiceRecord, Turn, TurnStage, fields_from_json, resource_id};
use super::turns::TurnEffect;
use super::view::{CheckHealth, HostView, RunState};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::Fields;
use quorate_exchange::exchange::Address;
use quorate_exchange::gate::backends::{Backend, Backends};
use quorate_exchange::locks::{FailedChange, ServiceChange, ServiceStanding};
use quorate_resources::kind::ledger::UNDO;

/// How many failed changes, and how many earlier ones, a host remembers for one service.
const CHANGES_MAX: usize = 8;

/// How far the host has got with the wanted definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Busy,
    /// A part waits for the turn, or for the end of a pause.
    Postponed,
    /// A part has failed, so nothing was restarted.
    Stuck,
    /// The service has run with these definitions, and that run has failed.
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
    Sick,
}

pub(super) struct TrackedService {
    pub(super) id: ResourceId,
    pub(super) service: Service,
    pub(super) record: ServiceRecord,
    /// Whether the record has changed since [`super::turns::Turns`] last looked.
    pub(super) is_revised: bool,
    /// The parts whose definition is not that of the record.
    changed: Vec<ResourceId>,
    /// Whether the service may not run with the wanted definitions yet.
    is_outdated: bool,
    /// The checks and the exports of the service as it runs, each export with its check.
    checks: Vec<ResourceId>,
    exports: Vec<(Address, ResourceId)>,
    /// Whether the store has had those exports since they were last withdrawn.
    is_published: bool,
    /// Since when the service wants a turn.
    pub(super) wants_since: Option<Duration>,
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
            is_revised: true,
            changed: Vec::new(),
            is_outdated: true,
            checks: Vec::new(),
            exports: Vec::new(),
            is_published: false,
            wants_since: None,
        }
    }

    pub(super) fn subject(&self) -> Subject {
        Subject::Resource(self.id.clone())
    }

    /// Takes what a new graph declares.
    pub(super) fn declare(&mut self, service: Service, me: &HostName) {
        if self.service == service && !self.is_revised {
            return;
        }
        self.record.lock.clone_from(&service.lock);
        let is_new_change = self.record.wanted_parts != service.definitions.parts;
        if is_new_change {
            self.replace_wanted(&service);
        }

        let record = &mut self.record;
        self.is_outdated = match &record.running {
            Some(running) => running.parts != service.definitions.parts,
            None => !service.is_command && (self.is_outdated || is_new_change),
        };
        self.service = service;
        if !self.is_outdated && record.running.is_some() {
            record.running = Some(self.service.definitions.clone());
        }
        self.compare(me);
    }

    fn replace_wanted(&mut self, service: &Service) {
        // Files that no restart has loaded are unproven, however healthy the old service is.
        if self.has_unloaded_parts() {
            self.note_failure();
        }

        let record = &mut self.record;
        record.wanted_parts.clone_from(&service.definitions.parts);
        if let Some(turn) = &mut record.turn {
            turn.covers_wanted = false;
        }

        let digest = &service.public_digest;
        let earlier = &mut record.wanted_before;
        let wanted = match earlier.iter().position(|change| change.digest == *digest) {
            Some(at) => earlier.remove(at),
            None => ServiceChange { digest: digest.clone(), ..ServiceChange::default() },
        };
        let replaced = std::mem::replace(&mut record.wanted, wanted);
        if !replaced.deploys.is_empty() && replaced.digest != *digest {
            earlier.push(replaced);
            earlier.drain(..earlier.len().saturating_sub(CHANGES_MAX));
        }
    }

    /// The definitions that the probes and exports follow.
    fn in_effect(&self) -> &Definitions {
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

        self.checks = self.in_effect().checks.keys().map(|check| resource_id(check)).collect();
        let may_stay = self.successor_export(me).is_some();
        let mut exports = Vec::new();
        for export in &self.in_effect().exports {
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
            backends.insert(address, backend);
        }
    }

    /// While a restart is owed, the monitors use the recorded probes. `None` stands for a new
    /// probe, which has nothing to check yet.
    pub(super) fn recorded_probes(&self) -> BTreeMap<ResourceId, Option<Fields>> {
        let mut probes = BTreeMap::new();
        let Some(running) = self.record.running.as_ref().filter(|_| self.is_outdated) else {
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
        probes
    }

    /// The resources that may only check at present.
    pub(super) fn guarded(&self) -> BTreeSet<ResourceId> {
        let mut guarded = BTreeSet::new();
        let Some(running) = &self.record.running else { return guarded };
        if self.record.turn.as_ref().is_some_and(|turn| turn.covers_wanted) {
            return guarded;
        }
        guarded.extend(self.service.parts.keys().filter(|id| self.needs_turn_for(id)).cloned());
        for undo in &self.service.undos {
            if self.is_outdated && running.needs.contains(undo.name()) {
                guarded.insert(undo.clone());
            }
        }
        guarded
    }

    /// The parts that have found something to change, and wait for the turn.
    pub(super) fn waiting_parts<'a>(
        &'a self,
        host: HostView<'a>,
    ) -> impl Iterator<Item = &'a ResourceId> {
        let waiting = host.held.changes().iter();
        waiting.filter(|id| self.needs_turn_for(id))
    }

    /// Whether this resource is a part that may change only in a turn.
    pub(super) fn needs_turn_for(&self, id: &ResourceId) -> bool {
        let is_covered = self.record.turn.as_ref().is_some_and(|turn| turn.covers_wanted);
        let Some(role) = self.service.parts.get(id).filter(|_| !is_covered) else { return false };
        let follows = role.follows_others && (self.is_outdated || id.kind() == UNDO);
        let is_reloaded = role.is_reloaded && self.record.can_reload;
        self.record.running.is_some()
            && !is_reloaded
            && (follows || self.changed.binary_search(id).is_ok())
    }

    /// Whether the service can be restarted for a repair or a collected value, while its change
    /// goes on waiting.
    pub(super) fn can_restart_without_change(&self, host: HostView<'_>) -> bool {
        let name = self.id.to_string();
        let own = self.service.definitions.parts.get(&name);
        host.held.asks_to_interrupt(&self.id)
            && self.in_effect().parts.get(&name) == own
            && self.waiting_parts(host).next().is_some()
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    fn progress(&self, host: HostView<'_>) -> Progress {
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
            match host.run_state(part) {
                RunState::Busy => return Progress::Busy,
                RunState::Failed | RunState::Blocked => progress = Progress::Stuck,
                RunState::Postponed if progress != Progress::Stuck => {
                    progress = Progress::Postponed
                }
                _ => {}
            }
        }
        if progress == Progress::Applied && self.waiting_parts(host).next().is_some() {
            return Progress::Postponed;
        }
        progress
    }

    /// With exports, only their checks decide.
    pub(super) fn condition(&self, host: HostView<'_>) -> Condition {
        let own = self.checks.iter().filter(|_| self.exports.is_empty());
        let mut condition = Condition::Healthy;
        for check in own.chain(self.exports.iter().map(|(_, check)| check)) {
            match (host.health(check), host.run_state(check)) {
                (CheckHealth::Unhealthy, _) | (CheckHealth::Unmonitored, RunState::Failed) => {
                    return Condition::Sick;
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

    /// Whether an interruption could cost requests. A service in doubt counts as serving.
    pub(super) fn may_serve(&self, host: HostView<'_>) -> bool {
        self.record.has_worked && self.condition(host) != Condition::Sick
    }

    pub(super) fn exports(&self) -> Vec<Address> {
        self.exports.iter().map(|(address, _)| address.clone()).collect()
    }

    pub(super) fn stage(&self) -> Option<TurnStage> {
        self.record.turn.as_ref().map(|turn| turn.stage)
    }

    /// Whether a failed turn holds the other hosts back.
    pub(super) fn has_failed_turn(&self) -> bool {
        let turn = self.record.turn.as_ref();
        turn.is_some_and(|turn| turn.stage == TurnStage::Failed && turn.was_serving)
    }

    pub(super) fn keeps_lock(&self) -> bool {
        self.has_failed_turn() || self.stage().is_some_and(|stage| stage != TurnStage::Failed)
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

    /// Begins a turn. One that follows an unfinished turn keeps the lock as that one would have.
    pub(super) fn begin_turn(&mut self, stage: TurnStage, has_change: bool, host: HostView<'_>) {
        // A change that is replaced before it has passed must not go further either.
        let is_replaced =
            has_change && self.record.turn.as_ref().is_some_and(|turn| !turn.covers_wanted);
        if is_replaced && self.condition(host) != Condition::Healthy {
            self.note_failure();
        }

        let earlier = self.record.turn.take();
        let serves = self.may_serve(host) || self.service.is_command;
        let mut excused = BTreeSet::new();
        for check in self.checks.iter().filter(|_| serves) {
            let has_failed = host.health(check) == CheckHealth::Unmonitored
                && host.run_state(check) == RunState::Failed;
            if has_failed || host.health(check) == CheckHealth::Unhealthy {
                excused.insert(check.to_string());
            }
        }

        let mut turn = Turn { excused, ..Turn::new(stage, serves) };
        if let Some(earlier) = earlier {
            turn.was_serving |= earlier.was_serving;
            turn.change = earlier.change;
            turn.covers_wanted = earlier.covers_wanted;
            // A check that the earlier turn has broken is no old failure.
            if earlier.was_serving {
                turn.excused = earlier.excused;
            }
        }
        turn.covers_wanted |= has_change;
        if has_change && let Some(running) = &mut self.record.running {
            // These parts may now be in either version, so even the way back needs a turn.
            for part in &self.changed {
                running.parts.insert(part.to_string(), String::new());
            }
        }
        self.record.turn = Some(turn);
        self.is_revised = true;
        self.note_change(host);
    }

    /// Whether a turn may have written parts that no restart has loaded.
    fn has_unloaded_parts(&self) -> bool {
        let running = self.record.running.as_ref();
        running.is_some_and(|running| running.parts.values().any(String::is_empty))
    }

    /// The effect that lets an opened turn begin.
    pub(super) fn permit(&self) -> TurnEffect {
        let probes = if self.record.has_worked { self.judging_probes() } else { Vec::new() };
        TurnEffect::Open { service: self.id.clone(), probes }
    }

    /// Lets the lock of an earlier agent stay until the service has passed its checks.
    pub(super) fn inherit_lock(&mut self) {
        if self.record.turn.is_none() {
            self.record.turn = Some(Turn::new(TurnStage::Away, true));
            self.is_revised = true;
        }
    }

    /// An operator has released the host, so its failures hold nobody back any more.
    pub(super) fn forgive(&mut self) {
        self.record.failures.clear();
        if let Some(turn) = &mut self.record.turn {
            turn.was_serving = false;
            turn.is_forgiven = true;
        }
        self.is_revised = true;
    }

    /// Notes under which deploys the host wants its change, and tells the turn.
    fn note_change(&mut self, host: HostView<'_>) {
        let record = &mut self.record;
        if let Some(deploy) = host.around.deploy().filter(|id| !record.wanted.deploys.contains(id))
        {
            record.wanted.add_deploy(deploy);
            self.is_revised = true;
        }

        let is_new = record.passed.as_ref().is_none_or(|old| old.digest != record.wanted.digest);
        let change = is_new.then_some(&record.wanted);
        if let Some(turn) = &mut record.turn
            && turn.covers_wanted
            && turn.change.as_ref() != change
        {
            turn.change = change.cloned();
            self.is_revised = true;
            if turn.stage == TurnStage::Failed {
                self.note_failure();
            }
        }
    }

    fn note_failure(&mut self) {
        let record = &mut self.record;
        let Some(Turn { change: Some(change), was_serving, is_forgiven: false, .. }) = &record.turn
        else {
            return;
        };

        let mut failure = FailedChange { change: change.clone(), was_serving: *was_serving };
        for old in record.failures.extract_if(.., |old| old.change.digest == change.digest) {
            failure.was_serving |= old.was_serving;
            old.change.deploys.into_iter().for_each(|deploy| failure.change.add_deploy(deploy));
        }
        record.failures.push(failure);
        record.failures.drain(..record.failures.len().saturating_sub(CHANGES_MAX));
    }

    fn enter(&mut self, stage: TurnStage) {
        if let Some(turn) = &mut self.record.turn {
            turn.stage = stage;
            self.is_revised = true;
        }
    }

    /// Follows the runs and checks. `is_away` says that a reboot or maintenance is under way.
    pub(super) fn settle(
        &mut self,
        gate: &mut Gate,
        host: HostView<'_>,
        is_away: bool,
    ) -> Option<TurnEffect> {
        self.note_change(host);
        if let Some(can_reload) = host.held.can_reload(&self.id)
            && can_reload != self.record.can_reload
        {
            self.record.can_reload = can_reload;
            self.is_revised = true;
        }

        let progress = self.progress(host);
        let mut edited_probes = Vec::new();
        let has_run = matches!(progress, Progress::Applied | Progress::Broken);
        if has_run
            && (self.is_outdated || (self.record.has_worked && self.record.running.is_none()))
        {
            for (check, fields) in &self.service.definitions.checks {
                if self.in_effect().checks.get(check) != Some(fields) {
                    edited_probes.push(resource_id(check));
                }
            }
            self.replace_record(host);
        }

        match self.stage() {
            Some(TurnStage::Changing) if progress == Progress::Busy => None,
            Some(TurnStage::Away) if is_away => None,
            Some(TurnStage::Changing | TurnStage::Away) => {
                gate.end(&self.subject());
                self.enter(TurnStage::Checking);
                if !self.record.has_worked && !self.service.is_command {
                    self.record.turn = None;
                    return Some(TurnEffect::Recheck {
                        service: self.id.clone(),
                        checks: self.checks.clone(),
                    });
                }
                let checks = self.judging_checks().cloned().collect();
                Some(TurnEffect::Prove { service: self.id.clone(), checks })
            }
            _ if !edited_probes.is_empty() => Some(TurnEffect::RunAgain(edited_probes)),
            Some(TurnStage::Checking | TurnStage::Failed) => self.judge(progress, gate, host),
            None => {
                self.adopt(progress, host);
                None
            }
        }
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
        self.note_change(host);
        self.compare(host.name);
    }

    fn judge(&mut self, progress: Progress, gate: &Gate, host: HostView<'_>) -> Option<TurnEffect> {
        let has_passed = self.verdict(progress, gate, host)?;
        if has_passed {
            self.record.turn = None;
            self.is_revised = true;
            self.adopt(progress, host);
            return Some(TurnEffect::Finished);
        }
        if self.stage() == Some(TurnStage::Failed) {
            return None;
        }
        self.enter(TurnStage::Failed);
        self.note_failure();
        Some(TurnEffect::Finished)
    }

    /// `None` while the turn is undecided.
    fn verdict(&self, progress: Progress, gate: &Gate, host: HostView<'_>) -> Option<bool> {
        match progress {
            Progress::Busy => return None,
            Progress::Stuck | Progress::Broken => return Some(false),
            Progress::Postponed | Progress::Applied => {}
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
    fn adopt(&mut self, progress: Progress, host: HostView<'_>) {
        let can_work = !self.service.is_command && !self.service.stays_stopped;
        if !can_work || self.condition(host) != Condition::Healthy {
            return;
        }
        if !self.record.has_worked {
            self.record.has_worked = true;
            self.is_revised = true;
        }
        if progress != Progress::Applied {
            return;
        }
        if self.record.running.is_none() {
            self.replace_record(host);
        }

        let record = &mut self.record;
        if record.passed.as_ref() != Some(&record.wanted) {
            record.failures.retain(|failure| !failure.change.is_same(&record.wanted));
            record.passed = Some(record.wanted.clone());
            self.is_revised = true;
        }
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
    pub(super) fn serves(&self, host: HostView<'_>) -> bool {
        let is_interrupted = matches!(self.stage(), Some(TurnStage::Changing | TurnStage::Away));
        self.is_published && !is_interrupted && self.condition(host) == Condition::Healthy
    }

    /// `None` for a service on which no other host can rely.
    pub(super) fn standing(&self, host: HostView<'_>) -> Option<ServiceStanding> {
        if self.service.is_command || self.service.stays_stopped {
            return None;
        }
        let standing = recorded_standing(&self.record)?;
        Some(ServiceStanding {
            serves: self.serves(host),
            keeps_lock: self.has_failed_turn(),
            ..standing
        })
    }

    /// The resources that fail while the service is sick.
    pub(super) fn symptoms(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.checks.iter().map(ToString::to_string).collect();
        names.insert(self.id.to_string());
        names
    }
}

/// What the record alone says about a service.
pub(super) fn recorded_standing(record: &ServiceRecord) -> Option<ServiceStanding> {
    Some(ServiceStanding {
        lock: record.lock.clone()?,
        passed: record.passed.clone(),
        failures: record.failures.clone(),
        ..ServiceStanding::default()
    })
}
