//! Warns where a secret may reach more readers than its author expects, or arrive damaged.

use std::collections::BTreeSet;

use super::declaration::{Body, Declaration, TemplatedBody, field_of};
use super::form::Form;
use super::values::{Action, Change};
use super::{Secret, Source};
use quorate_base::diag::Diagnostic;
use quorate_base::secrets::age::SecretFlaw;
use quorate_template::Read;

/// The variables and parameters that are made from a fact on some host.
struct Reach<'s> {
    /// A parameter has the index of its role, and a variable has none.
    names: BTreeSet<(Option<usize>, &'s str)>,
}

impl<'s> Reach<'s> {
    fn of(source: &'s Source) -> Self {
        let mut reach = Reach { names: BTreeSet::new() };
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

    fn has(&self, form: &Form, (role, templated): Place<'_>) -> bool {
        form.reads().into_iter().any(|Read { root, keys, .. }| {
            let is_named = |owner| keys.first().is_some_and(|it| self.names.contains(&(owner, it)));
            match root.as_str() {
                "me" => keys.first().is_none_or(|it| it == "facts"),
                "vars" => is_named(None),
                "params" => is_named(Some(role)),
                "item" => templated
                    .iter()
                    .flat_map(|it| &it.for_each)
                    .any(|it| self.has(it, (role, None))),
                _ => false,
            }
        })
    }
}

/// The index of a role, and a declaration in it.
pub(super) type Place<'s> = (usize, Option<&'s TemplatedBody>);

impl Source {
    pub(super) fn templated_declarations(
        &self,
    ) -> impl Iterator<Item = (usize, &Declaration, &TemplatedBody)> {
        self.roles.iter().enumerate().flat_map(|(at, role)| {
            role.declarations.iter().filter_map(move |declaration| match &declaration.body {
                Body::Templated(templated) => Some((at, declaration, &**templated)),
                Body::Fixed(_) | Body::Mcl(_) => None,
            })
        })
    }

    /// The warnings that need no host.
    pub(super) fn warnings_about_secrets_chosen_by_facts(&self) -> Vec<Diagnostic> {
        let facts = Reach::of(self);
        let mut found = Vec::new();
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
        for (at, _, templated) in self.templated_declarations() {
            let export = templated.field("export").filter(|it| field_of(it, "seal").is_some());
            let Some(to) = export.and_then(|export| field_of(export, "to")) else { continue };
            let mut deciding = [to].into_iter().chain(&templated.condition);
            if let Some(form) = deciding.find(|form| facts.has(form, (at, Some(templated)))) {
                warn(form.span, "a fact decides who gets this sealed export".to_owned());
            }
        }
        found
    }

    /// Finds the secrets that are empty, or whose final line break cuts a line in two.
    pub fn secret_mistakes(
        &self,
        flaw_of: &dyn Fn(&Secret) -> Option<SecretFlaw>,
    ) -> Vec<Diagnostic> {
        let (mut found, mut with_break) = (Vec::new(), Vec::new());
        for secret in self.secrets() {
            let name = &secret.variable;
            match flaw_of(secret) {
                Some(SecretFlaw::Empty) => {
                    let message = format!("the secret {name} is empty");
                    let help = format!(
                        "encrypt it again; for an empty value, write `set: {{{name}: \"\"}}`"
                    );
                    found.push(Diagnostic::mistake(secret.span, message).with_help(help));
                }
                Some(SecretFlaw::LineBreak) => with_break.push(name),
                None => {}
            }
        }
        found.extend(self.cut_lines(&with_break));
        found
    }

    /// Finds the places at which a line goes on after one of these variables.
    fn cut_lines(&self, names: &[&String]) -> Vec<Diagnostic> {
        let changes =
            self.overrides.iter().flat_map(|it| &it.changes).filter_map(Change::definition);
        let values =
            self.variables.values().map(|it| &it.default).chain(changes).map(|it| &it.form);
        let forms =
            values.chain(self.templated_declarations().map(|(.., templated)| &templated.form));
        let mut found = Vec::new();
        for form in forms.take_while(|_| !names.is_empty()) {
            form.each_text(&mut |text| {
                found.extend(text.template.reads.iter().filter_map(|read| {
                    // The break after a map belongs to none of its values.
                    let [name] = &read.keys[..] else { return None };
                    if !names.contains(&name) {
                        return None;
                    }
                    let rest = text.template.texts.rest(read);
                    let written = (read.root == "vars").then(|| read.written())?;
                    let rest = rest.strip_prefix(&written)?.trim_start().strip_prefix("}}")?;
                    rest.lines()
                        .next()
                        .filter(|line| !line.is_empty() && !line.starts_with("{%"))?;
                    let message =
                        format!("the secret {name} ends with a line break, which cuts this line");
                    let found = Diagnostic::mistake(text.place_of(read, &self.sources), message);
                    Some(found.with_help(format!(
                        "write `{written} | trim`; to keep the break, write `{written} | string`"
                    )))
                }));
            });
        }
        found
    }
}
