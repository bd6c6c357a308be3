//! Decides whether a deploy has broken a service, so that no rollback returns to it unawares.
//!
//! Only the hosts' own reports count. A deploy has broken a host if a service failed there under
//! that deploy, had not failed before it, and has never worked with it. So an outage blames no
//! deploy that came before it, nor one that came during it. A host that is offline, busy or on
//! another deploy says nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::progress::{KnownHost, KnownHosts};
use super::{DeployRecord, Deploys};
use crate::exports::convergence::{DeployStatus, Problem};
use quorate_base::ident::HostName;
use quorate_protocol::verdict::WaitCause;

/// How many hosts each list of a record names. Every host reads every record.
const HOSTS_MAX: usize = 20;
/// The kinds whose failure shows that a service does not work.
const CHECK_KINDS: [&str; 2] = ["probe", "svc"];

/// What the hosts have reported about their services under one deploy. The lists only grow, so
/// commands can note their findings in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeployHealth {
    /// The failures that were there before the deploy, and for which no deploy is to blame. An
    /// empty list stands for any failure of that host.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failing_before: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    broken: BTreeSet<String>,
    /// The hosts among `broken` on which the deploy has worked later.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    mended: BTreeSet<String>,
    /// The hosts that had unapplied exports before the deploy, each with their number. Records
    /// before generation 3 lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    unapplied_before: Option<BTreeMap<String, usize>>,
}

impl DeployHealth {
    /// The start for a new deploy.
    pub fn before(deploys: &Deploys, hosts: &KnownHosts) -> Self {
        let deploys = deploys.with(findings(deploys, hosts, None));
        let mut health = DeployHealth::default();
        let mut unapplied = BTreeMap::new();
        for (name, host) in hosts {
            let Some(status) = host.status() else { continue };
            if host.unapplied_exports() > 0 && unapplied.len() < HOSTS_MAX {
                unapplied.insert(name.to_string(), host.unapplied_exports());
            }

            let is_failing =
                status.failures > 0 || status.problem == Some(Problem::Resources.into());
            // A deploy that fails to repair a broken one is no better as a target.
            let current = status.id.and_then(|id| deploys.get(id));
            let is_explained =
                current.is_some_and(|record| record.health.broken_hosts().contains(&name.as_str()));
            if is_failing && !is_explained && health.failing_before.len() < HOSTS_MAX {
                health.failing_before.insert(name.to_string(), status.failed.clone());
            }
        }
        health.unapplied_before = Some(unapplied);
        health
    }

