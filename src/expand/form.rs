//! A YAML value of a site, with its strings compiled as templates.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use super::read::Reader;
use crate::diag::{Diagnostic, Sources, Span, nearest, suggest};
use crate::facts;
use crate::kind::{FieldDef, Kind};
use crate::matching::{AtLine, CompileError, Read, Scope, SiteTemplate};
use crate::spec::Value;
use crate::yaml::tree::node::{Data, Entry, Key, Node, Weight};

const RAW: &str = "to keep the braces, put them between {% raw %} and {% endraw %}";

/// The keys below `me`.
const ME: [&str; 4] = ["facts", "groups", "host", "labels"];

/// Like a [`Node`], but threads can share it.
pub(super) struct Form {
    pub(super) span: Span,
    pub(super) shape: Shape,
}

pub(super) enum Shape {
    Scalar { text: String, plain: bool },
    Text(Box<Text>),
    List(Vec<Form>),
    Map(Vec<Field>),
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
    pub(super) source: String,
    /// The YAML string, or the whole template file.
    pub(super) span: Span,
    pub(super) purpose: Purpose,
    /// Whether the result is a text even for exactly one `{{ … }}`, as in a template file.
    pub(super) is_file: bool,
    /// Whether the template reads exports, so that its collect rule evaluates it.
    pub(super) is_late: bool,
    /// The start of a late path that reads no export, and its length in `source`.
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

impl Purpose {
    pub(super) fn new(key: &str, usage: Usage) -> Self {
        Purpose { key: key.into(), usage, consumer: Consumer::Resource }
    }

    pub(super) fn of(self, consumer: Consumer) -> Self {
        Purpose { consumer, ..self }
    }

    /// The error for a secret or an output in a place that decides the structure.
    pub(super) fn cannot_read(&self, span: Span, what: &str) -> Diagnostic {
        let found = Diagnostic::error(span, format!("`{}` cannot read {what}", self.key));
        found.with_help("use a variable, a label or a fact")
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

pub(super) fn is_template(text: &str) -> bool {
    let starts = |(at, _)| matches!(text.as_bytes().get(at + 1), Some(b'{' | b'%' | b'#'));
    text.match_indices('{').any(starts)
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
    let number = || text.parse::<i64>().ok().filter(|number| number.to_string() == text);
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" if plain => return None,
        "true" | "false" if plain => Value::Bool(text == "true"),
        _ => number().filter(|_| plain).map_or_else(|| Value::Str(text.to_owned()), Value::Int),
    })
}

impl Form {
    /// Calls `visit` with each template.
    pub(super) fn each_text<'f>(&'f self, visit: &mut impl FnMut(&'f Text)) {
        match &self.shape {
            Shape::Scalar { .. } => {}
            Shape::Text(text) => visit(text),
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
            Shape::List(items) => {
                let items = items.iter().filter_map(|item| item.value(template).transpose());
                Value::List(items.collect::<Result<_, _>>()?)
            }
            Shape::Map(fields) => {
                let mut map = BTreeMap::new();
                for Field { key, form, .. } in fields {
                    let is_scalar = matches!(form.shape, Shape::Scalar { .. });
                    let value =
                        form.value(template)?.or(is_scalar.then_some(Value::Str(String::new())));
                    map.extend(value.map(|value| (key.clone(), value)));
                }
                Value::Map(map)
            }
        }))
    }

    /// The value, if there is one and it needs no template.
    pub(super) fn constant(&self) -> Option<Value> {
        self.value(&mut |_| Err(())).ok().flatten()
    }
}

impl Text {
    /// The place of a name that the template reads.
    pub(super) fn place_of(&self, read: &Read, sources: &Sources) -> Span {
        let name = path(read);
        let is_there = self.source.get(read.offset..).is_some_and(|rest| rest.starts_with(&name));
        place(
            &self.source,
            self.span,
            read.offset,
            if is_there { &name } else { &read.root },
            sources,
        )
    }

    /// The place of the first tag in a line of the template.
    pub(super) fn place_of_line(&self, line: usize, sources: &Sources) -> Span {
        place_of_line(&self.source, self.span, line, sources)
    }
}

