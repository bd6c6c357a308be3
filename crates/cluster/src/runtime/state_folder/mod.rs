//! The state directory. It is locked while the agent runs, and only the agent's user can read it.
//! `identity.json` is written atomically. The agent rejects a directory that belongs to another
//! host. A failed start leaves the directory unchanged.

pub mod reset;

use std::env;
use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use sha2::{Digest, Sha256};

use crate::etcd::wal;
use crate::startup::DataOwner;
use crate::state_folder::StateIdentity;
use crate::topology::last_members::{self, KnownMember};
use crate::{StartError, is_disk_full};
use quorate_base::ident::HostName;
use quorate_base::state_file::write_durably;

/// How many automatic archives of etcd's data are kept.
const ARCHIVES_KEPT: usize = 3;

/// The name suffix of the archive that a restore creates. The agent never removes such an archive.
pub(super) const BEFORE_RESTORE: &str = "before-restore";

/// The entries that a state directory may contain: the agent's own files, and `lost+found`.
const KNOWN: [&str; 35] = [
    "agent.sock",
    "archive",
    "collected.json",
    "copies",
    "deploy",
    "dry-run",
    "endpoints.json",
    "etcd",
    "etcd.log",
    "etcd.log.1",
    "events.jsonl",
    "exchange.json",
    "guards.json",
    "heard",
    "identity.json",
    "jobs",
    "kinds",
    "lock",
    "locks.json",
    "lost+found",
    "members.json",
    "pause.json",
    "recovery.json",
    "refreshes.json",
    "refreshes.jsonl",
    "removes.json",
    "results.json",
    "seal.key",
    "secret-files",
    "services.json",
    "site.json",
    "snapshots",
    "sock",
    "temporary",
    "tls",
];

/// A state directory, which stays locked until this value is dropped.
#[derive(Debug)]
pub struct StateFolder {
    identity: Mutex<StateIdentity>,
    taken: Taken,
}

/// A locked directory, and the data that is needed to undo all changes if the start fails.
#[derive(Debug)]
struct Taken {
    path: PathBuf,
    /// The open lock file. The kernel releases the lock when the process ends, no matter how it
    /// ends.
    lock: File,
    /// The content of the lock file before this agent locked it; `None` if there was no such file.
    before: Option<Vec<u8>>,
    /// The directories that were created, innermost first.
    made: Vec<PathBuf>,
    /// Whether all startup checks have passed. While this is false, dropping the `Taken` undoes the
    /// changes to the directory.
    kept: AtomicBool,
}

impl Drop for Taken {
    fn drop(&mut self) {
        if !self.kept.load(Ordering::Relaxed) {
            self.undo();
        }
        // Unlock explicitly. Closing the file is not enough, because any open copy of the
        // descriptor keeps the lock. A new child process has such a copy until it calls exec.
        drop(self.lock.unlock());
    }
}

impl Taken {
    /// Restores the original state of the directory.
    fn undo(&mut self) {
        let undone = match &self.before {
            Some(text) => rewrite(&mut self.lock, text),
            None => fs::remove_file(self.path.join("lock")),
        };
        if let Err(error) = undone {
            tracing::debug!(%error, "cannot clean up the lock file after a failed start");
        }
        // Removing a directory fails if somebody has put a file into it meanwhile. The directory
        // then stays.
        for folder in &self.made {
            if fs::remove_dir(folder).is_err() {
                break;
            }
        }
    }
}

/// Creates the state directory if needed, and locks it until the result is dropped. Call
/// [`StateFolder::persist`] to make this function's changes permanent. Otherwise, dropping the
/// [`StateFolder`] restores the lock file, and removes the new directories if they are empty.
///
/// # Errors
/// The directory is in use, belongs to another host, is damaged, or cannot be written.
pub fn open(path: &Path, host: &HostName) -> Result<StateFolder, StartError> {
    let absent = |folder: &&Path| !folder.is_empty() && !folder.exists();
    let made: Vec<PathBuf> = path.ancestors().take_while(absent).map(Path::to_owned).collect();
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|source| StartError::NoFolder { folder: path.into(), source })?;
    let path = path.canonicalize().map_err(io_error("cannot open", path))?;
    refuse_other_use(&path)?;
    let mut taken = lock(path, made)?;
    let identity = load(&taken.path, host)?;
    let file = taken.path.join("lock");
    match rewrite(&mut taken.lock, holder(host).as_bytes()) {
        // The lock works without its text, which only describes the holder.
        Err(error) if is_disk_full(&error) => {}
        written => written.map_err(io_error("cannot write", &file))?,
    }
    Ok(StateFolder { identity: Mutex::new(identity), taken })
}

