//! An old object that is in the way of a resource goes before it, and returns if that one fails.
//!
//! After such a return, the step waits for the resource instead. Each further run of the resource
//! then removes the old object by itself.
//!
//! Until then, the content of an old file is only in memory, so a crash at that moment loses it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::{Edges, Order, Placed, backwards, forwards, id_of, reached};
use crate::undo::steps::{AtPath, Paths};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_kinds::kind::{self, Origin, Room, VALIDATE, Vertex};
use quorate_kinds::ledger::{Fate, Reason};
use quorate_kinds::shared::validate::set_of;
use quorate_kinds::steps::{Hindrance, Obstacles, Refusal};

/// Marks the steps whose files make room for a resource, and so must be able to come back.
pub(super) fn allow_returns(steps: &mut BTreeMap<&str, Placed<'_>>, paths: &Paths<'_>) {
    let contested = paths.values().filter(|at| at.is_contested());
    let in_the_way: HashSet<&str> = contested.flat_map(|at| &at.steps).copied().collect();
    for (resource, placed) in steps {
        placed.step.may_return = placed.reason == Reason::Gone
            && (in_the_way.contains(resource) || placed.profile.occupies.contains(&Room::Sources));
    }
}

impl Placed<'_> {
    /// The field `validate` of a set that refreshes the same service as this step. Its command may
    /// read the old file, so that goes and returns with the set.
    pub(super) fn set_among(&self, sets: &HashMap<String, &str>) -> Option<Fields> {
        let has_only_files =
            self.entries.iter().all(|it| it.claim.path().is_some() && it.unpacked_into().is_none());
        if self.ends_access() || !has_only_files {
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
    pub(super) fn replaces(&self, vertex: &Vertex) -> bool {
        vertex.origin == Origin::Local
            && !vertex.is_of_catalog()
            && set_of(&vertex.fields).is_none()
            && !self.work.progress.is_old_failure(vertex)
    }

    /// The resources for which the old objects at a path come back.
    pub(super) fn replacers(&self, at: &AtPath<'a>) -> Vec<&'a Vertex> {
        let same =
            at.resources.iter().filter(|it| self.is_new(&it.id) && !self.is_bystander(it, at));
        same.chain(&at.crossing).copied().filter(|vertex| self.replaces(vertex)).collect()
    }

    /// Whether old objects go before a resource or during its run, and may come back.
    pub(super) fn has_obstacles(&self, id: &ResourceId) -> bool {
        self.replacements.get(id).is_some_and(|takeover| !takeover.obstacles.is_empty())
    }

    fn has_returned(&self, placed: &Placed<'_>) -> bool {
        placed.reason == Reason::Gone
            && self.work.progress.returns.contains_key(&placed.step.resource)
    }

    /// Lets these resources remove and bring back the objects of these steps.
    fn hand_over(&mut self, steps: &[&Placed<'a>], to: &[ResourceId], hindrance: Hindrance) {
        let own = steps.iter().filter(|placed| placed.reason == Reason::Gone);
        let steps: Arc<[_]> = own.map(|placed| Arc::new(placed.step.clone())).collect();
        if steps.is_empty() {
            return;
        }
        for id in to {
            let obstacles = Obstacles { hindrance, steps: steps.clone() };
            self.replacements.entry(id.clone()).or_default().obstacles.push(obstacles);
        }
    }

    /// Orders the steps of one file, and a file before its directory.
    ///
    /// The undo of a line does not depend on that of another line. But the section, the mode and
    /// the file itself stay for as long as any line does.
    pub(super) fn files_before_directories(&mut self) {
        let only_edits = |it: &Placed<'_>| it.entries.iter().all(|it| it.claim.aspect.is_edit());
        let mut firm = BTreeSet::new();
        let mut loose = Edges::new();
        for (path, at) in self.paths {
            // A successor that does not swap removes and brings back all old lines together.
            let are_independent = at.has_only_edits()
                && (self.swapped.contains(path) || self.replacers(at).is_empty());
            let mut earlier = vec![at.steps[0]];
            for (previous, step) in at.steps.iter().zip(&at.steps[1..]) {
                if are_independent && only_edits(&self.steps[step]) {
                    loose.push((id_of(previous), id_of(step)));
                } else {
                    firm.extend(earlier.drain(..).map(|from| (from, *step)));
                }
                earlier.push(step);
            }
            if let Some(above) = path.ancestors().skip(1).find_map(|it| self.paths.get(it)) {
                firm.extend(earlier.into_iter().map(|from| (from, above.steps[0])));
            }
        }
        self.add_firm(firm.into_iter().map(|(from, to)| (id_of(from), id_of(to))).collect());
        self.add_loose(loose);
    }

    /// The resources that go on with a path must find it as it was.
    pub(super) fn clear_paths(&mut self) {
        let (mut waits, mut clears) = (Edges::new(), Edges::new());
        let mut follows = Edges::new();
        let mut handed_over = HashSet::new();
        for (path, at) in self.paths {
            if !at.is_contested() || self.swapped.contains(path) {
                continue;
            }
            let steps: Vec<&Placed<'a>> = at.steps.iter().map(|step| &self.steps[step]).collect();
            let replacers: Vec<_> = self.replacers(at).iter().map(|it| it.id.clone()).collect();
            // All paths of an old directory have the same steps and successors.
            if handed_over.insert((&at.steps, replacers.clone())) {
                self.hand_over(&steps, &replacers, Hindrance::Certain);
            }

            if steps.iter().any(|placed| self.has_returned(placed)) {
                waits.extend(replacers.into_iter().map(|id| (id, steps[0].id.clone())));
                continue;
            }
            let last = &steps[steps.len() - 1].id;
            for vertex in at.resources.iter().chain(&at.crossing) {
                let edges = if self.is_bystander(vertex, at) { &mut follows } else { &mut clears };
                edges.push((last.clone(), vertex.id.clone()));
            }
        }
        self.add(waits);
        self.add_firm(clears);
        self.add_loose(follows);
    }

    /// The local resources that want each room that a step occupies.
    fn contenders(
        &self,
        occupied: &HashMap<&Room, Vec<&Placed<'a>>>,
    ) -> HashMap<Room, Vec<&'a Vertex>> {
        let mut all: HashMap<Room, Vec<&Vertex>> = HashMap::new();
        for vertex in self.base.vertices.values().filter(|it| it.origin == Origin::Local) {
            let Some(undo) = kind::find_undo(vertex.id.kind()) else { continue };
            for room in undo.wants(&vertex.id, &vertex.fields) {
                let is_wanted = match room {
                    // Any service may have got a port.
                    Room::Ports => true,
                    Room::Sources => self.work.progress.changed.contains(&vertex.id),
                    _ => self.is_new(&vertex.id),
                };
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
        contested.sort_by_key(|(room, ..)| *room);

        let (mut waits, mut clears) = (Edges::new(), Edges::new());
        for (number, (room, steps, vertices)) in contested.into_iter().enumerate() {
            let replacers = vertices.iter().filter(|vertex| self.replaces(vertex));
            let replacers: Vec<_> = replacers.map(|vertex| vertex.id.clone()).collect();
            match room {
                Room::Ports | Room::Packages => {
                    self.hand_over(steps, &replacers, Hindrance::Possible)
                }
                Room::Sources => {
                    self.hand_over(steps, &replacers, Hindrance::Pairwise);
                    for id in &replacers {
                        self.replacements.entry(id.clone()).or_default().is_judged = true;
                    }
                }
                // Nothing can take back an `undocmd`.
                Room::Word(_) => {}
                _ => self.hand_over(steps, &replacers, Hindrance::Certain),
            }

            let (mut first, mut returned) = (Vec::new(), Vec::new());
            for placed in steps {
                if self.has_returned(placed) {
                    returned.push(placed.id.clone());
                } else if !matches!(room, Room::Packages | Room::Sources)
                    || placed.reason != Reason::Gone
                {
                    first.push(placed.id.clone());
                }
            }
            let new = vertices
                .iter()
                .map(|vertex| &vertex.id)
                .filter(|id| *room != Room::Ports || self.is_new(id));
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
            !self.has_obstacles(id)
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
            // Only an edit follows a link at the end of its path.
            let first = usize::from(vertex.resource.edit_group().is_none());
            let Some(link) = path.ancestors().skip(first).find_map(|it| links.get(it)) else {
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
