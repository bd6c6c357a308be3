//! Keeps deploys in the state directory, together with the input files that their resources read.
//!
//! `deploy/running.json` names the deploy that the agent runs. `deploy/ID.data` holds the data of
//! one deploy. The running deploy and the previous deploy each have such a file.
//! `deploy/files/ADDRESS/NAME` is an input file or directory, where ADDRESS is a hash of its name
//! and content. `deploy/suspects.json` lists the resources that may have cut the host off.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use super::selection::UndoneDeploy;
use super::suspects::SuspectList;
use quorate_base::ident::HostName;
use quorate_base::state_file::{self, Survives};
use quorate_exchange::deploys::sealed::Sealed;
use quorate_exchange::deploys::{Directory, Input, RunningDeploy, marks_directory};

/// Deploys are kept in this subdirectory of the state directory.
const FOLDER: &str = "deploy";
/// The name of the file that records which deploy the agent runs.
const RUNNING: &str = "running.json";
/// The subdirectory for input files. These files come with a deploy, and the deploy's resources
/// read them.
const FILES: &str = "files";
/// The extension of the file with the secrets that a deploy has taken from others.
const SEALS: &str = "seals";
/// How many abandoned deploys a host remembers. A host abandons a deploy that cuts it off from its
/// cluster. The limit matches the number of deploys that the store normally keeps.
const ABANDONED_MAX: usize = 50;
/// The format version of `running.json`.
const VERSION: u32 = 1;
/// The file with the suspects of each deploy. Version 0.10 has none, so its deploys have no list.
const SUSPECTS: &str = "suspects.json";
/// The format version of that file.
const SUSPECTS_VERSION: u32 = 1;

/// The deploys that an agent keeps in its state directory.
#[derive(Clone, Debug)]
pub(super) struct Storage {
    folder: PathBuf,
    /// Allows only one write at a time. The agent can stop loading a deploy, but cannot cancel a
    /// write that has started on a blocking thread. Without this lock, that write could overlap
    /// with a write for the next deploy.
    writing: Arc<Mutex<()>>,
}

/// A deploy on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    deploy: RunningDeploy,
    /// The hashes of the deploy's input files.
    inputs: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Running {
    v: u32,
    running: Option<Stored>,
    before: Option<Stored>,
    /// The deploys that this host must not apply again. The host lost contact with its cluster
    /// after applying each of them. The newest comes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    abandoned: Vec<RunningDeploy>,
    /// The host's first deploy, until it has passed its trial. An empty `running` cannot tell that,
    /// because a lost file looks the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_on_trial: Option<RunningDeploy>,
    /// The rolled-back deploys that have shown an `undocmd`, the newest first. A restored store may
    /// have them as active, but their consent was for data that is long gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    revoked: Vec<RunningDeploy>,
    /// The rolled-back deploys that the host does not apply until it accepts a restored store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    undone: Vec<UndoneDeploy>,
    /// The highest number of the deploys that the host ran before `running`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    highest: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct StoredSuspects {
    v: u32,
    deploys: Vec<SuspectList>,
}

impl Running {
    fn highest_id(&self) -> Option<u64> {
        let stored = self.running.iter().chain(&self.before).map(|stored| &stored.deploy);
        stored.chain(&self.abandoned).map(|deploy| deploy.id).max().max(self.highest)
    }
}

/// The digest of the deploy that the last agent with this state directory has applied.
pub(crate) fn saved_digest(state_dir: &Path) -> Option<String> {
    Storage::new(state_dir).running().map(|deploy| deploy.sha256)
}

/// Whether the agent with this state directory applies a deploy, or has done so until it stopped.
pub fn has_deploy(state_dir: &Path) -> bool {
    Storage::new(state_dir).running().is_some()
}

impl Storage {
    pub(super) fn new(state_dir: &Path) -> Self {
        Storage { folder: state_dir.join(FOLDER), writing: Arc::default() }
    }

    /// The deploy that the agent applied last, even if that was before a restart.
    pub(super) fn running(&self) -> Option<RunningDeploy> {
        self.read().running.map(|one| one.deploy)
    }

