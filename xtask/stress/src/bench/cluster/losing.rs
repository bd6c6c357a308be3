//! Measures how soon a cluster accepts writes again after it lost its leader or all hosts.

use std::time::{Duration, Instant};

use anyhow::Context;
use dice::Dice;
use nix::sys::signal::Signal;

use super::disk::Disk;
use super::write_gaps::TRY;
use super::{Bench, FAILED, forming, gateways, leader, pair, resizing};
use crate::processes::gateway::Gateway;
use crate::processes::hosts::{self, Host};
use crate::processes::until;

/// Number of voters in the clusters.
const SIZE: usize = 3;
/// The longest pause between two host restarts, in milliseconds. The benchmark restarts the killed
/// hosts one by one, with random pauses.
const APART: u64 = 300;

/// Sends a signal to the leader's host, and measures the time until another host accepts a write.
pub(super) fn leader_gone(bench: &Bench) -> anyhow::Result<()> {
    for (signal, name) in [(Signal::SIGKILL, "KILL"), (Signal::SIGSTOP, "STOP")] {
        lose_leader(bench, signal, &format!("leader-fails {name}"), "p50 1.6 s, max 2.5 s")?;
    }
    Ok(())
}

fn lose_leader(bench: &Bench, signal: Signal, name: &str, bar: &str) -> anyhow::Result<()> {
    let signalled =
        |hosts: Vec<Host>| lost(&hosts, |leader| hosts[leader].process()?.signal_all(signal));
    let (agents, least) =
        bench.both(|| signalled(bench.formed(SIZE)?), || signalled(bench.scripted(SIZE)?))?;
    pair(name, agents, least, bar);
    Ok(())
}

/// Blocks all writes to the leader's disk, and measures the time until another host accepts a
/// write.
pub(super) fn disk_stalls(bench: &Bench) -> anyhow::Result<()> {
    let programs = &bench.programs;
    let stalled = |form: &dyn Fn(&mut [Host]) -> anyhow::Result<Duration>| {
        let folder = bench.fresh()?;
        let disks = (1..=SIZE).map(|number| Disk::mount(&folder.join(format!("h{number}"))));
        let disks: Vec<Disk> = disks.collect::<Result<_, _>>()?;
        // Declare the hosts after the disks, so that the hosts are dropped first.
        let mut hosts = Host::set(SIZE, &folder)?;
        form(&mut hosts)?;
        let took = lost(&hosts, |leader| disks[leader].freeze());
        disks.iter().for_each(|disk| drop(disk.thaw()));
        took
    };
    let (agents, least) = bench.both(
        || stalled(&|hosts| hosts::form(programs, hosts, SIZE)),
        || stalled(&|hosts| hosts::script(programs, hosts, SIZE)),
    )?;
    pair("disk-stalls", agents, least, "p50 1.6 s, max 2.5 s");
    Ok(())
}

/// Calls the given closure to make the leader fail. Then measures the time until another host
/// accepts a write.
fn lost(
    hosts: &[Host],
    happens: impl FnOnce(usize) -> anyhow::Result<()>,
) -> anyhow::Result<Duration> {
    let leader = leader(hosts)?;
    let others = hosts.iter().enumerate().filter(|(number, _)| *number != leader);
    let others = gateways(others.map(|(_, host)| host));
    happens(leader)?;
    let start = Instant::now();
    until("a write", start, FAILED, || others.iter().any(|other| other.accepts_writes(TRY)))
}

/// Kills all hosts. Then restarts hosts in random order, until there are enough for a quorum.
/// Measures the time from the last restart until the cluster accepts a write.
pub(super) fn cold_restart(bench: &Bench) -> anyhow::Result<()> {
    let (mut ours, mut theirs) = (Dice::new(bench.options.seed), Dice::new(bench.options.seed));
    let programs = &bench.programs;
    let (agents, least) = bench.both(
        || {
            let mut hosts = bench.formed(SIZE)?;
            let seed = [hosts[0].url(programs)];
            back(&mut hosts, &mut ours, |number, host| {
                host.agent(programs, SIZE, if number > 0 { &seed } else { &[] })
            })
        },
        || {
            let mut hosts = bench.scripted(SIZE)?;
            let list: Vec<String> = hosts.iter().map(|host| host.entry(programs)).collect();
            back(&mut hosts, &mut theirs, |_, host| {
                host.etcd(programs, &list.join(","), "existing")
            })
        },
    )?;
    pair("cold-restart 3", agents, least, "2 s");
    Ok(())
}

/// Makes sure that every member has saved the list of voters, so that the list survives a restart.
///
/// A change of the voters is an entry in etcd's log. On restart, etcd applies the log only up to
/// its saved commit index. The saved index covers the change only after etcd has written a later
/// entry. So this function writes to the store, which adds entries to the log.
fn settle(members: &[Gateway]) -> anyhow::Result<()> {
    for _ in 0..2 {
        let first = members.first().context("no hosts")?;
        until("a write", Instant::now(), FAILED, || first.accepts_writes(TRY))?;
        let known = || members.iter().all(|it| it.voters() == members.len() && it.serves(TRY));
        until("waiting for all members to list all voters", Instant::now(), FAILED, known)?;
    }
    Ok(())
}

fn back(
    hosts: &mut [Host],
    dice: &mut Dice,
    mut begin: impl FnMut(usize, &mut Host) -> anyhow::Result<()>,
) -> anyhow::Result<Duration> {
    let members = gateways(hosts.iter());
    settle(&members)?;
    hosts.iter_mut().try_for_each(Host::kill)?;
    let mut majority = None;
    for (started, number) in dice.order(hosts.len()).into_iter().enumerate() {
        begin(number, &mut hosts[number])?;
        if started == hosts.len() / 2 {
            majority = Some(Instant::now());
            // Enough hosts for a quorum have started, so the remaining hosts are not needed.
            break;
        }
        std::thread::sleep(Duration::from_millis(dice.below(APART)));
    }
    let majority = majority.context("no host was started")?;
    until("a write", majority, FAILED, || members.iter().any(|member| member.accepts_writes(TRY)))
}

/// Measures how long it takes to form a cluster, to grow it, and to replace a killed leader. Unlike
/// the other benchmarks, this one runs etcd with a short heartbeat interval and a short election
/// timeout.
pub(super) fn short_timers(bench: &Bench) -> anyhow::Result<()> {
    forming::compare(bench, "short-timeouts form", (SIZE, SIZE), "0.5 s")?;
    resizing::grow(bench)?;
    lose_leader(bench, Signal::SIGKILL, "short-timeouts leader KILL", "0.5 s")
}
