//! Types for one run of a `file` resource. [`Job`] holds the data that the run needs, and
//! [`Trouble`] says why the run failed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use nix::errno::Errno;
use tokio_util::sync::CancellationToken;

use crate::kind::{
    InGraph, MoveAnnouncer, OpenDirectories, PathsInGraph, Recorder, SentValues, Validation,
};
use crate::machine::confine::ConfinedPath;
use quorate_base::ident::HostName;

/// The settings and shared handles that one run of a `file` resource needs.
pub(super) struct Job<'a> {
    pub(super) apply: bool,
    /// The name of this host.
    pub(super) host: &'a HostName,
    /// The labels of this host. `None` until they are known.
    pub(super) labels: Option<&'a BTreeMap<String, String>>,
    pub(super) managed: &'a PathsInGraph,
    pub(super) mover: &'a MoveAnnouncer,
    pub(super) directories: &'a OpenDirectories,
    /// If set, this run may only manage paths inside this directory.
    pub(super) within: Option<&'a Path>,
    /// The agent's state directory.
    pub(super) state_dir: &'a Path,
    pub(super) cancel: &'a CancellationToken,
    pub(super) outbox: &'a SentValues,
    pub(super) in_graph: &'a InGraph,
    pub(super) recorder: Option<&'a Recorder>,
    pub(super) validation: Option<&'a Validation>,
}

impl<'a> Job<'a> {
    /// Notes the refreshes of the next change. Returns whether that has records to wait for.
    pub(super) fn announce_change(&self) -> bool {
        self.in_graph.announce_change() || self.recorder.is_some()
    }

    /// Pairs `path` with the directory that it must stay inside.
    pub(super) fn at(&self, path: &'a Path) -> ConfinedPath<'a> {
        ConfinedPath { path, within: self.within }
    }

    /// Fails if the run was cancelled.
    pub(super) fn go_on(&self) -> Result<(), Trouble> {
        if self.cancel.is_cancelled() {
            return Err(Trouble::Failed("cancelled before it was done".to_owned()));
        }
        Ok(())
    }
}

/// Why a run failed.
#[derive(Debug)]
pub(super) enum Trouble {
    /// A prerequisite is missing, such as a source file. Another resource may create it later.
    /// Nothing was changed.
    Lacking(String),
    /// A step failed because another program changed the path after it was checked.
    Raced(String),
    Failed(String),
}

/// The system's error text without the error number that the standard library appends.
pub(super) fn os_reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => Errno::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    }
}
