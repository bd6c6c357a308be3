//! Reads YAML values of an expected type. If a value has the wrong type, the error says which type
//! was found.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::rc::Rc;

use super::findings::Findings;
use super::program::unsupported;
use super::tree::node::{Data, Entry, Node};
use super::{habits, scalar};
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_kinds::kind::{FieldDef, Kind};

/// The entries of a map. For any other node, reports the error `{subject} must be a map {shape}`.
/// Example: "a graph file must be a map with `graph: NAME`".
pub(crate) fn map<'a>(
    node: &'a Node,
    subject: &(impl Display + ?Sized),
    shape: &str,
    sink: &mut Findings,
) -> Option<&'a [Entry]> {
    if let Data::Map(entries) = &node.data {
        return Some(entries);
    }
    let message = format!("{subject} must be a map {shape}, not {}", node.what());
    let help = match node.data {
        Data::List(_) => "write its entries as `KEY: VALUE`, without dashes or brackets",
        _ => "write its entries as `KEY: VALUE`, with a space after the colon",
    };
    sink.add(Diagnostic::error(node.span, message).with_help(help));
    None
}

/// Like [`map`], with a help that shows the right form.
pub(crate) fn map_or<'a>(
    node: &'a Node,
    subject: &(impl Display + ?Sized),
    shape: &str,
    help: &str,
    sink: &mut Findings,
) -> Option<&'a [Entry]> {
    let entries = map(node, subject, shape, sink);
    if entries.is_none() {
        sink.advise(help);
    }
    entries
}

/// The entries of one resource.
pub(crate) fn resource<'a>(
    kind: &Kind,
    item: &'a Node,
    sink: &mut Findings,
) -> Option<&'a [Entry]> {
    let subject = format_args!("a resource of kind `{}`", kind.name());
    let entries = map(item, &subject, "with a `name`", sink);
    if entries.is_none() {
        sink.advise(&format!("write `- name: NAME`; {}", quorate_kinds::kind::REPEAT));
    }
    entries
}

/// The kind of an entry under `resources`, if both its key and its list are usable.
pub(crate) fn kind_with_list<'a>(
    kinds: &[&'a Kind],
    Entry { key, value }: &Entry,
    sink: &mut Findings,
) -> Option<&'a Kind> {
    let name = &*key.text;
    let is_list = matches!(value.data, Data::List(_));
    if !kinds.iter().any(|kind| kind.name() == name)
        && let Some(help) = habits::for_misplaced_kind(name, is_list)
    {
        sink.add(
            Diagnostic::error(key.span, format!("`{name}` is under `resources`")).with_help(help),
        );
        return None;
    }

    let found = kind(kinds, "", name, key.span, sink);
    if is_list || value.is_null() {
        return found;
    }
    list(value, &format!("`{name}`"), "of resources", sink);
    sink.advise("begin each resource with `- name: NAME`, and put its fields below `name`");
    None
}

/// Like [`map`], but returns owned entries.
pub(crate) fn owned_map(
    node: Rc<Node>,
    subject: &str,
    shape: &str,
    sink: &mut Findings,
) -> Option<Vec<Entry>> {
    map(&node, subject, shape, sink)?;
    match Rc::unwrap_or_clone(node).data {
        Data::Map(entries) => Some(entries),
        _ => None,
    }
}

/// The items of a list. Null counts as an empty list. For any other node, reports the error
/// `{subject} takes a list {shape}`. Example: "`edges` takes a list of edges".
pub(crate) fn list<'a>(
    node: &'a Node,
    subject: &str,
    shape: &str,
    sink: &mut Findings,
) -> &'a [Rc<Node>] {
    match &node.data {
        Data::List(items) => items.as_slice(),
        _ if node.is_null() => &[],
        data => {
            let message = format!("{subject} takes a list {shape}, not {}", node.what());
            let found = Diagnostic::error(node.span, message);
            sink.add(match data {
                Data::Map(_) => found.with_help("begin each item with `- `"),
                _ => found.with_help("write `[A, B]`, or begin each item with `- `"),
            });
            &[]
        }
    }
}

/// Like [`list`], but returns owned items.
pub(crate) fn owned_list(
    node: Rc<Node>,
    subject: &str,
    shape: &str,
    sink: &mut Findings,
) -> Vec<Rc<Node>> {
    list(&node, subject, shape, sink);
    match Rc::unwrap_or_clone(node).data {
        Data::List(items) => items,
        _ => Vec::new(),
    }
}

/// A list of texts, or a single one.
pub(crate) fn texts(subject: &str, value: &Node, sink: &mut Findings) -> Option<Vec<String>> {
    // With a comma, the author probably means several items. A name in brackets can have one.
    let is_several =
        value.text().is_some_and(|text| text.contains(',') && !text.contains(['[', '{']));
    let Some(items) = value.items().filter(|_| !is_several) else {
        let message = format!("{subject} takes a list, not {}", value.what());
        sink.add(Diagnostic::error(value.span, message).with_help("write it as `[A, B]`"));
        return None;
    };
    items.iter().map(|item| scalar::text(subject.trim_matches('`'), item, sink)).collect()
}

/// Looks up the field `name` in `kind`. If there is no such field, reports an error whose message
/// starts with `lead`.
pub(crate) fn field(
    kind: &Kind,
    lead: &str,
    name: &str,
    span: Span,
    sink: &mut Findings,
) -> Option<&'static FieldDef> {
    let fields = kind.fields().iter();
    let found = fields.clone().find(|field| field.name == name);
    if found.is_none() {
        let message = format!("{lead}`{}` has no field `{name}`", kind.name());
        let names = fields.map(|field| field.name);
        let found = Diagnostic::error(span, message);
        sink.add_with_hint(found, || {
            habits::for_field(kind, name).or_else(|| suggest(name, names, "known fields"))
        });
    }
    found
}

/// Looks up the resource kind `name` in `kinds`. If there is no such kind, reports an error whose
/// message starts with `lead`.
pub(crate) fn kind<'a>(
    kinds: &[&'a Kind],
    lead: &str,
    name: &str,
    span: Span,
    sink: &mut Findings,
) -> Option<&'a Kind> {
    let found = kinds.iter().copied().find(|kind| kind.name() == name);
    if found.is_none() {
        refuse_kind(kinds, lead, name, span, sink);
    }
    found
}

/// Reports an unknown kind. `lead` is the start of the message.
pub(crate) fn refuse_kind(
    kinds: &[&Kind],
    lead: &str,
    typed: &str,
    span: Span,
    sink: &mut Findings,
) {
    // The kind `test` exists only for the examples of mgmt.
    let names: BTreeSet<&str> =
        kinds.iter().map(|kind| kind.name()).filter(|name| *name != "test").collect();
    if unsupported::kind(typed) {
        let found = Diagnostic::error(span, format!("{lead}kind `{typed}` is not supported yet"));
        sink.add(Diagnostic { help: suggest("", names, "known kinds"), ..found });
        return;
    }
    sink.add_with_hint(Diagnostic::error(span, format!("{lead}unknown kind `{typed}`")), || {
        habits::for_kind(typed).or_else(|| suggest(typed, names, "known kinds"))
    });
}
