//! Splits a script or a transcript into its commands.

use regex::Regex;

use crate::chapter::block::{Role, Step};
use crate::chapter::markup::{Part, is_remark};
use crate::chapter::syntax::Command;

/// The steps of a block. An error has the index of its line.
pub(super) fn of(code: &Part, prompt: Option<&Regex>) -> Result<Vec<Step>, (usize, &'static str)> {
    let is_transcript = code.is_transcript();
    let mut steps: Vec<Step> = Vec::new();
    let mut lines = (code.span.0 + 1..).zip(&code.frame.body);
    while let Some((index, line)) = lines.next() {
        let start = match is_transcript {
            true => line.strip_prefix("$ ").filter(|rest| !rest.trim().is_empty()),
            false => Some(line.as_str()).filter(|line| !is_remark(line)),
        };
        if let Some(start) = start {
            let (mut step, mut command) = (Step::new(start.to_owned(), index), Command::of(start));
            while command.is_open() {
                let (index, line) = lines.next().ok_or((
                    index,
                    "the command is not complete; close its quote, bracket, loop or here-document",
                ))?;
                let bare = line.strip_prefix("> ").or((line == ">").then_some(""));
                let line = bare.filter(|_| is_transcript).unwrap_or(line);
                command.read(line);
                step.command.extend(["\n", line]);
                step.first = index + 1;
            }
            steps.last_mut().into_iter().for_each(|before| trim(before, true));
            steps.push(step);
        } else if let Some(before) = steps.last_mut().filter(|_| is_transcript) {
            let Some(typed) = prompt.and_then(|prompt| typed(prompt, line)) else {
                before.expected.push(line.clone());
                continue;
            };
            // The exit code of a dialogue belongs to its last line.
            before.exit = None;
            if before.role == Role::Command {
                before.role = Role::Dialogue;
            }
            steps.push(Step { role: Role::Typed, ..Step::new(typed.to_owned(), index) });
        }
    }
    steps.iter_mut().for_each(|step| trim(step, false));
    let shows_output = steps.iter().any(|step| !step.expected.is_empty());
    steps.iter_mut().for_each(|step| step.is_checked = shows_output);
    let none = "the block has only comments; start commands with `$ `, or mark it with `skip`";
    if steps.is_empty() { Err((code.span.0, none)) } else { Ok(steps) }
}

/// The text after a prompt. Editors remove the space after a prompt that stands alone.
fn typed<'l>(prompt: &Regex, line: &'l str) -> Option<&'l str> {
    let end = prompt.find(&format!("{line} "))?.end();
    Some(line.get(end..).unwrap_or_default())
}

/// Drops the lines around an output that need not be printed.
pub(super) fn trim(step: &mut Step, is_before_command: bool) {
    let is_optional = |line: &mut String| {
        matches!(line.trim(), "" | "$") || (is_before_command && line.starts_with("# "))
    };
    while let Some(line) = step.expected.pop_if(is_optional) {
        step.remarks.push(line);
    }
    let empty = step.expected.iter().take_while(|line| line.trim().is_empty()).count();
    step.expected.drain(..empty);
    step.first += empty;
}
