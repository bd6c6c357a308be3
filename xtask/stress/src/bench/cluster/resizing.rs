//! Measures three operations while a client writes: stopping a host, changing the desired size, and
//! a rolling restart.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::Signal;

use super::{Bench, FAILED, gateways, leader, row, write_gaps};
use crate::processes::hosts::{Host, serving};
use crate::processes::until;

/// The desired sizes that the benchmark sets, in order.
const STEPS: [usize; 6] = [3, 5, 7, 5, 3, 1];
/// Number of hosts in the cluster that is resized.
const HOSTS: usize = 7;
/// The number of hosts that the benchmark [`grow`] uses. The cluster starts with one voter and
/// grows until all hosts are voters.
const GROWN: usize = 3;
/// The key prefix under which spares register.
const SPARES: &str = "/quorate/1/volunteer/";
/// Time between two signals. Without a pause, the agent could receive them as one.
const SIGNALS_APART: Duration = Duration::from_millis(100);

/// Measures how long an agent takes to stop after SIGINT. The benchmark stops a follower, the
/// leader and the last remaining host. While the follower and the leader stop, a client writes to
/// the store. The benchmark reports the longest gap between two writes.
///
/// The benchmark also measures a forced stop. In that case, the leader receives two or three
/// SIGINTs while the other hosts are frozen.
pub(super) fn stopping(bench: &Bench) -> anyhow::Result<()> {
    let (mut follower, mut led, mut last, mut gaps) = (vec![], vec![], vec![], vec![]);
    for _ in 0..bench.rounds {
        let mut hosts = bench.formed(3)?;
        let leader = leader(&hosts)?;
        let first = (0..hosts.len()).find(|n| *n != leader).context("no follower")?;
        let rest = (0..hosts.len()).find(|n| ![leader, first].contains(n)).context("none")?;
        let remaining = gateways([&hosts[rest]]);
        let (follow, gap) = write_gaps::beside(&remaining, || interrupt(&mut hosts[first]))?;
        follower.push(follow);
        gaps.push(gap);
        let (lead, gap) = write_gaps::beside(&remaining, || interrupt(&mut hosts[leader]))?;
        led.push(lead);
        gaps.push(gap);
        last.push(interrupt(&mut hosts[rest])?);
    }
    row("stop SIGINT, follower exits", follower, "3 s");
    row("stop SIGINT, leader exits", led, "3 s");
    row("stop SIGINT, last host exits", last, "3 s");
    row("stop largest write gap", gaps, "0.3 s");
    let second = bench.times(|| hurried(bench, 2))?;
    row("stop exit after 2nd SIGINT", second, "1.5 s");
    let third = bench.times(|| hurried(bench, 3))?;
    row("stop exit after 3rd SIGINT", third, "0.2 s");
    Ok(())
}

/// Sends SIGINT to an agent. Returns how long the agent took to leave the cluster and exit
/// successfully.
pub(super) fn interrupt(host: &mut Host) -> anyhow::Result<Duration> {
    host.process()?.signal(Signal::SIGINT)?;
    let (status, took) = host.wait(FAILED)?;
    ensure!(status.success(), "an agent that was interrupted ended with {status}");
    Ok(took)
}

/// Sends SIGINT to the leader's agent several times while the other hosts are frozen. Returns the
/// time from the last signal until the agent exits.
fn hurried(bench: &Bench, signals: usize) -> anyhow::Result<Duration> {
    let mut hosts = bench.formed(3)?;
    let leader = leader(&hosts)?;
    for (number, host) in hosts.iter().enumerate() {
        if number != leader {
            host.process()?.signal_all(Signal::SIGSTOP)?;
        }
    }
    for sent in 0..signals {
        if sent > 0 {
            std::thread::sleep(SIGNALS_APART);
        }
        hosts[leader].process()?.signal(Signal::SIGINT)?;
    }
    let (status, took) = hosts[leader].wait(FAILED)?;
    ensure!(!status.success(), "an agent exited with 0 although it was forced to stop");
    Ok(took)
}

/// Changes the desired cluster size several times, and measures how long each change takes. A
/// change is complete when the cluster has the desired number of working voters.
pub(super) fn sizes(bench: &Bench) -> anyhow::Result<()> {
    let (mut steps, mut gaps) = (vec![Vec::new(); STEPS.len()], Vec::new());
    for _ in 0..bench.rounds {
        let mut hosts = Host::set(HOSTS, &bench.fresh()?)?;
        super::form(&bench.programs, &mut hosts, 1)?;
        let all = gateways(&hosts);
        let (took, gap) = write_gaps::beside(&all, || {
            STEPS.into_iter().map(|size| resize(bench, &hosts, size)).collect::<Result<Vec<_>, _>>()
        })?;
        steps.iter_mut().zip(took).for_each(|(step, took)| step.push(took));
        gaps.push(gap);
    }
    let mut from = 1;
    for (size, figures) in STEPS.into_iter().zip(steps) {
        row(&format!("resize {from} to {size}"), figures, "3 s");
        from = size;
    }
    row("resize largest write gap", gaps, "0.5 s");
    Ok(())
}

/// Measures how long a cluster takes to grow from one voter to three. The measurement starts after
/// the two other hosts have registered as spares.
pub(super) fn grow(bench: &Bench) -> anyhow::Result<()> {
    let grown = bench.times(|| {
        let mut hosts = Host::set(GROWN, &bench.fresh()?)?;
        super::form(&bench.programs, &mut hosts, 1)?;
        let ready =
            || hosts[0].gateway().count(SPARES, FAILED).is_ok_and(|count| count == GROWN - 1);
        until("registration of the spares", Instant::now(), FAILED, ready)?;
        resize(bench, &hosts, GROWN)
    })?;
    row("short-timeouts size 1 to 3", grown, "0.5 s");
    Ok(())
}

fn resize(bench: &Bench, hosts: &[Host], size: usize) -> anyhow::Result<Duration> {
    let start = Instant::now();
    hosts[0].cluster(&bench.programs, &["size", &size.to_string(), "--no-wait"])?;
    until(&format!("{size} voters"), start, FAILED, || {
        hosts.iter().any(|host| host.gateway().voters() == size) && serving(hosts) == size
    })
}

/// Measures the longest gap between two writes during a rolling restart.
pub(super) fn rolling(bench: &Bench) -> anyhow::Result<()> {
    for size in [3, 5] {
        let (mut took, mut gaps) = (Vec::new(), Vec::new());
        for _ in 0..bench.rounds {
            let hosts = bench.formed(size)?;
            // Repeat the dry run until it succeeds. It can fail at first, because agents update
            // their status only once a second.
            until("readiness for a rolling restart", Instant::now(), FAILED, || {
                hosts[0].cluster(&bench.programs, &["roll", "--dry-run"]).is_ok()
            })?;
            let start = Instant::now();
            let (_, gap) = write_gaps::beside(&gateways(&hosts), || {
                hosts[0].cluster(&bench.programs, &["roll", "--pause", "0"])
            })?;
            took.push(start.elapsed());
            gaps.push(gap);
        }
        row(&format!("rolling-restart {size}, total"), took, "");
        row(&format!("rolling-restart {size}, write gap"), gaps, "0.5 s");
    }
    Ok(())
}
