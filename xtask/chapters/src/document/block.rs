//! Defines the [`Block`], the unit that the checker runs, judges and renders.
//!
//! [`super::directives`] creates the blocks from a page's code and directives. A block combines an
//! [`Action`], such as running commands or saving a file, with the [`Place`] where that happens. It
//! also remembers its lines in the page, so that `accept` and the build can replace them. All line
//! indices count from 0, in the chapter's [`super::Source`].

use super::syntax::{self, Command};
use super::{At, Clip, Console, Figure, Frame, Made, Mode, Rules, markup, node_values};

/// A piece of code, or a directive without code, that the checker acts on.
#[derive(Clone, Debug)]
pub struct Block {
    /// The location of the block's first line, for messages.
    pub at: At,
    /// The indices of the first and the last line, which usually are the two fences.
    pub span: (usize, usize),
    /// Like `span`, but including the directive, the expected output, and the lines that only plain
    /// Markdown shows.
    pub(crate) extent: (usize, usize),
    /// The index of the line at which the visible code starts. `None` if readers see no code.
    pub(crate) shown_at: Option<usize>,
    /// The fence and the text inside it.
    pub(crate) frame: Frame,
    /// The language after the opening fence, such as `console`.
    pub language: String,
    /// The name that the author has chosen with `id=`.
    pub id: Option<String>,
    /// Identifies the block in the chapter's record: the ID, or else a part of the digest. `None`
    /// if the block's output is not recorded.
    pub(crate) key: Option<String>,
    /// SHA-256 of everything that decides the block's verdict. Example values that the page only
    /// displays do not count.
    pub(crate) digest: String,
    /// The redaction rules that mask values in the output. The expected lines are masked already.
    pub(crate) rules: Rules,
    /// Whether the block runs but is folded away on the page.
    pub hide: bool,
    /// The nodes or the machine that the block runs on.
    pub place: Place,
    /// Whether `place` is a default, because the directive names no node.
    pub(crate) has_default_place: bool,
    /// What the checker does when it reaches the block.
    pub action: Action,
}

impl Block {
    /// The index of the first line of `span`.
    pub(crate) fn first_line(&self) -> usize {
        self.span.0
    }

    /// The index of the last line of `span`.
    pub(crate) fn last_line(&self) -> usize {
        self.span.1
    }

    /// The commands, if the block has any.
    pub(crate) fn console(&self) -> Option<&Console> {
        match &self.action {
            Action::Console(console) => Some(console),
            _ => None,
        }
    }

    /// Whether one of the commands must print some text.
    pub(crate) fn compares_output(&self) -> bool {
        let Some(console) = self.console() else { return false };
        console.steps.iter().any(|step| console.compares(step))
    }

    /// Whether the page shows a result of the block, which therefore needs a record.
    pub(crate) fn has_result(&self) -> bool {
        !self.hide && self.action.has_output()
    }

    /// The packages that the commands install with apt.
    pub(crate) fn installed_packages(&self) -> Vec<String> {
        let Some(console) = self.console() else { return Vec::new() };

        let mut packages = Vec::new();
        for step in &console.steps {
            for call in Command::of(&step.command).calls() {
                packages.extend(syntax::installed_packages(call).map(str::to_owned));
            }
        }
        packages
    }

    /// The block's name in messages: its ID if it has one, and usually its location otherwise.
    pub fn label(&self) -> String {
        if let Some(id) = &self.id {
            return id.clone();
        }
        match &self.action {
            Action::File(file) if !file.is_inline => file.path.clone(),
            Action::Event { words, .. } => format!("{words} ({})", self.at),
            _ => self.at.to_string(),
        }
    }

    /// The block's HTML ID on a built page.
    pub(crate) fn anchor(&self) -> String {
        match self.key.as_ref().or(self.id.as_ref()) {
            Some(name) => name.clone(),
            None => format!("at-line-{}", self.at.line),
        }
    }

