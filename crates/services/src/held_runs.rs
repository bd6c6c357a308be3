//! Holds runs back until the host's turn, or the end of a pause. Each run gets its terms when it
//! starts, and a held resource runs again as soon as it would get better ones.
//!
//! A part of a service only checks, and so finds out whether the turn is needed at all. It does not
//! block the resources after it, because a stopped service must be able to start from the files
//! that it has. Only their new versions wait with it, since they may rely on the change.
//!
//! A service may do anything but interrupt itself. A run that has to do that ends at once, and its
//! resource stays pending. So the wait holds no `sema`, uses up no timeout, and cannot act on an
//! outdated graph. The cost is that the guards of an `exec` run twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_engine::graph::Graph;
use quorate_engine::scheduler::{Engine, Event, Past, RunId, VertexId};
use quorate_kinds::kind::{Origin, Outcome, ProtectedServices, RunReport, gives_access};
use quorate_kinds::names::UNDO;
use quorate_protocol::status::State;

const INTERRUPTED: &str = "this command was interrupted, or has failed under an earlier agent; \
                           check its result, then repeat it with `quorate retry`";

/// What a run must know when it starts.
#[derive(Clone, Debug)]
pub struct RunTerms {
    /// Includes a refresh that came while the resource could only check.
    pub refresh: bool,
    /// The services that the run must not restart or stop. `None` if there are none.
    pub protected: Option<ProtectedServices>,
}

/// A run that has ended.
pub struct EndedRun<'a> {
    pub vertex: &'a VertexId,
    pub run: RunId,
    pub result: &'a mut Result<Outcome, String>,
    pub refreshed: bool,
    pub report: RunReport,
}

/// What becomes of a run that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunFate {
    Finished,
    /// It has found a change that waits for the turn. Its result now says so.
    Held,
    /// It would have interrupted a service. The engine needs the event of [`HeldRuns::take_back`].
    TakenBack,
}

#[derive(Default)]
pub struct HeldRuns {
    /// The resources that may only check.
    guarded: BTreeSet<ResourceId>,
    /// The gathered resources that still have their old template. They run, but count as changes.
    outdated: BTreeSet<ResourceId>,
    /// The resources after a guarded one that has something to change.
    dependents: BTreeSet<ResourceId>,
    /// The services themselves, which must be able to start while their parts wait.
    exempt: BTreeSet<ResourceId>,
    protected: ProtectedServices,
    /// The resources that may interrupt a protected service.
    permitted: BTreeSet<ResourceId>,
    /// The runs that only check for their turn.
    checking: BTreeSet<RunId>,
    /// The resources whose check has found something to change.
    changes: BTreeSet<ResourceId>,
    /// The resources that want or use a permit, each with its service. The two differ for an undo.
    interruptions: BTreeMap<ResourceId, ResourceId>,
    ended_interruptions: Vec<ResourceId>,
    /// The resources that got a refresh while they could only check. They get it again afterwards.
    refreshes: BTreeSet<ResourceId>,
    /// The commands whose next run fails, and only the one after it gets a refresh.
    interrupted: BTreeSet<ResourceId>,
    /// How often each protected service has been started or refreshed.
    refresh_counts: BTreeMap<ResourceId, u64>,
    /// Whether each protected unit can reload, as far as a run has found out.
    can_reload: BTreeMap<ResourceId, bool>,
    is_paused: bool,
    is_ending: bool,
    /// Whether a held change may be free to run.
    has_news: bool,
}

