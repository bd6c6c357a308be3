//! Computes the desired graph from the graph file, the site settings and the exports of all hosts.
//! The planner has no side effects and reads no clock: callers pass the time to [`Planner::step`].

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use crate::exports::collector::kept::KeepCause;
use crate::exports::collector::outcome::KeptHosts;
use crate::exports::collector::{
    self, AwaitedExport, Collector, CollectorStep, FirstResults, ImpliedEdges, KeptTemplates,
    KnownExports, Problems, RuleDelay, SavedGuards,
};
use crate::exports::convergence::NAMES_MAX;
use crate::exports::publish::wanted::{self, WantedExport};
use crate::exports::{Address, Collection, Export, OperatorSettings, Policy, ReasonCode};
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::spec::rule::Reference;
use quorate_base::spec::{Meta, Semaphore, UndoPolicy};
use quorate_engine::graph::{
    self, Collected, Compiled, EdgeSpec, GatheredResource, Graph, Program, ResourceSpec, RulePlace,
};
use quorate_engine::undo::Selector;
use quorate_kinds::kind::{Origin, Vertex};
use quorate_kinds::ledger::CollectedFrom;
use quorate_protocol::verdict::{HostProblem, ProblemKind};
use quorate_template::matching::ThisHost;

pub mod own_exports;

/// Command-line settings that apply to every resource.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Overrides {
    /// Whether resources are only checked and never changed.
    pub noop: bool,
    /// The same for the resources of these kinds.
    pub noop_kinds: Vec<String>,
    /// One semaphore that all resources share. It limits how many of them run at the same time.
    pub lock: Option<Semaphore>,
}

impl Overrides {
    fn is_usual(&self) -> bool {
        !self.noop && self.noop_kinds.is_empty() && self.lock.is_none()
    }

    fn apply(&self, kind: &str, meta: &mut Meta) {
        meta.noop |= self.noop || self.noop_kinds.iter().any(|name| name == kind);
        if let Some(lock) = &self.lock {
            meta.hold(lock.clone());
        }
    }
}

/// The input from which the planner computes a graph.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// The graph file.
    pub program: &'a Arc<Program>,
    /// The number of `program`. Another program must have another number.
    pub version: u64,
    /// This host, with its labels.
    pub me: &'a ThisHost,
    /// The site data: host labels, decommissioned hosts and the export policy.
    pub site: &'a Arc<OperatorSettings>,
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
    pub graph: Arc<Graph>,
    /// The places of the collect rules in it.
    pub rules: Vec<RulePlace>,
    /// Whether the graph is complete enough for a purge, which deletes unmanaged files. False if a
    /// problem, such as a conflict, keeps an export out of the graph. This host may still have
    /// files from that export, and a purge would delete them.
    pub is_whole: bool,
    /// True if the planner updated the previous graph instead of compiling a new one. In that case,
    /// only the fields and meta parameters of collected resources can have changed. The graph file
    /// is unchanged, and so are the resources that this host exports.
    pub is_amended: bool,
    /// The vertices that [`Planner::finish`] has yet to replace.
    pub amendment: Vec<Vertex>,
    /// One line for each warning, and one for each export that is not applied.
    pub messages: Vec<String>,
    /// The problems that `messages` reports.
    pub problems: Problems,
    /// Automatic edges that were omitted, with the reasons.
    pub notes: Vec<String>,
    /// The collected resources that must be removed when their exports are withdrawn. An export may
    /// be withdrawn while the agent is stopped. So the agent saves this list on disk, and uses it
    /// after a restart to remove such resources.
    pub pending_removals: Vec<Collected>,
    /// What the guards of the rules must remember. The agent saves it before it runs the graph.
    pub guards: SavedGuards,
}

/// Computes each [`Plan`]. It reuses the results of the previous plan to avoid repeating work for
/// unchanged input.
#[derive(Clone, Default)]
pub struct Planner {
    collector: Collector,
    made_of: Option<MadeOf>,
    graph: Arc<Graph>,
    previous: Option<PreviousGraph>,
    /// The warning to show if a `hosts` list names this host in the wrong case, such as `Web1` for
    /// `web1`.
    misnamed: Option<String>,
    /// The resources that this host has collected from other hosts and now applies.
    collected: Arc<Vec<Collected>>,
    exporters: Arc<Vec<String>>,
    selected_names: Option<BTreeSet<String>>,
    /// The edges that the rules have added to the graph.
    edges: Arc<[EdgeSpec]>,
    implied_edges: Arc<ImpliedEdges>,
    kept_hosts: KeptHosts,
    /// See [`Planner::exclusions_digest`].
    exclusions_digest: u64,
    /// The collected resources that the agent has removed from this host since the last call to
    /// [`Planner::step`].
    removed: Vec<ResourceId>,
    /// The collect rules that were passed to [`Planner::accept`]. The next call to
    /// [`Planner::step`] accepts their present exports.
    accepted: Vec<Arc<str>>,
    /// See [`Planner::set_awaited`].
    awaited: Vec<AwaitedExport>,
    /// Whether some exports have not been read from the store yet. [`Planner::step`] updates this
    /// field and the three below, even if compiling the graph fails.
    is_unread: bool,
    is_waiting: bool,
    next_look: Option<Duration>,
    judged: usize,
}

