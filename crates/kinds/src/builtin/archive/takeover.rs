//! Decides which paths of others a run must keep or return, and names them.

use std::io;
use std::path::Path;

use super::error::shown_path;
use super::kept::{KeptFiles, KeptPath, PathToKeep};
use super::manifest::{Manifest, Record};
use super::plan::{Action, Plan, Step};
use super::survey::Survey;
use crate::builtin::file::tree_permissions::unless_gone;
use crate::ledger::snapshot::Snapshot;
use crate::shared::paths::root::Root;
use quorate_base::ident::counted;

/// How many paths a run names for each sort of change. A first run can replace thousands.
pub(super) const NAMED_MAX: usize = 100;

/// Whether the step replaces a content that no release has written.
pub(super) fn replaces_foreign(step: &Step, survey: &Survey) -> bool {
    step.action == Action::Overwrite
        && survey[step.index].is_some_and(|found| found.token.is_none())
}

/// The paths whose state must be kept before the plan runs. `is_upgrade` is false for a first run.
pub(super) fn paths_to_keep(
    plan: &Plan,
    records: &[Record],
    survey: &Survey,
    is_upgrade: bool,
) -> Vec<PathToKeep> {
    let mut paths = Vec::new();
    for step in plan.steps.iter().filter(|step| step.action != Action::Keep) {
        let record = &records[step.index];
        let is_foreign = replaces_foreign(step, survey);
        let is_taken = is_upgrade && (record.was_once || (is_foreign && !record.shipped));
        if is_foreign || is_taken {
            let taken_by = record.token().filter(|_| is_taken);
            paths.push(PathToKeep { path: record.path.clone(), taken_by });
        }
    }
    paths
}

/// The paths that the archive once took from others, and no longer decides.
#[derive(Default)]
pub(super) struct Handback {
    pub(super) given_up: Vec<KeptPath>,
    /// Those of them that return to their old state. A directory comes after its content.
    pub(super) returning: Vec<KeptPath>,
    /// Those that others have changed again, so that the return needs a copy in its turn.
    pub(super) to_keep: Vec<PathToKeep>,
}

impl Handback {
    /// `is_decided` says whether another resource decides the content of a relative path.
    pub(super) fn find(
        kept_files: &KeptFiles,
        manifest: &Manifest,
        mut root: Option<&mut Root>,
        is_decided: &dyn Fn(&Path) -> bool,
    ) -> io::Result<Handback> {
        let mut handback = Handback::default();
        for kept in kept_files.taken() {
            let record = manifest.position(&kept.path).map(|index| &manifest.records[index]);
            let is_held = record.is_some_and(|record| record.item.is_some() && !record.once);
            if is_held || is_decided(&kept.path) {
                continue;
            }
            handback.given_up.push(kept.clone());

            let Some((root, taken)) = root.as_deref_mut().zip(kept.taken) else { continue };
            let Some(place) = unless_gone(root.at(&kept.path))? else { continue };
            let (now, _) = Snapshot::at(Some(place))?;
            let mut tokens = record.into_iter().flat_map(Record::tokens).chain([taken.written]);
            let is_of_release = tokens.any(|token| token.to_string() == now.token());
            let is_directory = |state: &Snapshot| matches!(state, Snapshot::Directory { .. });
            let can_return = match &kept.before {
                Snapshot::Missing => now != Snapshot::Missing,
                // An operator may have deleted the copy.
                Snapshot::File { .. } => !is_directory(&now) && kept_files.copy_of(kept).exists(),
                Snapshot::Link { .. } => !is_directory(&now),
                Snapshot::Directory { .. } => is_directory(&now),
                Snapshot::Special => false,
            };
            if !can_return || !(taken.is_done || is_of_release) {
                continue;
            }

            if !is_of_release && now != Snapshot::Missing && now.token() != kept.before.token() {
                handback.to_keep.push(PathToKeep { path: kept.path.clone(), taken_by: None });
            }
            handback.returning.push(kept.clone());
        }

        handback.returning.sort_unstable_by(|left, right| right.path.cmp(&left.path));
        Ok(handback)
    }

    /// Lets the plan see the returning paths as belonging to others, so that it removes none.
    pub(super) fn correct(&self, manifest: &Manifest, survey: &mut Survey) {
        for index in self.returning.iter().filter_map(|kept| manifest.position(&kept.path)) {
            if let Some(found) = &mut survey[index] {
                found.token = None;
            }
        }
    }
}

/// Names what a run does to the work of others. In an `adopted` installation, they may have deleted
/// any path that is missing.
pub(super) fn describe(
    plan: &Plan,
    handback: &Handback,
    records: &[Record],
    survey: &Survey,
    is_adopted: bool,
) -> Vec<String> {
    let mut replaced = Vec::new();
    let mut recreated: Vec<&Path> = Vec::new();
    for step in &plan.steps {
        let record = &records[step.index];
        // A directory stands for its content.
        let is_named = recreated.last().is_some_and(|above| record.path.starts_with(above));
        if replaces_foreign(step, survey) {
            replaced.push(record.path.as_path());
        } else if step.action == Action::Create
            && survey[step.index].is_none()
            && (record.shipped || is_adopted)
            && !is_named
        {
            recreated.push(&record.path);
        }
    }

    let mut returned = Vec::new();
    let mut deleted = Vec::new();
    for kept in handback.returning.iter().rev() {
        let list = if kept.before == Snapshot::Missing { &mut deleted } else { &mut returned };
        list.push(kept.path.as_path());
    }

    let mut steps = Vec::new();
    let verb_for_missing = if is_adopted { "added" } else { "recreated" };
    for (paths, verb) in [
        (replaced, "replaced"),
        (recreated, verb_for_missing),
        (returned, "restored"),
        (deleted, "deleted"),
    ] {
        for path in paths.iter().take(NAMED_MAX) {
            steps.push(format!("{} {verb}", shown_path(path)));
        }
        if paths.len() > NAMED_MAX {
            steps.push(format!("{} {verb}", counted(paths.len() - NAMED_MAX, "more path")));
        }
    }
    steps
}
