//! Reads host selectors, and the `where` conditions of collect rules. If a pattern is invalid, the
//! error shows its position in the file.

use std::collections::BTreeMap;

use crate::yaml::findings::Findings;
use crate::yaml::tree::node::{Data, Entry, Node};
use crate::yaml::{expect, scalar};
use quorate_base::diag::{Diagnostic, suggest};
use quorate_base::ident::HostName;
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::{LabelTest, Matcher, Where};
use quorate_template::matching::{Filter, Globs, Pattern, Scope};

pub(crate) const MATCHER_KEYS: [&str; 6] = ["is", "glob", "regex", "in", "not", "exists"];
pub(crate) const WHERE_KEYS: [&str; 9] =
    ["name", "host", "labels", "host_labels", "fields", "if", "any", "all", "not"];

/// Reads a host selector: `GLOB`, `[GLOB, ...]` or `{labels: {KEY: MATCHER, ...}}`.
pub(crate) fn hosts(lead: &str, value: &Node, sink: &mut Findings) -> Option<HostSelector> {
    if let Some(help) = value.text().and_then(help_for_single) {
        let message = format!("{lead} takes a list, not {}", value.what());
        sink.add(Diagnostic::error(value.span, message).with_help(help));
        return None;
    }
    match &value.data {
        Data::List(_) | Data::Scalar { .. } => {
            let names = expect::texts(lead, value, sink)?;
            let wrong: Vec<String> = names.iter().filter_map(|name| no_host(name)).collect();
            if let Some(why) = wrong.first().filter(|_| wrong.len() == names.len()) {
                return refuse(lead, why, value, sink);
            }
            // The code above rejects the list if all its names are invalid. If only some names are
            // invalid, each of them gets a warning.
            for why in wrong {
                sink.add(Diagnostic::mistake(value.span, format!("{lead}: {why}")));
            }
            match Globs::new(&names) {
                Ok(_) => Some(HostSelector::Names(names)),
                Err(why) => refuse(lead, &why, value, sink),
            }
        }
        Data::Map(entries) => {
            let [Entry { key, value }] = entries.as_slice() else {
                return refuse_form(lead, "one key, `labels`", value, sink);
            };
            if &*key.text != "labels" {
                return refuse_form(lead, "one key, `labels`", value, sink);
            }
            let tests = labels(lead, value, sink)?;
            let tests: BTreeMap<String, LabelTest> = tests.into_iter().collect();
            Some(HostSelector::Labels(tests))
        }
    }
}

/// The help for one text that would select several hosts on a command line.
fn help_for_single(text: &str) -> Option<String> {
    if text == "all" {
        Some("for all hosts, write [\"*\"]".to_owned())
    } else if text.contains(',') && !text.contains(['=', '{']) {
        Some(format!("write [{text}]"))
    } else {
        other_selector(text)
    }
}

/// The help for `group:NAME` and `KEY=VALUE`, which only `--on` takes.
fn other_selector(text: &str) -> Option<String> {
    if let Some(group) = text.strip_prefix("group:") {
        return Some(format!("to select a group, write {{groups: {group}}}"));
    }
    let (key, value) = text.split_once('=')?;
    Some(format!("to select hosts by label, write {{labels: {{{key}: {value}}}}}"))
}

/// Returns an error message if this text can never match a host name.
fn no_host(text: &str) -> Option<String> {
    if text.contains(['*', '?', '[', '{', '!', '\\']) {
        return None;
    }
    let why = HostName::parse(text).err()?;
    if let Some(help) = other_selector(text) {
        return Some(format!("`{text}` cannot match a host; {help}"));
    }
    let names: Vec<&str> = text.split([',', ' ', ';']).filter(|name| !name.is_empty()).collect();
    let help = match names.iter().all(|name| HostName::parse(name).is_ok()) && !names.is_empty() {
        true => format!("; write [{}]", names.join(", ")),
        false => String::new(),
    };
    Some(format!("`{text}` cannot match a host: {why}{help}"))
}

