//! Merges a run into the record of its chapter. What is still right stays as it is.

use crate::document::block::Fence;
use crate::document::{Action, Block, Chapter, Rules, Step};
use crate::judge::compare::{fits, recorded};
use crate::record::{
    self, BlockRecord, ChapterRecord, Files, Outputs, Seen, StepRecord, real, recording, timeline,
    topology,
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
        let (Some(id), true) = (block.id.as_deref(), recorded(block)) else { continue };
        let before = old.blocks.iter().find(|record| record.id == id);
        let kept = before.filter(|record| still_good(chapter, block, record, seen.get(&index)));
        match (kept, seen.get(&index)) {
            (Some(record), _) => blocks.push(record.clone()),
            (None, Some(seen)) => {
                let steps = steps(chapter, block, seen);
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
    let schema = record::schema(chapter.header.language);
    ChapterRecord {
        blocks,
        chapter: chapter.name.clone(),
        fences,
        files: files.clone(),
        nodes: old.nodes.clone(),
        schema,
    }
}

/// What the record keeps of a block's output.
pub(super) fn steps(chapter: &Chapter, block: &Block, seen: &Seen) -> Vec<StepRecord> {
    match &block.action {
        Action::Console(console) if chapter.header.dialect.shows_real_values => {
            let steps = console.steps.iter().zip(&seen.steps).zip(&seen.real);
            steps.map(|((step, got), lines)| real::record(console, step, got, lines)).collect()
        }
        _ => seen.steps.clone(),
    }
}

/// Drops the records of version 2 that this run must replace, although their blocks are unchanged.
/// The nodes may have changed, or a rule may now hide one of their values. Or another block gets
/// new IDs, and the page would show two IDs for one thing. Also notes the nodes of this run.
pub(crate) fn drop_outdated(
    chapter: &Chapter,
    seen: &Outputs,
    rules: &Rules,
    old: &mut ChapterRecord,
) {
    if old.schema != record::schema(chapter.header.language) || old.has_other_nodes(&chapter.header)
    {
        (old.blocks, old.fences, old.nodes) = (Vec::new(), Vec::new(), None);
    }
    if !chapter.header.dialect.shows_real_values {
        return;
    }
    let ran = || seen.iter().map(|(index, seen)| (&chapter.blocks[*index], seen));
    let has_run = |record: &BlockRecord| ran().any(|(block, _)| block.digest == record.fence);
    old.blocks.retain(|record| !has_run(record) || !record.has_secret(&chapter.name, rules));
    let is_from_this_run =
        |record: &BlockRecord| ran().any(|(block, _)| block.id.as_ref() == Some(&record.id));
    if !seen.is_empty() && old.blocks.iter().all(is_from_this_run) {
        old.nodes = Some(record::nodes(&chapter.header));
    }
    let is_numbered = |name: &String| rules.is_numbered(name);
    let brings_ids = ran().any(|(block, seen)| {
        recorded(block)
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
    let mut good = |fence: &&Fence| {
        let mut rest = old.clone();
        if rest.any(|known| *known == fence.digest) {
            old = rest;
            return true;
        }
        let block = chapter.blocks.iter().position(|block| block.at == fence.at);
        block.is_none_or(|at| seen.contains_key(&at) || !runs(&chapter.blocks[at]))
    };
    let good = chapter.fences.iter().filter(|fence| good(fence));
    good.map(|fence| fence.digest.clone()).collect()
}

/// Whether a block acts on the nodes, either to modify them or to query them.
fn runs(block: &Block) -> bool {
    match &block.action {
        Action::File(shown) => shown.to.is_some(),
        action => !action.is_idle(),
    }
}

/// Whether the recorded output of a code block is still valid. It is invalid if someone has edited
/// the block or the recording. Some kinds of block have a further requirement:
///
/// - If the block runs commands, the recording must match the expected output in the chapter.
/// - If the block's picture or table was just generated again, the recording must match the new
///   version.
fn still_good(chapter: &Chapter, block: &Block, record: &BlockRecord, seen: Option<&Seen>) -> bool {
    if record.fence != block.digest || record.output != BlockRecord::output_digest(&record.steps) {
        return false;
    }
    let Action::Console(console) = &block.action else {
        let Some(now) = seen.and_then(|seen| seen.steps.first()) else { return true };
        let same = match &block.action {
            Action::Timeline { .. } => timeline::same,
            Action::Recording(_) => recording::same,
            Action::Made { .. } | Action::Picture(_) => {
                |then: &[String], now: &[String]| then == now
            }
            _ => topology::same,
        };
        return record.steps.first().is_some_and(|then| same(&then.lines, &now.lines));
    };
    let good = |(step, got): (&Step, &StepRecord)| {
        step.command == got.command
            && step.exit.is_none_or(|exit| exit == got.exit)
            // A record of version 2 has real values, which the chapter need not match.
            && (chapter.header.dialect.shows_real_values || fits(console, step, &got.lines))
    };
    console.steps.len() == record.steps.len() && console.steps.iter().zip(&record.steps).all(good)
}
