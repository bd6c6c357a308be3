//! The data types of a parsed chapter.

use std::time::Duration;

use super::directives::sessions;
use super::syntax::{self, Command};
use super::{At, Clip, Figure, Header, Made, Match, Pattern, Rules, Source, node_values};

/// A chapter, ready to run.
#[derive(Clone, Debug)]
pub struct Chapter {
    /// The name of its record, such as `a-intro` for `a/intro.md`. Outside a book, its path.
    pub name: String,
    /// The settings from the chapter's header, such as its nodes and its time limit.
    pub header: Header,
    /// The chapter's text.
    pub source: Source,
    /// The blocks in order, with those that run before the page.
    pub blocks: Vec<Block>,
    /// The code that is neither in `blocks` nor evidently data.
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) rules: Rules,
    /// The files with its shared settings and its rules.
    pub(crate) settings_files: Vec<String>,
    /// Whether its book keeps its output in `verified/`. This changes nothing about what runs.
    pub(crate) is_recorded: bool,
}

impl Chapter {
    /// How many lines of the source are its own. The pages that run before a page follow them.
    pub(crate) fn own_lines(&self) -> usize {
        let origins = &self.source.origins;
        origins.partition_point(|at| at.file == origins[0].file)
    }

    /// The blocks without those of the shared settings and of earlier pages.
    pub(crate) fn own_blocks(&self) -> impl Iterator<Item = &Block> {
        let end = self.own_lines();
        self.blocks.iter().filter(move |block| block.span.0 < end)
    }

    /// Its own lines, with an empty one for each line of a block.
    pub fn prose(&self) -> Vec<String> {
        let mut lines = self.source.lines[..self.own_lines()].to_vec();
        for block in self.own_blocks() {
            lines[block.extent.0..=block.extent.1].fill(String::new());
        }
        lines
    }

    /// Whether the built page draws a block. Otherwise it keeps its look, and gets a label.
    pub(crate) fn redraws(&self, block: &Block) -> bool {
        match &block.action {
            Action::NotRun(_) => false,
            Action::Console(console) => {
                self.is_recorded && (block.hide || console.page.is_plain_transcript)
            }
            Action::File(shown) => self.is_recorded && !shown.is_inline,
            Action::Event { .. } => self.is_recorded,
            _ => true,
        }
    }
}

/// Commands that a reader would run, but a check does not.
#[derive(Clone, Debug)]
pub(crate) struct Skipped {
    pub(crate) at: At,
    /// The first of them.
    pub(crate) command: String,
    pub(crate) why: &'static str,
}

/// A sign that a block does not work for a reader, although its exit codes and its output are
/// right. It is a warning, or a failure in a strict check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MaskedFailure {
    /// The index of its line.
    pub(crate) line: usize,
    pub(crate) text: String,
    /// What the author can do.
    pub(crate) next: &'static str,
    /// Output that belongs to it.
    pub(crate) output: Vec<String>,
}

impl MaskedFailure {
    pub(crate) fn new(line: usize, text: String, next: &'static str) -> MaskedFailure {
        MaskedFailure { line, text, next, output: Vec::new() }
    }
}

/// A piece of code or a directive that the checker acts on.
#[derive(Clone, Debug)]
pub struct Block {
    /// The location of the opening fence.
    pub at: At,
    /// The line indices of the opening and the closing fence.
    pub span: (usize, usize),
    /// Its first and last line, with its directive, its expected output and its lines for plain
    /// Markdown.
    pub(crate) extent: (usize, usize),
    /// The index of the line at which readers see its code start. `None` if they see none.
    pub(crate) shown_at: Option<usize>,
    /// How the block is written.
    pub(crate) frame: Frame,
    /// The language after the opening fence, such as `console`.
    pub language: String,
    /// The name that the author has given it.
    pub id: Option<String>,
    /// Its name in a record: the ID, or else a part of the digest. `None` if it has no record.
    pub(crate) key: Option<String>,
    /// SHA-256 of all that decides its verdict. The values that it only shows do not count.
    pub(crate) digest: String,
    /// Mask values in its output. The expected lines are masked already.
    pub(crate) rules: Rules,
    /// Whether the block runs but is folded away on the page.
    pub hide: bool,
    /// The nodes or the machine that the block runs on.
    pub place: Place,
    /// Whether its directive names no node.
    pub(crate) has_default_place: bool,
    /// The block's action.
    pub action: Action,
}

