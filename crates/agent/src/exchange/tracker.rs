//! Decides which keys of the store this host watches, and makes a view of the exports from their
//! events. This file is pure, and `follower.rs` is its task.
//!
//! The host watches the topics (channel and kind) that its rules need, and its own records. The
//! summaries and the presence of other hosts are watched only for a rule, or for a digest.
//!
//! The last view stays in use while the store is unavailable. It also stays in use if the store's
//! revision goes backwards. Such a store was probably replaced or restored, and may lack exports
//! that are still valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{ComingChange, ExportsView};
use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Change, LeaseId, Snapshot};
use quorate_exchange::exports::acks::Requests;
use quorate_exchange::exports::publish::plan::StoredExports;
use quorate_exchange::exports::publish::wanted::WantedExport;
use quorate_exchange::exports::records::keys::{self, Key};
use quorate_exchange::exports::roster::interest::Interest;
use quorate_exchange::exports::roster::{BodyFilter, Present, Roster};
use quorate_exchange::exports::working_set::saved::{Header, SavedExports};
use quorate_exchange::exports::working_set::{Reader, WorkingSet};
use quorate_exchange::exports::{Address, ExportTopic, OperatorSettings};
use quorate_protocol::status::StoreState;
use quorate_template::matching::ThisHost;

/// How long to wait for the remaining exports of a host that went offline while it was publishing.
/// Those exports may already be in the store, with their watch events still on the way. After this
/// time, the follower uses the exports that it has received.
const INCOMPLETE_SET_TIMEOUT: Duration = Duration::from_secs(5);

const NEXT_STEP: &str = "keeping the previously collected exports; to use the store as it is now, \
     run `quorate collect accept --store`";

/// The identity and revision of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoreVersion {
    pub(super) store: Option<u64>,
    pub(super) revision: i64,
}

/// Returns a message if the store seems to have been replaced or rolled back.
pub(super) fn doubt(known: StoreVersion, now: StoreVersion) -> Option<String> {
    if known.store.is_some() && now.store.is_some() && known.store != now.store {
        return Some(format!("stale: the store was replaced by another one; {NEXT_STEP}"));
    }
    let (new, old) = (now.revision, known.revision);
    (new < old)
        .then(|| format!("stale: the store went back from revision {old} to {new}; {NEXT_STEP}"))
}

/// What the store holds about this host. The publisher task reads this to decide what to write.
#[derive(Clone, Debug, Default)]
pub struct OwnRecords {
    /// True if the follower has read all records of this host, and is connected to the store.
    pub(super) current: bool,
    /// How many times the connection to the store was lost.
    pub(super) losses: u64,
    /// The store revision up to which this host's publisher record is known. That record
    /// summarizes the host's exports.
    pub(super) exports_revision: i64,
    /// The same for its presence record.
    pub(super) presence_revision: i64,
    /// This host's exports are watched separately for each topic (channel and kind). This map holds
    /// the latest store revision that each watch has reported.
    pub(super) slots: BTreeMap<ExportTopic, i64>,
    /// Whether the store has all of this host's exports, according to the checksums in the
    /// publisher record.
    pub(super) whole: bool,
    /// This host's exports in the store, and the publisher record that summarizes them.
    pub(super) exports: StoredExports,
    /// This host's presence record, which shows that its agent is running.
    pub(super) present: Option<Present>,
    /// Some exports stay published for a set time after this host goes offline. This map holds the
    /// etcd lease for each such lifetime. The map's key is the lifetime in seconds.
    pub(super) lifetimes: BTreeMap<u64, Option<LeaseId>>,
}

/// A group of records that the follower watches. Each group has its own key prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Followed {
    Publishers,
    Presences,
    /// The exports for one topic (channel and kind), from all hosts.
    Slot(ExportTopic),
    /// This host's own exports for one topic.
    Own(ExportTopic),
    OwnPublisher,
    OwnPresence,
}

