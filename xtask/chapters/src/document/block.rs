//! The data types of a parsed chapter.

use super::syntax::{self, Command};
use super::{At, Clip, Console, Figure, Frame, Made, Mode, Rules, markup, node_values};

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
            Action::NotRun(_) => &markup::first_command(&self.frame.body),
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
