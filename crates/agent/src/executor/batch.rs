//! The runs whose files wait for one common sync. A run ends when its file is in place.

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::run::{RunEnd, run_blocking};
use quorate_kinds::kind::Context;
use quorate_machine::staged::{self, BATCH, Staged};

/// A run that has written its temporary file.
pub(super) struct StagedRun {
    pub(super) ended: RunEnd,
    pub(super) file: Staged,
    pub(super) context: Context,
}

#[derive(Default)]
pub(super) struct Batches {
    waiting: Vec<StagedRun>,
    /// The batch that is being synced. The next one fills meanwhile.
    running: JoinSet<Vec<RunEnd>>,
}

impl Batches {
    pub(super) fn add(&mut self, run: StagedRun) {
        self.waiting.push(run);
    }

    /// Whether further runs should wait.
    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= BATCH
    }

    /// Starts the next batch, unless it is worth waiting for the runs that `more_follow`.
    pub(super) fn start(&mut self, more_follow: bool) {
        if self.running.is_empty() && !self.waiting.is_empty() && (self.is_full() || !more_follow) {
            let runs = std::mem::take(&mut self.waiting);
            self.running.spawn_blocking(move || put(runs));
        }
    }

    /// Waits for the running batch. Never returns without one.
    pub(super) async fn finished(&mut self) -> Vec<RunEnd> {
        match self.running.join_next().await {
            Some(ended) => ended.unwrap_or_default(),
            None => std::future::pending().await,
        }
    }

    /// Removes the temporary files that wait.
    pub(super) fn clear(&mut self) {
        self.waiting.clear();
    }
}

fn put(runs: Vec<StagedRun>) -> Vec<RunEnd> {
    let start = Instant::now();
    let (files, runs): (Vec<_>, Vec<_>) =
        runs.into_iter().map(|run| (run.file, (run.ended, run.context))).unzip();
    let mut results = staged::put_all(files).unwrap_or_default().into_iter();
    let share = start.elapsed() / u32::try_from(runs.len()).unwrap_or(u32::MAX);

    let mut all = Vec::with_capacity(runs.len());
    for (mut ended, context) in runs {
        if let Some(Ok(replaced)) = results.next() {
            ended.replaced.extend(replaced);
            ended.took += share;
            all.push(ended);
        } else {
            // Alone, the run gets past a race with another program, or finds the cause.
            let RunEnd { vertex, run, resource, span, .. } = ended;
            all.push(span.in_scope(|| run_blocking(vertex, run, resource, &context)));
        }
    }
    all
}
