//! Plans the transactions that bring this host's exports in the store up to date. The agent's
//! publisher calls [`plan`] with the [wanted](super::wanted) exports, and commits the result. The
//! [roster](crate::exports::roster) of each collecting host then reads the changes. Records of
//! other hosts are never changed.
//!
//! A host stores three things:
//! - A *record* for each export. It carries a *generation*, the version number of the host's
//!   exports at the time of the write.
//! - A *body* for each export whose fields are too large for its record.
//! - The *publisher record*, a summary with the last complete generation and a checksum for each
//!   topic. It is written last, and collecting hosts use new records only once it matches them.
//!
//! This file decides what happens to each record. `writer` encodes the records, and `transactions`
//! packs the writes within etcd's limits.

use std::collections::{BTreeMap, BTreeSet};

use self::transactions::RecordChanges;
use self::writer::{EncodedRecord, Writer, string_bytes};
use super::wanted::{Sealing, WantedExport};
use crate::exports::Address;
use crate::exports::operator_settings::permissions::MissingRight;
use crate::exports::records::host::Session;
use crate::exports::records::keys;
use crate::exports::records::record::{self, Life};
use crate::exports::records::set_sum::Sum;
use quorate_base::ident::{HostName, NAME_BYTES_MAX};
use quorate_base::store::{Op, Txn};

mod transactions;
mod writer;

pub use self::transactions::{BYTES_MAX, OPS_MAX};
pub use super::stored::{OwnRecord, StoredExports};

/// The maximum total size of one host's exports, in bytes. The limit keeps a single host from
/// filling the store.
pub const HOST_BYTES_MAX: usize = 128 << 20;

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
    /// The addresses of the exports that are ready, but cannot be published.
    pub refused: BTreeSet<Address>,
}

/// Plans the changes after which the stored exports of the host `me` are exactly those in `wanted`.
/// The plan has no transactions if the store is already up to date.
pub fn plan(
    me: &HostName,
    stored: &StoredExports,
    wanted: &[WantedExport],
    session: &Session,
) -> PublishPlan {
    let mut draft = Draft::new(me, stored, wanted, session);
    let valid = index_valid_exports(me, wanted, &mut draft.plan.messages);

    for (address, export) in &valid {
        if let Some(why) = stored.forbidden.get(&address.topic()) {
            draft.plan.messages.push(format!("XE03 {} is not published: {why}", address.id()));
        } else if export.awaits.is_some() {
            draft.keep_until_ready(address, export);
        } else if let Sealing::Waits(why) = &export.sealing {
            draft.plan.messages.push(why.clone());
            draft.keep_sealed_version(address);
        } else if let Err(message) = draft.publish(address, export) {
            draft.plan.messages.push(message);
        }
    }
    draft.keep_undeletable_records(&valid);

    draft.into_plan()
}

/// A plan under construction. Each stored record is deleted unless a step keeps or rewrites it.
struct Draft<'a> {
    stored: &'a StoredExports,
    writer: Writer<'a>,
    /// The counts and messages so far. The transactions are added at the end.
    plan: PublishPlan,
    record_writes: Vec<Op>,
    /// The writes of the pieces of bodies that the store lacks.
    body_writes: Vec<Op>,
    /// The stored records that no step has kept so far.
    obsolete: BTreeSet<&'a Address>,
    /// The digests of the bodies that are still needed after the change.
    used_bodies: BTreeSet<String>,
    /// The checksum of each topic, for the publisher record.
    checksums: BTreeMap<String, Sum>,
    /// Any export whose record is up to date. It may be written again to announce a new generation.
    last_unchanged: Option<(&'a Address, &'a WantedExport)>,
    /// The size of the exports so far, which [`HOST_BYTES_MAX`] limits.
    total_bytes: usize,
}

