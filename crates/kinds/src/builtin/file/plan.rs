//! Compares the current state of one path with its wanted state, and decides what to change.
//!
//! Three changes could destroy unmanaged data, so they need `force` or `recurse`: replacing a
//! directory with a file, replacing a file with a directory, and removing a directory that is not
//! empty.

use std::path::PathBuf;

use thiserror::Error;

use super::tree_permissions::TreeModes;
use crate::kind::str_field;
use crate::shared::http::download::Download;
use crate::shared::paths::mode::Mode;
use quorate_base::spec::Fields;
use quorate_machine::permissions::{
    Attributes, Ids, MODE_MASK, WantedPermissions, differences, kept,
};

const READ_BITS: u32 = 0o444;

/// The field `state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// If the path does not exist, the resource creates its file, link or directory.
    Exists,
    /// The resource removes the file, link or directory at its path, if there is one.
    Absent,
    /// `state` is `undefined` or not set. A missing file is created only if the resource says what
    /// the file must contain.
    Undefined,
}

/// The wanted content of the path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// The resource does not manage the content.
    Any,
    /// A file with this content.
    Content(Declared),
    /// A copy of the file at this path.
    Copy(PathBuf),
    /// A file with the text of this template, filled in for this host.
    Template(PathBuf),
    /// A file with the contents of these files, joined in order.
    Fragments(Vec<Fragment>),
    /// A file with the content of a URL.
    Download(Box<Download>),
    /// A link with this target. The target is not normalized.
    Link(PathBuf),
    /// A directory. If `source` is set, the directory gets the content of the source. With `purge`,
    /// extra entries in the directory are removed.
    Tree { source: Option<PathBuf>, purge: bool },
    /// A directory whose entries get its owner and group, and these modes.
    TreeRights(Box<TreeModes>),
}

/// The value of `content`. To avoid a copy of the text, this type holds a shared reference to all
/// fields of the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Declared(Fields);

impl Declared {
    /// Wraps the fields of a resource. Returns `None` if they do not include `content`.
    pub(super) fn of(fields: &Fields) -> Option<Self> {
        str_field(fields, "content").map(|_| Declared(fields.clone()))
    }

    pub(super) fn is_private(&self) -> bool {
        crate::kind::private::is_marked(&self.0)
    }

    /// The value of the field `content`, as bytes.
    pub(super) fn bytes(&self) -> &[u8] {
        str_field(&self.0, "content").unwrap_or_default().as_bytes()
    }
}

/// One entry of `fragments`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fragment {
    /// The normalized absolute path.
    pub(super) path: PathBuf,
    /// Whether the path is a directory. If so, its files are joined in the order of their names.
    pub(super) directory: bool,
}

/// The state that a file resource declares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) directory: bool,
    pub(super) state: State,
    pub(super) body: Body,
    pub(super) owner: Option<String>,
    pub(super) group: Option<String>,
    pub(super) mode: Option<u32>,
    /// Set in the place of `mode` if that depends on the present mode.
    pub(super) symbolic_mode: Option<Box<Mode>>,
    /// Whether a directory may be removed with all its content.
    pub(super) recurse: bool,
    /// Whether the resource may replace something of the wrong type. For example, it may replace a
    /// directory with a file.
    pub(super) force: bool,
    /// Whether missing parent directories are created.
    pub(super) parents: bool,
    /// Whether the body only applies to a missing path.
    pub(super) once: bool,
}

impl Wanted {
    /// Whether the resource creates its file, link or directory if the path does not exist.
    pub(super) fn makes(&self) -> bool {
        let filled = match &self.body {
            Body::Any | Body::TreeRights(_) | Body::Tree { source: None, .. } => false,
            Body::Content(_) | Body::Copy(_) | Body::Template(_) | Body::Download(_) => true,
            Body::Fragments(_) | Body::Link(_) | Body::Tree { source: Some(_), .. } => true,
        };
        filled || self.state == State::Exists
    }

    /// Whether the resource decides what is at its path, and not only that something is there.
    pub(super) fn has_content(&self) -> bool {
        self.state == State::Absent || matches!(self.form(), Form::File | Form::Link)
    }

    pub(super) fn has_private_content(&self) -> bool {
        matches!(&self.body, Body::Content(content) if content.is_private())
    }

    pub(super) fn has_mode(&self) -> bool {
        self.mode.is_some() || self.symbolic_mode.is_some()
    }

    /// What is still wanted of a file that is written only once, after it exists.
    pub(super) fn without_content(&self) -> Wanted {
        Wanted { body: Body::Any, state: State::Undefined, once: false, ..self.clone() }
    }

    /// The mode that the path should get. `copied` is that of its source.
    pub(super) fn mode_for(
        &self,
        observed: &Observed,
        ids: Ids,
        copied: Option<u32>,
    ) -> Option<u32> {
        let Some(mode) = &self.symbolic_mode else { return self.mode.or(copied) };
        Some(match (*observed, self.directory) {
            (Observed::File { attributes, .. }, false)
            | (Observed::Directory { attributes, .. }, true) => {
                let old = Attributes { mode: copied.unwrap_or(attributes.mode), ..attributes };
                mode.apply_to(old, ids, self.directory)
            }
            (_, true) => mode.apply(copied.unwrap_or(0o755), true),
            (_, false) => mode.apply(copied.unwrap_or(0o644), false),
        })
    }

