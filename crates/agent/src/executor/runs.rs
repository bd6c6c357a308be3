//! Executes runs concurrently. [`super::starting`] starts each run here, and the executor collects
//! the results from [`Runs::next`]. A run takes one of three routes:
//!
//! - A resource that makes blocking calls, such as a file, uses a small thread pool. If it *stages*
//!   a temporary file, it then joins a batch that shares one disk sync ([`super::batch`]).
//! - Edits of the same file run as a group, which writes the file once ([`super::edit_groups`]).
//! - Every other run gets a task of its own. So does any run that is delayed, or that has the
//!   checks of a deploy on trial.

use std::collections::BTreeMap;
use std::sync::Weak;

use tokio::task::JoinSet;
use tokio::time::Duration;
use tokio_util::sync::CancellationToken;

use super::batch::{Batches, StagedRun};
use super::edit_groups::{EditGroups, WaitingEdit};
use super::run::{AsyncRun, ReadyRun, RunEnd, run_blocking, run_span};
use super::run_queue::{READY, RunQueue};
use super::threads::pool::Pool;
use super::threads::relay::LoopPoll;
use crate::deploys::RunChecks;
use quorate_base::spec::Fields;
use quorate_engine::scheduler::RunId;
use quorate_kinds::kind::{Outcome, Withheld};
use quorate_machine::directory::OpenDirectories;
use quorate_machine::directory_turn::DirectoryTurns;

/// All current runs.
pub(crate) struct Runs {
    tasks: JoinSet<RunEnd>,
    /// The thread pool for resources that make blocking calls.
    pool: Pool<PoolResult, OpenDirectories>,
    batches: Batches,
    edits: EditGroups,
    /// The runs that have not been submitted to the pool yet, because it is full.
    pub(super) queue: RunQueue,
    /// The runs that were cancelled for taking too long, each with the time limit that it exceeded.
    pub(super) late: BTreeMap<RunId, Duration>,
    /// The number of runs that were submitted to the pool and whose results are still outstanding.
    runs_in_pool: usize,
    cancel_tokens: BTreeMap<RunId, CancellationToken>,
}

/// The result of a run in the thread pool.
enum PoolResult {
    Ended(Box<RunEnd>),
    /// The run has written a temporary file, which a batch must still sync and put in place.
    Staged(Box<StagedRun>),
}

impl Runs {
    pub(crate) fn new() -> Self {
        let turns = DirectoryTurns::default();
        let pool = Pool::new(move || OpenDirectories::keeping(&turns));
        Runs {
            tasks: JoinSet::new(),
            pool,
            batches: Batches::default(),
            edits: EditGroups::default(),
            queue: RunQueue::default(),
            late: BTreeMap::new(),
            runs_in_pool: 0,
            cancel_tokens: BTreeMap::new(),
        }
    }

    /// Gives the pool a handle to the agent's event loop, which is a future. When a pool thread
    /// finishes a run, the same thread polls the event loop. This avoids waking another thread to
    /// handle the result.
    pub(crate) fn set_loop(&self, event_loop: Weak<dyn LoopPoll>) {
        self.pool.set_loop(event_loop);
    }

    /// Starts a run after `delay`. [`Runs::cancel`] triggers the cancellation token in its context.
    pub(crate) fn start(&mut self, ready: ReadyRun, delay: Duration) {
        if delay.is_zero() && ready.resource.blocks() {
            self.start_in_pool(ready);
        } else {
            self.start_task(ready, delay, None);
        }
    }

    fn start_in_pool(&mut self, ready: ReadyRun) {
        let span = self.register_run(&ready);

        // The job consumes the run, so keep enough to report a job that cannot be submitted.
        let run = ready.run;
        let vertex = ready.vertex.clone();
        let resource = ready.resource.clone();
        let job_span = span.clone();
        let job = move |directories: &OpenDirectories| run_in_pool(ready, &job_span, directories);
        let Err(error) = self.pool.submit(run.0, job) else {
            self.runs_in_pool += 1;
            return;
        };

        // A finished task delivers the failure through `next`, like any other result.
        self.tasks.spawn(std::future::ready(RunEnd {
            vertex,
            run,
            resource,
            result: Err(format!(
                "cannot start a thread: {error}; raise `ulimit -u`, or `TasksMax=` of the \
                 systemd unit"
            )),
            sent: Fields::new(),
            withheld: Withheld::new(),
            replaced: Vec::new(),
            refreshed: false,
            took: Duration::ZERO,
            span,
        }));
    }

