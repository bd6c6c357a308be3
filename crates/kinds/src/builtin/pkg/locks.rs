//! Waits until no other program holds a lock of the package manager.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use inotify::{Inotify, WatchMask};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use super::command::excerpt;

/// inotify reports when the holder closes the file. It does not report an unlock without that.
const RECHECK: Duration = Duration::from_secs(5);

/// Says which lock the queue waits for. Each waiting run shows the text as its note.
pub(super) static NOTE: LazyLock<watch::Sender<Option<String>>> =
    LazyLock::new(|| watch::Sender::new(None));

/// Describes the first of these files that is locked, and the process that has locked it.
pub(super) fn holder(paths: &[PathBuf]) -> Option<String> {
    paths.iter().find_map(|path| {
        let mut lock = libc::flock {
            l_type: libc::F_WRLCK as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        fcntl(File::open(path).ok()?, FcntlArg::F_GETLK(&mut lock)).ok()?;
        if lock.l_type == libc::F_UNLCK as libc::c_short {
            return None;
        }
        let process = match std::fs::read_to_string(format!("/proc/{}/comm", lock.l_pid)) {
            Ok(name) => format!("{} (process {})", excerpt([name.as_str()]), lock.l_pid),
            Err(_) => "another program".to_owned(),
        };
        Some(format!("{process}, which has locked {}", path.display()))
    })
}

/// Blocks until none of the files is locked. Fails if `is_wanted` turns false before that.
pub(super) fn wait(paths: &[PathBuf], is_wanted: &dyn Fn() -> bool) -> Result<(), String> {
    if holder(paths).is_none() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot wait for a package lock: {error}"))?;
    runtime.block_on(until_free(paths, is_wanted, |note| drop(NOTE.send_replace(Some(note)))));
    NOTE.send_replace(None);
    if is_wanted() { Ok(()) } else { Err("the wait for a package lock was cancelled".to_owned()) }
}

/// Ends when none of the files is locked, or `goes_on` is false. Says whom it waits for to `note`.
pub(super) async fn until_free(
    paths: &[PathBuf],
    goes_on: impl Fn() -> bool,
    note: impl Fn(String),
) {
    while goes_on() {
        let closes = watch_closes(paths);
        let Some(holder) = holder(paths) else { break };
        note(format!("waiting for {holder}"));
        tokio::select! {
            Some(_) = async { closes.as_ref().ok()?.readable().await.ok() } => {}
            () = tokio::time::sleep(RECHECK) => {}
        }
    }
}

/// The result becomes readable when a process closes one of the files after opening it to write.
#[expect(deprecated, reason = "the new API is unsafe; `Inotify` keeps its one descriptor")]
fn watch_closes(paths: &[PathBuf]) -> io::Result<AsyncFd<Inotify>> {
    let inotify = Inotify::init()?;
    for path in paths.iter().filter(|path| path.exists()) {
        inotify.watches().add(path, WatchMask::CLOSE_WRITE)?;
    }
    AsyncFd::with_interest(inotify, Interest::READABLE)
}
