//! The exports in the store: which there are, when they expire, and why a host collects.

use std::collections::{BTreeMap, BTreeSet};

use super::words::{News, Reason};
use super::world::{Host, World};
use crate::view::observation::{Action, Event, RESOURCES_MAX};
use quorate_protocol::snapshot::ExportReport;

/// For this many milliseconds, a written export counts as the cause of what hosts collect.
const DELIVERY: u64 = 3_000;
/// A host that reaches the store again reads it within this many milliseconds.
const RECONNECTION: u64 = 20_000;

/// What one host exports, and how it stands with the store.
#[derive(Debug, Default)]
pub(super) struct Exporter {
    /// The exports that its events have named since the last list of the store.
    unlisted: BTreeSet<String>,
    /// The time of its last export event, and what that means for a collecting host.
    last_write: Option<(u64, Reason)>,
    /// Since when it cannot renew its exports.
    silent_since: Option<u64>,
    /// Whether the story has told of their expiry.
    has_expired: bool,
    /// When it has last applied exports.
    last_collection: u64,
    /// When its last silence has ended.
    returned: Option<u64>,
}

impl World {
    /// Notes which hosts have lost or regained the store.
    pub(super) fn review_contacts(&mut self, t: u64) {
        // Without a quorum, every host is silent, and none is to blame.
        let has_quorum = self.has_quorum();
        let contacts = Vec::from_iter(self.hosts.iter().map(|(name, host)| {
            host.is_alive() && (!has_quorum || self.is_real() || self.reaches_store(name))
        }));
        for (host, is_in_contact) in self.hosts.values_mut().zip(contacts) {
            let exporter = &mut host.exporter;
            if !is_in_contact {
                exporter.silent_since.get_or_insert(t);
            } else if exporter.silent_since.take().is_some() {
                exporter.has_expired = false;
                exporter.returned = Some(t);
            }
        }
    }

    fn is_silent(&self, host: &str) -> bool {
        self.hosts.get(host).is_some_and(|host| host.exporter.silent_since.is_some())
    }

    /// The earliest time at which an export expires, unless its host renews it.
    pub(super) fn expiry(&self, export: &ExportReport) -> Option<u64> {
        let silent_since = self.hosts.get(&self.node(&export.from))?.exporter.silent_since?;
        // A new leader gives each export its whole lifetime again.
        Some(silent_since.max(self.leader_since).saturating_add(export.lifetime? * 1_000))
    }

    /// The exports that no list of the store has confirmed yet. A recording of 0.10 has only these,
    /// and those of a host that is down count there while another host still uses them.
    pub(super) fn unlisted_exports(&self) -> BTreeSet<(String, String)> {
        let mut exports = BTreeSet::new();
        for (name, host) in self.hosts.iter().filter(|(name, _)| !self.is_silent(name)) {
            exports.extend(host.exporter.unlisted.iter().map(|id| (name.clone(), id.clone())));
            for (from, ids) in &host.collected.exports {
                exports.extend(ids.iter().map(|id| (self.node(from), id.clone())));
            }
        }
        exports
    }

    /// Applies the event of a published or withdrawn export.
    pub(super) fn write_export(&mut self, name: &str, event: &Event, t: u64) -> Option<News> {
        let id = event.subject.clone();
        let is_published = event.action == Action::Published;
        let is_this = |export: &ExportReport| export.from == name && export.id == id;
        let exporter = &mut self.hosts.get_mut(name)?.exporter;
        let was_there = exporter.unlisted.contains(&id) || self.exports.iter().any(is_this);
        if !is_published {
            exporter.unlisted.remove(&id);
        } else if exporter.unlisted.len() < RESOURCES_MAX {
            exporter.unlisted.insert(id.clone());
        }
        let reason = match (is_published, was_there) {
            (true, true) => Reason::Changed,
            (true, false) => Reason::Stored,
            (false, _) => Reason::Withdrawn,
        };
        exporter.last_write = Some((t, reason));

        // The list of the store follows at the end of the burst, but its row belongs to this step.
        let row = self.upcoming_exports.iter().find(|export| is_this(export));
        if !is_published || row.is_some() {
            self.exports.retain(|export| !is_this(export));
            self.exports.extend(row.filter(|_| is_published).cloned());
        }
        Some(News::Exports(is_published, id))
    }

