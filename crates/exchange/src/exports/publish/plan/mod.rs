//! Plans the transactions that write this host's exports to the store. If the store is already up
//! to date, the plan is empty. Records of other hosts are never changed.
//!
//! If all changes fit into one transaction, they are written at once. Otherwise, the records are
//! written in several transactions with a new generation number. Collecting hosts use the new
//! records only after the last transaction.
//!
//! Fields that are too large for a record are stored separately, as a "body" that is split over
//! several keys. Bodies are written before the records. A body is removed when no record refers to
//! it any more.

use std::collections::{BTreeMap, BTreeSet};

pub use super::stored::{OwnRecord, StoredExports};
use super::wanted::{Sealing, WantedExport};
use crate::exports::Address;
use crate::exports::operator_settings::permissions::MissingRight;
use crate::exports::records::host::{Publisher, Session};
use crate::exports::records::keys;
use crate::exports::records::record::{self, BODY_BYTES_MAX, Body, Life, RECORD_BYTES_MAX, Record};
use crate::exports::records::set_sum::Sum;
use quorate_base::ident::{HostName, NAME_BYTES_MAX};
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_base::store::{Compare, Op, Txn};

/// The maximum number of operations in one transaction. etcd allows 128 operations, but the agent
/// reserves two of them: one for the host's summary of its exports, and one for the key that marks
/// the host as online.
pub const OPS_MAX: usize = 126;
/// The maximum total size of the keys and values in one transaction, in bytes. etcd allows 1.5 MiB
/// including all overhead.
pub const BYTES_MAX: usize = 1 << 20;

/// The transactions that publish the exports, and the counts of affected records.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PublishPlan {
    /// The transactions that write bodies (large fields). Commit them first.
    pub bodies: Vec<Txn>,
    /// The transactions that write the records. Commit them in order. If one of them is not
    /// applied, plan again.
    pub txns: Vec<Txn>,
    /// The transactions that delete unused bodies. A body holds the large fields of an export, and
    /// is unused once no record refers to it. Commit these transactions last.
    pub garbage: Vec<Txn>,
    /// The number of exports that this host will have in the store.
    pub exports: usize,
    /// How many exports keep their old version in the store for now. With `export: true`, the agent
    /// publishes the new version only after the resource's dependencies have succeeded.
    pub stays: usize,
    /// How many new or changed records are written.
    pub put: usize,
    /// How many records are removed.
    pub deleted: usize,
    /// One message for each export that cannot be published, such as `XE02 …`.
    pub messages: Vec<String>,
    /// The addresses of these exports.
    pub refused: BTreeSet<Address>,
}

/// The maximum total size of one host's exports, in bytes. The limit keeps a single host from
/// filling the store.
pub const HOST_BYTES_MAX: usize = 128 << 20;

