//! Lets only one thread at a time modify a directory.
//!
//! The kernel already serializes changes to a directory. But threads spin while they wait in the
//! kernel, which wastes processor time. With the lock in this module, they sleep instead. The lock
//! is only an optimization: after a timeout, a thread continues without it. So one hanging thread
//! cannot block all other threads.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// How long a thread waits for a directory's lock. Threads normally hold the lock for a small
/// fraction of this time.
const PATIENCE: Duration = Duration::from_millis(10);

/// One lock for each directory that is in use. Clones share the locks.
#[derive(Clone, Debug, Default)]
pub struct DirectoryTurns(Arc<Mutex<HashMap<PathBuf, Weak<DirectoryTurn>>>>);

/// The lock of one directory.
#[derive(Debug, Default)]
struct DirectoryTurn {
    taken: Mutex<bool>,
    free: Condvar,
}

/// The guard for a directory's lock. Dropping the guard releases the lock.
#[derive(Debug)]
pub(crate) struct Ours(Arc<DirectoryTurn>);

impl DirectoryTurns {
    /// Waits for the lock of this directory. Returns `None` if the wait times out.
    pub(crate) fn wait(&self, directory: &Path) -> Option<Ours> {
        let turn = self.of(directory);
        let taken = lock(&turn.taken);
        let waited = turn.free.wait_timeout_while(taken, PATIENCE, |taken| *taken);
        let (mut taken, limit) = waited.unwrap_or_else(PoisonError::into_inner);
        if limit.timed_out() {
            return None;
        }
        *taken = true;
        drop(taken);
        Some(Ours(turn))
    }

    fn of(&self, directory: &Path) -> Arc<DirectoryTurn> {
        let mut all = lock(&self.0);
        if let Some(turn) = all.get(directory).and_then(Weak::upgrade) {
            return turn;
        }
        // Remove unused locks, so that there are never more locks than threads.
        all.retain(|_, turn| turn.strong_count() > 0);
        let turn = Arc::default();
        all.insert(directory.to_owned(), Arc::downgrade(&turn));
        turn
    }
}

impl Drop for Ours {
    fn drop(&mut self) {
        *lock(&self.0.taken) = false;
        self.0.free.notify_one();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn one_thread_at_a_time_works_in_a_directory() {
        let (turns, inside) = (DirectoryTurns::default(), AtomicUsize::new(0));
        let mut most = 0;
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4)
                .map(|_| {
                    scope.spawn(|| {
                        let mut most = 0;
                        for _ in 0..500 {
                            // On a busy machine, waiting can time out. Skip the check in that case,
                            // because the thread does not hold the lock.
                            let Some(_ours) = turns.wait(Path::new("/d")) else { continue };
                            most = most.max(1 + inside.fetch_add(1, Ordering::SeqCst));
                            inside.fetch_sub(1, Ordering::SeqCst);
                        }
                        most
                    })
                })
                .collect();
            most = threads.into_iter().map(|thread| thread.join().unwrap()).max().unwrap();
        });
        assert_eq!(most, 1);
    }

    #[test]
    fn hanging_thread_delays_others_briefly_in_its_directory_only() {
        let turns = DirectoryTurns::default();
        let hangs = turns.wait(Path::new("/hung")).unwrap();
        assert!(turns.wait(Path::new("/other")).is_some());
        assert!(turns.wait(Path::new("/hung")).is_none(), "the wait times out");
        drop(hangs);
        assert!(turns.wait(Path::new("/hung")).is_some());
    }

    #[test]
    fn unused_directories_are_forgotten() {
        let turns = DirectoryTurns::default();
        for number in 0..1000 {
            turns.wait(Path::new(&format!("/{number}"))).unwrap();
        }
        assert!(lock(&turns.0).len() <= 2);
    }
}
