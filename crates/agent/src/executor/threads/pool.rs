//! A thread pool for resources that make blocking calls. The pool uses one thread for each
//! processor. It adds more threads only while the existing ones hang.
//!
//! The agent's event loop is a future that any thread can poll. When a pool thread finishes a job,
//! it stores the result in the pool. To report the stored results, the thread runs the event loop
//! itself, by polling the future. The event loop takes the stored results and often submits the
//! next job. The same thread then runs that job, so no other thread has to wake up.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::relay::LoopPoll;

/// The maximum number of threads. If all of them hang, for example on a dead network file system,
/// other runs wait.
const THREADS_MAX: usize = 16;

/// If jobs are waiting and no job finishes within this time, the pool starts another thread.
const STUCK: Duration = Duration::from_millis(100);

/// While more jobs are waiting, results are reported in batches of this size. One report costs
/// about as much as one job, so reporting each result separately would double the cost.
const REPORT_BATCH: usize = 16;

/// How long the pool may wait for more results before it reports an incomplete batch. The time
/// starts when the first job of the batch begins.
const REPORT_DELAY: Duration = Duration::from_millis(4);

/// A job that returns a `T`. It uses the thread's cache `S`.
type Job<T, S> = Box<dyn FnOnce(&S) -> T + Send>;

/// A job together with its sequence number.
type Numbered<T, S> = (u64, Job<T, S>);

/// The mutex guard for the pool's state.
type Locked<'a, T, S> = MutexGuard<'a, State<T, S>>;

/// A thread pool that runs jobs and collects their results. When the pool is dropped, each thread
/// ends after its current job.
pub(crate) struct Pool<T, S: 'static> {
    shared: Arc<Shared<T, S>>,
}

struct Shared<T, S: 'static> {
    state: Mutex<State<T, S>>,
    /// Wakes a thread that waits for work.
    wake: Condvar,
    /// Wakes the task that waits in [`Pool::finished`].
    finished: Notify,
    /// The agent's event loop, as a future that any thread can poll. A pool thread polls the event
    /// loop directly to deliver the results of its jobs. So no other thread has to wake up.
    agent_loop: OnceLock<Weak<dyn LoopPoll>>,
    /// Creates a thread's cache. The cache can hold open directory handles, for example.
    /// [`Pool::new`] explains which jobs share a cache. A thread drops its cache before it reports
    /// results.
    new_cache: Box<dyn Fn() -> S + Send + Sync>,
    /// The normal limit on the number of working threads. The pool exceeds it only while jobs hang.
    usual: usize,
}

struct State<T, S> {
    /// Jobs that wait for a thread. The queue is bounded, since a resource has only one run at a
    /// time.
    waiting: VecDeque<Numbered<T, S>>,
    /// The sequence number of the most recently submitted job.
    newest: u64,
    done: Vec<T>,
    /// The start time of the first job in `done`.
    first_began: Option<Instant>,
    threads: usize,
    /// How many threads are running a job.
    working: usize,
    /// How many threads are reporting results. They look for a job afterwards.
    reporting: usize,
    /// How many threads are available for a job. This counts sleeping threads, and new threads that
    /// have not begun to work.
    idle: usize,
    /// Whether a spare thread is checking for jobs that hang.
    supervised: bool,
    /// How many jobs have ended.
    ended: u64,
    closed: bool,
}

