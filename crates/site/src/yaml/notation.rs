//! Reads durations with units, and lists that stand for a text.
//!
//! The field gets the number or the text that it has always had. So exports and records stay
//! readable for older agents, and rewriting `300` as `5m` changes no resource. Only the file itself
//! needs an agent with the ability `units`.

use super::findings::Findings;
use super::scalar;
use super::tree::node::Node;
use quorate_base::duration::{self, DurationError};
use quorate_resources::kind::{FieldDef, FieldType, Kind};

/// What a bare number counts.
#[derive(Clone, Copy)]
pub(crate) enum Counts {
    Seconds,
    Milliseconds,
}

/// Whether a field is a number of seconds. Its description says so in the first word.
pub(crate) fn counts_seconds(field: &FieldDef) -> bool {
    field.ty == FieldType::Int && field.doc.starts_with("seconds")
}

/// For a text that can also be written as a list, what stands between its items.
pub(crate) fn separator(kind: &Kind, field: &str) -> Option<&'static str> {
    match (kind.name(), field) {
        ("repository", "suites" | "components") => Some(" "),
        ("probe", "status") => Some(","),
        _ => None,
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
    sink.needs_units = true;
    Some(count)
}

#[cfg(test)]
mod tests {
    use crate::yaml::parse_for_deploy;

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
            let [new, old] = [(new, true), (old, false)].map(|(value, is_new)| {
                let keys = keys.replace('@', value);
                let text = format!("graph: g\nresources: {{{kind}: [{{name: a, {keys}}}]}}");
                let ((program, found), needs_units) = parse_for_deploy(&text);
                assert_eq!(needs_units, is_new, "{text}");
                let spec = program.unwrap_or_else(|| panic!("{found:?}")).resources.remove(0);
                (spec.fields, spec.meta, spec.export)
            });
            assert_eq!(new, old);
        }
    }
}
