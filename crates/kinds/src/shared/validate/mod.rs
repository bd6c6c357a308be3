//! The field `validate` of `file`, `line` and `setting`: a command tests each change.
//!
//! With `%s`, the command tests the temporary file before the rename. Without `%s`, it tests the
//! files in place: `set` runs it once for all resources with that command, and restores the old
//! files if it fails. `pending` cleans up after a validation that was interrupted.

mod complaint;
mod pending;
mod set;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;
use nix::fcntl::renameat;
use nix::sys::signal::Signal;
use tokio_util::sync::CancellationToken;

pub use self::pending::recover;
pub use self::set::{MEMBERS, Sets};
use crate::kind::fields::text;
use crate::kind::validation::{PLACE, words};
use crate::kind::{
    Context, FieldDef, Hints, InGraph, Outcome, Resource, VALIDATE, Validation, Watch,
};
use quorate_base::disk::TEMPORARY;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::OpenDirectory;
use quorate_machine::process::{self, Limits, Line};

const LIMITS: Limits = Limits { time: Some(Duration::from_secs(60)), signal: Signal::SIGTERM };

pub(crate) const FIELD: FieldDef = FieldDef::text(
    VALIDATE,
    "a command that tests each change, such as `visudo -cf %s`; if it fails, the old file is kept",
)
.also_called("validate_cmd check_cmd");

/// The command of a resource that belongs to a set.
pub fn set_of(fields: &Fields) -> Option<&str> {
    text(fields, VALIDATE).filter(|command| !command.contains(PLACE)).map(str::trim)
}

type Callback = Box<dyn FnOnce() + Send>;

/// The `validate` of a running resource.
struct ValidateCommand {
    command: String,
    /// Whether the output of the command could quote a secret.
    is_secret: bool,
    /// The changed files without a secret. The lines that name them are shown in any case.
    public_files: Vec<String>,
    /// See [`Sets::is_rollback`].
    is_rollback: bool,
    state_dir: Arc<Path>,
    in_graph: InGraph,
    cancel: CancellationToken,
    runtime: tokio::runtime::Handle,
    callbacks: Mutex<Vec<Callback>>,
}

impl ValidateCommand {
    fn new(command: &str, is_secret: bool, is_rollback: bool, cx: &Context) -> ValidateCommand {
        ValidateCommand {
            command: command.to_owned(),
            is_secret,
            public_files: Vec::new(),
            is_rollback,
            state_dir: cx.state_dir.clone(),
            in_graph: cx.in_graph.clone(),
            cancel: cx.cancel.clone(),
            runtime: tokio::runtime::Handle::current(),
            callbacks: Mutex::default(),
        }
    }

    fn is_in_place(&self) -> bool {
        !self.command.contains(PLACE)
    }

    /// The program alone, for messages, and the whole command.
    fn lines(&self, file: &str) -> (Line, Line) {
        let mut words =
            words(&self.command).into_iter().flatten().map(|word| word.replace(PLACE, file));
        let name = Line { program: words.next().unwrap_or_default(), ..Line::default() };
        let line = process::tool(&name.program, words);
        (name, line)
    }

    /// Runs the command for a change. The error says why it has not accepted.
    async fn run(&self, file: &str) -> Result<(), String> {
        let (name, line) = self.lines(file);
        let save = |output: &[u8]| complaint::save(&self.state_dir, self.in_graph.id(), output);
        match process::run(&line, LIMITS, &self.cancel).await {
            Ok(ended) if ended.code == Some(0) => Ok(()),
            Ok(ended) if self.is_secret => {
                let whole = ended.output.whole().filter(|output| !output.is_empty());
                let place = save(whole.unwrap_or(ended.tail.as_bytes()));

                let is_public =
                    |line: &&str| self.public_files.iter().any(|file| names_file(line, file));
                let tail = Vec::from_iter(ended.tail.lines().filter(is_public)).join("\n");
                if tail.is_empty() {
                    return Err(format!("`{name}` has failed; its output {place}"));
                }
                let shown = process::Ended { tail, ..ended }.describe(&name);
                Err(format!("{shown}; its whole output {place}"))
            }
            Ok(ended) => Err(ended.describe(&name)),
            Err(why) if self.is_secret && Path::new(&line.program).is_file() => {
                Err(format!("`{name}` has failed; its output {}", save(why.as_bytes())))
            }
            Err(why) => Err(why),
        }
    }

    /// Runs the command for the old files. That leaves the complaint about the new ones in place.
    async fn rejects_old(&self, file: &str) -> bool {
        let ended = process::run(&self.lines(file).1, LIMITS, &self.cancel).await;
        !ended.is_ok_and(|ended| ended.code == Some(0))
    }

    /// Whether the change is a way back from files that the command rejects. It may then reject all
    /// files, as `sshd -t` does once sshd has ended, and must not keep the bad ones in place.
    async fn is_overruled(&self, present: &str) -> bool {
        self.is_rollback && self.rejects_old(present).await && !self.cancel.is_cancelled()
    }
}

