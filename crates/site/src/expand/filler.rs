//! Fills the templates of a declaration for one item, and tracks which fields read a secret or an
//! output. [`super::fill`] passes the filled tree to the readers in [`crate::yaml`].
//!
//! A field whose single expression returns `none` stays unset. A secret or an output is never
//! converted to a boolean, list or map.

use std::rc::Rc;

use super::Source;
use super::declaration::TemplatedBody;
use super::evaluate::{Failure, Scope, Taint};
use super::expanded::FieldInput;
use super::form::{
    Consumer, Field, Form, Shape, TemplateChoice, Text, Usage, entry, node, scalar, typed,
};
use super::links::Link;
use super::role::Role;
use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Data, Node};
use quorate_base::diag::{Diagnostic, Span, without_details};
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{FieldType, private};
use quorate_template::{Bindings, Template, Value, Wanted, Work};

/// Where a declaration is expanded.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) source: &'a Source,
    pub(super) role: &'a Role,
    /// The values that the templates can read.
    pub(super) scope: Scope<'a>,
    /// Whether secrets and outputs are only placeholders, as in `quorate plan`.
    pub(super) is_preview: bool,
}

/// Fills a declaration for one item.
pub(super) struct Filler<'a> {
    pub(super) context: Context<'a>,
    /// The host's budget of time and memory.
    pub(super) work: &'a mut Work,
    pub(super) sink: Findings,
    pub(super) links: Vec<Link>,
    /// The secrets and outputs of all fields.
    pub(super) taint: Taint,
    pub(super) tainted_fields: Vec<TaintedField>,
    /// The values that the templates of a rule read later.
    pub(super) bindings: Bindings,
}

/// A field that reads a secret or an output.
pub(super) struct TaintedField {
    pub(super) field: &'static str,
    pub(super) consumer: Consumer,
    pub(super) span: Span,
    pub(super) taint: Taint,
}

impl TaintedField {
    pub(super) fn into_input(self, owner: &ResourceId) -> FieldInput {
        FieldInput {
            owner: owner.clone(),
            field: self.field,
            consumer: self.consumer,
            span: self.span,
            has_secret: !self.taint.secrets.is_empty(),
            outputs: self.taint.outputs,
        }
    }
}

impl<'a> Filler<'a> {
    pub(super) fn new(context: Context<'a>, work: &'a mut Work) -> Self {
        Filler {
            context,
            work,
            sink: Findings::expanded(),
            links: Vec::new(),
            taint: Taint::default(),
            tainted_fields: Vec::new(),
            bindings: Bindings::new(context.scope.dialect),
        }
    }

