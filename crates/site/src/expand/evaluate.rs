//! Evaluates the templates of a site, and follows secrets and outputs through them.
//!
//! A template counts as reading every name in it, also in a branch that it does not take. So the
//! plan and the host agree on which fields are secret. [`super::masks`] has the exception: the open
//! parts of a list or a map.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::differences::Twins;
use super::form::{Form, Shape, Text, hash};
use quorate_base::diag::{Diagnostic, Sources};
use quorate_base::ident::{ResourceId, listed};
use quorate_template::{
    AtLine, Bound, Dialect, Named, Read, SiteTemplate, TemplateError, Use, Value, Wanted, Work,
};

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
    pub(super) has_private_output: bool,
    /// Whether the value is made from a placeholder.
    pub(super) is_unknown: bool,
    /// Whether one of the secrets holds a map whose keys are known.
    pub(super) has_map: bool,
    /// Differs whenever the real value behind a placeholder may differ.
    pub(super) stamp: u64,
    /// If only parts of a list or a map are secret: the value with [`Value::Hidden`] for these.
    pub(super) masked: Option<Arc<Value>>,
}

impl Taint {
    pub(super) fn is_empty(&self) -> bool {
        self.secrets.is_empty() && self.outputs.is_empty()
    }

    pub(super) fn is_private(&self) -> bool {
        self.has_private_output || !self.secrets.is_empty()
    }

    pub(super) fn add(&mut self, other: &Taint) {
        self.has_private_output |= other.has_private_output;
        self.secrets.extend(other.secrets.iter().cloned());
        self.outputs.extend(other.outputs.iter().cloned());
        self.is_unknown |= other.is_unknown;
        self.has_map |= other.has_map;
        self.stamp = hash(&(self.stamp, other.stamp));
        self.masked = None;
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
    /// See [`Bound::overruled`].
    pub(super) overruled: Vec<String>,
    /// See [`Bound::failing`].
    pub(super) failing: Vec<String>,
    /// The variables that have only the default of a role, and so overrule nothing.
    pub(super) inherited: BTreeSet<String>,
    /// The variables that exist only because an override sets the default of a role.
    pub(super) overridden: BTreeSet<String>,
    /// The values that Ansible would have in place of these.
    pub(super) differences: BTreeMap<String, Twins>,
}

/// A value with its origins. `None` stands for no value, and for `omit`.
pub(super) type Outcome = Result<(Option<Arc<Value>>, Taint), Failure>;

impl Names {
    pub(super) fn set(&mut self, name: &str, outcome: Outcome) {
        let (value, note) = match outcome {
            Ok((value, taint)) => (value, (!taint.is_empty()).then_some(Note::Tainted(taint))),
            Err(Failure::Undefined(why)) => (None, Some(Note::Unset(why))),
            Err(Failure::Other(why)) => {
                self.failing.push(name.to_owned());
                (None, Some(Note::Failed(why)))
            }
        };
        self.values.extend(value.map(|value| (name.to_owned(), value)));
        self.notes.extend(note.map(|note| (name.to_owned(), note)));
    }

    /// Takes over all that `other` knows about a name.
    pub(super) fn copy(&mut self, name: &str, other: &Names) {
        if let Some(value) = other.values.get(name) {
            self.values.insert(name.to_owned(), value.clone());
        }
        if let Some(note) = other.notes.get(name) {
            self.notes.insert(name.to_owned(), note.clone());
            if let Note::Failed(_) = note {
                self.failing.push(name.to_owned());
            }
        }
        if let Some(differences) = other.differences.get(name) {
            self.differences.insert(name.to_owned(), differences.clone());
        }
    }

    /// A copy with only the names that a template reads.
    pub(super) fn read_by(&self, text: &Text) -> Names {
        let mut part = Names { overruled: self.overruled.clone(), ..Names::default() };
        for name in text.template.reads.iter().filter_map(|read| read.keys.first()) {
            if !part.has(name) {
                part.copy(name, self);
            }
        }
        part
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

/// The state of one input of a declaration. The flag marks an overruled default.
pub(super) type Input = (Option<Arc<Value>>, Option<Note>, bool);

/// All values that a template can read.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) vars: &'a Names,
    pub(super) params: &'a Names,
    pub(super) outputs: &'a Names,
    pub(super) me: &'a Named,
    pub(super) item: Option<&'a Value>,
    /// Set if the item has a secret.
    pub(super) item_note: Option<&'a Note>,
    pub(super) sources: &'a Sources,
    pub(super) dialect: Dialect,
    /// Empty outside of a role.
    pub(super) role: &'a str,
}

impl<'a> Scope<'a> {
    pub(super) fn bound(self) -> Bound<'a> {
        let Scope { vars, params, outputs, me, item, role, .. } = self;
        Bound {
            vars: &vars.values,
            params: &params.values,
            outputs: &outputs.values,
            me,
            item,
            overruled: &params.overruled,
            failing: &params.failing,
            role,
        }
    }

