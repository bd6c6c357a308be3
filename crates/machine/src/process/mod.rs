//! Runs one process and everything that it starts, with limits on time and output.
//!
//! A timeout or a cancellation kills the whole process group. Dropping the future of `run` does the
//! same. If the command ends by itself, processes that it left in the background keep running.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::fs::File;
use std::io::{ErrorKind, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use self::identity::Identity;
use quorate_base::task;

pub mod environment;
mod groups;
pub(crate) mod identity;

/// How many bytes of output an error message shows. The message shows the last lines, because most
/// commands report their errors there.
const OUTPUT_TAIL: usize = 2048;

/// A command of up to this many characters is shown in full in messages.
const SHOWN_MAX: usize = 80;

/// How many characters of a command are shown if the command is longer than [`SHOWN_MAX`].
const SHOWN_OF_LONG: usize = 60;

/// How many bytes of a command's output are kept. The kept output can be compared with an expected
/// text, or sent to another resource. This number is well below the store's size limit for a value.
pub const OUTPUT_MAX: usize = 64 << 10;

/// The delay between the first signal to a process group and `SIGKILL`. The processes can use this
/// time to clean up.
const TERM_GRACE: Duration = Duration::from_secs(2);

/// How often to check for remaining processes after the leader of a process group has exited. The
/// kernel does not report when a group becomes empty.
const GROUP_POLL: Duration = Duration::from_millis(10);

/// How long to wait for the remaining output after a command has ended. The limit is needed because
/// the command may have started a daemon that keeps the pipe open.
const DRAIN_LIMIT: Duration = Duration::from_millis(250);

/// The advice for a command with a relative path.
pub const USE_SCRIPT: &str =
    "to run a file of the deploy or beside the graph file, name it in `script` instead of `cmd`";

/// The path at which a command can open its standard input again.
const STDIN: &str = "/proc/self/fd/0";

/// The command to start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Line {
    /// The program, as a path or a name to search for.
    pub program: String,
    /// The program's arguments, passed unchanged.
    pub args: Vec<String>,
    /// The script that the command runs. It is the program, or the first argument of a shell.
    pub script: Option<PathBuf>,
    /// The directory to run in.
    pub cwd: Option<PathBuf>,
    /// Variables to set on top of the agent's environment.
    pub env: BTreeMap<String, String>,
    /// The user to run as, by name or number.
    pub user: Option<String>,
    /// The group to run as, by name or number. By default, the group of the user.
    pub group: Option<String>,
    /// Whether the process also gets the other groups of `user`.
    pub supplementary_groups: bool,
    /// The text for the standard input. Unlike an argument, it appears in no process list.
    pub input: Option<String>,
}

impl Line {
    /// Splits a command at white space, without support for quotes. For a blank command, the field
    /// `program` is an empty string.
    pub fn split(cmd: &str) -> Self {
        let mut words = cmd.split_whitespace().map(str::to_owned);
        let program = words.next().unwrap_or_default();
        Line { program, args: words.collect(), ..Line::default() }
    }

    /// Passes the command to a shell unchanged.
    pub fn shell(shell: &str, cmd: &str) -> Self {
        let args = vec!["-c".to_owned(), cmd.to_owned()];
        Line { program: shell.to_owned(), args, ..Line::default() }
    }

    /// Runs the script at `path`, with `shell` as its interpreter if one is given.
    pub fn script(path: &str, shell: Option<&str>, args: Vec<String>) -> Self {
        let mut words = shell.into_iter().chain([path]).map(str::to_owned).chain(args);
        let program = words.next().unwrap_or_default();
        Line { program, args: words.collect(), script: Some(path.into()), ..Line::default() }
    }
}

impl fmt::Display for Line {
    /// Shows only the program. The arguments may contain secrets, and other users may read logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = self.script.as_deref().and_then(Path::file_name) {
            return f.write_str(&in_short(&name.to_string_lossy()));
        }
        match assigned_variable(&self.program) {
            // Without a shell, `PASSWORD=x` in `PASSWORD=x backup` counts as the program.
            Some(name) => write!(f, "{}=…", in_short(name)),
            None => f.write_str(&in_short(&self.program)),
        }
    }
}

/// If `word` is a shell assignment such as `LANG=C`, returns the name of the variable.
pub fn assigned_variable(word: &str) -> Option<&str> {
    let (name, _) = word.split_once('=')?;
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then_some(name)
}