fn refuse<T>(lead: &str, why: &str, at: &Node, sink: &mut Findings) -> Option<T> {
    sink.add(Diagnostic::error(at.span, format!("{lead}: {why}")));
    None
}

/// Reports a value that does not have the `expected` form.
fn refuse_form<T>(lead: &str, expected: &str, at: &Node, sink: &mut Findings) -> Option<T> {
    sink.add(Diagnostic::error(at.span, format!("{lead} takes {expected}")));
    None
}

fn labels(lead: &str, value: &Node, sink: &mut Findings) -> Option<Vec<(String, LabelTest)>> {
    let help = "write `labels: {KEY: VALUE}`";
    let entries = expect::map_or(value, &format!("{lead}: `labels`"), "of labels", help, sink)?;
    let one = |Entry { key, value }: &Entry| {
        let test = match &value.data {
            Data::Map(inner) if inner.len() == 1 && &*inner[0].key.text == "exists" => {
                LabelTest::Exists(scalar::boolean("exists", &inner[0].value, sink)?)
            }
            _ => LabelTest::Matches(compiled(lead, value, false, sink)?),
        };
        Some((key.text.as_ref().to_owned(), test))
    };
    entries.iter().map(one).collect()
}

/// Reads a matcher, and checks that it compiles.
fn compiled(lead: &str, value: &Node, path: bool, sink: &mut Findings) -> Option<Matcher> {
    let matcher = matcher(lead, value, sink)?;
    let compile = if path { Pattern::of_path } else { Pattern::new };
    match compile(&matcher) {
        Ok(_) => Some(matcher),
        Err(why) => refuse(lead, &why, value, sink),
    }
}

fn matcher(lead: &str, value: &Node, sink: &mut Findings) -> Option<Matcher> {
    match &value.data {
        Data::Scalar { .. } if value.is_null() => refuse(lead, "the pattern is empty", value, sink),
        Data::Scalar { text, .. } => Some(Matcher::Glob(text.clone())),
        Data::List(items) => {
            let items = items.iter().map(|item| matcher(lead, item, sink));
            items.collect::<Option<_>>().map(Matcher::Any)
        }
        Data::Map(entries) => {
            let [Entry { key, value: inner }] = entries.as_slice() else {
                return refuse(
                    lead,
                    "this map must have exactly one key, such as `is`, `glob` or `regex`",
                    value,
                    sink,
                );
            };
            let text = |sink: &mut Findings| scalar::text(&key.text, inner, sink);
            match key.text.as_ref() {
                "is" => text(sink).map(Matcher::Is),
                "glob" => text(sink).map(Matcher::Glob),
                "regex" => text(sink).map(Matcher::Regex),
                "in" => {
                    let all = expect::texts("`in`", inner, sink)?;
                    Some(Matcher::Any(all.into_iter().map(Matcher::Is).collect()))
                }
                "not" => matcher(lead, inner, sink).map(|one| Matcher::Not(Box::new(one))),
                "exists" => refuse(
                    lead,
                    "`exists` must be the only condition of a label, as in `role: {exists: false}`",
                    value,
                    sink,
                ),
                _ => {
                    sink.unknown_key(&format!("{lead}: "), key, "", MATCHER_KEYS);
                    None
                }
            }
        }
    }
}

