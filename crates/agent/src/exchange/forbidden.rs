//! Tracks the topics in which etcd does not let this host write.
//!
//! etcd rejects a whole transaction for one forbidden key, and does not say which. So the publisher
//! tries each topic alone, and then plans without the forbidden ones. It cannot tell them from the
//! policy alone: a voter may write everything, and rights follow the policy with a delay.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::store_timeout::with_timeout;
use quorate_base::ident::HostName;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{Compare, Op, Rejection, Store, StoreError, Txn};
use quorate_exchange::exports::ExportTopic;
use quorate_exchange::exports::records::keys;

/// The first and the longest pause between two checks. etcd sends no event for a new right.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(15));

#[derive(Default)]
pub(super) struct ForbiddenTopics {
    topics: BTreeSet<ExportTopic>,
    /// When to check them again, and the pauses after that.
    next: Option<(Instant, Backoff)>,
}

impl ForbiddenTopics {
    pub(super) fn iter(&self) -> impl Iterator<Item = &ExportTopic> {
        self.topics.iter()
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.next.as_ref().map(|(at, _)| *at)
    }

    /// Starts over with short pauses, because the rights may be about to change.
    pub(super) fn check_soon(&mut self) {
        let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
        self.next = (!self.topics.is_empty()).then(|| (backoff.next_try(), backoff));
    }

    /// Finds the forbidden topics in a rejected transaction. Returns whether there is a new one.
    pub(super) async fn find(
        &mut self,
        store: &dyn Store,
        host: &HostName,
        rejected: &[Op],
    ) -> Result<bool, StoreError> {
        let mut topics = BTreeSet::new();
        for Op::Put { key, .. } | Op::Delete { key } in rejected {
            if let Some(keys::Key::Record(address)) = keys::parse(key) {
                topics.insert(address.topic());
            }
        }
        // If the host may write nothing at all, no topic is the cause.
        if topics.is_empty() || !may_write(store, keys::publisher(host)).await? {
            return Ok(false);
        }

        let mut has_found = false;
        for topic in topics {
            if !may_write(store, keys::own_prefix(&topic, host)).await? {
                has_found |= self.topics.insert(topic);
                self.check_soon();
            }
        }
        Ok(has_found)
    }

    /// When a check is due, forgets the topics that are allowed by now or no longer needed. Returns
    /// whether there was one.
    pub(super) async fn check(
        &mut self,
        store: &dyn Store,
        host: &HostName,
        is_needed: impl Fn(&ExportTopic) -> bool,
    ) -> bool {
        let Some((at, backoff)) = self.next.as_mut().filter(|(at, _)| *at <= Instant::now()) else {
            return false;
        };
        let before = self.topics.len();
        self.topics.retain(is_needed);
        for topic in self.topics.clone() {
            match may_write(store, keys::own_prefix(&topic, host)).await {
                Ok(true) => drop(self.topics.remove(&topic)),
                Ok(false) => {}
                Err(_) => break,
            }
        }

        *at = backoff.next_try();
        if self.topics.is_empty() {
            self.next = None;
        }
        self.topics.len() < before
    }
}

/// Deletes a key on condition that it is missing. That needs the right, and changes nothing.
pub(crate) async fn may_write(store: &dyn Store, key: String) -> Result<bool, StoreError> {
    let txn = Txn { when: vec![Compare::Missing(key.clone())], then: vec![Op::Delete { key }] };
    match with_timeout(store.txn(txn)).await {
        Ok(_) => Ok(true),
        Err(StoreError::Refused(Rejection::PermissionDenied(_))) => Ok(false),
        Err(error) => Err(error),
    }
}
