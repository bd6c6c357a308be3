//! Describes one difference between a chapter and its real output, and formats it for the terminal.

use crate::document::{At, Block, Chapter, MaskedFailure, printable};

/// How many lines from the end of its output the report of a masked failure shows.
const OUTPUT_LINES_MAX: usize = 20;

/// A mismatch between a chapter and the output of its commands. The output comes from this run or
/// from a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Drift {
    /// The file name and line number at which the mismatch is reported.
    pub(crate) at: At,
    /// The name of the block or file.
    pub(crate) label: String,
    /// A short description of the mismatch, such as "has no record". It is printed after `label`.
    /// If a block failed in the current run, the description says where the block ran, how it ended
    /// and how long it took.
    pub(crate) what: String,
    /// The difference, line by line.
    pub(crate) diff: Vec<String>,
    /// Advice that tells the chapter's author how to resolve the mismatch.
    pub(crate) advice: String,
}

impl Drift {
    pub(crate) fn of_block(block: &Block, what: &str, advice: String) -> Drift {
        let label = format!("block {}", block.label());
        Drift { at: block.at.clone(), label, what: what.to_owned(), diff: Vec::new(), advice }
    }

    pub(crate) fn of_chapter(chapter: &Chapter, what: &str, advice: String) -> Drift {
        let label = format!("chapter {}", chapter.name);
        Drift { at: chapter.source.at(0), label, what: what.to_owned(), diff: Vec::new(), advice }
    }

    pub(super) fn of_masked_failure(
        chapter: &Chapter,
        block: &Block,
        failure: MaskedFailure,
    ) -> Drift {
        let last_lines = &failure.output[failure.output.len().saturating_sub(OUTPUT_LINES_MAX)..];
        Drift {
            at: chapter.source.at(failure.line),
            label: format!("block {}", block.label()),
            diff: last_lines.iter().map(|line| format!("        {line}")).collect(),
            what: failure.text,
            advice: failure.advice.to_owned(),
        }
    }

    /// Whether this is a mismatch of that block.
    pub(crate) fn is_of(&self, block: &Block) -> bool {
        self.at == block.at
            || self.label == format!("block {}", block.label())
            || self.label == format!("file shown at {}", block.at)
    }

    /// The report for the terminal.
    pub(crate) fn report(&self) -> String {
        self.text(format!("drift  {}  {}  {}\n", self.at, self.label, self.what))
    }

    /// The report of a masked failure that fails nothing.
    pub(crate) fn warning(&self) -> String {
        self.text(format!("warning: {}: {}\n", self.at, self.what))
    }

    fn text(&self, mut text: String) -> String {
        for line in &self.diff {
            text.push_str(&format!("{}\n", line.trim_end()));
        }
        text.push_str(&format!("  {}\n", self.advice));
        printable(&text)
    }
}
