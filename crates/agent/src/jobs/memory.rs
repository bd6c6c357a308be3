//! A directory in memory, for the jobs of a host whose disk is full. It outlasts a restart of the
//! agent, but not a reboot.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

use quorate_cluster::tls::token::digest;

/// Only root can write to `/run`, and in a container it may be on the full disk.
const FILE_SYSTEMS: [&str; 2] = ["/run", "/dev/shm"];

fn candidates(state_dir: &Path) -> [PathBuf; 2] {
    let name = format!("quorate-jobs-{:.16}", digest(state_dir.as_os_str().as_bytes()));
    FILE_SYSTEMS.map(|root| Path::new(root).join(&name))
}

/// Any user could have created a directory in `/dev/shm`, and put a job into it.
fn is_private(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|about| {
        about.is_dir() && about.uid() == Uid::effective().as_raw() && about.mode() & 0o077 == 0
    })
}

/// The directories that the agent with this state directory has used since the last boot.
pub(super) fn existing(state_dir: &Path) -> Vec<PathBuf> {
    candidates(state_dir).into_iter().filter(|directory| is_private(directory)).collect()
}

/// Calls `write` with one directory after the other, until it succeeds.
pub(super) fn write_in<T>(
    state_dir: &Path,
    write: impl Fn(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let mut written = Err(io::ErrorKind::StorageFull.into());
    for directory in candidates(state_dir) {
        drop(DirBuilder::new().mode(0o700).create(&directory));
        if is_private(&directory) {
            written = write(&directory);
        }
        if written.is_ok() {
            break;
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn link_or_open_directory_is_not_trusted() {
        let folder = tempfile::tempdir().unwrap();
        let own = folder.path().join("own");
        DirBuilder::new().mode(0o700).create(&own).unwrap();
        assert!(is_private(&own));

        symlink(&own, folder.path().join("link")).unwrap();
        assert!(!is_private(&folder.path().join("link")));

        fs::set_permissions(&own, fs::Permissions::from_mode(0o777)).unwrap();
        assert!(!is_private(&own));
    }
}
