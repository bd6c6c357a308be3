//! Lists everything that can hold a change back on this host. The agent has converged when no
//! holdup delays it, and each holdup must explain itself. So nothing can make it wait in silence.
//!
//! The loop asks after each event which holdups are active, which is cheap. Their reasons are
//! built only for a reader, and their times count from the start of the agent.

use std::time::Duration;

use super::Agent;
use crate::desired::ExchangeWait;
use crate::executor::disk_sync::DiskSync;
use quorate_base::ident::counted;
use quorate_cluster::Role;
use quorate_protocol::status::StoreState;
use quorate_protocol::verdict::{WaitCause, WaitReason};
use quorate_services::Subject;

/// A mechanism that can hold a change back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holdup {
    Lockout,
    UnavailableDeploy,
    LiveValues,
    Resources,
    Turn,
    TurnChecks,
    Brake,
    FirstCheck,
    BusyInputs,
    Exchange,
    NewExports,
    Trial,
    LockRelease,
    DiskSync,
    OwnRestart,
    Pause,
    DeployAfterPause,
    Reboot,
    HeldLocks,
    WithheldExports,
    DelayedExports,
    OtherDeploy,
    Rules,
    OfflineExporters,
    HeldUndos,
    UncertainUndos,
}

/// What a holdup means for convergence.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delay {
    /// Work is still to come that the engine knows nothing about, so it must be told.
    OutsideEngine,
    /// Work is still to come, and the engine knows it, or is about to.
    InsideEngine,
    /// Something is only kept or skipped.
    None,
}

impl Holdup {
    const ALL: [Holdup; 26] = [
        Holdup::Lockout,
        Holdup::UnavailableDeploy,
        Holdup::LiveValues,
        Holdup::Resources,
        Holdup::Turn,
        Holdup::TurnChecks,
        Holdup::Brake,
        Holdup::FirstCheck,
        Holdup::BusyInputs,
        Holdup::Exchange,
        Holdup::NewExports,
        Holdup::Trial,
        Holdup::LockRelease,
        Holdup::DiskSync,
        Holdup::OwnRestart,
        Holdup::Pause,
        Holdup::DeployAfterPause,
        Holdup::Reboot,
        Holdup::HeldLocks,
        Holdup::WithheldExports,
        Holdup::DelayedExports,
        Holdup::OtherDeploy,
        Holdup::Rules,
        Holdup::OfflineExporters,
        Holdup::HeldUndos,
        Holdup::UncertainUndos,
    ];

    /// The holdups whose reasons can have [`WaitReason::needs_operator`]. While one of them is
    /// active, its reasons are built after each event.
    const MAY_NEED_OPERATOR: [Holdup; 5] = [
        Holdup::Lockout,
        Holdup::Turn,
        Holdup::UnavailableDeploy,
        Holdup::DiskSync,
        Holdup::OtherDeploy,
    ];

    fn delay(self) -> Delay {
        match self {
            Holdup::UnavailableDeploy
            | Holdup::LiveValues
            | Holdup::Turn
            | Holdup::TurnChecks
            | Holdup::FirstCheck
            | Holdup::Exchange
            | Holdup::Trial
            | Holdup::DeployAfterPause
            | Holdup::LockRelease
            | Holdup::DiskSync => Delay::OutsideEngine,
            Holdup::Resources
            | Holdup::Brake
            | Holdup::BusyInputs
            | Holdup::NewExports
            | Holdup::OwnRestart => Delay::InsideEngine,
            Holdup::Lockout
            | Holdup::Pause
            | Holdup::Reboot
            | Holdup::HeldLocks
            | Holdup::WithheldExports
            | Holdup::DelayedExports
            | Holdup::OtherDeploy
            | Holdup::Rules
            | Holdup::OfflineExporters
            | Holdup::HeldUndos
            | Holdup::UncertainUndos => Delay::None,
        }
    }
}

/// The holdups that were active after the last event, and since when.
#[derive(Default)]
pub(super) struct Holdups {
    since: [Option<Duration>; Holdup::ALL.len()],
    /// Whether the engine must not converge, because work outside it is still to come.
    pub(super) has_outside_work: bool,
}

impl Holdups {
    pub(super) fn is_empty(&self) -> bool {
        self.since.iter().all(Option::is_none)
    }
}

impl Agent {
    pub(super) fn note_holdups(&mut self) {
        self.holdups.has_outside_work = false;
        for holdup in Holdup::ALL {
            if !self.is_active(holdup) {
                self.holdups.since[holdup as usize] = None;
                continue;
            }
            self.holdups.has_outside_work |= holdup.delay() == Delay::OutsideEngine;
            self.holdups.since[holdup as usize].get_or_insert_with(|| self.executor.uptime());
        }
    }