    /// The highest number of a deploy that this host has ever run.
    pub(super) fn highest_id(&self) -> Option<u64> {
        self.read().highest_id()
    }

    /// The deploys that this host must not apply again, because it lost contact with its cluster
    /// after applying them.
    pub(super) fn abandoned(&self) -> Vec<RunningDeploy> {
        self.read().abandoned
    }

    /// Records that this host must not apply the deploy again.
    pub(super) fn abandon(&self, deploy: RunningDeploy) -> io::Result<()> {
        let mut running = self.read();
        running.abandoned.insert(0, deploy);
        running.abandoned.truncate(ABANDONED_MAX);
        self.write(&running)
    }

    /// Takes back [`Storage::abandon`].
    pub(super) fn pardon(&self, deploy: &RunningDeploy) -> io::Result<()> {
        let mut running = self.read();
        running.abandoned.retain(|other| other != deploy);
        self.write(&running)
    }

    /// The host's first deploy, if the agent has stopped during its trial.
    pub(super) fn first_on_trial(&self) -> Option<RunningDeploy> {
        self.read().first_on_trial
    }

    /// Records that the host tries a deploy, and has no earlier one.
    pub(super) fn start_first_trial(&self, deploy: RunningDeploy) -> io::Result<()> {
        self.write(&Running { first_on_trial: Some(deploy), ..self.read() })
    }

    /// The deploys whose `undocmd`s no longer count as seen.
    pub(super) fn revoked(&self) -> Vec<RunningDeploy> {
        self.read().revoked
    }

    pub(super) fn revoke(&self, deploy: RunningDeploy) -> io::Result<()> {
        let mut running = self.read();
        running.revoked.insert(0, deploy);
        running.revoked.truncate(ABANDONED_MAX);
        self.write(&running)
    }

    pub(super) fn undone(&self) -> Vec<UndoneDeploy> {
        self.read().undone
    }

    pub(super) fn set_undone(&self, undone: Vec<UndoneDeploy>) -> io::Result<()> {
        self.write(&Running { undone, ..self.read() })
    }

