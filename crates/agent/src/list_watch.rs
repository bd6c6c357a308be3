//! Follows the lists of the collecting hosts while a service with exports wants a turn. At all
//! other times, nothing is read.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;

use tokio::sync::mpsc::Receiver;

use crate::api::host_list::update_hosts;
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_cluster::records::keys::PerHost;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::lists::{SharedList, SharedLists, shared_lists};
use quorate_exchange::exports::records::keys;

pub(super) struct ListWatch {
    /// `None` for a standalone agent, on which no other host relies.
    store: Option<Arc<dyn Store>>,
    exports: BTreeSet<Address>,
    watches: Option<HostWatches>,
    lists: SharedLists,
}

struct HostWatches {
    reports: Receiver<FollowEvent>,
    claims: Receiver<FollowEvent>,
    has_reports: bool,
    has_claims: bool,
    hosts: BTreeMap<HostName, KnownHost>,
}

impl ListWatch {
    pub(super) fn new(store: Option<Arc<dyn Store>>) -> Self {
        ListWatch { store, exports: BTreeSet::new(), watches: None, lists: SharedLists::new() }
    }

    /// Returns whether [`Self::lists_with`] has other answers now.
    pub(super) fn set_exports(&mut self, exports: BTreeSet<Address>) -> bool {
        let Some(store) = self.store.as_ref().filter(|_| exports != self.exports) else {
            return false;
        };
        if exports.is_empty() {
            self.watches = None;
        } else if self.watches.is_none() {
            self.watches = Some(HostWatches {
                reports: follow(store.clone(), &keys::convergence_prefix()),
                claims: follow(store.clone(), &PerHost::Host.all()),
                has_reports: false,
                has_claims: false,
                hosts: BTreeMap::new(),
            });
        }
        self.exports = exports;
        self.update_lists()
    }

    /// `None` until the reports are read.
    pub(super) fn lists_with(&self, export: &Address) -> Option<&[SharedList]> {
        if self.store.is_none() {
            return Some(&[]);
        }
        self.lists.get(export).map(Vec::as_slice)
    }

    /// Waits until a list changes. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let Some(watches) = &mut self.watches else { return pending().await };
            tokio::select! {
                Some(event) = watches.reports.recv() => {
                    watches.has_reports |= matches!(event, FollowEvent::Reset(_));
                    update_hosts(&mut watches.hosts, event, |host| host.record = None);
                }
                Some(event) = watches.claims.recv() => {
                    watches.has_claims |= matches!(event, FollowEvent::Reset(_));
                    update_hosts(&mut watches.hosts, event, |host| host.online = false);
                }
                else => return pending().await,
            }
            if self.update_lists() {
                return;
            }
        }
    }

    fn update_lists(&mut self) -> bool {
        let complete = self.watches.as_ref().filter(|own| own.has_reports && own.has_claims);
        let lists = complete.map(|own| shared_lists(&own.hosts, &self.exports)).unwrap_or_default();
        let has_changed = lists != self.lists;
        self.lists = lists;
        has_changed
    }
}
