//! The commands of a block, with the settings that decide how they run and are compared.

use std::time::Duration;

use super::step;
use super::syntax::Command;
use super::{Frame, MaskedFailure, Match, Pattern, Role, Step};

/// Commands and their expected output.
#[derive(Clone, Debug)]
pub struct Console {
    /// The commands in order.
    pub steps: Vec<Step>,
    /// Whether the block runs its commands to completion, starts a background command, or stops
    /// one.
    pub(crate) mode: Mode,
    /// How long the block repeats its commands that differ from the text.
    pub(crate) eventually: Option<Duration>,
    /// Whether an event comes before the block, so that a server may be out of reach.
    pub(crate) follows_event: bool,
    /// Time limit for each command.
    pub(crate) timeout: Duration,
    /// How output is compared.
    pub match_mode: Match,
    /// How standard error is shown.
    pub stderr: Stderr,
    /// Width and height of the terminal. `None` if the commands run without a terminal.
    pub(crate) terminal: Option<(u16, u16)>,
    /// Extract values from the output, for later commands.
    pub(crate) captures: Vec<Capture>,
    /// What a reader types when the commands ask, in this order.
    pub(crate) answers: Vec<String>,
    /// The lines that name a node, such as `web:`, if the block has several nodes.
    pub(crate) labels: Vec<String>,
    /// Whether the author wants no masked failures for this block.
    pub(crate) is_lenient: bool,
    pub(crate) page: Box<InPage>,
}

impl Console {
    /// The positions of the steps from which `eventually` can repeat the block. A dialogue is
    /// repeated as a whole. In a block that only types into a client, the last statement is apart.
    pub(crate) fn repeat_starts(&self) -> Vec<usize> {
        let mut starts = vec![0];
        for (number, [before, step]) in (1..).zip(self.steps.array_windows()) {
            // `echo $count` never changes unless `count=$(...)` runs again.
            let is_read = |name: &str| step.command.contains(name);
            let needs_before = before.command.contains("=$(")
                && Command::of(&before.command).assigned().any(is_read);
            if matches!(step.role, Role::Command | Role::Dialogue) && !needs_before {
                starts.push(number);
            }
        }
        if starts == [0] && self.client().is_some_and(|client| client.is_implied) {
            starts.extend(step::last_statement(&self.steps));
        }
        starts
    }

    /// How long the block repeats its commands, if it does.
    pub(crate) fn waiting_time(&self) -> Option<Duration> {
        self.eventually.filter(|_| self.mode == Mode::Run)
    }

    /// Whether a step must print some text. An empty output proves too little to count.
    pub(crate) fn compares(&self, step: &Step) -> bool {
        let has_text = |line: &String| {
            !self.labels.contains(line) && !matches!(line.trim(), "" | "..." | "[..]")
        };
        step.is_checked && step.expected.iter().any(has_text)
    }

    pub(crate) fn client(&self) -> Option<&Client> {
        self.page.client.as_ref()
    }

    /// The user of the shell, unless it is root.
    pub(crate) fn user(&self) -> Option<&str> {
        self.page.user.as_deref()
    }

    /// Parses expected lines of this block. `None` if one of them is invalid.
    pub(crate) fn pattern(&self, expected: &[String]) -> Option<Pattern> {
        let pattern = Pattern::parse(expected).ok()?;
        let skips_labels = matches!(self.match_mode, Match::Subset | Match::Unordered);
        Some(if skips_labels { pattern.for_each_node(&self.labels) } else { pattern })
    }
}

