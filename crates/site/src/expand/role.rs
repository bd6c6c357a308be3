//! A compiled role, and the paths of its files.

use std::collections::BTreeSet;

use super::declaration::Declaration;
use super::values::Variables;
use quorate_base::spec::UndoWhen;

/// The names that the file of a role can have. The first one wins.
const ROLE_FILES: [&str; 2] = ["role.yaml", "role.mcl"];

/// The index of a role in [`super::Source::roles`].
pub(super) type RoleIndex = usize;

/// The declarations of the graph file itself are stored like a role, and come first.
pub(super) const SITE_ROLE: RoleIndex = 0;

/// A role, or the site itself.
#[derive(Default)]
pub(super) struct Role {
    /// Empty for the site.
    pub(super) name: String,
    pub(super) folder: String,
    pub(super) params: Variables,
    pub(super) outputs: BTreeSet<String>,
    /// The outputs come first, because the other declarations read them.
    pub(super) declarations: Vec<Declaration>,
    pub(super) can_refresh: bool,
    /// Set if the role is a class of Puppet.
    pub(super) class: Option<String>,
    pub(super) gone: Option<UndoWhen>,
    /// Whether its file has at most comments.
    pub(super) is_empty: bool,
    /// The length of the longest chain of roles that starts here.
    pub(super) depth: usize,
}

pub(super) fn role_files(name: &str) -> [String; 2] {
    ROLE_FILES.map(|file| format!("roles/{name}/{file}"))
}

/// The role whose first file has this path.
pub fn role_of_path(path: &str) -> Option<&str> {
    let (role, file) = path.strip_prefix("roles/")?.rsplit_once('/')?;
    ROLE_FILES.contains(&file).then_some(role)
}
