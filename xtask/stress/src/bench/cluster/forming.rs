//! Measures how long a cluster takes to form. The agents start either at the same time or in random
//! order.

use std::time::{Duration, Instant};

use dice::Dice;

use super::{Bench, FAILED, SIZES, pair, row};
use crate::processes::hosts::{Host, form, script, serving};
use crate::processes::until;

/// The number of hosts and the number of voters for the benchmark [`crowd`].
const CROWD: (usize, usize) = (20, 5);
/// The upper limit for the random pause before the next host starts, in milliseconds.
const APART: u64 = 1_500;

/// Starts all agents at the same time. Measures the time until all hosts are voters and serve
/// clients.
pub(super) fn at_once(bench: &Bench) -> anyhow::Result<()> {
    let bars = ["all within 2 s", "p50 2.0 s, p95 3.0 s", "p95 3.5 s", "p95 4.5 s"];
    for (size, bar) in SIZES.into_iter().zip(bars) {
        compare(bench, "form", (size, size), bar)?;
    }
    Ok(())
}

/// Like [`at_once`], for a cluster with more hosts than voters.
pub(super) fn crowd(bench: &Bench) -> anyhow::Result<()> {
    compare(bench, "form-crowd", CROWD, "")
}

/// Measures how long `count` hosts need to form a cluster with `size` voters, once with agents and
/// once with plain etcd processes as a baseline.
pub(super) fn compare(
    bench: &Bench,
    row: &str,
    (count, size): (usize, usize),
    bar: &str,
) -> anyhow::Result<()> {
    let programs = &bench.programs;
    let (agents, least) = bench.both(
        || form(programs, &mut Host::set(count, &bench.fresh()?)?, size),
        || script(programs, &mut Host::set(count, &bench.fresh()?)?, size),
    )?;
    let of = if count == size { String::new() } else { format!(" of {count}") };
    pair(&format!("{row} {size}{of}"), agents, least, bar);
    Ok(())
}

/// Forms clusters of random size, starting the hosts in random order with random pauses. Prints the
/// random seed of each failed round.
pub(super) fn in_any_order(bench: &Bench) -> anyhow::Result<()> {
    let (mut figures, mut failed) = (Vec::new(), Vec::new());
    for seed in (bench.options.seed..).take(bench.rounds as usize) {
        match one(bench, seed) {
            Ok(took) => figures.push(took),
            Err(why) => {
                println!("seed {seed}: {why:#}");
                failed.push(seed);
            }
        }
    }
    row("form-random", figures, "none fails");
    anyhow::ensure!(
        failed.is_empty(),
        "the cluster did not form in the rounds with random seeds {failed:?}"
    );
    Ok(())
}

/// Starts 3, 5 or 7 agents in random order, with random pauses. Then measures the time until all
/// hosts are voters and serve clients.
fn one(bench: &Bench, seed: u64) -> anyhow::Result<Duration> {
    let mut dice = Dice::new(seed);
    let size = [3, 5, 7][dice.index(3)];
    let mut hosts = Host::set(size, &bench.fresh()?)?;
    // Each joining host gets the first host's URL in `--seeds`. About half of them also get a
    // second URL.
    let urls: Vec<String> = hosts.iter().map(|host| host.url(&bench.programs)).collect();
    for number in dice.order(size) {
        let mut seeds = vec![urls[0].clone()];
        if dice.below(2) == 1 {
            seeds.insert(dice.index(2), urls[1 + dice.index(size - 1)].clone());
        }
        let seeds = if number == 0 { &[] } else { seeds.as_slice() };
        hosts[number].agent(&bench.programs, size, seeds)?;
        std::thread::sleep(Duration::from_millis(dice.below(APART)));
    }
    let start = Instant::now();
    until("formation", start, FAILED, || {
        hosts[0].gateway().voters() == size && serving(&hosts) == size
    })
}
