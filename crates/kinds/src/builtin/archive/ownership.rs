//! Extends `owner` and `group` to the paths that an archive otherwise leaves alone: those in
//! `once`, and the directories of an installation that was there before.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use nix::unistd::{Gid, Uid};

use super::manifest::{Manifest, Record};
use super::plan::{Action, Plan};
use super::survey::Survey;
use crate::builtin::file::tree_permissions::unless_gone;
use crate::shared::paths::entry::EntryKind;
use crate::shared::paths::root::Root;
use quorate_machine::permissions::{Ids, WantedPermissions, differences};

/// The directories that were there before, and that hold nothing of others. The empty path stands
/// for the directory of the resource.
pub(super) fn exclusive_directories<'m>(
    manifest: &'m Manifest,
    root: &mut Root,
) -> io::Result<HashSet<&'m Path>> {
    let adopted = manifest.records.iter().rev().filter(|record| record.adopted);
    let top = manifest.header.adopted.then_some(Path::new(""));

    // A directory comes after its content, because its owner could replace all that is below it.
    let mut exclusive = HashSet::new();
    for directory in adopted.map(|record| record.path.as_path()).chain(top) {
        let is_own = |path: &Path| {
            let Some(index) = manifest.position(path) else { return false };
            let record = &manifest.records[index];
            !record.is_directory() || record.created || record.once || exclusive.contains(path)
        };
        let Some(names) = unless_gone(root.names(directory))? else { continue };
        if names.iter().all(|name| is_own(&directory.join(name))) {
            exclusive.insert(directory);
        }
    }
    Ok(exclusive)
}

/// The owners and groups that the files outside `once` have before the run.
#[derive(Default)]
pub(super) struct FormerOwners {
    users: HashSet<u32>,
    groups: HashSet<u32>,
}

impl FormerOwners {
    pub(super) fn of(records: &[Record], survey: &Survey) -> Self {
        let mut former = FormerOwners::default();
        for (record, found) in records.iter().zip(survey) {
            if let Some(found) = found.filter(|found| found.sort == EntryKind::File && !record.once)
            {
                former.users.insert(found.attributes.uid);
                former.groups.insert(found.attributes.gid);
            }
        }

        if records.iter().all(|record| record.once || record.is_directory()) {
            former.users.insert(Uid::effective().as_raw());
            former.groups.insert(Gid::effective().as_raw());
        }
        former
    }
}

/// Turns further steps into corrections. A path in `once` only follows the other files, so it keeps
/// an owner that the application or an administrator has chosen.
///
/// A directory that was there before keeps its owner if it contains files of others, or contained
/// none of the archive's.
pub(super) fn extend(
    plan: &mut Plan,
    records: &[Record],
    survey: &Survey,
    exclusive: &HashSet<&Path>,
    former: &FormerOwners,
) {
    for step in plan.steps.iter_mut().filter(|step| step.action == Action::Keep) {
        let record = &records[step.index];
        let Some(found) = survey[step.index] else { continue };
        let may_change = match found.sort {
            EntryKind::Directory => record.created || exclusive.contains(record.path.as_path()),
            // A new owner must not reach a file elsewhere.
            _ => record.once && !found.has_other_names,
        };

        let Ids { mut uid, mut gid } = step.rights.ids;
        if record.once {
            uid = uid.filter(|_| former.users.contains(&found.attributes.uid));
            gid = gid.filter(|_| former.groups.contains(&found.attributes.gid));
        }
        let rights = WantedPermissions { ids: Ids { uid, gid }, mode: None };
        if may_change && differences(found.attributes, rights).0.is_some() {
            step.action = Action::Correct;
            step.rights = rights;
        }
    }
}
