//! Decides whether a chapter passes, from what a run has observed.
//!
//! [`Policy::judge`] takes the result of [`crate::run`] and returns a [`Verdict`], which the
//! subcommand then prints. The subcommands differ only in their [`Policy`]: `check` compares the
//! output with the page, `accept` and `write` may also update the page, and `tour` runs it live.
//!
//! A wrong exit code or output always fails its block, and is reported as a [`Drift`]: a
//! difference between the page and what really happened. A *masked failure* is any other evidence
//! that the block does not work for a reader, such as an error early in a pipeline. It fails the
//! block too, unless the header has `lenient = true`.

pub(crate) mod accept;
pub(crate) mod advice;
mod client_errors;
pub(crate) mod compare;
pub(crate) mod daemons;
pub(crate) mod diff;
mod drift;
pub(crate) mod http;
mod lookalikes;
pub(crate) mod masked_failures;
#[cfg(test)]
mod mutation_tests;
pub(crate) mod proof;
#[cfg(test)]
mod real_chapter_tests;
pub(crate) mod repetition;
pub(crate) mod servers;
pub(crate) mod size;
pub(crate) mod stale;
#[cfg(test)]
mod tests;
pub(crate) mod units;

use std::collections::BTreeSet;

pub(crate) use self::drift::Drift;
use crate::document::{Block, Chapter, MaskedFailure};
use crate::record::{BlockResult, ChapterResult};

/// How strictly a command judges a run, and when that run stops.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    pub(crate) stop: Stop,
    /// The positions of the blocks that show no output and have no record yet. Any output is right
    /// for them.
    pub(crate) new_blocks: BTreeSet<usize>,
    /// Whether a masked failure fails its block. Otherwise it is a warning.
    pub(crate) is_strict: bool,
    /// Whether the output may be written into the page.
    pub(crate) may_update_page: bool,
    /// The positions of the blocks that start after a pause, as they would for a slower reader.
    pub(crate) delayed: BTreeSet<usize>,
}

/// When a run stops before its last block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stop {
    /// At the first block that does not match the chapter.
    #[default]
    AtDifference,
    /// At the first command that has an unexpected exit code, or does not finish.
    AtFailure,
    /// Not even after a failure.
    Never,
}

/// The judgement of a block or a chapter, which passes if there are no drifts.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) drifts: Vec<Drift>,
    /// The masked failures that do not fail a block.
    pub(crate) warnings: Vec<Drift>,
}

impl Policy {
    /// Judges every block that has run.
    pub(crate) fn judge(&self, chapter: &Chapter, chapter_result: &ChapterResult) -> Verdict {
        let mut verdict = Verdict::default();
        let advice_if_refused = accept::failures::advice_after_failures(chapter, chapter_result);

        for (&index, block_result) in &chapter_result.blocks {
            let block = &chapter.blocks[index];
            let Verdict { mut drifts, warnings } = self.judge_block(chapter, index, block_result);

            // For wrong output, a report usually advises `accept`. It must not do so if `accept`
            // would refuse that output.
            if let Some(drift) = drifts.first_mut()
                && let Some(advice) = advice_if_refused.get(&index)
                && has_only_wrong_output(block, block_result)
            {
                drift.advice.clone_from(advice);
            }
            verdict.drifts.extend(drifts);
            verdict.warnings.extend(warnings);
        }

        // A server can fail long after the block that started it. That counts against this block.
        for (index, failure) in &chapter_result.server_failures {
            self.add_masked_failure(
                chapter,
                &chapter.blocks[*index],
                failure.clone(),
                &mut verdict,
            );
        }
        verdict
    }

    /// Judges the block at `index`.
    pub(crate) fn judge_block(
        &self,
        chapter: &Chapter,
        index: usize,
        block_result: &BlockResult,
    ) -> Verdict {
        let block = &chapter.blocks[index];
        let mut verdict = Verdict::default();

        // A new block has no output to compare, but its commands must still succeed.
        let needs_comparison =
            !self.new_blocks.contains(&index) || compare::has_failed(block, block_result);
        if needs_comparison && let Some(drift) = compare::find_drift(chapter, block, block_result) {
            verdict.drifts.push(drift);
        }

        for failure in masked_failures::all(block, block_result) {
            self.add_masked_failure(chapter, block, failure, &mut verdict);
        }
        verdict
    }

    /// Adds a masked failure as a drift or as a warning.
    fn add_masked_failure(
        &self,
        chapter: &Chapter,
        block: &Block,
        failure: MaskedFailure,
        verdict: &mut Verdict,
    ) {
        let drift = Drift::of_masked_failure(chapter, block, failure);
        // A block fails only once. Its further masked failures are warnings.
        let has_failed_already = verdict.drifts.iter().any(|earlier| earlier.label == drift.label);
        if self.is_strict && !has_failed_already {
            verdict.drifts.push(drift);
        } else {
            verdict.warnings.push(drift);
        }
    }

    /// Whether the runner must stop after the block at `index`.
    pub(crate) fn ends_run(
        &self,
        chapter: &Chapter,
        index: usize,
        block_result: &BlockResult,
    ) -> bool {
        match self.stop {
            Stop::AtDifference => !self.judge_block(chapter, index, block_result).drifts.is_empty(),
            Stop::AtFailure => compare::has_failed(&chapter.blocks[index], block_result),
            Stop::Never => false,
        }
    }

    /// Whether a block with `eventually` can stop waiting. Such a block is repeated until it has
    /// the expected result.
    pub(crate) fn ends_wait(
        &self,
        chapter: &Chapter,
        index: usize,
        block_result: &BlockResult,
    ) -> bool {
        let block = &chapter.blocks[index];
        let is_new = self.new_blocks.contains(&index);

        // `accept` must wait for the same result as a later strict check.
        let accepts_strictly = self.stop == Stop::AtFailure && chapter.header.is_strict && !is_new;
        let counts_masked_failures = self.is_strict || accepts_strictly;
        if counts_masked_failures && !masked_failures::seen_in_run(block, block_result).is_empty() {
            return false;
        }
        if compare::has_failed(block, block_result) {
            return false;
        }
        is_new || compare::matches_shown_output(block, block_result)
    }
}

/// Whether the commands have ended as expected, but printed something else than the page shows.
fn has_only_wrong_output(block: &Block, block_result: &BlockResult) -> bool {
    !compare::has_failed(block, block_result) && !compare::matches_shown_output(block, block_result)
}
