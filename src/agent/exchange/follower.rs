//! Watches the store for the exports of all hosts, and sends the agent an up-to-date view of them.
//!
//! The task that does this is the [`Follower`]. It watches the topics (channel and kind) that this
//! host's rules need, and this host's own records. The summaries and the presence of other hosts
//! are watched only for a rule, or for a digest. The first view is sent after the initial read.
//!
//! The last view stays in use while the store is unavailable. It also stays in use if the store's
//! revision goes backwards. Such a store was probably replaced or restored, and may lack exports
//! that are still valid.
//!
//! The [`WorkingSet`] decides which exports a view has. Each change is saved before its view is
//! sent.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::body_fetcher::Fetching;
use super::saved_exports::ExportsFile;
use super::store_clock::StoreClock;
use super::trust::{StoreVersion, Trust};
use super::{ExportsView, unix_now};
use crate::protocol::status::StoreState;
use quorate_base::deadline::until;
use quorate_base::ident::HostName;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_base::store::{Change, LeaseId, Snapshot, Store};
use quorate_exchange::exchange::publish::plan::{StoredExports, WantedExport};
use quorate_exchange::exchange::records::keys::{self, Key};
use quorate_exchange::exchange::roster::interest::Interest;
use quorate_exchange::exchange::roster::{Present, Roster, Wanting};
use quorate_exchange::exchange::working_set::saved::Header;
use quorate_exchange::exchange::working_set::{Reader, WorkingSet};
use quorate_exchange::exchange::{Address, ExportTopic, Site};
use quorate_template::matching::ThisHost;

/// The capacity of the shared message queue. Each followed prefix also has its own queue.
const QUEUE: usize = 16;

/// How long to wait for the remaining exports of a host that went offline while it was publishing.
/// Those exports may already be in the store, with their watch events still on the way. After this
/// time, the follower uses the exports that it has received.
const PATIENCE: Duration = Duration::from_secs(5);

/// What the store holds about this host. The publisher task reads this to decide what to write.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnRecords {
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
    pub(super) own: StoredExports,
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
    wanting: Wanting,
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
    /// A copy of `Trust::known` (the last known store version), taken when the read of this
    /// prefix began. If the store then reports an older version, the store may have been replaced.
    ///
    /// The copy is needed because several prefixes are read in parallel. The result for another
    /// prefix could arrive first and set `Trust::known` to a newer version. Compared with that
    /// newer version, the result for this prefix would wrongly look outdated.
    since: Option<StoreVersion>,
    _following: DropGuard,
}

/// A message that gives the [`Follower`] a watch event for one key prefix.
pub(super) struct FollowerMessage {
    of: Followed,
    number: u64,
    message: FollowEvent,
}

/// The channels that connect the [`Follower`] task to the rest of the agent.
pub(super) struct FollowerChannels {
    pub(super) interest: watch::Receiver<Option<Interest>>,
    pub(super) wanted: watch::Receiver<Option<Vec<WantedExport>>>,
    pub(super) views: watch::Sender<ExportsView>,
    pub(super) own: watch::Sender<OwnRecords>,
    /// Counts how often an operator has run `quorate collect accept --store`.
    pub(super) accepted: watch::Receiver<u64>,
    pub(super) needs_digest: watch::Receiver<bool>,
    pub(super) trust: Trust,
    /// The cluster-wide settings from the `site` module: host labels, decommissioned hosts and the
    /// export policy.
    pub(super) granted: watch::Receiver<Arc<Site>>,
}

