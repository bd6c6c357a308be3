//! Checks and changes one directory entry, with as few system calls as possible.
//!
//! If the entry is a symbolic link, the link is not followed. Content is written to a temporary
//! file in the same directory. The complete file is then renamed into place.

use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{
    FileStat, Mode, SFlag, UtimensatFlags, fstat, fstatat, futimens, mkdirat, utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchownat, unlinkat};
use thiserror::Error;
use tokio_util::sync::CancellationToken;

use super::privacy;
use crate::shared::http::download::Download;
use quorate_base::disk::{Survives, Temporary, unnamed};
use quorate_machine::attributes::{Capabilities, ExtendedAttributes, carry_from};
use quorate_machine::cancellation::fail_if_cancelled;
use quorate_machine::directory::{
    self, OTHERS_WRITE, OpenDirectory, passage, read_only_flags, umask,
};
use quorate_machine::free_space::DiskFull;
use quorate_machine::own_moves::MoveAnnouncer;
use quorate_machine::permissions::{
    Attributes, Ids, MODE_MASK, WantedPermissions, with_existing_defaults,
};
use quorate_machine::selinux;

/// The number of bytes compared at a time.
const COMPARE_CHUNK: usize = 64 << 10;

/// The mode `rwxr-xr-x`: everyone may read and execute, but only the owner may write.
const OTHERS_READ: u32 = 0o755;

/// The number of bytes to copy between two checks for cancellation.
const COPY_CHUNK: u64 = 8 << 20;

/// The unit in which the system reports the disk usage of a file, in bytes.
const BLOCK: u64 = 512;

/// The umask for new files without a declared mode.
const USUAL_MASK: u32 = 0o022;

/// A file larger than this number of bytes is first copied to an unnamed file (`O_TMPFILE`). If the
/// agent is killed while copying, no partial file remains.
const LONG: u64 = 1 << 20;

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

/// The file type of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    File,
    Directory,
    Link,
    Special,
}

/// The metadata of a directory entry, from one `fstatat` call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryInfo {
    pub(crate) sort: EntryKind,
    pub(crate) attributes: Attributes,
    pub(crate) bytes: u64,
    /// The device and inode numbers.
    pub(crate) identity: (u64, u64),
    /// Whether there are other hard links to it.
    pub(crate) has_other_names: bool,
    /// When the content was last changed, in nanoseconds since 1970.
    pub(crate) modified: i64,
    /// The same for the inode.
    pub(crate) changed: i64,
}

impl EntryInfo {
    pub(crate) fn of_file(file: &File) -> io::Result<EntryInfo> {
        Ok(EntryInfo::of(&fstat(file)?))
    }

    fn of(found: &FileStat) -> EntryInfo {
        let sort = match SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT {
            SFlag::S_IFREG => EntryKind::File,
            SFlag::S_IFDIR => EntryKind::Directory,
            SFlag::S_IFLNK => EntryKind::Link,
            _ => EntryKind::Special,
        };
        let attributes =
            Attributes { uid: found.st_uid, gid: found.st_gid, mode: found.st_mode & MODE_MASK };
        let bytes = found.st_size.try_into().unwrap_or_default();
        let identity = (found.st_dev, found.st_ino);
        EntryInfo {
            sort,
            attributes,
            bytes,
            identity,
            has_other_names: found.st_nlink > 1,
            modified: nanoseconds(found.st_mtime, found.st_mtime_nsec),
            changed: nanoseconds(found.st_ctime, found.st_ctime_nsec),
        }
    }
}

/// A time as one number, which reaches until the year 2262.
pub(crate) fn nanoseconds(seconds: i64, fraction: i64) -> i64 {
    seconds.saturating_mul(NANOSECONDS_PER_SECOND).saturating_add(fraction)
}

fn time_spec(time: i64) -> TimeSpec {
    TimeSpec::new(time.div_euclid(NANOSECONDS_PER_SECOND), time.rem_euclid(NANOSECONDS_PER_SECOND))
}

