//! The wait before a host goes down. Jobs and restarts share it.

use std::time::{Duration, Instant};

use crate::CommandError;

/// What one look at the cluster has shown.
pub(super) enum Look<T> {
    /// The roll goes on with this.
    Open(T),
    /// The cluster is healthy, but the roll has to wait for this reason.
    Healthy(String),
    /// The cluster is not healthy, for this reason.
    Unhealthy(String),
}

/// Looks at the cluster until the roll may go on. `look` gets the time for which the cluster has
/// been healthy. `again` gets each reason to wait, and pauses or gives up.
pub(super) async fn until_open<T>(
    mut look: impl AsyncFnMut(Duration) -> Result<Look<T>, CommandError>,
    mut again: impl AsyncFnMut(String) -> Result<(), CommandError>,
) -> Result<T, CommandError> {
    let mut healthy_since: Option<Instant> = None;
    loop {
        let calm = healthy_since.map_or(Duration::ZERO, |since| since.elapsed());
        match look(calm).await? {
            Look::Open(next) => return Ok(next),
            Look::Healthy(why) => {
                healthy_since.get_or_insert_with(Instant::now);
                again(why).await?;
            }
            Look::Unhealthy(why) => {
                healthy_since = None;
                again(why).await?;
            }
        }
    }
}