    pub(super) fn note(self, read: &Read) -> Option<&'a Note> {
        let names = match read.root.as_str() {
            "vars" => self.vars,
            "params" => self.params,
            "outputs" => self.outputs,
            "item" => return self.item_note,
            _ => return None,
        };
        names.notes.get(read.keys.first()?)
    }

    /// The reads of a template. A bare name can mean both a parameter and a variable, and reads
    /// only the one that wins here.
    pub(super) fn reads(self, text: &Text) -> impl Iterator<Item = &Read> {
        text.template.reads.iter().filter(move |read| {
            match (&read.bare, read.root.as_str(), read.keys.first()) {
                (Some(_), root @ ("vars" | "params"), Some(name)) if self.params.has(name) => {
                    // A rule takes both values along, so both decide whether it is secret.
                    text.is_late || self.bound().winner(name) == root
                }
                _ => true,
            }
        })
    }

    pub(super) fn input(self, read: &Read) -> Input {
        let Some(named) = self.bound().below(&read.root) else { return (None, None, false) };
        let Some(first) = read.keys.first() else {
            let whole = named.iter().map(|(key, value)| (key.as_str().into(), Value::clone(value)));
            return (Some(Arc::new(Value::Map(whole.collect()))), None, false);
        };
        let value = match (named.get(first), read.keys.get(1)) {
            (Some(value), Some(key)) if let Value::Map(_) = &**value => {
                value.get(key).cloned().map(Arc::new)
            }
            (value, _) => value.cloned(),
        };
        (value, self.note(read).cloned(), self.bound().winner(first) == "vars")
    }

    /// Whether a name with an error fails a template in every branch. As in Ansible, the default
    /// of a role fails it only where it is evaluated.
    fn fails_at_once(self, text: &Text, read: &Read) -> bool {
        let (Some(bare), Some(name)) = (&read.bare, read.keys.first()) else { return true };
        if self.params.has(name) && self.bound().winner(name) != read.root {
            return false;
        }
        text.is_late || read.root != "params" || bare.split('.').next() != Some(name)
    }

    /// Finds the secrets and outputs that a template reads, and checks that it may read them.
    pub(super) fn taint(self, text: &Text) -> Result<Taint, Failure> {
        let mut taint = Taint::default();
        for read in self.reads(text) {
            let place = || text.place_of(read, self.sources);
            let found = match self.note(read) {
                Some(Note::Failed(_)) if !self.fails_at_once(text, read) => continue,
                Some(Note::Failed(why)) => why.clone().with_related(place(), "read here"),
                // A rule takes the whole item along.
                Some(Note::Tainted(_)) if read.is_only_tested && read.root != "item" => continue,
                Some(Note::Tainted(more)) => {
                    text.purpose.check(more, place).map_err(Failure::Other)?;
                    taint.add(more);
                    continue;
                }
                Some(Note::Unset(_)) | None => continue,
            };
            return Err(Failure::Other(found));
        }
        if taint.is_unknown {
            let inputs = text.template.reads.iter().map(|read| self.input(read).0);
            let texts =
                (text.source(), Vec::from_iter(text.template.texts.files().map(|(_, it)| it)));
            taint.stamp = hash(&(taint.stamp, texts, inputs.collect::<Vec<_>>(), self.item));
        }
        Ok(taint)
    }

    /// Evaluates a template.
    pub(super) fn text(
        self,
        text: &Text,
        work: &mut Work,
    ) -> Result<(Option<Value>, Taint), Failure> {
        match self.open_parts(text, work) {
            Some(masks) => masks.scope(self).text_with_taint(text, work),
            None => self.text_with_taint(text, work),
        }
    }

