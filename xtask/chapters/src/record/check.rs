//! What a check has shown about a chapter or a page, block by block. Built pages and `check --json`
//! both come from this record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Figures;
use crate::document::{Action, Block, Chapter, Layout, Place};

/// When a check ran, and with which software.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Circumstances {
    /// The day in UTC.
    pub(crate) date: String,
    /// `None` outside git.
    #[serde(default)]
    pub(crate) commit: Option<String>,
    /// Whether the checked files differed from that commit.
    #[serde(default)]
    pub(crate) local_changes: bool,
    /// For readers, such as "Debian 13 and nginx 1.26.3".
    pub(crate) software: String,
    /// The version of each program that has told it.
    #[serde(default)]
    pub(crate) versions: BTreeMap<String, String>,
}

/// How much a check has shown about a block, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckGrade {
    Failed,
    NotRun,
    /// Its commands have had the right exit codes, or its file was saved.
    Ran,
    /// It has also printed the expected text.
    Compared,
}

/// One piece of code, as a reader sees it. Its prompts may have divided it among several nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct CheckedBlock {
    pub(crate) file: String,
    pub(crate) line: usize,
    /// The first command, or the path of a file.
    pub(crate) command: String,
    pub(crate) result: CheckGrade,
    pub(crate) nodes: Vec<String>,
    /// Why it did not run.
    pub(crate) reason: Option<String>,
    /// The index of its first line in the source. `None` if readers of this page do not see it.
    #[serde(skip)]
    pub(crate) shown_at: Option<usize>,
    /// Whether `reason` is in the author's words, and so is meant for readers too.
    #[serde(skip)]
    pub(crate) is_reason_public: bool,
    /// Whether the compared output stands in a comment.
    #[serde(skip)]
    pub(crate) is_output_hidden: bool,
    #[serde(skip)]
    pub(crate) is_file: bool,
}

/// The result of a chapter or a page.
#[derive(Clone, Debug)]
pub(crate) struct CheckRecord {
    /// `None` if only `accept` has run the chapter.
    pub(crate) circumstances: Option<Circumstances>,
    pub(crate) has_passed: bool,
    /// In the order of the text.
    pub(crate) blocks: Vec<CheckedBlock>,
    pub(crate) pictures: Figures,
}

/// What has become of a block that is meant to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    Passed,
    Failed,
    No,
}

impl CheckRecord {
    /// The record of a run in which every block has passed.
    pub(crate) fn passed(chapter: &Chapter, circumstances: Option<Circumstances>) -> CheckRecord {
        let blocks = checked_blocks(chapter, &|_| Reached::Passed);
        CheckRecord { circumstances, has_passed: true, blocks, pictures: Figures::new() }
    }

    /// How many of the blocks that readers see have this result.
    pub(crate) fn count(&self, result: CheckGrade) -> usize {
        let shown = self.blocks.iter().filter(|block| block.shown_at.is_some());
        shown.filter(|block| block.result == result).count()
    }

    /// The code that starts at this line of the source.
    pub(crate) fn at(&self, line: usize) -> Option<&CheckedBlock> {
        self.blocks.iter().find(|block| block.shown_at == Some(line))
    }
}

/// Lists the commands and files of a chapter. `reached` tells what has become of the block at a
/// position.
pub(crate) fn checked_blocks(
    chapter: &Chapter,
    reached: &dyn Fn(usize) -> Reached,
) -> Vec<CheckedBlock> {
    let mut all: Vec<CheckedBlock> = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let Some(new) = checked_block(chapter, block, reached(index)) else { continue };
        match all.last_mut() {
            Some(last) if new.shown_at.is_some() && last.shown_at == new.shown_at => last.join(new),
            _ => all.push(new),
        }
    }

    for skipped in &chapter.skipped {
        let shown_at = chapter.source.origins.iter().position(|at| *at == skipped.at);
        let later = all.iter().position(|block| block.shown_at > shown_at);
        let new = CheckedBlock {
            file: skipped.at.file.to_string(),
            line: skipped.at.line,
            command: skipped.command.clone(),
            result: CheckGrade::NotRun,
            nodes: Vec::new(),
            reason: Some(skipped.why.to_owned()),
            shown_at,
            is_reason_public: false,
            is_output_hidden: false,
            is_file: false,
        };
        all.insert(later.unwrap_or(all.len()), new);
    }
    all
}

/// `None` for a block that asks nothing of a reader, such as a figure.
fn checked_block(chapter: &Chapter, block: &Block, reached: Reached) -> Option<CheckedBlock> {
    let is_file = matches!(&block.action, Action::File(shown) if shown.to.is_some());
    let (result, reason) = match (&block.action, reached) {
        (Action::NotRun(reason), _) => (CheckGrade::NotRun, Some(reason.clone())),
        _ if !is_file && block.console().is_none() => return None,
        (_, Reached::No) => (CheckGrade::NotRun, Some("the check did not reach it".to_owned())),
        (_, Reached::Failed) => (CheckGrade::Failed, None),
        _ if block.compares_output() => (CheckGrade::Compared, None),
        _ => (CheckGrade::Ran, None),
    };
    let nodes = match &block.place {
        _ if result == CheckGrade::NotRun => Vec::new(),
        place if *place == Place::Host || place.depends_on_run() => vec![block.place_name()],
        place => place.nodes(&chapter.header.names),
    };

    // The pages that run before a page are no part of what its readers see.
    let is_earlier = block.span.0 >= chapter.own_lines();
    let at = block.shown_at.map_or_else(|| block.at.clone(), |line| chapter.source.at(line));
    let mut steps = block.console().into_iter().flat_map(|console| &console.steps);
    Some(CheckedBlock {
        file: at.file.to_string(),
        line: at.line,
        command: block.first_command(),
        result,
        nodes,
        reason,
        shown_at: block.shown_at.filter(|_| !is_earlier),
        is_reason_public: true,
        is_output_hidden: steps.any(|step| step.layout != Layout::Visible),
        is_file,
    })
}

impl CheckedBlock {
    /// Adds a further part of the same code. All parts must have passed.
    fn join(&mut self, part: CheckedBlock) {
        let worst = self.result.min(part.result);
        self.result = if worst < CheckGrade::Ran { worst } else { self.result.max(part.result) };
        let reason = self.reason.take().or(part.reason);
        self.reason = reason.filter(|_| self.result == CheckGrade::NotRun);
        self.is_output_hidden |= part.is_output_hidden;
        self.is_file &= part.is_file;
        for node in part.nodes {
            if !self.nodes.contains(&node) {
                self.nodes.push(node);
            }
        }
    }
}
