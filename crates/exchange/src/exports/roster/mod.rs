//! The roster keeps a list of the live exports, and updates it when the store changes. The cost of
//! an update depends on the size of the change, not on the number of exports.
//!
//! A host's exports arrive as separate records, but the roster switches to the new exports all at
//! once. The exporting host also writes a summary, the publisher record, with a checksum for each
//! topic (channel and kind). For each watched topic, the roster computes its own checksum from the
//! records received so far. Until all checksums match, the previous exports stay in use.
//!
//! An export with the lifetime `session` stays live until the session of the publishing agent ends.
//! The host's presence record names the current session.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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

use bodies::Bodies;
pub use bodies::Wanting;
use host::{Host, StoredRecord, Summary};

use super::records::keys as names;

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
    /// The export.
    pub export: &'a Arc<Export>,
    /// Its lifetime.
    pub life: Life,
    /// False if the lease of its lifetime has ended.
    pub is_live: bool,
    /// Whether its fields are stored outside its record.
    pub has_body: bool,
    /// Whether this host needs these fields, and has not fetched them yet.
    pub is_downloading: bool,
}

/// Holds the export data that was read from the store. From this data, the roster computes the list
/// of live exports.
#[derive(Debug, Default)]
pub struct Roster {
    hosts: BTreeMap<HostName, Host>,
    touched: BTreeSet<HostName>,
    live: BTreeMap<Address, Arc<Export>>,
    /// The addresses that [`Roster::take_changes`] has not reported yet.
    changed: BTreeSet<Address>,
    summary: Summary,
    bodies: Bodies,
    /// The topics that this agent watches; `None` means all.
    followed: Option<BTreeSet<ExportTopic>>,
    drops_fields: bool,
}

impl Roster {
    /// A roster whose exports are all empty. That is enough for [`Roster::own`].
    pub fn without_fields() -> Self {
        Roster { drops_fields: true, ..Roster::default() }
    }

    /// Replaces everything below `prefix` with this snapshot. Returns whether the live exports have
    /// changed.
    pub fn replace(&mut self, prefix: &str, snapshot: Snapshot) -> bool {
        let there: BTreeSet<&str> =
            snapshot.entries.iter().map(|entry| entry.key.as_str()).collect();
        let gone: Vec<String> = self
            .known_keys()
            .filter(|key| key.starts_with(prefix) && !there.contains(key.as_str()))
            .collect();
        for key in gone {
            self.delete(&key);
        }
        for entry in snapshot.entries {
            self.put(entry);
        }
        self.settle()
    }

    /// Applies the changes one after another. Pass all changes of one store revision in the same
    /// call. Returns whether the live exports have changed.
    pub fn apply(&mut self, changes: Vec<Change>) -> bool {
        for change in changes {
            match change {
                Change::Put(entry) => self.put(entry),
                Change::Delete { key } => self.delete(&key),
            }
        }
        self.settle()
    }

    /// Tracks only these topics (channel and kind) from now on. The roster drops the records of all
    /// other topics, and no longer waits for such records to arrive. Returns whether the live
    /// exports have changed.
    pub fn follow(&mut self, slots: BTreeSet<ExportTopic>) -> bool {
        for (name, host) in &mut self.hosts {
            let gone = |address: &&Address| !slots.contains(&address.slot());
            let gone: Vec<Address> = host.records.keys().filter(gone).cloned().collect();
            for address in gone {
                host.set(address, None);
            }
            host.drop_settled(&slots);
            self.touched.insert(name.clone());
        }
        let before = self.live.len();
        self.live.retain(|address, _| slots.contains(&address.slot()));
        let fewer = self.live.len() != before;
        self.followed = Some(slots);
        self.settle() || fewer
    }

    /// The hosts whose latest exports have not all arrived yet. Each host comes with a flag that
    /// says whether it is online. An online host will write the missing exports later, but an
    /// offline host cannot.
    pub fn incomplete(&self) -> impl Iterator<Item = (&HostName, bool)> {
        let open = self.summary.open.iter();
        open.map(|name| (name, self.hosts.get(name).is_some_and(|host| host.present.is_some())))
    }

    /// Sets the decommissioned hosts. Returns whether the live exports have changed.
    pub fn decommission(&mut self, gone: &BTreeSet<HostName>) -> bool {
        let before = self.hosts.iter().filter(|(_, host)| host.decommissioned);
        let before: BTreeSet<HostName> = before.map(|(name, _)| name.clone()).collect();
        for name in before.symmetric_difference(gone) {
            let host = self.touch(name);
            let now = gone.contains(name);
            (host.informed, host.decommissioned) = (now, now);
        }
        self.settle()
    }

    /// Stops waiting for more records from the host `name`. The records received so far count as
    /// complete, even if they do not match the host's checksums. Returns whether the live exports
    /// have changed.
    pub fn accept(&mut self, name: &HostName) -> bool {
        if let Some(host) = self.hosts.get_mut(name) {
            host.accepted = true;
            self.touched.insert(name.clone());
        }
        self.settle()
    }

