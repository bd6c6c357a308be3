//! Takes the restart locks for the resources at the gate, and releases them after the recovery.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Agent;
use crate::agent::locks::LockClient;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::state_file::{self, Survives};
use quorate_exchange::gate::Subject;
use quorate_exchange::locks::{
    Demand, Locker, Names, NewProbes, Service, Wait, mention, offline_advice, services,
};
use quorate_protocol::verdict::{WaitCause, WaitReason};
use quorate_resources::engine::State;
use quorate_resources::kind::health::Health;

/// Exists while the host uses locks. An agent that starts with a graph without locks would
/// otherwise never look for one that it still holds.
const FILE: &str = "locks.json";

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Saved {
    v: u32,
    /// See [`Locks::deploy`].
    deploy: u64,
}

#[derive(Default)]
pub(super) struct Locks {
    /// `None` while the host has nothing to do with locks, so that it causes no traffic.
    client: Option<LockClient>,
    /// The graph from which `services` and `all` were taken.
    generation: u64,
    services: BTreeMap<ResourceId, Service>,
    pub(super) new_probes: NewProbes,
    all: Names,
    /// The locks whose resources must recover before a release. `None` means all, because the host
    /// reboots, or because an earlier agent has taken the locks.
    used: Option<Names>,
    /// The held locks, as the last event has reported them.
    reported: Option<Names>,
    is_releasing: bool,
    /// The running deploy, or the one that a cut-off host is still rolling back.
    deploy: u64,
    saved: Option<Saved>,
}

impl Locks {
    pub(super) fn recall(state_dir: &Path) -> Locks {
        let bytes = std::fs::read(state_dir.join(FILE)).ok();
        let saved = bytes.map(|bytes| serde_json::from_slice::<Saved>(&bytes).unwrap_or_default());
        Locks { saved, deploy: saved.map_or(0, |saved| saved.deploy), ..Locks::default() }
    }

    /// Cancel-safe.
    pub(super) async fn changed(&mut self) {
        match &mut self.client {
            Some(client) => client.changed().await,
            None => std::future::pending().await,
        }
    }

    /// An agent that exits when it has converged must not leave a lock behind.
    pub(super) fn is_releasing(&self) -> bool {
        self.is_releasing
    }

    pub(super) fn holds_any(&self) -> bool {
        self.locker().is_some_and(|locker| locker.stored().is_some())
    }

    /// Whether the host waits for a lock.
    pub(super) fn is_queued(&self) -> bool {
        self.locker().is_some_and(|locker| locker.place().is_some())
    }

    /// The checks that must pass again after this interruption.
    pub(super) fn checks_of(&self, subject: &Subject) -> impl Iterator<Item = &ResourceId> {
        let service = match subject {
            Subject::Resource(id) => self.services.get(id),
            _ => None,
        };
        service.into_iter().flat_map(|service| &service.checks)
    }

    fn used_services(&self) -> impl Iterator<Item = (&ResourceId, &Service)> {
        self.services.iter().filter(|(_, service)| {
            self.used.as_ref().is_none_or(|used| used.contains(&service.lock))
        })
    }

    fn locker(&self) -> Option<&Locker> {
        self.client.as_ref().map(|client| &client.locker)
    }

    /// Whether the host lacks the lock of a resource, or with `None` any of its locks.
    fn lacks(&self, id: Option<&ResourceId>) -> bool {
        let is_missing = |lock: &String| !self.locker().is_some_and(|locker| locker.holds(lock));
        match id {
            Some(id) => self.services.get(id).is_some_and(|service| is_missing(&service.lock)),
            None => self.all.iter().any(is_missing),
        }
    }

    fn report_change(&mut self) {
        let held = self.locker().and_then(Locker::stored).map(|claim| claim.locks.clone());
        let (action, text) = match (&self.reported, &held) {
            (Some(old), None) if self.is_releasing => {
                (Action::Ended, format!("released {}", mention(old)))
            }
            (Some(old), None) => {
                (Action::Ended, format!("this host no longer holds {}", mention(old)))
            }
            (_, Some(new)) if held != self.reported => {
                (Action::Started, format!("this host holds {}", mention(new)))
            }
            _ => return,
        };
        tracing::info!("{text}");
        journal::record(Event::new(Kind::Job, action, "lock", text));
        self.reported = held;
    }
}

