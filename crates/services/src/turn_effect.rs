//! What the turns of the services ask their host to do.

use super::gate::DrainReport;
use super::primary::SwitchoverRequest;
use quorate_base::ident::ResourceId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnEffect {
    /// The service may be interrupted. Its probes must run again after it.
    Open {
        service: ResourceId,
        probes: Vec<ResourceId>,
    },
    /// The change is made. Each probe must now pass `rise` times within its `timeout`.
    Prove {
        service: ResourceId,
        checks: Vec<ResourceId>,
    },
    /// The same for a service that has never worked. The earlier results just no longer count.
    Recheck {
        service: ResourceId,
        checks: Vec<ResourceId>,
    },
    /// The next result of each check must show whether the service is still unhealthy.
    StartOver(Vec<ResourceId>),
    /// These probes have run with the fields of the record, and must run with their own.
    RunAgain(Vec<ResourceId>),
    /// The service owes a restart. With `needs_operator`, it fails until somebody retries it.
    Repeat {
        service: ResourceId,
        needs_operator: bool,
    },
    /// A turn has passed or failed.
    Finished,
    Drained(DrainReport),
    SwitchOver(SwitchoverRequest),
}
