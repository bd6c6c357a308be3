//! Decides what has to change in the directory of an archive.

use std::collections::HashMap;
use std::path::Path;

use super::Declaration;
use super::error::{ArchiveError, shown_path};
use super::item::{Item, Token};
use super::manifest::Record;
use super::neighbours::Neighbour;
use super::survey::{Found, Survey};
use crate::builtin::file::overrides::{Decided, Overrides};
use crate::kind::UnpackedTree;
use crate::shared::paths::entry::EntryKind;
use quorate_base::ident::{ResourceId, counted};
use quorate_machine::permissions::{
    Ids, SET_ID_BITS, WantedPermissions, differences, with_existing_defaults,
};

/// Two releases can differ in thousands of files, and a few of them show the problem.
const CONFLICTS_NAMED: usize = 3;
const OTHERS_READ: u32 = 0o004;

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
pub(super) struct Step {
    /// The position of its record in the manifest.
    pub(super) index: usize,
    pub(super) action: Action,
    /// The owner and mode that the resource keeps.
    pub(super) rights: WantedPermissions,
    /// The owner and mode with which the item is written.
    pub(super) first_rights: WantedPermissions,
    /// Whether the item gets the time of the release, although it is not written.
    pub(super) retimes: bool,
}

impl Step {
    pub(super) fn writes(&self) -> bool {
        !matches!(self.action, Action::Keep | Action::Correct)
    }
}

#[derive(Default)]
pub(super) struct Plan {
    /// The positions of what earlier archives have left, and nobody has changed.
    pub(super) removals: Vec<usize>,
    /// A path that belongs to another resource has no step.
    pub(super) steps: Vec<Step>,
    /// Warnings about paths on which two resources disagree.
    pub(super) conflicts: Vec<String>,
}

impl Plan {
    /// A new time alone is no change, so a rebuilt archive with the same files restarts nothing.
    pub(super) fn describe(&self) -> Vec<String> {
        let unpacked = self.steps.iter().filter(|step| step.writes()).count();
        let corrected = self.steps.iter().filter(|step| step.action == Action::Correct).count();
        let counts =
            [(unpacked, "unpacked"), (self.removals.len(), "removed"), (corrected, "corrected")];
        let done = counts.into_iter().filter(|(count, _)| *count > 0);
        done.map(|(count, verb)| format!("{} {verb}", counted(count, "path"))).collect()
    }
}

/// The positions of the paths that are as a release has left them, and that `may_go`. A directory
/// goes only with all of its content.
pub(super) fn removable(
    records: &[Record],
    survey: &Survey,
    may_go: &mut dyn FnMut(&Record, Token) -> bool,
) -> Vec<usize> {
    let mut removals = Vec::new();
    let mut removed_in: HashMap<&Path, usize> = HashMap::new();
    for (index, record) in records.iter().enumerate().rev().filter(|(_, record)| record.pending) {
        let Some(Found { token: Some(token), entries, .. }) = survey[index] else { continue };
        let is_emptied = entries == 0 || removed_in.get(&*record.path) == Some(&entries);
        if is_emptied && may_go(record, token) {
            removals.push(index);
            *removed_in.entry(record.path.parent().unwrap_or(&record.path)).or_default() += 1;
        }
    }
    removals.reverse();
    removals
}

/// All that a plan depends on.
pub(super) struct Situation<'a> {
    pub(super) id: &'a ResourceId,
    pub(super) declared: &'a Declaration,
    pub(super) ids: Ids,
    pub(super) records: &'a [Record],
    pub(super) survey: &'a Survey,
    /// Whether the directory itself is missing.
    pub(super) is_new: bool,
    /// Whether this first run has found an installation in use.
    pub(super) is_adoption: bool,
    pub(super) overrides: &'a Overrides,
    pub(super) neighbours: &'a [Neighbour],
}

