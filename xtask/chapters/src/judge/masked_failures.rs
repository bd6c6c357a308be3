//! Finds what is wrong with a block although its exit codes and its output are right.
//!
//! A failure inside a command is noticed only in bash, and not if the text sets its own `ERR` trap.
//! HTTP errors need bash and curl 8.3, and detached servers need Perl. Nodes with quorate's agent
//! report neither of the two. A database's errors are missed if they are redirected to a file.

use super::{client_errors, compare};
use crate::document::syntax::{self, Command};
use crate::document::{Block, MaskedFailure, Step};
use crate::record::{BlockResult, TrapEvent};

/// The masked failures of a run, and those that the text alone gives.
pub(crate) fn all(block: &Block, seen: &BlockResult) -> Vec<MaskedFailure> {
    let page = block.console().filter(|it| !it.is_lenient).map(|console| &console.page);
    let mut masked_failures = seen_in_run(block, seen);
    masked_failures.extend(page.iter().flat_map(|page| page.masked_failures.clone()));
    masked_failures
}

/// The masked failures that another attempt may not have. A lenient block has none.
pub(crate) fn seen_in_run(block: &Block, seen: &BlockResult) -> Vec<MaskedFailure> {
    let Some(console) = block.console().filter(|it| !it.is_lenient) else { return Vec::new() };
    let mut masked_failures = seen.masked_failures.clone();
    masked_failures.extend(client_errors::masked_failure(block, seen));
    for (step, got) in console.steps.iter().zip(&seen.steps) {
        if let Some((at, line)) = compare::misindented_lines(console, step, &got.lines).first() {
            let text = format!("the output has another indentation: `{}`", got.lines[*line]);
            let next = "correct the line, or let `accept` do that";
            masked_failures.push(MaskedFailure::new(step.line_of(*at), text, next));
        }
    }
    masked_failures
}

/// A command that has failed inside another one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) command: String,
    pub(crate) code: i64,
}

impl Failure {
    /// `None` if the text shows the failure.
    pub(crate) fn masked_failure(
        &self,
        step: &Step,
        node: &str,
        output: &[String],
    ) -> Option<MaskedFailure> {
        let program = format!("{}: ", self.command.split(' ').next()?);
        let is_shown = step.is_checked
            && (step.expected.iter().any(|line| line.contains(&program))
                || (step.command.contains("2>&1") && step.expected.iter().any(|it| it != "...")));
        if is_shown {
            return None;
        }
        let command = &self.command;
        let offset = step.command.lines().position(|line| line.contains(command));
        let text = format!("`{command}` has failed on {node} with exit code {}", self.code);
        let next = "correct the command; if it may fail, add `|| true`, or the word `lenient`";
        let masked_failure = MaskedFailure::new(step.line + offset.unwrap_or(0), text, next);
        Some(MaskedFailure { output: output.to_vec(), ..masked_failure })
    }
}

/// The first failure among the trap events of the command `text`, which has printed `output`.
pub(crate) fn failure(text: &str, trap_events: &[TrapEvent], output: &[String]) -> Option<Failure> {
    // Such a command looks at exit codes by itself.
    if trap_events.is_empty() || text.contains("$?") || text.contains("PIPESTATUS") {
        return None;
    }
    let whole = Command::of(text);
    trap_events.iter().find_map(|sign| match sign {
        TrapEvent::Failed { code, command } => {
            let parsed = Command::of(command);
            // A subshell or a substitution only passes on a code, whose cause has its own sign.
            let is_outer = command.starts_with("( ")
                || (parsed.assigned().next().is_some() && command.contains("$("));
            let is_answer = command.starts_with("((")
                || parsed.runs_any(&["let", "read", "wait"])
                || (*code == 1 && is_captured(text, command) && parsed.runs_any(&ANSWERING));
            let is_failure = !is_answer && !is_outer && *code != BROKEN_PIPE;
            is_failure.then(|| Failure { command: command.clone(), code: *code })
        }
        TrapEvent::Pipe { codes, ran } => in_pipeline(&whole, codes, ran, output),
        TrapEvent::Job(_) | TrapEvent::Http(_) | TrapEvent::Clock(_) => None,
    })
}

/// The exit code after SIGPIPE, which only says that the reader has had enough.
const BROKEN_PIPE: i64 = 141;

/// Exit code 1 of these programs means "no". Before a pipe and in `$(…)`, it is no failure.
const ANSWERING: [&str; 8] = ["grep", "egrep", "fgrep", "rg", "pgrep", "pidof", "diff", "cmp"];

/// Whether the program of `command` stands in a `$(…)` of `text`.
fn is_captured(text: &str, command: &str) -> bool {
    let program = command.split(' ').next().unwrap_or(command);
    text.split("$(").skip(1).any(|rest| rest.contains(program))
}

fn in_pipeline(
    whole: &Command,
    codes: &[i64],
    ran: &[String],
    output: &[String],
) -> Option<Failure> {
    let is_reported = |elements: &Vec<Option<&[String]>>| {
        let simple = elements.iter().flatten().map(|words| stem(&words[0])).rev();
        elements.len() == codes.len() && simple.zip(ran.iter().rev()).all(|(a, b)| a == stem(b))
    };
    let elements = whole.untested_pipelines().into_iter().find(is_reported)?;
    // Programs that ignore SIGPIPE share no exit code for it.
    let has_lost_reader = output.iter().any(|it| it.contains("roken pipe") || it.contains("EPIPE"));
    // The code of the last element is that of the pipeline.
    elements.iter().zip(&codes[..codes.len() - 1]).find_map(|(words, code)| {
        let is_right = match (syntax::program((*words)?).0, *code) {
            (_, 0 | BROKEN_PIPE) | ("curl", 23) | ("timeout", 124) => true,
            (program, 1) if ANSWERING.contains(&program) => true,
            _ => has_lost_reader,
        };
        (!is_right).then_some(Failure { command: (*words)?.join(" "), code: *code })
    })
}

/// The start of a word, up to the first character that bash might print in another way.
fn stem(word: &str) -> &str {
    word.split(|c: char| !c.is_alphanumeric() && !"_-./".contains(c)).next().unwrap_or(word)
}
