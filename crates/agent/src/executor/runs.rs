//! Executes resources. Resources that make blocking calls share a small thread pool. Each async
//! resource runs in its own task.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::batch::{Batches, StagedRun};
use super::edit_groups::{EditGroups, WaitingEdit};
use super::run_queue::{READY, RunQueue};
use super::threads::pool::Pool;
use super::threads::relay::LoopPoll;
use crate::deploys::RunChecks;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::task;
use quorate_engine::scheduler::{RunId, VertexId};
use quorate_kinds::kind::{Context, Outcome, Resource, Withheld};
use quorate_machine::directory::OpenDirectories;
use quorate_machine::directory_turn::DirectoryTurns;
use quorate_machine::replaced::Replaced;

/// The result of a run.
#[derive(Debug)]
pub(crate) struct RunEnd {
    /// The vertex that ran.
    pub(crate) vertex: VertexId,
    /// The ID of the run.
    pub(crate) run: RunId,
    /// The resource that ran. The graph may have a newer version by now.
    pub(crate) resource: Arc<dyn Resource>,
    /// The outcome, or the error.
    pub(crate) result: Result<Outcome, String>,
    /// The values that the run sends to other resources.
    pub(crate) sent: Fields,
    /// Explains why some values cannot be sent to other resources. For example, a command's output
    /// may be too long.
    pub(crate) withheld: Withheld,
    /// The files whose content the run has replaced.
    pub(crate) replaced: Vec<Replaced>,
    /// Whether another resource triggered the run.
    pub(crate) refreshed: bool,
    /// How long the run took, excluding any delay before its start.
    pub(crate) took: Duration,
    /// The span for log lines about this run.
    pub(crate) span: tracing::Span,
}

/// The result of a thread of the pool.
enum Pooled {
    Ended(Box<RunEnd>),
    Staged(Box<StagedRun>),
}