impl Situation<'_> {
    pub(super) fn plan(&self) -> Result<Plan, ArchiveError> {
        let removals =
            removable(self.records, self.survey, &mut |it, token| self.is_obsolete(it, token));
        let mut plan = Plan { removals, ..Plan::default() };
        let outer_trees = self.overrides.of_trees(&self.declared.path);

        // The last directory that the plan leaves out, and the topmost one that it creates.
        let mut skipped: Option<&Path> = None;
        let mut created = self.is_wiped().then_some(Path::new(""));
        for (index, record) in self.records.iter().enumerate() {
            let Some(item) = &record.item else { continue };
            if skipped.is_some_and(|above| record.path.starts_with(above)) {
                continue;
            }
            created.take_if(|above| !record.path.starts_with(above));

            let path = self.declared.path.join(&record.path);
            let found = self.survey[index].filter(|_| plan.removals.binary_search(&index).is_err());
            if plan.conflicts.len() < CONFLICTS_NAMED {
                plan.conflicts.extend(self.conflict_with_archive(&path, item));
                plan.conflicts.extend(self.conflict_with_tree(&path, item, found, outer_trees));
            }

            let decided = self.overrides.at(&path);
            let is_lost_with_directory = created.is_some() && !self.is_adoption;
            let is_deleted_for_good =
                record.once && record.shipped && found.is_none() && !is_lost_with_directory;
            let is_own =
                !decided.content && !is_deleted_for_good && !self.yields(&path, item, found);
            if is_own {
                plan.steps.push(self.step(index, item, found, decided)?);
            }

            match found {
                _ if !item.is_directory() => {}
                Some(Found { sort: EntryKind::Directory, .. }) => {}
                None if is_own => created = created.or(Some(&record.path)),
                _ => skipped = Some(&record.path),
            }
        }
        Ok(plan)
    }

    /// Whether the whole installation is gone, and not just files that the application owns.
    fn is_wiped(&self) -> bool {
        let has_own_paths = || self.records.iter().any(|record| !record.once);
        self.is_new || (self.survey.iter().all(Option::is_none) && has_own_paths())
    }

    /// Whether the release has no use for what an earlier one has left at a path.
    fn is_obsolete(&self, record: &Record, token: Token) -> bool {
        let is_directory = token == Token::Directory;
        let is_reused = record.item.is_some() && record.is_directory() == is_directory;
        let was_there_before = is_directory && !record.created && record.undo.is_none();
        if is_reused || was_there_before || record.once {
            return false;
        }

        let path = self.declared.path.join(&record.path);
        !self.overrides.at(&path).content
            && !self.neighbours.iter().any(|other| other.needs(&path, token))
    }

    /// Whether another archive owns the path. Each creates a missing directory that both have.
    fn yields(&self, path: &Path, item: &Item, found: Option<Found>) -> bool {
        let lacks_directory = item.is_directory() && found.is_none();
        self.neighbours.iter().any(|other| {
            other.manages(path)
                && other.precedes(self.id, &self.declared.path)
                && !(lacks_directory && other.token_at(path).is_none_or(|it| it == item.token()))
        })
    }

    fn conflict_with_archive(&self, path: &Path, item: &Item) -> Option<String> {
        let differs =
            |other: &&Neighbour| other.token_at(path).is_some_and(|it| it != item.token());
        let other = self.neighbours.iter().find(differs)?;
        let owner = if other.precedes(self.id, &self.declared.path) { &other.id } else { self.id };
        Some(format!(
            "{} has another version of {}, and that of {owner} wins; `exclude` it from one of them",
            other.id,
            shown_path(path)
        ))
    }

    /// Notices a tree that has overruled a field of the archive, or has opened a private file.
    fn conflict_with_tree(
        &self,
        path: &Path,
        item: &Item,
        found: Option<Found>,
        trees: Decided,
    ) -> Option<String> {
        let Item::File { mode, .. } = item else { return None };
        let now = found?.attributes;
        let is_opened = now.mode & !mode & OTHERS_READ != 0;
        let mode = self.mode_of(item).filter(|_| is_opened || self.declared.mode.is_some());
        let own = WantedPermissions { ids: self.ids, mode };
        if differences(now, own) == differences(now, trees.rest_of(own)) {
            return None;
        }
        Some(format!(
            "a `file` with `recurse` gives {} another owner or mode; to avoid that, declare them \
             on the archive, and not on a `file` for the same directory",
            shown_path(path)
        ))
    }

    fn step(
        &self,
        index: usize,
        item: &Item,
        found: Option<Found>,
        decided: Decided,
    ) -> Result<Step, ArchiveError> {
        let record = &self.records[index];
        let own = WantedPermissions { ids: self.ids, mode: self.mode_of(item) };
        let rights = decided.rest_of(own);
        let mut step =
            Step { index, action: Action::Create, rights, first_rights: own, retimes: false };
        let Some(found) = found else { return Ok(step) };
        if !record.once && item.is_directory() != (found.sort == EntryKind::Directory) {
            return Err(ArchiveError::InTheWay(record.path.clone()));
        }

        // A directory such as /usr/local/bin keeps its owner and its mode.
        if record.once || (item.is_directory() && !record.created) {
            return Ok(Step { action: Action::Keep, ..step });
        }
        if item.is_directory() {
            let inherited = found.attributes.mode & SET_ID_BITS;
            step.rights.mode = rights.mode.map(|mode| mode | inherited);
        } else if found.sort == EntryKind::File && rights != own {
            step.first_rights = with_existing_defaults(found.attributes, rights);
        }

        let is_same = found.token == Some(item.token());
        let is_right = is_same || (decided.edited && !record.pending);
        step.action = if !is_right {
            if found.token.is_some() { Action::Update } else { Action::Overwrite }
        } else if differences(found.attributes, step.rights) == (None, None) {
            Action::Keep
        } else if found.sort == EntryKind::File && found.has_other_names {
            // A new owner must not reach a file elsewhere.
            Action::Overwrite
        } else {
            Action::Correct
        };
        step.retimes = record.retime && is_same && !step.writes();
        Ok(step)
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
