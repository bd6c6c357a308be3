//! Warns where a value that Ansible reads in another way changes the result of a template.
//!
//! Each such value has a twin with Ansible's reading. A template that reads the value is evaluated
//! with the twin too.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::evaluate::Scope;
use super::form::{Form, Shape, Text};
use quorate_base::diag::Diagnostic;
use quorate_template::{Read, Value, Work};

/// The values that Ansible would read in place of one value.
pub(super) type Twins = Vec<(Difference, Arc<Value>)>;

/// A way in which Ansible reads a value differently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    /// The keys from `<<` come first there.
    MergedKeys,
    /// `0644` and `1.10` are numbers there.
    Numeral,
    /// A number that a template has computed is a text there.
    ComputedNumber,
    /// A name without a value is defined there.
    NoValue,
}

impl Difference {
    /// The differences that a value can have. The last two are quorate's usual ways to write a
    /// value, so they count only in a file of its own, which may come from Ansible.
    pub(super) fn all_in(form: &Form, has_own_file: bool) -> BTreeSet<Difference> {
        let mut all = BTreeSet::new();
        let mut open = vec![form];
        while let Some(form) = open.pop() {
            match &form.shape {
                Shape::Dict { entries, own } => {
                    all.extend((*own < entries.len()).then_some(Difference::MergedKeys));
                    open.extend(entries.iter().map(|(_, form)| form));
                }
                Shape::List(items) => open.extend(items),
                Shape::Value(value) => all.extend(value.numeral().map(|_| Difference::Numeral)),
                Shape::Text(_) if has_own_file => drop(all.insert(Difference::ComputedNumber)),
                Shape::Scalar { .. } if has_own_file => drop(all.insert(Difference::NoValue)),
                Shape::Text(_) | Shape::Choice(_) | Shape::Scalar { .. } | Shape::Map(_) => {}
            }
        }
        all
    }

    /// What Ansible has in place of `value`, which is the result of `form`. `None` if it has the
    /// same.
    pub(super) fn twin(self, form: &Form, value: Option<&Value>) -> Option<Value> {
        let Some(value) = value else {
            return (self == Difference::NoValue).then_some(Value::None);
        };
        Some(self.converted(form, value)).filter(|twin| twin != value)
    }

    fn converted(self, form: &Form, value: &Value) -> Value {
        match (&form.shape, value) {
            (Shape::List(forms), Value::List(items)) if forms.len() == items.len() => {
                Value::List(forms.iter().zip(items).map(|it| self.converted(it.0, it.1)).collect())
            }
            (Shape::Dict { entries, own }, Value::Map(map)) => {
                let first = if self == Difference::MergedKeys { *own } else { 0 };
                let entries = entries[first..].iter().chain(&entries[..first]);
                let entry = |(key, form): &(Value, Form)| {
                    Some((key.clone(), self.converted(form, map.value_of(key)?)))
                };
                Value::Map(entries.filter_map(entry).collect())
            }
            (Shape::Value(_), _) if self == Difference::Numeral => {
                value.numeral().unwrap_or_else(|| value.clone())
            }
            (Shape::Text(text), Value::Int(_) | Value::Float(_))
                if self == Difference::ComputedNumber && text.template.alias().is_none() =>
            {
                Value::Str(value.clone().into_text())
            }
            _ => value.clone(),
        }
    }

    fn warning(self, name: &str) -> (String, &'static str) {
        let branch = "Ansible takes another branch here";
        match self {
            Difference::MergedKeys => (
                format!(
                    "Ansible gives another order here: it puts the merged keys of {name} first"
                ),
                "write the keys out in their order, or sort them with `dictsort`",
            ),
            Difference::Numeral => (
                format!("{branch}: it reads a value in {name} as a number, not as a string"),
                "put the value in quotes, or convert it with `| int` or `| float`",
            ),
            Difference::ComputedNumber => (
                format!("{branch}: a number that {name} computes is a string there"),
                "convert it with `| int` or `| string` where you read it",
            ),
            Difference::NoValue => (
                format!("{branch}: {name} has no value, but counts as defined there"),
                "write `null` after its name, or remove it",
            ),
        }
    }
}

/// The result of a template, and the branches on the way to it.
struct Course {
    result: Value,
    branches: BTreeSet<(usize, bool)>,
}

impl<'a> Scope<'a> {
    /// Adds the warnings about one template to `work`.
    pub(super) fn compare_with_ansible(self, text: &Text, work: &mut Work) {
        if self.vars.differences.is_empty() && self.params.differences.is_empty() {
            return;
        }
        let mut seen = BTreeSet::new();
        let mut own = None;
        for read in self.reads(text) {
            let Some((name, twins)) = self.twins(read).filter(|it| seen.insert(it.0)) else {
                continue;
            };
            let Some(own) = own.get_or_insert_with(|| self.course(text, work)) else { return };
            for (difference, twin) in twins {
                let (mut vars, mut params) = (self.vars.read_by(text), self.params.read_by(text));
                let names = if read.root == "vars" { &mut vars } else { &mut params };
                names.values.insert(name.to_owned(), twin.clone());
                let scope = Scope { vars: &vars, params: &params, ..self };
                let Some(other) = scope.course(text, work) else { continue };
                let counts = *difference == Difference::MergedKeys
                    || other.branches != own.branches
                    || matches!(own.result, Value::Bool(_));
                if counts && other.result != own.result {
                    let (message, help) = difference.warning(name);
                    let found = Diagnostic::warning(text.place_of(read, self.sources), message);
                    work.warnings.push(found.with_help(help));
                }
            }
        }
    }

    fn twins(self, read: &Read) -> Option<(&'a String, &'a Twins)> {
        let names = match read.root.as_str() {
            "vars" => self.vars,
            "params" => self.params,
            _ => return None,
        };
        names.differences.get_key_value(read.keys.first()?)
    }

    fn course(self, text: &Text, work: &mut Work) -> Option<Course> {
        work.aside(|work| {
            let result = text.template.evaluate(self.bound(), text.wanted, work).ok()?;
            Some(Course { result, branches: std::mem::take(&mut work.trail) })
        })
    }
}
