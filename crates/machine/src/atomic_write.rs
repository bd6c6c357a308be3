//! Replaces a whole file atomically, so that a reader sees either the old or the new content. Only
//! a file that is a mount point is overwritten in place.
//!
//! The new content is written to a temporary file in the same directory, which is then synced and
//! renamed. Kinds call [`replace`] once they know that a file must change. A [`ConfinedPath`] is a
//! path that may be restricted to one directory, for a resource that another host has exported.
//! An [`OpenDirectory`] is a handle to the parent directory of a path, plus the file's name in it.
//!
//! A write fails if the path holds anything other than a regular file. For example, a write to a
//! symbolic link changes neither the link nor its target. Errors of type `String` are messages for
//! the user.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::openat;
use nix::sys::stat::Mode;

use super::attributes::{self, Capabilities};
use super::confine::ConfinedPath;
use super::directory::{OpenDirectory, read_only_flags, umask};
use super::obstacle::remedy;
use super::os_error::reason;
use super::permissions::MODE_MASK;
use super::selinux;
use quorate_base::disk::Temporary;

/// The mode and owner of a file that replaces no older one.
#[derive(Clone, Copy, Debug)]
pub struct NewFile {
    pub mode: u32,
    /// The user ID and the group ID. The default is the agent's.
    pub owner: Option<(u32, u32)>,
}

/// Replaces the file at `target` with the data that `write_content` writes. The new file keeps the
/// owner and mode of the old one. If there was no old file, the new file gets `mode`.
pub fn replace<'a>(
    target: impl Into<ConfinedPath<'a>>,
    mode: u32,
    write_content: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), String> {
    let target = target.into();
    let explain_error = |error: io::Error| explain(target.path, &error);

    let old_file = open(target)?;
    let directory = OpenDirectory::to(target).map_err(explain_error)?;
    let defaults = NewFile { mode, owner: None };
    let accept_any_file = |_: &Path| Ok(());
    replace_in(&directory, old_file.as_ref(), defaults, write_content, accept_any_file)
        .map_err(explain_error)
}

/// Like [`replace`], in an open directory. The file takes its owner and mode from `old_file`, or
/// else from `defaults`. `before_rename` gets the temporary name, and can still reject the new
/// file. After an error up to that point, the old file stays and the temporary one is removed.
pub fn replace_in(
    directory: &OpenDirectory<'_>,
    old_file: Option<&File>,
    defaults: NewFile,
    write_content: impl FnOnce(&mut File) -> io::Result<()>,
    before_rename: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    // A replacement is private until it gets the owner and mode of the old file.
    let initial_mode = if old_file.is_some() { 0o600 } else { defaults.mode };
    let (mut temporary, mut file) =
        Temporary::file(directory.dir(), Mode::from_bits_truncate(initial_mode))?;

    // The extended attributes, such as ACLs, are copied now. Only the file capabilities (see
    // `setcap`) are held back until the end.
    let capabilities = match old_file {
        Some(old_file) => attributes::copy_extended(old_file, &file)?,
        None => {
            undo_umask(&file, defaults.mode)?;
            selinux::label_file(directory.dir(), directory.name(), &file);
            Capabilities::default()
        }
    };

    write_content(&mut file)?;

    if let Some(old_file) = old_file {
        copy_owner_and_mode(&old_file.metadata()?, &file)?;
    } else if let Some((uid, gid)) = defaults.owner {
        fchown(&file, Some(uid), Some(gid))?;
    }
    // Capabilities come last, because the kernel clears them at a write or a change of owner.
    capabilities.put_on(&file)?;

    // Without the sync, a power failure could leave an empty file under the final name.
    temporary.sync(&file)?;
    before_rename(&temporary.name)?;

    // This is the atomic rename to the final name.
    temporary.put(directory.name())
}

/// Restores the bits of `mode` that the umask has cleared when `file` was created. If the umask
/// does not explain the file's permissions, they come from the directory's default ACL, and stay.
fn undo_umask(file: &File, mode: u32) -> io::Result<()> {
    let actual_mode = file.metadata()?.mode() & MODE_MASK;
    if actual_mode == mode & !umask() {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}

fn copy_owner_and_mode(old: &fs::Metadata, file: &File) -> io::Result<()> {
    // The owner is set first, because changing it clears the setuid and setgid bits.
    let current = file.metadata()?;
    let new_uid = (old.uid() != current.uid()).then_some(old.uid());
    let new_gid = (old.gid() != current.gid()).then_some(old.gid());
    if new_uid.is_some() || new_gid.is_some() {
        fchown(file, new_uid, new_gid)?;
    }

    file.set_permissions(Permissions::from_mode(old.mode() & MODE_MASK))
}

/// Opens a regular file for reading. Returns `None` if there is no file.
pub fn open<'a>(target: impl Into<ConfinedPath<'a>>) -> Result<Option<File>, String> {
    let target = target.into();
    open_in(OpenDirectory::to(target), target.path)
}

/// Like [`open`], for a caller that has tried to open the directory of `path` itself.
pub fn open_in(
    directory: io::Result<OpenDirectory<'_>>,
    path: &Path,
) -> Result<Option<File>, String> {
    let path = path.display();
    let file = match directory.and_then(|directory| open_without_following(&directory)) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) if error.raw_os_error() == Some(Errno::ELOOP as i32) => {
            return Err(format!(
                "{path} is a symbolic link; use the path of the link's target instead"
            ));
        }
        Err(error) => return Err(format!("cannot read {path}: {}", reason(&error))),
    };

    match file.metadata() {
        Ok(metadata) if metadata.is_file() => Ok(Some(file)),
        Ok(_) => Err(format!("{path} is not a regular file; remove it, or name another path")),
        Err(error) => Err(format!("cannot access {path}: {}", reason(&error))),
    }
}

/// Opens the file that `directory` names. Fails with `ELOOP` if that is a symbolic link.
fn open_without_following(directory: &OpenDirectory<'_>) -> io::Result<File> {
    let read_only_flags = read_only_flags();
    let descriptor = openat(directory.dir(), directory.name(), read_only_flags, Mode::empty())?;
    Ok(File::from(descriptor))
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

/// Returns a note for the user if the replaced file had other hard links.
pub fn hard_link_note(has_other_names: bool) -> &'static str {
    if has_other_names { " (other hard links to the file keep the old content)" } else { "" }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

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
}
