//! Turns a resource statement into resources.

use std::sync::Arc;

use super::Mode;
use super::fields::{after_outputs, fields, list, literal, map, meta, set_meta};
use super::items::Maker;
use crate::expand::evaluate::Taint;
use crate::expand::expanded::{Item, ItemResult};
use crate::expand::form::{hash, scalar};
use crate::expand::{privacy, resource};
use crate::mcl::{Data, Origins, Resource};
use crate::yaml::findings::Findings;
use crate::yaml::tree::node::Node;
use quorate_base::ident::{ResourceId, listed};
use quorate_base::spec::{ReceiveSpec, Value};
use quorate_engine::graph::ResourceSpec;
use quorate_kinds::builtin::value::{VALUE, mark_secret};
use quorate_kinds::kind::{FieldType, private};

/// The keys `export` and `hidden`.
fn export(resource: &Resource) -> Vec<(&'static str, Node)> {
    let [to, seal, hidden] = ["export", "seal", "hidden"].map(|key| set_meta(resource, key));
    let Some(span) = to.or(hidden).map(|entry| entry.span) else { return Vec::new() };
    let is_open = meta(resource, "export").is_some_and(|to| to.value.is_unknown());
    let seal = seal.filter(|_| !is_open).map(|seal| ("seal", literal(seal)));
    let terms = [("to", to.map_or_else(|| list(span, []), literal))].into_iter().chain(seal);
    [("export", map(span, terms))]
        .into_iter()
        .chain(hidden.map(|it| ("hidden", literal(it))))
        .collect()
}

fn sender(ReceiveSpec { receive, span, from_span }: &ReceiveSpec) -> Node {
    let parts =
        [("kind", receive.from.kind()), ("name", receive.from.name()), ("key", &receive.key)];
    map(*span, parts.map(|(key, text)| (key, scalar(*from_span, text, false))))
}

impl Maker<'_, '_> {
    pub(super) fn resources(&mut self, resource: &Resource) {
        let taint = self.check_origins(resource);
        let end = &resource.end;
        if !self.has_room(end.each().len(), "resources", end.span) {
            return;
        }
        for name in end.each() {
            let Data::Str(name) = &name.data else { continue };
            let Some(spec) = self.resource(resource, name, &taint) else { continue };
            if !taint.secrets.is_empty() {
                self.result.holders.get_or_insert_default().insert(spec.id.clone());
            }
            self.result.items.push(Item {
                links: after_outputs(&taint, end.span),
                ..Item::new(ItemResult::Resource(spec))
            });
        }
        resource.edges.iter().for_each(|edge| self.edges(end, edge));
    }

    /// Reuses the resource of the last evaluation if its values are equal.
    fn resource(
        &mut self,
        resource: &Resource,
        name: &Arc<str>,
        taint: &Taint,
    ) -> Option<ResourceSpec> {
        let key = (resource.end.span.start, name.clone());
        let old = (!self.before.is_empty()).then(|| self.before.remove(&key)).flatten();
        let old = old.filter(|(entries, spec)| {
            *entries == resource.entries && !self.receives.contains_key(&spec.id)
        });
        let (spec, is_clean) = match old {
            Some((_, spec)) => (spec, true),
            None => self.build(resource, name, taint)?,
        };
        if let Some(built) = &mut self.built
            && is_clean
            && self.sink.errors == 0
            && spec.receives.is_empty()
        {
            built.insert(key, (resource.entries.clone(), spec.clone()));
        }
        Some(spec)
    }

    fn accepts_name(&mut self, resource: &Resource, name: &str) -> bool {
        let (message, help) = if name.starts_with("@@") {
            (
                "a name cannot start with `@@`",
                "write `Meta:export => [\"*\"]` and `Meta:hidden => true`",
            )
        } else if name.starts_with('$')
            && meta(resource, "dollar").is_none_or(|it| it.value.data == Data::Bool(false))
        {
            (
                "the name starts with `$`",
                "write `${…}` to insert a variable, or add `Meta:dollar => true`",
            )
        } else {
            return true;
        };
        self.error(resource.end.span, message, help);
        false
    }

