//! Writes whole files. The new content goes to a temporary file, and that file then replaces the
//! original. This module also chooses the path of a resource's state file, which holds data that
//! must survive a restart.
//!
//! A write fails if the path holds anything other than a regular file. For example, a write to a
//! symbolic link changes neither the link nor its target.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::openat;
use nix::sys::stat::Mode;
use sha2::{Digest, Sha256};

use super::attributes::{Capabilities, carry};
use super::confine::ConfinedPath;
use super::directory::{OpenDirectory, reading, umask};
use super::obstacle::remedy;
use super::selinux;
use quorate_base::disk::{CHANGES, Temporary};
use quorate_base::ident::ResourceId;
pub use quorate_base::state_file;
use quorate_base::task;

/// The bits of a mode that are permissions.
const MODE_MASK: u32 = 0o7777;

/// How many bytes [`Comparison`] reads from the existing file at a time.
const CHUNK: usize = 64 << 10;

/// Opens a regular file for reading. Returns `None` if there is no file. The error is a message for
/// the user.
pub fn open<'a>(at: impl Into<ConfinedPath<'a>>) -> Result<Option<File>, String> {
    let at = at.into();
    open_in(OpenDirectory::to(at), at.path)
}

/// Like [`open`], for a caller that has tried to open the directory of `path` itself.
pub fn open_in(
    directory: io::Result<OpenDirectory<'_>>,
    path: &Path,
) -> Result<Option<File>, String> {
    let shown = path.display();
    let opened = directory.and_then(|way| open_at(&way));
    let file = match opened {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.raw_os_error() == Some(Errno::ELOOP as i32) => {
            return Err(format!(
                "{shown} is a symbolic link; use the path of the link's target instead"
            ));
        }
        Err(error) => return Err(format!("cannot read {shown}: {}", reason(&error))),
    };
    match file.metadata() {
        Ok(found) if found.is_file() => Ok(Some(file)),
        Ok(_) => Err(format!("{shown} is not a regular file; remove it, or name another path")),
        Err(error) => Err(format!("cannot access {shown}: {}", reason(&error))),
    }
}

fn open_at(way: &OpenDirectory<'_>) -> io::Result<File> {
    Ok(File::from(openat(way.dir(), way.name(), reading(), Mode::empty())?))
}

/// Replaces the file at the path `at` with the data that `fill` writes. The new file keeps the
/// owner and mode of the old one. If there was no old file, the new file gets `mode`. The error is
/// a message for the user.
pub fn replace<'a>(
    at: impl Into<ConfinedPath<'a>>,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), String> {
    let at = at.into();
    let old = open(at)?;
    let new = NewFile { mode, owner: None };
    let write = |directory| replace_in(&directory, old.as_ref(), new, fill, |_| Ok(()));
    OpenDirectory::to(at).and_then(write).map_err(|error| explain(at.path, &error))
}

/// The properties of a file that replaces no older one.
#[derive(Clone, Copy, Debug)]
pub struct NewFile {
    pub mode: u32,
    /// The user and the group. The default is the agent's.
    pub owner: Option<(u32, u32)>,
}

/// Like [`replace`], in an open directory. The file takes its owner and mode from `old`. The
/// closure `last` gets the temporary name just before the rename. If it fails, the old file stays.
pub fn replace_in(
    directory: &OpenDirectory<'_>,
    old: Option<&File>,
    NewFile { mode, owner }: NewFile,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
    last: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let first = Mode::from_bits_truncate(if old.is_some() { 0o600 } else { mode });
    let (mut temporary, mut file) = Temporary::file(directory.dir(), first)?;
    let mut capabilities = Capabilities::default();
    match old {
        Some(old) => capabilities = carry(old, &file)?,
        // The new file was created with `mode`, but the umask may have cleared some of those bits.
        // If the umask explains the file's actual permissions, restore the cleared bits. Otherwise,
        // the permissions come from the directory's default ACL and stay unchanged.
        None if file.metadata()?.mode() & MODE_MASK == mode & !umask() => {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        None => {}
    }
    if old.is_none() {
        selinux::label_file(directory.dir(), directory.name(), &file);
    }
    fill(&mut file)?;
    match (old, owner) {
        (Some(old), _) => keep(&old.metadata()?, &file)?,
        (None, Some((uid, gid))) => fchown(&file, Some(uid), Some(gid))?,
        (None, None) => {}
    }
    capabilities.put_on(&file)?;
    temporary.sync(&file)?;
    last(&temporary.name)?;
    temporary.put(directory.name())
}

/// Returns a note for the user if the replaced file had other hard links.
pub fn unlinked(has_other_names: bool) -> &'static str {
    if has_other_names { " (other hard links to the file keep the old content)" } else { "" }
}

/// Gives a new file the owner and mode of the old one. The owner is set first, because changing it
/// clears the set-id bits.
fn keep(old: &fs::Metadata, new: &File) -> io::Result<()> {
    let now = new.metadata()?;
    let uid = (old.uid() != now.uid()).then(|| old.uid());
    let gid = (old.gid() != now.gid()).then(|| old.gid());
    if uid.is_some() || gid.is_some() {
        fchown(new, uid, gid)?;
    }
    new.set_permissions(Permissions::from_mode(old.mode() & MODE_MASK))
}

/// The error message for a failed write, with advice on how to fix the cause.
pub fn explain(path: &Path, error: &io::Error) -> String {
    let hint = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => {
            let parent = path.parent().unwrap_or(path).display();
            format!("; create the directory {parent}/, or declare it as a file resource")
        }
        _ => remedy(path, error),
    };
    format!("cannot write {}: {}{hint}", path.display(), reason(error))
}

