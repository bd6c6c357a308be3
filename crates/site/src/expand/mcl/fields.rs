//! The entries of a resource or a `collect`: their trees, and what they may be made of.

use std::rc::Rc;

use super::items::Maker;
use crate::expand::declaration::purpose_in;
use crate::expand::evaluate::Taint;
use crate::expand::form::{Consumer, Usage, entry, node, scalar};
use crate::expand::links::{Link, Relation, Target};
use crate::mcl::{Data, Entry, Key, Origins, Resource, Value, field_name, unsupported_meta};
use crate::yaml::keys;
pub(super) use crate::yaml::program::meta;
use crate::yaml::program::resource::is_number_or_boolean;
use crate::yaml::tree::node::{self as tree, Node};
use quorate_base::diag::{Diagnostic, Span, without_details};
use quorate_kinds::kind::{Kind, Power};
use quorate_template::{Scope, Template};

/// Each field with its name in YAML.
pub(super) fn fields(resource: &Resource) -> impl Iterator<Item = (&str, &Entry)> {
    resource.entries.iter().filter_map(|entry| match &entry.key {
        Key::Field(name) => Some((field_name(resource.end.kind, name), entry)),
        Key::Meta(_) | Key::Unknown => None,
    })
}

/// A meta parameter. Of `Meta` and `Meta:KEY`, the later one wins.
pub(super) fn meta<'r>(resource: &'r Resource, name: &str) -> Option<&'r Entry> {
    resource.entries.iter().rfind(|entry| matches!(&entry.key, Key::Meta(own) if **own == *name))
}

/// A meta parameter that is known, and is neither false nor an empty list.
pub(super) fn set_meta<'r>(resource: &'r Resource, name: &str) -> Option<&'r Entry> {
    meta(resource, name).filter(|entry| match &entry.value.data {
        Data::Unknown | Data::Bool(false) => false,
        Data::List(items) => !items.is_empty(),
        _ => true,
    })
}

/// Whether a list of `Meta` has this item, or may have it.
fn may_list(resource: &Resource, name: &str, item: &str) -> bool {
    let has = |items: &[Value]| items.iter().flat_map(Value::text).any(|it| it == item);
    meta(resource, name).is_some_and(|list| list.value.list().map_or(true, has))
}

pub(super) fn map<'k>(span: Span, entries: impl IntoIterator<Item = (&'k str, Node)>) -> Node {
    node(
        span,
        tree::Data::Map(
            entries.into_iter().map(|(key, value)| entry(key, value.span, value)).collect(),
        ),
    )
}

pub(super) fn list(span: Span, items: impl IntoIterator<Item = Node>) -> Node {
    node(span, tree::Data::List(items.into_iter().map(Rc::new).collect()))
}

/// A rule takes each text for a template, so it needs `quotes`.
fn tree_of(value: &Value, span: Span, quotes: bool) -> Node {
    match &value.data {
        Data::Str(text) if quotes => scalar(span, &Template::quote(text), false),
        Data::Str(text) => scalar(span, text, false),
        Data::List(items) => list(span, items.iter().map(|item| tree_of(item, span, quotes))),
        Data::Map(entries) => map(
            span,
            entries
                .iter()
                .filter_map(|(key, it)| Some((key.text().ok()?, tree_of(it, span, quotes)))),
        ),
        _ => scalar(span, &value.to_string(), true),
    }
}

pub(super) fn literal(entry: &Entry) -> Node {
    tree_of(&entry.value, entry.span, false)
}

/// Turns `u=rw,go=r` into `0644`. `None` unless it sets all permissions.
fn octal(mode: &str) -> Option<String> {
    let mut digits = [None; 3];
    for clause in mode.split(',') {
        let (who, rights) = clause.split_once('=').filter(|(who, _)| !who.is_empty())?;
        let digit = rights.chars().try_fold(0, |all, right| Some(all | 1 << "xwr".find(right)?))?;
        for letter in who.replace('a', "ugo").chars() {
            digits["ugo".find(letter)?] = Some(digit);
        }
    }
    Some(format!("0{}{}{}", digits[0]?, digits[1]?, digits[2]?))
}

/// The links to the outputs that a statement reads.
pub(super) fn after_outputs(taint: &Taint, span: Span) -> Vec<Link> {
    let link = |id| Link { relation: Relation::After, target: Target::Output(id), span };
    taint.outputs.iter().cloned().map(link).collect()
}

