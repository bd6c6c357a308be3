//! Keeps the parts of a service unchanged until the host's turn.
//!
//! Such a part only checks, and so finds out whether the turn is needed at all. It does not block
//! the resources after it, because a stopped service must be able to start from the files that it
//! has. Only their new versions wait with it, since they may rely on the change.

use std::collections::BTreeSet;

use super::Executor;
use super::runs::RunEnd;
use quorate_base::ident::ResourceId;
use quorate_exchange::turns::TurnRestrictions;
use quorate_resources::engine::{Event, Past, RunId, VertexId};
use quorate_resources::graph::{Graph, Origin, Vertex};
use quorate_resources::kind::ledger::UNDO;
use quorate_resources::kind::{Outcome, gives_access};

#[derive(Default)]
pub(in crate::agent) struct WaitingChanges {
    /// The resources that may only check.
    guarded: BTreeSet<ResourceId>,
    /// The resources after a guarded one that has something to change.
    dependents: BTreeSet<ResourceId>,
    exempt: BTreeSet<ResourceId>,
    /// The runs that only check for one of these two reasons.
    checking: BTreeSet<RunId>,
    /// The resources whose check has found something to change.
    pub(in crate::agent) held: BTreeSet<ResourceId>,
    /// Whether a held resource may be free to run.
    has_news: bool,
}

impl WaitingChanges {
    pub(super) fn take_graph(&mut self, graph: &Graph) {
        self.held.retain(|id| graph.vertices.contains_key(id));
        self.dependents.clear();
        for id in Vec::from_iter(self.held.intersection(&self.guarded).cloned()) {
            self.add_dependents(id, graph);
        }
        self.has_news = true;
    }

    fn add_dependents(&mut self, id: ResourceId, graph: &Graph) {
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            let edges = graph.edges.range((id.clone(), ResourceId::new("", ""))..);
            for ((_, next), edge) in edges.take_while(|((from, _), _)| *from == id) {
                if !edge.is_written_order() && self.dependents.insert(next.clone()) {
                    open.push(next.clone());
                }
            }
        }
    }

    /// Decides whether a run may only check, and remembers that for its end.
    pub(super) fn restricts(&mut self, run: RunId, vertex: &Vertex, past: Past) -> bool {
        let id = &vertex.id;
        let is_new = matches!(past, Past::Unknown | Past::Replaced) || self.held.contains(id);
        let is_exempt = || {
            self.exempt.contains(id)
                || id.kind() == UNDO
                || gives_access(id)
                || vertex.origin != Origin::Local
        };
        let must_wait =
            self.guarded.contains(id) || (is_new && self.dependents.contains(id) && !is_exempt());
        if must_wait {
            self.checking.insert(run);
        }
        must_wait
    }

    pub(super) fn is_unused(&self) -> bool {
        self.guarded.is_empty() && self.held.is_empty()
    }
}

impl Executor {
    /// Notes the end of a run. Returns whether it has found a change that must wait. An error
    /// counts as one, because the check may lack what an earlier part would have brought.
    pub(super) fn hold_change(&mut self, ended: &mut RunEnd) -> bool {
        let waiting = &mut self.waiting;
        if waiting.checking.is_empty() && waiting.held.is_empty() {
            return false;
        }
        let id = ended.vertex.resource.clone();
        let has_only_checked = waiting.checking.remove(&ended.run);
        waiting.has_news = true;
        let is_settled = ended.result == Ok(Outcome::Unchanged) && !ended.refreshed;
        if !has_only_checked || is_settled || self.engine.vertex(&ended.vertex).is_none() {
            waiting.held.remove(&id);
            return false;
        }

        ended.result = Ok(Outcome::NotYet("it waits for this host's turn".to_owned()));
        ended.replaced.clear();
        if waiting.guarded.contains(&id) {
            waiting.add_dependents(id.clone(), &self.running.graph);
        }
        waiting.held.insert(id);
        self.keep_cause(&ended.vertex);
        true
    }

    /// Takes new restrictions. Without `graph_follows`, they apply to the running graph.
    pub(in crate::agent) fn restrict(
        &mut self,
        restrictions: TurnRestrictions,
        graph_follows: bool,
    ) {
        self.waiting.has_news |= self.waiting.guarded != restrictions.guarded;
        self.waiting.guarded = restrictions.guarded;
        self.waiting.exempt = restrictions.exempt;
        if self.monitors.set_recorded(restrictions.probes) && !graph_follows {
            self.monitors.take_graph(&self.running.graph);
        }
    }

    /// Runs the held resources that need not wait any more, and the resources `also`.
    pub(in crate::agent) async fn release_changes(&mut self, mut also: BTreeSet<ResourceId>) {
        let waiting = &mut self.waiting;
        if waiting.has_news && !waiting.held.is_empty() {
            waiting.take_graph(&self.running.graph);
            let is_free =
                |id: &ResourceId| !waiting.guarded.contains(id) && !waiting.dependents.contains(id);
            also.extend(waiting.held.extract_if(.., is_free));
        }
        if std::mem::take(&mut waiting.has_news) && waiting.held.is_empty() {
            waiting.dependents.clear();
        }
        if also.is_empty() {
            return;
        }

        let views = self.engine.vertices().filter(|view| also.contains(&view.id.resource));
        let vertices: Vec<VertexId> = views.map(|view| view.id.clone()).collect();
        // None may start before its predecessors are due too.
        self.feed(Event::Pause).await;
        for vertex in vertices {
            self.brake.grant(&vertex.resource);
            self.feed(Event::Touched(vertex)).await;
        }
        self.feed(Event::Resume).await;
    }

    pub(in crate::agent) fn start_check_over(&mut self, check: &ResourceId) {
        self.monitors.start_over(check);
    }

    /// Whether the engine was asked to stop. It then takes no new graph, and cancels the probes.
    pub(in crate::agent) fn is_ending(&self) -> bool {
        self.engine_says.is_ending
    }
}
