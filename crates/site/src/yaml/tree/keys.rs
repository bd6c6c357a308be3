//! Handles map keys during parsing. Interns their strings, and reports a key that appears twice in
//! one map.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::node::{Entry, Key};
use crate::yaml::findings::Findings;
use quorate_base::diag::{Diagnostic, Span};

/// The maximum number of interned keys. Most map keys are field names, and few files use more
/// field names than this. The limit keeps the search in the list short.
const KEYS_MAX: usize = 64;

/// How many entries of a map are searched one by one. Most maps have no more, and need no index.
const UNINDEXED: usize = 8;

/// The index of a map's keys: those after the first entries, and `<<`, which gets no entry.
#[derive(Default)]
pub(crate) struct MapKeys(BTreeMap<Rc<str>, Span>);

impl MapKeys {
    /// Notes the key that follows `entries`. If the map has it already, returns its position.
    pub(crate) fn add(&mut self, key: &Key, entries: &[Entry]) -> Option<Span> {
        let early = entries.iter().take(UNINDEXED).find(|entry| entry.key.text == key.text);
        let first = self.0.get(&key.text).copied().or(early.map(|entry| entry.key.span));
        if first.is_none() && (entries.len() >= UNINDEXED || &*key.text == "<<") {
            self.0.insert(key.text.clone(), key.span);
        }
        first
    }
}

/// The interned map keys. A key such as `name` is allocated once, however often it appears in the
/// file.
#[derive(Default)]
pub(crate) struct Keys(Vec<Rc<str>>);

impl Keys {
    /// Returns the interned copy of `text`. Interns a new text if there is still room.
    pub(crate) fn share(&mut self, text: &str) -> Rc<str> {
        if let Some(known) = self.0.iter().find(|known| ***known == *text) {
            return Rc::clone(known);
        }
        let new: Rc<str> = text.into();
        if self.0.len() < KEYS_MAX {
            self.0.push(Rc::clone(&new));
        }
        new
    }
}

/// What the parser expects next in a YAML map.
pub(crate) enum NextValue {
    /// A key.
    Key,
    /// The parser has just read the key stored in this variant, and now expects its value.
    Value(Key),
    /// The parser has just read the merge key `<<`, and now expects its value.
    Merge,
    /// The parser has just rejected a key that is not a string, and will discard that key's value.
    Refused,
}

/// Adds a key to `seen`, or reports an error if the key is already there. The result tells the
/// parser whether to expect an ordinary value or the value of a merge key `<<`.
pub(crate) fn accept(
    key: Key,
    plain: bool,
    entries: &[Entry],
    seen: &mut MapKeys,
    sink: &mut Findings,
) -> NextValue {
    if let Some(first) = seen.add(&key, entries) {
        let twice = Diagnostic::error(key.span, format!("duplicate key `{}`", key.text));
        let help = "merge the two, or remove one; a new item of a list starts with `- `";
        sink.add(twice.with_related(first, "first here").with_help(help));
    }
    if plain && &*key.text == "<<" { NextValue::Merge } else { NextValue::Value(key) }
}

#[cfg(test)]
mod tests {
    #[test]
    fn duplicate_is_found_before_and_in_the_index() {
        let keys: Vec<String> =
            (0..2 * super::UNINDEXED).map(|n| format!("k{n}: {{}}\n")).collect();
        let map = format!("<<: {{}}\n{}", keys.concat());
        for again in map.lines() {
            let (_, found) = crate::yaml::parse(&format!("{map}{again}\n"));
            let twice = found.iter().filter(|found| found.message.starts_with("duplicate key"));
            assert_eq!(twice.count(), 1, "{again}");
        }
    }
}
