//! Decides what the observations of a run mean. `check`, `accept`, `write` and the tour differ only
//! in their [`Policy`].
//!
//! A wrong exit code or output always fails its block. A *masked failure* is another sign that the
//! block does not work for a reader, and fails it too, unless the header has `lenient = true`.

pub(crate) mod accept;
mod advice;
mod client_errors;
pub(crate) mod compare;
pub(crate) mod daemons;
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

use crate::document::{At, Block, Chapter, MaskedFailure, printable};
use crate::record::{Observed, Seen};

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
    pub(crate) next: String,
}

impl Drift {
    pub(crate) fn of_block(block: &Block, what: &str, next: String) -> Drift {
        let label = format!("block {}", block.label());
        Drift { at: block.at.clone(), label, what: what.to_owned(), diff: Vec::new(), next }
    }

    pub(crate) fn of_chapter(chapter: &Chapter, what: &str, next: String) -> Drift {
        let label = format!("chapter {}", chapter.name);
        Drift { at: chapter.source.at(0), label, what: what.to_owned(), diff: Vec::new(), next }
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
        text.push_str(&format!("  {}\n", self.next));
        printable(&text)
    }
}

/// When a run ends early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stop {
    /// At the first block that does not match the chapter.
    #[default]
    AtDifference,
    /// At the first command with an unexpected exit code, or without an end.
    AtFailure,
    /// Never.
    Never,
}

/// What a command demands of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    pub(crate) stop: Stop,
    /// The positions of the blocks without output and record. Any output is right for them.
    pub(crate) new: BTreeSet<usize>,
    /// Whether a masked failure fails its block. Otherwise it is a warning.
    pub(crate) is_strict: bool,
    /// Whether the output may be written into the text.
    pub(crate) writes_output: bool,
    /// The positions of the blocks that start after a pause, as they would for a slower reader.
    pub(crate) delayed: BTreeSet<usize>,
}

/// What is wrong with a block or a chapter. It passes if there are no drifts.
#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub(crate) drifts: Vec<Drift>,
    pub(crate) warnings: Vec<Drift>,
}

impl Policy {
    /// Judges all that a run has observed.
    pub(crate) fn judge(&self, chapter: &Chapter, observed: &Observed) -> Verdict {
        let mut verdict = Verdict::default();
        let followers = accept::failures::followers(chapter, observed);
        for (index, seen) in &observed.seen {
            let Verdict { mut drifts, warnings } = self.judge_block(chapter, *index, seen);

            // `accept` would refuse this output, so the report must not advise it.
            let block = &chapter.blocks[*index];
            if let (Some(drift), Some(advice)) = (drifts.first_mut(), followers.get(index))
                && !compare::has_failed(block, seen)
                && !compare::has_shown_output(block, seen)
            {
                drift.next.clone_from(advice);
            }
            verdict.drifts.extend(drifts);
            verdict.warnings.extend(warnings);
        }
        for (index, masked_failure) in &observed.late {
            self.weigh(chapter, &chapter.blocks[*index], masked_failure.clone(), &mut verdict);
        }
        verdict
    }

    /// Judges the block at `index`.
    pub(crate) fn judge_block(&self, chapter: &Chapter, index: usize, seen: &Seen) -> Verdict {
        let block = &chapter.blocks[index];
        let mut verdict = Verdict::default();
        if !self.new.contains(&index) || compare::has_failed(block, seen) {
            verdict.drifts.extend(compare::run(chapter, block, seen));
        }
        for masked_failure in masked_failures::all(block, seen) {
            self.weigh(chapter, block, masked_failure, &mut verdict);
        }
        verdict
    }

    /// A block fails only once. Its further masked failures are warnings.
    fn weigh(
        &self,
        chapter: &Chapter,
        block: &Block,
        masked_failure: MaskedFailure,
        verdict: &mut Verdict,
    ) {
        let drift = compare::of_masked_failure(chapter, block, masked_failure);
        if self.is_strict && verdict.drifts.iter().all(|other| other.label != drift.label) {
            verdict.drifts.push(drift);
        } else {
            verdict.warnings.push(drift);
        }
    }

    /// Whether the blocks after the one at `index` are left out.
    pub(crate) fn ends_run(&self, chapter: &Chapter, index: usize, seen: &Seen) -> bool {
        match self.stop {
            Stop::AtDifference => !self.judge_block(chapter, index, seen).drifts.is_empty(),
            Stop::AtFailure => compare::has_failed(&chapter.blocks[index], seen),
            Stop::Never => false,
        }
    }

    /// Whether a block with `eventually` has the result that it waits for.
    pub(crate) fn ends_wait(&self, chapter: &Chapter, index: usize, seen: &Seen) -> bool {
        let block = &chapter.blocks[index];
        let is_new = self.new.contains(&index);
        // `accept` must wait for the result that a strict check will wait for.
        let accepts_strictly = self.stop == Stop::AtFailure && chapter.header.is_strict && !is_new;
        if (self.is_strict || accepts_strictly) && !masked_failures::of_run(block, seen).is_empty()
        {
            return false;
        }
        !compare::has_failed(block, seen) && (is_new || compare::has_shown_output(block, seen))
    }
}
