//! Recognises the braces in which chapters once had their options, as in `console {node=web}`.
//! Only `convert` reads them.

use super::attributes;
use super::markup::Part;
use super::{Problem, Source};
use lab::surroundings::Hint;

/// No site generator has these keys.
const OWN_KEYS: &str = "node host exit eventually wait every timeout match stderr to bg stop \
    signal hide lenient http norun reason topology schema graph commands timeline provenance \
    capture tty owner event picture recording";
/// Generators have these too, but with quotes or beside keys of their own.
const SHARED_KEYS: [&str; 3] = ["id", "file", "lines"];

/// Whether a fence has such braces.
pub(crate) fn has_old_key(code: &Part) -> bool {
    let Some((_, inner)) = code.info.split_once('{').filter(|_| code.directive().is_none()) else {
        return false;
    };
    let words = attributes::split(inner.trim_end_matches('}')).unwrap_or_default();
    let keys = Vec::from_iter(words.iter().map(|word| attributes::pair(word).0));
    let are_all_shared = keys.iter().all(|key| SHARED_KEYS.contains(key));
    keys.iter().any(|key| OWN_KEYS.split_whitespace().any(|own| own == *key))
        || (are_all_shared
            && !inner.contains(['"', '\''])
            && keys.iter().any(|key| *key != "lines"))
}

/// Reports the first fence with such braces, also in a comment.
pub(crate) fn refusal(source: &Source) -> Option<Problem> {
    let code = Part::fences(&source.lines).find(has_old_key)?;
    let text = format!(
        "options in braces are no longer read, as in `{}`; `{} convert` moves them into comments",
        code.info,
        Hint::Book
    );
    Some(Problem::new(source.at(code.span.0), text))
}
