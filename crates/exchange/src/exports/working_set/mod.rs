//! The exports that this host uses. They follow the [`Roster`], which mirrors the store, but an
//! export never leaves them by accident:
//!
//! - An export whose lease has ended stays until its host has had time to register again.
//! - An export that this host cannot use yet keeps its last usable version.
//! - A saved export stays until the store has given the complete set of its host.
//!
//! The cost of an update follows the size of the change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::grace::Grace;
use super::collector::{AwaitedExport, EarlierVersion};
use super::records::keys::{self, Key};
use super::roster::{Lookup, PublishedExport, Roster, Wanting};
use super::{Address, Content, Export, ExportTopic, Exports, ReasonCode, sealing};
use quorate_base::ident::HostName;
use quorate_base::store::Snapshot;
use quorate_template::matching::{ThisHost, is_among};

mod grace;
pub mod saved;

/// If more than this many exports have changed, a list is rebuilt instead of edited.
const MANY_CHANGES: usize = 64;

/// What this host can do with the version of an export that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Usability {
    /// The rules can read it.
    #[default]
    Usable,
    /// The rules cannot read it, and this host has no files that come from an earlier version.
    Unusable,
    /// The rules cannot read it, but this host's files may come from an earlier version.
    Lost,
}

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
    Fields,
    /// The record is damaged or has a newer format, so its recipients are not known.
    Record,
}

/// The surroundings of an update.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    /// This host, with its labels and its key.
    pub me: &'a ThisHost,
    /// Says which exports a rule may select.
    pub wanting: &'a Wanting,
    /// The topics that the rules need.
    pub followed: &'a BTreeSet<ExportTopic>,
    /// The followed topics whose records the roster has received.
    pub read: &'a BTreeSet<ExportTopic>,
    /// The time since the agent has started.
    pub now: Duration,
}

/// The exports that this host uses.
#[derive(Debug, Default)]
pub struct WorkingSet {
    exports: BTreeMap<Address, UsedExport>,
    /// The topics for which `exports` has been complete, now or before a restart.
    topics: BTreeSet<ExportTopic>,
    /// The topics that were followed at the last update.
    followed: Option<BTreeSet<ExportTopic>>,
    awaited: BTreeMap<Address, AwaitedExport>,
    grace: Grace,
    /// The exports with a short lifetime.
    short_lived: BTreeSet<Address>,
    /// The addresses about which the roster cannot tell yet.
    undecided: BTreeSet<Address>,
    /// The addresses that have changed since [`WorkingSet::take_changes`].
    changed: BTreeSet<Address>,
}

impl WorkingSet {
    /// Goes on with the exports that an earlier agent has saved. `me` has this host's present key.
    pub fn resume(saved: saved::SavedExports, me: &ThisHost) -> Self {
        let mut set = WorkingSet { topics: saved.header.topics, ..WorkingSet::default() };
        for (address, mut used) in saved.exports {
            if used.usability == Usability::Usable {
                used.usability = match obstacle(&used.export, false, me) {
                    None => Usability::Usable,
                    Some(Obstacle::Fields) => Usability::Lost,
                    Some(Obstacle::NotForThisHost | Obstacle::Record) => Usability::Unusable,
                };
            }
            set.undecided.insert(address);
            set.put(used);
        }
        set.changed.clear();
        set
    }

    /// Takes over the changes of the roster.
    pub fn update(&mut self, roster: &mut Roster, reader: Reader<'_>) {
        self.follow(reader.followed);

        let mut open = std::mem::take(&mut self.undecided);
        open.append(&mut roster.take_changes());
        for address in open {
            let topic = address.slot();
            if !reader.followed.contains(&topic) {
                continue;
            }
            if !reader.read.contains(&topic) {
                self.undecided.insert(address);
                continue;
            }
            match roster.look_up(&address) {
                Lookup::Undecided => drop(self.undecided.insert(address)),
                Lookup::Withdrawn => self.remove(&address),
                Lookup::Found(published) => self.take(&published, reader),
            }
        }

        if !reader.read.is_subset(&self.topics) && self.has_everything(roster) {
            self.topics.extend(reader.read.iter().cloned());
        }
    }

    /// Whether no export is still on its way into this set.
    fn has_everything(&self, roster: &Roster) -> bool {
        roster.incomplete().next().is_none()
            && !roster.is_downloading()
            && self.grace.addresses().all(|address| self.exports.contains_key(address))
    }

    fn follow(&mut self, followed: &BTreeSet<ExportTopic>) {
        if self.followed.as_ref() == Some(followed) {
            return;
        }
        self.followed = Some(followed.clone());
        self.topics.retain(|topic| followed.contains(topic));
        let all = self.exports.keys().chain(self.grace.addresses());
        let dropped: Vec<Address> =
            all.filter(|address| !followed.contains(&address.slot())).cloned().collect();
        for address in dropped {
            self.remove(&address);
        }
    }

