//! One command of a block, with the exit code and the output that the page expects of it.

use super::databases::ends_statement;

/// One command with its expected output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The command, with continuation lines joined by newlines. A `stop` block only ends a
    /// background process, so its command is empty.
    pub command: String,
    /// The line index of the command.
    pub line: usize,
    /// The expected lines.
    pub expected: Vec<String>,
    /// The line index at which the expected output starts. If no output is expected, this is the
    /// index at which the output would start.
    pub first: usize,
    /// The expected exit code; `None` for any.
    pub exit: Option<i64>,
    pub(crate) role: Role,
    /// False if a page shows no output, so that only the exit code counts.
    pub(crate) is_checked: bool,
    pub(crate) layout: Layout,
    /// The lines of a page after the expected ones, which need not be printed.
    pub(crate) remarks: Vec<String>,
}

impl Step {
    /// A command of one line that succeeds and prints nothing.
    pub(crate) fn new(command: String, line: usize) -> Step {
        let (expected, remarks) = Default::default();
        let (first, role) = (line + 1, Role::Command);
        Step {
            command,
            line,
            expected,
            first,
            exit: Some(0),
            role,
            is_checked: true,
            layout: Layout::Visible,
            remarks,
        }
    }

    /// The step that has the output of this step and all before it.
    pub(crate) fn whole_output(&self, layout: Layout) -> Step {
        Step { role: Role::Output, exit: None, layout, ..self.clone() }
    }

    /// The index of the source line that holds an expected line.
    pub(crate) fn line_of(&self, expected: usize) -> usize {
        if self.layout == Layout::HiddenList { self.first } else { self.first + expected }
    }

    /// Whether the expected output has more than wildcards.
    pub(crate) fn expects_text(&self) -> bool {
        self.expected.iter().any(|line| !matches!(line.trim(), "" | "..." | "[..]"))
    }
}

/// Where the expected lines of a step are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    Visible,
    /// In the lines of a comment.
    Hidden,
    /// In a comment of one line.
    HiddenList,
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Command,
    /// A command that the next steps type into.
    Dialogue,
    /// A line for that command.
    Typed,
    /// Runs nothing, and has the output of all steps before it.
    Output,
}

/// After one of these lines, no block can continue the session.
const LAST_LINES: [&str; 8] = ["exit", "quit", "logout", "\\q", ":q", ":quit", ".quit", ".exit"];

/// Whether the client is still at its prompt after these steps.
pub(crate) fn is_left_open(steps: &[Step]) -> bool {
    let Some(last) = steps.iter().rfind(|step| step.role != Role::Output) else { return false };
    let line = last.command.trim().trim_end_matches([';', '(', ')']).to_lowercase();
    last.role == Role::Typed && !LAST_LINES.contains(&line.as_str())
}

/// The position of the line at which the last statement starts, if the client can take it again.
pub(crate) fn last_statement(steps: &[Step]) -> Option<usize> {
    let is_typed = |step: &Step| step.role == Role::Typed && !step.command.trim().is_empty();
    let last = steps.iter().rposition(is_typed).filter(|_| is_left_open(steps))?;
    if !ends_statement(&steps[last].command) {
        return Some(last);
    }
    let is_complete = |step: &Step| step.role != Role::Typed || ends_statement(&step.command);
    Some(steps[..last].iter().rposition(is_complete)? + 1)
}
