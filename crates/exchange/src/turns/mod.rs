//! What the operator's commands know of turns. `quorate_host` decides about them.

mod report;

pub use self::report::*;
