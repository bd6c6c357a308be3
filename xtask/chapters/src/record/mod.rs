//! Defines the results of a run, and their stored form.
//!
//! The runner returns a [`ChapterResult`], which the judge compares with the page. The subcommand
//! `accept` stores its output and exit codes as the chapter's *record*, a [`ChapterRecord`] in
//! `verified/CHAPTER.json`.
//!
//! The book is built from the records, so building it needs no nodes. Digests tie a record to the
//! text that produced it, and a record whose digests no longer match is *stale*.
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
    Answer, BlockResult, ChapterResult, Figures, InstalledPackage, Outputs, StepPlace, TrapEvent,
    Unit,
};
pub(crate) use self::processes::{NodeClock, Orphan, RunningProcess};
pub(crate) use self::real::Line;
use crate::document::{Block, Header, Rules, digest, sum};
use lab::surroundings::Hint;

/// The version of the record format. `convert` migrates the versions 2 and 3, which date from when
/// directives stood in braces after a fence.
pub(crate) const SCHEMA: u32 = 4;

/// Parses a record file. The error for another format says how to update the file.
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

/// Formats a record as the text of its file.
pub(crate) fn print(record: &ChapterRecord) -> String {
    let mut text = serde_json::to_string_pretty(record).unwrap_or_default();
    text.push('\n');
    text
}

/// The recorded output of a chapter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChapterRecord {
    /// The blocks that have output, in the order of the chapter.
    pub blocks: Vec<BlockRecord>,
    /// The chapter's name.
    pub chapter: String,
    /// The digests of all blocks in order, including the blocks that have no output.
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
    /// Finds the record of a block by its key. The record may be stale.
    pub(crate) fn of_block(&self, block: &Block) -> Option<&BlockRecord> {
        self.blocks.iter().find(|record| Some(&record.id) == block.key.as_ref())
    }

    /// Whether the chapter was recorded on other nodes than this header asks for.
    pub(crate) fn has_other_nodes(&self, header: &Header) -> bool {
        self.nodes.as_ref().is_some_and(|recorded| *recorded != describe_nodes(header))
    }
}

/// The recorded output of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BlockRecord {
    /// The [`Block::digest`] at the time when the output was recorded.
    pub fence: String,
    /// See [`Block::key`].
    pub id: String,
    /// Where the block ran.
    pub node: String,
    /// A digest of the field `steps`. A mismatch shows that someone has edited the record by
    /// hand.
    pub output: String,
    /// The names of the redaction rules that matched the block's output.
    pub rules: Vec<String>,
    /// The commands in order.
    pub steps: Vec<StepRecord>,
}

impl BlockRecord {
    /// Whether the recorded output has a value that the current redaction rules would hide.
    pub(crate) fn has_secret(&self, rules: &Rules) -> bool {
        for step in &self.steps {
            for (index, line) in step.lines.iter().enumerate() {
                // Node labels such as `web:`, and `...`, come from the checker, not the command.
                let is_output = !step.labels.contains(&index) && line != "...";
                if is_output && rules.finds_secret(line) {
                    return true;
                }
            }
        }
        false
    }

    /// Computes the digest for the field `output`.
    pub(crate) fn output_digest(steps: &[StepRecord]) -> String {
        let mut parts = Vec::new();
        for step in steps {
            parts.push(format!("{}\u{0}{}", step.command, step.exit));
            parts.extend_from_slice(&step.lines);
            parts.extend_from_slice(&step.coloured);
        }
        digest(&parts)
    }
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
    /// The output, without colours.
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
        let lines = match str::from_utf8(bytes) {
            Ok(text) if is_shown => text.lines().map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        FileRecord { digest: sum(bytes), lines }
    }
}

/// Whether a page can show these bytes.
pub(crate) fn is_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok() && !bytes.contains(&0)
}

/// Describes the nodes for a record, such as "web, db with Debian 13 and nginx".
pub(crate) fn describe_nodes(header: &Header) -> String {
    // The nodes are not asked for their versions, so the text depends only on the header.
    let software = software::listed(&software::of_image(header, &|_| None));
    format!("{} with {software}", header.names.join(", "))
}

/// The files shown in chapters, keyed by their paths.
pub(crate) type Files = BTreeMap<String, FileRecord>;
