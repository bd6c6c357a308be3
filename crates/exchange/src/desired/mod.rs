//! Computes the *desired graph*: the resources that this host should have, in their order. The
//! [`Planner`] lets the [collector] turn the exports of other hosts into resources, and compiles
//! these together with the local resources of the graph file. The agent then hands the graph to the
//! engine.
//!
//! The agent plans again after each change of an export, and most such changes touch only the
//! fields of a few collected resources. The planner then *amends* its graph: it replaces these
//! vertices instead of compiling a new graph.
//!
//! A collect rule can have a *guard*, its setting `expect`, against a sudden loss of exports. With
//! `expect: {min: 2}`, a rule that finds only one export keeps applying the missing ones too, until
//! they return or an operator accepts the loss.
//!
//! The planner has no side effects and reads no clock: callers pass the time to [`Planner::step`].

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use crate::exports::collector::kept::KeepCause;
use crate::exports::collector::outcome::KeptHosts;
use crate::exports::collector::{
    self, AwaitedExport, Collector, FirstResults, ImpliedEdges, KeptTemplates, KnownExports,
    Problems, SavedGuards,
};
use crate::exports::convergence::NAMES_MAX;
use crate::exports::publish::wanted::{self, WantedExport};
use crate::exports::{
    Address, Collection, Export, HeldExport, OperatorSettings, Policy, ReasonCode,
};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{self, Collected, EdgeSpec, Graph, Program, ResourceSpec, RulePlace};
use quorate_kinds::kind::Vertex;
use quorate_protocol::verdict::{HostProblem, ProblemKind};
use quorate_template::matching::ThisHost;

mod compile;
mod overrides;
pub mod own_exports;
mod queries;

pub use self::overrides::Overrides;

/// The input from which the planner computes a graph.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// The graph file.
    pub program: &'a Arc<Program>,
    /// The version of `program`. The planner compares this number instead of the programs.
    pub version: u64,
    /// This host, with its labels.
    pub me: &'a ThisHost,
    /// The operator's settings: host labels, decommissioned hosts and the export policy.
    pub operator_settings: &'a Arc<OperatorSettings>,
    /// The exports of all hosts.
    pub exports: &'a [Arc<Export>],
    /// Whether the agent has read all exports from the store.
    pub known: KnownExports,
    /// Command-line settings that apply to every resource.
    pub overrides: &'a Overrides,
}

/// The desired graph, and messages about anything that was left out.
pub struct Plan {
    /// The desired graph. If nothing has changed, this is the same `Arc` as in the previous plan.
    /// Between [`Planner::prepare`] and [`Planner::finish`], it still lacks the `amendment`.
    pub graph: Arc<Graph>,
    /// The position of each collect rule in the graph.
    pub rules: Vec<RulePlace>,
    /// Whether the graph is complete enough for a purge, which deletes unmanaged files. False if a
    /// problem, such as a conflict, keeps an export out of the graph. This host may still have
    /// files from that export, and a purge would delete them.
    pub is_whole: bool,
    /// True if the plan amends the previous graph instead of compiling a new one, even if the
    /// `amendment` is empty. Only the fields and meta parameters of collected resources can then
    /// have changed. The graph file is unchanged, and so are the resources that this host exports.
    pub is_amended: bool,
    /// The new vertices that `graph` still lacks. [`Planner::finish`] moves them into the graph, so
    /// this list is always empty in a finished plan.
    pub amendment: Vec<Vertex>,
    /// One line for each warning, and one for each export that is not applied.
    pub messages: Vec<String>,
    /// The problems that `messages` reports.
    pub problems: Problems,
    /// One line for each automatic edge that the compiler has omitted, with the reason.
    pub notes: Vec<String>,
    /// The collected resources that must be removed when their exports are withdrawn. An export may
    /// be withdrawn while the agent is stopped. So the agent saves this list on disk, and uses it
    /// after a restart to remove such resources.
    pub pending_removals: Vec<Collected>,
    /// The state of the guards, such as the missing exports that they keep applying. The agent
    /// saves it before it runs the graph, so that a restart does not release a guard.
    pub guards: SavedGuards,
}