/// Plans the changes to the exports of the host `me`. After these changes, the host's exports in
/// the store are exactly those in `wanted`.
pub fn plan(
    me: &HostName,
    own: &StoredExports,
    wanted: &[WantedExport],
    session: &Session,
) -> PublishPlan {
    let closed = own.publisher.as_ref().map_or(0, |publisher| publisher.generation);
    // No host can read a record with a higher generation than the maximum.
    let generation = closed.saturating_add(1).min(record::GENERATION_MAX);
    let writer = Writer { own, session, closed, generation };
    let (mut set, mut messages) = (RecordChanges::default(), Vec::new());
    let ready = wanted.iter().filter(|export| export.awaits.is_none());
    let mut refused: BTreeSet<Address> = ready.map(|export| export.address(me)).collect();
    let wanted = sorted(me, wanted, &mut messages);
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    let mut gone: BTreeSet<&Address> = own.records.keys().collect();
    let (mut named, mut last_kept) = (BTreeSet::new(), None);
    let (mut exports, mut stays, mut total) = (0, 0, 0);
    for (address, export) in &wanted {
        if let Some(why) = own.forbidden.get(&address.slot()) {
            messages.push(format!("XE03 {} is not published: {why}", address.id()));
            continue;
        }
        if export.awaits.is_some() {
            let Some((sum, body)) = writer.stays(address, export) else { continue };
            gone.remove(address);
            (exports, stays) = (exports + 1, stays + 1);
            named.extend(body);
            sums.entry(address.slot().to_string()).or_default().add(sum);
            continue;
        }
        if let Sealing::Waits(why) = &export.sealing {
            messages.push(why.clone());
            if let Some((known, digest)) = own.sealed(address) {
                named.extend(known.body.clone());
                gone.remove(address);
                exports += 1;
                let sum = sums.entry(address.slot().to_string()).or_default();
                sum.add(Sum::of(&address.name, known.life, digest));
            }
            continue;
        }
        if let Err(why) = make_room(&mut total, address, export) {
            messages.push(why);
            continue;
        }
        let digest = export.digest();
        let is_there = writer.is_there(address, &digest, export.life);
        // Most records are unchanged, and need no encoding. But a body may lack a piece.
        if !is_there || own.records[address].body.is_some() {
            let Written { value, body } = match writer.record(export) {
                Ok(written) => written,
                Err(why) => {
                    messages.push(format!("XE02 {} is not published: {why}", address.id()));
                    continue;
                }
            };
            if let Some((body, bytes)) = body {
                set.bodies.extend(writer.pieces(me, &body, &bytes));
                named.insert(body.digest);
            }
            if !is_there {
                set.puts.push(Op::Put { key: keys::record(address), value, lease: None });
            }
        }
        if is_there {
            last_kept = Some((address, export));
        }
        messages.extend(export.left_out.clone());
        gone.remove(address);
        refused.remove(address);
        exports += 1;
        let sum = sums.entry(address.slot().to_string()).or_default();
        sum.add(Sum::of(&address.name, export.life, &digest));
    }
    // The summary must cover a record that cannot be deleted. Otherwise, collecting hosts would
    // wait for the rest of this host's exports.
    for (address, known) in &own.records {
        let Some(why) = own.forbidden.get(&address.slot()) else { continue };
        gone.remove(address);
        exports += 1;
        named.extend(known.body.clone());
        let sum = sums.entry(address.slot().to_string()).or_default();
        if let Some(digest) = &known.digest {
            sum.add(Sum::of(&address.name, known.life, digest));
        }
        // No host collects a denied export.
        if !wanted.contains_key(address) && *why != MissingRight::Denied {
            messages.push(format!("XE03 {} cannot be withdrawn: {why}", address.id()));
        }
    }
    set.deletes =
        gone.into_iter().map(|address| Op::Delete { key: keys::record(address) }).collect();
    let sets = sums.into_iter().map(|(slot, sum)| (slot, sum.text())).collect::<BTreeMap<_, _>>();
    let publisher = Publisher::new(session, writer.generation).with_sets(exports, sets).encode();
    let (put, deleted) = (set.puts.len(), set.deletes.len());
    let garbage = writer.garbage(me, &named);
    let bodies = writer.alone(std::mem::take(&mut set.bodies), me);
    if put + deleted == 0 && writer.is_closed(exports) {
        let txns = Vec::new();
        return PublishPlan {
            bodies,
            txns,
            garbage,
            exports,
            stays,
            put,
            deleted,
            messages,
            refused,
        };
    }
    if let Some((address, export)) = last_kept.filter(|_| put == 0)
        && let Ok(Written { value, .. }) = writer.record(export)
    {
        set.kept = Some(Op::Put { key: keys::record(address), value, lease: None });
    }
    let publisher = Op::Put { key: keys::publisher(me), value: publisher, lease: None };
    let txns = writer.txns(me, set, publisher);
    PublishPlan { bodies, txns, garbage, exports, stays, put, deleted, messages, refused }
}

