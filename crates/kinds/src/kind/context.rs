//! The context of a run: the data and services that the agent hands to a resource.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::refreshes::await_records;
use super::{
    EditCache, EditGroup, InGraph, OldEdits, Outcome, PathsInGraph, SentValues, Validation,
};
use crate::ledger::Recorder;
use quorate_base::ident::HostName;
use quorate_base::store::Store;
use quorate_machine::blocking::blocking;
use quorate_machine::directory::OpenDirectories;
use quorate_machine::own_moves::MoveAnnouncer;

/// The data and services that a resource can use while it runs.
#[derive(Clone)]
pub struct Context {
    /// The store: etcd, or memory in a standalone agent.
    pub store: Arc<dyn Store>,
    /// This host.
    pub host: HostName,
    /// The labels that an operator gave this host. `None` until the agent knows them.
    pub labels: Option<Arc<BTreeMap<String, String>>>,
    /// The agent's private state directory. Kinds use the subdirectory `kinds/` for data that must
    /// survive a restart.
    pub state_dir: Arc<Path>,
    /// Whether the run may make changes. Otherwise it only checks.
    pub apply: bool,
    /// Whether this run is a refresh: another resource has changed and notified this resource.
    pub refresh: bool,
    /// Holds the values that the run sends to other resources.
    pub outbox: SentValues,
    /// The paths that the resources of the graph manage.
    pub managed: PathsInGraph,
    /// Keeps a resource's own writes from triggering another run of that resource. The resource
    /// writes a temporary file and renames it to the target path. This field makes the file watcher
    /// ignore that rename. Use this field only if no other user can write to the temporary file.
    /// Otherwise, a change that another user made before the rename would go unnoticed.
    pub mover: MoveAnnouncer,
    /// Caches the handle of an open directory. The next resource that runs on the same thread can
    /// then reuse the handle.
    pub directories: OpenDirectories,
    /// If set, the resource's path must be inside this directory. The directory's path is absolute
    /// and normalized. A collect rule can set this directory, so that an exporting host cannot
    /// choose a path outside it.
    pub within: Option<Arc<Path>>,
    /// The place of the resource in its graph.
    pub in_graph: InGraph,
    /// Set if the changes of the run may have to be undone.
    pub recorder: Option<Arc<Recorder>>,
    /// Set if a command judges the changes of the run.
    pub validation: Option<Arc<dyn Validation>>,
    /// Set if the edit of the run takes the place of old lines or settings.
    pub replaces: Option<Arc<dyn OldEdits>>,
    /// Set if the edit of the run shares its read and its write with others.
    pub edits: Option<Arc<EditGroup>>,
    /// What the edits that run together have found out about their files.
    pub cache: EditCache,
    /// If this token is cancelled, the resource kills its child processes and returns soon.
    pub cancel: CancellationToken,
}

impl Context {
    /// The context of a dry run that knows no labels and no managed paths.
    pub fn dry(
        store: Arc<dyn Store>,
        host: HostName,
        state_dir: Arc<Path>,
        in_graph: InGraph,
    ) -> Context {
        Context {
            store,
            host,
            labels: None,
            state_dir,
            apply: false,
            refresh: false,
            outbox: SentValues::default(),
            managed: PathsInGraph::default(),
            mover: MoveAnnouncer::default(),
            directories: OpenDirectories::default(),
            within: None,
            recorder: None,
            validation: None,
            replaces: None,
            edits: None,
            cache: EditCache::default(),
            in_graph,
            cancel: CancellationToken::new(),
        }
    }

    /// Call this just before a run changes something. It blocks until the refreshes of the change
    /// and its entries in the ledger are on the disk.
    pub(crate) fn before_change(&self) -> Result<(), String> {
        if self.in_graph.announce_change() || self.recorder.is_some() {
            await_records()?;
        }
        Ok(())
    }

    /// [`Context::before_change`] for a task.
    pub(crate) async fn prepare_change(&self) -> Result<(), String> {
        if self.in_graph.announce_change() || self.recorder.is_some() {
            blocking(await_records).await?;
        }
        Ok(())
    }
}

/// Returns the outcome for a run that had nothing to change. Normally the outcome is `Unchanged`.
/// But if the run is a refresh (another resource has notified this one), the outcome reports a
/// change. Reporting a change passes the notification on to this resource's own dependents.
pub(crate) fn passed_on(cx: &Context) -> Outcome {
    match (cx.refresh, cx.apply) {
        (false, _) => Outcome::Unchanged,
        (true, true) => Outcome::Changed("refreshed".to_owned()),
        (true, false) => Outcome::WouldChange("refreshed".to_owned()),
    }
}
