//! Turns the events since the last review into effects for the agent.
//!
//! A review has three stages: it settles the turns that are under way, advances those that wait,
//! and asks for locks. Each stage relies on the effects of the earlier ones: the gate, for example,
//! must not see the result of a check that a turn has just made worthless. So a stage that has
//! effects postpones the later stages to the next review.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{HostServices, ServiceEffect};
use crate::gate::{Gate, Subject};
use crate::locker::Locker;
use crate::turn_effect::TurnEffect;
use crate::turns::Turns;
use crate::view::{CheckHealth, HostSurroundings, HostView};
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::Engine;
use quorate_exchange::locks::Names;
use quorate_protocol::status::State;

impl HostServices {
    /// Decides what follows from the events so far. The agent carries the effects out in their
    /// order, and reviews again until there are none.
    pub fn review(
        &mut self,
        now: Duration,
        engine: &mut Engine,
        around: &dyn HostSurroundings,
    ) -> Vec<ServiceEffect> {
        self.follow_undos(engine);
        self.repeat_early_probes(engine, around);

        let is_used = !self.gate.is_unused() || !self.turns.is_unused() || self.locker.is_some();
        let may_settle = self.pending_effects.is_empty() && !self.held.is_ending();
        if is_used && may_settle {
            self.run_stage(engine, around, |turns, gate, host| turns.settle(now, gate, host));
        }
        if is_used && self.has_nothing_pending() {
            self.run_stage(engine, around, |turns, gate, host| turns.step(now, gate, host));
        }

        self.pending_runs.extend(self.held.take_free_changes(engine));
        if self.has_nothing_pending() {
            self.report_changed_locks();
            self.request_locks();
        }

        self.admit_interruptions(engine);
        self.take_effects()
    }

    fn has_nothing_pending(&self) -> bool {
        self.pending_effects.is_empty() && self.pending_runs.is_empty()
    }

    /// Begins and ends the interruption of a removed service together with its undo. The
    /// interruption of any other service belongs to its turn.
    fn follow_undos(&mut self, engine: &Engine) {
        for id in self.held.take_ended_interruptions(engine) {
            if !self.turns.has_service(&id) {
                self.end_interruption(&Subject::Resource(id));
            }
        }
        for (id, service) in self.held.interruptions() {
            if !self.turns.has_service(id) {
                let subject = Subject::Resource(id.clone());
                self.gate.request_interruption(subject, Some(service.clone()));
            }
        }
    }

    /// Repeats the run of each probe that has passed with a result from before the restart.
    fn repeat_early_probes(&mut self, engine: &Engine, around: &dyn HostSurroundings) {
        let mut repeated = BTreeSet::new();
        for probe in self.early_probes.extract_if(.., |probe| !engine.has_run_ahead(probe)) {
            let has_failed = engine.state_of(&probe) == Some(State::Failed);
            if !has_failed && around.health(&probe) != CheckHealth::Confirmed {
                repeated.insert(probe);
            }
        }
        if !repeated.is_empty() {
            self.pending_effects.push(ServiceEffect::Run(repeated));
        }
    }

