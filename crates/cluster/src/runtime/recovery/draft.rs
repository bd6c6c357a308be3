//! Data directories for etcd that a restore works on, before it changes the real one.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::runtime::now_seconds;
use crate::runtime::state_folder::{BEFORE_RESTORE, StateFolder};
use crate::state_folder::StateIdentity;

/// The path for a data directory in the state directory. Dropping this value removes the data.
pub(super) struct Draft(PathBuf);

impl Draft {
    /// Reserves the path, and removes what an interrupted restore has left there.
    pub(super) fn new(folder: &StateFolder, name: &str) -> Result<Draft, String> {
        let path = folder.path().join(name);
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|why| format!("{}: {why}", path.display()))?;
        }
        Ok(Draft(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Moves the old data to `archive/`, puts this data in its place, and saves `identity`. If a
    /// step fails, the earlier steps are undone.
    pub(super) fn install(self, folder: &StateFolder, identity: StateIdentity) -> io::Result<()> {
        let (data, archive) = (folder.etcd_dir(), archive_path(folder, BEFORE_RESTORE));
        let had_data = data.exists();
        if had_data {
            fs::create_dir_all(folder.path().join("archive"))?;
            fs::rename(&data, &archive)?;
        }
        let installed = fs::rename(&self.0, &data).and_then(|()| {
            let saved = folder.update(|stored| *stored = identity);
            saved.map(drop).or_else(|why| fs::rename(&data, &self.0).and(Err(why)))
        });
        if installed.is_err() && had_data {
            fs::rename(&archive, &data)?;
        }
        installed
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Returns an unused path in `archive/`. The agent never removes an archive with such a name.
pub(super) fn archive_path(folder: &StateFolder, reason: &str) -> PathBuf {
    let path = |at: u64| folder.path().join("archive").join(format!("{at:012}-{reason}"));
    let mut at = now_seconds();
    while path(at).exists() {
        at += 1;
    }
    path(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::state_folder;
    use quorate_base::ident::HostName;

    #[test]
    fn failed_install_puts_the_old_data_back() {
        let state = tempfile::tempdir().unwrap();
        let folder = state_folder::open(state.path(), &HostName::parse("h1").unwrap()).unwrap();
        folder.persist().unwrap();
        let draft = Draft::new(&folder, "etcd.restored").unwrap();
        for (data, text) in [(draft.path(), "new"), (&folder.etcd_dir(), "old")] {
            fs::create_dir(data).unwrap();
            fs::write(data.join("db"), text).unwrap();
        }
        // A directory in place of the file makes the last step fail.
        let file = state.path().join("identity.json");
        fs::remove_file(&file).unwrap();
        fs::create_dir(&file).unwrap();
        draft.install(&folder, StateIdentity { member: Some(7), ..folder.identity() }).unwrap_err();
        assert_eq!(fs::read_to_string(folder.etcd_dir().join("db")).unwrap(), "old");
        assert!(!state.path().join("etcd.restored").exists());
        assert_eq!(fs::read_dir(state.path().join("archive")).unwrap().count(), 0);
    }
}