    pub(super) fn suspects(&self) -> Vec<SuspectList> {
        let path = self.folder.join(SUSPECTS);
        let stored = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Vec::new(),
            Err(_) => None,
            Ok(bytes) => serde_json::from_slice::<StoredSuspects>(&bytes).ok(),
        };
        match stored {
            Some(StoredSuspects { v: SUSPECTS_VERSION, deploys }) => deploys,
            _ => {
                tracing::warn!(path = %path.display(), "cannot read the state of earlier trials");
                Vec::new()
            }
        }
    }

    pub(super) fn set_suspects(&self, lists: &[SuspectList]) -> io::Result<()> {
        let stored = StoredSuspects { v: SUSPECTS_VERSION, deploys: lists.to_vec() };
        let text = serde_json::to_vec(&stored).map_err(io::Error::other)?;
        self.create(&self.folder)?;
        state_file::write(&self.folder.join(SUSPECTS), &text, Survives::PowerFailure)
    }

    fn write(&self, running: &Running) -> io::Result<()> {
        let text = serde_json::to_vec(running).map_err(io::Error::other)?;
        self.create(&self.folder)?;
        state_file::write(&self.folder.join(RUNNING), &text, Survives::PowerFailure)
    }

    fn read(&self) -> Running {
        let path = self.folder.join(RUNNING);
        let none = Running { v: VERSION, ..Running::default() };
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return none,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the saved deploy");
                return none;
            }
        };
        let read = serde_json::from_slice::<Running>(&bytes).ok();
        read.filter(|one| one.v == VERSION).unwrap_or_else(|| {
            tracing::warn!(
                path = %path.display(),
                "cannot tell which deploy ran last, because a state file is damaged"
            );
            none
        })
    }

    /// Reads the data of a deploy from disk. Returns `None` if the data is missing, unreadable or
    /// damaged.
    pub(super) fn data(&self, deploy: &RunningDeploy) -> Option<Directory> {
        let data = fs::read(self.data_file(deploy.id)).ok()?;
        Directory::decode(data).ok().filter(|one| one.sha256() == deploy.sha256)
    }

    /// Writes the data of a deploy, without an fsync, so that the agent can apply the deploy
    /// sooner. [`Storage::record`] calls fsync later.
    pub(super) fn save(&self, id: u64, directory: &Directory) -> io::Result<()> {
        let _writing = self.lock();
        self.create(&self.folder)?;
        state_file::write(&self.data_file(id), directory.data(), Survives::Restart)
    }

    /// The secrets of a deploy. After a rollback, it may lack a host that has joined since. That
    /// host takes the same secrets from the deploys that it still has, and keeps them for restarts.
    pub(super) fn sealed(&self, id: u64, data: &Directory, host: &HostName) -> Sealed {
        let own = Sealed::of(data);
        if !own.lacks_reader(host) {
            return own;
        }

        let mut sealed = own.clone();
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let read = || fs::read(&path).unwrap_or_default();
            match path.extension().and_then(|end| end.to_str()) {
                Some(SEALS) => sealed.borrow(&Sealed::decode(&read()), host),
                Some("data") => {
                    let other = Directory::decode(read()).ok();
                    sealed.borrow(&other.as_ref().map(Sealed::of).unwrap_or_default(), host);
                }
                _ => {}
            }
        }
        let path = self.data_file(id).with_extension(SEALS);
        if sealed != own
            && let Err(error) = state_file::write(&path, &sealed.encode(), Survives::PowerFailure)
        {
            tracing::warn!(%error, "cannot save the secrets of the deploy");
        }
        sealed
    }

    fn data_file(&self, id: u64) -> PathBuf {
        self.folder.join(format!("{id}.data"))
    }

    /// Creates a directory and its missing parents, with mode 0700.
    fn create(&self, folder: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
    }

    /// Writes an input file or directory, and returns its path. An existing copy is checked, and
    /// rewritten only if it differs.
    pub(super) fn place(&self, input: &Input<'_>) -> io::Result<PathBuf> {
        let _writing = self.lock();
        let home = self.folder.join(FILES).join(&input.address);
        let path = home.join(input.name);
        if home.exists() {
            // The existing copy may be incomplete, for example after an interrupted write.
            if is_whole(&path, input) {
                return Ok(path);
            }
            // Build the new copy beside the old one, so that resources never read a partial copy.
            let draft = home.with_extension("new");
            remove(&draft)?;
            self.create(&draft)?;
            write(&draft.join(input.name), input)?;
            remove(&home)?;
            fs::rename(&draft, &home)?;
        } else {
            self.create(&home)?;
            write(&path, input)?;
        }
        Ok(path)
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the deploy that the agent runs now.
    pub(super) fn record(
        &self,
        deploy: Option<&RunningDeploy>,
        inputs: &BTreeSet<String>,
    ) -> io::Result<()> {
        if let Some(deploy) = deploy {
            File::open(self.data_file(deploy.id))?.sync_all()?;
        }
        let read = self.read();
        let running =
            deploy.map(|deploy| Stored { deploy: deploy.clone(), inputs: inputs.clone() });
        if running == read.running {
            return Ok(());
        }
        let highest = read.highest_id();
        let before = read.running.or(read.before);
        let kept = Running {
            v: VERSION,
            running,
            before,
            abandoned: read.abandoned,
            revoked: read.revoked,
            undone: read.undone,
            first_on_trial: None,
            highest,
        };
        self.write(&kept)
    }

    /// Removes the files of all deploys except the recorded one and the one before it. Do not call
    /// this while a newer deploy is being written.
    pub(super) fn clean(&self, running: Option<&RunningDeploy>) -> io::Result<()> {
        let _writing = self.lock();
        let kept = self.read();
        if kept.running.as_ref().map(|stored| &stored.deploy) != running || !self.folder.exists() {
            return Ok(());
        }
        let all = || kept.running.iter().chain(&kept.before);
        let data: Vec<PathBuf> = all().map(|one| self.data_file(one.deploy.id)).collect();
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            // An interrupted write of version 0.4 has left a file that ends in `.new`.
            let is_data = path.extension().is_some_and(|end| end == "data" || end == "new");
            let is_seals = path.extension().is_some_and(|end| end == SEALS);
            let of_deploy = if is_seals { path.with_extension("data") } else { path.clone() };
            if (is_data || is_seals) && !data.contains(&of_deploy) {
                remove(&path)?;
            }
        }
        let entries = match fs::read_dir(self.folder.join(FILES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let used = |one: &Stored| name.to_str().is_some_and(|name| one.inputs.contains(name));
            // A catalog keeps running if newer code does not compile.
            let environment = || File::open(entry.path().join(quorate_kinds::names::PUPPET));
            if !all().any(used) && !environment().is_ok_and(|files| files.try_lock().is_err()) {
                remove(&entry.path())?;
            }
        }
        Ok(())
    }
}

