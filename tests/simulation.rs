//! Simulates a few hosts, their disks and one store. Each host runs the agent's own decisions:
//! `Desired`, `Tracker`, `Selection`, `Publisher` and the engine. The operator runs the real
//! rollout. `faults` lists what happens to them, and `promise` what must hold after each step.
//!
//! One number, the seed, determines a whole simulation. `QUORATE_SEED=N` repeats one and prints its
//! steps. `QUORATE_SEEDS=N` tries N seeds, from `QUORATE_SEED` on.

mod deploys;
mod faults;
mod host;
mod locks;
mod promise;
mod reports;
mod runs;
mod services;
mod sites;
mod store;
mod undo;
mod world;

use world::simulate;

/// How many seeds the test tries if `QUORATE_SEEDS` is not set.
const SEEDS: u64 = 16;

fn asked(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is a number, not {text}")))
}

// tier: repeat with QUORATE_SEEDS=500
#[test]
fn all_hosts_end_up_as_their_files_say() {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { SEEDS });
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        let mut trace = (count == 1).then(String::new);
        let result = simulate(seed, &mut trace);
        print!("{}", trace.unwrap_or_default());
        if let Err(violation) = result {
            panic!("QUORATE_SEED={seed}: {violation}");
        }
    }
}

#[test]
fn same_seed_gives_same_run() {
    for seed in [1, 2] {
        let [first, second] = [(); 2].map(|()| {
            let mut trace = Some(String::new());
            simulate(seed, &mut trace).expect("it ends well");
            trace.unwrap()
        });
        assert!(first.lines().count() > 50 && first == second, "QUORATE_SEED={seed}");
    }
}
