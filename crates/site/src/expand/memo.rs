//! Keeps the results of the last expansion, so that the next one repeats only the work whose
//! inputs have changed.

use std::collections::HashMap;
use std::sync::Arc;

use super::assemble::assemble_program;
use super::declaration::{Declaration, DeclarationKind};
use super::evaluate::Input;
use super::expanded::{Expanded, Item, ItemResult, one_line};
use super::filler::Context;
use super::patch::Assembled;
use super::placed::Walk;
use super::role::Role;
use super::{Expansion, Host, undo_policy};
use crate::yaml::program::checks::CheckedProgram;
use quorate_base::spec::UndoPolicy;
use quorate_engine::graph::{PackageOrder, ResourceSpec};

/// The results of the last expansion. Use a memo with one version of a site only. Hosts can share
/// it, and then share the resources that they have in common.
#[derive(Default)]
pub struct Memo {
    /// For each use of a role, an entry for each of its declarations.
    entries: HashMap<String, RoleEntries>,
    /// The same from the site's previous version, until the first expansion.
    inherited: HashMap<String, RoleEntries>,
    last: Option<Assembled>,
    /// Counts the programs.
    pub version: u64,
    last_checked: Option<CheckedProgram>,
    /// What the last expansion says about undoing.
    pub undo: Arc<UndoPolicy>,
    /// The packages that the last expansion has above its commands and accounts.
    pub package_order: Arc<PackageOrder>,
    pub mcl: super::mcl::Uses,
    /// Terms of `groups` and `hosts` that count as matches, to see what a typo has caused.
    pub assumed_terms: Vec<String>,
    /// The roles that the site itself has given the host in the last expansion, in their order.
    pub roles: Vec<String>,
    /// The groups of that host.
    pub groups: Vec<String>,
}

impl Memo {
    /// Lets the first expansion use what the site's previous version has found out.
    pub fn inherit(&mut self, old: &Memo) {
        self.mcl.inherit(&old.mcl);
        if self.last.is_none() {
            self.inherited.clone_from(&old.entries);
        }
    }

    /// The indexes of the resources that have changed since `version`, if it is known that nothing
    /// else has.
    pub fn edited_since(&self, version: u64) -> Option<&[usize]> {
        if version == self.version {
            return Some(&[]);
        }
        let previous = self.last.as_ref()?.previous.as_ref()?;
        (version + 1 == self.version).then_some(&previous.outdated)
    }

    /// Drops the results that [`Memo::inherit`] has copied.
    pub(super) fn drop_results_of_previous_site(&mut self) {
        self.inherited.clear();
    }

    /// Takes out the cached results of a frame. They count only if `role` was not compiled again.
    pub(super) fn take_frame(&mut self, key: &str, role: &Arc<Role>) -> FrameCache {
        let take = |frames: &mut HashMap<String, RoleEntries>| match frames.remove(key) {
            Some((cached_role, entries)) if Arc::ptr_eq(&cached_role, role) => entries,
            _ => Vec::new(),
        };
        FrameCache {
            entries: take(&mut self.entries),
            inherited: take(&mut self.inherited),
            declarations: role.declarations.len(),
        }
    }

    /// Puts the results of a frame back, for the next expansion.
    pub(super) fn store_frame(&mut self, key: String, role: &Arc<Role>, cache: FrameCache) {
        self.entries.insert(key, (role.clone(), cache.entries));
    }

    /// Returns the program for a walk: the last one, a patched one, or else a new one.
    pub(super) fn assemble(&mut self, walk: &Walk<'_>, host: Host<'_>) -> Expansion {
        if let Some(last) = self.last.as_ref().filter(|last| last.is_of(walk)) {
            return last.expansion.clone();
        }

        self.version += 1;
        // A preview keeps the programs of all hosts, so it has none to update.
        let last = self.last.take().filter(|_| !host.is_preview());
        let patched = last.and_then(|last| last.patch(walk, self.last_checked.as_mut()?));
        let assembled = patched.unwrap_or_else(|| {
            self.undo = Arc::new(undo_policy::policy(walk));
            self.package_order = Arc::new(walk.package_order());
            Assembled::new(walk, assemble_program(walk, &mut self.last_checked))
        });
        self.last.insert(assembled).expansion.clone()
    }
}

