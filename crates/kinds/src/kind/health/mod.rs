//! Whether probes, services and jobs work now.
//!
//! A [`Monitor`] follows one resource for as long as the graph has it, and writes its verdicts to
//! the [`HealthBoard`]. It works beside the engine, so a check is no run: it cannot disturb
//! convergence, and it goes on while the resource waits or is blocked. The board wakes its readers
//! only if a verdict has changed.

mod rules;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tokio::sync::watch;

pub use self::rules::{CrashHistory, Tally};
use quorate_base::ident::ResourceId;
pub use quorate_protocol::status::ResourceHealth as Health;

/// The kinds whose resources can have a monitor.
pub const MONITORED_KINDS: [&str; 3] = ["cron", "probe", "svc"];

/// A problem that no run reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    FailedChecks,
    CrashLoop,
    /// `run` tells two failures of a job apart.
    FailedJob {
        run: u128,
    },
}

/// What a monitor has found.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    pub health: Health,
    pub alarm: Option<Alarm>,
    /// The last failure. It can quote an answer or a log, so it may enter the store only sealed.
    pub reason: Option<String>,
}

/// Follows the health of one resource.
#[async_trait]
pub trait Monitor: Send + Sync {
    /// Reports verdicts until the agent drops the future.
    async fn monitor(&self, link: &mut MonitorLink);
}

/// How often the agent has made each request to a monitor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    rechecks: u64,
    pub(crate) resets: u64,
}

#[derive(Debug, Default)]
struct Entry {
    verdict: Verdict,
    /// Whether a check has passed that began after the last request.
    has_passed: bool,
    /// Whether the last [`HealthBoard::recheck`] still lacks its result.
    is_rechecking: bool,
    requests: watch::Sender<Requests>,
}

impl Entry {
    fn is_confirmed(&self) -> bool {
        self.has_passed && self.verdict.health == Health::Healthy
    }

    fn may_have_recovered(&self) -> bool {
        self.is_rechecking && self.verdict.health == Health::Unhealthy
    }

    /// The parts whose change wakes the readers.
    fn outline(&self) -> (Health, Option<Alarm>, [bool; 3]) {
        let is_unchecked = self.verdict.health == Health::Unknown && self.verdict.reason.is_none();
        let flags = [self.is_confirmed(), self.may_have_recovered(), is_unchecked];
        (self.verdict.health, self.verdict.alarm, flags)
    }
}

/// The health of all monitored resources. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct HealthBoard {
    entries: Arc<Mutex<BTreeMap<ResourceId, Entry>>>,
    changes: watch::Sender<()>,
}

impl HealthBoard {
    pub fn of(&self, id: &ResourceId) -> Health {
        self.lock().get(id).map_or(Health::Unknown, |entry| entry.verdict.health)
    }

    /// `None` if the resource has no monitor.
    pub fn verdict(&self, id: &ResourceId) -> Option<Verdict> {
        self.lock().get(id).map(|entry| entry.verdict.clone())
    }

    /// Whether the resource is healthy by a check that began after the last [`Self::recheck`].
    pub fn is_confirmed(&self, id: &ResourceId) -> bool {
        self.lock().get(id).is_some_and(Entry::is_confirmed)
    }

    /// Whether the resource is unhealthy only until the last [`Self::recheck`] has its result.
    pub fn may_have_recovered(&self, id: &ResourceId) -> bool {
        self.lock().get(id).is_some_and(Entry::may_have_recovered)
    }

    /// Asks for a check now, as after a restart. The health stays as it is until then.
    pub fn recheck(&self, id: &ResourceId) {
        if let Some(entry) = self.lock().get_mut(id) {
            entry.has_passed = false;
            entry.is_rechecking = true;
            entry.requests.send_modify(|requests| requests.rechecks += 1);
        }
    }

    /// Lets a service start over, because the cause of its crashes may be gone.
    pub fn forget_crashes(&self, id: &ResourceId) {
        if let Some(entry) = self.lock().get_mut(id) {
            entry.verdict.alarm.take_if(|alarm| *alarm == Alarm::CrashLoop);
            entry.requests.send_modify(|requests| requests.resets += 1);
        }
    }