    fn form(&self) -> Form {
        match &self.body {
            _ if self.directory => Form::Directory,
            Body::Link(_) => Form::Link,
            Body::Any | Body::TreeRights(_) | Body::Tree { .. } => Form::AnyFile,
            Body::Content(_)
            | Body::Copy(_)
            | Body::Template(_)
            | Body::Fragments(_)
            | Body::Download(_) => Form::File,
        }
    }
}

/// What must be at the path: a directory, a link or a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Directory,
    Link,
    /// A file whose content the resource specifies.
    File,
    /// A file with any content.
    AnyFile,
}

/// What is at the path now. A symbolic link at the end of the path is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Observed {
    Missing,
    /// The path and its parent directory are both missing. The resource is configured to create
    /// missing parent directories.
    Orphan,
    /// A regular file. `same` is true if the file has the wanted content, or if the resource
    /// declares no content.
    File {
        attributes: Attributes,
        same: bool,
    },
    /// A directory. `empty` is true if the directory was checked and has no entries. The check is
    /// made only if the resource would remove the directory.
    Directory {
        attributes: Attributes,
        empty: bool,
    },
    /// A symbolic link. `same` is true if the resource declares a link with the same target.
    Link {
        attributes: Attributes,
        same: bool,
    },
    /// A device, socket or named pipe.
    Special,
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
    /// kept, unless the resource wants different ones.
    Write {
        rights: WantedPermissions,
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
    NothingCreates,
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
    FullDirectory,
    #[error(
        "is a directory that is not empty; to remove it and everything in it, add `recurse: true`"
    )]
    NotEmpty,
    #[error(
        "is a directory that is not empty; to remove it, end the path with a slash and add \
         `recurse: true`"
    )]
    NotEmptyFile,
}

/// The steps from the current state to the wanted state. Empty if no change is needed.
pub(super) fn plan(
    observed: &Observed,
    wanted: &Wanted,
    rights: WantedPermissions,
) -> Result<Vec<Action>, Problem> {
    if wanted.state == State::Absent {
        return plan_absent(observed, wanted);
    }
    let form = wanted.form();
    let make = |before: Option<Action>| {
        let new = !matches!(observed, Observed::Link { .. } | Observed::File { .. });
        before.into_iter().chain([make(form, rights, new || form == Form::Directory)]).collect()
    };
    match (*observed, form) {
        (Observed::Missing | Observed::Orphan, _) if !wanted.makes() => {
            Err(Problem::NothingCreates)
        }
        (Observed::Missing, _) => Ok(make(None)),
        (Observed::Orphan, _) => Ok(make(Some(Action::MakeParents))),

        (Observed::Directory { attributes, .. }, Form::Directory)
        | (Observed::File { attributes, same: true }, Form::File | Form::AnyFile)
        | (Observed::File { attributes, .. }, Form::AnyFile) => Ok(plan_rights(attributes, rights)),
        (Observed::Link { attributes, same: true }, Form::Link) => {
            Ok(plan_rights(attributes, WantedPermissions { mode: None, ..rights }))
        }
        (Observed::File { attributes, same: false }, Form::File) => {
            Ok(vec![Action::Write { rights: kept(attributes, rights), new: false }])
        }
        // An existing link is replaced, not followed. So an attacker cannot use a link to redirect
        // the write. Replacing a link, or replacing a file with a link, is no more destructive than
        // overwriting a file. So these replacements do not need `force`.
        (Observed::Link { .. }, Form::File | Form::Link) | (Observed::File { .. }, Form::Link) => {
            Ok(make(None))
        }

        (Observed::Link { .. }, Form::AnyFile) => Err(Problem::IsLink),
        (Observed::Link { .. }, Form::Directory) if !replaces(wanted) => {
            Err(Problem::LinkNotDirectory)
        }
        (Observed::Directory { empty, .. }, _) if replaces(wanted) => match empty {
            true => Ok(make(Some(Action::RemoveDirectory))),
            false if wanted.recurse => Ok(make(Some(Action::RemoveTree))),
            false => Err(Problem::FullDirectory),
        },
        (Observed::Directory { .. }, _) => Err(Problem::IsDirectory),
        (Observed::Special, _) if replaces(wanted) => Ok(make(Some(Action::RemoveFile))),
        (Observed::Special, Form::Directory) => Err(Problem::NotDirectory),
        (Observed::Special, _) => Err(Problem::IsSpecial),
        (Observed::File { .. } | Observed::Link { .. }, Form::Directory) if replaces(wanted) => {
            Ok(make(Some(Action::RemoveFile)))
        }
        (Observed::File { .. } | Observed::Link { .. }, Form::Directory) => {
            Err(Problem::NotDirectory)
        }
    }
}

/// Whether an existing object of the wrong type may be removed to make room for the wanted object.
fn replaces(wanted: &Wanted) -> bool {
    wanted.force && wanted.makes()
}

