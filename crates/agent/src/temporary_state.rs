//! Temporary state directories (`--tmp-prefix`). The agent removes its directory when it exits. If
//! an earlier agent was killed and left its directory behind, the current agent removes that
//! directory too.
//!
//! A directory is removed only if it contains the marker file, belongs to this user and is not
//! locked.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_base::ident::HostName;

/// Prefix of the directory names.
const PREFIX: &str = "quorate-";

/// The file that marks a state directory as temporary. Another agent may remove such a directory
/// once no process has it locked.
const MARK: &str = "temporary";

/// During a restart through exec, this environment variable passes the temporary directory to the
/// new agent.
pub const STATE_DIR_VARIABLE: &str = "QUORATE_STATE_AGAIN";

/// How many times to try removing a directory. An attempt can fail if a task that is shutting down
/// adds a file to the directory.
const TRIES: usize = 3;

/// A state directory that is removed on drop.
#[derive(Debug)]
pub(super) struct TemporaryState(PathBuf);

impl TemporaryState {
    /// Creates a temporary directory. If the agent has just restarted itself through exec, this
    /// function reuses the directory from before the restart instead.
    pub(super) fn of(host: &HostName) -> io::Result<Self> {
        if let Some(folder) =
            handed_over(std::env::var_os(STATE_DIR_VARIABLE).as_deref(), std::process::id())
        {
            return Ok(TemporaryState(folder));
        }
        sweep(&std::env::temp_dir());
        let made = tempfile::Builder::new().prefix(&format!("{PREFIX}{host}-")).tempdir()?;
        Ok(TemporaryState(made.keep()))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Writes the marker file. Call it only while the directory's lock is held.
    pub(super) fn mark(&self) {
        let text = "this directory is removed when its agent exits or the next agent starts\n";
        if let Err(error) = fs::write(self.0.join(MARK), text) {
            tracing::debug!("cannot mark the state directory as temporary: {error}");
        }
    }

    /// Leaves the directory in place, so that the agent can use it again after restarting through
    /// exec.
    pub(super) fn hand_over(self) {
        if let Err(error) = fs::remove_file(self.0.join(MARK)) {
            tracing::debug!("cannot keep the temporary state directory for the restart: {error}");
        }
        std::mem::forget(self);
    }
}

impl Drop for TemporaryState {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

/// Builds the value of [`STATE_DIR_VARIABLE`], which has the form `PID:DIRECTORY`.
pub(super) fn hand_over_to(process: u32, folder: &Path) -> OsString {
    let mut value = OsString::from(format!("{process}:"));
    value.push(folder);
    value
}

/// Parses `PID:DIRECTORY`, the value of [`STATE_DIR_VARIABLE`]. Returns the directory only if the
/// PID equals `process`. Child processes inherit the variable, but must not use the directory.
fn handed_over(value: Option<&OsStr>, process: u32) -> Option<PathBuf> {
    let folder = value?.as_bytes().strip_prefix(format!("{process}:").as_bytes())?;
    let folder = PathBuf::from(OsStr::from_bytes(folder));
    is_ours(&folder).then_some(folder)
}

fn is_ours(folder: &Path) -> bool {
    let about = fs::symlink_metadata(folder);
    about.is_ok_and(|it| it.is_dir() && it.uid() == nix::unistd::geteuid().as_raw())
}

/// Removes the directories of killed agents.
fn sweep(parent: &Path) {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let named = entries.filter(|one| one.file_name().as_bytes().starts_with(PREFIX.as_bytes()));
    for folder in named.map(|one| one.path()).filter(|one| is_ours(one)) {
        if !folder.join(MARK).exists() {
            continue;
        }
        let lock = File::options().read(true).write(true).open(folder.join("lock"));
        let free = match &lock {
            Ok(lock) => lock.try_lock().is_ok(),
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if free {
            tracing::debug!("removing {}, the state directory of a killed agent", folder.display());
            remove(&folder);
        }
    }
}

fn remove(folder: &Path) {
    let mut removed = fs::remove_dir_all(folder);
    for _ in 1..TRIES {
        match &removed {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                removed = fs::remove_dir_all(folder);
            }
            _ => break,
        }
    }
    if let Err(error) = removed {
        // Restore the marker file, so that the next agent retries the removal.
        let next = match fs::write(folder.join(MARK), "") {
            Ok(()) => "the next agent that starts will try again",
            Err(_) => "remove it by hand",
        };
        tracing::debug!("cannot remove {}: {error}; {next}", folder.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_killed_agents_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let folder = |name: &str, marked: bool| {
            let folder = parent.path().join(name);
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join("lock"), "h1").unwrap();
            if marked {
                fs::write(folder.join(MARK), "").unwrap();
            }
            folder
        };
        let (used, left) = (folder("quorate-h1-a", true), folder("quorate-h1-b", true));
        let (old, other) = (folder("quorate-h1-c", false), folder("other", true));
        std::os::unix::fs::symlink(&other, parent.path().join("quorate-link")).unwrap();
        let lock = File::open(used.join("lock")).unwrap();
        lock.lock().unwrap();
        sweep(parent.path());
        assert_eq!([used, left, old, other].map(|one| one.exists()), [true, false, true, true]);
    }

    #[test]
    fn directory_is_handed_over_to_one_process_only() {
        let folder = tempfile::tempdir().unwrap();
        let value = hand_over_to(7, folder.path());
        assert_eq!(handed_over(Some(&value), 7).as_deref(), Some(folder.path()));
        assert_eq!(handed_over(Some(&value), 77), None);
        assert_eq!(handed_over(Some(&hand_over_to(7, Path::new("/nowhere"))), 7), None);
        assert_eq!(handed_over(None, 7), None);
    }
}
