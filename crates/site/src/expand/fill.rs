//! Expands one declaration: fills a copy of it for each item, and passes that copy to the readers
//! in [`crate::yaml`].
//!
//! A field whose single expression returns `none` stays unset. A secret or an output is never
//! converted to a boolean, list or map.

use std::rc::Rc;
use std::sync::Arc;

use super::declaration::{Declaration, Open, What};
use super::ends::successors;
use super::evaluate::{Failure, Names, Scope, Taint};
use super::expanded::{Expanded, FieldInput, Item, Made, one_line};
use super::form::TemplateChoice;
use super::form::{Consumer, Field, Form, Shape, Text, Usage, entry, hash, node, scalar, typed};
use super::limits::{ITEM_BYTES, RULES_MAX};
use super::links::Target;
use super::links::{Link, Relation};
use super::loop_items::{LoopItem, items_of};
use super::resource::{bare_noop, build, read_resource, stand_in};
use super::role::Role;
use super::values::brief;
use super::{Source, privacy};
use crate::yaml::findings::Findings;
use crate::yaml::program::edges;
use crate::yaml::program::resource::ReadSoFar;
use crate::yaml::rules::rule;
use crate::yaml::tree::node::{Data, Node};
use quorate_base::diag::{Diagnostic, Sources, Span, without_details};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{EdgeSpec, ResourceSpec};
use quorate_kinds::builtin;
use quorate_kinds::builtin::value;
use quorate_kinds::kind::{FieldType, Kind, private};
use quorate_template::{Bindings, Dialect, FullRule, Template, Value, Wanted, Work, matching};

/// How many findings of one declaration are kept. The items of a loop mostly share a mistake.
const FINDINGS_MAX: usize = 5;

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

/// Where a declaration is expanded.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) source: &'a Source,
    pub(super) role: &'a Role,
    pub(super) scope: Scope<'a>,
    pub(super) is_preview: bool,
}

/// Expands a declaration whose `hosts` selects the host.
pub(super) fn expand(
    declaration: &Declaration,
    open: &Open,
    context: Context<'_>,
    work: &mut Work,
) -> Expanded {
    let (mut all, sources) = (Expanded::default(), context.scope.sources);
    work.trail.clear();
    let earlier = work.warnings.len();
    let items = open.for_each.as_ref().map(|list| items_of(list, context.scope, work));
    let items: Box<dyn Iterator<Item = Option<LoopItem>>> = match items {
        None => Box::new([None].into_iter()),
        Some(Ok(items)) => {
            all.items.own.reserve_exact(items.len());
            Box::new(items.into_iter().map(Some))
        }
        Some(Err(found)) => {
            let links = successors(open, context.scope, work);
            all.items.push(Item { links, ..Item::new(failure(declaration, &found, sources)) });
            all.findings.push(found);
            return all;
        }
    };
    all.findings.extend(work.warnings.drain(earlier..).take(FINDINGS_MAX - 1));
    for item in items {
        let scope = item.as_ref().map_or(context.scope, |item| item.scope(context.scope));
        let mut filler = Filler::new(Context { scope, ..context }, work);
        let made = filler.item(declaration, open);
        let Filler { mut sink, links, taint, tainted, .. } = filler;
        if let Some(owner) = made.as_ref().and_then(Made::resource_id) {
            all.field_inputs.extend(tainted.into_iter().map(|field| field.into_input(owner)));
        }
        work.warnings.drain(earlier..).for_each(|found| sink.add(found));
        let error = sink.found.iter().find(|found| found.is_error());
        let (made, links) = match (made, error) {
            (None, Some(found)) => {
                (Some(failure(declaration, found, sources)), successors(open, scope, work))
            }
            (made, _) => (made, links),
        };
        for mut found in
            sink.found.into_iter().take(FINDINGS_MAX - all.findings.len().min(FINDINGS_MAX - 1))
        {
            if let (Some(item), Some(list)) = (&item, &open.for_each) {
                found.related.push((list.span, format!("for the item {}", brief(item.shown()))));
            }
            let is_new = !all.findings.iter().any(|other| other.span == found.span);
            let is_first_error = found.is_error() && all.error().is_none();
            if is_first_error || (is_new && all.findings.len() < FINDINGS_MAX) {
                all.findings.push(found);
            }
        }
        all.secrets.extend(taint.secrets);
        all.is_partial |= made.is_none();
        let item = item.map(LoopItem::into_shown);
        all.items.own.extend(made.map(|made| Item { made, links, item }));
        work.keep(ITEM_BYTES);
        // The caller reports both limits.
        let is_rule = matches!(declaration.what, What::Rule(_));
        if work.is_spent() || (is_rule && all.items.len() > RULES_MAX) {
            break;
        }
    }
    all.trail = hash(&work.trail);
    all
}