    /// Sets the filter that decides which large exports to fetch in full. The fields of a large
    /// export are stored outside its record. This host fetches them only if `wanting` accepts the
    /// export. Returns whether the live exports have changed.
    pub fn want(&mut self, wanting: Wanting) -> bool {
        self.bodies.wanting = Some(wanting);
        let apart: Vec<Address> = self.apart().map(|(address, _)| address).collect();
        for address in apart {
            let name = address.from.clone();
            let Some(known) = self.hosts.get(&name).and_then(|host| host.records.get(&address))
            else {
                continue;
            };
            let known = self.bodies.read(known.clone());
            self.touch(&name).set(address, Some(known));
        }
        self.settle()
    }

    /// The bodies that must still be fetched. A body holds the fields of a large export. The map
    /// key is the body's digest. Each entry also names a host that has published the body.
    pub fn missing(&self) -> BTreeMap<String, (HostName, Body)> {
        let waiting = self.apart().filter(|(_, known)| known.waits);
        let named = waiting.filter_map(|(address, known)| {
            let body = known.body.clone()?;
            Some((body.digest.clone(), (address.from, body)))
        });
        named.collect()
    }

    /// Stores the fetched fields of a large export. If the fetch failed, `content` holds the error
    /// instead. Returns whether the live exports have changed.
    pub fn fetched(&mut self, digest: &str, content: Content) -> bool {
        self.bodies.keep(digest, content);
        let with_it: Vec<(Address, StoredRecord)> = self
            .apart()
            .filter(|(_, known)| known.body.as_ref().is_some_and(|body| body.digest == digest))
            .map(|(address, known)| (address, known.clone()))
            .collect();
        for (address, known) in with_it {
            let known = self.bodies.read(known);
            let name = address.from.clone();
            self.touch(&name).set(address, Some(known));
        }
        self.settle()
    }

    /// The records of all large exports. Such an export stores its fields outside its record.
    fn apart(&self) -> impl Iterator<Item = (Address, &StoredRecord)> {
        let hosts = self.summary.apart.iter().filter_map(|name| self.hosts.get(name));
        let all = hosts.flat_map(|host| host.apart.iter().map(move |at| (host, at)));
        all.filter_map(|(host, address)| Some((address.clone(), host.records.get(address)?)))
    }

    /// All live exports, sorted by channel, kind, exporting host and name.
    pub fn exports(&self) -> Exports {
        Arc::new(self.live.values().cloned().collect())
    }

    /// Returns the addresses for which [`Roster::look_up`] may have changed since the last call.
    pub fn take_changes(&mut self) -> BTreeSet<Address> {
        std::mem::take(&mut self.changed)
    }

