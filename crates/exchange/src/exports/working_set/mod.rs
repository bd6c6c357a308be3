//! The working set holds the exports that this host uses. The agent updates it from the [`Roster`],
//! which mirrors the store, and passes its exports to the [collector](super::collector).
//!
//! A collect rule may delete a file when its export disappears. So unlike the roster, the working
//! set never loses an export by accident:
//!
//! - An export whose lease has expired stays for a *grace period*, in which its host can register
//!   again.
//! - If this host cannot use the new version of an export yet, it keeps the last usable version.
//!   The new version is then *awaited*.
//! - After a restart, a saved export stays until all records of its host have been read.
//!
//! A *topic* is a channel and a kind, such as `default/file`. This host *follows* (watches) only
//! the topics that its rules need. The fields of a large export are stored outside its record, in a
//! *body* that must be downloaded separately.
//!
//! The cost of an update depends on the size of the change, not on the number of exports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::grace::GracePeriods;
pub use self::grace::{BUSY_PERIOD, PROMPT_MAX};
use super::collector::{AwaitedExport, EarlierVersion};
use super::records::host::SESSION_SECONDS;
use super::records::keys::{self, Key};
use super::records::record::Life;
use super::roster::{BodyFilter, Lookup, PublishedExport, Roster};
use super::{Address, Content, Export, ExportTopic, Exports, ReasonCode, sealing};
use quorate_base::ident::HostName;
use quorate_base::store::Snapshot;
use quorate_template::matching::{ThisHost, is_among};

mod grace;
pub mod saved;

/// If more exports than this have changed, `update_list` rebuilds the whole list.
const LIST_EDITS_MAX: usize = 64;

/// The exports that this host uses.
#[derive(Debug, Default)]
pub struct WorkingSet {
    exports: BTreeMap<Address, UsedExport>,
    /// The topics whose exports have all been read at least once, possibly before a restart.
    complete_topics: BTreeSet<ExportTopic>,
    /// The topics that were followed at the last update.
    followed: Option<BTreeSet<ExportTopic>>,
    /// The versions in the store that this host may need, but cannot use.
    awaited: BTreeMap<Address, AwaitedExport>,
    /// The time that remains for each export whose lease has expired.
    grace_periods: GracePeriods,
    /// The exports whose lease would expire if the store stalled for a few seconds.
    short_lived: BTreeSet<Address>,
    /// The exports that have stayed outside this set only because they have no lease.
    unleased: BTreeSet<Address>,
    /// The exports that may or may not still exist, because records have yet to arrive.
    undecided: BTreeSet<Address>,
    /// The addresses that have changed since [`WorkingSet::take_changes`].
    changed: BTreeSet<Address>,
}

/// The host that reads the exports: what it needs, and how much of that it has received.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    /// This host, with its labels and its key.
    pub me: &'a ThisHost,
    /// Tells whether any collect rule may select an export.
    pub body_filter: &'a BodyFilter,
    /// The topics that the rules need.
    pub followed: &'a BTreeSet<ExportTopic>,
    /// The followed topics whose records the roster has received.
    pub read: &'a BTreeSet<ExportTopic>,
    /// The time since the agent has started.
    pub now: Duration,
}

/// What this host can do with the version of an export that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Usability {
    /// The rules can read it.
    #[default]
    Usable,
    /// The rules cannot read it, and this host has no files that come from an earlier version.
    Unusable,
    /// The rules cannot read it, and the earlier version from which this host's files may come is
    /// no longer available. Rules wait for such an export, instead of dropping it from their files.
    Lost,
}

/// The version of an export that is in the working set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "saved::SavedExport", try_from = "saved::SavedExport")]
struct UsedExport {
    export: Arc<Export>,
    usability: Usability,
}

