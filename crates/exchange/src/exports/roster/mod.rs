//! The roster is a host's copy of the exports in the store. The agent passes it the changes that
//! other hosts [publish](super::publish), and the [working set](super::working_set) then decides
//! which of these exports to use. The cost of an update depends on the size of the change, not on
//! the number of exports.
//!
//! A host's exports arrive as separate records, but the roster switches to the new exports all at
//! once. The exporting host also writes a summary, the *publisher record*, with a checksum for each
//! *topic* (channel and kind). Until the received records match the checksums of all watched
//! topics, the previous exports stay in use.
//!
//! An export is *live* until its lifetime has expired. A host that is online has a *presence
//! record*, which names its current session. An export with the lifetime `session` expires when the
//! session that published it has ended. With a lifetime such as 600 seconds, it expires together
//! with the host's *lifetime key* for that duration, which has an etcd lease.
//!
//! The fields of a large export are stored outside its record, in a *body* that is fetched on
//! demand.
//!
//! Each method that changes the roster returns whether the live exports have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::bodies::Bodies;
use self::host::{Host, Overview, StoredPublisher, StoredRecord};
use super::publish::plan::{OwnRecord, StoredExports};
use super::records::host::{Presence, Publisher};
use super::records::keys::{self, Key};
use super::records::record::{self, Body, Life};
use super::{Address, Content, Export, ExportTopic, Exports, convergence};
use quorate_base::ident::HostName;
use quorate_base::spec::Fields;
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::{Change, Entry, LeaseId, Snapshot};

mod bodies;
mod host;
pub mod interest;
mod snapshots;

pub use self::bodies::BodyFilter;
pub use self::snapshots::{export_prefixes, outline_of, outline_prefixes, roster_of};

/// The records of all exporting hosts, and the live exports that follow from them.
#[derive(Debug, Default)]
pub struct Roster {
    hosts: BTreeMap<HostName, Host>,
    /// The hosts whose data has changed since the last [`Roster::update_live_exports`].
    changed_hosts: BTreeSet<HostName>,
    /// The exports that are in use and have not expired.
    live_exports: BTreeMap<Address, Arc<Export>>,
    /// The addresses that [`Roster::take_changes`] has not reported yet.
    changed_exports: BTreeSet<Address>,
    /// Facts about all hosts together, such as which are online. Queries thus need no scan.
    overview: Overview,
    /// The cache of fetched bodies, and the filter that says which ones this host needs.
    bodies: Bodies,
    /// The topics that this agent watches; `None` means all.
    followed_topics: Option<BTreeSet<ExportTopic>>,
    /// Whether the fields of each export are discarded as soon as its record is decoded.
    drops_fields: bool,
}

/// A host's presence record, which shows that the host is online.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Present {
    /// The decoded record, or `None` if the format is invalid or unknown.
    pub presence: Option<Presence>,
    /// The store revision at which the presence record was last written.
    pub revision: i64,
    /// The lease that the record is attached to.
    pub lease: Option<LeaseId>,
}

/// What the store says about one export.
#[derive(Debug)]
pub enum Lookup<'a> {
    /// The export is in the last complete set of its host.
    Found(PublishedExport<'a>),
    /// The export does not exist, its host has left, or its host is decommissioned.
    Withdrawn,
    /// The export may be among the records of its host that have not arrived yet.
    Undecided,
}

/// An export in the store.
#[derive(Debug)]
pub struct PublishedExport<'a> {
    pub export: &'a Arc<Export>,
    /// How long the export stays valid after its host goes offline.
    pub life: Life,
    /// False if the lease of its lifetime has ended.
    pub is_live: bool,
    /// Whether its fields are stored outside its record.
    pub has_body: bool,
    /// Whether this host needs these fields, and has not fetched them yet.
    pub is_downloading: bool,
}

// Changes in the store.
impl Roster {
    /// Creates a roster that discards the fields of all exports. A host tracks its own exports in
    /// such a roster, because publishing compares only their digests.
    pub fn without_fields() -> Self {
        Roster { drops_fields: true, ..Roster::default() }
    }

    /// Applies the changes one after another. Pass all changes of one store revision in the same
    /// call.
    pub fn apply(&mut self, changes: Vec<Change>) -> bool {
        for change in changes {
            match change {
                Change::Put(entry) => self.put_entry(entry),
                Change::Delete { key } => self.delete_key(&key),
            }
        }
        self.update_live_exports()
    }

