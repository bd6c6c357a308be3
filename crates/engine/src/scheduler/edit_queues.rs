//! Lets the edits of one file run in the order of their ranks. Those that are ready start together,
//! so that the agent can give them one read and one write.
//!
//! The first pending edit goes next. But each write causes an event for all others, so a file with
//! n new lines would need n² runs. A pass that has written therefore moves on to the end of the
//! queue before it starts over.
//!
//! The order uses no edges. With edges, one failed `line` would block all later ones, including one
//! that revokes somebody's access.

use std::collections::{BTreeMap, BTreeSet};

use super::vertex::VertexState;
use super::{Engine, State, Timestamp};
use quorate_kinds::kind::VALIDATE;

/// The queues of all files with several edits. Vertices are given by their slots.
#[derive(Debug, Default)]
pub(super) struct EditQueues {
    queues: Vec<FileQueue>,
    seats: BTreeMap<usize, Seat>,
    /// The queues whose next edit may have changed.
    changed: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Seat {
    queue: usize,
    place: usize,
}

#[derive(Debug, Default)]
struct FileQueue {
    /// The slots of the edits, in their order.
    members: Vec<usize>,
    /// The places of the edits that have to run. A failed or blocked edit is not among them.
    pending: BTreeSet<usize>,
    running: BTreeSet<usize>,
    /// The place after that of the last run.
    next_place: usize,
    /// Whether this pass has changed the file. Otherwise, an event may mean that others have.
    has_written: bool,
    /// The slot that may start.
    holder: Option<usize>,
}

impl FileQueue {
    fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.running.is_empty()
    }
}

impl VertexState {
    /// Whether nothing limits the run, and no command judges it.
    fn may_run_in_group(&self) -> bool {
        let meta = self.meta();
        meta.sema.is_empty() && meta.timeout.is_none() && !self.vertex.fields.contains_key(VALIDATE)
    }
}

impl EditQueues {
    /// Notes that the run of a vertex has made a change.
    pub(super) fn note_write(&mut self, slot: usize) {
        if let Some(seat) = self.seats.get(&slot) {
            self.queues[seat.queue].has_written = true;
        }
    }

    /// The edit that follows this one in its file.
    pub(super) fn follower(&self, slot: usize) -> Option<usize> {
        let seat = self.seats.get(&slot)?;
        self.queues[seat.queue].members.get(seat.place + 1).copied()
    }
}

impl Engine {
    /// Builds the queues for a new graph. Ranks follow all edges, so no queue contradicts an edge.
    pub(super) fn rebuild_edit_queues(&mut self) {
        let mut files: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (at, slot) in self.slots.iter_mut().enumerate() {
            if std::mem::take(&mut slot.awaits_edit) {
                self.marked.insert((slot.rank, at));
            }
            if let Some(file) = slot.vertex.edited_file() {
                files.entry(file).or_default().push(at);
            }
        }

        self.edits = EditQueues::default();
        for mut members in files.into_values().filter(|members| members.len() > 1) {
            members.sort_by_key(|at| self.slots[*at].rank);
            let queue = self.edits.queues.len();
            for (place, &at) in members.iter().enumerate() {
                self.edits.seats.insert(at, Seat { queue, place });
                self.slots[at].awaits_edit = true;
                self.mark_for_update(at);
            }
            self.edits.queues.push(FileQueue { members, ..FileQueue::default() });
        }
    }

    /// The edits that get an event together with this one. Their own events arrive in any order,
    /// which must not decide the order in which a file gets its lines back.
    pub(super) fn edits_to_wake_with(&self, at: usize) -> Vec<usize> {
        let Some(seat) = self.edits.seats.get(&at) else { return Vec::new() };
        let queue = &self.edits.queues[seat.queue];
        if !queue.running.is_empty() || queue.pending.contains(&seat.place) {
            return Vec::new();
        }

        let is_woken = |other: &usize| {
            let slot = &self.slots[*other];
            *other != at && slot.state == self.slots[at].state && slot.meta().poll.is_none()
        };
        queue.members.iter().copied().filter(is_woken).collect()
    }

    /// Tells the queue of a vertex about its state.
    pub(super) fn update_seat(&mut self, at: usize) {
        let Some(seat) = self.edits.seats.get(&at) else { return };
        let queue = &mut self.edits.queues[seat.queue];
        queue.pending.remove(&seat.place);
        queue.running.remove(&seat.place);

        let slot = &self.slots[at];
        if slot.state == State::Running {
            queue.running.insert(seat.place);
        } else if slot.state == State::Pending
            && !slot.awaits_rule
            && (slot.is_dirty() || !slot.has_delayed_event)
        {
            queue.pending.insert(seat.place);
        }
        self.edits.changed.insert(seat.queue);
    }

    /// Starts a vertex. An edit takes the next ones of its file along, as far as they are ready.
    pub(super) fn start_with_next_edits(&mut self, now: Timestamp, at: usize) {
        self.start_run(now, at);
        let Some(&Seat { queue, mut place }) = self.edits.seats.get(&at) else { return };
        if place < self.edits.queues[queue].next_place {
            self.edits.queues[queue].has_written = false;
        }

        while self.slots[at].may_run_in_group()
            && let Some(&next) = self.edits.queues[queue].pending.range(place + 1..).next()
        {
            let member = self.edits.queues[queue].members[next];
            let slot = &self.slots[member];
            if !slot.may_run_in_group() || !slot.awaits_only_its_file() {
                break;
            }
            self.start_run(now, member);
            place = next;
        }
        self.edits.queues[queue].next_place = place + 1;
    }

    /// Lets the next edit start in each queue that has changed.
    pub(super) fn start_next_edits(&mut self) {
        while let Some(changed) = self.edits.changed.pop_first() {
            let queue = &mut self.edits.queues[changed];
            if queue.is_idle() {
                queue.has_written = false;
            }

            // An edit that waits for a predecessor may wait for an earlier edit.
            let is_free =
                |place: &&usize| self.slots[queue.members[**place]].unfinished_predecessors == 0;
            let from = if queue.has_written { queue.next_place } else { 0 };
            let next = queue.pending.range(from..).next().filter(is_free);
            let next = next.or(queue.pending.first()).filter(|_| queue.running.is_empty());
            let holder = next.map(|place| queue.members[*place]);

            let previous = std::mem::replace(&mut queue.holder, holder);
            for at in previous.into_iter().chain(holder) {
                self.slots[at].awaits_edit = Some(at) != holder;
                self.update_queues(at);
            }
        }
    }
}
