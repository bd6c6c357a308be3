//! Compiles one declaration of a site: a resource, an edge, a collect rule or the use of a role.
//!
//! For a template in a subdirectory of `templates/`, an include is first searched in `templates/`
//! itself.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::OUTPUT;
use super::declaration::{
    Body, Declaration, DeclarationKind, TemplatedBody, field_of, is_common, own, purpose_in,
    structure,
};
use super::expanded::{Expanded, Item, ItemResult};
use super::form::{
    Consumer, Field, Form, Purpose, Shape, Usage, entry, has_templates, node, scalar,
};
use super::links::Relation;
use super::reader::{Reader, find};
use crate::yaml::keys::CONTROL_KEYS;
use crate::yaml::program::edges;
use crate::yaml::rules::{rule, select};
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, habits, scalar as yaml_scalar, traps};
use quorate_base::diag::{Diagnostic, Span};
use quorate_kinds::builtin;
use quorate_kinds::kind::{self, Kind};
use quorate_kinds::names::PUPPET;
use quorate_template::{Origin, Read, Scope, Value};

/// The tree of a rule, if each of its templates is left to the rule.
pub(super) fn literal_rule(form: &Form) -> Option<Node> {
    let data = match &form.shape {
        Shape::Scalar { text, plain } => return Some(scalar(form.span, text, *plain)),
        Shape::Text(text) if text.is_late && text.directory.is_none() => {
            return Some(scalar(form.span, text.source(), false));
        }
        Shape::Text(_) | Shape::Choice(_) | Shape::Value(_) | Shape::Dict { .. } => return None,
        Shape::List(items) => {
            let items = items.iter().map(|item| literal_rule(item).map(Rc::new));
            Data::List(items.collect::<Option<_>>()?)
        }
        Shape::Map(fields) => {
            let field = |it: &Field| Some(entry(&it.key, it.span, literal_rule(&it.form)?));
            Data::Map(fields.iter().map(field).collect::<Option<_>>()?)
        }
    };
    Some(node(form.span, data))
}

/// The keys of the use of a role, besides those of every declaration.
pub const USE_KEYS: [&str; 3] = ["role", "name", "params"];