/// The graph before the last [`Planner::amend`]. The engine has usually dropped it by the next
/// call, which then updates it in place. So two graphs take turns, and neither is copied.
#[derive(Clone)]
struct PreviousGraph {
    graph: Arc<Graph>,
    /// The vertices that it lacks.
    missed: Vec<Arc<Vertex>>,
}

/// The input from which the last graph was computed. The exports are not stored here.
#[derive(Clone)]
struct MadeOf {
    version: u64,
    me: ThisHost,
    site: Arc<OperatorSettings>,
    overrides: Overrides,
}

impl MadeOf {
    fn new(input: &Input<'_>) -> Self {
        MadeOf {
            version: input.version,
            me: input.me.clone(),
            site: Arc::clone(input.site),
            overrides: input.overrides.clone(),
        }
    }

    fn is(&self, input: &Input<'_>) -> bool {
        self.version == input.version
            && Arc::ptr_eq(&self.site, input.site)
            && self.me == *input.me
            && self.overrides == *input.overrides
    }
}

fn exporters_of(collected: &[Collected]) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    for resource in collected.iter().filter(|resource| !resource.gone) {
        hosts.extend(&resource.from);
    }
    hosts.into_iter().map(ToString::to_string).collect()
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

    /// Sets the versions of exports that this host cannot use yet, for the next steps.
    pub fn set_awaited(&mut self, awaited: Vec<AwaitedExport>) {
        self.awaited = awaited;
    }

    /// Lets the next steps gather these resources with earlier templates.
    pub fn keep_templates(&mut self, templates: KeptTemplates) {
        self.collector.kept_templates = templates;
    }

    /// Tells the guards in the next steps what people have withdrawn.
    pub fn set_withdrawn(&mut self, withdrawn: Arc<BTreeSet<String>>) {
        self.collector.withdrawn = withdrawn;
    }

    /// Tells the guards in the next steps which exports are drained. Returns whether a guard may
    /// have to drop one.
    pub fn set_draining(&mut self, exports: BTreeSet<Address>) -> bool {
        let is_new = |export: &&Address| !self.collector.draining.contains(*export);
        let mut new = exports.iter().filter(is_new);
        let is_kept = new.any(|export| self.keep_cause(export) == Some(KeepCause::Guard));
        self.collector.draining = exports;
        is_kept
    }

    /// See [`Collector::lists`].
    pub fn lists(&self) -> &[collector::CollectedList] {
        &self.collector.lists
    }

    /// Plans the graph that should run now. If the program has mistakes, the planner returns them
    /// and keeps its previous graph and collected resources.
    pub fn step(&mut self, now: Duration, input: Input<'_>) -> Result<Plan, Vec<Diagnostic>> {
        let plan = self.prepare(now, input)?;
        Ok(self.finish(plan))
    }

    /// The half of [`Planner::step`] that can fail. The plan's graph may still be the old one.
    pub fn prepare(&mut self, now: Duration, input: Input<'_>) -> Result<Plan, Vec<Diagnostic>> {
        let Input { program, version, me, site, exports, known, overrides } = input;
        let is_same = self.made_of.as_ref().is_some_and(|before| before.is(&input));
        if !is_same {
            // Reject duplicate resources before evaluating the collect rules. Evaluation changes
            // state such as timers, and an invalid program must not change any state.
            declared_twice(&program.on_host(me))?;
        }
        let removed = std::mem::take(&mut self.removed);
        let accepted = std::mem::take(&mut self.accepted);
        let (applied, removed, accepted) = (&self.collected, &removed, &accepted);
        let collection = self.collector.step(
            now,
            collector::Input {
                program,
                version,
                me,
                site,
                exports,
                awaited: &self.awaited,
                known,
                applied,
                removed,
                accepted,
            },
        );
        (self.is_unread, self.is_waiting) = (!known.once, collection.is_waiting);
        (self.next_look, self.judged) = (collection.next_look, collection.judged);
        let mut exclusions = DefaultHasher::new();
        for held in collection.held.iter().filter(|held| held.code == ReasonCode::Xc14) {
            (&held.id, &held.from).hash(&mut exclusions);
        }
        self.exclusions_digest = exclusions.finish();
        let amendment = is_same.then(|| self.changed_collected(program, &collection, overrides));
        let amendment = amendment.flatten();
        let Collection { resources, edges, implied_edges, .. } = collection;
        let Collection { mut messages, mut problems, mut places, .. } = collection;

        let mut notes = Vec::new();
        if amendment.is_none() {
            let here = self.collector.program_here(program);
            let (mut compiled, invalid) = compile(&here, &resources, &edges, overrides)?;
            add_implied_edges(&mut compiled.graph, &implied_edges);
            compiled.graph.gathered = gathered_resources(&here, &collection.outdated);
            compiled.graph.keep(&self.graph);
            for message in compiled.messages {
                let kind = match invalid.contains(&message) {
                    true => ProblemKind::ExportRejected,
                    false => ProblemKind::ExportWarning,
                };
                problems.add(HostProblem::new(kind, &message));
                messages.push(message);
            }
            notes = compiled.notes;
            self.misnamed = misnamed(program, me);
            if compiled.graph != *self.graph {
                self.graph = Arc::new(compiled.graph);
            }
            self.previous = None;
            self.edges = edges.into();
            self.implied_edges = Arc::new(implied_edges);
        }
        // With `--noop`, no host publishes anything, so a wait for `min` might never end.
        if overrides.noop && known.once {
            places.iter_mut().for_each(|place| place.wait = None);
        }

        if let Some(warning) = &self.misnamed {
            problems.add(HostProblem::new(ProblemKind::ExportWarning, warning));
            messages.push(warning.clone());
        }
        self.made_of = Some(MadeOf::new(&input));
        self.selected_names = self.collector.selected_names(NAMES_MAX);
        self.exporters = Arc::new(exporters_of(&resources));
        self.collected = Arc::new(resources);
        self.kept_hosts = collection.kept_hosts;
        Ok(Plan {
            graph: Arc::clone(&self.graph),
            rules: places,
            is_whole: !collection.is_withheld,
            is_amended: amendment.is_some(),
            amendment: amendment.unwrap_or_default(),
            messages,
            problems,
            notes,
            pending_removals: collection.pending_removals,
            guards: collection.guards,
        })
    }

    /// The second half of [`Planner::step`]. It copies no graph if the planner has no clone.
    pub fn finish(&mut self, mut plan: Plan) -> Plan {
        self.amend(std::mem::take(&mut plan.amendment));
        Plan { graph: Arc::clone(&self.graph), ..plan }
    }

    /// The vertices that the collected resources change. Returns `None` if the whole graph must be
    /// compiled again.
    fn changed_collected(
        &self,
        program: &Program,
        collection: &Collection,
        overrides: &Overrides,
    ) -> Option<Vec<Vertex>> {
        let collected = &collection.resources;
        let same = collected.iter().map(|one| &one.id).eq(self.collected.iter().map(|one| &one.id));
        let mut gathered = self.graph.gathered.iter();
        if !same
            || gathered.any(|(id, own)| own.is_outdated != collection.outdated.contains(id))
            || collection.edges != *self.edges
            || collection.implied_edges != *self.implied_edges
            || quorate_engine::graph::catalog::collects(program)
        {
            return None;
        }
        if overrides.is_usual() {
            return graph::changed_collected(&self.graph, collected);
        }
        let mut applied = collected.clone();
        applied
            .iter_mut()
            .for_each(|one| overrides.apply(one.id.kind(), Arc::make_mut(&mut one.meta)));
        graph::changed_collected(&self.graph, &applied)
    }

    /// The vertices that edited resources change. Returns `None` if the edit may affect other
    /// resources; the caller must then use [`Planner::step`]. So must a program with collect rules,
    /// because a local resource can change what those collect.
    pub fn edited_vertices(
        &self,
        mut resources: Vec<ResourceSpec>,
        overrides: &Overrides,
    ) -> Option<Vec<Vertex>> {
        if !overrides.is_usual() {
            for spec in &mut resources {
                overrides.apply(spec.id.kind(), Arc::make_mut(&mut spec.meta));
            }
        }
        graph::edited_vertices(&self.graph, &resources)
    }

    /// Puts the result of [`Planner::edited_vertices`] into the graph.
    pub fn amend(&mut self, vertices: Vec<Vertex>) {
        if vertices.is_empty() {
            return;
        }
        let first = || PreviousGraph { graph: self.graph.clone(), missed: Vec::new() };
        let PreviousGraph { mut graph, missed } = self.previous.take().unwrap_or_else(first);
        let vertices: Vec<_> = vertices.into_iter().map(Arc::new).collect();
        for vertex in missed.iter().chain(&vertices) {
            Arc::make_mut(&mut graph).vertices.insert(vertex.id.clone(), vertex.clone());
        }

        let graph = std::mem::replace(&mut self.graph, graph);
        self.previous = Some(PreviousGraph { graph, missed: vertices });
    }

    /// The newest graph.
    pub fn graph(&self) -> &Arc<Graph> {
        &self.graph
    }

    /// Records that the agent has removed a collected resource because no host exports it any more.
    /// The next plan then does not remove the resource again.
    pub fn removed(&mut self, id: &ResourceId) {
        Arc::make_mut(&mut self.collected).retain(|one| one.id != *id);
        self.removed.push(id.clone());
        // The resource is gone from `collected`, but is still in the graph. Force the next call to
        // `step` to compile a new graph.
        self.made_of = None;
    }

    /// Whether the last plan was computed from this version of the program, and for `me`.
    pub fn is_of(&self, version: u64, me: &ThisHost) -> bool {
        self.made_of.as_ref().is_some_and(|of| of.version == version && of.me == *me)
    }

    /// Makes a rule use its present exports in the next plan, even if they are fewer than `expect`
    /// allows. Returns whether the rule was holding them back.
    pub fn accept(&mut self, rule: &str) -> bool {
        let holds = self.collector.holds(rule);
        self.accepted.extend(holds.then(|| rule.into()));
        holds
    }

    /// The resources that this host has collected from other hosts and now applies.
    pub fn collected(&self) -> &[Collected] {
        &self.collected
    }

    /// The resources of the graph that the rules of `policy` have made, each with its source.
    pub fn sources(&self, policy: &UndoPolicy) -> BTreeMap<ResourceId, CollectedFrom> {
        let mut all = self.collector.sources(policy);
        let vertices = &self.graph.vertices;
        all.retain(|id, _| vertices.get(id).is_some_and(|it| it.origin != Origin::Local));
        all
    }

    /// The collected resources that no undo is for: their rule keeps them, or is removing them.
    pub fn released(&self, policy: &UndoPolicy) -> BTreeSet<ResourceId> {
        let is_released = |resource: &&Collected| {
            let rule = resource.rule.as_ref();
            resource.gone || rule.is_some_and(|rule| !policy.rules.contains_key(rule))
        };
        self.collected.iter().filter(is_released).map(|resource| resource.id.clone()).collect()
    }

    /// See [`Collector::selector`].
    pub fn selector(&self, own_program: Option<Arc<Program>>) -> Option<Arc<dyn Selector>> {
        self.collector.selector(own_program)
    }

    /// A digest of the exports that are there, but not for this host.
    pub fn exclusions_digest(&self) -> u64 {
        self.exclusions_digest
    }

    /// The sorted names of the hosts from which these resources come, without removals.
    pub fn exporters(&self) -> &[String] {
        &self.exporters
    }

    /// See [`Collector::selected_names`].
    pub fn selected_names(&self) -> Option<&BTreeSet<String>> {
        self.selected_names.as_ref()
    }

    /// Why this host still applies the entry of a withdrawn export.
    pub fn keep_cause(&self, export: &Address) -> Option<KeepCause> {
        self.collector.keep_cause(export, &self.collected)
    }

    /// See [`Collector::last_step`].
    pub fn last_step(&self) -> CollectorStep {
        self.collector.last_step()
    }

    /// The rules that may have an entry of one of these exports; see
    /// [`Collector::rules_with_entry`].
    pub fn rules_with_entries(
        &self,
        exports: &[Address],
        applied: Option<CollectorStep>,
    ) -> Option<BTreeSet<Arc<str>>> {
        let mut rules = BTreeSet::new();
        for export in exports {
            rules.extend(self.collector.rules_with_entry(export, applied)?);
        }
        Some(rules)
    }

    /// See [`Collection::kept_hosts`].
    pub fn kept_hosts(&self) -> &KeptHosts {
        &self.kept_hosts
    }

    /// Which rules have had a result on this host. The agent saves this before it runs the graph.
    pub fn first_results(&mut self) -> &mut FirstResults {
        &mut self.collector.first_results
    }

    /// The earlier exports that the rules keep applying instead of the present ones.
    pub fn kept_exports(&self) -> impl Iterator<Item = &Arc<Export>> {
        self.collector.kept_exports()
    }

    /// The time at which [`Planner::step`] must be called again, even if the input is unchanged.
    /// The time is on the same clock as the parameter `now` of `step`.
    pub fn next_look(&self) -> Option<Duration> {
        self.next_look
    }

    /// Whether the agent still has to read some exports that its rules could select.
    pub fn is_unread(&self) -> bool {
        self.is_unread
    }

    /// Whether a collect rule is delaying an update, as in [`Collection::is_waiting`].
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// What the rules have held back in the last step.
    pub fn delays(&self) -> &[RuleDelay] {
        self.collector.delays()
    }

    /// The number of exports that were checked against the rules in the last step. Unchanged
    /// exports are not checked again.
    pub fn judged(&self) -> usize {
        self.judged
    }
}

