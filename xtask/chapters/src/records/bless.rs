//! Writes new output into the chapters. Expected lines that still match stay as they are.
//!
//! An unexpected exit code is never accepted automatically. The author must add `exit=` to the
//! block.

use std::collections::BTreeMap;

use super::compare::{Seen, fits, recorded};
use super::quote::{self, Frame};
use super::{BlockRecord, ChapterRecord, FileRecord, SCHEMA};
use crate::chapter::block::{Action, Block, Chapter, Console, Fence, Mode, Step};
use crate::chapter::pattern::{Match, Op, Pattern, json};
use crate::output::{timeline, topology};
use crate::problem::At;

/// An edit that replaces some lines in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The line at which the edit begins. If `remove` is 0, the new lines are inserted before that
    /// line.
    pub at: At,
    /// Number of lines to remove.
    pub remove: usize,
    /// The lines to insert.
    pub lines: Vec<String>,
}

/// Computes the edits that replace a chapter's expected output with the output of this run. `seen`
/// is indexed by block position.
pub(crate) fn edits(chapter: &Chapter, seen: &BTreeMap<usize, Seen>) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let (Action::Console(console), Some(seen)) = (&block.action, seen.get(&index)) else {
            continue;
        };
        for (step, got) in console.steps.iter().zip(&seen.steps) {
            // If the exit code was unexpected, do not write the output into the chapter.
            if step.exit.is_some_and(|exit| exit != got.exit) {
                break;
            }
            let silent = block.hide && step.expected.is_empty();
            if silent || fits(console, step, &got.lines) {
                continue;
            }
            let at = chapter.source.at(step.first);
            let mark = &block.frame.mark;
            let frame = Frame { mark, commands: !matches!(console.mode, Mode::Stop { .. }) };
            let lines = quote::body(merged(console, step, &got.lines), frame);
            let lines = lines.iter().map(|line| block.frame.indented(line)).collect();
            edits.push(Edit { at, remove: step.expected.len(), lines });
        }
    }
    edits
}

/// Returns the new expected output of a step, updated to match `actual`. Where possible, lines that
/// still match are kept, including their wildcards. The other lines are taken from `actual`.
pub(crate) fn merged(console: &Console, step: &Step, actual: &[String]) -> Vec<String> {
    let all = |lines: &[String]| lines.iter().map(|line| quote::printed(line)).collect();
    match console.how {
        Match::Json => return all(&json(actual).unwrap_or_else(|| actual.to_vec())),
        Match::Unordered => return all(actual),
        Match::Exact | Match::Subset => {}
    }
    let Ok(pattern) = Pattern::parse(&step.expected) else { return all(actual) };
    let mut lines = Vec::new();
    for op in pattern.align(actual) {
        match op {
            // The expected and the actual line differ at most in their spacing. Use the actual
            // line, because the column widths of a table may have changed.
            Op::Keep(at, line) if has_same_words(&step.expected[at], &actual[line]) => {
                lines.push(quote::printed(&actual[line]));
            }
            Op::Keep(at, _) | Op::Gap(at, ..) => lines.push(step.expected[at].clone()),
            Op::Replace(_, line) => lines.push(quote::printed(&actual[line])),
            Op::Insert(_) if console.how == Match::Subset => {}
            Op::Insert(line) => lines.push(quote::printed(&actual[line])),
            Op::Drop(_) => {}
        }
    }
    lines
}

fn has_same_words(expected: &str, actual: &str) -> bool {
    expected.split_whitespace().eq(quote::printed(actual).split_whitespace())
}

/// Applies edits to the text of a file. Edits must not overlap.
pub(crate) fn apply(text: &str, edits: &[&Edit]) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let mut ordered = edits.to_vec();
    ordered.sort_by_key(|edit| std::cmp::Reverse(edit.at.line));
    for edit in ordered {
        let from = (edit.at.line - 1).min(lines.len());
        let to = (from + edit.remove).min(lines.len());
        lines.splice(from..to, edit.lines.iter().cloned());
    }
    lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect()
}

