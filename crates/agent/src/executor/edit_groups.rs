//! Runs the edits of one file that start together as one [`EditGroup`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::run::{AsyncRun, RunEnd};
use quorate_base::task;
use quorate_kinds::kind::{EditCache, EditGroup};

/// The name of the file, and the directory to which a collect rule confines it.
pub(super) type EditedFile = (String, Option<Arc<Path>>);

/// An edit that has not begun.
pub(super) struct WaitingEdit {
    pub(super) run: AsyncRun,
    /// Whether it reads or writes the file in other ways too, as `validate` does.
    pub(super) is_guarded: bool,
}

#[derive(Default)]
pub(super) struct EditGroups {
    waiting: BTreeMap<EditedFile, Vec<WaitingEdit>>,
    /// The files with a running group. A second group would lose its race with that one.
    busy: BTreeSet<EditedFile>,
    running: JoinSet<(EditedFile, Vec<RunEnd>)>,
}

impl EditGroups {
    pub(super) fn add(&mut self, file: EditedFile, edit: WaitingEdit) {
        self.waiting.entry(file).or_default().push(edit);
    }

    /// Starts the waiting edits, and waits for a group. Never returns without one.
    pub(super) async fn finished(&mut self) -> Vec<RunEnd> {
        for (file, edits) in self.waiting.extract_if(.., |file, _| self.busy.insert(file.clone())) {
            self.running.spawn(async move { (file, run_in_order(edits).await) });
        }
        let Some(Ok((file, ended))) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        self.busy.remove(&file);
        ended
    }

    pub(super) async fn kill(&mut self) {
        std::mem::take(self).running.shutdown().await;
    }
}

async fn run_in_order(edits: Vec<WaitingEdit>) -> Vec<RunEnd> {
    let mut ended = Vec::with_capacity(edits.len());
    let mut group = Vec::new();
    let mut cache = EditCache::default();
    let mut cached_graph = None;
    for WaitingEdit { mut run, is_guarded } in edits {
        // A cache describes one graph, but an edit can still be waiting when the next one starts.
        let graph = &run.ready.context.in_graph.graph;
        if !cached_graph.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, graph)) {
            cache = EditCache::default();
            cached_graph = Some(Arc::clone(graph));
        }
        run.ready.context.cache = cache.clone();
        if is_guarded {
            ended.extend(run_together(std::mem::take(&mut group)).await);
            ended.push(run.run().await);
        } else {
            group.push(run);
        }
    }
    ended.extend(run_together(group).await);
    ended
}

async fn run_together(runs: Vec<AsyncRun>) -> Vec<RunEnd> {
    let mut alone = runs;
    if alone.len() > 1 {
        let attempts = task::spawn_blocking(|| Handle::current().block_on(try_group(alone)));
        match attempts.await {
            Ok(Ok(ended)) => return ended,
            Ok(Err(runs)) => alone = runs,
            // Only the end of the agent cancels that task.
            Err(_) => return Vec::new(),
        }
    }

    let mut ended = Vec::with_capacity(alone.len());
    for run in alone {
        ended.push(run.run().await);
    }
    ended
}

/// Gives the runs back if their results do not count. This blocks.
async fn try_group(mut runs: Vec<AsyncRun>) -> Result<Vec<RunEnd>, Vec<AsyncRun>> {
    let group = Arc::new(EditGroup::default());
    let mut attempts = Vec::with_capacity(runs.len());
    for run in &mut runs {
        run.ready.context.edits = Some(group.clone());
        attempts.push(run.attempt().await);
        run.ready.context.edits = None;
    }
    if group.write() {
        return Ok(runs.into_iter().zip(attempts).map(|(run, it)| run.finish(it)).collect());
    }

    // The attempts have replaced nothing after all.
    for run in &runs {
        run.ready.context.outbox.take_all();
    }
    Err(runs)
}
