//! Tracks the locks (`sema`) that running vertices hold. Each lock also has a queue of waiting
//! vertices.
//!
//! A vertex gets all of its locks at once or none of them. No vertex overtakes an earlier vertex
//! that waits for the same lock. So no vertex starves: the first one in line only has to wait until
//! the running vertices finish.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::spec::Semaphore;

/// A number that gives a waiting vertex its place in the queue for a lock. The vertex with the
/// lowest number is first in line.
pub(super) type Ticket = u64;

/// The state of one lock.
#[derive(Clone, Debug, Default)]
struct Lock {
    held: usize,
    /// The vertices that wait for this lock, each with its index in the engine's `slots`.
    queue: BTreeSet<(Ticket, usize)>,
}

/// All locks that are held or waited for.
#[derive(Clone, Debug, Default)]
pub(super) struct Locks {
    by_semaphore: BTreeMap<Semaphore, Lock>,
    /// The locks whose holders or queue have changed. A vertex that waits for such a lock may be
    /// able to start now. Each call of [`Locks::candidates`] takes one lock out of this set.
    changed: BTreeSet<Semaphore>,
    last_ticket: Ticket,
}

impl Locks {
    /// Returns a ticket that sorts after all earlier tickets. A vertex uses the same ticket in the
    /// queue of every lock that it needs.
    pub(super) fn ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Adds the vertex with index `at` to the queue of each of these locks, unless it is there
    /// already.
    pub(super) fn join(&mut self, ticket: Ticket, at: usize, locks: &[Semaphore]) {
        for one in locks {
            if self.by_semaphore.entry(one.clone()).or_default().queue.insert((ticket, at)) {
                self.changed.insert(one.clone());
            }
        }
    }

    /// Removes the vertex with index `at` from the queues of these locks.
    pub(super) fn leave(&mut self, ticket: Ticket, at: usize, locks: &[Semaphore]) {
        for one in locks {
            self.change(one, |lock| {
                lock.queue.remove(&(ticket, at));
            });
        }
    }

    /// Releases the locks of a run that has ended.
    pub(super) fn release(&mut self, locks: &[Semaphore]) {
        for one in locks {
            self.change(one, |lock| lock.held = lock.held.saturating_sub(1));
        }
    }

    /// Takes all of these locks for the waiting vertex with index `at`. Returns `false` if any of
    /// the locks is not available to that vertex.
    pub(super) fn take(&mut self, ticket: Ticket, at: usize, locks: &[Semaphore]) -> bool {
        let first = |one: &Semaphore| self.first_in_queue(one).any(|next| next == (ticket, at));
        if !locks.iter().all(first) {
            return false;
        }
        for one in locks {
            let Some(lock) = self.by_semaphore.get_mut(one) else { continue };
            lock.queue.remove(&(ticket, at));
            lock.held += 1;
        }
        true
    }

    /// Returns vertices that may be able to start now, as pairs of ticket and vertex index.
    /// Each call removes one lock from the set `changed`, and returns the vertices at the front of
    /// that lock's queue. These vertices may still need other locks. Returns `None` when the set is
    /// empty.
    pub(super) fn candidates(&mut self) -> Option<Vec<(Ticket, usize)>> {
        let one = self.changed.pop_first()?;
        Some(self.first_in_queue(&one).collect())
    }

    /// Empties all queues. The queues refer to vertices by slot index, and a new graph changes
    /// these indexes.
    pub(super) fn clear_queues(&mut self) {
        self.by_semaphore.retain(|_, lock| {
            lock.queue.clear();
            lock.held > 0
        });
    }

    /// Returns the waiting vertices that could take this lock now. For example, if the lock has
    /// room for 2 more holders, the result is the first 2 vertices in the queue. Each item holds a
    /// vertex's queue number ([`Ticket`]) and the vertex's index.
    fn first_in_queue(&self, one: &Semaphore) -> impl Iterator<Item = (Ticket, usize)> {
        let lock = self.by_semaphore.get(one);
        let count = usize::try_from(one.count()).unwrap_or(usize::MAX);
        let free = count - lock.map_or(0, |lock| lock.held).min(count);
        lock.into_iter().flat_map(|lock| &lock.queue).take(free).copied()
    }

    fn change(&mut self, one: &Semaphore, change: impl FnOnce(&mut Lock)) {
        let Some(lock) = self.by_semaphore.get_mut(one) else { return };
        change(lock);
        if lock.held == 0 && lock.queue.is_empty() {
            self.by_semaphore.remove(one);
        } else {
            self.changed.insert(one.clone());
        }
    }
}
