//! The entries of `pages` in `check --json`, from which a site generator can tell its readers what
//! was checked.

use serde::Serialize;

use crate::commands::trial::Trial;
use crate::document::directives::comments;
use crate::document::{self, Action, Chapter, Making};
use crate::project::Project;
use crate::record::check::{CheckRecord, CheckedBlock, Circumstances, Reached, checked_blocks};
use crate::render::{checked, plain};

/// The record of one chapter or page, with the words for its readers.
#[derive(Serialize)]
pub(super) struct PageEntry {
    file: String,
    /// Of the file, so that a generator can tell whether it has changed since.
    sha256: String,
    passed: bool,
    #[serde(flatten)]
    circumstances: Option<Circumstances>,
    nodes: Vec<String>,
    summary: String,
    blocks: Vec<BlockEntry>,
    pictures: Vec<FigureEntry>,
}

#[derive(Serialize)]
struct FigureEntry {
    line: usize,
    caption: String,
    /// A whole image, with its styles.
    svg: String,
    margin: String,
}

#[derive(Serialize)]
struct BlockEntry {
    #[serde(flatten)]
    block: CheckedBlock,
    hidden: bool,
    /// The words that go above the block, if there is a place for them.
    label: Option<String>,
    /// The indentation that keeps those words in the block's list, tab or quotation.
    margin: String,
}

/// `None` for a page without a header.
pub(super) fn entry(project: &Project, trial: &Trial) -> Option<PageEntry> {
    let chapter = &trial.page.chapter;
    if chapter.header.making == Making::Nothing {
        return None;
    }

    let reached = |index: usize| {
        if trial.drifts.iter().any(|drift| drift.is_of(&chapter.blocks[index])) {
            Reached::Failed
        } else if trial.is_cached || trial.observed.blocks.contains_key(&index) {
            Reached::Passed
        } else {
            Reached::No
        }
    };
    let record = CheckRecord {
        circumstances: trial.circumstances.clone(),
        has_passed: trial.drifts.is_empty() && trial.missing_feature.is_none(),
        blocks: checked_blocks(chapter, &reached),
        pictures: trial.observed.figures.clone(),
    };

    let mut labels = checked::labels(chapter, &record);
    let block_entry = |block: &CheckedBlock| BlockEntry {
        block: block.clone(),
        hidden: block.shown_at.is_none(),
        label: block.shown_at.and_then(|line| labels.remove(&line)).map(|label| label.text),
        margin: block
            .shown_at
            .map_or_default(|line| comments::margin_for(&chapter.source.lines, line)),
    };
    let file = chapter.source.at(0).file.to_string();
    let bytes = project.limit().read(&project.root().join(&file)).unwrap_or_default();
    Some(PageEntry {
        sha256: document::sum(&bytes),
        file,
        passed: record.has_passed,
        nodes: chapter.header.names.clone(),
        summary: checked::summary(chapter, &record),
        blocks: record.blocks.iter().map(block_entry).collect(),
        pictures: pictures(chapter, &record),
        circumstances: record.circumstances,
    })
}

/// The figures that the check has drawn, without those of the pages that run before this one.
fn pictures(chapter: &Chapter, record: &CheckRecord) -> Vec<FigureEntry> {
    let mut entries = Vec::new();
    for block in chapter.blocks.iter().filter(|block| block.span.0 < chapter.own_lines()) {
        if let Action::Figure(figure) = &block.action
            && let Some(lines) = record.pictures.get(&block.span.0)
        {
            entries.push(FigureEntry {
                line: block.at.line,
                caption: figure.caption.clone(),
                svg: plain::figure_file(lines, &figure.caption),
                margin: comments::margin_for(&chapter.source.lines, block.span.0),
            });
        }
    }
    entries
}
