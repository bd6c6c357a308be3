//! Reads the other ways to write a value, such as `5m` for a number of seconds.
//!
//! The field gets the same number or text for each notation, so rewriting `300` as `5m` changes no
//! resource.

use std::collections::BTreeMap;

use super::findings::Findings;
use super::tree::node::{Data, Node};
use super::{expect, scalar};
use quorate_base::duration::{self, DurationError};
use quorate_base::spec::Value;
use quorate_kinds::kind::{FieldDef, FieldType, Notation};

/// What a bare number counts.
#[derive(Clone, Copy)]
pub(crate) enum Counts {
    Seconds,
    Milliseconds,
}

/// Reads a value that is not null, in any notation that its field allows.
pub(super) fn field(field: &FieldDef, node: &Node, sink: &mut Findings) -> Option<Value> {
    let name = field.name;
    let respelt = match (field.notation, &node.data) {
        (Notation::Seconds, _) => return time(name, node, Counts::Seconds, sink).map(Value::Int),
        (Notation::Duration, _) => {
            let text = scalar::text(name, node, sink)?;
            return Some(Value::Str(with_one_unit(text)));
        }
        (Notation::Joined(separator), Data::List(_)) => {
            return Some(Value::Str(expect::texts(name, node, sink)?.join(separator)));
        }
        // The value of a template is not known yet, so it cannot be split.
        (_, Data::Scalar { text, .. }) if text.contains("{{") => None,
        (Notation::Names, Data::Scalar { text, .. }) => names(text),
        (Notation::Options, Data::Scalar { text, .. }) => options(split_options(text)),
        (Notation::Options, Data::List(items)) => {
            items.iter().map(|item| item.text()).collect::<Option<_>>().and_then(options)
        }
        (_, Data::Scalar { text, .. }) if field.ty == FieldType::StrList => single_item(text),
        _ => None,
    };

    if respelt.is_none() {
        return scalar::value(field.ty, name, node, sink);
    }
    respelt
}

fn separates_items(sign: char) -> bool {
    sign == ',' || sign.is_whitespace()
}

/// With a comma or a space, the text could mean one item or several.
fn single_item(text: &str) -> Option<Value> {
    let is_one = !text.is_empty() && !text.contains(separates_items);
    is_one.then(|| Value::List(vec![Value::Str(text.to_owned())]))
}

/// An empty text stays a mistake, because an empty list can take all groups from a user.
fn names(text: &str) -> Option<Value> {
    let names = text.split(separates_items).filter(|name| !name.is_empty());
    let names: Vec<Value> = names.map(|name| Value::Str(name.to_owned())).collect();
    (!names.is_empty()).then_some(Value::List(names))
}

/// Splits at the commas outside of double quotes, as `mount` does.
fn split_options(text: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let parts = text.split(|sign| {
        is_quoted ^= sign == '"';
        sign == ',' && !is_quoted
    });
    parts.collect()
}

/// `None` if a map cannot say the same: it has no order, has each key once, and reads `true` and
/// `false` as a flag.
fn options(items: Vec<&str>) -> Option<Value> {
    let mut map = BTreeMap::new();
    for item in items {
        let (key, value) = match item.trim().split_once('=') {
            Some((_, "" | "true" | "false")) => return None,
            Some(pair) => pair,
            None => (item.trim(), "true"),
        };
        let opposite = match key {
            "ro" => "rw".to_owned(),
            "rw" => "ro".to_owned(),
            _ => key.strip_prefix("no").map_or_else(|| format!("no{key}"), str::to_owned),
        };
        if map.contains_key(key) || map.contains_key(&opposite) {
            return None;
        }
        map.insert(key.to_owned(), Value::Str(value.to_owned()));
    }
    Some(Value::Map(map))
}

/// The text of a duration with one unit. Any other text stays as it is, even `60s`: the state of a
/// host has these texts, and another one would count as a change.
fn with_one_unit(text: String) -> String {
    match duration::parse(&text) {
        Ok(time) if !duration::has_one_unit(&text) => duration::format(time),
        _ => text,
    }
}

