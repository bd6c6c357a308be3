//! Says why a resource has not finished. Its times count from the start of the agent.

use super::phase::Phase;
use super::vertex::{VertexState, Watch};
use super::view::SuccessorGate;
use super::{Engine, Mode, State};
use crate::graph::RulePlace;
use quorate_base::ident::{ResourceId, counted, listed};
use quorate_base::spec::rule::mention;
use quorate_protocol::verdict::{WaitCause, WaitReason};

impl Engine {
    /// One reason for each resource that keeps the engine from being idle.
    pub fn wait_reasons(&self) -> Vec<(&ResourceId, WaitReason)> {
        let mut reasons = Vec::new();
        for slot in self.slots.iter().filter(|slot| !slot.counted_as_check) {
            let reason = match slot.state {
                State::Running => running(slot),
                State::Pending => self.pending(slot),
                _ if slot.has_limited_retry() => {
                    reason(slot, WaitCause::Retry, "will be retried", "its next attempt")
                        .ending_at(slot.retries.next.map(|at| at.0))
                }
                _ => continue,
            };
            reasons.push((&slot.id.resource, reason));
        }

        for (id, run) in self.removed_runs.iter().filter(|(id, _)| self.slot_of(id).is_none()) {
            let why = "has left the graph, but is still running";
            let reason = WaitReason::new(WaitCause::Running, id, why, run.since.0, "it finishes");
            reasons.push((id, reason));
        }
        reasons
    }

    fn pending(&self, slot: &VertexState) -> WaitReason {
        let id = &slot.id.resource;
        if slot.awaits_old_run {
            let why = match id.kind() {
                "svc" => BEING_APPLIED,
                _ => "is still running with its old settings",
            };
            return reason(slot, WaitCause::Running, why, "that run finishes");
        }
        if let Some(rule) = self.awaited_rule(id) {
            return first_result(slot, rule);
        }

        let mut predecessors = slot.predecessors.iter().map(|at| &self.slots[*at]);
        if let Some(earlier) = predecessors.find(|earlier| earlier.gate == SuccessorGate::Waiting) {
            let why = format!("is waiting for {}", earlier.id.resource);
            return reason(slot, WaitCause::Order, why, "that has run");
        }

        if !slot.is_dirty() && slot.has_delayed_event {
            let next = slot.bucket.as_ref().map(|bucket| bucket.next().0);
            reason(slot, WaitCause::Limit, "is delayed by its `limit`", "it may run again")
                .ending_at(next)
        } else if slot.awaits_edit {
            let why = "is waiting for another edit of its file";
            reason(slot, WaitCause::Order, why, "that edit is done")
        } else if slot.watch == Watch::Arming {
            reason(slot, WaitCause::Order, "is waiting for its watch", "that is set up")
        } else if self.mode != Mode::Active {
            let why = "does not start while the agent stops or reloads";
            reason(slot, WaitCause::Order, why, "the agent goes on")
        } else if slot.ticket.is_some() {
            self.awaited_sema(slot)
        } else {
            reason(slot, WaitCause::Order, "is about to run", "it starts")
        }
    }

    fn awaited_sema(&self, slot: &VertexState) -> WaitReason {
        let names = Vec::from_iter(slot.meta().sema.iter().filter_map(|sema| sema.name()));
        let why = match names[..] {
            [] => "is waiting, because only few resources may run at once".to_owned(),
            _ => format!("is waiting for the `sema` {}", listed(names)),
        };
        reason(slot, WaitCause::Sema, why, "the resources ahead of it finish")
    }
}

/// "is running" would sound like the state of the service, which may have crashed.
const BEING_APPLIED: &str = "is being applied";

fn reason(slot: &VertexState, cause: WaitCause, why: impl Into<String>, end: &str) -> WaitReason {
    WaitReason::new(cause, &slot.id.resource, why, slot.since.0, end)
}

fn running(slot: &VertexState) -> WaitReason {
    let why = if slot.id.resource.kind() == "svc" { BEING_APPLIED } else { "is running" };
    match &slot.phase {
        Phase::Running(run) if run.deadline.is_some() => {
            reason(slot, WaitCause::Running, why, "it finishes, or its `timeout` ends")
                .ending_at(run.deadline.map(|at| at.0))
        }
        _ => reason(slot, WaitCause::Running, why, "it finishes"),
    }
}

fn first_result(slot: &VertexState, place: &RulePlace) -> WaitReason {
    let rule = mention(&place.rule);
    let (why, end) = match place.wait.as_ref().and_then(|wait| wait.min) {
        Some(min) => (
            format!("is waiting until {rule} has {}", counted(min, "export")),
            "enough hosts export",
        ),
        None => (format!("is waiting for the first result of {rule}"), "its exports are read"),
    };
    reason(slot, WaitCause::FirstResult, why, end)
}
