//! Takes and releases the restart locks that the turns demand, and explains why the host keeps
//! them.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Agent;
use crate::agent::locks::LockClient;
use crate::agent::stored_exports::StoredExports;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::state_file::{self, Survives};
use quorate_exchange::exchange::Address;
use quorate_exchange::gate::Subject;
use quorate_exchange::locks::{Locker, Names, Wait, mention};
use quorate_exchange::turns::{TurnHost as _, TurnWait};
use quorate_protocol::verdict::{WaitCause, WaitReason};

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
    pub(super) stored_exports: StoredExports,
    /// The held locks, as the last event has reported them.
    reported: Option<Names>,
    /// The held locks that the host no longer needs.
    given_up: Names,
    is_releasing: bool,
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
    pub(super) async fn changed(&mut self) {
        match &mut self.client {
            Some(client) => tokio::select! {
                () = client.changed() => {}
                () = self.stored_exports.changed() => {}
            },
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

    pub(super) fn locker(&self) -> Option<&Locker> {
        self.client.as_ref().map(|client| &client.locker)
    }

    fn report_change(&mut self) {
        let held = self.locker().and_then(Locker::stored).map(|claim| claim.locks.clone());
        if held == self.reported {
            return;
        }
        let none = Names::new();
        let lost = self.reported.as_ref().unwrap_or(&none) - held.as_ref().unwrap_or(&none);
        let (action, text) = match &held {
            Some(new) if lost.is_empty() => {
                (Action::Started, format!("this host holds {}", mention(new)))
            }
            _ if lost.is_subset(&self.given_up) => {
                (Action::Ended, format!("released {}", mention(&lost)))
            }
            _ => (Action::Ended, format!("this host no longer holds {}", mention(&lost))),
        };
        tracing::info!("{text}");
        journal::record(Event::new(Kind::Job, action, "lock", text));
        self.reported = held;
    }
}

impl Agent {
    /// Follows the locks of all hosts for as long as this host has anything to do with them.
    pub(super) fn connect_locks(&mut self) {
        if self.settings.noop || (!self.gate.turns.has_locks() && self.locks.saved.is_none()) {
            self.locks.client = None;
        } else if self.locks.client.is_none() {
            self.locks.client =
                Some(LockClient::start(self.store.clone(), self.settings.host.clone()));
        }
    }

    /// Sends the next request for the locks and the standing that the turns demand.
    pub(super) fn pursue_locks(&mut self) {
        let turns = &self.gate.turns;
        let is_back = self.has_settled() && self.executor.waiting.held.is_empty();
        if self.executor.running.generation > 0 && (!self.is_cut_off() || is_back) {
            self.locks.deploy = self.deploy().unwrap_or(0);
        }

        let locks = &mut self.locks;
        locks.report_change();
        let topics = turns.contested_exports().iter().map(Address::slot).collect();
        locks.stored_exports.follow(&self.store, topics);
        let (Some(client), Some(demand)) = (&mut locks.client, turns.demand()) else {
            locks.is_releasing = false;
            return;
        };
        client.pursue(demand);

        let locker = &client.locker;
        locks.given_up =
            locker.stored().map(|claim| &claim.locks - &demand.keeps).unwrap_or_default();
        locks.given_up.retain(|lock| !demand.wanted.iter().any(|wanted| wanted.contains(lock)));
        let leaves_queue = locker.place().is_some() && demand.wanted.is_empty();
        locks.is_releasing =
            (leaves_queue || !locks.given_up.is_empty()) && locker.error().is_none();
    }

    /// Tells the operator who drains this host that another one is out of service too.
    pub(super) fn maintenance_warning(&self) -> Option<String> {
        let wait = self.gate.turns.wait_of(&Subject::Maintenance)?;
        let TurnWait::Lock(Wait::Held { lock, holder }) = wait else { return None };
        let lock = mention(&Names::from([lock.clone()]));
        Some(format!("warning: {holder} holds {lock}, so it may be out of service too"))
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
        Some(match (self.gate.turns.lock_keeper(), locker.error()) {
            (Some((id, true)), _) => {
                let cause = format!(", because {id} has not recovered from its turn");
                reason(&cause, "it is healthy").with_advice(format!(
                    "Repair it, deploy a fix or roll back. `quorate lock release {}` would let \
                     the next host restart with the same change",
                    self.settings.host
                ))
            }
            (Some((id, false)), _) => reason(&format!(" for the restart of {id}"), "it is healthy"),
            (None, Some(error)) => reason(&format!(", because {error}"), "the store answers"),
            (None, None) => reason("", "its restart is over"),
        })
    }

    /// Updates [`FILE`]. The loop calls this before it lets the client send a request.
    pub(super) async fn save_locks(&mut self) {
        let Some(locker) = self.locks.locker() else { return };
        let is_over = !self.gate.turns.has_locks()
            && self.executor.running.generation > 0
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
