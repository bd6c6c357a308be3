//! What `pkg` needs from a package manager.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::command::Session;
use super::database::Database;
use super::goal::{Goal, Mark};
use super::versions::Versions;
use crate::kind::Watch;

/// What a transaction would do, including its effects on packages that nobody named.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Simulation {
    /// The new version of each package.
    pub(super) installs: BTreeMap<String, String>,
    /// The packages of `installs` whose new version is older than the installed one.
    pub(super) downgrades: Vec<String>,
    pub(super) removals: Vec<String>,
}

/// What the package sources have under one name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Offer {
    pub(super) versions: Vec<String>,
    /// The packages that provide the name, if no package has it.
    pub(super) providers: Vec<String>,
}

/// Why a transaction failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Failure {
    /// Whether the package manager had begun to change packages.
    pub(super) began: bool,
    /// The packages that it blames, each with its reason.
    pub(super) culprits: BTreeMap<String, String>,
    pub(super) reason: String,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Failure { reason, ..Failure::default() }
    }
}

/// A package manager. All methods block. Only those with a [`Session`] change the host.
pub(super) trait Manager: Sync {
    fn watches(&self) -> Vec<Watch>;
    /// Fails if the goal needs a feature that this package manager lacks.
    fn supports(&self, goal: &Goal) -> Result<(), String>;
    /// The installed packages. Starts no process while they stay the same.
    fn look(&self) -> Result<Arc<Database>, String>;
    /// A digest of the installed packages, the sources and their lists. Starts no process.
    fn digest(&self) -> u64;
    /// The installed packages as far as they are known. Starts a process at most once.
    fn glance(&self) -> Result<Arc<Database>, String> {
        self.look()
    }
    /// The files that other programs lock with `fcntl` while they change packages.
    fn lock_files(&self) -> Vec<PathBuf>;
    /// Whether the running transaction may concern the service `program`, with this unit file. Any
    /// package may have stopped a service that `was_stopped`.
    fn works_on(&self, _program: &str, _unit_file: &str, _was_stopped: bool) -> bool {
        true
    }
    /// Whether a source has changed since the lists of packages were fetched.
    fn lists_are_stale(&self) -> bool;
    /// Whether an installation that was not simulated fails instead of removing or downgrading a
    /// package, or changing a held one.
    fn guards_installations(&self) -> bool;
    fn offer(&self, name: &str, dry_run: bool) -> Result<Offer, String>;
    fn simulate(&self, goals: &[&Goal], dry_run: bool) -> Result<Simulation, String>;
    /// The versions of other packages that the version of this goal needs, and that the package
    /// manager would not or may not choose by itself.
    fn needed_versions(&self, goal: &Goal, dry_run: bool) -> Versions;
    /// Downloads the packages that a goal needs into the cache. Returns whether that has worked.
    fn fetch(&self, goal: &Goal) -> bool;
    /// The files of each installed package for which `is_wanted` is true, each with its package.
    fn files(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<(String, String)>;
    /// Finishes an interrupted transaction.
    fn repair(&self, session: &Session) -> Result<(), String>;
    fn update_lists(&self, session: &Session) -> Result<(), String>;
    fn apply(&self, goals: &[&Goal], session: &Session) -> Result<(), Failure>;
    fn mark(&self, mark: Mark, names: &[&str], session: &Session) -> Result<(), String>;
}
