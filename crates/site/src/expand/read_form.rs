//! Compiles a YAML value into a [`Form`], and checks the names that its templates read.

use super::form::{Field, Form, Purpose, Shape, Text, Usage};
use super::reader::Reader;
use crate::yaml::tree::node::{Data, Entry, Key, Node};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::facts;
use quorate_template::{
    AtLine, CompileError, Declared, Dialect, Origin, RAW, SiteTemplate, Texts, Value, Wanted,
    is_template,
};

/// The help for a template or an expression that Jinja cannot read.
fn help_for_syntax(source: &str) -> String {
    if !is_template(source) {
        return "compare with `==`, combine with `and`, `or` and `not`, and put strings in quotes"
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