pub(super) struct Follower {
    store: Arc<dyn Store>,
    host: HostName,
    channels: FollowerChannels,
    roster: Roster,
    used: WorkingSet,
    /// `None` for a standalone agent, whose store is empty after every restart.
    file: Option<ExportsFile>,
    /// This host's own records. They are watched even if no collect rule selects them.
    own: Roster,
    parts: BTreeMap<Followed, FollowedPrefix>,
    last_number: u64,
    to: mpsc::Sender<FollowerMessage>,
    rules: Option<Rules>,
    /// True once the follower has finished its first read of everything that the collect rules
    /// need.
    started: bool,
    fetching: Fetching,
    /// Hosts that went offline before they finished publishing. The value is the time at which the
    /// follower noticed that the host was offline.
    incomplete: BTreeMap<HostName, Instant>,
    clock: StoreClock,
    started_at: Instant,
    /// Whether a request has failed since the store was last seen working.
    has_outage: bool,
    /// Whether this host was online in the store at any time, and therefore should be now.
    was_registered: bool,
    noop: bool,
    /// How many times the connection to the store was lost.
    losses: u64,
}

impl Follower {
    /// Creates a follower, and sends a view of the saved exports if there are any.
    pub(super) async fn start(
        store: Arc<dyn Store>,
        me: &ThisHost,
        state_dir: &Path,
        noop: bool,
        channels: FollowerChannels,
    ) -> (Self, mpsc::Receiver<FollowerMessage>) {
        let mut file = None;
        let mut saved = None;
        if store.leases_expire() {
            let (opened, content) = ExportsFile::open(state_dir).await;
            file = Some(opened);
            saved = content;
        }
        let mut used = WorkingSet::default();
        let mut known = None;
        if let Some(saved) = saved {
            let Header { store, revision, saved_at, .. } = saved.header;
            used = WorkingSet::resume(saved, me);
            known = Some(StoreVersion { store, revision });
            channels.views.send_replace(ExportsView {
                state: StoreState::Stale,
                revision,
                since: Some(saved_at),
                exports: used.exports(),
                awaited: used.awaited(),
                slots: used.topics().clone(),
                ..ExportsView::default()
            });
        }
        channels.trust.set_known(known);

        let (to, messages) = mpsc::channel(QUEUE);
        let mut own = Roster::default();
        own.follow(BTreeSet::new());
        let follower = Follower {
            fetching: Fetching::new(store.clone()),
            clock: StoreClock::new(store.clone(), keys::presence(&me.host)),
            store,
            host: me.host.clone(),
            channels,
            roster: Roster::default(),
            used,
            file,
            own,
            parts: BTreeMap::new(),
            last_number: 0,
            to,
            rules: None,
            started: false,
            incomplete: BTreeMap::new(),
            started_at: Instant::now(),
            has_outage: false,
            was_registered: false,
            noop,
            losses: 0,
        };
        (follower, messages)
    }

    /// Follows the store until the task is cancelled.
    pub(super) async fn run(
        mut self,
        mut messages: mpsc::Receiver<FollowerMessage>,
        cancel: CancellationToken,
    ) {
        for of in [Followed::OwnPublisher, Followed::OwnPresence] {
            self.follow(of);
        }
        self.apply_site();
        self.follow_interest();
        self.follow_own();
        let mut verdicts = self.channels.trust.subscribe();
        loop {
            let patience = self.incomplete.values().min().map(|since| *since + PATIENCE);
            let retry = self.file.as_ref().and_then(ExportsFile::next_try);
            let retry = retry.filter(|_| self.header().is_some());
            tokio::select! {
                () = cancel.cancelled() => break,
                Some(message) = messages.recv() => {
                    self.take(message);
                    // The changes that have arrived during the last sync share the next one.
                    for _ in 0..messages.len() {
                        if let Ok(message) = messages.try_recv() {
                            self.take(message);
                        }
                    }
                }
                Ok(()) = self.channels.interest.changed() => self.follow_interest(),
                Ok(()) = self.channels.wanted.changed() => self.follow_own(),
                Ok(()) = self.channels.needs_digest.changed() => self.follow_hosts(),
                Ok(()) = self.channels.granted.changed() => self.apply_site(),
                Ok(()) = self.channels.accepted.changed() => self.accept_store(),
                Ok(()) = verdicts.changed() => {}
                (digest, content) = self.fetching.next() => {
                    self.roster.fetched(&digest, content);
                    self.fetch_bodies();
                }
                step = self.clock.next() => match step {
                    Ok(worked) => self.used.count(worked),
                    Err(_) => self.has_outage = true,
                },
                () = until(patience) => self.accept_incomplete(),
                () = until(retry) => {}
            }
            self.update_view().await;
        }
        if let (Some(header), Some(file)) = (self.header(), self.file) {
            file.close(&self.used, header).await;
        }
    }

