//! Compares the current state of one path with its wanted state, and decides what to change.
//!
//! This file does no I/O. `effects` observes the path, calls [`plan`], and performs the actions
//! unless the run is a dry run. The *form* of a resource says whether it wants a file, a link or a
//! directory. `Form::AnyFile` is a file whose content is not managed.
//!
//! Three changes could destroy unmanaged data, so they need `force` or `recurse`: replacing a
//! directory with a file, replacing a file with a directory, and removing a directory that is not
//! empty.

use thiserror::Error;

use super::observed::Observed;
use super::wanted::{Form, State, Wanted};
use quorate_machine::permissions::{
    Attributes, Ids, MODE_MASK, WantedPermissions, differences, with_existing_defaults,
};

/// The permission to read, for the owner, the group and others.
const READ_BITS: u32 = 0o444;

/// Returns the actions that lead from the observed state to the wanted one, or none if the path is
/// already correct. `permissions` has the numeric owner, group and mode that the path should get.
pub(super) fn plan(
    observed: &Observed,
    wanted: &Wanted,
    permissions: WantedPermissions,
) -> Result<Vec<Action>, Problem> {
    if wanted.state == State::Absent {
        return plan_removal(observed, wanted);
    }

    let planner = Planner { wanted, permissions };
    match *observed {
        Observed::Missing | Observed::ParentMissing if !wanted.creates_if_missing() => {
            Err(Problem::MissingAndNotCreated)
        }
        Observed::Missing => Ok(vec![planner.create()]),
        Observed::ParentMissing => Ok(vec![Action::MakeParents, planner.create()]),
        Observed::File { attributes, same } => planner.plan_for_file(attributes, same),
        Observed::Link { attributes, same } => planner.plan_for_link(attributes, same),
        Observed::Directory { attributes, empty } => planner.plan_for_directory(attributes, empty),
        Observed::Special => planner.plan_for_special_file(),
    }
}

/// Plans `state: absent`.
fn plan_removal(observed: &Observed, wanted: &Wanted) -> Result<Vec<Action>, Problem> {
    match observed {
        Observed::Missing | Observed::ParentMissing => Ok(Vec::new()),
        Observed::Directory { empty: true, .. } => Ok(vec![Action::RemoveDirectory]),
        Observed::Directory { .. } if wanted.recurse => Ok(vec![Action::RemoveTree]),
        Observed::Directory { .. } if wanted.directory => Err(Problem::NotEmpty),
        Observed::Directory { .. } => Err(Problem::NotEmptyWithoutSlash),
        _ if wanted.directory && !wanted.force => Err(Problem::NotDirectory),
        _ => Ok(vec![Action::RemoveFile]),
    }
}

/// Plans a path that should exist, with one method for each type of object that may be there.
struct Planner<'a> {
    wanted: &'a Wanted,
    permissions: WantedPermissions,
}

impl Planner<'_> {
    fn plan_for_file(
        &self,
        attributes: Attributes,
        has_wanted_content: bool,
    ) -> Result<Vec<Action>, Problem> {
        match self.wanted.form() {
            Form::File if !has_wanted_content => {
                // The new file keeps the owner, group and mode that the resource does not declare.
                let permissions = with_existing_defaults(attributes, self.permissions);
                Ok(vec![Action::Write { permissions, new: false }])
            }
            Form::File | Form::AnyFile => Ok(correct_permissions(attributes, self.permissions)),
            // This is no more destructive than overwriting the file, so it needs no `force`.
            Form::Link => Ok(vec![Action::MakeLink { ids: self.permissions.ids, new: false }]),
            Form::Directory if self.may_replace() => Ok(vec![Action::RemoveFile, self.create()]),
            Form::Directory => Err(Problem::NotDirectory),
        }
    }

    /// An existing link is replaced, not followed, so an attacker cannot use it to redirect a
    /// write. Like overwriting a file, replacing it with a file or another link needs no `force`.
    fn plan_for_link(
        &self,
        attributes: Attributes,
        has_wanted_target: bool,
    ) -> Result<Vec<Action>, Problem> {
        match self.wanted.form() {
            Form::Link if has_wanted_target => {
                // A link has an owner, but no mode of its own.
                let ownership = WantedPermissions { mode: None, ..self.permissions };
                Ok(correct_permissions(attributes, ownership))
            }
            Form::Link => Ok(vec![Action::MakeLink { ids: self.permissions.ids, new: false }]),
            Form::File => Ok(vec![Action::Write { permissions: self.permissions, new: false }]),
            Form::AnyFile => Err(Problem::IsLink),
            Form::Directory if self.may_replace() => Ok(vec![Action::RemoveFile, self.create()]),
            Form::Directory => Err(Problem::LinkNotDirectory),
        }
    }

    fn plan_for_directory(
        &self,
        attributes: Attributes,
        is_empty: bool,
    ) -> Result<Vec<Action>, Problem> {
        if self.wanted.form() == Form::Directory {
            return Ok(correct_permissions(attributes, self.permissions));
        }
        if !self.may_replace() {
            return Err(Problem::IsDirectory);
        }

        if is_empty {
            Ok(vec![Action::RemoveDirectory, self.create()])
        } else if self.wanted.recurse {
            Ok(vec![Action::RemoveTree, self.create()])
        } else {
            Err(Problem::ReplacesNonEmptyDirectory)
        }
    }

    fn plan_for_special_file(&self) -> Result<Vec<Action>, Problem> {
        if self.may_replace() {
            Ok(vec![Action::RemoveFile, self.create()])
        } else if self.wanted.form() == Form::Directory {
            Err(Problem::NotDirectory)
        } else {
            Err(Problem::IsSpecial)
        }
    }

    /// Whether an object of the wrong type may be removed to make room for the wanted one.
    fn may_replace(&self) -> bool {
        self.wanted.force && self.wanted.creates_if_missing()
    }

    /// Returns the action that creates the wanted object at a free path.
    fn create(&self) -> Action {
        match self.wanted.form() {
            Form::Directory => Action::MakeDirectory(self.permissions),
            Form::Link => Action::MakeLink { ids: self.permissions.ids, new: true },
            Form::File => Action::Write { permissions: self.permissions, new: true },
            Form::AnyFile => Action::MakeFile(self.permissions),
        }
    }
}