impl Maker<'_, '_> {
    /// The trees of the known fields.
    pub(super) fn known_fields<'r>(&mut self, resource: &'r Resource) -> Vec<(&'r str, Node)> {
        let kind = resource.end.kind;
        let mut all = Vec::with_capacity(resource.entries.len() + 1);
        for (name, Entry { value, span, .. }) in fields(resource) {
            self.work.charge_bytes(value.as_whole().1);
            let tree = match (name, &value.data) {
                (_, Data::Unknown) => continue,
                ("mode", Data::Str(mode)) if let Some(digits) = octal(mode) => {
                    scalar(*span, &digits, false)
                }
                // mcl has no other way to write a number into this field.
                ("value", Data::Str(text)) if is_number_or_boolean(text) => {
                    scalar(*span, text, true)
                }
                ("only_show" | "expect_recv", Data::List(names)) => {
                    let name = |it: &Value| {
                        scalar(*span, field_name(kind, &it.to_string().to_lowercase()), false)
                    };
                    list(*span, names.iter().map(name))
                }
                _ => tree_of(value, *span, resource.collects),
            };
            all.push((name, tree));
        }
        all
    }

    /// The key `meta`, if the statement needs it.
    pub(super) fn known_meta(&mut self, resource: &Resource) -> Option<(&'static str, Node)> {
        let first = resource.entries.iter().find(|entry| entry.key.is_meta())?;
        for name in ["reverse", "poll"] {
            if let Some(found) =
                meta(resource, name).and_then(|it| unsupported_meta(name, &it.value.data, it.span))
            {
                self.report(found);
            }
        }
        let known =
            |key| Some((key, literal(meta(resource, key).filter(|it| !it.value.is_unknown())?)));
        let lacks_burst = meta(resource, "burst").is_some_and(|burst| burst.value.is_unknown());
        let keys = keys::META_KEYS.into_iter().filter(|key| !(lacks_burst && *key == "limit"));
        Some(("meta", map(first.span, keys.filter_map(known))))
    }

    /// Reports what a reader of YAML has found. Its message could quote a secret or a live value.
    pub(super) fn report_about(&mut self, resource: &Resource, found: Diagnostic) {
        let entry = resource
            .entries
            .iter()
            .find(|it| it.span == found.span && !it.value.origins.is_empty());
        let (name, value) = match entry {
            None => return self.report(found),
            Some(Entry { key: Key::Unknown, .. }) => return,
            Some(Entry { key: Key::Field(name) | Key::Meta(name), value, .. }) => (name, value),
        };
        if found.is_error() && !value.is_unknown() {
            let taint = self.world.taint(&value.origins);
            let hidden = if taint.is_empty() { "a live value".to_owned() } else { taint.names() };
            self.error(found.span, without_details(Some(name), &hidden), "check that value");
        }
    }

    /// Begins a statement. Checks where its secrets, outputs and foreign values go, and returns the
    /// first two.
    pub(super) fn check_origins(&mut self, resource: &Resource) -> Taint {
        self.used_at = resource.used_at;
        let end = &resource.end;
        let is_named_by_place = end
            .kind
            .places()
            .first()
            .is_some_and(|place| fields(resource).all(|it| it.0 != *place));
        self.check_foreign(
            end.kind,
            &end.names.origins,
            is_named_by_place && !resource.collects,
            end.span,
        );
        if resource.collects && set_meta(resource, "hidden").is_none() {
            self.check_consent(resource);
        }
        let mut all = Taint::default();
        for (name, Entry { value, span, .. }) in
            fields(resource).filter(|it| !it.1.value.origins.is_empty())
        {
            let mut purpose = purpose_in(Some(end.kind), name);
            if resource.collects {
                purpose = purpose.of(Consumer::Rule(Scope::Export));
            }
            let is_place = matches!(purpose.usage, Usage::Structure);
            self.check_foreign(
                end.kind,
                &value.origins,
                is_place || matches!(name, "cmd" | "url"),
                *span,
            );
            let taint = self.world.taint(&value.origins);
            if let Err(found) = purpose.check(&taint, || *span) {
                self.report(found);
            }
            all.add(&taint);
        }
        self.result.secrets.extend(all.secrets.iter().cloned());
        all
    }

    fn check_foreign(&mut self, kind: &Kind, origins: &Origins, is_risky: bool, span: Span) {
        if origins.has_other_hosts() && (is_risky || kind.power() == Power::Powerful) {
            let message = format!(
                "another host chooses this value, and so controls what `{}` does",
                kind.name()
            );
            self.report(
                Diagnostic::warning(span, message)
                    .with_help("use a variable or a label, unless you trust all hosts"),
            );
        }
    }

    /// The checks of a `collect` that need no names, and so hold in every preview.
    fn check_consent(&mut self, resource: &Resource) {
        let end = &resource.end;
        let kind = end.kind.name();
        let is_placed = match end.kind.paths {
            _ if kind == "file" => end.names.origins.live().next().is_none(),
            Some(paths) => fields(resource).any(|(name, _)| Some(name) == paths.field),
            None => true,
        };
        if end.kind.power() == Power::Powerful && !may_list(resource, "allow", "power") {
            let help =
                "add `Meta:allow => [\"power\"]`, and name the trusted `host` of each export";
            self.error(
                end.span,
                format!(
                    "a collected `{kind}` can take control of this host, so it needs `Meta:allow`"
                ),
                help,
            );
        } else if !is_placed && meta(resource, "within").is_none() {
            let message = "another host could choose the path, so this needs `Meta:within`";
            self.error(end.span, message, "add `Meta:within => \"/DIRECTORY/\"`");
        }
        if let Some(within) = meta(resource, "within") {
            self.check_foreign(end.kind, &within.value.origins, true, within.span);
        }
    }
}