/// Adds the size of an export to the total of this host. Fails if the total would be too large.
fn make_room(total: &mut usize, address: &Address, export: &WantedExport) -> Result<(), String> {
    let bytes: usize = export.fields.values().map(texts).sum();
    if *total + bytes > HOST_BYTES_MAX {
        let (id, most) = (address.id(), HOST_BYTES_MAX >> 20);
        return Err(format!(
            "XE02 {id} is not published: the exports of this host would exceed {most} MiB"
        ));
    }
    *total += bytes;
    Ok(())
}

/// Indexes the exports by their [`Address`] in the store. If two different exports have the same
/// address, only the first is kept.
fn sorted<'a>(
    me: &HostName,
    wanted: &'a [WantedExport],
    messages: &mut Vec<String>,
) -> BTreeMap<Address, &'a WantedExport> {
    let mut sorted: BTreeMap<Address, &WantedExport> = BTreeMap::new();
    for export in wanted {
        let address = export.address(me);
        if let Some(problem) = &export.problem {
            messages.push(problem.clone());
        } else if let Some(why) = bad_name(&export.name) {
            let name = record::shown(&export.name);
            messages.push(format!("XE01 {}[{name}] is not published: {why}", export.kind));
        } else if export.channel.is_empty() || export.kind.is_empty() {
            let id = address.id();
            messages.push(format!("XE01 {id} is not published: its `channel` or kind is empty"));
        } else if matches!(export.sealing, Sealing::Wanted(_)) {
            let id = address.id();
            messages.push(format!(
                "XE06 {id} is not published: the agent cannot encrypt the fields listed in `seal`"
            ));
        } else if let Some(first) = sorted.get(&address) {
            if !first.says_as(export) {
                let id = address.id();
                let text = "exported twice with different values; only the first is published";
                messages.push(format!("XE04 {id} is {text}"));
            }
        } else {
            sorted.insert(address, export);
        }
    }
    sorted
}

fn bad_name(name: &str) -> Option<String> {
    if name.is_empty() {
        Some("the name is empty".to_owned())
    } else if name.len() > NAME_BYTES_MAX {
        Some(format!("the name has {} bytes; the limit is {NAME_BYTES_MAX}", name.len()))
    } else if name.chars().any(char::is_control) {
        Some("the name has control characters".to_owned())
    } else {
        None
    }
}

/// The writes and deletions that are needed to update this host's exports in the store.
#[derive(Default)]
pub(super) struct RecordChanges {
    /// The operations that upload large fields. If the fields of an export do not fit into its
    /// record, they are stored separately, in pieces. Each operation writes one missing piece.
    bodies: Vec<Op>,
    puts: Vec<Op>,
    deletes: Vec<Op>,
    /// The write of a record that is already up to date. See [`parts`].
    kept: Option<Op>,
}

/// An encoded record. If the export's fields are too large for the record, they are encoded
/// separately in the field `body`.
struct Written {
    value: Vec<u8>,
    body: Option<(Body, Vec<u8>)>,
}

pub(super) struct Writer<'a> {
    own: &'a StoredExports,
    session: &'a Session,
    /// The version number ("generation") of the last completely published exports. Other hosts
    /// currently use this version.
    closed: u64,
    /// The version number ("generation") of the exports that are now being published. Each record
    /// that is written carries this number.
    generation: u64,
}

