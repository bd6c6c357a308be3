//! Records the output of a page's blocks in comments, which readers do not see.

use std::sync::LazyLock;

use regex::Regex;
use similar::{Algorithm, DiffTag, capture_diff_slices};

use super::{quote, varying};
use crate::document::marks::comments::Expectation;
use crate::document::marks::steps;
use crate::document::markup::Part;
use crate::document::{Action, Block, Chapter, Console, Edit, Layout, Match, Mode, Step};
use crate::judge::compare::{has_failed, is_right};
use crate::judge::findings;
use crate::record::Seen;

/// Of a longer output, a comment keeps only the start and the end.
const LINES_MAX: usize = 200;

/// Makes a run collect the output of each block that shows none.
pub(crate) fn collect(chapter: &mut Chapter) {
    let file = chapter.source.at(0).file;
    for block in chapter.blocks.iter_mut().filter(|it| !it.hide && it.at.file == file) {
        let Action::Console(console) = &mut block.action else { continue };
        let ends_code = console.page.as_ref().is_some_and(|page| page.code_start.is_some());
        if ends_code && console.mode == Mode::Run && console.steps.iter().all(|it| !it.is_checked) {
            let output = console.steps.last().map(|last| last.whole_output(Layout::Hidden));
            console.steps.extend(output);
        }
    }
}

/// Adds or corrects the comment of a block. `again` is its output in a second run.
pub(super) fn edit(
    chapter: &Chapter,
    block: &Block,
    seen: &Seen,
    again: Option<&Seen>,
) -> Option<Edit> {
    let console = block.console()?;
    let page = console.page.as_ref()?;
    let number = console.steps.len() - 1;
    let step = &console.steps[number];

    // Nobody would see that the comment expects the message of an error.
    let has_finding = findings::all(block, seen).iter().any(|finding| finding.line <= block.span.1);
    if has_failed(block, seen) || (has_finding && !console.is_lenient) {
        return None;
    }
    let one = &seen.steps.get(number)?.lines;
    let other = again.and_then(|again| again.steps.get(number)).map_or(one, |it| &it.lines);

    let fits_both = |new: &Expectation, how: Match| {
        let console = Console { how, ..console.clone() };
        let mut step = Step { expected: new.lines.clone(), ..step.clone() };
        steps::trim(&mut step, false);
        [one, other].iter().all(|lines| is_right(&console, &step, lines))
    };

    let Some((first, last)) = page.expectation else {
        let new = expectation(one, other, seen.date.as_deref()?);
        let how = if new.words.is_empty() { console.how } else { Match::Unordered };
        if !fits_both(&new, how) {
            return None;
        }
        return Some(new.after(&chapter.source, page.code_start?, block.span.1));
    };
    if [one, other].iter().all(|lines| is_right(console, step, lines)) {
        return None;
    }

    let (comment, _) = Part::comment(&chapter.source.lines, first)?;
    let lines = if one.len() == other.len() || console.how != Match::Exact {
        super::merged(console, step, one, other)
    } else {
        common(one, other)
    };
    let new = Expectation { lines, ..Expectation::read(&comment).ok()? };
    if !fits_both(&new, console.how) {
        return None;
    }
    let at = chapter.source.at(first);
    Some(Edit { lines: new.written(&at.file, &comment.frame.prefix), at, remove: last - first + 1 })
}

/// What two runs have in common, without the values that are likely to differ in a later one.
fn expectation(one: &[String], other: &[String], today: &str) -> Expectation {
    static MEASURED: LazyLock<Regex> = LazyLock::new(|| {
        let duration = r"(?:\d+m)?\d+\.\d+ ?(?:[mµn]?s|secs?|seconds)|\d+ ?[mµn]s";
        Regex::new(&format!(r"\b(?:{duration}|[\d.]+ ?[kKMG]i?B/s)\b")).expect("a constant")
    });
    let sorted = |lines: &[String]| {
        let mut lines = lines.to_vec();
        lines.sort();
        lines
    };
    let has_moved = one != other && sorted(one) == sorted(other);
    let mut lines = common(one, if has_moved { one } else { other });

    for line in &mut lines {
        *line = MEASURED.replace_all(line, "[..]").replace(today, "[..]");
    }
    if lines.len() > LINES_MAX {
        lines.splice(LINES_MAX / 2..lines.len() - LINES_MAX / 2, ["...".to_owned()]);
    }
    let words = if has_moved { "match=unordered" } else { "" };
    Expectation { words: words.to_owned(), lines, layout: Layout::Hidden }
}

/// Expected lines that match both outputs.
fn common(one: &[String], other: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    for change in capture_diff_slices(Algorithm::Myers, one, other) {
        let (kind, here, there) = change.as_tag_tuple();
        if kind == DiffTag::Equal {
            lines.extend(one[here].iter().map(|line| quote::printed(line)));
        } else if here.len() == there.len() {
            lines.extend(here.zip(there).map(|(a, b)| varying::pattern(&one[a], &other[b])));
        } else {
            lines.push("...".to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn comment_keeps_only_what_a_later_run_repeats() {
        let lines = |text: &str| Vec::from_iter(text.split('|').map(str::to_owned));
        for (one, other, expected) in [
            ("id 1|a", "id 2|a", ":id [..]|a"),
            ("a|retry|b", "a|b", ":a|...|b"),
            ("a|b", "b|a", "match=unordered:a|b"),
            ("2026-03-01 in 0.01s", "2026-03-01 in 0.01s", ":[..] in [..]"),
        ] {
            let found = expectation(&lines(one), &lines(other), "2026-03-01");
            assert_eq!(format!("{}:{}", found.words, found.lines.join("|")), expected);
        }
    }
}