/// The groups that have a record of each host.
const ALL_HOSTS: [Followed; 2] = [Followed::Publishers, Followed::Presences];

impl Followed {
    fn is_own(&self) -> bool {
        matches!(self, Followed::Own(_) | Followed::OwnPublisher | Followed::OwnPresence)
    }
}

/// The collect rules, and what follows from them.
struct Rules {
    interest: Interest,
    topics: BTreeSet<ExportTopic>,
    wanting: BodyFilter,
}

/// The state of the watch on one key prefix in the store.
struct FollowedPrefix {
    prefix: String,
    /// Identifies this subscription. An earlier subscription to the same prefix may still have
    /// messages in the queue.
    number: u64,
    /// Whether the prefix has been read completely.
    complete: bool,
    /// Whether the store answers.
    answers: bool,
    revision: i64,
    /// The last known version of the store when the read of this prefix began. Prefixes are read
    /// in parallel, so another one may have seen a newer version since.
    since: Option<StoreVersion>,
}

/// A change that must be on the disk before [`Tracker::update_view`] gets it.
pub struct Update {
    pub header: Header,
    pub changed: BTreeSet<Address>,
}

/// Its times count from the start of the agent.
pub struct Tracker {
    host: HostName,
    pub(super) roster: Roster,
    pub used: WorkingSet,
    /// This host's own records. They are watched even if no collect rule selects them.
    own: Roster,
    /// The topics that this host wants to publish in.
    own_topics: BTreeSet<ExportTopic>,
    has_own_news: bool,
    parts: BTreeMap<Followed, FollowedPrefix>,
    last_number: u64,
    rules: Option<Rules>,
    requests: Requests,
    needs_digest: bool,
    /// Whether everything that the rules need has been read once.
    started: bool,
    /// When each host went offline before it had finished publishing.
    incomplete: BTreeMap<HostName, Duration>,
    /// The version of the store when the exports were last in sync.
    pub(super) known: Option<StoreVersion>,
    /// Why the store seems to have been replaced or rolled back.
    pub(super) doubt: Option<String>,
    /// Whether a request has failed since the store was last seen working.
    has_outage: bool,
    /// Whether this host was online in the store at any time, and therefore should be now.
    was_registered: bool,
    noop: bool,
    is_decommissioned: bool,
    /// How many times the connection to the store was lost.
    losses: u64,
}

impl Tracker {
    /// Also returns the first view, which has the saved exports.
    pub fn new(me: &ThisHost, saved: Option<SavedExports>, noop: bool) -> (Self, ExportsView) {
        let mut used = WorkingSet::default();
        let mut view = ExportsView::default();
        let mut known = None;
        if let Some(saved) = saved {
            let Header { store, revision, saved_at, .. } = saved.header;
            used = WorkingSet::resume(saved, me);
            known = Some(StoreVersion { store, revision });
            view = ExportsView {
                state: StoreState::Stale,
                revision,
                since: Some(saved_at),
                exports: used.exports(),
                awaited: used.awaited(),
                slots: used.topics().clone(),
                ..view
            };
        }

        let mut tracker = Tracker {
            host: me.host.clone(),
            roster: Roster::default(),
            used,
            own: Roster::without_fields(),
            own_topics: BTreeSet::new(),
            has_own_news: false,
            parts: BTreeMap::new(),
            last_number: 0,
            rules: None,
            requests: Requests::default(),
            needs_digest: true,
            started: false,
            incomplete: BTreeMap::new(),
            known,
            doubt: None,
            has_outage: false,
            was_registered: false,
            noop,
            is_decommissioned: false,
            losses: 0,
        };
        tracker.own.follow(BTreeSet::new());
        tracker.follow(Followed::OwnPublisher);
        tracker.follow(Followed::OwnPresence);
        (tracker, view)
    }

