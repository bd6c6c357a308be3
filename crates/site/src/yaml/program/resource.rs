//! Reads one resource: its name with an optional `@@` prefix, its meta parameters, and the fields
//! of its kind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use super::{export, meta, received, unsupported};
use crate::yaml::findings::Findings;
use crate::yaml::keys::{COMMON_KEYS, CONTROL_KEYS};
use crate::yaml::rules::select;
use crate::yaml::tree::node::{Data, Entry, Key, Node};
use crate::yaml::{expect, habits, scalar, traps};
use quorate_base::diag::{Diagnostic, Span, nearest};
use quorate_base::ident::{NAME_BYTES_MAX, ResourceId};
use quorate_base::spec::{Export, Fields, HostSelector, Meta, ReceiveSpec, Terms};
use quorate_engine::graph::{Built, ResourceSpec};
use quorate_kinds::builtin::value::{ANY, mark_secret};
use quorate_kinds::kind::{self, Kind, VALIDATE};

/// Data about the resources that were read so far.
#[derive(Default)]
pub(crate) struct ReadSoFar {
    /// Unknown kinds that were already reported. If an edge refers to such a kind, the error is not
    /// reported again.
    pub(crate) unknown_kinds: BTreeSet<String>,
    /// The indices of resources with mistakes in their fields. These resources get no "missing
    /// field" errors. Otherwise, an invalid or misspelt field would be reported twice: first as a
    /// mistake, and then as missing.
    pub(crate) damaged: BTreeSet<usize>,
    /// The meta parameters of the previous resource. The next resource can usually share them.
    meta: Arc<Meta>,
    /// The kind of the previous resource. The next resource can usually reuse this string.
    kind: Option<Arc<str>>,
}

impl ReadSoFar {
    /// Starts with the usual meta parameters, of which all callers share one copy.
    pub(crate) fn usual(kind: &Kind) -> Self {
        static META: LazyLock<Arc<Meta>> = LazyLock::new(Arc::default);
        let (unknown_kinds, damaged) = Default::default();
        ReadSoFar { unknown_kinds, damaged, meta: META.clone(), kind: Some(kind.name().into()) }
    }

    /// Lets consecutive resources share one copy of their meta parameters, if the parameters are
    /// equal.
    fn share(&mut self, meta: Meta) -> Arc<Meta> {
        if *self.meta != meta {
            self.meta = Arc::new(meta);
        }
        Arc::clone(&self.meta)
    }

    fn share_kind(&mut self, kind: &str) -> Arc<str> {
        let last = self.kind.take().filter(|last| **last == *kind);
        Arc::clone(self.kind.insert(last.unwrap_or_else(|| kind.into())))
    }
}

/// The name prefix of a resource that is exported but not applied on this host.
pub(crate) const MARK: &str = "@@";

/// Some versions of mgmt accepted these keys as meta parameters, because of a bug in mgmt's
/// decoder.
const ACCIDENTAL_META: [&str; 4] = ["base", "edgeable", "groupable", "reversible"];

