//! Decides what a host undoes, from its ledger and its graph.
//!
//! The [`Undoer`] makes every decision, from the `inputs`:
//!
//! 1. `coverage` finds the resource that still claims a part, and `owners` describes that resource
//!    for the ledger.
//! 2. `plan` gives each entry its fate, by the rules in `claimed` and `unclaimed`. It asks
//!    `collected` about the entries of exports, `sharing` about those of other sites, and
//!    `confirmation` whether an undo must wait for an operator. `plain` lets it skip the entries
//!    that no deploy has touched.
//! 3. `steps` turns the due entries into resources, and `order` places them in the graph, using
//!    what `progress` knows about the runs so far.
//! 4. `revisions` has the changes to the ledger that follow from runs and from an operator.

mod claimants;
mod claimed;
mod collected;
pub mod confirmation;
mod coverage;
mod inputs;
mod next_history;
mod order;
mod owners;
mod plain;
mod plan;
mod progress;
mod revisions;
mod rewrites;
mod rollbacks;
mod sharing;
mod situation;
pub mod steps;
mod unclaimed;
mod undoer;

pub use self::collected::{Deselections, Selector};
pub use self::coverage::Coverage;
pub use self::inputs::{Certainty, Conditions, InSource, SiteQueries, Supply};
pub use self::next_history::{history_after_deploy, history_after_rollback};
pub use self::order::{Arrangement, Replacements, Work, arrange};
pub use self::owners::Owners;
pub use self::plan::{Plan, holds};
pub use self::progress::{Progress, RunResults, failing};
pub use self::steps::steps;
pub use self::undoer::{Effect, Event, Inputs, Undoer};

/// How many resources a host undoes at once without confirmation.
pub const LIMIT: usize = 10;
