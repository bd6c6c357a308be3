//! Accesses a file through a handle to its parent directory. The directory is opened only once, and
//! all later operations on the file use that handle.
//!
//! A symbolic link in the path is followed only if it is trusted. A link is trusted if it belongs
//! to root or to the agent's user. A link is also trusted if it is in a safe directory. A safe
//! directory belongs to root or to the agent's user, and is writable only by its owner. If all
//! links were followed, the owner of a directory in the path could redirect the agent to any file.

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat, openat2, readlinkat};
use nix::libc::mode_t;
use nix::sys::stat::{FileStat, Mode, SFlag, fstat};
use nix::unistd::Uid;
use thiserror::Error;

use super::confine::ConfinedPath;
use super::directory_turn::{DirectoryTurns, Ours};
use super::staged::Staged;
use quorate_base::disk;

/// Whether the process may remove what an earlier agent has left. A dry run may not.
static REMOVES_LEFTOVERS: AtomicBool = AtomicBool::new(false);

/// The maximum number of symbolic links to follow in one path. The kernel has the same limit.
pub const LINKS_MAX: usize = 40;

/// The write permission bits for group and others. If one is set on a directory, users other than
/// the owner may be able to create symbolic links there.
pub const OTHERS_WRITE: mode_t = 0o022;

/// The error for a path with a symbolic link that another user may have created.
#[derive(Debug, Error)]
#[error(
    "{link} is a symbolic link to {target}. The link belongs to user {owner}, who could point it \
     anywhere. Avoid the link, or run `chown -h root {link}`"
)]
pub(crate) struct ForeignLink {
    link: String,
    target: String,
    owner: u32,
}

/// The flags for opening a directory without reading it. The handle serves as the base directory in
/// calls such as `openat`. With these flags, the agent needs no read permission on the directory.
pub fn passage() -> OFlag {
    OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC
}

/// The flags for reading a file. With them, `open` does not block even if another program has just
/// replaced the file with a named pipe.
pub fn read_only_flags() -> OFlag {
    OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC
}

/// A handle to an open directory, together with the name of one file in that directory.
pub struct OpenDirectory<'a> {
    dir: Arc<OwnedFd>,
    name: &'a Path,
    /// Whether the directory handle came from the cache, [`OpenDirectories`].
    kept: bool,
}

/// Caches the most recently opened directory, so that the next resource can reuse the handle.
/// Clones share the cache. A resource with dependencies always opens its directory again, because a
/// dependency may have replaced the directory.
#[derive(Clone, Debug, Default)]
pub struct OpenDirectories(Option<Arc<ThreadState>>);

/// The state that a worker thread needs to work in a directory. The field `kept` caches the open
/// directory. The field `turns` holds the directory locks, which all threads share.
#[derive(Debug)]
struct ThreadState {
    kept: Mutex<Option<Kept>>,
    turns: DirectoryTurns,
    /// The file that the present run leaves to the agent's next batch.
    staged: Mutex<Option<Staged>>,
}

/// A directory handle that is cached from one resource run to the next. It is reused only if `path`
/// and `within` are both unchanged. The field `within` is the directory that the resource must stay
/// inside.
#[derive(Debug)]
struct Kept {
    path: PathBuf,
    within: Option<PathBuf>,
    dir: Arc<OwnedFd>,
    turn: Asked,
}

/// Whether a worker thread has requested the lock on its cached directory. The lock stops two
/// threads from modifying the same directory at the same time.
#[derive(Debug)]
enum Asked {
    Not,
    /// The thread has requested the lock. `_ours` holds the lock while the directory stays open. If
    /// the request timed out, `_ours` is `None`.
    Given {
        _ours: Option<Ours>,
    },
}

