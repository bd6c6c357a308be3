//! Gives a run what makes its change reversible: the ledger, the command of `validate`, and the
//! old objects in its way. A run that may concern an access also gets the guard of the gate.

use std::sync::Arc;

use quorate_engine::gate::Guard;
use quorate_engine::graph::Graph;
use quorate_engine::undo::{Owners, Replacements};
use quorate_kinds::kind::{Newcomer, Origin, Resource, VALIDATE, Vertex};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Deploy, Ledger, Recorder};
use quorate_kinds::names::ARCHIVE;
use quorate_kinds::shared::validate::{Sets, set_of};
use quorate_kinds::steps::{Replacement, SECRET, Swap};

pub(crate) struct Safeguards {
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) owners: Arc<Owners>,
    pub(crate) deploy: Option<Deploy>,
    /// See [`Recorder::may_adopt`].
    pub(crate) may_adopt: bool,
    /// Whether a collected resource may have a secret.
    pub(crate) collects_secrets: bool,
    pub(crate) replacements: Replacements,
    sets: Sets,
}

impl Safeguards {
    pub(super) fn new(ledger: Ledger) -> Self {
        let ledger = Arc::new(ledger);
        Safeguards {
            guard: Arc::new(Guard::new(ledger.clone())),
            ledger,
            owners: Arc::default(),
            deploy: None,
            may_adopt: false,
            collects_secrets: false,
            replacements: Replacements::new(),
            sets: Sets::default(),
        }
    }

    pub(crate) fn take_history(&mut self, history: &History) {
        self.deploy.clone_from(&history.running);
        self.sets.is_rollback = history.has_returned();
    }

    pub(super) fn take_graph(&mut self, graph: &Graph) {
        self.sets.retain(|id| graph.vertices.contains_key(id));
    }

    pub(super) fn records(&self, vertex: &Vertex) -> bool {
        self.owners.records(vertex, self.deploy.is_some())
    }

    pub(super) fn recorder(&self, vertex: &Arc<Vertex>) -> Option<Arc<Recorder>> {
        self.records(vertex).then(|| {
            Arc::new(Recorder {
                ledger: self.ledger.clone(),
                deploy: self.deploy.clone(),
                fields: vertex.fields.clone(),
                is_collected: vertex.origin != Origin::Local,
                // The manifest of an archive says which of its files the ledger knows.
                may_adopt: self.may_adopt && vertex.id.kind() != ARCHIVE,
                new_entries: Default::default(),
                owner: self.owners.clone().describer(vertex.clone()),
            })
        })
    }

    /// What runs in the place of `resource`, if it needs a safeguard.
    pub(super) fn guarded(
        &mut self,
        vertex: &Arc<Vertex>,
        resource: &Arc<dyn Resource>,
    ) -> Option<Arc<dyn Resource>> {
        let run = self.replacing(vertex, resource);
        // A plain graph file has no undos, and so no command that would ask about a held change.
        let policy = &self.owners.policy;
        if policy.resources.is_empty() && policy.rules.is_empty() {
            return run;
        }

        let is_alone =
            !self.replacements.contains_key(&vertex.id) && set_of(&vertex.fields).is_none();
        self.guard.wrap(vertex, resource, run.as_ref().unwrap_or(resource), is_alone).or(run)
    }

    fn replacing(
        &mut self,
        vertex: &Vertex,
        resource: &Arc<dyn Resource>,
    ) -> Option<Arc<dyn Resource>> {
        let validated = self.validated(vertex, resource);
        let Some(takeover) = self.replacements.get(&vertex.id) else { return validated };
        let mut resource = validated.unwrap_or_else(|| resource.clone());
        if let Some(predecessors) = takeover.predecessors.clone() {
            resource = Arc::new(Swap { resource, predecessors });
        }
        if takeover.obstacles.is_empty() {
            return Some(resource);
        }

        Some(Arc::new(Replacement {
            resource,
            newcomer: Newcomer {
                id: vertex.id.clone(),
                fields: vertex.fields.clone(),
                wants_ports: takeover.wants_ports,
            },
            obstacles: takeover.obstacles.clone(),
        }))
    }

    fn validated(
        &mut self,
        vertex: &Vertex,
        resource: &Arc<dyn Resource>,
    ) -> Option<Arc<dyn Resource>> {
        (vertex.fields.contains_key(VALIDATE) || vertex.id.kind() == VALIDATE).then_some(())?;
        let is_secret = match vertex.origin {
            Origin::Local => self.owners.has_secret(vertex) || vertex.fields.contains_key(SECRET),
            Origin::Collected { .. } => self.collects_secrets,
        };
        self.sets.wrap(vertex, resource, is_secret)
    }
}