    fn placeholder(&self, origins: &Origins, name: &str) -> String {
        let live = origins.live().map(|function| format!("<live {function}>"));
        let text = self.world.taint(origins).placeholder() + &String::from_iter(live);
        Taint { stamp: hash(&(self.stamp, name)), ..Taint::default() }.stamped(&text)
    }

    /// Marks private content, and seals the private fields of an export.
    fn keep_private(&mut self, resource: &Resource, spec: &mut ResourceSpec) {
        let kind = resource.end.kind;
        let is_public =
            meta(resource, "seal").is_some_and(|seal| seal.value.list().is_ok_and(<[_]>::is_empty));
        let knows_readers = meta(resource, "export").is_none_or(|to| !to.value.is_unknown());
        for (field, entry) in fields(resource) {
            let taint = self.world.taint(&entry.value.origins);
            if taint.is_private()
                && private::content_field(kind.name()) == Some(field)
                && !self.world.context.is_preview
            {
                private::mark(kind.name(), &mut spec.fields);
            }
            if knows_readers
                && !is_public
                && let Err(found) = privacy::seal(kind, spec, (field, entry.span), &taint)
            {
                self.report(found);
            }
        }
    }

    /// Also returns whether the resource is known, and has no findings.
    fn build(
        &mut self,
        resource: &Resource,
        name: &str,
        taint: &Taint,
    ) -> Option<(ResourceSpec, bool)> {
        (self.accepts_name(resource, name) && !self.work.is_spent()).then_some(())?;
        let kind = resource.end.kind;
        let span = resource.end.span;
        self.work.charge_bytes(name.len());
        let mut keys = self.known_fields(resource);
        keys.push(("name", scalar(span, name, false)));
        keys.extend(self.known_meta(resource));
        keys.extend(export(resource));
        if !self.receives.is_empty()
            && let Some(all) = self.receives.get(&ResourceId::new(kind.name(), name))
        {
            keys.push(("recv", map(span, all.iter().map(|(field, one)| (&**field, sender(one))))));
        }
        let mut sink = Findings::expanded();
        let (mut spec, is_damaged) = resource::read_resource(kind, &map(span, keys), &mut sink)?;
        if !taint.secrets.is_empty() && kind.name() == VALUE {
            mark_secret(kind, &mut spec.fields);
        }
        self.keep_private(resource, &mut spec);

        // Any text is right for a sealable field, so the other fields can be checked beside it.
        let mut can_judge = true;
        let mut untyped = Vec::new();
        for (key, entry) in fields(resource).filter(|(_, entry)| entry.value.is_unknown()) {
            let field = kind.fields().iter().find(|field| field.name == key)?;
            let text = Value::Str(self.placeholder(&entry.value.origins, name));
            can_judge &= kind.sealable().contains(&key);
            spec.field_spans.push((field.name, entry.span));
            if field.ty == FieldType::Str {
                spec.fields.insert(field.name, text);
            } else {
                untyped.push((field.name, text));
            }
        }
        let folder = (&*self.world.context.source.files, &*resource.module);
        let found = resource::build(kind, &mut spec, is_damaged || !can_judge, folder);
        sink.found.extend(found.filter(|_| can_judge));
        let unknown = resource.entries.iter().filter(|entry| entry.value.is_unknown());
        let is_known = unknown.clone().next().is_none();
        if !is_known {
            self.hides_a_change |= unknown.clone().any(|entry| entry.key.is_meta());
            let live = unknown.flat_map(|entry| entry.value.origins.live()).map(str::to_owned);
            let outputs = taint
                .is_unknown
                .then(|| Taint { outputs: taint.outputs.clone(), ..Taint::default() }.names());
            let why = format!("it waits for {}", listed(live.chain(outputs)));
            let runs = !self.world.context.is_preview || self.mode == Mode::DryRun;
            spec.fields.extend(untyped);
            resource::make_waiting_stand_in(&mut spec, runs.then_some(&why));
        }
        let is_clean = is_known && sink.found.is_empty();
        sink.found.into_iter().for_each(|found| self.report_about(resource, found));
        Some((spec, is_clean))
    }
}
