//! An old object that is in the way of a resource goes before it, and returns if that one fails.
//!
//! After such a return, the step waits for the resource instead. Each further run of the resource
//! then removes the old object by itself.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::{Edges, Order, Placed, backwards, forwards, id_of, reached};
use crate::graph::{Origin, Vertex};
use crate::kind::VALIDATE;
use crate::kind::ledger::{self, Fate, Hindrance, Obstacles, Reason, Refusal, Room, Step};
use crate::kind::validate::set_of;
use crate::undo::steps::AtPath;
use quorate_base::collections::OrderBy as _;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};

/// Whether a command with `%s` judges the changes of a resource.
fn is_judged(vertex: &Vertex) -> bool {
    vertex.fields.contains_key(VALIDATE) && set_of(&vertex.fields).is_none()
}

impl Placed<'_> {
    /// The field `validate` of a set that refreshes the same service as this step. Its command may
    /// read the old file, so that goes and returns with the set.
    pub(super) fn set_among(&self, sets: &HashMap<String, &str>) -> Option<Fields> {
        if self.ends_access() || self.entries.iter().any(|entry| entry.claim.path().is_none()) {
            return None;
        }
        let command = self.owner.notifies.iter().find_map(|target| sets.get(target))?;
        Some(Fields::from([(VALIDATE, Value::Str((*command).to_owned()))]))
    }
}

