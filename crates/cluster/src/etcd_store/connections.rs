//! Keeps the connections with which a host probes etcd's members.
//!
//! A handshake costs much more than a probe. If each failed probe led to a new connection, the
//! hosts would keep a slow cluster so busy that it could not elect a leader.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_client::{Client, Error};
use tokio::time::Instant;

/// A failed probe does not replace a connection that is younger than this. A client reopens a
/// closed connection by itself.
const YOUNG: Duration = Duration::from_secs(5);

/// Connections by URL, each with the time of its creation.
#[derive(Default)]
pub(crate) struct Connections(Mutex<HashMap<String, (Client, Instant)>>);

impl Connections {
    /// Returns the connection to `url`. Awaits `connect` only if there is none.
    pub(crate) async fn get(
        &self,
        url: &str,
        connect: impl Future<Output = Result<Client, Error>>,
    ) -> Option<Client> {
        if let Some((client, _)) = self.guard().get(url) {
            return Some(client.clone());
        }
        let client = connect.await.ok()?;
        self.guard().insert(url.to_owned(), (client.clone(), Instant::now()));
        Some(client)
    }

    /// Notes a failed probe, whose time limit was `limit`. The connection may be dead, or its
    /// member only slow. A handshake takes several round trips.
    pub(crate) fn doubt(&self, url: &str, limit: Duration) {
        let young = YOUNG.max(limit * 2);
        self.guard().retain(|known, (_, opened)| known != url || opened.elapsed() < young);
    }

    /// Drops the connection to `url`.
    pub(crate) fn forget(&self, url: &str) {
        self.guard().remove(url);
    }

    /// Drops all connections.
    pub(crate) fn clear(&self) {
        self.guard().clear();
    }

    fn guard(&self) -> MutexGuard<'_, HashMap<String, (Client, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
