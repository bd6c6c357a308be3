//! Runs several jobs at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

/// The default number of parallel jobs. Chapters spend most of their time waiting, so two jobs
/// nearly halve the total time, even on two cores.
pub(crate) const JOBS: u8 = 2;

/// Processes all `pages` with `jobs` parallel jobs. Returns the results in the order of `pages`.
/// After an error, no further page is started. If several pages fail, the function returns the
/// error of the earliest page in the list.
pub(crate) fn each<P: Sync, T: Send>(
    pages: &[P],
    jobs: u8,
    work: &(dyn Fn(&P) -> anyhow::Result<T> + Sync),
) -> anyhow::Result<Vec<T>> {
    let next = AtomicUsize::new(0);
    let done: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::new(Vec::new());
    let one_after_another = || {
        while let Some((at, page)) = begin(pages, &next) {
            let result = work(page);
            if result.is_err() {
                next.store(pages.len(), Ordering::Relaxed);
            }
            done.lock().unwrap_or_else(PoisonError::into_inner).push((at, result));
        }
    };
    thread::scope(|scope| {
        for _ in 0..usize::from(jobs).min(pages.len()) {
            scope.spawn(one_after_another);
        }
    });
    let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

fn begin<'a, P>(pages: &'a [P], next: &AtomicUsize) -> Option<(usize, &'a P)> {
    let at = next.fetch_add(1, Ordering::Relaxed);
    pages.get(at).map(|page| (at, page))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn parallel_results_keep_the_order_of_pages() {
        // Each job waits until a second job is running. If the jobs did not run in parallel, this
        // test would hang.
        let together = Barrier::new(2);
        let work = |page: &u32| {
            together.wait();
            Ok(page * 10)
        };
        assert_eq!(each(&[1, 2, 3, 4], 2, &work).ok(), Some(vec![10, 20, 30, 40]));
        assert_eq!(each(&[], 2, &work).ok(), Some(Vec::new()));
    }

    #[test]
    fn no_job_starts_after_an_error() {
        let begun = AtomicUsize::new(0);
        let work = |page: &u32| {
            begun.fetch_add(1, Ordering::Relaxed);
            anyhow::ensure!(*page != 2, "two");
            Ok(*page)
        };
        let why = each(&[1, 2, 3, 4], 1, &work).expect_err("refused");
        assert_eq!((why.to_string().as_str(), begun.into_inner()), ("two", 2));
    }
}