impl<T: Send + 'static, S> Pool<T, S> {
    /// Creates a pool. Threads start when jobs arrive.
    ///
    /// Each thread calls `new_cache` to create its own cache. A cache can hold open directory
    /// handles, for example. If a job was submitted after the cache was created, the thread
    /// replaces the cache before running the job. So each job sees every change that happened
    /// before its submission.
    pub(crate) fn new(new_cache: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let state = State {
            waiting: VecDeque::new(),
            newest: 0,
            done: Vec::new(),
            first_began: None,
            threads: 0,
            working: 0,
            reporting: 0,
            idle: 0,
            supervised: false,
            ended: 0,
            closed: false,
        };
        let shared = Shared {
            state: Mutex::new(state),
            wake: Condvar::new(),
            finished: Notify::new(),
            agent_loop: OnceLock::new(),
            new_cache: Box::new(new_cache),
            usual: processors.clamp(1, THREADS_MAX - 1),
        };
        Pool { shared: Arc::new(shared) }
    }

    /// Connects the pool to the agent's event loop. The event loop is a future, and waits for
    /// results in [`Pool::finished`]. After this call, a pool thread polls the event loop directly
    /// to deliver results.
    pub(crate) fn set_loop(&self, agent_loop: Weak<dyn LoopPoll>) {
        // There is only one loop, so this is set once.
        self.shared.agent_loop.set(agent_loop).ok();
    }

    /// Submits a job. `number` must be greater than the numbers of all earlier jobs. A job that
    /// panics has no result, so jobs must catch their own panics.
    pub(crate) fn submit(
        &self,
        number: u64,
        job: impl FnOnce(&S) -> T + Send + 'static,
    ) -> std::io::Result<()> {
        let mut state = self.shared.lock();
        state.newest = number;
        state.waiting.push_back((number, Box::new(job)));
        match state.threads {
            0 => self.shared.add_thread(&mut state).inspect_err(|_| state.waiting.clear()),
            _ if state.waiting.len() <= state.reporting => Ok(()),
            _ => {
                self.shared.add_thread_if_needed(&mut state);
                Ok(())
            }
        }
    }

    /// Waits for results, and takes all that are available.
    pub(crate) async fn finished(&self) -> Vec<T> {
        let mut notified = pin!(self.shared.finished.notified());
        // A pool thread usually does not signal `self.shared.finished`. Instead, the thread stores
        // its results and then runs the agent's event loop itself. The event loop polls the closure
        // below. So the closure must look for stored results on every call, even without a signal.
        poll_fn(|context| {
            loop {
                let done = self.shared.lock().take();
                if !done.is_empty() {
                    return Poll::Ready(done);
                }
                ready!(notified.as_mut().poll(context));
                notified.set(self.shared.finished.notified());
            }
        })
        .await
    }

    /// Takes a job out of the queue and runs it on the calling thread. Does nothing if the job has
    /// started.
    ///
    /// Call this for a cancelled job, which could otherwise be stuck in the queue behind jobs that
    /// hang. Running a cancelled job is quick, because it only returns a "cancelled" result.
    pub(crate) fn run_now(&self, number: u64) {
        let mut state = self.shared.lock();
        let Ok(at) = state.waiting.binary_search_by_key(&number, |(number, _)| *number) else {
            return;
        };
        let Some((_, job)) = state.waiting.remove(at) else { return };
        drop(state);
        let began = Instant::now();
        let done = job(&(self.shared.new_cache)());
        self.shared.lock().add_done(done, began);
        self.shared.finished.notify_one();
    }

    /// Wakes or starts another thread for the waiting jobs. Call this before the event loop does
    /// lengthy work.
    ///
    /// The event loop may be running on a pool thread. That thread cannot take a waiting job until
    /// the loop has finished its work.
    pub(crate) fn hand_over(&self) {
        let mut state = self.shared.lock();
        if !state.waiting.is_empty() {
            self.shared.add_thread_if_needed(&mut state);
        }
    }

    /// Drops all jobs that have not begun.
    pub(crate) fn clear(&self) {
        self.shared.lock().waiting.clear();
    }
}

impl<T, S> Drop for Pool<T, S> {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.closed = true;
        state.waiting.clear();
        self.shared.wake.notify_all();
    }
}

impl<T, S> State<T, S> {
    fn add_done(&mut self, done: T, began: Instant) {
        self.done.push(done);
        self.first_began.get_or_insert(began);
    }

    fn take(&mut self) -> Vec<T> {
        self.first_began = None;
        std::mem::take(&mut self.done)
    }

    /// How many threads are running a job or will run one soon.
    fn busy(&self) -> usize {
        self.working + self.reporting
    }

    /// Whether results must be reported now.
    fn must_report(&self) -> bool {
        let Some(first_began) = self.first_began else { return false };
        self.waiting.is_empty()
            || self.done.len() >= REPORT_BATCH
            || first_began.elapsed() >= REPORT_DELAY
    }
}