/// Sets [`EntryInfo::modified`] of an open file.
pub(crate) fn set_file_time(file: &File, modified: i64) -> io::Result<()> {
    Ok(futimens(file, &TimeSpec::UTIME_OMIT, &time_spec(modified))?)
}

/// The new content of a file.
pub(crate) enum Filling<'a> {
    Bytes(&'a [u8]),
    Download(&'a Download, &'a CancellationToken),
    /// The data of an open file, from its current position to its end. The length of this data must
    /// equal the field `bytes`.
    File {
        file: &'a mut File,
        bytes: u64,
        cancel: &'a CancellationToken,
    },
}

/// The error for a source file that yields more or fewer bytes than `stat` reported. This happens,
/// for example, if the file changes while it is copied.
#[derive(Debug, Error)]
#[error(
    "the source is longer or shorter than its reported size. If it is still changing, try again. \
     For a source in /proc or /sys, use `exec` instead"
)]
pub(crate) struct Unsteady;

impl Unsteady {
    /// Whether `error` wraps an [`Unsteady`].
    pub(crate) fn is(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Unsteady>())
    }
}

/// A name in an open directory, or an absolute path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirEntry<'a> {
    dir: BorrowedFd<'a>,
    name: &'a Path,
}

impl<'a> DirEntry<'a> {
    /// Creates an entry that borrows the directory handle and the file name from an
    /// [`OpenDirectory`].
    pub(crate) fn of(way: &'a OpenDirectory<'_>) -> Self {
        DirEntry { dir: way.dir(), name: way.name() }
    }

    /// The entry called `name` in the open directory `dir`. The entry stays valid even if the
    /// directory is moved.
    pub(crate) fn within(dir: BorrowedFd<'a>, name: &'a Path) -> Self {
        DirEntry { dir, name }
    }

