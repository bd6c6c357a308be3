//! The state of the compilation of a site.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::files::Files;
use super::form::Frame;
use super::hosts::Groups;
use super::reuse::Reuse;
use super::role::Role;
use super::undo_policy::SiteUndo;
use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Entry, Node};
use quorate_base::diag::{Sources, Span};
use quorate_template::Dialect;

/// Compiles the files of one site.
pub(super) struct Reader<'a> {
    pub(super) files: &'a dyn Files,
    pub(super) dialect: Dialect,
    pub(super) sources: Sources,
    pub(super) sink: Findings,
    /// See [`Source::export_mistakes`].
    pub(super) export_mistakes: Findings,
    pub(super) frame: Frame,
    /// The place of the template that is being compiled.
    pub(super) template: Span,
    pub(super) variables: BTreeSet<String>,
    pub(super) read_variables: BTreeSet<String>,
    /// The variables that a template reads by a key, as in `vault.password`.
    pub(super) read_by_key: BTreeSet<String>,
    pub(super) read_facts: BTreeSet<&'static str>,
    pub(super) groups: Groups,
    /// Whether to search the files that `source` names for templates. Only a check takes that time.
    pub(super) reads_sources: bool,
    pub(super) host_terms: super::hosts::HostTerms,
    pub(super) undo: SiteUndo,
    pub(super) puppet: super::classes::SitePuppet,
    pub(super) roles: Vec<Arc<Role>>,
    /// The index of each role in `roles`. `None` if its file is unusable.
    pub(super) known_roles: BTreeMap<String, Option<usize>>,
    /// The directories in `roles/`. They are listed when the first role is used.
    pub(super) role_folders: Option<BTreeSet<String>>,
    /// The roles whose files are being read.
    pub(super) open_roles: Vec<String>,
    /// The span of the whole text of each file that was read.
    pub(super) texts: BTreeMap<String, Span>,
    pub(super) paths: BTreeSet<String>,
    pub(super) reuse: Option<Reuse<'a>>,
}

pub(super) fn find<'e>(entries: &'e [Entry], key: &str) -> Option<&'e Rc<Node>> {
    let found = entries.iter().find(|entry| &*entry.key.text == key);
    found.map(|entry| &entry.value).filter(|value| !value.is_null())
}