    /// Whether the agent is idle and has no pending work. The status shows this as `converged`,
    /// regardless of `--converged-timeout`.
    pub(super) fn has_settled(&self) -> bool {
        let is_busy =
            |holdup: &Holdup| holdup.delay() == Delay::InsideEngine && self.is_active(*holdup);
        !self.holdups.has_outside_work && !Holdup::ALL.iter().any(is_busy)
    }

    /// The reasons of all holdups.
    pub(super) fn holdup_reasons(&self) -> Vec<WaitReason> {
        let mut all = Vec::new();
        for holdup in Holdup::ALL {
            // This must agree with `has_settled`, although other tasks may have moved on.
            let noted = self.holdups.since[holdup as usize];
            let is_active = match holdup.delay() {
                Delay::OutsideEngine => noted.is_some(),
                Delay::InsideEngine | Delay::None => self.is_active(holdup),
            };
            if !is_active {
                continue;
            }

            let since = noted.unwrap_or_else(|| self.executor.uptime());
            for mut reason in self.explain(holdup, since) {
                reason.delays = holdup.delay() != Delay::None;
                all.push(reason);
            }
        }
        all
    }

    /// The reasons that are problems of this host. Their times mean nothing.
    pub(super) fn waits_for_operator(&self) -> Vec<WaitReason> {
        let mut all = Vec::new();
        for holdup in Holdup::MAY_NEED_OPERATOR {
            // Many services may wait for their turns, which is rarely a problem.
            let is_harmless = holdup == Holdup::Turn && !self.executor.services.may_need_operator();
            if !is_harmless && self.is_active(holdup) {
                all.extend(self.explain(holdup, Duration::ZERO));
            }
        }
        all.retain(|reason| reason.needs_operator);
        all
    }

    fn is_active(&self, holdup: Holdup) -> bool {
        let engine = &self.executor.engine;
        let services = &self.executor.services;
        let deploys = self.deploys.as_ref();
        match holdup {
            Holdup::Lockout => self.lockout_reason(Duration::ZERO).is_some(),
            Holdup::UnavailableDeploy => deploys.is_some_and(|deploys| deploys.trouble().is_some()),
            Holdup::LiveValues => self.desired.awaited_answers().next().is_some(),
            Holdup::Resources => !engine.is_quiescent() || engine.awaiting_rules() > 0,
            Holdup::Brake => self.executor.brake.waiting().next().is_some(),
            Holdup::Turn => services.wants_turn(),
            Holdup::TurnChecks => services.checking_service().is_some(),
            Holdup::FirstCheck => services.awaited_check(engine, &self.surroundings()).is_some(),
            Holdup::BusyInputs => self.inputs.is_waiting(),
            Holdup::Exchange => self.exchange_wait().is_some(),
            Holdup::NewExports => self.exchange.has_new_exports(),
            Holdup::Trial => {
                let running = self.desired.source().deploy.as_ref();
                deploys.is_some_and(|deploys| !deploys.has_saved(running))
            }
            Holdup::LockRelease => services.is_releasing_lock(),
            Holdup::DiskSync => {
                self.executor.disk_sync.as_ref().is_some_and(|sync| !sync.is_done())
            }
            Holdup::OwnRestart => !self.shutdown.is_running() && self.own_service.is_restarting(),
            Holdup::Pause => self.pause.ends.is_some(),
            Holdup::DeployAfterPause => self.pause.awaits_deploy,
            Holdup::Reboot => self.draining.reboot_expires.is_some(),
            Holdup::HeldLocks => services.holds_lock(),
            Holdup::WithheldExports => services.gate().withholds_exports(),
            Holdup::DelayedExports => self.desired.has_delayed_exports(),
            Holdup::OtherDeploy => deploys.is_some_and(|deploys| deploys.postponed().is_some()),
            Holdup::Rules => self.desired.planner().delays().iter().any(|delay| !delay.is_work()),
            Holdup::OfflineExporters => self.offline_exporters().next().is_some(),
            Holdup::HeldUndos => self.undos.held() > 0,
            Holdup::UncertainUndos => self.undos.undoer.is_undecided(),
        }
    }

