//! Answers the questions that the services ask about this host.

use super::Agent;
use super::locks::Locks;
use crate::deploys::DeployFollower;
use crate::desired::Desired;
use crate::list_watch::ListWatch;
use crate::online_hosts::OnlineHosts;
use crate::undo::Undos;
use quorate_base::ident::{HostName, ResourceId};
use quorate_engine::scheduler::Engine;
use quorate_exchange::deploys::confirmation::departure;
use quorate_exchange::exports::Address;
use quorate_exchange::exports::drains::lists::SharedList;
use quorate_kinds::kind::health::{Health, HealthBoard};
use quorate_services::{CheckHealth, HostSurroundings};

/// The parts of the agent that the services read.
pub(super) struct AgentSurroundings<'a> {
    pub(super) desired: &'a Desired,
    pub(super) deploys: Option<&'a DeployFollower>,
    pub(super) locks: &'a Locks,
    pub(super) online_hosts: &'a OnlineHosts,
    pub(super) health: &'a HealthBoard,
    pub(super) undos: &'a Undos,
    pub(super) lists: &'a ListWatch,
}

impl Agent {
    pub(super) fn surroundings(&self) -> AgentSurroundings<'_> {
        AgentSurroundings {
            desired: &self.desired,
            deploys: self.deploys.as_ref(),
            locks: &self.locks,
            online_hosts: &self.online_hosts,
            health: self.executor.notes.health(),
            undos: &self.undos,
            lists: &self.draining.lists,
        }
    }
}

impl HostSurroundings for AgentSurroundings<'_> {
    fn deploy(&self) -> Option<u64> {
        self.desired.source().deploy.as_ref().map(|deploy| deploy.id)
    }

    fn deploy_for(&self, host: &HostName) -> Option<u64> {
        self.deploys?.deploy_for(host)
    }

    fn is_graph_whole(&self) -> bool {
        !self.desired.is_undecided() && self.desired.source().is_whole()
    }

    fn is_cut_off(&self) -> bool {
        self.deploys.is_some_and(|deploys| deploys.is_cut_off)
            && self.deploy().unwrap_or(0) < self.locks.deploy
    }

    fn is_rollback(&self) -> bool {
        self.deploys.is_some_and(|deploys| deploys.highest_id > self.deploy())
    }

    fn are_undos_planned(&self) -> bool {
        self.is_graph_whole() && !self.undos.undoer.is_undecided()
    }

    fn is_service_kept_by_others(&self, lock: &str) -> bool {
        let entry = departure(&self.desired.inputs().me.host, lock);
        self.deploys.is_some_and(|deploys| deploys.withdrawn().contains(&entry))
    }

    fn lists_with(&self, export: &Address) -> Option<&[SharedList]> {
        self.lists.lists_with(export)
    }

    fn health(&self, check: &ResourceId) -> CheckHealth {
        let Some(verdict) = self.health.verdict(check) else { return CheckHealth::Unmonitored };
        match verdict.health {
            Health::Healthy if self.health.is_confirmed(check) => CheckHealth::Confirmed,
            Health::Healthy => CheckHealth::Healthy,
            // The run that has restarted a unit can end before its monitor has seen it stay up.
            Health::Unhealthy if check.kind() == "svc" && self.health.may_have_recovered(check) => {
                CheckHealth::Undecided
            }
            Health::Unhealthy => CheckHealth::Unhealthy,
            _ if check.kind() == "probe" && verdict.reason.is_none() => CheckHealth::Unchecked,
            _ => CheckHealth::Undecided,
        }
    }

    fn is_published(&self, export: &Address) -> bool {
        self.desired.is_published(export)
    }

    fn is_refused(&self, export: &Address, engine: &Engine) -> bool {
        self.desired.is_refused(export, engine)
    }

    fn is_online(&self, host: &HostName) -> Option<bool> {
        self.online_hosts.is_online(host.as_str())
    }

    fn online_since(&self, host: &HostName) -> i64 {
        self.online_hosts.online_since(host.as_str())
    }

    fn is_decommissioned(&self, host: &HostName) -> bool {
        self.desired.inputs().operator_settings.is_decommissioned(host)
    }
}