/// The client URLs of the voters that a host has last known. Its agent may be running.
pub fn last_voter_urls(path: &Path) -> Vec<String> {
    let text = fs::read(path.join("endpoints.json")).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

impl StateFolder {
    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.taken.path
    }

    /// Makes the directory private, and writes `identity.json`. Until this call,
    /// [`StateFolder::update`] changes only a copy in memory. After this call, `update` also writes
    /// the file.
    ///
    /// # Errors
    /// The directory or the identity cannot be written. A full disk is no error if the file is
    /// unchanged.
    pub fn persist(&self) -> Result<(), StartError> {
        match self.keep_unless(|_, _| false) {
            Err(error) if error.is_disk_full() => self.persist_standalone(),
            kept => kept,
        }
    }

    /// Like [`StateFolder::persist`], but for a standalone agent. It skips the write and the fsync
    /// if `identity.json` is unchanged. That is safe because no other host relies on the file.
    ///
    /// # Errors
    /// The directory or the identity cannot be written.
    pub fn persist_standalone(&self) -> Result<(), StartError> {
        self.keep_unless(|file, text| fs::read(file).is_ok_and(|found| found == text))
    }

    fn keep_unless(&self, known: impl Fn(&Path, &[u8]) -> bool) -> Result<(), StartError> {
        let path = self.path();
        fs::set_permissions(path, Permissions::from_mode(0o700))
            .map_err(io_error("cannot set mode 0700 on", path))?;
        // Hold the guard, so that no update falls between this write and the flag `kept`.
        let identity = self.guard();
        let (file, text) = (self.identity_file(), identity.render());
        if !known(&file, text.as_bytes()) {
            write_durably(&file, text.as_bytes()).map_err(io_error("cannot write", &file))?;
        }
        self.taken.kept.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Records whether the user chose the host name explicitly.
    ///
    /// # Errors
    /// Fails if `identity.json` cannot be written.
    pub fn note_name(&self, chosen: bool) -> Result<(), StartError> {
        let noted = self.update(|identity| identity.named = Some(chosen));
        noted.map(drop).map_err(io_error("cannot write", &self.identity_file()))
    }

    /// Records the cluster options that the agent was started with.
    ///
    /// # Errors
    /// Fails if `identity.json` cannot be written.
    pub fn note_options(&self, options: Vec<String>) -> Result<(), StartError> {
        let noted = self.update(|identity| identity.options = options);
        noted.map(drop).map_err(io_error("cannot write", &self.identity_file()))
    }

    /// Prevents a standalone agent from starting if the directory belongs to a cluster. In the
    /// cluster, this host may have created files from the exports of other hosts. A standalone
    /// agent cannot see those exports. It would treat the files as unmanaged, and `purge` could
    /// delete them.
    ///
    /// # Errors
    /// Fails if the directory belongs to a cluster.
    pub fn refuse_alone(&self) -> Result<(), StartError> {
        let identity = self.identity();
        if !identity.is_of_cluster() {
            return Ok(());
        }
        let options = identity.last_options(&self.remembered_endpoints()).join(" ");
        Err(StartError::OfCluster { folder: self.path().into(), options })
    }

    /// Returns the inode number of the lock file. A copy of the state directory has a different
    /// number, so callers can use the number to detect a copy. Returns an empty string if the
    /// number cannot be read.
    pub fn place(&self) -> String {
        self.taken.lock.metadata().map(|file| file.ino().to_string()).unwrap_or_default()
    }

    /// The data directory of etcd.
    pub fn etcd_dir(&self) -> PathBuf {
        self.path().join("etcd")
    }

    /// The working directory of etcd, where it creates its sockets.
    pub fn socket_dir(&self) -> PathBuf {
        self.path().join("sock")
    }

    /// Returns a copy of the content of `identity.json`, as held in memory.
    pub fn identity(&self) -> StateIdentity {
        self.guard().clone()
    }

    /// Changes the content of `identity.json`. Until [`StateFolder::persist`] has been called,
    /// changes are made only in memory. Afterwards, each change is on disk when this function
    /// returns.
    ///
    /// # Errors
    /// The identity cannot be written. In that case, the copy in memory is not changed either.
    pub fn update(&self, change: impl FnOnce(&mut StateIdentity)) -> io::Result<StateIdentity> {
        let mut guard = self.guard();
        let mut next = guard.clone();
        change(&mut next);
        if next != *guard {
            if self.taken.kept.load(Ordering::Relaxed) {
                write_durably(&self.identity_file(), next.render().as_bytes())?;
            }
            *guard = next;
        }
        Ok(guard.clone())
    }

    /// Returns whether the etcd data in this directory belong to this member.
    pub fn data(&self) -> DataOwner {
        let newest = match self.newest_log() {
            None => return DataOwner::None,
            // Assume that unreadable data belongs to this member. etcd checks it at startup.
            Some(Err(_)) => return DataOwner::Ours,
            Some(Ok(newest)) => newest,
        };
        let mut head = Vec::new();
        let read = File::open(newest).map(|file| file.take(wal::HEAD).read_to_end(&mut head));
        let owner = match read {
            Ok(Ok(_)) => wal::owner(&head),
            _ => None,
        };
        let identity = self.identity();
        match owner {
            Some(owner) if identity.disowns(owner.member, owner.cluster) => DataOwner::Foreign,
            _ => DataOwner::Ours,
        }
    }

    /// Moves etcd's data to `archive/`, where an operator can inspect it. Removes the oldest
    /// automatic archives if there are too many.
    ///
    /// # Errors
    /// A file system operation failed.
    pub fn archive(&self, reason: &str) -> io::Result<()> {
        let data = self.etcd_dir();
        if !data.exists() {
            return Ok(());
        }
        let archive = self.path().join("archive");
        fs::create_dir_all(&archive)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // Only a few archives are kept. Archives of failed joins are the least useful, so they are
        // removed first. After that, the oldest archives are removed. Each name starts with a
        // timestamp, so sorting by name also sorts by age.
        let name = format!("{:012}.{:09}-{reason}", now.as_secs(), now.subsec_nanos());
        fs::rename(&data, archive.join(name))?;
        let all: Vec<PathBuf> =
            fs::read_dir(&archive)?.map(|e| e.map(|e| e.path())).collect::<io::Result<_>>()?;
        let mut kept: Vec<PathBuf> = all.into_iter().filter(|path| is_automatic(path)).collect();
        kept.sort_by_key(|path| (!path.to_string_lossy().ends_with("-failed"), path.clone()));
        let surplus = kept.len().saturating_sub(ARCHIVES_KEPT);
        kept.into_iter().take(surplus).try_for_each(fs::remove_dir_all)
    }

    /// Returns the last known client URLs of the voters. If the file cannot be read, the list is
    /// empty.
    pub fn remembered_endpoints(&self) -> Vec<String> {
        last_voter_urls(self.path())
    }

    /// Stores the client URLs of the voters.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn remember_endpoints(&self, urls: &[String]) -> io::Result<()> {
        let text = serde_json::to_vec(urls).map_err(io::Error::from)?;
        write_durably(&self.path().join("endpoints.json"), &text)
    }

    /// Returns the last known members, or `None` if they were never stored.
    pub fn remembered_members(&self) -> Option<Vec<KnownMember>> {
        last_members::parse(&fs::read(self.path().join("members.json")).ok()?)
    }

    /// Saves the member list to `members.json` in the state directory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn remember_members(&self, members: &[KnownMember]) -> io::Result<()> {
        write_durably(&self.path().join("members.json"), &last_members::render(members))
    }

    /// Returns the last position in etcd's write-ahead log, or `None` if it cannot be read.
    pub fn end_of_log(&self) -> Option<wal::WalEnd> {
        wal::end(&fs::read(self.newest_log()?.ok()?).ok()?)
    }

    /// Returns the path of the newest file of etcd's write-ahead log.
    fn newest_log(&self) -> Option<io::Result<PathBuf>> {
        let entries = match fs::read_dir(self.etcd_dir().join("member/wal")) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => return Some(Err(error)),
        };
        let logs = entries.flatten().map(|entry| entry.path());
        logs.filter(|log| log.extension().is_some_and(|end| end == "wal")).max().map(Ok)
    }

    fn identity_file(&self) -> PathBuf {
        self.path().join("identity.json")
    }

    fn guard(&self) -> std::sync::MutexGuard<'_, StateIdentity> {
        self.identity.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Returns true for an automatic archive, which no user asked for. An archive counts as automatic
