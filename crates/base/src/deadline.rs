//! Waits for deadlines.

use tokio::time::Instant;

/// Waits until `at`. Never returns if `at` is `None`.
pub async fn until(at: Option<impl Into<Instant>>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}