impl OpenDirectories {
    /// Creates an empty cache of open directories for one thread.
    ///
    /// The parameter `turns` holds the locks that keep two threads from modifying the same
    /// directory at the same time. Pass the same `turns` for every thread.
    ///
    /// Use `OpenDirectories::default()` to work without a cache and without locks.
    pub fn keeping(turns: &DirectoryTurns) -> Self {
        OpenDirectories(Some(Arc::new(ThreadState {
            kept: Mutex::default(),
            turns: turns.clone(),
            staged: Mutex::default(),
        })))
    }

    /// Locks the cached directory, so that other threads do not modify it at the same time. May
    /// wait for another thread to release the lock.
    ///
    /// This thread keeps the lock until the directory leaves the cache. So the thread waits only
    /// once, even if it writes several files in that directory.
    pub fn take_turn(&self) {
        if let Some(hand) = &self.0
            && let Some(kept) = &mut *hand.lock()
            && matches!(kept.turn, Asked::Not)
        {
            kept.turn = Asked::Given { _ours: hand.turns.wait(&kept.path) };
        }
    }

    /// The place for a file that waits for a batch. Only a thread of the agent's pool has one.
    pub fn staged(&self) -> Option<MutexGuard<'_, Option<Staged>>> {
        Some(self.0.as_ref()?.staged.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Empties the cache, so that the directory is opened again when it is next needed.
    pub fn forget(&self) {
        if let Some(hand) = &self.0 {
            *hand.lock() = None;
        }
    }
}

impl ThreadState {
    fn lock(&self) -> MutexGuard<'_, Option<Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> OpenDirectory<'a> {
    /// Opens the parent directory of an absolute path. The root directory is its own parent.
    pub fn to(at: impl Into<ConfinedPath<'a>>) -> io::Result<Self> {
        let at = at.into();
        let (parent, name) = split(at.path);
        let dir = at.directory(parent)?;
        tidy(dir.as_fd(), parent);
        Ok(OpenDirectory { dir: Arc::new(dir), name, kept: false })
    }

    /// Opens the parent directory of `at`, like [`OpenDirectory::to`], but uses the cache `ways`.
    ///
    /// The path must stay inside the directory `at.within`. The cached handle is reused if neither
    /// `at.within` nor the path of the parent directory has changed since the last call. If either
    /// has changed, a new handle replaces the cached one.
    pub fn along(at: ConfinedPath<'a>, directories: &OpenDirectories) -> io::Result<Self> {
        let (parent, name) = split(at.path);
        let Some(hand) = &directories.0 else { return OpenDirectory::to(at) };
        let mut kept = hand.lock();
        if let Some(kept) = &*kept
            && kept.path.as_os_str() == parent.as_os_str()
            && kept.within.as_deref() == at.within
        {
            return Ok(OpenDirectory { dir: kept.dir.clone(), name, kept: true });
        }
        // Release the cached directory and its lock first, because opening the next directory may
        // block.
        *kept = None;
        let way = OpenDirectory::to(at)?;
        let (path, dir) = (parent.to_owned(), way.dir.clone());
        let within = at.within.map(Path::to_owned);
        *kept = Some(Kept { path, within, dir, turn: Asked::Not });
        Ok(way)
    }

    /// Whether the directory handle came from the cache, [`OpenDirectories`].
    pub fn is_kept(&self) -> bool {
        self.kept
    }

    /// Pairs the file name of `path` with `dir`, an existing handle to the parent directory.
    pub fn within(dir: OwnedFd, path: &'a Path) -> Self {
        let (parent, name) = split(path);
        tidy(dir.as_fd(), parent);
        OpenDirectory { dir: Arc::new(dir), name, kept: false }
    }

    pub fn dir(&self) -> BorrowedFd<'_> {
        self.dir.as_fd()
    }

    pub fn name(&self) -> &'a Path {
        self.name
    }
}

/// From now on, the first look into a directory removes the temporary files of earlier agents.
pub fn remove_leftovers_from_now_on() {
    REMOVES_LEFTOVERS.store(true, Ordering::Relaxed);
}

pub fn removes_leftovers() -> bool {
    REMOVES_LEFTOVERS.load(Ordering::Relaxed)
}

