//! Expands one declaration for one host, into resources, edges, collect rules or uses of a role.
//!
//! [`super::walk`] calls [`expand_declaration`], and [`super::assemble`] later joins the results.
//! A declaration has one *item*, or one for each element of its `for_each`. For each item, a
//! [`Filler`] *fills* the declaration's [`Form`], a YAML tree with compiled templates, by
//! evaluating them. The readers in [`crate::yaml`] then treat the copy like a plain graph file.
//!
//! A *link* is an entry of `after`, `before` or `notify`. A value is *tainted* if it depends on a
//! secret or an output. A *stand-in* takes the place of a resource that cannot be built, and blocks
//! the resources that come after it. So an error affects only a part of the host.

use std::rc::Rc;
use std::sync::Arc;

use super::declaration::{Declaration, DeclarationKind, TemplatedBody};
use super::ends::links_to_successors;
use super::evaluate::{Failure, Names, Taint};
use super::expanded::{Expanded, Item, ItemResult, one_line};
use super::filler::{Context, Filler, TaintedField};
use super::form::{Consumer, Field, Form, Shape, hash, node};
use super::limits::{ITEM_BYTES, RULES_MAX};
use super::links::{Link, Relation, Target};
use super::loop_items::{LoopItem, evaluate_loop_items};
use super::resource::{
    bare_noop, build, make_failing_stand_in, make_waiting_stand_in, read_resource,
};
use super::role::Role;
use super::values::brief;
use super::{assertions, classes, privacy};
use crate::yaml::findings::Findings;
use crate::yaml::program::edges;
use crate::yaml::program::resource::ReadSoFar;
use crate::yaml::rules::rule;
use crate::yaml::tree::node::Data;
use quorate_base::diag::Diagnostic;
use quorate_engine::graph::{EdgeSpec, ResourceSpec};
use quorate_kinds::builtin::{self, value};
use quorate_kinds::kind::{Kind, private};
use quorate_template::{Dialect, FullRule, Value, Work, matching};

/// How many findings of one declaration are kept. The items of a loop mostly share a mistake.
const FINDINGS_MAX: usize = 5;

/// Expands a declaration whose `hosts` selects the host. The templates charge `work`, which is the
/// host's budget of time and memory, and leave their warnings there.
pub(super) fn expand_declaration(
    declaration: &Declaration,
    body: &TemplatedBody,
    context: Context<'_>,
    work: &mut Work,
) -> Expanded {
    // The templates record each branch that they take in the trail.
    work.trail.clear();
    let mut expander = Expander {
        declaration,
        body,
        context,
        earlier_warnings: work.warnings.len(),
        expanded: Expanded::default(),
    };

    match &body.for_each {
        None => expander.expand_item(None, work),
        Some(list) => match evaluate_loop_items(list, context.scope, work) {
            Ok(items) => expander.expand_loop(items, work),
            Err(error) => {
                let failure = expander.stand_in_for_item(&error, context, work);
                return Expanded { findings: vec![error], ..Expanded::of(vec![failure]) };
            }
        },
    }
    Expanded { branch_hash: hash(&work.trail), ..expander.expanded }
}

/// Collects the results of the items of one declaration.
struct Expander<'a> {
    declaration: &'a Declaration,
    body: &'a TemplatedBody,
    context: Context<'a>,
    /// How many of the warnings in [`Work`] were there before this declaration.
    earlier_warnings: usize,
    expanded: Expanded,
}

