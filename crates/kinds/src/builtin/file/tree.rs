//! Decides which changes are needed below a directory, given its current and its wanted content.
//!
//! Paths are relative to that directory. Unwanted entries are removed only with `purge`. Replacing
//! a directory by a file, or the reverse, requires `force`. A path stays unchanged if another
//! resource manages it, or if it is on another file system.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::shared::paths::privacy::without_new_readers;
use quorate_machine::permissions::{
    Attributes, Ids, WantedPermissions, differences, with_existing_defaults,
};

/// The mode bits that a copy gets from its source. The set-user-id, set-group-id and sticky bits
/// are never copied.
pub(super) const COPIED_BITS: u32 = 0o777;

/// [`describe`] lists up to this many steps one by one. If there are more steps, it only counts
/// them.
const NAMED_STEPS: usize = 4;

/// The wanted type of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Directory,
    File,
    Link(PathBuf),
}

/// A file, directory or link that should exist in the managed directory tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Want {
    pub(super) form: Form,
    /// The permissions of the entry. Not used for a link.
    pub(super) mode: u32,
    /// The size of the file.
    pub(super) bytes: u64,
}

/// The type of an entry that exists in the directory tree, such as a file or a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Thing {
    Directory {
        /// Whether this is a mount point.
        mount: bool,
    },
    /// A regular file. `same` is true if the file has the wanted content.
    File {
        same: bool,
    },
    Link(PathBuf),
    Special,
}

/// The current state of one path in the managed directory tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) thing: Thing,
    pub(super) attributes: Attributes,
}

/// The rules for changing a directory tree, such as which entries may be removed or replaced.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// Whether unwanted entries are removed.
    pub(super) purge: bool,
    /// Whether an entry of the wrong type is replaced, such as a directory where a file is wanted.
    pub(super) force: bool,
    /// The user and group that should own the copied files, directories and links.
    pub(super) ids: Ids,
    /// The paths that other resources manage.
    pub(super) others: BTreeSet<PathBuf>,
    /// The paths that a purge must not remove. Everything below them is protected, too.
    pub(super) spared: BTreeSet<PathBuf>,
    /// The existing paths that may get further readers from their source.
    pub(super) widened: BTreeSet<PathBuf>,
}

impl Terms {
    /// Whether another resource manages this path, or a path below it.
    pub(super) fn holds_others(&self, path: &Path) -> bool {
        holds(&self.others, path)
    }

    /// The permissions that an existing path with the mode `now` takes from its source.
    pub(super) fn copied_mode(&self, path: &Path, want: &Want, now: u32) -> u32 {
        let copied = want.mode & COPIED_BITS;
        if self.widened.contains(path) { copied } else { without_new_readers(copied, now) }
    }

    /// Whether a purge must leave this path alone.
    fn spares(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.spared.contains(above)) || holds(&self.spared, path)
    }
}

/// One change to the directory tree. A plan is a list of such steps, which are performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Removes an entry that is not a directory.
    Remove(PathBuf),
    /// Removes a directory with all its content.
    RemoveTree(PathBuf),
    MakeDirectory(PathBuf, WantedPermissions),
    Write {
        path: PathBuf,
        rights: WantedPermissions,
        new: bool,
    },
    Link {
        path: PathBuf,
        target: PathBuf,
        ids: Ids,
        new: bool,
    },
    SetOwner(PathBuf, Ids),
    SetMode(PathBuf, u32),
}

impl Step {
    /// The path that the step changes.
    pub(super) fn path(&self) -> &Path {
        match self {
            Step::Remove(path)
            | Step::RemoveTree(path)
            | Step::MakeDirectory(path, _)
            | Step::Write { path, .. }
            | Step::Link { path, .. }
            | Step::SetOwner(path, _)
            | Step::SetMode(path, _) => path,
        }
    }
}

/// Why an entry cannot be changed safely. An error message consists of the entry's path, followed
/// by one of the texts below.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Problem {
    #[error(
        "is a directory, but its source is not a directory; to replace the directory, add `force: \
         true`"
    )]
    IsDirectory(PathBuf),
    #[error(
        "is not a directory, but its source is a directory; to replace the existing file, add \
         `force: true`"
    )]
    NotDirectory(PathBuf),
    #[error("is a device, socket or pipe; remove it, or add `force: true` to replace it")]
    IsSpecial(PathBuf),
    #[error("cannot be replaced, because another resource manages a path inside this directory")]
    Managed(PathBuf),
    #[error("cannot be replaced, because it is a mount point; unmount it")]
    Mounted(PathBuf),
}