    /// Ends a doubt. The view stays as it is until everything has been read again.
    fn accept_store(&mut self) {
        let had_doubt = self.channels.trust.doubt().is_some();
        self.channels.trust.accept();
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
        let (number, to) = (self.last_number, self.to.clone());
        let mut messages = follow(self.store.clone(), &prefix);
        let cancel = CancellationToken::new();
        let _following = cancel.clone().drop_guard();
        let about = of.clone();
        tokio::spawn(async move {
            loop {
                let message = tokio::select! {
                    () = cancel.cancelled() => return,
                    message = messages.recv() => message,
                };
                let Some(message) = message else { return };
                let message = FollowerMessage { of: about.clone(), number, message };
                if to.send(message).await.is_err() {
                    return;
                }
            }
        });
        let part = FollowedPrefix {
            prefix,
            number,
            complete: false,
            answers: false,
            revision: 0,
            since: self.channels.trust.known(),
            _following,
        };
        self.parts.insert(of, part);
    }

    /// Passes the latest list of decommissioned hosts to `self.roster`.
    fn apply_site(&mut self) {
        let grants = Arc::clone(&self.channels.granted.borrow_and_update());
        let gone = grants.decommissioned();
        self.roster.decommission(&gone);
    }

    /// Watches exactly those export topics (channel and kind) that this host's collect rules need.
    fn follow_interest(&mut self) {
        let Some(interest) = self.channels.interest.borrow_and_update().clone() else { return };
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
        self.roster.want(wanting.clone());
        self.rules = Some(Rules { interest, topics: slots, wanting });
        self.follow_hosts();
        self.fetch_bodies();
    }

