//! Keeps one client for each of etcd's members, until a request to it ends with an error.
//!
//! A handshake or a login costs much more than a request. If a slow answer led to a new connection,
//! the hosts would keep a slow cluster so busy that it could not elect a leader.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_client::Client;

use super::Access;
use super::login::ConnectError;

/// Clients by URL.
pub(crate) struct Connections {
    access: Arc<Access>,
    ping_interval: Duration,
    require_leader: bool,
    clients: Mutex<HashMap<String, Client>>,
}

impl Connections {
    /// The parameters are those of [`super::ChannelOptions`].
    pub(crate) fn new(access: Arc<Access>, ping_interval: Duration, require_leader: bool) -> Self {
        Connections { access, ping_interval, require_leader, clients: Mutex::default() }
    }

    /// Returns the client for `url`. A new client logs in first, if there is a user.
    pub(crate) async fn get(&self, url: &str) -> Result<Client, ConnectError> {
        if let Some(client) = self.guard().get(url) {
            return Ok(client.clone());
        }
        let client = self.access.share(url, self.ping_interval, self.require_leader).await?;
        self.guard().insert(url.to_owned(), client.clone());
        Ok(client)
    }

    /// Drops the connection to `url`.
    pub(crate) fn forget(&self, url: &str) {
        self.guard().remove(url);
        self.access.forget(url);
    }

    /// Drops all connections.
    pub(crate) fn clear(&self) {
        self.guard().clear();
        self.access.forget_all();
    }

    fn guard(&self) -> MutexGuard<'_, HashMap<String, Client>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