/// The fence of a block, and the text inside it.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The text before the opening fence. In a list, this is the indentation or the item's marker.
    pub prefix: String,
    /// The backticks or tildes of the opening fence.
    pub(crate) mark: String,
    /// The lines between the fences, without the block's indentation.
    pub body: Vec<String>,
}

impl Frame {
    /// Indents a line as far as the block. An empty line stays empty.
    pub(crate) fn indented(&self, line: &str) -> String {
        let margin = self.prefix.replace(|c| !matches!(c, '>' | '\t'), " ");
        if line.is_empty() { margin.trim_end().to_owned() } else { margin + line }
    }
}

/// Where a block runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// On the reader's machine. Only `cargo xtask ...` can run there.
    Host,
    /// The block runs in these nodes. A captured value such as `${LEADER}` may stand for a name.
    Nodes(Vec<String>),
    /// The block runs in every node.
    All,
    /// In every node that is on. Only the run knows which, because a captured value is off.
    Running,
    /// In the first node that is neither off nor cut off, after a fault of a captured value.
    Survivor,
    /// The block is only displayed and never runs.
    Nowhere,
}

impl Place {
    /// Its nodes, in a cluster that has `all`. A run first fills in the captured values.
    pub(crate) fn nodes(&self, all: &[String]) -> Vec<String> {
        match self {
            Place::All | Place::Running => all.to_vec(),
            Place::Survivor => all.iter().take(1).cloned().collect(),
            Place::Nodes(nodes) => nodes.clone(),
            Place::Host | Place::Nowhere => Vec::new(),
        }
    }

    /// Whether only a run can tell its nodes.
    pub(crate) fn depends_on_run(&self) -> bool {
        match self {
            Place::Nodes(nodes) => nodes.iter().any(|node| node_values::is_value(node)),
            Place::Running | Place::Survivor => true,
            Place::Host | Place::All | Place::Nowhere => false,
        }
    }
}

/// The action of a block.
#[derive(Clone, Debug)]
pub enum Action {
    /// Runs commands.
    Console(Console),
    /// Shows a file of the repository and optionally copies it to nodes.
    File(Shown),
    /// Makes something happen to nodes, such as a loss of power.
    Event {
        /// What happens.
        event: lab::Event,
        /// The event as the chapter writes it.
        words: String,
        /// Whether new nodes replace the old ones. For their processes, that is like `event`, a
        /// restart of all nodes.
        is_reset: bool,
    },
    /// Draws the state of the nodes, with roles and arrows that the author names.
    Figure(Figure),
    /// Draws the cluster from its live status.
    Topology {
        /// Text under the figure.
        caption: String,
    },
    /// Draws a timeline that shows when each resource on each node reached its current state.
    Timeline {
        /// Text under the figure.
        caption: String,
    },
    /// Plays what has happened in the cluster during some of the blocks before this one.
    Recording(Clip),
    /// Plays the recording of another block, which may be in another chapter. Runs nothing.
    Replay {
        /// The ID of that block.
        of: String,
        /// Text under the figure.
        caption: String,
    },
    /// Shows something that the agent generates: a table, or a figure of a graph.
    Made {
        /// Which table or figure the block shows.
        made: Made,
        /// Text under the table or figure.
        caption: String,
    },
    /// Shows when the book was last verified, and with which program versions. Runs nothing.
    Provenance,
    /// Shows the block without running it. The string gives the reason.
    NotRun(String),
}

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
    pub how: Match,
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
    pub(crate) failure: Option<Failure>,
    /// The program that the last lines of the block are typed into.
    pub(crate) client: Option<Client>,
}

/// The failure that a transcript shows, at any of its commands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failure {
    /// `None` for any exit code.
    pub(crate) code: Option<i64>,
    /// Whether the failure may be in another part of a divided transcript.
    pub(crate) may_be_elsewhere: bool,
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
            starts.extend(sessions::last_statement(&self.steps));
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
        let skips_labels = matches!(self.how, Match::Subset | Match::Unordered);
        Some(if skips_labels { pattern.for_each_node(&self.labels) } else { pattern })
    }
}

