//! A YAML value of a site, with its strings compiled as templates.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use super::evaluate::Taint;
use crate::yaml::tree::node::{Data, Entry, Key, Node, Weight};
use quorate_base::diag::{Diagnostic, Sources, Span, nearest};
use quorate_kinds::builtin::value::VALUE;
use quorate_kinds::kind::{FieldDef, FieldType, Kind, private};
use quorate_machine::path::clean;
use quorate_template::{Dialect, Dict, Read, Scope, SiteTemplate, Value, Wanted, is_template};

/// Like a [`Node`], but threads can share it.
pub(super) struct Form {
    pub(super) span: Span,
    pub(super) shape: Shape,
}

pub(super) enum Shape {
    Scalar {
        text: String,
        plain: bool,
    },
    Text(Box<Text>),
    /// The content of the template file that a template names.
    Choice(Box<TemplateChoice>),
    List(Vec<Form>),
    Map(Vec<Field>),
    /// A scalar in a variable, a parameter or an item.
    Value(Value),
    /// A map in such a place. The entries after the first `own` come from `<<`.
    Dict {
        entries: Vec<(Value, Form)>,
        own: usize,
    },
}

/// An entry of a map.
pub(super) struct Field {
    pub(super) key: String,
    pub(super) span: Span,
    pub(super) form: Form,
}

/// A template or an expression.
pub(super) struct Text {
    pub(super) template: SiteTemplate,
    /// The YAML string, or the whole template file.
    pub(super) span: Span,
    pub(super) purpose: Purpose,
    pub(super) wanted: Wanted,
    /// Whether the template reads exports, so that its collect rule evaluates it.
    pub(super) is_late: bool,
    /// The start of a late path that reads no export, and its length in the source.
    pub(super) directory: Option<(SiteTemplate, usize)>,
}

/// What the result of a template is used for.
#[derive(Clone)]
pub(super) struct Purpose {
    /// The key, for messages.
    pub(super) key: Arc<str>,
    pub(super) usage: Usage,
    pub(super) consumer: Consumer,
}

#[derive(Clone, Copy)]
pub(super) enum Usage {
    /// The value decides which resources exist, or where they act.
    Structure,
    /// The items of `for_each`. Parts of them can be secret.
    Items,
    /// The value of a variable or a parameter.
    Value,
    /// The value of a field.
    Field(&'static Kind, &'static FieldDef),
}

/// Who gets the result. Exports and rules take it for a template of their own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consumer {
    Resource,
    Export,
    Rule(Scope),
}

impl Consumer {
    /// The names that a rule adds to those of the site.
    pub(super) fn names(self) -> &'static [&'static str] {
        if let Consumer::Rule(scope) = self { scope.names() } else { &[] }
    }
}

impl Purpose {
    pub(super) fn new(key: &str, usage: Usage) -> Self {
        Purpose { key: key.into(), usage, consumer: Consumer::Resource }
    }

    pub(super) fn of(self, consumer: Consumer) -> Self {
        Purpose { consumer, ..self }
    }

    /// Checks that a value with these secrets and outputs may stand here.
    pub(super) fn check(&self, taint: &Taint, place: impl Fn() -> Span) -> Result<(), Diagnostic> {
        match (self.usage, taint.secrets.first()) {
            (Usage::Structure, _) if !taint.is_empty() => {
                Err(self.cannot_read(place(), &taint.names()))
            }
            (Usage::Items, _) if !taint.outputs.is_empty() => {
                Err(self.cannot_read(place(), &taint.names()))
            }
            (Usage::Field(kind, field), Some(secret)) if !self.takes_secret(kind, field.name) => {
                let message = format!("`{}` cannot contain the secret {secret}", field.name);
                let help = "write the secret to a file, and read it there";
                Err(Diagnostic::error(place(), message).with_help(help))
            }
            (Usage::Field(kind, field), _)
                if taint.has_private_output && !private::is_safe_in(kind, field.name) =>
            {
                let (name, outputs) = (field.name, taint.names());
                let message =
                    format!("`{name}` would show the private value of {outputs} to others");
                Err(Diagnostic::error(place(), message).with_help(private::READ_OPENLY))
            }
            _ => Ok(()),
        }
    }

    fn takes_secret(&self, kind: &Kind, field: &str) -> bool {
        // A rule cannot mark its `value` as secret, so that value would pass the secret on openly.
        let is_unmarked = matches!(self.consumer, Consumer::Rule(_)) && kind.name() == VALUE;
        kind.sealable().contains(&field) && !is_unmarked
    }

    /// The error for a secret or an output in a place that decides the structure.
    pub(super) fn cannot_read(&self, span: Span, what: &str) -> Diagnostic {
        let found = Diagnostic::error(span, format!("`{}` cannot read {what}", self.key));
        found.with_help(match &*self.key {
            "labels" => "put it into a field of the export; in a `value`, use `any`",
            _ => "use a variable, a label or a fact",
        })
    }
}

/// The names that the templates at one place of a site can read.
#[derive(Clone, Default)]
pub(super) struct Frame {
    /// The directory at which relative paths start: empty, or with a slash at its end.
    pub(super) folder: String,
    /// `None` outside of a role.
    pub(super) params: Option<BTreeSet<String>>,
    /// `None` where no outputs can be read.
    pub(super) outputs: Option<BTreeSet<String>>,
    pub(super) has_item: bool,
    pub(super) has_vars: bool,
}

pub(super) fn has_templates(node: &Node) -> bool {
    match &node.data {
        Data::Scalar { text, .. } => is_template(text),
        Data::List(items) => items.iter().any(|item| has_templates(item)),
        Data::Map(entries) => entries.iter().any(|entry| has_templates(&entry.value)),
    }
}

