//! Decides whether and when the agent retries the failure of a unit.

use super::plan::Wanted;
use crate::kind::Context;
use crate::kind::default_retry::{Attempt, FailureCause};
use quorate_machine::systemd::{Error, Phase, Status, Tracker, Unit};

/// Judges a failed run by the state in which it has left its unit.
pub(super) async fn judge_run(tracker: &Tracker, wanted: Wanted, cx: &Context) {
    // After a cancellation, the job goes on, and its result is unknown.
    let is_safe = cx.cancel.run_until_cancelled(is_safe(tracker, wanted)).await;
    if !matches!(is_safe, Some(Ok(true))) {
        cx.in_graph.forbid_retry();
    }
}

/// A failed refresh is still owed, so a retry would reload or restart a unit that works.
async fn is_safe(tracker: &Tracker, wanted: Wanted) -> Result<bool, Error> {
    if wanted.refresh.is_none() {
        return Ok(true);
    }
    let phase = tracker.load().await?.status().await?.phase;
    Ok(matches!(phase, Phase::Down | Phase::AwaitsRestart))
}

/// Judges a failed job. A oneshot unit is a command, which may have done half of its work.
pub(super) async fn judge_job(unit: &Unit, cx: &Context) {
    if !unit.service().await.is_ok_and(|service| !service.is_oneshot) {
        cx.in_graph.forbid_retry();
    }
}

/// systemd limits the starts to end a crash loop. Only a new configuration or an operator gives the
/// unit a new chance, although a failed refresh is still owed at each retry.
pub(super) fn may_reset_limit(wanted: Wanted, attempt: Attempt) -> bool {
    match attempt {
        Attempt::First => wanted.refresh.is_some(),
        Attempt::Repeated => false,
        Attempt::Requested => true,
    }
}

/// Delays the retry of a start that systemd has rejected. systemd does not say when its interval
/// began, but that was at the last start or earlier.
pub(super) fn await_start_limit(status: &Status, cx: &Context) {
    let passed = status.started.and_then(|started| started.elapsed().ok()).unwrap_or_default();
    let left = status.start_limit_interval.saturating_sub(passed);
    cx.in_graph.note_cause(FailureCause::StartLimit(left));
}