    /// The metadata of this entry. `None` if the entry or its directory is missing.
    pub(crate) fn look(&self) -> io::Result<Option<EntryInfo>> {
        match fstatat(self.dir, self.name, AtFlags::AT_SYMLINK_NOFOLLOW) {
            Ok(found) => Ok(Some(EntryInfo::of(&found))),
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens this entry for reading. Does not block even if another program has just replaced the
    /// file with a named pipe.
    pub(crate) fn open(&self) -> io::Result<File> {
        Ok(File::from(openat(self.dir, self.name, read_only_flags(), Mode::empty())?))
    }

    /// Opens this entry as a directory, with `O_PATH`.
    pub(crate) fn enter(&self) -> io::Result<OwnedFd> {
        let flags = passage() | OFlag::O_NOFOLLOW;
        Ok(openat(self.dir, self.name, flags, Mode::empty())?)
    }

    /// Opens this very entry with `O_PATH`, whatever its type.
    pub(crate) fn handle(&self) -> io::Result<File> {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        Ok(File::from(openat(self.dir, self.name, flags, Mode::empty())?))
    }

    /// Whether this directory is empty.
    pub(crate) fn is_empty(&self) -> io::Result<bool> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let mut dir = Dir::from_fd(openat(self.dir, self.name, flags, Mode::empty())?)?;
        for entry in dir.iter() {
            if !matches!(entry?.file_name().to_bytes(), b"." | b"..") {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the file has exactly this content. The caller has already compared the sizes.
    pub(crate) fn holds(&self, content: &[u8]) -> io::Result<bool> {
        if content.is_empty() {
            return Ok(true);
        }
        let mut file = self.open()?;
        let mut buffer = vec![0; COMPARE_CHUNK.min(content.len() + 1)];
        let mut rest = content;
        loop {
            let read = read(&mut file, &mut buffer)?;
            let Some(after) = rest.strip_prefix(&buffer[..read]) else { return Ok(false) };
            // A read that does not fill the buffer has reached the end of the file.
            if read == 0 || (after.is_empty() && read < buffer.len()) {
                return Ok(after.is_empty());
            }
            rest = after;
        }
    }

    /// Whether the file has the same content as `other`. The parameter `bytes` is the size that
    /// `stat` reported for both files. Fails if `other` yields more or less data than that, as
    /// files in `/proc` do.
    pub(crate) fn equals(
        &self,
        other: &mut File,
        bytes: u64,
        cancel: &CancellationToken,
    ) -> io::Result<bool> {
        if bytes == 0 {
            return ends(other).map(|()| true);
        }
        let mut file = self.open()?;
        let chunk = usize::try_from(bytes).map_or(COMPARE_CHUNK, |all| COMPARE_CHUNK.min(all + 1));
        let (mut ours, mut theirs) = (vec![0; chunk], vec![0; chunk]);
        let mut left = bytes;
        while left > 0 {
            fail_if_cancelled(cancel)?;
            let part = usize::try_from(left).map_or(chunk, |left| chunk.min(left));
            let mine = fill(&mut file, &mut ours[..part])?;
            let theirs_filled = fill(other, &mut theirs[..part])?;
            if theirs_filled < part {
                return Err(io::Error::other(Unsteady));
            }
            if ours[..mine] != theirs[..part] {
                return Ok(false);
            }
            left -= part as u64;
        }
        ends(other).map(|()| true)
    }

    /// The target of this symbolic link.
    pub(crate) fn target(&self) -> io::Result<OsString> {
        Ok(readlinkat(self.dir, self.name)?)
    }

    /// Writes a temporary file and renames it over this entry. The entry must not be a directory at
    /// the time of the rename. To remove a directory that is in the way, use the callback `room`,
    /// which gets the temporary name just before the rename.
    ///
    /// Set the parameter `new` to false if a file already exists here. `survives` concerns only the
    /// content of a new file.
    pub(crate) fn replace(
        &self,
        filling: Filling<'_>,
        rights: WantedPermissions,
        (new, survives): (bool, Survives),
        room: impl FnOnce(&Path) -> io::Result<()>,
        mover: &MoveAnnouncer,
    ) -> io::Result<()> {
        // No later run could tell that a download without a checksum is incomplete.
        let is_download = matches!(filling, Filling::Download(..));
        let (mut temporary, file) = self.draft(filling, rights, new)?;
        if !new || is_download || survives == Survives::PowerFailure {
            temporary.sync(&file)?;
        }
        drop(file);
        room(&temporary.name)?;
        let name = temporary.name.clone();
        let put = || temporary.put(self.name);
        if is_ours_alone(rights) { mover.announced(&name, put) } else { put() }
    }

    /// Like [`DirEntry::replace`], for a file that returns with its old attributes.
    pub(super) fn put_back(
        &self,
        filling: Filling<'_>,
        (attributes, extended): (Attributes, &ExtendedAttributes),
        room: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_new = self.look()?.is_none_or(|seen| seen.sort != EntryKind::File);
        // Without its ACL, the mode would let the file's group in.
        let closed =
            WantedPermissions { mode: Some(privacy::OWNER_ONLY), ..WantedPermissions::default() };
        let (mut temporary, file) =
            self.draft(filling, with_existing_defaults(attributes, closed), is_new)?;
        // Version 0.10 has recorded none, so those of the present file are the best guess.
        if is_new || !extended.is_empty() {
            extended.put_on(&file)?;
        }
        file.set_permissions(Permissions::from_mode(attributes.mode))?;

        temporary.sync(&file)?;
        drop(file);
        room(&temporary.name)?;
        temporary.put(self.name)
    }

    /// Writes the temporary file for this entry. Unless it is `new`, it gets the extended
    /// attributes of the present file.
    pub(crate) fn draft(
        &self,
        filling: Filling<'_>,
        rights: WantedPermissions,
        new: bool,
    ) -> io::Result<(Temporary<'a>, File)> {
        let first = first_mode(rights, new);
        let long = matches!(&filling, Filling::File { bytes, .. } if *bytes > LONG)
            || matches!(filling, Filling::Download(..));
        let (temporary, mut file) = match long.then(|| unnamed(self.dir, first)).flatten() {
            Some(file) => (None, file),
            None => {
                let (temporary, file) = Temporary::file(self.dir, first)?;
                (Some(temporary), file)
            }
        };
        let mut capabilities = Capabilities::default();
        if new {
            selinux::label_file(self.dir, self.name, &file);
        } else {
            capabilities = carry_from(self.dir, self.name, &file)?;
        }
        let filled = match filling {
            Filling::Bytes(content) => file
                .write_all(content)
                .map_err(|error| DiskFull::needing(content.len() as u64, error)),
            Filling::Download(download, cancel) => download.write_to(&mut file, cancel),
            Filling::File { file: source, bytes, cancel } => {
                copy_with_holes(source, &mut file, bytes, cancel).map_err(|error| {
                    // The copy has the holes of its source.
                    let space = source.metadata().map_or(0, |found| found.blocks() * BLOCK);
                    DiskFull::needing(space.min(bytes), error)
                })
            }
        };
        filled.map_err(|error| DiskFull::measured(&file, error))?;
        finish(&file, rights, first)?;
        capabilities.put_on(&file)?;
        Ok((temporary.map_or_else(|| Temporary::of(self.dir, &file), Ok)?, file))
    }

    /// Replaces this entry with a temporary file in its directory, whose content is on the disk.
    pub(crate) fn put_synced(&self, temporary: PathBuf) -> io::Result<()> {
        Temporary::of_batch(self.dir, temporary).put(self.name)
    }

    /// Sets [`EntryInfo::modified`]. For a link, this affects the link itself.
    pub(crate) fn set_time(&self, modified: i64) -> io::Result<()> {
        let flags = UtimensatFlags::NoFollowSymlink;
        Ok(utimensat(self.dir, self.name, &TimeSpec::UTIME_OMIT, &time_spec(modified), flags)?)
    }

    /// Replaces this entry with a symbolic link. The entry must not be a directory.
    pub(crate) fn link(
        &self,
        target: &Path,
        ids: Ids,
        room: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let temporary = Temporary::link(self.dir, target)?;
        selinux::label_entry(self.dir, self.name, &temporary.name)?;
        DirEntry { dir: self.dir, name: &temporary.name }.chown(ids)?;
        room()?;
        temporary.put(self.name)
    }

    /// Creates an empty file. Fails if the entry exists.
    pub(crate) fn make_file(&self, ids: Ids, mode: Option<u32>) -> io::Result<()> {
        let rights = WantedPermissions { ids, mode };
        let first = first_mode(rights, true);
        let flags = OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        let file = File::from(openat(self.dir, self.name, flags, first)?);
        selinux::label_file(self.dir, self.name, &file);
        finish(&file, rights, first)
    }

    /// Creates a directory. Fails if the entry exists.
    pub(crate) fn make_directory(&self, ids: Ids, mode: Option<u32>) -> io::Result<()> {
        // A copy gives an existing path no new readers, so a crash must not leave it without them.
        // Only a group that is not yet the right one has to wait.
        let first = Mode::from_bits_truncate(match mode {
            None => 0o777,
            Some(mode) if ids.gid.is_some() && privacy::is_private(mode) => 0o700,
            Some(mode) => 0o700 | (mode & OTHERS_READ),
        });
        mkdirat(self.dir, self.name, first)?;
        selinux::label_entry(self.dir, self.name, self.name)?;
        self.chown(ids)?;
        let found = || Ok(fstatat(self.dir, self.name, AtFlags::AT_SYMLINK_NOFOLLOW)?.st_mode);
        let mode =
            mode.map_or_else(|| mode_under_usual_umask(first, found), |mode| Ok(Some(mode)))?;
        mode.map_or(Ok(()), |mode| self.set_mode(mode))
    }

    /// Changes the owner. For a link, this affects the link itself and not its target.
    pub(crate) fn chown(&self, ids: Ids) -> io::Result<()> {
        if ids == Ids::default() {
            return Ok(());
        }
        let (uid, gid) = (ids.uid.map(Uid::from_raw), ids.gid.map(Gid::from_raw));
        fchownat(self.dir, self.name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let found = fstatat(self.dir, self.name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        let same = |wanted: Option<u32>, found| wanted.is_none_or(|wanted| wanted == found);
        ensure_stored("owner or group", same(ids.uid, found.st_uid) && same(ids.gid, found.st_gid))
    }

    /// Sets the mode of this entry, which must not be a link. The entry is opened with `O_PATH`,
    /// which needs no read permission. `fchmod` fails on such a handle, so the mode is set through
    /// `/proc/self/fd`. That path refers to exactly the opened inode.
    pub(crate) fn set_mode(&self, mode: u32) -> io::Result<()> {
        let handle = self.handle()?;
        if handle.metadata()?.is_symlink() {
            return Err(Errno::ELOOP.into());
        }
        let inode = format!("/proc/self/fd/{}", handle.as_raw_fd());
        fs::set_permissions(inode, Permissions::from_mode(mode & MODE_MASK))?;
        ensure_stored("mode", handle.metadata()?.mode() & MODE_MASK == mode & MODE_MASK)
    }

    /// Removes this entry, which must not be a directory.
    pub(crate) fn remove_file(&self) -> io::Result<()> {
        Ok(unlinkat(self.dir, self.name, UnlinkatFlags::NoRemoveDir)?)
    }

    /// Removes an empty directory.
    pub(crate) fn remove_directory(&self) -> io::Result<()> {
        Ok(unlinkat(self.dir, self.name, UnlinkatFlags::RemoveDir)?)
    }
}

/// Opens a file as the source of a copy. The caller must check that the result is a regular file.
///
/// Only trusted symbolic links are followed, such as links owned by root. The module [`directory`]
/// has the exact rules.
pub(crate) fn open_source(path: &Path) -> io::Result<(File, fs::Metadata)> {
    let file = directory::file(path)?;
    let found = file.metadata()?;
    Ok((file, found))
}

/// Whether only root or the agent's user can write to a file with this owner and mode.
///
/// The agent writes a file under a temporary name and then renames it. The rename causes an inotify
/// event. If this function returns true, the agent can ignore that event. If it returns false,
/// another user may have written to the temporary file. The event must then trigger a new check of
/// the file.
pub(crate) fn is_ours_alone(rights: WantedPermissions) -> bool {
    let ours = |owner| owner == 0 || owner == Uid::effective().as_raw();
    rights.ids.uid.is_none_or(ours) && rights.mode.is_some_and(|mode| mode & OTHERS_WRITE == 0)
}

/// Fails if the file system accepted a new owner or mode, but did not store it. The parameter
/// `same` says whether the stored value equals the wanted one. Without this check, the resource
/// would repeat the change forever.
pub(crate) fn ensure_stored(what: &str, same: bool) -> io::Result<()> {
    if same {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "the file system ignored the new {what}; choose a value that this file system supports, \
         or do not set the {what}"
    )))
}

/// Copies the rest of the file `from` into the file `to`. The copy starts at the current read
/// position. The remaining data must be exactly `bytes` long, or the function fails. Holes in a
/// sparse file are preserved.
pub(crate) fn copy_with_holes(
    from: &mut File,
    to: &mut File,
    bytes: u64,
    cancel: &CancellationToken,
) -> io::Result<()> {
    let about = from.metadata()?;
    let has_holes = about.is_file() && about.blocks() * BLOCK < about.len();
    let mut left = bytes;
    while left > 0 {
        fail_if_cancelled(cancel)?;
        let mut part = left.min(COPY_CHUNK);
        if has_holes {
            let (hole, data) = measure_section(from, left)?;
            if hole > 0 {
                let length = to.seek(SeekFrom::Current(hole.cast_signed()))?;
                to.set_len(length)?;
                left -= hole;
                continue;
            }
            part = part.min(data);
        }
        let copied = io::copy(&mut Read::by_ref(from).take(part), to)?;
        if copied == 0 {
            return Err(io::Error::other(Unsteady));
        }
        left -= copied;
    }
    ends(from)
}

/// Measures the next section of a sparse file. The parameter `left` is the maximum length, in
/// bytes. For a hole, seeks past it and returns `(length, 0)`. For data, returns `(0, length)`.
fn measure_section(file: &mut File, left: u64) -> io::Result<(u64, u64)> {
    let start = file.stream_position()?;
    let end = start + left;
    let seek = |to| match rustix::fs::seek(&*file, to) {
        // `ENXIO` means that the file has no more data after `start`.
        Err(rustix::io::Errno::NXIO) => Ok(end),
        found => found.map(|found| found.min(end)),
    };
    let data = seek(rustix::fs::SeekFrom::Data(start))?;
    if data > start {
        // The seek skipped some bytes, which normally means a hole in the sparse file. But the seek
        // also skips bytes if the file was truncated during the copy. Check the size to detect that
        // case.
        if file.metadata()?.len() < data {
            return Err(io::Error::other(Unsteady));
        }
        file.seek(SeekFrom::Start(data))?;
        return Ok((data - start, 0));
    }
    let hole = seek(rustix::fs::SeekFrom::Hole(start))?;
    file.seek(SeekFrom::Start(start))?;
    Ok((0, hole - start))
}

/// Fails unless the read position is at the end of the file.
fn ends(file: &mut File) -> io::Result<()> {
    match read(file, &mut [0])? {
        0 => Ok(()),
        _ => Err(io::Error::other(Unsteady)),
    }
}

/// The mode to pass to `open` when creating a file. If the resource wants a specific mode, the file
/// normally starts as 0600. The file then stays private until [`finish`] sets the owner and mode.
///
/// There is one exception, which saves a system call. The file starts with the wanted mode if all
/// of these conditions hold:
///
/// - The file does not replace an existing file.
/// - No particular owner or group is wanted.
/// - The wanted mode has no bits beyond 0755.
fn first_mode(rights: WantedPermissions, new: bool) -> Mode {
    Mode::from_bits_truncate(match rights.mode {
        None => 0o666,
        Some(mode) if new && rights.ids == Ids::default() && mode & !OTHERS_READ == 0 => mode,
        Some(_) => 0o600,
    })
}

/// Gives a newly created file its wanted owner and mode. The parameter `first` is the mode that was
/// passed to `open`. `chown` comes before `chmod`, because `chown` clears the set-id bits.
fn finish(
    file: &File,
    WantedPermissions { ids, mode }: WantedPermissions,
    first: Mode,
) -> io::Result<()> {
    // If the resource sets neither owner nor group, only the mode matters. The file may already
    // have the wanted mode from `open`. Check the actual mode, because the umask or the directory's
    // default ACL may have removed bits.
    let asked = ids == Ids::default() && mode == Some(first.bits());
    if asked && file.metadata()?.mode() & MODE_MASK == first.bits() {
        return Ok(());
    }
    if ids != Ids::default() {
        let now = file.metadata()?;
        let uid = ids.uid.filter(|uid| *uid != now.uid());
        let gid = ids.gid.filter(|gid| *gid != now.gid());
        if uid.is_some() || gid.is_some() {
            fchown(file, uid, gid)?;
        }
    }
    let found = || Ok(file.metadata()?.mode());
    let mode = mode.map_or_else(|| mode_under_usual_umask(first, found), |mode| Ok(Some(mode)))?;
    mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode & MODE_MASK)))
}

/// Computes the mode that a new file or directory would have if the agent's umask were 022. The
/// parameter `first` is the mode that was passed to `open` or `mkdir`. The callback `found` reads
/// the mode that the file or directory has now.
///
/// The caller applies the result with `chmod`. Returns `None` if the umask is already 022, or if a
/// default ACL determined the permissions.
fn mode_under_usual_umask(
    first: Mode,
    found: impl FnOnce() -> io::Result<u32>,
) -> io::Result<Option<u32>> {
    let mask = umask();
    if mask == USUAL_MASK {
        return Ok(None);
    }
    // Keep the existing set-id and sticky bits. A new directory can inherit the set-group-id bit
    // from its parent.
    let found = found()? & MODE_MASK;
    let by_mask = found & 0o777 == first.bits() & !mask;
    Ok(by_mask.then_some((found & !0o777) | (first.bits() & !USUAL_MASK)))
}

fn read(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match file.read(buffer) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Reads until the buffer is full or the file ends.
fn fill(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        let read = read(file, &mut buffer[filled..])?;
        filled += read;
        if read == 0 {
            break;
        }
    }
    Ok(filled)
}

/// The maximum size of the content, in bytes. The size is limited because content is held in
/// memory, and exported content passes through the store.
pub(crate) const CONTENT_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_is_announced_only_for_files_without_other_writers() {
        let us = Uid::effective().as_raw();
        for (uid, mode, alone) in [
            (None, Some(0o644), true),
            (Some(us), Some(0o4755), true),
            (Some(0), Some(0o600), true),
            (Some(us + 1), Some(0o600), false),
            (None, Some(0o664), false),
            (None, Some(0o602), false),
            (None, None, false),
        ] {
            let rights = WantedPermissions { ids: Ids { uid, gid: None }, mode };
            assert_eq!(is_ours_alone(rights), alone, "{rights:?}");
        }
    }