fn tidy(dir: BorrowedFd<'_>, path: &Path) {
    if removes_leftovers() {
        disk::remove_leftovers(dir, path);
    }
}

/// Splits an absolute path into its directory and its last part. The root directory is its own
/// parent. The usual case takes a fast path that splits at the last slash.
fn split(path: &Path) -> (&Path, &Path) {
    let bytes = path.as_os_str().as_bytes();
    if let Some(slash) = bytes.iter().rposition(|byte| *byte == b'/') {
        let (above, name) = (&bytes[..slash.max(1)], &bytes[slash + 1..]);
        let is_clean = slash == 0 || above.last() != Some(&b'/');
        if is_clean && !matches!(name, b"" | b"." | b"..") {
            return (Path::new(OsStr::from_bytes(above)), Path::new(OsStr::from_bytes(name)));
        }
    }
    let parent = path.parent().unwrap_or(Path::new("/"));
    (parent, path.file_name().map_or(Path::new("."), Path::new))
}

/// Opens a directory with `O_PATH`, as the base for calls such as `openat`.
pub fn directory(path: &Path) -> io::Result<OwnedFd> {
    straight(path, passage(), |path| walk(path, passage() | OFlag::O_NOFOLLOW))
}

/// Opens a file for reading. Each symbolic link on the way must be trusted (see [`counts`]). This
/// includes a link in the last part of the path.
pub fn file(path: &Path) -> io::Result<File> {
    straight(path, read_only_flags(), |path| walk(path, read_only_flags())).map(File::from)
}

/// Opens a path with one system call, which is enough for nearly all paths. That call fails if the
/// path contains a symbolic link, or if the kernel lacks `openat2`. The fallback closure then opens
/// the parts of the path one by one.
fn straight(
    path: &Path,
    flags: OFlag,
    otherwise: impl FnOnce(&Path) -> io::Result<OwnedFd>,
) -> io::Result<OwnedFd> {
    let how = OpenHow::new().flags(flags).resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    match openat2(AT_FDCWD, path, how) {
        Ok(handle) => Ok(handle),
        // A seccomp filter that does not know `openat2` may return EPERM.
        Err(Errno::ELOOP | Errno::ENOSYS | Errno::EPERM) => otherwise(path),
        Err(error) => Err(error.into()),
    }
}

/// Opens the parts of the path one by one. `flags` apply to the last part.
fn walk(path: &Path, flags: OFlag) -> io::Result<OwnedFd> {
    let mut here = openat(AT_FDCWD, "/", passage(), Mode::empty())?;
    let mut shown = PathBuf::from("/");
    let mut rest = parts(path);
    let mut links = 0;
    while let Some(part) = rest.pop_front() {
        let target = match link_at(here.as_fd(), &part, &shown)? {
            Some(target) => target,
            None => {
                let last = rest.is_empty();
                let flags = if last { flags } else { passage() | OFlag::O_NOFOLLOW };
                here = openat(here.as_fd(), part.as_os_str(), flags, Mode::empty())?;
                shown.push(part);
                continue;
            }
        };
        links += 1;
        if links > LINKS_MAX {
            return Err(Errno::ELOOP.into());
        }
        if target.is_absolute() {
            here = openat(AT_FDCWD, "/", passage(), Mode::empty())?;
            shown = PathBuf::from("/");
        }
        let mut parts = parts(&target);
        parts.append(&mut rest);
        rest = parts;
        if rest.is_empty() {
            rest.push_back(".".into());
        }
    }
    Ok(here)
}

pub(crate) fn parts(path: &Path) -> VecDeque<OsString> {
    let normal = path.components().filter_map(|part| match part {
        Component::Normal(_) | Component::ParentDir => Some(part.as_os_str().to_owned()),
        Component::Prefix(_) | Component::RootDir | Component::CurDir => None,
    });
    normal.collect()
}