/// The resource that fails in place of a declaration.
fn failure(declaration: &Declaration, found: &Diagnostic, sources: &Sources) -> Made {
    let mut spec = bare_noop(sources.place(declaration.span), declaration.span);
    stand_in(&mut spec, Some(&one_line(found, sources)), false);
    Made::Failure(spec)
}

/// A field that reads a secret or an output.
struct Tainted {
    field: &'static str,
    consumer: Consumer,
    span: Span,
    taint: Taint,
}

impl Tainted {
    fn into_input(self, owner: &ResourceId) -> FieldInput {
        let Tainted { field, consumer, span, taint } = self;
        let has_secret = !taint.secrets.is_empty();
        FieldInput {
            owner: owner.clone(),
            field,
            consumer,
            span,
            has_secret,
            outputs: taint.outputs,
        }
    }
}

/// Fills a declaration for one item.
struct Filler<'a> {
    context: Context<'a>,
    work: &'a mut Work,
    sink: Findings,
    links: Vec<Link>,
    /// The secrets and outputs of all fields.
    taint: Taint,
    tainted: Vec<Tainted>,
    /// The values that the templates of a rule read later.
    bindings: Bindings,
}

impl<'a> Filler<'a> {
    fn new(context: Context<'a>, work: &'a mut Work) -> Self {
        let (links, taint, tainted) = Default::default();
        let bindings = Bindings::new(context.scope.dialect);
        Filler { context, work, sink: Findings::expanded(), links, taint, tainted, bindings }
    }

