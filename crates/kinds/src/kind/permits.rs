//! Tells a run which services it must not restart or stop, and takes its answer back to the agent.
//! `quorate_services` decides about both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Context;
use quorate_base::ident::ResourceId;

/// The result of a run that has no permit.
pub(crate) const NO_PERMIT: &str = "it waits for its turn to interrupt the service";

pub type ProtectedServices = Arc<BTreeSet<ResourceId>>;

/// What a run without a permit has found out.
#[derive(Clone, Debug, Default)]
pub struct RunReport {
    /// The run has ended early, because it would have interrupted this service.
    pub would_interrupt: Option<ResourceId>,
    pub can_reload: Option<bool>,
}

/// The current runs that have no permit.
#[derive(Debug, Default)]
pub struct Permits(Mutex<BTreeMap<ResourceId, (ProtectedServices, RunReport)>>);

/// Whether a resource lets somebody log in. Revoking that must not wait for a service's turn.
pub fn gives_access(id: &ResourceId) -> bool {
    matches!(id.kind(), "authorized_key" | "user")
}

impl Permits {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ResourceId, (ProtectedServices, RunReport)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn withhold(&self, id: &ResourceId, services: ProtectedServices) {
        self.lock().insert(id.clone(), (services, RunReport::default()));
    }

    pub fn end_run(&self, id: &ResourceId) -> RunReport {
        self.lock().remove(id).map(|(_, report)| report).unwrap_or_default()
    }

    pub(crate) fn note_reload(&self, id: &ResourceId, can_reload: bool) {
        if let Some((_, report)) = self.lock().get_mut(id) {
            report.can_reload = Some(can_reload);
        }
    }
}

impl Context {
    /// Whether this run may restart or stop `service` now. If not, it must end.
    pub(crate) fn may_interrupt(&self, service: &ResourceId) -> bool {
        let mut runs = self.in_graph.notes.permits().lock();
        match runs.get_mut(self.in_graph.id()) {
            Some((protected, report)) if self.apply && protected.contains(service) => {
                report.would_interrupt = Some(service.clone());
                false
            }
            _ => true,
        }
    }
}
