//! What must hold at every moment.

use std::collections::BTreeMap;

use quorate::ident::HostName;
use quorate::locks::{self, Table};

use super::Cluster;
use super::backend::{Backend, Deed, Quality, Release};
use super::balancer::Balancer;
use super::faults::CLAIM_LEASE;

/// No host can know of another's failure sooner than this, in seconds in which the store answers.
const NEWS_DELAY: u64 = CLAIM_LEASE + 3;

#[derive(Default)]
pub(super) struct Judge {
    /// For how many such seconds each backend has not served.
    absent_for: BTreeMap<HostName, u64>,
    /// The hosts that have started each bad release, with `true` for those that were healthy.
    started: BTreeMap<Release, BTreeMap<HostName, bool>>,
    pub(super) restarts: u64,
}

impl Judge {
    pub(super) fn observe(&mut self, backends: &[Backend], balancer: &Balancer, cluster: &Cluster) {
        for backend in backends {
            let absent_for = self.absent_for.entry(backend.name.clone()).or_default();
            let is_offered =
                balancer.reaches(backend) || cluster.exports.contains_key(&backend.name);
            if backend.works(cluster) && is_offered {
                *absent_for = 0;
            } else if !cluster.is_stalled {
                *absent_for += 1;
            }
        }
    }

    pub(super) fn review(
        &mut self,
        deed: Deed,
        backend: &Backend,
        all: &[Backend],
        cluster: &Cluster,
    ) -> Result<(), String> {
        let name = &backend.name;
        let mut others = all.iter().filter(|other| other.name != *name);
        let has_cover = others.any(|other| {
            let serves = other.works(cluster) && cluster.exports.contains_key(&other.name);
            serves || self.absent_for.get(&other.name).is_some_and(|time| *time <= NEWS_DELAY)
        });
        let violation = match deed {
            Deed::Unlists if !has_cover => "unlists the last backend",
            Deed::Writes { has_lock: false, .. } => "changes its files outside its turn",
            Deed::Restarts { has_lock: false, .. } => "restarts outside its turn",
            Deed::Restarts { was_serving: true, .. } if !has_cover => "stops the last backend",
            Deed::Restarts { is_drained: false, was_serving: true, .. } => {
                "restarts without a drain"
            }
            Deed::Publishes(release) if Some(release) != backend.last_started() => {
                "publishes the port of a release that it has not started"
            }
            Deed::ReleasesLock { is_back: false } => "releases its lock before its export is back",
            Deed::Writes { release, was_serving, .. } if release.quality == Quality::Bad => {
                let hosts = self.started.entry(release).or_default();
                hosts.entry(name.clone()).or_insert(was_serving);
                if hosts.len() <= 2
                    && hosts.values().filter(|was_serving| **was_serving).count() <= 1
                {
                    return Ok(());
                }
                return Err(format!("{release:?} has reached {hosts:?}"));
            }
            Deed::Restarts { .. } => {
                self.restarts += 1;
                return Ok(());
            }
            _ => return Ok(()),
        };
        Err(format!("{name} {violation}"))
    }

    pub(super) fn bad_starts(&self) -> u64 {
        self.started.values().map(|hosts| hosts.len() as u64).sum()
    }

    pub(super) fn no_lock_is_left(&self, cluster: &Cluster) -> Result<(), String> {
        let rows = Table::new(&cluster.store.range(&locks::prefix())).rows(|_| false);
        if rows.is_empty() { Ok(()) } else { Err(format!("locks are left: {rows:?}")) }
    }
}
