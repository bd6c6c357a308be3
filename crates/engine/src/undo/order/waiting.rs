//! The old goes last, and a failure blocks only what it makes unsafe.
//!
//! An edge that only sets an order would block an undo forever behind a failed resource, so it is
//! removed when the engine is idle.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::{Edges, Order, Placed, backwards, forwards, reached};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_kinds::builtin::noop;
use quorate_kinds::kind::{Origin, Patience, Stage, VALIDATE, Vertex};
use quorate_kinds::ledger::Reason;
use quorate_kinds::names::UNDO;
use quorate_kinds::shared::validate::set_of;
use quorate_kinds::steps::Hindrance;

/// The resources of the site by their innermost roles. Those of the site itself have none.
type ByRole<'a> = BTreeMap<Option<&'a String>, Vec<ResourceId>>;

impl<'a> Order<'a> {
    /// The steps that wait for this. A rollback and an operator's order wait for nothing.
    fn waiting_for(&self, patience: Patience) -> Vec<&'a Placed<'a>> {
        let waits = |it: &&Placed<'_>| it.reason == Reason::Gone && it.is_due();
        let steps = self.steps.values().filter(waits);
        steps.filter(|placed| placed.profile.patience == Some(patience)).collect()
    }

    /// Whether a failure of the resource is one of this change. Another host cannot cause one.
    fn counts(&self, vertex: &Vertex) -> bool {
        vertex.origin == Origin::Local && !self.work.progress.is_old_failure(vertex)
    }

