//! Connects the services to the locks in the store, for as long as the host uses any.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Agent;
use crate::locks::LockClient;
use quorate_base::state_file::{self, Survives};
use quorate_base::store::LeaseId;
use quorate_services::{HostSurroundings as _, LockEvent, LockRequest};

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
    /// The running deploy, or the one that a cut-off host is still rolling back.
    pub(super) deploy: u64,
    saved: Option<Saved>,
}

impl Locks {
    pub(super) fn recall(state_dir: &Path) -> Locks {
        let bytes = std::fs::read(state_dir.join(FILE)).ok();
        let saved = bytes.map(|bytes| serde_json::from_slice::<Saved>(&bytes).unwrap_or_default());
        Locks { saved, deploy: saved.map_or(0, |saved| saved.deploy), ..Locks::default() }
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self, lease: Option<LeaseId>) -> LockEvent {
        match &mut self.client {
            Some(client) => client.next(lease).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn send(&mut self, request: LockRequest) {
        if let Some(client) = &mut self.client {
            client.send(request);
        }
    }
}

impl Agent {
    pub(super) fn connect_locks(&mut self) {
        let services = &mut self.executor.services;
        let follows = !self.settings.noop && (services.has_locks() || self.locks.saved.is_some());
        services.set_following_locks(follows);
        if follows != self.locks.client.is_some() {
            self.locks.client = follows.then(|| LockClient::start(self.store.clone()));
        }
    }

    /// Passes on an event, and all changes that have arrived behind it. Every host answers each
    /// roll call, and a review after each answer would be wasted.
    pub(super) fn take_lock_events(&mut self, first: LockEvent) {
        let others = std::iter::from_fn(|| self.locks.client.as_mut()?.try_next());
        for event in std::iter::once(first).chain(others) {
            self.executor.services.take_lock_event(event);
        }
    }

    /// Keeps [`Locks::deploy`] up to date.
    pub(super) fn note_deploy_for_locks(&mut self) {
        let services = &self.executor.services;
        let is_back = || self.has_settled() && services.held.changes().is_empty();
        let around = self.surroundings();
        if self.executor.running.graph_number > 0 && (!around.is_cut_off() || is_back()) {
            self.locks.deploy = around.deploy().unwrap_or(0);
        }
    }

    /// Updates [`FILE`]. The loop calls this before it lets the client send a request.
    pub(super) async fn save_locks(&mut self) {
        let Some(locker) = self.executor.services.locker() else { return };
        let is_over = !self.executor.services.has_locks()
            && self.executor.running.graph_number > 0
            && locker.is_idle();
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
