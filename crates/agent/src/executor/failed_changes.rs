//! Keeps a failed change from triggering itself again.
//!
//! A failing package script rewrites the package database, and a failed reload sends signals. Each
//! such event would start another run, for ever. So after a failure, an event counts only if
//! [`Resource::observe`] shows that the state on the machine has changed since.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_engine::scheduler::VertexId;
use quorate_kinds::kind::Resource;

/// The resources with a digest that are running, or whose last run failed.
#[derive(Default)]
pub(super) struct FailedChanges(BTreeMap<VertexId, Phase>);

enum Phase {
    /// The result of the run decides whether an event from this time counts.
    Running {
        has_event: bool,
    },
    Failed {
        resource: Arc<dyn Resource>,
        digest: Option<u64>,
    },
}

impl FailedChanges {
    pub(super) fn run_starts(&mut self, vertex: &VertexId, resource: &dyn Resource) {
        if resource.observe().is_some() {
            self.0.insert(vertex.clone(), Phase::Running { has_event: false });
        } else {
            self.forget(vertex);
        }
    }

    /// Returns whether an event from during the run counts.
    pub(super) fn run_ended(
        &mut self,
        vertex: &VertexId,
        resource: &Arc<dyn Resource>,
        has_failed: bool,
    ) -> bool {
        let Some(Phase::Running { has_event }) = self.0.remove(vertex) else { return false };
        if has_failed {
            let failed = Phase::Failed { resource: resource.clone(), digest: resource.observe() };
            self.0.insert(vertex.clone(), failed);
        }
        has_event && !has_failed
    }

    /// Whether an event of a watch goes to the engine now.
    pub(super) fn admits_event(&mut self, vertex: &VertexId) -> bool {
        match self.0.get_mut(vertex) {
            None => true,
            Some(Phase::Running { has_event }) => {
                *has_event = true;
                false
            }
            Some(Phase::Failed { resource, digest }) => resource.observe() != *digest,
        }
    }

    pub(super) fn forget(&mut self, vertex: &VertexId) {
        self.0.remove(vertex);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;
    use quorate_base::ident::ResourceId;
    use quorate_kinds::kind::{Context, Outcome, Watch};

    #[derive(Debug, Default)]
    struct Observed(AtomicU64);

    #[async_trait::async_trait]
    impl Resource for Observed {
        fn watches(&self) -> Vec<Watch> {
            Vec::new()
        }

        fn observe(&self) -> Option<u64> {
            Some(self.0.load(Ordering::Relaxed))
        }

        async fn run(&self, _: &Context) -> Result<Outcome, String> {
            Ok(Outcome::Unchanged)
        }
    }

    #[test]
    fn only_a_later_change_triggers_a_failed_resource() {
        let vertex = VertexId { resource: ResourceId::new("pkg", "a"), graph_number: 1 };
        let state = Arc::new(Observed::default());
        let resource: Arc<dyn Resource> = state.clone();
        let mut changes = FailedChanges::default();

        changes.run_starts(&vertex, &*resource);
        state.0.store(1, Ordering::Relaxed);
        assert!(!changes.admits_event(&vertex));
        assert!(!changes.run_ended(&vertex, &resource, true));
        assert!(!changes.admits_event(&vertex), "a late event of the failed change");
        state.0.store(2, Ordering::Relaxed);
        assert!(changes.admits_event(&vertex));

        changes.run_starts(&vertex, &*resource);
        assert!(!changes.admits_event(&vertex));
        assert!(changes.run_ended(&vertex, &resource, false), "a success loses no event");
        assert!(changes.admits_event(&vertex));
    }
}