impl Expander<'_> {
    fn expand_loop(&mut self, items: Vec<LoopItem>, work: &mut Work) {
        // These warnings are about the list itself. They leave room for a finding about an item.
        let warnings = work.warnings.drain(self.earlier_warnings..);
        self.expanded.findings.extend(warnings.take(FINDINGS_MAX - 1));

        self.expanded.items.reserve_exact(items.len());
        let is_rule = matches!(self.declaration.kind, DeclarationKind::Rule(_));
        for item in items {
            self.expand_item(Some(item), work);

            // The walk and the assembly report these limits.
            let has_too_many_rules = is_rule && self.expanded.items.len() > RULES_MAX;
            if work.is_spent() || has_too_many_rules {
                break;
            }
        }
    }

    /// Fills the declaration once, and adds the outcome to the result. `loop_item` is `None` for a
    /// declaration without `for_each`.
    fn expand_item(&mut self, loop_item: Option<LoopItem>, work: &mut Work) {
        let mut context = self.context;
        if let Some(loop_item) = &loop_item {
            context.scope = loop_item.scope(context.scope);
        }

        let mut filler = Filler::new(context, work);
        let result = filler.fill_declaration(self.declaration, self.body);
        let Filler { mut sink, links, taint, tainted_fields, .. } = filler;
        for warning in work.warnings.drain(self.earlier_warnings..) {
            sink.add(warning);
        }

        // Later checks need to know which fields contain a secret or an output.
        if let Some(owner) = result.as_ref().and_then(ItemResult::resource_id) {
            let inputs = tainted_fields.into_iter().map(|field| field.into_input(owner));
            self.expanded.field_inputs.extend(inputs);
        }
        self.expanded.secrets.extend(taint.secrets);

        let first_error = sink.found.iter().find(|finding| finding.is_error());
        let item = match (result, first_error) {
            (Some(result), _) => Some(Item { result, links, loop_value: None }),
            (None, Some(error)) => Some(self.stand_in_for_item(error, context, work)),
            // `if` has left the item out, or it is an assertion that holds.
            (None, None) => None,
        };
        self.record_findings(sink.found, loop_item.as_ref());

        match item {
            Some(item) => {
                let loop_value = loop_item.map(LoopItem::into_shown);
                self.expanded.items.push(Item { loop_value, ..item });
            }
            None => self.expanded.has_omitted_items = true,
        }

        // Charge the item's memory to the budget.
        work.charge_bytes(ITEM_BYTES);
    }

    /// Records a few findings of an item, and at most one for each place. If the first error of the
    /// declaration is among them, it is always kept, because it marks the whole result as failed.
    fn record_findings(&mut self, findings: Vec<Diagnostic>, loop_item: Option<&LoopItem>) {
        for mut finding in findings {
            if let (Some(item), Some(list)) = (loop_item, &self.body.for_each) {
                finding.related.push((list.span, format!("for the item {}", brief(item.shown()))));
            }

            let recorded = &self.expanded.findings;
            let is_new_place = !recorded.iter().any(|other| other.span == finding.span);
            let is_first_error = finding.is_error() && self.expanded.error().is_none();
            if is_first_error || (is_new_place && recorded.len() < FINDINGS_MAX) {
                self.expanded.findings.push(finding);
            }
        }
    }

    /// The stand-in for an item that has no result at all. It is named after the place of the
    /// declaration, and comes before everything that would have run after the real item.
    fn stand_in_for_item(&self, error: &Diagnostic, context: Context<'_>, work: &mut Work) -> Item {
        let sources = context.scope.sources;
        let span = self.declaration.span;
        let mut spec = bare_noop(sources.place(span), span);
        make_failing_stand_in(&mut spec, &one_line(error, sources));

        let links = links_to_successors(self.body, context.scope, work);
        Item { links, ..Item::new(ItemResult::Failure(spec)) }
    }
}