    /// Watches the records of all hosts, or stops that if nothing needs them.
    fn follow_hosts(&mut self) {
        let Some(rules) = &self.rules else { return };
        let is_needed = *self.channels.needs_digest.borrow() || !rules.topics.is_empty();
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
        let mut slots = self.own.slots(&self.host);
        if let Some(wanted) = &*self.channels.wanted.borrow_and_update() {
            slots.extend(wanted.iter().map(WantedExport::slot));
        }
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
            self.update_own();
        }
    }

    fn take(&mut self, message: FollowerMessage) {
        let FollowerMessage { of, number, message } = message;
        let Some(part) = self.parts.get_mut(&of).filter(|part| part.number == number) else {
            return;
        };
        let prefix = part.prefix.clone();
        // Remember the old state, so that the code below can detect a lost or restored connection.
        // The publisher must be notified in both cases, even if this host's keys are unchanged.
        let answered = part.answers;
        match &message {
            FollowEvent::Reset(snapshot) => {
                (part.complete, part.answers, part.revision) = (true, true, snapshot.revision);
                self.channels.trust.check(part.since, &*self.store, snapshot.revision);
                let is_of_known_store = part.since.is_some() && matches!(of, Followed::Slot(_));
                if is_of_known_store && self.used.is_newer_than(snapshot) {
                    self.channels.trust.has_older_exports();
                }
            }
            FollowEvent::Changes(batch) => {
                part.answers = true;
                part.revision = part.revision.max(batch.revision);
            }
            FollowEvent::Lost(error) => {
                tracing::debug!(%error, prefix, "cannot watch the store");
                (part.answers, part.since) = (false, self.channels.trust.known());
                self.losses += 1;
                self.has_outage = true;
            }
        }
        let turned = answered != part.answers;
        let ours = of.is_own() && (self.take_own(&prefix, &message) || turned);
        if !of.is_own() {
            match message {
                FollowEvent::Reset(snapshot) => self.roster.replace(&prefix, snapshot),
                FollowEvent::Changes(batch) => self.roster.apply(batch.changes),
                FollowEvent::Lost(_) => false,
            };
        }
        if ours {
            // Nothing looks up single exports in this roster.
            self.own.take_changes();
            self.was_registered |= self.own.present(&self.host).is_some();
            self.has_outage |= self.has_lost_own_lease();
            self.follow_own();
            self.update_own();
        }
        self.fetch_bodies();
        self.note_incomplete();
    }

    /// Applies a message, but only to this host's own keys. Returns false if the message only
    /// concerns other hosts, such as `h10` for `h1`.
    fn take_own(&mut self, prefix: &str, message: &FollowEvent) -> bool {
        match message {
            FollowEvent::Reset(snapshot) => {
                let mut own = snapshot.clone();
                own.entries.retain(|entry| is_of(&entry.key, &self.host));
                self.own.replace(prefix, own);
                true
            }
            FollowEvent::Changes(batch) => {
                let key = |change: &Change| match change {
                    Change::Put(entry) => is_of(&entry.key, &self.host),
                    Change::Delete { key } => is_of(key, &self.host),
                };
                let own: Vec<Change> =
                    batch.changes.iter().filter(|change| key(change)).cloned().collect();
                let any = !own.is_empty() || batch.changes.is_empty();
                self.own.apply(own);
                any
            }
            FollowEvent::Lost(_) => true,
        }
    }

    fn fetch_bodies(&mut self) {
        self.fetching.want(self.roster.missing());
    }

    fn note_incomplete(&mut self) {
        let gone = |(name, present): (&HostName, bool)| (!present).then(|| name.clone());
        let incomplete: BTreeSet<HostName> = self.roster.incomplete().filter_map(gone).collect();
        self.incomplete.retain(|name, _| incomplete.contains(name));
        for name in incomplete {
            self.incomplete.entry(name).or_insert_with(Instant::now);
        }
    }

    /// Stops waiting for hosts that went offline while they were publishing, and uses the exports
    /// that they did write.
    fn accept_incomplete(&mut self) {
        let over = |since: &Instant| *since + PATIENCE <= Instant::now();
        let all: Vec<HostName> = self
            .incomplete
            .iter()
            .filter(|(_, since)| over(since))
            .map(|(name, _)| name.clone())
            .collect();
        for name in all {
            self.incomplete.remove(&name);
            // Give up on the missing exports only after every watched prefix has been read. Until
            // then, those exports may be in the store but not read yet.
            if self.all_read() {
                self.roster.accept(&name);
            }
        }
        self.note_incomplete();
    }

    fn update_own(&self) {
        let mut followed = self.parts.iter().filter(|(of, _)| of.is_own());
        let revision = |of: Followed| self.parts.get(&of).map_or(0, |part| part.revision);
        let slots = self.parts.iter().filter_map(|(of, part)| match of {
            Followed::Own(slot) => Some((slot.clone(), part.revision)),
            _ => None,
        });
        self.channels.own.send_replace(OwnRecords {
            current: followed.all(|(_, part)| part.complete && part.answers),
            losses: self.losses,
            exports_revision: revision(Followed::OwnPublisher),
            presence_revision: revision(Followed::OwnPresence),
            slots: slots.collect(),
            whole: self.own.is_complete(&self.host),
            own: self.own.own(&self.host),
            present: self.own.present(&self.host).cloned(),
            lifetimes: self.own.lifetimes(&self.host),
        });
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
        let registers = !self.noop && !self.channels.granted.borrow().is_decommissioned(&self.host);
        registers && self.was_registered && self.own.present(&self.host).is_none()
    }

    /// What to save beside the exports. `None` while the store is in doubt or has not been read.
    fn header(&self) -> Option<Header> {
        if !self.started || self.channels.trust.doubt().is_some() {
            return None;
        }
        Some(Header {
            store: self.store.identity(),
            revision: self.parts.values().map(|part| part.revision).max().unwrap_or_default(),
            saved_at: unix_now(),
            topics: self.used.topics().clone(),
        })
    }

    /// Gives all hosts new time during an outage and at its end. Returns whether the store works.
    fn note_outage(&mut self, is_live: bool) -> bool {
        let works = is_live && !self.has_lost_own_lease();
        if self.has_outage {
            self.used.note_outage(self.started_at.elapsed());
            self.has_outage = !works;
        }
        works
    }

    fn update_used(&mut self) {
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
            wanting: &rules.wanting,
            followed: &rules.topics,
            read: &read,
            now: self.started_at.elapsed(),
        };
        self.used.update(&mut self.roster, reader);
    }

    /// Saves the changes since the last view, and then sends a new one.
    async fn update_view(&mut self) {
        self.started |= self.all_read();
        if !self.started {
            return self.clock.set_running(false);
        }
        let doubt = self.channels.trust.doubt();
        let answers = self.shown_parts().all(|(_, part)| part.answers || !part.complete);
        let is_live = answers && doubt.is_none();
        let works = self.note_outage(is_live);
        if doubt.is_none() {
            self.update_used();
        }
        self.clock.set_running(works && self.used.overdue_host().is_some());

        // A store in doubt changes nothing: the view keeps its exports and their topics.
        let Some(header) = self.header() else { return self.send_doubt() };
        let revision = header.revision;
        if is_live {
            self.channels.trust.set_known(Some(StoreVersion { store: header.store, revision }));
        }
        let changed = self.used.take_changes();
        if let Some(file) = &mut self.file {
            file.save(&self.used, &changed, header).await;
        }
        let state = if is_live { StoreState::Live } else { StoreState::Stale };
        self.send_view(state, revision, &changed);
    }

    fn send_doubt(&self) {
        let doubt = self.channels.trust.doubt();
        self.channels.views.send_if_modified(|view| {
            view.since.get_or_insert_with(unix_now);
            view.state = StoreState::Stale;
            std::mem::replace(&mut view.doubt, doubt.clone()) != doubt
        });
    }

    /// Why the exports will change without another write to the store.
    fn waits_for(&self) -> Option<String> {
        if self.roster.is_downloading() {
            return Some("a large export is being downloaded".to_owned());
        }
        let host = self.used.overdue_host()?;
        Some(format!("the lease of {host} has ended, and that host has time to register again"))
    }

    fn send_view(&self, state: StoreState, revision: i64, changed: &BTreeSet<Address>) {
        let mut new = ExportsView {
            state,
            awaited: self.used.awaited(),
            slots: self.used.topics().clone(),
            known: true,
            partial: self.roster.incomplete().any(|(_, present)| present),
            waits_for: self.waits_for(),
            unsaved: self.file.as_ref().and_then(ExportsFile::failure),
            ..ExportsView::default()
        };
        if self.knows_hosts() {
            new.hosts = self.roster.present_hosts();
            new.digest = self.roster.digest();
        }
        self.channels.views.send_if_modified(|view| {
            if state == StoreState::Stale {
                new.since = Some(view.since.unwrap_or_else(unix_now));
            }
            // Neither the list nor the revision takes part in the comparison.
            let mut exports = std::mem::take(&mut view.exports);
            new.revision = view.revision;
            let differs = new != *view || !changed.is_empty();
            if differs {
                *view = ExportsView { revision, ..new };
            }
            self.used.catch_up(&mut exports, changed);
            view.exports = exports;
            differs
        });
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