    fn take(&mut self, published: &PublishedExport<'_>, reader: Reader<'_>) {
        let address = &published.export.address;
        let is_first_read = !self.topics.contains(&address.slot());
        if published.is_live {
            self.grace.end(address);
        } else if self.exports.contains_key(address) {
            self.grace.begin(address, published.life, reader.now);
        } else {
            // Without a saved state, an outage hides which hosts were running before it.
            if is_first_read && self.grace.follows_outage(published.life, reader.now) {
                self.grace.begin(address, published.life, reader.now);
            }
            return;
        }
        if published.is_downloading {
            return;
        }

        if published.life.is_short() {
            self.short_lived.insert(address.clone());
        } else {
            self.short_lived.remove(address);
        }

        let export = Arc::clone(published.export);
        let before = self.exports.get(address).map(|used| used.usability);
        let usability = match (obstacle(&export, published.has_body, reader.me), before) {
            (None, _) => Usability::Usable,
            (Some(Obstacle::NotForThisHost), _) => Usability::Unusable,
            // No rule selects the export now. A later rule may find a file that has it already.
            (Some(Obstacle::Fields), _) if !reader.wanting.wants(&export) => Usability::Lost,
            (Some(_), Some(Usability::Usable)) => {
                let awaited = AwaitedExport { export, earlier: EarlierVersion::InUse };
                self.awaited.insert(address.clone(), awaited);
                return;
            }
            (Some(Obstacle::Fields), Some(Usability::Lost)) => Usability::Lost,
            (Some(Obstacle::Fields), None) if is_first_read => Usability::Lost,
            (Some(_), _) => Usability::Unusable,
        };
        self.put(UsedExport { export, usability });
    }

    fn put(&mut self, used: UsedExport) {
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
        self.grace.end(address);
        self.short_lived.remove(address);
        self.awaited.remove(address);
        if self.exports.remove(address).is_some() {
            self.changed.insert(address.clone());
        }
    }

    /// Notes that the store does not work, or has just come back. All hosts get time to return.
    pub fn note_outage(&mut self, now: Duration) {
        self.grace.note_outage(now);
    }

    /// Notes that the store has worked for this long. Exports whose time is over leave the set.
    pub fn count(&mut self, worked: Duration) {
        for address in self.grace.count(worked) {
            self.remove(&address);
        }
    }

    /// Whether a stall of a few seconds would end the lease of an export.
    pub fn has_short_lifetimes(&self) -> bool {
        !self.short_lived.is_empty()
    }

    /// A host that has lost its lease, and still has time to register again.
    pub fn overdue_host(&self) -> Option<&HostName> {
        self.grace.addresses().next().map(|address| &address.from)
    }

    /// Whether the store has an older version of an export than this set. Only a restore does that.
    pub fn is_newer_than(&self, records: &Snapshot) -> bool {
        records.entries.iter().any(|entry| {
            let Some(Key::Record(address)) = keys::parse(&entry.key) else { return false };
            self.exports.get(&address).is_some_and(|used| used.export.revision > entry.revision)
        })
    }

    /// The topics whose exports are all in this set.
    pub fn topics(&self) -> &BTreeSet<ExportTopic> {
        &self.topics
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

    /// Whether these are many of the exports, and more than half of them.
    pub fn are_most(&self, changed: &BTreeSet<Address>) -> bool {
        changed.len() > MANY_CHANGES.max(self.exports.len() / 2)
    }

    /// Brings a list of [`WorkingSet::exports`] up to date. Clones of the list are not changed.
    pub fn catch_up(&self, list: &mut Exports, changed: &BTreeSet<Address>) {
        if changed.len() > MANY_CHANGES {
            *list = self.exports();
            return;
        }
        for address in changed {
            let list = Arc::make_mut(list);
            let at = list.binary_search_by(|export| export.address.cmp(address));
            match (at, self.exports.get(address)) {
                (Ok(at), Some(used)) => list[at] = Arc::clone(&used.export),
                (Ok(at), None) => drop(list.remove(at)),
                (Err(at), Some(used)) => list.insert(at, Arc::clone(&used.export)),
                (Err(_), None) => {}
            }
        }
    }
}

/// `has_body` says that the record is valid, and that its fields are stored outside it.
fn obstacle(export: &Export, has_body: bool, me: &ThisHost) -> Option<Obstacle> {
    let is_recipient = || is_among(&export.to, &me.host, &me.labels);
    match &export.content {
        Content::Fields(_) => None,
        _ if !is_recipient() => Some(Obstacle::NotForThisHost),
        Content::Sealed(sealed) => match sealing::open(export, sealed, me) {
            Ok(_) => None,
            Err((ReasonCode::Xc13, _)) => Some(Obstacle::Fields),
            Err(_) => Some(Obstacle::NotForThisHost),
        },
        Content::Unknown(_) | Content::Broken(_) if has_body => Some(Obstacle::Fields),
        Content::Unknown(_) | Content::Broken(_) => Some(Obstacle::Record),
    }
}

#[cfg(test)]
mod tests;