/// Computes each [`Plan`]. It reuses the results of the previous plan to avoid repeating work for
/// unchanged input.
#[derive(Clone, Default)]
pub struct Planner {
    collector: Collector,
    graph: Arc<Graph>,
    previous_graph: Option<PreviousGraph>,
    built_from: GraphSources,
    agent_reports: AgentReports,
    results: PlanResults,
    collector_status: CollectorStatus,
}

/// The data from which the graph was built. The next step compares it with the new data to decide
/// whether it can amend the graph.
#[derive(Clone, Default)]
struct GraphSources {
    /// `None` forces the next step to compile a new graph.
    input: Option<LastInput>,
    /// The resources that this host has collected from other hosts and now applies.
    collected: Arc<Vec<Collected>>,
    /// The edges that the rules declare with `before`, `after` and `notify`.
    edges: Arc<[EdgeSpec]>,
    /// The edges that the rules cause between other resources, such as the two neighbours of a rule
    /// that has collected nothing.
    implied_edges: Arc<ImpliedEdges>,
}

/// What the agent has reported as input for the next step.
#[derive(Clone, Default)]
struct AgentReports {
    /// The resources of withdrawn exports that the agent has deleted since the last step.
    finished_removals: Vec<ResourceId>,
    /// The rules for which an operator has accepted a loss of exports since the last step.
    accepted_rules: Vec<Arc<str>>,
    /// The versions of exports that this host cannot use yet, for example before a download.
    awaited_exports: Vec<AwaitedExport>,
}

/// Facts about the last successful plan, for which the agent can ask later.
#[derive(Clone, Default)]
struct PlanResults {
    /// The sorted names of the hosts whose exports this host applies.
    exporting_hosts: Arc<Vec<String>>,
    /// The names of the exports that the rules select. `None` if there are over [`NAMES_MAX`].
    selected_names: Option<BTreeSet<String>>,
    /// For each rule, the hosts whose exports are missing, but which its guard still applies.
    kept_hosts: KeptHosts,
    /// The warning to show if a `hosts` list names this host in the wrong case, such as `Web1` for
    /// `web1`.
    miscased_host_warning: Option<String>,
}

/// The state of the collector after the last step, even if the graph then failed to compile.
#[derive(Clone, Default)]
struct CollectorStatus {
    /// Whether the agent has yet to read all exports that the rules could select.
    has_unread_exports: bool,
    /// Whether a rule delays a change for a short time, for example until a download has finished.
    is_delaying_change: bool,
    /// When the next step is due, even if the input stays the same.
    next_step_at: Option<Duration>,
    /// How many exports were checked against the rules. Unchanged exports are skipped.
    checked_exports: usize,
    /// The result of [`digest_of_exclusions`].
    exclusions_digest: u64,
}

/// The graph before the last [`Planner::amend`]. The engine has usually dropped it by the next
/// call, which then updates it in place. So two graphs alternate, and neither is copied.
#[derive(Clone)]
struct PreviousGraph {
    graph: Arc<Graph>,
    /// The vertices of the last amendment, which this graph lacks.
    missed: Vec<Arc<Vertex>>,
}

/// The input from which the last graph was computed. The exports are not stored here.
#[derive(Clone)]
struct LastInput {
    version: u64,
    me: ThisHost,
    settings: Arc<OperatorSettings>,
    overrides: Overrides,
}

impl LastInput {
    fn new(input: &Input<'_>) -> Self {
        LastInput {
            version: input.version,
            me: input.me.clone(),
            settings: Arc::clone(input.operator_settings),
            overrides: input.overrides.clone(),
        }
    }

    fn matches(&self, input: &Input<'_>) -> bool {
        let has_same_sources =
            self.version == input.version && Arc::ptr_eq(&self.settings, input.operator_settings);
        has_same_sources && self.me == *input.me && self.overrides == *input.overrides
    }
}

