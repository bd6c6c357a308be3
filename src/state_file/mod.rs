//! Writes small files in the state directory atomically, so that a reader never sees partial
//! content. Only the agent's user can read the files.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// What the written content must survive: a restart of the agent, or also a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Survives {
    /// The content must survive a restart of the agent.
    Restart,
    /// The content must also survive a power failure. The write waits until the data is on the
    /// disk.
    PowerFailure,
}

/// Writes the file. Its directory has to exist.
///
/// # Errors
/// Fails if the file system returns an error. After an error, the file normally keeps its old
/// content. But if the final sync of the directory fails, the file already has the new content.
pub(crate) fn write(path: &Path, content: &[u8], survives: Survives) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    let draft = draft(path);
    // A killed agent may have left a temporary file. Remove that file, since it may have the wrong
    // permissions.
    match std::fs::remove_file(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    let written = file.write_all(content).and_then(|()| match survives {
        Survives::Restart => Ok(()),
        Survives::PowerFailure => file.sync_all(),
    });
    // On a full disk, a partial file would take the last space from smaller files.
    written.inspect_err(|_| drop(std::fs::remove_file(&draft)))?;
    std::fs::rename(&draft, path)?;
    if survives == Survives::PowerFailure {
        File::open(folder)?.sync_all()?;
    }
    Ok(())
}

/// Calls [`write()`] on a separate thread, so that the async runtime is not blocked.
///
/// # Errors
/// Fails in the same cases as [`write()`].
pub(crate) async fn write_from_task(
    path: &Path,
    content: Vec<u8>,
    survives: Survives,
) -> io::Result<()> {
    let path = path.to_owned();
    let written = tokio::task::spawn_blocking(move || write(&path, &content, survives));
    written.await.unwrap_or_else(|failure| Err(io::Error::other(failure)))
}

/// The path of the temporary file: `NAME.new` in the same directory.
fn draft(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_replaced_and_private_whatever_was_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("heard");
        for (content, survives) in [("a", Survives::Restart), ("b", Survives::PowerFailure)] {
            std::fs::write(dir.path().join("heard.new"), "a longer draft").unwrap();
            write(&path, content.as_bytes(), survives).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }
}