    /// Replaces all keys that start with `prefix` by this fresh read from the store.
    pub fn replace(&mut self, prefix: &str, snapshot: Snapshot) -> bool {
        let stored_keys: BTreeSet<&str> =
            snapshot.entries.iter().map(|entry| entry.key.as_str()).collect();
        let deleted_keys: Vec<String> = self
            .known_keys()
            .filter(|key| key.starts_with(prefix) && !stored_keys.contains(key.as_str()))
            .collect();

        for key in deleted_keys {
            self.delete_key(&key);
        }
        for entry in snapshot.entries {
            self.put_entry(entry);
        }
        self.update_live_exports()
    }

    /// Tracks only these topics from now on. The roster drops the records of all other topics, and
    /// no longer waits for such records to arrive.
    pub fn follow(&mut self, topics: BTreeSet<ExportTopic>) -> bool {
        let is_followed = |address: &Address| topics.contains(&address.topic());
        for (name, host) in &mut self.hosts {
            let dropped: Vec<Address> =
                host.records.keys().filter(|address| !is_followed(address)).cloned().collect();
            for address in dropped {
                host.set_record(address, None);
            }
            host.forget_other_topics(&topics);
            self.changed_hosts.insert(name.clone());
        }

        // The hosts have forgotten the dropped exports, so the update below would not remove them.
        let count_before = self.live_exports.len();
        self.live_exports.retain(|address, _| is_followed(address));
        let has_dropped_exports = self.live_exports.len() != count_before;

        self.followed_topics = Some(topics);
        let has_changed = self.update_live_exports();
        has_changed || has_dropped_exports
    }

    /// Replaces the set of decommissioned hosts, whose exports count as withdrawn.
    pub fn decommission(&mut self, decommissioned: &BTreeSet<HostName>) -> bool {
        let previously_decommissioned: BTreeSet<HostName> = self
            .hosts
            .iter()
            .filter(|(_, host)| host.decommissioned)
            .map(|(name, _)| name.clone())
            .collect();
        for name in previously_decommissioned.symmetric_difference(decommissioned) {
            let host = self.edit_host(name);
            host.decommissioned = decommissioned.contains(name);
            // The roster forgets a host that has no key in the store, and would lose the flag. So
            // count the host's settings, which hold the flag in the store, as such a key.
            host.has_settings = host.decommissioned;
        }
        self.update_live_exports()
    }

    /// Stops waiting for more records from the host `name`. The records received so far count as
    /// complete, even if they do not match the host's checksums.
    pub fn stop_waiting_for(&mut self, name: &HostName) -> bool {
        if let Some(host) = self.hosts.get_mut(name) {
            host.counts_as_complete = true;
            self.changed_hosts.insert(name.clone());
        }
        self.update_live_exports()
    }

    fn put_entry(&mut self, entry: Entry) {
        match keys::parse(&entry.key) {
            Some(Key::Record(address)) => {
                let record = self.decode_record(&address, &entry);
                self.put_record(address, record);
            }
            Some(Key::Publisher(name)) => {
                let host = self.edit_host(&name);
                let decoded = Publisher::decode(&entry.value);
                host.publisher = Some(StoredPublisher { decoded, revision: entry.revision });
                // The new checksums must match again, even if the last ones were waived.
                host.counts_as_complete = false;
            }
            Some(Key::Presence(name)) => {
                self.edit_host(&name).present = Some(Present {
                    presence: Presence::decode(&entry.value),
                    revision: entry.revision,
                    lease: entry.lease,
                });
            }
            Some(Key::Lifetime(name, seconds)) => {
                self.edit_host(&name).lifetimes.insert(seconds, entry.lease);
            }
            Some(Key::Host(name)) => {
                let settings = HostSettings::in_effect(&entry.value);
                let host = self.edit_host(&name);
                host.has_settings = true;
                host.decommissioned = settings.is_some_and(|settings| settings.decommissioned);
            }
            None => {}
        }
    }

    fn decode_record(&self, address: &Address, entry: &Entry) -> StoredRecord {
        let mut decoded = record::decode(&address.kind, &entry.value);
        if self.drops_fields {
            decoded.content = Content::Fields(Fields::new());
        }
        StoredRecord {
            life: decoded.life,
            generation: decoded.generation,
            digest: decoded.digest,
            body: decoded.body,
            seal: decoded.seal,
            is_downloading: false,
            export: Arc::new(Export {
                address: address.clone(),
                content: decoded.content,
                revision: entry.revision,
                labels: decoded.labels,
                to: decoded.to,
            }),
        }
    }