impl HeldRuns {
    /// Call this before the engine gets the graph.
    pub fn take_graph(&mut self, graph: &Graph) {
        self.changes.retain(|id| graph.vertices.contains_key(id));
        self.refreshes.retain(|id| graph.vertices.contains_key(id));
        let outdated = graph.gathered.iter().filter(|(_, gathered)| gathered.is_outdated);
        self.outdated = outdated.map(|(id, _)| id.clone()).collect();
        self.changes.extend(self.outdated.intersection(&self.guarded).cloned());
        self.dependents.clear();
        for id in Vec::from_iter(self.changes.intersection(&self.guarded).cloned()) {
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

    /// Decides whether a run may change anything, and remembers that for its end.
    pub fn may_change(&mut self, engine: &mut Engine, vertex: &VertexId, run: RunId) -> bool {
        if self.is_paused || (self.guarded.is_empty() && self.changes.is_empty()) {
            return !self.is_paused;
        }
        let past = engine.past(vertex);
        let Some(found) = engine.vertex(vertex).filter(|found| !found.meta.noop) else {
            return true;
        };

        let id = &found.id;
        let is_new = matches!(past, Past::Unknown | Past::Replaced) || self.changes.contains(id);
        let is_exempt = || {
            self.exempt.contains(id)
                || id.kind() == UNDO
                || gives_access(id)
                || found.origin != Origin::Local
        };
        let must_wait = (self.guarded.contains(id) && !self.outdated.contains(id))
            || (is_new && self.dependents.contains(id) && !is_exempt());
        if must_wait {
            self.checking.insert(run);
        }
        !must_wait
    }

    /// Call this after [`Self::may_change`], once the run is sure to start.
    pub fn start_run(&mut self, id: &ResourceId, run: RunId, mut refresh: bool) -> RunTerms {
        if !self.is_paused && !self.checking.contains(&run) {
            refresh |= self.refreshes.remove(id);
        } else if refresh {
            self.refreshes.insert(id.clone());
        }
        let is_free = self.protected.is_empty() || self.permitted.contains(id);
        RunTerms { refresh, protected: (!is_free).then(|| self.protected.clone()) }
    }

    /// An error of a run that only checks counts as a change, because the check may lack what an
    /// earlier part would have brought.
    pub fn end_run(&mut self, engine: &mut Engine, ended: EndedRun<'_>) -> RunFate {
        let id = &ended.vertex.resource;
        if let Some(can_reload) = ended.report.can_reload
            && self.protected.contains(id)
        {
            self.can_reload.insert(id.clone(), can_reload);
        }
        if let Some(service) = ended.report.would_interrupt {
            self.interruptions.insert(id.clone(), service);
            *ended.result = Ok(Outcome::NotYet(String::new()));
            return RunFate::TakenBack;
        }
        self.end_interruption(id);
        if self.protected.contains(id) && !self.checking.contains(&ended.run) && !self.is_paused {
            self.note_service_run(engine, id, ended.result, ended.refreshed);
        }

        if self.checking.is_empty() && self.changes.is_empty() {
            return RunFate::Finished;
        }
        let has_only_checked = self.checking.remove(&ended.run);
        self.has_news = true;
        let is_settled = *ended.result == Ok(Outcome::Unchanged) && !ended.refreshed;
        if !has_only_checked || is_settled || engine.vertex(ended.vertex).is_none() {
            if !self.outdated.contains(id) {
                self.changes.remove(id);
            }
            return RunFate::Finished;
        }

        *ended.result = Ok(Outcome::NotYet("it waits for this host's turn".to_owned()));
        if let Some(graph) = engine.graph().filter(|_| self.guarded.contains(id)) {
            self.add_dependents(id.clone(), graph);
        }
        self.changes.insert(id.clone());
        RunFate::Held
    }

    fn note_service_run(
        &mut self,
        engine: &Engine,
        id: &ResourceId,
        result: &mut Result<Outcome, String>,
        refreshed: bool,
    ) {
        let is_interrupted = self.interrupted.remove(id);
        match result {
            Ok(Outcome::Unchanged) if is_interrupted && !refreshed => {
                *result = Err(INTERRUPTED.to_owned());
                self.refreshes.insert(id.clone());
            }
            Ok(Outcome::Unchanged) if !refreshed => {}
            Ok(Outcome::Unchanged | Outcome::Changed(_)) => {
                *self.refresh_counts.entry(id.clone()).or_default() += 1;
            }
            // The engine repeats only the refreshes that it knows.
            Err(_) if refreshed && engine.notifiers_of(id).next().is_none() => {
                self.refreshes.insert(id.clone());
            }
            _ => {}
        }
    }

    /// Gives a service a refresh that the engine does not know.
    pub(super) fn repeat_refresh(&mut self, id: &ResourceId, needs_operator: bool) {
        let runs = if needs_operator { &mut self.interrupted } else { &mut self.refreshes };
        runs.insert(id.clone());
    }

    pub(super) fn refresh_count(&self, service: &ResourceId) -> u64 {
        self.refresh_counts.get(service).copied().unwrap_or_default()
    }

    /// Makes the resource of a run pending again, and returns the event that the engine needs.
    pub fn take_back(
        &mut self,
        engine: &mut Engine,
        vertex: VertexId,
        run: RunId,
        refreshed: bool,
    ) -> Event {
        // The engine does not know a refresh from a pause.
        if refreshed && engine.notifiers_of(&vertex.resource).next().is_none() {
            self.refreshes.insert(vertex.resource.clone());
        }
        if engine.defer(&vertex, run) {
            return Event::Due;
        }
        let result = Ok(Outcome::NotYet(String::new()));
        Event::Finished { vertex, run, result, sent: Fields::new() }
    }

    /// Notes that a resource has used its permit, or no longer needs one.
    fn end_interruption(&mut self, id: &ResourceId) {
        if self.interruptions.remove(id).is_some() {
            self.permitted.remove(id);
            self.ended_interruptions.push(id.clone());
        }
    }

    /// The resources that have interrupted a service since the last call, or no longer want to.
    pub(super) fn take_ended_interruptions(&mut self, engine: &Engine) -> Vec<ResourceId> {
        let mut given_up = Vec::from_iter(self.interruptions.keys().cloned());
        given_up.retain(|id| !engine.has_run_ahead(id));
        for id in given_up {
            self.end_interruption(&id);
        }
        std::mem::take(&mut self.ended_interruptions)
    }

    pub(super) fn restrict(
        &mut self,
        guarded: BTreeSet<ResourceId>,
        exempt: BTreeSet<ResourceId>,
        protected: BTreeSet<ResourceId>,
    ) {
        self.has_news |= self.guarded != guarded;
        self.guarded = guarded;
        self.exempt = exempt;
        self.can_reload.retain(|id, _| protected.contains(id));
        self.refresh_counts.retain(|id, _| protected.contains(id));
        self.protected = Arc::new(protected);
    }

    /// The permit lasts until the end of a run that has asked for it, or until [`Self::revoke`].
    pub(super) fn permit(&mut self, id: &ResourceId) {
        self.permitted.insert(id.clone());
    }

    pub(super) fn revoke(&mut self, id: &ResourceId) {
        self.permitted.remove(id);
    }

    /// Returns the held changes that need not wait any more.
    pub(super) fn take_free_changes(&mut self, engine: &Engine) -> Vec<ResourceId> {
        let mut free = Vec::new();
        if self.has_news
            && !self.changes.is_empty()
            && let Some(graph) = engine.graph()
        {
            self.take_graph(graph);
            let is_free =
                |id: &ResourceId| !self.guarded.contains(id) && !self.dependents.contains(id);
            free.extend(self.changes.extract_if(.., is_free));
        }
        if std::mem::take(&mut self.has_news) && self.changes.is_empty() {
            self.dependents.clear();
        }
        free
    }

    /// Begins or ends a pause. At its end, returns all resources that were left alone.
    pub fn set_paused(&mut self, engine: &Engine, is_paused: bool) -> Vec<ResourceId> {
        if !std::mem::replace(&mut self.is_paused, is_paused) || is_paused {
            return Vec::new();
        }
        let left = engine.vertices().filter(|view| {
            matches!(view.state, State::WouldChange | State::Running | State::Failed)
                || self.refreshes.contains(&view.id.resource)
        });
        left.map(|view| view.id.resource.clone()).collect()
    }

    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Notes that the engine was asked to stop. It then takes no new graph, and cancels the probes.
    pub fn end(&mut self) {
        self.is_ending = true;
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// The resources that were only allowed to check, and have found something to change.
    pub fn changes(&self) -> &BTreeSet<ResourceId> {
        &self.changes
    }

    pub fn keeps_refresh(&self, id: &ResourceId) -> bool {
        self.refreshes.contains(id)
    }

    pub(super) fn interruptions(&self) -> &BTreeMap<ResourceId, ResourceId> {
        &self.interruptions
    }

    /// Whether a run has asked to restart or stop this service.
    pub(super) fn asks_to_interrupt(&self, service: &ResourceId) -> bool {
        self.interruptions.contains_key(service)
    }

    /// `None` until a run has found out.
    pub(super) fn can_reload(&self, service: &ResourceId) -> Option<bool> {
        self.can_reload.get(service).copied()
    }
}
