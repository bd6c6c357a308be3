//! Notices the HTTP errors of `curl`, which exits with 0 after them.
//!
//! `curl.sh` takes the place of the program on each node, so it also sees the calls of scripts and
//! of `sudo`. It notes each answer in a file that belongs to the shell of the block.

use std::sync::LazyLock;

use regex::Regex;

use super::stage::Stage;
use super::traps::Sign;
use crate::chapter::block::{Block, Console, Finding, Role, Step};
use crate::chapter::syntax::Command;
use crate::records::{StepRecord, compare};

/// Has the real `curl`, and the files of the shells.
const DIRECTORY: &str = "/usr/lib/quorate-book";

const ADVICE: &str = "correct the command; if this answer is right, show it, or add its status to \
                      the block, like `http=404`";

/// Puts the script in place of `curl`. Before version 8.3, curl cannot write the notes, and stays.
pub(super) fn watch(stage: &dyn Stage) {
    let script = format!(
        "[ ! -d {DIRECTORY} ] && curl=$(command -v curl) && \
         [ -z \"$(curl -qsw '%output{{/dev/null}}' file:///dev/null)\" ] && \
         mkdir -p -m 777 {DIRECTORY}/http && cp \"$curl\" {DIRECTORY}/curl && \
         printf %s {} >\"$curl.new\" && chmod 755 \"$curl.new\" && mv \"$curl.new\" \"$curl\"",
        lab::quoted(include_str!("curl.sh"))
    );
    for node in stage.nodes() {
        // A node that does not answer fails at its first block.
        drop(stage.exec(&node, &script, lab::STEP_LIMIT));
    }
}

/// Shell text that makes `curl.sh` note the answers for this shell.
pub(super) fn open_notes() -> String {
    let file = format!("{DIRECTORY}/http/$$");
    format!("__http=; ! (umask 0; : >|{file}) 2>/dev/null || __http={file}")
}

/// Shell text that prints these notes after a command, each as a mark.
pub(super) const REPORT: &str = "[ -z \"$__http\" ] || while read -r __line; do \
    case $__line in http*) __mark \"sign $__line\";; esac; done <\"$__http\";";

/// The last answer to one request, after redirects and retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    status: u16,
    /// Whether the exit code of `curl` reports the error, as with `--fail`.
    is_reported: bool,
    method: String,
    url: String,
    /// Whether the body went into a file.
    is_saved: bool,
}

impl Answer {
    pub(super) fn parse(note: &str) -> Option<Answer> {
        let mut words = note.split_whitespace();
        Some(Answer {
            status: words.next()?.parse().ok()?,
            is_reported: words.next()? == "22",
            method: words.next()?.to_owned(),
            url: words.next()?.to_owned(),
            is_saved: words.next().is_some(),
        })
    }
}

/// An error that one step of a block got.
pub(super) struct Error {
    step: usize,
    node: String,
    answer: Answer,
}

/// The errors among the signs of a step. A loop that asks until it succeeds has none.
pub(super) fn errors(step: usize, node: &str, signs: &[Sign]) -> Vec<Error> {
    let mut errors: Vec<Error> = Vec::new();
    for sign in signs {
        let Sign::Http(answer) = sign else { continue };
        errors.retain(|it| it.answer.url != answer.url || it.answer.method != answer.method);
        if answer.status >= 400 && !answer.is_reported {
            errors.push(Error { step, node: node.to_owned(), answer: answer.clone() });
        }
    }
    errors
}

impl Error {
    /// `None` if the block shows or expects the error. `got` has the results of its steps.
    pub(super) fn finding(&self, block: &Block, got: &[StepRecord]) -> Option<Finding> {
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
        Some(Finding { output: result.lines.clone(), ..Finding::new(line, text, ADVICE) })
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
        console.http.contains(&self.answer.status)
            || step.exit.is_none()
            || ["|| true", "|| :"].iter().any(|end| step.command.trim_end().ends_with(end))
            || Command::of(&step.command).tests_pipeline_of("curl")
            || console.steps[self.step..].iter().any(tests_answer)
    }

    fn is_shown(&self, console: &Console, got: &[StepRecord]) -> bool {
        for (number, (step, got)) in console.steps.iter().zip(got).enumerate().skip(self.step) {
            if !step.expects_text() || !compare::fits(console, step, &got.lines) {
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
    command.assigned().next().is_none() && !command.runs_any(&["wc", "sh", "bash"])
}

/// Whether a line belongs to the progress meter, which `curl` prints if it has no terminal.
pub(super) fn is_meter(line: &str) -> bool {
    static METER: LazyLock<Regex> = LazyLock::new(|| {
        let row = r"(?: *[\d.]+[kMG]?){8}(?: +[-\d]+:[-\d]+:[-\d]+){3} +[\d.]+[kMG]?$";
        Regex::new(&format!("^(?: +% Total +% Received| +Dload +Upload|{row})"))
            .expect("a constant")
    });
    METER.is_match(line)
}