impl Agent {
    /// Asks for the locks that the gate needs, and releases those that have done their job.
    pub(super) fn review_locks(&mut self) {
        self.follow_services();
        if self.executor.running.generation > 0 && (!self.is_cut_off() || self.has_settled()) {
            self.locks.deploy = self.running_deploy();
        }
        if self.settings.noop || (self.locks.all.is_empty() && self.locks.saved.is_none()) {
            self.locks.client = None;
            return;
        }

        self.locks.report_change();
        if self.locks.locker().is_some_and(Locker::is_idle) {
            self.locks.used = Some(Names::new());
        }
        let mut is_wanted = false;
        let mut keeps = self.must_keep_locks();
        for (subject, is_asking) in self.gate.machine.lock_demand() {
            let id = match subject {
                Subject::Resource(id) if self.locks.services.contains_key(id) => Some(id),
                Subject::Reboot | Subject::Maintenance => None,
                Subject::Resource(_) | Subject::Shutdown => continue,
            };
            // An operator's drain does not wait for the locks. It takes them as soon as it can, so
            // that no other host restarts while this one serves nobody.
            let is_asking = is_asking || *subject == Subject::Maintenance;
            if self.locks.lacks(id) {
                is_wanted |= is_asking && self.needs_lock(id);
                continue;
            }
            keeps = true;
            match (id.map(|id| &self.locks.services[id]), &mut self.locks.used) {
                (Some(service), Some(used)) => drop(used.insert(service.lock.clone())),
                _ => self.locks.used = None,
            }
        }
        // A reboot that is under way keeps the locks even while the host confirms them again.
        keeps |= !is_wanted && self.gate.machine.state(&Subject::Reboot).is_some();

        let awaits_check = self.locks.reported.is_some() && self.awaits_locked_check();
        let start = || LockClient::start(self.store.clone(), self.settings.host.clone());
        let client = self.locks.client.get_or_insert_with(start);
        client.pursue(Demand { wanted: is_wanted.then_some(&self.locks.all), keeps });
        self.locks.is_releasing = (!keeps || awaits_check)
            && client.locker.has_record()
            && client.locker.error().is_none()
            && !is_wanted;
    }

    fn follow_services(&mut self) {
        let running = &self.executor.running;
        let locks = &mut self.locks;
        if locks.generation != running.generation {
            locks.generation = running.generation;
            locks.new_probes.switch_to(&running.graph);
            locks.services = services(&running.graph, self.gate.machine.backends());
            locks.services.values_mut().for_each(|service| secrets::hide_in(&mut service.lock));
            locks.all = locks.services.values().map(|service| service.lock.clone()).collect();
        }

        let board = self.executor.notes.health();
        let engine = &self.executor.engine;
        let awaits_restart = || {
            let mut all = locks.services.keys().chain(self.gate.machine.services());
            all.any(|service| engine.may_change_soon(service))
        };
        let is_real_failure = |id: &ResourceId| {
            engine.state_of(id) == Some(State::Failed)
                || (board.is_refuted(id) && !awaits_restart())
                || self.executor.fails_in_both_versions(id)
        };
        locks.new_probes.observe(|id| board.of(id), is_real_failure);
        self.executor.retain_replaced_probes(|id| locks.new_probes.contains(id));
    }

    /// Whether a check shows that the running service does not work.
    pub(super) fn shows_failure(&self, check: &ResourceId) -> bool {
        self.executor.notes.health().of(check) == Health::Unhealthy
            && !self.locks.new_probes.contains(check)
    }

    /// A lock protects only what works. `None` as `id` stands for a reboot.
    fn needs_lock(&self, id: Option<&ResourceId>) -> bool {
        let works = |service: &Service| !service.checks.iter().any(|it| self.shows_failure(it));
        let has_working_service = match id {
            Some(id) => self.locks.services.get(id).is_some_and(works),
            None => self.locks.services.values().any(works),
        };
        // A decommissioned host serves nobody, and may not write to the store.
        let is_retired = self.desired.inputs().site.is_decommissioned(&self.settings.host);
        has_working_service && !self.settings.noop && !is_retired && !self.is_cut_off()
    }

    fn must_keep_locks(&self) -> bool {
        self.locks.reported.is_some()
            && (self.executor.running.generation == 0
                || self.desired.is_undecided()
                || (self.locks.used.is_none() && !self.desired.is_whole())
                || self.unrecovered().is_some())
    }

    /// A resource because of which the host keeps its locks.
    fn unrecovered(&self) -> Option<&ResourceId> {
        let board = self.executor.notes.health();
        let is_ok = |id: &ResourceId| self.executor.engine.state_of(id) == Some(State::Ok);
        let has_passed = |check: &ResourceId| match board.verdict(check) {
            Some(_) => board.is_confirmed(check),
            None => is_ok(check),
        };
        for (id, service) in self.locks.used_services() {
            if !is_ok(id) || !service.checks.iter().all(has_passed) || !self.has_recovered(id) {
                return Some(id);
            }
        }
        None
    }

