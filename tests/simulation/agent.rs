//! One simulated agent. It runs the decision code of the real agent, but does no real I/O. The
//! module `world` simulates time, other hosts and faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::engine::{Command, Engine, Event, Options, RunId, Timestamp, VertexId};
use quorate::exchange::Policy;
use quorate::exchange::collector::{Collector, Input};
use quorate::exchange::publish::plan::{PublishPlan, plan};
use quorate::exchange::publish::presence::{AgentInstance, PresenceState, standing};
use quorate::exchange::publish::wanted::wanted;
use quorate::exchange::records::host::Presence;
use quorate::exchange::records::keys;
use quorate::exchange::roster::Roster;
use quorate::graph::{self, Collected, Graph, Program, Vertex};
use quorate::ident::{HostName, ResourceId};
use quorate::kind::Outcome;
use quorate::spec::Fields;
use quorate::store::{Batch, Compare, LeaseId, Op, Snapshot, Txn};
use quorate::{matching, yaml};

/// An action that the environment has to carry out for an agent.
pub(crate) enum Deed {
    Arm(VertexId),
    Run(VertexId, RunId),
    Cancel(RunId),
    Wake(u64),
}

/// An agent process from its start to its end.
pub(crate) struct Agent {
    host: HostName,
    me: AgentInstance,
    born: u64,
    pub(crate) engine: Engine,
    pub(crate) graph: Arc<Graph>,
    program: Arc<Program>,
    collector: Collector,
    collected: Vec<Collected>,
    roster: Roster,
    /// Whether the agent has read all exports since it connected to the store.
    pub(crate) complete: bool,
    seen: i64,
    written: i64,
    lease: Option<LeaseId>,
    session: Option<String>,
    pub(crate) armed: BTreeSet<VertexId>,
    pub(crate) flights: BTreeMap<RunId, VertexId>,
    /// Resources that have succeeded at least once in this process.
    well: BTreeSet<VertexId>,
    /// The last time when the agent was converged.
    pub(crate) converged: Option<u64>,
}

/// The writes that an agent wants to send to the store.
pub(crate) struct Wish {
    pub(crate) txns: Vec<Txn>,
    /// The presence record to write. The caller attaches a lease to the record, and adds this write
    /// to the last transaction in `txns`.
    pub(crate) claim: Option<Claim>,
}

/// A presence record that the agent wants to write, to show that its host is online.
pub(crate) struct Claim {
    pub(crate) key: String,
    pub(crate) value: Vec<u8>,
}

impl Agent {
    pub(crate) fn new(host: &HostName, run: u64, text: &str, born: u64) -> Agent {
        let converged_after = Some(Duration::from_secs(1));
        Agent {
            host: host.clone(),
            me: AgentInstance {
                instance: format!("{host}'s folder"),
                run: run.to_string(),
                named_at: None,
            },
            born,
            engine: Engine::new(Options { converged_after }),
            graph: Arc::default(),
            program: understood(text),
            collector: Collector::default(),
            collected: Vec::new(),
            roster: Roster::default(),
            complete: false,
            seen: 0,
            written: 0,
            lease: None,
            session: None,
            armed: BTreeSet::new(),
            flights: BTreeMap::new(),
            well: BTreeSet::new(),
            converged: None,
        }
    }

    /// Sends an event to the engine and checks the resulting commands.
    pub(crate) fn feed(&mut self, now: u64, event: Event) -> Result<Vec<Deed>, String> {
        let mut deeds = Vec::new();
        let since = Timestamp(Duration::from_millis(now - self.born));
        for command in self.engine.step(since, event) {
            match command {
                Command::Watch(vertex) => deeds.push(Deed::Arm(vertex)),
                Command::Unwatch(vertex) => drop(self.armed.remove(&vertex)),
                Command::Run { vertex, run, .. } => {
                    self.judge(&vertex)?;
                    if self.flights.insert(run, vertex.clone()).is_some() {
                        return Err(format!("{run:?} was used before"));
                    }
                    deeds.push(Deed::Run(vertex, run));
                }
                Command::Cancel { run, .. } => deeds.push(Deed::Cancel(run)),
                Command::WakeAt(at) => {
                    let millis = at.0.as_nanos().div_ceil(1_000_000) as u64;
                    deeds.push(Deed::Wake(self.born + millis));
                }
                Command::Converged(true) => self.converged = Some(now),
                Command::Converged(false) | Command::Stopped => {}
            }
        }
        if self.engine.is_converged() {
            self.converged = Some(now);
        }
        Ok(deeds)
    }

    /// Checks that a run may start: the resource is not running already, all of its predecessors
    /// are done, and its locks are free.
    fn judge(&self, vertex: &VertexId) -> Result<(), String> {
        let busy = |id: &ResourceId| self.flights.values().any(|one| one.resource == *id);
        let id = &vertex.resource;
        if busy(id) {
            return Err(format!("{vertex} runs twice at once"));
        }
        let done = |id: &ResourceId| self.well.iter().any(|one| one.resource == *id);
        for (from, _) in self.graph.edges.keys().filter(|(_, to)| to == id) {
            if busy(from) || !done(from) {
                return Err(format!("{vertex} runs before {from} is done"));
            }
        }
        for lock in &self.graph.vertices[id].meta.sema {
            let holds = |one: &&VertexId| {
                let vertex = self.graph.vertices.get(&one.resource);
                vertex.is_some_and(|vertex| vertex.meta.sema.contains(lock))
            };
            if self.flights.values().filter(holds).count() >= lock.count() as usize {
                return Err(format!("{vertex} runs beyond {lock:?}"));
            }
        }
        Ok(())
    }

