//! Finds the ways in which a record no longer fits its chapter.

use std::collections::BTreeMap;

use similar::{Algorithm, DiffTag, capture_diff_slices};

use super::Drift;
use super::advice::{accept_chapter, accept_command};
use super::diff::unified;
use crate::document::{Action, At, Block, Chapter, Shown};
use crate::record::{
    BlockRecord, BlockResult, ChapterRecord, FileRecord, Files, recording, timeline, topology,
};
use lab::surroundings::Hint;

/// Checks that a chapter, and the files that it shows, still match the chapter's recording.
/// Building the book fails if there is any difference. `files` holds the current text of each file.
pub(crate) fn of_chapter(chapter: &Chapter, record: &ChapterRecord, files: &Files) -> Vec<Drift> {
    if let Some(nodes) = record.nodes.as_ref().filter(|_| record.has_other_nodes(&chapter.header)) {
        let what = format!("was recorded on other nodes: {nodes}");
        return vec![Drift::of_chapter(chapter, &what, accept_chapter(chapter))];
    }
    let mut drifts = Vec::new();
    let mut left: BTreeMap<&str, &BlockRecord> =
        record.blocks.iter().map(|block| (block.id.as_str(), block)).collect();
    for block in &chapter.blocks {
        if let Some(key) = &block.key {
            drifts.extend(block_record(chapter, block, left.remove(key.as_str())));
        }
        if let Action::File(shown @ Shown { is_inline: false, .. }) = &block.action {
            let (now, then) = (files.get(&shown.path), record.files.get(&shown.path));
            drifts.extend(file_record(block, &shown.path, now, then));
        }
    }
    // The key of a block without an ID means nothing to its author.
    for id in left.keys().filter(|key| !key.starts_with('_')) {
        let what = "has a record, but is no longer in the chapter";
        let drift = Drift::of_chapter(chapter, what, accept_chapter(chapter));
        drifts.push(Drift { label: format!("block {id}"), ..drift });
    }
    drifts.extend(fences(chapter, record, &drifts));
    drifts
}

/// Reports the blocks whose record has a value that a rule now hides.
pub(crate) fn secrets(chapter: &Chapter, record: &ChapterRecord) -> Vec<Drift> {
    let has_secret = |block: &&Block| {
        let own = record.of_block(block);
        matches!(block.action, Action::Console(_) | Action::Figure(_) | Action::Recording(_))
            && own.is_some_and(|own| own.has_secret(&block.rules))
    };
    let what = "has a record with a value that a rule now hides";
    let drift = |block| Drift::of_block(block, what, accept_chapter(chapter));
    chapter.blocks.iter().filter(has_secret).map(drift).collect()
}

/// Finds the code blocks that were added, edited or removed since the chapter's output was
/// recorded. Skips added or edited blocks that are already in `reported`.
///
/// This is the only check that notices edits to:
/// - a hidden block,
/// - a block that never runs,
/// - the destination path in a block that copies a file.
fn fences(chapter: &Chapter, record: &ChapterRecord, reported: &[Drift]) -> Vec<Drift> {
    let then: Vec<&str> = record.fences.iter().map(String::as_str).collect();
    let blocks = Vec::from_iter(chapter.own_blocks());
    let now: Vec<&str> = blocks.iter().map(|block| block.digest.as_str()).collect();
    let mut drifts = Vec::new();
    for op in capture_diff_slices(Algorithm::Myers, &then, &now) {
        if op.tag() == DiffTag::Equal {
            continue;
        }
        let (old, new) = (op.old_range(), op.new_range());
        let next = blocks.get(new.end).map(|block| block.at.clone());
        for block in &blocks[new.clone()] {
            if reported.iter().all(|drift| drift.at != block.at) {
                let what = "was added or edited since the chapter was recorded";
                drifts.push(Drift::of_block(block, what, accept_chapter(chapter)));
            }
        }
        if old.len() > new.len() {
            let at = next.unwrap_or_else(|| chapter.source.at(usize::MAX));
            let what =
                "is missing: a recorded code block before this line was removed from the chapter";
            let drift = Drift::of_chapter(chapter, what, accept_chapter(chapter));
            drifts.push(Drift { at, label: "fence".to_owned(), ..drift });
        }
    }
    drifts
}

fn block_record(chapter: &Chapter, block: &Block, record: Option<&BlockRecord>) -> Option<Drift> {
    let drift = |what: &str, diff: Vec<String>| {
        let next = format!("record it with: {}", accept_command(chapter));
        Some(Drift { diff, ..Drift::of_block(block, what, next) })
    };
    let Some(record) = record else { return drift("has no record", Vec::new()) };
    if record.output != BlockRecord::output_digest(&record.steps) {
        return drift("has a record that was edited by hand", Vec::new());
    }
    if record.fence != block.digest {
        return drift("was edited since it was recorded", record_diff(chapter, block, record));
    }
    if let Action::Recording(clip) = &block.action {
        let covered = &chapter.blocks[clip.blocks(&chapter.blocks, block).ok()?];
        if !record.steps.first().is_some_and(|it| recording::has_commands(&it.lines, covered)) {
            return drift("was recorded with other commands", Vec::new());
        }
    }
    None
}

/// Returns a diff between a block in the chapter and the block's recording. The diff is empty if
/// the two match.
fn record_diff(chapter: &Chapter, block: &Block, record: &BlockRecord) -> Vec<String> {
    let Action::Console(console) = &block.action else { return Vec::new() };
    let mut diff = Vec::new();
    for (step, got) in console.steps.iter().zip(&record.steps) {
        if step.command != got.command {
            diff.push(format!("{:>5} | $ {}", chapter.source.at(step.line).line, step.command));
            diff.push(format!("      recorded: $ {}", got.command));
        }
    }
    diff
}

fn file_record(
    block: &Block,
    path: &str,
    now: Option<&FileRecord>,
    then: Option<&FileRecord>,
) -> Option<Drift> {
    let (what, line, diff) = match (now, then) {
        (Some(now), Some(then)) if now == then => return None,
        (Some(now), Some(then)) => {
            let line = now.lines.iter().zip(&then.lines).take_while(|(a, b)| a == b).count() + 1;
            ("differs from its record", line, unified(&then.lines, &now.lines))
        }
        (Some(_), None) => ("has no record", 1, Vec::new()),
        (None, _) => ("is missing", 1, Vec::new()),
    };
    Some(Drift {
        at: At { file: path.into(), line },
        label: format!("file shown at {}", block.at),
        what: what.to_owned(),
        diff,
        advice: format!("accept with: {}", Hint::Accept),
    })
}

/// Compares the picture or the table that a block has just made with its record.
pub(crate) fn figure(
    chapter: &Chapter,
    block: &Block,
    seen: &BlockResult,
    record: &ChapterRecord,
) -> Option<Drift> {
    let then = &record.of_block(block)?.steps.first()?.lines;
    let now = &seen.steps.first()?.lines;
    let what = match &block.action {
        Action::Topology { .. } if !topology::fits(then, now) => {
            "shows a cluster that differs from its record"
        }
        Action::Timeline { .. } if !timeline::same(then, now) => {
            "shows a timeline that differs from its record"
        }
        Action::Recording(_) if !recording::same(then, now) => {
            "ends with another state than its record"
        }
        Action::Made { .. } | Action::Figure(_) if then != now => "differs from its record",
        _ => return None,
    };

    let diff = match block.action {
        Action::Recording(_) => unified(&recording::summary(then), &recording::summary(now)),
        _ => unified(then, now),
    };
    let next = accept_chapter(chapter);
    Some(Drift { diff, ..Drift::of_block(block, what, next) })
}