    fn explain(&self, holdup: Holdup, since: Duration) -> Vec<WaitReason> {
        let reason = |cause, subject: &str, why: &str, end: &str| {
            WaitReason::new(cause, subject, why, since, end)
        };
        let services = &self.executor.services;
        let around = &self.surroundings();
        let deploys = self.deploys.as_ref();
        match holdup {
            Holdup::Lockout => Vec::from_iter(self.lockout_reason(since)),
            Holdup::UnavailableDeploy => {
                let trouble = deploys.and_then(|deploys| deploys.trouble());
                Vec::from_iter(trouble.map(|trouble| trouble.reason(since)))
            }
            Holdup::LiveValues => (self.desired.awaited_answers())
                .map(|query| reason(WaitCause::LiveValue, query, "has no answer yet", "it answers"))
                .collect(),
            Holdup::Resources => self.resource_reasons(),
            Holdup::Turn => services.turn_reasons(since),
            Holdup::TurnChecks => {
                let service = services.checking_service();
                let service = service.map_or("a service".to_owned(), ToString::to_string);
                let end = "its checks have passed and its exports are in the store";
                vec![reason(WaitCause::Order, &service, "is finishing its turn", end)]
            }
            Holdup::Brake => {
                let why = "is waiting for its turn, because its events come too fast";
                let braked =
                    |id| WaitReason::new(WaitCause::Brake, id, why, since, "its turn comes");
                self.executor.brake.waiting().map(braked).collect()
            }
            Holdup::FirstCheck => {
                let check = services.awaited_check(&self.executor.engine, around);
                let check = check.map_or("a check".to_owned(), ToString::to_string);
                vec![reason(WaitCause::Probe, &check, "has no result yet", "its check ends")]
            }
            Holdup::BusyInputs => {
                let why = "are waiting for their turn, because they change so often";
                let end = "the last change is applied";
                vec![reason(WaitCause::Brake, "new exports or live values", why, end)]
            }
            Holdup::Exchange => self.exchange_reasons(since),
            Holdup::NewExports => {
                vec![reason(WaitCause::Exchange, "new exports", "have arrived", "they are applied")]
            }
            Holdup::Trial => vec![self.trial_reason(since)],
            Holdup::LockRelease => {
                let end = "the store answers";
                vec![reason(WaitCause::LockHeld, "the restart locks", "are being released", end)]
            }
            Holdup::DiskSync => {
                let why = "are being written to the disks, because of --durable";
                let failure = self.executor.disk_sync.as_ref().and_then(DiskSync::failure);
                let mut reason = reason(WaitCause::Durable, "changes", why, "the disks have them");
                reason.needs_operator = failure.is_some();
                vec![reason.with_detail(failure.cloned())]
            }
            Holdup::OwnRestart => {
                let why = "is restarting with new settings";
                vec![reason(WaitCause::AgentRestart, "the agent", why, "the new one runs")]
            }
            Holdup::DeployAfterPause => {
                let why = "comes before the repairs after a pause";
                vec![reason(WaitCause::Order, "the newest deploy", why, "it is loaded")]
            }
            Holdup::Pause => {
                // The pause knows its end in Unix time.
                let start = self.executor.clock.start_unix;
                let pause = self.pause.current.borrow();
                Vec::from_iter(pause.as_ref().map(|pause| {
                    let until = Duration::from_secs(pause.until).saturating_sub(start);
                    pause.reason(since).ending_at(Some(until + Duration::from_millis(1)))
                }))
            }
            Holdup::Reboot => Vec::from_iter(services.wait_reason(&Subject::Reboot)),
            Holdup::HeldLocks => Vec::from_iter(services.held_locks_reason(since)),
            Holdup::WithheldExports => services.export_reasons(around),
            Holdup::DelayedExports => {
                let why = "is not exported yet, because it has not run";
                let end = "the resources before it succeed";
                let delayed = |id| WaitReason::new(WaitCause::Order, id, why, since, end);
                self.desired.delayed_exports().into_iter().map(delayed).collect()
            }
            Holdup::OtherDeploy => {
                let postponed = deploys.and_then(|deploys| deploys.postponed());
                Vec::from_iter(postponed.map(|deploy| deploy.reason(since)))
            }
            Holdup::Rules => {
                let delays = self.desired.planner().delays().iter();
                delays.filter(|delay| !delay.is_work()).map(|delay| delay.reason()).collect()
            }
            Holdup::OfflineExporters => {
                let offline = |(host, since)| {
                    let subject = format!("the exports of {host}");
                    let why = "are still applied, although that host is offline";
                    let end = "it returns, or their `lifetime` ends";
                    WaitReason::new(WaitCause::OfflineHost, subject, why, since, end)
                };
                self.offline_exporters().map(offline).collect()
            }
            Holdup::HeldUndos => {
                let undos = self.undos.counted_holds();
                let end = "you run `quorate undo` with --apply or --forget";
                vec![reason(WaitCause::Undo, &undos, "cannot go on without an operator", end)]
            }
            Holdup::UncertainUndos => {
                let (why, end) = self.undo_obstacle();
                vec![reason(WaitCause::Undo, "undos", why, end)]
            }
        }
    }

    /// Why this host cannot take part in its cluster until a person acts.
    fn lockout_reason(&self, since: Duration) -> Option<WaitReason> {
        let cluster = self.cluster.as_ref()?.borrow();
        let (why, detail) = if cluster.lockout.is_some() {
            ("gets no deploys and no exports", cluster.lockout.clone())
        } else if cluster.role == Role::Blocked {
            ("cannot take its place in the cluster", cluster.reason.clone())
        } else {
            return None;
        };
        let reason = WaitReason::new(WaitCause::Store, "this host", why, since, "you fix that");
        Some(reason.with_detail(detail).needing_operator())
    }