/// Reads one resource, such as one item of the list under `file:`. Only a resource with a name is
/// added to `specs`.
pub(crate) fn read(
    kinds: &[&Kind],
    kind: &Kind,
    item: &Node,
    specs: &mut Vec<ResourceSpec>,
    shelf: &mut ReadSoFar,
    sink: &mut Findings,
) {
    let Some(entries) = expect::resource(kind, item, sink) else { return };
    if sink.is_strict {
        traps::check_milliseconds(entries, sink);
    }
    // Reserve space for the fields. Usually, every key except `name` is a field.
    let room = entries.len().saturating_sub(1);
    let (fields, field_spans) = (Fields::with_room(room), Vec::with_capacity(room));
    let mut draft = Draft { fields, field_spans, ..Draft::default() };
    let before_fields = sink.mark();
    for Entry { key, value } in entries {
        draft.take(kinds, kind, key, value, sink);
    }
    let damaged = sink.mark() > before_fields;
    let Some((name, span)) = draft.name.take() else {
        if !draft.name_refused {
            let message = format!("a resource of kind `{}` has no name", kind.name());
            let help =
                "give it a `name`; if these keys belong to the resource above, remove the dash";
            sink.add(Diagnostic::error(item.span, message).with_help(help));
        }
        return;
    };
    let (name, marked) = match name.strip_prefix(MARK) {
        Some(name) => (name.to_owned(), true),
        None => (name, false),
    };
    let export = draft.export(marked, span, sink);
    let id = ResourceId::new(shelf.share_kind(kind.name()), name);
    draft.check_receives(&id, export.as_ref(), sink);
    if let Some(export) = &export {
        draft.check_validate(&id, export, span, sink);
        if export.terms.seal.contains(ANY) {
            mark_secret(kind, &mut draft.fields);
        }
    }
    check_name(id.name(), export.is_some(), span, sink);
    if quorate_kinds::builtin::setting::is_typed_setting(kind, &draft.fields) {
        warn_about_lost_quotes(entries, sink);
    }
    if damaged {
        shelf.damaged.insert(specs.len());
    }
    let Draft { fields, field_spans, meta, receives, hosts, .. } = draft;
    let hosts = hosts.map(Arc::new);
    let meta = shelf.share(meta.unwrap_or_default());
    let built = Built::default();
    specs.push(ResourceSpec {
        id,
        fields,
        meta,
        receives,
        export,
        hosts,
        span,
        field_spans,
        built,
    });
}

pub(crate) fn is_number_or_boolean(text: &str) -> bool {
    serde_json::from_str(text).is_ok_and(|it: serde_json::Value| it.is_number() || it.is_boolean())
}

/// A field forgets whether its value was a text, and JSON and TOML then get a number.
fn warn_about_lost_quotes(entries: &[Entry], sink: &mut Findings) {
    let Some(Entry { value, .. }) = entries.iter().find(|entry| &*entry.key.text == "value") else {
        return;
    };
    if matches!(&value.data, Data::Scalar { text, plain: false } if is_number_or_boolean(text)) {
        let message = "`value` is a string, but a new key gets it as a number or a boolean";
        let help = "for a string, include the quotes, as in '\"3\"', or add `| to_json`; \
                    otherwise remove the quotes, or add `| int` or `| bool`";
        sink.add(Diagnostic::warning(value.span, message).with_help(help));
    }
}

fn check_name(name: &str, exported: bool, span: Span, sink: &mut Findings) {
    let wrong = match (name, exported) {
        ("", true) => "XE01: the name of an export is empty".to_owned(),
        ("", false) => "the name is empty".to_owned(),
        (_, true) if name.len() > NAME_BYTES_MAX => {
            format!("XE01: the name of an export can have at most {NAME_BYTES_MAX} bytes")
        }
        (_, true) if name.chars().any(char::is_control) => {
            "XE01: the name of an export contains a control character".to_owned()
        }
        _ => return,
    };
    sink.add(Diagnostic::error(span, wrong).with_help("choose another name"));
}

