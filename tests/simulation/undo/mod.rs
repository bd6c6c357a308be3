//! Simulates the undos of one host: its ledger, its files and its `undocmd`s. The host runs the
//! agent's own `Undoer`, with the history that `Selection` makes of the deploys.
//!
//! `operator` deploys the editions of `site`, rolls them back, and causes faults. `host` carries
//! out the effects, and can crash between any two. `promise` has what must hold.
//!
//! `QUORATE_SEEDS=N` tries N seeds, and `QUORATE_SEED=N` repeats one.

mod host;
mod operator;
mod promise;
mod site;

use std::collections::BTreeSet;

use self::operator::Operator;
use super::asked;

const SEEDS: u64 = 100;
const ACTIONS: usize = 12;

/// Returns the reasons of the holds that the host has had.
fn simulate(seed: u64, is_traced: bool) -> BTreeSet<String> {
    let mut operator = Operator::new(seed, is_traced);
    for _ in 0..ACTIONS {
        operator.act();
    }
    operator.end_faults();
    operator.host.check_departed();
    operator.host.holds
}

// tier: repeat with QUORATE_SEEDS=2000
#[test]
fn only_departed_resources_are_undone_with_consent() {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { SEEDS });
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        simulate(seed, count == 1);
    }
}

/// A host that follows deploys has no graph file that could be empty.
#[test]
fn faults_cause_each_hold_of_a_deployed_host() {
    let mut missing = vec![
        "TooMany",
        "Label",
        "Input",
        "OtherGraph",
        "LostDeploy",
        "Lockout",
        "NeverSucceeded",
        "EmptyRole",
        "Unseen",
        "Unconfirmed",
    ];
    for seed in 0..500 {
        let holds = simulate(seed, false);
        missing.retain(|reason| !holds.contains(*reason));
        if missing.is_empty() {
            break;
        }
    }
    assert_eq!(missing, [""; 0]);
}
