//! One run of a resource: calls the code of its kind, and collects the result.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::time::{Duration, Instant};
use tracing::Instrument;

use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_base::task;
use quorate_engine::scheduler::{RunId, VertexId};
use quorate_kinds::kind::{Context, Outcome, Resource, Withheld};
use quorate_machine::replaced::Replaced;

/// A run that has everything it needs to start.
pub(crate) struct ReadyRun {
    pub(crate) vertex: VertexId,
    pub(crate) run: RunId,
    pub(crate) resource: Arc<dyn Resource>,
    pub(crate) context: Context,
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct RunEnd {
    pub(crate) vertex: VertexId,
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

/// One call of a resource's code.
pub(super) struct Attempt {
    /// The outer error is a panic.
    result: std::thread::Result<Result<Outcome, String>>,
    took: Duration,
}

impl Attempt {
    /// The attempt of a run that was cancelled before it began.
    fn cancelled() -> Self {
        Attempt { result: Ok(Err("cancelled".to_owned())), took: Duration::ZERO }
    }
}

/// The run of a resource that does not block its thread.
pub(super) struct AsyncRun {
    pub(super) ready: ReadyRun,
    pub(super) span: tracing::Span,
}

impl AsyncRun {
    pub(super) async fn run(self) -> RunEnd {
        let attempt = self.attempt().await;
        self.finish(attempt)
    }

    /// Calls the resource's code. A group of edits may discard the attempt and make another.
    pub(super) async fn attempt(&self) -> Attempt {
        let ReadyRun { resource, context, .. } = &self.ready;
        let start = Instant::now();
        if context.cancel.is_cancelled() {
            return Attempt::cancelled();
        }
        if !resource.is_border() {
            begin_refresh(context).await;
        }

        let call = AssertUnwindSafe(resource.run(context)).catch_unwind();
        let result = call.instrument(self.span.clone()).await;
        Attempt { result, took: start.elapsed() }
    }

    pub(super) fn finish(self, attempt: Attempt) -> RunEnd {
        let ReadyRun { vertex, run, resource, context } = self.ready;
        self.span.in_scope(|| collect_result(vertex, run, resource, attempt, &context))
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
        return collect_result(vertex, run, resource, Attempt::cancelled(), context);
    }

    // Such a resource never awaits anything, so a single poll completes its future.
    let poll_once = || match resource.run(context).now_or_never() {
        Some(result) => result,
        None => Err("internal error: the resource returned no result".to_owned()),
    };
    let result = std::panic::catch_unwind(AssertUnwindSafe(poll_once));
    collect_result(vertex, run, resource, Attempt { result, took: start.elapsed() }, context)
}

/// Collects the result of a run. A panic in the code of a resource kind fails only this run.
fn collect_result(
    vertex: VertexId,
    run: RunId,
    resource: Arc<dyn Resource>,
    Attempt { result, took }: Attempt,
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
    let refreshed = context.refresh;
    let span = tracing::Span::current();
    RunEnd { vertex, run, resource, result, sent, withheld, replaced, refreshed, took, span }
}

/// Creates the tracing span that adds the resource and the run ID to a run's log lines. The span
/// has the level ERROR, so that these fields are present at every log level. The plain-text log
/// hides this span by filtering out the target `RUN_TARGET`.
pub(super) fn run_span(resource: &ResourceId, run: RunId) -> tracing::Span {
    tracing::error_span!(
        target: crate::RUN_TARGET,
        "run",
        %resource,
        kind = resource.kind(),
        run = run.0,
    )
}