/// Collects the settings of a resource while its keys are being read.
#[derive(Default)]
struct Draft {
    name: Option<(String, Span)>,
    /// True if the name was reported as invalid.
    name_refused: bool,
    meta: Option<Meta>,
    receives: BTreeMap<String, ReceiveSpec>,
    hidden: Option<(bool, Span)>,
    exported: Option<(bool, Span)>,
    terms: Option<Terms>,
    /// The position of the export setting `when: ready` in the graph file. `None` if the resource
    /// does not have that setting.
    ready: Option<Span>,
    hosts: Option<HostSelector>,
    fields: Fields,
    field_spans: Vec<(&'static str, Span)>,
}

impl Draft {
    fn take(&mut self, kinds: &[&Kind], kind: &Kind, key: &Key, value: &Node, sink: &mut Findings) {
        let name = &*key.text;
        if let Some(field) = kind.fields().iter().find(|field| field.name == name) {
            if let Some(read) = scalar::field(field, value, sink) {
                self.fields.insert(field.name, read);
                self.field_spans.push((field.name, value.span));
            }
            return;
        }
        match name {
            _ if value.is_null() && COMMON_KEYS.contains(&name) => {}
            "name" => match scalar::text(name, value, sink) {
                Some(text) => self.name = Some((text, value.span)),
                None => {
                    self.name_refused = true;
                    if matches!(value.data, Data::List(_)) {
                        sink.advise(kind::REPEAT);
                    }
                }
            },
            "meta" => self.meta = Some(meta::read(value, sink)),
            "recv" => self.receives = received::read(kinds, kind, value, sink),
            "hidden" => {
                self.hidden = scalar::boolean(name, value, sink).map(|set| (set, value.span));
            }
            "export" => {
                if let Data::Map(entries) = &value.data {
                    self.terms = Some(export::read(kind, entries, sink));
                    self.ready = export::says_ready(entries);
                    self.exported = Some((true, value.span));
                } else if matches!(value.data, Data::List(_)) {
                    let found = Diagnostic::error(value.span, "`export` does not take a list");
                    sink.add(found.with_help("write `export: true`, or `export: {to: [HOST]}`"));
                } else {
                    self.exported =
                        scalar::boolean("export", value, sink).map(|set| (set, value.span));
                }
            }
            "hosts" => self.hosts = select::hosts("`hosts`", value, sink),
            _ => self.name_refused |= unknown_key(kind, key, value, sink),
        }
    }

    /// Checks `recv`. A resource must not receive a value from itself. An exported resource must
    /// not use `recv` at all.
    fn check_receives(&self, id: &ResourceId, export: Option<&Export>, sink: &mut Findings) {
        for one in self.receives.values() {
            if one.receive.from == *id {
                let found = Diagnostic::error(
                    one.from_span,
                    format!("{id} cannot receive a value from itself"),
                );
                sink.add(
                    found.with_help("name another resource as the sender; the sender runs first"),
                );
            } else if export.is_some() {
                let message = format!("{id} is exported, but received values cannot be exported");
                let found = Diagnostic::error(one.span, message);
                sink.add(found.with_help("remove `recv`, or do not export the resource"));
            }
        }
    }

    /// With `validate`, an exported file could run commands on other hosts.
    fn check_validate(&self, id: &ResourceId, export: &Export, span: Span, sink: &mut Findings) {
        if self.fields.contains_key(VALIDATE) || export.terms.set.contains_key(VALIDATE) {
            let found =
                Diagnostic::error(span, format!("{id} is exported, so it cannot have `validate`"));
            sink.add(found.with_help("write `validate` under `set` in the collect rule"));
        }
    }

    /// Builds the export settings from the `@@` prefix and the keys `export` and `hidden`. Reports
    /// an error if these contradict each other.
    fn export(&self, marked: bool, span: Span, sink: &mut Findings) -> Option<Export> {
        for (key, setting) in [("export", self.exported), ("hidden", self.hidden)] {
            if let (true, Some((false, at))) = (marked, setting) {
                let message = format!("`{key}: false` contradicts the `{MARK}` before the name");
                let found = Diagnostic::error(at, message).with_related(span, "marked here");
                sink.add(found.with_help(
                    "remove the `@@`; to export and also apply the resource, add `export: true`",
                ));
            }
        }
        let exported = marked || self.exported.is_some_and(|(set, _)| set);
        let hidden = marked || self.hidden.is_some_and(|(set, _)| set);
        if let (false, Some((true, at))) = (exported, self.hidden) {
            let message = "a resource with `hidden: true` does nothing unless it is exported";
            let found = Diagnostic::error(at, message);
            sink.add(found.with_help("add `export: true`, or remove the resource"));
        }
        if let (true, Some(at)) = (hidden, self.ready) {
            let message =
                "`when: ready` has no effect: a hidden resource does not run on this host";
            sink.add(Diagnostic::error(at, message).with_help("remove `when` or `hidden`"));
        }
        exported.then(|| Export { hidden, terms: self.terms_of(hidden) })
    }

