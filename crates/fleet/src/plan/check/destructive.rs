//! Gathers what [`quorate_exchange::deploys::destructive`] needs for each host.
//!
//! To notice that a deleted user would return, the command expands earlier deploys again. A list of
//! deletions in each deploy would be faster, but older deploys would lack it.

use std::collections::{BTreeMap, BTreeSet};

use super::parts::{Part, Parts};
use super::{Checked, Switch};
use crate::CommandError;
use crate::known::{Known, read_directory};
use crate::plan::preview::{Difference, Preview, ResourceChange};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, UndoWhen};
use quorate_base::store::Store;
use quorate_exchange::deploys::destructive::{DestructiveChange, Inventory, NewAccess};
use quorate_kinds::builtin::file::copied_mode::follows_source;
use quorate_kinds::kind::{self, Damage, Passage, Stake, str_field};
use quorate_kinds::ledger::history::site_subject;
use quorate_kinds::risk::{Occasion, Risk, Trigger, needs_confirmation};

/// The search for removed users and keys ends after this many expansions of earlier deploys.
const EXPANSIONS_MAX: usize = 3000;
/// It also ends after this many bytes of earlier deploys.
const BYTES_MAX: u64 = 64 << 20;

/// Adds the resources of a graph file that `host` applies itself.
fn with_declared(
    mut inventory: Inventory,
    part: Option<&Part>,
    host: &HostName,
    known: &Known,
) -> Inventory {
    let Some(program) = part.and_then(|part| part.program.as_ref()) else { return inventory };
    let me = known.preview(host, |host| host.me.clone());
    for spec in &program.resources {
        let is_hidden = spec.export.as_ref().is_some_and(|export| export.hidden);
        if !is_hidden && !spec.meta.noop && spec.exists_on(&me) {
            inventory.add(&spec.id, &spec.fields);
        }
    }
    inventory
}

/// The resources of a graph file that name a version.
fn pins(part: &Part) -> impl Iterator<Item = (&ResourceId, &Fields)> {
    let resources = part.program.iter().flat_map(|program| &program.resources);
    resources.map(|spec| (&spec.id, &spec.fields)).filter(|(id, fields)| {
        kind::find_undo(id.kind()).is_some_and(|undo| undo.pins_version(fields))
    })
}

/// The resources of a graph file that delete a path, or the unmanaged files below it.
fn deleting(part: &Part) -> impl Iterator<Item = &ResourceId> {
    let resources = part.program.iter().flat_map(|program| &program.resources);
    let deleting = resources.filter(|spec| kind::deletes_files(&spec.id, &spec.fields));
    deleting.filter(|spec| !spec.meta.noop).map(|spec| &spec.id)
}

impl Checked {
    /// Notes whether the current or the next deploy of a host has `confirm: true`. Both count,
    /// because an outdated copy of the site may lack the key.
    pub(super) fn note_confirm(&mut self, host: &HostName, deploys: [Option<&Parts>; 2]) {
        let [old, new] = deploys
            .map(|parts| parts.and_then(|it| it.site_of(host)).is_some_and(|site| site.confirms()));
        if old || new {
            self.confirming.insert(host.clone());
        }
        if old && !new && deploys[1].is_some() {
            self.unguarded.push(host.clone());
        }
    }

    pub(super) fn occasion(&self, host: &HostName) -> Occasion {
        let trigger = if self.harms.is_rollback { Trigger::Rollback } else { Trigger::Site };
        Occasion { trigger, confirms: self.confirming.contains(host) }
    }

    /// `is_guess` says that the answer of the host decides.
    pub(super) fn add_harm(
        &mut self,
        host: &HostName,
        effect: Risk,
        subject: String,
        is_guess: bool,
    ) {
        let change = DestructiveChange::new(host, effect, subject, self.occasion(host));
        if is_guess {
            self.harms.guessed.insert(change.clone());
        }
        self.harms.changes.insert(change);
    }

