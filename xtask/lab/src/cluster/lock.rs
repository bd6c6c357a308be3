//! Locks a cluster, so that only one process on this machine changes it at a time. Also identifies
//! the processes that own clusters.

use std::fs::{File, TryLockError};
use std::io::{Read, Seek, Write};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use super::plan::labels::Owner;
use super::plan::leftovers::Owned;
use crate::paths::{Exit, own_directory};

/// The current Unix time in seconds.
pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns the identity of this process, so that the process can be recorded as a cluster's owner.
pub(crate) fn me() -> Owner {
    let pid = std::process::id();
    Owner { place: place(), pid, started: started(pid).unwrap_or_default() }
}

/// Checks whether the process that owns a cluster is still running.
pub(crate) fn owned(owner: &Owner) -> Owned {
    if owner.place != place() {
        return Owned::Elsewhere;
    }
    match started(owner.pid) {
        Some(started) if started == owner.started => Owned::Alive,
        _ => Owned::Dead,
    }
}

/// Returns the kernel's boot ID and the ID of this pid namespace. Two pids are comparable only if
/// they come from the same boot and the same pid namespace.
fn place() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    let number: String = namespace.to_string_lossy().chars().filter(char::is_ascii_digit).collect();
    match boot.trim() {
        // Without /proc, use the host name.
        "" => nix::unistd::gethostname().unwrap_or_default().to_string_lossy().replace('/', "-"),
        boot => format!("{boot}/{number}"),
    }
}

/// Returns the start time of a process in ticks since boot, or 0 if the time is unknown. Returns
/// `None` if the process is not running.
fn started(pid: u32) -> Option<u64> {
    if !std::path::Path::new("/proc/self/stat").exists() {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(pid).ok()?);
        return nix::sys::signal::kill(pid, None).is_ok().then_some(0);
    }
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The process name is in parentheses and can contain any character, so start reading after the
    // last `)`. The start time is the twentieth field from there.
    text.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

/// The lock that a command holds while it changes a cluster. The lock is released when this value
/// is dropped, or when the process ends.
#[derive(Debug)]
pub(crate) struct Lock {
    _file: File,
}

/// Locks a cluster against other processes of the same user.
///
/// # Errors
/// Another process of this user holds the lock. The error names that process and says how long it
/// has been working.
pub(crate) fn lock(cluster: &str) -> anyhow::Result<Lock> {
    let folder = runtime_folder();
    std::fs::create_dir_all(&folder)?;
    let path = folder.join(format!("{cluster}.lock"));
    let mut file =
        File::options().create(true).truncate(false).read(true).write(true).open(path)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            file.read_to_string(&mut text)?;
            return Err(Exit::error(Exit::CONFLICT, busy(cluster, &text, now())));
        }
        Err(TryLockError::Error(failure)) => return Err(failure.into()),
    }
    file.set_len(0)?;
    file.rewind()?;
    write!(file, "{} {}", std::process::id(), now())?;
    Ok(Lock { _file: file })
}

/// Takes the lock for choosing a cluster's subnet and ports, and waits if another process holds it.
/// Without this lock, two processes could choose the same ports, because the ports look free until
/// the nodes start.
///
/// # Errors
/// The lock file cannot be created.
pub(crate) async fn turn() -> anyhow::Result<Lock> {
    wait_for("places".to_owned()).await
}

/// Takes the lock for freezing a node, or for starting a command there in the background. If the
/// engine freezes a command while it starts, the engine hangs, and cannot thaw the node again.
///
/// # Errors
/// The lock file cannot be created.
pub(crate) async fn freezing(node: &str) -> anyhow::Result<Lock> {
    wait_for(format!("freeze-{node}")).await
}

async fn wait_for(name: String) -> anyhow::Result<Lock> {
    let wait = move || -> std::io::Result<Lock> {
        let folder = runtime_folder();
        std::fs::create_dir_all(&folder)?;
        // This name cannot collide with a cluster's lock, because cluster names never start with a
        // dot.
        let path = folder.join(format!(".{name}.lock"));
        let file = File::options().create(true).truncate(false).write(true).open(path)?;
        file.lock()?;
        Ok(Lock { _file: file })
    };
    Ok(tokio::task::spawn_blocking(wait).await??)
}

fn busy(cluster: &str, text: &str, now: u64) -> String {
    let mut words = text.split(' ');
    let pid = words.next().unwrap_or_default();
    let since = words.next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(now);
    format!(
        "another xtask (pid {pid}) has been working on cluster {cluster} for {} s. Wait, or use \
         another --name.",
        now.saturating_sub(since)
    )
}

fn runtime_folder() -> PathBuf {
    match own_directory("XDG_RUNTIME_DIR") {
        Some(folder) if folder.is_dir() => folder.join("quorate"),
        _ => std::env::temp_dir().join(format!("quorate-{}", nix::unistd::getuid())),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn address_choice_waits_for_the_previous_one() {
        let first = turn().await.unwrap();
        let second = tokio::spawn(turn());
        // `second` must wait while `first` holds the lock. After `first` is dropped, other tests
        // may take the lock before `second` does, so the timeout below is long.
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(!second.is_finished());
        drop(first);
        tokio::time::timeout(Duration::from_secs(30), second).await.unwrap().unwrap().unwrap();
    }

    #[test]
    fn reused_pid_is_not_taken_for_the_owner() {
        assert_eq!(owned(&me()), Owned::Alive);
        assert_eq!(Owner::from_label(&me().to_label()), Some(me()));
        if cfg!(target_os = "linux") {
            assert_eq!(owned(&Owner { started: 1, ..me() }), Owned::Dead);
        }
        assert_eq!(owned(&Owner { place: "mars".to_owned(), ..me() }), Owned::Elsewhere);
    }

    #[test]
    fn lock_error_names_its_holder_and_duration() {
        assert_eq!(
            busy("demo", "4121 1000", 1012),
            "another xtask (pid 4121) has been working on cluster demo for 12 s. Wait, or use \
             another --name."
        );
    }
}