    /// Starts a run in a task of its own. While a deploy is on trial (commit-confirm), the `checks`
    /// test the connection to the store before and after the run.
    pub(super) fn start_task(
        &mut self,
        ready: ReadyRun,
        delay: Duration,
        checks: Option<RunChecks>,
    ) {
        let span = self.register_run(&ready);
        let cancel = ready.context.cancel.clone();
        self.tasks.spawn(async move {
            // A cancellation only cuts the waits short, because the engine needs a result for
            // every run.
            cancel.run_until_cancelled(tokio::time::sleep(delay)).await;
            if let Some(checks) = &checks {
                cancel.run_until_cancelled(checks.before()).await;
            }

            let has_begun = !cancel.is_cancelled();
            let ended = if ready.resource.blocks() {
                let call = || run_blocking(ready.vertex, ready.run, ready.resource, &ready.context);
                tokio::task::block_in_place(|| span.in_scope(call))
            } else {
                AsyncRun { ready, span }.run().await
            };

            if let Some(checks) = &checks {
                let may_have_changed = has_begun && ended.result != Ok(Outcome::Unchanged);
                checks.after(may_have_changed).await;
            }
            ended
        });
    }

    /// Adds an edit to the group of its file. [`Runs::next`] starts the group once no other group
    /// of that file is running.
    pub(super) fn start_edit(&mut self, ready: ReadyRun, file: String, is_guarded: bool) {
        let span = self.register_run(&ready);
        let file = (file, ready.context.within.clone());
        self.edits.add(file, WaitingEdit { run: AsyncRun { ready, span }, is_guarded });
    }

    /// Makes a run cancellable, and returns the span for its log lines.
    fn register_run(&mut self, ready: &ReadyRun) -> tracing::Span {
        self.cancel_tokens.insert(ready.run, ready.context.cancel.clone());
        run_span(&ready.vertex.resource, ready.run)
    }

    /// Whether the pool can take another run.
    pub(super) fn has_room(&self) -> bool {
        self.runs_in_pool < READY && !self.batches.is_full()
    }

    /// Cancels a run. Its result still arrives through [`Runs::next`].
    pub(crate) fn cancel(&self, run: RunId) {
        if let Some(token) = self.cancel_tokens.get(&run) {
            token.cancel();
            self.pool.run_now(run.0);
        }
    }

    /// Waits until a run has ended or has left the pool, and returns the results. The list is empty
    /// if runs have only moved from the pool to a batch. Dropping the future loses no result.
    pub(crate) async fn next(&mut self) -> Vec<RunEnd> {
        self.start_next_batch();
        let ended = loop {
            tokio::select! {
                results = self.pool.finished() => break self.take_pool_results(results),
                ended = self.batches.finished() => {
                    // The disk works on the next batch while the loop handles these results.
                    self.start_next_batch();
                    break ended;
                }
                ended = self.edits.finished() => break ended,
                joined = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    // An aborted task has no result.
                    if let Some(Ok(ended)) = joined {
                        break self.with_other_ended_tasks(ended);
                    }
                }
            }
        };

