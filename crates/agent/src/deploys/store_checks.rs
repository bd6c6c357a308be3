//! Asks the store during a trial, and saves the [`Suspects`] that follow from its answers.
//!
//! One task asks all questions, one at a time. Runs that start together share a question, and a
//! question stays open after a run has stopped waiting for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout_at};

use super::storage::Storage;
use super::suspects::{Question, RunNumber, SuspectList, Suspects};
use super::trial::Contact;
use quorate_base::task;
use quorate_exchange::deploys::RunningDeploy;
use quorate_kinds::ledger::Deploy;

/// After a third of `--return-after` without an answer, the store counts as silent, and runs no
/// longer wait for it. The lower limit allows for a busy host, and the upper one for an election.
const SILENT_AFTER_MIN: Duration = Duration::from_secs(1);
const SILENT_AFTER_MAX: Duration = Duration::from_secs(10);

/// The handle that the follower of deploys and the executor share.
#[derive(Clone)]
pub(crate) struct StoreChecks {
    state: watch::Sender<CheckState>,
    storage: Storage,
    /// The lists as they are on the disk.
    saved: Arc<Mutex<Vec<SuspectList>>>,
}

struct CheckState {
    suspects: Suspects,
    /// The deploys whose runs wait for the store, and for how long.
    patience: Vec<(RunningDeploy, Duration)>,
    /// When the open question was asked.
    unanswered_since: Option<Instant>,
}

impl StoreChecks {
    pub(super) fn recall(storage: Storage) -> Self {
        let lists = storage.suspects();
        let suspects = Suspects::recall(lists.clone(), &storage.abandoned());
        let state = CheckState { suspects, patience: Vec::new(), unanswered_since: None };
        StoreChecks { state: watch::Sender::new(state), storage, saved: Arc::new(lists.into()) }
    }

    /// Asks each requested question. Never returns.
    pub(super) async fn ask_on_request(&self, contact: Contact) {
        loop {
            self.wait_for(Suspects::needs_question).await;
            let newest = self.lists().last().map_or(0, |list| list.deploy.id);
            self.state.send_modify(|state| {
                state.suspects.note_question();
                state.unanswered_since = Some(Instant::now());
            });
            contact.clone().answer(newest).await;
            self.state.send_modify(|state| {
                state.suspects.note_answer();
                state.unanswered_since = None;
            });
            self.save().await;
        }
    }

    /// Waits until the store has answered a new question.
    pub(super) async fn answer(&self) {
        let question = self.update(Suspects::request_question);
        self.wait_for(|suspects| suspects.is_answered(question)).await;
    }

    pub(super) fn lists(&self) -> Vec<SuspectList> {
        self.state.borrow().suspects.lists().to_vec()
    }

    /// Call this before the first run of a new deploy. Without a `limit`, its list stays empty.
    pub(super) fn begin_trial(&self, deploy: &RunningDeploy, limit: Option<Duration>) {
        self.state.send_modify(|CheckState { suspects, patience, .. }| {
            patience.retain(|(other, _)| other != deploy && suspects.is_on_trial(other));
            suspects.begin_trial(deploy);
            if let Some(limit) = limit {
                let silent_after = (limit / 3).clamp(SILENT_AFTER_MIN, SILENT_AFTER_MAX);
                patience.push((deploy.clone(), silent_after));
            }
        });
    }

    pub(super) async fn pass_trial(&self, id: u64) {
        self.update(|suspects| suspects.pass_trial(id));
        self.save().await;
    }

    pub(super) async fn fail_trial(&self) {
        self.update(Suspects::fail_trial);
        self.save().await;
    }

    /// The checks around a run of `deploy`, if that is on trial. `causes` are the resources whose
    /// `undocmd` would take the run back, and `timeout` is the time limit of the run.
    pub(crate) fn around_run(
        &self,
        deploy: &Deploy,
        causes: BTreeSet<String>,
        timeout: Option<Duration>,
    ) -> Option<RunChecks> {
        let patience = self.patience_for(deploy)?;
        let (number, question) = self.update(|suspects| suspects.announce_run(causes));
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Some(RunChecks { checks: self.clone(), number, question, patience, deadline })
    }

    fn patience_for(&self, deploy: &Deploy) -> Option<Duration> {
        let state = self.state.borrow();
        let mut all = state.patience.iter();
        let (tried, patience) =
            all.find(|(tried, _)| Deploy::new(tried.id, &tried.sha256) == *deploy)?;
        state.suspects.is_on_trial(tried).then_some(*patience)
    }

    /// Returns when the disk has the current lists.
    pub(super) async fn save(&self) {
        let mut saved = self.saved.clone().lock_owned().await;
        let lists = self.lists();
        if *saved == lists {
            return;
        }
        // The thread holds the lock, so that no later write overtakes that of a cancelled run.
        let storage = self.storage.clone();
        let write = move || match storage.set_suspects(&lists) {
            Ok(()) => *saved = lists,
            Err(error) => tracing::warn!(%error, "cannot save the progress of the deploy's trial"),
        };
        drop(task::spawn_blocking(write).await);
    }

    fn update<T>(&self, change: impl FnOnce(&mut Suspects) -> T) -> T {
        let mut result = None;
        self.state.send_modify(|state| result = Some(change(&mut state.suspects)));
        result.expect("`send_modify` calls its closure")
    }

    async fn wait_for(&self, condition: impl Fn(&Suspects) -> bool) {
        // This handle keeps the channel open, so the wait cannot fail.
        drop(self.state.subscribe().wait_for(|state| condition(&state.suspects)).await);
    }
}

/// The questions before and after one run.
pub(crate) struct RunChecks {
    checks: StoreChecks,
    number: RunNumber,
    /// The question that comes before the run.
    question: Question,
    patience: Duration,
    /// When the run exceeds its `meta.timeout`.
    deadline: Option<Instant>,
}

impl RunChecks {
    /// Returns when the run may begin.
    pub(crate) async fn before(&self) {
        self.await_answer(self.question).await;
        self.checks.update(|suspects| suspects.begin_run(self.number));
        self.checks.save().await;
    }

    /// Returns when the resources after the run may begin. One of them could cut the host off, or
    /// reboot it, and that must not leave this run a suspect.
    pub(crate) async fn after(&self, may_have_changed: bool) {
        if may_have_changed {
            let question = self.checks.update(|suspects| suspects.end_run(self.number));
            self.await_answer(question).await;
        } else {
            self.checks.update(|suspects| suspects.forget_run(self.number));
        }
        self.checks.save().await;
    }

    async fn await_answer(&self, question: Question) {
        // The patience counts from the open question, so a silent store delays a deploy only once.
        let now = Instant::now();
        let mut until = self.checks.state.borrow().unanswered_since.unwrap_or(now) + self.patience;
        if let Some(deadline) = self.deadline {
            // The wait counts towards the run's timeout, and must not use it up.
            until = until.min(now + deadline.saturating_duration_since(now) / 4);
        }
        let answer = self.checks.wait_for(|suspects| suspects.is_answered(question));
        drop(timeout_at(until, answer).await);
    }
}