/// Returns the actions that give an existing object the wanted owner, group and mode.
fn correct_permissions(current: Attributes, wanted: WantedPermissions) -> Vec<Action> {
    let (new_ids, new_mode) = differences(current, wanted);

    // The owner is set first, because changing it clears the setuid and setgid bits.
    let mut actions = Vec::new();
    if let Some(ids) = new_ids {
        actions.push(Action::SetOwner(ids));
    }
    if let Some(mode) = new_mode {
        actions.push(Action::SetMode { from: current.mode & MODE_MASK, to: mode });
    }
    actions
}

/// Computes the new mode for an existing file whose content is made of fragments. The file must not
/// be more widely readable than any fragment. For example, if the file has mode 0644 and a fragment
/// has mode 0640, the new mode is 0640.
///
/// `shared_mode` has the permissions that all fragments share. Returns `None` if the mode stays the
/// same.
pub(super) fn narrow_to_fragments(current: Attributes, shared_mode: u32) -> Option<u32> {
    let current_mode = current.mode & MODE_MASK;
    let forbidden_bits = READ_BITS & !shared_mode;
    let new_mode = current_mode & !forbidden_bits;
    (new_mode != current_mode).then_some(new_mode)
}

/// Pairs each action with the removal that makes room for it, if there is one. For example,
/// replacing a directory by a file gives the pair (remove the directory, write the file). The
/// caller can thus delay the removal until the new file is completely written.
pub(super) fn pair_with_removals(
    actions: &[Action],
) -> impl Iterator<Item = (Option<&Action>, &Action)> {
    actions.iter().enumerate().filter_map(|(index, action)| {
        // A removal stands alone only if nothing follows it.
        let is_last = index + 1 == actions.len();
        if action.removes() && !is_last {
            return None;
        }
        let removal = actions[..index].last().filter(|previous| previous.removes());
        Some((removal, action))
    })
}

/// One step that brings the path closer to its wanted state. The steps are performed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Creates the missing parent directories.
    MakeParents,
    /// Creates a directory. If no mode is given, the default mode applies.
    MakeDirectory(WantedPermissions),
    /// Creates an empty file at a path that does not exist yet.
    MakeFile(WantedPermissions),
    /// Writes a file with the wanted content. An existing file is replaced. Its owner and mode are
    /// kept, unless the resource wants different ones. `new` is true if the path is free.
    Write {
        permissions: WantedPermissions,
        new: bool,
    },
    /// Creates a symbolic link. If `new` is false, the link replaces what is at the path now.
    MakeLink {
        ids: Ids,
        new: bool,
    },
    SetOwner(Ids),
    SetMode {
        from: u32,
        to: u32,
    },
    RemoveFile,
    RemoveDirectory,
    /// Removes a directory with all its content.
    RemoveTree,
}

impl Action {
    /// Whether this action only removes the file or directory at the path.
    pub(super) fn removes(&self) -> bool {
        matches!(self, Action::RemoveFile | Action::RemoveDirectory | Action::RemoveTree)
    }
}

/// Why the path cannot be changed safely. The error texts below omit the path. The caller prints
/// the path in front of the error text.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Problem {
    #[error("does not exist; to create it, add `state: exists`")]
    MissingAndNotCreated,
    #[error(
        "is a directory. To manage it, end the path with a slash. To replace it, add `force: \
         true`. A directory with content also needs `recurse: true`"
    )]
    IsDirectory,
    #[error(
        "is not a directory; remove the slash at the end of the path, or add `force: true` to \
         replace it"
    )]
    NotDirectory,
    #[error("is a symbolic link; manage its target, or remove the link")]
    IsLink,
    #[error("is a symbolic link; manage its target, or add `force: true` to replace the link")]
    LinkNotDirectory,
    #[error(
        "is a device, socket or pipe, not a regular file; remove it, or add `force: true` to \
         replace it"
    )]
    IsSpecial,
    #[error(
        "is a directory that is not empty; to replace it and delete everything in it, also add \
         `recurse: true`"
    )]
    ReplacesNonEmptyDirectory,
    #[error(
        "is a directory that is not empty; to remove it and everything in it, add `recurse: true`"
    )]
    NotEmpty,
    #[error(
        "is a directory that is not empty; to remove it, end the path with a slash and add \
         `recurse: true`"
    )]
    NotEmptyWithoutSlash,
}

#[cfg(test)]
mod tests;
