//! The state that a `file` resource declares for its path, after `fields` has validated it.

use std::path::PathBuf;

use super::observed::Observed;
use super::tree_permissions::TreeModes;
use crate::kind::str_field;
use crate::shared::http::download::Download;
use crate::shared::paths::mode::Mode;
use quorate_base::spec::Fields;
use quorate_machine::permissions::{Attributes, Ids};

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
    Content(DeclaredContent),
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
    TreePermissions(Box<TreeModes>),
}

/// The value of `content`. To avoid a copy of the text, this type holds a shared reference to all
/// fields of the resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeclaredContent(Fields);

impl DeclaredContent {
    /// Wraps the fields of a resource. Returns `None` if they do not include `content`.
    pub(super) fn from_fields(fields: &Fields) -> Option<Self> {
        str_field(fields, "content").map(|_| DeclaredContent(fields.clone()))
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
    /// Whether the declared path ends in a slash.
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
    pub(super) fn creates_if_missing(&self) -> bool {
        let supplies_content = match &self.body {
            Body::Any | Body::TreePermissions(_) | Body::Tree { source: None, .. } => false,
            Body::Content(_) | Body::Copy(_) | Body::Template(_) | Body::Download(_) => true,
            Body::Fragments(_) | Body::Link(_) | Body::Tree { source: Some(_), .. } => true,
        };
        supplies_content || self.state == State::Exists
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

    /// The mode that the path should get. `source_mode` is the mode of the file that it copies.
    pub(super) fn mode_for(
        &self,
        observed: &Observed,
        ids: Ids,
        source_mode: Option<u32>,
    ) -> Option<u32> {
        let Some(symbolic) = &self.symbolic_mode else { return self.mode.or(source_mode) };

        // A symbolic mode starts from the mode of the source, or else from that of the existing
        // object, or else from the default.
        Some(match (*observed, self.directory) {
            (Observed::File { attributes, .. }, false)
            | (Observed::Directory { attributes, .. }, true) => {
                let mode = source_mode.unwrap_or(attributes.mode);
                symbolic.apply_to(Attributes { mode, ..attributes }, ids, self.directory)
            }
            (_, true) => symbolic.apply(source_mode.unwrap_or(0o755), true),
            (_, false) => symbolic.apply(source_mode.unwrap_or(0o644), false),
        })
    }

    pub(super) fn form(&self) -> Form {
        match &self.body {
            _ if self.directory => Form::Directory,
            Body::Link(_) => Form::Link,
            Body::Any | Body::TreePermissions(_) | Body::Tree { .. } => Form::AnyFile,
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
pub(super) enum Form {
    Directory,
    Link,
    /// A file whose content the resource specifies.
    File,
    /// A file with any content.
    AnyFile,
}