/// Compiles the whole graph. The parameter `here` is the part of the program that applies on this
/// host.
fn compile(
    here: &Arc<Program>,
    collected: &[Collected],
    edges: &[EdgeSpec],
    overrides: &Overrides,
) -> Result<(Compiled, Vec<String>), Vec<Diagnostic>> {
    if edges.is_empty() && overrides.is_usual() {
        return graph::compile_counting(here, collected);
    }
    let mut program = Program::clone(here);
    program.edges.extend(edges.iter().cloned());
    if overrides.is_usual() {
        return graph::compile_counting(&program, collected);
    }
    let mut collected = collected.to_vec();
    let resources = program.resources.iter_mut().map(|one| (&one.id, &mut one.meta));
    let metas = resources.chain(collected.iter_mut().map(|one| (&one.id, &mut one.meta)));
    metas.for_each(|(id, meta)| overrides.apply(id.kind(), Arc::make_mut(meta)));
    graph::compile_counting(&program, &collected)
}

/// See [`Graph::gathered`].
fn gathered_resources(
    program: &Program,
    outdated: &[ResourceId],
) -> BTreeMap<ResourceId, GatheredResource> {
    let mut all = BTreeMap::new();
    for rule in program.full_rules() {
        let (Some(gather), Some(template)) = (&rule.gather, rule.gather_template()) else {
            continue;
        };
        let edges = program.edges.iter().filter(|edge| edge.notify && edge.from == gather.id);
        let mut notifies = Vec::from_iter(edges.map(|edge| edge.to.clone()));
        for reference in &rule.notify {
            if let Reference::Resource(id) = reference {
                notifies.push(id.clone());
            }
        }
        if !notifies.is_empty() {
            let is_outdated = outdated.contains(&gather.id);
            all.insert(gather.id.clone(), GatheredResource { template, notifies, is_outdated });
        }
    }
    all
}

