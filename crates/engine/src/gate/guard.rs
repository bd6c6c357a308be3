//! Brings the run of a declared resource to the gate, if it may lock the administrators out, or
//! give a revoked access back.
//!
//! A dry run says what the resource would do. A held change is not stored, because the next agent
//! finds it again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::grants::Grants;
use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_base::state_file;
use quorate_kinds::declared_access;
use quorate_kinds::kind::{Context, Hints, Outcome, Previews, Resource, SentValues, Vertex, Watch};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Hold, Ledger};
use quorate_kinds::risk::{Risk, Trigger, needs_confirmation};
use quorate_kinds::shared::access::lockout::ONE_AT_A_TIME;
use quorate_kinds::shared::validate::run_apart;
use quorate_machine::atomic_write::explain;
use quorate_machine::blocking::blocking;

const GRANTS_FILE: &str = "grants.json";

/// A change of a declared resource that waits for an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldChange {
    pub hold: Hold,
    /// The change in words, such as `key removed`.
    pub plan: String,
}

/// What the guarded runs of a host share.
pub struct Guard {
    ledger: Arc<Ledger>,
    state: Mutex<GuardState>,
}

#[derive(Default)]
struct GuardState {
    /// `None` until the first deploy runs.
    grants: Option<Grants>,
    graph: Arc<Graph>,
    history: Arc<History>,
    /// What the runs have found, until the agent handles their ends.
    found: BTreeMap<ResourceId, HeldChange>,
    held: BTreeMap<ResourceId, HeldChange>,
    /// The holds that an operator has overruled, until the change is made.
    confirmed: BTreeMap<ResourceId, Hold>,
}