/// The cached results of one frame, while the walk visits it.
pub(super) struct FrameCache {
    entries: Vec<Option<Entry>>,
    inherited: Vec<Option<Entry>>,
    /// How many declarations the role has.
    declarations: usize,
}

impl FrameCache {
    /// The cache for the declaration at this position in the role.
    pub(super) fn slot(&mut self, position: usize) -> CacheSlot<'_> {
        self.entries.resize_with(self.declarations, || None);
        let inherited = self.inherited.get_mut(position).and_then(Option::take);
        CacheSlot { entry: &mut self.entries[position], inherited }
    }
}

/// The cached result of one declaration.
pub(super) struct CacheSlot<'c> {
    entry: &'c mut Option<Entry>,
    /// The entry from the site's previous version.
    inherited: Option<Entry>,
}

impl CacheSlot<'_> {
    /// Returns the cached result, if it was computed from the same inputs.
    pub(super) fn reuse(
        &mut self,
        declaration: &Declaration,
        inputs: &Arc<[Input]>,
    ) -> Option<Arc<Expanded>> {
        // With other inputs, an error must not fall back on the result of the previous site.
        if let Some(inherited) = self.inherited.take()
            && inherited.inputs == *inputs
            && inherited.outlasts_site(declaration)
        {
            *self.entry = Some(inherited);
        }
        match &*self.entry {
            Some(entry) if entry.inputs == *inputs => Some(entry.result.clone()),
            _ => None,
        }
    }

    /// Caches a new result, and returns it. After an error, the result gets the last good items.
    pub(super) fn store(
        self,
        inputs: Arc<[Input]>,
        fresh: Expanded,
        context: Context<'_>,
    ) -> Arc<Expanded> {
        let last_good = self.entry.take().and_then(|entry| entry.good);
        let (result, good) = if let Some(error) = fresh.error()
            && let Some(good) = last_good
        {
            let fallback_error = Some(one_line(error, context.scope.sources));
            let items = good.items.clone();
            (
                Arc::new(Expanded {
                    items,
                    has_omitted_items: good.has_omitted_items,
                    fallback_error,
                    ..fresh
                }),
                Some(good),
            )
        } else {
            let waits = |item: &Item| match &item.result {
                ItemResult::Resource(spec) => spec.is_stand_in(),
                _ => false,
            };
            let is_good = fresh.error().is_none() && !fresh.items.iter().any(waits);
            let fresh = Arc::new(fresh);
            (fresh.clone(), (is_good && !context.is_preview).then_some(fresh))
        };
        *self.entry = Some(Entry { inputs, result: result.clone(), good });
        result
    }
}

/// A compiled role, and an entry for each of its declarations.
type RoleEntries = (Arc<Role>, Vec<Option<Entry>>);

#[derive(Clone)]
struct Entry {
    inputs: Arc<[Input]>,
    result: Arc<Expanded>,
    /// The last result without an error. Only the host itself keeps it.
    good: Option<Arc<Expanded>>,
}

impl Entry {
    /// Whether the result depends only on its declaration and its inputs, and not on the files or
    /// the other roles of one version of the site.
    fn outlasts_site(&self, declaration: &Declaration) -> bool {
        let DeclarationKind::Resource(kind) = declaration.kind else { return false };
        let needs_no_file = |item: &Item| match &item.result {
            ItemResult::Resource(ResourceSpec { fields, .. }) => {
                !kind.inputs(fields).iter().any(|field| fields.contains_key(field))
            }
            _ => false,
        };
        self.result.findings.is_empty() && self.result.items.iter().all(needs_no_file)
    }
}
