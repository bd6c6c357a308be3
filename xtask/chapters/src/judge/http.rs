//! Judges the HTTP errors of `curl`, which exits with 0 after them.

use std::sync::LazyLock;

use regex::Regex;

use super::compare;
use crate::document::syntax::Command;
use crate::document::{Block, Console, MaskedFailure, Role, Step};
use crate::record::{Answer, StepRecord, TrapEvent};

const ADVICE: &str =
    "correct the command; if this answer is right, show it, or add the word `lenient`";

/// An error that one step of a block got.
#[derive(Clone)]
pub(crate) struct Error {
    step: usize,
    node: String,
    answer: Answer,
}

/// The errors among the trap events of a step. A loop that asks until it succeeds has none.
pub(crate) fn errors(step: usize, node: &str, trap_events: &[TrapEvent]) -> Vec<Error> {
    let mut errors: Vec<Error> = Vec::new();
    for sign in trap_events {
        let TrapEvent::Http(answer) = sign else { continue };
        errors.retain(|it| it.answer.url != answer.url || it.answer.method != answer.method);
        if answer.status >= 400 && !answer.is_reported {
            errors.push(Error { step, node: node.to_owned(), answer: answer.clone() });
        }
    }
    errors
}

impl Error {
    /// `None` if the block shows or expects the error. `got` has the results of its steps.
    pub(crate) fn masked_failure(
        &self,
        block: &Block,
        got: &[StepRecord],
    ) -> Option<MaskedFailure> {
        let console = block.console()?;
        let step = &console.steps[self.step];
        let result = got.get(self.step).filter(|result| result.exit == 0)?;
        if self.is_expected(console, step) || self.is_shown(console, got) {
            return None;
        }

        let Answer { status, method, url, .. } = &self.answer;
        let line_with = |text: &str| step.command.lines().position(|line| line.contains(text));
        let line = step.line + line_with(url).or(line_with("curl")).unwrap_or(0);
        let text = format!("`curl` got HTTP status {status} on {} for {method} {url}", self.node);
        Some(MaskedFailure {
            output: result.lines.clone(),
            ..MaskedFailure::new(line, text, ADVICE)
        })
    }

    fn is_expected(&self, console: &Console, step: &Step) -> bool {
        // A number in an address or in the data of the request says nothing about the answer.
        let tests_answer = |step: &Step| {
            let command = Command::of(&step.command);
            let mut tests = command
                .calls()
                .filter(|words| matches!(words[0].as_str(), "grep" | "jq" | "test" | "["));
            let mut rests = ["[[ ", " # "].iter().filter_map(|it| step.command.split_once(it));
            tests.any(|words| self.is_named_in(&words.join(" ")))
                || rests.any(|(_, rest)| self.has_status(rest))
        };
        step.exit.is_none()
            || ["|| true", "|| :"].iter().any(|end| step.command.trim_end().ends_with(end))
            || Command::of(&step.command).tests_pipeline_of("curl")
            || console.steps[self.step..].iter().any(tests_answer)
    }

    fn is_shown(&self, console: &Console, got: &[StepRecord]) -> bool {
        for (number, (step, got)) in console.steps.iter().zip(got).enumerate().skip(self.step) {
            if !step.expects_text() || !compare::output_matches(console, step, &got.lines) {
                continue;
            }
            let is_own = number == self.step || step.role == Role::Output;
            let is_other_request = !is_own && step.command.contains("curl ");
            if !is_other_request && step.expected.iter().any(|line| self.is_named_in(line)) {
                return true;
            }

            let is_whole = step.expected.len() >= got.lines.len()
                && !step.expected.iter().any(|it| it == "...");
            if is_own && is_whole && !self.answer.is_saved && prints_body(&console.steps[self.step])
            {
                return true;
            }
        }
        false
    }

    fn has_status(&self, text: &str) -> bool {
        let status = self.answer.status.to_string();
        text.split(|c: char| !c.is_alphanumeric()).any(|word| word == status)
    }

    /// Whether a line of the page speaks of this error.
    fn is_named_in(&self, line: &str) -> bool {
        static WORDS: LazyLock<Regex> = LazyLock::new(|| {
            let words = "error|not.?(?:found|allowed)|unauthori[sz]ed|forbidden|denied|invalid|\
                         unavailable|bad (?:request|gateway)|too many|conflict";
            Regex::new(&format!(r"(?i)\b(?:{words})\b")).expect("a constant")
        });
        self.has_status(line) || WORDS.is_match(line)
    }
}

/// False if the output of a command may say nothing of the body that it got.
fn prints_body(step: &Step) -> bool {
    let command = Command::of(&step.command);
    let cutting = ["head", "tail", "grep", "cut", "sed", "awk", "wc", "sh", "bash"];
    command.assigned().next().is_none() && !command.runs_any(&cutting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::tests::on_machines;

    #[test]
    fn part_of_an_error_page_does_not_show_the_error() {
        for (command, is_masked_failure) in
            [("curl -s db", false), ("curl -s db | head -n 1", true)]
        {
            let page = on_machines(&format!("```console\n$ {command}\n<html>\n```")).unwrap();
            let error = &errors(0, "web", &[TrapEvent::parse("http 404 0 GET db ").unwrap()])[0];
            let got = StepRecord { lines: vec!["<html>".to_owned()], ..StepRecord::default() };
            assert_eq!(
                error.masked_failure(&page.blocks[0], &[got]).is_some(),
                is_masked_failure,
                "{command}"
            );
        }
    }
}