    fn report<T>(&mut self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.sink.add(failure.into())).ok()
    }

    /// Returns `None` if `if` leaves the item out, or if an error leaves it without a name or an
    /// edge.
    fn item(&mut self, declaration: &Declaration, open: &Open) -> Option<Made> {
        if let Some(test) = &open.test {
            let holds = self.context.scope.holds(test, self.work);
            self.report(holds).filter(|holds| *holds)?;
        }
        for (relation, form) in &open.links {
            self.link(*relation, form);
        }
        let has_links = self.sink.errors == 0;
        let made = match declaration.what {
            What::Resource(kind) => self.resource(kind, open).map(Made::Resource),
            What::Edge => self.edge(open).map(Made::Edge),
            What::Rule(at) => self.rule(at, open).map(|rule| Made::Rule(Arc::new(rule))),
            What::Use(role) => self.use_of(&self.context.source.roles[role], open),
            What::Refresh => Some(Made::Refresh),
            What::Mcl => None,
            What::Assertion => {
                let checked = super::assertions::check(open, self.context.scope, self.work);
                self.report(checked);
                None
            }
        };
        let (relation, span) = (Relation::After, declaration.span);
        let outputs = self.taint.outputs.iter().cloned().map(Target::Output);
        self.links.extend(outputs.map(|target| Link { relation, target, span }));
        made.filter(|made| {
            self.sink.errors == 0 || (has_links && matches!(made, Made::Resource(_)))
        })
    }

    fn link(&mut self, relation: Relation, form: &Form) {
        if let Shape::List(items) = &form.shape {
            return items.iter().for_each(|item| self.link(relation, item));
        }
        let value = self.context.scope.value(form, self.work);
        let values = match self.report(value).and_then(|(value, _)| value) {
            Some(Value::List(values)) => values,
            Some(Value::None) => Vec::new(),
            value => value.into_iter().collect(),
        };
        for value in values {
            match Target::parse(&value, form.span) {
                Ok(target) => self.links.push(Link { relation, target, span: form.span }),
                Err(found) => self.sink.add(found),
            }
        }
    }

    /// Fills a form. Returns `None` for `omit`, and after an error.
    fn node(&mut self, form: &Form) -> Option<Node> {
        let data = match &form.shape {
            Shape::Scalar { text, plain } => {
                self.work.keep(text.len());
                Data::Scalar { text: text.clone(), plain: *plain }
            }
            // Only variables, parameters and items have these.
            Shape::Value(_) | Shape::Dict { .. } => return None,
            Shape::Text(text) => {
                let filled = self.text(text, form.span);
                return self.report(filled).flatten();
            }
            Shape::Choice(choice) => return self.chosen_template(choice),
            Shape::List(items) => {
                Data::List(items.iter().filter_map(|item| self.node(item).map(Rc::new)).collect())
            }
            Shape::Map(fields) => {
                let mut entries = Vec::with_capacity(fields.len());
                for Field { key, span, form } in fields {
                    entries.extend(self.node(form).map(|value| entry(key, *span, value)));
                }
                Data::Map(entries)
            }
        };
        Some(node(form.span, data))
    }

    /// Fills the template file that this item names.
    fn chosen_template(&mut self, choice: &TemplateChoice) -> Option<Node> {
        let name = self.context.scope.value(&choice.name, self.work);
        let name = self.report(name)?.0.filter(|name| *name != Value::None)?;
        let file = self.report(choice.file(&name.into_text()).map_err(Failure::Other))?;
        file.findings.iter().for_each(|found| self.sink.add(found.clone()));
        self.node(file.content.as_ref()?)
    }

    fn text(&mut self, text: &Text, span: Span) -> Result<Option<Node>, Failure> {
        let (scope, consumer) = (self.context.scope, text.purpose.consumer);
        let (value, taint) = if text.is_late {
            (Some(Value::Str(self.late_source(text)?)), scope.taint(text)?)
        } else {
            scope.text(text, self.work)?
        };
        let mut value = value.filter(|value| *value != Value::None);
        if let (Usage::Field(_, field), false) = (text.purpose.usage, taint.is_empty()) {
            // The reader's finding would be dropped, like all findings about a placeholder.
            if taint.has_map
                && field.ty == FieldType::Str
                && matches!(value, Some(Value::Map(_) | Value::List(_)))
            {
                let message = format!("`{}` takes a text, not a map or a list", field.name);
                let help = format!("name one key of {}", taint.names());
                return Err(Failure::Other(Diagnostic::error(span, message).with_help(help)));
            }
            if let Some(Value::Str(filled)) = &mut value
                && (self.context.is_preview && taint.is_unknown)
                && (field.ty == FieldType::Str || !text.is_late)
            {
                *filled = taint.stamped(filled);
            }
            self.taint.add(&taint);
            self.tainted.push(Tainted { field: field.name, consumer, span, taint });
        }
        if let (Usage::Field(kind, field), Some(Value::Str(filled))) = (text.purpose.usage, &value)
            && (kind.name(), field.name) == ("setting", "value")
            && consumer == Consumer::Resource
        {
            // The reader of the resource warns if this text would become a number.
            return Ok(Some(scalar(span, filled, false)));
        }
        let consumer = if text.is_late { Consumer::Resource } else { consumer };
        Ok(value.map(|value| node_of(value, span, consumer)))
    }

    /// Binds the values that a rule's template reads, and returns its source. The start of a path
    /// is filled now, because it is the directory that confines the rule.
    fn late_source(&mut self, text: &Text) -> Result<String, Failure> {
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
    fn add_about_fields(&mut self, findings: impl Iterator<Item = Diagnostic>, open: &Open) {
        for found in findings {
            let is_about = |it: &&Tainted| {
                it.span == found.span
                    || open.field(it.field).is_some_and(|it| it.span == found.span)
            };
            match self.tainted.iter().find(is_about) {
                None => self.sink.add(found),
                Some(Tainted { taint, .. }) if taint.is_unknown || !found.is_error() => {}
                Some(Tainted { field, taint, .. }) => {
                    let message = without_details(Some(field), &taint.names());
                    self.sink.add(Diagnostic::error(found.span, message));
                }
            }
        }
    }

    fn resource(&mut self, kind: &'static Kind, open: &Open) -> Option<ResourceSpec> {
        let filled = self.node(&open.form)?;
        let (has_failed, mut read) = (self.sink.errors > 0, Findings::expanded());
        let spec = read_resource(kind, &filled, &mut read);
        // A field whose template has failed is missing, which would cause further errors.
        self.add_about_fields(read.found.into_iter().filter(|_| !has_failed), open);
        let (mut spec, is_damaged) = spec?;
        let Context { source, role, is_preview, .. } = self.context;
        let is_damaged = is_damaged || has_failed;
        if !self.taint.secrets.is_empty() && kind.name() == value::VALUE {
            value::mark_secret(kind, &mut spec.fields);
        } else if self.has_private_content(kind.name(), Consumer::Resource) {
            private::mark(kind.name(), &mut spec.fields);
        }
        let found = build(kind, &mut spec, is_damaged, (&*source.files, &role.folder));
        self.add_about_fields(found.filter(|_| !has_failed), open);
        self.seal_private_fields(kind, &mut spec);
        let error = self.sink.found.iter().find(|found| found.is_error());
        if let Some(error) = error {
            stand_in(&mut spec, Some(&one_line(error, self.context.scope.sources)), false);
        } else if self.taint.is_unknown {
            let outputs = Taint { outputs: self.taint.outputs.clone(), ..Taint::default() };
            let why = (!is_preview).then(|| format!("it waits for {}", outputs.names()));
            stand_in(&mut spec, why.as_deref(), true);
        }
        Some(spec)
    }

    fn seal_private_fields(&mut self, kind: &Kind, spec: &mut ResourceSpec) {
        for Tainted { field, consumer, span, taint } in &self.tainted {
            let Some(export) = &spec.export else { return };
            if (*consumer == Consumer::Export || privacy::is_published(&export.terms, field))
                && let Err(found) = privacy::seal(kind, spec, (field, *span), taint)
            {
                self.sink.add(found);
            }
        }
    }

    /// A preview writes nothing, so it needs no mark.
    fn has_private_content(&self, kind: &str, consumer: Consumer) -> bool {
        let is_content = |tainted: &&Tainted| {
            tainted.consumer == consumer && private::content_field(kind) == Some(tainted.field)
        };
        let mut contents = self.tainted.iter().filter(is_content);
        !self.context.is_preview && contents.any(|content| content.taint.is_private())
    }

    fn edge(&mut self, open: &Open) -> Option<EdgeSpec> {
        let filled = self.node(&open.form).filter(|_| self.sink.errors == 0)?;
        let (list, mut all) = (node(filled.span, Data::List(vec![Rc::new(filled)])), Vec::new());
        edges::read(builtin::all(), &ReadSoFar::default(), &list, &mut all, &mut self.sink);
        all.pop()
    }

    fn rule(&mut self, at: usize, open: &Open) -> Option<FullRule> {
        let filled = self.node(&open.form).filter(|_| self.sink.errors == 0)?;
        let mut read = Findings::expanded();
        let found = rule::read(builtin::all(), at, &filled, &mut read);
        self.add_about_fields(read.found.into_iter(), open);
        let mut rule = found?;
        self.bindings.is_hidden = !self.taint.is_empty();
        self.bindings.is_private = match &rule.gather {
            Some(gather) => {
                rule.last &= open.field("final").is_some();
                self.has_private_content(gather.id.kind(), Consumer::Rule(rule.gather_scope()))
            }
            None => {
                let consumer = Consumer::Rule(matching::Scope::Export);
                rule.kinds.iter().any(|kind| self.has_private_content(kind.as_str(), consumer))
            }
        };
        rule.bindings = Some(Arc::new(std::mem::take(&mut self.bindings)));
        Some(rule)
    }

    fn use_of(&mut self, role: &Role, open: &Open) -> Option<Made> {
        let scope = self.context.scope;
        let name = open.field("name").map(|form| (form.span, scope.value(form, self.work)));
        let name = match name {
            None | Some((_, Ok((None, _)))) => role.name.clone(),
            Some((_, Ok((Some(number @ (Value::Int(_) | Value::Float(_))), _)))) => {
                number.into_text()
            }
            Some((_, Ok((Some(Value::Str(name) | Value::Unquoted(name)), _))))
                if !name.is_empty() =>
            {
                name
            }
            Some((_, Err(failure))) => return self.report(Err(failure)),
            Some((span, Ok(_))) => {
                self.sink.add(Diagnostic::error(span, "`name` takes a text that is not empty"));
                return None;
            }
        };
        if let Some(class) = &role.class {
            let inside =
                super::classes::expand(class, open, (self.context.source, scope), self.work);
            return Some(Made::Use(name, Box::default(), Some(Arc::new(self.report(inside)?))));
        }
        let mut params = Names::default();
        if scope.dialect == Dialect::Site3 && open.field("name").is_none() {
            // The name of the role is only a default.
            params.overruled.push("name".to_owned());
        }
        params.set("name", Ok((Some(Arc::new(Value::Str(name.clone()))), Taint::default())));
        let given = match open.field("params").map(|params| &params.shape) {
            Some(Shape::Map(fields)) => fields.as_slice(),
            _ => &[],
        };
        for Field { key, form, .. } in given {
            let value = scope.value(form, self.work);
            let Some((Some(value), taint)) = self.report(value) else { continue };
            if let Some(declared) = role.params.get(key).filter(|_| taint.is_empty()) {
                let checked = declared.check(&format!("params.{key}"), &value, form.span);
                self.report(checked.map_err(Failure::Other));
            }
            params.set(key, Ok((Some(Arc::new(value)), taint)));
        }
        Some(Made::Use(name, Box::new(params), None))
    }
}