impl Planner {
    /// Creates a planner. The agent saves [`Plan::pending_removals`] and [`Plan::guards`] on disk,
    /// and passes them here after a restart. Each listed resource is removed from this host once
    /// its export has been withdrawn.
    pub fn new(pending_removals: Vec<Collected>, guards: SavedGuards) -> Self {
        let mut collector = Collector::new(pending_removals);
        collector.resume_guards(guards);
        Planner { collector, ..Planner::default() }
    }

    /// Plans the graph that should run now. If the program has mistakes, the planner returns them
    /// and keeps its previous graph and collected resources.
    pub fn step(&mut self, now: Duration, input: Input<'_>) -> Result<Plan, Vec<Diagnostic>> {
        let plan = self.prepare(now, input)?;
        Ok(self.finish(plan))
    }

    /// The first half of [`Planner::step`], and the only one that can fail. Do not run the plan's
    /// graph yet: if the plan amends the graph, it holds the old one until [`Planner::finish`].
    pub fn prepare(&mut self, now: Duration, input: Input<'_>) -> Result<Plan, Vec<Diagnostic>> {
        // Reject duplicate resources before evaluating the collect rules. Evaluation changes state
        // such as timers, and an invalid program must not change any state.
        let only_exports_differ =
            self.built_from.input.as_ref().is_some_and(|last| last.matches(&input));
        if !only_exports_differ {
            compile::reject_duplicates(&input.program.on_host(input.me))?;
        }
        let mut collection = self.collect_exports(now, &input);

        let amendment =
            if only_exports_differ { self.find_amendment(&input, &collection) } else { None };
        let notes = match amendment {
            Some(_) => Vec::new(),
            None => self.compile_new_graph(&input, &mut collection)?,
        };

        // The resources after a rule can wait until the rule has found enough exports. With
        // `--noop`, no host publishes anything, so that wait might never end.
        if input.overrides.noop && input.known.was_complete {
            for place in &mut collection.places {
                place.wait = None;
            }
        }
        if let Some(warning) = &self.results.miscased_host_warning {
            collection.problems.add(HostProblem::new(ProblemKind::ExportWarning, warning));
            collection.messages.push(warning.clone());
        }

        // Nothing can fail any more, so the collected resources count as applied.
        self.built_from.input = Some(LastInput::new(&input));
        self.results.selected_names = self.collector.selected_names(NAMES_MAX);
        self.results.exporting_hosts = Arc::new(exporting_hosts(&collection.resources));
        self.built_from.collected = Arc::new(collection.resources);
        self.results.kept_hosts = collection.kept_hosts;
        Ok(Plan {
            graph: Arc::clone(&self.graph),
            rules: collection.places,
            is_whole: !collection.is_withheld,
            is_amended: amendment.is_some(),
            amendment: amendment.unwrap_or_default(),
            messages: collection.messages,
            problems: collection.problems,
            notes,
            pending_removals: collection.pending_removals,
            guards: collection.guards,
        })
    }

    /// The second half of [`Planner::step`]: applies the plan's amendment to its graph. Drop any
    /// clone of the planner first, or else the graph must be copied before it can be amended.
    pub fn finish(&mut self, mut plan: Plan) -> Plan {
        self.amend(std::mem::take(&mut plan.amendment));
        Plan { graph: Arc::clone(&self.graph), ..plan }
    }

    /// Runs one step of the collector.
    fn collect_exports(&mut self, now: Duration, input: &Input<'_>) -> Collection {
        let removed = std::mem::take(&mut self.agent_reports.finished_removals);
        let accepted = std::mem::take(&mut self.agent_reports.accepted_rules);
        let collector_input = collector::Input {
            program: input.program,
            version: input.version,
            me: input.me,
            operator_settings: input.operator_settings,
            exports: input.exports,
            awaited: &self.agent_reports.awaited_exports,
            known: input.known,
            applied: &self.built_from.collected,
            removed: &removed,
            accepted: &accepted,
        };
        let collection = self.collector.step(now, collector_input);

        self.collector_status = CollectorStatus {
            has_unread_exports: !input.known.was_complete,
            is_delaying_change: collection.is_waiting,
            next_step_at: collection.next_step_at,
            checked_exports: collection.judged,
            exclusions_digest: digest_of_exclusions(&collection.held),
        };
        collection
    }

