//! What the publisher remembers between its steps: its leases, its writes and its failures.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::convergence::ConvergenceState;
use crate::exchange::PublishView;
use crate::exchange::forbidden::ForbiddenTopics;
use crate::exchange::leases::Leases;
use crate::exchange::tracker::OwnRecords;
use quorate_base::ident::HostName;
use quorate_base::store::retry::Backoff;
use quorate_base::store::{LeaseId, Op, Rejection, StoreError};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::{Address, ExportTopic};

/// The first and the longest pause after the store has rejected a write because it is full.
pub(super) const FULL_STORE_FIRST_PAUSE: Duration = Duration::from_secs(1);
const FULL_STORE_LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// The fields of a large export are stored in numbered chunks. This maps the digest of an export's
/// fields to the numbers of the chunks that are in the store.
pub(super) type StoredChunks = BTreeMap<String, BTreeSet<usize>>;

/// The publisher's in-memory state.
#[derive(Default)]
pub struct PublisherState {
    /// The store's cluster ID, as last seen.
    store_id: Option<u64>,
    /// The store's revision, as last seen.
    store_revision: i64,

    /// The lease of this host's presence record.
    pub(super) lease: Option<LeaseId>,
    /// When to refresh that lease.
    pub(super) refresh_at: Option<Instant>,
    /// The session ID that this agent writes into its presence record and its exports. `None` until
    /// the agent first writes or takes over the presence record.
    pub(super) session: Option<String>,
    /// The leases of the exports that stay published for a set time after this host goes offline.
    pub(super) lifetimes: Leases,

    /// The revisions of this host's last writes. A watch reports each write some time later, and
    /// [`OwnRecords`] then stores its revision too. So if a revision in [`OwnRecords`] is lower
    /// than its counterpart here, the watch event for that write has not arrived yet.
    pub(super) exports_written: i64,
    pub(super) presence_written: i64,
    topics_written: BTreeMap<ExportTopic, RecordWrite>,
    /// `None` until the stored chunks are known.
    pub(super) chunks: Option<StoredChunks>,
    /// True if the store is known to hold exactly the wanted exports. The flag is reset when the
    /// stored exports or the wanted exports change. The next step then compares them again.
    pub(super) is_in_sync: bool,
    /// The time when the publisher last wrote exports. Also set when the publisher has to postpone
    /// a write because it does not know the encryption keys yet.
    pub(super) exported_at: Option<Instant>,
    pub(super) convergence: ConvergenceState,

    /// The pauses after errors. No event signals that the store accepts writes again.
    pub(super) backoff: Backoff,
    /// Set from a rejected write until all writes have succeeded.
    pub(super) refusal: Option<Refusal>,
    /// Why the store rejected this host's public key at the last attempt.
    pub(super) key_refusal: Option<Refusal>,
    /// The topics that this host has no permission to write.
    pub(super) forbidden: ForbiddenTopics,
    /// The result of the last plan. The status shows it when there is no `refusal`.
    pub(super) report: PublishView,
}

/// The last write to a record of one topic.
struct RecordWrite {
    revision: i64,
    /// The record, if the write has deleted it.
    deleted: Option<Address>,
}

impl PublisherState {
    /// Compares the exports again, and ends a pause: the store may accept the new write.
    pub(super) fn start_over(&mut self) {
        self.is_in_sync = false;
        if let Some(refusal) = &mut self.refusal {
            refusal.next_try = Instant::now();
        }
    }

    pub(super) fn forget_lease(&mut self) {
        self.lease = None;
        self.refresh_at = None;
    }

    /// Checks whether the store was replaced, emptied or restored. If so, the publisher forgets
    /// what it has written to the store.
    pub(super) fn observe_store(&mut self, store_id: Option<u64>, store_revision: i64) {
        let is_replaced = matches!((self.store_id, store_id), (Some(old), Some(new)) if old != new);
        let is_rolled_back = store_revision < self.store_revision;
        if is_replaced || is_rolled_back {
            // The lease may have survived. An immediate refresh finds out.
            *self = PublisherState {
                lease: self.lease,
                refresh_at: self.lease.map(|_| Instant::now()),
                session: self.session.take(),
                ..Self::default()
            };
        }
        self.store_id = store_id;
        self.store_revision = store_revision;
    }