/// Whether `path` holds a copy of `input`: the same files with the same content, and no others.
fn is_whole(path: &Path, input: &Input<'_>) -> bool {
    let mut count = 0;
    for (below, bytes, _) in &input.files {
        let path = below_path(path, below);
        let is_there = if marks_directory(below) {
            path.parent().is_some_and(Path::is_dir)
        } else {
            count += 1;
            fs::read(path).is_ok_and(|found| found == *bytes)
        };
        if !is_there {
            return false;
        }
    }
    count_files(path).is_ok_and(|found| found == count)
}

fn count_files(path: &Path) -> io::Result<usize> {
    if !path.is_dir() {
        return Ok(1);
    }
    let mut count = 0;
    for entry in fs::read_dir(path)? {
        count += count_files(&entry?.path())?;
    }
    Ok(count)
}

fn below_path(path: &Path, below: &str) -> PathBuf {
    if below.is_empty() { path.to_owned() } else { path.join(below) }
}

/// Writes a copy of `input` to `path`. An input is a file or directory that a deploy's graph file
/// names. Executables get mode 0755, and other files get mode 0644.
fn write(path: &Path, input: &Input<'_>) -> io::Result<()> {
    for (below, bytes, mode) in &input.files {
        let path = below_path(path, below);
        if let Some(folder) = path.parent().filter(|_| !below.is_empty()) {
            fs::DirBuilder::new().recursive(true).mode(0o755).create(folder)?;
        }
        if marks_directory(below) {
            continue;
        }
        let mode = *mode;
        let mut file: File =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
        // Set the mode again, because the umask may have removed permissions.
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(bytes)?;
    }
    Ok(())
}

