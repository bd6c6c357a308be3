//! Finds the failures that `accept` must not turn into expected output. What a later block prints
//! may be their consequence, so it is not accepted either.

use std::collections::BTreeMap;

use super::unasked_error;
use crate::document::{Action, Block, Chapter, Layout, Match, Op};
use crate::judge::compare::{has_failed, ignores_output, output_matches};
use crate::record::{BlockResult, ChapterResult};

/// Says why the output of a block shows a failure, although its exit codes are right.
pub(crate) fn advice_for_failure_in_output(block: &Block, seen: &BlockResult) -> Option<String> {
    unasked_error(block, seen).or_else(|| missed_goal(block, seen))
}

/// Says if a block has waited in vain for a line that no other one has replaced. Without that line,
/// the block would pass before it has reached its goal.
pub(super) fn missed_goal(block: &Block, seen: &BlockResult) -> Option<String> {
    let console = block.console().filter(|console| console.match_mode != Match::Json)?;
    let time = humantime::format_duration(console.waiting_time()?);

    for (step, got) in console.steps.iter().zip(&seen.steps) {
        if ignores_output(block, step) || output_matches(console, step, &got.lines) {
            continue;
        }
        let ops = console.pattern(&step.expected)?.align(&got.lines);
        let dropped = ops.iter().filter(|op| matches!(op, Op::Drop(_))).count();
        // A line that has only moved is dropped in one place, and inserted in another.
        let inserted = ops.iter().filter(|op| matches!(op, Op::Insert(_))).count();
        if dropped > inserted || (dropped > 0 && console.match_mode == Match::Subset) {
            return Some(format!(
                "lines are still missing after {time}; correct the cause, wait longer, or remove \
                 them by hand"
            ));
        }
    }
    None
}

fn is_failure(block: &Block, seen: &BlockResult) -> bool {
    // Visible output may show the message of a masked failure, but a hidden one never gets it.
    let last = block.console().and_then(|console| console.steps.last());
    let hides_masked_failure =
        !seen.masked_failures.is_empty() && last.is_some_and(|step| step.layout != Layout::Visible);
    has_failed(block, seen)
        || hides_masked_failure
        || advice_for_failure_in_output(block, seen).is_some()
}

/// The positions of the blocks that ran after a failure on the same nodes, each with its advice.
pub(crate) fn advice_after_failures(
    chapter: &Chapter,
    observed: &ChapterResult,
) -> BTreeMap<usize, String> {
    let mut followers = BTreeMap::new();
    let mut failed: Option<&Block> = None;
    for (index, seen) in &observed.blocks {
        let block = &chapter.blocks[*index];
        if matches!(block.action, Action::Event { is_reset: true, .. }) {
            failed = None;
        }
        if let Some(cause) = failed {
            let advice = format!("this may follow from the failure at {}; correct that", cause.at);
            followers.insert(*index, advice);
        } else if [seen]
            .into_iter()
            .chain(observed.again.get(index))
            .any(|it| is_failure(block, it))
        {
            failed = Some(block);
        }
    }
    followers
}
