//! Compares three versions of a file: what has become of each line that a deploy has changed?
//!
//! A three-way merge would report a conflict for edits of adjacent lines, or of one line. A site
//! has a whole resource on a line, so this comparison goes line by line, and then word by word.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use similar::{Algorithm, DiffTag};

/// After this time, a diff settles for larger hunks.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);
/// How many lines of a hunk are searched for the counterpart of a line.
const CANDIDATES_MAX: usize = 50;
/// How many words at the start of a line say what it is about, as in `name: /etc/motd`.
const NAMING_WORDS: usize = 2;

/// The lines of a file. A missing file has none.
pub(super) type Lines<'a> = Vec<&'a [u8]>;

/// Splits a file. An extra first line makes a new empty file, or a new mode, a change like others.
pub(super) fn of(bytes: &[u8], executable: bool) -> Lines<'_> {
    let mode: &[u8] = if executable { b"\0executable" } else { b"\0plain" };
    let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    std::iter::once(mode).chain(lines).collect()
}

/// How many lines one file has and the other lacks, or the other way round.
pub(super) fn distance(one: &[&[u8]], other: &[&[u8]]) -> usize {
    hunks(one, other).iter().map(|hunk| hunk.deployed.len() + hunk.other.len()).sum()
}

/// What has become of a deployed change in another version of the file. The worst comes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Survival {
    Kept,
    /// The line has a third version.
    Edited,
    /// An unrelated line stands in the place of an added one.
    Displaced,
    /// The file is as before the change.
    Reverted,
}

/// Lines of the deployed file, and those that another version has in their place.
struct Hunk<'a> {
    deployed: Range<usize>,
    other: &'a [&'a [u8]],
}

fn hunks<'a>(deployed: &[&'a [u8]], other: &'a [&'a [u8]]) -> Vec<Hunk<'a>> {
    if deployed == other {
        return Vec::new();
    }
    let deadline = Some(Instant::now() + DIFF_TIME_MAX);
    let mut hunks = Vec::new();
    for step in similar::capture_diff_slices_deadline(Algorithm::Myers, deployed, other, deadline) {
        if step.tag() != DiffTag::Equal {
            hunks.push(Hunk { deployed: step.old_range(), other: &other[step.new_range()] });
        }
    }
    hunks
}

/// The lines that a deploy has added to a file, and removed from it.
pub(super) struct DeployedChanges<'a> {
    deployed: &'a [&'a [u8]],
    /// Both diffs start from the deployed file, so that they align repeated lines in the same way.
    to_base: Vec<Hunk<'a>>,
}

impl<'a> DeployedChanges<'a> {
    pub(super) fn between(base: &'a [&'a [u8]], deployed: &'a [&'a [u8]]) -> Self {
        DeployedChanges { deployed, to_base: hunks(deployed, base) }
    }

    /// One result for each added and each removed line, always in the same order.
    pub(super) fn survival_in(&self, new: &[&[u8]]) -> Vec<Survival> {
        let to_new = hunks(self.deployed, new);
        let mut results = Vec::new();
        for change in &self.to_base {
            let Range { start, end } = change.deployed;
            let first = to_new.partition_point(|edit| edit.deployed.end < start);
            let last = to_new.partition_point(|edit| edit.deployed.start <= end);
            let touching = &to_new[first..last];

            let inserted = BTreeSet::from_iter(touching.iter().flat_map(|edit| edit.other));
            for removed in change.other {
                let is_back = inserted.contains(removed);
                results.push(if is_back { Survival::Reverted } else { Survival::Kept });
            }
            // If the added lines have moved past a neighbour, the diff may move the neighbour
            // instead. They then look untouched, although they now belong to something else.
            let has_moved = match touching {
                [above, below] if above.deployed.end == start && below.deployed.start == end => {
                    self.has_moved(above, below) || self.has_moved(below, above)
                }
                _ => false,
            };
            for added in start..end {
                let survival = self.survival_of_added(added, change, touching);
                results.push(if has_moved { Survival::Displaced } else { survival });
            }
        }
        results
    }

    fn has_moved(&self, from: &Hunk<'_>, to: &Hunk<'_>) -> bool {
        let dropped = &self.deployed[from.deployed.clone()];
        !dropped.is_empty() && dropped == to.other
    }

    fn survival_of_added(&self, at: usize, change: &Hunk<'_>, edits: &[Hunk<'_>]) -> Survival {
        let edit_of = |at: usize| {
            let next = edits.get(edits.partition_point(|edit| edit.deployed.end <= at));
            next.filter(|edit| edit.deployed.contains(&at))
        };
        let Some(edit) = edit_of(at) else { return Survival::Kept };
        let line = words(self.deployed[at]);
        let Some(successor) = counterpart(&line, edit.other) else { return Survival::Reverted };
        if let Some(predecessor) = counterpart(&line, change.other) {
            return survival_of_words(&predecessor, &line, &successor);
        }

        // Two people who append to a list put different lines in the same place.
        let has_same_name = line.iter().take(NAMING_WORDS).eq(successor.iter().take(NAMING_WORDS));
        let has_same_block = edit_of(change.deployed.start).is_none();
        if has_same_name || has_same_block { Survival::Edited } else { Survival::Displaced }
    }
}