/// Reads a bare number, or converts a duration to such a number.
pub(crate) fn time(name: &str, node: &Node, counts: Counts, sink: &mut Findings) -> Option<i64> {
    let text = node.text().unwrap_or_default();
    // A number with a mistake, such as `08`, has a hint of its own.
    if scalar::whole(text) != Err(None) {
        return scalar::integer(name, node, sink);
    }

    let in_millis = |time: std::time::Duration| {
        i64::try_from(time.as_millis()).map_err(|_| DurationError::TooLong)
    };
    let count = match (duration::parse(text).and_then(in_millis), counts) {
        (Ok(millis), Counts::Milliseconds) => millis,
        (Ok(millis), Counts::Seconds) if millis % 1000 == 0 => millis / 1000,
        (Ok(millis), Counts::Seconds) => {
            let help = format!("write `{}s`", millis / 1000 + 1);
            return scalar::refuse(name, "whole seconds", node, Some(&help), sink);
        }
        (Err(why), _) => {
            return scalar::refuse(name, "a duration", node, Some(&why.to_string()), sink);
        }
    };
    Some(count)
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse;

    /// Puts `new` and `old` in the place of `@`.
    fn assert_same(kind: &str, keys: &str, [new, old]: [&str; 2]) {
        let name = if kind == "mount" { "/a" } else { "a" };
        let [new, old] = [new, old].map(|value| {
            let keys = keys.replace('@', value);
            let text = format!("graph: g\nresources: {{{kind}: [{{name: {name}, {keys}}}]}}");
            let (program, found) = parse(&text);
            let spec = program.unwrap_or_else(|| panic!("{found:?}")).resources.remove(0);
            (spec.fields, spec.meta, spec.export)
        });
        assert_eq!(new, old);
    }

    #[test]
    fn both_notations_give_the_same_resource() {
        for (kind, keys, new, old) in [
            ("exec", "timeout: @", "5m", "300"),
            ("exec", "timeout: @", "'2000ms'", "2"),
            ("exec", "export: {set: {timeout: @}}", "1h", "3600"),
            ("output", "cmd: a, timeout: @", "0s", "0"),
            ("probe", "port: 1, timeout: @", "90s", "90"),
            ("timer", "interval: @", "1d", "86400"),
            ("noop", "meta: {timeout: @}", "1m", "60000"),
            ("noop", "meta: {delay: @}", "250ms", "250"),
            ("noop", "meta: {poll: @}", "2m", "120"),
            ("probe", "url: 'http://a', status: @", "[200, 301]", "'200,301'"),
            ("repository", "state: absent, components: @", "[main, contrib]", "main contrib"),
        ] {
            assert_same(kind, keys, [new, old]);
        }
    }

    #[test]
    fn plain_spellings_give_the_same_resource() {
        let mount = "device: tmpfs, options: @";
        for (kind, keys, new, old) in [
            ("probe", "port: @", "'8080'", "8080"),
            ("user", "uid: @", "'1500'", "1500"),
            ("user", "system: @", "'yes'", "true"),
            ("user", "groups: @", "sudo", "[sudo]"),
            ("user", "groups: @", "'sudo, adm'", "[sudo, adm]"),
            ("svc", "config: @", "/etc/a", "[/etc/a]"),
            ("exec", "timeout: @", "1h30m", "90m"),
            ("exec", "timeout: @", "'30'", "30"),
            ("noop", "meta: {retry: @}", "'-1'", "-1"),
            ("noop", "meta: {delay: @}", "5 min", "5m"),
            ("noop", "export: {lifetime: @}", "1h 30min", "90m"),
            ("probe", "port: 1, every: @", "1m30s", "90s"),
            ("mount", mount, "'defaults,noatime'", "{defaults: true, noatime: true}"),
            ("mount", mount, "[ro, size=1G]", "{ro: true, size: 1G}"),
            ("mount", mount, r#"'ro,context="a,b"'"#, r#"{ro: true, context: '"a,b"'}"#),
        ] {
            assert_same(kind, keys, [new, old]);
        }
    }

    #[test]
    fn spellings_with_two_meanings_stay_refused() {
        for resource in [
            "user: [{name: a, uid: '0100'}]",
            "user: [{name: a, groups: ''}]",
            "exec: [{name: a, args: -l -a}]",
            "mount: [{name: /a, device: a, options: 'rw,ro'}]",
            "mount: [{name: /a, device: a, options: 'noexec,exec'}]",
            "mount: [{name: /a, device: a, options: 'x=1,x=2'}]",
        ] {
            let (program, _) = parse(&format!("graph: g\nresources: {{{resource}}}"));
            assert!(program.is_none(), "{resource}");
        }
    }
}