impl Writer<'_> {
    fn record(&self, export: &WantedExport) -> Result<Written, String> {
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
        if export.fields.values().map(texts).sum::<usize>() <= RECORD_BYTES_MAX {
            let mut value = record::encode(&export.kind, &record);
            if value.len() <= RECORD_BYTES_MAX {
                // A first plan holds all records, and each may have twice the room that it needs.
                value.shrink_to_fit();
                return Ok(Written { value, body: None });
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
        Ok(Written { value, body: Some((body, bytes)) })
    }

    /// Builds a transaction condition: the host's publisher record has not changed since it was
    /// read. The condition fails if another process has published for this host in the meantime.
    fn unchanged(&self, me: &HostName) -> Compare {
        match self.own.revision {
            Some(revision) => Compare::Revision(keys::publisher(me), revision),
            None => Compare::Missing(keys::publisher(me)),
        }
    }

    /// Whether the store already has an up-to-date record at `address`, so that no write is needed.
    ///
    /// An interrupted attempt to publish can leave a record whose version number (generation) is
    /// higher than `self.generation`. Other hosts see the higher number, and would wait forever for
    /// the attempt to finish. So such a record must be rewritten.
    fn is_there(&self, address: &Address, digest: &str, life: Life) -> bool {
        self.own.records.get(address).is_some_and(|known| {
            known.digest.as_deref() == Some(digest)
                && !known.doubted
                && known.life == life
                && known.generation <= self.generation
        })
    }

    /// Whether the host's summary of its exports (the publisher record) is already up to date.
    fn is_closed(&self, exports: usize) -> bool {
        match &self.own.publisher {
            None => exports == 0 && self.own.revision.is_none(),
            Some(publisher) => {
                publisher.instance == self.session.instance
                    && publisher.session == self.session.session
                    && publisher.count == exports
                    && publisher.sets.is_some()
                    && !publisher.left
                    && self.own.records.values().all(|known| known.generation <= self.closed)
            }
        }
    }

    fn txns(&self, me: &HostName, set: RecordChanges, publisher: Op) -> Vec<Txn> {
        let when = self.unchanged(me);
        let one = size(&publisher) + set.puts.iter().chain(&set.deletes).map(size).sum::<usize>();
        let fits = set.puts.len() + set.deletes.len() <= OPS_MAX && one <= BYTES_MAX;
        let parts = match fits {
            true => vec![set.puts.into_iter().chain(set.deletes).collect()],
            false => parts(set, size(&publisher), |key| self.marker(key)),
        };
        let last = parts.len() - 1;
        let mut publisher = Some(publisher);
        parts
            .into_iter()
            .enumerate()
            .map(|(at, mut then)| {
                if at == last {
                    then.extend(publisher.take());
                }
                Txn { when: vec![when.clone()], then }
            })
            .collect()
    }

    /// Builds a write that makes other hosts wait until this host has finished publishing. The
    /// write stores an empty record under `key`. That record carries the new version number
    /// (generation). The old value of `key` is lost, so pass only a key that will be deleted
    /// anyway.
    fn marker(&self, key: &str) -> Op {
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

impl WantedExport {
    /// Whether two exports are equal. The comparison ignores which resource each export waits for
    /// (`awaits`).
    pub(crate) fn says_as(&self, other: &WantedExport) -> bool {
        *self == WantedExport { awaits: self.awaits.clone(), ..other.clone() }
    }
}

impl Writer<'_> {
    /// Checks whether the old record at `address` can stay in the store while the export's new
    /// version is not ready. If the record can stay, returns its checksum. For a record with a
    /// [`Body`], the result also has the body's digest. Returns `None` if the record is missing,
    /// unreadable or expired. Also returns `None` if the record is in plain text but the export
    /// must now be encrypted.
    pub(crate) fn stays(
        &self,
        address: &Address,
        export: &WantedExport,
    ) -> Option<(Sum, Option<String>)> {
        let known = self.own.records.get(address)?;
        if export.sealing != Sealing::Open && !known.sealed {
            return None;
        }
        let lives = self.own.lives(known.life, self.session);
        let digest = known.digest.as_deref().filter(|_| lives)?;
        Some((Sum::of(&address.name, known.life, digest), known.body.clone()))
    }
}

impl Writer<'_> {
    /// Builds the writes that store the fields of a large export outside its record (see [`Body`]).
    /// The bytes are split into pieces, and pieces that the store already has are skipped.
    pub(crate) fn pieces(&self, me: &HostName, body: &Body, bytes: &[u8]) -> Vec<Op> {
        let there = self.own.bodies.get(&body.digest);
        let missing = record::pieces(bytes)
            .enumerate()
            .filter(|(number, _)| there.is_none_or(|there| !there.contains(number)));
        missing
            .map(|(number, piece)| Op::Put {
                key: keys::chunk(me, &body.digest, number),
                value: piece.to_vec(),
                lease: None,
            })
            .collect()
    }

    /// Builds the transactions that delete unused large fields. Large fields are stored under
    /// separate keys, and records refer to them by digest (see [`Body`]). The parameter `named`
    /// holds the digests that are still in use.
    pub(crate) fn garbage(&self, me: &HostName, named: &BTreeSet<String>) -> Vec<Txn> {
        let unnamed = self.own.bodies.iter().filter(|(digest, _)| !named.contains(*digest));
        let ops: Vec<Op> = unnamed
            .flat_map(|(digest, numbers)| {
                numbers.iter().map(|number| Op::Delete { key: keys::chunk(me, digest, *number) })
            })
            .collect();
        ops.chunks(OPS_MAX).map(|ops| Txn { when: Vec::new(), then: ops.to_vec() }).collect()
    }

    /// Packs the writes for large fields (see [`Self::pieces`]) into transactions of their own. It
    /// is safe to commit these transactions before the records. Other hosts do not read the large
    /// fields until a record refers to them.
    pub(crate) fn alone(&self, mut ops: Vec<Op>, me: &HostName) -> Vec<Txn> {
        // The keys are derived from the content, so two exports with the same large fields produce
        // the same keys. Write each key only once.
        let mut seen = BTreeSet::new();
        ops.retain(|op| matches!(op, Op::Put { key, .. } if seen.insert(key.clone())));
        if ops.is_empty() {
            return Vec::new();
        }
        let when = vec![self.unchanged(me)];
        let parts = parts(RecordChanges { puts: ops, ..RecordChanges::default() }, 0, |key| {
            self.marker(key)
        });
        parts.into_iter().map(|then| Txn { when: when.clone(), then }).collect()
    }
}

/// The number of bytes in all strings of a value.
fn texts(value: &Value) -> usize {
    match value {
        Value::Str(text) => text.len(),
        Value::List(items) => items.iter().map(texts).sum(),
        Value::Map(entries) => entries.values().map(texts).sum(),
        Value::Bool(_) | Value::Int(_) => 0,
    }
}

/// Splits a large change of this host's exports into several transactions.
///
/// Other hosts must not apply the change while it is half finished. Each written record carries the
/// new version number (generation) of the exports. A host that sees the new number waits until the
/// change is complete. A deletion carries no number and would not make other hosts wait. So the
/// first transaction must write a record.
///
/// If the change has only deletions, the first transaction rewrites one of the records that stay.
/// If no record stays, the first transaction writes an empty record, and the last transaction
/// deletes it.
fn parts(mut set: RecordChanges, reserve: usize, marker: impl Fn(&str) -> Op) -> Vec<Vec<Op>> {
    let mut at_the_end = None;
    if set.puts.is_empty() {
        if let Some(kept) = set.kept.take() {
            set.puts.push(kept);
        } else if let Some(Op::Delete { key }) = set.deletes.pop() {
            set.puts.push(marker(&key));
            at_the_end = Some(Op::Delete { key });
        }
    }
    let reserve = reserve + at_the_end.as_ref().map_or(0, size);
    let mut parts: Vec<Vec<Op>> = vec![Vec::new()];
    let mut bytes = reserve;
    for op in set.puts.into_iter().chain(set.deletes) {
        let full = parts.last().is_some_and(|part| part.len() + 1 >= OPS_MAX);
        if full || bytes + size(&op) > BYTES_MAX {
            parts.push(Vec::new());
            bytes = reserve;
        }
        bytes += size(&op);
        if let Some(part) = parts.last_mut() {
            part.push(op);
        }
    }
    if let Some(part) = parts.last_mut() {
        part.extend(at_the_end);
    }
    parts
}

fn size(op: &Op) -> usize {
    match op {
        Op::Put { key, value, .. } => key.len() + value.len(),
        Op::Delete { key } => key.len(),
    }
}

#[cfg(test)]
mod tests;