    /// Replaces the list of the store. Returns the expiries that are not told yet.
    pub(super) fn replace_exports(&mut self, new: Vec<ExportReport>) -> Vec<(News, String)> {
        let kept = BTreeSet::from_iter(new.iter().map(|export| (&export.from, &export.id)));
        let old = std::mem::take(&mut self.exports);
        let gone = old.iter().filter(|export| !kept.contains(&(&export.from, &export.id)));

        let mut news = Vec::new();
        for from in BTreeSet::from_iter(gone.map(|export| &export.from)) {
            let name = self.node(from);
            if self.is_silent(&name) && !self.note_expiry(&name) {
                news.push((News::Because(Reason::Expired), name));
            }
        }
        self.exports = new;
        self.hosts.values_mut().for_each(|host| host.exporter.unlisted.clear());
        news
    }

    /// Returns whether the expiry was known already.
    fn note_expiry(&mut self, name: &str) -> bool {
        let Some(host) = self.hosts.get_mut(name) else { return true };
        std::mem::replace(&mut host.exporter.has_expired, true)
    }

    /// Whether a host applies what it has missed, and not something that its `sources` have done
    /// since its return.
    fn is_catching_up(&self, name: &str, sources: &BTreeSet<String>, t: u64) -> bool {
        let returned = self.hosts.get(name).and_then(|host| host.exporter.returned);
        let Some(returned) = returned.filter(|returned| t < returned + RECONNECTION) else {
            return false;
        };
        let others = sources.iter().filter(|source| *source != name);
        others.filter_map(|source| self.hosts.get(source)).all(|Host { exporter, .. }| {
            let last_news = exporter.returned.max(exporter.last_write.map(|(at, _)| at));
            exporter.silent_since.max(last_news) <= Some(returned)
        })
    }

    /// Explains why a host applies exports, from the hosts that it collects from `before` and
    /// `after`. Each reason comes with the host that it is about.
    pub(super) fn reasons_to_collect(
        &mut self,
        name: &str,
        [before, after]: [&BTreeSet<String>; 2],
        t: u64,
    ) -> Vec<(News, String)> {
        let nodes =
            |names: &BTreeSet<String>| BTreeSet::from_iter(names.iter().map(|it| self.node(it)));
        let before = nodes(before);
        let after = nodes(after);
        if self.is_catching_up(name, &after, t) {
            return vec![(News::Because(Reason::Reconnected), name.to_owned())];
        }

        let Some(host) = self.hosts.get_mut(name) else { return Vec::new() };
        let last_collection = std::mem::replace(&mut host.exporter.last_collection, t);
        let earliest_write = last_collection.max(t.saturating_sub(DELIVERY));

        let mut reasons = BTreeMap::new();
        for source in before.union(&after) {
            let last_write = self.hosts.get(source).and_then(|host| host.exporter.last_write);
            let recent =
                last_write.filter(|(at, _)| *at >= earliest_write).map(|(_, reason)| reason);
            let reason = match (before.contains(source), after.contains(source)) {
                (true, false) if self.is_silent(source) => Some(Reason::Expired),
                (true, false) => Some(Reason::Withdrawn),
                (false, true) => recent.map(|_| Reason::Stored),
                _ => recent,
            };
            reasons.extend(reason.map(|reason| (source.clone(), reason)));
        }
        // The first export of a known source is usually old news that has crossed the last change.
        let is_old_news =
            |source: &String, reason: &Reason| *reason == Reason::Stored && before.contains(source);
        if !reasons.iter().all(|(source, reason)| is_old_news(source, reason)) {
            reasons.retain(|source, reason| !is_old_news(source, reason));
        }
        // A new rule finds exports that have been there for long.
        if reasons.is_empty() {
            reasons
                .extend(after.difference(&before).map(|source| (source.clone(), Reason::Stored)));
        }
        // The status that shows a lost source can come in another burst than the change.
        if reasons.is_empty() {
            for (source, Host { exporter, .. }) in &self.hosts {
                if exporter.has_expired && exporter.silent_since > Some(last_collection) {
                    reasons.insert(source.clone(), Reason::Expired);
                }
            }
        }

        let mut news = Vec::new();
        for (source, reason) in reasons {
            if reason == Reason::Expired {
                self.note_expiry(&source);
            }
            news.push((News::Because(reason), source));
        }
        news
    }
}
