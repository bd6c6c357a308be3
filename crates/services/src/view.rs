//! The one view of a host from which its services decide: the engine, the held runs and the locks,
//! and what the agent knows besides.

use std::collections::BTreeSet;

use super::held_runs::HeldRuns;
use super::locker::Locker;
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::scheduler::Engine;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::lists::SharedList;
use quorate_protocol::status::State;

/// How far the engine has got with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunState {
    /// It runs, is about to, or may get a refresh from one that does.
    Busy,
    Done,
    /// It has only checked, and has something to change.
    Postponed,
    Failed,
    Blocked,
    NotInGraph,
}

/// What the monitor of a probe or a unit says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckHealth {
    Unmonitored,
    /// The first check of a probe has not ended.
    Unchecked,
    Undecided,
    Healthy,
    /// Healthy by a check that began after the last interruption.
    Confirmed,
    Unhealthy,
}

/// What the agent knows besides its engine: its site, its monitors and the store.
pub trait HostSurroundings {
    fn deploy(&self) -> Option<u64>;
    /// The deploy that the store has for a host, whether that has taken it or not.
    fn deploy_for(&self, host: &HostName) -> Option<u64>;
    /// Whether the graph has all that the site declares.
    fn is_graph_whole(&self) -> bool;
    /// Whether the host undoes a deploy that has cut it off from the store.
    fn is_cut_off(&self) -> bool;
    /// Whether the host has returned to its deploy from a later one.
    fn is_rollback(&self) -> bool;
    /// Whether the graph has all the undos that its site causes.
    fn are_undos_planned(&self) -> bool;
    /// Whether a deploy has taken the service with this lock from this host, but not from all.
    fn is_service_kept_by_others(&self, lock: &str) -> bool;
    /// The lists that rely on one of [`super::HostServices::watched_exports`]. `None` until they
    /// are read.
    fn lists_with(&self, export: &Address) -> Option<&[SharedList]>;
    fn health(&self, check: &ResourceId) -> CheckHealth;
    fn is_published(&self, export: &Address) -> bool;
    fn is_refused(&self, export: &Address, engine: &Engine) -> bool;
    /// `None` while that is unknown.
    fn is_online(&self, host: &HostName) -> Option<bool>;
    /// The revision of the store at which a host has come online, or 0.
    fn online_since(&self, host: &HostName) -> i64;
    fn is_decommissioned(&self, host: &HostName) -> bool;
}

#[derive(Clone, Copy)]
pub(super) struct HostView<'a> {
    pub(super) name: &'a HostName,
    pub(super) engine: &'a Engine,
    pub(super) held: &'a HeldRuns,
    /// `None` while the host has nothing to do with locks.
    pub(super) locker: Option<&'a Locker>,
    pub(super) around: &'a dyn HostSurroundings,
}

impl HostView<'_> {
    pub(super) fn run_state(&self, id: &ResourceId) -> RunState {
        match self.engine.state_of(id) {
            None => RunState::NotInGraph,
            Some(State::Failed) => RunState::Failed,
            Some(State::Blocked) => RunState::Blocked,
            _ if self.engine.is_unfinished(id) => RunState::Busy,
            Some(State::WouldChange) => RunState::Postponed,
            Some(_) => RunState::Done,
        }
    }

    pub(super) fn health(&self, check: &ResourceId) -> CheckHealth {
        self.around.health(check)
    }

    pub(super) fn is_refused(&self, export: &Address) -> bool {
        self.around.is_refused(export, self.engine)
    }

    /// The hosts that hold a lock, and are known to be offline.
    pub(super) fn offline_holders(&self) -> BTreeSet<HostName> {
        let table = self.locker.and_then(Locker::table);
        let others = table.into_iter().flat_map(|table| table.held.keys());
        let is_offline = |name: &&HostName| self.around.is_online(name) == Some(false);
        others.filter(|name| *name != self.name).filter(is_offline).cloned().collect()
    }

    /// Whether the store lists this host as a holder.
    pub(super) fn has_lock(&self, lock: &str) -> bool {
        self.locker.and_then(Locker::stored).is_some_and(|claim| claim.locks.contains(lock))
    }

    /// A decommissioned host gets no requests, and may not write to the store.
    pub(super) fn needs_locks(&self) -> bool {
        !self.around.is_cut_off() && !self.around.is_decommissioned(self.name)
    }
}
