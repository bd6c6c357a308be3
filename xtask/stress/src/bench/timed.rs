//! Runs a command and measures its duration, processor time and peak memory. Also measures the load
//! from other programs.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use super::table::{Row, ms, number, rank};

/// The time and memory that one run of a command used.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Figure {
    pub(super) wall: Duration,
    pub(super) cpu: Duration,
    /// Peak memory of the largest process; 0 if `/usr/bin/time` is missing.
    pub(super) peak_kib: u64,
    /// The percentage of the machine's CPU capacity that other programs used during the run.
    pub(super) foreign: f64,
}

impl Row {
    /// Creates a table row with times in milliseconds.
    pub(super) fn of(scenario: &'static str, n: usize, ours: &Figure) -> Row {
        let cpu = ms(ours.cpu);
        let peak = match ours.peak_kib {
            0 => String::new(),
            kib => format!(", peak {} MiB", kib.div_ceil(1024)),
        };
        let also = format!("CPU {}{peak}, others {:.0} %", number(cpu), ours.foreign);
        Row { scenario, n, unit: "ms", ours: ms(ours.wall), also, ..Row::default() }
    }
}

/// Runs a command and writes its output to `log`. Fails if the command fails.
pub(super) fn timed(command: &[OsString], log: &Path) -> anyhow::Result<Figure> {
    let output = File::create(log).context("cannot write a log")?;
    let peak = log.with_extension("peak");
    // Start the command through the small program `time`. If xtask forked the command directly,
    // xtask's own memory would count towards the command's peak memory.
    let wrapper = Path::new("/usr/bin/time");
    let mut words = Vec::new();
    if wrapper.is_file() {
        words.extend([wrapper.into(), "-f".into(), "%M".into(), "-o".into(), peak.clone().into()]);
    }
    words.extend_from_slice(command);
    let (program, arguments) = words.split_first().context("the command is empty")?;
    let mut run = Command::new(program);
    run.args(arguments)
        .env_clear()
        .env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin")
        .env("HOME", "/root");
    run.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    let (used, busy, started) = (children_used()?, busy()?, Instant::now());
    let status = run.status().with_context(|| format!("cannot start {}", program.display()))?;
    let wall = started.elapsed();
    let cpu = children_used()?.saturating_sub(used);
    let others = (busy_since(busy)?).saturating_sub(cpu + own_used()?.min(wall / 20));
    if !status.success() {
        let said = fs::read_to_string(log).unwrap_or_default();
        let from = said.char_indices().rev().nth(2000).map_or(0, |(at, _)| at);
        bail!("{} ended with {status}; its output:\n{}", program.display(), &said[from..]);
    }
    let peak_kib = fs::read_to_string(&peak).ok().and_then(|text| text.trim().parse().ok());
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let foreign = 100.0 * others.as_secs_f64() / (wall.as_secs_f64() * processors as f64);
    Ok(Figure { wall, cpu, peak_kib: peak_kib.unwrap_or(0), foreign: foreign.min(100.0) })
}

/// Combines several runs into one result. Takes the median wall time, the median CPU time, the
/// highest peak memory, and the mean load from other programs.
pub(super) fn median(figures: &[Figure]) -> Option<Figure> {
    let middle = |part: fn(&Figure) -> Duration| middle(figures.iter().map(part).collect());
    Some(Figure {
        wall: middle(|it| it.wall)?,
        cpu: middle(|it| it.cpu)?,
        peak_kib: figures.iter().map(|it| it.peak_kib).max()?,
        foreign: figures.iter().map(|it| it.foreign).sum::<f64>() / figures.len() as f64,
    })
}

/// The median of a set of durations.
pub(super) fn middle(all: Vec<Duration>) -> Option<Duration> {
    rank(&all, 50)
}

fn children_used() -> anyhow::Result<Duration> {
    Ok(total(&getrusage(UsageWho::RUSAGE_CHILDREN)?))
}

fn own_used() -> anyhow::Result<Duration> {
    Ok(total(&getrusage(UsageWho::RUSAGE_SELF)?))
}

fn total(usage: &Usage) -> Duration {
    let of = |time: TimeVal| {
        let micros = u64::try_from(time.tv_sec() * 1_000_000 + time.tv_usec());
        Duration::from_micros(micros.unwrap_or(0))
    };
    of(usage.user_time()) + of(usage.system_time())
}

/// The total busy time of all processors in ticks, from the first line of `/proc/stat`.
fn busy() -> anyhow::Result<u64> {
    let text = fs::read_to_string("/proc/stat").context("cannot read /proc/stat")?;
    busy_ticks(&text).context("/proc/stat has no valid `cpu` line")
}

/// Sums the columns user, nice, system, irq, softirq and steal. Leaves out idle and iowait.
fn busy_ticks(stat: &str) -> Option<u64> {
    let fields = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
    [0, 1, 2, 5, 6, 7].iter().map(|at| ticks.get(*at)).sum()
}

fn busy_since(before: u64) -> anyhow::Result<Duration> {
    // `/proc/stat` counts in hundredths of a second on all architectures that quorate supports.
    Ok(Duration::from_millis(busy()?.saturating_sub(before) * 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_disk_wait_time_do_not_count_as_busy() {
        let stat = "cpu  10 1 20 9999 888 3 4 5 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n";
        assert_eq!(busy_ticks(stat), Some(43));
        assert_eq!(busy_ticks(""), None);
    }

    #[test]
    fn command_is_timed_and_failure_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("log");
        let words = |text: &[&str]| text.iter().map(OsString::from).collect::<Vec<_>>();
        let figure = timed(&words(&["/bin/sh", "-c", "exit 0"]), &log).unwrap();
        assert!(figure.wall > Duration::ZERO);
        let failed = timed(&words(&["/bin/sh", "-c", "echo no; exit 3"]), &log).unwrap_err();
        assert!(failed.to_string().contains("no\n"), "{failed}");
    }
}