impl Filler<'_> {
    /// Fills a declaration for one item. Returns `None` if `if` leaves the item out, or if an error
    /// leaves no usable result.
    fn fill_declaration(
        &mut self,
        declaration: &Declaration,
        body: &TemplatedBody,
    ) -> Option<ItemResult> {
        if let Some(condition) = &body.condition {
            let holds = self.context.scope.holds(condition, self.work);
            if self.ok_or_report(holds) != Some(true) {
                return None;
            }
        }

        for (relation, form) in &body.links {
            self.fill_links(*relation, form);
        }
        let links_are_valid = self.sink.errors == 0;

        let result = match declaration.kind {
            DeclarationKind::Resource(kind) => {
                self.fill_resource(kind, body).map(ItemResult::Resource)
            }
            DeclarationKind::Edge => self.fill_edge(body).map(ItemResult::Edge),
            DeclarationKind::Rule(position) => {
                self.fill_rule(position, body).map(|rule| ItemResult::Rule(Arc::new(rule)))
            }
            DeclarationKind::Use(role) => self.fill_use(&self.context.source.roles[role], body),
            DeclarationKind::Refresh => Some(ItemResult::Refresh),
            DeclarationKind::Mcl => None,
            DeclarationKind::Assertion => {
                let checked = assertions::check(body, self.context.scope, self.work);
                self.ok_or_report(checked);
                None
            }
        };

        // Reading an output is an implicit `after`.
        for output in &self.taint.outputs {
            let target = Target::Output(output.clone());
            self.links.push(Link { relation: Relation::After, target, span: declaration.span });
        }

        // A resource with an error in a field is already a stand-in under its real name. It can
        // keep its place in the order, as long as its links are known.
        let survives_error = links_are_valid && matches!(result, Some(ItemResult::Resource(_)));
        if self.sink.errors == 0 || survives_error { result } else { None }
    }

    /// Evaluates the value of `after`, `before` or `notify`. Each template can give several links.
    fn fill_links(&mut self, relation: Relation, form: &Form) {
        if let Shape::List(items) = &form.shape {
            for item in items {
                self.fill_links(relation, item);
            }
            return;
        }

        let evaluated = self.context.scope.value(form, self.work);
        let Some((value, _taint)) = self.ok_or_report(evaluated) else { return };
        let targets = match value {
            None | Some(Value::None) => return,
            Some(Value::List(targets)) => targets,
            Some(target) => vec![target],
        };
        for target in targets {
            match Target::parse(&target, form.span) {
                Ok(target) => self.links.push(Link { relation, target, span: form.span }),
                Err(error) => self.sink.add(error),
            }
        }
    }

    /// Fills, reads and builds a resource. Returns `None` only if it has no name.
    fn fill_resource(&mut self, kind: &'static Kind, body: &TemplatedBody) -> Option<ResourceSpec> {
        let filled = self.fill_form(&body.form)?;
        // A field whose template has failed is missing, which would cause further errors. So the
        // findings of the next steps count only if all templates have succeeded.
        let template_failed = self.sink.errors > 0;

        let mut read_findings = Findings::expanded();
        let read = read_resource(kind, &filled, &mut read_findings);
        if !template_failed {
            self.add_field_findings(read_findings.found, body);
        }
        let (mut spec, has_invalid_field) = read?;

        // The filled fields are plain strings, so the resource must be told that they are private.
        if !self.taint.secrets.is_empty() && kind.name() == value::VALUE {
            value::mark_secret(kind, &mut spec.fields);
        } else if self.has_private_content(kind.name(), Consumer::Resource) {
            private::mark(kind.name(), &mut spec.fields);
        }

        let Context { source, role, .. } = self.context;
        let is_damaged = has_invalid_field || template_failed;
        let build_findings = build(kind, &mut spec, is_damaged, (&*source.files, &role.folder));
        if !template_failed {
            self.add_field_findings(build_findings, body);
        }

        self.seal_private_fields(kind, &mut spec);
        self.replace_with_stand_in_if_needed(&mut spec);
        Some(spec)
    }

    /// Marks the private fields that an export publishes as *sealed*: only the hosts that the
    /// export names may read them.
    fn seal_private_fields(&mut self, kind: &Kind, spec: &mut ResourceSpec) {
        for TaintedField { field, consumer, span, taint } in &self.tainted_fields {
            let Some(export) = &spec.export else { return };
            let is_published =
                *consumer == Consumer::Export || privacy::is_published(&export.terms, field);
            if is_published && let Err(error) = privacy::seal(kind, spec, (field, *span), taint) {
                self.sink.add(error);
            }
        }
    }

    /// Turns a resource into a stand-in if it has an error, or if it reads an unknown value.
    fn replace_with_stand_in_if_needed(&self, spec: &mut ResourceSpec) {
        if let Some(error) = self.sink.found.iter().find(|finding| finding.is_error()) {
            make_failing_stand_in(spec, &one_line(error, self.context.scope.sources));
        } else if self.taint.is_unknown {
            let outputs = Taint { outputs: self.taint.outputs.clone(), ..Taint::default() };
            let reason =
                (!self.context.is_preview).then(|| format!("it waits for {}", outputs.names()));
            make_waiting_stand_in(spec, reason.as_deref());
        }
    }

    fn fill_edge(&mut self, body: &TemplatedBody) -> Option<EdgeSpec> {
        let filled = self.fill_form(&body.form)?;
        if self.sink.errors > 0 {
            return None;
        }

        // The reader takes the whole list `edges`.
        let list = node(filled.span, Data::List(vec![Rc::new(filled)]));
        let mut specs = Vec::new();
        edges::read(builtin::all(), &ReadSoFar::default(), &list, &mut specs, &mut self.sink);
        specs.pop()
    }

    /// Fills the collect rule at this position in its file. The templates that read exports stay in
    /// the rule, together with the values of the site that they need.
    fn fill_rule(&mut self, position: usize, body: &TemplatedBody) -> Option<FullRule> {
        let filled = self.fill_form(&body.form)?;
        if self.sink.errors > 0 {
            return None;
        }

        let mut read_findings = Findings::expanded();
        let read = rule::read(builtin::all(), position, &filled, &mut read_findings);
        self.add_field_findings(read_findings.found, body);
        let mut rule = read?;

        // `last` is the key `final`, which hides the selected exports from later rules. In a site,
        // it is off by default for a rule that gathers its exports into a single resource.
        if rule.gather.is_some() && body.field("final").is_none() {
            rule.last = false;
        }

        // The bindings are those values of the site. If one is tainted, no message may show the
        // results of the rule.
        self.bindings.is_hidden = !self.taint.is_empty();
        self.bindings.is_private = match &rule.gather {
            Some(gather) => {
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

    /// Fills the name and the parameters of the use of a role. The walk then visits the role.
    fn fill_use(&mut self, role: &Role, body: &TemplatedBody) -> Option<ItemResult> {
        let name = self.fill_use_name(role, body)?;

        // A class of Puppet has no declarations to visit, so its content is expanded here.
        if let Some(class) = &role.class {
            let Context { source, scope, .. } = self.context;
            let content = classes::expand(class, body, (source, scope), self.work);
            let puppet_resources = Some(Arc::new(self.ok_or_report(content)?));
            return Some(ItemResult::Use { name, params: Box::default(), puppet_resources });
        }

        let params = Box::new(self.fill_params(role, &name, body));
        Some(ItemResult::Use { name, params, puppet_resources: None })
    }

    /// The name of a use, which defaults to the name of its role.
    fn fill_use_name(&mut self, role: &Role, body: &TemplatedBody) -> Option<String> {
        let Some(form) = body.field("name") else { return Some(role.name.clone()) };
        let evaluated = self.context.scope.value(form, self.work);
        let (name, _taint) = self.ok_or_report(evaluated)?;
        match name {
            None => Some(role.name.clone()),
            Some(number @ (Value::Int(_) | Value::Float(_))) => Some(number.into_text()),
            Some(Value::Str(name) | Value::Unquoted(name)) if !name.is_empty() => Some(name),
            Some(_) => {
                self.sink
                    .add(Diagnostic::error(form.span, "`name` takes a string that is not empty"));
                None
            }
        }
    }

    /// The parameters that a use gives to its role, including its own name.
    fn fill_params(&mut self, role: &Role, name: &str, body: &TemplatedBody) -> Names {
        let scope = self.context.scope;
        let mut params = Names::default();
        if scope.dialect == Dialect::Site3 && body.field("name").is_none() {
            // The name of the role is only a default, so a variable called `name` overrules it.
            params.overruled.push("name".to_owned());
        }
        params.set("name", Ok((Some(Arc::new(Value::Str(name.to_owned()))), Taint::default())));

        let Some(Form { shape: Shape::Map(given), .. }) = body.field("params") else {
            return params;
        };
        for Field { key, form, .. } in given {
            let evaluated = scope.value(form, self.work);
            let Some((Some(value), taint)) = self.ok_or_report(evaluated) else { continue };

            // Only a value without secrets and outputs is checked against its declaration.
            if let Some(declared) = role.params.get(key)
                && taint.is_empty()
            {
                let checked = declared.check(&format!("params.{key}"), &value, form.span);
                self.ok_or_report(checked.map_err(Failure::Other));
            }
            params.set(key, Ok((Some(Arc::new(value)), taint)));
        }
        params
    }
}
