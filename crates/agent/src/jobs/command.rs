//! Runs the command of a job, and keeps the end of its output.
//!
//! [`quorate_machine::process`] runs the commands of resources, and does not fit a job. A job keeps
//! a long tail of each stream, also after a timeout. It is killed without a grace period. And its
//! process exits afterwards, so no task can go on reading the output of background processes.

use std::ffi::CString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use futures_util::FutureExt as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Gid, Pid, Uid, User, initgroups, setresgid, setresuid};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use quorate_exchange::jobs::{End, Outcome};

/// How much of each stream is kept. Both must fit into one answer.
const TAIL_BYTES: usize = 64 << 10;
/// How long output is read after a command has ended. Its children may keep the pipes open.
const DRAIN: Duration = Duration::from_millis(200);

/// Runs a command until it ends, or until `stop` says why it must be killed.
pub(super) async fn execute(
    words: &[String],
    user: Option<&str>,
    stop: impl Future<Output = End>,
) -> io::Result<Outcome> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let account = match user {
        Some(name) => {
            let missing = || io::Error::other(format!("the user {name} does not exist"));
            Some(User::from_name(name)?.ok_or_else(missing)?)
        }
        None => User::from_uid(Uid::effective()).ok().flatten(),
    };
    let mut command = Command::new(program);
    if let Some(User { name, dir, .. }) = &account {
        command.env("HOME", dir).env("USER", name).env("LOGNAME", name);
    }

    let mut start = || spawn(command.args(arguments));
    let child = match account.filter(|account| account.uid != Uid::effective()) {
        Some(account) => as_user(&account, start),
        None => start(),
    };
    let child = child.map_err(|why| {
        let is_line = why.kind() == io::ErrorKind::NotFound && program.contains(' ');
        let hint = if is_line { "; a command gets no shell, so write -- sh -c 'LINE'" } else { "" };
        io::Error::other(format!("cannot run {program}: {why}{hint}"))
    })?;
    capture_until(child, stop).await
}

/// Starts a process with the user's IDs and groups. `Command::uid` would drop the groups, so this
/// process takes them for a moment. Its saved ID leads back to root, and a child loses that.
fn as_user(account: &User, start: impl FnOnce() -> io::Result<Child>) -> io::Result<Child> {
    let (own_user, own_group) = (Uid::effective(), Gid::effective());
    initgroups(&CString::new(account.name.as_str())?, account.gid)?;
    setresgid(account.gid, account.gid, own_group)?;
    setresuid(account.uid, account.uid, own_user)?;
    let child = start();
    setresuid(own_user, own_user, own_user)?;
    setresgid(own_group, own_group, own_group)?;
    child
}

pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0).spawn()
}

/// Waits for a process from [`spawn`]. At the limit, kills its process group.
pub(super) async fn capture(child: Child, limit: Duration) -> io::Result<Outcome> {
    capture_until(child, sleep(limit).map(|()| End::TimedOut)).await
}

async fn capture_until(mut child: Child, stop: impl Future<Output = End>) -> io::Result<Outcome> {
    let pipes = child.stdout.take().zip(child.stderr.take());
    let (mut stdout, mut stderr) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
    let [mut output, mut errors] = [Tail::default(), Tail::default()];
    let (waited, is_open) = {
        let both = futures_util::future::join(output.read(&mut stdout), errors.read(&mut stderr));
        let mut reading = std::pin::pin!(both);
        let mut waiting = std::pin::pin!(async {
            tokio::select! {
                status = child.wait() => Ok(status),
                end = stop => Err(end),
            }
        });
        tokio::select! {
            _ = &mut reading => (waiting.await, false),
            waited = &mut waiting => (waited, timeout(DRAIN, reading).await.is_err()),
        }
    };
    let background = is_open && waited.is_ok();
    let end = match waited {
        Ok(status) => {
            let status = status?;
            status.code().map_or(End::Signal(status.signal().unwrap_or_default()), End::Exit)
        }
        Err(end) => end,
    };

    if let Some(running) = child.id() {
        killpg(Pid::from_raw(running.cast_signed()), Signal::SIGKILL).ok();
    }
    if background {
        discard(stdout.into_owned_fd()?)?;
        discard(stderr.into_owned_fd()?)?;
    }
    let ((stdout, stdout_cut), (stderr, stderr_cut)) = (output.text(), errors.text());
    Ok(Outcome { stdout, stderr, stdout_cut, stderr_cut, background, ..end.into() })
}

/// Leaves a reader on a pipe. Without one, the writer would die at its next output.
fn discard(pipe: OwnedFd) -> io::Result<()> {
    Command::new("cat").stdin(pipe).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}

/// The end of a stream.
#[derive(Default)]
struct Tail {
    kept: Vec<u8>,
    /// How many bytes came before.
    cut: usize,
}

impl Tail {
    async fn read(&mut self, mut stream: impl AsyncRead + Unpin) {
        self.kept.reserve(2 * TAIL_BYTES);
        while let Ok(1..) = stream.read_buf(&mut self.kept).await {
            self.cut += self.kept.drain(..self.kept.len().saturating_sub(TAIL_BYTES)).len();
        }
    }

    /// The text from the start of a line, and the number of missing bytes.
    fn text(&self) -> (String, u64) {
        let first_break = self.kept.iter().position(|byte| *byte == b'\n');
        let fragment = match first_break {
            Some(end) if self.cut > 0 && end + 1 < self.kept.len() => end + 1,
            _ => 0,
        };
        (String::from_utf8_lossy(&self.kept[fragment..]).into_owned(), (self.cut + fragment) as u64)
    }
}
