//! Rule 5 of [`super::turns`] on the host that has tried a change: when the change counts as
//! failed, and when that ends. The other hosts learn both from its standing.

use std::time::Duration;

use super::failures::add_failure;
use super::peers::{LockPeers, PeerState};
use super::record::{Probation, ServiceRecord, Suspicion, Turn, TurnStage};
use super::tracked::{Condition, TrackedService};
use super::turn_effect::TurnEffect;
use super::view::{HostView, RunState};
use quorate_exchange::locks::{FailedChange, ServiceChange, ServiceStanding};

impl ServiceRecord {
    /// The change of the present turn, unless an operator has released it.
    fn turn_trial(&self) -> Option<FailedChange> {
        let turn = self.turn.as_ref().filter(|turn| !turn.is_forgiven)?;
        Some(FailedChange { change: turn.change.clone()?, was_healthy: turn.was_healthy })
    }

    /// The change that counts as failed if the host never reports again.
    pub(super) fn trying(&self) -> Option<FailedChange> {
        if let Some(Probation { change, suspicion: Some(_), .. }) = &self.probation {
            return Some(FailedChange { change: change.clone(), was_healthy: true });
        }
        self.turn_trial().filter(|trial| !self.failures.contains(trial))
    }

    /// Stops the change of the present turn.
    pub(super) fn note_failure(&mut self) {
        if let Some(failure) = self.turn_trial() {
            add_failure(&mut self.failures, failure);
        }
    }

    /// The failure of the change that the site wants.
    pub(super) fn wanted_failure(&self) -> Option<&FailedChange> {
        self.failures.iter().find(|failure| failure.change.digest == self.wanted.digest)
    }

    /// The last agent has ended in the middle of the restart, so the old process may still answer.
    /// Returns whether a turn was that far.
    pub(super) fn note_interruption(&mut self) -> bool {
        let Some(turn) = self.turn.as_mut().filter(|turn| turn.stage == TurnStage::Changing) else {
            return false;
        };
        turn.interruptions = turn.interruptions.saturating_add(1);
        self.owes_restart = true;
        self.note_failure();
        true
    }

    /// An operator has released the host, so its failures hold nobody back any more.
    pub(super) fn forgive(&mut self) {
        self.failures.clear();
        self.probation = None;
        self.must_stay_healthy = false;
        if let Some(turn) = &mut self.turn {
            turn.was_healthy = false;
            turn.is_forgiven = true;
        }
    }

    /// What the record alone says about a service.
    pub(super) fn standing(&self) -> Option<ServiceStanding> {
        // Every host reads this after each turn, so it lacks what only a failure needs.
        let short = |own| ServiceChange { neutral_digest: None, follows_deploy: None, ..own };
        Some(ServiceStanding {
            lock: self.lock.clone()?,
            passed: self.passed.clone().map(short),
            failures: self.failures.clone(),
            trying: self.trying(),
            ..ServiceStanding::default()
        })
    }
}

impl TrackedService {
    /// The change that the next turn would try. The one with which the host has last worked needs
    /// no trial, and nothing stops it.
    pub(super) fn next_trial(&self, host: HostView<'_>) -> Option<FailedChange> {
        // A host that stops its service leaves it, and keeps no standing in which to note a trial.
        if self.service.stays_stopped {
            return None;
        }
        let change = self.record.new_change()?;
        let was_healthy = self.service.is_command
            || self.may_be_healthy(host)
            || self.record.turn.as_ref().is_some_and(|turn| turn.was_healthy);
        let is_due = self.is_outdated() || self.service.is_command;
        is_due.then(|| FailedChange { change: change.clone(), was_healthy })
    }

    /// Takes over the failures that this host has had under the same lock. Nobody knows which
    /// release the process is, or how far a migration has got, so only another run can end them.
    pub(super) fn inherit_failures(&mut self, failures: Vec<FailedChange>) {
        let record = &mut self.record;
        failures.into_iter().for_each(|failure| add_failure(&mut record.failures, failure));
        if record.wanted_failure().is_some() {
            record.owes_restart = true;
            record.must_stay_healthy = true;
            record.passed = None;
        }
        self.is_revised = true;
    }

    /// Whether the files are those of the site, and the service has loaded them. A pause lets an
    /// operator put other files in their place.
    pub(super) fn runs_wanted_change(&self, host: HostView<'_>) -> bool {
        let mut parts = self.service.parts.keys().chain([&self.id]);
        !self.is_outdated()
            && !self.record.owes_restart
            && parts.all(|part| host.run_state(part) == RunState::Done)
    }

    /// Whether the checks of the present turn may show an operator's repair, and not its change.
    pub(super) fn was_paused(&self) -> bool {
        self.record.turn.as_ref().is_some_and(|turn| turn.was_paused)
    }