impl<T, S> Shared<T, S> {
    fn lock(&self) -> Locked<'_, T, S> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Send + 'static, S> Shared<T, S> {
    /// Wakes or starts a thread for the waiting jobs, if one of these conditions holds:
    /// - Fewer than `self.usual` threads are busy. The additional thread takes a job.
    /// - At least `self.usual` threads are busy, but no thread is checking for hanging jobs. The
    ///   additional thread does that check.
    fn add_thread_if_needed(self: &Arc<Self>, state: &mut State<T, S>) {
        if state.busy() >= self.usual && state.supervised {
            return;
        }
        if let Err(error) = self.add_thread(state) {
            tracing::debug!("cannot start another thread: {error}");
        }
    }

    /// Wakes an idle thread, or starts a new one.
    fn add_thread(self: &Arc<Self>, state: &mut State<T, S>) -> std::io::Result<()> {
        if state.idle > 0 {
            self.wake.notify_one();
            return Ok(());
        }
        if state.threads == THREADS_MAX {
            return Ok(());
        }
        let shared = self.clone();
        let thread = std::thread::Builder::new().name("quorate-files".to_owned());
        // If no thread can be started, the existing threads run the jobs later.
        thread.spawn(move || shared.work())?;
        state.threads += 1;
        state.idle += 1;
        Ok(())
    }

    fn work(self: Arc<Self>) {
        let mut state = self.lock();
        state.idle -= 1;
        // This thread's cache, for example of open directories. The `u64` is the sequence number of
        // the last job that may use the cache. A job with a higher number is newer than the cache,
        // so the cache may be outdated for that job.
        let mut cache: Option<(u64, S)> = None;
        loop {
            let (guard, job) = self.next(state, &mut cache);
            state = guard;
            let Some((number, job)) = job else { break };
            if state.waiting.is_empty() && state.first_began.is_some() {
                // Report the results of earlier jobs before running `job`. Otherwise, these results
                // could be delayed for as long as `job` hangs. The pool would not notice the hang:
                // it checks for hanging jobs only while more jobs are queued, and the queue is now
                // empty.
                cache = None;
                state = self.report(state);
            }
            state.working += 1;
            if !state.waiting.is_empty() {
                self.add_thread_if_needed(&mut state);
            }
            let newest = state.newest;
            drop(state);
            let usable = cache.take().filter(|(until, _)| number <= *until);
            let current = usable.unwrap_or_else(|| (newest, (self.new_cache)()));
            let began = Instant::now();
            let whole = AssertUnwindSafe(|| job(&current.1));
            let done = std::panic::catch_unwind(whole);
            cache = Some(current);
            state = self.lock();
            state.working -= 1;
            state.ended += 1;
            if let Ok(done) = done {
                state.add_done(done, began);
            }
            if state.must_report() {
                cache = None;
                state = self.report(state);
            }
        }
        state.threads -= 1;
    }

    /// Delivers the finished results to the agent's event loop.
    ///
    /// The event loop is a future that waits in [`Pool::finished`]. This method polls that future,
    /// so the loop resumes on the current thread and takes the results. If the loop is already
    /// running on another thread, this method only asks that thread to poll again.
    fn report<'a>(&'a self, mut state: Locked<'a, T, S>) -> Locked<'a, T, S> {
        let Some(agent_loop) = self.agent_loop.get().and_then(Weak::upgrade) else {
            self.finished.notify_one();
            return state;
        };
        state.reporting += 1;
        drop(state);
        agent_loop.poll_now();
        drop(agent_loop);
        let mut state = self.lock();
        state.reporting -= 1;
        state
    }

    /// Waits until this thread can take a job, and returns the job. Clears `cache` if the thread
    /// has to wait. Returns `None` when the pool is closed.
    fn next<'a>(
        self: &'a Arc<Self>,
        mut state: Locked<'a, T, S>,
        cache: &mut Option<(u64, S)>,
    ) -> (Locked<'a, T, S>, Option<Numbered<T, S>>) {
        loop {
            if state.closed {
                return (state, None);
            }
            if !state.waiting.is_empty() && state.busy() < self.usual {
                let job = state.waiting.pop_front();
                if state.waiting.is_empty() {
                    // Release the spare capacity, since the queue is rarely long.
                    state.waiting.shrink_to(REPORT_BATCH);
                }
                return (state, job);
            }
            *cache = None;
            if state.waiting.is_empty() || state.supervised {
                state.idle += 1;
                state = self.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
                state.idle -= 1;
                continue;
            }
            let before = state.ended;
            state.supervised = true;
            let waited = self.wake.wait_timeout(state, STUCK);
            let (guard, limit) = waited.unwrap_or_else(PoisonError::into_inner);
            state = guard;
            state.supervised = false;
            if !limit.timed_out() || state.ended != before || state.waiting.is_empty() {
                continue;
            }
            // No job ended before the `STUCK` timeout expired, so the other threads are probably
            // hanging. The results of earlier jobs may still be unreported, because their batch is
            // not full. Report those results now.
            if state.first_began.is_some() {
                state = self.report(state);
            }
            let job = state.waiting.pop_front();
            if job.is_some() {
                return (state, job);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::mpsc;

    use super::super::relay::Relay;
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_job_is_finished_once() {
        let pool = Pool::new(|| ());
        for number in 0..1000 {
            pool.submit(number, move |()| number).unwrap();
        }
        let mut all = Vec::new();
        while all.len() < 1000 {
            all.extend(pool.finished().await);
        }
        all.sort_unstable();
        assert_eq!(all, (0..1000).collect::<Vec<_>>());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn jobs_run_while_all_other_threads_hang() {
        let pool = Pool::new(|| ());
        let hang = |number: u64| {
            let (sender, receiver) = mpsc::channel::<()>();
            pool.submit(number, move |()| receiver.recv().map_or(number, |()| number)).unwrap();
            sender
        };
        let mut hung: Vec<_> = (1..THREADS_MAX as u64).map(hang).collect();
        pool.submit(50, |()| 50).unwrap();
        assert_eq!(pool.finished().await, [50], "only the one that does not hang");
        hung.push(hang(60));
        pool.submit(61, |()| 61).unwrap();
        pool.run_now(61);
        assert_eq!(pool.finished().await, [61], "a cancelled job does not wait");
        drop(hung);
        let mut rest = 0;
        while rest < THREADS_MAX {
            rest += pool.finished().await.len();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn results_are_reported_while_later_jobs_hang() {
        for hanging in [1, 2, THREADS_MAX - 1] {
            let pool = Pool::new(|| ());
            let hung: Vec<_> = (0..hanging as u64)
                .map(|number| {
                    let (sender, receiver) = mpsc::channel::<()>();
                    pool.submit(2 * number, |()| 1).unwrap();
                    pool.submit(2 * number + 1, move |()| receiver.recv().map_or(0, |()| 0))
                        .unwrap();
                    sender
                })
                .collect();
            let mut reported = 0;
            let wait = async {
                while reported < hanging {
                    reported += pool.finished().await.len();
                }
            };
            tokio::time::timeout(Duration::from_secs(60), wait)
                .await
                .expect("all results are reported");
            assert_eq!(reported, hanging, "hanging jobs are not reported");
            drop(hung);
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn chain_of_jobs_stays_on_one_thread() {
        const LENGTH: u64 = 1000;
        let chain = Relay::new(|agent_loop| async move {
            let pool = Pool::new(|| ());
            pool.set_loop(agent_loop);
            let (mut last, mut moved) = (None, 0);
            for number in 0..LENGTH {
                pool.submit(number, |()| std::thread::current().id()).unwrap();
                let thread = pool.finished().await.pop();
                moved += u64::from(last.is_some() && last != thread);
                last = thread;
            }
            moved
        });
        let moved = chain.await;
        assert!(moved < LENGTH / 10, "another thread took over {moved} times");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn panicking_job_does_not_end_its_thread() {
        let pool = Pool::new(|| ());
        for number in 0..2 * THREADS_MAX as u64 {
            pool.submit(number, |()| panic!("a job panics")).unwrap();
        }
        pool.submit(99, |()| 7).unwrap();
        assert_eq!(pool.finished().await, [7]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cache_is_never_older_than_its_job() {
        static MADE: AtomicU64 = AtomicU64::new(0);
        let pool = Pool::new(|| MADE.fetch_add(1, Ordering::SeqCst));
        for number in 0..200 {
            let came = MADE.load(Ordering::SeqCst);
            pool.submit(number, move |made| (came, *made)).unwrap();
            if number % 7 == 0 {
                std::thread::yield_now();
            }
        }
        let mut left = 200;
        while left > 0 {
            for (came, made) in pool.finished().await {
                assert!(made >= came, "the job got cache {made}, expected at least {came}");
                left -= 1;
            }
        }
    }
}
