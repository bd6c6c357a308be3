//! Places the steps in the graph.
//!
//! | File | Rule |
//! |---|---|
//! | `edits` | an edit replaces the old one in one write, and one file's undos share theirs |
//! | `way` | an old object that is in the way of a resource goes before it |
//! | `sequence` | steps run against the order of their resources, and refresh what stays |
//! | `waiting` | the old goes last, and a failure blocks only what it makes unsafe |
//!
//! No rule knows a kind by name. Each reads the [`Profile`] that the kind gives. An edge that would
//! close a cycle is left out, so an earlier rule wins.

mod edits;
mod sequence;
mod waiting;
mod way;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use super::steps::{self, Going, Paths, id_of};
use super::{Owners, Progress};
use crate::graph::{Graph, add_sets, add_unless_cyclic};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_kinds::builtin::noop;
use quorate_kinds::kind;
use quorate_kinds::kind::Profile;
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{self, Entries, Entry, Fate, Ledger, Reason, SharedOwner};
use quorate_kinds::names::{UNDO, UNDONE_KIND};
use quorate_kinds::steps::{Obstacles, Predecessors, SECRET, UndoStep};

/// Beyond this many edges between two groups, they pass through one resource.
const PAIRS_MAX: usize = 1000;

type Edges = Vec<(ResourceId, ResourceId)>;

/// The input of [`arrange`].
pub struct Work<'a> {
    pub owners: &'a Owners,
    pub history: &'a History,
    pub progress: &'a Progress,
    pub entries: &'a Entries,
    /// The entries that get a step.
    pub due: &'a [&'a Entry],
    /// The entries whose resources have left, and that may not be undone yet.
    pub held: &'a [&'a Entry],
    /// See [`super::Plan::clashing`].
    pub clashing: &'a BTreeSet<u64>,
}

/// A graph with its steps.
pub struct Arrangement {
    pub graph: Graph,
    pub replacements: Replacements,
}

impl Arrangement {
    /// The resources that their program may reject beside the old objects.
    pub(super) fn successors(&self) -> BTreeSet<ResourceId> {
        let judged = self.replacements.iter().filter(|(_, takeover)| takeover.is_judged);
        judged.map(|(id, _)| id.clone()).collect()
    }
}

/// The resources that may need the place of old objects.
pub type Replacements = HashMap<ResourceId, Takeover>;

#[derive(Clone, Default)]
pub struct Takeover {
    pub obstacles: Vec<Obstacles>,
    /// See [`quorate_kinds::kind::Newcomer::wants_ports`].
    pub wants_ports: bool,
    /// Set if the resource runs as a [`quorate_kinds::steps::Swap`].
    pub predecessors: Option<Predecessors>,
    /// See [`Arrangement::successors`].
    is_judged: bool,
}

/// One step, and what the rules need to know about it.
struct Placed<'a> {
    id: ResourceId,
    step: UndoStep,
    owner: &'a SharedOwner,
    entries: Vec<&'a Entry>,
    profile: Profile,
    reason: Reason,
}

impl Placed<'_> {
    fn is_rollback(&self) -> bool {
        self.reason == Reason::Rollback
    }

    fn is_due(&self) -> bool {
        self.entries.iter().any(|entry| matches!(entry.fate, Fate::Due(_)))
    }
}

/// Why an entry is undone. One that is done no longer says so.
fn reason(entry: &Entry, history: &History) -> Reason {
    match entry.fate {
        _ if entry.is_rollback() => Reason::Rollback,
        Fate::Due(reason) => reason,
        _ if history.is_rolled_back(entry.deploy.as_ref()) => Reason::Rollback,
        _ => Reason::Gone,
    }
}

fn placed<'a>(step: UndoStep, entries: Vec<&'a Entry>, history: &History) -> Placed<'a> {
    let profile = Profile::of_all(entries.iter().map(|entry| kind::profile_of(entry)));
    let has = |wanted| entries.iter().any(|entry| reason(entry, history) == wanted);
    let reason = [Reason::Rollback, Reason::Confirmed].into_iter().find(|it| has(*it));
    let reason = reason.unwrap_or(Reason::Gone);
    Placed { id: id_of(&step.resource), owner: &entries[0].owner, step, entries, profile, reason }
}

/// The graph while the rules add their edges.
struct Order<'a> {
    work: &'a Work<'a>,
    base: &'a Graph,
    /// By the name of the resource.
    steps: &'a BTreeMap<&'a str, Placed<'a>>,
    paths: &'a Paths<'a>,
    going: Going<'a>,
    graph: Graph,
    replacements: Replacements,
    /// The edges that no failure lifts.
    firm: HashSet<(ResourceId, ResourceId)>,
    /// The edges that only give an order, so that a failure lifts them.
    loose: HashSet<(ResourceId, ResourceId)>,
    /// The files whose new edits swap with the old ones.
    swapped: HashSet<&'a Path>,
}

