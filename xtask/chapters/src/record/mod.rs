//! What a run observes, and its stored form: the record of a chapter in `verified/CHAPTER.json`.
//!
//! A record changes only when its chapter does. Keep the struct fields in this file in alphabetical
//! order, because the JSON keys are written in the same order.

pub(crate) mod check;
pub(crate) mod generated;
pub(crate) mod help;
mod observed;
mod processes;
pub(crate) mod real;
pub(crate) mod recording;
pub(crate) mod software;
pub(crate) mod timeline;
pub(crate) mod topology;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::observed::{
    Answer, Figures, InstalledPackage, Observed, Outputs, Seen, Sign, StepPlace, Unit,
};
pub(crate) use self::processes::{NodeClock, Orphan, RunningProcess};
pub(crate) use self::real::Line;
use crate::document::{Block, Header, Rules, digest, sum};
use lab::surroundings::Hint;

/// The format of a record. `convert` migrates the formats 2 and 3, whose digests cover braces.
pub(crate) const SCHEMA: u32 = 4;

/// The recorded output of a chapter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChapterRecord {
    /// The blocks, in the order of the chapter.
    pub blocks: Vec<BlockRecord>,
    /// The chapter's name.
    pub chapter: String,
    /// Digests of all blocks, in order, also of those that have no output.
    pub(crate) fences: Vec<String>,
    /// Every file that the chapter shows or uploads, by path.
    pub files: BTreeMap<String, FileRecord>,
    /// The nodes that the chapter ran on, and their software. Older records do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) nodes: Option<String>,
    /// The version of the file format; see [`SCHEMA`].
    pub(crate) schema: u32,
}

impl ChapterRecord {
    /// The record of one block.
    pub(crate) fn of(&self, block: &Block) -> Option<&BlockRecord> {
        self.blocks.iter().find(|own| Some(&own.id) == block.key.as_ref())
    }

    /// Whether the chapter was recorded on other nodes than this header asks for.
    pub(crate) fn has_other_nodes(&self, header: &Header) -> bool {
        self.nodes.as_ref().is_some_and(|own| *own != nodes(header))
    }
}

/// The recorded output of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlockRecord {
    /// The block's digest at the time of the recording.
    pub fence: String,
    /// See [`Block::key`].
    pub id: String,
    /// Where the block ran.
    pub node: String,
    /// A digest of the field `steps`. A mismatch shows that someone has edited the recording by
    /// hand.
    pub output: String,
    /// The names of the redaction rules that matched the block's output.
    pub rules: Vec<String>,
    /// The commands in order.
    pub steps: Vec<StepRecord>,
}

/// The result of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepRecord {
    /// The output with colours. Empty unless the command ran on a terminal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) coloured: Vec<String>,
    /// The command as written in the chapter.
    pub command: String,
    /// The command's exit code.
    pub exit: i64,
    /// The indices of the lines that name the nodes whose output follows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) labels: Vec<usize>,
    /// The output.
    pub(crate) lines: Vec<String>,
    /// The parts of the output that can differ between runs, each as `LINE:START..END`. The numbers
    /// count lines and bytes from 0, in `coloured` if that is not empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) varies: Vec<String>,
}

/// The content of a file at the time when the chapter's output was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileRecord {
    /// SHA-256 of the whole file.
    pub(crate) digest: String,
    /// The file's lines, kept to show a diff when the file changes.
    pub lines: Vec<String>,
}

impl FileRecord {
    /// Records the text of a file.
    #[cfg(test)]
    pub(crate) fn of(text: &str) -> FileRecord {
        FileRecord::of_bytes(text.as_bytes(), true)
    }

    /// Records a file. Keeps its lines only if a page shows them.
    pub(crate) fn of_bytes(bytes: &[u8], is_shown: bool) -> FileRecord {
        let text = str::from_utf8(bytes).ok().filter(|_| is_shown).unwrap_or_default();
        FileRecord { digest: sum(bytes), lines: text.lines().map(str::to_owned).collect() }
    }
}

/// Whether a page can show these bytes.
pub(crate) fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok() && !bytes.contains(&0)
}

impl BlockRecord {
    /// Whether the output has a value that a rule now hides.
    pub(crate) fn has_secret(&self, rules: &Rules) -> bool {
        self.steps.iter().any(|step| {
            let lines = step.lines.iter().enumerate();
            let mut printed =
                lines.filter(|(at, line)| !step.labels.contains(at) && *line != "...");
            printed.any(|(_, line)| rules.hides(line))
        })
    }

    /// Computes the digest for the `output` field.
    pub(crate) fn output_digest(steps: &[StepRecord]) -> String {
        let parts = steps.iter().flat_map(|step| {
            let head = format!("{}\u{0}{}", step.command, step.exit);
            let lines = step.lines.iter().chain(&step.coloured).cloned();
            std::iter::once(head).chain(lines)
        });
        digest(&parts.collect::<Vec<_>>())
    }
}

/// Parses a record file. If the file is invalid, the error says why.
pub(crate) fn parse(text: &str) -> Result<ChapterRecord, String> {
    let record: ChapterRecord = serde_json::from_str(text).map_err(|error| error.to_string())?;
    match record.schema {
        SCHEMA => Ok(record),
        2 | 3 => Err(format!("the record is from before comments; run `{} convert`", Hint::Book)),
        other => Err(format!(
            "the record has schema {other}, but this tool needs {SCHEMA}; record the chapter again \
             with {}",
            Hint::Accept
        )),
    }
}

/// The text of a record file.
pub(crate) fn print(record: &ChapterRecord) -> String {
    let mut text = serde_json::to_string_pretty(record).unwrap_or_default();
    text.push('\n');
    text
}

/// Describes the nodes for a record, such as "web, db with Debian 13 and nginx".
pub(crate) fn nodes(header: &Header) -> String {
    let software = software::listed(&software::of_image(header, &|_| None));
    format!("{} with {software}", header.names.join(", "))
}

/// The files shown in chapters, keyed by their paths.
pub(crate) type Files = BTreeMap<String, FileRecord>;