    fn text_with_taint(
        self,
        text: &Text,
        work: &mut Work,
    ) -> Result<(Option<Value>, Taint), Failure> {
        let taint = self.taint(text)?;
        // A secret or an output stays a text, whatever it spells.
        let is_hidden = text.wanted == Wanted::Variable && !taint.is_empty();
        let result = self.part(
            text,
            &text.template,
            if is_hidden { Wanted::Value } else { text.wanted },
            work,
        );
        if text.is_printed() && matches!(result, Ok(Some(Value::Word(_)))) {
            work.surprises.insert((1, Use::Printed.warning()));
        }
        for (line, warning) in std::mem::take(&mut work.surprises) {
            // A placeholder is neither a number nor a switch, but its real value may be one.
            if !taint.is_unknown || self.dialect == Dialect::Site2 {
                work.warnings
                    .push(Diagnostic::warning(text.place_of_line(line, self.sources), warning));
            }
        }
        if taint.is_empty() && result.is_ok() {
            self.compare_with_ansible(text, work);
        }
        match result {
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
        let mut reads = text.template.reads.iter();
        matches!(failure, Failure::Undefined(_))
            && reads.any(|read| lacks(read) || self.ends_at_secret_map(read))
    }

    /// Whether the written keys of a name lead to no value of a secret map. A key is then missing,
    /// or the template computes one.
    fn ends_at_secret_map(self, read: &Read) -> bool {
        let has_map = matches!(self.note(read), Some(Note::Tainted(taint)) if taint.has_map);
        let named = self.bound().below(&read.root).filter(|_| has_map && !read.is_only_tested);
        let Some((named, (name, keys))) = named.zip(read.keys.split_first()) else { return false };

        let mut value = named.get(name).map(|value| &**value);
        for inner in keys {
            match value.and_then(|value| value.get(inner)) {
                None => break,
                found => value = found,
            }
        }
        matches!(value, Some(Value::Map(_)))
    }

    /// Evaluates a template, or the first part of it.
    pub(super) fn part(
        self,
        text: &Text,
        template: &SiteTemplate,
        wanted: Wanted,
        work: &mut Work,
    ) -> Result<Option<Value>, Failure> {
        let AtLine { line, error } = match template.evaluate(self.bound(), wanted, work) {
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
        let is_meant = |read: &&Read| (read.written() + ".").starts_with(&format!("{name}."));
        let meant = self.reads(text).filter(is_meant);
        let meant = meant.min_by_key(|read| read.line.abs_diff(line));
        if let Some(read) = meant
            && let Some(Note::Failed(why)) = self.note(read)
        {
            let place = text.place_of(read, self.sources);
            return Err(Failure::Other(why.clone().with_related(place, "read here")));
        }
        Err(Failure::Undefined(match meant {
            Some(read) if self.input(read).0.is_none() && read.root != "item" => {
                self.missing(text, read)
            }
            read => {
                let place = read.map_or_else(at_line, |read| text.place_of(read, self.sources));
                let found = Diagnostic::error(place, format!("{name} is undefined"));
                let help = Read { bare: Some(name), ..Read::default() }.help_for_fact();
                found.with_help(
                    help.as_deref().unwrap_or("correct the name, or add `| default(VALUE)`"),
                )
            }
        }))
    }

    /// The error for a name that has no value.
    fn missing(self, text: &Text, read: &Read) -> Diagnostic {
        let place = text.place_of(read, self.sources);
        if let Some(Note::Unset(why)) = self.note(read) {
            return why.clone().with_related(place, "read here");
        }
        if let Some(help) = read.help_for_fact() {
            let message = format!("{} is not known on this host", read.written());
            return Diagnostic::error(place, message).with_help(help);
        }
        let (root, name) = (read.root.as_str(), read.keys.first().map_or("", String::as_str));
        let has_name = self.bound().below(root).is_some_and(|named| named.contains_key(name));
        let (message, help) = match (root, read.keys.get(1)) {
            ("me", Some(label)) if name == "labels" => (
                format!("this host has no label `{label}`"),
                "set it with `quorate host label`, or add `| default(VALUE)`",
            ),
            ("me", _) => {
                (format!("{} is not known on this host", read.path()), "add `| default(VALUE)`")
            }
            (_, Some(key)) if has_name => (
                format!("{root}.{name} has no key `{key}`"),
                "correct the name, or add `| default(VALUE)`",
            ),
            ("vars" | "params", _) if self.dialect == Dialect::Site3 => (
                format!("{root}.{name} has no value on this host"),
                "give it one; for Ansible's empty value, write `null` after its name",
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
        if !all.is_empty() && all.outputs.is_empty() {
            all.masked = value.as_ref().and_then(|value| self.mask(form, value, work));
        }
        Ok((value, all))
    }

    /// Evaluates the value of `if`.
    pub(super) fn holds(self, test: &Form, work: &mut Work) -> Result<bool, Failure> {
        let (found, help) = match self.value(test, work)?.0 {
            Some(Value::Bool(holds) | Value::Word(holds)) => return Ok(holds),
            Some(Value::None) => return Ok(false),
            Some(Value::Str(_) | Value::Unquoted(_) | Value::Hidden) => {
                ("a string", "compare it, or convert it with `| bool`")
            }
            Some(Value::Int(_) | Value::Float(_)) => ("a number", "compare it, as in `> 0`"),
            Some(Value::List(_) | Value::Map(_)) | None => {
                ("a list or a map", "write `| length > 0`")
            }
        };
        let (span, key) = match &test.shape {
            Shape::Text(text) => (text.span, &*text.purpose.key),
            _ => (test.span, "if"),
        };
        let message = format!("`{key}` gives {found}, not true or false");
        Err(Failure::Other(Diagnostic::error(span, message).with_help(help)))
    }
}
