//! Moves blocking file operations off the threads that run async tasks.

use quorate_base::task;

/// Runs file operations on the thread pool for blocking work.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let done = task::spawn_blocking(work).await;
    done.map_err(|error| format!("internal error while accessing the file: {error}"))?
}