    /// Notes the resources of `old` whose undo or rollback may give access back. In a rollback,
    /// the host must also say whether it can get the earlier versions.
    pub(super) fn note_reopenings(
        &mut self,
        host: &HostName,
        old: &Part,
        new: Option<&Part>,
        is_rollback: bool,
    ) {
        if !is_rollback && old.undo.resources.is_empty() {
            return;
        }
        // Only the ledger knows what the deploys between the two compared ones have left behind.
        if is_rollback && old.is_site {
            self.questioned.insert(host.clone());
        }
        let next = new.and_then(|part| part.program.as_ref());
        let next = next.iter().flat_map(|program| &program.resources);
        let mut changing: BTreeMap<&ResourceId, &Fields> =
            next.map(|spec| (&spec.id, &spec.fields)).collect();
        let undone = BTreeSet::from_iter(self.undone.get(host).cloned().unwrap_or_default());

        for spec in old.program.iter().flat_map(|program| &program.resources) {
            let is_changed = changing.get(&spec.id).is_some_and(|fields| **fields != spec.fields);
            if !is_changed {
                changing.remove(&spec.id);
            }
            // A file that leaves a copied directory is undone, although its resource stays.
            let is_copy = str_field(&spec.fields, "source").is_some_and(|path| path.ends_with('/'));
            let may_lose_files = is_copy && old.undo.when(&spec.id) == UndoWhen::Gone;
            // Only the host knows whether such a file has replaced an original.
            if is_changed && may_lose_files {
                self.questioned.insert(host.clone());
            }
            let goes_back =
                undone.contains(&spec.id) || (is_changed && (is_rollback || may_lose_files));
            let undo = kind::find_undo(spec.id.kind()).filter(|_| goes_back);
            let harm =
                undo.and_then(|undo| undo.may_restore(&spec.id, &spec.fields, Passage::Leaves));
            match harm {
                // [`Inventory::effects`] has the keys that return.
                Some(Risk::Reopens) if Damage::of(spec.id.kind()).stake == Some(Stake::Key) => {}
                Some(harm) if is_rollback => {
                    self.questioned.insert(host.clone());
                    self.add_harm(host, harm, spec.id.to_string(), true);
                }
                // Most such files are new, and their removal ends an access. It must not wait for
                // a question about a host that is offline.
                Some(Risk::RestoresSudoRule | Risk::RestoresSshSetting) => {
                    self.questioned.insert(host.clone());
                    self.doubtful.entry(host.clone()).or_default().push(spec.id.clone());
                }
                _ => {}
            }
        }

        for (id, fields) in changing.into_iter().filter(|_| is_rollback) {
            let Some(undo) = kind::find_undo(id.kind()) else { continue };
            if undo.pins_version(fields) || undo.may_restore(id, fields, Passage::Returns).is_some()
            {
                self.questioned.insert(host.clone());
                self.judged_by_hosts.insert((host.clone(), id.clone()));
            }
        }
    }

    /// Asks a host that gets a new version of a package whether a rollback could take that back.
    pub(super) fn note_upgrades(&mut self, host: &HostName, old: &Part, new: &Part) {
        let earlier = BTreeMap::from_iter(pins(old));
        let has_new_pin = pins(new).any(|(id, fields)| earlier.get(id) != Some(&fields));
        if has_new_pin {
            self.ask_without_undos(host);
        }
    }

    /// Asks a host with copies whether one of them would get more readers. An earlier deploy or
    /// version may have left it private, so the two sites cannot tell.
    pub(super) fn note_copies(&mut self, host: &HostName, new: &Part) {
        let mut resources = new.program.iter().flat_map(|program| &program.resources);
        if new.is_site && resources.any(|spec| follows_source(&spec.id, &spec.fields)) {
            self.ask_without_undos(host);
        }
    }

    pub(super) fn ask_without_undos(&mut self, host: &HostName) {
        if self.questioned.insert(host.clone()) {
            self.asked_without_undos.insert(host.clone());
        }
    }

    /// Notes the fields whose loss changes the host without any undo.
    pub(super) fn note_dropped_fields(&mut self, host: &HostName, old: &Part, new: &Part) {
        let is_site = old.is_site;
        let (Some(old), Some(new)) = (&old.program, &new.program) else { return };
        let earlier = BTreeMap::from_iter(old.resources.iter().map(|it| (&it.id, &it.fields)));

        for spec in &new.resources {
            let Some(fields) = earlier.get(&spec.id).filter(|old| ***old != spec.fields) else {
                continue;
            };
            if is_site && kind::drops_once(fields, &spec.fields) {
                self.ask_without_undos(host);
                self.add_harm(host, Risk::Overwrites, spec.id.to_string(), true);
            }
            let undo = kind::find_undo(spec.id.kind());
            // Only the host knows whether the old text of an access is the agent's, or stays.
            let replaces_access = undo.is_some_and(|undo| {
                undo.rewrites(fields, &spec.fields)
                    && undo.may_restore(&spec.id, fields, Passage::Returns).is_some()
            });
            if (is_site && replaces_access)
                || undo.is_some_and(|undo| undo.may_return_by_edit(fields, &spec.fields))
            {
                self.ask_without_undos(host);
            }
        }
    }

    /// Notes the deletions that a site declares anew, if it wants to be asked about them.
    pub(super) fn note_deletions(&mut self, host: &HostName, old: Option<&Part>, new: &Part) {
        if !needs_confirmation(Risk::Deletes, self.occasion(host)) {
            return;
        }
        let earlier = BTreeSet::from_iter(old.into_iter().flat_map(deleting));
        for id in deleting(new).filter(|id| !earlier.contains(id)) {
            self.add_harm(host, Risk::Deletes, id.to_string(), false);
        }
    }

