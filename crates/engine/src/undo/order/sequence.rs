//! Steps run against the order of their resources, and then refresh what stays.

use std::collections::{BTreeMap, BTreeSet};

use super::{Edges, Order, Placed};
use crate::graph::add_unless_cyclic;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{self, Patience, Stage, str_field};
use quorate_kinds::ledger::{self, Entry, Owner};

impl Placed<'_> {
    /// Whether the step gives files their old state, and deletes none that a program may need.
    fn restores_files(&self) -> bool {
        self.entries.iter().all(|entry| entry.claim.path().is_some())
            && !self.entries.iter().any(|it| {
                it.unpacked_into().is_some() || (it.is_creation() && it.is_purpose_of_owner())
            })
    }

    pub(super) fn ends_access(&self) -> bool {
        self.profile.patience == Some(Patience::Successor)
    }

    /// Whether this step could not run again after the other one.
    fn needs(&self, other: &Placed<'_>) -> bool {
        let paths = || other.entries.iter().filter_map(|entry| entry.claim.path());
        (self.profile.stage == Stage::Stop && other.profile.stage == Stage::Remove)
            || self.profile.reads.iter().any(|read| {
                let unpacked = other.entries[0].unpacked_into();
                unpacked.is_some_and(|it| read.starts_with(it))
                    || paths().any(|it| it.starts_with(read))
            })
    }
}

impl<'a> Order<'a> {
    fn at_stage(&self, stage: Stage) -> Vec<ResourceId> {
        let steps = self.steps.values().filter(|placed| placed.profile.stage == stage);
        steps.map(|placed| placed.id.clone()).collect()
    }

    /// The steps whose resources had an edge, each with the one that ran first.
    fn recorded_pairs(&self) -> Vec<(&'a Placed<'a>, &'a Placed<'a>)> {
        let step = |resource: &String| self.steps.get(resource.as_str());
        let mut pairs = Vec::new();
        for own in self.steps.values() {
            pairs.extend(own.owner.after.iter().filter_map(step).map(|earlier| (earlier, own)));
            pairs.extend(own.owner.notifies.iter().filter_map(step).map(|later| (own, later)));
        }
        pairs
    }

    /// Reverses the recorded edges. But what a step reads comes back before it.
    pub(super) fn against_the_resources(&mut self) {
        let mut edges = Edges::new();
        for (earlier, later) in self.recorded_pairs() {
            let starts = later.profile.stage == Stage::Start;
            let reads = later.is_rollback()
                && matches!(later.profile.stage, Stage::Command | Stage::Stop)
                && earlier.restores_files();
            let (from, to) = if starts || reads { (earlier, later) } else { (later, earlier) };
            if to.ends_access() && !from.ends_access() && !to.is_rollback() {
                continue;
            }
            let edge = (from.id.clone(), to.id.clone());
            if starts || from.needs(to) {
                self.firm.insert(edge.clone());
            }
            edges.push(edge);
        }

        // The resources that stay put back their files too.
        for placed in self.steps.values() {
            let stage = placed.profile.stage;
            if stage == Stage::Start || (stage == Stage::Command && placed.is_rollback()) {
                let earlier = placed.owner.after.iter().map(|resource| Owner::parse(resource));
                let files = earlier.filter_map(|id| self.base.vertices.get(&id));
                let files = files.filter(|vertex| vertex.resource.hints().path.is_some());
                edges.extend(files.map(|vertex| (vertex.id.clone(), placed.id.clone())));
            }
        }
        self.add(edges);
    }

    /// Any service stops before any package goes, and before an older one starts. Their names need
    /// not be alike.
    pub(super) fn by_stage(&mut self) {
        let stops = self.at_stage(Stage::Stop);
        let [removals, starts] = [Stage::Remove, Stage::Start].map(|stage| self.at_stage(stage));
        let edges = self.all_before(&stops, &removals, "old services");
        self.add_firm(edges);
        let edges = self.all_before(&stops, &starts, "old ports");
        self.add(edges);
    }

    /// Adds a resource that takes the refreshes of one that has left, if its kind has one.
    fn add_refresher(
        &mut self,
        id: &ResourceId,
        from: &Placed<'_>,
        last: Option<&Entry>,
    ) -> Option<()> {
        let kind = kind::find(id.kind())?;
        let fields = kind::find_undo(id.kind())?.refresher(last, from.is_rollback())?;
        if let Some(last) = last.filter(|last| last.claim.aspect == ledger::Part::Result) {
            let command = str_field(&fields, "cmd").unwrap_or(id.name());
            if [from.owner, &last.owner].iter().any(|owner| self.going.makes_moot(command, owner)) {
                return None;
            }
        }
        let resource = kind.build(id, &fields).ok()?;
        self.graph.add(id.clone(), fields, resource);
        Some(())
    }

    pub(super) fn refresh_what_stays(&mut self) {
        let targets = self.steps.values().flat_map(|placed| &placed.owner.notifies);
        let targets: BTreeSet<&String> = targets.collect();
        let of_targets =
            self.work.entries.values().filter(|it| targets.contains(&it.owner.resource));
        let last: BTreeMap<_, _> = of_targets.map(|entry| (&entry.owner.resource, entry)).collect();

        let (mut refreshes, mut around) = (Edges::new(), BTreeSet::new());
        for placed in self.steps.values() {
            for target in &placed.owner.notifies {
                let id = Owner::parse(target);
                if !self.graph.vertices.contains_key(&id)
                    && self.add_refresher(&id, placed, last.get(target).copied()).is_none()
                {
                    continue;
                }
                // A service that stops needs no refresh, and one that starts has had it.
                match self.steps.get(target.as_str()).map(|own| (own.profile.stage, &own.id)) {
                    Some((Stage::Stop, own)) => drop(around.insert((own.clone(), id.clone()))),
                    Some((Stage::Start, own)) => drop(around.insert((id.clone(), own.clone()))),
                    _ => {}
                }
                refreshes.push((placed.id.clone(), id));
            }
        }
        add_unless_cyclic(&mut self.graph, refreshes, true);
        self.add(around.into_iter().collect());
    }
}
