//! Saves refreshes, and delivers them after the next start. For example, the agent changes a config
//! file, but stops before it can reload the service, or the reload fails. The agent then reloads
//! the service after the next start.
//!
//! A refresh is saved as soon as it fails, and when the agent stops before its run has begun. It is
//! removed before each run, and stays removed if the run fails while the agent is stopping.
//! Otherwise, a refresh that reboots the machine would cause an endless reboot loop.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::Executor;
use crate::graph::Graph;
use crate::ident::ResourceId;
use crate::state_file::{Survives, write_from_task};

/// The file in the state directory that holds the pending refreshes.
const FILE: &str = "refreshes.json";

/// One pending refresh: the kind and name of the changed resource, then the kind and name of the
/// resource to refresh.
type Line = [String; 4];

/// The content of [`FILE`].
pub(super) struct SavedRefreshes {
    path: PathBuf,
    /// For each resource to refresh, the resources that have notified it.
    notifiers: BTreeMap<ResourceId, BTreeSet<ResourceId>>,
}

impl SavedRefreshes {
    /// Reads the file. A missing or damaged file counts as empty.
    pub(super) fn read(state_dir: &Path) -> Self {
        let mut saved = SavedRefreshes { path: state_dir.join(FILE), notifiers: BTreeMap::new() };
        let bytes = std::fs::read(&saved.path).unwrap_or_default();
        let lines: Vec<Line> = serde_json::from_slice(&bytes).unwrap_or_default();
        for [kind, name, to_kind, to_name] in lines {
            saved.add(ResourceId::new(kind, name), ResourceId::new(to_kind, to_name));
        }
        saved
    }

    /// The refreshes, as pairs of the notifying resource and the resource to refresh.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (ResourceId, ResourceId)> {
        let all = self.notifiers.iter();
        all.flat_map(|(to, notifiers)| notifiers.iter().map(|from| (from.clone(), to.clone())))
    }

    /// Returns whether the refresh is new. Does not write the file.
    fn add(&mut self, from: ResourceId, to: ResourceId) -> bool {
        self.notifiers.entry(to).or_default().insert(from)
    }

    /// Removes the refreshes of a resource that is about to run.
    pub(super) async fn remove(&mut self, to: &ResourceId) {
        if self.notifiers.remove(to).is_some() && !self.write().await {
            // The old content would repeat this refresh. Deleting works even on a full disk.
            drop(tokio::fs::remove_file(&self.path).await);
        }
    }

    /// Writes the file, or deletes it if it would be empty. Logs an error and returns false if that
    /// fails.
    async fn write(&self) -> bool {
        let part = |id: &ResourceId| [id.kind().to_owned(), id.name().to_owned()];
        let lines: Vec<_> =
            self.pairs().map(|(from, to)| [part(&from), part(&to)].concat()).collect();
        let written = if lines.is_empty() {
            tokio::fs::remove_file(&self.path).await
        } else {
            let bytes = serde_json::to_vec(&lines).unwrap_or_default();
            write_from_task(&self.path, bytes, Survives::Restart).await
        };
        match written {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot save which resources still need a refresh");
                false
            }
            _ => true,
        }
    }
}

impl Executor {
    /// Saves the refreshes of a resource whose run has failed.
    pub(super) async fn keep_failed_refresh(&mut self, to: &ResourceId) {
        let Some(saved) = self.refreshes.as_mut().filter(|_| !self.engine_says.is_ending) else {
            return;
        };
        let mut is_new = false;
        for from in self.engine.notifiers_of(to) {
            is_new |= saved.add(from.clone(), to.clone());
        }
        if is_new {
            saved.write().await;
        }
    }

    /// The failed refreshes that the graph still needs, and those that have not begun.
    fn pending_refreshes(&self) -> Vec<(ResourceId, ResourceId)> {
        let is_needed = |(from, to): &(ResourceId, ResourceId)| {
            self.engine.notifiers_of(to).any(|notifier| notifier == from)
        };
        let failed = self.refreshes.iter().flat_map(SavedRefreshes::pairs).filter(is_needed);
        failed.chain(self.engine.unhandled_refreshes()).collect()
    }

    /// Gives the refreshes of a resource that leaves to its successor: a new one of its kind that
    /// the same resource notifies. The name of a command is often its text, so a correction of
    /// the command renames it.
    pub(super) fn pass_on_refreshes(&mut self, old: &Graph, new: &Graph) {
        let mut orphans = self.pending_refreshes();
        orphans.retain(|(_, to)| old.vertices.contains_key(to) && !new.vertices.contains_key(to));
        if orphans.is_empty() {
            return;
        }
        let owed: BTreeSet<_> = orphans.iter().map(|(from, to)| (from, to.kind())).collect();
        let mut passed = Vec::new();
        for ((from, to), edge) in &new.edges {
            if edge.notify && owed.contains(&(from, to.kind())) && !old.vertices.contains_key(to) {
                passed.push((from.clone(), to.clone()));
            }
        }
        self.engine.inherit_refreshes(passed);
    }

    /// The resources from which a refresh is pending.
    pub(in crate::agent) fn owed_refreshes(&self) -> BTreeSet<ResourceId> {
        self.pending_refreshes().into_iter().map(|(from, _)| from).collect()
    }

    /// Saves the pending refreshes.
    pub(in crate::agent) async fn keep_refreshes(&mut self) {
        let pending = self.pending_refreshes();
        let Some(saved) = &mut self.refreshes else { return };
        if pending.is_empty() && saved.notifiers.is_empty() {
            return;
        }
        saved.notifiers.clear();
        for (from, to) in pending {
            saved.add(from, to);
        }
        saved.write().await;
    }
}
