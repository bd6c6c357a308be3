//! A clock that runs only while the store works for this host. It counts how long a host has
//! failed to register again.
//!
//! A stalled store looks like a quiet one, and no event tells them apart. So the clock asks the
//! store, but only while a host is overdue. Each answer counts as one step, however long the store
//! or this process has stalled before it.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::publisher::with_timeout;
use quorate_base::store::{Store, StoreError};

/// The pause between two requests, and the time that an answer counts for.
const STEP: Duration = Duration::from_secs(2);

pub(super) struct StoreClock {
    store: Arc<dyn Store>,
    /// The key to ask for. Its value does not matter.
    key: String,
    request: JoinSet<Result<Duration, StoreError>>,
}

impl StoreClock {
    pub(super) fn new(store: Arc<dyn Store>, key: String) -> Self {
        StoreClock { store, key, request: JoinSet::new() }
    }

    /// Starts the next step, or stops the clock.
    pub(super) fn set_running(&mut self, is_running: bool) {
        if !is_running {
            self.request.abort_all();
            self.request.detach_all();
        } else if self.request.is_empty() {
            let store = Arc::clone(&self.store);
            let key = self.key.clone();
            self.request.spawn(async move {
                tokio::time::sleep(STEP).await;
                with_timeout(store.keys(&key)).await.map(|_| STEP)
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
