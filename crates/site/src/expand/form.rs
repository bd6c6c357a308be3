//! A YAML value of a site, with its strings compiled as templates.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use super::evaluate::Taint;
use super::read::Reader;
use super::template_choice::TemplateChoice;
use crate::yaml::tree::node::{Data, Entry, Key, Node, Weight};
use quorate_base::diag::{Diagnostic, Sources, Span};
use quorate_base::facts;
use quorate_kinds::builtin::value::VALUE;
use quorate_kinds::kind::{FieldDef, FieldType, Kind, private};
use quorate_template::{
    AtLine, CompileError, Declared, Dialect, Dict, Origin, RAW, Read, Scope, SiteTemplate, Texts,
    Value, Wanted, is_template,
};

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

/// The help for a template or an expression that Jinja cannot read.
fn help_for_syntax(source: &str) -> String {
    if !is_template(source) {
        return "compare with `==`, combine with `and`, `or` and `not`, and put texts in quotes"
            .to_owned();
    }
    if source.matches("{{").count() > source.matches("}}").count() {
        return format!("close each `{{{{` with `}}}}`; {RAW}");
    }

    let tags = source.split("{%").skip(1).map(|tag| tag.trim_start_matches(['-', '+', ' ']));
    let count = |word: &str| tags.clone().filter(|tag| tag.starts_with(word)).count();
    match ["if", "for"].into_iter().find(|word| count(word) > count(&format!("end{word}"))) {
        Some(word) => format!("close each `{word}` with `{{% end{word} %}}`"),
        None => RAW.to_owned(),
    }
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

impl Reader<'_> {
    /// Compiles a value in which every string is a template.
    pub(super) fn form(&mut self, node: &Node, purpose: &Purpose) -> Form {
        let shape = match &node.data {
            Data::Scalar { text, .. } if is_template(text) => {
                let is_variable = matches!(purpose.usage, Usage::Value);
                let origin = if is_variable { Origin::Variable } else { Origin::Field };
                self.text(text, node.span, purpose, origin)
            }
            Data::Scalar { text, plain } => Shape::Scalar { text: text.clone(), plain: *plain },
            Data::List(items) => {
                Shape::List(items.iter().map(|item| self.form(item, purpose)).collect())
            }
            Data::Map(entries) => {
                return self.map(node.span, entries, |it, entry| it.form(&entry.value, purpose));
            }
        };
        Form { span: node.span, shape }
    }

    /// Like [`Reader::form`], for a variable, a parameter or the items of `for_each`. The language
    /// decides their types and their order.
    pub(super) fn data(&mut self, node: &Node, purpose: &Purpose) -> Form {
        let form = self.form(node, purpose);
        self.typed(form, None)
    }

    /// `empty` takes the place of a scalar without a value.
    fn typed(&self, form: Form, empty: Option<Value>) -> Form {
        let none = || (self.dialect == Dialect::Site3).then_some(Value::None);
        let shape = match form.shape {
            Shape::Scalar { text, plain } => {
                let value = Value::of_scalar(&text, plain, self.dialect).or(empty);
                value.map_or(Shape::Scalar { text, plain }, Shape::Value)
            }
            Shape::List(items) => {
                Shape::List(items.into_iter().map(|it| self.typed(it, none())).collect())
            }
            Shape::Map(mut fields) => {
                if self.dialect == Dialect::Site2 {
                    fields.sort_by(|a, b| a.key.cmp(&b.key));
                }
                let entry =
                    |it: Field| (self.key(&it), self.typed(it.form, none().or(Some("".into()))));
                let own = fields.partition_point(|field| field.span.start >= form.span.start);
                Shape::Dict { entries: fields.into_iter().map(entry).collect(), own }
            }
            other => other,
        };
        Form { span: form.span, shape }
    }

    /// In language 3, a key without quotes can be a whole number or a boolean.
    fn key(&self, Field { key, span, .. }: &Field) -> Value {
        let is_plain = || {
            let (_, text, local) = self.sources.locate(*span);
            text.get(local.start..).is_some_and(|rest| rest.starts_with(key))
        };
        match Value::of_scalar(key, self.dialect == Dialect::Site3, self.dialect) {
            Some(key @ (Value::Int(_) | Value::Bool(_) | Value::Word(_))) if is_plain() => key,
            Some(text @ Value::Str(_)) => text,
            _ => key.as_str().into(),
        }
    }

    /// Compiles a map. `value` compiles the value of each entry.
    pub(super) fn map<'e>(
        &mut self,
        span: Span,
        entries: impl IntoIterator<Item = &'e Entry>,
        mut value: impl FnMut(&mut Self, &Entry) -> Form,
    ) -> Form {
        let field = |entry: &Entry| {
            let Key { text, span } = &entry.key;
            if text.contains("{{") {
                let found = Diagnostic::mistake(*span, "a key is never a template");
                self.sink.add(found.with_help("compute the whole map: \"{{ {'KEY': VALUE} }}\""));
            }
            Field { key: text.to_string(), span: *span, form: value(self, entry) }
        };
        Form { span, shape: Shape::Map(entries.into_iter().map(field).collect()) }
    }

    /// Compiles the value of `if` or `for_each`.
    pub(super) fn expression(&mut self, node: &Node, purpose: &Purpose) -> Form {
        let shape = match &node.data {
            Data::Scalar { text, .. } => self.text(text, node.span, purpose, Origin::Expression),
            _ => {
                let message = format!("`{}` takes an expression, not {}", purpose.key, node.what());
                let help = "put the expression in quotes, and join conditions with `and`";
                self.sink.add(Diagnostic::error(node.span, message).with_help(help));
                Shape::List(Vec::new())
            }
        };
        Form { span: node.span, shape }
    }

    /// Compiles a template, and checks its names.
    pub(super) fn text(
        &mut self,
        source: &str,
        span: Span,
        purpose: &Purpose,
        origin: Origin<'_>,
    ) -> Shape {
        self.template = span;
        self.check_os_name(source, span);
        let mut template =
            match SiteTemplate::new(Texts::new(source, origin, span), origin, self.dialect, self) {
                Ok(template) => template,
                Err((texts, AtLine { line, error })) => {
                    let found = Diagnostic::error(
                        texts.place_of_line(line, &self.sources),
                        error.to_string(),
                    );
                    self.sink.add(match error {
                        CompileError::Syntax(_) => found.with_help(help_for_syntax(source)),
                        _ => found,
                    });
                    return Shape::Scalar { text: String::new(), plain: true };
                }
            };
        let late = self.resolve(&mut template, purpose);
        let is_path = matches!(purpose.usage, Usage::Structure) && source.starts_with(['/', '{']);
        let directory = late.filter(|_| is_path).and_then(|offset| {
            let start = &source[..source.get(..offset)?.rfind("{{")?];
            (is_template(start) && !start.contains("{%")).then_some(())?;
            let texts = Texts::new(start, Origin::Field, span);
            Some((SiteTemplate::new(texts, Origin::Field, self.dialect, self).ok()?, start.len()))
        });
        let wanted = match (origin, self.dialect) {
            (Origin::File(_), _) => Wanted::Text,
            (Origin::Variable, Dialect::Site3) => Wanted::Variable,
            (_, Dialect::Site3) if &*purpose.key == "content" => Wanted::Content,
            _ => Wanted::Value,
        };
        let is_late = late.is_some();
        Shape::Text(Box::new(Text {
            template,
            span,
            purpose: purpose.clone(),
            wanted,
            is_late,
            directory,
        }))
    }

    /// Resolves and checks the names. Returns the offset of the first that belongs to an export.
    fn resolve(&mut self, template: &mut SiteTemplate, purpose: &Purpose) -> Option<usize> {
        let declared = Declared {
            dialect: self.dialect,
            key: &purpose.key,
            vars: &self.variables,
            has_vars: self.frame.has_vars,
            params: self.frame.params.as_ref(),
            outputs: self.frame.outputs.as_ref(),
            has_item: self.frame.has_item,
            facts: &facts::NAMES,
            exported: purpose.consumer.names(),
        };
        template
            .resolve(declared, &self.sources)
            .into_iter()
            .for_each(|found| self.sink.add(found));
        for read in &template.reads {
            if let ("vars", [name, key, ..]) = (read.root.as_str(), &read.keys[..])
                && key.parse::<i64>().is_err()
            {
                self.read_by_key.insert(name.clone());
            }
            if read.root == "me" && read.keys.first().is_none_or(|key| key == "facts") {
                // Without a literal name, the template can read any fact.
                let is_read = |fact: &&str| read.keys.get(1).is_none_or(|name| name == fact);
                self.read_facts.extend(facts::NAMES.into_iter().filter(is_read));
            }
            match (read.root.as_str(), read.keys.first(), purpose.usage) {
                ("vars", Some(name), _) => drop(self.read_variables.insert(name.clone())),
                ("outputs", Some(name), Usage::Structure | Usage::Items)
                    if !read.is_only_tested
                        && declared.outputs.is_some_and(|it| it.contains(name)) =>
                {
                    let place = template.texts.place_of(read, &self.sources);
                    self.sink.add(purpose.cannot_read(place, &format!("outputs.{name}")));
                }
                _ => {}
            }
        }
        template
            .reads
            .iter()
            .filter(|read| declared.is_exported(read))
            .map(|read| read.offset)
            .min()
    }
}
