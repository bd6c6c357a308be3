//! Turns the decisions of a [plan](super::plan) into operations on the store: it encodes the
//! records, the bodies and the publisher record of the next generation.

use std::collections::{BTreeMap, BTreeSet};

use super::transactions::{self, OPS_MAX, RecordChanges};
use crate::exports::Address;
use crate::exports::publish::stored::{OwnRecord, StoredExports};
use crate::exports::publish::wanted::WantedExport;
use crate::exports::records::host::{Publisher, Session};
use crate::exports::records::keys;
use crate::exports::records::record::{self, BODY_BYTES_MAX, Body, Life, RECORD_BYTES_MAX, Record};
use crate::exports::records::set_sum::Sum;
use quorate_base::ident::HostName;
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_base::store::{Compare, Op, Txn};

/// Builds the writes for the next generation of one host's exports.
pub(super) struct Writer<'a> {
    me: &'a HostName,
    stored: &'a StoredExports,
    session: &'a Session,
    /// The last generation that was published completely. Other hosts are using it.
    complete_generation: u64,
    /// The generation that each written record carries.
    generation: u64,
}

pub(super) struct EncodedRecord {
    pub(super) value: Vec<u8>,
    /// The body and its bytes, if the export's fields are too large for the record.
    pub(super) body: Option<(Body, Vec<u8>)>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(me: &'a HostName, stored: &'a StoredExports, session: &'a Session) -> Self {
        let complete_generation = stored.publisher.as_ref().map_or(0, |last| last.generation);
        // No host can read a record with a higher generation than the maximum.
        let generation = complete_generation.saturating_add(1).min(record::GENERATION_MAX);
        Writer { me, stored, session, complete_generation, generation }
    }

    /// Whether the store already has an up-to-date record at `address`, so that no write is needed.
    ///
    /// An interrupted attempt to publish can leave a record whose version number (generation) is
    /// higher than `self.generation`. Other hosts see the higher number, and would wait forever for
    /// the attempt to finish. So such a record must be rewritten.
    pub(super) fn is_up_to_date(&self, address: &Address, digest: &str, life: Life) -> bool {
        self.stored.records.get(address).is_some_and(|record| {
            record.digest.as_deref() == Some(digest)
                && !record.doubted
                && record.life == life
                && record.generation <= self.generation
        })
    }

    /// Whether a stored record is still live (not expired) in the agent's current session.
    pub(super) fn is_live(&self, record: &OwnRecord) -> bool {
        self.stored.lives(record.life, self.session)
    }

    /// Whether the publisher record is right for this number of unchanged exports.
    pub(super) fn is_summary_up_to_date(&self, exports: usize) -> bool {
        let Some(publisher) = &self.stored.publisher else {
            // A host without exports needs no summary, but must replace an unreadable one.
            return exports == 0 && self.stored.revision.is_none();
        };
        let is_of_this_session = publisher.instance == self.session.instance
            && publisher.session == self.session.session
            && !publisher.left;
        let describes_exports = publisher.count == exports && publisher.sets.is_some();
        let is_complete = |record: &OwnRecord| record.generation <= self.complete_generation;
        is_of_this_session && describes_exports && self.stored.records.values().all(is_complete)
    }

    /// Encodes the record of an export. Fails if the export is too large even with a body.
    pub(super) fn encode_record(&self, export: &WantedExport) -> Result<EncodedRecord, String> {
        let record = Record {
            generation: self.generation,
            session: self.session.stamp(),
            life: export.life,
            fields: export.fields.clone(),
            labels: export.labels.clone(),
            to: export.to.clone(),
            seal: export.seal().cloned(),
        };

        // Store the fields in the record itself if they fit. To find out, encode the record and
        // check its size. Skip this test if the strings in the fields already exceed the limit.
        if string_bytes(&export.fields) <= RECORD_BYTES_MAX {
            let mut value = record::encode(&export.kind, &record);
            if value.len() <= RECORD_BYTES_MAX {
                // A first plan holds all records, and each may have twice the room that it needs.
                value.shrink_to_fit();
                return Ok(EncodedRecord { value, body: None });
            }
        }

        let (value, body, bytes) = record::encode_apart(&export.kind, &record);
        if bytes.len() > BODY_BYTES_MAX {
            return Err(format!(
                "the export has {} bytes; the limit is {BODY_BYTES_MAX} bytes",
                bytes.len()
            ));
        }
        if value.len() > RECORD_BYTES_MAX {
            let text = format!("its labels and recipients take {} bytes", value.len());
            return Err(format!("{text}; the limit is {RECORD_BYTES_MAX} bytes"));
        }
        Ok(EncodedRecord { value, body: Some((body, bytes)) })
    }

