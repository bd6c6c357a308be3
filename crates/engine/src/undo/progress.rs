//! What the plan knows about the runs so far.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_kinds::kind::{VALIDATE, Vertex};
use quorate_kinds::ledger::{self, Entries, Fate, Part};
use quorate_kinds::shared::validate::set_of;

/// How many failed resources the ledger remembers.
const FAILING_MAX: usize = 1000;

/// What has become of the resources and steps of the running graph.
#[derive(Clone, Debug, Default)]
pub struct RunResults {
    pub failed: BTreeSet<ResourceId>,
    pub blocked: BTreeSet<ResourceId>,
    /// The steps that have run, and that owe no refresh.
    pub finished: BTreeSet<ResourceId>,
}

impl RunResults {
    pub(super) fn is_success(&self) -> bool {
        self.failed.is_empty() && self.blocked.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The resources that have come or changed, and have not succeeded since.
    pub changed: BTreeSet<ResourceId>,
    /// Those of them whose object had no entry.
    pub new: BTreeSet<ResourceId>,
    /// The resources and steps that had failed or were blocked when the engine was last idle.
    pub failed: BTreeSet<ResourceId>,
    pub blocked: BTreeSet<ResourceId>,
    /// The resources that had failed before any undo was due; see [`failing`].
    pub failing: BTreeMap<String, String>,
    /// How often the objects of each resource have come back, because a new one has failed.
    pub returns: BTreeMap<String, u32>,
}

fn digest(vertex: &Vertex) -> String {
    let names: Vec<&str> = vertex.fields.keys().collect();
    let fields = serde_json::json!(ledger::stored(&vertex.fields, &names));
    format!("{:.16}", ledger::digest(fields.to_string()))
}

/// Describes failed and blocked resources for the ledger, so that no later undo waits for them.
///
/// A rejected change is left out. The files that have come back may need what leaves later.
pub fn failing<'a>(vertices: impl Iterator<Item = &'a Vertex>) -> BTreeMap<String, String> {
    let is_validated = |it: &&Vertex| it.id.kind() == VALIDATE || it.fields.contains_key(VALIDATE);
    let plain = vertices.filter(|vertex| !is_validated(vertex)).take(FAILING_MAX);
    plain.map(|vertex| (vertex.id.to_string(), digest(vertex))).collect()
}

impl Progress {
    /// Whether a resource has failed in this form before the change.
    pub(super) fn is_old_failure(&self, vertex: &Vertex) -> bool {
        !self.failing.is_empty()
            && self.failing.get(&vertex.id.to_string()).is_some_and(|old| *old == digest(vertex))
    }

    /// Notes a new graph, for which the earlier results no longer hold.
    pub(super) fn take_graph(&mut self, old: &Graph, new: &Graph) {
        self.changed.append(&mut new.differing_from(old).cloned().collect());
        self.failed.clear();
        self.blocked.clear();
    }

    /// Finds the new resources among the changed ones. Call this before they run.
    pub fn find_new(&mut self, graph: &Graph, entries: &Entries) {
        if self.changed.is_empty() {
            return;
        }
        let mut known = HashSet::new();
        for entry in entries.values().filter(|entry| entry.fate == Fate::Managed) {
            let id = entry.owner.id();
            let Some(vertex) = graph.vertices.get(&id).filter(|_| !known.contains(&id)) else {
                continue;
            };
            let is_own = match &entry.claim.aspect {
                // A resource also claims the directories above its path, and a line its file.
                Part::Existence => {
                    let path = entry.claim.path();
                    entry.is_purpose_of_owner()
                        && (path.is_none() || path == vertex.resource.hints().path.as_deref())
                }
                part => !part.is_frame(),
            };
            if is_own {
                known.insert(id);
            }
        }
        self.new.extend(self.changed.iter().filter(|id| !known.contains(*id)).cloned());
    }

    /// Takes the results of an idle engine.
    pub fn settle(
        &mut self,
        graph: &Graph,
        failed: BTreeSet<ResourceId>,
        blocked: BTreeSet<ResourceId>,
    ) {
        if failed.is_empty() && blocked.is_empty() {
            self.changed.clear();
            self.new.clear();
        }
        let is_bad = |id: &ResourceId| failed.contains(id) || blocked.contains(id);
        // The set has the error of a rejected member.
        let set = |id: &ResourceId| {
            Some(ResourceId::new(VALIDATE, set_of(&graph.vertices.get(id)?.fields)?))
        };
        let is_open = |id: &ResourceId| is_bad(id) || set(id).is_some_and(|it| is_bad(&it));
        self.changed.retain(is_open);
        self.new.retain(is_open);
        (self.failed, self.blocked) = (failed, blocked);
    }
}
