//! The engine's timers. Each vertex has one timer. A new graph may remove or replace a vertex that
//! is still running. The unfinished run then gets a separate timer for its deadline.

use std::collections::BTreeSet;

use super::Timestamp;
use quorate_base::ident::ResourceId;

/// All timers, and the next wake-up that was requested.
#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    slots: BTreeSet<(Timestamp, usize)>,
    /// The deadlines of unfinished runs whose vertices were removed or replaced.
    removed_runs: BTreeSet<(Timestamp, ResourceId)>,
    /// The requested wake-up time; `None` once the wake-up has arrived.
    requested: Option<Timestamp>,
}

impl Timers {
    /// Sets the timer of the vertex with index `at` to the time `new`. `None` cancels the timer.
    ///
    /// The parameter `alarm` must point to the vertex's own `timer` field. This function reads the
    /// field to find the old timer, and then sets the field to `new`.
    pub(super) fn set_timer(
        &mut self,
        at: usize,
        alarm: &mut Option<Timestamp>,
        new: Option<Timestamp>,
    ) {
        if *alarm == new {
            return;
        }
        if let Some(old) = std::mem::replace(alarm, new) {
            self.slots.remove(&(old, at));
        }
        self.slots.extend(new.map(|new| (new, at)));
    }

    /// Removes the timers of all vertices. Timers refer to vertices by slot index, and a new graph
    /// changes these indexes.
    pub(super) fn clear_slot_timers(&mut self) {
        self.slots.clear();
    }

    pub(super) fn add_removed_run(&mut self, due: Timestamp, resource: ResourceId) {
        self.removed_runs.insert((due, resource));
    }

    pub(super) fn forget_removed_run(&mut self, due: Timestamp, resource: &ResourceId) {
        self.removed_runs.remove(&(due, resource.clone()));
    }

    /// Forgets the requested wake-up time, because a wake-up has arrived. A wake-up is an event
    /// that the agent sends when the engine's next timer is due.
    ///
    /// Suppose the engine requests a wake-up at 10:00, and then changes the time to 10:05. The
    /// wake-up for 10:00 may already be on its way. After it arrives, [`Timers::next_wake_up`]
    /// requests 10:05 a second time. The duplicate is harmless, because each request replaces the
    /// previous one.
    pub(super) fn woken(&mut self) {
        self.requested = None;
    }

    /// Removes and returns the next slot whose timer is due.
    pub(super) fn next_slot(&mut self, now: Timestamp) -> Option<usize> {
        let (due, at) = *self.slots.first()?;
        (due <= now).then(|| {
            self.slots.pop_first();
            at
        })
    }

    /// Finds a removed or replaced vertex that is still running past its deadline. Deletes the
    /// timer for that deadline, and returns the vertex's resource ID.
    pub(super) fn next_removed_run(&mut self, now: Timestamp) -> Option<ResourceId> {
        let due = self.removed_runs.first().is_some_and(|(due, _)| *due <= now);
        due.then(|| self.removed_runs.pop_first())?.map(|(_, resource)| resource)
    }

    /// Returns the time of the next wake-up: the earliest timer, or the parameter `other` if that
    /// is earlier. Returns `None` if a wake-up is already requested for that time.
    pub(super) fn next_wake_up(&mut self, other: Option<Timestamp>) -> Option<Timestamp> {
        let slot = self.slots.first().map(|(due, _)| *due);
        let gone = self.removed_runs.first().map(|(due, _)| *due);
        let earliest = [slot, gone, other].into_iter().flatten().min()?;
        (self.requested != Some(earliest)).then(|| *self.requested.insert(earliest))
    }
}
