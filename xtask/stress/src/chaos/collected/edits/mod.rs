//! Tests that no deploy, label or rollback empties a list or skips its reload.
//!
//! These hosts follow deploys instead of files of their own, so they form a second cluster. The
//! `operator` carries out the actions of a `plan` on one `site`. The `judge` compares what the
//! services have loaded with the operator's `intent`, and never asks an agent.

mod intent;
mod judge;
mod operator;
mod plan;
mod site;

use std::path::Path;

use self::judge::Judge;
use self::operator::Operator;
pub(super) use self::plan::{EditEpisode, episodes};
use super::{FileOutcome, Plan};
use crate::chaos::programs::Programs;

/// Plays the edits of a plan in `folder`, and adds the results to `outcome`.
pub(super) fn run(
    plan: &Plan,
    programs: &Programs,
    folder: &Path,
    outcome: &mut FileOutcome,
) -> anyhow::Result<()> {
    let mut judge = Judge::new(&plan.layout);
    let played = Operator::new(&plan.layout, programs, folder, &mut judge)?.play(&plan.edits);
    outcome.results.reloads += judge.reloads;
    outcome.faults.extend(plan.edits.iter().map(|episode| episode.kind));
    Ok(outcome.add_findings(folder, played, judge.findings)?)
}
