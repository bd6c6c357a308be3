//! The directory `jobs/ID` in the state directory. Once it exists, the job never starts again.
//!
//! The process of a job inherits a lock on `job.json`. So the lock shows whether the job still
//! runs, also to a later agent. If the disk is full, the directory of a forced job is in
//! [`memory`], and so is the result of any job.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use tempfile::TempDir;

use super::memory;
use quorate_base::state_file::{Survives, write};
use quorate_cluster::is_disk_full;
use quorate_exchange::jobs::{End, Job, JobId, JobState, KEPT_SECONDS, Outcome, Task, VERSION};

pub(super) const JOBS: &str = "jobs";
const JOB: &str = "job.json";
const RESULT: &str = "result.json";
/// Exists once the end of the job is among the events.
const RECORDED: &str = "recorded";
/// A named pipe, so that a command can be cancelled without any space on the disk.
const CANCEL: &str = "cancel";

/// The directories that can have jobs.
fn places(state_dir: &Path) -> impl Iterator<Item = PathBuf> {
    [state_dir.join(JOBS)].into_iter().chain(memory::existing(state_dir))
}

/// The files of one job.
#[derive(Clone)]
pub struct JobFolder {
    pub(super) state_dir: PathBuf,
    pub(super) id: JobId,
}

impl JobFolder {
    pub fn new(state_dir: &Path, id: &JobId) -> Self {
        JobFolder { state_dir: state_dir.to_owned(), id: id.clone() }
    }

    /// Removes old jobs, and returns those whose end has no event yet.
    pub(super) fn sweep(state_dir: &Path) -> Vec<JobFolder> {
        let mut open = Vec::new();
        for entry in places(state_dir).flat_map(fs::read_dir).flatten().flatten() {
            let age = entry.metadata().ok().and_then(|about| about.modified().ok()?.elapsed().ok());
            if age.is_some_and(|age| age.as_secs() > KEPT_SECONDS) {
                drop(fs::remove_dir_all(entry.path()));
            } else if !entry.path().join(RECORDED).exists() {
                let id = JobId::try_from(entry.file_name().to_string_lossy().into_owned());
                open.extend(id.map(|id| JobFolder::new(state_dir, &id)));
            }
        }
        open
    }

    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        places(&self.state_dir).map(|jobs| jobs.join(self.id.to_string()))
    }

    fn path(&self) -> PathBuf {
        let on_disk = || self.state_dir.join(JOBS).join(self.id.to_string());
        self.paths().find(|path| path.exists()).unwrap_or_else(on_disk)
    }

    /// Takes the name of the operator who cancels the job. Only a running command has this pipe,
    /// and a reboot that waits for its turn.
    pub(super) fn cancel_pipe(&self) -> PathBuf {
        self.path().join(CANCEL)
    }

    /// The package of an upgrade. Its directory is removed afterwards.
    pub(super) fn package(&self) -> PathBuf {
        self.path().join("work/package")
    }

    /// Exists from just before a reboot until the next boot. A container keeps its boot ID.
    pub(super) fn reboot_mark(&self) -> PathBuf {
        format!("/run/quorate-reboot-{}", self.id).into()
    }

    /// Creates the directory, and returns the lock. Returns `None` if it exists.
    pub fn claim(&self, job: &Job, package: &[u8]) -> io::Result<Option<File>> {
        self.create(job.force, |draft| {
            if job.task.is_upgrade() {
                fs::create_dir(draft.join("work"))?;
                fs::write(draft.join("work/package"), package)?;
            }
            if matches!(job.task, Task::Command { .. } | Task::Reboot { .. }) {
                mkfifo(&draft.join(CANCEL), Mode::S_IRUSR | Mode::S_IWUSR)?;
            }

            let mut lock =
                File::options().write(true).create_new(true).mode(0o600).open(draft.join(JOB))?;
            lock.write_all(&serde_json::to_vec(job)?)?;
            lock.lock()?;
            lock.sync_all()?;
            Ok(lock)
        })
    }

    /// Gives the job a result, so that it never starts. Returns false if it has started before.
    pub(super) fn prevent(&self, outcome: &Outcome) -> io::Result<bool> {
        let created = self.create(true, |draft| {
            File::create(draft.join(RECORDED))?;
            write_result(draft, outcome)
        })?;
        Ok(created.is_some())
    }

    /// Makes the directory appear with all its files at once. Returns `None` if it exists.
    fn create<T>(
        &self,
        may_use_memory: bool,
        fill: impl Fn(&Path) -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        if self.path().exists() {
            return Ok(None);
        }

        let create_in = |jobs: &Path| -> io::Result<Option<T>> {
            if !jobs.exists() {
                fs::DirBuilder::new().recursive(true).mode(0o700).create(jobs)?;
                File::open(&self.state_dir)?.sync_all()?;
            }
            let draft = TempDir::new_in(jobs)?;
            let filled = fill(draft.path())?;
            match fs::rename(&draft, jobs.join(self.id.to_string())) {
                Err(_) if self.path().exists() => return Ok(None),
                renamed => renamed?,
            }
            File::open(jobs)?.sync_all()?;
            Ok(Some(filled))
        };
        match create_in(&self.state_dir.join(JOBS)) {
            Err(error) if may_use_memory && is_disk_full(&error) && !self.path().exists() => {
                memory::write_in(&self.state_dir, create_in)
            }
            created => created,
        }
    }

    /// Takes back the claim of a job that has not started.
    pub(super) fn withdraw(&self) {
        drop(fs::remove_dir_all(self.path()));
    }

    pub fn job(&self) -> Option<Job> {
        Job::decode(&fs::read(self.path().join(JOB)).ok()?)
    }

    pub(super) fn finish(&self, outcome: &Outcome) -> io::Result<()> {
        drop(fs::remove_dir_all(self.path().join("work")));
        drop(fs::remove_file(self.cancel_pipe()));
        quorate_base::disk::sync_after_command();
        match write_result(&self.path(), outcome) {
            Err(error) if is_disk_full(&error) => memory::write_in(&self.state_dir, |jobs| {
                let folder = jobs.join(self.id.to_string());
                fs::create_dir_all(&folder)?;
                // The directory with the claim says whether the end has an event.
                File::create(folder.join(RECORDED))?;
                write_result(&folder, outcome)
            }),
            written => written,
        }
    }

    pub(super) fn note_recorded(&self) {
        drop(File::create(self.path().join(RECORDED)));
    }

    /// Blocks until the process of the job has ended.
    pub(super) fn wait(&self) {
        drop(File::open(self.path().join(JOB)).and_then(|file| file.lock_shared()));
    }

    pub fn state(&self) -> JobState {
        if matches!(self.path().try_exists(), Ok(false)) {
            return JobState::Absent;
        }
        let is_over = match File::open(self.path().join(JOB)) {
            // A power failure can leave the directory empty.
            Err(error) if error.kind() == io::ErrorKind::NotFound => true,
            opened => opened.is_ok_and(|file| file.try_lock_shared().is_ok()),
        };
        if !is_over || self.reboot_mark().exists() {
            return JobState::Running;
        }
        let bytes =
            self.paths().find_map(|path| fs::read(path.join(RESULT)).ok()).unwrap_or_default();
        let outcome = serde_json::from_slice::<Outcome>(&bytes).ok();
        JobState::Ended(
            outcome.filter(|outcome| outcome.v == VERSION).unwrap_or(End::Unknown.into()),
        )
    }
}

