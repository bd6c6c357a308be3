//! Compares the exit codes and the output of a block with those that its page shows.
//!
//! The runner returns a [`BlockResult`] for each block, and the judge passes it to [`find_drift`].
//! A *drift* is a difference between the page and what really happened. It is reported for the
//! first *step*, one command with its expected result, that went wrong. The other functions answer
//! single questions, which the runner and the subcommand `accept` also ask.
//!
//! A block has *failed* if a command has a wrong exit code, or does not finish. Wrong output alone
//! is no failure in this sense, because `accept` can write the new output into the page.

use super::accept::failures;
use super::{Drift, advice, diff};
use crate::document::pattern::Checked;
use crate::document::{Block, Chapter, Console, Mode, Role, Step, colour};
use crate::record::{BlockResult, StepRecord};

/// Of a long output, a report shows this many lines from the start, and as many from the end.
const LINES_AT_EACH_END: usize = 50;
/// The same limit for a background command that has not printed the expected lines.
const BACKGROUND_LINES_AT_EACH_END: usize = 5;

/// Returns the first difference between the result of a block and its page, if there is one.
pub(crate) fn find_drift(
    chapter: &Chapter,
    block: &Block,
    block_result: &BlockResult,
) -> Option<Drift> {
    let report = BlockReport { chapter, block, block_result };
    // Without commands, a block can only go wrong by being aborted, for example by a lost node.
    let Some(console) = block.console() else {
        return block_result
            .abort_reason
            .as_ref()
            .map(|abort_reason| report.drift(block.first_line(), abort_reason, Vec::new()));
    };

    for (number, (step, result)) in console.steps.iter().zip(&block_result.steps).enumerate() {
        if let Some(expected_exit) = expected_exit_if_wrong(console, &block_result.steps, number) {
            return Some(report.wrong_exit(console, step, result, expected_exit));
        }
        if !has_expected_output(block, console, step, result) {
            return Some(report.wrong_output(console, number));
        }
    }

    // Every finished step is right, but the next one may not have finished.
    block_result.abort_reason.as_ref().map(|abort_reason| report.unfinished(console, abort_reason))
}

/// Builds the [`Drift`] for each way in which a block can go wrong.
struct BlockReport<'a> {
    chapter: &'a Chapter,
    block: &'a Block,
    block_result: &'a BlockResult,
}

impl BlockReport<'_> {
    fn wrong_exit(
        &self,
        console: &Console,
        step: &Step,
        result: &StepRecord,
        expected_exit: i64,
    ) -> Drift {
        let cause = format!("exit {} instead of {expected_exit}", result.exit);
        let lines = diff::command_with_output(self.chapter, step, &result.lines, LINES_AT_EACH_END);
        let last_command = console.steps.iter().rfind(|step| step.role != Role::Output);
        let advice =
            advice::after_failure(self.chapter, console, result, last_command == Some(step));
        Drift { advice, ..self.drift(step.line, &cause, lines) }
    }

    /// Reports the output of the step at position `number`.
    fn wrong_output(&self, console: &Console, number: usize) -> Drift {
        let step = &console.steps[number];
        let result = &self.block_result.steps[number];
        let diff = diff::of_output(self.chapter, console, step, &result.lines);
        let mut drift = self.drift(diff.source_line, &format!("exit {}", result.exit), diff.lines);

        // Do not advise accepting an output that shows a failure.
        if let Some(advice) = failures::advice_for_failure_in_output(self.block, self.block_result)
        {
            drift.advice = advice;
        }
        // A block with `eventually` repeats its commands until they print the expected output.
        let is_later_command = number > 0 && step.role == Role::Command;
        if is_later_command && console.waiting_time().is_some() {
            drift.advice += "\n  `eventually` repeats only this command; if it needs an earlier \
                             one again, join them with `&&`";
        }
        drift
    }

    /// Reports why the block could not finish, with the output of the interrupted step.
    fn unfinished(&self, console: &Console, abort_reason: &str) -> Drift {
        let Some(step) = console.steps.get(self.block_result.steps.len()) else {
            return self.drift(self.block.first_line(), abort_reason, Vec::new());
        };

        // A background command never stops printing, and the saved logs have all its lines.
        let is_background = matches!(console.mode, Mode::Start(_));
        let each_end = if is_background { BACKGROUND_LINES_AT_EACH_END } else { LINES_AT_EACH_END };
        let output = &self.block_result.unfinished;
        let mut lines = diff::command_with_output(self.chapter, step, output, each_end);
        lines.extend(diff::first_missing_line(self.chapter, console, step, output));
        self.drift(step.line, abort_reason, lines)
    }

    /// A drift at the source line with the index `line`. It says where and how long the block ran.
    fn drift(&self, line: usize, cause: &str, diff: Vec<String>) -> Drift {
        let mut place = self.block.place_name();
        if let Some(nodes) = &self.block_result.place {
            place += &format!(" ({nodes} in this run)");
        }
        let outcome = format!("({cause}, {:.2} s)", self.block_result.elapsed.as_secs_f64());
        let advice = match self.block_result.abort_reason {
            Some(_) => "correct the block, and run it again".to_owned(),
            None => format!("if the new output is right: {}", advice::accept_command(self.chapter)),
        };

        Drift {
            at: self.chapter.source.at(line),
            label: format!("block {}", self.block.label()),
            what: if place.is_empty() { outcome } else { format!("on {place}  {outcome}") },
            diff,
            advice,
        }
    }
}

/// Whether a command of the block did not finish, or has an unexpected exit code.
pub(crate) fn has_failed(block: &Block, block_result: &BlockResult) -> bool {
    if block_result.abort_reason.is_some() {
        return true;
    }
    let Some(console) = block.console() else { return false };
    (0..block_result.steps.len())
        .any(|number| expected_exit_if_wrong(console, &block_result.steps, number).is_some())
}

