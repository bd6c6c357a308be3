//! Reads the files of a site: the graph file, its roles, and the files that these name.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use super::assertions::ASSERT;
use super::declaration::Declaration;
use super::ends::Index;
use super::files::Files;
use super::form::{Frame, node};
use super::hosts::Groups;
use super::reader::{Reader, find};
use super::role::{Role, role_files};
use super::undo_keys::{self, GONE};
use super::undo_policy::SiteUndo;
use super::values::{Override, Variables};
use super::{OUTPUT, Reading, Roles, Source, missing_files};
use crate::yaml::findings::Findings;
use crate::yaml::keys::{ROLE_KEYS, SITE_KEYS};
use crate::yaml::program::graph_name;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{self, TEXT_BYTES_MAX, expect, habits, scalar};
use quorate_base::diag::{self, Diagnostic, Sources, Span};
use quorate_base::facts::NEWEST_LANGUAGE;
use quorate_machine::path::clean;
use quorate_template::{Dialect, Includes, Value, known};

/// How deeply roles can use other roles.
const DEPTH_MAX: usize = 8;

/// Whether a file has at most comments.
fn is_blank(text: &str) -> bool {
    let lines = text.trim_start_matches('\u{feff}').lines();
    let mut lines = lines.map(|line| line.trim_start_matches("---").trim());
    lines.all(|line| line.is_empty() || line.starts_with('#'))
}

impl Source {
    /// Compiles a site. `text` is the content of its graph file, and `name` is the path of that
    /// file among `files`.
    pub fn read(name: &str, text: String, files: Arc<dyn Files>, roles: Roles) -> Reading {
        let mut reader = Reader::new(&*files);
        reader.reads_sources = roles != Roles::Used;
        let site = reader.graph_file(name, text, roles);
        reader.finish(site, files.clone())
    }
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
            reads_sources: false,
            host_terms: Default::default(),
            undo: SiteUndo::default(),
            puppet: Default::default(),
            roles: vec![Arc::default()],
            known_roles: BTreeMap::new(),
            role_folders: None,
            open_roles: Vec::new(),
            texts: BTreeMap::new(),
            paths: BTreeSet::new(),
            reuse: None,
        }
    }

    /// Runs the checks that need all files. `site` has the name, the variables and the overrides.
    pub(super) fn finish(
        self,
        site: Option<(String, Variables, Vec<Override>)>,
        files: Arc<dyn Files>,
    ) -> Reading {
        let Reader { host_terms, export_mistakes, read_facts, .. } = self;
        let Reader { dialect, sources, mut sink, groups, undo, puppet, roles, paths, .. } = self;
        let sources = Arc::new(sources);
        let roles = Arc::<[Arc<Role>]>::from(roles);
        let mut source = site.filter(|_| sink.errors == 0).map(|(name, variables, overrides)| {
            let (sources, indexed) = (sources.clone(), roles.clone());
            let ends = LazyLock::new(Box::new(move || Index::of(&indexed)) as Box<_>);
            Source {
                name,
                dialect,
                warnings: Vec::new(),
                export_mistakes: export_mistakes.found.clone(),
                sources,
                files,
                paths,
                variables,
                overrides,
                groups,
                host_terms,
                read_facts,
                undo,
                puppet,
                roles,
                ends,
            }
        });
        if let Some(source) = &mut source {
            source.warnings = source.lint();
            source.warnings.iter().for_each(|found| sink.add(found.clone()));
            source.check_read_mistakes(&mut sink);
            source.check_ends(&mut sink);
            source.exposures().into_iter().for_each(|found| sink.add(found));
        }
        if sink.errors > 0 {
            // The site is rejected anyway, so show all its mistakes at once.
            let errors = sink.found.iter().filter(|found| found.is_error());
            let reported: BTreeSet<Span> = errors.map(|found| found.span).collect();
            let others =
                export_mistakes.found.into_iter().filter(|it| !reported.contains(&it.span));
            others.for_each(|found| sink.add(found));
        }
        diag::sort(&mut sink.found);
        Reading { source: source.filter(|_| sink.errors == 0), findings: sink.found, sources }
    }
}

