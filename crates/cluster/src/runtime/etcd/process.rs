//! Manages the etcd process: finds the program, starts it, reads its log and reports its exit. etcd
//! never outlives the agent. The agent sends signals only to its own child, or to an orphaned etcd
//! that uses the agent's state directory.

use std::collections::{HashMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::process;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::StartError;
use crate::etcd::flags::{OLDEST, Version, keeps_variable};
use crate::etcd::log::{self, Line};
use crate::membership::after_exit::Cause;
use quorate_base::task;

/// The hidden quorate subcommand that sets the parent-death signal and then executes etcd.
pub const SUBCOMMAND: &str = "etcd-child";
/// A path of the running program. It works even after the program's file was replaced or deleted.
pub const THIS_PROGRAM: &str = "/proc/self/exe";
/// The etcd that `--etcd` installs. The agent prefers it to the one on `PATH`.
pub const OWN_ETCD: &str = "/usr/lib/quorate/etcd";
/// How many of the last log lines are kept, to find the cause of an exit.
const LINES_KEPT: usize = 200;
/// The size at which `etcd.log` is renamed to `etcd.log.1`. A file of this size holds several days
/// of an idle member's log, and needs little disk space.
const LOG_BYTES: u64 = 8 << 20;
/// The minimum time between two log lines about the same kind of etcd error.
const TELL_AGAIN: Duration = Duration::from_secs(10);
/// How many signals can be queued for the supervising task. The agent sends only SIGTERM and
/// SIGKILL, normally once each.
const ORDERS: usize = 4;
/// The time limit for `etcd --version`. The command normally takes 40 ms, but much longer when
/// hundreds of agents start at once on a small machine.
const ANSWER: Duration = Duration::from_secs(10);
/// The nice value for running `etcd --version` when the check is not urgent. This value gives the
/// lowest CPU priority. The low priority keeps the version checks from slowing down other work when
/// many agents start on one machine.
const LAST: i32 = 19;
/// How long `etcd --version` may run at the lowest CPU priority. On a busy machine, such a process
/// can starve. So after this time, the command is repeated at normal priority.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long an orphaned etcd may take to exit after SIGTERM.
const ORPHAN_TERM: Duration = Duration::from_secs(5);

/// Implements the hidden subcommand `etcd-child PARENT PROGRAM ARGS...`, where `PARENT` is the
/// agent's process ID. The function first asks the kernel to stop this process when the agent
/// exits. Next, the function replaces this process with `PROGRAM`. Returns only on failure.
pub fn exec_child(args: Vec<OsString>) -> io::Error {
    let mut args = args.into_iter();
    let parent = args.next().and_then(|a| a.to_str().and_then(|t| t.parse::<i32>().ok()));
    let (Some(parent), Some(program)) = (parent, args.next()) else {
        return io::Error::new(
            io::ErrorKind::InvalidInput,
            "usage: etcd-child PARENT PROGRAM ARGS",
        );
    };
    // Have the kernel send SIGTERM to this process when the agent exits. Unlike SIGKILL, SIGTERM
    // lets etcd hand over the leadership before it stops.
    if let Err(error) = nix::sys::prctl::set_pdeathsig(Signal::SIGTERM) {
        return error.into();
    }
    // The agent may have exited before the parent-death signal was set.
    if nix::unistd::getppid() != Pid::from_raw(parent) {
        return io::Error::other("the agent has ended");
    }
    // etcd needs a file for each client, and its core dump would contain the keys of the cluster.
    // It also runs without these limits, so errors are ignored.
    setrlimit(Resource::RLIMIT_CORE, 0, 0).ok();
    let files = getrlimit(Resource::RLIMIT_NOFILE);
    files.and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard)).ok();
    std::process::Command::new(program).args(args).exec()
}

/// An etcd program.
#[derive(Clone, Debug)]
pub struct Program {
    pub path: PathBuf,
    pub version: Version,
}

impl Program {
    /// The programs that can restore a snapshot for this etcd, in order of preference.
    pub(crate) fn names_of_restore_tool(&self) -> &'static [&'static str] {
        if (self.version.major, self.version.minor) >= (3, 6) {
            return &["etcdutl"];
        }
        &["etcdutl", "etcdctl"]
    }

    /// Finds such a program. One beside etcd comes before those on `PATH`, because it has the same
    /// version.
    pub fn restore_tool(&self) -> Option<PathBuf> {
        let names = self.names_of_restore_tool();
        let beside = names.iter().map(|name| self.path.with_file_name(name));
        let mut candidates = beside.chain(names.iter().map(PathBuf::from));
        candidates.find_map(|program| which::which(program).ok())
    }
}