/// Why this host cannot use the version of an export that is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    /// The export is for other hosts, or its host has published it with a mistake.
    NotForThisHost,
    /// The export is for this host, but its fields cannot be downloaded or decrypted.
    UnreadableFields,
    /// The record is damaged or has a newer format, so its recipients are not known.
    UnreadableRecord,
}

impl WorkingSet {
    /// Restores the exports that the agent saved before it restarted.
    pub fn resume(saved: saved::SavedExports, me: &ThisHost) -> Self {
        let mut set = WorkingSet { complete_topics: saved.header.topics, ..WorkingSet::default() };
        for (address, mut used) in saved.exports {
            // The key or the labels of this host may have changed since the export was saved.
            if used.usability == Usability::Usable {
                let has_body = false;
                used.usability = match find_obstacle(&used.export, has_body, me) {
                    None => Usability::Usable,
                    Some(Obstacle::UnreadableFields) => Usability::Lost,
                    Some(Obstacle::NotForThisHost | Obstacle::UnreadableRecord) => {
                        Usability::Unusable
                    }
                };
            }
            // The roster reports no change for an export that was withdrawn in the meantime.
            set.undecided.insert(address);
            set.insert(used);
        }
        set.changed.clear();
        set
    }

    /// Applies the changes that the roster has seen since the last update.
    pub fn update(&mut self, roster: &mut Roster, reader: Reader<'_>) {
        self.follow_topics(reader.followed);

        let mut to_check = std::mem::take(&mut self.undecided);
        to_check.append(&mut roster.take_changes());
        for address in to_check {
            let topic = address.topic();
            if !reader.followed.contains(&topic) {
                continue;
            }

            // Until a topic has been read, the roster could report its exports as withdrawn.
            let is_read = reader.read.contains(&topic);
            let lookup = if is_read { roster.look_up(&address) } else { Lookup::Undecided };
            match lookup {
                Lookup::Found(published) => self.update_export(&published, reader),
                Lookup::Withdrawn => self.remove(&address),
                Lookup::Undecided => {
                    self.undecided.insert(address);
                }
            }
        }

        // A topic that has been read counts as complete only once nothing is still on its way.
        let has_new_topics = !reader.read.is_subset(&self.complete_topics);
        if has_new_topics && self.has_all_exports(roster) {
            self.complete_topics.extend(reader.read.iter().cloned());
        }
    }

    /// Drops the exports of the topics that the rules no longer need.
    fn follow_topics(&mut self, followed: &BTreeSet<ExportTopic>) {
        if self.followed.as_ref() == Some(followed) {
            return;
        }
        self.followed = Some(followed.clone());
        self.complete_topics.retain(|topic| followed.contains(topic));

        let known = self.exports.keys().chain(self.grace_periods.addresses());
        let known = known.chain(&self.unleased);
        let dropped: Vec<Address> =
            known.filter(|address| !followed.contains(&address.topic())).cloned().collect();
        for address in dropped {
            self.remove(&address);
        }
    }

    /// Whether no export is still on its way into this set, as a record, as a body, or from a host
    /// that may yet register again.
    fn has_all_exports(&self, roster: &Roster) -> bool {
        let has_all_records =
            roster.incomplete_hosts().next().is_none() && !roster.is_downloading();
        has_all_records
            && self.grace_periods.addresses().all(|address| self.exports.contains_key(address))
    }

    /// Brings one export up to date with the version in the store.
    fn update_export(&mut self, published: &PublishedExport<'_>, reader: Reader<'_>) {
        let address = &published.export.address;
        let is_first_read = !self.complete_topics.contains(&address.topic());

        if published.is_live {
            self.grace_periods.cancel(address);
            self.unleased.remove(address);
        } else if self.exports.contains_key(address) {
            self.grace_periods.start(address, published.life, reader.now);
        } else {
            // An expired export never enters the set. But shortly after an outage of the store, its
            // host may be alive and about to register again. An agent that reads the topic for the
            // first time cannot know, so the grace period delays the end of that read.
            if is_first_read && self.grace_periods.is_outage_recent(published.life, reader.now) {
                self.grace_periods.start(address, published.life, reader.now);
            }
            if matches!(published.life, Life::For(seconds) if seconds < SESSION_SECONDS) {
                self.unleased.insert(address.clone());
            }
            return;
        }

        // The roster reports the export again when its body has arrived.
        if published.is_downloading {
            return;
        }

        if published.life.is_short() {
            self.short_lived.insert(address.clone());
        } else {
            self.short_lived.remove(address);
        }
        self.use_or_await_version(published, is_first_read, reader);
    }