    /// Notes a deploy that takes a host from a site with resources. It may be the wrong directory,
    /// or the wrong cluster.
    pub(super) fn note_replaced_site(&mut self, host: &HostName, old: &Part, new: Option<&Part>) {
        let Some(program) = old.program.as_ref().filter(|_| old.is_site) else { return };
        let is_other =
            new.is_none_or(|new| new.program.as_ref().is_some_and(|it| it.name != program.name));
        let is_empty = program.resources.is_empty() && program.collect.is_empty();
        if is_other && !is_empty && !self.harms.is_rollback {
            self.add_harm(host, Risk::ReplacesSite, site_subject(&program.name), false);
        }
    }

    /// Notes the secrets that get an earlier value in a rollback. That value may have leaked.
    pub(super) fn note_replaced_secrets(
        &mut self,
        host: &HostName,
        deploys: [Option<&Parts>; 2],
        known: &Known,
    ) {
        let [Some(current), Some(earlier)] = deploys.map(|parts| parts?.site_of(host)) else {
            return;
        };
        if !self.harms.is_rollback {
            return;
        }
        let current = known.preview(host, |host| current.secrets_of(host));
        for secret in known.preview(host, |host| earlier.secrets_of(host)) {
            let mut versions = current.iter().filter(|other| other.variable == secret.variable);
            if versions.any(|other| other.encrypted != secret.encrypted) {
                let subject = format!("{} ({})", secret.variable, secret.path);
                self.add_harm(host, Risk::RestoresSecret, subject, false);
            }
        }
    }

    /// Notes the harm to a host that changes from `old` to `new`, with these `fates`.
    pub(super) fn note_harms(
        &mut self,
        host: &HostName,
        [old, new]: [Option<&Part>; 2],
        fates: &[ResourceChange],
        preview: &Preview<'_>,
        known: &Known,
    ) {
        let [before, after] = preview.collected_inventories(host);
        let before = with_declared(before, old, host, known);
        let after = with_declared(after, new, host, known);

        let undone = fates.iter().filter(|fate| matches!(fate.what, Difference::Undone { .. }));
        let undone: BTreeSet<&ResourceId> =
            undone.map(|fate| &fate.id).filter(|id| self.hold(host, id).is_none()).collect();
        let uncollected = self.uncollected.get(host).cloned().unwrap_or_default();
        let all_undone = undone.iter().copied().chain(&uncollected).collect();
        for (effect, id) in before.effects(&after, &all_undone) {
            // A host does not know yet that an export will be withdrawn.
            let is_guess = undone.contains(&id) && !after.removes(&id);
            self.add_harm(host, effect, id.to_string(), is_guess);
        }

        let policy = old.map(|old| old.undo.clone()).unwrap_or_default();
        self.new_access.insert(host.clone(), NewAccess::between(&before, &policy, &after));
    }

    /// Looks for the new users and keys in the earlier deploys, the newest first.
    pub(super) async fn note_returning_access(
        &mut self,
        store: &dyn Store,
        known: &Known,
        switches: &BTreeMap<&HostName, Switch>,
    ) -> Result<(), CommandError> {
        let is_rollback = self.harms.is_rollback;
        let mut searches = std::mem::take(&mut self.new_access);
        let mut expansions = 0;
        let mut bytes = 0_u64;
        for (id, record) in known.deploys.active().rev() {
            let mut hosts = Vec::new();
            for (host, search) in &searches {
                if search.is_open() && Some(id) < switches[host].before && record.is_for(host) {
                    hosts.push(host.clone());
                }
            }
            if hosts.is_empty() {
                continue;
            }
            if expansions >= EXPANSIONS_MAX || bytes >= BYTES_MAX {
                break;
            }
            expansions += hosts.len();
            bytes = bytes.saturating_add(record.size);

            let Ok(directory) = read_directory(store, &known.deploys, id).await? else { continue };
            let parts = Parts::of(directory, None, &hosts, &Vec::from_iter(&hosts), known);
            for host in &hosts {
                if let Some((search, part)) = searches.get_mut(host).zip(parts.of_host(host)) {
                    let earlier = with_declared(Inventory::default(), Some(part), host, known);
                    search.compare(&earlier, &part.undo);
                }
            }
        }

        for (host, search) in searches {
            for id in search.returning(is_rollback) {
                // The host knows whether the user or the key has really gone.
                let is_guess = self.judged_by_hosts.contains(&(host.clone(), id.clone()));
                self.add_harm(&host, Risk::RestoresAccess, id.to_string(), is_guess);
                // The answer says whether the account has gone, or only one of its groups.
                if !is_rollback && id.kind() == "user" {
                    self.ask_without_undos(&host);
                }
            }
        }
        Ok(())
    }
}