    /// Returns the settings for publishing the export. `hidden` means that the resource is only
    /// exported, and is not applied on this host. A hidden resource is published immediately. By
    /// default, any other resource is published after its predecessors have succeeded.
    fn terms_of(&self, hidden: bool) -> Arc<Terms> {
        match (&self.terms, hidden) {
            (None, true) => Terms::usual(),
            (None, false) => Terms::ready(),
            (Some(terms), _) => {
                let when_ready = terms.when_ready && !hidden;
                Arc::new(Terms { when_ready, ..terms.clone() })
            }
        }
    }
}

/// Reports an unknown key. Returns true if the user probably meant to write `name:`.
fn unknown_key(kind: &Kind, key: &Key, value: &Node, sink: &mut Findings) -> bool {
    let (name, kind_name) = (&*key.text, kind.name());
    if name == "pollint" || (name == "state" && kind_name == "exec") {
        let message = format!("`{name}` has no effect in kind `{kind_name}` (mgmt ignores it too)");
        sink.add(Diagnostic::mistake(key.span, message).with_help("remove it"));
        return false;
    }
    if unsupported::field(kind_name, name) {
        let message = format!("field `{name}` of kind `{kind_name}` is not supported yet");
        sink.add(Diagnostic::error(key.span, message).with_help("remove it"));
        return false;
    }
    let message = format!("unknown key `{name}` in `{kind_name}`");
    let found = Diagnostic::error(key.span, message);
    if let Some(help) = help_for_habit(kind, name, sink.is_expanded) {
        sink.add(found.with_help(help));
        return false;
    }

    let fields = kind.fields().iter().map(|field| field.name);
    let of_site = CONTROL_KEYS.into_iter().chain(["gone"]).filter(|_| sink.is_expanded);
    let near = nearest(name, COMMON_KEYS.into_iter().chain(of_site).chain(fields.clone()));
    let help = match (near, &value.data) {
        (Some(near), _) => format!("did you mean `{near}`?"),
        (None, Data::List(_)) if quorate_kinds::kind::find(name).is_some() => {
            format!("to start another kind, indent it only as far as `{kind_name}`")
        }
        (None, Data::Map(_)) => {
            "begin each resource with `- name: NAME`, and put its fields below `name`".to_owned()
        }
        _ if value.text() == Some("") => {
            "write `KEY: VALUE`; inside `{…}`, put a string with a comma in quotes".to_owned()
        }
        _ => format!(
            "remove it, or use a field of `{kind_name}`: `{}`",
            Vec::from_iter(fields).join("`, `")
        ),
    };
    sink.add(found.with_help(help));
    near == Some("name")
}

/// The help for a key that is right in another tool, or at another place.
fn help_for_habit(kind: &Kind, key: &str, is_site: bool) -> Option<String> {
    if habits::is_common_key(key) {
        return Some(super::NEEDS_LANGUAGE.to_owned());
    }
    if unsupported::meta(key) || ACCIDENTAL_META.contains(&key) {
        return Some("write meta parameters below `meta:`, as in `meta: {noop: true}`".to_owned());
    }
    if let Some(help) = habits::for_field(kind, key) {
        return Some(help);
    }
    // `groups` in a `file` is only a slip.
    if kind.fields().iter().any(|field| key.strip_suffix('s') == Some(field.name)) {
        return None;
    }
    match habits::for_declaration_key(key) {
        Some(help) if is_site => Some(help),
        Some(help) => Some(format!("{}; {help}", super::NEEDS_LANGUAGE)),
        None => habits::for_resource_key(key),
    }
}
