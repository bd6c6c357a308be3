//! A parsed page: its header, its text and its blocks.

use std::collections::BTreeMap;

use super::markup::Skipped;
use super::{Action, At, Block, Header, Problem, Rules, Source};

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

/// Reports block IDs that occur more than once in the book. Each ID must identify the recorded
/// output of a single block.
pub(crate) fn duplicate_ids(chapters: &[Chapter]) -> Vec<Problem> {
    let mut seen: BTreeMap<&str, &At> = BTreeMap::new();
    let mut problems = Vec::new();
    for block in chapters.iter().flat_map(Chapter::own_blocks) {
        let Some(id) = block.id.as_deref() else { continue };
        if let Some(before) = seen.insert(id, &block.at) {
            let text = format!("duplicate id `{id}`, first at {before}");
            problems.push(Problem::new(block.at.clone(), text));
        }
    }
    problems
}