    /// Stores a record, with the fields of its body if this host needs them and has fetched them.
    fn put_record(&mut self, address: Address, record: StoredRecord) {
        let record = self.bodies.fill_in_fields(record);
        self.edit_host(&address.from).set_record(address, Some(record));
    }

    fn delete_key(&mut self, key: &str) {
        match keys::parse(key) {
            Some(Key::Record(address)) => self.edit_host(&address.from).set_record(address, None),
            Some(Key::Publisher(name)) => self.edit_host(&name).publisher = None,
            Some(Key::Presence(name)) => self.edit_host(&name).present = None,
            Some(Key::Lifetime(name, seconds)) => {
                self.edit_host(&name).lifetimes.remove(&seconds);
            }
            Some(Key::Host(name)) => {
                let host = self.edit_host(&name);
                host.has_settings = false;
                host.decommissioned = false;
            }
            None => {}
        }
    }

    /// Returns the data of a host, and marks it as changed.
    fn edit_host(&mut self, name: &HostName) -> &mut Host {
        self.changed_hosts.insert(name.clone());
        self.hosts.entry(name.clone()).or_default()
    }

    /// Updates the live exports of each changed host. Returns whether any of them has changed.
    fn update_live_exports(&mut self) -> bool {
        let mut has_changed = false;
        for name in std::mem::take(&mut self.changed_hosts) {
            let Some(host) = self.hosts.get_mut(&name) else { continue };
            for address in host.adopt_complete_records(self.followed_topics.as_ref()) {
                let current = host.live_export(&address);
                let previous = match current {
                    Some(export) => self.live_exports.insert(address.clone(), Arc::clone(export)),
                    None => self.live_exports.remove(&address),
                };
                has_changed |= previous.as_ref() != current;
                self.changed_exports.insert(address);
            }

            self.overview.update_host(&name, host);
            if host.is_empty() {
                self.hosts.remove(&name);
            }
        }

        // A fetched body stays in the cache only while a record refers to it.
        let hosts = self.overview.with_bodies.iter().filter_map(|name| self.hosts.get(name));
        self.bodies.retain(hosts.flat_map(Host::body_digests));
        has_changed
    }

    /// The keys of all entries of the store that the roster holds.
    fn known_keys(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().flat_map(|(name, host)| {
            let records = host.records.keys().map(keys::record);
            let single_keys = [
                host.publisher.is_some().then(|| keys::publisher(name)),
                host.present.is_some().then(|| keys::presence(name)),
                host.has_settings.then(|| host_settings::key(name)),
            ];
            let lifetimes = host.lifetimes.keys().map(|seconds| keys::lifetime(name, *seconds));
            records.chain(single_keys.into_iter().flatten()).chain(lifetimes)
        })
    }
}

// The bodies of large exports.
impl Roster {
    /// Sets the filter that decides for which exports this host fetches the bodies.
    pub fn set_body_filter(&mut self, filter: BodyFilter) -> bool {
        self.bodies.filter = Some(filter);
        self.refresh_large_exports(|_| true)
    }

    /// The bodies that must still be fetched, by digest. Each comes with a host that has
    /// published it.
    pub fn missing_bodies(&self) -> BTreeMap<String, (HostName, Body)> {
        let mut missing = BTreeMap::new();
        for (address, record) in self.records_with_body() {
            if record.is_downloading
                && let Some(body) = &record.body
            {
                missing.insert(body.digest.clone(), (address.from.clone(), body.clone()));
            }
        }
        missing
    }

    /// Whether any body must still be fetched.
    pub fn is_downloading(&self) -> bool {
        self.hosts_with_bodies().any(Host::is_downloading)
    }

    /// Stores a fetched body. If the fetch has failed, `content` holds the error instead of fields.
    pub fn add_body(&mut self, digest: &str, content: Content) -> bool {
        self.bodies.insert(digest, content);
        self.refresh_large_exports(|body| body.digest == digest)
    }

    /// Fills in or clears the fields of each export whose body `is_affected`, after the filter or
    /// the cache has changed.
    fn refresh_large_exports(&mut self, is_affected: impl Fn(&Body) -> bool) -> bool {
        let affected: Vec<(Address, StoredRecord)> = self
            .records_with_body()
            .filter(|(_, record)| record.body.as_ref().is_some_and(&is_affected))
            .map(|(address, record)| (address.clone(), record.clone()))
            .collect();
        for (address, record) in affected {
            self.put_record(address, record);
        }
        self.update_live_exports()
    }

