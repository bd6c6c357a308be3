//! Warns where a secret may reach more readers than its author expects, or arrive damaged.

use std::collections::BTreeSet;

use super::declaration::{Body, Declaration, Open, What, field_of};
use super::fill::Made;
use super::form::{Form, Shape};
use super::values::{Action, Change};
use super::{Private, Secret, Source};
use quorate_base::diag::Diagnostic;
use quorate_resources::kind::{RESTRICT_FILE, lets_all_read};
use quorate_template::{Dialect, Read};

/// Where a value can come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Secret,
    Fact,
}

/// The variables and parameters that are made from one origin on some host.
struct Reach<'s> {
    origin: Origin,
    /// A parameter has the index of its role, and a variable has none.
    names: BTreeSet<(Option<usize>, &'s str)>,
}

impl<'s> Reach<'s> {
    fn of(source: &'s Source, origin: Origin) -> Self {
        let secrets = source.secrets().filter(|_| origin == Origin::Secret);
        let mut reach = Reach { origin, names: secrets.map(|it| (None, &*it.variable)).collect() };
        // Each entry has a name, a form that decides its value, and the place of that form.
        let mut all = source.definitions();
        for (from, test) in source.overrides.iter().filter_map(|it| Some((it, it.test.as_ref()?))) {
            all.extend(from.changes.iter().map(|change| ((None, &*change.name), test, (0, None))));
        }
        loop {
            let reached = all.extract_if(.., |(_, form, place)| reach.has(form, *place));
            let names: Vec<_> = reached.map(|(name, ..)| name).collect();
            if names.is_empty() {
                return reach;
            }
            reach.names.extend(names);
        }
    }

    fn has(&self, form: &Form, (role, open): Place<'_>) -> bool {
        form.reads().into_iter().any(|Read { root, keys, is_only_tested, .. }| {
            let is_named = |owner| keys.first().is_some_and(|it| self.names.contains(&(owner, it)));
            match root.as_str() {
                _ if *is_only_tested && self.origin == Origin::Secret => false,
                "me" => self.origin == Origin::Fact && keys.first().is_none_or(|it| it == "facts"),
                "vars" => is_named(None),
                "params" => is_named(Some(role)),
                "item" => {
                    open.iter().flat_map(|it| &it.for_each).any(|it| self.has(it, (role, None)))
                }
                _ => false,
            }
        })
    }
}

/// The index of a role, and a declaration in it.
pub(super) type Place<'s> = (usize, Option<&'s Open>);

/// The path in a declaration, as it is written.
fn written_path<'s>(open: &'s Open, field: &str) -> Option<&'s str> {
    match &open.field(field).or(open.field("name"))?.shape {
        Shape::Scalar { text, .. } => Some(text),
        Shape::Text(text) => Some(text.source()),
        _ => None,
    }
}

impl Source {
    pub(super) fn open_declarations(&self) -> impl Iterator<Item = (usize, &Declaration, &Open)> {
        self.roles.iter().enumerate().flat_map(|(at, role)| {
            role.declarations.iter().filter_map(move |declaration| match &declaration.body {
                Body::Open(open) => Some((at, declaration, &**open)),
                Body::Fixed(_) | Body::Mcl(_) => None,
            })
        })
    }

    /// The warnings that need no host.
    pub(super) fn exposures(&self) -> Vec<Diagnostic> {
        let facts = Reach::of(self, Origin::Fact);
        let mut found = self.open_files();
        let mut warn = |span, message: String| {
            let help = "a host can report false facts; select hosts by their names or labels";
            found.push(Diagnostic::warning(span, message).with_help(help));
        };
        let mut secret = BTreeSet::new();
        for from in &self.overrides {
            let has_fact = from.test.as_ref().is_some_and(|test| facts.has(test, (0, None)));
            for Change { name, span, action } in &from.changes {
                match action {
                    Action::Secret(..) => drop(secret.insert(name)),
                    Action::Set(_) if has_fact && secret.contains(name) => {
                        warn(*span, format!("a fact in `if` decides who gets the secret {name}"));
                    }
                    Action::Set(_) | Action::Add(_) => {}
                }
            }
        }
        for (at, _, open) in self.open_declarations() {
            let export = open.field("export").filter(|it| field_of(it, "seal").is_some());
            let Some(to) = export.and_then(|export| field_of(export, "to")) else { continue };
            let mut deciding = [to].into_iter().chain(&open.test);
            if let Some(form) = deciding.find(|form| facts.has(form, (at, Some(open)))) {
                warn(form.span, "a fact decides who gets this sealed export".to_owned());
            }
        }
        found
    }

