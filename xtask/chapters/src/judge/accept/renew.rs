//! Merges a run into the record of its chapter. What is still right stays as it is.

use crate::document::{Action, Block, Chapter, Step};
use crate::record::{
    self, BlockRecord, BlockResult, ChapterRecord, Files, Outputs, StepRecord, real, recording,
    timeline, topology,
};

/// Merges the output of a run into the chapter's old recorded output. A block keeps its old
/// recording if the block was not run, or if the recording is still valid (see [`still_good`]).
pub(crate) fn record(
    chapter: &Chapter,
    seen: &Outputs,
    old: &ChapterRecord,
    files: &Files,
) -> ChapterRecord {
    let mut blocks = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let Some(id) = block.key.as_deref() else { continue };
        let before = old.blocks.iter().find(|record| record.id == id);
        let kept = before.filter(|record| still_good(block, record, seen.get(&index)));
        match (kept, seen.get(&index)) {
            (Some(record), _) => blocks.push(record.clone()),
            (None, Some(seen)) => {
                let steps = steps(block, seen);
                blocks.push(BlockRecord {
                    fence: block.digest.clone(),
                    id: id.to_owned(),
                    node: block.place_name(),
                    output: BlockRecord::output_digest(&steps),
                    rules: seen.rules.iter().cloned().collect(),
                    steps,
                });
            }
            // The block was not run this time. Keep its old recorded output. `check` reports
            // an error if that output is wrong.
            (None, None) => blocks.extend(before.cloned()),
        }
    }
    let fences = fences(chapter, seen, &old.fences);
    ChapterRecord {
        blocks,
        chapter: chapter.name.clone(),
        fences,
        files: files.clone(),
        nodes: old.nodes.clone(),
        schema: record::SCHEMA,
    }
}

/// What the record keeps of a block's output.
pub(super) fn steps(block: &Block, seen: &BlockResult) -> Vec<StepRecord> {
    match &block.action {
        Action::Console(console) => {
            let steps = console.steps.iter().zip(&seen.steps).zip(&seen.real);
            steps.map(|((step, got), lines)| real::record(console, step, got, lines)).collect()
        }
        _ => seen.steps.clone(),
    }
}

/// Drops the records that this run must replace, although their blocks are unchanged.
/// The nodes may have changed, or a rule may now hide one of their values. Or another block gets
/// new IDs, and the page would show two IDs for one thing. Also notes the nodes of this run.
pub(crate) fn drop_outdated(chapter: &Chapter, seen: &Outputs, old: &mut ChapterRecord) {
    if old.has_other_nodes(&chapter.header) {
        (old.blocks, old.fences, old.nodes) = (Vec::new(), Vec::new(), None);
    }
    let ran = || seen.iter().map(|(index, seen)| (&chapter.blocks[*index], seen));
    let has_run = |record: &BlockRecord| ran().any(|(block, _)| block.digest == record.fence);
    old.blocks.retain(|record| {
        !ran().any(|(block, _)| block.digest == record.fence && record.has_secret(&block.rules))
    });
    // The record of a block that has left the chapter is dropped anyway.
    let is_from_this_run = |record: &BlockRecord| {
        let own = chapter.blocks.iter().position(|block| block.key.as_ref() == Some(&record.id));
        own.is_none_or(|index| seen.contains_key(&index))
    };
    if !seen.is_empty() && old.blocks.iter().all(is_from_this_run) {
        old.nodes = Some(record::describe_nodes(&chapter.header));
    }
    let is_numbered = |name: &String| chapter.rules.is_numbered(name);
    let brings_ids = ran().any(|(block, seen)| {
        block.key.is_some()
            && seen.rules.iter().any(is_numbered)
            && old.blocks.iter().all(|record| record.fence != block.digest)
    });
    if brings_ids {
        old.blocks.retain(|record| !has_run(record) || !record.rules.iter().any(is_numbered));
    }
}

/// Returns the digests of the chapter's code blocks, to be saved with the recorded output.
///
/// Leaves out the digest of a new or edited block that still has to run. Because its digest is
/// missing, the block is reported as changed until it has run.
fn fences(chapter: &Chapter, seen: &Outputs, old: &[String]) -> Vec<String> {
    let mut old = old.iter();
    let mut digests = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        if block.span.0 >= chapter.own_lines() {
            continue;
        }
        let mut rest = old.clone();
        if rest.any(|known| *known == block.digest) {
            old = rest;
        } else if runs(block) && !seen.contains_key(&index) {
            continue;
        }
        digests.push(block.digest.clone());
    }
    digests
}

/// Whether a block acts on the nodes, either to modify them or to query them.
fn runs(block: &Block) -> bool {
    match &block.action {
        Action::File(shown) => shown.to.is_some(),
        action => !action.never_runs(),
    }
}

/// Whether the recorded output of a code block is still valid. It is invalid if someone has edited
/// the block or the recording. A picture or a table must also match the one that was just made.
fn still_good(block: &Block, record: &BlockRecord, seen: Option<&BlockResult>) -> bool {
    if record.fence != block.digest || record.output != BlockRecord::output_digest(&record.steps) {
        return false;
    }
    let Action::Console(console) = &block.action else {
        let Some(now) = seen.and_then(|seen| seen.steps.first()) else { return true };
        let same = match &block.action {
            Action::Timeline { .. } => timeline::same,
            Action::Recording(_) => recording::same,
            Action::Made { .. } | Action::Figure(_) => {
                |then: &[String], now: &[String]| then == now
            }
            _ => topology::same,
        };
        return record.steps.first().is_some_and(|then| same(&then.lines, &now.lines));
    };
    let good = |(step, got): (&Step, &StepRecord)| {
        step.command == got.command && step.exit.is_none_or(|exit| exit == got.exit)
    };
    console.steps.len() == record.steps.len() && console.steps.iter().zip(&record.steps).all(good)
}
