//! The recorded output of each code block in the book. The output of one chapter is called a
//! record, and is checked in as `book/verified/CHAPTER.json`.
//!
//! A record holds no dates, hosts, durations or program digests, because those change with each
//! run. Keep the struct fields in this file in alphabetical order, because the JSON keys are
//! written in the same order.

pub(crate) mod bless;
pub(crate) mod cache;
pub(crate) mod compare;
#[cfg(test)]
mod mutation_tests;
mod quote;
#[cfg(test)]
mod real_chapter_tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::chapter::{digest, sum};

/// The format version of the files with recorded output. Increase it when their format changes.
pub(crate) const SCHEMA: u32 = 2;

/// The recorded output of a chapter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChapterRecord {
    /// The blocks, in the order of the chapter.
    pub blocks: Vec<BlockRecord>,
    /// The chapter's name.
    pub chapter: String,
    /// Digests of all code blocks, in order. This includes hidden blocks, and blocks that are shown
    /// but not run.
    pub(crate) fences: Vec<String>,
    /// Every file that the chapter shows or uploads, by path.
    pub files: BTreeMap<String, FileRecord>,
    /// The version of the file format; see [`SCHEMA`].
    pub(crate) schema: u32,
}

/// The recorded output of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BlockRecord {
    /// Digest of the block's Markdown text at the time of the recording.
    pub fence: String,
    /// The block's id.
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
pub struct StepRecord {
    /// The redacted output with colours. Empty unless the command ran on a terminal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) coloured: Vec<String>,
    /// The command as written in the chapter.
    pub command: String,
    /// The command's exit code.
    pub exit: i64,
    /// The redacted output.
    pub lines: Vec<String>,
}

/// The content of a file at the time when the chapter's output was recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileRecord {
    /// SHA-256 of the whole file.
    pub(crate) digest: String,
    /// The file's lines, kept to show a diff when the file changes.
    pub lines: Vec<String>,
}

impl FileRecord {
    /// Records the text of a file.
    pub fn of(text: &str) -> FileRecord {
        let lines = text.lines().map(str::to_owned).collect();
        FileRecord { digest: sum(text.as_bytes()), lines }
    }
}

impl BlockRecord {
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
    if record.schema == SCHEMA {
        Ok(record)
    } else {
        Err(format!(
            "the record has schema {}, but this tool needs {SCHEMA}; record the chapter again with \
             cargo xtask book bless",
            record.schema
        ))
    }
}

/// The text of a record file.
pub(crate) fn print(record: &ChapterRecord) -> String {
    let mut text = serde_json::to_string_pretty(record).unwrap_or_default();
    text.push('\n');
    text
}
