//! Runs the undos that the engine has planned.
//!
//! A `step` hands the ledger entries of one resource back to the undo of their kind, and its dry
//! run gives a `forecast`. A `replacement` removes an object that is in the way of a new resource,
//! and restores it if that resource fails. A `swap` exchanges an old line or setting for a new one
//! in a single write.

mod batch;
mod effects;
mod forecast;
mod replacement;
mod step;
mod swap;

pub use self::batch::{Batch, BatchMember};
pub use self::forecast::{OtherChanges, UndoForecast};
pub use self::replacement::{Hindrance, Obstacles, Replacement};
pub use self::step::{Refusal, SECRET, UndoStep};
pub use self::swap::{Predecessors, Swap};