/// if its name has the form `SECONDS.NANOSECONDS-REASON`. The exception is a name that ends in
/// `-before-restore`. A restore creates such archives.
fn is_automatic(archive: &Path) -> bool {
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    let parts = name.split_once('-').and_then(|(at, why)| Some((at.split_once('.')?, why)));
    parts.is_some_and(|((seconds, fraction), why)| {
        let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        number(seconds) && number(fraction) && why != BEFORE_RESTORE
    })
}

/// Rejects a directory that is used for something other than an agent's state. Without this check,
/// the agent would set the directory's mode to 0700 and lock out other users.
fn refuse_other_use(path: &Path) -> Result<(), StartError> {
    let is_state = |path: &Path| path.join("identity.json").exists();
    if is_state(path) {
        return Ok(());
    }
    let refused = |why: String| Err(StartError::NoStateFolder { folder: path.into(), why });
    let found = fs::metadata(path).map_err(io_error("cannot access", path))?;
    let shared = SHARED.iter().any(|shared| path == Path::new(shared)) || path == env::temp_dir();
    if shared && found.mode() & STICKY != 0 {
        return refused("all users of this machine share it".to_owned());
    }
    let entries = fs::read_dir(path).map_err(io_error("cannot read", path))?;
    // Allow subdirectories that are the state directories of other agents on this machine.
    let other = entries.flatten().find(|entry| {
        let name = entry.file_name();
        // Allow temporary files, which remain if an agent was killed during its first write.
        let text = name.to_string_lossy();
        let draft = text.starts_with(".tmp")
            || text.starts_with(quorate_base::disk::TEMPORARY)
            || text.strip_suffix(".new").is_some_and(|name| KNOWN.contains(&name));
        !draft && !KNOWN.iter().any(|known| name == *known) && !is_state(&entry.path())
    });
    match other {
        Some(other) => refused(format!("it contains {}", other.file_name().display())),
        None => Ok(()),
    }
}