    pub(crate) fn vertex(&self, vertex: &VertexId) -> Option<&Vertex> {
        self.graph.vertices.get(&vertex.resource).map(|found| &**found)
    }

    /// Records the end of a run and returns the event for the engine.
    pub(crate) fn ended(&mut self, run: RunId, result: Result<Outcome, String>) -> Option<Event> {
        let vertex = self.flights.remove(&run)?;
        if result.is_ok() {
            self.well.insert(vertex.clone());
        }
        Some(Event::Finished { vertex, run, result, sent: Fields::new() })
    }

    /// Replaces the text of the graph file.
    pub(crate) fn edit(&mut self, text: &str) {
        self.program = understood(text);
    }

    /// Builds the graph from the parsed graph file and the known exports. Returns the event that
    /// passes this graph to the engine.
    pub(crate) fn rebuild(&mut self) -> Event {
        let exports = self.roster.exports();
        let (me, site) = (matching::ThisHost::new(self.host.clone()), Arc::default());
        let input = Input::new(&self.program, &me, &site, &exports);
        let input = Input { applied: &self.collected, ..input };
        let taken = self.collector.step(Duration::ZERO, input).resources;
        let compiled = graph::compile(&self.program, &taken).expect("the program is good");
        self.collected = taken;
        self.graph = Arc::new(compiled.graph);
        Event::Graph(self.graph.clone())
    }

    /// Replaces all known exports and presence records. Returns true if the exports have changed.
    pub(crate) fn reset(&mut self, exports: Snapshot, presence: Snapshot) -> bool {
        self.seen = exports.revision.min(presence.revision);
        let differs = self.roster.replace(&keys::exports_prefix(), exports);
        let first = !std::mem::replace(&mut self.complete, true);
        self.roster.replace(&keys::presence_prefix(), presence) || differs || first
    }

    /// Applies changes. Returns true if the exports have changed.
    pub(crate) fn change(&mut self, batch: Batch) -> bool {
        self.seen = self.seen.max(batch.revision);
        self.roster.apply(batch.changes)
    }

    /// Handles a lost connection to the store. The agent keeps the exports that it already knows.
    pub(crate) fn lost(&mut self) {
        self.complete = false;
    }

    /// The lease to keep alive.
    pub(crate) fn lease(&mut self) -> &mut Option<LeaseId> {
        &mut self.lease
    }

    /// Returns the store requests that publish the agent's exports. The result is `None` until the
    /// agent has read its own earlier writes back from the store.
    pub(crate) fn publish(&mut self) -> Option<Wish> {
        if !self.complete || self.seen < self.written {
            return None;
        }
        let own = self.roster.own(&self.host);
        let (key, wanted) = (
            keys::presence(&self.host),
            wanted(&self.program, &matching::ThisHost::new(self.host.clone()), &Policy::Absent),
        );
        let fresh = format!("{} {}", self.host, self.me.run);
        match standing(&self.me, self.roster.present(&self.host), &own, self.written) {
            // The state `Inherited` means that this agent takes over from an earlier agent with the
            // same host name. A takeover requires a reservation of the host name in the cluster.
            // Simulated agents never reserve their names, so this state cannot occur here.
            PresenceState::Taken { .. } | PresenceState::Inherited { .. } => None,
            PresenceState::Ours { lease, session, revision } => {
                self.lease = Some(lease);
                self.session = Some(session.clone());
                let plan = plan(&self.host, &own, &wanted, &self.me.session(&session));
                Some(Wish { txns: guarded(plan, Compare::Revision(key, revision)), claim: None })
            }
            PresenceState::Free { replaces } => {
                let session = self.session.get_or_insert(fresh).clone();
                let mut plan = plan(&self.host, &own, &wanted, &self.me.session(&session));
                if plan.txns.is_empty() {
                    plan.txns.push(Txn::default());
                }
                self.written = self.seen;
                let guard = match replaces {
                    Some(revision) => Compare::Revision(key.clone(), revision),
                    None => Compare::Missing(key.clone()),
                };
                let value = Presence::new(&self.me.instance, &session).encode();
                Some(Wish { txns: guarded(plan, guard), claim: Some(Claim { key, value }) })
            }
        }
    }

    /// Records the revision of a successful write.
    pub(crate) fn wrote(&mut self, revision: i64) {
        self.written = revision;
    }
}

fn guarded(plan: PublishPlan, guard: Compare) -> Vec<Txn> {
    let mut txns = plan.txns;
    txns.iter_mut().for_each(|txn| txn.when.push(guard.clone()));
    txns
}

/// Returns the operation that writes a presence record with this lease.
pub(crate) fn claimed(claim: Claim, lease: LeaseId) -> Op {
    Op::Put { key: claim.key, value: claim.value, lease: Some(lease) }
}

fn understood(text: &str) -> Arc<Program> {
    let (program, found) = yaml::parse(text);
    program.map(Arc::new).unwrap_or_else(|| panic!("{found:?}\n{text}"))
}
