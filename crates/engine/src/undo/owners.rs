//! Describes the resources of a graph for the ledger.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use super::Selector;
use super::order::reached;
use crate::graph::{Graph, PackageOrder};
use quorate_base::collections::QuickMap;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{UndoPolicy, UndoTerms, UndoWhen};
use quorate_kinds::kind::{self, Origin, VALIDATE, Vertex, WAITS};
use quorate_kinds::ledger::{self, CollectedFrom, Describer, Owner, Part, SharedOwner};

/// How many indirect predecessors an entry names. They keep the order if a resource in between
/// stays, or has nothing to undo.
const INDIRECT_MAX: usize = 32;

/// A graph without undos, and what its site says about each resource.
#[derive(Clone, Default)]
pub struct Owners {
    pub graph: Arc<Graph>,
    pub policy: Arc<UndoPolicy>,
    pub package_order: Arc<PackageOrder>,
    /// The resources that come from the rules in [`UndoPolicy::rules`].
    pub collected: Arc<BTreeMap<ResourceId, CollectedFrom>>,
    /// The collected resources that no undo is for: their rule keeps them, or is removing them.
    pub released: Arc<BTreeSet<ResourceId>>,
    pub selector: Option<Arc<dyn Selector>>,
    /// The resources that read a secret.
    secret: BTreeSet<ResourceId>,
    neighbours: Arc<OnceLock<QuickMap<ResourceId, Neighbours>>>,
}

#[derive(Default)]
struct Neighbours {
    after: Vec<ResourceId>,
    notifies: Vec<String>,
}

impl Owners {
    pub fn new(graph: Arc<Graph>, policy: Arc<UndoPolicy>, secret: BTreeSet<ResourceId>) -> Self {
        Owners { graph, policy, secret, ..Owners::default() }
    }

    /// The owners of a graph in which only the fields of some resources differ.
    pub fn with_same_edges(&self, graph: Arc<Graph>) -> Self {
        Owners { graph, ..self.clone() }
    }

    pub fn has_secret(&self, vertex: &Vertex) -> bool {
        // Any export of a gathered file may be sealed.
        !vertex.receives.is_empty()
            || self.secret.contains(&vertex.id)
            || vertex.origin != Origin::Local
    }

    /// Whether the site declares the resource, or has a rule that says whether it is undone.
    pub(super) fn is_declared(&self, vertex: &Vertex) -> bool {
        vertex.origin == Origin::Local
            || self.policy.gathered.contains(&vertex.id)
            || self.collected.contains_key(&vertex.id)
            || self.released.contains(&vertex.id)
    }

    /// Whether a rule gathers this owner's resource, but has no content for it at the moment.
    pub(super) fn awaits_exports(&self, owner: &SharedOwner) -> bool {
        let gathered = &self.policy.gathered;
        !gathered.is_empty()
            && gathered.get(&owner.id()).is_some_and(|id| !self.graph.vertices.contains_key(id))
    }

    /// Whether the runs of a resource write to the ledger.
    pub fn records(&self, vertex: &Vertex, is_deployed: bool) -> bool {
        let least = if is_deployed { UndoWhen::RolledBack } else { UndoWhen::Gone };
        (self.policy.when(&vertex.id) >= least || self.collected.contains_key(&vertex.id))
            && self.is_declared(vertex)
            && !vertex.fields.contains_key(WAITS)
            && (is_deployed || !kind::removes(&vertex.fields))
    }

    fn neighbours(&self, id: &ResourceId) -> Option<&Neighbours> {
        let index = || {
            let mut all: QuickMap<ResourceId, Neighbours> = QuickMap::default();
            all.reserve(self.graph.vertices.len().min(self.graph.edges.len()));
            for ((from, to), edge) in &self.graph.edges {
                if to.kind() == VALIDATE || edge.is_written_order() {
                    continue;
                }
                all.entry(to.clone()).or_default().after.push(from.clone());
                if edge.notify {
                    all.entry(from.clone()).or_default().notifies.push(to.to_string());
                }
            }
            all
        };
        self.neighbours.get_or_init(index).get(id)
    }

    /// The predecessors, the nearest first.
    fn after(&self, id: &ResourceId) -> Vec<String> {
        let direct = |id| self.neighbours(id).into_iter().flat_map(|it| &it.after);
        let mut found: Vec<&ResourceId> = direct(id).collect();
        let limit = found.len() + INDIRECT_MAX;
        let mut seen = HashSet::new();
        for at in 0..INDIRECT_MAX {
            let Some(next) = found.get(at) else { break };
            let more = direct(next).take(limit - found.len()).filter(|id| seen.insert(*id));
            let more: Vec<_> = more.filter(|id| !found.contains(id)).collect();
            found.extend(more);
        }
        found
            .into_iter()
            .filter(|id| kind::find_undo(id.kind()).is_some())
            .map(ResourceId::text)
            .collect()
    }

