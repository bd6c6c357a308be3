//! Compiles a site. This is the first step on the way from a site to the program of a host.
//!
//! [`Source::read`] compiles one version of a site. For a deploy, the agent calls
//! [`Source::read_changed`] instead, which reuses the unchanged roles. Each of them reads the
//! *graph file*, which is the site's main file, and then each role that the site uses, in
//! [`super::read_role`]. No host is known yet, so templates are compiled but not evaluated.
//! [`Source::for_host`] is the next step.
//!
//! A *finding* is an error or a warning. Most errors do not stop the compilation: the reader adds
//! them to its `sink` and continues, so that the user sees as many as possible in one run.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use super::assertions::ASSERT;
use super::ends::Index;
use super::files::Files;
use super::reader::{Reader, find};
use super::role::{Role, SITE_ROLE, role_files};
use super::values::{Override, Variables};
use super::{Reading, Roles, Source, undo_keys};
use crate::yaml::findings::Findings;
use crate::yaml::keys::SITE_KEYS;
use crate::yaml::program::graph_name;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, habits};
use quorate_base::diag::{self, Diagnostic, Span};
use quorate_base::facts::NEWEST_LANGUAGE;
use quorate_template::{Dialect, Value};

impl Source {
    /// Compiles a site. `text` is the content of its graph file, and `name` is the path of that
    /// file among `files`.
    pub fn read(name: &str, text: String, files: Arc<dyn Files>, roles: Roles) -> Reading {
        let mut reader = Reader::new(&*files);
        // A file that a resource copies with `source` may contain `{{ … }}` by mistake. Searching
        // all such files takes time, so it is done only when the caller asks for a review.
        reader.checks_copied_files = matches!(roles, Roles::Reviewed | Roles::All);

        let header = reader.read_graph_file(name, text, roles);
        reader.finish(header, files.clone())
    }
}

/// The parts of a compiled graph file that the [`Reader`] does not keep itself.
pub(super) struct SiteHeader {
    /// The value of the key `graph`.
    pub(super) name: String,
    pub(super) variables: Variables,
    /// The entries of `overrides`, which change variables for some hosts.
    pub(super) overrides: Vec<Override>,
}

