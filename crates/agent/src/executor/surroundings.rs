//! The data about this host that every run receives.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use quorate_base::ident::{HostName, ResourceId};
use quorate_base::store::Store;
use quorate_engine::graph::Graph;
use quorate_kinds::kind::{Context, InGraph, PathsInGraph};

/// The data that resources need while they run, such as the host name and the store. The other
/// parts of the agent keep this data up to date.
#[derive(Clone)]
pub(crate) struct RunSurroundings {
    pub(crate) host: HostName,
    /// The labels of this host, once they are known.
    pub(crate) labels: Option<Arc<BTreeMap<String, String>>>,
    pub(crate) state_dir: Arc<Path>,
    /// The store. It rejects writes if this host is decommissioned.
    pub(crate) store: Arc<dyn Store>,
    /// Whether the graph includes everything that this host collects from other hosts.
    pub(crate) is_graph_whole: bool,
    /// Whether `purge` can safely remove every file that is not in the graph. False if previously
    /// collected resources might be missing from the graph.
    pub(crate) may_purge_old_files: bool,
}

impl RunSurroundings {
    /// The context for a dry run of the resource `id`.
    pub(crate) fn dry_context(
        &self,
        graph: &Arc<Graph>,
        id: &ResourceId,
        managed: PathsInGraph,
    ) -> Context {
        let in_graph = InGraph { id: id.clone(), graph: graph.clone(), notes: Default::default() };
        let context =
            Context::dry(self.store.clone(), self.host.clone(), self.state_dir.clone(), in_graph);
        Context { labels: self.labels.clone(), managed, ..context }
    }
}