impl Validation for ValidateCommand {
    /// Many programs take the type of a file from its name, so the file has another one meanwhile.
    fn judge(&self, target: &Path, temporary: &Path) -> io::Result<()> {
        if self.is_in_place() {
            return Ok(());
        }
        let directory = OpenDirectory::to(target)?;
        let rename = |from: &Path, to: &Path| renameat(directory.dir(), from, directory.dir(), to);
        let name = judged_name(target, temporary);
        let file = target.with_file_name(&name);
        let _note = pending::note_temporary(&self.state_dir, &file);

        rename(temporary, &name)?;
        let verdict = self.runtime.block_on(self.run(&file.to_string_lossy()));
        rename(&name, temporary)?;

        if verdict.is_ok() {
            complaint::remove(&self.state_dir, self.in_graph.id());
        }
        let present = target.to_string_lossy();
        if verdict.is_err() && target.exists() && self.runtime.block_on(self.is_overruled(&present))
        {
            return Ok(());
        }
        verdict.map_err(|why| {
            self.in_graph.forbid_retry();
            self.in_graph.note_rejection(BTreeSet::new());
            let own = target.file_name().unwrap_or_default().to_string_lossy();
            let why = why.replace(&*name.to_string_lossy(), &own);
            io::Error::other(format!("`validate` rejects the new content: {why}"))
        })
    }

    fn stage(&self, at: ConfinedPath<'_>, new: Option<&str>) -> Result<(), String> {
        if self.is_in_place() { pending::stage(&self.state_dir, at, new) } else { Ok(()) }
    }

    fn on_accept(&self, then: Callback) {
        if !self.is_in_place() {
            return then();
        }
        self.callbacks.lock().unwrap_or_else(PoisonError::into_inner).push(then);
    }
}

/// Whether a line of output has this path, and not only a longer one such as `PATH.key`.
fn names_file(line: &str, path: &str) -> bool {
    let continues = |next: char| next.is_alphanumeric() || "./-_".contains(next);
    line.split(path).skip(1).any(|rest| !rest.starts_with(continues))
}

/// The hidden name `temporary`, followed by as much of the end of the target's name as fits.
fn judged_name(target: &Path, temporary: &Path) -> PathBuf {
    const NAME_MAX: usize = 255;
    let mut name = temporary.as_os_str().as_bytes().to_vec();
    name.push(b'-');
    let own = target.file_name().unwrap_or_default().as_bytes();
    name.extend(&own[own.len().saturating_sub(NAME_MAX - name.len())..]);
    OsString::from_vec(name).into()
}

/// Runs a resource outside the small pool that all files share, because a command can take long.
pub async fn run_apart(resource: Arc<dyn Resource>, cx: Context) -> Result<Outcome, String> {
    if !resource.blocks() {
        return resource.run(&cx).await;
    }
    let no_result = || Err("internal error: the resource returned no result".to_owned());
    blocking(move || resource.run(&cx).now_or_never().unwrap_or_else(no_result)).await
}

/// A digest that changes with the files that a resource writes and reads.
fn inputs(resource: &dyn Resource) -> u64 {
    let mut hasher = DefaultHasher::new();
    for watch in resource.watches() {
        let Watch::Path { path, children } = watch else { continue };
        let below =
            children.then(|| path.read_dir().ok()).flatten().into_iter().flatten().flatten();
        let below = below.filter(|it| !it.file_name().to_string_lossy().starts_with(TEMPORARY));
        for path in BTreeSet::from_iter(below.map(|entry| entry.path()).chain([path.to_path_buf()]))
        {
            // A file that was put back is another inode. Only a large one is not read as a whole.
            let content = quorate_machine::small_file::read(&path);
            content.hash(&mut hasher);
            let stamp = |it: std::fs::Metadata| {
                let is_large = it.is_file() && it.len() > content.len() as u64;
                (it.mode(), it.uid(), it.gid(), is_large.then(|| (it.ctime(), it.ctime_nsec())))
            };
            path.symlink_metadata().ok().map(stamp).hash(&mut hasher);
        }
        path.parent().map(Path::exists).hash(&mut hasher);
    }
    hasher.finish()
}

/// A resource with the field `validate`.
#[derive(Debug)]
struct Validated {
    resource: Arc<dyn Resource>,
    command: String,
    is_secret: bool,
    is_collected: bool,
    is_rollback: bool,
    /// `None` with `%s`.
    set: Option<Arc<set::Set>>,
}

#[async_trait]
impl Resource for Validated {
    fn watches(&self) -> Vec<Watch> {
        self.resource.watches()
    }

    fn watches_vary(&self) -> bool {
        self.resource.watches_vary()
    }

    fn hints(&self) -> Hints {
        self.resource.hints()
    }

    fn further_paths(&self) -> Vec<PathBuf> {
        self.resource.further_paths()
    }

    fn partly_managed_file(&self) -> Option<&Path> {
        self.resource.partly_managed_file()
    }

    /// A rejected temporary file causes events in its directory.
    fn observe(&self) -> Option<u64> {
        self.set.is_none().then(|| inputs(&*self.resource))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let validation =
            || ValidateCommand::new(&self.command, self.is_secret, self.is_rollback, cx);
        let validation = cx.apply.then(|| Arc::new(validation()) as Arc<dyn Validation>);
        let cx = Context { validation, ..cx.clone() };
        match &self.set {
            Some(set) => set.offer(self, cx).await,
            None => run_apart(self.resource.clone(), cx.clone()).await.inspect_err(|_| {
                cx.recorder.iter().for_each(|recorder| recorder.remove_new_entries());
            }),
        }
    }
}