    /// The prefixes to watch, by the numbers of their watches.
    pub fn watches(&self) -> BTreeMap<u64, &str> {
        self.parts
            .values()
            .map(|part| (part.number, part.prefix.as_str()))
            .collect::<BTreeMap<_, _>>()
    }

    /// Ends a doubt. The view stays as it is until everything has been read again.
    pub fn accept_store(&mut self) {
        let had_doubt = self.doubt.take().is_some();
        self.known = None;
        self.parts.values_mut().for_each(|part| part.since = None);
        if had_doubt {
            self.started = false;
            std::mem::take(&mut self.parts).into_keys().for_each(|of| self.follow(of));
        }
    }

    /// Starts to watch a group of records, unless the group is already watched.
    fn follow(&mut self, of: Followed) {
        if self.parts.contains_key(&of) {
            return;
        }
        let prefix = match &of {
            Followed::Publishers => keys::publishers_prefix(),
            Followed::Presences => keys::presence_prefix(),
            Followed::Slot(slot) => keys::slot_prefix(slot),
            Followed::Own(slot) => keys::own_prefix(slot, &self.host),
            Followed::OwnPublisher => keys::publisher(&self.host),
            Followed::OwnPresence => keys::presence(&self.host),
        };
        self.last_number += 1;
        let part = FollowedPrefix {
            prefix,
            number: self.last_number,
            complete: false,
            answers: false,
            revision: 0,
            since: self.known,
        };
        self.parts.insert(of, part);
    }

    pub fn set_operator_settings(&mut self, site: &OperatorSettings) {
        self.is_decommissioned = site.is_decommissioned(&self.host);
        self.roster.decommission(&site.decommissioned());
    }

    pub fn set_wanted(&mut self, wanted: &[WantedExport]) {
        self.own_topics = wanted.iter().map(WantedExport::topic).collect();
        self.follow_own();
    }

    pub fn set_needs_digest(&mut self, needs_digest: bool) {
        self.needs_digest = needs_digest;
        self.follow_hosts();
    }

    /// Watches exactly those export topics (channel and kind) that this host's collect rules need.
    pub fn set_interest(&mut self, interest: Interest) {
        if self.rules.as_ref().is_some_and(|rules| rules.interest == interest) {
            return;
        }
        let slots = interest.slots();
        self.parts.retain(|of, _| !matches!(of, Followed::Slot(slot) if !slots.contains(slot)));
        for slot in &slots {
            self.follow(Followed::Slot(slot.clone()));
        }
        let wanting = interest.wanting();
        self.roster.follow(slots.clone());
        self.roster.set_body_filter(wanting.clone());
        self.rules = Some(Rules { interest, topics: slots, wanting });
        self.follow_hosts();
    }

    /// Watches the records of all hosts, or stops that if nothing needs them.
    fn follow_hosts(&mut self) {
        let Some(rules) = &self.rules else { return };
        let is_needed = self.needs_digest || !rules.topics.is_empty();
        for of in ALL_HOSTS {
            if is_needed {
                self.follow(of);
            } else if let Some(part) = self.parts.remove(&of) {
                self.roster.replace(&part.prefix, Snapshot::default());
            }
        }
    }

    /// Whether the records of all hosts are watched, and have been read.
    fn knows_hosts(&self) -> bool {
        ALL_HOSTS.iter().all(|of| self.parts.get(of).is_some_and(|part| part.complete))
    }

    /// Updates the watches on this host's own exports. There is one watch for each topic (channel
    /// and kind). A topic needs a watch if this host has exports there, or is about to publish
    /// some.
    fn follow_own(&mut self) {
        let mut slots = self.own.topics_of(&self.host);
        slots.extend(self.own_topics.iter().cloned());
        let followed = |of: &Followed| matches!(of, Followed::Own(slot) if !slots.contains(slot));
        let before = self.parts.len();
        self.parts.retain(|of, _| !followed(of));
        let fewer = self.parts.len() != before;
        let mut more = false;
        for slot in &slots {
            more |= !self.parts.contains_key(&Followed::Own(slot.clone()));
            self.follow(Followed::Own(slot.clone()));
        }
        if more || fewer {
            self.own.follow(slots);
            self.has_own_news = true;
        }
    }