fn make(form: Form, rights: WantedPermissions, new: bool) -> Action {
    match form {
        Form::Directory => Action::MakeDirectory(rights),
        Form::Link => Action::MakeLink { ids: rights.ids, new },
        Form::File => Action::Write { rights, new },
        Form::AnyFile => Action::MakeFile(rights),
    }
}

/// Computes the new mode for an existing file whose content is made of fragments. The file must not
/// be more widely readable than any fragment. For example, if the file has mode 0644 and a fragment
/// has mode 0640, the new mode is 0640.
///
/// The parameter `all` holds the permissions that all fragments share. Returns `None` if the mode
/// stays the same.
pub(super) fn narrowed(there: Attributes, all: u32) -> Option<u32> {
    let now = there.mode & MODE_MASK;
    let to = now & !(READ_BITS & !all);
    (to != now).then_some(to)
}

fn plan_absent(observed: &Observed, wanted: &Wanted) -> Result<Vec<Action>, Problem> {
    match (*observed, wanted.directory) {
        (Observed::Missing | Observed::Orphan, _) => Ok(Vec::new()),
        (Observed::Directory { empty: true, .. }, _) => Ok(vec![Action::RemoveDirectory]),
        (Observed::Directory { .. }, _) if wanted.recurse => Ok(vec![Action::RemoveTree]),
        (Observed::Directory { .. }, true) => Err(Problem::NotEmpty),
        (Observed::Directory { .. }, false) => Err(Problem::NotEmptyFile),
        (_, directory) if !directory || wanted.force => Ok(vec![Action::RemoveFile]),
        (_, _) => Err(Problem::NotDirectory),
    }
}

fn plan_rights(there: Attributes, rights: WantedPermissions) -> Vec<Action> {
    let (ids, mode) = differences(there, rights);
    let mode = mode.map(|to| Action::SetMode { from: there.mode & MODE_MASK, to });
    ids.map(Action::SetOwner).into_iter().chain(mode).collect()
}

/// Pairs each removal in `actions` with the next action, which creates the replacement. For
/// example, replacing a directory by a file gives the pair (remove the directory, write the file).
/// The caller can thus delay the removal until the new file is completely written.
///
/// An action that does not directly follow a removal gives the pair `(None, action)`.
pub(super) fn in_turn(actions: &[Action]) -> impl Iterator<Item = (Option<&Action>, &Action)> {
    let room = |at: usize| at.checked_sub(1).and_then(|before| actions.get(before));
    let last = actions.len().saturating_sub(1);
    actions
        .iter()
        .enumerate()
        .filter(move |(at, action)| *at == last || !action.removes())
        .map(move |(at, action)| (room(at).filter(|before| before.removes()), action))
}

/// Describes the steps for the user, for example `content written, mode set to 0644 (was 0600)`.
pub(super) fn describe(observed: &Observed, actions: &[Action], wanted: &Wanted) -> String {
    let words = actions.iter().map(|action| match action {
        // A file and a link replace each other in one step. The user must still see the removal.
        Action::MakeLink { new: false, .. } if matches!(observed, Observed::File { .. }) => {
            "old file removed, link created".to_owned()
        }
        Action::Write { new: false, .. } if matches!(observed, Observed::Link { .. }) => {
            "old link removed, file created".to_owned()
        }
        // If there are several steps, each step names its object. For example, when a file replaces
        // a directory, the message is `empty directory removed, file created`.
        Action::MakeFile(_) | Action::Write { new: true, .. } if actions[0] != *action => {
            "file created".to_owned()
        }
        Action::RemoveFile if actions.len() > 1 => "old file removed".to_owned(),
        Action::RemoveDirectory if actions.len() > 1 => "empty directory removed".to_owned(),
        Action::RemoveTree if actions.len() > 1 => "old directory tree removed".to_owned(),
        _ => describe_one(action, wanted),
    });
    words.collect::<Vec<_>>().join(", ")
}

fn describe_one(action: &Action, wanted: &Wanted) -> String {
    match action {
        Action::MakeParents => "parent directories created".to_owned(),
        Action::MakeDirectory(_) => "directory created".to_owned(),
        Action::MakeFile(_) | Action::Write { new: true, .. } => "created".to_owned(),
        Action::Write { new: false, .. } => "content written".to_owned(),
        Action::MakeLink { new: true, .. } => "link created".to_owned(),
        Action::MakeLink { new: false, .. } => "link target changed".to_owned(),
        Action::SetMode { from, to } => format!("mode set to {to:04o} (was {from:04o})"),
        Action::RemoveFile | Action::RemoveDirectory => "removed".to_owned(),
        Action::RemoveTree => "removed with all its content".to_owned(),
        Action::SetOwner(ids) => {
            let owner = ids.uid.and(wanted.owner.as_ref()).map(|o| format!("owner set to {o}"));
            let group = ids.gid.and(wanted.group.as_ref()).map(|g| format!("group set to {g}"));
            owner.into_iter().chain(group).collect::<Vec<_>>().join(", ")
        }
    }
}

#[cfg(test)]
mod tests;
