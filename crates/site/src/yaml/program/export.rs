//! Reads the value of `export`: the settings for publishing a resource.

use std::collections::BTreeSet;

use crate::yaml::findings::Findings;
use crate::yaml::keys::EXPORT_KEYS;
use crate::yaml::rules::{select, setting};
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, Span};
use quorate_base::ident::HostName;
use quorate_base::spec::rule::Lifetime;
use quorate_base::spec::{HostSelector, Terms};
use quorate_kinds::kind::Kind;
use quorate_template::matching::{Scope, Template};

/// How many labels an export may have.
const LABELS_MAX: usize = 32;
/// The maximum length of a label's key, in bytes.
const LABEL_KEY_MAX: usize = 63;
/// The longest value of a label, in bytes.
const LABEL_MAX: usize = 128;
/// The maximum length of a channel name, in bytes.
const CHANNEL_MAX: usize = 32;

/// Reads the export settings from a map. The setting `when: ready` is the default.
pub(crate) fn read(kind: &Kind, entries: &[Entry], sink: &mut Findings) -> Terms {
    let mut terms = (*Terms::ready()).clone();
    for Entry { key, value } in entries {
        let name = key.text.as_ref();
        match name {
            _ if value.is_null() && EXPORT_KEYS.contains(&name) => {}
            "to" => {
                if let Some(to) = select::hosts("`to`", value, sink) {
                    terms.to = to;
                }
            }
            "channel" => {
                if let Some(channel) = scalar::text(name, value, sink) {
                    match bad_channel(&channel) {
                        Some(why) => {
                            sink.add(Diagnostic::error(value.span, format!("XE01: {why}")))
                        }
                        None => terms.channel = channel,
                    }
                }
            }
            "as" => {
                terms.name = scalar::text(name, value, sink);
                match terms.name.as_deref().map(|text| Template::new(text, Scope::Host)) {
                    Some(Ok(template)) => {
                        sink.add_template("`as`", value.span, template.findings(Scope::Host));
                    }
                    Some(Err(why)) => {
                        sink.add(Diagnostic::error(value.span, format!("XE01: {why}")));
                    }
                    None => {}
                }
            }
            "labels" => labels(value, &mut terms, sink),
            "set" => {
                terms.set = setting::read("`export.set`", &[kind], value, Scope::Host, sink);
            }
            "only" => {
                let only = expect::texts("`only`", value, sink).unwrap_or_default();
                for field in &only {
                    expect::field(kind, "", field, value.span, sink);
                }
                terms.only = Some(only);
            }
            "seal" => {
                terms.seal = sealed(kind, value, sink);
                terms.is_public = terms.seal.is_empty();
            }
            "lifetime" | "when" => time(name, value, &mut terms, sink),
            "while" | "service" | "drain" | "linger" => {}
            _ => {
                sink.unknown_key("", key, " in `export`", EXPORT_KEYS);
            }
        }
    }
    terms.health = super::export_health::read(entries, sink);
    if !terms.seal.is_empty() {
        check_seal(&terms, entries, sink);
    }
    terms
}

/// If the export settings contain `when: ready`, returns its position in the graph file.
pub(crate) fn says_ready(entries: &[Entry]) -> Option<Span> {
    let is = |value: &Node| matches!(&value.data, Data::Scalar { text, .. } if text == "ready");
    let found = entries.iter().find(|one| &*one.key.text == "when" && is(&one.value));
    found.map(|one| one.value.span)
}

/// Reads the export setting `lifetime` (how long the export lasts) or `when` (when it is
/// published).
fn time(name: &str, value: &Node, terms: &mut Terms, sink: &mut Findings) {
    let Some(text) = scalar::text(name, value, sink) else { return };
    let (words, help) = match (name, Lifetime::parse(&text), text.as_str()) {
        ("lifetime", Some(lifetime), _) => return terms.lifetime = lifetime,
        ("lifetime", None, _) => (
            "`session`, `permanent` or a duration",
            "write a duration from 2s to 30d, for example `10m`",
        ),
        (_, _, "ready" | "declared") => return terms.when_ready = text == "ready",
        _ => (
            "`ready` or `declared`",
            "`ready` publishes after the preceding resources have succeeded; `declared` publishes \
             immediately",
        ),
    };
    let message = format!("`{name}` must be {words}, not `{text}`");
    sink.add(Diagnostic::error(value.span, message).with_help(help));
}

/// Returns an error message if `text` is not a valid channel name.
pub(crate) fn bad_channel(text: &str) -> Option<String> {
    let known = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let good = !text.is_empty() && text.len() <= CHANNEL_MAX && text.chars().all(known);
    (!good).then(|| {
        format!(
            "a channel name must have 1 to {CHANNEL_MAX} characters: `a` to `z`, digits and `-`"
        )
    })
}

fn labels(value: &Node, terms: &mut Terms, sink: &mut Findings) {
    let entries = expect::map(value, "`labels`", "of strings", sink).unwrap_or_default();
    if entries.len() > LABELS_MAX {
        let message = format!("XE01: an export can have at most {LABELS_MAX} labels");
        sink.add(Diagnostic::error(value.span, message));
    }
    for Entry { key, value } in entries {
        let known = |c: char| {
            c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '/' | '-')
        };
        let good = (1..=LABEL_KEY_MAX).contains(&key.text.len()) && key.text.chars().all(known);
        if !good {
            let message = format!(
                "XE01: the key of a label must have 1 to {LABEL_KEY_MAX} characters: `a` to `z`, \
                 digits, `.`, `_`, `/` and `-`"
            );
            sink.add(Diagnostic::error(key.span, message));
        }
        let Some(text) = scalar::text(&key.text, value, sink) else { continue };
        if text.len() > LABEL_MAX {
            let message = format!("XE01: the value of a label can have at most {LABEL_MAX} bytes");
            sink.add(Diagnostic::error(value.span, message));
        }
        terms.labels.insert(key.text.as_ref().to_owned(), text);
    }
}