    /// Takes an event of the watch with this number. `store` is the identity of the store.
    pub fn handle_watch_event(&mut self, number: u64, message: FollowEvent, store: Option<u64>) {
        let Some((of, part)) = self.parts.iter_mut().find(|(_, part)| part.number == number) else {
            return;
        };
        let of = of.clone();
        let prefix = part.prefix.clone();
        // Remember the old state, so that the code below can detect a lost or restored connection.
        // The publisher must be notified in both cases, even if this host's keys are unchanged.
        let answered = part.answers;
        match &message {
            FollowEvent::Reset(snapshot) => {
                (part.complete, part.answers, part.revision) = (true, true, snapshot.revision);
                if let (Some(known), None) = (part.since, &self.doubt) {
                    self.doubt = doubt(known, StoreVersion { store, revision: snapshot.revision });
                    // The revision of a restored store may have caught up again.
                    if matches!(of, Followed::Slot(_)) && self.used.is_newer_than(snapshot) {
                        let why = "stale: the store has older exports than this host";
                        self.doubt.get_or_insert(format!("{why}; {NEXT_STEP}"));
                    }
                }
            }
            FollowEvent::Changes(batch) => {
                part.answers = true;
                part.revision = part.revision.max(batch.revision);
            }
            FollowEvent::Lost(_) => {
                (part.answers, part.since) = (false, self.known);
                self.losses += 1;
                self.has_outage = true;
            }
        }
        let turned = answered != part.answers;
        if of == Followed::Presences {
            self.handle_ack_requests(&prefix, &message);
        }
        if !of.is_own() {
            match message {
                FollowEvent::Reset(snapshot) => self.roster.replace(&prefix, snapshot),
                FollowEvent::Changes(batch) => self.roster.apply(batch.changes),
                FollowEvent::Lost(_) => false,
            };
        } else if self.take_own(&prefix, message) || turned {
            // Nothing looks up single exports in this roster.
            self.own.take_changes();
            self.was_registered |= self.own.present(&self.host).is_some();
            self.has_outage |= self.has_lost_own_lease();
            self.follow_own();
            self.has_own_news = true;
        }
    }

    pub(super) fn collects(&self) -> bool {
        self.rules.as_ref().is_some_and(|rules| !rules.topics.is_empty())
    }

    /// Notes the requests for an acknowledgement among the keys below `prefix`.
    pub(super) fn handle_ack_requests(&mut self, prefix: &str, message: &FollowEvent) {
        match message {
            FollowEvent::Reset(all) => self.requests.replace(&self.host, prefix, &all.entries),
            FollowEvent::Changes(batch) => {
                batch.changes.iter().for_each(|change| self.requests.change(&self.host, change));
            }
            FollowEvent::Lost(_) => {}
        }
    }

    /// Applies a message, but only to this host's own keys. Returns false if the message only
    /// concerns other hosts, such as `h10` for `h1`.
    fn take_own(&mut self, prefix: &str, message: FollowEvent) -> bool {
        match message {
            FollowEvent::Reset(mut snapshot) => {
                snapshot.entries.retain(|entry| is_of(&entry.key, &self.host));
                self.own.replace(prefix, snapshot);
                true
            }
            FollowEvent::Changes(mut batch) => {
                let was_empty = batch.changes.is_empty();
                batch.changes.retain(|change| match change {
                    Change::Put(entry) => is_of(&entry.key, &self.host),
                    Change::Delete { key } => is_of(key, &self.host),
                });
                let any = was_empty || !batch.changes.is_empty();
                self.own.apply(batch.changes);
                any
            }
            FollowEvent::Lost(_) => true,
        }
    }