    /// Reports each change of a health, an alarm or a confirmation.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Gives a resource a new, unknown health. The reports of its earlier monitor no longer count.
    pub fn add(&self, id: &ResourceId) -> MonitorLink {
        let entry = Entry::default();
        let requests = entry.requests.subscribe();
        self.lock().insert(id.clone(), entry);
        MonitorLink {
            board: self.clone(),
            id: id.clone(),
            requests,
            seen: Requests::default(),
            was_unhealthy: false,
        }
    }

    pub fn remove(&self, id: &ResourceId) {
        self.lock().remove(id);
        self.changes.send_replace(());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ResourceId, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Connects one monitor to the board.
pub struct MonitorLink {
    board: HealthBoard,
    id: ResourceId,
    requests: watch::Receiver<Requests>,
    /// The requests at the beginning of the current check.
    seen: Requests,
    /// The last verdict of the monitor that this one replaces.
    pub was_unhealthy: bool,
}

impl MonitorLink {
    /// Call this before each check. Returns the requests that the check will answer.
    pub(crate) fn begin_check(&mut self) -> Requests {
        self.seen = *self.requests.borrow_and_update();
        self.seen
    }

    /// Waits for a request that has come after the beginning of the last check.
    pub(crate) async fn next_request(&mut self) {
        if self.requests.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// `has_passed` is the result of the check itself, before any threshold.
    pub(crate) fn report(&self, verdict: Verdict, has_passed: bool) {
        self.write(verdict, Some(has_passed));
    }

    /// Reports the health while the check still goes on.
    pub(crate) fn report_meanwhile(&self, verdict: Verdict) {
        self.write(verdict, None);
    }

    fn write(&self, verdict: Verdict, result: Option<bool>) {
        let mut entries = self.board.lock();
        let is_replaced = self.requests.has_changed().is_err();
        let requests = *self.requests.borrow();
        if is_replaced || requests.resets != self.seen.resets {
            return;
        }
        let Some(entry) = entries.get_mut(&self.id) else { return };

        let before = entry.outline();
        entry.verdict = verdict;
        if let Some(has_passed) = result.filter(|_| requests == self.seen) {
            entry.has_passed |= has_passed;
            entry.is_rechecking = false;
        }
        if entry.outline() != before {
            self.board.changes.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(link: &MonitorLink) {
        link.report(Verdict { health: Health::Healthy, ..Verdict::default() }, true);
    }

    #[test]
    fn check_from_before_a_restart_confirms_nothing() {
        let board = HealthBoard::default();
        let id = ResourceId::new("probe", "p");
        let mut link = board.add(&id);
        link.begin_check();
        board.recheck(&id);
        pass(&link);
        assert!(!board.is_confirmed(&id));

        link.begin_check();
        pass(&link);
        assert!(board.is_confirmed(&id));
    }

    #[test]
    fn restarted_service_fails_only_by_a_finished_check() {
        let board = HealthBoard::default();
        let id = ResourceId::new("svc", "s");
        let unhealthy = || Verdict { health: Health::Unhealthy, ..Verdict::default() };
        let mut link = board.add(&id);
        link.begin_check();
        board.recheck(&id);
        link.report(unhealthy(), false);
        assert!(board.may_have_recovered(&id), "the check is from before the restart");

        link.begin_check();
        link.report_meanwhile(unhealthy());
        assert!(board.may_have_recovered(&id), "the service is on probation");

        let changes = board.subscribe();
        link.report(unhealthy(), false);
        assert!(!board.may_have_recovered(&id));
        assert!(changes.has_changed().unwrap());
    }

    #[test]
    fn replaced_monitor_is_ignored() {
        let board = HealthBoard::default();
        let id = ResourceId::new("probe", "p");
        let old = board.add(&id);
        let _new = board.add(&id);
        pass(&old);
        assert_eq!(board.of(&id), Health::Unknown);
    }
}