    /// The vertices that the collected resources change. Returns `None` if the whole graph must be
    /// compiled again.
    fn find_amendment(&self, input: &Input<'_>, collection: &Collection) -> Option<Vec<Vertex>> {
        // Exports of Puppet are input for Puppet's compiler, and have no vertices to replace.
        if !self.has_same_structure(collection)
            || graph::catalog::has_puppet_collector(input.program)
        {
            return None;
        }
        if input.overrides.is_empty() {
            return graph::changed_collected(&self.graph, &collection.resources);
        }

        let mut resources = collection.resources.clone();
        for resource in &mut resources {
            input.overrides.apply(&resource.id, &mut resource.meta);
        }
        graph::changed_collected(&self.graph, &resources)
    }

    /// Whether `collection` differs from the graph at most in the content of its resources.
    fn has_same_structure(&self, collection: &Collection) -> bool {
        let new_ids = collection.resources.iter().map(|resource| &resource.id);
        if !new_ids.eq(self.built_from.collected.iter().map(|resource| &resource.id)) {
            return false;
        }

        // A rule with `gather` makes one resource from many exports. The graph notes whether that
        // resource is outdated, which means that it still uses the template from before an edit.
        let has_same_outdated = self
            .graph
            .gathered
            .iter()
            .all(|(id, gathered)| gathered.is_outdated == collection.outdated.contains(id));
        has_same_outdated
            && collection.edges == *self.built_from.edges
            && collection.implied_edges == *self.built_from.implied_edges
    }

    /// Replaces the graph. This takes the edges out of `collection`, and adds the compiler's
    /// messages to it. Returns the [`Plan::notes`].
    fn compile_new_graph(
        &mut self,
        input: &Input<'_>,
        collection: &mut Collection,
    ) -> Result<Vec<String>, Vec<Diagnostic>> {
        let program = self.collector.program_here(input.program);
        let (mut compiled, rejections) =
            compile::compile_graph(&program, collection, input.overrides)?;

        for message in compiled.messages {
            let kind = if rejections.contains(&message) {
                ProblemKind::ExportRejected
            } else {
                ProblemKind::ExportWarning
            };
            collection.problems.add(HostProblem::new(kind, &message));
            collection.messages.push(message);
        }
        self.results.miscased_host_warning =
            compile::miscased_host_warning(input.program, input.me);

        // Unchanged vertices keep their `Arc`, and with it their state from earlier runs. An
        // unchanged graph keeps its `Arc` too.
        compiled.graph.reuse_unchanged_vertices(&self.graph);
        if compiled.graph != *self.graph {
            self.graph = Arc::new(compiled.graph);
        }
        self.previous_graph = None;
        self.built_from.edges = std::mem::take(&mut collection.edges).into();
        self.built_from.implied_edges = Arc::new(std::mem::take(&mut collection.implied_edges));
        Ok(compiled.notes)
    }

    /// The vertices that edited resources change. Returns `None` if the edit may affect other
    /// resources; the caller must then use [`Planner::step`]. So must a program with collect rules,
    /// because a local resource can change what those collect.
    pub fn edited_vertices(
        &self,
        mut resources: Vec<ResourceSpec>,
        overrides: &Overrides,
    ) -> Option<Vec<Vertex>> {
        if !overrides.is_empty() {
            for resource in &mut resources {
                overrides.apply(&resource.id, &mut resource.meta);
            }
        }
        graph::edited_vertices(&self.graph, &resources)
    }

