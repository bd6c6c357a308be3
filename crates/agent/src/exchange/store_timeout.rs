//! The time limit for the exchange's calls to the store.

use std::time::Duration;

use tokio::time::timeout;

use quorate_base::store::StoreError;

/// The time limit for a call to the store. A write that times out may still succeed. In that case,
/// the follower (the task that watches the store) reports the write to the publisher.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn with_timeout<T>(
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    match timeout(CALL_TIMEOUT, call).await {
        Ok(answer) => answer,
        Err(_) => {
            let seconds = CALL_TIMEOUT.as_secs();
            Err(StoreError::Unavailable(format!("no answer within {seconds} s")))
        }
    }
}
