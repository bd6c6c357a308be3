//! Evaluates the templates of a site, and follows secrets and outputs through them.
//!
//! A template counts as reading every name in it, also in a branch that it does not take. So the
//! plan and the host agree on which fields are secret.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::form::{Form, Shape, Text, Usage, hash, path};
use crate::diag::{Diagnostic, Sources};
use crate::ident::{ResourceId, listed};
use crate::matching::{AtLine, Bound, Read, SiteTemplate, TemplateError, Work};
use crate::spec::{Named, Value};

/// Starts a stamp. Unicode leaves this character to private use.
const STAMP: char = '\u{f8fe}';
const STAMP_DIGITS: usize = 16;

/// Removes the stamps from a field of a preview. A stamp follows each text with a placeholder. It
/// differs whenever the real text may differ.
pub fn without_stamps(text: &str) -> Cow<'_, str> {
    let mut parts = text.split(STAMP);
    let first = Cow::Borrowed(parts.next().unwrap_or_default());
    parts.fold(first, |done, part| {
        Cow::Owned(done.into_owned() + part.get(STAMP_DIGITS..).unwrap_or_default())
    })
}

/// The secrets and outputs that a value is made from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Taint {
    /// The names of the variables.
    pub(super) secrets: BTreeSet<String>,
    pub(super) outputs: BTreeSet<ResourceId>,
    /// Whether the value is made from a placeholder.
    pub(super) is_unknown: bool,
    /// Differs whenever the real value behind a placeholder may differ.
    pub(super) stamp: u64,
}

impl Taint {
    pub(super) fn is_empty(&self) -> bool {
        self.secrets.is_empty() && self.outputs.is_empty()
    }

    pub(super) fn add(&mut self, other: &Taint) {
        self.secrets.extend(other.secrets.iter().cloned());
        self.outputs.extend(other.outputs.iter().cloned());
        self.is_unknown |= other.is_unknown;
        self.stamp = hash(&(self.stamp, other.stamp));
    }

    /// The text that stands for the value, such as `<secret db_password>`.
    pub(super) fn placeholder(&self) -> String {
        let secrets = self.secrets.iter().map(|name| format!("<secret {name}>"));
        secrets.chain(self.output_names().map(|name| format!("<output {name}>"))).collect()
    }

    /// The secrets and outputs, for a sentence.
    pub(super) fn names(&self) -> String {
        let secrets = self.secrets.iter().map(|name| format!("the secret {name}"));
        listed(secrets.chain(self.output_names().map(|name| format!("outputs.{name}"))))
    }

    fn output_names(&self) -> impl Iterator<Item = &str> {
        self.outputs.iter().filter_map(|id| id.name().rsplit('/').next())
    }

    pub(super) fn stamped(&self, text: &str) -> String {
        format!("{text}{STAMP}{:0STAMP_DIGITS$x}", self.stamp)
    }
}

/// What else is known about a variable, a parameter or an output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Note {
    Tainted(Taint),
    /// It has no value, because its template reads a name without a value.
    Unset(Diagnostic),
    /// Its template has an error, which every reader reports.
    Failed(Diagnostic),
}

/// The values below `vars`, `params` or `outputs`.
#[derive(Clone, Default)]
pub(super) struct Names {
    pub(super) values: Named,
    pub(super) notes: BTreeMap<String, Note>,
}

/// A value with its origins. `None` stands for null, and for `omit`.
pub(super) type Outcome = Result<(Option<Arc<Value>>, Taint), Failure>;

impl Names {
    pub(super) fn set(&mut self, name: &str, outcome: Outcome) {
        let (value, note) = match outcome {
            Ok((value, taint)) => (value, (!taint.is_empty()).then_some(Note::Tainted(taint))),
            Err(Failure::Undefined(why)) => (None, Some(Note::Unset(why))),
            Err(Failure::Other(why)) => (None, Some(Note::Failed(why))),
        };
        self.values.extend(value.map(|value| (name.to_owned(), value)));
        self.notes.extend(note.map(|note| (name.to_owned(), note)));
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name) || self.notes.contains_key(name)
    }
}

/// Why a template has no result.
#[derive(Clone)]
pub(super) enum Failure {
    /// A name has no value. `default` and `is defined` can handle this.
    Undefined(Diagnostic),
    Other(Diagnostic),
}