    /// Stops waiting for hosts that went offline while they were publishing, and uses the exports
    /// that they did write.
    fn accept_incomplete(&mut self, now: Duration) {
        let before = std::mem::take(&mut self.incomplete);
        let offline = self.roster.incomplete_hosts().filter(|(_, is_present)| !is_present);
        for host in Vec::from_iter(offline.map(|(host, _)| host.clone())) {
            let since = before.get(&host).copied().unwrap_or(now);
            if now < since + INCOMPLETE_SET_TIMEOUT {
                self.incomplete.insert(host, since);
            } else if self.all_read() {
                self.roster.stop_waiting_for(&host);
            } else {
                // The missing exports may be in the store.
                self.incomplete.insert(host, now);
            }
        }
    }

    /// When to call [`Tracker::update`] even without an event.
    pub fn next_due(&self) -> Option<Duration> {
        self.incomplete.values().min().map(|since| *since + INCOMPLETE_SET_TIMEOUT)
    }

    /// Whether a host has time to register again, which passes only while the store works, or
    /// this host must notice a short stall.
    pub fn needs_store_clock(&self) -> bool {
        let is_needed = self.used.overdue_host().is_some() || self.used.has_short_lifetimes();
        is_needed && self.started && self.store_works()
    }

    /// Notes how long the store has worked until `now`. `None` if it has not answered.
    pub fn add_store_uptime(&mut self, worked: Option<Duration>, now: Duration) {
        match worked {
            Some(worked) => self.used.count_down_grace_periods(worked, now),
            None => self.has_outage = true,
        }
    }

    /// The records of this host, if they have changed since the last call.
    pub fn take_own_records(&mut self) -> Option<OwnRecords> {
        if !std::mem::take(&mut self.has_own_news) {
            return None;
        }
        let mut followed = self.parts.iter().filter(|(of, _)| of.is_own());
        let revision = |of: Followed| self.parts.get(&of).map_or(0, |part| part.revision);
        let slots = self.parts.iter().filter_map(|(of, part)| match of {
            Followed::Own(slot) => Some((slot.clone(), part.revision)),
            _ => None,
        });
        Some(OwnRecords {
            current: followed.all(|(_, part)| part.complete && part.answers),
            losses: self.losses,
            exports_revision: revision(Followed::OwnPublisher),
            presence_revision: revision(Followed::OwnPresence),
            slots: slots.collect::<BTreeMap<_, _>>(),
            whole: self.own.is_complete(&self.host),
            exports: self.own.stored_exports_of(&self.host),
            present: self.own.present(&self.host).cloned(),
            lifetimes: self.own.lifetimes(&self.host),
        })
    }

    /// The watched prefixes that decide the state of the [`ExportsView`].
    fn shown_parts(&self) -> impl Iterator<Item = (&Followed, &FollowedPrefix)> {
        self.parts.iter().filter(|(of, _)| !matches!(of, Followed::Own(_)))
    }

    fn all_read(&self) -> bool {
        self.rules.is_some() && self.shown_parts().all(|(_, part)| part.complete)
    }

    /// Whether the store has ended the lease of this running host, which has not registered again
    /// yet. Other hosts have most likely met the same fate.
    fn has_lost_own_lease(&self) -> bool {
        let registers = !self.noop && !self.is_decommissioned;
        registers && self.was_registered && self.own.present(&self.host).is_none()
    }

    /// What to save beside the exports. `None` while the store is in doubt or has not been read.
    pub(super) fn header(&self, store: Option<u64>, saved_at: u64) -> Option<Header> {
        if !self.started || self.doubt.is_some() {
            return None;
        }
        Some(Header {
            store,
            revision: self.parts.values().map(|part| part.revision).max().unwrap_or_default(),
            saved_at,
            topics: self.used.topics().clone(),
        })
    }

    fn is_live(&self) -> bool {
        self.doubt.is_none() && self.shown_parts().all(|(_, part)| part.answers || !part.complete)
    }

