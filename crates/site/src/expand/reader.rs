//! The state of the compilation of a site, which [`super::read`] and the `read_*` files share.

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
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_template::{Dialect, known};

/// Compiles the files of one site.
pub(super) struct Reader<'a> {
    pub(super) files: &'a dyn Files,
    pub(super) dialect: Dialect,
    pub(super) sources: Sources,
    pub(super) sink: Findings,
    /// See [`super::Source::export_mistakes`].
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
    pub(super) checks_copied_files: bool,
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
    pub(super) file_spans: BTreeMap<String, Span>,
    pub(super) paths: BTreeSet<String>,
    pub(super) reuse: Option<Reuse<'a>>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(files: &'a dyn Files) -> Self {
        Reader {
            files,
            dialect: Dialect::Site2,
            sources: Sources::default(),
            sink: Findings::expanded(),
            export_mistakes: Findings::expanded(),
            frame: Frame::default(),
            template: Span::default(),
            variables: BTreeSet::new(),
            read_variables: BTreeSet::new(),
            read_by_key: BTreeSet::new(),
            read_facts: BTreeSet::new(),
            groups: Groups::new(),
            checks_copied_files: false,
            host_terms: Default::default(),
            undo: SiteUndo::default(),
            puppet: Default::default(),
            roles: vec![Arc::default()],
            known_roles: BTreeMap::new(),
            role_folders: None,
            open_roles: Vec::new(),
            file_spans: BTreeMap::new(),
            paths: BTreeSet::new(),
            reuse: None,
        }
    }

    /// Reports a name that is not declared.
    pub(super) fn is_known<'n>(
        &mut self,
        what: &str,
        name: &str,
        span: Span,
        declared: impl IntoIterator<Item = &'n String> + Clone,
    ) -> bool {
        let declared: Vec<&str> = declared.into_iter().map(String::as_str).collect();
        let found = known(what, name, declared);
        found.map_err(|found| self.sink.add(Diagnostic { span, ..found })).is_ok()
    }

    /// Reports a name that a template could not read after a dot.
    pub(super) fn is_name(&mut self, what: &str, name: &str, span: Span) -> bool {
        let is_name = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && name.starts_with(|c: char| !c.is_ascii_digit());
        if !is_name {
            let found = Diagnostic::error(span, format!("`{name}` cannot be the name of {what}"));
            self.sink.add(found.with_help("use letters, digits and `_`, and start with a letter"));
        }
        is_name
    }

    /// Reports each key that is not among `keys`. `habit` has the help for some of them.
    pub(super) fn check_keys(
        &mut self,
        entries: &[Entry],
        place: &str,
        keys: &[&str],
        habit: fn(&str) -> Option<String>,
    ) {
        for Entry { key, .. } in entries.iter().filter(|entry| !keys.contains(&&*entry.key.text)) {
            self.sink.unknown_key("", key, place, keys.iter().copied());
            if let Some(help) = habit(&key.text) {
                self.sink.advise(&help);
            }
        }
    }
}

/// The value of a key, unless it is missing or null.
pub(super) fn find<'e>(entries: &'e [Entry], key: &str) -> Option<&'e Rc<Node>> {
    let found = entries.iter().find(|entry| &*entry.key.text == key);
    found.map(|entry| &entry.value).filter(|value| !value.is_null())
}
