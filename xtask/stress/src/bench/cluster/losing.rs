//! Measures how soon a cluster accepts writes again after it lost its leader.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::{Bench, FAILED, TRY, leader, pair};
use crate::processes::hosts::Host;
use crate::processes::until;

/// Number of voters in the clusters.
const SIZE: usize = 3;

pub(super) fn leader_gone(bench: &Bench) -> anyhow::Result<()> {
    let (agents, least) =
        bench.both(|| kill_leader(bench.formed(SIZE)?), || kill_leader(bench.scripted(SIZE)?))?;
    pair("leader-fails", agents, least, "p50 1.6 s, max 2.5 s");
    Ok(())
}

/// Kills the leader's host, and measures the time until another host accepts a write.
fn kill_leader(mut hosts: Vec<Host>) -> anyhow::Result<Duration> {
    let leader = hosts.remove(leader(&hosts)?);
    leader.process()?.signal_all(Signal::SIGKILL)?;
    let accepts_writes = || hosts.iter().any(|host| host.member().accepts_writes(TRY));
    until("a write", Instant::now(), FAILED, accepts_writes)
}
