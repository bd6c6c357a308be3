//! Explains to an operator why a service waits, and why the host keeps a lock. All times count from
//! the start of the agent.

use std::time::Duration;

use super::HostServices;
use crate::gate::Subject;
use crate::view::{CheckHealth, HostSurroundings, RunState};
use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::Engine;
use quorate_exchange::questions::DrainState;
use quorate_kinds::kind::str_field;
use quorate_protocol::verdict::{WaitCause, WaitReason};

impl HostServices {
    /// How far an interruption has got. `None` unless it is under way.
    pub fn drain_state(&self, subject: &Subject) -> Option<DrainState> {
        let state = self.gate.drain_state(subject)?;
        Some(match (subject, self.turns.wait_of(subject), state) {
            (Subject::Reboot, Some(wait), _) => DrainState::Locked(wait.to_string()),
            (.., state) => state,
        })
    }

    /// Why a resource may not interrupt its service yet.
    pub fn note_of(&self, id: &ResourceId) -> Option<String> {
        let state = self.gate.drain_state(&Subject::Resource(id.clone()))?;
        state.is_waiting().then(|| state.text().to_owned())
    }

    /// Why the subject may not interrupt its service yet.
    pub fn wait_reason(&self, subject: &Subject) -> Option<WaitReason> {
        let reason = self.gate.wait_reason(subject);
        let Some(wait) = self.turns.wait_of(subject) else { return reason };

        let since = Duration::from_millis(reason.map_or(0, |reason| reason.since_ms));
        let mut reason =
            WaitReason::new(WaitCause::Lock, subject, format!("is {wait}"), since, wait.end());
        reason.advice = wait.advice(&self.name);
        reason.needs_operator = wait.needs_operator();
        Some(reason)
    }

    /// Why the services whose parts wait have not got their turn yet.
    pub fn turn_reasons(&self, since: Duration) -> Vec<WaitReason> {
        let mut reasons = Vec::new();
        // The engine explains a service whose own run waits.
        for id in self.turns.wanting_services().filter(|id| !self.held.asks_to_interrupt(id)) {
            let shares = || {
                let why = "is waiting for a service that shares a resource with it";
                WaitReason::new(WaitCause::Drain, id, why, since, "that one is drained")
            };
            let subject = Subject::Resource(id.clone());
            reasons.push(self.wait_reason(&subject).unwrap_or_else(shares));
        }
        reasons
    }

    /// Whether one of the [`Self::turn_reasons`] may need an operator. This words none of them.
    pub fn may_need_operator(&self) -> bool {
        self.turns.needs_operator()
    }

    /// Says why exports are not published as the site declares them.
    pub fn export_reasons(&self, around: &dyn HostSurroundings) -> Vec<WaitReason> {
        self.gate.export_reasons(around)
    }

    /// A check whose next result decides about an export. That result is sure to come.
    pub fn awaited_check(
        &self,
        engine: &Engine,
        around: &dyn HostSurroundings,
    ) -> Option<&ResourceId> {
        let host = self.view(engine, around);
        let should_run = |id| {
            let vertex = engine.graph().and_then(|graph| graph.vertices.get(id));
            vertex.is_some_and(|vertex| str_field(&vertex.fields, "state") != Some("stopped"))
        };
        let backends = self.gate.backends().values().filter(|backend| backend.content.is_some());
        // One failed check is answer enough to the question whether this host is the primary.
        let backends = backends.filter(|backend| {
            !backend.follows_role || host.health(&backend.terms.check) != CheckHealth::Undecided
        });
        backends.map(|backend| &backend.terms.check).find(|check| {
            let is_decided = matches!(
                host.health(check),
                CheckHealth::Confirmed | CheckHealth::Unhealthy | CheckHealth::Unmonitored
            );
            host.run_state(check) == RunState::Done && should_run(check) && !is_decided
        })
    }

    /// Why this host keeps its locks.
    pub fn held_locks_reason(&self, since: Duration) -> Option<WaitReason> {
        let locker = self.locker.as_ref()?;
        let locks = &locker.stored()?.locks;
        let held = self.turns.mention(locks);
        let reason = |cause: &str, end: &str| {
            let why = format!("holds {held}{cause}");
            WaitReason::new(WaitCause::LockHeld, "this host", why, since, end)
        };

        if self.gate.has_interruption(&Subject::Maintenance) {
            return Some(reason(" for maintenance", "that begins"));
        }
        if self.gate.has_interruption(&Subject::Reboot) {
            return Some(reason(" for a job", "its services are healthy afterwards"));
        }
        let is_undeclared = |lock: &String| self.turns.service_of_undeclared(lock).is_some();
        Some(match (self.turns.lock_keeper(), locker.error()) {
            (Some(_), _) if locks.iter().all(is_undeclared) => reason("", "it is healthy"),
            (Some(id), _) => reason(&format!(" for the restart of {id}"), "it is healthy"),
            (None, Some(error)) => reason(&format!(", because {error}"), "the store answers"),
            (None, None) => reason("", "its restart is over"),
        })
    }
}
