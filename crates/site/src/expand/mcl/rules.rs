//! Turns a `collect` statement into collect rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::fields::{after_outputs, list, literal, map, set_meta};
use super::items::{Maker, ids};
use crate::expand::evaluate::Taint;
use crate::expand::expanded::{Item, ItemResult};
use crate::expand::form::scalar;
use crate::expand::limits::RULES_MAX;
use crate::expand::links::{Link, Relation, Target};
use crate::mcl::{Data, Edge, Entry, Key, Resource, Value};
use crate::yaml::findings::Findings;
use crate::yaml::rules::rule;
use crate::yaml::tree::node::Node;
use quorate_base::diag::Span;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::Power;
use quorate_kinds::{builtin, ledger};
use quorate_template::{Bindings, Template};

/// How much of the name of a use fits into that of a rule.
const USE_BYTES_MAX: usize = 28;

/// The name and the host of an export. An empty host is any.
type Wanted<'v> = (&'v str, &'v str);

fn wanted(name: &Value) -> Option<Wanted<'_>> {
    match &name.data {
        Data::Struct(fields) => Some((fields[0].1.text().ok()?, fields[1].1.text().ok()?)),
        _ => Some((name.text().ok()?, "")),
    }
}

/// The value of `where`.
fn condition(all: &[Wanted<'_>], span: Span) -> Node {
    let text = |text| scalar(span, text, false);
    let from = |host| ("host", map(span, [("is", text(host))]));
    let mut by_host: BTreeMap<&str, Vec<Node>> = BTreeMap::new();
    all.iter().for_each(|(name, host)| by_host.entry(host).or_default().push(text(name)));
    let each = by_host.into_iter().map(|(host, names)| {
        let names = ("name", map(span, [("in", list(span, names))]));
        map(span, (!host.is_empty()).then(|| from(host)).into_iter().chain([names]))
    });
    // A rule without names selects nothing, but edges can still name its kind.
    map(span, [if all.is_empty() { from("") } else { ("any", list(span, each)) }])
}

impl Maker<'_, '_> {
    pub(super) fn rules(&mut self, resource: &Resource) {
        let taint = self.check_origins(resource);
        let end = &resource.end;
        if let Some(entry) = set_meta(resource, "export").or(set_meta(resource, "seal")) {
            self.error(
                entry.span,
                format!("`collect` cannot have {}", entry.key),
                "move it to the exported resource",
            );
        }
        let mut unknown =
            resource.entries.iter().filter(|entry| entry.value.is_unknown()).peekable();
        self.hides_a_change |= unknown.peek().is_some();
        let shapes_the_rule = |key: &Key| match key {
            Key::Field(name) => end.kind.places().contains(&&**name),
            Key::Meta(_) | Key::Unknown => true,
        };
        if unknown.any(|entry| shapes_the_rule(&entry.key)) {
            return self.result.has_omitted_items = true;
        }
        if set_meta(resource, "hidden").is_some()
            || !self.has_room(end.each().len(), "resources", end.span)
        {
            return;
        }
        let all = Vec::from_iter(BTreeSet::from_iter(end.each().iter().filter_map(wanted)));
        if end.kind.power() == Power::Powerful && all.iter().any(|(_, host)| host.is_empty()) {
            let help = "name the trusted hosts: `[struct{name => \"a\", host => \"web1\"}]`";
            return self.error(
                end.span,
                "an export of this kind can take control of this host",
                help,
            );
        }
        self.check_conflicts(resource, &all);
        if end.kind.name() != "file" || set_meta(resource, "within").is_some() {
            return self.rule(resource, &all, None, &taint);
        }
        for same in all.chunk_by(|a, b| a.0 == b.0).take(RULES_MAX + 1) {
            self.rule(resource, same, Some(same[0].0), &taint);
        }
    }

    /// Only the first rule gets an export, so other fields in a later one would have no effect.
    fn check_conflicts(&mut self, resource: &Resource, all: &[Wanted<'_>]) {
        let covers = |one: &[Entry], other: &[Entry]| {
            let mut fields = one.iter().filter(|it| matches!(it.key, Key::Field(_)));
            fields.all(|own| {
                other
                    .iter()
                    .any(|it| it.key == own.key && it.value.to_string() == own.value.to_string())
            })
        };
        for (name, host) in all {
            let id = ResourceId::new(resource.end.kind.name(), *name);
            if let Some(first) =
                self.collected.insert((id.clone(), (*host).to_owned()), resource.entries.clone())
                && !(covers(&first, &resource.entries) && covers(&resource.entries, &first))
            {
                return self.error(
                    resource.end.span,
                    format!("{id} is collected twice, with different fields"),
                    "make both equal, or remove one",
                );
            }
        }
    }

    /// Names a rule after its use, its kind and a count.
    fn next_name(&mut self, kind: &'static str) -> String {
        let plain = |text: &str| {
            text.replace(|it: char| !it.is_ascii_alphanumeric() && !"_-".contains(it), ".")
        };
        let mut start = plain(if self.name.is_empty() { "main" } else { self.name });
        if start.len() > USE_BYTES_MAX
            || start.matches('.').count() != self.name.matches('/').count()
        {
            start = format!("{start:.USE_BYTES_MAX$}-{:.8}", ledger::digest(self.name));
        }
        let count = self.rules.entry(kind).or_default();
        *count += 1;
        format!("{start}.{}.{count}", plain(kind))
    }

    /// Adds one rule. With `path`, the exporting host has no say in where the file goes.
    fn rule(&mut self, resource: &Resource, all: &[Wanted<'_>], path: Option<&str>, taint: &Taint) {
        let span = resource.end.span;
        let kind = resource.end.kind.name();
        let text = |text: &str| scalar(span, text, false);
        let mut keys = vec![
            ("rule", text(&self.next_name(kind))),
            ("kind", text(kind)),
            ("where", condition(all, span)),
        ];
        let mut set = self.known_fields(resource);
        if let Some(path) = path {
            keys.push(("drop", list(span, ["dirname", "basename"].map(text))));
            if set.iter().all(|(field, _)| *field != "path") {
                let is_moved = set.iter().any(|(field, _)| *field == "dirname");
                let Some(slash) = path
                    .trim_end_matches('/')
                    .rfind('/')
                    .filter(|_| path.starts_with('/') && !is_moved)
                else {
                    return self.error(
                        span,
                        "the name is not the path of the file, so this needs `Meta:within`",
                        "add `Meta:within => \"/DIRECTORY/\"`",
                    );
                };
                keys.push(("within", text(&path[..=slash])));
                set.push(("path", text(&Template::quote(path))));
            }
        }
        keys.push(("set", map(span, set)));
        keys.extend(
            ["within", "allow"]
                .into_iter()
                .filter_map(|key| Some((key, literal(set_meta(resource, key)?)))),
        );
        keys.extend(self.known_meta(resource));
        let mut sink = Findings::expanded();
        let rule = rule::read(builtin::all(), 0, &map(span, keys), &mut sink);
        sink.found.into_iter().for_each(|found| self.report_about(resource, found));
        let Some(mut rule) = rule else { return };
        let mut bindings = Bindings::new(self.world.context.scope.dialect);
        bindings.is_hidden = !taint.is_empty();
        rule.bindings = Some(bindings.into());
        if !taint.secrets.is_empty() {
            self.result
                .holders
                .get_or_insert_default()
                .insert(crate::expand::links::rule_id(&rule.id));
        }
        let mut links = after_outputs(taint, span);
        for Edge { comes_first, notify, other } in &resource.edges {
            let relation = match (comes_first, notify) {
                (true, true) => Relation::Notify,
                (true, false) => Relation::Before,
                (false, _) => Relation::After,
            };
            if self.has_room(other.each().len(), "edges", other.span) {
                links.extend(ids(other).map(|id| Link {
                    relation,
                    target: Target::Resource(id),
                    span: other.span,
                }));
            }
        }
        self.result.items.push(Item { links, ..Item::new(ItemResult::Rule(Arc::new(rule))) });
    }
}