/// The result of the search for an etcd program.
pub enum Found {
    Program(Program),
    /// No program was specified, and the search found no usable one. The text says why.
    Nothing(String),
}

impl Found {
    /// Returns the program, or an error if no program was found.
    pub fn program(self) -> Result<Program, StartError> {
        match self {
            Found::Program(program) => Ok(program),
            Found::Nothing(why) => Err(StartError::NoEtcd { why }),
        }
    }
}

/// Finds the etcd program. A path from the caller takes precedence over `QUORATE_ETCD`. If neither
/// is set, the function takes [`OWN_ETCD`] or searches `PATH`. Fails if the caller or
/// `QUORATE_ETCD` names an unusable program.
///
/// The function runs `etcd --version` to check the program. If `hurry` is false, this command runs
/// at the lowest CPU priority, and is repeated at normal priority if it takes too long.
pub async fn find(given: Option<&Path>, hurry: bool) -> Result<Found, StartError> {
    let named = std::env::var_os("QUORATE_ETCD").filter(|name| !name.is_empty());
    let named = given.map(Path::to_path_buf).or(named.map(PathBuf::from));
    find_in(named, &std::env::var_os("PATH").unwrap_or_default(), hurry).await
}

/// Like [`find`], with the values that `QUORATE_ETCD` and `PATH` have for another process.
pub async fn find_in(
    named: Option<PathBuf>,
    search_path: &OsStr,
    hurry: bool,
) -> Result<Found, StartError> {
    if let Some(path) = named {
        return match examine(path, hurry).await? {
            Ok(program) => Ok(Found::Program(program)),
            Err(why) => Err(StartError::NoEtcd { why }),
        };
    }
    let find = |program| which::which_in_global(program, Some(search_path)).ok()?.next();
    let Some(path) = find(OWN_ETCD).or_else(|| find("etcd")) else {
        return Ok(Found::Nothing("no etcd program was found on PATH".into()));
    };
    Ok(match examine(path, hurry).await? {
        Ok(program) => Found::Program(program),
        // An etcd program that is too old, such as 3.3 on Ubuntu 22.04, is not an error. The host
        // can still be a client of the cluster.
        Err(why) => Found::Nothing(why),
    })
}

/// Asks the program at `path` for its version. Returns `Ok(Err(_))` if the version is too old.
async fn examine(path: PathBuf, hurry: bool) -> Result<Result<Program, String>, StartError> {
    let refuse = |why| StartError::NoEtcd { why: format!("{} {why}", path.display()) };
    let mut output = None;
    if !hurry {
        output = timeout(PATIENCE, asked(&path, Some(LAST))).await.ok();
    }
    let output = match output {
        Some(output) => output,
        None => timeout(ANSWER, asked(&path, None)).await.map_err(|_| {
            refuse(format!("did not print its version within {} s", ANSWER.as_secs()))
        })?,
    };
    let output = output.map_err(|e| refuse(format!("does not start: {e}")))?;
    let version = Version::from_output(&String::from_utf8_lossy(&output.stdout))
        .ok_or_else(|| refuse("does not print its version".into()))?;
    if version < OLDEST {
        let path = path.display();
        return Ok(Err(format!(
            "{path} is version {version}, but quorate needs {OLDEST} or later"
        )));
    }
    Ok(Ok(Program { path, version }))
}

/// Runs the program at `path` with `--version`.
async fn asked(path: &Path, priority: Option<i32>) -> io::Result<Output> {
    let mut command = scrubbed(Command::new(path));
    // Turn off Go's garbage collection. It would take a quarter of the run time, and this short run
    // does not need it.
    command.env("GOGC", "off").arg("--version").kill_on_drop(true);
    let streams = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let child = streams.spawn()?;
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    if let (Some(id), Some(priority)) = (id.and_then(process::Pid::from_raw), priority) {
        // Ignore errors, for instance if the program has already ended. At worst, the program runs
        // at normal priority and briefly delays other processes.
        process::setpriority_process(Some(id), priority).ok();
    }
    child.wait_with_output().await
}