impl Problem {
    /// The path with the problem.
    pub(super) fn path(&self) -> &Path {
        match self {
            Problem::IsDirectory(path)
            | Problem::NotDirectory(path)
            | Problem::IsSpecial(path)
            | Problem::Managed(path)
            | Problem::Mounted(path) => path,
        }
    }
}

/// The steps from the current content to the wanted content. Empty if no change is needed. New
/// entries are created before unwanted ones are removed.
pub(super) fn plan(
    there: &BTreeMap<PathBuf, Found>,
    wants: &BTreeMap<PathBuf, Want>,
    terms: &Terms,
) -> Result<Vec<Step>, Problem> {
    let mut steps = Vec::new();
    let mut left: Option<&Path> = None;
    // `wants` is sorted by path components, so a directory comes before its content.
    for (path, want) in wants {
        if left.is_some_and(|above| path.starts_with(above)) {
            continue;
        }
        let found = there.get(path);
        if terms.others.contains(path) && (found.is_some() || want.form != Form::Directory) {
            let inside = matches!(found, Some(Found { thing: Thing::Directory { .. }, .. }));
            left = if inside { left } else { Some(path) };
            continue;
        }
        match found {
            Some(found) => one(path, found, want, terms, &mut steps)?,
            None => steps.push(make(path, want, terms.ids, true)),
        }
    }
    if terms.purge {
        purge(there, wants, terms, &mut steps);
    }
    Ok(steps)
}

fn one(
    path: &Path,
    found: &Found,
    want: &Want,
    terms: &Terms,
    steps: &mut Vec<Step>,
) -> Result<(), Problem> {
    let rights = WantedPermissions {
        ids: terms.ids,
        mode: Some(mode_of(path, found.attributes, want, terms)),
    };
    match (&found.thing, &want.form) {
        (Thing::Directory { .. }, Form::Directory) | (Thing::File { same: true }, Form::File) => {
            settle(path, found.attributes, rights, steps);
        }
        (Thing::Link(there), Form::Link(target)) if there == target => {
            settle(path, found.attributes, WantedPermissions { mode: None, ..rights }, steps);
        }
        (Thing::File { same: false }, Form::File) => {
            let rights = with_existing_defaults(found.attributes, rights);
            steps.push(Step::Write { path: path.into(), rights, new: false });
        }
        // A link may replace a file or a link, and a file may replace a link. These changes do not
        // require `force`, because they destroy no more than writing new content to a file does.
        (Thing::Link(_), Form::File | Form::Link(_)) | (Thing::File { .. }, Form::Link(_)) => {
            steps.push(make(path, want, terms.ids, false));
        }
        (Thing::Directory { .. }, _) if !terms.force => {
            return Err(Problem::IsDirectory(path.into()));
        }
        (Thing::Directory { mount: true }, _) => return Err(Problem::Mounted(path.into())),
        (Thing::Directory { .. }, _) if terms.holds_others(path) => {
            return Err(Problem::Managed(path.into()));
        }
        (Thing::Directory { .. }, _) => {
            steps.push(Step::RemoveTree(path.into()));
            steps.push(make(path, want, terms.ids, true));
        }
        (Thing::Special, _) if !terms.force => return Err(Problem::IsSpecial(path.into())),
        (_, _) if !terms.force => return Err(Problem::NotDirectory(path.into())),
        (_, _) => {
            steps.push(Step::Remove(path.into()));
            steps.push(make(path, want, terms.ids, true));
        }
    }
    Ok(())
}

/// The mode that an existing entry should have. The permissions come from the matching entry in the
/// source tree. A directory keeps its own special bits, such as set-group-id.
fn mode_of(path: &Path, there: Attributes, want: &Want, terms: &Terms) -> u32 {
    let special = match want.form {
        Form::Directory => there.mode & 0o7000,
        Form::File | Form::Link(_) => 0,
    };
    special | terms.copied_mode(path, want, there.mode)
}

