//! Sets the watches that detect drift, and turns their events into events for the engine.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Executor;
use crate::watch::WatchEvent;
use crate::watch::vertices::{WatchNews, Watches};
use quorate_base::store::Change;
use quorate_base::store::follow::FollowEvent;
use quorate_engine::scheduler::{Event, VertexId};
use quorate_kinds::kind::{Resource, Vertex, Watch};

/// How many file events are handled in one batch, and how many watches are added in one batch.
/// Batches keep the cost per path small. After each batch of events, the agent's loop checks its
/// other event sources.
const WATCH_BATCH_SIZE: usize = 256;

/// The fields with which a resource sets the content of its file.
const CONTENT_FIELDS: [&str; 4] = ["content", "source", "fragments", "template"];

impl Executor {
    /// Sets the watches of these vertices in batches. None of the vertices starts to run until the
    /// last batch is done. With ten thousand files, delaying the runs saves 9 MiB of memory.
    pub(super) async fn watch_vertices(&mut self, vertices: &[VertexId]) -> Vec<Event> {
        self.watches.reserve(vertices.len());
        let mut events = Vec::with_capacity(vertices.len());
        for batch in vertices.chunks(WATCH_BATCH_SIZE) {
            let mut wanted = Vec::new();
            let mut varying = Vec::new();
            for vertex in batch {
                let Some(declared) = self.engine.vertex(vertex) else { continue };
                declared.resource.recall_secrets(&declared.id, &self.surroundings.state_dir);

                let is_polled = declared.meta.poll.is_some();
                let watches = if is_polled { Vec::new() } else { declared.resource.watches() };
                if declared.resource.watches_vary() {
                    varying.push((vertex, watches.clone()));
                }
                wanted.push((vertex.clone(), watches));
            }

            events.extend(self.add_watches(wanted).await);

            // Each run compares these watches with the ones that its resource needs by then.
            for (vertex, watches) in varying {
                self.watches.remember(vertex, watches);
            }
        }
        events
    }

    /// Returns an `Event::Watching` for each vertex, with the error if its watches have failed.
    async fn add_watches(&mut self, wanted: Vec<(VertexId, Vec<Watch>)>) -> Vec<Event> {
        if wanted.is_empty() {
            return Vec::new();
        }
        let results = self.watches.add_all(wanted, Instant::now()).await;
        let events = results.into_iter().map(|(vertex, result)| {
            let error = result.err();
            warn_unwatched(&vertex, error.as_ref());
            Event::Watching { vertex, error }
        });
        events.collect()
    }

    /// Replaces the watches of a vertex. Returns an event if they have failed or work again.
    pub(super) async fn replace_watches(
        &mut self,
        vertex: &VertexId,
        resource: &dyn Resource,
    ) -> Option<Event> {
        let had_error = self.watches.error_of(vertex).is_some();
        self.watches.remove(vertex).await;

        let watches = resource.watches();
        let event = self.add_watches(vec![(vertex.clone(), watches.clone())]).await.pop();
        if resource.watches_vary() {
            self.watches.remember(vertex, watches);
        }

        // Notify the engine only if the old or the new watch has an error. A file may change
        // while the watch is being replaced. Such a change needs no event, because the resource
        // is about to run and will see it.
        if had_error || self.watches.error_of(vertex).is_some() { event } else { None }
    }

    /// Replaces the watches of a vertex whose run has found new ones.
    pub(crate) async fn watch_again(&mut self, vertex: &VertexId) {
        if let Some(declared) = self.engine.vertex(vertex).cloned()
            && let Some(event) = self.replace_watches(vertex, &*declared.resource).await
        {
            self.feed(event).await;
        }
    }

    /// Handles an event from a watched path or from a `watchcmd`.
    pub(super) async fn handle_watch_event(&mut self, event: WatchEvent) {
        if event.unclosed {
            self.handle_unclosed_write(event.id).await;
            return;
        }

        if Watches::is_source(event.id) {
            self.watches.take_source_event(event.id, event.error, Instant::now());
            // The graph file may be a symlink with a new target. Watch that target before the agent
            // reads the file, so that no change is missed.
            self.watches.follow_links().await;
            self.news.is_graph_file_touched = true;
            return;
        }

        let Some(WatchNews { vertex, watching, happened }) = self.watches.take_event(event) else {
            return;
        };
        if let Some(error) = watching {
            warn_unwatched(&vertex, error.as_ref());
            self.feed(Event::Watching { vertex: vertex.clone(), error }).await;
        }
        if happened && self.failed_changes.admits_event(&vertex) {
            self.wake(vertex, Event::Touched).await;
        }
    }

    /// Handles a write to a file that another program still has open. A truncation counts as a
    /// write.
    ///
    /// If a resource manages the file's content, this method notifies the engine immediately. If a
    /// resource only reads the file, that resource waits until the other program has finished
    /// writing.
    async fn handle_unclosed_write(&mut self, watch: u64) {
        let Some(vertex) = self.watches.managing(watch).cloned() else { return };
        if self.engine.vertex(&vertex).is_some_and(manages_content) {
            self.wake(vertex, Event::Written).await;
        }
    }

    /// Runs the resources again whose keys in the store may have changed.
    pub(super) async fn handle_key_event(&mut self, event: &FollowEvent) {
        let touched: Vec<VertexId> = match event {
            FollowEvent::Reset(_) => self.watches.of_any_key().into_iter().collect(),
            // The store is available again. Run all resources that watch keys, since they may have
            // failed during the outage.
            FollowEvent::Changes(_) if self.sources.is_store_lost => {
                self.sources.is_store_lost = false;
                self.watches.of_any_key().into_iter().collect()
            }
            FollowEvent::Changes(batch) => batch
                .changes
                .iter()
                .flat_map(|change| match change {
                    Change::Put(entry) => self.watches.of_key(&entry.key),
                    Change::Delete { key } => self.watches.of_key(key),
                })
                .collect(),
            FollowEvent::Lost(_) => {
                self.sources.is_store_lost = true;
                Vec::new()
            }
        };
        for vertex in touched {
            self.wake(vertex, Event::Touched).await;
        }
    }
}

/// Waits for an event from the file watcher. Returns that event, followed by up to
/// [`WATCH_BATCH_SIZE`] events that are already in the queue. Returns `None` when the watcher ends.
pub(super) async fn next_path_events(
    paths: &mut Option<mpsc::Receiver<WatchEvent>>,
) -> Option<Vec<WatchEvent>> {
    let Some(queue) = paths else { return std::future::pending().await };
    let mut events = vec![queue.recv().await?];
    events.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(WATCH_BATCH_SIZE));
    Some(events)
}

/// Whether the resource sets the content of a file, or may receive that content through `recv`.
fn manages_content(vertex: &Arc<Vertex>) -> bool {
    if vertex.resource.hints().path.is_none() {
        return false;
    }
    CONTENT_FIELDS.iter().any(|field| vertex.fields.contains_key(field))
        || !vertex.receives.is_empty()
}

fn warn_unwatched(vertex: &VertexId, error: Option<&String>) {
    if let Some(why) = error {
        tracing::warn!(resource = %vertex.resource, error = %why, "cannot watch for changes");
    }
}
