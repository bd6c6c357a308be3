//! What the server and the worker tell each other, as one line of JSON each. Both are the same
//! program, and nothing is stored, so the format has no version.

use serde::{Deserialize, Serialize};

/// The server's first message.
#[derive(Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// See [`super::Outline::path`].
    pub path: String,
    /// See [`super::Outline::digest`].
    pub digest: String,
    /// The name for the cluster.
    pub cluster: String,
}

/// A further message of the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Runs a block, after the earlier orders of this kind.
    Block {
        /// Its position in the chapter.
        index: usize,
        /// What the reader has changed.
        edit: Edit,
    },
    /// Reads the file of the block at this position. The answers come in the same order.
    OpenFile(usize),
    /// Runs the reader's own command at once.
    Typed {
        /// The nodes that run it, one after the other.
        nodes: Vec<String>,
        /// The text for the shell.
        command: String,
    },
    /// Causes an event such as `kill h1`, for a button of the picture.
    Event(Vec<String>),
    /// Stops a typed command, or the repetitions of a block.
    Stop(Job),
}

/// The reader's changes to a block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edit {
    /// Their version of the file or of the commands.
    pub text: Option<String>,
    /// See [`OpenedFile::base`].
    pub base: Option<String>,
    /// Whether they have agreed to lose the changes in the node's file.
    pub overwrites: bool,
}

/// A file for the editor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedFile {
    /// The text to edit.
    pub text: String,
    /// The node's file when the editor was opened. Apply keeps what has changed there since.
    pub base: String,
}

/// `None` if the editor has to start with the book's text. The error is a sentence for the reader.
pub type Opened = Result<Option<OpenedFile>, String>;

/// Something that has output and a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Job {
    /// The block at this position.
    Block(usize),
    /// The latest typed command.
    Typed,
}

/// A message of the worker.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The nodes can run blocks.
    Ready,
    /// One more line of output.
    Printed(Job, Line),
    /// The whole output of the latest attempt of a block that waits for its expected output.
    Repeated(Job, Vec<Line>),
    /// The job is over. A command in the background may still print.
    Finished(Job, Verdict),
    /// The answer to [`Order::OpenFile`].
    Opened(Opened),
    /// The result of an event.
    Caused(Result<(), String>),
}

/// A line that the page shows as text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", content = "text", rename_all = "snake_case")]
pub enum Line {
    /// A command that runs.
    Command(String),
    /// The name of a node, or a remark of the tour.
    Label(String),
    /// What a command has printed.
    Output(String),
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The sign beside the block.
    pub mark: Mark,
    /// The same for people, with the cause of a failure.
    pub sentence: String,
    /// The difference from the book, line by line.
    pub difference: Vec<String>,
    /// What is wrong with an edited file.
    pub mistakes: Vec<Mistake>,
    /// Whether the nodes have got a file, even one with mistakes.
    pub is_saved: bool,
}

impl Verdict {
    /// A verdict without details.
    pub fn new(mark: Mark, sentence: impl Into<String>) -> Verdict {
        Verdict {
            mark,
            sentence: sentence.into(),
            difference: Vec::new(),
            mistakes: Vec::new(),
            is_saved: false,
        }
    }
}

/// The kinds of [`Verdict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mark {
    /// It has worked, with the output that the book expects.
    Passed,
    /// It has worked, with another output.
    Differs,
    /// It has not worked.
    Failed,
    /// The block has not run, because the reader's edits would be lost.
    Conflict,
}

/// A finding of `quorate check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mistake {
    /// The line in the edited file, from 1. `None` if the finding is in another file.
    pub line: Option<usize>,
    /// False for a warning.
    pub is_error: bool,
    /// The message, with its advice.
    pub text: String,
}