/// Whether `word` is a plain path that starts in the working directory, such as `./run.sh`.
pub fn is_relative_path(word: &str) -> bool {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    is_plain && word.contains('/') && !word.starts_with('/')
}

/// Formats a command for messages. If the command is long or has several lines, only its start is
/// shown.
fn in_short(command: &str) -> String {
    let first = command.lines().next().unwrap_or_default();
    let shown = if command.chars().count() > SHOWN_MAX {
        first.chars().take(SHOWN_OF_LONG).chain(['…']).collect()
    } else if command.trim_end() == first {
        first.to_owned()
    } else {
        format!("{first}…")
    };
    escaped(&shown)
}

/// Escapes control characters, so that untrusted text cannot move the cursor or fake a log line of
/// the agent.
fn escaped(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for one in text.chars() {
        if one.is_control() { line.extend(one.escape_default()) } else { line.push(one) }
    }
    line
}

/// The limits for a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The timeout for the process.
    pub time: Option<Duration>,
    /// The signal that asks the process group to stop, before `SIGKILL` is sent.
    pub signal: Signal,
}

/// The result of a process that ended without being stopped by the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// The exit code, unless a signal killed the process.
    pub code: Option<i32>,
    /// The signal that killed the process.
    pub signal: Option<i32>,
    /// The last bytes of the output.
    pub tail: String,
    /// The first bytes of standard output.
    pub stdout: Head,
    /// The first bytes of standard error.
    pub stderr: Head,
    /// Standard output and standard error in the order of arrival.
    pub output: Head,
}

impl Ended {
    /// Builds the result from an exit status and the last bytes of output. Use this function if you
    /// read the command's output yourself.
    pub fn of(status: ExitStatus, tail: &Tail) -> Self {
        let (code, signal) = (status.code(), status.signal());
        Ended { code, signal, tail: tail.text(), ..Ended::default() }
    }

    /// Describes how the command ended, as one sentence for an error message.
    pub fn describe(&self, line: &Line) -> String {
        let how = match (self.code, self.signal) {
            (Some(code), _) => format!("exited with code {code}"),
            (None, Some(signal)) => format!("was killed by signal {signal}"),
            (None, None) => "ended with an unknown status".to_owned(),
        };
        format!("`{line}` {how}; {}", said(&self.tail))
    }
}

fn said(tail: &str) -> String {
    match tail {
        "" => "it printed nothing".to_owned(),
        tail => {
            // Escapes and the cut would make a secret hard to find.
            let whole = escaped(&quorate_base::secrets::hide(tail));
            let excess = whole.chars().count().saturating_sub(OUTPUT_TAIL);
            let cut = if excess > 0 { "…" } else { "" };
            let last: String = whole.chars().skip(excess).collect();
            format!("its last output: {cut}{last}")
        }
    }
}

/// Runs the command `line` and waits until it exits. Fails if the command cannot be started, takes
/// too long, or is cancelled.
pub async fn run(line: &Line, limits: Limits, cancel: &CancellationToken) -> Result<Ended, String> {
    finish(Running::start(line).await?, line, limits, cancel).await
}

/// The part of [`run`] after the start.
pub async fn finish(
    running: Running,
    line: &Line,
    limits: Limits,
    cancel: &CancellationToken,
) -> Result<Ended, String> {
    finish_with(running, line, limits, cancel, CapturedOutput::stdout).await
}

/// Runs a command that is repeated, and kills all that is left of its process group afterwards.
/// If the command has not ended within `limit`, the result has neither a code nor a signal.
pub async fn run_check(line: &Line, limit: Duration) -> Result<Ended, String> {
    let deadline = Instant::now() + limit;
    let too_slow = |_| format!("cannot run `{line}`: looking up its `user` takes too long");
    let mut running = timeout_at(deadline, Running::start(line)).await.map_err(too_slow)??;
    let (mut pumps, output) = capture(&mut running, CapturedOutput::stdout);

    // Unlike `Running::wait`, this leaves the group to be killed by the drop. Nothing waits for
    // the killed processes, because one that hangs on a dead disk may never exit.
    let status = timeout_at(deadline, running.child.wait()).await.ok().transpose();
    drop(running);
    let status = status.map_err(|error| format!("cannot wait for `{line}`: {error}"))?;

    drain(&mut pumps).await;
    let CapturedOutput { output, tail, .. } = std::mem::take(&mut *lock(&output));
    Ok(Ended {
        code: status.and_then(|status| status.code()),
        signal: status.and_then(|status| status.signal()),
        tail: tail.text(),
        output,
        ..Ended::default()
    })
}