/// All current runs.
pub(crate) struct Runs {
    tasks: JoinSet<RunEnd>,
    /// The thread pool for resources that make blocking calls.
    pool: Pool<Pooled, OpenDirectories>,
    batches: Batches,
    edits: EditGroups,
    /// The runs that have not been submitted to the pool yet, because it is full.
    pub(super) queue: RunQueue,
    /// The runs that were cancelled for taking too long, each with the time limit that it exceeded.
    pub(super) late: BTreeMap<RunId, Duration>,
    /// The number of runs that were submitted to the pool and whose results are still outstanding.
    ready: usize,
    tokens: BTreeMap<RunId, CancellationToken>,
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
            ready: 0,
            tokens: BTreeMap::new(),
        }
    }

    /// Gives the pool a handle to the agent's event loop, which is a future. When a pool thread
    /// finishes a run, the same thread polls the event loop. This avoids waking another thread to
    /// handle the result.
    pub(crate) fn set_loop(&self, turn: Weak<dyn LoopPoll>) {
        self.pool.set_loop(turn);
    }

    /// Starts a run after `delay`. [`Runs::cancel`] triggers the cancellation token in `context`.
    pub(crate) fn start(
        &mut self,
        vertex: VertexId,
        run: RunId,
        resource: Arc<dyn Resource>,
        mut context: Context,
        delay: Duration,
    ) {
        if delay.is_zero() && resource.blocks() {
            self.tokens.insert(run, context.cancel.clone());
            let span = span(&vertex.resource, run);
            let spare = (vertex.clone(), resource.clone(), span.clone());
            let job = move |directories: &OpenDirectories| {
                context.directories = directories.clone();
                let ended = span.in_scope(|| run_blocking(vertex, run, resource, &context));
                match directories.staged().and_then(|mut slot| slot.take()) {
                    Some(file) => {
                        context.directories = OpenDirectories::default();
                        Pooled::Staged(Box::new(StagedRun { ended, file, context }))
                    }
                    None => Pooled::Ended(Box::new(ended)),
                }
            };
            let submitted = self.pool.submit(run.0, job);
            self.ready += usize::from(submitted.is_ok());
            if let Err(error) = submitted {
                let why = format!(
                    "cannot start a thread: {error}; raise `ulimit -u`, or `TasksMax=` of the \
                     systemd unit"
                );
                let (vertex, resource, span) = spare;
                let (sent, took) = (Fields::new(), Duration::ZERO);
                let (result, refreshed) = (Err(why), false);
                let (withheld, replaced) = (Withheld::new(), Vec::new());
                let failed = RunEnd {
                    vertex,
                    run,
                    resource,
                    result,
                    sent,
                    withheld,
                    replaced,
                    refreshed,
                    took,
                    span,
                };
                self.tasks.spawn(std::future::ready(failed));
            }
            return;
        }
        self.start_task(vertex, run, resource, context, delay, None);
    }

    /// Starts a run in a task of its own, between the `checks` of a deploy's trial.
    pub(super) fn start_task(
        &mut self,
        vertex: VertexId,
        run: RunId,
        resource: Arc<dyn Resource>,
        context: Context,
        delay: Duration,
        checks: Option<RunChecks>,
    ) {
        let cancel = context.cancel.clone();
        self.tokens.insert(run, cancel.clone());
        let span = span(&vertex.resource, run);
        let task = async move {
            cancel.run_until_cancelled(tokio::time::sleep(delay)).await;
            if let Some(checks) = &checks {
                cancel.run_until_cancelled(checks.before()).await;
            }
            let has_begun = !cancel.is_cancelled();
            let ended = if resource.blocks() {
                let run = || run_blocking(vertex, run, resource, &context);
                tokio::task::block_in_place(|| span.in_scope(run))
            } else {
                AsyncRun { vertex, run, resource, context, span }.run().await
            };
            if let Some(checks) = &checks {
                checks.after(has_begun && ended.result != Ok(Outcome::Unchanged)).await;
            }
            ended
        };
        self.tasks.spawn(task);
    }

    /// Starts the run of an edit, together with the others of its file.
    pub(super) fn start_edit(
        &mut self,
        file: String,
        is_guarded: bool,
        vertex: VertexId,
        run: RunId,
        resource: Arc<dyn Resource>,
        context: Context,
    ) {
        self.tokens.insert(run, context.cancel.clone());
        let (span, file) = (span(&vertex.resource, run), (file, context.within.clone()));
        let run = AsyncRun { vertex, run, resource, context, span };
        self.edits.add(file, WaitingEdit { run, is_guarded });
    }

    /// Whether the pool takes another run.
    pub(super) fn has_room(&self) -> bool {
        self.ready < READY && !self.batches.is_full()
    }

    /// Cancels a run.
    pub(crate) fn cancel(&self, run: RunId) {
        if let Some(token) = self.tokens.get(&run) {
            token.cancel();
            self.pool.run_now(run.0);
        }
    }

    /// Waits until a run has ended or has left the pool, and returns the results.
    pub(crate) async fn next(&mut self) -> Vec<RunEnd> {
        self.batches.start(!self.queue.is_empty());
        let ended = loop {
            tokio::select! {
                all = self.pool.finished() => {
                    self.ready = self.ready.saturating_sub(all.len());
                    let mut ended = Vec::with_capacity(all.len());
                    for one in all {
                        match one {
                            Pooled::Ended(one) => ended.push(*one),
                            Pooled::Staged(run) => self.batches.add(*run),
                        }
                    }
                    break ended;
                }
                ended = self.batches.finished() => {
                    // The disk works on the next batch while the loop handles these results.
                    self.batches.start(!self.queue.is_empty());
                    break ended;
                }
                ended = self.edits.finished() => break ended,
                // An aborted task has no result.
                one = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    if let Some(Ok(one)) = one {
                        break vec![one];
                    }
                }
            }
        };
        ended.iter().for_each(|finished| {
            self.tokens.remove(&finished.run);
        });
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
        self.ready = 0;
        self.tasks.shutdown().await;
        self.edits.kill().await;
        self.tokens.clear();
    }
}

/// The run of a resource that does not block its thread.
pub(super) struct AsyncRun {
    vertex: VertexId,
    run: RunId,
    resource: Arc<dyn Resource>,
    pub(super) context: Context,
    span: tracing::Span,
}