    /// A summary in one line: the start of the first command, or else the file or the event.
    pub(crate) fn first_command(&self) -> String {
        let text = match &self.action {
            Action::Console(Console { mode: Mode::Stop { name, .. }, .. }) => {
                &format!("stop {name}")
            }
            Action::Console(console) => console.steps.first().map_or("", |step| &step.command),
            Action::File(file) => file.to.as_ref().unwrap_or(&file.path),
            Action::Event { words, .. } => words,
            Action::NotRun(_) => &markup::first_command(&self.frame.body),
            _ => "",
        };
        text.lines().next().unwrap_or_default().to_owned()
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

/// What the checker does for a block.
#[derive(Clone, Debug)]
pub enum Action {
    /// Runs commands.
    Console(Console),
    /// Shows a file of the repository and optionally copies it to nodes.
    File(Shown),
    /// Injects a fault into nodes or ends one, such as a loss of power.
    Event {
        /// The kind of event, and the nodes that it affects.
        event: lab::Event,
        /// The event as the chapter writes it.
        words: String,
        /// Whether new nodes replace the old ones. `event` is then a restart of all nodes, which
        /// has the same effect on their processes.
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
    /// Plays an animation of the cluster's state during some of the earlier blocks.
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

impl Action {
    /// Whether the action produces output that a record can hold.
    pub(crate) fn has_output(&self) -> bool {
        !self.never_runs() && !matches!(self, Action::File(_) | Action::Event { .. })
    }

    /// Whether the action needs no nodes, and never runs.
    pub(crate) fn never_runs(&self) -> bool {
        matches!(self, Action::NotRun(_) | Action::Provenance | Action::Replay { .. })
    }
}

/// Where a block runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// On the reader's machine. Only `cargo xtask ...` can run there.
    Host,
    /// On these nodes. A captured value such as `${LEADER}` may stand for a name.
    Nodes(Vec<String>),
    /// On every node.
    All,
    /// On every node that is still running. An event has stopped a node that a captured value
    /// names, so only the run knows which nodes remain.
    Running,
    /// On the first node that is neither stopped nor partitioned, after a fault has hit a node that
    /// a captured value names.
    Survivor,
    /// The block is only displayed and never runs.
    Nowhere,
}

impl Place {
    /// Selects the nodes from those of a cluster. The runner fills in captured values beforehand.
    pub(crate) fn nodes(&self, cluster_nodes: &[String]) -> Vec<String> {
        match self {
            Place::All | Place::Running => cluster_nodes.to_vec(),
            Place::Survivor => cluster_nodes.iter().take(1).cloned().collect(),
            Place::Nodes(nodes) => nodes.clone(),
            Place::Host | Place::Nowhere => Vec::new(),
        }
    }

    /// Whether the nodes are known only at run time.
    pub(crate) fn depends_on_run(&self) -> bool {
        match self {
            Place::Nodes(nodes) => nodes.iter().any(|node| node_values::is_value(node)),
            Place::Running | Place::Survivor => true,
            Place::Host | Place::All | Place::Nowhere => false,
        }
    }
}

/// A file that a block displays on the page, saves on nodes, or both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shown {
    /// The path from the project's root. For an inline file, only a name for messages.
    pub path: String,
    /// Whether the text exists only in the page, and not as a file of the project.
    pub(crate) is_inline: bool,
    /// The destination path, if the file is copied to nodes.
    pub to: Option<String>,
    /// First and last line shown, counted from 1. `None` shows the whole file.
    pub lines: Option<(usize, usize)>,
    /// The mode of the copy, in octal digits.
    pub(crate) mode: Option<String>,
    /// The owner of the copy, as `USER` or `USER:GROUP`.
    pub(crate) owner: Option<String>,
    /// What happens to the existing content of the destination.
    pub(crate) saving: WriteMode,
}

/// How the text of a block is written to its destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum WriteMode {
    /// In place of the whole content.
    #[default]
    Whole,
    /// After the existing content.
    Append,
    /// In place of the lines that match this regular expression.
    ReplaceMatch(String),
    /// Each line in place of the one that starts with the same word, or else at the end.
    ReplaceSettings,
}