impl From<Failure> for Diagnostic {
    fn from(failure: Failure) -> Self {
        let (Failure::Undefined(why) | Failure::Other(why)) = failure;
        why
    }
}

/// The state of one input of a declaration.
pub(super) type Input = (Option<Arc<Value>>, Option<Note>);

/// All values that a template can read.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) vars: &'a Names,
    pub(super) params: &'a Names,
    pub(super) outputs: &'a Names,
    pub(super) me: &'a Named,
    pub(super) item: Option<&'a Value>,
    pub(super) sources: &'a Sources,
}

impl<'a> Scope<'a> {
    pub(super) fn bound(self) -> Bound<'a> {
        let Scope { vars, params, outputs, me, item, .. } = self;
        Bound { vars: &vars.values, params: &params.values, outputs: &outputs.values, me, item }
    }

    fn note(self, read: &Read) -> Option<&'a Note> {
        let names = match read.root.as_str() {
            "vars" => self.vars,
            "params" => self.params,
            "outputs" => self.outputs,
            _ => return None,
        };
        names.notes.get(read.keys.first()?)
    }

    pub(super) fn input(self, read: &Read) -> Input {
        let Some(named) = self.bound().below(&read.root) else { return (None, None) };
        let Some(first) = read.keys.first() else {
            let whole = named.iter().map(|(key, value)| (key.clone(), Value::clone(value)));
            return (Some(Arc::new(Value::Map(whole.collect()))), None);
        };
        let value = match (named.get(first), read.keys.get(1)) {
            (Some(value), Some(key)) if let Value::Map(map) = &**value => {
                map.get(key).cloned().map(Arc::new)
            }
            (value, _) => value.cloned(),
        };
        (value, self.note(read).cloned())
    }

    /// Finds the secrets and outputs that a template reads, and checks that it may read them.
    pub(super) fn taint(self, text: &Text) -> Result<Taint, Failure> {
        let mut taint = Taint::default();
        for read in &text.template.reads {
            let place = || text.place_of(read, self.sources);
            let found = match self.note(read) {
                Some(Note::Failed(why)) => why.clone().with_related(place(), "read here"),
                Some(Note::Tainted(_)) if read.is_only_tested => continue,
                Some(Note::Tainted(more)) => match text.purpose.usage {
                    Usage::Structure => text.purpose.cannot_read(place(), &more.names()),
                    Usage::Field(kind, field)
                        if !kind.sealable().contains(&field.name)
                            && let Some(secret) = more.secrets.first() =>
                    {
                        let message =
                            format!("`{}` cannot contain the secret {secret}", field.name);
                        let help = "write the secret to a file, and read it there";
                        Diagnostic::error(place(), message).with_help(help)
                    }
                    Usage::Field(..) | Usage::Value => {
                        taint.add(more);
                        continue;
                    }
                },
                Some(Note::Unset(_)) | None => continue,
            };
            return Err(Failure::Other(found));
        }
        if taint.is_unknown {
            let inputs = text.template.reads.iter().map(|read| self.input(read).0);
            taint.stamp = hash(&(taint.stamp, &text.source, inputs.collect::<Vec<_>>(), self.item));
        }
        Ok(taint)
    }

    /// Evaluates a template.
    pub(super) fn text(
        self,
        text: &Text,
        work: &mut Work,
    ) -> Result<(Option<Value>, Taint), Failure> {
        let taint = self.taint(text)?;
        match self.part(text, &text.template, text.is_file, work) {
            // The real value may work where its placeholder does not.
            Err(failure) if taint.is_unknown && !self.lacks_input(&failure, text) => {
                Ok((Some(Value::Str(taint.placeholder())), taint))
            }
            result => Ok((result?, taint)),
        }
    }

    /// Whether the failure may be due to a variable, label or fact that has no value.
    fn lacks_input(self, failure: &Failure, text: &Text) -> bool {
        let lacks = |read: &Read| {
            let is_there = read.root == "item" || self.input(read).0.is_some();
            !is_there && Diagnostic::from(failure.clone()).span == self.missing(text, read).span
        };
        matches!(failure, Failure::Undefined(_)) && text.template.reads.iter().any(lacks)
    }

    /// Evaluates a template, or the first part of it.
    pub(super) fn part(
        self,
        text: &Text,
        template: &SiteTemplate,
        as_text: bool,
        work: &mut Work,
    ) -> Result<Option<Value>, Failure> {
        let AtLine { line, error } = match template.evaluate(self.bound(), as_text, work) {
            Ok(value) => return Ok(Some(value)),
            Err(failure) => failure,
        };
        let at_line = || text.place_of_line(line, self.sources);
        let name = match error {
            TemplateError::Omitted => return Ok(None),
            TemplateError::Undefined(name) => name,
            TemplateError::Segment(_) if self.taint(text).is_ok_and(|it| !it.is_empty()) => {
                let hidden = TemplateError::Segment("***".to_owned());
                return Err(Failure::Other(Diagnostic::error(at_line(), hidden.to_string())));
            }
            other => return Err(Failure::Other(Diagnostic::error(at_line(), other.to_string()))),
        };
        let line_of = |read: &Read| text.source[..read.offset].matches('\n').count() + 1;
        let is_meant = |read: &&Read| (path(read) + ".").starts_with(&format!("{name}."));
        let meant = text.template.reads.iter().filter(is_meant);
        Err(Failure::Undefined(match meant.min_by_key(|read| line_of(read).abs_diff(line)) {
            Some(read) if self.input(read).0.is_none() && read.root != "item" => {
                self.missing(text, read)
            }
            read => {
                let place = read.map_or_else(at_line, |read| text.place_of(read, self.sources));
                let found = Diagnostic::error(place, format!("{name} is undefined"));
                found.with_help("correct the name, or add `| default(VALUE)`")
            }
        }))
    }

    /// The error for a name that has no value.
    fn missing(self, text: &Text, read: &Read) -> Diagnostic {
        let place = text.place_of(read, self.sources);
        if let Some(Note::Unset(why)) = self.note(read) {
            return why.clone().with_related(place, "read here");
        }
        let (root, name) = (read.root.as_str(), read.keys.first().map_or("", String::as_str));
        let has_name = self.bound().below(root).is_some_and(|named| named.contains_key(name));
        let (message, help) = match (root, read.keys.get(1)) {
            ("me", Some(label)) if name == "labels" => (
                format!("this host has no label `{label}`"),
                "set it with `quorate host label`, or add `| default(VALUE)`",
            ),
            ("me", _) => {
                (format!("{} is not known on this host", path(read)), "add `| default(VALUE)`")
            }
            (_, Some(key)) if has_name => (
                format!("{root}.{name} has no key `{key}`"),
                "correct the name, or add `| default(VALUE)`",
            ),
            ("vars", _) => (
                format!("vars.{name} has no value on this host"),
                "give it a default, or add an override for this host",
            ),
            ("params", _) => (
                format!("params.{name} has no value"),
                "give it a default, or pass it under `params` where the role is used",
            ),
            _ => (
                format!("{root}.{name} does not exist on this host"),
                "check the `hosts` and `if` of the output",
            ),
        };
        Diagnostic::error(place, message).with_help(help)
    }

    /// Evaluates all templates in a value.
    pub(super) fn value(
        self,
        form: &Form,
        work: &mut Work,
    ) -> Result<(Option<Value>, Taint), Failure> {
        let mut all = Taint::default();
        let value = form.value(&mut |text| {
            let (value, taint) = self.text(text, work)?;
            if !taint.is_empty() {
                all.add(&taint);
            }
            Ok(value)
        })?;
        Ok((value, all))
    }

    /// Evaluates the value of `if`.
    pub(super) fn holds(self, test: &Form, work: &mut Work) -> Result<bool, Failure> {
        let (found, help) = match self.value(test, work)?.0 {
            Some(Value::Bool(holds)) => return Ok(holds),
            Some(Value::Str(_)) => ("a text", "compare it, or convert it with `| bool`"),
            Some(Value::Int(_)) => ("a number", "compare it, as in `> 0`"),
            Some(Value::List(_) | Value::Map(_)) | None => {
                ("a list or a map", "write `| length > 0`")
            }
        };
        let span = if let Shape::Text(text) = &test.shape { text.span } else { test.span };
        let message = format!("`if` gives {found}, not true or false");
        Err(Failure::Other(Diagnostic::error(span, message).with_help(help)))
    }
}
