//! Keeps pending refreshes across a change of the graph, and across a restart of the agent.
//!
//! A refresh is written as a pair `(from, to)`: resource `from` has changed, and resource `to` has
//! yet to run because of that.

use super::Engine;
use quorate_base::ident::ResourceId;

impl Engine {
    /// Restores the refreshes that were still pending before the agent restarted. The engine
    /// delivers each as soon as it gets a graph in which `from` notifies `to`.
    pub fn inherit_refreshes(&mut self, refreshes: Vec<(ResourceId, ResourceId)>) {
        self.inherited_refreshes.extend(refreshes);
    }

    /// Discards the refreshes from [`Engine::inherit_refreshes`] that have not been delivered yet.
    pub fn drop_inherited_refreshes(&mut self) {
        self.inherited_refreshes.clear();
    }

    /// Returns the pending refreshes as pairs `(from, to)`, in which `to` has not started a run
    /// since the notification.
    pub fn unhandled_refreshes(&self) -> Vec<(ResourceId, ResourceId)> {
        let mut refreshes = Vec::new();
        for slot in &self.slots {
            for from in slot.unhandled_refreshes() {
                refreshes.push((from.clone(), slot.id.resource.clone()));
            }
        }
        refreshes.extend(self.inherited_refreshes.iter().cloned());
        refreshes
    }

    /// Returns the resources that have notified `to` since its last successful run.
    pub fn notifiers_of(&self, to: &ResourceId) -> impl Iterator<Item = &ResourceId> {
        self.slot_of(to).into_iter().flat_map(|index| self.slots[index].refreshes.keys())
    }

    /// Discards each pending refresh whose `notify` edge is not in the new graph, unless its sender
    /// was collected and has been withdrawn.
    pub(super) fn discard_obsolete_refreshes(&mut self) {
        for index in 0..self.slots.len() {
            if self.slots[index].refreshes.is_empty() {
                continue;
            }
            let mut refreshes = std::mem::take(&mut self.slots[index].refreshes);
            refreshes.retain(|from, _| self.notifies(from, index) || self.is_withdrawn(from));
            self.slots[index].refreshes = refreshes;
        }
    }

    /// Delivers the inherited refreshes that have a `notify` edge in the new graph. The others wait
    /// for a later graph.
    pub(super) fn deliver_inherited_refreshes(&mut self) {
        for (from, to) in std::mem::take(&mut self.inherited_refreshes) {
            if let Some(index) = self.slot_of(&to)
                && self.notifies(&from, index)
            {
                self.slots[index].add_refresh(from);
            } else {
                self.inherited_refreshes.insert((from, to));
            }
        }
    }

    /// Whether a `notify` edge leads from the resource `from` to the slot `to`.
    fn notifies(&self, from: &ResourceId, to: usize) -> bool {
        let Some(from) = self.slot_of(from) else { return false };
        self.slots[from].successors.iter().any(|edge| edge.to == to && edge.notify)
    }
}
