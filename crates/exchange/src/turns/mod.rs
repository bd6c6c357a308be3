//! What both the hosts and the operator's commands know of turns. `quorate_host` decides about
//! them.

mod forecast;
mod locks;
mod report;

pub use self::forecast::{PlannedService, expected_waits, restarts_after_removal};
pub use self::locks::{Neighbours, ServiceLock, min_up, of_kind, service_locks};
pub use self::report::{ServiceReport, TurnReport};