/// The target of the symbolic link `name`, or `None` if `name` is not a link.
pub fn link_at(dir: BorrowedFd<'_>, name: &OsStr, shown: &Path) -> io::Result<Option<PathBuf>> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    // Read the owner and the target through one handle, so that nobody can swap the link between
    // the two reads.
    let handle = openat(dir, name, flags, Mode::empty())?;
    let found = fstat(&handle)?;
    if SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT != SFlag::S_IFLNK {
        return Ok(None);
    }
    let target = PathBuf::from(readlinkat(&handle, "")?);
    let us = Uid::effective().as_raw();
    if !counts(&found, &fstat(dir)?, us) {
        return Err(io::Error::other(ForeignLink {
            link: shown.join(name).display().to_string(),
            target: target.display().to_string(),
            owner: found.st_uid,
        }));
    }
    Ok(Some(target))
}

/// Whether a symbolic link can be trusted. One of these conditions is enough:
///
/// - The link belongs to root or to the agent's user.
/// - The link's directory belongs to root or to the agent's user, and only the owner can write to
///   that directory.
fn counts(link: &FileStat, directory: &FileStat, us: u32) -> bool {
    let ours = |owner: u32| owner == 0 || owner == us;
    ours(link.st_uid) || (ours(directory.st_uid) && directory.st_mode & OTHERS_WRITE == 0)
}

/// The umask of the process, cached after the first call. It is read from `/proc`, because
/// `umask(2)` can read the umask only by changing it. If another thread started a command during
/// that change, the command would inherit the wrong umask.
pub fn umask() -> u32 {
    static MASK: OnceLock<u32> = OnceLock::new();
    *MASK.get_or_init(|| {
        let text = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = text.lines().find_map(|line| line.strip_prefix("Umask:"));
        mask.and_then(|octal| u32::from_str_radix(octal.trim(), 8).ok()).unwrap_or(0o022)
    })
}

/// Resolves the symbolic links in `path` one by one. Returns a list of paths, one for each resolved
/// link. For example, if `/a` links to `/b`, and `/b` links to `/c`, then `/a/f` gives `/b/f` and
/// `/c/f`. A caller that watches `path` must watch these results too.
pub fn led_to(path: &Path) -> Vec<PathBuf> {
    let (mut all, mut path) = (Vec::new(), path.to_path_buf());
    while all.len() < LINKS_MAX {
        let mut parts: Vec<&Path> = path.ancestors().collect();
        parts.reverse();
        let Some(link) = parts.into_iter().find(|part| part.is_symlink()) else { break };
        let (Ok(target), Ok(rest)) = (std::fs::read_link(link), path.strip_prefix(link)) else {
            break;
        };
        let whole = link.parent().unwrap_or(Path::new("/")).join(target).join(rest);
        path = PathBuf::from(super::path::clean(&whole.to_string_lossy()));
        all.push(path.clone());
    }
    all
}