    /// Puts the published version into the set, unless an unreadable version would replace a usable
    /// one.
    fn use_or_await_version(
        &mut self,
        published: &PublishedExport<'_>,
        is_first_read: bool,
        reader: Reader<'_>,
    ) {
        let address = &published.export.address;
        let export = Arc::clone(published.export);
        let obstacle = find_obstacle(&export, published.has_body, reader.me);
        let previous = self.exports.get(address).map(|used| used.usability);

        let usability = match (obstacle, previous) {
            (None, _) => Usability::Usable,
            (Some(Obstacle::NotForThisHost), _) => Usability::Unusable,
            // No rule selects the export now. But a rule that is added later may take over a file
            // that still contains an earlier version.
            (Some(Obstacle::UnreadableFields), _) if !reader.body_filter.wants(&export) => {
                Usability::Lost
            }
            // Keep the usable version, and await the new one.
            (Some(_), Some(Usability::Usable)) => {
                let awaited = AwaitedExport { export, earlier: EarlierVersion::InUse };
                self.awaited.insert(address.clone(), awaited);
                return;
            }
            (Some(Obstacle::UnreadableFields), Some(Usability::Lost)) => Usability::Lost,
            // Rules wait for a lost export. If one that appears after the first read counted as
            // lost, any host could freeze the lists of all others.
            (Some(Obstacle::UnreadableFields), None) if is_first_read => Usability::Lost,
            (Some(_), _) => Usability::Unusable,
        };
        self.insert(UsedExport { export, usability });
    }

    /// Stores a version of an export. A lost export is also awaited.
    fn insert(&mut self, used: UsedExport) {
        let address = used.export.address.clone();
        if used.usability == Usability::Lost {
            let export = Arc::clone(&used.export);
            let awaited = AwaitedExport { export, earlier: EarlierVersion::Lost };
            self.awaited.insert(address.clone(), awaited);
        } else {
            self.awaited.remove(&address);
        }

        if self.exports.get(&address) != Some(&used) {
            self.changed.insert(address.clone());
            self.exports.insert(address, used);
        }
    }

    fn remove(&mut self, address: &Address) {
        self.grace_periods.cancel(address);
        self.short_lived.remove(address);
        self.unleased.remove(address);
        self.awaited.remove(address);
        if self.exports.remove(address).is_some() {
            self.changed.insert(address.clone());
        }
    }

    /// Notes that the store is down, or has just come back. All hosts get time to register again.
    pub fn note_outage(&mut self, now: Duration) {
        self.grace_periods.note_outage(now);
    }

    /// Notes that the store has answered slowly. Hosts with a short lifetime then get more time.
    pub fn note_slow_answer(&mut self, now: Duration) {
        self.grace_periods.note_slow_answer(now);
    }

    /// How long the store must still work until the next grace period is over.
    pub fn shortest_grace_period(&self) -> Option<Duration> {
        self.grace_periods.shortest()
    }

    /// Counts down the grace periods, and removes the exports whose period is over. No host can
    /// register during an outage, so only the time in which the store was available counts.
    pub fn count_down_grace_periods(&mut self, store_uptime: Duration, now: Duration) {
        for address in self.grace_periods.count_down(store_uptime, now) {
            self.remove(&address);
        }
    }