/// A name with its keys, as in `me.facts.ip`.
pub(super) fn path(read: &Read) -> String {
    read.keys.iter().fold(read.root.clone(), |path, key| format!("{path}.{key}"))
}

/// Finds `needle`, which starts at `offset` in a template, in the file. The file spells a string
/// with other quotes and indentation, so the matches are counted.
fn place(source: &str, span: Span, offset: usize, needle: &str, sources: &Sources) -> Span {
    let skipped = source.get(..offset).map_or(0, |before| before.matches(needle).count());
    sources.find(span, needle, skipped).unwrap_or(span)
}

fn place_of_line(source: &str, span: Span, line: usize, sources: &Sources) -> Span {
    let start: usize =
        source.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    let text = source[start..].lines().next().unwrap_or_default();
    let tag = ["{{", "{%", "{#"].iter().filter_map(|tag| text.find(tag)).min();
    let from = tag.unwrap_or(text.len() - text.trim_start().len());
    let end = ["}}", "%}"].iter().filter_map(|tag| Some(text[from..].rfind(tag)? + 2)).max();
    let needle = end.map_or(&text[from..], |end| &text[from..from + end]);
    place(source, span, start + from, needle, sources)
}

impl Reader<'_> {
    /// Compiles a value in which every string is a template.
    pub(super) fn form(&mut self, node: &Node, purpose: &Purpose) -> Form {
        let shape = match &node.data {
            Data::Scalar { text, .. } if is_template(text) => {
                self.text(text, node.span, purpose, SiteTemplate::new(text))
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
                let found = Diagnostic::warning(*span, "a key is never a template");
                self.sink.add(found.with_help("compute the whole map: \"{{ {'KEY': VALUE} }}\""));
            }
            Field { key: text.to_string(), span: *span, form: value(self, entry) }
        };
        Form { span, shape: Shape::Map(entries.into_iter().map(field).collect()) }
    }

    /// Compiles the value of `if` or `for_each`.
    pub(super) fn expression(&mut self, node: &Node, purpose: &Purpose) -> Form {
        let shape = match &node.data {
            Data::Scalar { text, .. } => {
                self.text(text, node.span, purpose, SiteTemplate::expression(text))
            }
            _ => {
                let message = format!("`{}` takes an expression, not {}", purpose.key, node.what());
                let help = "put the expression in quotes, and join conditions with `and`";
                self.sink.add(Diagnostic::error(node.span, message).with_help(help));
                Shape::List(Vec::new())
            }
        };
        Form { span: node.span, shape }
    }

    /// Checks the names of a compiled template, or reports why it did not compile.
    pub(super) fn text(
        &mut self,
        source: &str,
        span: Span,
        purpose: &Purpose,
        compiled: Result<SiteTemplate, AtLine<CompileError>>,
    ) -> Shape {
        let template = match compiled {
            Ok(template) => template,
            Err(AtLine { line, error }) => {
                let place = place_of_line(source, span, line, &self.sources);
                let found = Diagnostic::error(place, error.to_string());
                let is_foreign = matches!(error, CompileError::Syntax(_)) && is_template(source);
                self.sink.add(if is_foreign { found.with_help(RAW) } else { found });
                return Shape::Scalar { text: String::new(), plain: true };
            }
        };
        let of_export = |read: &&Read| match purpose.consumer {
            Consumer::Rule(scope) => read.root != "me" && scope.names().contains(&&*read.root),
            Consumer::Resource | Consumer::Export => false,
        };
        let late = template.reads.iter().filter(of_export).map(|read| read.offset).min();
        let is_path = matches!(purpose.usage, Usage::Structure) && source.starts_with(['/', '{']);
        let directory = late.filter(|_| is_path).and_then(|offset| {
            let start = &source[..source.get(..offset)?.rfind("{{")?];
            let is_simple = is_template(start) && !start.contains("{%");
            Some((SiteTemplate::new(start).ok().filter(|_| is_simple)?, start.len()))
        });
        let (source, purpose, is_late) = (source.to_owned(), purpose.clone(), late.is_some());
        let text = Text { template, source, span, purpose, is_file: false, is_late, directory };
        for read in text.template.reads.iter().filter(|read| !of_export(read)) {
            if let Err(found) = self.check_read(read, &text.purpose) {
                self.sink.add(Diagnostic { span: text.place_of(read, &self.sources), ..found });
            }
        }
        Shape::Text(Box::new(text))
    }

    /// Checks one name. The caller sets the place of the error.
    fn check_read(&mut self, read: &Read, purpose: &Purpose) -> Result<(), Diagnostic> {
        let (root, frame, nowhere) = (read.root.as_str(), &self.frame, Span::default());
        let key = |at: usize| read.keys.get(at).map(String::as_str);
        let error =
            |message: String, help: &str| Diagnostic::error(nowhere, message).with_help(help);
        let (what, declared) = match (root, &frame.params, &frame.outputs) {
            ("me", ..) => {
                key(0).map_or(Ok(()), |key| known("key of `me`", key, ME))?;
                let fact = key(1).filter(|_| key(0) == Some("facts"));
                return fact.map_or(Ok(()), |fact| known("fact", fact, facts::NAMES));
            }
            ("item", ..) if frame.has_item => return Ok(()),
            ("item", ..) => {
                return Err(error("`item` is not set here".into(), "`for_each` sets `item`"));
            }
            ("vars", ..) if frame.has_vars => ("variable", &self.variables),
            ("params", Some(params), _) => ("parameter", params),
            ("outputs", _, Some(outputs)) => ("output", outputs),
            ("vars" | "params" | "outputs", ..) => {
                let help = match root {
                    "params" => "only a role has parameters",
                    "vars" => "the `if` of an override can read only `me`",
                    _ => "read the output in the field of a resource",
                };
                return Err(error(format!("`{}` cannot read `{root}` here", purpose.key), help));
            }
            _ => return Err(error(format!("unknown variable `{root}`"), &self.meant(root))),
        };
        let Some(name) = key(0) else {
            let help = format!("write `{root}.NAME`; to choose by a value, make that {what} a map");
            return Err(error(format!("the name after `{root}` must be literal"), &help));
        };
        known(what, name, declared.iter().map(String::as_str))?;
        if root == "outputs" && matches!(purpose.usage, Usage::Structure) && !read.is_only_tested {
            return Err(purpose.cannot_read(nowhere, &format!("outputs.{name}")));
        }
        if root == "vars" {
            self.read_variables.insert(name.to_owned());
        }
        Ok(())
    }

    /// The help for a name that is not one of `vars`, `params`, `outputs`, `item` and `me`.
    fn meant(&self, name: &str) -> String {
        let has = |names: &Option<BTreeSet<String>>| names.iter().any(|it| it.contains(name));
        let root = match name {
            _ if has(&self.frame.params) => "params",
            _ if self.variables.contains(name) => "vars",
            _ if has(&self.frame.outputs) => "outputs",
            _ if ME.contains(&name) => "me",
            "inventory_hostname" | "ansible_hostname" => return "write `me.host`".to_owned(),
            "exports" => return "only `gather` can read `exports`".to_owned(),
            _ if name.starts_with("ansible_") => return "the facts are in `me.facts`".to_owned(),
            _ => {
                let near = nearest(name, ["vars", "params", "outputs", "item", "me"]);
                return near.map_or(RAW.to_owned(), |near| format!("did you mean `{near}`?"));
            }
        };
        format!("write `{root}.{name}`")
    }
}

/// Checks that `name` is among the declared names. The caller sets the place of the error.
pub(super) fn known<'n>(
    what: &str,
    name: &str,
    declared: impl IntoIterator<Item = &'n str> + Clone,
) -> Result<(), Diagnostic> {
    if declared.clone().into_iter().any(|other| other == name) {
        return Ok(());
    }
    let found = Diagnostic::error(Span::default(), format!("unknown {what} `{name}`"));
    Err(Diagnostic { help: suggest(name, declared, "known names"), ..found })
}