    /// Finds an export, even if its lease has ended.
    pub fn look_up(&self, address: &Address) -> Lookup<'_> {
        self.hosts.get(&address.from).map_or(Lookup::Withdrawn, |host| host.look_up(address))
    }

    /// Whether the fields of a large export must still be fetched.
    pub fn is_downloading(&self) -> bool {
        let mut hosts = self.summary.apart.iter().filter_map(|name| self.hosts.get(name));
        hosts.any(Host::is_downloading)
    }

    /// Everything that `host` has published in the store, including its export records and its
    /// publisher record.
    pub fn own(&self, host: &HostName) -> StoredExports {
        let Some(known) = self.hosts.get(host) else { return StoredExports::default() };
        StoredExports {
            revision: known.publisher.as_ref().map(|(_, revision)| *revision),
            publisher: known.publisher.as_ref().and_then(|(publisher, _)| publisher.clone()),
            records: known
                .records
                .iter()
                .map(|(address, known)| (address.clone(), OwnRecord::from(known)))
                .collect(),
            bodies: BTreeMap::new(),
            lifetimes: known.lifetimes.keys().copied().collect(),
            forbidden: BTreeMap::new(),
        }
    }

    /// The topics in which `host` has exports, according to the summary that the host has
    /// published.
    pub fn slots(&self, host: &HostName) -> BTreeSet<ExportTopic> {
        let known = self.hosts.get(host).and_then(|host| host.publisher.as_ref());
        let publisher = known.and_then(|(publisher, _)| publisher.as_ref());
        let slots = publisher.into_iter().flat_map(|publisher| &publisher.slots);
        slots.filter_map(|slot| ExportTopic::parse(slot)).collect()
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
        convergence::digest_of_sets(self.summary.said)
    }

    /// Whether all records published by `host` have arrived.
    pub fn is_complete(&self, host: &HostName) -> bool {
        self.hosts.get(host).is_none_or(|host| host.whole)
    }

    /// All hosts that are online, sorted by name.
    pub fn present_hosts(&self) -> Arc<Vec<HostName>> {
        Arc::clone(&self.summary.present)
    }

    fn known_keys(&self) -> impl Iterator<Item = String> + '_ {
        self.hosts.iter().flat_map(|(name, host)| {
            let publisher = host.publisher.is_some().then(|| keys::publisher(name));
            let presence = host.present.is_some().then(|| keys::presence(name));
            let info = host.informed.then(|| host_settings::key(name));
            let lives = host.lifetimes.keys().map(|seconds| keys::lifetime(name, *seconds));
            let one = publisher.into_iter().chain(presence).chain(info);
            host.records.keys().map(keys::record).chain(one).chain(lives)
        })
    }

    fn touch(&mut self, name: &HostName) -> &mut Host {
        self.touched.insert(name.clone());
        self.hosts.entry(name.clone()).or_default()
    }

    fn put(&mut self, entry: Entry) {
        match keys::parse(&entry.key) {
            Some(Key::Record(address)) => {
                let mut decoded = record::decode(&address.kind, &entry.value);
                if self.drops_fields {
                    decoded.content = Content::Fields(Fields::new());
                }
                let known = self.bodies.read(StoredRecord {
                    life: decoded.life,
                    generation: decoded.generation,
                    digest: decoded.digest,
                    body: decoded.body,
                    seal: decoded.seal,
                    waits: false,
                    export: Arc::new(Export {
                        address: address.clone(),
                        content: decoded.content,
                        revision: entry.revision,
                        labels: decoded.labels,
                        to: decoded.to,
                    }),
                });
                let name = address.from.clone();
                self.touch(&name).set(address, Some(known));
            }
            Some(Key::Publisher(name)) => {
                let publisher = Publisher::decode(&entry.value);
                let host = self.touch(&name);
                (host.publisher, host.accepted) = (Some((publisher, entry.revision)), false);
            }
            Some(Key::Presence(name)) => {
                self.touch(&name).present = Some(Present {
                    presence: Presence::decode(&entry.value),
                    revision: entry.revision,
                    lease: entry.lease,
                });
            }
            Some(Key::Lifetime(name, seconds)) => {
                self.touch(&name).lifetimes.insert(seconds, entry.lease);
            }
            Some(Key::Host(name)) => {
                let host = self.touch(&name);
                host.informed = true;
                host.decommissioned =
                    HostSettings::in_effect(&entry.value).is_some_and(|it| it.decommissioned);
            }
            None => {}
        }
    }

    fn delete(&mut self, key: &str) {
        match keys::parse(key) {
            Some(Key::Record(address)) => {
                let name = address.from.clone();
                self.touch(&name).set(address, None);
            }
            Some(Key::Publisher(name)) => self.touch(&name).publisher = None,
            Some(Key::Presence(name)) => self.touch(&name).present = None,
            Some(Key::Lifetime(name, seconds)) => {
                self.touch(&name).lifetimes.remove(&seconds);
            }
            Some(Key::Host(name)) => {
                let host = self.touch(&name);
                (host.informed, host.decommissioned) = (false, false);
            }
            None => {}
        }
    }

    /// Updates the live exports of each host whose data has changed since the last call.
    fn settle(&mut self) -> bool {
        let mut differs = false;
        for name in std::mem::take(&mut self.touched) {
            let Some(host) = self.hosts.get_mut(&name) else { continue };
            for address in host.settle(self.followed.as_ref()) {
                let other = match host.live(&address) {
                    Some(export) => {
                        let old = self.live.insert(address.clone(), export.clone());
                        old.as_ref() != Some(export)
                    }
                    None => self.live.remove(&address).is_some(),
                };
                differs |= other;
                self.changed.insert(address);
            }
            self.summary.note(&name, host);
            if host.is_empty() {
                self.hosts.remove(&name);
            }
        }
        let apart = self.summary.apart.iter().filter_map(|name| self.hosts.get(name));
        self.bodies.forget(apart.flat_map(Host::bodies));
        differs
    }
}

/// The prefixes of all store keys needed to list the currently published exports.
pub fn export_prefixes() -> [String; 4] {
    [
        names::records_prefix(),
        names::publishers_prefix(),
        names::presence_prefix(),
        host_settings::prefix(),
    ]
}

/// Builds the list of currently published exports from the contents of the store. `snapshots` must
/// hold one snapshot for each prefix that [`export_prefixes`] returns, in the same order.
pub fn roster_of(snapshots: impl IntoIterator<Item = Snapshot>) -> Roster {
    let mut roster = Roster::default();
    for (prefix, snapshot) in export_prefixes().iter().zip(snapshots) {
        roster.replace(prefix, snapshot);
    }
    // Include the exports of hosts that have not finished publishing.
    let open: Vec<HostName> = roster.incomplete().map(|(host, _)| host.clone()).collect();
    for host in open {
        roster.accept(&host);
    }
    roster
}

/// The prefixes from which [`outline_of`] learns the online hosts and the digest.
pub fn outline_prefixes() -> [String; 3] {
    [names::publishers_prefix(), names::presence_prefix(), host_settings::prefix()]
}

/// Builds a roster without any export from the snapshots of [`outline_prefixes`].
pub fn outline_of(snapshots: impl IntoIterator<Item = Snapshot>) -> Roster {
    let mut roster = Roster::default();
    roster.follow(BTreeSet::new());
    for (prefix, snapshot) in outline_prefixes().iter().zip(snapshots) {
        roster.replace(prefix, snapshot);
    }
    roster
}

#[cfg(test)]
mod tests;
