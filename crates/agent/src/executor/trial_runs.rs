//! Finds the runs around which a deploy's trial asks the store: those of a resource with an
//! `undocmd`, and the refreshes that such a resource causes, directly or through others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Executor;
use super::run::RunEnd;
use crate::deploys::{RunChecks, StoreChecks};
use quorate_base::ident::ResourceId;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::RunId;
use quorate_kinds::kind::{GraphView as _, Outcome};

#[derive(Default)]
pub(crate) struct TrialRuns {
    /// `None` unless the agent applies deploys.
    pub(crate) checks: Option<StoreChecks>,
    /// For each resource that is owed a refresh: the resources with an `undocmd` behind it.
    refreshed_by: BTreeMap<ResourceId, BTreeSet<String>>,
    /// The same for each current run, together with its own resource if that has an `undocmd`.
    causes: BTreeMap<RunId, BTreeSet<String>>,
}

impl TrialRuns {
    fn start(&mut self, graph: &Graph, id: &ResourceId, run: RunId, refresh: bool) {
        let mut causes = BTreeSet::new();
        if refresh {
            causes.extend(self.refreshed_by.remove(id).unwrap_or_default());
        }
        if graph.vertices.get(id).is_some_and(|vertex| vertex.fields.contains_key("undocmd")) {
            causes.insert(id.to_string());
        }
        if !causes.is_empty() {
            self.causes.insert(run, causes);
        }
    }

    pub(super) fn end(&mut self, graph: &Graph, ended: &RunEnd) {
        let Some(causes) = self.causes.remove(&ended.run) else { return };
        let id = &ended.vertex.resource;
        let owed = match ended.result {
            Ok(Outcome::Changed(_)) => graph.notified_by(id),
            Ok(Outcome::Unchanged) => Vec::new(),
            // A refresh that has failed, or must wait for its turn, runs again.
            _ if ended.refreshed => vec![id.clone()],
            _ => Vec::new(),
        };
        for target in owed {
            self.refreshed_by.entry(target).or_default().extend(causes.iter().cloned());
        }
    }

    pub(super) fn take_graph(&mut self, graph: &Graph) {
        self.refreshed_by.retain(|id, _| graph.vertices.contains_key(id));
    }
}

impl Executor {
    /// Notes the start of a run that may change the host, and returns the checks that it needs.
    pub(super) fn begin_trial_checks(
        &mut self,
        id: &ResourceId,
        run: RunId,
        refresh: bool,
        timeout: Option<Duration>,
    ) -> Option<RunChecks> {
        let deploy = self.safeguards.deploy.as_ref()?;
        self.trial_runs.start(&self.running.graph, id, run, refresh);
        let causes = self.trial_runs.causes.get(&run)?.clone();
        self.trial_runs.checks.as_ref()?.around_run(deploy, causes, timeout)
    }
}
