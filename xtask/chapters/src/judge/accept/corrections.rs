//! Corrects the wrong lines of output that a page shows, with real text.

use super::volatile::Volatile;
use super::{BY_HAND, ORDER_CHANGES, hidden, order, varying, wildcards};
use crate::document::marks::steps;
use crate::document::markup::{NamedPrompt, is_remark};
use crate::document::redact::{Piece, PieceKind};
use crate::document::{Action, Block, Chapter, Console, Edit, Layout, Match, Op, Pattern, Step};
use crate::judge::compare::{self, is_right, missed_exit};
use crate::record::{Line, Seen, StepRecord};

const VARIES: &str = "the output differs between two runs; write `[..]` for values that change, \
                      or add `match=unordered` or `match=subset`";

/// The edits for a block, or why it must stay. `again` is its output in a second run.
pub(super) fn of(
    chapter: &Chapter,
    block: &Block,
    seen: &Seen,
    again: Option<&Seen>,
) -> Result<Vec<Edit>, String> {
    let mut edits = Vec::new();
    let Action::Console(console @ Console { page: Some(page), .. }) = &block.action else {
        return Ok(edits);
    };
    if block.at.file != chapter.source.at(0).file {
        return Err("correct this block with an `accept` of its own page".to_owned());
    }
    if console.steps.last().is_some_and(|step| step.layout != Layout::Visible) {
        return hidden::edit(chapter, block, seen, again).map(Vec::from_iter);
    }

    let volatile = Volatile::of(chapter, seen);
    let first = block.frame.body.iter().find(|line| !is_remark(line));
    let has_named_prompts = first.is_some_and(|line| NamedPrompt::of(line).is_some());
    let frame = page.output.as_ref().unwrap_or(&block.frame);
    for (number, ((step, got), real)) in
        console.steps.iter().zip(&seen.steps).zip(&seen.real).enumerate()
    {
        if !step.is_checked || missed_exit(console, &seen.steps, number).is_some() {
            continue;
        }
        let second = again.and_then(|again| again.steps.get(number));
        let mut new = step.clone();
        if !is_right(console, step, &got.lines) {
            super::check_no_dialogue(chapter, step, got)?;
            let other = &second.unwrap_or(got).lines;
            if console.how == Match::Exact && order::can_change(&got.lines, other) {
                return Err(ORDER_CHANGES.to_owned());
            }
            new.expected.clear();
            let mut lines = Vec::new();
            let written = |at: usize| chapter.source.lines[step.first + at].as_str();
            let own = |at: usize| written(at).get(frame.prefix.len()..).unwrap_or_default();
            for op in changes(console, step, got) {
                match op {
                    Op::Keep(at, line)
                        if compare::is_misindented(&step.expected[at], &got.lines, line) =>
                    {
                        let depth = got.lines[line].len() - got.lines[line].trim_start().len();
                        new.expected.push(" ".repeat(depth) + step.expected[at].trim_start());
                        lines.push(frame.indented(&(" ".repeat(depth) + own(at).trim_start())));
                    }
                    Op::Keep(at, _) | Op::Gap(at, ..) => {
                        new.expected.push(step.expected[at].clone());
                        lines.push(written(at).to_owned());
                    }
                    Op::Replace(_, at) | Op::Insert(at) => {
                        let mut line = real[at].shown();
                        let is_typed = line.starts_with("$ ")
                            || (has_named_prompts && NamedPrompt::of(&line).is_some())
                            || page
                                .prompt
                                .as_ref()
                                .is_some_and(|it| it.is_match(&format!("{line} ")));
                        if (is_typed && page.output.is_none())
                            || line.trim().starts_with(&frame.mark)
                            || line.contains("{{re:")
                            || line.trim() == "$"
                        {
                            return Err(format!(
                                "the page cannot show `{line}` as output; write `...`"
                            ));
                        }
                        // The rules ignore a whole timestamp, so that readers can see a real one.
                        let compared = page.rules.masked(&line);
                        if volatile.masked(&compared) != compared {
                            line = volatile.masked(&with_wildcards(&real[at]));
                            if varying::is_blind(&line) {
                                return Err(format!(
                                    "`{}` can change; if any line is right here, write `[..]`",
                                    real[at].shown()
                                ));
                            }
                        }
                        if let Op::Replace(old, _) = op {
                            let is_right = |it: &str| {
                                wildcards::matches(&page.rules.masked(it), &got.lines[at])
                            };
                            line = wildcards::keep(own(old), &line, &is_right);
                        }
                        new.expected.push(page.rules.masked(&line));
                        lines.push(frame.indented(&line));
                    }
                    Op::Drop(_) => {}
                }
            }
            if lines.is_empty() {
                return Err("none of these lines was printed; if that is right, remove them".into());
            }
            steps::trim(&mut new, false);
            if !is_right(console, &new, &got.lines) {
                return Err(BY_HAND.to_owned());
            }
            let mut at = chapter.source.at(0);
            at.line += step.first;
            edits.push(Edit { at, remove: step.expected.len(), lines });
        }
        if second.is_some_and(|it| it.exit == got.exit && !is_right(console, &new, &it.lines)) {
            return Err(VARIES.to_owned());
        }
    }
    Ok(edits)
}

/// A line with `[..]` for the values that rules have replaced.
fn with_wildcards(line: &Line) -> String {
    let Line::Printed(pieces) = line else { return line.shown() };
    let is_value = |piece: &Piece| piece.kind == PieceKind::Value;
    pieces.iter().map(|piece| if is_value(piece) { "[..]" } else { &piece.shown }).collect()
}

/// What happens to each line, in the order of the page.
fn changes(console: &Console, step: &Step, got: &StepRecord) -> Vec<Op> {
    let Some(pattern) = console.pattern(&step.expected) else { return Vec::new() };
    match console.how {
        Match::Unordered | Match::Subset if console.labels.is_empty() => {
            loose_changes(&pattern, &step.expected, &got.lines, console.how)
        }
        _ => pattern.align(&got.lines),
    }
}

/// Positions say little here, so a wrong line gets the most similar one that is left.
fn loose_changes(pattern: &Pattern, expected: &[String], actual: &[String], how: Match) -> Vec<Op> {
    let mut left: Vec<usize> = (0..actual.len()).collect();
    let kept = |(at, text): (usize, &String)| match left
        .iter()
        .position(|line| pattern.fits(at, &actual[*line]))
    {
        Some(found) => Op::Keep(at, left.remove(found)),
        None if text == "..." => Op::Gap(at, 0, 0),
        None => Op::Drop(at),
    };
    let mut ops: Vec<Op> = expected.iter().enumerate().map(kept).collect();
    for op in &mut ops {
        let Op::Drop(at) = *op else { continue };
        let distance = |it: &usize| strsim::levenshtein(&expected[at], &actual[left[*it]]);
        if let Some(found) = (0..left.len()).min_by_key(distance) {
            *op = Op::Replace(at, left.remove(found));
        }
    }
    if how == Match::Unordered && !expected.iter().any(|line| line == "...") {
        ops.extend(left.into_iter().map(Op::Insert));
    }
    ops
}