    /// The writes of those pieces of a body that the store does not have yet.
    pub(super) fn missing_pieces(&self, body: &Body, bytes: &[u8]) -> Vec<Op> {
        let stored_pieces = self.stored.bodies.get(&body.digest);
        let mut writes = Vec::new();
        for (number, piece) in record::pieces(bytes).enumerate() {
            if stored_pieces.is_none_or(|numbers| !numbers.contains(&number)) {
                let key = keys::chunk(self.me, &body.digest, number);
                writes.push(Op::Put { key, value: piece.to_vec(), lease: None });
            }
        }
        writes
    }

    /// Packs the pieces of bodies into transactions of their own. It is safe to commit them before
    /// the records, because other hosts do not read a body until a record refers to it.
    pub(super) fn body_transactions(&self, mut pieces: Vec<Op>) -> Vec<Txn> {
        // The keys are derived from the content, so two exports with the same large fields produce
        // the same keys. Write each key only once.
        let mut seen = BTreeSet::new();
        pieces.retain(|op| matches!(op, Op::Put { key, .. } if seen.insert(key.clone())));
        if pieces.is_empty() {
            return Vec::new();
        }
        self.guard_batches(transactions::split_into_batches(pieces, 0))
    }

    /// The transactions that delete each body whose digest is not in `used`.
    pub(super) fn garbage_transactions(&self, used: &BTreeSet<String>) -> Vec<Txn> {
        let mut deletes = Vec::new();
        for (digest, numbers) in &self.stored.bodies {
            if !used.contains(digest) {
                let pieces = numbers.iter().map(|number| keys::chunk(self.me, digest, *number));
                deletes.extend(pieces.map(|key| Op::Delete { key }));
            }
        }
        deletes.chunks(OPS_MAX).map(|ops| Txn { when: Vec::new(), then: ops.to_vec() }).collect()
    }

    /// The write of the publisher record, with the checksum of each topic.
    pub(super) fn summary_operation(&self, exports: usize, checksums: BTreeMap<String, Sum>) -> Op {
        let checksums: BTreeMap<_, _> =
            checksums.into_iter().map(|(topic, sum)| (topic, sum.text())).collect();
        let publisher = Publisher::new(self.session, self.generation).with_sets(exports, checksums);
        Op::Put { key: keys::publisher(self.me), value: publisher.encode(), lease: None }
    }

    /// The transactions that change the records. The last one also writes the `summary`.
    pub(super) fn record_transactions(&self, changes: RecordChanges, summary: Op) -> Vec<Txn> {
        self.guard_batches(changes.into_batches(summary, |key| self.write_empty_record(key)))
    }

    /// Makes a transaction of each batch. It fails if the publisher record has changed since it was
    /// read, which means that another process has published for this host in the meantime.
    fn guard_batches(&self, batches: Vec<Vec<Op>>) -> Vec<Txn> {
        let key = keys::publisher(self.me);
        let is_unchanged = match self.stored.revision {
            Some(revision) => Compare::Revision(key, revision),
            None => Compare::Missing(key),
        };
        batches.into_iter().map(|then| Txn { when: vec![is_unchanged.clone()], then }).collect()
    }

    /// Builds a write that makes other hosts wait until this host has finished publishing. The
    /// write stores an empty record under `key`. That record carries the new version number
    /// (generation). The old value of `key` is lost, so pass only a key that will be deleted
    /// anyway.
    fn write_empty_record(&self, key: &str) -> Op {
        let kind = match keys::parse(key) {
            Some(keys::Key::Record(address)) => address.kind,
            _ => String::new(),
        };
        let record = Record {
            generation: self.generation,
            session: self.session.stamp(),
            life: Life::Session,
            fields: Fields::new(),
            labels: BTreeMap::new(),
            to: HostSelector::everybody(),
            seal: None,
        };
        Op::Put { key: key.to_owned(), value: record::encode(&kind, &record), lease: None }
    }
}

/// The number of bytes in all strings of these fields.
pub(super) fn string_bytes(fields: &Fields) -> usize {
    fields.values().map(string_bytes_of_value).sum()
}

fn string_bytes_of_value(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::List(items) => items.iter().map(string_bytes_of_value).sum(),
        Value::Map(entries) => entries.values().map(string_bytes_of_value).sum(),
        Value::Bool(_) | Value::Int(_) => 0,
    }
}
