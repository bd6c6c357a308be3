//! Tells a run which paths the resources of its graph manage, so that `purge` spares them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

/// The normalized absolute paths that the resources of the graph manage. A resource checks this
/// list so that it does not remove the path of another resource. The list is computed when first
/// needed.
#[derive(Clone)]
pub struct PathsInGraph {
    paths: Arc<LazyLock<BTreeSet<PathBuf>, ManagedPaths>>,
    copies: Arc<LazyLock<BTreeSet<PathBuf>, ManagedPaths>>,
    whole: bool,
    sure: bool,
}

type ManagedPaths = Box<dyn FnOnce() -> BTreeSet<PathBuf> + Send>;

impl PathsInGraph {
    /// Creates the list of managed paths. The closure `make` computes the paths when they are first
    /// needed.
    pub fn new(make: impl FnOnce() -> BTreeSet<PathBuf> + Send + 'static) -> Self {
        PathsInGraph {
            paths: Arc::new(LazyLock::new(Box::new(make))),
            copies: Arc::new(LazyLock::new(Box::new(BTreeSet::new))),
            whole: true,
            sure: true,
        }
    }

    /// Sets `PathsInGraph::copies` to the directories that `make` returns.
    #[must_use]
    pub fn with_copies(self, make: impl FnOnce() -> BTreeSet<PathBuf> + Send + 'static) -> Self {
        PathsInGraph { copies: Arc::new(LazyLock::new(Box::new(make))), ..self }
    }

    /// The managed directories that are copies of a source directory. The resource that makes such
    /// a copy also manages everything inside the copy.
    pub(crate) fn copies(&self) -> &BTreeSet<PathBuf> {
        &self.copies
    }

    /// Sets whether the list of managed paths is complete. Pass false while this host may still
    /// collect more resources from other hosts.
    #[must_use]
    pub fn with_whole_graph(self, whole: bool) -> Self {
        PathsInGraph { whole, ..self }
    }

    /// Sets the value of [`PathsInGraph::is_sure`]. Pass false if the graph might lack files that
    /// this host collected earlier. That can happen if the state directory was lost or `--collect`
    /// was omitted.
    #[must_use]
    pub fn with_purge_of_old_files(self, sure: bool) -> Self {
        PathsInGraph { sure, ..self }
    }

    /// Whether `purge` may treat every file that is not in the graph as unmanaged. The result is
    /// false if the graph might lack files that this host collected earlier, for example because
    /// the state directory was lost (see [`PathsInGraph::with_purge_of_old_files`]). In that case,
    /// `purge` spares the files that it found on its first run, and removes only files that appear
    /// later.
    pub fn is_sure(&self) -> bool {
        self.sure
    }

    /// Whether all managed paths are known. False while this host may still collect more resources,
    /// which could manage further paths.
    pub fn is_whole(&self) -> bool {
        self.whole
    }

    /// All managed paths.
    pub fn paths(&self) -> &BTreeSet<PathBuf> {
        &self.paths
    }
}

impl Default for PathsInGraph {
    fn default() -> Self {
        PathsInGraph::new(BTreeSet::new)
    }
}
