//! Decides what has to change in the directory of an archive.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use super::Declaration;
use super::contents::{ArchiveError, Item};
use super::manifest::Manifest;
use super::survey::{Found, Survey};
use crate::kind::file::entry::EntryKind;
use crate::kind::file::overrides::Overrides;
use crate::kind::file::plan::{Ids, Rights, SET_ID_BITS, differences, kept};
use quorate_base::ident::counted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Keep,
    /// Only the owner or the mode differs.
    Correct,
    Create,
    /// Replaces what an earlier archive has written.
    Update,
    /// Replaces what others have written.
    Overwrite,
}

/// What happens to one item.
pub(super) struct Step<'m> {
    pub(super) path: &'m Path,
    pub(super) item: &'m Item,
    pub(super) action: Action,
    /// The owner and mode that the resource keeps.
    pub(super) rights: Rights,
    /// The owner and mode with which the item is written.
    pub(super) first_rights: Rights,
}

impl Step<'_> {
    pub(super) fn writes(&self) -> bool {
        !matches!(self.action, Action::Keep | Action::Correct)
    }
}

pub(super) struct Plan<'m> {
    /// What earlier archives have left, and nobody has changed.
    pub(super) removals: BTreeSet<&'m Path>,
    pub(super) steps: Vec<Step<'m>>,
}

impl Plan<'_> {
    pub(super) fn describe(&self) -> Vec<String> {
        let unpacked = self.steps.iter().filter(|step| step.writes()).count();
        let corrected = self.steps.iter().filter(|step| step.action == Action::Correct).count();
        let counts =
            [(unpacked, "unpacked"), (self.removals.len(), "removed"), (corrected, "corrected")];
        let done = counts.into_iter().filter(|(count, _)| *count > 0);
        done.map(|(count, verb)| format!("{} {verb}", counted(count, "path"))).collect()
    }
}

/// All that a plan depends on.
pub(super) struct Situation<'a> {
    pub(super) declared: &'a Declaration,
    pub(super) ids: Ids,
    pub(super) manifest: &'a Manifest,
    pub(super) survey: &'a Survey,
    pub(super) overrides: &'a Overrides,
}

impl<'a> Situation<'a> {
    pub(super) fn plan(&self) -> Result<Plan<'a>, ArchiveError> {
        let removals = self.removals();
        let mut steps = Vec::new();
        for (path, item) in &self.manifest.items {
            let found = self.survey.get(path).filter(|_| !removals.contains(&**path));
            steps.extend(self.step(path, item, found)?);
        }
        Ok(Plan { removals, steps })
    }

    fn removals(&self) -> BTreeSet<&'a Path> {
        let mut removals = BTreeSet::new();
        let mut removed_in: HashMap<&Path, usize> = HashMap::new();
        for (path, tokens) in self.manifest.outdated.iter().rev() {
            let Some(found) = self.survey.get(path).filter(|it| tokens.contains(&it.token)) else {
                continue;
            };
            let is_directory = found.info.sort == EntryKind::Directory;
            let is_reused =
                self.manifest.items.get(path).is_some_and(|new| new.is_directory() == is_directory);
            let is_emptied = found.entries == removed_in.get(&**path).copied().unwrap_or(0);
            let is_own = !is_directory || (is_emptied && self.manifest.created.contains(path));

            if is_own && !is_reused && !self.overrides.at(&self.declared.path.join(path)).content {
                removals.insert(&**path);
                *removed_in.entry(path.parent().unwrap_or(path)).or_default() += 1;
            }
        }
        removals
    }

    /// `None` if the path is left to another resource.
    fn step(
        &self,
        path: &'a Path,
        item: &'a Item,
        found: Option<&Found>,
    ) -> Result<Option<Step<'a>>, ArchiveError> {
        let decided = self.overrides.at(&self.declared.path.join(path));
        if decided.content {
            return Ok(None);
        }

        let own = Rights { ids: self.ids, mode: self.mode_of(item) };
        let rights = decided.rest_of(own);
        let mut step = Step { path, item, action: Action::Create, rights, first_rights: own };
        let Some(Found { info, token, .. }) = found else { return Ok(Some(step)) };
        if item.is_directory() != (info.sort == EntryKind::Directory) {
            return Err(ArchiveError::InTheWay(path.to_owned()));
        }

        if item.is_directory() {
            // A directory such as /usr/local/bin keeps its mode, and a new one its inherited bit.
            let mode = rights.mode.filter(|_| self.manifest.created.contains(path));
            step.rights.mode = mode.map(|mode| mode | (info.attributes.mode & SET_ID_BITS));
        } else if info.sort == EntryKind::File && rights != own {
            step.first_rights = kept(info.attributes, rights);
        }

        let outdated = self.manifest.outdated.get(path);
        let is_right = *token == item.token() || (decided.edited && outdated.is_none());
        step.action = if !is_right {
            let is_untouched = outdated.is_some_and(|tokens| tokens.contains(token));
            if is_untouched { Action::Update } else { Action::Overwrite }
        } else if differences(info.attributes, step.rights) == (None, None) {
            Action::Keep
        } else if info.sort == EntryKind::File && info.has_other_names {
            // A new owner must not reach a file elsewhere.
            Action::Overwrite
        } else {
            Action::Correct
        };
        Ok(Some(step))
    }

    fn mode_of(&self, item: &Item) -> Option<u32> {
        let declared = self.declared.mode.as_ref();
        match *item {
            Item::File { mode, .. } => Some(declared.map_or(mode, |it| it.apply(mode, false))),
            Item::Directory { mode } => {
                Some(declared.map_or(mode, |it| it.for_directories().apply(mode, true)))
            }
            Item::Link { .. } => None,
        }
    }
}