/// The directories that all users of a machine share.
const SHARED: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];
/// The sticky bit, which shared directories such as `/tmp` have.
const STICKY: u32 = 0o1000;

/// Locks the directory, or returns an error that says who holds the lock.
fn lock(path: PathBuf, made: Vec<PathBuf>) -> Result<Taken, StartError> {
    let file = path.join("lock");
    // If another agent fails to start, it may delete the lock file. This agent may have opened the
    // file just before the deletion, and would then lock a deleted file. Such a lock does not keep
    // other agents out, so the loop tries again.
    loop {
        let there = file.exists();
        // Do not truncate the file: it may describe another agent that holds the lock.
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&file)
            .map_err(io_error("cannot open", &file))?;
        let locked = lock.try_lock();
        let mut text = Vec::new();
        let read = lock.read_to_end(&mut text);
        match locked {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let text = String::from_utf8_lossy(&text).trim().to_owned();
                let unknown = read.is_err() || text.is_empty();
                let holder = if unknown { "another agent".into() } else { text };
                return Err(StartError::FolderInUse { folder: path, holder });
            }
            Err(TryLockError::Error(source)) => return Err(io_error("cannot lock", &file)(source)),
        }
        let ours = lock.metadata().map(|m| m.ino()).ok();
        if ours.is_some() && ours == fs::metadata(&file).map(|m| m.ino()).ok() {
            let before = there.then_some(text);
            return Ok(Taken { path, lock, before, made, kept: AtomicBool::new(false) });
        }
    }
}

