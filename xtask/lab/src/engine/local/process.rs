//! Finds the processes of a node and sends signals to them.
//!
//! A process belongs to a node if its variable `QUORATE_LAB_NODE` holds the node's folder. Its
//! descendants belong to the node too, even if they have removed the variable. Processes of other
//! users are never affected.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The variable that marks a node's processes.
pub(super) const MARK: &str = "QUORATE_LAB_NODE";

/// The details of a process from `/proc`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen {
    /// The process state: `R`, `S`, `T`, `Z` and so on.
    pub(super) state: char,
    /// The pid of the parent process.
    pub(super) parent: u32,
    /// The start time in clock ticks since boot. It distinguishes processes that had the same pid.
    pub(super) started: u64,
}

/// Reads the details of a process. `None` if it does not exist.
pub(super) fn look(pid: u32) -> Option<Seen> {
    read(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn read(text: &str) -> Option<Seen> {
    // Start after the last parenthesis, because the process name before it can contain any
    // character.
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next()?;
    let parent = fields.next()?.parse().ok()?;
    let started = fields.nth(17)?.parse().ok()?;
    Some(Seen { state, parent, started })
}

/// All processes of one node, except the calling process. `folder` identifies the node.
pub(super) fn of(folder: &str) -> BTreeSet<u32> {
    let mark = format!("{MARK}={folder}");
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let Some(seen) = look(pid).filter(|seen| seen.state != 'Z') else { continue };
        let marked = fs::read(format!("/proc/{pid}/environ"))
            .is_ok_and(|bytes| bytes.split(|byte| *byte == 0).any(|one| one == mark.as_bytes()));
        all.push((pid, seen.parent, marked));
    }
    let mut ours: BTreeSet<u32> = all.iter().filter(|one| one.2).map(|one| one.0).collect();
    loop {
        let more: Vec<u32> = (all.iter())
            .filter(|(pid, parent, _)| ours.contains(parent) && !ours.contains(pid))
            .map(|one| one.0)
            .collect();
        if more.is_empty() {
            break;
        }
        ours.extend(more);
    }
    ours.remove(&std::process::id());
    ours
}

/// Sends a signal. Ignores processes that have ended.
pub(super) fn signal(pid: u32, signal: Signal) {
    if let Ok(pid) = i32::try_from(pid) {
        let _ended = kill(Pid::from_raw(pid), signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_read_whatever_its_name_is() {
        let rest = "S 7 1 1 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 4711 1 1";
        for name in ["sh", "a b", "x) Z 9", ""] {
            let seen = read(&format!("42 ({name}) {rest}"));
            assert_eq!(seen, Some(Seen { state: 'S', parent: 7, started: 4711 }), "{name}");
        }
        assert_eq!(read(""), None);
        assert_eq!(look(std::process::id()).map(|seen| seen.state == 'Z'), Some(false));
    }

    #[test]
    fn node_processes_include_all_descendants() {
        let folder = format!("/nowhere/{}", std::process::id());
        let mut child = std::process::Command::new("sh")
            .args(["-c", "env -i sleep 600 & wait"])
            .env(MARK, &folder)
            .spawn()
            .unwrap();
        let start = std::time::Instant::now();
        while of(&folder).len() < 2 && start.elapsed().as_secs() < 120 {
            std::thread::yield_now();
        }
        let ours = of(&folder);
        assert!(ours.len() == 2 && ours.contains(&child.id()), "{ours:?}");
        ours.iter().for_each(|pid| signal(*pid, Signal::SIGKILL));
        child.wait().unwrap();
        assert_eq!(of("/nowhere"), BTreeSet::new());
    }
}