    /// Lets the turns decide one stage of the review, and applies their decisions.
    fn run_stage(
        &mut self,
        engine: &Engine,
        around: &dyn HostSurroundings,
        stage: impl FnOnce(&mut Turns, &mut Gate, HostView<'_>) -> Vec<TurnEffect>,
    ) {
        let HostServices { name, held, locker, turns, gate, .. } = self;
        let host = HostView { name, engine, held, locker: locker.as_ref(), around };
        let turn_effects = stage(turns, gate, host);

        self.update_restrictions();
        for effect in turn_effects {
            self.apply_turn_effect(effect, engine);
        }
    }

    fn apply_turn_effect(&mut self, effect: TurnEffect, engine: &Engine) {
        match effect {
            TurnEffect::Open { service, probes } => {
                self.held.permit(&service);
                self.pending_runs.extend(probes);
            }
            TurnEffect::Prove { service, checks } => {
                self.held.revoke(&service);
                self.schedule_probes(&service, &checks, engine);
                self.pending_effects.extend(checks.into_iter().map(ServiceEffect::StartOver));
            }
            TurnEffect::Recheck { service, checks } => {
                self.held.revoke(&service);
                self.pending_effects.extend(checks.into_iter().map(ServiceEffect::Recheck));
            }
            TurnEffect::RunAgain(probes) => self.pending_runs.extend(probes),
            TurnEffect::StartOver(checks) => {
                self.pending_effects.extend(checks.into_iter().map(ServiceEffect::StartOver));
            }
            TurnEffect::Repeat { service, needs_operator } => {
                self.held.repeat_refresh(&service, needs_operator);
                self.pending_runs.insert(service);
            }
            TurnEffect::Finished => {}
            TurnEffect::Drained(report) => {
                self.pending_effects.push(ServiceEffect::Drained(report));
            }
            TurnEffect::SwitchOver(request) => {
                self.pending_effects.push(ServiceEffect::SwitchOver(request));
            }
        }
    }

    /// Makes sure that each probe among `checks` runs after the restart of `service`.
    fn schedule_probes(&mut self, service: &ResourceId, checks: &[ResourceId], engine: &Engine) {
        for probe in checks.iter().filter(|check| check.kind() == "probe") {
            if engine.runs_after(probe, service) {
                // A second run would make a bad release fail only after twice the timeout.
                self.early_probes.insert(probe.clone());
            } else {
                self.pending_runs.insert(probe.clone());
            }
        }
    }

    fn report_changed_locks(&mut self) {
        let no_locks = Names::new();
        let claim = self.locker.as_ref().and_then(Locker::stored);
        let held = claim.map_or(&no_locks, |claim| &claim.locks);
        if *held == self.reported_locks {
            return;
        }

        let lost = &self.reported_locks - held;
        let has_gained = lost.is_empty();
        let text = if has_gained {
            format!("this host holds {}", self.turns.mention(held))
        } else if lost.is_subset(&self.unneeded_locks) {
            format!("released {}", self.turns.mention(&lost))
        } else {
            format!("this host no longer holds {}", self.turns.mention(&lost))
        };
        self.pending_effects.push(ServiceEffect::LocksChanged { has_gained, text });
        self.reported_locks = held.clone();
    }

    /// Asks the store for the locks that the turns need, and to release the others.
    fn request_locks(&mut self) {
        let (Some(locker), Some(demand)) = (&mut self.locker, self.turns.demand()) else { return };
        if let Some(request) = locker.next_request(demand) {
            self.pending_effects.push(ServiceEffect::Request(request));
        }

        let held = locker.stored().map(|claim| &claim.locks);
        self.unneeded_locks = held.map(|held| demand.unneeded(held)).unwrap_or_default();
    }

    /// Restarts the runs that were deferred because they would interrupt a service, unless they
    /// still wait for a turn or a drain.
    fn admit_interruptions(&mut self, engine: &Engine) {
        let mut deferred = Vec::from_iter(self.held.interruptions().keys().cloned());
        deferred.retain(|id| engine.is_deferred(id));

        for id in deferred {
            if self.held.is_paused() {
                // A paused agent only checks, so that run gives up the resource's place.
                self.pending_runs.insert(id);
                continue;
            }
            let is_drained = self.gate.may_interrupt(&Subject::Resource(id.clone()));
            if is_drained && !self.turns.wants_turn(&id) {
                self.held.permit(&id);
                self.pending_runs.insert(id);
            }
        }
    }

    fn take_effects(&mut self) -> Vec<ServiceEffect> {
        let mut effects = Vec::new();
        // Saving comes first, because a crash must not lose the record of anything that has begun.
        if let Some(records) = self.turns.unsaved() {
            effects.push(ServiceEffect::Save(records));
        }
        effects.append(&mut self.pending_effects);
        if !self.pending_runs.is_empty() {
            effects.push(ServiceEffect::Run(std::mem::take(&mut self.pending_runs)));
        }
        effects
    }
}