fn survival_of_words(base: &[&[u8]], deployed: &[&[u8]], new: &[&[u8]]) -> Survival {
    let count = |line: &[&[u8]], word: &[u8]| line.iter().filter(|other| **other == word).count();
    let (mut changed, mut kept, mut undone) = (0, 0, 0);
    for word in BTreeSet::from_iter(base.iter().chain(deployed)) {
        let [before, after, now] = [base, deployed, new].map(|line| count(line, word));
        if before != after {
            changed += 1;
            kept += usize::from(now == after);
            undone += usize::from(now == before);
        }
    }
    match changed {
        // Only the order, the spaces or the punctuation have changed.
        0 => Survival::Edited,
        _ if kept == changed => Survival::Kept,
        _ if undone == changed => Survival::Reverted,
        _ => Survival::Edited,
    }
}

/// The words of the candidate that shares the most words with `line`.
fn counterpart<'a>(line: &[&[u8]], candidates: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let own = BTreeSet::from_iter(line.iter().copied());
    let candidates = candidates.iter().take(CANDIDATES_MAX).map(|candidate| words(candidate));
    candidates.max_by_key(|other| other.iter().filter(|word| own.contains(**word)).count())
}

/// A path or a version is one word. The dash of a list is none.
fn words(line: &[u8]) -> Vec<&[u8]> {
    let ends_word = |byte: &u8| byte.is_ascii_whitespace() || b",:=[]{}()\"'".contains(byte);
    line.split(ends_word).filter(|word| !word.is_empty() && *word != b"-").collect()
}

#[cfg(test)]
mod tests {
    use super::Survival::{Displaced, Edited, Kept, Reverted};
    use super::*;

    #[test]
    fn worst_fate_of_the_deployed_lines_is_found() {
        // The base, the deployed file and the new file. `|` separates lines.
        for (versions, expected) in [
            (["a: 1|b: 1", "a: 2|b: 1", "a: 2|b: 2"], Kept),
            (["a: 1|b: 1", "a: 2|b: 1", "a: 1|b: 2"], Reverted),
            (["a: 1", "a: 2", "a: 3"], Edited),
            (["a", "a|b", "a|b|c"], Kept),
            (["a", "a|b", "a"], Reverted),
            (["a", "a|b", "a|c"], Displaced),
            (["a", "a|{name: b, x: 1}", "a|{name: b, x: 2}"], Edited),
            (["a", "a|name: b|x: 1", "a|name: b|x: 2"], Edited),
            (["ann|bob", "ann", "ann|eve"], Kept),
            (["ann|bob", "ann", "ann|bob|eve"], Reverted),
            (["[ann, bob], hi", "[ann], hi", "[ann], hello"], Kept),
            (["[ann, bob], hi", "[ann], hi", "[ann, bob], hello"], Reverted),
            // The same line in another place is another change.
            (["bob|eve", "bob|absent|eve", "bob|eve|absent"], Displaced),
            (["a|b|c", "c|a|b", "a|b|c|d"], Reverted),
        ] {
            let texts = versions.map(|text| text.replace('|', "\n"));
            let [base, deployed, new] = texts.each_ref().map(|text| of(text.as_bytes(), false));
            let results = DeployedChanges::between(&base, &deployed).survival_in(&new);
            assert_eq!(results.into_iter().max(), Some(expected), "{versions:?}");
        }
    }

    #[test]
    fn missing_file_and_old_mode_revert_a_change() {
        let (missing, plain, executable) = (Vec::new(), of(b"", false), of(b"", true));
        for (base, deployed) in [(&missing, &plain), (&plain, &missing), (&plain, &executable)] {
            let results = DeployedChanges::between(base, deployed).survival_in(base);
            assert!(results.contains(&Reverted), "{base:?} {deployed:?}");
        }
    }
}
