//! Notes what the collecting hosts lose by a change, and how many undos that makes on each host.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use super::Checked;
use super::parts::Part;
use crate::fleet::known::Known;
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_base::spec::rule::mention;
use quorate_exchange::deploy::consent;
use quorate_exchange::deploy::harm::HarmfulChange;
use quorate_exchange::deploy::preview::{Difference, Preview, ResourceChange};
use quorate_exchange::turns::restarts_after_removal;
use quorate_resources::gate::{Risk, needs_confirmation};
use quorate_resources::ledger::{self, Hold, Owner};
use quorate_resources::undo;
use quorate_template::matching::Globs;

impl Checked {
    /// Returns the exports, topics and hosts that this change withdraws.
    pub(super) fn note_withdrawals(
        &mut self,
        preview: &Preview<'_>,
        known: &Known,
        removed_host: Option<&HostName>,
    ) -> BTreeSet<String> {
        self.withdrawals = preview.withdrawals(&consent::withdrawn(&known.deploys));
        let leaving = self.withdrawals.iter().filter(|(_, is_withdrawn)| **is_withdrawn);
        leaving.map(|(path, _)| path.clone()).chain(removed_host.map(HostName::to_string)).collect()
    }

    /// Notes the collected resources that a host with the site `new` undoes.
    pub(super) fn note_uncollected(
        &mut self,
        host: &HostName,
        new: &Part,
        withdrawn: &BTreeSet<String>,
        preview: &Preview<'_>,
    ) {
        if withdrawn.is_empty() || new.undo.rules.is_empty() {
            return;
        }
        for (id, from) in preview.uncollected(host, &new.undo.rules) {
            if from.is_withdrawn(|path| withdrawn.contains(path))
                && ledger::of(id.kind()).is_some()
                && !new.undo.forgets(&id.to_string(), &[])
            {
                self.uncollected.entry(host.clone()).or_default().push(id);
            }
        }
    }

    /// What each host undoes, of its own resources and of the collected ones.
    pub(crate) fn all_undone(&self) -> BTreeMap<HostName, Vec<ResourceId>> {
        let mut all = self.undone.clone();
        for (host, resources) in self.uncollected.iter().filter(|(_, all)| !all.is_empty()) {
            all.entry(host.clone()).or_default().extend(resources.iter().cloned());
        }
        all
    }

    /// Marks these resources in the sorted changes of a host.
    pub(super) fn list_uncollected(&self, host: &HostName, changes: &mut [ResourceChange]) {
        let Some(uncollected) = self.uncollected.get(host) else { return };
        for change in changes.iter_mut().filter(|change| change.what == Difference::Dropped) {
            if uncollected.binary_search(&change.id).is_ok() {
                change.what = Difference::Removed;
            }
        }
    }

    /// Consent reaches a host in the record of its deploy. A host that gets none asks by itself.
    pub(super) fn hold_unrecorded_harms(&mut self, host: &HostName) {
        let is_undo = |change: &HarmfulChange| {
            change.host == *host
                && matches!(change.effect, Risk::StopsService | Risk::RemovesPackage)
        };
        for change in self.harms.changes.extract_if(.., is_undo) {
            let id = Owner::parse(&change.subject);
            self.uncollected.entry(host.clone()).or_default().retain(|other| *other != id);
            self.held.entry(host.clone()).or_default().insert(id, Hold::Unconfirmed.to_string());
        }
    }

    /// Notes the rules that lose their result, or a part of it through a probable typo.
    pub(super) fn note_emptied_rules(
        &mut self,
        host: &HostName,
        preview: &Preview<'_>,
        known: &Known,
    ) {
        for rule in preview.emptied_rules(host) {
            self.add_harm(host, Risk::EmptiesRule, mention(&shown(&rule)), false);
        }

        let is_known = |name: &str| {
            let pattern = Globs::new(&[name.to_owned()]);
            pattern.is_ok_and(|glob| known.hosts.keys().any(|host| glob.matches(host.as_str())))
        };
        for (rule, name) in preview.misspelt_rules(host, is_known) {
            let subject = format!("a part of the result of {}", mention(&shown(&rule)));
            self.add_harm(host, Risk::UndoesByName, subject.clone(), false);
            self.harms.unmatched_names.insert(subject, name);
        }
    }

    /// No guard keeps the exports of a removed host, and `min_up` no longer counts it.
    pub(super) fn note_removal(
        &mut self,
        host: &HostName,
        removed: &HostName,
        preview: &Preview<'_>,
        known: &Known,
    ) {
        for rule in preview.shrunk_rules(host) {
            self.add_harm(host, Risk::ShrinksRule, mention(&shown(&rule)), false);
        }
        let changes = LazyCell::new(|| preview.changes(host).unwrap_or_default().changes);
        let is_refreshed = |resource: &str| {
            changes.iter().any(|change| {
                matches!(change.what, Difference::Refreshed(_)) && change.id.to_string() == resource
            })
        };
        for service in restarts_after_removal(&known.hosts, host, removed, is_refreshed) {
            self.add_harm(host, Risk::RestartsService, service, false);
        }
    }

    /// Call this once all undos of the host are known.
    pub(super) fn note_many_undos(&mut self, host: &HostName) {
        let lists = [self.undone.get(host), self.uncollected.get(host)];
        let all = Vec::from_iter(lists.into_iter().flatten().flatten().map(ToString::to_string));
        self.most_undone = self.most_undone.max(all.len());
        if all.len() > undo::LIMIT && needs_confirmation(Risk::UndoesMany, self.occasion(host)) {
            for resource in all {
                self.add_harm(host, Risk::UndoesMany, resource, false);
            }
        }
    }
}