/// Like [`run`], but keeps the standard output out of all messages.
pub async fn run_private(
    line: &Line,
    limits: Limits,
    cancel: &CancellationToken,
) -> Result<Ended, String> {
    let running = Running::start(line).await?;
    finish_with(running, line, limits, cancel, CapturedOutput::private_stdout).await
}

/// Begins to read both outputs of a process.
fn capture(
    running: &mut Running,
    keep_stdout: fn(&mut CapturedOutput, &[u8]),
) -> (JoinSet<()>, Arc<Mutex<CapturedOutput>>) {
    let output = Arc::new(Mutex::new(CapturedOutput::default()));
    let mut pumps = JoinSet::new();
    if let Some(stdout) = running.stdout.take() {
        task::spawn_in(&mut pumps, pump(stdout, keep_stdout, Arc::clone(&output)));
    }
    if let Some(stderr) = running.stderr.take() {
        task::spawn_in(&mut pumps, pump(stderr, CapturedOutput::stderr, Arc::clone(&output)));
    }
    (pumps, output)
}

async fn finish_with(
    mut running: Running,
    line: &Line,
    limits: Limits,
    cancel: &CancellationToken,
    keep_stdout: fn(&mut CapturedOutput, &[u8]),
) -> Result<Ended, String> {
    let (mut pumps, said_so_far) = capture(&mut running, keep_stdout);
    let too_late = async {
        match limits.time {
            Some(limit) => sleep(limit).await,
            None => std::future::pending().await,
        }
    };
    let status = tokio::select! {
        biased;
        status = running.wait() => {
            status.map_err(|error| format!("cannot wait for `{line}`: {error}"))?
        }
        () = cancel.cancelled() => {
            running.stop(limits.signal).await;
            return Err(format!("`{line}` was interrupted by the agent"));
        }
        () = too_late => {
            running.stop(limits.signal).await;
            let seconds = limits.time.unwrap_or_default().as_secs();
            let said = said(&lock(&said_so_far).tail.text());
            return Err(format!("`{line}` was killed after its timeout of {seconds} s; {said}"));
        }
    };
    drain(&mut pumps).await;
    let said = std::mem::take(&mut *lock(&said_so_far));
    Ok(said.ended(status))
}

/// The path of a system tool. The directories for administrators are often not in `PATH`.
pub fn find_tool(program: &str) -> Option<PathBuf> {
    let mut directories = std::env::var_os("PATH").unwrap_or_default();
    directories.push(":/usr/sbin:/usr/bin:/sbin:/bin");
    // A relative entry of `PATH` would let the working directory choose what runs as root.
    which::which_in_global(program, Some(directories)).ok()?.find(|path| path.is_absolute())
}

/// The command for a system tool, such as `useradd`. Its output does not depend on the locale.
pub fn tool(program: &str, args: impl IntoIterator<Item = impl Into<String>>) -> Line {
    let found = find_tool(program).and_then(|path| path.into_os_string().into_string().ok());
    Line {
        program: found.unwrap_or_else(|| program.to_owned()),
        args: args.into_iter().map(Into::into).collect(),
        env: BTreeMap::from([("LC_ALL".to_owned(), "C".to_owned())]),
        ..Line::default()
    }
}

/// Runs a system tool until it exits or `cancel` is triggered.
pub async fn run_tool(line: &Line, cancel: &CancellationToken) -> Result<Ended, String> {
    run(line, Limits { time: None, signal: Signal::SIGTERM }, cancel).await
}

/// Waits until all output is read, but at most for [`DRAIN_LIMIT`]. The limit is needed because a
/// background process may keep the pipe open.
async fn drain(pumps: &mut JoinSet<()>) {
    let drained = timeout(DRAIN_LIMIT, async { while pumps.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::debug!(
            "a command has exited, but one of its child processes keeps the output pipe open"
        );
        // Keep reading in the background. If the pipe were closed, a background process would be
        // killed by `SIGPIPE` at its next write.
        pumps.detach_all();
    }
}

fn lock(said: &Mutex<CapturedOutput>) -> std::sync::MutexGuard<'_, CapturedOutput> {
    said.lock().unwrap_or_else(PoisonError::into_inner)
}

