//! Says where the value of a variable or a resource comes from, or why a host lacks a resource.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::declaration::{Body, Declaration};
use super::ends::patterns;
use super::evaluate::{Note, Outcome, Taint};
use super::expanded::{self, Item, ItemResult};
use super::form::Form;
use super::links::Target;
use super::placed::{Parent, Placed, Walk};
use super::values::{Action, Applied, Override, one_line};
use super::{Host, Memo, Source};
use crate::mcl::Input;
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::{ResourceId, listed};
use quorate_template::{Read, Value, Work, known};

/// The answer to a question about one host. All values are in YAML's flow style.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Story {
    /// A variable.
    Variable(VariableStory),
    /// Resources that the host has.
    Resources(Vec<ResourceStory>),
    /// The reasons why the host lacks a resource.
    Absent(Vec<String>),
}

/// How a variable gets its value.
#[derive(Debug, Serialize)]
pub struct VariableStory {
    /// The final value.
    pub value: Option<String>,
    /// The default, and each override that applies.
    pub steps: Vec<Step>,
    /// The resources and variables that read the variable, each with the place.
    pub readers: Vec<String>,
}

/// The default of a variable, or an override.
#[derive(Debug, Serialize)]
pub struct Step {
    /// The file and the line.
    pub place: String,
    /// `default`, or what selects the host.
    pub cause: String,
    /// The value after this step, and what it is made from.
    pub result: String,
}

/// Where a resource or a collect rule comes from.
#[derive(Debug, Serialize)]
pub struct ResourceStory {
    /// `KIND[NAME]`, or `rule:ID`.
    pub id: String,
    /// The file and the line of the declaration.
    pub place: String,
    /// The use of the role that contains it, as `ROLE` or `ROLE/NAME`.
    pub role: Option<String>,
    /// The place of that use.
    pub used_at: Option<String>,
    /// The item of `for_each`.
    pub item: Option<String>,
    /// The names that the declaration reads, with their values.
    pub inputs: BTreeMap<String, Option<String>>,
    /// The fields.
    pub fields: BTreeMap<String, String>,
}

impl Source {
    /// Explains `vars.NAME`, `KIND[NAME]`, `rule:ID` or `role:ROLE` on a host. Without a subject,
    /// lists all resources.
    ///
    /// # Errors
    /// The subject is unknown, or the site cannot be expanded for the host.
    pub fn explain(&self, host: Host<'_>, subject: Option<&str>) -> Result<Story, Diagnostic> {
        let walk = self.walk(Host { private: None, ..host }, &mut Memo::default())?;
        let Some(subject) = subject else { return Ok(Story::Resources(walk.stories(|_, _| true))) };
        if let Some(name) = subject.strip_prefix("vars.") {
            known("variable", name, self.variables.keys().map(String::as_str))?;
            return Ok(Story::Variable(walk.variable(name)));
        }
        let target = Target::parse(&Value::Str(subject.to_owned()), Span::default());
        let help = "write vars.NAME, KIND[NAME], rule:ID or role:ROLE";
        let target = target.map_err(|found| found.with_help(help))?;
        let stories = walk.stories(|id, frame| match &target {
            Target::Role(..) => walk.is_inside(frame, subject.trim_start_matches("role:")),
            _ => id == subject,
        });
        Ok(if stories.is_empty() {
            Story::Absent(walk.absence(&target))
        } else {
            Story::Resources(stories)
        })
    }
}

fn reads_of(form: &Form) -> String {
    let names: BTreeSet<String> = form.reads().into_iter().map(Read::path).collect();
    if names.is_empty() { String::new() } else { format!(", from {}", listed(names)) }
}