/// Removes a file or a directory, if there is one.
fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_exchange::deploys::SourceFile;

    fn directory(files: &[(&str, &str)]) -> Directory {
        let file = |(path, text): &(&str, &str)| SourceFile {
            path: (*path).to_owned(),
            executable: path.ends_with(".sh"),
            bytes: text.as_bytes().to_vec(),
        };
        Directory::new(files.iter().map(file).collect()).unwrap()
    }

    fn running(id: u64, directory: &Directory) -> RunningDeploy {
        RunningDeploy { id, sha256: directory.sha256().to_owned() }
    }

    #[test]
    fn input_keeps_its_place_and_is_repaired() {
        let home = tempfile::tempdir().unwrap();
        let storage = Storage::new(home.path());
        let one = directory(&[("files/run.sh", "#!/bin/sh\n"), ("files/tree/a", "1")]);
        let script = storage.place(&one.input("files/run.sh").unwrap()).unwrap();
        assert!(script.ends_with("run.sh"));
        assert_eq!(script.metadata().unwrap().permissions().mode() & 0o777, 0o755);
        let tree = storage.place(&one.input("files/tree").unwrap()).unwrap();
        fs::write(tree.join("a"), "2").unwrap();
        fs::write(tree.join("more"), "").unwrap();
        assert_eq!(storage.place(&one.input("files/tree").unwrap()).unwrap(), tree);
        assert_eq!(fs::read_to_string(tree.join("a")).unwrap(), "1");
        assert_eq!(fs::read_dir(&tree).unwrap().count(), 1);
    }

    #[test]
    fn inputs_with_equal_content_do_not_replace_each_other() {
        let home = tempfile::tempdir().unwrap();
        let (storage, one) = (Storage::new(home.path()), directory(&[("a", "x"), ("b", "x")]));
        let places = ["a", "b"].map(|name| storage.place(&one.input(name).unwrap()).unwrap());
        assert!(places.iter().all(|place| place.exists()), "{places:?}");
    }

    #[test]
    fn disk_keeps_the_running_deploy_and_the_one_before_it() {
        let home = tempfile::tempdir().unwrap();
        let storage = Storage::new(home.path());
        assert_eq!(storage.running(), None);
        let texts = ["a", "b", "c"];
        for (id, text) in (1..).zip(texts) {
            let one = directory(&[("site.yaml", ""), ("motd", text)]);
            storage.save(id, &one).unwrap();
            let input = one.input("motd").unwrap();
            storage.place(&input).unwrap();
            let inputs = BTreeSet::from([input.address.clone()]);
            storage.record(Some(&running(id, &one)), &inputs).unwrap();
            storage.clean(Some(&running(id, &one))).unwrap();
            assert_eq!(storage.running(), Some(running(id, &one)));
            assert_eq!(storage.data(&running(id, &one)), Some(one));
        }
        let files = fs::read_dir(home.path().join("deploy/files")).unwrap().count();
        let data = ["1", "2", "3"].map(|id| home.path().join(format!("deploy/{id}.data")).exists());
        assert_eq!((files, data), (2, [false, true, true]));
    }

    #[test]
    fn abandoned_deploys_are_remembered_after_a_good_one() {
        let home = tempfile::tempdir().unwrap();
        let (storage, one) = (Storage::new(home.path()), directory(&[("site.yaml", "")]));
        for id in [2, 3] {
            storage.abandon(running(id, &one)).unwrap();
        }
        storage.save(4, &one).unwrap();
        storage.record(Some(&running(4, &one)), &BTreeSet::new()).unwrap();
        assert_eq!(storage.abandoned(), [running(3, &one), running(2, &one)]);
    }

    #[test]
    fn stored_first_trial_lasts_until_a_deploy_is_saved() {
        let home = tempfile::tempdir().unwrap();
        let storage = Storage::new(home.path());
        let one = directory(&[("site.yaml", "")]);
        storage.save(1, &one).unwrap();
        let stored = include_str!("../../../../tests/compat/running-1-first.json");
        fs::write(home.path().join("deploy/running.json"), stored).unwrap();
        assert_eq!(storage.first_on_trial().map(|deploy| deploy.id), Some(1));

        storage.record(Some(&running(1, &one)), &BTreeSet::new()).unwrap();
        assert_eq!(storage.first_on_trial(), None);
        assert_eq!(storage.revoked().len(), 1);
    }

    #[test]
    fn stored_suspects_open_whole() {
        let home = tempfile::tempdir().unwrap();
        let storage = Storage::new(home.path());
        assert_eq!(storage.suspects(), [], "version 0.10 has no such file");

        let stored = include_str!("../../../../tests/compat/suspects-1.json");
        let path = home.path().join("deploy/suspects.json");
        fs::create_dir(home.path().join(FOLDER)).unwrap();
        fs::write(&path, stored).unwrap();
        let lists = storage.suspects();
        assert_eq!(lists[1].suspects, BTreeSet::from(["exec[wall]".to_owned()]));
        storage.set_suspects(&lists).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), stored.trim_end());
    }

    #[test]
    fn highest_number_outlasts_its_deploy() {
        let home = tempfile::tempdir().unwrap();
        let stored = include_str!("../../../../tests/compat/running-1-highest.json");
        fs::create_dir(home.path().join(FOLDER)).unwrap();
        fs::write(home.path().join("deploy/running.json"), stored).unwrap();

        let storage = Storage::new(home.path());
        storage.record(None, &BTreeSet::new()).unwrap();
        assert_eq!((storage.running(), storage.highest_id()), (None, Some(9)));
    }

    #[test]
    fn damaged_data_are_not_used() {
        let home = tempfile::tempdir().unwrap();
        let storage = Storage::new(home.path());
        let one = directory(&[("site.yaml", "graph: g\n")]);
        storage.save(1, &one).unwrap();
        fs::write(home.path().join("deploy/1.data"), "{}").unwrap();
        fs::write(home.path().join("deploy/running.json"), "{").unwrap();
        assert_eq!((storage.data(&running(1, &one)), storage.running()), (None, None));
    }
}