    fn by_role(&self) -> ByRole<'a> {
        let mut all = ByRole::new();
        for vertex in self.base.vertices.values().filter(|vertex| self.counts(vertex)) {
            let Some(terms) = self.work.owners.policy.resources.get(&vertex.id) else { continue };
            all.entry(terms.roles.last()).or_default().push(vertex.id.clone());
        }
        all
    }

    /// Lets the steps wait that need only their successors or their roles.
    pub(super) fn wait_for_the_nearest(&mut self) {
        let mut predecessors: HashMap<&ResourceId, Vec<&ResourceId>> = HashMap::new();
        for (to, from) in backwards(self.base) {
            predecessors.entry(to).or_default().push(from);
        }
        let mut edges = Edges::new();
        let mut seen = HashSet::new();
        for placed in self.waiting_for(Patience::Successor) {
            let namesake = self.base.vertices.get(&placed.owner.id()).map(|vertex| &**vertex);
            let mut successors = Vec::from_iter(namesake.filter(|vertex| self.counts(vertex)));
            // The later steps of a path follow the first one.
            for path in placed.entries.iter().filter_map(|entry| entry.claim.path()) {
                if !self.swapped.contains(path) && seen.insert(path) {
                    successors.extend(self.replacers(&self.paths[path]));
                }
            }
            for successor in successors {
                // A successor that needs the place of the old one must at least be ready.
                let follows = self.has_obstacles(&successor.id)
                    || self.graph.edges.contains_key(&(placed.id.clone(), successor.id.clone()));
                let ready = predecessors.get(&successor.id).into_iter().flatten().copied();
                let ready = ready.filter(|id| self.counts(&self.base.vertices[*id]));
                let awaited: Vec<_> = if follows { ready.collect() } else { vec![&successor.id] };
                edges.extend(awaited.into_iter().map(|id| (id.clone(), placed.id.clone())));
            }
        }
        self.add(edges);

        let mut commands: BTreeMap<_, Vec<ResourceId>> = BTreeMap::new();
        for placed in self.waiting_for(Patience::Role) {
            commands.entry(placed.owner.roles.last()).or_default().push(placed.id.clone());
        }
        let roles = if commands.is_empty() { BTreeMap::new() } else { self.by_role() };
        for (role, steps) in commands {
            let own = roles.get(&role).cloned().unwrap_or_else(|| self.new_uses(role, &roles));
            self.wait_unless_followed(&own, &steps, role.map_or("the site", String::as_str));
        }
        self.commands_before_new_ones();
    }

    /// The resources that may be those of a use that has left, under a new name.
    fn new_uses(&self, left: Option<&String>, roles: &ByRole<'a>) -> Vec<ResourceId> {
        let role_of = |used: &str| used.split('/').next().map(str::to_owned);
        let role = left.and_then(|used| role_of(used));
        let same = roles.iter().filter(|(used, _)| used.and_then(|it| role_of(it)) == role);
        let resources = same.flat_map(|(_, resources)| resources);
        resources.filter(|id| self.work.progress.changed.contains(id)).cloned().collect()
    }

    /// An `undocmd` may destroy what a new command of another role would create.
    fn commands_before_new_ones(&mut self) {
        let commands = self.steps.values().filter(|it| it.profile.stage == Stage::Command);
        let kinds: BTreeSet<_> = commands.clone().map(|it| it.entries[0].kind.as_str()).collect();
        let old: Vec<_> = commands.map(|placed| placed.id.clone()).collect();
        if old.is_empty() {
            return;
        }
        let earlier = reached(backwards(&self.graph), &old);
        let mut new = Vec::from_iter(self.work.progress.new.difference(&earlier).cloned());
        new.retain(|id| kinds.contains(id.kind()) && self.base.vertices.contains_key(id));
        let edges = self.all_before(&old, &new, "old commands");
        self.add(edges);
    }

    /// Lets each step wait for those of these resources that need not follow it.
    fn wait_unless_followed(&mut self, resources: &[ResourceId], steps: &[ResourceId], name: &str) {
        let followers = reached(forwards(&self.graph), steps);
        let (late, early): (Vec<_>, Vec<_>) =
            resources.iter().cloned().partition(|id| followers.contains(id));
        let leaders = reached(backwards(&self.graph), &late);
        let (leading, last): (Vec<_>, Vec<_>) =
            steps.iter().cloned().partition(|id| leaders.contains(id));

        let mut edges = self.all_before(&early, steps, &format!("changes of {name}"));
        edges.extend(self.all_before(&late, &last, &format!("refreshes of {name}")));
        self.add(edges);
        let edges = self.all_before(&late, &leading, &format!("other refreshes of {name}"));
        self.add(edges);
    }

    /// Lets all destructive steps wait. The old files of a set go with its new ones.
    pub(super) fn wait_for_the_site(&mut self) {
        let new = self.base.vertices.values().filter(|vertex| self.is_new(&vertex.id));
        let changing: BTreeSet<&str> = new.filter_map(|vertex| set_of(&vertex.fields)).collect();
        let mut steps = Vec::new();
        for placed in self.waiting_for(Patience::Site) {
            let set = set_of(&self.graph.vertices[&placed.id].fields);
            if set.is_none_or(|command| !changing.contains(command)) {
                steps.push(placed.id.clone());
            }
        }
        if steps.is_empty() {
            return;
        }
        let counting = self.base.vertices.values().filter(|vertex| self.counts(vertex));
        let resources: Vec<_> = counting.map(|vertex| vertex.id.clone()).collect();
        self.wait_unless_followed(&resources, &steps, "the host");
    }

    /// A step that waits for a failure must not keep a service from its repairs and refreshes. So
    /// it gives way to a resource that does nothing, until that one has run.
    ///
    /// A service with a new file still waits, because both files together may stop it. The end of
    /// an access does not wait even then. A new service does not wait for an old one, because its
    /// own run stops that one if it has the port.
    pub(super) fn let_waiting_steps_stand_aside(&mut self) {
        let is_stalled = |it: &&Placed<'_>| {
            !it.is_rollback() && it.is_due() && self.work.progress.blocked.contains(&it.id)
        };
        let stalled = self.steps.values().filter(is_stalled);
        let stalled: BTreeSet<&ResourceId> = stalled.map(|placed| &placed.id).collect();
        if stalled.is_empty() {
            return;
        }

        let (mut mixed, mut urgent) = (HashSet::new(), HashSet::new());
        for ((from, to), _) in self.graph.edges.iter().filter(|(_, edge)| edge.notify) {
            if self.is_new(from) {
                mixed.insert(to.clone());
            } else if self.step(from).is_some_and(Placed::ends_access) && !stalled.contains(from) {
                urgent.insert(to.clone());
            }
        }
        let firm = &self.firm;
        let replacements = &self.replacements;
        let makes_own_room = |step: &ResourceId, id: &ResourceId| {
            let takeover = replacements.get(id).filter(|takeover| takeover.wants_ports);
            let obstacles = takeover.into_iter().flat_map(|takeover| &takeover.obstacles);
            let possible = obstacles.filter(|old| old.hindrance == Hindrance::Possible);
            possible.flat_map(|old| old.steps.iter()).any(|old| old.resource == step.name())
        };
        self.graph.edges.retain(|ends, edge| {
            let (from, to) = ends;
            let is_unsafe = edge.notify && mixed.contains(to) && !urgent.contains(to);
            let is_needed = || firm.contains(ends) && !makes_own_room(from, to);
            !stalled.contains(from) || to.kind() == UNDO || is_needed() || is_unsafe
        });
        for id in stalled {
            self.graph.add(id.clone(), Fields::new(), noop::idle(id));
        }
    }

    /// Some edges only give an order, and in a rollback most do. They go when their start cannot
    /// succeed.
    pub(super) fn lift_edges_from_failures(&mut self) {
        if self.work.progress.failed.is_empty() {
            return;
        }
        let is_rollback = |id| self.step(id).is_some_and(Placed::is_rollback);
        let mut loose = HashSet::new();
        for (ends, edge) in &self.graph.edges {
            let (from, to) = ends;
            let is_firm = edge.notify || to.kind() == VALIDATE || self.firm.contains(ends);
            if !is_firm && (self.loose.contains(ends) || is_rollback(from) || is_rollback(to)) {
                loose.insert(ends.clone());
            }
        }
        let failed = &self.work.progress.failed;
        let edges = self.graph.edges.iter();
        let firm = edges.filter(|(ends, edge)| !loose.contains(*ends) && !edge.is_written_order());
        let blocked = reached(firm.map(|((from, to), _)| (from, to)), failed);
        for ends in loose {
            if failed.contains(&ends.0) || blocked.contains(&ends.0) {
                self.graph.edges.remove(&ends);
            }
        }
    }
}