/// The error for a template without quotes, if `inner` starts at its second brace.
fn unquoted(text: &str, inner: Span) -> Option<Diagnostic> {
    let start = inner.start.checked_sub(1)?;
    text.get(start..)?.starts_with("{{").then(|| {
        let span = Span { start, end: start + 2, column: inner.column.saturating_sub(1), ..inner };
        let found = Diagnostic::error(span, "a value that starts with `{{` needs quotes");
        found.with_help("write \"{{ … }}\"")
    })
}

fn shifted(span: Span, by: usize) -> Span {
    Span { start: span.start + by, end: span.end + by, ..span }
}

/// Moves all positions of a tree. Only the nodes that an alias shares are copied.
fn shift_node(node: &mut Rc<Node>, by: usize) {
    let node = Rc::make_mut(node);
    node.span = shifted(node.span, by);
    match &mut node.data {
        Data::List(items) => items.iter_mut().for_each(|item| shift_node(item, by)),
        Data::Map(entries) => {
            for Entry { key, value } in entries {
                key.span = shifted(key.span, by);
                shift_node(value, by);
            }
        }
        Data::Scalar { .. } => {}
    }
}

impl Reader<'_> {
    fn add(&mut self, path: &str, text: String) -> Span {
        let length = text.len();
        let alignment = self.reuse.as_mut().map_or(1, |reuse| reuse.alignment(path));
        let start = self.sources.add_aligned(&self.files.shown(path), text, alignment);
        let span = Span { start, end: start + length, line: 1, column: 1 };
        self.texts.insert(path.to_owned(), span);
        span
    }

    /// Parses a file that [`Reader::add`] has added.
    fn parse(&mut self, file: Span) -> Option<Rc<Node>> {
        let text = self.sources.locate(file).1;
        let (mut root, mut findings) = yaml::parse_tree(text);
        if root.is_none()
            && let Some(indented) = yaml::tree::margin::indented(text)
        {
            let name = self.sources.locate(file).0.to_owned();
            let length = indented.len();
            let start = self.sources.add(&name, indented);
            return self.parse(Span { start, end: start + length, ..file });
        }

        let unquoted: Vec<_> = findings.iter().filter_map(|it| unquoted(text, it.span)).collect();
        if !unquoted.is_empty() {
            // YAML has read a map in a map, which would cause further errors.
            (root, findings) = (None, unquoted);
        }
        for mut found in findings {
            found.span = shifted(found.span, file.start);
            found.related.iter_mut().for_each(|(span, _)| *span = shifted(*span, file.start));
            self.sink.add(found);
        }
        let mut root = root?;
        if file.start > 0 {
            shift_node(&mut root, file.start);
        }
        Some(root)
    }

    /// Parses a file that may be empty.
    pub(super) fn parse_optional(&mut self, file: Span) -> Option<Rc<Node>> {
        match is_blank(self.sources.locate(file).1) {
            true => Some(Rc::new(node(file, Data::Map(Vec::new())))),
            false => self.parse(file),
        }
    }

    /// Reads a path that is relative to the current file's directory.
    pub(super) fn path(&mut self, key: &str, value: &Node) -> Option<String> {
        self.is_literal(key, value).then_some(())?;
        let path = clean(&scalar::text(key, value, &mut self.sink)?);
        if path.starts_with('/') || path.split('/').next() == Some("..") {
            let whose = if self.frame.folder.is_empty() { "site" } else { "role" };
            let message = format!("`{key}` needs a relative path inside the {whose}'s directory");
            let help = "move the file into that directory, and write its path from there";
            self.sink.add(Diagnostic::error(value.span, message).with_help(help));
            return None;
        }
        Some(format!("{}{path}", self.frame.folder))
    }

    pub(super) fn bytes(&mut self, path: &str, named: Span) -> Option<Vec<u8>> {
        self.paths.insert(path.to_owned());
        let read = self.files.read(path);
        read.map_err(|why| self.report_unreadable(path, named, why)).ok()
    }

    fn report_unreadable(&mut self, path: &str, named: Span, why: String) {
        let folder = self.frame.folder.as_str();
        let own = path.strip_prefix(folder);
        self.sink.add_with_hint(Diagnostic::error(named, why), || {
            missing_files::help_for_input(own?, (self.files, folder))
        });
    }

    /// Reads a text file once, and returns the span of its text. `named` is the place of its name.
    pub(super) fn load(&mut self, path: &str, named: Span) -> Option<Span> {
        self.try_load(path).map_err(|why| self.report_unreadable(path, named, why)).ok()
    }

    pub(super) fn try_load(&mut self, path: &str) -> Result<Span, String> {
        let span = match self.texts.get(path) {
            Some(span) => *span,
            None => self.read_text(path)?,
        };
        if let Some(reuse) = &mut self.reuse {
            reuse.note_text(path, span);
        }
        Ok(span)
    }

    fn read_text(&mut self, path: &str) -> Result<Span, String> {
        self.paths.insert(path.to_owned());
        let why = match String::from_utf8(self.files.read(path)?) {
            Ok(text) if text.len() <= TEXT_BYTES_MAX => return Ok(self.add(path, text)),
            Ok(_) => format!("it is larger than {} MiB", TEXT_BYTES_MAX >> 20),
            Err(error) => {
                let good = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                let line = good.split(|byte| *byte == b'\n').count();
                format!("line {line} is not UTF-8 text; save the file as UTF-8")
            }
        };
        Err(format!("cannot read {path}: {why}"))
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
        for Entry { key, .. } in entries.iter().filter(|it| !keys.contains(&&*it.key.text)) {
            self.sink.unknown_key("", key, place, keys.iter().copied());
            if let Some(help) = habit(&key.text) {
                self.sink.advise(&help);
            }
        }
    }

    /// Compiles the graph file and its roles. Returns the name, the variables and the overrides.
    pub(super) fn graph_file(
        &mut self,
        name: &str,
        text: String,
        roles: Roles,
    ) -> Option<(String, Variables, Vec<Override>)> {
        let span = self.add(name, text);
        let root = self.parse(span)?;
        self.site(&root, roles)
    }

    fn site(&mut self, root: &Node, roles: Roles) -> Option<(String, Variables, Vec<Override>)> {
        let entries = expect::map(root, "a site", "with `language: 3`", &mut self.sink)?;
        let language = find(entries, "language").map_or(root, |value| value);
        let number = match &language.data {
            Data::Scalar { text, .. } => Value::of_scalar(text, true, self.dialect),
            _ => None,
        };
        if let Some(Value::Int(number)) = number
            && let Some(dialect) = Dialect::of_site(number)
        {
            self.dialect = dialect;
        } else {
            let message =
                format!("this version of quorate knows only the languages 2 and {NEWEST_LANGUAGE}");
            let help =
                format!("write `language: {NEWEST_LANGUAGE}`, or upgrade quorate for a newer site");
            self.sink.add(Diagnostic::error(language.span, message).with_help(help));
            return None;
        }
        self.check_keys(
            entries,
            "",
            &[&SITE_KEYS[..], &undo_keys::KEYS, &["puppet", ASSERT]].concat(),
            habits::for_site_key,
        );
        self.site_undo(entries);
        let name = find(entries, "graph").map(|name| graph_name(name, &mut self.sink));
        if name.is_none() {
            let found = Diagnostic::error(root.span, "the file has no `graph`");
            self.sink.add(found.with_help("name the graph in the second line: `graph: NAME`"));
        }
        if let Some(groups) = find(entries, "groups") {
            self.read_groups(groups);
        }
        self.site_puppet(entries);
        let (variables, mut overrides) = self.site_variables(entries)?;
        self.compare_outline();
        self.roles[0] = Arc::new(self.body(Role::default(), entries));
        self.node_blocks(language.span);
        // The agent reads no unused role, so such a role must not decide this.
        self.mark_secret_maps(&variables, &mut overrides);
        if roles == Roles::All && self.sink.errors == 0 {
            self.unused_roles();
        }
        for (name, variable) in
            variables.iter().filter(|_| self.sink.errors == 0).collect::<Vec<_>>()
        {
            if !self.read_variables.contains(name) && !variable.is_inherited {
                let found =
                    Diagnostic::warning(variable.span, format!("nothing reads vars.{name}"));
                self.sink.add(
                    found.with_help(format!("read it with `{{{{ vars.{name} }}}}`, or remove it")),
                );
            }
        }
        Some((name?, variables, overrides))
    }

    fn unused_roles(&mut self) {
        let mut names = self.files.roles();
        names.retain(|name| !self.known_roles.contains_key(name));
        names.retain(|name| role_files(name).iter().any(|path| self.files.read(path).is_ok()));
        for name in names {
            self.role(&name, Span::default());
            if let Some(file) = role_files(&name).iter().find_map(|path| self.texts.get(path)) {
                let found = Diagnostic::warning(*file, format!("nothing uses the role {name}"));
                self.sink.add(found.with_help(format!("add `- role: {name}` under `roles`")));
            }
        }
    }

    /// Reads a role once, and returns its index. `named` is the place of its use.
    pub(super) fn role(&mut self, name: &str, named: Span) -> Option<usize> {
        if let Some(first) = self.open_roles.iter().position(|open| open == name) {
            let chain = self.open_roles[first..].join(" uses ");
            let message = format!("the role {name} uses itself: {chain} uses {name}");
            self.sink.add(Diagnostic::error(named, message).with_help("remove one of these uses"));
            return None;
        }
        if !self.known_roles.contains_key(name) && self.open_roles.len() < DEPTH_MAX {
            let index = self.role_of_file(name, named).map(|role| {
                self.roles.push(role);
                self.roles.len() - 1
            });
            self.known_roles.insert(name.to_owned(), index);
        }
        let index = self.known_roles.get(name).copied();
        let depth = index.flatten().map_or(1, |index| self.roles[index].depth);
        if self.open_roles.len() + depth > DEPTH_MAX {
            let message = format!("roles can be nested only {DEPTH_MAX} deep");
            self.sink.add(Diagnostic::error(named, message));
            return None;
        }
        index.flatten()
    }

    fn role_of_file(&mut self, name: &str, named: Span) -> Option<Arc<Role>> {
        let names =
            self.role_folders.get_or_insert_with(|| self.files.roles().into_iter().collect());
        if !names.contains(name) {
            // A watching agent then notices when the role is created.
            if !name.contains('/') && !name.starts_with('.') {
                drop(role_files(name).map(|path| self.files.read(&path)));
            }
            let found = known("role", name, names.iter().map(String::as_str)).err()?;
            let help = missing_files::help_for_role(name, self.files).or(found.help);
            self.sink.add(Diagnostic { span: named, help, ..found });
            return None;
        }
        self.reuse_or_compile(name, named)
    }

    pub(super) fn compile_role(&mut self, name: &str, named: Span) -> Option<Role> {
        let [path, script] = role_files(name);
        let folder = format!("roles/{name}/");
        let code = self.files.read(&script).ok();
        let has_script = code.is_some();
        if let Some(code) = code.filter(|_| self.files.read(&path).is_err()) {
            let is_empty = is_blank(&String::from_utf8_lossy(&code));
            let role =
                Role { name: name.to_owned(), folder, is_empty, depth: 1, ..Role::default() };
            return self
                .mcl_role(role, &script)
                .map_err(|why| self.sink.add(Diagnostic::error(named, why)))
                .ok();
        }
        let loaded = self.try_load(&path).map_err(|why| {
            self.sink.add(match missing_files::help_for_role(name, self.files) {
                Some(help) => Diagnostic::error(named, format!("the role {name} has no role.yaml"))
                    .with_help(help),
                None => Diagnostic::error(named, why),
            });
        });
        let file = loaded.ok()?;
        if has_script {
            let found =
                Diagnostic::mistake(file, format!("{script} is ignored, because this file exists"));
            self.sink.add(found.with_help("remove one of the two"));
        }
        let root = self.parse_optional(file)?;
        let entries =
            expect::map_or(&root, "a role", "with `resources`", habits::BY_KIND, &mut self.sink)?;
        self.check_keys(
            entries,
            " in a role",
            &[&ROLE_KEYS[..], &[GONE, ASSERT]].concat(),
            habits::for_role_key,
        );
        let gone = self.gone(entries);

        let inner = Frame { folder: folder.clone(), has_vars: true, ..Frame::default() };
        let outer = std::mem::replace(&mut self.frame, inner);
        self.open_roles.push(name.to_owned());
        let is_empty = is_blank(self.sources.locate(file).1);
        let role = self.role_params(entries).map(|mut params| {
            let own_name = params.remove("name");
            let name = name.to_owned();
            let role = Role { name, folder, params, gone, is_empty, ..Role::default() };
            let role = self.body(role, entries);
            if let Some(own_name) = own_name {
                self.check_name_parameter(&role, own_name.span);
            }
            role
        });
        self.open_roles.pop();
        self.frame = outer;
        role
    }

    /// Reads the declarations of the site or of a role.
    fn body(&mut self, mut role: Role, entries: &[Entry]) -> Role {
        let shape = "of kinds, each with a list of resources";
        let kinds = find(entries, "resources");
        let kinds = kinds.and_then(|it| {
            expect::map_or(it, "`resources`", shape, habits::BY_KIND, &mut self.sink)
        });
        let (outputs, others): (Vec<&Entry>, Vec<&Entry>) =
            kinds.into_iter().flatten().partition(|entry| &*entry.key.text == OUTPUT);
        self.frame.outputs = Some(BTreeSet::new());
        for kind in outputs.into_iter().chain(others) {
            self.resources(kind, &mut role.declarations);
        }
        role.outputs = self.frame.outputs.clone().unwrap_or_default();
        for key in [ASSERT, "edges", "collect", "roles"] {
            let Some(list) = find(entries, key) else { continue };
            let shape = if key == "roles" { "of roles" } else { "of maps" };
            let items = expect::list(list, &format!("`{key}`"), shape, &mut self.sink);
            for (at, item) in items.iter().enumerate() {
                role.declarations.extend(match key {
                    ASSERT => self.assertion(item),
                    "edges" => self.edge(item),
                    "collect" => self.rule(at, item),
                    _ => self.with_gone(item, Self::use_of_role),
                });
            }
        }
        if let Some(refresh) = find(entries, "refresh") {
            role.can_refresh = true;
            role.declarations.push(self.refresh(refresh));
        }
        let used = role.declarations.iter().filter_map(Declaration::role);
        role.depth = 1 + used.map(|index| self.roles[index].depth).max().unwrap_or(0);
        role
    }
}

impl Includes for Reader<'_> {
    fn role(&self) -> &str {
        self.open_roles.last().map_or("", String::as_str)
    }

    fn text_of(&mut self, path: &str) -> Option<(String, Span)> {
        if !self.texts.contains_key(path) {
            self.files.read(path).ok()?;
        }
        let file = self.load(path, self.template)?;
        Some((self.sources.locate(file).1.to_owned(), file))
    }
}
