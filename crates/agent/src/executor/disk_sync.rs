//! Implements `--durable`: the agent reports convergence only after all changes are on the disks.
//!
//! The agent calls syncfs(2) once for each file system, on a separate thread. If a resource changes
//! something during that call, the agent calls syncfs again. One call after 10,000 files takes 0.1
//! to 0.3 s, while a sync of each file would make its write six times as slow.
//!
//! After a failed sync, the agent never reports convergence again. The kernel reports a lost write
//! only once, so a successful second attempt would prove nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::Executor;
use crate::Settings;
use quorate_base::disk::FileSystems;
use quorate_base::task::{self, BlockingTask};
use quorate_kinds::kind::{Hints, Outcome};

/// The result of a sync. The error is a full sentence.
pub(crate) type Synced = Result<(), String>;

/// Tracks which changes may not be on the disks yet, and syncs them.
#[derive(Default)]
pub(crate) struct DiskSync {
    unsynced: Unsynced,
    task: Option<BlockingTask<Synced>>,
}

/// Tracks which directories still need a sync. [`DiskSync`] performs the syncs.
#[derive(Debug, Default)]
struct Unsynced {
    /// The directories that were changed after the start of the last sync.
    folders: BTreeSet<PathBuf>,
    /// Whether a sync has begun at least once.
    begun: bool,
    /// Whether a sync is running.
    busy: bool,
    /// The error, if a sync has failed. Some written data may then be missing from the disk.
    failure: Option<String>,
}

impl Unsynced {
    /// Marks a resource's directory for the next sync if the resource may have written data. Even a
    /// failed run may have written data.
    ///
    /// The previous agent process may have left unsynced data. So until the first sync begins, the
    /// directory is marked even if the resource changed nothing.
    fn note(&mut self, result: &Result<Outcome, String>, hints: &Hints, state_dir: &Path) {
        if matches!(result, Ok(Outcome::Unchanged | Outcome::WouldChange(_) | Outcome::NotYet(_)))
            && self.begun
        {
            return;
        }
        // A resource without a path writes only to the state directory.
        let path = hints.path.as_deref().unwrap_or(state_dir);
        let parent = path.parent().filter(|_| hints.path.is_some() && !hints.directory);
        let folder = parent.unwrap_or(path);
        if !self.folders.contains(folder) {
            self.folders.insert(folder.to_owned());
        }
    }

    /// Returns the directories to sync. Returns `None` while a resource or another sync is running.
    /// The caller then has to wait, so that one later sync can cover all changes.
    fn begin(&mut self, at_rest: bool) -> Option<BTreeSet<PathBuf>> {
        if !at_rest || self.busy || self.failure.is_some() || self.folders.is_empty() {
            return None;
        }
        (self.begun, self.busy) = (true, true);
        Some(std::mem::take(&mut self.folders))
    }

    /// Records the result of a sync. A failure is treated as permanent, because the kernel reports
    /// a write error only once. The next sync would succeed even though data was lost.
    fn ended(&mut self, synced: Synced) {
        self.busy = false;
        self.failure = synced.err();
    }

    /// Whether all changes are on the disks.
    fn is_done(&self) -> bool {
        self.folders.is_empty() && !self.busy && self.failure.is_none()
    }
}

impl DiskSync {
    /// Creates the tracker. Returns `None` if `--durable` is not set, or if `--noop` is set.
    pub(crate) fn new(settings: &Settings) -> Option<Self> {
        (settings.durable && !settings.noop).then(DiskSync::default)
    }

    /// Handles the result of a resource's run: marks the resource's directory for a sync if needed.
    pub(crate) fn note(&mut self, result: &Result<Outcome, String>, hints: &Hints, state: &Path) {
        self.unsynced.note(result, hints, state);
    }

    /// Whether all changes are on the disks.
    pub(crate) fn is_done(&self) -> bool {
        self.unsynced.is_done()
    }

    /// The error, if a sync has failed. Some written data may then be missing from the disk.
    pub(crate) fn failure(&self) -> Option<&String> {
        self.unsynced.failure.as_ref()
    }

    /// Waits for the result of the running sync. Never returns if no sync is running.
    pub(crate) async fn next(this: &mut Option<Self>) -> Synced {
        let Some(task) = this.as_mut().and_then(|durable| durable.task.as_mut()) else {
            return std::future::pending().await;
        };
        let done = task.await;
        if let Some(durable) = this {
            durable.task = None;
        }
        done.unwrap_or_else(|failure| Err(format!("cannot sync changes to disk: {failure}")))
    }
}