/// Whether an error means that a part of the path is missing.
pub fn missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use nix::fcntl::AtFlags;
    use std::fs;
    use std::os::unix::fs::{lchown, symlink};

    use nix::sys::stat::fstatat;

    use super::*;

    #[test]
    fn all_links_of_a_path_are_found() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        fs::create_dir_all(dir.join("releases/41")).unwrap();
        fs::write(dir.join("releases/41/site"), "").unwrap();
        symlink("releases/41", dir.join("current")).unwrap();
        symlink(dir.join("current/site"), dir.join("site")).unwrap();
        let wanted = ["current/site", "releases/41/site"].map(|name| dir.join(name));
        assert_eq!(led_to(&dir.join("site")), wanted);
        assert_eq!(led_to(&dir.join("releases/41/site")), [""; 0].map(PathBuf::from));
        symlink("round", dir.join("round")).unwrap();
        assert_eq!(led_to(&dir.join("round")).len(), LINKS_MAX);
    }

    /// Opens a directory in both ways: with one system call, and part by part. The results must
    /// agree.
    fn both(path: &Path) -> [io::Result<OwnedFd>; 2] {
        [directory(path), walk(path, passage() | OFlag::O_NOFOLLOW)]
    }

    #[test]
    fn path_is_split_like_in_the_standard_library() {
        for path in ["/a", "/a/b", "/a/b/", "/a//b", "/a/./b", "/a/.", "/a/..", "//a", "/.b/.c"] {
            let path = Path::new(path);
            let name = path.file_name().map_or(Path::new("."), Path::new);
            let expected = (path.parent().unwrap(), name);
            assert_eq!(split(path), expected, "{path:?}");
        }
        assert_eq!(split(Path::new("/")), (Path::new("/"), Path::new(".")));
    }

    #[test]
    fn links_are_resolved_and_loops_end() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("real/deep")).unwrap();
        symlink("real", at("relative")).unwrap();
        symlink(at("relative/deep"), at("absolute")).unwrap();
        symlink("../../real/.", at("real/deep/up")).unwrap();
        symlink("loop", at("loop")).unwrap();
        symlink("/", at("top")).unwrap();
        fs::write(at("file"), "x").unwrap();
        let number =
            |handle: OwnedFd| (fstat(&handle).unwrap().st_dev, fstat(&handle).unwrap().st_ino);
        let pairs = [
            ("relative", "real"),
            ("absolute", "real/deep"),
            ("real/deep/up", "real"),
            ("real/deep", "real/deep"),
        ];
        for (path, real) in pairs {
            let real = number(directory(&at(real)).unwrap());
            for found in both(&at(path)) {
                assert_eq!(number(found.unwrap()), real, "{path}");
            }
        }
        let root = number(directory(Path::new("/")).unwrap());
        for found in both(&at("top")) {
            assert_eq!(number(found.unwrap()), root);
        }
        for (path, code) in [
            ("loop", Errno::ELOOP),
            ("none", Errno::ENOENT),
            ("file", Errno::ENOTDIR),
            ("file/x", Errno::ENOTDIR),
        ] {
            for found in both(&at(path)) {
                assert_eq!(found.unwrap_err().raw_os_error(), Some(code as i32), "{path}");
            }
        }
    }

    #[test]
    fn links_are_followed_if_nobody_else_can_make_them() {
        let dir = tempfile::tempdir().unwrap();
        let mut link = fstatat(AT_FDCWD, dir.path(), AtFlags::empty()).unwrap();
        let mut directory = link;
        for (owner, holder, mode, expected) in [
            (0, 1000, 0o777, true),
            (7, 1000, 0o777, true),
            (1000, 1000, 0o700, false),
            (1000, 0, 0o755, true),
            (1000, 7, 0o755, true),
            (1000, 0, 0o1777, false),
            (1000, 0, 0o775, false),
        ] {
            (link.st_uid, directory.st_uid, directory.st_mode) = (owner, holder, mode);
            assert_eq!(counts(&link, &directory, 7), expected, "{owner} {holder} {mode:o}");
        }
    }

    /// This test needs the permission to change the owner of a link.
    #[test]
    #[ignore = "needs root"]
    fn link_of_another_user_is_reported_with_its_owner() {
        if !Uid::effective().is_root() {
            return harness::skip("some tests need root");
        }
        let dir = tempfile::tempdir().unwrap();
        let (home, link) = (dir.path().join("ann"), dir.path().join("ann/link"));
        fs::create_dir(&home).unwrap();
        symlink("/etc", &link).unwrap();
        for path in [&home, &link] {
            lchown(path, Some(1000), Some(1000)).unwrap();
        }
        for path in [link.clone(), link.join("ssl"), home.join("../ann/link/ssl")] {
            for found in both(&path) {
                let error = found.unwrap_err().to_string();
                assert!(error.contains("belongs to user 1000"), "{error}");
                assert!(error.contains("ann/link is a symbolic link to /etc"), "{error}");
            }
        }
        assert!(file(&link.join("passwd")).is_err(), "reading fails, too");
    }
}
