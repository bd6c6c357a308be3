//! Answers the questions that the turns ask about this host.

use std::collections::BTreeSet;

use super::Agent;
use quorate_base::ident::{HostName, ResourceId};
use quorate_exchange::exchange::Address;
use quorate_exchange::locks::Locker;
use quorate_exchange::turns::{CheckHealth, RunState, TurnHost};
use quorate_resources::engine::State;
use quorate_resources::kind::health::Health;

impl TurnHost for Agent {
    fn name(&self) -> &HostName {
        &self.settings.host
    }

    fn deploy(&self) -> Option<u64> {
        self.desired.source().deploy.as_ref().map(|deploy| deploy.id)
    }

    fn is_graph_whole(&self) -> bool {
        !self.desired.is_undecided() && self.desired.source().is_whole()
    }

    fn is_paused(&self) -> bool {
        self.pause.ends.is_some() || self.executor.is_ending()
    }

    fn is_cut_off(&self) -> bool {
        self.deploys.as_ref().is_some_and(|deploys| deploys.is_cut_off)
            && self.deploy().unwrap_or(0) < self.locks.deploy
    }

    fn run_state(&self, id: &ResourceId) -> RunState {
        let engine = &self.executor.engine;
        match engine.state_of(id) {
            None => RunState::NotInGraph,
            Some(State::Failed) => RunState::Failed,
            Some(State::Blocked) => RunState::Blocked,
            _ if engine.is_unfinished(id) => RunState::Busy,
            Some(State::WouldChange) => RunState::Postponed,
            Some(_) => RunState::Done,
        }
    }

    fn waiting_resources(&self) -> &BTreeSet<ResourceId> {
        &self.executor.waiting.held
    }

    fn asks_to_interrupt(&self, service: &ResourceId) -> bool {
        self.executor.notes.permits().is_asking(service)
    }

    fn can_reload(&self, service: &ResourceId) -> Option<bool> {
        self.executor.notes.permits().can_reload(service)
    }

    fn health(&self, check: &ResourceId) -> CheckHealth {
        let board = self.executor.notes.health();
        let Some(verdict) = board.verdict(check) else { return CheckHealth::Unmonitored };
        match verdict.health {
            Health::Healthy if board.is_confirmed(check) => CheckHealth::Confirmed,
            Health::Healthy => CheckHealth::Healthy,
            Health::Unhealthy => CheckHealth::Unhealthy,
            _ if check.kind() == "probe" && verdict.reason.is_none() => CheckHealth::Unchecked,
            _ => CheckHealth::Undecided,
        }
    }

    fn is_published(&self, export: &Address) -> bool {
        self.desired.is_published(export)
    }

    fn is_refused(&self, export: &Address) -> bool {
        self.desired.is_refused(export, &self.executor.engine)
    }

    fn locker(&self) -> Option<&Locker> {
        self.locks.locker()
    }

    fn is_online(&self, host: &HostName) -> Option<bool> {
        self.online_hosts.is_online(host.as_str())
    }

    fn is_decommissioned(&self, host: &HostName) -> bool {
        self.desired.inputs().site.is_decommissioned(host)
    }

    fn stored_exports(&self) -> Option<&BTreeSet<Address>> {
        self.locks.stored_exports.addresses()
    }
}
