//! A clock that runs only while the store works for this host. It counts how long a host has
//! failed to register again.
//!
//! A stalled store looks like a quiet one, and no event tells them apart. So the clock asks the
//! store, but only while a host is overdue. Each answer counts as one step, however long the store
//! or this process has stalled before it.
//!
//! A short lifetime ends during a stall that is too brief to break a watch. With such exports, the
//! clock runs all the time. It reports a slow answer, and a late one as an outage.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::store_timeout::with_timeout;
use quorate_base::store::{Store, StoreError};
use quorate_exchange::exports::working_set::PROMPT_MAX;

/// The pause between two requests, and the time that an answer counts for.
const STEP: Duration = Duration::from_secs(2);
/// The same for a precise clock.
const PRECISE_STEP: Duration = Duration::from_millis(500);
/// A precise step ends early with a grace period. This limits the requests if many hosts die.
const PRECISE_STEP_MIN: Duration = Duration::from_millis(50);
/// A longer delay of a precise step shows a stall. The clock thus notices every stall of 1.3 s, and
/// the shortest lease survives all others.
const PRECISE_DELAY_MAX: Duration = Duration::from_millis(800);

/// A pause after which the store has answered.
#[derive(Clone, Copy)]
pub(super) struct ClockStep {
    pub(super) worked: Duration,
    /// Whether the store, the network or this host has delayed the answer.
    pub(super) is_slow: bool,
}

pub(super) struct StoreClock {
    store: Arc<dyn Store>,
    /// The key to ask for. Its value does not matter.
    key: String,
    /// Whether this host uses exports with a short lifetime.
    pub(super) is_precise: bool,
    /// The rest of the grace period that ends first.
    pub(super) shortest_grace: Option<Duration>,
    request: JoinSet<Result<ClockStep, StoreError>>,
}

impl StoreClock {
    pub(super) fn new(store: Arc<dyn Store>, key: String) -> Self {
        StoreClock { store, key, is_precise: false, shortest_grace: None, request: JoinSet::new() }
    }

    /// Starts the next step, or stops the clock.
    pub(super) fn set_running(&mut self, is_running: bool) {
        if !is_running {
            self.request.abort_all();
            self.request.detach_all();
        } else if self.request.is_empty() {
            let store = Arc::clone(&self.store);
            let key = self.key.clone();
            let is_precise = self.is_precise;
            let pause = self.next_pause();
            self.request.spawn(async move {
                let start = Instant::now();
                tokio::time::sleep(pause).await;
                with_timeout(store.keys(&key)).await?;
                let delay = start.elapsed().saturating_sub(pause);
                if is_precise && delay > PRECISE_DELAY_MAX {
                    return Err(StoreError::Unavailable("its answer was late".to_owned()));
                }
                Ok(ClockStep { worked: pause, is_slow: delay > PROMPT_MAX })
            });
        }
    }

    fn next_pause(&self) -> Duration {
        if !self.is_precise {
            return STEP;
        }
        self.shortest_grace.unwrap_or(PRECISE_STEP).clamp(PRECISE_STEP_MIN, PRECISE_STEP)
    }

    /// Waits for the end of a step.
    pub(super) async fn next(&mut self) -> Result<ClockStep, StoreError> {
        match self.request.join_next().await {
            Some(Ok(step)) => step,
            Some(Err(failure)) => Err(StoreError::Unavailable(failure.to_string())),
            None => std::future::pending().await,
        }
    }
}
