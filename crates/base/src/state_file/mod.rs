//! Writes small files in the state directory atomically, so that a reader never sees partial
//! content. Only the agent's user can read the files.

mod log;

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;

pub use self::log::{Log, is_torn, lines};
pub use crate::disk::Survives;
use crate::disk::{self, Places, Temporary};
use crate::task;

/// Writes the file. Its directory has to exist.
///
/// # Errors
/// Fails if the file system returns an error. After an error, the file normally keeps its old
/// content. But if the final sync of the directory fails, the file already has the new content.
pub fn write(path: &Path, content: &[u8], survives: Survives) -> io::Result<()> {
    write_with(path, survives, |file| file.write_all(content))
}

/// Like [`write()`], for content that is too large to be held in memory.
pub fn write_with(
    path: &Path,
    survives: Survives,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some((folder, name)) = path.parent().zip(path.file_name()) else {
        return Err(io::ErrorKind::IsADirectory.into());
    };
    let dir = open(folder, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    disk::remove_leftovers(dir.as_fd(), folder);

    let (mut temporary, mut file) = Temporary::file(dir.as_fd(), Mode::S_IRUSR | Mode::S_IWUSR)?;
    fill(&mut file)?;
    let mut places = Places::default();
    if survives == Survives::PowerFailure {
        temporary.sync(&file)?;
        places.add_content(folder);
    }
    drop(file);
    temporary.put(Path::new(name))?;
    places.sync()
}

/// [`write()`] for content that must survive a power loss.
pub fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, Survives::PowerFailure)
}

/// Removes a file if it exists, so that no power loss brings it back.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        removed => removed?,
    }
    let mut places = Places::default();
    places.add_content(path);
    places.sync()
}

/// Removes the temporary files of earlier agents from the state directory and two levels below.
pub fn remove_leftovers(state_dir: &Path) {
    let mut open = vec![(state_dir.to_owned(), 0)];
    while let Some((folder, depth)) = open.pop() {
        for entry in folder.read_dir().into_iter().flatten().flatten() {
            if disk::is_leftover(&entry.file_name()) {
                drop(std::fs::remove_file(entry.path()));
            } else if depth < 2 && entry.file_type().is_ok_and(|it| it.is_dir()) {
                open.push((entry.path(), depth + 1));
            }
        }
    }
}

/// Calls [`write()`] on a separate thread, so that the async runtime is not blocked.
///
/// # Errors
/// Fails in the same cases as [`write()`].
pub async fn write_from_task(path: &Path, content: Vec<u8>, survives: Survives) -> io::Result<()> {
    let path = path.to_owned();
    let written = task::spawn_blocking(move || write(&path, &content, survives));
    written.await.unwrap_or_else(|failure| Err(io::Error::other(failure)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn file_is_replaced_and_private_whatever_was_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("heard");
        std::fs::write(dir.path().join(".quorate-ffffff0000abcdef"), "of a killed agent").unwrap();
        for (content, survives) in [("a", Survives::Restart), ("b", Survives::PowerFailure)] {
            write(&path, content.as_bytes(), survives).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }
}