    /// Whether a check after a restart has no result yet, although its resource has succeeded.
    fn awaits_locked_check(&self) -> bool {
        let board = self.executor.notes.health();
        self.locks.used_services().flat_map(|(_, service)| &service.checks).any(|check| {
            self.executor.engine.state_of(check) == Some(State::Ok)
                && board.verdict(check).is_some_and(|it| it.health != Health::Unhealthy)
                && !board.is_confirmed(check)
        })
    }

    fn running_deploy(&self) -> u64 {
        self.desired.source().deploy.as_ref().map_or(0, |deploy| deploy.id)
    }

    /// Whether the host is returning to an earlier deploy, because it cannot reach the store.
    pub(super) fn is_cut_off(&self) -> bool {
        self.deploys.as_ref().is_some_and(|deploys| deploys.is_cut_off)
            && self.running_deploy() < self.locks.deploy
    }

    /// Why a resource must wait for a lock. `None` as `id` stands for a reboot.
    pub(super) fn lock_wait(&self, id: Option<&ResourceId>) -> Option<String> {
        if !self.locks.lacks(id) || !self.needs_lock(id) {
            return None;
        }
        Some(self.locks.locker().map_or(Wait::Asking, Locker::wait).to_string())
    }

    /// Tells the operator who drains this host that another one is out of service too.
    pub(super) fn maintenance_warning(&self) -> Option<String> {
        let Wait::Held { lock, holder } = self.locks.locker()?.wait() else { return None };
        let lock = mention(&Names::from([lock]));
        Some(format!("warning: {holder} holds {lock}, so it may be out of service too"))
    }

    /// What the operator of a host in the queue can do. Only the holder knows whether it restarts,
    /// is in maintenance or has a bad release, so a release is proposed only for an offline one.
    pub(super) fn lock_advice(&self) -> Option<String> {
        let Wait::Held { holder, .. } = self.locks.locker()?.wait() else { return None };
        Some(match self.online_hosts.offline_since(holder.as_str()) {
            None => format!("`quorate status --on {holder}` shows why"),
            Some(_) => offline_advice(&holder),
        })
    }

    /// Why this host keeps its locks.
    pub(super) fn held_locks_reason(&self, since: Duration) -> Option<WaitReason> {
        let locker = self.locks.locker()?;
        let held = mention(&locker.stored()?.locks);
        let reason = |cause: &str, end: &str| {
            let why = format!("holds {held}{cause}");
            WaitReason::new(WaitCause::LockHeld, "this host", why, since, end)
        };

        if self.gate.machine.state(&Subject::Maintenance).is_some() {
            return Some(reason(" for maintenance", "the pause ends"));
        }
        if self.gate.awaits_reboot() {
            return Some(reason(" for a job", "its services are healthy afterwards"));
        }
        Some(match (self.unrecovered(), locker.error()) {
            (Some(id), _) if self.has_failed_restart(id) => {
                let cause = format!(", because {id} has not recovered from its restart");
                reason(&cause, "it is healthy").with_advice(format!(
                    "Repair it, deploy a fix or roll back. `quorate lock release {}` would let \
                     the next host restart with the same change",
                    self.settings.host
                ))
            }
            (Some(id), _) => reason(&format!(" for the restart of {id}"), "it is healthy"),
            (None, Some(error)) => reason(&format!(", because {error}"), "the store answers"),
            (None, None) => reason("", "its restart is over"),
        })
    }

    fn has_failed_restart(&self, id: &ResourceId) -> bool {
        let checks = self.locks.services.get(id).into_iter().flat_map(|service| &service.checks);
        let has_failed = |id| self.executor.engine.state_of(id) == Some(State::Failed);
        checks.chain([id]).any(|id| has_failed(id) || self.executor.health_problem(id).is_some())
    }

    /// Updates [`FILE`]. The loop calls this before it lets the client send a request.
    pub(super) async fn save_locks(&mut self) {
        let Some(locker) = self.locks.locker() else { return };
        let is_over = self.locks.all.is_empty() && self.locks.generation > 0 && locker.is_idle();
        let wanted = (!is_over).then_some(Saved { v: 1, deploy: self.locks.deploy });
        if wanted == self.locks.saved {
            return;
        }

        self.locks.saved = wanted;
        let path = self.state_dir.join(FILE);
        let result = match wanted {
            Some(saved) => {
                let bytes = serde_json::to_vec(&saved).unwrap_or_default();
                state_file::write_from_task(&path, bytes, Survives::PowerFailure).await
            }
            None => state_file::remove(&path),
        };
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "cannot update a state file");
        }
    }
}
