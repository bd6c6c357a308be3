//! Handles map keys during parsing. Interns their strings, and reports a key that appears twice in
//! one map.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use super::node::Key;
use crate::diag::{Diagnostic, Span};
use crate::yaml::findings::Findings;

/// The maximum number of interned keys. Most map keys are field names, and few files use more
/// field names than this. The limit keeps the search in the list short.
const KEYS_MAX: usize = 64;

/// The keys of a map with their positions.
pub(crate) type MapKeys = BTreeMap<Rc<str>, Span>;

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
    text: Rc<str>,
    plain: bool,
    span: Span,
    seen: &mut MapKeys,
    sink: &mut Findings,
) -> NextValue {
    match seen.entry(Rc::clone(&text)) {
        Entry::Occupied(first) => {
            let twice = Diagnostic::error(span, format!("duplicate key `{text}`"));
            sink.add(twice.with_related(*first.get(), "first here"));
        }
        Entry::Vacant(place) => {
            place.insert(span);
        }
    }
    if plain && &*text == "<<" {
        return NextValue::Merge;
    }
    NextValue::Value(Key { text, span })
}