pub(crate) fn scrubbed(mut command: Command) -> Command {
    command.env_clear();
    command.envs(std::env::vars_os().filter(|(k, _)| k.to_str().is_some_and(keeps_variable)));
    command
}

type Request = (Command, oneshot::Sender<io::Result<Child>>);

/// A dedicated thread that starts all child processes.
///
/// The kernel sends SIGTERM to a child process when its parent ends (`PR_SET_PDEATHSIG`). For the
/// kernel, the parent is the *thread* that started the child, not the whole agent. A tokio thread
/// can end while the agent keeps running. If that thread had started etcd, the kernel would stop
/// etcd too early.
pub(crate) struct Spawner {
    requests: std::sync::mpsc::Sender<Request>,
}

impl Spawner {
    /// Starts the thread; it ends when this value is dropped.
    pub(crate) fn start() -> io::Result<Spawner> {
        let (requests, inbox) = std::sync::mpsc::channel::<Request>();
        let runtime = tokio::runtime::Handle::current();
        std::thread::Builder::new().name("etcd-spawner".into()).spawn(move || {
            let _runtime = runtime.enter();
            for (mut command, answer) in inbox {
                // If the caller no longer waits, the `Child` is dropped. That kills the process.
                drop(answer.send(command.spawn()));
            }
        })?;
        Ok(Spawner { requests })
    }

    async fn spawn(&self, command: Command) -> io::Result<Child> {
        let (answer, answered) = oneshot::channel();
        let gone = || io::Error::other("internal error: the thread that starts etcd has ended");
        self.requests.send((command, answer)).map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }
}

/// The exit of a child process.
#[derive(Clone, Debug)]
pub(crate) struct Exit {
    /// The exit status as text, for example `exit code 1` or `signal 15`.
    pub(crate) how: String,
    /// The process was killed by a signal.
    pub(crate) by_signal: bool,
    /// The line of etcd's log that explains the exit.
    pub(crate) line: Option<Line>,
}

impl Exit {
    /// Why the process exited: a signal, an error from its last log lines, or an unknown cause.
    pub(crate) fn cause(&self) -> Cause {
        match self.line.as_ref().and_then(|line| line.class) {
            _ if self.by_signal => Cause::Signal,
            Some(class) => Cause::Logged(class),
            None => Cause::Unknown,
        }
    }

    /// Describes the exit in one sentence.
    pub(crate) fn describe(&self) -> String {
        match self.line.as_ref().filter(|_| !self.by_signal) {
            Some(line) => {
                format!("etcd ended ({}) with the message \"{}\"", self.how, line.message)
            }
            None => format!("etcd ended ({})", self.how),
        }
    }
}

/// A handle to a child process. A separate async task supervises the process.
#[derive(Clone, Debug)]
pub(crate) struct Running {
    orders: mpsc::Sender<Signal>,
    exit: watch::Receiver<Option<Exit>>,
}

impl Running {
    /// Sends a signal to the child, if it still runs.
    pub(crate) fn signal(&self, signal: Signal) {
        // `try_send` fails if the channel is closed or full, and both cases are harmless. A closed
        // channel means that the child has exited. A full channel already holds a SIGKILL: the
        // channel has room for four signals, and the agent sends SIGTERM at most twice to one
        // child. Every other signal is a SIGKILL.
        self.orders.try_send(signal).ok();
    }

    /// Waits until the child exits.
    pub(crate) async fn wait_for_exit(&self) -> Exit {
        let mut exit = self.exit.clone();
        let ended = exit.wait_for(Option::is_some).await.ok().and_then(|e| e.clone());
        ended.unwrap_or(Exit { how: "cause unknown".into(), by_signal: false, line: None })
    }
}

/// The settings for starting etcd.
pub(crate) struct Start<'a> {
    /// The path of the quorate program. The agent runs this program with [`SUBCOMMAND`], which sets
    /// the parent-death signal and then executes etcd.
    pub(crate) via: &'a Path,
    /// The etcd program.
    pub(crate) program: &'a Path,
    /// The arguments for etcd.
    pub(crate) arguments: Vec<String>,
    /// An environment variable for etcd, with its value.
    pub(crate) variable: Option<(&'static str, &'static str)>,
    /// The working directory, where etcd creates its sockets.
    pub(crate) directory: &'a Path,
    /// The path of etcd's log file.
    pub(crate) log: PathBuf,
    /// Whether this etcd is the host's member, whose elections and problems the agent reports.
    pub(crate) is_member: bool,
}

