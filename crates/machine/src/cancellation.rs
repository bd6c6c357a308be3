//! Stops blocking work that was cancelled.

use std::io;

use tokio_util::sync::CancellationToken;

/// Fails if the run was cancelled.
pub fn fail_if_cancelled(cancel: &CancellationToken) -> io::Result<()> {
    match cancel.is_cancelled() {
        true => Err(io::Error::other("cancelled before it was done")),
        false => Ok(()),
    }
}