/// Merges the output of a run into the chapter's old recorded output. A block keeps its old
/// recording if the block was not run, or if the recording is still valid (see [`still_good`]).
pub(crate) fn record(
    chapter: &Chapter,
    seen: &BTreeMap<usize, Seen>,
    old: &ChapterRecord,
    files: &BTreeMap<String, FileRecord>,
) -> ChapterRecord {
    let mut blocks = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let (Some(id), true) = (block.id.as_deref(), recorded(block)) else { continue };
        let before = old.blocks.iter().find(|record| record.id == id);
        let kept = before.filter(|record| still_good(block, record, seen.get(&index)));
        match (kept, seen.get(&index)) {
            (Some(record), _) => blocks.push(record.clone()),
            (None, Some(seen)) => blocks.push(BlockRecord {
                fence: block.digest.clone(),
                id: id.to_owned(),
                node: block.place_name(),
                output: BlockRecord::output_digest(&seen.steps),
                rules: seen.rules.iter().cloned().collect(),
                steps: seen.steps.clone(),
            }),
            // The block was not run this time. Keep its old recorded output. `book verify` reports
            // an error if that output is wrong.
            (None, None) => blocks.extend(before.cloned()),
        }
    }
    let fences = fences(chapter, seen, &old.fences);
    let (chapter, files) = (chapter.name.clone(), files.clone());
    ChapterRecord { blocks, chapter, fences, files, schema: SCHEMA }
}

/// Returns the digests of the chapter's code blocks, to be saved with the recorded output.
///
/// Leaves out the digest of a new or edited block that still has to run. Because its digest is
/// missing, the block is reported as changed until it has run.
fn fences(chapter: &Chapter, seen: &BTreeMap<usize, Seen>, old: &[String]) -> Vec<String> {
    let mut old = old.iter();
    let mut good = |fence: &&Fence| {
        let mut rest = old.clone();
        if rest.any(|known| *known == fence.digest) {
            old = rest;
            return true;
        }
        let block = chapter.blocks.iter().position(|block| block.at == fence.at);
        block.is_none_or(|at| seen.contains_key(&at) || !runs(&chapter.blocks[at]))
    };
    let good = chapter.fences.iter().filter(|fence| good(fence));
    good.map(|fence| fence.digest.clone()).collect()
}

/// Whether a block acts on the nodes, either to modify them or to query them.
fn runs(block: &Block) -> bool {
    match &block.action {
        Action::NotRun(_) | Action::Provenance => false,
        Action::File(shown) => shown.to.is_some(),
        _ => true,
    }
}

/// Whether the recorded output of a code block is still valid. It is invalid if someone has edited
/// the block or the recording. Some kinds of block have a further requirement:
///
/// - If the block runs commands, the recording must match the expected output in the chapter.
/// - If the block's picture or table was just generated again, the recording must match the new
///   version.
fn still_good(block: &Block, record: &BlockRecord, seen: Option<&Seen>) -> bool {
    if record.fence != block.digest || record.output != BlockRecord::output_digest(&record.steps) {
        return false;
    }
    let Action::Console(console) = &block.action else {
        let Some(now) = seen.and_then(|seen| seen.steps.first()) else { return true };
        let same = match &block.action {
            Action::Timeline { .. } => timeline::same,
            Action::Made { .. } => |then: &[String], now: &[String]| then == now,
            _ => topology::same,
        };
        return record.steps.first().is_some_and(|then| same(&then.lines, &now.lines));
    };
    let good = |(step, got): (&Step, &super::StepRecord)| {
        step.command == got.command
            && step.exit.is_none_or(|exit| exit == got.exit)
            && fits(console, step, &got.lines)
    };
    console.steps.len() == record.steps.len() && console.steps.iter().zip(&record.steps).all(good)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chapter::tests::chapter;

    #[test]
    fn changed_table_is_written_with_aligned_columns() {
        let chapter = chapter("```console {node=h1 id=a}\n$ ls\na  1\nb  2\n```\n").unwrap();
        let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
        let actual = ["a     1", "long  2"].map(String::from);
        assert_eq!(merged(console, &console.steps[0], &actual), actual);
    }
}