impl<'a> Draft<'a> {
    fn new(
        me: &'a HostName,
        stored: &'a StoredExports,
        wanted: &[WantedExport],
        session: &'a Session,
    ) -> Self {
        // An export that is ready counts as refused until `publish` has accepted it.
        let ready = wanted.iter().filter(|export| export.awaits.is_none());
        let refused = ready.map(|export| export.address(me)).collect();
        Draft {
            stored,
            writer: Writer::new(me, stored, session),
            plan: PublishPlan { refused, ..PublishPlan::default() },
            record_writes: Vec::new(),
            body_writes: Vec::new(),
            obsolete: stored.records.keys().collect(),
            used_bodies: BTreeSet::new(),
            checksums: BTreeMap::new(),
            last_unchanged: None,
            total_bytes: 0,
        }
    }

    /// Publishes the present version of an export. Fails if the export exceeds a size limit.
    fn publish(&mut self, address: &'a Address, export: &'a WantedExport) -> Result<(), String> {
        reserve_space(&mut self.total_bytes, address, export)?;

        // Most records are unchanged, and need no encoding. But a body is stored in pieces, of
        // which one may be missing, so an export with a body is always encoded.
        let digest = export.digest();
        let is_up_to_date = self.writer.is_up_to_date(address, &digest, export.life);
        if !is_up_to_date || self.stored.records[address].body.is_some() {
            let EncodedRecord { value, body } = self
                .writer
                .encode_record(export)
                .map_err(|why| format!("XE02 {} is not published: {why}", address.id()))?;
            if let Some((body, bytes)) = body {
                self.body_writes.extend(self.writer.missing_pieces(&body, &bytes));
                self.used_bodies.insert(body.digest);
            }
            if !is_up_to_date {
                self.record_writes.push(Op::Put { key: keys::record(address), value, lease: None });
            }
        }
        if is_up_to_date {
            self.last_unchanged = Some((address, export));
        }

        if let Some(warning) = &export.left_out {
            self.plan.messages.push(warning.clone());
        }
        self.plan.refused.remove(address);
        self.add_to_summary(address, export.life, Some(&digest));
        Ok(())
    }

    /// Keeps the stored version of an export whose new version waits for a resource. That version
    /// must be readable and live, and must not show in plain text what is now to be encrypted.
    fn keep_until_ready(&mut self, address: &Address, export: &WantedExport) {
        let Some(record) = self.stored.records.get(address) else { return };
        let lacks_encryption = export.sealing != Sealing::Open && !record.sealed;
        let is_usable = record.digest.is_some() && self.writer.is_live(record);
        if is_usable && !lacks_encryption {
            self.keep_record(address, record);
            self.plan.stays += 1;
        }
    }

    /// Keeps the stored version of an export that cannot be sealed now, if that version is sealed.
    fn keep_sealed_version(&mut self, address: &Address) {
        if let Some(record) = self.stored.records.get(address)
            && record.sealed
            && record.digest.is_some()
        {
            self.keep_record(address, record);
        }
    }

    /// Keeps the records in the topics that this host may not write. The summary must cover them,
    /// or else collecting hosts would wait for the rest of this host's exports.
    fn keep_undeletable_records(&mut self, wanted: &BTreeMap<Address, &WantedExport>) {
        for (address, record) in &self.stored.records {
            let Some(why) = self.stored.forbidden.get(&address.topic()) else { continue };
            self.keep_record(address, record);

            // No host collects a denied export, so its record needs no warning.
            if !wanted.contains_key(address) && *why != MissingRight::Denied {
                let id = address.id();
                self.plan.messages.push(format!("XE03 {id} cannot be withdrawn: {why}"));
            }
        }
    }

    /// Leaves a record and its body in the store as they are.
    fn keep_record(&mut self, address: &Address, record: &OwnRecord) {
        if let Some(body) = &record.body {
            self.used_bodies.insert(body.clone());
        }
        self.add_to_summary(address, record.life, record.digest.as_deref());
    }

    /// Counts a record that the store has after the change. An unreadable one has no `digest`.
    fn add_to_summary(&mut self, address: &Address, life: Life, digest: Option<&str>) {
        self.obsolete.remove(address);
        self.plan.exports += 1;
        let checksum = self.checksums.entry(address.topic().to_string()).or_default();
        if let Some(digest) = digest {
            checksum.add(Sum::of(&address.name, life, digest));
        }
    }