fn not_started(line: &Line, error: &std::io::Error) -> String {
    if let Some(cwd) = line.cwd.as_ref().filter(|cwd| !cwd.is_dir()) {
        let cwd = cwd.display();
        return format!("cannot run `{line}`: the directory {cwd} does not exist; create it");
    }
    if let Some(why) = script_fault(line, error) {
        return format!("cannot run `{line}`: {why}");
    }
    let program = &line.program;
    match error.kind() {
        _ if assigned_variable(program).is_some() => format!(
            "cannot run `{line}`: only a shell can set a variable in this way; use `env` instead"
        ),
        ErrorKind::NotFound if is_relative_path(program) && line.cwd.is_none() => {
            format!("cannot find the program `{program}` in the working directory; {USE_SCRIPT}")
        }
        ErrorKind::PermissionDenied if line.script.as_deref() == Some(Path::new(program)) => {
            format!(
                "cannot execute the script `{line}`; make it executable, or name its interpreter \
                 in `shell`"
            )
        }
        ErrorKind::NotFound => format!(
            "cannot find the program `{program}`; install it, or give its \
             full path"
        ),
        ErrorKind::PermissionDenied if line.user.is_some() && line.cwd.is_some() => format!(
            "permission denied for the configured `user`; check that this user can execute \
             `{program}` and can enter {}",
            line.cwd.as_deref().unwrap_or(Path::new("/")).display()
        ),
        ErrorKind::PermissionDenied => format!(
            "the agent has no permission to execute `{program}`; change the \
             program's permissions, or run the agent as another user"
        ),
        _ => format!("cannot run `{line}`: {error}"),
    }
}

/// Checks that the script of a command exists. Also opens the script if the command's user may not
/// enter its directory, as with the files of a deploy. The command then gets the file as its
/// standard input, positioned at the end, and runs it from there.
fn hidden_script(script: &Path, identity: &Identity) -> std::io::Result<Option<File>> {
    if !std::fs::metadata(script)?.is_file() {
        return Err(std::io::Error::other("it is not a file"));
    }
    if script.ancestors().skip(1).all(|folder| identity.may_enter(folder)) {
        return Ok(None);
    }
    let mut file = File::open(script)?;
    file.seek(SeekFrom::End(0))?;
    Ok(Some(file))
}

/// Explains why a file that exists does not start. If a script's interpreter is missing, the kernel
/// returns the same error as for a missing script.
fn script_fault(line: &Line, error: &std::io::Error) -> Option<&'static str> {
    /// The kernel reads only this many bytes of a `#!` line.
    const FIRST_LINE_MAX: u64 = 256;
    if error.raw_os_error() == Some(Errno::ENOEXEC as i32) {
        return Some(
            "it is not a program for this host; a script must start with a line such as \
             `#!/bin/sh`, without a byte order mark",
        );
    }
    let path = line.cwd.as_deref().unwrap_or(Path::new("")).join(&line.program);
    if error.kind() != ErrorKind::NotFound || !line.program.contains('/') || !path.is_file() {
        return None;
    }
    let mut start = Vec::new();
    let mut file = std::io::Read::take(File::open(path).ok()?, FIRST_LINE_MAX);
    std::io::Read::read_to_end(&mut file, &mut start).ok()?;
    Some(match start.split(|byte| *byte == b'\n').next()? {
        [b'#', b'!', .., b'\r'] => {
            "the script has Windows line endings; convert them to Unix line endings"
        }
        [b'#', b'!', ..] => {
            "the interpreter in its `#!` line does not exist; install the interpreter, or correct \
             the line"
        }
        _ => "its dynamic loader is missing; use a program that was built for this host",
    })
}

/// The command for a program whose user gets only one group.
fn plain_command(program: &str, identity: &Identity, env: &BTreeMap<String, String>) -> Command {
    let mut command = Command::new(program);
    environment::apply(&mut command);
    command.envs(identity.variables.iter().cloned()).envs(env);
    if let Some(gid) = identity.gid {
        command.gid(gid);
    }
    if let Some(uid) = identity.uid {
        command.uid(uid);
    }
    command
}