fn write_result(folder: &Path, outcome: &Outcome) -> io::Result<()> {
    write(&folder.join(RESULT), &serde_json::to_vec(outcome)?, Survives::PowerFailure)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> JobFolder {
        let state_dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat/jobs-1");
        JobFolder::new(&state_dir, &"5151000000aa".to_owned().try_into().unwrap())
    }

    #[test]
    fn job_of_format_1_opens() {
        assert_eq!(stored().job().unwrap().task.to_string(), "echo 'a b' (as shop)");
        let outcome = Outcome { stdout: "a b\n".into(), ..End::Exit(0).into() };
        assert_eq!(stored().state(), JobState::Ended(outcome));
    }

    #[test]
    fn job_on_a_full_disk_is_claimed_once_in_memory() {
        let state_dir = tempfile::tempdir().unwrap();
        let job = stored().job().unwrap();
        let folder = JobFolder::new(state_dir.path(), &job.id);
        let fill = |draft: &Path| match draft.starts_with(&state_dir) {
            true => Err(io::ErrorKind::StorageFull.into()),
            false => write_result(draft, &End::Exit(0).into()),
        };
        assert!(is_disk_full(&folder.create(false, fill).unwrap_err()));
        assert_eq!(folder.state(), JobState::Absent);

        assert_eq!(folder.create(true, fill).unwrap(), Some(()));
        assert_eq!(folder.state(), JobState::Ended(End::Exit(0).into()));
        assert!(folder.claim(&job, &[]).unwrap().is_none());
        memory::existing(state_dir.path()).iter().try_for_each(fs::remove_dir_all).unwrap();
    }

    #[test]
    fn vanished_job_is_unknown_and_cannot_start_again() {
        let state_dir = tempfile::tempdir().unwrap();
        let job = stored().job().unwrap();
        let folder = JobFolder::new(state_dir.path(), &job.id);
        assert_eq!(folder.state(), JobState::Absent);
        let lock = folder.claim(&job, &[]).unwrap().unwrap();
        assert_eq!(folder.state(), JobState::Running);
        drop(lock);
        folder.wait();
        assert_eq!(folder.state(), JobState::Ended(End::Unknown.into()));
        assert!(folder.claim(&job, &[]).unwrap().is_none());
        fs::remove_file(folder.path().join(JOB)).unwrap();
        assert_eq!(folder.state(), JobState::Ended(End::Unknown.into()));
        assert!(folder.claim(&job, &[]).unwrap().is_none());
    }
}
