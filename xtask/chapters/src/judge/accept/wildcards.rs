//! Corrects a line of expected output, and keeps the wildcards that its author has written.

use std::sync::LazyLock;

use regex::Regex;
use similar::{Algorithm, DiffTag, capture_diff_slices};

use crate::document::Pattern;

/// Returns `new` with the wildcards of `old`, where they still match. `is_right` judges the result.
pub(super) fn keep(old: &str, new: &str, is_right: &dyn Fn(&str) -> bool) -> String {
    if !has_wildcard(old) {
        return new.to_owned();
    }
    let (before, after) = (words(old), words(new));
    let mut line = String::new();
    for change in capture_diff_slices(Algorithm::Myers, &before, &after) {
        let (kind, removed, added) = change.as_tag_tuple();
        if kind == DiffTag::Replace {
            line.push_str(&replaced(&before[removed], &after[added]));
        } else {
            line.push_str(&after[added].concat());
        }
    }
    let indentation = &new[..new.len() - new.trim_start().len()];
    let line = format!("{indentation}{}", line.trim());
    if is_right(&line) { line } else { new.to_owned() }
}

/// Whether the pattern `expected` matches `line`.
pub(super) fn matches(expected: &str, line: &str) -> bool {
    Pattern::parse(&[expected.to_owned()]).is_ok_and(|pattern| pattern.fits(0, line))
}

pub(super) fn has_wildcard(text: &str) -> bool {
    text.contains("[..]") || text.contains("{{re:")
}

/// The words of a line, each with the spaces before it. The first one gets a space too.
fn words(line: &str) -> Vec<String> {
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\s*(?:\{\{re:.*?\}\}|\S)+").expect("a constant"));
    WORD.find_iter(&format!(" {}", line.trim())).map(|word| word.as_str().to_owned()).collect()
}

/// Pairs the words that have changed. A wildcard takes the words that are too many.
fn replaced(old: &[String], new: &[String]) -> String {
    let (mut text, mut rest) = (String::new(), new);
    for (at, word) in old.iter().enumerate() {
        let spare = rest.len().saturating_sub(old.len() - at - 1).max(1).min(rest.len());
        let fitting = (1..=spare).rev().find(|count| {
            has_wildcard(word) && matches(word.trim(), rest[..*count].concat().trim())
        });
        let (taken, more) = rest.split_at(fitting.unwrap_or(1).min(rest.len()));
        text.push_str(&if fitting.is_some() { word.clone() } else { taken.concat() });
        rest = more;
    }
    text + &rest.concat()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn wildcards_beside_a_changed_word_stay() {
        for (old, new, expected) in [
            ("shop [..] is started", "shop 1.2 is running", "shop [..] is running"),
            ("old [..] up", "new 1 h 2 min down", "new [..] down"),
            ("  pid={{re: \\d+ ?}} off", "  pid=12 on", "  pid={{re: \\d+ ?}} on"),
            ("v[..] ok", "none here", "none here"),
            ("a [..] b", "a b", "a b"),
        ] {
            assert_eq!(keep(old, new, &|line| matches(line, new)), expected);
        }
    }
}