    #[test]
    fn long_copy_gets_its_name_when_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let names = || fs::read_dir(dir.path()).unwrap().count();
        let (from, mut to) = io::pipe().unwrap();
        let half = vec![7; usize::try_from(LONG).unwrap()];
        std::thread::scope(|scope| {
            let copied = scope.spawn(|| {
                let (top, mut source) =
                    (File::open(dir.path()).unwrap(), File::from(OwnedFd::from(from)));
                let place = DirEntry::within(std::os::fd::AsFd::as_fd(&top), Path::new("f"));
                let cancel = CancellationToken::new();
                let filling = Filling::File { file: &mut source, bytes: 2 * LONG, cancel: &cancel };
                let rights = WantedPermissions { ids: Ids::default(), mode: Some(0o640) };
                place.replace(
                    filling,
                    rights,
                    (true, Survives::Restart),
                    |_| Ok(()),
                    &MoveAnnouncer::default(),
                )
            });
            // The data does not fit into the pipe's buffer, so this write blocks until the other
            // thread reads from the pipe. After the write, the copy is therefore in progress.
            to.write_all(&half).unwrap();
            assert_eq!(names(), 0);
            to.write_all(&half).unwrap();
            drop(to);
            copied.join().unwrap().unwrap();
        });
        let found = fs::metadata(dir.path().join("f")).unwrap();
        assert_eq!((found.len(), found.mode() & MODE_MASK, names()), (2 * LONG, 0o640, 1));
    }

    #[test]
    fn holes_stay_holes_wherever_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let (size, cancel) = (40 << 20, CancellationToken::new());
        for written in [&[][..], &[0], &[20 << 20], &[size - 1], &[5, 9 << 20, size - 1]] {
            fs::write(&from, "").unwrap();
            let mut source = File::options().read(true).write(true).open(&from).unwrap();
            source.set_len(size).unwrap();
            for at in written {
                source.seek(SeekFrom::Start(*at)).unwrap();
                source.write_all(b"x").unwrap();
            }
            source.rewind().unwrap();
            let mut copy = File::create(&to).unwrap();
            copy_with_holes(&mut source, &mut copy, size, &cancel).unwrap();
            let disk = |file: &File| file.metadata().unwrap().blocks() * BLOCK;
            assert!(disk(&copy) <= disk(&source) + (1 << 20), "{written:?}");
            assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap(), "{written:?}");
        }
    }

    #[test]
    fn copy_is_complete_or_fails_and_stops_when_cancelled() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::write(&from, "12345").unwrap();
        let cancel = CancellationToken::new();
        for (bytes, whole) in [(5, true), (4, false), (6, false), (0, false)] {
            let mut source = File::open(&from).unwrap();
            let copied =
                copy_with_holes(&mut source, &mut File::create(&to).unwrap(), bytes, &cancel);
            assert!(copied.as_ref().err().is_none_or(Unsteady::is), "{copied:?}");
            assert_eq!(copied.is_ok(), whole, "{bytes}");
        }
        cancel.cancel();
        let mut source = File::open(&from).unwrap();
        let copied = copy_with_holes(&mut source, &mut File::create(&to).unwrap(), 5, &cancel);
        assert!(copied.unwrap_err().to_string().contains("cancelled"));
        assert!(ensure_stored("mode", true).is_ok() && ensure_stored("mode", false).is_err());
    }
}
