//! Decides how far a block with `eventually` must go back when its latest command is not the cause.

use super::{compare, masked_failures};
use crate::document::{Block, Console, Match, Role, Step};
use crate::record::BlockResult;

/// The position of the first step that has a masked failure, or that has printed a wrong part of an
/// output that several commands share.
pub(crate) fn first_wrong_step(block: &Block, seen: &BlockResult) -> Option<usize> {
    let console = block.console()?;
    let step_at = |line: usize| {
        console.steps.iter().rposition(|step| step.line <= line && step.role != Role::Output)
    };
    let masked_failures = masked_failures::seen_in_run(block, seen);
    let with_masked_failure =
        masked_failures.iter().filter_map(|masked_failure| step_at(masked_failure.line));
    with_masked_failure.chain(first_wrong_part(console, seen)).min()
}

fn first_wrong_part(console: &Console, seen: &BlockResult) -> Option<usize> {
    let (whole, commands) = console.steps.split_last()?;
    let printed = seen.steps.get(commands.len())?;
    // A client keeps its state, so it only gets its last statement again.
    let is_session = console.client().is_some_and(|client| client.is_implied);
    if whole.role != Role::Output
        || is_session
        || compare::output_matches(console, whole, &printed.lines)
    {
        return None;
    }

    let mut so_far = Vec::new();
    for (number, got) in seen.steps[..commands.len()].iter().enumerate() {
        so_far.extend_from_slice(&got.lines);
        if !so_far.is_empty() && !starts_output(console, whole, &so_far) {
            return Some(number);
        }
    }
    None
}

/// Whether the expected output starts with these lines. If other lines may stand between, or the
/// order is free, a part proves nothing.
fn starts_output(console: &Console, whole: &Step, lines: &[String]) -> bool {
    let fits = |length: usize| {
        let start = &whole.expected[..length];
        start.last().is_some_and(|last| last != "...")
            && console.pattern(start).is_some_and(|start| start.matches(lines, Match::Exact))
    };
    console.match_mode == Match::Exact && (1..=whole.expected.len().min(lines.len() + 1)).any(fits)
}