/// The system's error text without the error number that the standard library appends.
pub fn reason(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(code) => Errno::from_raw(code).desc().to_lowercase(),
        None => error.to_string(),
    }
}

/// A writer that compares its input with a file, without keeping either in memory.
pub struct Comparison {
    old: File,
    same: bool,
    buffer: Vec<u8>,
}

impl Comparison {
    pub fn with(old: File) -> Self {
        Comparison { old, same: true, buffer: vec![0; CHUNK] }
    }

    /// Ends the comparison. Returns true if the file contains exactly the bytes that this writer
    /// has received.
    pub fn finish(mut self) -> io::Result<bool> {
        Ok(self.same && self.old.read(&mut [0])? == 0)
    }
}

impl Write for Comparison {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(CHUNK)];
        if self.same {
            let old = &mut self.buffer[..part.len()];
            self.same = match self.old.read_exact(old) {
                Ok(()) => old == part,
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => false,
                Err(error) => return Err(error),
            };
        }
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs file operations on the thread pool for blocking work.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let done = task::spawn_blocking(work).await;
    done.map_err(|error| format!("internal error while accessing the file: {error}"))?
}

/// The state file of a resource. It holds the data that must survive a restart. The file name is a
/// digest of the resource name, because resource names may be long and contain any character.
pub fn state_file(state_dir: &Path, id: &ResourceId) -> PathBuf {
    let digest = Sha256::digest(id.name().as_bytes());
    let name = hex::encode(digest);
    state_dir.join("kinds").join(id.kind()).join(name)
}

/// Writes the state file of a resource, after the changes that it may describe. Only the agent's
/// user can read the file. The error is a message for the user.
pub fn write_state(path: &Path, bytes: &[u8]) -> Result<(), String> {
    if let Some(parent) = path.parent() {
        let mut builder = fs::DirBuilder::new();
        let made = builder.recursive(true).mode(0o700).create(parent);
        made.map_err(|error| format!("cannot create {}: {}", parent.display(), reason(&error)))?;
    }
    await_changes()?;
    state_file::write_durably(path, bytes).map_err(|error| explain(path, &error))
}

/// Waits until the changes so far are on the disk. The error is a message for the user.
pub fn await_changes() -> Result<(), String> {
    CHANGES.flush().map_err(|error| format!("cannot sync a change to disk: {}", reason(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_equal_only_with_equal_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let long = vec![7; 3 * CHUNK + 1];
        for (old, new, same) in [
            (&b"abc"[..], &b"abc"[..], true),
            (b"abc", b"abd", false),
            (b"abcd", b"abc", false),
            (b"abc", b"abcd", false),
            (b"", b"", true),
            (&long, &long, true),
            (&long, &long[1..], false),
        ] {
            fs::write(&path, old).unwrap();
            let mut comparison = Comparison::with(open(&path).unwrap().unwrap());
            comparison.write_all(new).unwrap();
            assert_eq!(comparison.finish().unwrap(), same, "{} {}", old.len(), new.len());
        }
    }

    #[test]
    fn replacement_keeps_mode_and_failure_keeps_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        replace(&path, 0o600, |file| file.write_all(b"one")).unwrap();
        let mode = || fs::metadata(&path).unwrap().mode() & MODE_MASK;
        assert_eq!(mode(), 0o600);
        fs::set_permissions(&path, Permissions::from_mode(0o2751)).unwrap();
        replace(&path, 0o600, |file| file.write_all(b"two")).unwrap();
        assert_eq!((mode(), fs::read(&path).unwrap()), (0o2751, b"two".to_vec()));
        let half = |file: &mut File| {
            file.write_all(b"half")?;
            Err(io::Error::from(ErrorKind::StorageFull))
        };
        assert!(replace(&path, 0o600, half).unwrap_err().ends_with("; free some disk space"));
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left over");
    }

    #[test]
    fn old_file_stays_if_the_last_check_before_the_move_fails() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, "old").unwrap();
        let refuse = |_: &Path| {
            let contents = fs::read_dir(dir.path())?.map(|entry| fs::read(entry.unwrap().path()));
            let mut contents: Vec<Vec<u8>> = contents.collect::<io::Result<_>>()?;
            contents.sort();
            assert_eq!(contents, [b"new", b"old"]);
            Err(io::Error::other("changed by others"))
        };
        let directory = OpenDirectory::to(&path).unwrap();
        let new = NewFile { mode: 0o600, owner: None };
        let error = replace_in(&directory, None, new, |file| file.write_all(b"new"), refuse);
        assert_eq!(error.unwrap_err().to_string(), "changed by others");
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "nothing is left over");
    }

    #[test]
    fn links_and_special_files_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("/etc/passwd", &link).unwrap();
        assert!(replace(&link, 0o600, |_| Ok(())).unwrap_err().contains("is a symbolic link"));
        let error = replace(dir.path(), 0o600, |_| Ok(())).unwrap_err();
        assert!(error.contains("is not a regular file"), "{error}");
        let deep = dir.path().join("no/f");
        let error = replace(&deep, 0o600, |_| Ok(())).unwrap_err();
        assert!(error.contains("/no/, or declare it as a file resource"), "{error}");
    }

    #[test]
    fn state_of_any_name_has_a_short_private_place() {
        let dir = tempfile::tempdir().unwrap();
        let id = ResourceId::new("password", "../../x/".repeat(300).as_str());
        let path = state_file(dir.path(), &id);
        write_state(&path, b"secret").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & MODE_MASK, 0o600);
        assert_eq!(fs::metadata(path.parent().unwrap()).unwrap().mode() & MODE_MASK, 0o700);
    }
}