impl Walk<'_> {
    fn place(&self, span: Span) -> String {
        self.source.sources.place(span)
    }

    fn is_inside(&self, frame: usize, role: &str) -> bool {
        let Some(Parent { frame: outer, .. }) = self.frames[frame].parent else { return false };
        let own = &self.source.roles[self.frames[frame].role].name;
        own == role || self.path(frame) == role || self.is_inside(outer, role)
    }

    /// The name of an item as a subject.
    fn id_of(&self, frame: usize, item: &Item) -> Option<String> {
        Some(match &item.result {
            ItemResult::Resource(spec) | ItemResult::Failure(spec) => {
                self.qualified_id(frame, &spec.id).to_string()
            }
            ItemResult::Rule(rule) => match &rule.gather {
                Some(gather) => gather.id.to_string(),
                None => format!("rule:{}", rule.id),
            },
            ItemResult::Edge(_) | ItemResult::Use { .. } | ItemResult::Refresh => return None,
        })
    }

    fn stories(&self, is_wanted: impl Fn(&str, usize) -> bool) -> Vec<ResourceStory> {
        let mut all = Vec::new();
        for placed in &self.placed {
            for item in placed.expanded.items.iter() {
                let rule =
                    if let ItemResult::Rule(rule) = &item.result { Some(&rule.id) } else { None };
                let by_rule = rule.is_some_and(|id| is_wanted(&format!("rule:{id}"), placed.frame));
                let id = self.id_of(placed.frame, item);
                let id = id.filter(|id| by_rule || is_wanted(id, placed.frame));
                all.extend(id.map(|id| self.story(id, placed, item)));
            }
        }
        all
    }

    fn story(&self, id: String, placed: &Placed<'_>, item: &Item) -> ResourceStory {
        let Placed { declaration, frame, .. } = placed;
        let field = |(key, value): (&str, &quorate_base::spec::Value)| {
            (key.to_owned(), one_line(&value.into()))
        };
        let fields = match &item.result {
            ItemResult::Resource(spec) | ItemResult::Failure(spec) => {
                spec.fields.iter().map(field).collect::<BTreeMap<_, _>>()
            }
            ItemResult::Rule(rule) => {
                let fields = rule.gather.as_ref().map_or(&rule.set, |gather| &gather.fields);
                fields.iter().map(|(key, value)| field((key, value))).collect::<BTreeMap<_, _>>()
            }
            ItemResult::Edge(_) | ItemResult::Use { .. } | ItemResult::Refresh => BTreeMap::new(),
        };
        let span = match (&item.result, declaration.script()) {
            (ItemResult::Resource(spec), Some(_)) => spec.span,
            (ItemResult::Rule(rule), Some(_)) => rule.span,
            _ => declaration.span,
        };
        let input =
            |read: &Read| (read.path(), self.scope(*frame).input(read).0.map(|it| one_line(&it)));
        let used =
            self.frames[*frame].parent.map(|parent| self.placed[parent.placed].declaration.span);
        ResourceStory {
            id,
            place: self.place(span),
            role: used.map(|_| self.path(*frame)),
            used_at: used.map(|span| self.place(span)),
            item: item.loop_value.as_ref().map(one_line),
            inputs: declaration.inputs().iter().map(input).collect::<BTreeMap<_, _>>(),
            fields,
        }
    }

    fn variable(&self, name: &str) -> VariableStory {
        let (variable, scope) = (&self.source.variables[name], self.scope(0));
        let work = &mut Work::default();
        let result = |outcome: &Outcome, form: Option<&Form>| match outcome {
            Ok((Some(value), _)) => one_line(value) + &form.map(reads_of).unwrap_or_default(),
            Ok((None, _)) => "no value".to_owned(),
            Err(failure) => format!("no value: {}", Diagnostic::from(failure.clone()).message),
        };
        let mut outcome = variable.default.evaluate(scope, work);
        let (place, cause) = (self.place(variable.span), "default".to_owned());
        let mut steps =
            vec![Step { place, cause, result: result(&outcome, Some(&variable.default.form)) }];
        for Applied { from, change, failure } in self.values.changes.get(name).into_iter().flatten()
        {
            let before = std::mem::replace(&mut outcome, Ok((None, Taint::default())));
            outcome = failure
                .clone()
                .map_or_else(|| change.apply(variable, before, (scope, None), work), Err);
            let result = match &change.action {
                Action::Set(new) => result(&outcome, Some(&new.form)),
                Action::Add(new) => format!("{}, after `add`", result(&outcome, Some(&new.form))),
                Action::Secret(secret, _) => {
                    format!("{}, from {}", result(&outcome, None), secret.path)
                }
            };
            steps.push(Step { place: self.place(change.span), cause: self.cause(from), result });
        }
        let has_failed = matches!(self.values.vars.notes.get(name), Some(Note::Failed(_)));
        let value = self.values.vars.values.get(name).filter(|_| !has_failed);
        VariableStory { value: value.map(|it| one_line(it)), steps, readers: self.readers(name) }
    }

    /// What selects the hosts of an override, as its file writes it.
    fn cause(&self, from: &Override) -> String {
        let hosts = from.selector.as_ref().map(|selector| format!("hosts: {}", selector.shown));
        let test = from.test.as_ref().map(|test| {
            let (_, text, span) = self.source.sources.locate(test.span);
            format!("if: {}", text.get(span.start..span.end).unwrap_or_default().trim())
        });
        let parts: Vec<String> = hosts.into_iter().chain(test).collect();
        if parts.is_empty() { "all hosts".to_owned() } else { parts.join(", ") }
    }

    fn readers(&self, name: &str) -> Vec<String> {
        let is_meant =
            |read: &&Read| read.root == "vars" && read.keys.first().is_some_and(|it| it == name);
        let place = |forms: &mut dyn Iterator<Item = &Form>| {
            let mut found = None;
            forms.for_each(|form| {
                form.each_text(&mut |text| {
                    let read = text.template.reads.iter().find(is_meant);
                    found = found.or(read.map(|read| text.place_of(read, &self.source.sources)));
                })
            });
            found.map(|span| self.place(span))
        };
        let mut all = Vec::new();
        let mut add = |who: String, place: Option<String>| {
            all.extend(place.map(|place| format!("{who} at {place}")));
        };
        for (other, variable) in &self.source.variables {
            add(format!("vars.{other}"), place(&mut [&variable.default.form].into_iter()));
        }
        for role in self.frames.iter().map(|frame| frame.role).collect::<BTreeSet<_>>() {
            for (param, variable) in &self.source.roles[role].params {
                add(format!("params.{param}"), place(&mut [&variable.default.form].into_iter()));
            }
        }
        for Placed { declaration, frame, expanded, inner_frames: frames } in &self.placed {
            if let Some(span) = declaration
                .script()
                .and_then(|script| script.mention_of(&Input::Variable(name.to_owned())))
            {
                add(format!("role:{}", self.path(*frame)), Some(self.place(span)));
            }
            let Body::Templated(templated) = &declaration.body else { continue };
            let Some(place) = place(&mut templated.forms()) else { continue };
            let ids = expanded.items.iter().filter_map(|item| self.id_of(*frame, item));
            let uses = frames.iter().flatten().map(|frame| format!("role:{}", self.path(*frame)));
            ids.chain(uses).for_each(|who| add(who, Some(place.clone())));
        }
        all
    }

    fn absence(&self, target: &Target) -> Vec<String> {
        let id = match target {
            Target::Resource(id) | Target::Output(id) => Some(id.clone()),
            Target::Rule(name) => Some(super::links::rule_id(name)),
            Target::Role(..) | Target::Matching(_) => None,
        };
        let is_meant = |declaration: &Declaration| match (target, &id) {
            (Target::Role(name, _), _) => {
                declaration.role().is_some_and(|role| self.source.roles[role].name == *name)
            }
            (_, id) => patterns(declaration)
                .iter()
                .any(|it| id.iter().any(|id: &ResourceId| it.matches(id))),
        };
        let mut reasons = Vec::new();
        for (at, role) in self.source.roles.iter().enumerate() {
            for declaration in role.declarations.iter().filter(|it| is_meant(it)) {
                reasons.push(format!(
                    "{}: {}",
                    self.place(declaration.span),
                    self.reason(at, declaration)
                ));
            }
        }
        if reasons.is_empty() {
            reasons.push("no file of the site declares it".to_owned());
        }
        reasons
    }

    /// Says why a declaration of the role `role` gives nothing, or something else.
    fn reason(&self, role: usize, declaration: &Declaration) -> String {
        let placed = self.placed.iter().find(|it| std::ptr::eq(it.declaration, declaration));
        match (placed.map(|placed| &placed.expanded), &declaration.selector) {
            (Some(expanded), _) => match expanded.error() {
                Some(error) => {
                    format!("it has an error: {}", expanded::one_line(error, &self.source.sources))
                }
                None if declaration.is_mcl() => {
                    "the program does not declare it in a preview of this host".to_owned()
                }
                None if expanded.has_omitted_items => "`if` is false".to_owned(),
                None if expanded.items.is_empty() => "`for_each` has no items".to_owned(),
                None => "it has another name on this host".to_owned(),
            },
            (None, Some(selector)) if self.frames.iter().any(|frame| frame.role == role) => {
                format!("`hosts: {}` does not select this host", selector.shown)
            }
            (None, _) => {
                format!("this host does not use the role {}", self.source.roles[role].name)
            }
        }
    }
}
