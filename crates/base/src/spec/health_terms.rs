//! `export.while`, and the keys that go with it.

use std::time::Duration;

use crate::ident::ResourceId;

/// How an export follows the health of its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthTerms {
    /// The probe or `svc` that must be healthy.
    pub check: ResourceId,
    /// The resources that restart the service. With `None`, the graph shows them.
    pub services: Option<Vec<ResourceId>>,
    /// How long a restart waits for the collectors.
    pub drain_limit: Duration,
    /// How long it then waits for open requests.
    pub linger: Duration,
}
