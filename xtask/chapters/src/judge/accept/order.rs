//! Decides whether the order of lines can change, and pairs the lines of two runs regardless of it.

use std::collections::{BTreeMap, BTreeSet};

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}

/// Whether a later run may print these lines in another order.
pub(super) fn can_change(one: &[String], other: &[String]) -> bool {
    let without_ids = |lines: &[String]| {
        let is_text = |word: &&str| !is_id(word);
        Vec::from_iter(lines.iter().map(|line| words(line).filter(is_text).collect::<String>()))
    };
    has_moved(one, other)
        || has_moved(&without_ids(one), &without_ids(other))
        || may_be_sorted_by_id(one, other)
}

fn is_id(word: &str) -> bool {
    word.len() >= 7 && word.chars().all(|c| c.is_ascii_hexdigit())
}

/// Whether lines have changed their places between two outputs.
fn has_moved(one: &[String], other: &[String]) -> bool {
    let pairs = one.iter().zip(other).filter(|(a, b)| one.len() == other.len() && a != b);
    let (here, there): (BTreeSet<_>, BTreeSet<_>) = pairs.unzip();
    here.intersection(&there).count() > 1
}

/// Whether different rows start with an ID that is new in each run. Programs sort by that column,
/// so two runs agree on the order only by chance.
fn may_be_sorted_by_id(one: &[String], other: &[String]) -> bool {
    let mut rows = BTreeSet::new();
    for (line, partner) in one.iter().zip(other) {
        let Some(first) = words(line).next() else { continue };
        let is_new_id = is_id(first) && words(partner).next() != Some(first);
        if is_new_id || first.starts_with("UUID") || first == "VARY" {
            rows.insert(Vec::from_iter(words(line).skip(1).filter(|word| !is_id(word))));
        }
    }
    rows.len() > 1
}

/// For each line of `one`, the equal line of `other`, or else the most similar one that is left.
pub(super) fn partners<'o>(one: &[String], other: &'o [String]) -> Vec<Option<&'o String>> {
    let mut unused: BTreeMap<&String, Vec<usize>> = BTreeMap::new();
    for (at, line) in other.iter().enumerate().rev() {
        unused.entry(line).or_default().push(at);
    }
    let mut found = Vec::from_iter(one.iter().map(|line| unused.get_mut(line)?.pop()));

    let mut left = Vec::from_iter(unused.into_values().flatten());
    left.sort_unstable();
    for (line, partner) in one.iter().zip(&mut found).filter(|(_, partner)| partner.is_none()) {
        let own = BTreeSet::from_iter(words(line));
        let shared =
            |at: &usize| words(&other[left[*at]]).filter(|word| own.contains(word)).count();
        // Of equally similar lines, the first one wins.
        let best = (0..left.len().min(COMPARED_MAX)).rev().max_by_key(shared);
        *partner = best.map(|at| left.remove(at));
    }
    Vec::from_iter(found.into_iter().map(|at| Some(&other[at?])))
}

/// A line is compared with at most so many others, so that a long output takes linear time.
const COMPARED_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_of_rows_with_new_ids_is_never_fixed() {
        let lines = |text: &str| Vec::from_iter(text.split('|').map(str::to_owned));
        for (one, other, expected) in [
            ("a|b", "b|a", true),
            ("a 1111111a|b 2222222b", "b 3333333c|a 4444444d", true),
            ("1111111a, one|2222222b, two", "3333333c, one|4444444d, two", true),
            ("a 1111111a|b 2222222b", "a 3333333c|b 4444444d", false),
            ("1111111a, one|2222222b, two", "1111111a, one|2222222b, two", false),
            ("12 nginx|13 bash", "149 nginx|150 bash", false),
        ] {
            assert_eq!(can_change(&lines(one), &lines(other)), expected, "{one} and {other}");
        }
    }
}