impl<'a> Order<'a> {
    /// The commands of the sets with a changed member, by the resources that it refreshes.
    pub(super) fn changing_sets(&self) -> HashMap<String, &'a str> {
        let mut sets = HashMap::new();
        for ((from, to), edge) in &self.base.edges {
            if edge.notify
                && self.work.progress.changed.contains(from)
                && let Some(command) = set_of(&self.base.vertices[from].fields)
            {
                sets.entry(to.to_string()).or_insert(command);
            }
        }
        sets
    }

    /// Whether the resource takes the place of the steps at a path. A set has its own way back.
    fn replaces(&self, vertex: &Vertex) -> bool {
        vertex.origin == Origin::Local
            && !vertex.is_of_catalog()
            && set_of(&vertex.fields).is_none()
            && !self.work.progress.is_old_failure(vertex)
    }

    /// Whether this edit runs before the old ones in its file go, so that they stay if it is
    /// rejected. No program then sees the file without both.
    fn goes_first(&self, vertex: &Vertex, at: &AtPath<'_>) -> bool {
        at.has_only_edits
            && vertex.resource.adds_to().is_some()
            && is_judged(vertex)
            && self.is_new(&vertex.id)
            && !self.work.progress.is_old_failure(vertex)
            && at.steps.iter().all(|step| !self.steps[step].is_rollback())
    }

    /// The resources for which the old objects at a path come back.
    pub(super) fn replacers(&self, at: &AtPath<'a>) -> Vec<&'a Vertex> {
        let same = at.resources.iter().filter(|it| self.is_new(&it.id) && !self.goes_first(it, at));
        same.chain(&at.crossing).copied().filter(|vertex| self.replaces(vertex)).collect()
    }

    pub(super) fn may_return(&self, placed: &Placed<'a>) -> bool {
        let mut paths = placed.entries.iter().filter_map(|it| self.paths.get(it.claim.path()?));
        placed.reason == Reason::Gone
            && paths.any(|at| !at.resources.is_empty() || !at.crossing.is_empty())
    }

    fn has_returned(&self, placed: &Placed<'_>) -> bool {
        placed.reason == Reason::Gone
            && self.work.progress.returns.contains_key(&placed.step.resource)
    }

    /// Lets these resources remove and bring back the objects of these steps.
    fn hand_over(&mut self, steps: &[&Placed<'a>], to: &[ResourceId], hindrance: Hindrance) {
        let own = steps.iter().filter(|placed| placed.reason == Reason::Gone);
        let step = |it: &&Placed<'a>| Step { may_return: self.may_return(it), ..it.step.clone() };
        let steps: Arc<[_]> = own.map(step).map(Arc::new).collect();
        if steps.is_empty() {
            return;
        }
        for id in to {
            let obstacles = Obstacles { hindrance, steps: steps.clone() };
            self.replacements.entry(id.clone()).or_default().obstacles.push(obstacles);
        }
    }

    /// Orders the steps of one file, and a file before its directory.
    pub(super) fn files_before_directories(&mut self) {
        let mut pairs = BTreeSet::new();
        for (path, at) in self.paths {
            let above = path.ancestors().skip(1).find_map(|it| self.paths.get(it)?.steps.first());
            pairs.extend(at.steps.iter().zip(at.steps.iter().skip(1).chain(above)));
        }
        self.add_firm(pairs.into_iter().map(|(from, to)| (id_of(from), id_of(to))).collect());
    }

    pub(super) fn after_judged_successors(&mut self) {
        let mut edges = Edges::new();
        for at in self.paths.values() {
            let first = at.resources.iter().filter(|vertex| self.goes_first(vertex, at));
            edges.extend(first.map(|vertex| (vertex.id.clone(), id_of(at.steps[0]))));
        }
        self.add(edges);
    }

    /// The resources that go on with a path must find it as it was.
    pub(super) fn clear_paths(&mut self) {
        let (mut waits, mut clears) = (Edges::new(), Edges::new());
        for at in self.paths.values() {
            let steps: Vec<&Placed<'a>> = at.steps.iter().map(|step| &self.steps[step]).collect();
            let replacers: Vec<_> = self.replacers(at).iter().map(|it| it.id.clone()).collect();
            self.hand_over(&steps, &replacers, Hindrance::Certain);

            if steps.iter().any(|placed| self.has_returned(placed)) {
                waits.extend(replacers.into_iter().map(|id| (id, steps[0].id.clone())));
                continue;
            }
            let last = &steps[steps.len() - 1].id;
            let later = at.resources.iter().chain(&at.crossing);
            let later = later.filter(|vertex| !self.goes_first(vertex, at));
            clears.extend(later.map(|vertex| (last.clone(), vertex.id.clone())));
        }
        self.add(waits);
        self.add_firm(clears);
    }

    /// The local resources that want each room that a step occupies.
    fn contenders(
        &self,
        occupied: &HashMap<&Room, Vec<&Placed<'a>>>,
    ) -> HashMap<Room, Vec<&'a Vertex>> {
        let mut all: HashMap<Room, Vec<&Vertex>> = HashMap::new();
        for vertex in self.base.vertices.values().filter(|it| it.origin == Origin::Local) {
            let Some(undo) = ledger::of(vertex.id.kind()) else { continue };
            for room in undo.wants(&vertex.id, &vertex.fields) {
                // Any service may have got a port, but all else is needed only at first.
                let is_wanted = room == Room::Ports || self.is_new(&vertex.id);
                let is_contested = matches!(room, Room::Ports | Room::PortsUnasked)
                    || occupied.contains_key(&room);
                if is_wanted && is_contested {
                    all.entry(room).or_default().push(vertex);
                }
            }
        }
        let unasked = all.remove(&Room::PortsUnasked).unwrap_or_default();
        let ports = all.entry(Room::Ports).or_default();
        if !ports.iter().any(|vertex| self.is_new(&vertex.id)) {
            ports.extend(unasked);
        }
        all
    }

    /// The same for all else that an old object can take up.
    pub(super) fn clear_rooms(&mut self) {
        let mut occupied: HashMap<&Room, Vec<&Placed<'a>>> = HashMap::new();
        for placed in self.steps.values() {
            for room in &placed.profile.occupies {
                let steps = occupied.entry(room).or_default();
                if steps.last().is_none_or(|last| last.id != placed.id) {
                    steps.push(placed);
                }
            }
        }
        let contenders = self.contenders(&occupied);
        let contested =
            contenders.iter().filter_map(|(room, all)| Some((room, occupied.get(room)?, all)));
        let mut contested: Vec<_> = contested.collect();
        contested.order_by_key(|(room, ..)| *room);

        let (mut waits, mut clears) = (Edges::new(), Edges::new());
        for (number, (room, steps, vertices)) in contested.into_iter().enumerate() {
            let replacers = vertices.iter().filter(|vertex| self.replaces(vertex));
            let replacers: Vec<_> = replacers.map(|vertex| vertex.id.clone()).collect();
            match room {
                Room::Ports | Room::Packages => {
                    self.hand_over(steps, &replacers, Hindrance::Possible)
                }
                // Nothing can take back an `undocmd`.
                Room::Word(_) => {}
                _ => self.hand_over(steps, &replacers, Hindrance::Certain),
            }

            let (mut first, mut returned) = (Vec::new(), Vec::new());
            for placed in steps {
                if self.has_returned(placed) {
                    returned.push(placed.id.clone());
                } else if *room != Room::Packages || placed.reason != Reason::Gone {
                    first.push(placed.id.clone());
                }
            }
            let new = vertices.iter().map(|vertex| &vertex.id).filter(|id| self.is_new(id));
            let new: Vec<_> = new.cloned().collect();
            waits.extend(self.all_before(&replacers, &returned, &format!("successors {number}")));
            clears.extend(self.all_before(&first, &new, &format!("obstacles {number}")));
        }
        for vertex in &contenders[&Room::Ports] {
            self.replacements.entry(vertex.id.clone()).and_modify(|it| it.wants_ports = true);
        }

        self.add(waits);
        let is_rollback = |id| self.step(id).is_some_and(Placed::is_rollback);
        let firm: Edges = clears.iter().filter(|(from, _)| !is_rollback(from)).cloned().collect();
        self.firm.extend(firm);
        self.add(clears);
    }

    /// A resource between an old service and a new one can fail too. The old one then comes back.
    pub(super) fn cover_indirect_obstacles(&mut self) {
        let is_service = |it: &&Placed<'a>| it.profile.occupies.contains(&Room::Ports);
        let old: Vec<&Placed<'a>> = self.steps.values().filter(is_service).collect();
        if old.is_empty() {
            return;
        }
        let new = self.replacements.iter().filter(|(id, it)| it.wants_ports && self.is_new(id));
        let earlier = reached(backwards(&self.graph), new.map(|(id, _)| id));
        let later = reached(forwards(&self.graph), old.iter().map(|placed| &placed.id));
        let mut between: Vec<ResourceId> = earlier.intersection(&later).cloned().collect();
        between.retain(|id| {
            !self.replacements.contains_key(id)
                && self.base.vertices.get(id).is_some_and(|vertex| self.replaces(vertex))
        });
        self.hand_over(&old, &between, Hindrance::Indirect);
    }

    /// A link that may not go yet must not lead a new resource to the files behind it.
    pub(super) fn guard_held_links(&mut self) {
        let links = self.work.held.iter().filter(|entry| entry.is_link());
        let mut links: BTreeMap<_, _> =
            links.filter_map(|it| Some((it.claim.path()?, *it))).collect();
        if links.is_empty() {
            return;
        }
        // A directory at the same path replaces the link, or fails before its files.
        for hints in self.base.vertices.values().map(|vertex| vertex.resource.hints()) {
            if let (Some(path), true) = (hints.path, hints.directory) {
                links.retain(|link, _| **link != path);
            }
        }
        let mut edges = Edges::new();
        for vertex in self.base.vertices.values() {
            let Some(path) = vertex.resource.hints().path else { continue };
            let Some(link) = path.ancestors().skip(1).find_map(|it| links.get(it)) else {
                continue;
            };
            let id = id_of(&link.owner.resource);
            if !self.graph.vertices.contains_key(&id) {
                let next = match link.fate {
                    Fate::Held(_) => "decide with `quorate undo`",
                    _ => "it goes when the site is whole",
                };
                let why = format!("the old link {} is in the way; {next}", link.claim.object);
                let fields = Fields::from([("error", Value::Str(why.clone()))]);
                self.graph.add(id.clone(), fields, Arc::new(Refusal(why)));
            }
            edges.push((id, vertex.id.clone()));
        }
        self.add_firm(edges);
    }
}
