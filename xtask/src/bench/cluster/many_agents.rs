//! Measures the load on the leader's host when many agents join as clients. Also counts how many
//! changes occur in the store when one agent dies.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::write_gaps::TRY;
use super::{Bench, FAILED};
use crate::processes::gateway::{self, Gateway};
use crate::processes::hosts::Host;
use crate::processes::until;
use crate::processes::usage::Usage;

/// How many of the agents vote.
pub(super) const VOTERS: usize = 3;
/// Time between the starts of two agents.
const APART: Duration = Duration::from_millis(20);
/// How long the benchmark watches the idle cluster to measure CPU use and to count store writes.
const LOOK: Duration = Duration::from_secs(30);
/// Time limit for all agents to claim their host names in the store.
const CLAIMED: Duration = Duration::from_secs(120);
/// How long to wait until the store releases the host name of a dead agent. This is more than twice
/// the duration of the agent's lease.
const ENDED: Duration = Duration::from_secs(30);
/// The key prefix in the store under which agents claim their host names.
const CLAIMS: &str = "/quorate/1/host/";

/// The kernel file that holds the maximum number of inotify instances per user. Each agent uses one
/// instance.
const INSTANCES: &str = "/proc/sys/fs/inotify/max_user_instances";
/// How many agents share one user ID. The benchmark uses several user IDs if a single user would
/// exceed the inotify limit.
const OF_A_USER: usize = 100;
/// The first user ID to use if the agents run as several users. Most systems have no account with
/// this ID.
const FIRST_USER: u32 = 61_000;

/// Whether the agents must run as several users to stay within the inotify limit. Fails if several
/// users are needed but this process does not run as root.
fn several_users(agents: usize) -> anyhow::Result<bool> {
    let most: usize = fs::read_to_string(INSTANCES)?.trim().parse()?;
    // Leave some inotify instances for other programs of this user.
    let enough = agents + OF_A_USER / 4 <= most;
    ensure!(
        enough || nix::unistd::geteuid().is_root(),
        "the limit of {most} inotify instances per user is too low for {agents} agents; run this \
         as root, or raise the limit: sysctl fs.inotify.max_user_instances={}",
        agents * 2
    );
    Ok(!enough)
}

/// Starts the given number of agents, and waits until all have claimed their host names. The first
/// three agents are voters. Returns the hosts, and the time that the other agents took to join.
pub(super) fn joined(bench: &Bench, count: usize) -> anyhow::Result<(Vec<Host>, Duration)> {
    let (programs, folder) = (&bench.programs, bench.fresh()?);
    let mut hosts = Host::set(count, &folder)?;
    let several = several_users(hosts.len())?;
    for folder in folder.ancestors().take(2) {
        fs::set_permissions(folder, Permissions::from_mode(0o711))?;
    }
    let user = |n: usize| several.then(|| FIRST_USER + (n / OF_A_USER) as u32);
    let url = hosts[0].url(programs);
    for (n, host) in hosts.iter_mut().enumerate().take(VOTERS) {
        host.agent(programs, VOTERS, if n > 0 { std::slice::from_ref(&url) } else { &[] })?;
    }
    let seed = hosts[0].gateway();
    until("formation", Instant::now(), FAILED, || seed.voters() == VOTERS && seed.serves(TRY))?;
    let start = Instant::now();
    for (n, host) in hosts.iter_mut().enumerate().skip(VOTERS) {
        host.client(programs, &url, user(n))?;
        std::thread::sleep(APART);
    }
    let claims = || seed.count(CLAIMS, FAILED);
    let took = until("all claims", start, CLAIMED, || claims().is_ok_and(|n| n == count))?;
    Ok((hosts, took))
}

/// Measures a cluster with as many agents as `--agents` specifies. Three of them are voters.
pub(super) fn many(bench: &Bench) -> anyhow::Result<()> {
    let (mut hosts, took) = joined(bench, usize::from(bench.options.agents))?;
    let (all, seed) = (hosts.len(), hosts[0].gateway());
    let claims = || seed.count(CLAIMS, FAILED);
    println!("many-agents: all {all} joined after {:.1} s", took.as_secs_f64());
    let decider = hosts.iter().position(|host| host.gateway().leads());
    let decider = &hosts[decider.context("the cluster has no leader")?];
    let others = &hosts[all - 1];
    let looked = [("the controller", decider.process()?.id()), ("its etcd", decider.etcd_id()?)];
    let looked = looked.into_iter().chain([("a client agent", others.process()?.id())]);
    let looked: Vec<(&str, u32)> = looked.collect();
    let before: Vec<_> = looked.iter().map(|(_, id)| Usage::of(*id)).collect();
    let (began, quiet) = (Instant::now(), revision(&seed)?);
    std::thread::sleep(LOOK);
    let spent = began.elapsed();
    let written = revision(&seed)? - quiet;
    for ((name, id), before) in looked.iter().zip(before) {
        let now = Usage::of(*id)?;
        let percent = (now.cpu - before?.cpu).as_secs_f64() * 100.0 / spent.as_secs_f64();
        let bar = if *name == "the controller" { "  goal: at most 2 %" } else { "" };
        println!("many-agents: {name:24} {percent:5.1} % of a core, {} KiB{bar}", now.memory_kib);
    }
    ensure!(claims()? == all, "some agents exited unexpectedly");
    let (before, killed) = (revision(&seed)?, Instant::now());
    hosts[all - 1].kill()?;
    let gone = until("expiry of the killed agent's host name", killed, ENDED, || {
        claims().is_ok_and(|n| n < all)
    })?;
    let events = revision(&seed)? - before;
    println!(
        "many-agents: one agent killed: {events} store write(s), its host name was free after \
         {:.1} s; idle cluster: {written} write(s) in {} s",
        gone.as_secs_f64(),
        LOOK.as_secs()
    );
    ensure!(events == 1, "the death of an agent caused {events} writes to the store instead of 1");
    ensure!(written == 0, "the idle cluster made {written} writes to the store");
    Ok(())
}

/// The store's revision, which increases with every write.
fn revision(member: &Gateway) -> anyhow::Result<u64> {
    let answer = member.ask("/v3/kv/range", &gateway::range(CLAIMS), FAILED)?;
    gateway::number(&answer["header"]["revision"]).context("no revision")
}
