//! The words that version 0.10 had, and their successors. The parser still accepts them, because
//! `convert` must read an old page and give its blocks the digests that its record has.

use regex::{NoExpand, Regex};

use super::attributes::Values;

/// What takes the place of an option.
#[derive(Clone, Copy)]
pub(super) enum Successor {
    /// This option, with the same value.
    Option(&'static str),
    /// This option, without a value.
    Flag(&'static str),
    Nothing,
}

/// Each option, an option of the directives that have had it, and its successor.
pub(super) const OPTIONS: [(&str, &str, Successor); 6] = [
    ("wait", "eventually", Successor::Option("eventually")),
    ("every", "eventually", Successor::Nothing),
    ("http", "eventually", Successor::Flag("lenient")),
    ("split", "into", Successor::Nothing),
    ("vary", "match", Successor::Nothing),
    ("owner", "mode", Successor::Option("user")),
];

/// What the digest of a block has in place of a value that `vary` matches.
const VARYING: &str = "[VARY]";

/// Whether a directive with the options `known` has had the option `key`.
pub(super) fn is_option_for(key: &str, known: &[&str]) -> bool {
    OPTIONS.iter().any(|(old, beside, _)| *old == key && known.contains(beside))
}

/// The options of a directive, in today's words.
pub(super) fn current_options(written: &Values) -> Values {
    let mut options = written.clone();
    for (old, _, successor) in OPTIONS {
        match (options.remove(old), successor) {
            (Some(value), Successor::Option(new)) => drop(options.insert(new.to_owned(), value)),
            (Some(_), Successor::Flag(new)) => drop(options.insert(new.to_owned(), None)),
            _ => {}
        }
    }
    options
}

/// The keys of a header, in today's words.
pub(super) fn current_keys(written: &toml::Table) -> toml::Table {
    let mut keys = written.clone();
    keys.remove("title");
    if let Some(limit) = keys.remove("command_timeout") {
        keys.insert("timeout".to_owned(), limit);
    }
    if let Some(strict) = keys.remove("strict") {
        keys.insert("lenient".to_owned(), strict.as_bool().map_or(strict, |on| (!on).into()));
    }
    keys
}

/// The first step from `vary` to a pattern. The digest of a block covers its result.
pub(super) fn mark_varying(line: &str, vary: &[Regex]) -> String {
    let mut line = line.to_owned();
    for regex in vary {
        line = regex.replace_all(&line, NoExpand(VARYING)).into_owned();
    }
    line
}

/// The second step.
pub(super) fn ignore_varying(expected: &mut [String]) {
    for line in expected {
        *line = line.replace(VARYING, "[..]");
    }
}