fn settle(path: &Path, there: Attributes, rights: WantedPermissions, steps: &mut Vec<Step>) {
    let (owner, mode) = differences(there, rights);
    steps.extend(owner.map(|ids| Step::SetOwner(path.into(), ids)));
    steps.extend(mode.map(|mode| Step::SetMode(path.into(), mode)));
}

fn make(path: &Path, want: &Want, ids: Ids, new: bool) -> Step {
    let path = path.to_path_buf();
    let rights = WantedPermissions { ids, mode: Some(want.mode & COPIED_BITS) };
    match &want.form {
        Form::Directory => Step::MakeDirectory(path, rights),
        Form::File => Step::Write { path, rights, new },
        Form::Link(target) => Step::Link { path, target: target.clone(), ids, new },
    }
}

fn purge(
    there: &BTreeMap<PathBuf, Found>,
    wants: &BTreeMap<PathBuf, Want>,
    terms: &Terms,
    steps: &mut Vec<Step>,
) {
    let mut removed: Option<&Path> = None;
    for (path, found) in there {
        let below_removed = removed.is_some_and(|above| path.starts_with(above));
        if below_removed
            || terms.spares(path)
            || wants.contains_key(path)
            || terms.holds_others(path)
        {
            continue;
        }
        // Skip this entry if one of its parent directories will be replaced. Replacing the parent
        // already removes the entry.
        if replaced(there, wants, path) {
            continue;
        }
        match found.thing {
            Thing::Directory { mount: true } => {}
            Thing::Directory { .. } => {
                removed = Some(path);
                steps.push(Step::RemoveTree(path.clone()));
            }
            _ => steps.push(Step::Remove(path.clone())),
        }
    }
}

/// Whether one of these paths is equal to `path` or lies below it.
fn holds(paths: &BTreeSet<PathBuf>, path: &Path) -> bool {
    paths.range(path.to_path_buf()..).next().is_some_and(|one| one.starts_with(path))
}

/// Whether the plan will replace a parent directory of `path` by a file or a link.
fn replaced(
    there: &BTreeMap<PathBuf, Found>,
    wants: &BTreeMap<PathBuf, Want>,
    path: &Path,
) -> bool {
    let directory = |want: &Want| want.form == Form::Directory;
    path.ancestors().skip(1).any(|above| {
        there.contains_key(above) && wants.get(above).is_some_and(|want| !directory(want))
    })
}

/// Describes the steps for the user. If there are many steps, gives only a count for each type.
pub(super) fn describe(steps: &[Step]) -> String {
    if steps.len() > NAMED_STEPS {
        return count(steps);
    }
    let words = steps.iter().map(|step| {
        let path = step.path().display();
        match step {
            Step::Remove(_) | Step::RemoveTree(_) => format!("{path} removed"),
            Step::MakeDirectory(..) => format!("{path}/ created"),
            Step::Write { new: true, .. } | Step::Link { new: true, .. } => {
                format!("{path} created")
            }
            Step::Write { new: false, .. } => format!("{path} written"),
            Step::Link { new: false, .. } => format!("symbolic link `{path}` written"),
            Step::SetOwner(..) => format!("owner of {path} changed"),
            Step::SetMode(_, mode) => format!("mode of {path} set to {mode:04o}"),
        }
    });
    words.collect::<Vec<_>>().join(", ")
}

fn count(steps: &[Step]) -> String {
    let of = |wanted: fn(&Step) -> bool| steps.iter().filter(|step| wanted(step)).count();
    let directories = of(|step| matches!(step, Step::MakeDirectory(..)));
    let removed = of(|step| matches!(step, Step::Remove(_) | Step::RemoveTree(_)));
    let counts = [
        (directories, ["subdirectory", "subdirectories"], "created"),
        (of(|step| matches!(step, Step::Write { .. })), ["file", "files"], "written"),
        (of(|step| matches!(step, Step::Link { .. })), ["link", "links"], "set"),
        (of(|step| matches!(step, Step::SetOwner(..))), ["owner", "owners"], "set"),
        (of(|step| matches!(step, Step::SetMode(..))), ["mode", "modes"], "set"),
        (removed, ["entry", "entries"], "removed"),
    ];
    let words = counts.into_iter().filter_map(|(number, [one, many], verb)| match number {
        0 => None,
        1 => Some(format!("1 {one} {verb}")),
        _ => Some(format!("{number} {many} {verb}")),
    });
    words.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests;
