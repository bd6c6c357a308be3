//! Gathers the exports that a person has taken away from this host, for its guards and its undos.

use super::Agent;
use quorate_engine::undo::Deselections;

impl Agent {
    /// Passes on what the deploys have withdrawn.
    pub(super) fn update_withdrawn_exports(&mut self) {
        if let Some(deploys) = &self.deploys {
            self.desired.set_withdrawn_by_deploys(deploys.withdrawn());
        }
    }

    pub(super) fn deselections(&self) -> Deselections {
        self.desired.deselections()
    }
}