    /// Ends a turn whose checks have passed. That alone does not prove its change.
    pub(super) fn end_turn(&mut self, host: HostView<'_>) {
        if let Some(trial) = self.record.turn_trial() {
            let is_loaded = if trial.change.digest == self.record.wanted.digest {
                self.runs_wanted_change(host)
            } else {
                !self.has_unloaded_parts() && !self.record.owes_restart && !self.was_paused()
            };
            // Without exports, the probe may only have failed for another host before the turn.
            let is_watched = trial.was_healthy || self.exports().is_empty();
            let record = &mut self.record;
            if !is_loaded {
                record.note_failure();
            } else if is_watched && !self.service.is_command {
                let passed_before = record.passed.clone();
                record.probation =
                    Some(Probation { change: trial.change, passed_before, suspicion: None });
            }
        }
        self.record.turn = None;
        self.is_revised = true;
    }

    /// Notes that the service is healthy with the wanted change. A stopped change must earn that.
    pub(super) fn note_pass(&mut self, now: Duration, host: HostView<'_>) {
        if self.record.wanted_failure().is_some() {
            if host.held.is_paused() || !self.runs_wanted_change(host) {
                self.healthy_since = None;
                return;
            }
            // A release that crashes under load recovers as soon as it is withdrawn.
            let since = *self.healthy_since.get_or_insert(now);
            if self.record.must_stay_healthy && now < since + self.service.probe_timeout {
                return;
            }
        }

        let record = &mut self.record;
        if record.passed.as_ref() != Some(&record.wanted) || record.wanted_failure().is_some() {
            record.failures.retain(|failure| !failure.change.is_same(&record.wanted));
            record.passed = Some(record.wanted.clone());
            record.must_stay_healthy = false;
            self.healthy_since = None;
            self.is_revised = true;
        }
    }

    /// Watches a change after its turn, for as long as another host lacks it.
    pub(super) fn follow_probation(&mut self, host: HostView<'_>) -> Option<TurnEffect> {
        let probation = self.record.probation.as_ref()?;
        let peers = self.peers(host)?;
        if !peers.passed().any(|passed| probation.is_missing_from(passed)) {
            self.record.probation = None;
            self.is_revised = true;
            return None;
        }

        let condition = self.condition(host);
        // The probe of an export with `while` tests this host alone.
        let fails_with_peer =
            || self.exports().is_empty() && self.fails_with_peer(PeerState::Broken);
        let before = probation.suspicion;
        let mut effect = None;
        let suspicion = match (condition, before) {
            // The operator of a paused host may have stopped the service, or repaired it.
            (_, None) if host.held.is_paused() => None,
            (_, Some(_)) if host.held.is_paused() => return Some(self.fail_late()),
            (Condition::Healthy, _) | (Condition::Unchecked | Condition::Uncertain, None) => None,
            // A probe may test the whole cluster, so it says little while another host is away.
            _ if peers.is_turn_running() || fails_with_peer() => Some(Suspicion::AwaitsOtherHost),
            (_, Some(Suspicion::AwaitsOtherHost)) => {
                effect = Some(TurnEffect::StartOver(self.checks().to_vec()));
                Some(Suspicion::AwaitsCheck)
            }
            (Condition::Unhealthy, _) => return Some(self.fail_late()),
            (Condition::Unchecked | Condition::Uncertain, _) => before,
        };
        self.record.probation.as_mut()?.suspicion = suspicion;
        self.is_revised |= suspicion != before;
        effect
    }

    /// The change has broken the host after all, as if its turn had failed.
    pub(super) fn fail_late(&mut self) -> TurnEffect {
        let is_outdated = self.is_outdated();
        let record = &mut self.record;
        if let Some(Probation { change, passed_before, suspicion }) = record.probation.take() {
            record.passed = passed_before;
            record.turn = Some(Turn {
                change: Some(change),
                covers_wanted: !is_outdated,
                may_be_intact: suspicion.is_some(),
                stage: TurnStage::Failed,
                was_healthy: true,
                ..Turn::default()
            });
            record.must_stay_healthy = true;
            record.note_failure();
            self.is_revised = true;
        }
        TurnEffect::Finished
    }

    /// Drops the failures of changes that no host wants any more.
    pub(super) fn forget_old_failures(&mut self, host: HostView<'_>) {
        let ServiceRecord { lock: Some(lock), passed: Some(passed), failures, .. } =
            &mut self.record
        else {
            return;
        };
        let Some(peers) = LockPeers::of(lock, host) else { return };
        // After a rollback, a host that waits may want an old change again.
        if failures.is_empty() || peers.is_any_blocked() {
            return;
        }
        let is_over = |failure: &mut FailedChange| {
            passed.is_newer_than(&failure.change) && peers.have_left_behind(&failure.change)
        };
        self.is_revised |= failures.extract_if(.., is_over).count() > 0;
    }
}

impl Probation {
    /// Whether a host that has last worked with `passed` still has the change before it.
    fn is_missing_from(&self, passed: &ServiceChange) -> bool {
        // Without deploys, nothing else tells an old version from that of another graph file.
        let is_older = !self.change.deploys.is_empty()
            || self.passed_before.as_ref().is_some_and(|before| before.is_same(passed));
        is_older && !passed.is_same(&self.change)
    }
}