    /// Finds the edits that put a secret into a file that is not declared as private.
    fn open_files(&self) -> Vec<Diagnostic> {
        let secrets = Reach::of(self, Origin::Secret);
        let declarations = self.roles.iter().flat_map(|role| &role.declarations);
        let fixed = declarations.filter_map(|declaration| match &declaration.body {
            Body::Fixed(fixed) if let Made::Resource(spec) = &fixed.items.first()?.made => {
                Some(spec)
            }
            _ => None,
        });
        let private =
            self.open_declarations().filter_map(|(.., open)| match &open.field("mode")?.shape {
                Shape::Scalar { text, .. } if lets_all_read(text) => None,
                _ => written_path(open, "path"),
            });
        let private: BTreeSet<&str> =
            private.chain(fixed.clone().filter_map(|it| it.private_path())).collect();
        let open_edit = |(at, declaration, open): (usize, &Declaration, &Open)| {
            let form = match declaration.what {
                What::Resource(kind) if kind.name() == "line" => open.field("content")?,
                What::Resource(kind) if kind.name() == "setting" => open.field("value")?,
                _ => return None,
            };
            let path = written_path(open, "file").filter(|path| !private.contains(path))?;
            // In language 3, the edit creates a missing file for its owner alone.
            let when = if self.dialect == Dialect::Site3 { ", if that file exists" } else { "" };
            let message = format!("all users may be able to read the secret in {path}{when}");
            let found = Diagnostic::warning(form.span, message);
            secrets.has(form, (at, Some(open))).then(|| found.with_help(RESTRICT_FILE))
        };
        let passwords = fixed.filter_map(|spec| spec.open_password(|path| private.contains(path)));
        self.open_declarations().filter_map(open_edit).chain(passwords).collect()
    }

    /// Finds the places at which the final line break of a secret cuts a line in two.
    pub(super) fn cut_lines(&self, secrets: &[&Secret], private: &Private) -> Vec<Diagnostic> {
        let has_break = |secret: &&&Secret| {
            let text = private.secrets.get(&secret.path).and_then(|text| text.as_ref().ok());
            text.is_some_and(|text| text.ends_with('\n') && text.lines().count() == 1)
        };
        let names: Vec<&String> = secrets.iter().filter(has_break).map(|it| &it.variable).collect();
        let changes =
            self.overrides.iter().flat_map(|it| &it.changes).filter_map(Change::definition);
        let values =
            self.variables.values().map(|it| &it.default).chain(changes).map(|it| &it.form);
        let forms = values.chain(self.open_declarations().map(|(.., open)| &open.form));
        let mut found = Vec::new();
        for form in forms.take_while(|_| !names.is_empty()) {
            form.each_text(&mut |text| {
                found.extend(text.template.reads.iter().filter_map(|read| {
                    let name = read.keys.first().filter(|name| names.contains(name))?;
                    let rest = text.template.texts.rest(read);
                    let written = Some(read.written()).filter(|_| read.root == "vars")?;
                    let rest = rest.strip_prefix(&written)?.trim_start().strip_prefix("}}")?;
                    rest.lines()
                        .next()
                        .filter(|line| !line.is_empty() && !line.starts_with("{%"))?;
                    let message =
                        format!("the secret {name} ends with a line break, which cuts this line");
                    let found = Diagnostic::warning(text.place_of(read, &self.sources), message);
                    Some(found.with_help(format!("write `{written} | trim`")))
                }));
            });
        }
        found
    }
}