/// Reads the value of `seal`: the fields that are encrypted for the recipients of the export.
fn sealed(kind: &Kind, value: &Node, sink: &mut Findings) -> BTreeSet<String> {
    let names = expect::texts("`seal`", value, sink).unwrap_or_default();
    for (name, item) in names.iter().zip(value.items().unwrap_or_default()) {
        let known = expect::field(kind, "", name, item.span, sink).is_some();
        if known && !kind.sealable().contains(&name.as_str()) {
            let message = format!(
                "field `{name}` of kind `{}` cannot be sealed, because its value can appear in \
                 logs",
                kind.name()
            );
            let found = Diagnostic::error(item.span, message);
            sink.add(found.with_help(match kind.sealable() {
                [] => "no field of this kind can be sealed; export a `value` instead".to_owned(),
                fields => format!("fields that can be sealed: {}", fields.join(", ")),
            }));
        }
    }
    names.into_iter().collect()
}

/// Checks the key `seal`, which lists the fields to encrypt. If the export has an `only` list, that
/// list must include these fields.
///
/// The key `to` must list exact host names, because the fields are encrypted for each recipient at
/// the time of publishing. A pattern or label could match another host later, and that host could
/// not decrypt the fields.
fn check_seal(terms: &Terms, entries: &[Entry], sink: &mut Findings) {
    let entry = |name: &str| entries.iter().find(|one| &*one.key.text == name);
    let Some(seal) = entry("seal").map(|one| one.key.span) else { return };
    let unpublished = |only: &Vec<String>| terms.seal.iter().find(|name| !only.contains(name));
    if let Some(name) = terms.only.as_ref().and_then(unpublished) {
        let message = format!("`{name}` is sealed, but is not listed in `only`");
        sink.add(Diagnostic::error(seal, message).with_help("add it to `only`"));
    }
    let to = entry("to").map(|one| &one.value).filter(|to| !to.is_null());
    let refuse = |span: Span, what: &str, sink: &mut Findings| {
        let message =
            format!("XE06: `seal` needs a list of exact host names in `to`, but `to` {what}");
        let help = "list the hosts, for example `to: [web1, web2]`";
        sink.add(Diagnostic::error(span, message).with_help(help));
    };
    match (&terms.to, to.map(|to| (to.span, to.items()))) {
        (_, None) => refuse(seal, "is missing", sink),
        (HostSelector::Labels(_), Some((span, _))) => refuse(span, "selects hosts by label", sink),
        (HostSelector::Names(names), Some((span, _))) if names.is_empty() => {
            refuse(span, "is empty", sink);
        }
        (HostSelector::Names(names), Some((_, Some(items)))) => {
            for (name, item) in names.iter().zip(items) {
                // If the `to` list was invalid, `names` holds the default `*`. The user did not
                // write that pattern, so do not report it.
                let as_read = matches!(&item.data, Data::Scalar { text, .. } if text == name);
                if as_read && HostName::parse(name).is_err() {
                    refuse(item.span, &format!("contains the pattern `{name}`"), sink);
                }
            }
        }
        // The `to` setting is invalid. That error was already reported.
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::yaml;

    fn found(kind: &str, export: &str) -> Vec<String> {
        let entry = format!("{{name: a, hidden: true, export: {export}}}");
        let (_, found) = yaml::parse(&format!("graph: g\nresources:\n  {kind}:\n  - {entry}\n"));
        found.into_iter().filter(|one| one.is_error()).map(|one| one.message).collect()
    }

    #[test]
    fn a_seal_names_its_hosts_and_only_fields_that_do_not_show() {
        let none: [&str; 0] = [];
        assert_eq!(found("file", "{to: [lb1, lb2], seal: [content]}"), none);
        assert_eq!(found("file", "{to: [\"lb*\"], seal: []}"), none);
        let hosts = |what: &str| {
            format!("XE06: `seal` needs a list of exact host names in `to`, but `to` {what}")
        };
        for (export, wanted) in [
            ("{seal: [content]}", hosts("is missing")),
            ("{to: [], seal: [content]}", hosts("is empty")),
            ("{to: {labels: {role: lb}}, seal: [content]}", hosts("selects hosts by label")),
            ("{to: [lb1, \"lb*\"], seal: [content]}", hosts("contains the pattern `lb*`")),
            (
                "{to: [lb1], seal: [mode]}",
                "field `mode` of kind `file` cannot be sealed, because its value can appear in \
                 logs"
                    .to_owned(),
            ),
            ("{to: [lb1], seal: [contents]}", "`file` has no field `contents`".to_owned()),
            (
                "{to: [lb1], seal: [content], only: [path]}",
                "`content` is sealed, but is not listed in `only`".to_owned(),
            ),
        ] {
            assert_eq!(found("file", export), [wanted], "{export}");
        }
        let kv = found("kv", "{to: [lb1], seal: [value]}");
        assert_eq!(
            kv[0],
            "field `value` of kind `kv` cannot be sealed, because its value can appear in logs"
        );
    }
}