impl Reader<'_> {
    /// Compiles the graph file and its roles. Returns `None` if an error leaves no usable header.
    pub(super) fn read_graph_file(
        &mut self,
        path: &str,
        text: String,
        roles: Roles,
    ) -> Option<SiteHeader> {
        let file = self.add_source(path, text);
        let root = self.parse(file)?;
        let entries = expect::map(&root, "a site", "with `language: 3`", &mut self.sink)?;

        // The language comes first, because it decides how all other values are read.
        let language = find(entries, "language").unwrap_or(&root);
        self.dialect = self.read_language(language)?;
        let known_keys = [&SITE_KEYS[..], &undo_keys::KEYS, &["puppet", ASSERT]].concat();
        self.check_keys(entries, "", &known_keys, habits::for_site_key);

        // Declarations refer to the groups and the variables, so these settings precede them.
        self.read_undo_settings(entries);
        let name = self.read_graph_name(entries, root.span);
        if let Some(groups) = find(entries, "groups") {
            self.read_groups(groups);
        }
        self.read_puppet_settings(entries);
        let (variables, mut overrides) = self.read_variables_and_overrides(entries)?;

        // Reading the declarations also compiles each role that they use. A role from the last
        // deploy can be reused only if the language, the variable names and the groups are equal.
        self.discard_cached_roles_if_outdated();
        self.roles[SITE_ROLE] = Arc::new(self.read_declarations(Role::default(), entries));

        // With `puppet: {nodes: true}`, hosts also apply the `node NAME { … }` blocks of Puppet's
        // manifests. The warning that this key is missing has no line of its own to point at.
        let start_of_site = language.span;
        self.add_puppet_node_blocks(start_of_site);

        // A secret counts as a map if a template reads it by a key, as in `vars.vault.password`.
        // The agent reads no unused role, so the templates of such roles must not count.
        self.mark_secret_maps(&variables, &mut overrides);

        // After an error, a role or a variable may only seem to be unused.
        if roles == Roles::All && self.sink.errors == 0 {
            self.read_unused_roles();
        }
        if self.sink.errors == 0 {
            self.warn_about_unread_variables(&variables);
        }
        Some(SiteHeader { name: name?, variables, overrides })
    }

    /// Reads the value of `language`, and reports a version that is not supported.
    fn read_language(&mut self, language: &Node) -> Option<Dialect> {
        // Quotes are ignored, so `language: "3"` is valid too.
        let as_unquoted = true;
        if let Data::Scalar { text, .. } = &language.data
            && let Some(Value::Int(version)) = Value::of_scalar(text, as_unquoted, self.dialect)
            && let Some(dialect) = Dialect::of_site(version)
        {
            return Some(dialect);
        }

        let message =
            format!("this version of quorate knows only the languages 2 and {NEWEST_LANGUAGE}");
        let help =
            format!("write `language: {NEWEST_LANGUAGE}`, or upgrade quorate for a newer site");
        self.sink.add(Diagnostic::error(language.span, message).with_help(help));
        None
    }

    /// Reads the value of `graph`. A missing key is reported at `root`.
    fn read_graph_name(&mut self, entries: &[Entry], root: Span) -> Option<String> {
        let Some(name) = find(entries, "graph") else {
            let error = Diagnostic::error(root, "the file has no `graph`");
            self.sink.add(error.with_help("name the graph in the second line: `graph: NAME`"));
            return None;
        };
        Some(graph_name(name, &mut self.sink))
    }

    /// Compiles the roles that nothing uses, to find their mistakes too, and warns about each.
    fn read_unused_roles(&mut self) {
        let mut names = self.files.roles();
        names.retain(|name| !self.known_roles.contains_key(name));
        // A directory without the file of a role is not a role.
        names.retain(|name| role_files(name).iter().any(|path| self.files.read(path).is_ok()));

        for name in names {
            self.read_role(&name, Span::default());
            if let Some(file) = role_files(&name).iter().find_map(|path| self.file_spans.get(path))
            {
                let warning = Diagnostic::warning(*file, format!("nothing uses the role {name}"));
                self.sink.add(warning.with_help(format!("add `- role: {name}` under `roles`")));
            }
        }
    }

    /// Warns about each variable that the site declares, but never reads.
    fn warn_about_unread_variables(&mut self, variables: &Variables) {
        for (name, variable) in variables {
            if self.read_variables.contains(name) || variable.is_inherited {
                continue;
            }
            let warning = Diagnostic::warning(variable.span, format!("nothing reads vars.{name}"));
            let help = format!("read it with `{{{{ vars.{name} }}}}`, or remove it");
            self.sink.add(warning.with_help(help));
        }
    }

    /// Builds the [`Source`], and runs the checks that need all files. The result has the site only
    /// if neither the compilation nor these checks have found an error.
    ///
    /// An *export mistake* is an error in the `export` of a resource, found without knowing whether
    /// any host has that resource. Only `quorate check` rejects a site for it, because an agent
    /// must still run a stored site that has such a mistake in a role for other hosts.
    pub(super) fn finish(self, header: Option<SiteHeader>, files: Arc<dyn Files>) -> Reading {
        let mut sink = self.sink;
        let sources = Arc::new(self.sources);

        let mut source = None;
        if let Some(header) = header
            && sink.errors == 0
        {
            let roles = Arc::<[Arc<Role>]>::from(self.roles);
            let roles_to_index = roles.clone();
            let mut site = Source {
                name: header.name,
                dialect: self.dialect,
                warnings: Vec::new(),
                export_mistakes: self.export_mistakes.found.clone(),
                sources: sources.clone(),
                files,
                paths: self.paths,
                variables: header.variables,
                overrides: header.overrides,
                groups: self.groups,
                host_terms: self.host_terms,
                read_facts: self.read_facts,
                undo: self.undo,
                puppet: self.puppet,
                roles,
                ends: LazyLock::new(Box::new(move || Index::of(&roles_to_index))),
            };
            check_whole_site(&mut site, &mut sink);
            source = Some(site);
        }

        if sink.errors > 0 {
            source = None;
            // The site is rejected anyway, so show all its mistakes at once.
            add_export_mistakes(self.export_mistakes, &mut sink);
        }
        diag::sort(&mut sink.found);
        Reading { source, findings: sink.found, sources }
    }
}

/// Runs the checks that look across files, such as whether the target of an `after` exists.
fn check_whole_site(site: &mut Source, sink: &mut Findings) {
    // The site remembers these warnings, so that they are not repeated for each host.
    site.warnings = site.lint();
    for warning in &site.warnings {
        sink.add(warning.clone());
    }

    // An invalid variable or parameter is reported only if some declaration depends on it.
    site.check_referenced_values(sink);
    site.check_link_targets(sink);

    // A host can report false facts, so a fact should not decide who receives a secret.
    for warning in site.warnings_about_secrets_chosen_by_facts() {
        sink.add(warning);
    }
}

/// Reports the mistakes in exports, except at the places that already have an error.
fn add_export_mistakes(mistakes: Findings, sink: &mut Findings) {
    let errors = sink.found.iter().filter(|finding| finding.is_error());
    let reported: BTreeSet<Span> = errors.map(|error| error.span).collect();
    for mistake in mistakes.found {
        if !reported.contains(&mistake.span) {
            sink.add(mistake);
        }
    }
}
