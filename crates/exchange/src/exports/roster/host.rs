//! Tracks the records of each exporting host, and maintains a summary of all hosts. A host's
//! previous exports stay in use until all records of its new set have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Lookup, Present, PublishedExport};
use crate::exports::publish::plan::OwnRecord;
use crate::exports::records::host::{Publisher, is_live};
use crate::exports::records::record::{Body, Life, Seal};
use crate::exports::records::set_sum::Sum;
use crate::exports::{Address, Export, ExportTopic, convergence};
use quorate_base::ident::HostName;
use quorate_base::store::LeaseId;

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StoredRecord {
    pub(super) export: Arc<Export>,
    pub(super) life: Life,
    pub(super) generation: u64,
    pub(super) digest: Option<String>,
    /// Set if the export's fields are stored outside the record, in a [`Body`].
    pub(super) body: Option<Body>,
    /// The names of the sealed (encrypted) fields, and the hosts that can decrypt these fields.
    pub(super) seal: Option<Seal>,
    /// Whether the local agent still has to fetch the export's fields. This can be true only for a
    /// large export, whose fields are stored separately. The flag is false if the agent does not
    /// need the fields.
    pub(super) is_downloading: bool,
}

impl StoredRecord {
    fn sum(&self) -> Option<Sum> {
        let digest = self.digest.as_deref()?;
        Some(Sum::of(&self.export.address.name, self.life, digest))
    }
}

/// The checksum of a host's export records in one topic (channel and kind).
#[derive(Debug, Default)]
struct Total {
    sum: Sum,
    count: usize,
    /// The number of records that this agent cannot read. The field `sum` does not include them.
    unreadable: usize,
}

/// A host's publisher record.
#[derive(Debug)]
pub(super) struct StoredPublisher {
    /// `None` if the record cannot be read.
    pub(super) decoded: Option<Publisher>,
    pub(super) revision: i64,
}

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) records: BTreeMap<Address, StoredRecord>,
    /// Identifies the host's large exports. The fields of a large export are stored outside its
    /// record.
    pub(super) with_body: BTreeSet<Address>,
    /// The number of exports whose fields the local agent still has to fetch. Only a large export
    /// needs this step, because its record does not contain the fields.
    waiting: usize,
    totals: BTreeMap<String, Total>,
    /// How many records belong to each generation. A generation is a version number of the host's
    /// exports.
    generations: BTreeMap<u64, usize>,
    /// The exports that have changed in the store. The local agent does not use these changes yet.
    /// The changes all take effect together, once all of the host's latest records have arrived.
    dirty: BTreeSet<Address>,
    /// The host's exports that are currently in use. They are replaced only when all records of a
    /// newer version have arrived.
    settled: BTreeMap<Address, StoredRecord>,
    pub(super) publisher: Option<StoredPublisher>,
    pub(super) present: Option<Present>,
    /// The etcd leases for the host's exports. Each lease keeps exports alive for a limited time
    /// after the host stops. The map key is that time in seconds. For example, all exports with a
    /// lifetime of 60 seconds share one lease, and its map key is 60.
    pub(super) lifetimes: BTreeMap<u64, Option<LeaseId>>,
    /// Whether the store has the key `h/HOST`, which holds operator settings such as the host's
    /// labels.
    pub(super) has_settings: bool,
    pub(super) decommissioned: bool,
    /// If true, the records that have arrived so far count as complete, even if they do not match
    /// the host's checksums. The flag is cleared when a record changes.
    pub(super) counts_as_complete: bool,
    /// Whether the local agent has received all of the host's latest exports. See
    /// [`Self::is_complete`].
    pub(super) has_all_records: bool,
    /// The host's state at the last call of [`Self::adopt_complete_records`], such as whether it
    /// was online. When this state changes, all its exports must be checked again for expiry.
    shown: Shown,
    /// The checksum that [`Overview`] last recorded for this exporting host. The summary keeps a
    /// total of all hosts' checksums. To update the total, the summary subtracts this value and
    /// adds the host's new checksum.
    pub(super) counted: Option<Sum>,
}

/// Facts about an exporting host, such as whether the host is online. These facts decide which
/// exports of the host have expired.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shown {
    session: bool,
    lifetimes: BTreeSet<u64>,
    gone: bool,
    has_left: bool,
}

