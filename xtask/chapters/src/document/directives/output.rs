//! Reads the directives that give the preceding commands their expected output: `output` for code
//! that readers see, and `expect` for lines that are hidden in the comment.

use super::reader::PageReader;
use super::steps;
use super::words::Words;
use crate::document::markup::{Part, margin};
use crate::document::{Action, Console, Layout, Match, Mode, Problem};

impl PageReader<'_> {
    /// Makes `code` the expected output of the last block with commands.
    pub(super) fn attach_output(
        &mut self,
        mut words: Words,
        code: &Part,
        layout: Layout,
    ) -> Result<(), Vec<Problem>> {
        let vary = words.take_regex("vary", "")?;
        let mut parser = self.parser(&words, code);
        let how = parser.has("match").then(|| parser.take_match());
        // After an earlier mistake, the block of this output may be missing.
        if !parser.problems.is_empty() || !self.problems.is_empty() {
            return Err(parser.problems);
        }

        let is_visible = layout == Layout::Visible;
        let directive = if is_visible { "output" } else { "expect" };
        let reject = |why: &str| Err(words.problem(format!("`{directive}` {why}")));
        let Some(block) = self.blocks.iter_mut().rfind(|block| block.console().is_some()) else {
            return reject("needs a block before it that runs");
        };
        let Action::Console(console) = &mut block.action else { return Ok(()) };
        let shows_output = console.steps.iter().any(|step| step.is_checked);
        if console.page.expectation.is_some() || (shows_output && is_visible) {
            return reject("needs a block before it that runs, and shows no output");
        }

        // Text that stands between a block and its output stays on the built page.
        let is_adjacent = self.lines.get(block.extent.1 + 1..code.span.0).is_some_and(has_no_prose);
        let is_stop = matches!(console.mode, Mode::Stop { .. });
        if is_visible {
            console.page.is_plain_transcript &= is_stop && is_adjacent;
            console.page.output_span = Some(code.span);
            block.shown_at = if block.hide { None } else { block.shown_at.or(self.code_line) };
        } else {
            console.page.expectation = Some(code.span);
        }
        if is_adjacent && (is_stop || !is_visible) {
            block.extent.1 = code.span.1;
        }

        if shows_output {
            set_patterns(console, code);
            if how.is_some() || vary.is_some() {
                return reject("has no words below shown output");
            }
        } else {
            set_expected_output(console, code, layout, how);
            console.page.vary.extend(vary);
        }
        Ok(())
    }
}

/// Whether each of these lines is empty or holds a directive.
fn has_no_prose(lines: &[String]) -> bool {
    lines.iter().all(|line| margin(line).1.is_empty() || line.contains(" quorate: "))
}

/// Below a block that shows its output, `expect` holds patterns for some of the shown lines.
fn set_patterns(console: &mut Console, code: &Part) {
    let patterns = &mut console.page.patterns;
    patterns.clone_from(&code.frame.body);
    while patterns.pop_if(|line| line.trim().is_empty()).is_some() {}
}

/// Makes `code` the expected output of all commands of a block that shows no output itself.
fn set_expected_output(console: &mut Console, code: &Part, layout: Layout, how: Option<Match>) {
    // For a background command, the block by default only waits until these lines appear.
    let waits_for_lines =
        matches!(console.mode, Mode::Start(_)) && console.match_mode == Match::Exact;
    console.match_mode =
        how.unwrap_or(if waits_for_lines { Match::Subset } else { console.match_mode });

    if let (Mode::Run, Some(last)) = (&console.mode, console.steps.last()) {
        console.steps.push(last.whole_output(layout));
    }
    if let Some(step) = console.steps.last_mut() {
        step.expected.clone_from(&code.frame.body);
        step.first = code.span.0 + usize::from(layout != Layout::HiddenList);
        step.layout = layout;
        step.is_checked = true;
        steps::trim(step, false);
    }
    console.page.output = Some(code.frame.clone());
}
