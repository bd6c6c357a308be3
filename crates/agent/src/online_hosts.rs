//! Follows which hosts are online, so that a reason to wait can say so. The store knows that long
//! before a host's exports expire.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use quorate_base::store::follow::{FollowEvent, follow_quietly};
use quorate_base::store::{Change, Entry, Store};
use quorate_cluster::records::keys::PerHost;

/// Its times count from the start of the agent.
#[derive(Default)]
pub(super) struct OnlineHosts {
    /// `None` while no other host matters, so that this causes no traffic.
    events: Option<mpsc::Receiver<FollowEvent>>,
    /// When the list was read. `None` while it may be outdated.
    read_at: Option<Duration>,
    /// The revision of each host's claim.
    online: BTreeMap<String, i64>,
    left_at: BTreeMap<String, Duration>,
}

impl OnlineHosts {
    pub(super) fn set_needed(&mut self, store: &Arc<dyn Store>, is_needed: bool) {
        if is_needed != self.events.is_some() {
            let events = is_needed.then(|| follow_quietly(store.clone(), &PerHost::Host.all()));
            *self = OnlineHosts { events, ..OnlineHosts::default() };
        }
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> FollowEvent {
        if let Some(events) = &mut self.events
            && let Some(event) = events.recv().await
        {
            return event;
        }
        std::future::pending().await
    }

    pub(super) fn observe(&mut self, event: FollowEvent, now: Duration) {
        match event {
            FollowEvent::Reset(all) => {
                let claim = |entry: &Entry| Some((PerHost::Host.host(&entry.key)?, entry.revision));
                self.online = all.entries.iter().filter_map(claim).collect();
                self.read_at = Some(now);
            }
            FollowEvent::Changes(batch) => {
                self.read_at.get_or_insert(now);
                batch.changes.iter().for_each(|change| self.change(change, now));
            }
            FollowEvent::Lost(_) => self.read_at = None,
        }
    }

    fn change(&mut self, change: &Change, now: Duration) {
        match change {
            Change::Put(entry) => {
                let Some(host) = PerHost::Host.host(&entry.key) else { return };
                self.left_at.remove(&host);
                self.online.insert(host, entry.revision);
            }
            Change::Delete { key } => {
                let Some(host) = PerHost::Host.host(key) else { return };
                self.online.remove(&host);
                self.left_at.insert(host, now);
            }
        }
    }

    /// `None` while that is unknown.
    pub(super) fn is_online(&self, host: &str) -> Option<bool> {
        self.read_at.map(|_| self.online.contains_key(host))
    }

    /// The revision of a host's claim, or 0.
    pub(super) fn online_since(&self, host: &str) -> i64 {
        self.online.get(host).copied().unwrap_or_default()
    }

    /// Since when a host is known to be offline.
    pub(super) fn offline_since(&self, host: &str) -> Option<Duration> {
        let read_at = self.read_at.filter(|_| !self.online.contains_key(host))?;
        Some(self.left_at.get(host).copied().unwrap_or(read_at))
    }
}