impl Host {
    pub(super) fn set_record(&mut self, address: Address, known: Option<StoredRecord>) {
        self.counts_as_complete = false;
        if known.as_ref().is_some_and(|known| known.body.is_some()) {
            self.with_body.insert(address.clone());
        } else {
            self.with_body.remove(&address);
        }
        let slot = address.topic().to_string();
        if let Some(known) = &known {
            *self.generations.entry(known.generation).or_default() += 1;
            self.waiting += usize::from(known.is_downloading);
            let total = self.totals.entry(slot.clone()).or_default();
            total.count += 1;
            match known.sum() {
                Some(sum) => total.sum.add(sum),
                None => total.unreadable += 1,
            }
        }
        let old = match known {
            Some(known) => self.records.insert(address.clone(), known),
            None => self.records.remove(&address),
        };
        if let Some(old) = old {
            self.forget(&slot, &old);
        }
        self.dirty.insert(address);
    }

    fn forget(&mut self, slot: &str, old: &StoredRecord) {
        self.waiting -= usize::from(old.is_downloading);
        if let Some(count) = self.generations.get_mut(&old.generation) {
            *count -= 1;
            if *count == 0 {
                self.generations.remove(&old.generation);
            }
        }
        if let Some(total) = self.totals.get_mut(slot) {
            total.count -= 1;
            match old.sum() {
                Some(sum) => total.sum.remove(sum),
                None => total.unreadable -= 1,
            }
            if total.count == 0 {
                self.totals.remove(slot);
            }
        }
    }

    /// Forgets the exports in topics that the local agent no longer watches. The parameter `slots`
    /// lists the topics (pairs of channel and kind) that are still watched.
    pub(super) fn forget_other_topics(&mut self, slots: &BTreeSet<ExportTopic>) {
        self.settled.retain(|address, _| slots.contains(&address.topic()));
        self.dirty.retain(|address| slots.contains(&address.topic()));
    }

    /// Switches to the latest version of the host's exports, if that version has arrived
    /// completely. Returns the [`Address`] of each export that may have appeared, changed or
    /// expired.
    pub(super) fn adopt_complete_records(
        &mut self,
        followed: Option<&BTreeSet<ExportTopic>>,
    ) -> BTreeSet<Address> {
        let mut affected = BTreeSet::new();
        self.has_all_records = self.is_complete(followed);
        if self.has_all_records {
            affected = std::mem::take(&mut self.dirty);
            for address in &affected {
                match self.records.get(address) {
                    Some(known) => self.settled.insert(address.clone(), known.clone()),
                    None => self.settled.remove(address),
                };
            }
        }
        let shown = Shown {
            session: self.session_is_live(),
            lifetimes: self.lifetimes.keys().copied().collect(),
            gone: self.decommissioned,
            has_left: self.publisher().is_some_and(|publisher| publisher.left),
        };
        if shown != self.shown {
            self.shown = shown;
            affected.extend(self.settled.keys().cloned());
        }
        affected
    }

    /// Whether the host's latest exports have arrived completely. The host publishes a checksum of
    /// its exports for each topic (channel and kind). The received exports must match these
    /// checksums. Topics that this agent does not watch are skipped.
    fn is_complete(&self, followed: Option<&BTreeSet<ExportTopic>>) -> bool {
        if self.counts_as_complete {
            return true;
        }
        let closed = self.publisher().map_or(0, |publisher| publisher.generation);
        let newest = self.generations.last_key_value();
        newest.is_none_or(|(newest, _)| *newest <= closed) && self.sums_up(followed)
    }

    fn sums_up(&self, followed: Option<&BTreeSet<ExportTopic>>) -> bool {
        // Older agents publish no checksums.
        let Some(sets) = self.publisher().and_then(|publisher| publisher.sets.as_ref()) else {
            return true;
        };
        let is_followed = |slot: &str| {
            followed
                .is_none_or(|all| ExportTopic::parse(slot).is_some_and(|slot| all.contains(&slot)))
        };
        let right = |slot: &str, wanted: Option<&String>| {
            let total = self.totals.get(slot);
            let sum = total.map_or_else(Sum::default, |total| total.sum);
            total.is_some_and(|total| total.unreadable > 0)
                || match wanted {
                    Some(wanted) => sum.text() == *wanted,
                    None => sum == Sum::default(),
                }
        };
        let named = sets.iter().all(|(slot, sum)| !is_followed(slot) || right(slot, Some(sum)));
        let mut unnamed = self.totals.keys().filter(|slot| !sets.contains_key(*slot));
        named && unnamed.all(|slot| right(slot, None))
    }

    pub(super) fn publisher(&self) -> Option<&Publisher> {
        self.publisher.as_ref()?.decoded.as_ref()
    }

