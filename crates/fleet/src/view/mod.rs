//! Follows a cluster for `quorate view`.
//!
//! Watches keep a copy of the relevant keys (`mirror`), and each change gives a new `snapshot` of
//! the whole cluster. A silent watch looks the same as a calm cluster, so `contact` checks that the
//! store still answers. A snapshot is live only while that check and all watches succeed.
//!
//! Nothing here writes to the store or wakes an agent, except `details` after a click.

mod contact;
mod details;
mod mirror;
mod snapshot;
#[cfg(test)]
mod tests;

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::mirror::{Mirror, Update};
use super::connection::Connected;
use quorate_base::ident::HostName;
use quorate_base::store::follow::follow_quietly;
use quorate_base::task;
use quorate_protocol::snapshot::Snapshot;

/// The changes of this time become one snapshot, because all hosts report a deploy at once.
const SNAPSHOT_DELAY: Duration = Duration::from_millis(100);
/// Each watch has a queue of its own, so this one only needs to smooth a burst.
const UPDATE_QUEUE: usize = 64;

/// A cluster that is being followed. Its tasks stop with the runtime of the command.
pub struct View<'a> {
    connected: &'a Connected,
    mirror: Mirror,
    updates: mpsc::Receiver<Update>,
    snapshot_due: Option<Instant>,
    last_snapshot: Option<Snapshot>,
}

impl<'a> View<'a> {
    pub fn start(connected: &'a Connected) -> Self {
        let (sender, updates) = mpsc::channel(UPDATE_QUEUE);
        for prefix in Mirror::prefixes() {
            let mut events = follow_quietly(connected.store.clone(), &prefix);
            let sender = sender.clone();
            task::spawn(async move {
                while let Some(event) = events.recv().await {
                    drop(sender.send(Update::Keys(prefix.clone(), event)).await);
                }
            });
        }
        task::spawn(contact::monitor(connected.store.clone(), connected.access.clone(), sender));

        let mirror = Mirror::default();
        View { connected, mirror, updates, snapshot_due: None, last_snapshot: None }
    }

    /// Waits until the cluster looks different. Loses nothing if it is cancelled.
    pub async fn next_snapshot(&mut self) -> Snapshot {
        loop {
            let due = self.snapshot_due;
            tokio::select! {
                Some(update) = self.updates.recv() => {
                    self.mirror.apply(update);
                    self.snapshot_due.get_or_insert(Instant::now() + SNAPSHOT_DELAY);
                    continue;
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }

            self.snapshot_due = None;
            if let Some(snapshot) = snapshot::of(&self.mirror)
                && Some(&snapshot) != self.last_snapshot.as_ref()
            {
                self.last_snapshot = Some(snapshot.clone());
                return snapshot;
            }
        }
    }

    /// The details of the host that the page calls `name`. Only a click asks the host itself.
    pub fn details(&self, name: &str, is_click: bool) -> LocalBoxFuture<'a, Value> {
        let mut hosts = self.mirror.hosts();
        let host = HostName::parse(name).ok().and_then(|name| hosts.remove_entry(&name));
        let target = match host {
            _ if self.mirror.outage.is_some() => Err("The store is not responding."),
            None => Err("The cluster has no host with this name."),
            Some(_) if !is_click => Err("Click the host to fetch its events and errors."),
            Some(host) => Ok(host),
        };
        let exports = details::exports(self.mirror.exports(), name);
        details::fetch(&*self.connected.store, target, exports).boxed_local()
    }
}