/// The text to write into the lock file. It describes the agent that holds the lock.
fn holder(host: &HostName) -> String {
    let minutes = now_seconds() / 60;
    let (hour, minute) = (minutes / 60 % 24, minutes % 60);
    format!("{host} (pid {}, started {hour:02}:{minute:02} UTC)\n", std::process::id())
}

fn rewrite(file: &mut File, text: &[u8]) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(text)
}

fn load(folder: &Path, host: &HostName) -> Result<StateIdentity, StartError> {
    let file = folder.join("identity.json");
    let text = match fs::read(&file) {
        Ok(text) => String::from_utf8_lossy_owned(text),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            if folder.join("etcd").join("member").exists() {
                return Err(StartError::ForeignData { folder: folder.into() });
            }
            let instance = uuid::Uuid::new_v4().to_string();
            return Ok(StateIdentity::new(instance, host.to_string(), machine()));
        }
        Err(source) => return Err(io_error("cannot read", &file)(source)),
    };
    let identity = StateIdentity::parse(&text).map_err(|why| StartError::Damaged { file, why })?;
    if identity.hostname == host.as_str() {
        return Ok(identity);
    }
    if identity.required_name().is_some() {
        return Err(StartError::FolderOfOther {
            folder: folder.into(),
            owner: identity.hostname,
            host: host.to_string(),
        });
    }
    Ok(StateIdentity { hostname: host.to_string(), renamable: false, ..identity })
}

/// Searches `root` for a state directory that this machine used under an earlier host name. Skips
/// the directories of agents that ran with `--hostname`, because renaming the machine does not
/// affect these agents.
pub fn of_former_name(root: &Path) -> Option<(PathBuf, String)> {
    let machine = machine();
    if machine.is_empty() {
        // The search needs the machine ID to recognize this machine's directories. Give up if there
        // is no ID, for example in a container.
        return None;
    }
    // Skip locked directories: another agent is using them.
    let free = |folder: &Path| {
        let lock = File::open(folder.join("lock"));
        lock.is_err() || lock.is_ok_and(|lock| lock.try_lock_shared().is_ok())
    };
    let former = |folder: PathBuf| {
        let text = fs::read_to_string(folder.join("identity.json")).ok()?;
        let identity = StateIdentity::parse(&text).ok()?;
        let same = identity.named == Some(false) && identity.machine == machine;
        (same && identity.required_name().is_some() && free(&folder))
            .then_some((folder, identity.hostname))
    };
    let mut found: Vec<_> =
        fs::read_dir(root).ok()?.flatten().filter_map(|entry| former(entry.path())).collect();
    found.sort();
    found.pop()
}

/// Returns a hash of the machine ID. According to machine-id(5), the ID itself is confidential.
pub(super) fn machine() -> String {
    let Ok(id) = fs::read_to_string("/etc/machine-id") else {
        return String::new();
    };
    let hash = Sha256::digest(format!("quorate {}", id.trim()).as_bytes());
    hex::encode(&hash[..8])
}

/// Returns the kernel's boot ID, or an empty string if it is not available.
pub(super) fn boot() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