impl Executor {
    /// Starts a sync if there are changes and the engine has nothing else to do.
    pub(crate) fn sync_disks_if_idle(&mut self) {
        let at_rest = !self.engine_state.is_ending && self.engine.is_quiescent();
        let Some(disks) = &mut self.disk_sync else { return };
        if let Some(folders) = disks.unsynced.begin(at_rest) {
            disks.task = Some(task::spawn_blocking(move || sync(&folders)));
        }
    }

    /// Handles the result of a sync.
    pub(super) fn handle_sync_result(&mut self, synced: Synced) {
        if let Err(why) = &synced {
            tracing::error!("not converged: {why}");
            self.news.has_sync_failed = true;
        }
        if let Some(disks) = &mut self.disk_sync {
            disks.unsynced.ended(synced);
        }
    }
}

/// Calls syncfs once for each file system that contains one of these directories.
fn sync(folders: &BTreeSet<PathBuf>) -> Synced {
    let mut file_systems = FileSystems::default();
    for folder in folders {
        file_systems.sync(folder).map_err(|error| {
            format!(
                "cannot sync {} to disk: {}; a power failure could lose changes; fix the error, \
                 then restart the agent",
                folder.display(),
                error.desc().to_lowercase()
            )
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> Hints {
        Hints { path: Some(path.into()), directory: false }
    }

    fn changed() -> Result<Outcome, String> {
        Ok(Outcome::Changed("content written".to_owned()))
    }

    /// Feeds the result of one run to `unsynced`, and returns the directories that then need a
    /// sync.
    fn after(
        unsynced: &mut Unsynced,
        result: &Result<Outcome, String>,
        hints: &Hints,
    ) -> Vec<String> {
        unsynced.note(result, hints, Path::new("/state"));
        let folders = unsynced.begin(true).into_iter().flatten();
        folders.map(|folder| folder.display().to_string()).collect()
    }

    #[test]
    fn changed_paths_are_synced() {
        let folder = Hints { directory: true, ..file("/srv/d") };
        let nowhere = Hints::default();
        let failed = Err("no room".to_owned());
        let would = Ok(Outcome::WouldChange("content written".to_owned()));
        for (result, hints, begun, folders) in [
            (changed(), &file("/srv/f"), true, vec!["/srv"]),
            (changed(), &file("/f"), true, vec!["/"]),
            (changed(), &file("/"), true, vec!["/"]),
            (changed(), &folder, true, vec!["/srv/d"]),
            (changed(), &nowhere, true, vec!["/state"]),
            (failed, &file("/srv/f"), true, vec!["/srv"]),
            (would, &file("/srv/f"), true, vec![]),
            (Ok(Outcome::Unchanged), &file("/srv/f"), true, vec![]),
            (Ok(Outcome::Unchanged), &file("/srv/f"), false, vec!["/srv"]),
        ] {
            let mut unsynced = Unsynced { begun, ..Unsynced::default() };
            assert_eq!(after(&mut unsynced, &result, hints), folders, "{result:?} {hints:?}");
        }
    }

    #[test]
    fn all_changes_are_synced_together_when_the_engine_is_idle() {
        let mut unsynced = Unsynced::default();
        assert!(unsynced.is_done(), "nothing was written yet");
        for name in ["/srv/a", "/srv/b", "/etc/c"] {
            unsynced.note(&changed(), &file(name), Path::new("/state"));
        }
        assert!(!unsynced.is_done());
        assert_eq!(unsynced.begin(false), None, "more may be written");
        assert_eq!(unsynced.begin(true).map(|all| all.len()), Some(2));
        assert!(!unsynced.is_done() && unsynced.begin(true).is_none(), "a sync is running");
        assert_eq!(after(&mut unsynced, &changed(), &file("/srv/a")), [""; 0], "one at a time");
        unsynced.ended(Ok(()));
        assert!(!unsynced.is_done(), "changes during a sync need another sync");
        assert_eq!(unsynced.begin(true).map(|all| all.len()), Some(1));
        unsynced.ended(Ok(()));
        assert!(unsynced.is_done());
    }

    #[test]
    fn sync_failure_is_final() {
        let mut unsynced = Unsynced::default();
        assert_eq!(after(&mut unsynced, &changed(), &file("/srv/f")), ["/srv"]);
        unsynced.ended(Err("lost".to_owned()));
        assert!(after(&mut unsynced, &changed(), &file("/srv/f")).is_empty());
        assert!(!unsynced.is_done());
    }

    #[test]
    fn missing_directory_is_synced_through_its_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| BTreeSet::from([dir.path().join(name)]);
        assert_eq!(sync(&at("gone/deep")), Ok(()));
        std::os::unix::fs::symlink("ring", dir.path().join("ring")).unwrap();
        let why = sync(&at("ring")).unwrap_err();
        assert!(why.contains("/ring to disk: "), "{why}");
        assert!(why.ends_with("; fix the error, then restart the agent"), "{why}");
    }
}
