//! Looks for leaks: runs a cluster for a long time, and injects a fault every few seconds. The
//! agents' memory, the number of their open files, and the history in the store must not grow.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;

use super::write_gaps::TRY;
use super::{Bench, FAILED};
use crate::processes::hosts::{Host, Programs};
use crate::processes::until;
use crate::processes::usage::Usage;

/// The number of hosts: three voters, a spare and a client.
const HOSTS: usize = 5;
/// How long [`Fault::Freeze`] pauses the processes of a host.
const HANGS: Duration = Duration::from_secs(3);
/// The store keeps the history of membership changes under this key prefix.
const HISTORY: &str = "/quorate/1/history/";
/// The soak test fails if it ends with more than this many entries under the prefix [`HISTORY`].
const KEPT: usize = 200;
/// Permitted growth of memory, in percent.
const FLAT: u64 = 10;
/// Permitted increase in the number of open files. A small increase is not always a leak: some
/// files are open only briefly, such as connections to a restarted host.
const PASSING: usize = 4;

/// A fault of a host. Each fault is repaired before the next fault starts.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Leave,
    Stop,
    Freeze,
    /// Kills the etcd of the first host, so that its agent must restart etcd.
    KillEtcd,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Leave, Fault::Stop, Fault::Freeze];
/// Minimum time between two kills of etcd. An agent counts how often its etcd exits. After five
/// exits, the agent waits a long time before it restarts etcd. The count is reset when etcd stays
/// healthy for a minute, so the kills must be more than a minute apart.
const ETCD_EVERY: Duration = Duration::from_secs(90);

/// Runs a cluster and injects faults. Fails if an agent's memory use or number of open files grew
/// too much. Also fails if etcd ends up with too many keys under the prefix [`HISTORY`].
pub(super) fn under_faults(bench: &Bench) -> anyhow::Result<()> {
    let (programs, over, every) = (&bench.programs, bench.options.over, bench.options.every);
    let mut hosts = Host::set(HOSTS, &bench.fresh()?)?;
    let (url, mut samples, mut count) = (hosts[0].url(programs), [vec![], vec![]], 0);
    // The last host is a client.
    let client = hosts.len() - 1;
    for (n, host) in hosts.iter_mut().enumerate() {
        if n == client {
            host.client(programs, &url, None)?;
        } else {
            host.agent(programs, 3, if n > 0 { std::slice::from_ref(&url) } else { &[] })?;
        }
    }
    let seed = hosts[0].gateway();
    until("formation", Instant::now(), FAILED, || seed.voters() == 3 && seed.serves(TRY))?;
    let start = Instant::now();
    let (mut due, mut etcd) = (start, start);
    while start.elapsed() < over {
        due += every;
        // Never stop the agent of the first host, because its memory and open files are being
        // measured.
        let victim = 1 + count / FAULTS.len() % (client - 1);
        let mut fault = FAULTS[count % FAULTS.len()];
        if etcd.elapsed() > ETCD_EVERY {
            (fault, etcd) = (Fault::KillEtcd, Instant::now());
        }
        happen(programs, &mut hosts, victim, fault).with_context(|| {
            format!("fault {count}: {fault:?} of h{} after {:?}", victim + 1, start.elapsed())
        })?;
        count += 1;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        for (host, samples) in [&hosts[0], &hosts[client]].into_iter().zip(&mut samples) {
            let usage = Usage::of(host.process()?.id())?;
            samples.push(Sample { memory: usage.memory_kib, files: usage.open_files });
        }
    }
    until("three voters at the end", Instant::now(), FAILED, || {
        seed.voters() == 3 && seed.serves(FAILED)
    })?;
    let kept = seed.count(HISTORY, FAILED)?;
    println!(
        "soak: {count} faults in {} s, {kept} entries in the store's history",
        start.elapsed().as_secs()
    );
    let mut grown = kept > KEPT;
    for (name, of) in ["voter", "client"].into_iter().zip(&samples) {
        let (early, late) = ends(of).context("at least 4 faults are needed; increase --for")?;
        println!(
            "soak: agent of a {name:7} memory {:6} -> {:6} KiB (may grow {FLAT} %)  open files {} \
             -> {} (should not grow)",
            early.memory, late.memory, early.files, late.files
        );
        grown |= late.memory * 100 > early.memory * (100 + FLAT);
        grown |= late.files > early.files + PASSING;
    }
    ensure!(!grown, "memory, open files or the store's history grew too much: see the lines above");
    Ok(())
}

fn happen(
    programs: &Programs,
    hosts: &mut [Host],
    victim: usize,
    fault: Fault,
) -> anyhow::Result<()> {
    let seed = hosts[0].gateway();
    let host = &mut hosts[victim];
    match fault {
        Fault::Kill => host.kill()?,
        Fault::Leave => super::resizing::interrupt(host).map(drop)?,
        Fault::Stop => {
            host.process()?.signal(Signal::SIGTERM)?;
            host.wait(FAILED)?;
        }
        Fault::Freeze => {
            host.process()?.signal_all(Signal::SIGSTOP)?;
            std::thread::sleep(HANGS);
            host.process()?.signal_all(Signal::SIGCONT)?;
        }
        Fault::KillEtcd => hosts[0].process()?.signal_children(Signal::SIGKILL)?,
    }
    if matches!(fault, Fault::Kill | Fault::Leave | Fault::Stop) {
        host_again(programs, hosts, victim)?;
    }
    until("a write", Instant::now(), FAILED, || seed.accepts_writes(TRY))?;
    until("three voters", Instant::now(), FAILED, || seed.voters() == 3)?;
    Ok(())
}

fn host_again(programs: &Programs, hosts: &mut [Host], victim: usize) -> anyhow::Result<()> {
    let seed = hosts[0].url(programs);
    hosts[victim].agent(programs, 3, &[seed])
}

/// An agent's memory (in KiB) and its number of open files, at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Sample {
    memory: u64,
    files: usize,
}

impl Sample {
    /// The medians of memory and of open files, computed separately.
    fn median(all: &[Sample]) -> Option<Sample> {
        let middle = all.len().checked_sub(1)? / 2;
        let mut memory: Vec<u64> = all.iter().map(|one| one.memory).collect();
        let mut files: Vec<usize> = all.iter().map(|one| one.files).collect();
        memory.sort_unstable();
        files.sort_unstable();
        Some(Sample { memory: memory[middle], files: files[middle] })
    }
}

/// Splits the samples into quarters, and returns the medians of the second and the last quarter.
/// The first quarter is skipped, because the agents are still warming up.
fn ends(samples: &[Sample]) -> Option<(Sample, Sample)> {
    let quarter = samples.len() / 4;
    let early = samples.get(quarter..2 * quarter)?;
    let late = samples.get(samples.len() - quarter..)?;
    Some((Sample::median(early)?, Sample::median(late)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_compares_second_and_last_quarter() {
        let of = |memory: u64| Sample { memory, files: 20 - memory as usize };
        let samples: Vec<Sample> = (1..=12).map(of).collect();
        let (early, late) = ends(&samples).expect("twelve are enough");
        assert_eq!(
            (early, late),
            (Sample { memory: 5, files: 15 }, Sample { memory: 11, files: 9 })
        );
        assert_eq!(ends(&samples[..3]), None);
    }
}