    /// Whether a host has more unapplied exports than before the deploy.
    pub fn has_new_unapplied_exports(&self, name: &HostName, host: &KnownHost) -> bool {
        let Some(all) = &self.unapplied_before else { return false };
        match all.get(name.as_str()) {
            Some(before) => host.unapplied_exports() > *before,
            // A full list may have had no room for this host.
            None => host.unapplied_exports() > 0 && all.len() < HOSTS_MAX,
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == DeployHealth::default()
    }

    /// The hosts on which the deploy has broken a service.
    pub fn broken_hosts(&self) -> Vec<&str> {
        self.broken.difference(&self.mended).map(String::as_str).collect()
    }

    /// Adds what another copy of the record has noted.
    pub fn merge(&mut self, other: DeployHealth) {
        self.broken.extend(other.broken);
        self.mended.extend(other.mended);
    }

    fn is_old_failure(&self, host: &HostName, name: &String) -> bool {
        match self.failing_before.get(host.as_str()) {
            Some(names) => names.is_empty() || names.contains(name),
            // So many hosts were failing that the list has no room for this one.
            None => self.failing_before.len() >= HOSTS_MAX,
        }
    }

    fn has_new_service_failure(&self, name: &HostName, host: &KnownHost) -> bool {
        let Some((record, status)) = host.record.as_ref().zip(host.status()) else { return false };
        // A failed restart command shows in the withdrawn export, or in the lock that stays.
        let is_out_of_service = record.drained
            || status.reasons.iter().any(|reason| reason.cause == WaitCause::LockHeld);
        let is_check = |failed: &str| {
            failed.split_once('[').is_some_and(|(kind, _)| CHECK_KINDS.contains(&kind))
        };
        let mut new = status.failed.iter().filter(|failed| !self.is_old_failure(name, failed));
        new.any(|failed| is_out_of_service || is_check(failed))
    }
}

/// The records to which the reports of `hosts` add something. `watched` is a deploy that the caller
/// has just given to these hosts, so that it needs no word on whether the deploy has ever worked.
pub fn findings(
    deploys: &Deploys,
    hosts: &KnownHosts,
    watched: Option<u64>,
) -> BTreeMap<u64, DeployRecord> {
    let mut records = BTreeMap::new();
    for (name, host) in hosts {
        let Some((report, status)) = host.record.as_ref().zip(host.status()) else { continue };
        let id = status.id.filter(|id| deploys.has(*id, status.sha256.as_deref()));
        let Some((id, record)) = id.and_then(|id| Some((id, deploys.get(id)?))) else { continue };
        let health = &mut records.entry(id).or_insert_with(|| record.clone()).health;

        let has_worked = report.has_worked.or((watched == Some(id)).then_some(false));
        if has_worked == Some(true) || works(status, report.converged) {
            if health.broken.contains(name.as_str()) {
                health.mended.insert(name.to_string());
            }
        } else if has_worked == Some(false)
            && health.broken.len() < HOSTS_MAX
            && health.has_new_service_failure(name, host)
        {
            health.broken.insert(name.to_string());
        }
    }
    records.retain(|id, record| deploys.get(*id) != Some(record));
    records
}

fn works(status: &DeployStatus, has_converged: bool) -> bool {
    has_converged && status.failures == 0 && status.paused.is_none()
}

/// What an agent remembers for [`crate::exports::convergence::ConvergenceRecord::has_worked`].
#[derive(Clone, Copy, Debug, Default)]
pub struct DeployMemory {
    /// The deploy in the last report. The outer `None` means that there was no report yet.
    reported: Option<Option<u64>>,
    has_worked: Option<bool>,
}

impl DeployMemory {
    pub fn observe(&mut self, status: &DeployStatus, has_converged: bool) -> Option<bool> {
        if self.reported.replace(status.id).is_some_and(|earlier| earlier != status.id) {
            // A deploy to which the host returns may have worked before.
            self.has_worked = status.highest.is_none().then_some(false);
        }
        if works(status, has_converged) {
            self.has_worked = Some(true);
        }
        self.has_worked.filter(|_| status.id.is_some())
    }
}

/// A deploy to which a rollback would return, although it has broken a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenTarget {
    pub id: u64,
    pub hosts: Vec<String>,
    /// The newest deploy to which all hosts can return without meeting a broken one.
    pub last_working: Option<u64>,
}

impl BrokenTarget {
    /// Looks at the deploys that the hosts get if `ids` are rolled back.
    pub fn of(ids: &[u64], deploys: &Deploys, hosts: &KnownHosts) -> Option<BrokenTarget> {
        let deploys = deploys.with(findings(deploys, hosts, None)).with_finished_rollbacks();
        let followers = || hosts.iter().filter(|(_, host)| host.follows()).map(|(name, _)| name);
        let broken_among_targets = |ids: &[u64]| {
            let remaining = deploys.without(ids);
            let returning = followers()
                .filter(|name| deploys.of_host(name).is_some_and(|(id, _)| ids.contains(&id)));
            let targets = returning.filter_map(|name| remaining.of_host(name));
            let broken = targets.filter(|(_, record)| !record.health.broken_hosts().is_empty());
            broken.map(|(id, _)| id).max()
        };

        let id = broken_among_targets(ids)?;
        let is_working = |to: &u64| {
            deploys.roll_back(Some(*to)).is_ok_and(|later| {
                broken_among_targets(&later).is_none()
                    && deploys.check_return(&later, Some(*to), followers()).is_ok()
            })
        };
        let mut earlier = deploys.active().rev().map(|(to, _)| to).filter(|to| *to < id);
        let hosts = deploys.get(id)?.health.broken_hosts().into_iter().map(str::to_owned).collect();
        Some(BrokenTarget { id, hosts, last_working: earlier.find(is_working) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_record_keeps_its_broken_hosts() {
        let stored = include_bytes!("../../../../tests/compat/deploy-1-health.json");
        let record = DeployRecord::decode(stored).unwrap();
        assert_eq!(record.encode(), stored.trim_ascii());
        assert_eq!(record.health.broken_hosts(), ["w1"]);
    }
}
