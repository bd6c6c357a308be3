//! Simulates agents that create, run and leave one cluster. Agents and their etcds are killed,
//! frozen and stopped. Networks fail, disks are full or lose their data, messages get lost, and
//! controllers are slow. The agents' decision code is real. All I/O is simulated.
//!
//! One number, the seed, determines a whole simulation. `QUORATE_SEEDS=N` tries N seeds. A failed
//! test prints its seed, and `QUORATE_SEED=S` repeats the simulation with seed S.

mod agent;
mod decider;
mod etcd;
mod world;

use world::World;

/// The number of seeds to try in the quick tier.
const FIRST_SEEDS: u64 = 15;
/// The number of seeds that `--long` tries in all, if `QUORATE_SEEDS` is not set.
const SEEDS: u64 = 200;

fn asked(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text}")))
}

#[test]
fn hosts_form_one_cluster_of_the_desired_size() {
    live(asked("QUORATE_SEED").map_or(dice::shifted(0..FIRST_SEEDS), |seed| seed..seed + 1));
}

// tier: long
#[test]
#[ignore = "slow"]
fn hosts_form_one_cluster_with_further_seeds() {
    if asked("QUORATE_SEED").is_none() {
        live(dice::shifted(FIRST_SEEDS..asked("QUORATE_SEEDS").unwrap_or(SEEDS)));
    }
}

fn live(seeds: std::ops::Range<u64>) {
    println!("seeds {seeds:?}");
    let (mut changes, mut plans) = (0, 0);
    for seed in seeds {
        let (world, ended) = World::live(seed);
        if let Err(error) = ended {
            panic!("QUORATE_SEED={seed}: {error}\n{}", world.trace);
        }
        changes += world.changes;
        plans += world.plans;
    }
    println!("{changes} changes of membership, {plans} plans came true");
}

#[test]
fn seed_always_gives_the_same_life() {
    for seed in [1, 2] {
        let [first, second] = [(); 2].map(|()| World::live(seed).0.trace);
        assert!(first.lines().count() > 20 && first == second, "QUORATE_SEED={seed}");
    }
}