impl Reader<'_> {
    /// Compiles the keys that every declaration has. `body` compiles the others.
    pub(super) fn declaration(
        &mut self,
        what: DeclarationKind,
        span: Span,
        entries: &[Entry],
        body: impl FnOnce(&mut Self) -> Form,
    ) -> Declaration {
        let before = self.sink.mark();
        self.check_not_empty(entries);
        let selector = find(entries, "hosts").and_then(|hosts| self.selector(hosts));
        let items = Purpose::new("for_each", Usage::Items);
        let for_each = find(entries, "for_each").map(|value| match &value.data {
            Data::Scalar { .. } if !has_templates(value) => self.expression(value, &items),
            _ => self.data(value, &items),
        });
        self.frame.has_item = for_each.is_some();
        let test = find(entries, "if").map(|value| self.expression(value, &structure("if")));
        let relations = [
            ("after", Relation::After),
            ("before", Relation::Before),
            ("notify", Relation::Notify),
        ];
        // The `notify` of an edge is a switch.
        let relations = relations.into_iter().filter(|_| !matches!(what, DeclarationKind::Edge));
        let links = relations.filter_map(|(key, relation)| {
            Some((relation, self.form(find(entries, key)?, &structure(key))))
        });
        let links = links.collect();
        let form = body(self);
        self.frame.has_item = false;

        let body = templated_body(for_each, test, links, form);
        if let (Body::Templated(templated), DeclarationKind::Resource(_)) = (&body, what)
            && self.sink.mark() == before
        {
            self.check_loop(templated);
        }
        Declaration { kind: what, span, selector, gone: None, body }
    }

    /// Compiles the resources of one kind.
    pub(super) fn resources(&mut self, entry: &Entry, all: &mut Vec<Declaration>) {
        let kind = expect::kind_with_list(builtin::all(), entry, &mut self.sink);
        let (Some(kind), Data::List(items)) = (kind, &entry.value.data) else { return };
        all.reserve(items.len());
        for item in items {
            all.extend(self.with_gone(item, |it, item| it.resource(kind, item)));
        }
    }

    fn resource(&mut self, kind: &'static Kind, item: &Node) -> Option<Declaration> {
        let entries = expect::resource(kind, item, &mut self.sink)?;
        traps::check_milliseconds(entries, &mut self.sink);
        if kind.name() == "file" {
            self.check_content(entries);
        }

        let span = find(entries, "name").map_or(item.span, |name| name.span);
        let what = DeclarationKind::Resource(kind);
        let output = (kind.name() == OUTPUT).then(|| self.output_name(entries)).flatten();
        let is_special = |entry: &Entry| {
            let has_group =
                || matches!(&entry.value.data, Data::Map(terms) if find(terms, "to").is_some());
            is_common(entry) || &*entry.key.text == "template" || has_group()
        };
        let declaration = if entries.iter().any(is_special) || has_templates(item) {
            self.check_resource(kind, item.span, entries);
            self.check_export(kind, item.span, entries);
            self.declaration(what, span, entries, |it| it.resource_form(kind, item.span, entries))
        } else {
            let spec = super::resource::read_resource(kind, item, &mut self.sink);
            let (files, folder, sink) = (self.files, &self.frame.folder, &mut self.sink);
            let (mut spec, is_damaged) = spec?;
            super::resource::build(kind, &mut spec, is_damaged, (files, folder))
                .for_each(|it| sink.add(it));
            spec.unsent_inputs(kind).into_iter().for_each(|it| sink.add(it));
            let expanded = Expanded::of(vec![Item::new(ItemResult::Resource(spec))]);
            Declaration {
                kind: what,
                span,
                selector: None,
                gone: None,
                body: Body::Fixed(Arc::new(expanded)),
            }
        };
        self.frame.outputs.iter_mut().for_each(|outputs| outputs.extend(output.clone()));
        Some(declaration)
    }

    fn output_name(&mut self, entries: &[Entry]) -> Option<String> {
        for (key, help) in [
            ("for_each", "declare each output by itself, or use a role for each item"),
            ("export", "export a `value` that reads `outputs.NAME`"),
        ] {
            if let Some(value) = find(entries, key) {
                let found = Diagnostic::error(value.span, format!("an output cannot have `{key}`"));
                self.sink.add(found.with_help(help));
            }
        }
        let name = find(entries, "name")?;
        let Data::Scalar { text, .. } = &name.data else { return None };
        (self.is_literal("name", name) && self.is_name("an output", text, name.span))
            .then(|| text.clone())
    }

    /// Finds the mistakes in the literal parts of a resource, also if no host ever gets it.
    fn check_resource(&mut self, kind: &'static Kind, span: Span, entries: &[Entry]) {
        let is_open = |key: &str, value: &Node| {
            has_templates(value) || matches!(key, "template" | "export" | "hidden")
        };
        let literal = |Entry { key, value }: &Entry| {
            let value = match &*key.text {
                "name" if has_templates(value) => scalar(value.span, "name", false),
                name if is_open(name, value) => scalar(value.span, "null", true),
                _ => (**value).clone(),
            };
            Entry { key: key.clone(), value: Rc::new(value) }
        };
        let item = node(span, Data::Map(own(entries).map(literal).collect()));
        let Some((mut spec, is_damaged)) =
            super::resource::read_resource(kind, &item, &mut self.sink)
        else {
            return;
        };
        let (files, folder) = (self.files, &self.frame.folder);
        if !own(entries).any(|entry| is_open(&entry.key.text, &entry.value)) {
            let found = super::resource::build(kind, &mut spec, is_damaged, (files, folder));
            return found.for_each(|found| self.sink.add(found));
        }
        // Without the other fields, only a missing input file is sure to be a mistake.
        let is_missing = AtomicBool::new(false);
        let found = spec.locate(&|path| {
            let place = super::resource::locate(path, (files, folder));
            place.inspect_err(|_| is_missing.store(true, Ordering::Relaxed))
        });
        for mut found in found.into_iter().filter(|_| is_missing.load(Ordering::Relaxed)) {
            let own_id = format!("{}: ", spec.id);
            found.message = found.message.trim_start_matches(&own_id).to_owned();
            self.sink.add(found);
        }
    }

    fn resource_form(&mut self, kind: &'static Kind, span: Span, entries: &[Entry]) -> Form {
        let form = self.map(span, own(entries), |it, Entry { key, value }| {
            match (&*key.text, &value.data) {
                ("export", Data::Map(terms)) => it.export(kind, value.span, terms),
                ("template", Data::Scalar { .. }) if has_templates(value) => {
                    it.template_choice(value, &purpose_in(Some(kind), "content"))
                }
                ("template", _) => it.template_file(value, &purpose_in(Some(kind), "content")),
                (key, _) => it.form(value, &purpose_in(Some(kind), key)),
            }
        });
        self.template_as_content(form)
    }

    fn export(&mut self, kind: &'static Kind, span: Span, terms: &[Entry]) -> Form {
        self.map(span, terms, |it, Entry { key, value }| match &*key.text {
            "set" => it.settings(Some(kind), "`export.set`: ", value, Consumer::Export),
            "as" => it.form(value, &structure("as").of(Consumer::Export)),
            "to" => {
                let to = it.recipients(value);
                it.form(&to, &structure("to"))
            }
            name => {
                if !crate::yaml::keys::EXPORT_KEYS.contains(&name) {
                    it.sink.unknown_key("", key, " in `export`", crate::yaml::keys::EXPORT_KEYS);
                }
                it.form(value, &structure(name))
            }
        })
    }

    /// Compiles the fields in `set` or `gather`.
    fn settings(
        &mut self,
        kind: Option<&'static Kind>,
        lead: &str,
        value: &Node,
        consumer: Consumer,
    ) -> Form {
        let Data::Map(entries) = &value.data else { return self.form(value, &structure("set")) };
        let gathers = matches!(consumer, Consumer::Rule(Scope::Gather | Scope::Lists));
        let form = self.map(value.span, entries, |it, Entry { key, value }| {
            let name = &*key.text;
            if gathers && matches!(name, "kind" | "name") {
                return it.form(value, &structure(name));
            }
            kind.and_then(|kind| expect::field(kind, lead, name, key.span, &mut it.sink));
            match name {
                "template" => it.template_file(value, &purpose_in(kind, "content").of(consumer)),
                _ => it.form(value, &purpose_in(kind, name).of(consumer)),
            }
        });
        self.template_as_content(form)
    }

    /// Compiles the file that `template` names.
    fn template_file(&mut self, value: &Node, purpose: &Purpose) -> Form {
        let path = (!value.is_null()).then(|| self.read_path("template", value)).flatten();
        let path = path.map(|path| self.in_templates(&path).unwrap_or(path));
        let Some((file, path)) = path.and_then(|path| Some((self.load(&path, value.span)?, path)))
        else {
            return self.form(&scalar(value.span, "", true), purpose);
        };
        let source = self.sources.locate(file).1.to_owned();
        let shape = self.text(&source, file, purpose, Origin::File(&path));
        Form { span: value.span, shape }
    }

    /// The path below `templates/`, if only that has the file.
    fn in_templates(&mut self, path: &str) -> Option<String> {
        self.try_load(path).err()?;
        let folder = &self.frame.folder;
        let other = format!("{folder}templates/{}", path.strip_prefix(folder)?);
        self.files.read(&other).ok()?;
        self.paths.remove(path);
        Some(other)
    }

    /// Renames the key `template`, whose result is the content.
    fn template_as_content(&mut self, mut form: Form) -> Form {
        let content = field_of(&form, "content").map(|content| content.span);
        let Shape::Map(fields) = &mut form.shape else { return form };
        let is_filled = |form: &Form| matches!(form.shape, Shape::Text(_) | Shape::Choice(_));
        fields.retain(|it| it.key != "template" || is_filled(&it.form));
        for field in fields.iter_mut().filter(|field| field.key == "template") {
            "content".clone_into(&mut field.key);
            if let Some(content) = content {
                let message = "`template` and `content` cannot be used together; keep one";
                self.sink.add(Diagnostic::error(content, message));
            }
        }
        form
    }

    pub(super) fn edge(&mut self, item: &Node) -> Option<Declaration> {
        let entries = expect::map(item, "an edge", "with `from` and `to`", &mut self.sink)?;
        let is_own = |entry: &&Entry| !matches!(&*entry.key.text, "hosts" | "for_each" | "if");
        for Entry { key, .. } in entries.iter().filter(is_own) {
            if !edges::KEYS.contains(&&*key.text) {
                self.sink.unknown_key("", key, " in an edge", edges::KEYS);
            }
        }
        Some(self.declaration(DeclarationKind::Edge, item.span, entries, |it| {
            it.map(item.span, entries.iter().filter(is_own), |it, Entry { key, value }| {
                it.form(value, &structure(&key.text))
            })
        }))
    }

    pub(super) fn rule(&mut self, at: usize, item: &Node) -> Option<Declaration> {
        let entries = expect::map(item, "a rule", "with a `kind`", &mut self.sink)?;
        traps::check_milliseconds(entries, &mut self.sink);
        let span = find(entries, "rule").or(find(entries, "kind")).map_or(item.span, |it| it.span);
        let kind = self.kind_of(entries);
        let has_lists = find(entries, "lists").is_some_and(|lists| !lists.is_null());
        let scope = if has_lists { Scope::Lists } else { Scope::Gather };
        let before = self.sink.mark();
        let declaration = self.declaration(DeclarationKind::Rule(at), span, entries, |it| {
            it.map(item.span, own(entries), |it, entry| it.rule_key(kind, scope, entry))
        });
        if let Body::Templated(templated) = &declaration.body {
            self.check_export_fields(templated);
        }
        // A rule that reads nothing but exports has the same mistakes on every host.
        if let (Body::Templated(templated), true) = (&declaration.body, self.sink.mark() == before)
            && let Some(literal) = literal_rule(&templated.form)
        {
            rule::read(builtin::all(), at, &literal, &mut self.sink);
        }
        Some(declaration)
    }

    /// Reports a template that reads a field which none of the rule's kinds has.
    fn check_export_fields(&mut self, rule: &TemplatedBody) {
        let kinds = match rule.field("kind").and_then(Form::constant) {
            Some(Value::List(kinds)) => kinds,
            kind => Vec::from_iter(kind),
        };
        let kinds = kinds.iter().filter_map(|kind| match kind {
            Value::Str(name) => kind::find(name),
            _ => None,
        });
        let fields: Vec<String> = kinds.flat_map(Kind::fields).map(|it| it.name.into()).collect();
        rule.form.each_text(&mut |text| {
            let names = text.template.export_fields().into_iter();
            for name in names.filter(|_| text.is_late && !fields.is_empty()) {
                let place = self.sources.find(text.span, &format!("fields.{name}"), 0);
                self.is_known("field of the exports", name, place.unwrap_or(text.span), &fields);
            }
        });
    }

    /// Checks the key `kind` of a rule or of its `gather`, and returns the first kind.
    fn kind_of(&mut self, entries: &[Entry]) -> Option<&'static Kind> {
        let value = find(entries, "kind").filter(|value| self.is_literal("kind", value))?;
        let first = if let Data::List(items) = &value.data { items.first()? } else { value };
        let Data::Scalar { text, .. } = &first.data else { return None };
        if text == PUPPET {
            self.puppet.is_used = true;
            return kind::find(text);
        }
        expect::kind(builtin::all(), "", text, first.span, &mut self.sink)
    }

    fn rule_key(
        &mut self,
        kind: Option<&'static Kind>,
        gather_scope: Scope,
        Entry { key, value }: &Entry,
    ) -> Form {
        let for_export = Consumer::Rule(Scope::Export);
        match (&*key.text, &value.data) {
            ("where", _) => self.condition(value),
            ("as", _) => self.form(value, &structure("as").of(for_export)),
            ("set", _) => self.settings(kind, "`set`: ", value, for_export),
            ("gather", Data::Map(entries)) => {
                let kind = self.kind_of(entries);
                self.settings(kind, "`gather`: ", value, Consumer::Rule(gather_scope))
            }
            ("lists", Data::Map(lists)) => {
                self.map(value.span, lists, |it, list| it.named_list(&list.value))
            }
            (name, _) => {
                if name != "pattern" && !rule::KEYS.contains(&name) {
                    let known = rule::KEYS.into_iter().chain(["for_each", "if"]);
                    self.sink.unknown_key("", key, " in a rule", known);
                }
                self.form(value, &structure(name))
            }
        }
    }

    fn named_list(&mut self, list: &Node) -> Form {
        let Data::Map(entries) = &list.data else { return self.form(list, &structure("lists")) };
        self.map(list.span, entries, |it, Entry { key, value }| match &*key.text {
            "where" => it.condition(value),
            name => it.form(value, &structure(name)),
        })
    }

    /// Compiles the value of `where`.
    fn condition(&mut self, value: &Node) -> Form {
        let entries = match &value.data {
            Data::Map(entries) => entries,
            Data::List(items) => {
                let items = items.iter().map(|item| self.condition(item)).collect();
                return Form { span: value.span, shape: Shape::List(items) };
            }
            Data::Scalar { .. } => return self.form(value, &structure("where")),
        };
        self.map(value.span, entries, |it, Entry { key, value }| match &*key.text {
            "any" | "all" | "not" => it.condition(value),
            "host_groups" => {
                let groups = it.patterns_by_group(value);
                it.form(&groups, &structure("where"))
            }
            "if" => {
                let purpose = structure("where").of(Consumer::Rule(Scope::Export));
                let mut form = it.expression(value, &purpose);
                if let Shape::Text(text) = &mut form.shape {
                    (text.is_late, text.directory) = (true, None);
                }
                form
            }
            name => {
                if !select::WHERE_KEYS.contains(&name) {
                    let known = select::WHERE_KEYS.into_iter().chain(["host_groups"]);
                    it.sink.unknown_key("", key, " in `where`", known);
                }
                it.form(value, &structure("where"))
            }
        })
    }

    /// Compiles an item of `roles`: a map, or only the name of a role.
    pub(super) fn use_of_role(&mut self, item: &Node) -> Option<Declaration> {
        let short = [entry("role", item.span, item.clone())];
        let entries = match &item.data {
            Data::Scalar { .. } => &short,
            _ => expect::map(item, "the use of a role", "with `role`", &mut self.sink)?,
        };
        let known = USE_KEYS.into_iter().chain(["hosts", "gone", PUPPET]).chain(CONTROL_KEYS);
        let unknown =
            own(entries).filter(|entry| !known.clone().any(|key| *key == *entry.key.text));
        for Entry { key, .. } in unknown {
            let message = format!("unknown key `{}` in the use of a role", key.text);
            let found = Diagnostic::error(key.span, message);
            let near = quorate_base::diag::nearest(&key.text, known.clone());
            let near = near.map(|near| format!("did you mean `{near}`?"));
            let help = habits::for_declaration_key(&key.text).or(near);
            self.sink.add(found.with_help(help.unwrap_or("put values under `params`".to_owned())));
        }
        let Some(name) = find(entries, "role") else {
            let found = Diagnostic::error(item.span, "the use of a role needs `role: NAME`");
            self.sink.add(found.with_help("write `- NAME`, or `- {role: NAME, params: {…}}`"));
            return None;
        };
        self.is_literal("role", name).then_some(())?;
        let text = yaml_scalar::text("role", name, &mut self.sink)?;
        let class = entries.iter().find(|entry| &*entry.key.text == PUPPET);
        let role = match class {
            Some(class) => self.role_of_class(&text, &class.value)?,
            None => self.read_role(&text, name.span)?,
        };
        let params: BTreeSet<String> = self.roles[role].params.keys().cloned().collect();
        Some(self.declaration(DeclarationKind::Use(role), name.span, entries, |it| {
            let given = own(entries).filter(|it| &*it.key.text != "role" && !it.value.is_null());
            it.map(item.span, given, |it, Entry { key, value }| {
                if &*key.text != "params" {
                    return it.form(value, &structure("name"));
                }
                let given = expect::map(value, "`params`", "of names", &mut it.sink);
                it.map(value.span, given.unwrap_or_default(), |it, Entry { key, value }| {
                    if class.is_none() {
                        it.is_known("parameter", &key.text, key.span, &params);
                    }
                    it.data(value, &Purpose::new(&format!("params.{}", key.text), Usage::Value))
                })
            })
        }))
    }

    pub(super) fn refresh(&mut self, value: &Node) -> Declaration {
        let links = vec![(Relation::Notify, self.form(value, &structure("refresh")))];
        let form = Form { span: value.span, shape: Shape::Map(Vec::<Field>::new()) };
        let body = templated_body(None, None, links, form);
        Declaration {
            kind: DeclarationKind::Refresh,
            span: value.span,
            selector: None,
            gone: None,
            body,
        }
    }
}

pub(super) fn templated_body(
    for_each: Option<Form>,
    condition: Option<Form>,
    links: Vec<(Relation, Form)>,
    form: Form,
) -> Body {
    let mut templated = TemplatedBody { for_each, condition, links, form, inputs: Vec::new() };
    let reads = templated.forms().flat_map(Form::reads);
    let inputs: BTreeSet<(&String, &[String])> = reads
        .filter_map(|Read { root, keys, .. }| {
            let depth = match root.as_str() {
                "vars" | "params" | "outputs" => 1,
                "me" => 2,
                _ => return None,
            };
            Some((root, &keys[..keys.len().min(depth)]))
        })
        .collect();
    let read = |(root, keys): (&String, &[String])| Read {
        root: root.clone(),
        keys: keys.to_vec(),
        ..Read::default()
    };
    templated.inputs = inputs.into_iter().map(read).collect();
    Body::Templated(Box::new(templated))
}