/// A started process in its own process group. If this value is dropped before the process has
/// ended, the whole group is killed.
pub struct Running {
    /// Dropping this field kills the process group. The field must stay above `child`, so that the
    /// group is killed before `child` is dropped. Dropping `child` can reap the process. After
    /// that, the kernel may give the group ID to an unrelated process.
    group: Group,
    child: Child,
    /// The caller must read this pipe, or the process may block.
    pub stdout: Option<ChildStdout>,
    /// The caller must read this pipe, or the process may block.
    pub stderr: Option<ChildStderr>,
}

impl Running {
    /// Starts the process. The error is a message for the user.
    pub async fn start(line: &Line) -> Result<Running, String> {
        let mut identity = Identity::default();
        if line.user.is_some() || line.group.is_some() {
            let found = identity::of(line.user.clone(), line.group.clone()).await;
            identity = found.map_err(|why| format!("cannot run `{line}`: {why}"))?;
        }
        let mut words: Vec<&str> =
            [&line.program].into_iter().chain(&line.args).map(|word| &**word).collect();
        let mut stdin = if line.input.is_some() { Stdio::piped() } else { Stdio::null() };
        if let Some(script) = &line.script {
            let failed = |error| format!("cannot run the script {}: {error}", script.display());
            if let Some(file) = hidden_script(script, &identity).map_err(failed)? {
                words[usize::from(*script != Path::new(&line.program))] = STDIN;
                stdin = file.into();
            }
        }
        let uid = line.user.as_ref().map(|_| identity.uid.unwrap_or_default());
        let mut command = match uid {
            Some(uid) if line.supplementary_groups && nix::unistd::geteuid().is_root() => {
                groups::command(words[0], uid, &identity, &line.env).ok_or_else(|| {
                    format!("cannot run `{line}` with the user's groups; install util-linux")
                })?
            }
            _ => plain_command(words[0], &identity, &line.env),
        };
        command.args(&words[1..]).process_group(0).kill_on_drop(true);
        command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
        let fallback = || (!identity.may_enter(Path::new("."))).then_some(Path::new("/"));
        let cwd = line.cwd.as_deref().or_else(fallback);
        cwd.iter().for_each(|cwd| {
            command.current_dir(cwd);
        });
        let mut child = command.spawn().map_err(|error| not_started(line, &error))?;
        let group = Group::of(&child);
        if let Some((mut stdin, input)) = child.stdin.take().zip(line.input.clone()) {
            // A process that does not read its input reports that with its exit code.
            task::spawn(async move { drop(stdin.write_all(input.as_bytes()).await) });
        }
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        Ok(Running { group, child, stdout, stderr })
    }

    /// Waits until the process ends by itself.
    pub async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        let status = self.child.wait().await;
        self.group.disarm();
        status
    }

    /// Asks the process group to end, and kills the remaining processes after the grace period. The
    /// function waits for the whole group, because other processes may take longer to exit than the
    /// direct child.
    pub async fn stop(&mut self, signal: Signal) {
        self.group.signal(signal);
        let ended = timeout(TERM_GRACE, async {
            if let Err(error) = self.child.wait().await {
                tracing::debug!("cannot wait for a process to stop: {error}");
            }
            // The child is reaped now, but its group ID is still safe to use. The kernel does not
            // reuse the ID while any process is left in the group.
            while self.group.exists() {
                sleep(GROUP_POLL).await;
            }
        });
        if ended.await.is_err() {
            tracing::debug!("a process group did not exit after {signal}; killing it");
            self.group.signal(Signal::SIGKILL);
        }
        if let Err(error) = self.wait().await {
            tracing::debug!("cannot wait for a killed process to exit: {error}");
        }
    }
}

/// A process group that may still have processes. Dropping this value kills the group.
struct Group {
    leader: Option<Pid>,
}

impl Group {
    fn of(child: &Child) -> Self {
        let pid = child.id().and_then(|id| i32::try_from(id).ok());
        Group { leader: pid.map(Pid::from_raw) }
    }

    fn signal(&self, signal: Signal) {
        if let Some(leader) = self.leader
            && let Err(error) = killpg(leader, signal)
        {
            tracing::debug!("cannot send {signal} to process group {leader}: {error}");
        }
    }

    /// Whether the group still has any process, even a zombie.
    fn exists(&self) -> bool {
        self.leader.is_some_and(|leader| killpg(leader, None) != Err(Errno::ESRCH))
    }