pub(super) fn node(span: Span, data: Data) -> Node {
    Node { span, data, weight: Weight { values: 1, bytes: 0 } }
}

pub(super) fn scalar(span: Span, text: &str, plain: bool) -> Node {
    node(span, Data::Scalar { text: text.to_owned(), plain })
}

pub(super) fn entry(key: &str, span: Span, value: Node) -> Entry {
    Entry { key: Key { text: key.into(), span }, value: Rc::new(value) }
}

pub(super) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// The value of a scalar. Only `true` and `false` are booleans, and only the usual spelling of a
/// decimal integer is a number. `None` for null.
pub(super) fn typed(text: &str, plain: bool) -> Option<Value> {
    Value::of_scalar(text, plain, Dialect::Site2)
}

impl Form {
    /// Calls `visit` with each template.
    pub(super) fn each_text<'f>(&'f self, visit: &mut impl FnMut(&'f Text)) {
        match &self.shape {
            Shape::Scalar { .. } | Shape::Value(_) => {}
            Shape::Dict { entries, .. } => {
                entries.iter().for_each(|(_, form)| form.each_text(visit))
            }
            Shape::Text(text) => visit(text),
            Shape::Choice(choice) => choice.forms().for_each(|form| form.each_text(visit)),
            Shape::List(items) => items.iter().for_each(|item| item.each_text(visit)),
            Shape::Map(fields) => fields.iter().for_each(|field| field.form.each_text(visit)),
        }
    }

    /// The items of a list, or else the value itself.
    pub(super) fn items(&self) -> &[Form] {
        if let Shape::List(items) = &self.shape { items } else { std::slice::from_ref(self) }
    }

    pub(super) fn reads(&self) -> Vec<&Read> {
        let mut reads = Vec::new();
        self.each_text(&mut |text| reads.extend(&text.template.reads));
        reads
    }

    /// Computes the value. `template` evaluates each template. A list or a map leaves out
    /// `omit`. A key without a value stays in its map, with an empty text.
    pub(super) fn value<E>(
        &self,
        template: &mut impl FnMut(&Text) -> Result<Option<Value>, E>,
    ) -> Result<Option<Value>, E> {
        Ok(Some(match &self.shape {
            Shape::Scalar { text, plain } => return Ok(typed(text, *plain)),
            Shape::Text(text) => return template(text),
            // Only the field of a resource has this.
            Shape::Choice(_) => return Ok(None),
            Shape::List(items) => {
                let items = items.iter().filter_map(|item| item.value(template).transpose());
                Value::List(items.collect::<Result<_, _>>()?)
            }
            Shape::Map(fields) => {
                let mut map = Vec::new();
                for Field { key, form, .. } in fields {
                    let is_scalar = matches!(form.shape, Shape::Scalar { .. });
                    let value =
                        form.value(template)?.or(is_scalar.then_some(Value::Str(String::new())));
                    map.extend(value.map(|value| (key.as_str().into(), value)));
                }
                Value::Map(Dict::from_iter(map).sorted())
            }
            Shape::Value(value) => value.clone(),
            Shape::Dict { entries, .. } => {
                let mut map = Vec::with_capacity(entries.len());
                for (key, form) in entries {
                    map.extend(form.value(template)?.map(|value| (key.clone(), value)));
                }
                Value::Map(map.into_iter().collect())
            }
        }))
    }

    /// The value, if there is one and it needs no template.
    pub(super) fn constant(&self) -> Option<Value> {
        self.value(&mut |_| Err(())).ok().flatten()
    }
}

impl Text {
    pub(super) fn source(&self) -> &str {
        self.template.texts.source()
    }

    /// The place of a name that the template reads.
    pub(super) fn place_of(&self, read: &Read, sources: &Sources) -> Span {
        self.template.texts.place_of(read, sources)
    }

    /// The place of the first tag in a line of the template.
    pub(super) fn place_of_line(&self, line: usize, sources: &Sources) -> Span {
        self.template.texts.place_of_line(line, sources)
    }

    /// Whether the result becomes a text, whatever its type.
    pub(super) fn is_printed(&self) -> bool {
        matches!(self.purpose.usage, Usage::Field(_, field) if field.ty == FieldType::Str)
    }
}

pub(super) const NO_FILE: &str =
    "put the file into templates/ beside this file; literal text belongs in `content`";

pub(super) struct TemplateChoice {
    pub(super) name: Form,
    /// By their paths, which start at the directory of the site or the role.
    pub(super) files: BTreeMap<String, Candidate>,
}

pub(super) struct Candidate {
    /// `None` if the file cannot be read or compiled.
    pub(super) content: Option<Form>,
    pub(super) findings: Vec<Diagnostic>,
}

impl TemplateChoice {
    pub(super) fn forms(&self) -> impl Iterator<Item = &Form> {
        let contents = self.files.values().filter_map(|file| file.content.as_ref());
        [&self.name].into_iter().chain(contents)
    }

    /// The file with this name. As in Ansible, it may be below `templates/`.
    pub(super) fn file(&self, name: &str) -> Result<&Candidate, Diagnostic> {
        let path = clean(name);
        let below = format!("templates/{path}");
        if let Some(file) = self.files.get(&path).or_else(|| self.files.get(&below)) {
            return Ok(file);
        }

        let known = self.files.keys().map(|path| path.trim_start_matches("templates/"));
        let help = match nearest(path.trim_start_matches("templates/"), known) {
            Some(near) => format!("did you mean `{near}`?"),
            None => NO_FILE.to_owned(),
        };
        let message = format!("there is no template `{}`", path.escape_debug());
        Err(Diagnostic::error(self.name.span, message).with_help(help))
    }
}
