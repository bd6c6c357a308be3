//! The parts of a chapter as values.

use std::time::Duration;

use super::header::Header;
use super::pattern::Match;
use super::source::Source;
use crate::book::output::generated::Made;
use crate::book::problem::At;

/// A chapter, ready to run.
#[derive(Clone, Debug)]
pub(crate) struct Chapter {
    /// File stem or name of the example; the key of its records.
    pub(crate) name: String,
    /// The nodes, time and machine features that it needs.
    pub(crate) header: Header,
    /// Its text.
    pub(crate) source: Source,
    /// Its blocks in order.
    pub(crate) blocks: Vec<Block>,
    /// Every fence in order, including fences that are not blocks.
    pub(crate) fences: Vec<Fence>,
}

/// A fenced code block, as written in the chapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fence {
    /// Its first line.
    pub(crate) at: At,
    /// SHA-256 of its lines, head and body.
    pub(crate) digest: String,
}

/// One fence with attributes.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    /// Its opening fence.
    pub(crate) at: At,
    /// Indices in the chapter's lines of the opening and the closing fence.
    pub(crate) span: (usize, usize),
    /// Language: the first word.
    pub(crate) language: String,
    /// Stable key in the records. Only hidden blocks and files have none.
    pub(crate) id: Option<String>,
    /// SHA-256 of the fence, head and body.
    pub(crate) digest: String,
    /// Whether the block runs but is folded away on the page.
    pub(crate) hide: bool,
    /// The nodes or the machine where it acts.
    pub(crate) place: Place,
    /// Its action.
    pub(crate) action: Action,
}

/// Where a block acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// On the reader's machine. Only `cargo xtask ...` can run there.
    Host,
    /// In these nodes.
    Nodes(Vec<String>),
    /// In every node.
    All,
    /// Nowhere: a file that is only shown.
    Nowhere,
}

/// The action of a block.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    /// Runs commands.
    Console(Console),
    /// Shows a file of the repository and puts it into nodes.
    File(Shown),
    /// Draws the cluster from its live status.
    Topology {
        /// Text under the picture.
        caption: String,
    },
    /// Draws a timeline: when each resource of the nodes reached its state.
    Timeline {
        /// Text under the picture.
        caption: String,
    },
    /// Shows a table or picture that the agent generates.
    Made {
        /// The table or picture.
        made: Made,
        /// Text under it.
        caption: String,
    },
    /// Shows the time and the program versions of the book's last verification. Runs nothing.
    Provenance,
    /// Shown but not run, with the reason.
    NotRun(String),
}

/// Commands and their expected output.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    /// The commands in order.
    pub(crate) steps: Vec<Step>,
    /// Whether the commands run once, or start or stop a background command.
    pub(crate) mode: Mode,
    /// Repeat the commands for up to this time until the output matches.
    pub(crate) eventually: Option<Duration>,
    /// Time between repetitions.
    pub(crate) every: Duration,
    /// Time limit for each command.
    pub(crate) timeout: Duration,
    /// How output is compared.
    pub(crate) how: Match,
    /// How standard error is shown.
    pub(crate) stderr: Stderr,
    /// Width and height of the terminal, if the commands run on one.
    pub(crate) terminal: Option<(u16, u16)>,
    /// The value that later commands can use.
    pub(crate) capture: Option<Capture>,
}

/// A value that later commands of the chapter name as `${NAME}`.
#[derive(Clone, Debug)]
pub(crate) struct Capture {
    /// Upper-case letters, digits and underscores.
    pub(crate) name: String,
    /// Finds the value with its only capture group.
    pub(crate) regex: regex::Regex,
}

impl Capture {
    /// Finds the value in these lines.
    pub(crate) fn of(&self, lines: &[String]) -> Option<String> {
        let found = lines.iter().find_map(|line| self.regex.captures(line))?;
        found.get(1).map(|value| value.as_str().to_owned())
    }
}

/// How a console block runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The block waits until its commands end.
    Run,
    /// The command keeps running under this name. The expected lines are its first output.
    Start(String),
    /// Sends a signal to the named command and shows all output since the block that started it.
    Stop {
        /// The name.
        name: String,
        /// `INT` or `TERM`.
        signal: String,
    },
}

/// How a block shows standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stderr {
    /// Mixed with standard output, in the order written.
    Join,
    /// After standard output, below a separate line: [`SECOND`].
    Split,
    /// Discarded.
    Drop,
}

/// The line above standard error, in blocks that show the two streams separately.
pub(crate) const SECOND: &str = "stderr:";

/// One command with its expected output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// The command, with continuation lines joined by newlines. Empty in a block that stops a
    /// command.
    pub(crate) command: String,
    /// Index in the chapter's lines where the command is.
    pub(crate) line: usize,
    /// The expected lines.
    pub(crate) expected: Vec<String>,
    /// Index in the chapter's lines of the first expected line, or of the place for it.
    pub(crate) first: usize,
    /// The expected exit code; `None` for any.
    pub(crate) exit: Option<i64>,
}

/// A file that is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shown {
    /// Path from the repository's root.
    pub(crate) path: String,
    /// Path in the node.
    pub(crate) to: Option<String>,
    /// First and last line shown, counted from 1. `None` shows the whole file.
    pub(crate) lines: Option<(usize, usize)>,
}

impl Block {
    /// Its name in messages: the id, or its place in the chapter.
    pub(crate) fn label(&self) -> String {
        self.id.clone().unwrap_or_else(|| match &self.action {
            Action::File(file) => file.path.clone(),
            _ => format!("at line {}", self.at.line),
        })
    }

    /// A text that names where it acts, such as `h1, h2`.
    pub(crate) fn place_name(&self) -> String {
        match &self.place {
            Place::Host => "host".to_owned(),
            Place::Nodes(nodes) => nodes.join(", "),
            Place::All => "all nodes".to_owned(),
            Place::Nowhere => String::new(),
        }
    }
}
