//! Runs several chapters at once.
//!
//! A chapter spends much of its time waiting, so one for each processor would leave the machine
//! half idle. But a cluster that gets no processor in time misses its heartbeats. So only
//! processors that are idle get more than the minimum.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::project::Page;

/// The default number of jobs on a busy machine.
const JOBS_MIN: usize = 2;
/// How long the processors are watched. The load average would still show the build of the toolkit.
const IDLE_SAMPLE_TIME: Duration = Duration::from_millis(250);

/// Processes all `pages` with `jobs` parallel jobs, or with as many as suit this machine. Returns
/// the results in the order of `pages`. After an error, no further page is started. If several
/// pages fail, the function returns the error of the earliest page in the list.
pub(crate) fn each_page<T: Send>(
    pages: &[Page],
    jobs: Option<u8>,
    work: &(dyn Fn(&Page) -> anyhow::Result<T> + Sync),
) -> anyhow::Result<Vec<T>> {
    let jobs = match jobs {
        Some(jobs) => usize::from(jobs),
        None if pages.len() <= JOBS_MIN => JOBS_MIN,
        None => {
            let processors = thread::available_parallelism().map_or(1, usize::from);
            jobs_for(measure_idle_processors().unwrap_or_default(), processors)
        }
    };
    // Such nodes boot systemd, and most of them install packages.
    let is_slow = |page: &Page| page.chapter.header.debian.is_some();
    each(pages, jobs, is_slow, work)
}

/// The default number of jobs. `idle` counts all processors of the machine, of which this process
/// may use only `processors`.
fn jobs_for(idle: f64, processors: usize) -> usize {
    let jobs = (idle * lab::CLUSTERS_PER_PROCESSOR as f64).round() as usize;
    jobs.min(lab::cluster_budget(processors)).max(JOBS_MIN)
}

/// How many processors have nothing to do at present. `None` if the system does not tell.
fn measure_idle_processors() -> Option<f64> {
    let read_idle_seconds = || idle_seconds(&fs::read_to_string("/proc/uptime").ok()?);
    let started = Instant::now();
    let before = read_idle_seconds()?;
    thread::sleep(IDLE_SAMPLE_TIME);
    Some((read_idle_seconds()? - before) / started.elapsed().as_secs_f64())
}

/// The idle time of all processors together, from the text of `/proc/uptime`.
fn idle_seconds(uptime: &str) -> Option<f64> {
    uptime.split_whitespace().nth(1)?.parse().ok()
}

fn each<P: Sync, T: Send>(
    pages: &[P],
    jobs: usize,
    is_slow: fn(&P) -> bool,
    work: &(dyn Fn(&P) -> anyhow::Result<T> + Sync),
) -> anyhow::Result<Vec<T>> {
    let waiting = Mutex::new(Vec::from_iter(pages.iter().enumerate()));
    let lock_waiting = || waiting.lock().unwrap_or_else(PoisonError::into_inner);
    let next_for = |job| take_next(&mut lock_waiting(), job, is_slow);
    let done: Mutex<Vec<(usize, anyhow::Result<T>)>> = Mutex::new(Vec::new());
    let run_job = &|job| {
        while let Some((at, page)) = next_for(job) {
            let result = work(page);
            if result.is_err() {
                lock_waiting().clear();
            }
            done.lock().unwrap_or_else(PoisonError::into_inner).push((at, result));
        }
    };
    thread::scope(|scope| {
        for job in 0..jobs.min(pages.len()) {
            scope.spawn(move || run_job(job));
        }
    });
    let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

/// Takes the page that the job with this number runs next, with its position.
///
/// Every second job takes the slow pages first. They then compute while the others wait, and none
/// of them is left to run alone at the end.
fn take_next<'a, P>(
    waiting: &mut Vec<(usize, &'a P)>,
    job: usize,
    is_slow: fn(&P) -> bool,
) -> Option<(usize, &'a P)> {
    if waiting.is_empty() {
        return None;
    }
    let prefers_slow = !job.is_multiple_of(2);
    let preferred = waiting.iter().position(|(_, page)| prefers_slow && is_slow(page));
    Some(waiting.remove(preferred.unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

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
        assert_eq!(each(&[1, 2, 3, 4], 2, |_| false, &work).ok(), Some(vec![10, 20, 30, 40]));
        assert_eq!(each(&[], 2, |_| false, &work).ok(), Some(Vec::new()));
    }

    #[test]
    fn no_job_starts_after_an_error() {
        let begun = AtomicUsize::new(0);
        let work = |page: &u32| {
            begun.fetch_add(1, Ordering::Relaxed);
            anyhow::ensure!(*page != 2, "two");
            Ok(*page)
        };
        let why = each(&[1, 2, 3, 4], 1, |_| false, &work).expect_err("refused");
        assert_eq!((why.to_string().as_str(), begun.into_inner()), ("two", 2));
    }

    #[test]
    fn every_second_job_starts_with_the_slow_pages() {
        let is_slow = |page: &u32| *page >= 10;
        let order = |jobs: usize| {
            let mut waiting = Vec::from_iter([1, 2, 10, 3, 20].iter().enumerate());
            let taken = (0..jobs).cycle().map_while(|job| take_next(&mut waiting, job, is_slow));
            Vec::from_iter(taken.map(|(_, page)| *page))
        };
        assert_eq!(order(1), [1, 2, 10, 3, 20]);
        assert_eq!(order(2), [1, 10, 2, 20, 3]);
    }

    #[test]
    fn only_idle_processors_get_further_jobs() {
        for (idle, processors, jobs) in [
            (0.0, 2, 2),
            (1.0, 2, 2),
            (1.5, 2, 3),
            (1.9, 2, 4),
            (0.3, 16, 2),
            (15.0, 16, 8),
            (60.0, 2, 4),
        ] {
            assert_eq!(jobs_for(idle, processors), jobs, "{idle} of {processors}");
        }
    }

    #[test]
    fn idle_time_is_the_second_number_of_the_uptime() {
        assert_eq!(idle_seconds("350.25 612.50\n"), Some(612.5));
        assert_eq!(idle_seconds(""), None);
    }
}
