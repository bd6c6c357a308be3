//! Follows which hosts export in some topics. A host needs that only while it competes for a lock,
//! to learn whether an older agent serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::select_all;
use tokio::sync::mpsc;

use quorate_base::store::follow::{FollowEvent, follow_quietly};
use quorate_base::store::{Change, Store};
use quorate_exchange::exchange::records::keys::{self, Key};
use quorate_exchange::exchange::{Address, ExportTopic};

#[derive(Default)]
pub(super) struct StoredExports {
    events: BTreeMap<ExportTopic, mpsc::Receiver<FollowEvent>>,
    /// The topics whose part of `addresses` may be outdated.
    unread: BTreeSet<ExportTopic>,
    addresses: BTreeSet<Address>,
}

impl StoredExports {
    pub(super) fn follow(&mut self, store: &Arc<dyn Store>, topics: BTreeSet<ExportTopic>) {
        if self.events.keys().eq(&topics) {
            return;
        }
        *self = StoredExports::default();
        for topic in &topics {
            self.events
                .insert(topic.clone(), follow_quietly(store.clone(), &keys::slot_prefix(topic)));
        }
        self.unread = topics;
    }

    /// Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if self.events.is_empty() {
            return std::future::pending().await;
        }
        let all = self
            .events
            .iter_mut()
            .map(|(topic, events)| Box::pin(async move { (topic.clone(), events.recv().await) }));
        let (topic, event) = select_all(all).await.0;
        match event {
            Some(FollowEvent::Reset(snapshot)) => {
                self.addresses.retain(|address| address.slot() != topic);
                self.addresses
                    .extend(snapshot.entries.iter().filter_map(|entry| address(&entry.key)));
                self.unread.remove(&topic);
            }
            Some(FollowEvent::Changes(batch)) => {
                for change in &batch.changes {
                    match change {
                        Change::Put(entry) => self.addresses.extend(address(&entry.key)),
                        Change::Delete { key } => {
                            if let Some(address) = address(key) {
                                self.addresses.remove(&address);
                            }
                        }
                    }
                }
                self.unread.remove(&topic);
            }
            Some(FollowEvent::Lost(_)) => drop(self.unread.insert(topic)),
            None => std::future::pending().await,
        }
    }

    /// `None` until the topics are read.
    pub(super) fn addresses(&self) -> Option<&BTreeSet<Address>> {
        (!self.events.is_empty() && self.unread.is_empty()).then_some(&self.addresses)
    }
}

fn address(key: &str) -> Option<Address> {
    match keys::parse(key)? {
        Key::Record(address) => Some(address),
        _ => None,
    }
}