fn add_implied_edges(graph: &mut Graph, implied: &ImpliedEdges) {
    for (edges, notify) in [(&implied.notifying, true), (&implied.ordering, false)] {
        let has = |id: &ResourceId| graph.vertices.contains_key(id);
        let present = edges.iter().filter(|(from, to)| has(from) && has(to)).cloned().collect();
        graph::add_unless_cyclic(graph, present, notify);
    }
}

/// Returns the exports that this host should publish.
pub fn exports(program: &Program, me: &ThisHost, policy: &Policy) -> Vec<WantedExport> {
    wanted::wanted(program, me, policy)
}

/// Returns a warning if this host's name has the wrong capitalization in a `hosts` list. An example
/// is `Web1` instead of `web1`.
fn misnamed(program: &Program, me: &ThisHost) -> Option<String> {
    let host = &me.host;
    program.name_in_other_case(me).map(|name| {
        format!(
            "`hosts` lists `{name}`, but this host is called `{host}`; names are case-sensitive"
        )
    })
}

/// Reports resources that are declared twice on this host. The parser rejects most duplicates, but
/// allows them if one of the declarations has a `hosts` key. Only those duplicates can reach this
/// function.
fn declared_twice(program: &Program) -> Result<(), Vec<Diagnostic>> {
    if program.resources.iter().all(|one| one.hosts.is_none()) {
        return Ok(());
    }
    let applied =
        program.resources.iter().filter(|one| !one.export.as_ref().is_some_and(|it| it.hidden));
    let mut seen = BTreeSet::new();
    let again = applied.filter(|one| !seen.insert(&one.id));
    let found: Vec<Diagnostic> = again
        .map(|one| {
            let message = format!("{} is declared twice for this host", one.id);
            let found = Diagnostic::error(one.span, message);
            found.with_help("change `hosts` so that no host matches both declarations")
        })
        .collect();
    if found.is_empty() { Ok(()) } else { Err(found) }
}

#[cfg(test)]
mod tests;