    /// Whether `stored` is outdated: this host wrote to the store, and the watch event for that
    /// write has not arrived yet.
    pub(super) fn is_ahead_of(&self, stored: &OwnRecords) -> bool {
        let presence_written = self.presence_written.max(self.lifetimes.written);
        if stored.exports_revision < self.exports_written
            || stored.presence_revision < presence_written
        {
            return true;
        }

        let records = &stored.exports.records;
        let has_lagging_topic = self.topics_written.iter().any(|(topic, write)| {
            // No event comes for the deletion of a record that was gone already.
            let has_event =
                write.deleted.as_ref().is_none_or(|address| records.contains_key(address));
            has_event && stored.slots.get(topic).is_some_and(|revision| *revision < write.revision)
        });

        // Matching checksums prove that no event is missing, unless a record is damaged.
        let is_proven = || stored.whole && records.values().all(|record| record.digest.is_some());
        has_lagging_topic && !is_proven()
    }

    /// Whether `record` accounts for all exports that this host is going to write. A host that
    /// lacks one of them then shows that by another digest.
    pub(super) fn is_covered_by(&self, record: &ConvergenceRecord, stored: &OwnRecords) -> bool {
        // A withheld export may be about to return.
        let has_written_all = self.is_in_sync && !self.is_ahead_of(stored) && !record.drained;
        // For a host without a digest, readers take that of the store.
        let is_in_digest =
            record.digest().is_none() || record.coverage.own_revision == stored.exports.revision;
        has_written_all && is_in_digest
    }

    /// Remembers that the transaction with the operations `ops` was committed at `revision`.
    pub(super) fn record_writes(&mut self, host: &HostName, ops: &[Op], revision: i64) {
        for op in ops {
            let (key, is_put) = match op {
                Op::Put { key, .. } => (key, true),
                Op::Delete { key } => (key, false),
            };
            match keys::parse(key) {
                Some(keys::Key::Record(address)) => {
                    let topic = address.topic();
                    let deleted = (!is_put).then_some(address);
                    self.topics_written.insert(topic, RecordWrite { revision, deleted });
                }
                Some(keys::Key::Publisher(_)) => {
                    self.exports_written = revision;
                    self.exported_at = Some(Instant::now());
                }
                Some(keys::Key::Presence(_)) => self.presence_written = revision,
                _ => {
                    if let Some((digest, number)) = keys::chunk_of(host, key) {
                        self.record_chunk(digest, number, is_put);
                    }
                }
            }
        }
    }

    fn record_chunk(&mut self, digest: String, number: usize, is_put: bool) {
        let Some(chunks) = &mut self.chunks else { return };
        if is_put {
            chunks.entry(digest).or_default().insert(number);
        } else if let Some(numbers) = chunks.get_mut(&digest) {
            numbers.remove(&number);
            if numbers.is_empty() {
                chunks.remove(&digest);
            }
        }
    }
}

/// A write that keeps failing.
pub(super) struct Refusal {
    pub(super) why: String,
    pub(super) next_try: Instant,
    backoff: Backoff,
}

impl Refusal {
    /// Records another failure. The pauses go on growing from those of the `previous` one.
    pub(super) fn new(previous: Option<Refusal>, error: &StoreError) -> Refusal {
        let mut backoff = match (previous, error) {
            (Some(previous), _) => previous.backoff,
            (None, StoreError::Refused(Rejection::DatabaseFull(_))) => {
                Backoff::new(FULL_STORE_FIRST_PAUSE, FULL_STORE_LONGEST_PAUSE)
            }
            (None, _) => Backoff::default(),
        };
        Refusal { why: error.to_string(), next_try: backoff.next_try(), backoff }
    }

    /// The end of the pause, unless it is over.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        (self.next_try > Instant::now()).then_some(self.next_try)
    }
}
