//! Asks the kernel how much memory and processor time a process uses, and how often it wakes up.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;

/// The resources that a process uses at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// Resident memory.
    pub(crate) memory_kib: u64,
    /// The most resident memory so far.
    pub(crate) peak_kib: u64,
    /// The file-backed part of the resident memory. The kernel reclaims it when memory is short.
    pub(crate) mapped_kib: u64,
    /// Processor time since the process started.
    pub(crate) cpu: Duration,
    /// Number of voluntary context switches of each thread.
    sleeps: BTreeMap<OsString, u64>,
}

impl Usage {
    /// Reads from `/proc` how much memory, CPU time and other resources a process uses.
    pub(crate) fn of(process: u32) -> anyhow::Result<Usage> {
        let folder = PathBuf::from(format!("/proc/{process}"));
        let stat = fs::read_to_string(folder.join("stat")).context("the process has ended")?;
        let cpu = cpu(&stat).with_context(|| format!("cannot read the CPU time from {stat}"))?;
        let mut usage = Usage { cpu, ..Usage::default() };
        for thread in fs::read_dir(folder.join("task"))? {
            let thread = thread?;
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            let sleeps = field(&status, "voluntary_ctxt_switches:").unwrap_or(0);
            usage.sleeps.insert(thread.file_name(), sleeps);
            usage.memory_kib = field(&status, "VmRSS:").unwrap_or(usage.memory_kib);
            usage.peak_kib = field(&status, "VmHWM:").unwrap_or(usage.peak_kib);
            usage.mapped_kib = field(&status, "RssFile:").unwrap_or(usage.mapped_kib);
        }
        Ok(usage)
    }

    /// Counts the wake-ups of all threads since `before`. The counter of a thread that has exited
    /// can no longer be read. Such a thread counts as one wake-up, because it had to wake up to
    /// exit.
    pub(crate) fn wakes_since(&self, before: &Usage) -> u64 {
        let since = |(thread, now): (&OsString, &u64)| {
            now.saturating_sub(before.sleeps.get(thread).copied().unwrap_or(0))
        };
        let ended = before.sleeps.keys().filter(|thread| !self.sleeps.contains_key(*thread));
        self.sleeps.iter().map(since).sum::<u64>() + ended.count() as u64
    }
}

/// Reads the number from the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the sum of user time and system time. The kernel reports both in hundredths of a second
/// on all architectures that `xtask` supports.
fn cpu(stat: &str) -> Option<Duration> {
    // Split at the last `)`, because the process name may itself contain parentheses.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let ticks = |n: usize| fields.get(n)?.parse::<u64>().ok();
    Some(Duration::from_millis((ticks(11)? + ticks(12)?) * 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_behind_any_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 120 30 5 5 20 0 9 0 100";
        assert_eq!(cpu(stat), Some(Duration::from_millis(1500)));
        assert_eq!(cpu("7 (a) S 1"), None);
    }

    #[test]
    fn usage_includes_memory() {
        let usage = Usage::of(std::process::id()).unwrap();
        assert!(usage.memory_kib > 100, "{usage:?}");
    }

    #[test]
    fn numbers_are_found_behind_their_names() {
        assert_eq!(field("A:\t1\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12));
        assert_eq!(field("A:\t1\n", "VmRSS:"), None);
    }

    #[test]
    fn wakes_are_counted_for_each_thread() {
        let of = |threads: &[(&str, u64)]| Usage {
            sleeps: threads.iter().map(|(name, count)| ((*name).into(), *count)).collect(),
            ..Usage::default()
        };
        let (before, after) = (of(&[("1", 10), ("2", 90)]), of(&[("1", 12), ("3", 4)]));
        assert_eq!(after.wakes_since(&before), 2 + 4 + 1);
        assert_eq!(after.wakes_since(&after), 0);
    }
}