/// A value that later commands of the chapter refer to as `${NAME}`.
#[derive(Clone, Debug)]
pub struct Capture {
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
    /// Standard error is shown after standard output, under the heading `stderr:` (`SECOND`).
    Split,
    /// Discarded.
    Drop,
}

/// The heading line that separates standard error from standard output in a `stderr=split` block.
pub(crate) const SECOND: &str = "stderr:";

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

/// A repository file that a block displays on the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shown {
    /// The path from the project's root. For an inline file, only a name for messages.
    pub path: String,
    /// Whether the block of a page holds the text, so that the project has no such file.
    pub(crate) is_inline: bool,
    /// The destination path, if the file is copied to nodes.
    pub to: Option<String>,
    /// First and last line shown, counted from 1. `None` shows the whole file.
    pub lines: Option<(usize, usize)>,
    /// The mode of the copy, in octal digits.
    pub(crate) mode: Option<String>,
    /// The owner of the copy, as `USER` or `USER:GROUP`.
    pub(crate) owner: Option<String>,
    /// What happens to the text that the destination has.
    pub(crate) saving: Saving,
}

/// How a block gets into a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Saving {
    #[default]
    Whole,
    Append,
    /// In place of the lines that match this regular expression.
    ReplaceMatch(String),
    /// Each line in place of the one that starts with the same word, or else at the end.
    ReplaceSettings,
}

impl Action {
    /// Whether running the action gives something to record.
    pub(crate) fn has_output(&self) -> bool {
        !self.is_idle() && !matches!(self, Action::File(_) | Action::Event { .. })
    }

    /// Whether the action needs no nodes, and never runs.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self, Action::NotRun(_) | Action::Provenance | Action::Replay { .. })
    }
}

impl Block {
    /// The commands, if the block has any.
    pub(crate) fn console(&self) -> Option<&Console> {
        match &self.action {
            Action::Console(console) => Some(console),
            _ => None,
        }
    }

    /// The packages that its commands install with apt.
    pub(crate) fn installed_packages(&self) -> Vec<String> {
        let mut names = Vec::new();
        for step in self.console().into_iter().flat_map(|console| &console.steps) {
            for words in Command::of(&step.command).calls() {
                names.extend(syntax::installed_packages(words).map(str::to_owned));
            }
        }
        names
    }

    /// Whether one of its commands must print some text.
    pub(crate) fn compares_output(&self) -> bool {
        self.console().is_some_and(|console| console.steps.iter().any(|it| console.compares(it)))
    }

    /// The block's name in messages: its ID, or else its own page and line.
    pub fn label(&self) -> String {
        self.id.clone().unwrap_or_else(|| match &self.action {
            Action::File(file) if !file.is_inline => file.path.clone(),
            Action::Event { words, .. } => format!("{words} ({})", self.at),
            _ => self.at.to_string(),
        })
    }

    /// Its ID on a built page.
    pub(crate) fn anchor(&self) -> String {
        let name = self.key.as_ref().or(self.id.as_ref());
        name.cloned().unwrap_or_else(|| format!("at-line-{}", self.at.line))
    }

    /// The first line of the block's first command, or what else the block does.
    pub(crate) fn first_command(&self) -> String {
        let text = match &self.action {
            Action::Console(Console { mode: Mode::Stop { name, .. }, .. }) => {
                &format!("stop {name}")
            }
            Action::Console(console) => console.steps.first().map_or("", |step| &step.command),
            Action::File(shown) => shown.to.as_ref().unwrap_or(&shown.path),
            Action::Event { words, .. } => words,
            Action::NotRun(_) => &super::markup::first_command(&self.frame.body),
            _ => "",
        };
        text.lines().next().unwrap_or_default().to_owned()
    }

    /// Whether the page shows a result of the block, which therefore needs a record.
    pub(crate) fn has_result(&self) -> bool {
        !self.hide && self.action.has_output()
    }

    /// Describes where the block runs, for example `h1, h2`.
    pub(crate) fn place_name(&self) -> String {
        match &self.place {
            Place::Host => "host".to_owned(),
            Place::Nodes(nodes) => {
                Vec::from_iter(nodes.iter().map(|node| node_values::in_sentence(node))).join(", ")
            }
            Place::All => "all nodes".to_owned(),
            Place::Running => "all remaining nodes".to_owned(),
            Place::Survivor => "a remaining node".to_owned(),
            Place::Nowhere => String::new(),
        }
    }
}
