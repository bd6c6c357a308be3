//! A clock that runs only while the store works for this host. It counts how long a host has
//! failed to register again.
//!
//! A stalled store looks like a quiet one, and no event tells them apart. So the clock asks the
//! store, but only while a host is overdue. Each answer counts as one step, however long the store
//! or this process has stalled before it.
//!
//! A short lifetime ends during a stall that is too brief to break a watch. With such exports, the
//! clock runs all the time, and reports a late answer as an outage.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::store_timeout::with_timeout;
use quorate_base::store::{Store, StoreError};

/// The pause between two requests, and the time that an answer counts for.
const STEP: Duration = Duration::from_secs(2);
/// The same for a precise clock.
const PRECISE_STEP: Duration = Duration::from_millis(500);
/// A precise step that takes longer shows a stall. The shortest lease survives a stall of 1.3 s.
const PRECISE_STEP_MAX: Duration = Duration::from_millis(1300);

pub(super) struct StoreClock {
    store: Arc<dyn Store>,
    /// The key to ask for. Its value does not matter.
    key: String,
    /// Whether this host uses exports with a short lifetime.
    pub(super) is_precise: bool,
    request: JoinSet<Result<Duration, StoreError>>,
}

impl StoreClock {
    pub(super) fn new(store: Arc<dyn Store>, key: String) -> Self {
        StoreClock { store, key, is_precise: false, request: JoinSet::new() }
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
            let step = if is_precise { PRECISE_STEP } else { STEP };
            self.request.spawn(async move {
                let start = Instant::now();
                tokio::time::sleep(step).await;
                with_timeout(store.keys(&key)).await?;
                if is_precise && start.elapsed() > PRECISE_STEP_MAX {
                    return Err(StoreError::Unavailable("its answer was late".to_owned()));
                }
                Ok(step)
            });
        }
    }

    /// Waits for the end of a step, and returns how long the store has worked.
    pub(super) async fn next(&mut self) -> Result<Duration, StoreError> {
        match self.request.join_next().await {
            Some(Ok(step)) => step,
            Some(Err(failure)) => Err(StoreError::Unavailable(failure.to_string())),
            None => std::future::pending().await,
        }
    }
}
