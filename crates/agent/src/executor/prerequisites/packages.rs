//! Lets a command or an account wait for the missing packages that are written above it.
//!
//! The run is taken back, so it holds no `sema` and uses up no timeout. It waits only while some
//! run brings the package nearer. So a package that has failed, or that waits for a turn or for an
//! export, holds nothing back.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::executor::Executor;
use crate::executor::run_queue::QueuedRun;
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::Event;
use quorate_protocol::status::State;

#[derive(Default)]
pub(super) struct PackageWaits {
    /// The package that each resource waits for.
    awaited: BTreeMap<ResourceId, ResourceId>,
    /// The predecessors of each resource, and the number of the graph for which they were found.
    predecessors: (u64, HashMap<ResourceId, Vec<ResourceId>>),
}

impl PackageWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.awaited.is_empty()
    }
}

/// What must happen before a package is installed.
#[derive(Default)]
struct WayToPackage {
    /// The package, and the unfinished resources that it waits for.
    unfinished: BTreeSet<ResourceId>,
    is_advancing: bool,
}

impl WayToPackage {
    /// A resource that the package itself waits for must go first.
    fn holds_back(&self, id: &ResourceId) -> bool {
        self.is_advancing && !self.unfinished.contains(id)
    }
}

impl Executor {
    /// Takes a run back if it must wait for a package. Returns whether it has done so.
    pub(in crate::executor) fn wait_for_package(&mut self, queued: &QueuedRun) -> bool {
        let id = &queued.vertex.resource;
        if self.prerequisites.parked.for_packages.awaited.remove(id).is_some() {
            self.notes.set(id, None);
        }
        if !matches!(id.kind(), "exec" | "user" | "group") || self.engine_state.is_ending {
            return false;
        }

        let graph = self.running.graph.clone();
        let packages = self.safeguards.owners.package_order.packages_before(id, &graph);
        let awaited = packages.into_iter().find(|package| {
            matches!(self.engine.state_of(&package.id), Some(State::Pending | State::Running))
                && package.is_missing_package()
                && self.way_to(&package.id).holds_back(id)
        });
        let Some(package) = awaited.filter(|_| self.engine.defer(&queued.vertex, queued.run))
        else {
            return false;
        };
        self.notes.set(id, Some(format!("waits for {}, which is written above it", package.id)));
        self.prerequisites.parked.for_packages.awaited.insert(id.clone(), package.id.clone());
        true
    }

    /// Lets the resources run whose package is no longer on its way. Each then checks its other
    /// packages. Returns the event that starts them.
    pub(super) fn end_waits_for_packages(&mut self) -> Option<Event> {
        let mut ways = BTreeMap::new();
        let mut has_ended_any = false;
        for (id, package) in self.prerequisites.parked.for_packages.awaited.clone() {
            let way = ways.entry(package).or_insert_with_key(|package| self.way_to(package));
            if !way.holds_back(&id) {
                self.prerequisites.parked.for_packages.awaited.remove(&id);
                self.notes.set(&id, None);
                self.engine.admit(&id);
                has_ended_any = true;
            }
        }
        has_ended_any.then_some(Event::Due)
    }

    fn way_to(&mut self, package: &ResourceId) -> WayToPackage {
        let waits = &mut self.prerequisites.parked.for_packages;
        let (graph_number, predecessors) = &mut waits.predecessors;
        if std::mem::replace(graph_number, self.running.graph_number) != self.running.graph_number {
            predecessors.clear();
            for (from, to) in self.running.graph.edges.keys() {
                predecessors.entry(to.clone()).or_default().push(from.clone());
            }
        }

        let mut way = WayToPackage::default();
        let mut open = vec![package];
        while let Some(id) = open.pop() {
            if !self.engine.is_unfinished(id) || !way.unfinished.insert(id.clone()) {
                continue;
            }
            if self.engine.state_of(id) == Some(State::Running) {
                way.is_advancing = true;
                continue;
            }
            open.extend(predecessors.get(id).into_iter().flatten().chain(waits.awaited.get(id)));

            // The resource may only wait for its place in a `sema`, which other runs will free.
            let has_sema =
                self.running.graph.vertices.get(id).is_some_and(|it| !it.meta.sema.is_empty());
            let mut before = predecessors.get(id).into_iter().flatten();
            way.is_advancing |= has_sema
                && !before.any(|earlier| self.engine.is_unfinished(earlier))
                && self.engine.has_more_work_than(0);
        }

        // A new resource runs only once its watch is set up.
        let awaits_watch = || self.engine.has_more_work_than(usize::MAX);
        way.is_advancing = way.is_advancing || (!way.unfinished.is_empty() && awaits_watch());
        way
    }
}