/// Reads the value of `where`.
pub(crate) fn condition(lead: &str, value: &Node, sink: &mut Findings) -> Option<Where> {
    let entries = expect::map(value, &format!("{lead}: `where`"), "of conditions", sink)?;
    let mut all = Vec::new();
    let before = sink.mark();
    for Entry { key, value } in entries {
        let many = |sink: &mut Findings| {
            let items = expect::list(value, &format!("{lead}: `{}`", key.text), "of maps", sink);
            items.iter().map(|item| condition(lead, item, sink)).collect::<Option<Vec<_>>>()
        };
        match key.text.as_ref() {
            "name" => all.extend(compiled(lead, value, false, sink).map(Where::Name)),
            "host" => all.extend(compiled(lead, value, false, sink).map(Where::Host)),
            "host_groups" if sink.is_expanded => all.extend(host_groups(lead, value, sink)),
            "labels" => all.extend(
                labels(lead, value, sink)
                    .unwrap_or_default()
                    .into_iter()
                    .map(|(key, test)| Where::Label(key, test)),
            ),
            "host_labels" => all.extend(
                labels(lead, value, sink)
                    .unwrap_or_default()
                    .into_iter()
                    .map(|(key, test)| Where::HostLabel(key, test)),
            ),
            "fields" => {
                let fields = expect::map(value, &format!("{lead}: `fields`"), "of fields", sink);
                for Entry { key, value } in fields.unwrap_or_default() {
                    let matcher = compiled(lead, value, &*key.text == "path", sink);
                    all.extend(matcher.map(|one| Where::Field(key.text.as_ref().to_owned(), one)));
                }
            }
            "if" if sink.is_expanded => all.extend(scalar::text("if", value, sink).map(Where::If)),
            "if" => {
                if let Some(text) = scalar::text("if", value, sink) {
                    let condition = Where::If(text);
                    match Filter::new(&condition) {
                        Ok(filter) => {
                            if let Filter::If(test) = filter {
                                sink.add_template(lead, value.span, test.findings(Scope::Export));
                            }
                            all.push(condition);
                        }
                        Err(why) => drop(refuse::<()>(lead, &why, value, sink)),
                    }
                }
            }
            "any" => all.extend(many(sink).map(Where::Any)),
            "all" => all.extend(many(sink).map(Where::All)),
            "not" => {
                let inner = condition(lead, value, sink);
                all.extend(inner.map(|one| Where::Not(Box::new(one))));
            }
            other => {
                sink.add_with_hint(
                    Diagnostic::error(key.span, format!("{lead}: unknown condition `{other}`")),
                    || suggest(other, WHERE_KEYS, "known conditions"),
                );
            }
        }
    }
    (sink.mark() == before).then_some(Where::All(all))
}

/// Reads `host_groups`, in which the site has put the patterns of each group under its name.
fn host_groups(lead: &str, value: &Node, sink: &mut Findings) -> Vec<Where> {
    let Data::Map(entries) = &value.data else { return Vec::new() };
    let groups: Vec<String> = entries.iter().map(|group| group.key.text.to_string()).collect();
    let mut conditions = Vec::new();
    for group in entries {
        if let Some(hosts) = compiled(lead, &group.value, false, sink) {
            conditions.push(Where::HostGroup { hosts, groups: groups.clone() });
        }
    }
    conditions
}

/// Whether the condition accepts only exports from certain hosts, selected by name or by host
/// label.
pub(crate) fn chooses_hosts(condition: &Where) -> bool {
    match condition {
        Where::All(list) => list.iter().any(chooses_hosts),
        Where::Any(list) => !list.is_empty() && list.iter().all(chooses_hosts),
        Where::Host(matcher) | Where::HostLabel(_, LabelTest::Matches(matcher)) => chooses(matcher),
        // An empty group trusts no host.
        Where::HostGroup { hosts: Matcher::Any(patterns), .. } => patterns.iter().all(chooses),
        _ => false,
    }
}

/// Whether a matcher selects specific values, as `web1` and `web*` do. False for a catch-all such
/// as `*`, and for a negation.
fn chooses(matcher: &Matcher) -> bool {
    match matcher {
        Matcher::Is(_) => true,
        Matcher::Glob(text) => text.chars().any(char::is_alphanumeric),
        // Try the regex on a few made-up names. If it matches one of them, it is probably a
        // catch-all such as `.*`.
        Matcher::Regex(_) => ["\u{1}", "a", "zz-9.q"]
            .iter()
            .all(|anything| Pattern::new(matcher).is_ok_and(|pattern| !pattern.matches(anything))),
        Matcher::Any(all) => !all.is_empty() && all.iter().all(chooses),
        Matcher::Not(_) => false,
    }
}
