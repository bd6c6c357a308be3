//! Runs the undos that the engine has planned.
//!
//! A `step` hands the entries of one resource back to the undo of their kind, and a dry run of it gives
//! a `forecast`. An object that is in the way of a new resource is removed, and restored after a
//! failure, by a `replacement`. An old line or setting gives way to a new one in a single write, the
//! `swap`.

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