    /// The engine knows why a resource is not running. The gate and the run itself may know more.
    fn resource_reasons(&self) -> Vec<WaitReason> {
        let mut all = Vec::new();
        for (id, mut reason) in self.executor.engine.wait_reasons() {
            let subject = Subject::Resource(id.clone());
            if let Some(reason) = self.executor.services.wait_reason(&subject) {
                all.push(reason);
                continue;
            }

            reason.detail = self.executor.note_of(id);
            if id.kind() == "probe" && reason.detail.is_some() {
                reason.cause = WaitCause::Probe.into();
                reason.why = "has not passed yet".to_owned();
                reason.end = "it passes, or its `timeout` ends".to_owned();
            }
            all.push(reason);
        }
        all
    }

    pub(super) fn exchange_wait(&self) -> Option<ExchangeWait> {
        self.desired.exchange_wait(self.undos.undoer.is_undecided())
    }

    fn exchange_reasons(&self, since: Duration) -> Vec<WaitReason> {
        let reason = |cause, subject: &str, why: &str, end: &str| {
            WaitReason::new(cause, subject, why, since, end)
        };
        let reading =
            |why, end| reason(WaitCause::Exchange, "the exports of other hosts", why, end);
        let store = |why, end| reason(WaitCause::Store, "the store", why, end);

        let found = match self.exchange_wait() {
            Some(ExchangeWait::Deploy) => {
                let why = "is being read from the store";
                reason(WaitCause::DeployUnavailable, "the newest deploy", why, "the store answers")
            }
            Some(ExchangeWait::Store(_)) if self.exchange.distrusts_store() => store(
                "has not been accepted yet",
                "you accept it",
            )
            .with_advice(
                "`quorate collect accept --store` does that, and drops the exports that it lacks",
            ),
            Some(ExchangeWait::Store(StoreState::Stale)) => {
                store("does not answer", "the cluster has a quorum, and this host reaches it")
            }
            Some(ExchangeWait::Store(_)) => store("has not been read yet", "it answers"),
            Some(ExchangeWait::Unread) | None => reading("are being read", "all have arrived"),
            Some(ExchangeWait::OtherPublisher) => {
                reading("are not complete", "each host has finished publishing")
            }
            Some(ExchangeWait::Download) => {
                reason(WaitCause::Exchange, "a large export", "is being downloaded", "it is here")
            }
            Some(ExchangeWait::Grace(host)) => reason(
                WaitCause::Grace,
                &format!("the exports of {host}"),
                "are still applied, although its lease has ended",
                "it registers again, or its time for that is over",
            ),
            Some(ExchangeWait::Rules) => {
                let delays = self.desired.planner().delays().iter();
                return delays
                    .filter(|delay| delay.is_work())
                    .map(|delay| delay.reason())
                    .collect();
            }
            Some(ExchangeWait::Settling(end)) => {
                let why = "waits, because more exports may arrive";
                reason(WaitCause::Exchange, "a `purge` or an undo", why, "that time is over")
                    .ending_at(Some(end))
            }
            Some(ExchangeWait::Unpublished(0)) => {
                let why = "are being read back";
                reason(WaitCause::Exchange, "this host's own exports", why, "they have arrived")
            }
            Some(ExchangeWait::Unpublished(count)) => {
                let exports = counted(count, "export");
                reason(WaitCause::Exchange, &exports, "not published yet", "the store has them")
            }
        };
        vec![found]
    }

    fn trial_reason(&self, since: Duration) -> WaitReason {
        let deploy = self.desired.source().deploy.as_ref().map(|deploy| deploy.id);
        let subject = deploy.map_or("the new graph".to_owned(), |id| format!("deploy {id}"));
        let end = "its resources have run and the store has answered";
        let mut reason = WaitReason::new(WaitCause::Trial, subject, "is on trial", since, end);
        if self.exchange.tasks.exports.borrow().state == StoreState::Stale {
            reason.cause = WaitCause::Store.into();
            reason.why = "is on trial, and the store has not answered since it was applied".into();
            reason = reason
                .with_advice("After `--return-after`, this host returns to its previous deploy");
        }
        reason
    }

    fn undo_obstacle(&self) -> (&'static str, &'static str) {
        let source = self.desired.source();
        if self.pause.ends.is_some() {
            ("wait, because the agent is paused", "the pause ends")
        } else if self.desired.error().is_some() || source.stale().next().is_some() {
            ("wait, because the site has an error", "that is corrected")
        } else {
            ("wait, because exports or values are missing", "they have arrived")
        }
    }
}
