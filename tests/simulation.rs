//! Simulates whole agents, their disks and one shared store. Agents crash and restart, connections
//! break, requests and answers get lost, events arrive late, and files are edited and destroyed.
//! The simulation runs only the agent's decision code, which does no I/O.
//!
//! One number, the seed, determines a whole simulation. `QUORATE_SEEDS=N` tries N seeds. A failed
//! simulation prints its seed. To repeat that simulation, set `QUORATE_SEED` to the printed seed.

mod agent;
mod store;
mod world;

use world::World;

/// How many seeds the test tries if `QUORATE_SEEDS` is not set.
const SEEDS: u64 = 30;

fn asked(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text}")))
}

#[test]
fn all_hosts_end_up_as_their_files_say() {
    let seeds = match asked("QUORATE_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..asked("QUORATE_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        if let Err(error) = World::live(seed) {
            panic!("QUORATE_SEED={seed}: {error}");
        }
    }
}

#[test]
fn same_seed_gives_same_run() {
    for seed in [1, 2] {
        let [first, second] = [(); 2].map(|()| World::live(seed).expect("it ends well").trace);
        assert!(first.lines().count() > 50 && first == second, "QUORATE_SEED={seed}");
    }
}
