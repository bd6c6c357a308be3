//! Notes what the collecting hosts lose by a change, and how many undos that makes on each host.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::parts::Part;
use super::{Checked, parallel};
use crate::known::Known;
use crate::plan::preview::{Difference, Preview, ResourceChange};
use crate::plan::turns::restarts_after_removal;
use quorate_base::ident::{HostName, ResourceId, shown};
use quorate_base::spec::rule::mention;
use quorate_engine::undo;
use quorate_exchange::deploys::confirmation;
use quorate_exchange::deploys::destructive::DestructiveChange;
use quorate_kinds::kind;
use quorate_kinds::ledger::{Hold, Owner};
use quorate_kinds::risk::{Risk, needs_confirmation};
use quorate_template::matching::Globs;

/// The number of the newest deploy, or 0.
pub(super) fn newest_deploy(known: &Known) -> u64 {
    known.deploys.iter().next_back().map_or(0, |(id, _)| id)
}

impl Checked {
    /// Notes what the change withdraws, and which rules of the `collectors` it empties or shrinks.
    /// Afterwards, the preview shows the guards as they are once the user has confirmed that.
    pub(super) fn note_withdrawals(
        &mut self,
        preview: &mut Preview<'_>,
        known: &Known,
        collectors: &[&HostName],
    ) {
        let by_deploys = confirmation::withdrawn(&known.deploys);
        let mut withdrawn = known.site.withdrawn(&by_deploys, newest_deploy(known));
        self.withdrawals = preview.withdrawals(&withdrawn);

        let losses = parallel::map(collectors, |(): &mut (), host| preview.rule_losses(host));
        for (host, losses) in collectors.iter().zip(losses) {
            for rule in losses.emptied {
                self.add_harm(host, Risk::EmptiesRule, mention(&shown(&rule)), false);
            }
            for rule in losses.shrunk {
                self.add_harm(host, Risk::ShrinksRule, mention(&shown(&rule)), false);
            }
            self.withdrawals.extend(losses.drops.into_iter().map(|entry| (entry, true)));
        }

        for (path, has_left) in &self.withdrawals {
            if *has_left {
                withdrawn.insert(path.clone());
            } else {
                withdrawn.remove(path);
            }
        }
        preview.withdrawn = Arc::new(withdrawn);
    }

    /// Adds what labels and the policy have withdrawn since the last deploy. The hosts read that
    /// only until they run the next one.
    pub(super) fn take_over_withdrawals(&mut self, known: &Known) {
        for (path, has_left) in known.site.withdrawals_since(newest_deploy(known)) {
            self.withdrawals.entry(path.clone()).or_insert(has_left);
        }
    }

    /// Notes the collected resources that a host undoes when it changes from `old` to `new`.
    pub(super) fn note_uncollected(
        &mut self,
        host: &HostName,
        [old, new]: [&Part; 2],
        preview: &Preview<'_>,
    ) {
        for (id, from) in preview.uncollected(host, &old.undo) {
            let rule = from.rule.as_str();
            let roles = &old.undo.rules[rule];
            let stays = kind::find_undo(id.kind()).is_none()
                || new.undo.keeping_rules.contains(rule)
                || new.undo.forgets(&id.to_string(), roles);
            if stays {
                continue;
            }

            let has_lost_rule = new.undo.rules.get(rule) != Some(roles);
            if has_lost_rule && new.undo.is_emptied(roles) {
                self.held.entry(host.clone()).or_default().insert(id, Hold::EmptyRole.to_string());
                continue;
            }
            if has_lost_rule {
                self.lost_rules.entry(host.clone()).or_default().insert(id.clone(), from.rule);
            }
            // Only the host knows whether the undo brings back a state from before quorate.
            if !std::ptr::eq(old, new) {
                self.ask_without_undos(host);
            }
            self.uncollected.entry(host.clone()).or_default().push(id);
        }
    }

    /// What each host undoes, of its own resources and of the collected ones.
    pub fn all_undone(&self) -> BTreeMap<HostName, Vec<ResourceId>> {
        let mut all = self.undone.clone();
        for (host, resources) in self.uncollected.iter().filter(|(_, all)| !all.is_empty()) {
            // The answer of a host has the resources that its new rules deselect.
            let answered = self.forecasts.get(host);
            let is_open = |id: &&ResourceId| answered.is_none_or(|all| !all.contains_key(id));
            all.entry(host.clone()).or_default().extend(resources.iter().filter(is_open).cloned());
        }
        all.retain(|_, resources| !resources.is_empty());
        all
    }

    /// Marks these resources in the sorted changes of a host.
    pub(super) fn list_uncollected(&self, host: &HostName, changes: &mut [ResourceChange]) {
        let Some(uncollected) = self.uncollected.get(host) else { return };
        for change in changes.iter_mut().filter(|change| change.what == Difference::Dropped) {
            if uncollected.binary_search(&change.id).is_ok() {
                change.what = Difference::Undone { is_partial: false };
            }
        }
    }

    /// Consent reaches a host in the record of its deploy. A host that gets none asks by itself.
    pub(super) fn hold_unrecorded_harms(&mut self, host: &HostName) {
        let is_undo = |change: &DestructiveChange| {
            change.host == *host
                && matches!(change.effect, Risk::StopsService | Risk::RemovesPackage)
        };
        for change in self.harms.changes.extract_if(.., is_undo) {
            let id = Owner::parse(&change.subject);
            self.uncollected.entry(host.clone()).or_default().retain(|other| *other != id);
            self.held.entry(host.clone()).or_default().insert(id, Hold::Unconfirmed.to_string());
        }
    }

    /// Notes the rules that lose a part of their result through a probable typo.
    pub(super) fn note_misspelt_rules(
        &mut self,
        host: &HostName,
        preview: &Preview<'_>,
        known: &Known,
    ) {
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

    /// `min_up` no longer counts a removed host.
    pub(super) fn note_removal(
        &mut self,
        host: &HostName,
        removed: &HostName,
        preview: &Preview<'_>,
        known: &Known,
    ) {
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