/// Adds the steps to the graph of a site.
pub fn arrange(work: &Work<'_>, ledger: &Arc<Ledger>) -> Arrangement {
    let base = &*work.owners.graph;
    let mut steps = BTreeMap::new();
    for (step, own) in steps::steps(work.due, base, ledger) {
        steps.insert(own[0].owner.resource.as_str(), placed(step, own, work.history));
    }
    let paths = &steps::paths(work);
    way::allow_returns(&mut steps, paths);

    let mut order = Order {
        work,
        base,
        steps: &steps,
        paths,
        going: Going::of(work.due),
        graph: base.clone(),
        replacements: Replacements::new(),
        firm: HashSet::new(),
        loose: HashSet::new(),
        swapped: HashSet::new(),
    };
    order.add_steps();

    order.swap_edits();
    order.files_before_directories();
    order.clear_paths();
    order.clear_rooms();
    order.guard_held_links();
    order.against_the_resources();
    order.by_stage();
    order.refresh_what_stays();
    order.wait_for_the_nearest();
    add_sets(&mut order.graph);
    order.wait_for_the_site();
    order.cover_indirect_obstacles();

    order.let_waiting_steps_stand_aside();
    order.lift_edges_from_failures();
    order.form_batches();
    Arrangement { graph: order.graph, replacements: order.replacements }
}

impl Order<'_> {
    fn add_steps(&mut self) {
        let owners = self.steps.iter().map(|(resource, placed)| (*resource, placed.owner));
        let mut validations = steps::validations(self.base, owners, self.paths, &self.going);
        let sets = self.changing_sets();
        for (resource, placed) in self.steps {
            let own = validations.remove(resource);
            let mut fields = own.or_else(|| placed.set_among(&sets)).unwrap_or_default();
            // The engine runs a step again only if its fields change.
            let returns = self.work.progress.returns.get(*resource);
            let numbers = placed.step.entries.iter().map(|n| Value::Int(n.cast_signed()));
            fields.insert("entries", Value::List(numbers.collect()));
            fields.insert(UNDONE_KIND, Value::Str(placed.entries[0].kind.clone()));
            fields.extend(returns.map(|count| ("returns", Value::Int((*count).into()))));
            fields.extend(placed.owner.secret.then_some((SECRET, Value::Bool(true))));
            self.graph.add(placed.id.clone(), fields, Arc::new(placed.step.clone()));
        }
    }

    fn step(&self, id: &ResourceId) -> Option<&Placed<'_>> {
        self.steps.get(id.name()).filter(|_| id.kind() == UNDO)
    }

    fn is_new(&self, id: &ResourceId) -> bool {
        self.work.progress.new.contains(id)
    }

    fn add_loose(&mut self, mut edges: Edges) {
        edges.retain(|ends| !self.graph.edges.contains_key(ends));
        self.loose.extend(edges.iter().cloned());
        add_unless_cyclic(&mut self.graph, edges, false);
    }

    fn add(&mut self, edges: Edges) {
        for ends in &edges {
            self.loose.remove(ends);
        }
        add_unless_cyclic(&mut self.graph, edges, false);
    }

    fn add_firm(&mut self, edges: Edges) {
        self.firm.extend(edges.iter().cloned());
        self.add(edges);
    }

    /// The edges from each of `earlier` to each of `later`. `name` stands for `earlier` if there
    /// are too many.
    fn all_before(&mut self, earlier: &[ResourceId], later: &[ResourceId], name: &str) -> Edges {
        let mut edges = Edges::new();
        if earlier.len() * later.len() <= PAIRS_MAX || earlier.len() == 1 || later.len() == 1 {
            for from in earlier {
                edges.extend(later.iter().map(|to| (from.clone(), to.clone())));
            }
            return edges;
        }
        // A resource that has run lets all pass, so each group gets its own.
        let group = Value::Str(ledger::digest(format!("{earlier:?} {later:?}")));
        let joint = id_of(name);
        self.graph.add(joint.clone(), Fields::from([("group", group)]), noop::idle(&joint));
        edges.extend(earlier.iter().map(|from| (from.clone(), joint.clone())));
        edges.extend(later.iter().map(|to| (joint.clone(), to.clone())));
        edges
    }
}

/// All that these edges lead to from `start`, apart from `start` itself unless they lead there too.
pub(super) fn reached<'g>(
    edges: impl Iterator<Item = (&'g ResourceId, &'g ResourceId)>,
    start: impl IntoIterator<Item = &'g ResourceId>,
) -> BTreeSet<ResourceId> {
    let mut next: HashMap<&ResourceId, Vec<&ResourceId>> = HashMap::new();
    for (from, to) in edges {
        next.entry(from).or_default().push(to);
    }
    let mut open: Vec<&ResourceId> = start.into_iter().collect();
    let mut all = BTreeSet::new();
    while let Some(id) = open.pop() {
        for to in next.remove(id).unwrap_or_default() {
            all.insert(to.clone());
            open.push(to);
        }
    }
    all
}

fn forwards(graph: &Graph) -> impl Iterator<Item = (&ResourceId, &ResourceId)> {
    graph.dependencies()
}

fn backwards(graph: &Graph) -> impl Iterator<Item = (&ResourceId, &ResourceId)> {
    graph.dependencies().map(|(from, to)| (to, from))
}