    fn records_with_body(&self) -> impl Iterator<Item = (&Address, &StoredRecord)> {
        self.hosts_with_bodies().flat_map(|host| {
            host.with_body.iter().filter_map(|address| host.records.get_key_value(address))
        })
    }

    fn hosts_with_bodies(&self) -> impl Iterator<Item = &Host> {
        self.overview.with_bodies.iter().filter_map(|name| self.hosts.get(name))
    }
}

// Queries.
impl Roster {
    /// All live exports, sorted by channel, kind, exporting host and name.
    pub fn exports(&self) -> Exports {
        Arc::new(self.live_exports.values().cloned().collect())
    }

    /// Returns the addresses for which [`Roster::look_up`] may have changed since the last call.
    pub fn take_changes(&mut self) -> BTreeSet<Address> {
        std::mem::take(&mut self.changed_exports)
    }

    /// Finds an export, even if its lease has ended.
    pub fn look_up(&self, address: &Address) -> Lookup<'_> {
        self.hosts.get(&address.from).map_or(Lookup::Withdrawn, |host| host.look_up(address))
    }

    /// The hosts whose latest exports have not all arrived yet. Each host comes with a flag that
    /// says whether it is online. An online host will write the missing exports later, but an
    /// offline host cannot.
    pub fn incomplete_hosts(&self) -> impl Iterator<Item = (&HostName, bool)> {
        self.overview.incomplete.iter().map(|name| (name, self.present(name).is_some()))
    }

    /// The exports that the host `name` has in the store, which that host needs to
    /// [plan](super::publish::plan) its writes. The roster knows neither the stored bodies nor the
    /// topics that are forbidden to the host, so it leaves both empty.
    pub fn stored_exports_of(&self, name: &HostName) -> StoredExports {
        let Some(host) = self.hosts.get(name) else { return StoredExports::default() };
        let records = host.records.iter();
        StoredExports {
            revision: host.publisher.as_ref().map(|publisher| publisher.revision),
            publisher: host.publisher().cloned(),
            records: records
                .map(|(address, record)| (address.clone(), OwnRecord::from(record)))
                .collect(),
            bodies: BTreeMap::new(),
            lifetimes: host.lifetimes.keys().copied().collect(),
            forbidden: BTreeMap::new(),
        }
    }

    /// The topics in which `host` has exports, according to its publisher record.
    pub fn topics_of(&self, host: &HostName) -> BTreeSet<ExportTopic> {
        let Some(publisher) = self.hosts.get(host).and_then(Host::publisher) else {
            return BTreeSet::new();
        };
        let topic_names = &publisher.slots;
        topic_names.iter().filter_map(|name| ExportTopic::parse(name)).collect()
    }

    /// The revision of the publisher record of `host`, if there is one.
    pub fn publisher_revision(&self, host: &HostName) -> Option<i64> {
        Some(self.hosts.get(host)?.publisher.as_ref()?.revision)
    }

    /// The presence record of `host`, if there is one.
    pub fn present(&self, host: &HostName) -> Option<&Present> {
        self.hosts.get(host)?.present.as_ref()
    }

    /// Returns the etcd leases that keep the exports of `host` live for a while after that host has
    /// stopped. Exports with the same lifetime, such as 600 seconds, share one lease. The map key
    /// is the lifetime in seconds.
    pub fn lifetimes(&self, host: &HostName) -> BTreeMap<u64, Option<LeaseId>> {
        self.hosts.get(host).map(|host| host.lifetimes.clone()).unwrap_or_default()
    }

    /// A digest that hosts compare to check that they have seen the same exports. For each
    /// exporting host, it covers three things: the version of the exports, whether that host is
    /// online, and whether all exports have arrived. Individual exports are not hashed, so hosts
    /// that watch different topics can still compare their digests.
    pub fn digest(&self) -> String {
        convergence::digest_of_sets(self.overview.checksum)
    }

    /// Whether all records published by `host` have arrived.
    pub fn is_complete(&self, host: &HostName) -> bool {
        self.hosts.get(host).is_none_or(|host| host.has_all_records)
    }

    /// All hosts that are online, sorted by name.
    pub fn present_hosts(&self) -> Arc<Vec<HostName>> {
        Arc::clone(&self.overview.present)
    }
}

#[cfg(test)]
mod tests;