        for finished in &ended {
            self.cancel_tokens.remove(&finished.run);
        }
        ended
    }

    /// The loop reviews the whole host after each list of results, so it gets all that are there.
    fn with_other_ended_tasks(&mut self, first: RunEnd) -> Vec<RunEnd> {
        let others = std::iter::from_fn(|| self.tasks.try_join_next()).flatten();
        std::iter::once(first).chain(others).collect()
    }

    fn start_next_batch(&mut self) {
        let more_runs_follow = !self.queue.is_empty();
        self.batches.start(more_runs_follow);
    }

    /// Adds the staged runs to the next batch, and returns the runs that have ended.
    fn take_pool_results(&mut self, results: Vec<PoolResult>) -> Vec<RunEnd> {
        self.runs_in_pool = self.runs_in_pool.saturating_sub(results.len());
        let mut ended = Vec::with_capacity(results.len());
        for result in results {
            match result {
                PoolResult::Ended(run) => ended.push(*run),
                PoolResult::Staged(run) => self.batches.add(*run),
            }
        }
        ended
    }

    /// Asks another thread to take over the runs that are queued in the pool. Call this before the
    /// current thread does lengthy work.
    pub(crate) fn hand_over(&self) {
        self.pool.hand_over();
    }

    /// Aborts all runs. An aborted run kills its child processes when it is dropped.
    pub(crate) async fn kill(&mut self) {
        self.pool.clear();
        self.batches.clear();
        self.queue = RunQueue::default();
        self.runs_in_pool = 0;
        self.tasks.shutdown().await;
        self.edits.kill().await;
        self.cancel_tokens.clear();
    }
}

/// Executes a run on a thread of the pool, with the `directories` that this thread keeps open.
fn run_in_pool(ready: ReadyRun, span: &tracing::Span, directories: &OpenDirectories) -> PoolResult {
    let ReadyRun { vertex, run, resource, mut context } = ready;
    context.directories = directories.clone();
    let ended = span.in_scope(|| run_blocking(vertex, run, resource, &context));

    match directories.staged().and_then(|mut slot| slot.take()) {
        Some(file) => {
            // The context moves to another thread, but the open directories belong to this one.
            context.directories = OpenDirectories::default();
            PoolResult::Staged(Box::new(StagedRun { ended, file, context }))
        }
        None => PoolResult::Ended(Box::new(ended)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::test_run::context;
    use quorate_base::ident::ResourceId;
    use quorate_engine::scheduler::VertexId;
    use quorate_kinds::kind::{Context, Resource, Watch};

    fn ready(vertex: VertexId, resource: Arc<dyn Resource>) -> ReadyRun {
        ReadyRun { vertex, run: RunId(7), resource, context: context() }
    }

    #[derive(Debug)]
    struct Panics;

    #[async_trait::async_trait]
    impl Resource for Panics {
        fn watches(&self) -> Vec<Watch> {
            Vec::new()
        }

        async fn run(&self, _: &Context) -> Result<Outcome, String> {
            panic!("simulated bug in a resource kind");
        }
    }

    #[tokio::test]
    async fn panic_in_a_resource_fails_only_its_run() {
        let mut runs = Runs::new();
        let vertex = VertexId { resource: ResourceId::new("noop", "n"), graph_number: 1 };
        runs.start(ready(vertex.clone(), Arc::new(Panics)), Duration::ZERO);
        let finished = runs.next().await.remove(0);
        assert_eq!((finished.vertex, finished.run), (vertex, RunId(7)));
        assert_eq!(
            finished.result,
            Err("internal error: the code of this resource panicked".to_owned())
        );
    }

    /// A resource that must never run.
    #[derive(Debug)]
    struct Never {
        blocks: bool,
    }

    #[async_trait::async_trait]
    impl Resource for Never {
        fn watches(&self) -> Vec<Watch> {
            Vec::new()
        }

        fn blocks(&self) -> bool {
            self.blocks
        }

        async fn run(&self, _: &Context) -> Result<Outcome, String> {
            Ok(Outcome::Changed("a cancelled run was executed".to_owned()))
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn run_cancelled_during_its_delay_does_not_start() {
        for blocks in [false, true] {
            let mut runs = Runs::new();
            let vertex = VertexId { resource: ResourceId::new("noop", "n"), graph_number: 1 };
            runs.start(ready(vertex, Arc::new(Never { blocks })), Duration::from_secs(3600));
            runs.cancel(RunId(7));
            let finished = runs.next().await.remove(0);
            assert_eq!(finished.result, Err("cancelled".to_owned()), "blocks: {blocks}");
        }
    }
}
