//! How a run asks the agent before it restarts or stops a service.
//!
//! A run without a permit ends at once, and its result is dropped. The resource stays pending, and
//! runs again when it has the permit. So its wait holds no `sema`, and uses up no timeout.
//!
//! A run that waited instead might act on an outdated graph. The cost is that the guards of an
//! `exec` run twice.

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
    /// Whether each guarded unit can reload, as far as a run has found out.
    can_reload: BTreeMap<ResourceId, bool>,
}

/// Whether a resource lets somebody log in. Revoking that must not wait for a service's turn.
pub fn gives_access(id: &ResourceId) -> bool {
    matches!(id.kind(), "authorized_key" | "user")
}

impl Permits {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn guard(&self, services: BTreeSet<ResourceId>) {
        let mut state = self.lock();
        state.can_reload.retain(|id, _| services.contains(id));
        state.guarded = services;
    }

    pub fn is_asking(&self, id: &ResourceId) -> bool {
        self.lock().asking.contains_key(id)
    }

    pub fn can_reload(&self, id: &ResourceId) -> Option<bool> {
        self.lock().can_reload.get(id).copied()
    }

    pub(crate) fn note_reload(&self, id: &ResourceId, can_reload: bool) {
        let mut state = self.lock();
        if state.guarded.contains(id) {
            state.can_reload.insert(id.clone(), can_reload);
        }
    }

    /// The resources that want or use a permit, each with its service.
    pub fn asking(&self) -> BTreeMap<ResourceId, ResourceId> {
        self.lock().asking.clone()
    }

    /// The permit lasts until the end of a run that has asked for it, or until [`Self::revoke`].
    pub fn grant(&self, id: &ResourceId) {
        self.lock().granted.insert(id.clone());
    }

    pub fn revoke(&self, id: &ResourceId) {
        self.lock().granted.remove(id);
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