/// What the code of a resource has returned, unless it has panicked, and how long it took.
type Attempt = (std::thread::Result<Result<Outcome, String>>, Duration);

impl AsyncRun {
    pub(super) async fn run(self) -> RunEnd {
        let attempt = self.attempt().await;
        self.finish(attempt)
    }

    pub(super) async fn attempt(&self) -> Attempt {
        let start = Instant::now();
        if self.context.cancel.is_cancelled() {
            return cancelled();
        }
        if !self.resource.is_border() {
            begin_refresh(&self.context).await;
        }
        let run = AssertUnwindSafe(self.resource.run(&self.context)).catch_unwind();
        (run.instrument(self.span.clone()).await, start.elapsed())
    }

    pub(super) fn finish(self, attempt: Attempt) -> RunEnd {
        let AsyncRun { vertex, run, resource, context, span } = self;
        span.in_scope(|| finish(vertex, run, resource, attempt, &context))
    }
}

/// Notes that a refresh begins. Runs on files and the borders of roles do without, because the next
/// agent can safely repeat them.
async fn begin_refresh(context: &Context) {
    if context.refresh
        && context.apply
        && let Some(refreshes) = context.in_graph.notes.refreshes().cloned()
    {
        let id = context.in_graph.id().clone();
        drop(task::spawn_blocking(move || refreshes.begin(&id)).await);
    }
}

/// Runs a resource that makes blocking calls, on the current thread.
pub(super) fn run_blocking(
    vertex: VertexId,
    run: RunId,
    resource: Arc<dyn Resource>,
    context: &Context,
) -> RunEnd {
    let start = Instant::now();
    if context.cancel.is_cancelled() {
        return finish(vertex, run, resource, cancelled(), context);
    }
    let whole = || resource.run(context).now_or_never();
    let result = std::panic::catch_unwind(AssertUnwindSafe(whole));
    let waits = || Err("internal error: the resource returned no result".to_owned());
    let result = result.map(|result| result.unwrap_or_else(waits));
    finish(vertex, run, resource, (result, start.elapsed()), context)
}

/// The result of a run that was cancelled before it began.
fn cancelled() -> Attempt {
    (Ok(Err("cancelled".to_owned())), Duration::ZERO)
}

/// Collects the result of a run. A panic in the code of a resource kind fails only this run.
fn finish(
    vertex: VertexId,
    run: RunId,
    resource: Arc<dyn Resource>,
    (result, took): Attempt,
    context: &Context,
) -> RunEnd {
    let mut result = result
        .unwrap_or_else(|_| Err("internal error: the code of this resource panicked".to_owned()));
    if let Some(text) = Outcome::text_of(&mut result) {
        quorate_base::secrets::hide_in(text);
    }
    if let (Ok(Outcome::Unchanged), Some(recorder)) = (&result, &context.recorder) {
        recorder.note_unchanged();
    }
    let (sent, withheld, replaced) = context.outbox.take_all();
    let (refreshed, span) = (context.refresh, tracing::Span::current());
    RunEnd { vertex, run, resource, result, sent, withheld, replaced, refreshed, took, span }
}

/// Creates the tracing span that adds the resource and the run ID to a run's log lines. The span
/// has the level ERROR, so that these fields are present at every log level. The plain-text log
/// hides this span by filtering out the target `RUN_TARGET`.
fn span(resource: &ResourceId, run: RunId) -> tracing::Span {
    tracing::error_span!(
        target: crate::RUN_TARGET,
        "run",
        %resource,
        kind = resource.kind(),
        run = run.0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_run::context;
    use quorate_kinds::kind::Watch;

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
        runs.start(vertex.clone(), RunId(7), Arc::new(Panics), context(), Duration::ZERO);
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
            runs.start(
                vertex,
                RunId(7),
                Arc::new(Never { blocks }),
                context(),
                Duration::from_secs(3600),
            );
            runs.cancel(RunId(7));
            let finished = runs.next().await.remove(0);
            assert_eq!(finished.result, Err("cancelled".to_owned()), "blocks: {blocks}");
        }
    }
}
