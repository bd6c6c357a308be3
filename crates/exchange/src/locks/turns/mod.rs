//! What both the hosts and the operator's commands know of turns. `quorate_services` decides about
//! them.

mod locks;
mod report;

pub use self::locks::{Neighbours, ServiceLock, min_up, of_kind, service_locks};
pub use self::report::{ServiceReport, TurnReport};