/// Starts a child and the task that supervises it.
pub(crate) async fn spawn(spawner: &Spawner, start: Start<'_>) -> io::Result<Running> {
    let via = if start.via.exists() { start.via } else { Path::new(THIS_PROGRAM) };
    let mut command = scrubbed(Command::new(via));
    command
        .envs(start.variable)
        .arg(SUBCOMMAND)
        .arg("--")
        .arg(std::process::id().to_string())
        .arg(start.program)
        .args(start.arguments)
        .current_dir(start.directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        // Give etcd its own process group, so that a ^C at the terminal does not stop etcd. If this
        // member is the leader, the agent must first move the leadership to another voter.
        .process_group(0)
        .kill_on_drop(true);
    let child = spawner.spawn(command).await?;
    let (orders, inbox) = mpsc::channel(ORDERS);
    let (tell, exit) = watch::channel(None);
    let log = Log { is_reported: start.is_member, ..Log::open(start.log)? };
    task::spawn(async move {
        let ended = supervise(child, inbox, log).await;
        tell.send_replace(Some(ended));
    });
    Ok(Running { orders, exit })
}

async fn supervise(mut child: Child, mut orders: mpsc::Receiver<Signal>, mut log: Log) -> Exit {
    let mut lines = child.stderr.take().map(|stderr| BufReader::new(stderr).lines());
    let status = loop {
        let line = async {
            match lines.as_mut() {
                Some(lines) => lines.next_line().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            line = line => match line {
                Ok(Some(text)) => log.take(&text),
                _ => lines = None,
            },
            status = child.wait() => break status,
            Some(signal) = orders.recv() => {
                // The child is not reaped yet, so no other process can have its process ID.
                if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()) {
                    kill(Pid::from_raw(pid), signal).ok();
                }
            }
        }
    };
    // Read the remaining log lines, which explain the exit. Wait only briefly, because a subprocess
    // of the child could keep the pipe open.
    if let Some(mut lines) = lines {
        while let Ok(Ok(Some(text))) = timeout(Duration::from_millis(200), lines.next_line()).await
        {
            log.take(&text);
        }
    }
    let by_signal = status.as_ref().is_ok_and(|s| s.code().is_none());
    let how = status.map_or_else(|e| e.to_string(), describe);
    let kept: Vec<Line> = log.kept.into_iter().collect();
    Exit { how, by_signal, line: log::cause(&kept).cloned() }
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// The log of etcd. All lines are written to a file, and the most recent lines are kept in memory.
/// Important lines are also copied to the agent's log.
struct Log {
    path: PathBuf,
    file: File,
    size: u64,
    kept: VecDeque<Line>,
    /// The time when each kind of line was last logged.
    logged: HashMap<String, Instant>,
    is_reported: bool,
}

impl Log {
    fn open(path: PathBuf) -> io::Result<Log> {
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path)?;
        let size = file.metadata()?.len();
        Ok(Log {
            path,
            file,
            size,
            kept: VecDeque::new(),
            logged: HashMap::new(),
            is_reported: true,
        })
    }

    fn take(&mut self, text: &str) {
        if self.size > LOG_BYTES {
            self.rotate();
        }
        // Ignore write errors. The agent must keep supervising etcd even when the disk is full.
        if writeln!(self.file, "{text}").is_ok() {
            self.size += text.len() as u64 + 1;
        }
        let line = log::read(text);
        if self.is_reported {
            self.tell(&line);
            log::election(&line).into_iter().for_each(quorate_base::events::journal::record);
        }
        if self.kept.len() == LINES_KEPT {
            self.kept.pop_front();
        }
        self.kept.push_back(line);
    }

    /// Logs an important line, unless a line of the same kind was logged a moment ago.
    fn tell(&mut self, line: &Line) -> bool {
        let Some(class) = line.class else { return false };
        let now = Instant::now();
        let key = format!("{class:?}");
        let tells = self.logged.get(&key).is_none_or(|last| now - *last > TELL_AGAIN);
        if tells {
            self.logged.insert(key, now);
            tracing::warn!(etcd_message = line.message, "{}", class.describe());
        }
        tells
    }

    fn rotate(&mut self) {
        let old = self.path.with_extension("log.1");
        if std::fs::rename(&self.path, old).is_ok()
            && let Ok(new) = Log::open(self.path.clone())
        {
            self.file = new.file;
            self.size = new.size;
        }
    }
}

/// Stops etcd processes that an earlier agent left running on `data_dir`. After an agent crashes,
/// its etcd may take a moment to exit.
pub(crate) async fn end_orphans(data_dir: &Path) {
    let mut signal = Signal::SIGTERM;
    let mut since = Instant::now();
    loop {
        let orphans = holders(data_dir);
        if orphans.is_empty() {
            return;
        }
        if since.elapsed() > ORPHAN_TERM {
            signal = Signal::SIGKILL;
            since = Instant::now();
        }
        for pid in orphans {
            tracing::info!(
                pid,
                data_dir = %data_dir.display(),
                "stopping an etcd process that an earlier agent left behind"
            );
            kill(Pid::from_raw(pid), signal).ok();
        }
        // Poll, since the process is not a child of this agent. Waiting for its exit would need a
        // pidfd.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Whether a process with this root directory finds another directory at `path` than the agent. A
/// host also sees the processes of its containers, whose agents use the same paths.
fn is_other_directory(root: &Path, path: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let theirs = path.strip_prefix("/").ok().and_then(|path| identity(&root.join(path)));
    theirs.is_some() && theirs != identity(path)
}

/// Returns the IDs of all processes that were started on `data_dir`. Processes of other users are
/// skipped.
fn holders(data_dir: &Path) -> Vec<i32> {
    let wanted = format!("--data-dir={}", data_dir.display());
    // The data directory itself may not exist yet.
    let state_dir = data_dir.parent().unwrap_or(data_dir);
    let own = nix::unistd::geteuid().as_raw();
    let Ok(processes) = std::fs::read_dir("/proc") else { return Vec::new() };
    let mut found = Vec::new();
    for process in processes.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|n| n.parse::<i32>().ok()) else {
            continue;
        };
        let ours = process.metadata().is_ok_and(|m| m.uid() == own);
        let arguments = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        let has_path = arguments.split(|b| *b == 0).any(|a| a == wanted.as_bytes());
        if ours && has_path && !is_other_directory(&process.path().join("root"), state_dir) {
            found.push(pid);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: &str = r#"{"level":"warn","msg":"apply request took too long"}"#;

    #[test]
    fn etcd_of_a_container_is_no_orphan() {
        let [state_dir, container] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let inside = container.path().join(state_dir.path().strip_prefix("/").unwrap());
        std::fs::create_dir_all(inside).unwrap();

        assert!(is_other_directory(container.path(), state_dir.path()));
        assert!(!is_other_directory(Path::new("/proc/self/root"), state_dir.path()));
    }

    #[test]
    fn etcd_log_uses_two_files_of_limited_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let line = "x".repeat(99);
        let mut log = Log::open(path.clone()).unwrap();
        for _ in 0..3 {
            // A hole fills the file almost to its limit.
            log.file.set_len(LOG_BYTES - 250).unwrap();
            log = Log::open(path.clone()).unwrap();
            for _ in 0..10 {
                log.take(&line);
            }
        }
        let sizes: Vec<u64> = [path.clone(), path.with_extension("log.1")]
            .iter()
            .map(|file| file.metadata().unwrap().len())
            .collect();
        assert!(sizes.iter().all(|size| *size <= LOG_BYTES + 100), "{sizes:?}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2);
        drop(log);
        let again = Log::open(path.clone()).unwrap();
        assert_eq!(again.size, path.metadata().unwrap().len(), "a restart appends to the file");
    }

    #[test]
    fn repeated_etcd_errors_are_logged_only_now_and_then() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etcd.log");
        let mut log = Log::open(path.clone()).unwrap();
        let logged = (0..50).filter(|_| log.tell(&log::read(SLOW))).count();
        assert_eq!(logged, 1);
        assert!(log.tell(&log::read("bind: address already in use")), "another error");
        for _ in 0..50 {
            log.take(SLOW);
        }
        assert_eq!(std::fs::read_to_string(path).unwrap().lines().count(), 50);
        assert_eq!(log.kept.len(), 50);
    }
}