    /// Replaces these vertices of the graph, such as the result of [`Planner::edited_vertices`].
    pub fn amend(&mut self, vertices: Vec<Vertex>) {
        if vertices.is_empty() {
            return;
        }

        // The engine may still hold the current graph, so changing it would need a copy. Bring the
        // previous graph up to date instead.
        let PreviousGraph { mut graph, missed } = match self.previous_graph.take() {
            Some(previous) => previous,
            None => PreviousGraph { graph: Arc::clone(&self.graph), missed: Vec::new() },
        };
        let vertices: Vec<_> = vertices.into_iter().map(Arc::new).collect();
        for vertex in missed.iter().chain(&vertices) {
            Arc::make_mut(&mut graph).vertices.insert(vertex.id.clone(), Arc::clone(vertex));
        }

        let replaced = std::mem::replace(&mut self.graph, graph);
        self.previous_graph = Some(PreviousGraph { graph: replaced, missed: vertices });
    }
}

// What the agent tells the planner between two steps.
impl Planner {
    /// Sets the versions of exports that this host cannot use yet, for the next steps.
    pub fn set_awaited(&mut self, awaited: Vec<AwaitedExport>) {
        self.agent_reports.awaited_exports = awaited;
    }

    /// Makes rules with `gather` render these resources with the templates from before an edit,
    /// until it is this host's turn in a rolling restart.
    pub fn keep_templates(&mut self, templates: KeptTemplates) {
        self.collector.kept_templates = templates;
    }

    /// Tells the guards in the next steps which exports operators have withdrawn on purpose.
    pub fn set_withdrawn(&mut self, withdrawn: Arc<BTreeSet<String>>) {
        self.collector.withdrawn = withdrawn;
    }

    /// Tells the guards in the next steps which exports are *draining*: their hosts have withdrawn
    /// them before a restart. Returns whether a guard still applies one of the newly draining
    /// exports, and so may have to drop it.
    pub fn set_draining(&mut self, exports: BTreeSet<Address>) -> bool {
        let mut newly_drained = exports.difference(&self.collector.draining);
        let is_kept = newly_drained.any(|export| self.keep_cause(export) == Some(KeepCause::Guard));
        self.collector.draining = exports;
        is_kept
    }

    /// Records that the agent has removed a collected resource because no host exports it any more.
    /// The next plan then does not remove the resource again.
    pub fn note_removal(&mut self, id: &ResourceId) {
        Arc::make_mut(&mut self.built_from.collected).retain(|resource| resource.id != *id);
        self.agent_reports.finished_removals.push(id.clone());
        // The resource is gone from `collected`, but is still in the graph. Force the next call to
        // `step` to compile a new graph.
        self.built_from.input = None;
    }

    /// Carries out `quorate collect accept`: from the next plan on, the rule applies only the
    /// exports that it finds, even if its guard expects more. Returns false if the rule was not
    /// holding back a change.
    pub fn accept(&mut self, rule: &str) -> bool {
        let is_holding_back = self.collector.is_holding_back(rule);
        if is_holding_back {
            self.agent_reports.accepted_rules.push(rule.into());
        }
        is_holding_back
    }

    /// Which rules have ever had a result on this host, so that later resources need not wait for
    /// them again. The agent saves this before it runs the graph.
    pub fn first_results(&mut self) -> &mut FirstResults {
        &mut self.collector.first_results
    }
}

/// Returns the exports that this host should publish.
pub fn exports(program: &Program, me: &ThisHost, policy: &Policy) -> Vec<WantedExport> {
    wanted::wanted(program, me, policy)
}

/// The sorted names of the hosts from which these resources come. A resource that is `gone` only
/// removes what a withdrawn export has left behind, so it does not count.
fn exporting_hosts(collected: &[Collected]) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    for resource in collected.iter().filter(|resource| !resource.gone) {
        hosts.extend(&resource.from);
    }
    hosts.into_iter().map(ToString::to_string).collect()
}

/// Hashes the ID and the exporting hosts of each export from which this host is excluded, for
/// example by the export policy. Another digest shows that these exclusions have changed.
fn digest_of_exclusions(not_applied: &[HeldExport]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for export in not_applied.iter().filter(|export| export.code == ReasonCode::EXCLUDED) {
        (&export.id, &export.from).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests;
