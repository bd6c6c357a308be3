//! Types for one run of a `file` resource. [`Job`] holds the data that the run needs, and
//! [`Trouble`] says why the run failed.

use std::collections::BTreeMap;
use std::path::Path;

use tokio_util::sync::CancellationToken;

use crate::kind::{InGraph, PathsInGraph, SentValues, Validation};
use crate::ledger::Recorder;
use quorate_base::ident::HostName;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::OpenDirectories;
use quorate_machine::own_moves::MoveAnnouncer;

/// The settings and shared handles that one run of a `file` resource needs.
pub(crate) struct FileJob<'a> {
    pub(crate) apply: bool,
    /// The name of this host.
    pub(crate) host: &'a HostName,
    /// The labels of this host. `None` until they are known.
    pub(crate) labels: Option<&'a BTreeMap<String, String>>,
    pub(crate) managed: &'a PathsInGraph,
    pub(crate) mover: &'a MoveAnnouncer,
    pub(crate) directories: &'a OpenDirectories,
    /// If set, this run may only manage paths inside this directory.
    pub(crate) within: Option<&'a Path>,
    /// The agent's state directory.
    pub(crate) state_dir: &'a Path,
    pub(crate) cancel: &'a CancellationToken,
    pub(crate) outbox: &'a SentValues,
    pub(crate) in_graph: &'a InGraph,
    pub(crate) recorder: Option<&'a Recorder>,
    pub(crate) validation: Option<&'a dyn Validation>,
}

impl<'a> FileJob<'a> {
    /// Notes the refreshes of the next change. Returns whether that has records to wait for.
    pub(crate) fn announce_change(&self) -> bool {
        self.in_graph.announce_change() || self.recorder.is_some()
    }

    /// Pairs `path` with the directory that it must stay inside.
    pub(crate) fn at(&self, path: &'a Path) -> ConfinedPath<'a> {
        ConfinedPath { path, within: self.within }
    }

    /// Fails if the run was cancelled.
    pub(crate) fn go_on(&self) -> Result<(), Trouble> {
        if self.cancel.is_cancelled() {
            return Err(Trouble::Failed("cancelled before it was done".to_owned()));
        }
        Ok(())
    }
}

/// Why a run failed.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// A prerequisite is missing, such as a source file. Another resource may create it later.
    /// Nothing was changed.
    Lacking(String),
    /// A step failed because another program changed the path after it was checked.
    Raced(String),
    Failed(String),
}