/// How the commands of a block are written in their page.
#[derive(Clone, Debug, Default)]
pub(crate) struct InPage {
    /// The user of the shell, unless it is root.
    pub(crate) user: Option<String>,
    /// Whether only a prompt names the user. Root then stands in on a node without that user.
    pub(crate) is_user_optional: bool,
    /// What the text shows, before anything runs.
    pub(crate) masked_failures: Vec<MaskedFailure>,
    /// Matches the prompt of a dialogue, at the start of a line.
    pub(crate) prompt: Option<regex::Regex>,
    /// The retired words `vary`.
    pub(crate) vary: Vec<regex::Regex>,
    /// Whether the directive has the retired word `split`.
    pub(crate) is_split: bool,
    /// Whether the directive says `match=exact`, so that even an empty output is compared.
    pub(crate) is_exact: bool,
    /// Whether prompts set the commands apart, so that output can stand between them.
    pub(crate) has_prompts: bool,
    /// Whether the code has only commands after `$ ` and their output, as a record has.
    pub(crate) is_plain_transcript: bool,
    /// The lines of a comment `expect` that stand for shown lines; see
    /// [`super::directives::patterns`].
    pub(crate) patterns: Vec<String>,
    /// The block with the directive `output`.
    pub(crate) output: Option<Frame>,
    /// The first and the last line of that block.
    pub(crate) output_span: Option<(usize, usize)>,
    /// The first and the last line of the comment `expect`.
    pub(crate) expectation: Option<(usize, usize)>,
    /// The first line of the code, unless further blocks come from the same code.
    pub(crate) code_start: Option<usize>,
    /// What the word `exit` means in a transcript.
    pub(crate) announced_failure: Option<Failure>,
    /// The program that the last lines of the block are typed into.
    pub(crate) client: Option<Client>,
}

/// The failure that a transcript shows, at any of its commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    /// `None` for any exit code.
    pub(crate) code: Option<i64>,
    /// Whether the failure may be in another part of a divided transcript.
    pub(crate) may_be_in_other_block: bool,
}

/// A program with a prompt, whose session can span several blocks.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) command: String,
    /// The value of the word `session`, which is empty without a name. `None` without the word.
    pub(crate) session: Option<String>,
    /// Whether the block lacks that command, so that it uses a running client if there is one.
    pub(crate) is_implied: bool,
    /// The position of the block at which the session starts.
    pub(crate) since: usize,
    /// Whether a later block continues the session.
    pub(crate) stays_open: bool,
}

impl Client {
    /// A client that one of the block's commands starts.
    pub(super) fn shown(command: &str) -> Client {
        let command = command.to_owned();
        // `sessions::join` sets the last two fields, once all blocks are known.
        Client { command, session: None, is_implied: false, since: 0, stays_open: false }
    }

    /// A client whose command the block does not show.
    pub(super) fn implied(command: &str, session: Option<String>) -> Client {
        Client { session, is_implied: true, ..Client::shown(command) }
    }
}

/// A value that later commands of the chapter refer to as `${NAME}`.
#[derive(Clone, Debug)]
pub(crate) struct Capture {
    /// The variable name: upper-case letters, digits and underscores.
    pub name: String,
    /// Its only group gives the value. Without a group, the value is the node that prints a match.
    pub(crate) regex: regex::Regex,
    /// Whether the page uses the value as a node.
    pub(crate) is_node: bool,
}

impl Capture {
    /// The value in a line that this node has printed.
    pub(crate) fn value_in<'t>(&self, line: &'t str, node: &'t str) -> Option<&'t str> {
        let found = self.regex.captures(line)?;
        if found.len() == 1 { Some(node) } else { Some(found.get(1)?.as_str()) }
    }
}

/// How a console block runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The block waits until its commands end.
    Run,
    /// Starts a background command with this name. The command's output must begin with the lines
    /// that the block expects.
    Start(String),
    /// Sends a signal to a background command and shows the rest of its output. The first part of
    /// the output appears in the block that started the command.
    Stop {
        /// The name that `bg=` gave to the background command.
        name: String,
        /// The signal to send: `INT` or `TERM`.
        signal: String,
    },
}

/// How a block shows standard error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stderr {
    /// Mixed with standard output, in the order written.
    #[default]
    Join,
    /// Standard error is shown after standard output, under the heading `stderr:`.
    Split,
    /// Discarded.
    Drop,
}

/// The heading line that separates standard error from standard output in a `stderr=split` block.
pub(crate) const STDERR_HEADING: &str = "stderr:";
