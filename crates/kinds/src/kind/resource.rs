//! The trait that the resources of every kind implement.
//!
//! The compiler builds a [`Resource`] from its fields, and orders it by its hints and relations.
//! The agent then sets up its watches, and runs it at the start and after each of their events.
//!
//! A *run* checks the resource, and corrects it if needed. A *refresh* is a run that a change of
//! another resource has triggered through `notify`, for example to restart a service. A directory
//! with `purge` deletes all entries that no resource manages.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::{Context, Outcome, PathFilter, Relations, health};
use quorate_base::ident::ResourceId;
use quorate_machine::process::Line;
use quorate_machine::source::Source;

/// A resource of some kind, ready to be watched and run. Only `run` and `watches` are required.
#[async_trait]
pub trait Resource: Send + Sync + Debug {
    /// Checks the resource, and corrects it if `cx.apply` is set. Two runs of the same resource
    /// never overlap. If the run fails, the error must be one lower-case sentence that names the
    /// problem and the next step.
    async fn run(&self, cx: &Context) -> Result<Outcome, String>;

    /// The events to watch. Called when the resource starts, and again when it receives a new value
    /// from another resource.
    fn watches(&self) -> Vec<Watch>;

    /// Whether [`Resource::watches`] depends on the host, for example on a home directory. The
    /// agent then compares the watches before each run, and replaces outdated ones.
    fn watches_vary(&self) -> bool {
        false
    }

    /// The path that a resource manages. The graph uses it to order resources automatically, for
    /// example a directory before its files.
    fn hints(&self) -> Hints {
        Hints::default()
    }

    /// The names and paths from which the graph derives further automatic edges. For example, a
    /// file names its owner, so that it runs after the `user` resource with that name.
    fn relations(&self) -> Option<Relations> {
        None
    }

    /// A file that the resource may create besides the path in [`Resource::hints`]. `purge` must
    /// not delete it.
    fn second_path(&self) -> Option<PathBuf> {
        None
    }

    /// Like [`Resource::second_path`], for a resource that may create several such files.
    fn further_paths(&self) -> Vec<PathBuf> {
        Vec::from_iter(self.second_path())
    }

    /// Registers the secrets that earlier runs have left on the host, so that they are masked in
    /// all output. Another resource could otherwise print them before this one has run.
    fn recall_secrets(&self, _id: &ResourceId, _state_dir: &Path) {}

    /// The file of which the resource manages only a part, such as one line. The agent does not let
    /// the resource create that file while a package may still install it.
    fn partly_managed_file(&self) -> Option<&Path> {
        None
    }

    /// Names the file that the resource edits. Resources that return the same name can apply their
    /// edits together, in an `EditGroup`.
    fn edit_group(&self) -> Option<String> {
        None
    }

    /// For a service that a refresh may reload instead of restarting: the paths that the service
    /// reads only at its start, so that a reload does not apply their changes.
    fn restart_paths(&self) -> Option<Vec<PathBuf>> {
        None
    }

    /// The path that a run may write. If that is on a file system that should be mounted but is
    /// not, the agent does not let the run write.
    fn writes_at(&self) -> Option<PathBuf> {
        self.hints().path
    }

    /// Whether a refresh runs a command that may write to any disk.
    fn refresh_writes_anywhere(&self) -> bool {
        false
    }

    /// A digest of the resource's state on the host, for a resource whose failed runs trigger its
    /// own watches. After a failed run, the agent ignores those events while the digest stays the
    /// same. The agent's event loop calls this, so it must be quick.
    fn observe(&self) -> Option<u64> {
        None
    }

    /// Creates a monitor that reports whether the resource is healthy. Only the kinds in
    /// [`health::MONITORED_KINDS`] may have one.
    fn monitor(&self) -> Option<Box<dyn health::Monitor>> {
        None
    }

    /// Whether every run acts without checking first, as an unconditional `exec` does.
    fn acts_each_time(&self) -> bool {
        false
    }

    /// Whether the resource runs again after a change of any predecessor.
    fn follows_changes(&self) -> bool {
        false
    }

    /// Whether a failed run is worth repeating after a resource of `kind` has changed.
    fn is_unblocked_by(&self, _kind: &str) -> bool {
        true
    }

    /// Whether the resource does no work and exists only to order others, as some in a Puppet
    /// catalog do. The log and the events omit such a resource.
    fn is_border(&self) -> bool {
        false
    }

    /// Whether the engine treats the resource as changed whenever one of its watches reports an
    /// event. For example, a timer counts as changed on every tick.
    fn event_is_change(&self) -> bool {
        false
    }

    /// Whether the resource needs to know all managed paths. For example, a directory with `purge`
    /// must know these paths, because it may remove only unmanaged files. Such a resource runs
    /// again whenever the graph is replaced.
    fn depends_on_managed_paths(&self) -> bool {
        false
    }

    /// Whether the resource copies a whole directory tree. [`Resource::hints`] gives the
    /// destination.
    fn copies_directory(&self) -> bool {
        false
    }

    /// Whether the resource depends on the labels of this host, as a template does. Such a resource
    /// runs again whenever the labels change.
    fn depends_on_labels(&self) -> bool {
        false
    }

    /// Whether [`Resource::run`] blocks its thread instead of awaiting. A blocking run must return
    /// immediately if it was cancelled before it started. Blocking runs share a small thread pool.
    fn blocks(&self) -> bool {
        false
    }

    /// A copy of the resource without the state from earlier runs. `None` if the resource keeps no
    /// such state.
    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        None
    }
}

/// An event after which a resource has to be checked again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Watch {
    /// Any change to a path: the file is created, removed or moved, or gets new content or
    /// attributes. Creating or moving a parent directory is also an event.
    Path {
        /// The absolute path, without a trailing slash.
        path: Arc<Path>,
        /// Whether to also report events for the entries of the directory, one level deep.
        children: bool,
    },
    /// Any change to a directory or to anything below it. The directory itself is watched as with
    /// [`Watch::Path`]. Links are not followed.
    Tree(Arc<Path>),
    /// Like [`Watch::Tree`], but only for the paths that the last run has put into the filter.
    PartOfTree(Arc<Path>, PathFilter),
    /// A key of the store. A key that ends in a slash includes everything below it.
    Key(String),
    /// A tick at this interval. The first tick comes after one interval.
    Every(Duration),
    /// A command that is kept running. Each line of its output is an event, and so is its exit.
    Command(Line),
    /// Events from a source that the kind implements itself.
    Source(Arc<dyn Source>),
}

/// The path that a resource manages. The graph uses it to order resources automatically, for
/// example a directory before its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// The path that this resource manages, without a trailing slash.
    pub path: Option<PathBuf>,
    /// Whether the resource creates a directory at `path`.
    pub directory: bool,
}