    /// Makes later calls to `signal` do nothing. Call this after reaping the child process. The
    /// group ID is the child's PID, and the kernel may reuse the PID of a reaped process. A later
    /// signal could then hit an unrelated group.
    fn disarm(&mut self) {
        self.leader = None;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}

/// The output of a process.
#[derive(Default)]
struct CapturedOutput {
    stdout: Head,
    stderr: Head,
    output: Head,
    tail: Tail,
}

impl CapturedOutput {
    fn stdout(&mut self, bytes: &[u8]) {
        self.stdout.push(bytes);
        self.output.push(bytes);
        self.tail.push(bytes);
    }

    fn private_stdout(&mut self, bytes: &[u8]) {
        if self.stdout.bytes.is_empty() {
            self.tail.push(b"(standard output is hidden) ");
        }
        self.stdout.push(bytes);
    }

    fn stderr(&mut self, bytes: &[u8]) {
        self.stderr.push(bytes);
        self.output.push(bytes);
        self.tail.push(bytes);
    }

    fn ended(self, status: ExitStatus) -> Ended {
        let CapturedOutput { stdout, stderr, output, tail } = self;
        Ended { stdout, stderr, output, ..Ended::of(status, &tail) }
    }
}

/// The first bytes of an output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    bytes: Vec<u8>,
    cut: bool,
}

impl Head {
    fn push(&mut self, bytes: &[u8]) {
        let room = OUTPUT_MAX - self.bytes.len();
        self.cut |= bytes.len() > room;
        self.bytes.extend(&bytes[..bytes.len().min(room)]);
    }

    /// The whole output. `None` if it was longer than the limit.
    pub fn whole(&self) -> Option<&[u8]> {
        (!self.cut).then_some(&self.bytes)
    }

    /// The whole output as text. `None` if it was longer than the limit, or is not text.
    pub fn text(&self) -> Option<&str> {
        std::str::from_utf8(self.whole()?).ok()
    }

    /// Why [`Head::text`] returns `None`, with advice for the user.
    pub fn why_no_text(&self) -> &'static str {
        match self.cut {
            true => "is longer than 64 KiB; write it to a file, and use that file as `source`",
            false => "is not UTF-8 text; convert it in the command, for example with `iconv`",
        }
    }
}

impl From<&str> for Head {
    fn from(text: &str) -> Self {
        Head { bytes: text.as_bytes().to_vec(), cut: false }
    }
}

/// The last bytes of an output.
#[derive(Default)]
pub struct Tail {
    bytes: VecDeque<u8>,
    cut: bool,
}

impl Tail {
    /// Adds output.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let excess = self.bytes.len().saturating_sub(OUTPUT_TAIL);
        self.cut |= excess > 0;
        self.bytes.drain(..excess);
    }

    /// The output as text, with a leading ellipsis if the start was cut off.
    pub(crate) fn text(&self) -> String {
        let bytes: Vec<u8> = self.bytes.iter().copied().collect();
        let text = String::from_utf8_lossy(&bytes);
        let cut = if self.cut { "…" } else { "" };
        format!("{cut}{}", text.trim_end())
    }
}

/// Reads an output pipe until it closes, so that the command never blocks on a full pipe.
async fn pump(
    mut from: impl AsyncRead + Unpin,
    push: fn(&mut CapturedOutput, &[u8]),
    said: Arc<Mutex<CapturedOutput>>,
) {
    let mut buffer = vec![0; 8 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        push(&mut lock(&said), &buffer[..read]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_shown_as_its_short_program_name() {
        let long = "y".repeat(90);
        let begin = format!("{}…", "y".repeat(60));
        let cases = [
            (Line::split("mysql  -phunter2"), "mysql"),
            (Line::shell("/bin/sh", "echo hunter2"), "/bin/sh"),
            (Line::split(&long), &begin),
            (Line::split("a\x1b[2Jb"), "a\\u{1b}[2Jb"),
        ];
        for (line, expected) in cases {
            assert_eq!(line.to_string(), expected);
        }
    }

    #[test]
    fn output_is_reported_on_one_line_without_control_characters() {
        let ended =
            Ended { code: Some(1), tail: "a\n\x1b[2Jb\u{85}ä".to_owned(), ..Ended::default() };
        let message = ended.describe(&Line::split("x"));
        assert_eq!(message, "`x` exited with code 1; its last output: a\\n\\u{1b}[2Jb\\u{85}ä");
    }
}