    /// Returns the value of a result, or else records its error.
    pub(super) fn ok_or_report<T>(&mut self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.sink.add(failure.into())).ok()
    }

    /// Fills a form. Returns `None` for `omit`, and after an error.
    pub(super) fn fill_form(&mut self, form: &Form) -> Option<Node> {
        let data = match &form.shape {
            Shape::Scalar { text, plain } => {
                self.work.charge_bytes(text.len());
                Data::Scalar { text: text.clone(), plain: *plain }
            }
            // Only variables, parameters and items have these.
            Shape::Value(_) | Shape::Dict { .. } => return None,
            Shape::Text(text) => {
                let filled = self.fill_text(text, form.span);
                return self.ok_or_report(filled).flatten();
            }
            Shape::Choice(choice) => return self.fill_chosen_template(choice),
            Shape::List(items) => Data::List(
                items.iter().filter_map(|item| self.fill_form(item).map(Rc::new)).collect(),
            ),
            Shape::Map(fields) => {
                let mut entries = Vec::with_capacity(fields.len());
                for Field { key, span, form } in fields {
                    if let Some(value) = self.fill_form(form) {
                        entries.push(entry(key, *span, value));
                    }
                }
                Data::Map(entries)
            }
        };
        Some(node(form.span, data))
    }

    /// Fills the template file that this item names.
    fn fill_chosen_template(&mut self, choice: &TemplateChoice) -> Option<Node> {
        let evaluated = self.context.scope.value(&choice.name, self.work);
        let (name, _) = self.ok_or_report(evaluated)?;
        let name = name.filter(|name| *name != Value::None)?;

        let file = self.ok_or_report(choice.file(&name.into_text()).map_err(Failure::Other))?;
        for finding in &file.findings {
            self.sink.add(finding.clone());
        }
        self.fill_form(file.content.as_ref()?)
    }

    /// Evaluates one template. A *late* template reads exports, so it is left to its collect rule.
    fn fill_text(&mut self, text: &Text, span: Span) -> Result<Option<Node>, Failure> {
        let scope = self.context.scope;
        let consumer = text.purpose.consumer;
        let (value, taint) = if text.is_late {
            (Some(Value::Str(self.bind_late_template(text)?)), scope.taint(text)?)
        } else {
            scope.text(text, self.work)?
        };
        let mut value = value.filter(|value| *value != Value::None);

        if let Usage::Field(_, field) = text.purpose.usage
            && !taint.is_empty()
        {
            // The reader's finding would be dropped, like all findings about a placeholder.
            let takes_string = field.ty == FieldType::Str;
            let is_collection = matches!(value, Some(Value::Map(_) | Value::List(_)));
            if taint.has_map && takes_string && is_collection {
                let message = format!("`{}` takes a string, not a map or a list", field.name);
                let help = format!("name one key of {}", taint.names());
                return Err(Failure::Other(Diagnostic::error(span, message).with_help(help)));
            }

            let shows_placeholder = self.context.is_preview && taint.is_unknown;
            if let Some(Value::Str(filled)) = &mut value
                && shows_placeholder
                && (takes_string || !text.is_late)
            {
                *filled = taint.stamped(filled);
            }
            self.taint.add(&taint);
            self.tainted_fields.push(TaintedField { field: field.name, consumer, span, taint });
        }

        if let (Usage::Field(kind, field), Some(Value::Str(filled))) = (text.purpose.usage, &value)
            && (kind.name(), field.name) == ("setting", "value")
            && consumer == Consumer::Resource
        {
            // The reader of the resource warns if this text would become a number.
            return Ok(Some(scalar(span, filled, false)));
        }
        // The source of a late template must stay a template, so it is not quoted.
        let consumer = if text.is_late { Consumer::Resource } else { consumer };
        Ok(value.map(|value| node_of(value, span, consumer)))
    }

    /// Binds the values that a rule's template reads, and returns its source. The start of a path
    /// is filled now, because it is the directory that confines the rule.
    fn bind_late_template(&mut self, text: &Text) -> Result<String, Failure> {
        let scope = self.context.scope;
        self.bindings.add(&text.template, scope.bound());
        let Some((start, length)) = &text.directory else { return Ok(text.source().to_owned()) };
        Ok(match scope.part(text, start, Wanted::Text, self.work)? {
            Some(Value::Str(start)) => Template::quote(&start) + &text.source()[*length..],
            _ => text.source().to_owned(),
        })
    }

    /// Adds the findings about filled fields. A finding about a secret or an output loses its
    /// details. A finding about a placeholder is dropped.
    pub(super) fn add_field_findings(
        &mut self,
        findings: impl IntoIterator<Item = Diagnostic>,
        templated: &TemplatedBody,
    ) {
        for finding in findings {
            let is_subject = |tainted: &&TaintedField| {
                tainted.span == finding.span
                    || templated.field(tainted.field).is_some_and(|form| form.span == finding.span)
            };
            match self.tainted_fields.iter().find(is_subject) {
                None => self.sink.add(finding),
                Some(TaintedField { taint, .. }) if taint.is_unknown || !finding.is_error() => {}
                Some(TaintedField { field, taint, .. }) => {
                    let message = without_details(Some(field), &taint.names());
                    self.sink.add(Diagnostic::error(finding.span, message));
                }
            }
        }
    }

    /// Whether the content of a resource of this kind must be marked as private. A preview writes
    /// nothing, so it needs no mark.
    pub(super) fn has_private_content(&self, kind: &str, consumer: Consumer) -> bool {
        let is_content = |tainted: &&TaintedField| {
            tainted.consumer == consumer && private::content_field(kind) == Some(tainted.field)
        };
        let mut contents = self.tainted_fields.iter().filter(is_content);
        !self.context.is_preview && contents.any(|content| content.taint.is_private())
    }
}

/// Turns the result of a template into a tree. A short text can serve as a number or a switch, so
/// that a label can fill such a field.
fn node_of(value: Value, span: Span, consumer: Consumer) -> Node {
    let inner = |value| node_of(value, span, consumer);
    let data = match value {
        Value::None
        | Value::Hidden
        | Value::Bool(_)
        | Value::Word(_)
        | Value::Int(_)
        | Value::Float(_) => Data::Scalar { text: value.into_text(), plain: true },
        Value::Str(text) | Value::Unquoted(text) => {
            let plain = text.len() <= 20 && text.is_ascii() && typed(&text, true).is_some();
            let text = if consumer == Consumer::Resource { text } else { Template::quote(&text) };
            Data::Scalar { text, plain }
        }
        Value::List(items) => Data::List(items.into_iter().map(inner).map(Rc::new).collect()),
        Value::Map(map) => Data::Map(
            map.into_iter()
                .map(|(key, value)| entry(&key.into_text(), span, inner(value)))
                .collect(),
        ),
    };
    node(span, data)
}