impl Guard {
    pub fn new(ledger: Arc<Ledger>) -> Guard {
        Guard { ledger, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, GuardState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call this before the resources of a graph run. The error says that a later agent will not
    /// know which access this graph has ended.
    pub fn take_graph(&self, graph: &Arc<Graph>, history: &Arc<History>) -> Result<(), String> {
        let mut state = self.state();
        let mut old = std::mem::replace(&mut state.graph, graph.clone());
        state.history = history.clone();

        // A decision is about one declaration.
        let is_same = |id: &ResourceId| old.vertices.get(id) == graph.vertices.get(id);
        state.held.retain(|id, _| is_same(id));
        state.confirmed.retain(|id, _| is_same(id));

        // Only a deploy can be rolled back.
        if history.running.is_none() {
            return Ok(());
        }
        let path = self.ledger.folder().join(GRANTS_FILE);
        let grants = state.grants.get_or_insert_with(|| {
            old = Arc::default();
            Grants::decode(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default()
        });
        if !grants.take_graph(&old, graph, history) {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.ledger.folder());
        let written = created.and_then(|()| state_file::write_durably(&path, &grants.encode()));
        written.map_err(|error| explain(&path, &error))
    }

    /// What runs in the place of `run`, if the resource needs a guard. `plain` is the resource
    /// without other safeguards. `is_alone` says that `run` waits for no other resource or undo.
    pub fn wrap(
        self: &Arc<Self>,
        vertex: &Arc<Vertex>,
        plain: &Arc<dyn Resource>,
        run: &Arc<dyn Resource>,
        is_alone: bool,
    ) -> Option<Arc<dyn Resource>> {
        let may_lock_out = declared_access::may_lock_out(vertex, &self.ledger);
        let mut state = self.state();
        let confirmed = state.confirmed.get(&vertex.id).copied();
        let returned = state.grants.as_ref().and_then(|all| all.return_of(vertex, &state.history));
        if !may_lock_out && returned.is_none() {
            state.held.remove(&vertex.id);
            return None;
        }

        let unconfirmed = returned.filter(|returned| !returned.is_confirmed && confirmed.is_none());
        Some(Arc::new(GuardedRun {
            guard: self.clone(),
            vertex: vertex.clone(),
            plain: plain.clone(),
            run: run.clone(),
            checks_lockout: may_lock_out && confirmed != Some(Hold::Lockout),
            returned_by: unconfirmed.map(|returned| returned.trigger),
            is_alone,
        }))
    }

    /// What the run that has just ended was not allowed to do.
    pub fn take_found(&self, id: &ResourceId) -> Option<HeldChange> {
        self.state().found.remove(id)
    }

    /// Lists a change as held. Returns whether it was not held for that reason already.
    pub fn hold(&self, id: &ResourceId, change: HeldChange) -> bool {
        let hold = change.hold;
        self.state().held.insert(id.clone(), change).is_none_or(|old| old.hold != hold)
    }

    pub fn held(&self) -> BTreeMap<ResourceId, HeldChange> {
        self.state().held.clone()
    }

    /// Lets the next runs of these resources make their held changes.
    pub fn confirm(&self, ids: &BTreeSet<ResourceId>) {
        let mut state = self.state();
        for id in ids {
            if let Some(change) = state.held.remove(id) {
                state.confirmed.insert(id.clone(), change.hold);
            }
        }
    }

    /// Notes that a run has passed the gate.
    fn note_passed(&self, vertex: &Vertex, has_succeeded: bool) {
        let mut state = self.state();
        state.held.remove(&vertex.id);
        if has_succeeded {
            state.confirmed.remove(&vertex.id);
            if let Some(grants) = &mut state.grants {
                grants.note_granted(vertex);
            }
        }
    }
}

struct GuardedRun {
    guard: Arc<Guard>,
    vertex: Arc<Vertex>,
    plain: Arc<dyn Resource>,
    run: Arc<dyn Resource>,
    checks_lockout: bool,
    /// Set if a rollback has brought the declaration back, and nobody has confirmed that.
    returned_by: Option<Trigger>,
    is_alone: bool,
}

impl std::fmt::Debug for GuardedRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("GuardedRun").field(&self.vertex.id).finish()
    }
}

impl GuardedRun {
    /// The change that the run would make now, if it needs confirmation.
    async fn unconfirmed_change(&self, cx: &Context) -> Result<Option<HeldChange>, String> {
        if !self.checks_lockout && self.returned_by.is_none() {
            return Ok(None);
        }
        let previews = Previews::default();
        let outbox = SentValues::with_previews(previews.clone());
        let dry = Context { apply: false, outbox, ..cx.clone() };
        let plan = match run_apart(self.plain.clone(), dry.clone()).await {
            Ok(Outcome::Unchanged) => return Ok(None),
            Ok(Outcome::WouldChange(plan)) => plan,
            // A run that fails can still make a part of its change.
            _ => "apply".to_owned(),
        };

        let vertex = self.vertex.clone();
        let checks_lockout = self.checks_lockout;
        let returned_by = self.returned_by;
        blocking(move || {
            let contents = previews.take();
            let mut risks = Vec::new();
            if checks_lockout && declared_access::locks_out(&vertex, &contents, &dry)? {
                risks.push(Risk::LocksOut);
            }
            if returned_by.is_some() {
                risks.extend(declared_access::returning_access(&vertex, &contents));
            }

            let occasion = returned_by.unwrap_or_default().into();
            let risk = risks.into_iter().find(|risk| needs_confirmation(*risk, occasion));
            Ok(risk.map(|risk| HeldChange { hold: Hold::because_of(risk), plan }))
        })
        .await
    }
}

#[async_trait]
impl Resource for GuardedRun {
    fn watches(&self) -> Vec<Watch> {
        self.run.watches()
    }

    fn watches_vary(&self) -> bool {
        self.run.watches_vary()
    }

    fn hints(&self) -> Hints {
        self.run.hints()
    }

    fn writes_at(&self) -> Option<PathBuf> {
        self.run.writes_at()
    }

    fn observe(&self) -> Option<u64> {
        self.run.observe()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        if !cx.apply {
            return run_apart(self.run.clone(), cx.clone()).await;
        }

        let turn = ONE_AT_A_TIME.lock().await;
        if let Some(change) = self.unconfirmed_change(cx).await? {
            self.guard.state().found.insert(self.vertex.id.clone(), change);
            return Ok(Outcome::Unchanged);
        }
        // The undos that such a run waits for need the same lock.
        let _turn = self.is_alone.then_some(turn);

        let result = run_apart(self.run.clone(), cx.clone()).await;
        self.guard.note_passed(&self.vertex, result.is_ok());
        result
    }
}