    /// Deletes the obsolete records, and packs all writes into transactions.
    fn into_plan(self) -> PublishPlan {
        let Draft { writer, mut plan, record_writes: puts, .. } = self;
        let obsolete_keys = self.obsolete.into_iter().map(keys::record);
        let deletes: Vec<Op> = obsolete_keys.map(|key| Op::Delete { key }).collect();
        plan.put = puts.len();
        plan.deleted = deletes.len();
        plan.garbage = writer.garbage_transactions(&self.used_bodies);
        plan.bodies = writer.body_transactions(self.body_writes);

        let changes_records = plan.put + plan.deleted > 0;
        if !changes_records && writer.is_summary_up_to_date(plan.exports) {
            return plan;
        }

        // Collecting hosts wait for the rest of a change only once they see its generation, and a
        // deletion carries none. So deletions that need several transactions begin with the rewrite
        // of an unchanged record.
        let mut changes = RecordChanges { puts, deletes, rewrite: None };
        if changes.puts.is_empty()
            && let Some((address, export)) = self.last_unchanged
            && let Ok(EncodedRecord { value, .. }) = writer.encode_record(export)
        {
            changes.rewrite = Some(Op::Put { key: keys::record(address), value, lease: None });
        }
        let summary = writer.summary_operation(plan.exports, self.checksums);
        plan.txns = writer.record_transactions(changes, summary);
        plan
    }
}

/// Adds the size of an export to the total of this host. Fails if the total would be too large.
fn reserve_space(
    total: &mut usize,
    address: &Address,
    export: &WantedExport,
) -> Result<(), String> {
    let bytes = string_bytes(&export.fields);
    if *total + bytes > HOST_BYTES_MAX {
        let id = address.id();
        let mebibytes = HOST_BYTES_MAX >> 20;
        return Err(format!(
            "XE02 {id} is not published: the exports of this host would exceed {mebibytes} MiB"
        ));
    }
    *total += bytes;
    Ok(())
}

/// Indexes the exports that can be published by their address, and reports the others. If two
/// different exports have the same address, only the first is published.
fn index_valid_exports<'a>(
    me: &HostName,
    wanted: &'a [WantedExport],
    messages: &mut Vec<String>,
) -> BTreeMap<Address, &'a WantedExport> {
    let mut valid: BTreeMap<Address, &WantedExport> = BTreeMap::new();
    for export in wanted {
        let address = export.address(me);
        if let Err(message) = check_export(&address, export) {
            messages.push(message);
            continue;
        }

        let Some(first) = valid.get(&address) else {
            valid.insert(address, export);
            continue;
        };
        if !first.has_same_values(export) {
            messages.push(format!(
                "XE04 {} is exported twice with different values; only the first is published",
                address.id()
            ));
        }
    }
    valid
}

/// Fails with the message for the user if the export cannot be published, whatever the store holds.
fn check_export(address: &Address, export: &WantedExport) -> Result<(), String> {
    if let Some(problem) = &export.problem {
        return Err(problem.clone());
    }
    if let Err(why) = check_name(&export.name) {
        let name = record::shown(&export.name);
        return Err(format!("XE01 {}[{name}] is not published: {why}", export.kind));
    }
    if export.channel.is_empty() || export.kind.is_empty() {
        let id = address.id();
        return Err(format!("XE01 {id} is not published: its `channel` or kind is empty"));
    }
    if matches!(export.sealing, Sealing::Wanted(_)) {
        let id = address.id();
        return Err(format!(
            "XE06 {id} is not published: the agent cannot encrypt the fields listed in `seal`"
        ));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() {
        Err("the name is empty".to_owned())
    } else if name.len() > NAME_BYTES_MAX {
        Err(format!("the name has {} bytes; the limit is {NAME_BYTES_MAX}", name.len()))
    } else if name.chars().any(char::is_control) {
        Err("the name has control characters".to_owned())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
