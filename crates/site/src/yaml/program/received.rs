//! Parses the setting `recv: {FIELD: {kind, name, key}}`. With this setting, a field receives its
//! value from another resource. The value must have the same type as the field.

use std::collections::BTreeMap;

use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Entry, Key, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Receive, ReceiveSpec};
use quorate_kinds::kind::{FieldDef, FieldType, Kind};

const KEYS: [&str; 3] = ["key", "kind", "name"];

/// Reads the value of `recv` for a resource of this kind.
pub(crate) fn read(
    kinds: &[&Kind],
    kind: &Kind,
    value: &Node,
    sink: &mut Findings,
) -> BTreeMap<String, ReceiveSpec> {
    let mut found = BTreeMap::new();
    let shape = "from field names to `{kind: KIND, name: NAME, key: KEY}`";
    let entries = expect::map(value, "`recv`", shape, sink).unwrap_or_default();
    // `key` alone is not enough to detect this mistake, because `kv` has a field of that name.
    let has_kind = entries.iter().any(|one| &*one.key.text == "kind");
    if has_kind && entries.iter().all(|one| KEYS.contains(&&*one.key.text)) {
        let missing = Diagnostic::error(value.span, "`recv` does not name the field to fill");
        sink.add(missing.with_help("write `recv: {FIELD: {kind: KIND, name: NAME, key: KEY}}`"));
        return found;
    }
    for Entry { key, value } in entries {
        let field = kind.fields().iter().find(|field| field.name == &*key.text);
        if field.is_none() {
            unknown_field(kind, key, sink);
        }
        let sender = sender(kinds, &key.text, value, sink);
        if let (Some(field), Some(sender)) = (field, sender)
            && stays(kind, field, key, sink)
            && fits(kind, field, &sender, sink)
        {
            let Sender { kind, name, key: (sent, _) } = sender;
            let from = ResourceId::new(kind.name(), name.0);
            let receive = Receive { from, key: sent.name.to_owned() };
            let one = ReceiveSpec { receive, span: key.span, from_span: name.1 };
            found.insert(key.text.to_string(), one);
        }
    }
    found
}

/// The resource that sends a value, and the name of that value, such as `stdout`. Each `Span` is a
/// position in the graph file.
struct Sender<'a> {
    kind: &'a Kind,
    name: (String, Span),
    key: (&'static FieldDef, Span),
}

fn unknown_field(kind: &Kind, key: &Key, sink: &mut Findings) {
    let message =
        format!("kind `{}` has no field `{}` that could receive a value", kind.name(), key.text);
    let names = kind.fields().iter().map(|field| field.name);
    let found = Diagnostic::error(key.span, message);
    sink.add_with_hint(found, || suggest(&key.text, names, "known fields"));
}

/// Parses the map `{kind, name, key}`, which says where `field` gets its value from.
fn sender<'a>(
    kinds: &[&'a Kind],
    field: &str,
    value: &Node,
    sink: &mut Findings,
) -> Option<Sender<'a>> {
    let subject = format!("`recv.{field}`");
    let entries = expect::map(value, &subject, "with `kind`, `name` and `key`", sink)?;
    let (mut texts, before) = ([None, None, None], sink.mark());
    for Entry { key, value } in entries {
        let Some(at) = KEYS.iter().position(|known| *known == &*key.text) else {
            sink.unknown_key("", key, &format!(" in {subject}"), KEYS);
            continue;
        };
        if !value.is_null() {
            texts[at] = scalar::text(KEYS[at], value, sink).map(|text| (text, value.span));
        }
    }
    if sink.mark() == before
        && let Some(at) = texts.iter().position(Option::is_none)
    {
        let found = Diagnostic::error(value.span, format!("{subject} has no `{}`", KEYS[at]));
        sink.add(found.with_help("write it as `{kind: KIND, name: NAME, key: KEY}`"));
    }
    let [key, kind, name] = texts;
    let (kind, span) = kind?;
    let kind = expect::kind(kinds, "", &kind, span, sink)?;
    let (key, span) = key?;
    let Some(sent) = kind.sends().iter().find(|sent| sent.name == key) else {
        unknown_key(kind, &key, span, sink);
        return None;
    };
    Some(Sender { kind, name: name?, key: (sent, span) })
}

fn unknown_key(kind: &Kind, key: &str, span: Span, sink: &mut Findings) {
    if kind.sends().is_empty() {
        let found = Diagnostic::error(span, format!("`{}` sends no values", kind.name()));
        sink.add(found.with_help("remove this entry of `recv`"));
        return;
    }
    let found = Diagnostic::error(span, format!("`{}` sends no `{key}`", kind.name()));
    let names = kind.sends().iter().map(|sent| sent.name);
    sink.add_with_hint(found, || suggest(key, names, "known keys"));
}

/// Whether `recv` is allowed for this field. A field that holds the resource's path, or a part of
/// it, cannot use `recv`: the agent needs all paths before any resource runs. For such a field,
/// reports an error and returns false.
fn stays(kind: &Kind, field: &FieldDef, key: &Key, sink: &mut Findings) -> bool {
    let is_command = quorate_kinds::kind::UNDO_FIELDS.contains(&field.name);
    if !is_command && !kind.places().contains(&field.name) {
        return true;
    }
    let message =
        format!("field `{}` of kind `{}` cannot be set with `recv`", field.name, kind.name());
    let help = "set the path directly: quorate needs all paths in advance to order the resources";
    let help = if is_command { "write the command out" } else { help };
    sink.add(Diagnostic::error(key.span, message).with_help(help));
    false
}

/// Whether the receiving field and the sent value have the same type. Reports an error if the types
/// differ.
fn fits(kind: &Kind, field: &FieldDef, sender: &Sender<'_>, sink: &mut Findings) -> bool {
    let (sent, span) = &sender.key;
    if field.ty == sent.ty {
        return true;
    }
    let message = format!(
        "field `{}` of kind `{}` takes {}, but the value `{}` that kind `{}` sends is {}",
        field.name,
        kind.name(),
        words(field.ty),
        sent.name,
        sender.kind.name(),
        words(sent.ty)
    );
    sink.add(
        Diagnostic::error(*span, message).with_help("choose a field and a key of the same type"),
    );
    false
}

fn words(ty: FieldType) -> &'static str {
    match ty {
        FieldType::Str => "a string",
        FieldType::Bool => "true or false",
        FieldType::Int => "a whole number",
        FieldType::StrList => "a list of strings",
        FieldType::StrMap => "a map of strings",
    }
}

#[cfg(test)]
mod tests;
