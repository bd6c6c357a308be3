//! A service that leaves this host, while other hosts keep it.
//!
//! Its undos stop it, so they wait for a turn as the parts of a release do. Until then, the service
//! goes on with its recorded probes and exports, and counts as a host of its lock.

use std::collections::BTreeSet;

use super::declared::PartRole;
use super::gate::{Gate, Subject};
use super::record::{ServiceRecord, TurnStage};
use super::tracked::TrackedService;
use super::turn_effect::TurnEffect;
use super::view::{HostView, RunState};
use quorate_base::ident::{HostName, ResourceId};

impl ServiceRecord {
    /// Whether other hosts may rely on the service. In the middle of a change, it is down already.
    pub(super) fn may_be_serving(&self) -> bool {
        let is_changing = self.turn.as_ref().is_some_and(|turn| turn.stage == TurnStage::Changing);
        self.has_worked && self.running.is_some() && self.passed.is_some() && !is_changing
    }
}

impl TrackedService {
    /// Takes the `undos` of a graph that lacks the service.
    pub(super) fn leave(&mut self, undos: &BTreeSet<ResourceId>, me: &HostName) {
        let record = &mut self.record;
        if !self.is_leaving {
            // No probe is going to prove the change of an unfinished turn.
            record.note_failure();
            record.turn = None;
        }
        let (Some(running), Some(passed)) = (record.running.clone(), &record.passed) else {
            return;
        };
        // A change that was still waiting must not seem to have been tried.
        record.wanted = passed.clone();
        record.wanted_parts.clone_from(&running.parts);
        record.wanted_probes.clone_from(&running.probes);

        let name = self.id.to_string();
        let is_own =
            |undo: &&ResourceId| undo.name() == name || running.needs.contains(undo.name());
        let service = &mut self.service;
        service.parts =
            undos.iter().filter(is_own).map(|id| (id.clone(), PartRole::UNDO)).collect();
        service.lock.clone_from(&record.lock);
        service.min_up = record.min_up;

        self.is_leaving = true;
        self.keep_running(running, me);
    }

    /// A service that leaves has nothing to prove after a maintenance, or after a turn in which a
    /// pause has kept its undos from running.
    pub(super) fn end_absence(
        &mut self,
        gate: &mut Gate,
        host: HostView<'_>,
    ) -> Option<TurnEffect> {
        let is_over = match self.stage()? {
            TurnStage::Changing => self.are_undos_paused(host),
            _ => !gate.is_host_out_of_service() && !gate.has_interruption(&Subject::Maintenance),
        };
        if !is_over {
            return None;
        }

        gate.end_interruption(&self.subject());
        self.record.turn = None;
        self.is_revised = true;
        Some(TurnEffect::Recheck { service: self.id.clone(), checks: Vec::new() })
    }

    fn are_undos_paused(&self, host: HostView<'_>) -> bool {
        let mut states = self.service.parts.keys().map(|undo| host.run_state(undo));
        host.held.is_paused() && states.any(|state| state == RunState::Postponed)
    }

    /// Whether its undos have run, or none of them would change anything.
    pub(super) fn has_left(&self, host: HostView<'_>) -> bool {
        if !self.is_leaving || self.are_undos_paused(host) {
            return false;
        }
        let mut states = self.service.parts.keys().map(|undo| host.run_state(undo));
        if self.stage() == Some(TurnStage::Changing) {
            return states.all(|state| state != RunState::Busy);
        }
        host.around.are_undos_planned() && states.all(|state| state == RunState::Done)
    }

    /// What stays of the record afterwards: only the changes that it has stopped.
    pub(super) fn into_lost_record(self) -> ServiceRecord {
        ServiceRecord { has_worked: false, running: None, turn: None, ..self.record }
    }
}