    fn store_works(&self) -> bool {
        self.is_live() && !self.has_lost_own_lease()
    }

    fn update_used(&mut self, now: Duration) {
        let Some(rules) = &self.rules else { return };
        let mut read = BTreeSet::new();
        for (of, part) in &self.parts {
            // An export counts only with the records of its host.
            if let Followed::Slot(topic) = of
                && part.complete
                && self.knows_hosts()
            {
                read.insert(topic.clone());
            }
        }
        let reader = Reader {
            me: rules.interest.host(),
            body_filter: &rules.wanting,
            followed: &rules.topics,
            read: &read,
            now,
        };
        self.used.update(&mut self.roster, reader);
    }

    /// Takes the events so far into the working set. A store in doubt changes nothing.
    pub fn update(&mut self, now: Duration, store: Option<u64>, unix_time: u64) -> Option<Update> {
        self.accept_incomplete(now);
        self.started |= self.all_read();
        if !self.started {
            return None;
        }
        // All hosts get new time during an outage and at its end.
        if self.has_outage {
            self.used.note_outage(now);
            self.has_outage = !self.store_works();
        }
        if self.doubt.is_none() {
            self.update_used(now);
        }

        let header = self.header(store, unix_time)?;
        if self.is_live() {
            self.known = Some(StoreVersion { store, revision: header.revision });
        }
        Some(Update { header, changed: self.used.take_changes() })
    }

    /// Like [`Tracker::update_view`], if there was no update.
    pub fn update_view_doubt(&self, view: &mut ExportsView, unix_time: u64) -> bool {
        if !self.started || view.doubt == self.doubt {
            return false;
        }
        view.since.get_or_insert(unix_time);
        view.state = StoreState::Stale;
        view.doubt.clone_from(&self.doubt);
        true
    }

    /// Why the exports will change without another write to the store.
    fn coming(&self) -> Option<ComingChange> {
        if self.roster.is_downloading() {
            return Some(ComingChange::Download);
        }
        self.used.overdue_host().cloned().map(ComingChange::Overdue)
    }

    /// Brings the last view up to date, and returns whether it has changed. `unsaved` says why the
    /// update could not be saved.
    pub fn update_view(
        &self,
        view: &mut ExportsView,
        update: &Update,
        unsaved: Option<String>,
    ) -> bool {
        let Update { header, changed } = update;
        let state = if self.is_live() { StoreState::Live } else { StoreState::Stale };
        let mut new = ExportsView {
            state,
            awaited: self.used.awaited(),
            slots: self.used.topics().clone(),
            known: true,
            partial: self.roster.incomplete_hosts().any(|(_, present)| present),
            coming: self.coming(),
            unsaved,
            ..ExportsView::default()
        };
        if self.knows_hosts() {
            new.hosts = self.roster.present_hosts();
            new.digest = self.roster.digest();
            new.coverage.own_revision = self.roster.publisher_revision(&self.host);
            new.coverage.awaits_lease = self.used.awaits_lease(&self.roster);
            if self.collects() {
                new.requests = self.requests.up_to(self.parts[&Followed::Publishers].revision);
            }
        }
        if state == StoreState::Stale {
            new.since = Some(view.since.unwrap_or(header.saved_at));
        }
        // Neither the list nor the revision takes part in the comparison.
        let mut exports = std::mem::take(&mut view.exports);
        new.revision = view.revision;
        let differs = new != *view || !changed.is_empty();
        if differs {
            *view = ExportsView { revision: header.revision, ..new };
        }
        self.used.update_list(&mut exports, changed);
        view.exports = exports;
        differs
    }
}

fn is_of(key: &str, host: &HostName) -> bool {
    match keys::parse(key) {
        Some(Key::Record(address)) => address.from == *host,
        Some(
            Key::Publisher(from) | Key::Presence(from) | Key::Lifetime(from, _) | Key::Host(from),
        ) => from == *host,
        None => false,
    }
}
