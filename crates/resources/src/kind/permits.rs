//! How a run asks the agent before it restarts or stops a service.
//!
//! A run without a permit ends at once, and its result is dropped. The resource stays pending, and
//! runs again when it has the permit. So its wait holds no `sema`, and uses up no timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Context;
use quorate_base::ident::ResourceId;

/// The result of a run that has no permit.
pub(crate) const NO_PERMIT: &str = "it waits for its turn to interrupt the service";

#[derive(Debug, Default)]
pub struct Permits(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The services that need a permit.
    guarded: BTreeSet<ResourceId>,
    /// The resources that have asked, each with its service. The two differ only for an undo.
    asking: BTreeMap<ResourceId, ResourceId>,
    granted: BTreeSet<ResourceId>,
    /// The resources whose present run was turned away.
    refused: BTreeSet<ResourceId>,
    ended: Vec<ResourceId>,
}

impl Permits {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn guard(&self, services: BTreeSet<ResourceId>) {
        self.lock().guarded = services;
    }

    /// The resources that want or use a permit, each with its service.
    pub fn asking(&self) -> BTreeMap<ResourceId, ResourceId> {
        self.lock().asking.clone()
    }

    /// The permit lasts until [`Self::end`].
    pub fn grant(&self, id: &ResourceId) {
        self.lock().granted.insert(id.clone());
    }

    /// Whether the run that has just ended was turned away.
    pub fn take_refusal(&self, id: &ResourceId) -> bool {
        self.lock().refused.remove(id)
    }

    /// Notes that a resource has used its permit, or no longer needs one.
    pub fn end(&self, id: &ResourceId) {
        let mut state = self.lock();
        if state.asking.remove(id).is_some() {
            state.granted.remove(id);
            state.ended.push(id.clone());
        }
    }

    pub fn take_ended(&self) -> Vec<ResourceId> {
        std::mem::take(&mut self.lock().ended)
    }
}

impl Context {
    /// Whether this run may restart or stop `service` now. If not, it must end.
    pub(crate) fn may_interrupt(&self, service: &ResourceId) -> bool {
        let id = self.in_graph.id();
        let mut state = self.in_graph.notes.permits().lock();
        if !self.apply || !state.guarded.contains(service) || state.granted.contains(id) {
            return true;
        }
        state.asking.insert(id.clone(), service.clone());
        state.refused.insert(id.clone());
        false
    }
}
