//! Writes one expected line for two lines that differ between runs.

use super::quote;
use crate::document::{Match, Pattern};

/// These characters and white space separate words. A time, an address or a path is one word,
/// because its other parts can differ in a later run.
const SEPARATORS: &str = ",;=\"'()[]{}<>";

/// Returns a pattern that matches both lines. It has `[..]` for each word that differs.
pub(super) fn pattern(one: &str, other: &str) -> String {
    if one == other {
        return quote::printed(one);
    }
    let (words, others) = (split(one), split(other));
    let is_same = |(word, other): (&&str, &&str)| word == other || is_gap(word) && is_gap(other);
    let in_place = words.iter().zip(&others).map(|pair| is_same(pair).then_some(*pair.0));
    let start = words.iter().zip(&others).take_while(|pair| is_same(*pair)).count();
    let ends = words[start..].iter().rev().zip(others[start..].iter().rev());
    let end = words.len() - ends.take_while(|pair| is_same(*pair)).count();
    let kept = |words: &[&'_ str]| words.concat();
    let candidates = [
        (words.len() == others.len()).then(|| join(in_place)),
        Some(join([Some(kept(&words[..start]).as_str()), None, Some(&kept(&words[end..]))])),
    ];
    let fits = |text: &String| {
        Pattern::parse(std::slice::from_ref(text)).is_ok_and(|pattern| {
            [one, other].iter().all(|line| pattern.matches(&[(*line).to_owned()], Match::Exact))
        })
    };
    candidates.into_iter().flatten().find(fits).unwrap_or_else(|| "[..]".to_owned())
}

/// Whether an expected line has only wildcards, so that it checks nothing.
pub(super) fn is_blind(line: &str) -> bool {
    line.contains("[..]") && line.replace("[..]", "").trim().is_empty()
}

/// A pattern for two lines that consist of a changing value, such as a number, an ID or a date. It
/// checks the form of that value. `None` for mere words, whose form says nothing.
pub(super) fn form(one: &str, other: &str) -> Option<String> {
    if one.split_whitespace().count() != other.split_whitespace().count() {
        return None;
    }
    let mut forms = Vec::new();
    for (word, partner) in one.split_whitespace().zip(other.split_whitespace()) {
        let both = |test: &dyn Fn(&str) -> bool| test(word) && test(partner);
        forms.push(if both(&|text| text.bytes().all(|byte| byte.is_ascii_digit())) {
            r"\d+"
        } else if both(&|text| text.len() > 6 && text.bytes().all(|b| b.is_ascii_hexdigit())) {
            "[0-9a-fA-F]+"
        } else if both(&|text| text.starts_with(|c: char| c.is_ascii_digit())) {
            r"\d\S*"
        } else {
            r"\S+"
        });
    }
    let margin = if one.starts_with(' ') || other.starts_with(' ') { r"\s*" } else { "" };
    let has_value = forms.iter().any(|form| *form != r"\S+");
    has_value.then(|| format!("{{{{re: {margin}{}}}}}", forms.join(" +")))
}

/// Whether a word separates two columns. Patterns treat all such words as equal.
fn is_gap(word: &str) -> bool {
    word.len() > 1 && word.bytes().all(|byte| byte == b' ')
}

/// Splits a line into words, runs of white space, and single separators.
fn split(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let ends = |c: char| SEPARATORS.contains(c) || c.is_whitespace() != first.is_whitespace();
        let length = rest.find(ends).unwrap_or(rest.len()).max(first.len_utf8());
        let (word, after) = rest.split_at(length);
        words.push(word);
        rest = after;
    }
    words
}

/// Joins words to a pattern. One `[..]` stands for each run of `None`.
fn join<'a>(words: impl IntoIterator<Item = Option<&'a str>>) -> String {
    let mut literals = vec![String::new()];
    for word in words {
        let is_after_wildcard = literals.len() > 1;
        match (word, literals.last_mut()) {
            (Some(word), Some(last)) => last.push_str(word),
            (None, Some(last)) if last.is_empty() && is_after_wildcard => {}
            _ => literals.push(String::new()),
        }
    }
    literals.iter().map(|text| quote::printed(text)).collect::<Vec<_>>().join("[..]")
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_word_that_differs_becomes_a_wildcard() {
        for (one, other, expected) in [
            ("pid 12 took 0.31s", "pid 215 took 0.35s", "pid [..] took [..]"),
            ("{\"id\":\"ab\",\"n\":1}", "{\"id\":\"cd\",\"n\":1}", "{\"id\":\"[..]\",\"n\":1}"),
            ("root     9  sh", "root   215  sh", "root     [..]  sh"),
            ("up 3 min, idle", "up 1 h 2 min, idle", "up [..] min, idle"),
            ("nginx[41]: [..] up", "nginx[97]: [..] up", "nginx[[..]]: [{{re: [.]}}.] up"),
            ("1", "2", "[..]"),
        ] {
            assert_eq!(pattern(one, other), expected);
        }
    }

    const LINE: &str = r"[ab1 .\[\]{}é]{0,12}";

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 48,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn pattern_matches_both_lines(one in LINE, other in LINE) {
            let (one, other) = (one.trim_end(), other.trim_end());
            let pattern = Pattern::parse(&[pattern(one, other)]).unwrap();
            prop_assert!(pattern.matches(&[one.to_owned()], Match::Exact));
            prop_assert!(pattern.matches(&[other.to_owned()], Match::Exact));
        }
    }
}