    /// Whether the lease of any export would expire if the store stalled for a few seconds.
    pub fn has_short_lifetimes(&self) -> bool {
        !self.short_lived.is_empty()
    }

    /// Whether an online host has published an export without a lease. It writes the lease next,
    /// unless it has just died.
    pub fn awaits_lease(&self, roster: &Roster) -> bool {
        self.unleased.iter().any(|address| roster.present(&address.from).is_some())
    }

    /// A host that has lost its lease, and still has time to register again.
    pub fn overdue_host(&self) -> Option<&HostName> {
        self.grace_periods.addresses().next().map(|address| &address.from)
    }

    /// Whether this set has a newer version of an export than the store, which shows that the store
    /// was restored from a snapshot.
    pub fn is_newer_than(&self, records: &Snapshot) -> bool {
        records.entries.iter().any(|entry| {
            let Some(Key::Record(address)) = keys::parse(&entry.key) else { return false };
            self.exports.get(&address).is_some_and(|used| used.export.revision > entry.revision)
        })
    }

    /// The topics whose exports are all in this set.
    pub fn topics(&self) -> &BTreeSet<ExportTopic> {
        &self.complete_topics
    }

    /// The versions in the store that this host cannot use, although it may need them.
    pub fn awaited(&self) -> Vec<AwaitedExport> {
        self.awaited.values().cloned().collect()
    }

    /// All exports, sorted by address.
    pub fn exports(&self) -> Exports {
        Arc::new(self.exports.values().map(|used| Arc::clone(&used.export)).collect())
    }

    /// Returns the addresses that have changed since the last call.
    pub fn take_changes(&mut self) -> BTreeSet<Address> {
        std::mem::take(&mut self.changed)
    }

    /// Whether so many exports have changed that saving the whole set is better than saving the
    /// changes: more than half of them, and more than a few dozen.
    pub fn have_most_changed(&self, changed: &BTreeSet<Address>) -> bool {
        changed.len() > LIST_EDITS_MAX.max(self.exports.len() / 2)
    }

    /// Updates the `changed` addresses in a list that [`WorkingSet::exports`] has returned earlier.
    /// Clones of the list are not affected.
    pub fn update_list(&self, list: &mut Exports, changed: &BTreeSet<Address>) {
        if changed.len() > LIST_EDITS_MAX {
            *list = self.exports();
            return;
        }

        for address in changed {
            let list = Arc::make_mut(list);
            let position = list.binary_search_by(|export| export.address.cmp(address));
            match (position, self.exports.get(address)) {
                (Ok(index), Some(used)) => list[index] = Arc::clone(&used.export),
                (Ok(index), None) => drop(list.remove(index)),
                (Err(index), Some(used)) => list.insert(index, Arc::clone(&used.export)),
                (Err(_), None) => {}
            }
        }
    }
}

/// Finds the reason why this host cannot use an export, if there is one. `has_body` says that the
/// record is valid, and that the fields are stored outside it.
fn find_obstacle(export: &Export, has_body: bool, me: &ThisHost) -> Option<Obstacle> {
    match &export.content {
        // The collector checks the recipients of an export that it can read.
        Content::Fields(_) => None,
        _ if !is_among(&export.to, &me.host, &me.labels) => Some(Obstacle::NotForThisHost),
        Content::Sealed(sealed) => match sealing::open(export, sealed, me) {
            Ok(_) => None,
            Err((ReasonCode::CANNOT_DECRYPT, _)) => Some(Obstacle::UnreadableFields),
            Err(_) => Some(Obstacle::NotForThisHost),
        },
        // The record of an export with a body is valid, so only its body can be at fault.
        Content::Unknown(_) | Content::Broken(_) if has_body => Some(Obstacle::UnreadableFields),
        Content::Unknown(_) | Content::Broken(_) => Some(Obstacle::UnreadableRecord),
    }
}

#[cfg(test)]
mod tests;