fn now_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map(|d| d.as_secs()).unwrap_or_default()
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Io { what, path: path.into(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(name: &str) -> HostName {
        HostName::parse(name).expect("a host name")
    }

    #[test]
    fn directory_in_use_is_rejected_with_its_user() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/state");
        let first = open(&path, &host("h1")).unwrap();
        first.persist().unwrap();
        let said = open(&path, &host("h2")).unwrap_err();
        assert_eq!(said.exit_code(), 3);
        let text = said.to_string();
        assert!(text.contains(&format!("in use by h1 (pid {}", std::process::id())), "{text}");
        drop(first);
        let said = open(&path, &host("h2")).unwrap_err().to_string();
        assert!(said.contains("belongs to host h1, not to h2"), "{said}");
        open(&path, &host("h1")).unwrap();
    }

    #[test]
    fn state_directory_follows_a_renamed_machine() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(of_former_name(dir.path()), None);
        for (name, chosen) in [("web1", true), ("db1", false)] {
            let folder = open(&dir.path().join(name), &host(name)).unwrap();
            folder.note_name(chosen).unwrap();
            folder.persist().unwrap();
        }
        let found = of_former_name(dir.path());
        assert_eq!(found, Some((dir.path().join("db1"), "db1".to_owned())));
    }

    #[test]
    fn state_directory_is_private_and_keeps_its_instance() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let folder = open(&path, &host("h1")).unwrap();
        folder.persist().unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let instance = folder.identity().instance;
        folder.update(|i| i.cluster_id = Some(7)).unwrap();
        drop(folder);
        let folder = open(&path, &host("h1")).unwrap();
        assert_eq!(folder.identity().instance, instance);
        assert_eq!(folder.identity().cluster_id, Some(7));
    }

    #[test]
    fn failed_start_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/state");
        let folder = open(&path, &host("h1")).unwrap();
        folder.update(|i| i.cluster_id = Some(7)).unwrap();
        drop(folder);
        assert!(!dir.path().join("deep").exists());
        let folder = open(&path, &host("h1")).unwrap();
        folder.persist().unwrap();
        drop(folder);
        let seen = || ["lock", "identity.json"].map(|name| fs::read(path.join(name)).unwrap());
        fs::write(path.join("lock"), "h1 (pid 1, started 00:00 UTC)\n").unwrap();
        let before = seen();
        let folder = open(&path, &host("h1")).unwrap();
        folder.update(|i| i.cluster_id = Some(7)).unwrap();
        assert_eq!(folder.identity().cluster_id, Some(7));
        assert_ne!(seen()[0], before[0], "the lock file names its holder during startup");
        drop(folder);
        open(&path, &host("h2")).unwrap_err();
        assert_eq!(seen(), before);
    }

    #[test]
    fn lock_is_released_while_another_program_starts() {
        let dir = tempfile::tempdir().unwrap();
        let folder = open(dir.path(), &host("h1")).unwrap();
        // Simulate a child process that has inherited the lock's descriptor and not yet called
        // exec.
        let inherited = folder.taken.lock.try_clone().unwrap();
        drop(folder);
        open(dir.path(), &host("h1")).unwrap();
        drop(inherited);
    }

    #[test]
    fn damage_and_foreign_data_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("etcd/member/wal")).unwrap();
        let said = open(dir.path(), &host("h1")).unwrap_err();
        assert!(matches!(said, StartError::ForeignData { .. }), "{said}");
        fs::write(dir.path().join("identity.json"), "{").unwrap();
        let said = open(dir.path(), &host("h1")).unwrap_err();
        assert!(matches!(said, StartError::Damaged { .. }), "{said}");
    }

    #[test]
    fn newest_automatic_archives_and_all_manual_ones_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let folder = open(dir.path(), &host("h1")).unwrap();
        for (name, n) in [("000000000001-reset", "a"), ("000000000002-before-recover", "b")] {
            let asked = dir.path().join("archive").join(name);
            fs::create_dir_all(&asked).unwrap();
            fs::write(asked.join("n"), n).unwrap();
        }
        for n in 0..5 {
            fs::create_dir_all(folder.etcd_dir().join("member/wal")).unwrap();
            fs::write(folder.etcd_dir().join("n"), n.to_string()).unwrap();
            folder.archive("removed").unwrap();
            assert!(!folder.etcd_dir().exists());
        }
        let mut kept: Vec<_> = fs::read_dir(dir.path().join("archive"))
            .unwrap()
            .map(|e| fs::read_to_string(e.unwrap().path().join("n")).unwrap())
            .collect();
        kept.sort();
        assert_eq!(kept, ["2", "3", "4", "a", "b"]);
    }
}
