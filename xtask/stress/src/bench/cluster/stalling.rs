//! Breaks the store of a large cluster during deploys. All hosts must come back, and the collecting
//! host must keep each file all the time.

use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::signal::Signal;

use super::crowd::{Crowd, VOTERS, wait_for};
use super::{Bench, leader};

/// Longer than the lease of a host name.
const STALL: Duration = Duration::from_secs(15);
/// The calls are counted over this time.
const WINDOW: Duration = Duration::from_secs(10);
/// How many windows the cluster gets to become calm again.
const WINDOWS_MAX: usize = 12;

pub(super) fn during_deploys(bench: &Bench) -> anyhow::Result<()> {
    let mut crowd = Crowd::of_voters(bench, bench.agents)?;
    let hosts = crowd.hosts.len();
    crowd.store(1)?;
    crowd.join()?;
    wait_for("the first deploy", Instant::now(), || crowd.has_applied(1))?;
    crowd.wait_for_rest()?;
    let calm = measure_calm(&crowd)?;

    let first = leader(&crowd.hosts[..VOTERS])?;
    crowd.store(2)?;
    crowd.hosts[first].kill()?;
    let start = Instant::now();
    let others_lead = || crowd.hosts[..VOTERS].iter().any(|host| host.member().leads());
    wait_for("a new leader", start, others_lead)?;
    crowd.start(first)?;
    let took = until_applied(&crowd, 2, start)?.as_secs_f64();
    println!("stall: {hosts} hosts have the deploy {took:.1} s after the leader was killed");
    crowd.wait_for_rest()?;

    crowd.store(3)?;
    signal_etcd(&crowd, Signal::SIGSTOP)?;
    std::thread::sleep(STALL);
    signal_etcd(&crowd, Signal::SIGCONT)?;
    let start = Instant::now();
    for _ in 0..WINDOWS_MAX {
        let ratio = calls_a_second(&crowd)? / calm;
        let seconds = start.elapsed().as_secs();
        println!("stall: {seconds:3} s later, {ratio:.1} times the {calm:.0} calm calls a second");
        if ratio < 1.5 && crowd.has_all_claims() && crowd.has_applied(3) {
            println!("stall: {hosts} hosts have the last deploy, and no collected file was lost");
            return Ok(());
        }
    }
    anyhow::bail!("the cluster is not calm with the last deploy on all hosts")
}

/// Prints what the calm cluster costs its voters, and returns its calls a second.
fn measure_calm(crowd: &Crowd<'_>) -> anyhow::Result<f64> {
    let cost = || crowd.metrics(["process_cpu_seconds_total", "process_resident_memory_bytes"]);
    let (start, [before, _]) = (Instant::now(), cost()?);
    let calls = calls_a_second(crowd)?;
    let [after, bytes] = cost()?;
    let processors = (after - before) / start.elapsed().as_secs_f64();
    let mebibytes = bytes / f64::from(1 << 20);
    println!("stall: the calm voters use {processors:.2} processors and {mebibytes:.0} MiB in all");
    Ok(calls)
}

fn signal_etcd(crowd: &Crowd<'_>, signal: Signal) -> anyhow::Result<()> {
    crowd.hosts[..VOTERS].iter().try_for_each(|host| host.process()?.signal_children(signal))
}

/// Waits for a condition. Fails if a collected file is missing meanwhile.
fn keeping_files(
    crowd: &Crowd<'_>,
    (what, start): (&str, Instant),
    holds: impl Fn() -> bool,
) -> anyhow::Result<Duration> {
    let mut lost = 0;
    let took = wait_for(what, start, || {
        lost = crowd.hosts.len() - crowd.collected().len();
        lost > 0 || holds()
    })?;
    ensure!(lost == 0, "{what}: {lost} collected files were lost");
    Ok(took)
}

fn until_applied(crowd: &Crowd<'_>, version: u32, start: Instant) -> anyhow::Result<Duration> {
    keeping_files(crowd, ("the deploy on all hosts", start), || crowd.has_applied(version))
}

fn calls_a_second(crowd: &Crowd<'_>) -> anyhow::Result<f64> {
    let calls = || crowd.metrics(["grpc_server_started_total"]).map(|[calls]| calls);
    let (start, before) = (Instant::now(), calls()?);
    keeping_files(crowd, ("counting calls", start), || start.elapsed() >= WINDOW)?;
    Ok((calls()? - before) / start.elapsed().as_secs_f64())
}