/// If the step at position `number` has a wrong exit code, returns the expected one.
pub(crate) fn expected_exit_if_wrong(
    console: &Console,
    results: &[StepRecord],
    number: usize,
) -> Option<i64> {
    let step = console.steps.get(number)?;
    let exit = results.get(number)?.exit;
    let expected = step.exit.filter(|expected| *expected != exit)?;

    if fits_announced_failure(console, results, number) { None } else { Some(expected) }
}

/// Whether the directive announces a failure that explains the exit code of the step at `number`.
///
/// The word `exit` announces that a transcript fails, without saying which of its commands does:
///
/// ```text
/// <!-- quorate: run exit=1 -->
/// $ grep -q admin /etc/passwd
/// $ cat /missing
/// cat: /missing: No such file or directory
/// ```
///
/// Here `cat` may fail, because the page shows its error. If `grep` fails too, that is a drift,
/// because readers see no sign of it. A silent command may fail only if no other command does.
fn fits_announced_failure(console: &Console, results: &[StepRecord], number: usize) -> bool {
    let Some(announced) = console.page.announced_failure else { return false };
    let exit = results[number].exit;
    let failure_count = results.iter().filter(|result| result.exit != 0).count();

    // A transcript with the prompts of several nodes is split into several blocks, and the failing
    // command may then be in another of them.
    if exit == 0 {
        return failure_count > 0 || announced.may_be_in_other_block;
    }

    let next_step = console.steps.get(number + 1);
    let is_exit_code_printed = next_step.is_some_and(|next| next.command.contains("$?"));
    let is_shown = console.steps[number].expects_text() || is_exit_code_printed;
    let is_only_failure = failure_count == 1 && !announced.may_be_in_other_block;
    let has_announced_code = announced.code.is_none_or(|code| code == exit);
    has_announced_code && (is_shown || is_only_failure)
}

/// Whether each command that has run has printed the output that the page shows.
pub(crate) fn matches_shown_output(block: &Block, block_result: &BlockResult) -> bool {
    let Some(console) = block.console() else { return true };
    let mut steps = console.steps.iter().zip(&block_result.steps);
    steps.all(|(step, result)| has_expected_output(block, console, step, result))
}

fn has_expected_output(block: &Block, console: &Console, step: &Step, result: &StepRecord) -> bool {
    ignores_output(block, step) || output_matches(console, step, &result.lines)
}

/// Whether only the exit code of a step counts. That also applies to a step of a hidden block that
/// lists no expected output.
pub(crate) fn ignores_output(block: &Block, step: &Step) -> bool {
    !step.is_checked || (block.hide && step.expected.is_empty())
}

/// Whether `output` matches the expected lines of a step. Invalid patterns match nothing.
pub(crate) fn output_matches(console: &Console, step: &Step, output: &[String]) -> bool {
    console
        .pattern(&step.expected)
        .is_some_and(|pattern| pattern.matches(output, console.match_mode))
}

/// Whether `accept` can leave the expected output of a step as it is.
pub(crate) fn is_up_to_date(console: &Console, step: &Step, output: &[String]) -> bool {
    output_matches(console, step, output) && misindented_lines(console, step, output).is_empty()
}

/// Finds the expected lines that match although their indentation differs. Each pair has the index
/// of the expected line, and that of the line in `output`.
pub(crate) fn misindented_lines(
    console: &Console,
    step: &Step,
    output: &[String],
) -> Vec<(usize, usize)> {
    if !step.expected.iter().any(|line| line.starts_with("  ")) {
        return Vec::new();
    }

    let pattern = console.pattern(&step.expected);
    let matches = pattern.and_then(|pattern| pattern.pairs(output, console.match_mode));
    let mut pairs = Vec::new();
    for (output_index, checked) in matches.unwrap_or_default().into_iter().enumerate() {
        if let Checked::By(expected_index) = checked
            && is_misindented(&step.expected[expected_index], output, output_index)
        {
            pairs.push((expected_index, output_index));
        }
    }
    pairs
}

/// Whether an expected line that matches `output[index]` has another indentation.
pub(crate) fn is_misindented(expected: &str, output: &[String], index: usize) -> bool {
    // The cells of a table move with the width of their values.
    if looks_like_table_row(expected.trim(), output.get(index + 1)) {
        return false;
    }
    // The width of a tab depends on the program from which the author has copied the line.
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    if has_tab(expected) || has_tab(&output[index]) {
        return false;
    }

    let indentation = |line: &str| line.len() - line.trim_start_matches(' ').len();
    indentation(expected) >= 2 && indentation(expected) != indentation(&output[index])
}

/// Whether `text` is the heading of a table, has columns, or starts with a number or a pattern.
fn looks_like_table_row(text: &str, line_below: Option<&String>) -> bool {
    let first_word = text.split(' ').next().unwrap_or(text);
    let is_heading = line_below.is_some_and(|line| line.starts_with("----"));
    let has_columns = (text.contains("  ") || text.contains(" | ")) && !first_word.ends_with(':');
    let is_value = first_word.starts_with(|first: char| first.is_ascii_digit() || first == '[')
        || first_word.starts_with("{{re:");
    is_heading || has_columns || is_value
}

/// Removes the lines that a page need not show: empty lines around the output, and the step's
/// remarks at its end.
pub(crate) fn trim_output<'l>(step: &Step, output: &'l [String]) -> &'l [String] {
    let has_text = |line: &String| !colour::plain(line).trim().is_empty();
    let output = &output[output.iter().position(has_text).unwrap_or(output.len())..];
    let last = output.iter().rposition(|line| has_text(line) && !step.remarks.contains(line));
    &output[..last.map_or(0, |last| last + 1)]
}