    /// The resources of `old` that have left, or that may have other claims or another description
    /// now. `None` if that can be any of them.
    pub(super) fn changed_since(&self, old: &Owners) -> Option<BTreeSet<ResourceId>> {
        if self.graph.name != old.graph.name || self.policy.gathered != old.policy.gathered {
            return None;
        }

        let mut changed = BTreeSet::from_iter(old.graph.differing_from(&self.graph).cloned());
        changed.extend(self.secret.symmetric_difference(&old.secret).cloned());
        for (id, terms) in &old.policy.resources {
            if self.policy.resources.get(id) != Some(terms) {
                changed.insert(id.clone());
            }
        }
        if self.graph.edges == old.graph.edges {
            return Some(changed);
        }

        // A description also names indirect predecessors, so an edge concerns all that follows it.
        let mut targets = Vec::new();
        for (graph, other) in [(&self.graph, &old.graph), (&old.graph, &self.graph)] {
            for (ends, edge) in &graph.edges {
                if other.edges.get(ends) != Some(edge) {
                    changed.extend([ends.0.clone(), ends.1.clone()]);
                    targets.push(&ends.1);
                }
            }
        }
        changed.extend(reached(self.graph.edges.keys().map(|(from, to)| (from, to)), targets));
        Some(changed)
    }

    /// Hashes all that a plan reads here.
    pub(super) fn hash_for_plan(&self, hasher: &mut impl Hasher) {
        let Graph { name, vertices, edges, .. } = &*self.graph;
        let UndoPolicy { resources, gathered, rules, keeping_rules, forget, empty_roles } =
            &*self.policy;
        (name, gathered, rules, forget, empty_roles, &self.collected, &self.secret).hash(hasher);
        (keeping_rules, &self.released).hash(hasher);
        (vertices.len(), edges.len()).hash(hasher);

        for vertex in vertices.values() {
            let Vertex { id, fields, receives, origin, meta, resource: _ } = &**vertex;
            let terms = resources.get(id).map(|UndoTerms { when, roles }| (*when as u8, roles));
            let flags = [receives.is_empty(), *origin == Origin::Local, vertex.is_of_catalog()];
            (id, fields, terms, flags, meta.noop).hash(hasher);
        }
        for (ends, edge) in edges {
            (ends, edge.notify, edge.is_written_order()).hash(hasher);
        }
    }

    /// Describes a resource for the entries of one run, which share the result.
    pub fn describer(self: Arc<Self>, vertex: Arc<Vertex>) -> Describer {
        let of_frames = OnceLock::<SharedOwner>::new();
        let of_others = OnceLock::new();
        Box::new(move |part| {
            let known = if part.is_frame() { &of_frames } else { &of_others };
            known.get_or_init(|| self.of(&vertex, part).into()).clone()
        })
    }

    /// The result depends on the part only through [`Part::is_frame`].
    pub fn of(&self, vertex: &Vertex, part: &Part) -> Owner {
        let Vertex { id, fields, .. } = vertex;
        let terms = self.policy.resources.get(id);
        let collected = self.collected.get(id);
        let rule_roles = collected.and_then(|from| self.policy.rules.get(from.rule.as_str()));
        let roles = rule_roles.or(terms.map(|terms| &terms.roles));
        let names = kind::find_undo(id.kind())
            .filter(|undo| undo.acts(fields))
            .map_or(&[][..], |it| it.fields());
        // The frame of an edit may have come with an earlier declaration.
        let is_shared = part.is_frame() && matches!(id.kind(), "line" | "setting" | "sysctl");
        let removes = !is_shared && kind::removes(fields);
        Owner {
            resource: id.text(),
            graph: self.graph.name.clone(),
            gone: terms.is_some_and(|it| it.when == UndoWhen::Gone) && !removes,
            removes,
            roles: roles.map(|roles| roles.to_vec()).unwrap_or_default(),
            after: self.after(id),
            notifies: self.neighbours(id).map(|it| it.notifies.clone()).unwrap_or_default(),
            fields: ledger::stored(fields, names),
            secret: self.has_secret(vertex),
            collected: collected.cloned(),
        }
    }
}
