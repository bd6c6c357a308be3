//! Finds the failures of a unit that the agent must not retry by default.

use super::plan::Wanted;
use crate::kind::Context;
use crate::machine::systemd::{Error, Phase, Tracker, Unit};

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
