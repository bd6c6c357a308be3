//! What the agent and the operator's commands share about rolling restarts: which services have a
//! lock, and how a host reports on its turn. `quorate_services` decides when a host takes its turn.

mod locks;
mod report;

pub use self::locks::{Neighbours, ServiceLock, min_up, of_kind, service_locks};
pub use self::report::{ServiceReport, TurnReport};