    /// Returns a checksum of the exporting host's state, as the local agent sees it. Returns `None`
    /// if that host has no [`Publisher`] record in the store. [`Overview`] adds up the checksums of
    /// all hosts, so that agents can compare their views. The checksum covers:
    /// - the host's name, and the store revision of its `Publisher` record
    /// - whether the host is online and not decommissioned
    /// - whether all of the host's exports have arrived
    pub(super) fn said(&self, name: &HostName) -> Option<Sum> {
        let revision = self.publisher.as_ref()?.revision;
        let live = self.session_is_live() && !self.decommissioned;
        Some(convergence::sum_of_set(
            name,
            revision,
            [live, self.has_all_records && !self.is_downloading()],
        ))
    }

    fn session_is_live(&self) -> bool {
        let present = self.present.as_ref().and_then(|present| present.presence.as_ref());
        match (present, self.publisher()) {
            (Some(presence), Some(publisher)) => presence.session == publisher.session,
            _ => false,
        }
    }

    pub(super) fn live_export(&self, address: &Address) -> Option<&Arc<Export>> {
        match self.look_up(address) {
            Lookup::Found(published) if published.is_live => Some(published.export),
            _ => None,
        }
    }

    pub(super) fn look_up(&self, address: &Address) -> Lookup<'_> {
        let shown = &self.shown;
        if shown.gone {
            return Lookup::Withdrawn;
        }
        let Some(known) = self.settled.get(address) else {
            return if self.has_all_records { Lookup::Withdrawn } else { Lookup::Undecided };
        };
        let is_live = is_live(known.life, shown.session, |it| shown.lifetimes.contains(&it));
        if shown.has_left && !is_live {
            return Lookup::Withdrawn;
        }
        Lookup::Found(PublishedExport {
            export: &known.export,
            life: known.life,
            is_live,
            has_body: known.body.is_some(),
            is_downloading: known.is_downloading,
        })
    }

    pub(super) fn is_downloading(&self) -> bool {
        self.waiting > 0
    }

    /// Returns the digest of the [`Body`] of each large export from this host. A body holds the
    /// export's fields, which are stored outside the record.
    pub(super) fn body_digests(&self) -> impl Iterator<Item = &str> {
        let known = self.with_body.iter().filter_map(|address| self.records.get(address));
        known.filter_map(|known| known.body.as_ref().map(|body| body.digest.as_str()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
            && self.settled.is_empty()
            && self.publisher.is_none()
            && self.present.is_none()
            && self.lifetimes.is_empty()
            && !self.has_settings
    }
}

impl From<&StoredRecord> for OwnRecord {
    fn from(known: &StoredRecord) -> Self {
        let revision = known.export.revision;
        OwnRecord {
            generation: known.generation,
            life: known.life,
            digest: known.digest.clone(),
            revision,
            sealed: known.seal.is_some(),
            body: known.body.as_ref().map(|body| body.digest.clone()),
            doubted: false,
        }
    }
}

/// A summary of all hosts that the local agent knows about.
#[derive(Debug, Default)]
pub(super) struct Overview {
    /// The hosts that are online, sorted by name.
    pub(super) present: Arc<Vec<HostName>>,
    /// The hosts whose latest exports have not all arrived yet.
    pub(super) incomplete: BTreeSet<HostName>,
    /// The hosts with at least one large export. The fields of such an export are stored outside
    /// its record.
    pub(super) with_bodies: BTreeSet<HostName>,
    /// The checksum over the exports of all hosts.
    pub(super) checksum: Sum,
}

impl Overview {
    /// Updates the summary after the data about the host `name` has changed.
    pub(super) fn update_host(&mut self, name: &HostName, host: &mut Host) {
        let here = host.present.is_some() && !host.decommissioned;
        match (self.present.binary_search(name), here) {
            (Err(at), true) => Arc::make_mut(&mut self.present).insert(at, name.clone()),
            (Ok(at), false) => drop(Arc::make_mut(&mut self.present).remove(at)),
            _ => {}
        }
        mark(&mut self.incomplete, name, !host.has_all_records);
        mark(&mut self.with_bodies, name, !host.with_body.is_empty());
        let said = host.said(name);
        if let Some(before) = std::mem::replace(&mut host.counted, said) {
            self.checksum.remove(before);
        }
        if let Some(now) = said {
            self.checksum.add(now);
        }
    }
}

fn mark(all: &mut BTreeSet<HostName>, name: &HostName, is_one: bool) {
    if !is_one {
        all.remove(name);
    } else if !all.contains(name) {
        all.insert(name.clone());
    }
}
