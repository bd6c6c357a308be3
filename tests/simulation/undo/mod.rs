//! Simulates the undos of one host: its ledger, and objects that may be older than the agent. The
//! host runs the agent's own `Undoer`, with the history that `Selection` makes of the deploys.
//!
//! `operator` deploys the editions of `site`, rolls them back, and causes faults. `host` carries
//! out the effects, and can crash between any two. `kinds` models the objects, and `promise` has
//! what must hold. `short_ways` has real sites in place of the editions.
//!
//! `QUORATE_SEEDS=N` tries N seeds, and `QUORATE_SEED=N` repeats one.

mod host;
mod kinds;
mod operator;
mod promise;
mod short_ways;
mod site;

use std::collections::BTreeSet;

use dice::Dice;

use self::operator::Operator;
use super::asked;

const SEEDS: u64 = 100;
const ACTIONS: usize = 12;
const TWIN_ACTIONS: usize = 16;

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

/// Gives two hosts the same past and the same deploys. One goes back with a single rollback, and
/// its twin with several, which may interrupt each other.
fn simulate_twins(seed: u64, is_traced: bool) {
    let mut dice = Dice::new(seed.rotate_left(32));
    let mut direct = Operator::new(seed, is_traced);
    let mut stepwise = Operator::new(seed, is_traced);

    for _ in 0..TWIN_ACTIONS {
        match dice.below(8) {
            0 | 1 if direct.depth() > 0 => {
                let mut count = 1 + dice.index(direct.depth());
                direct.roll_back_carefully(count);
                while count > 0 {
                    let step = if dice.one_in(4) { 1 + dice.index(count) } else { 1 };
                    stepwise.roll_back_carefully(step);
                    stepwise.host.work(if dice.one_in(3) { dice.index(12) } else { usize::MAX });
                    count -= step;
                }
            }
            2 => {
                direct.change_traits();
                stepwise.change_traits();
            }
            _ => {
                direct.deploy_after_dry_run();
                stepwise.deploy_after_dry_run();
            }
        }

        for host in [&mut direct.host, &mut stepwise.host] {
            host.work(usize::MAX);
            host.apply_held_undos();
            host.check_departed();
        }
        direct.host.check_same_state(&stepwise.host, &direct.forgotten());
    }
}

/// Calls `simulate` with each seed, and with whether to print its steps.
fn for_each_seed(usual_count: u64, simulate: impl Fn(u64, bool)) {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { usual_count });
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        simulate(seed, count == 1);
    }
}

// tier: repeat with QUORATE_SEEDS=2000
#[test]
fn only_departed_resources_are_undone_with_consent() {
    for_each_seed(SEEDS, |seed, is_traced| drop(simulate(seed, is_traced)));
}

// tier: repeat with QUORATE_SEEDS=2000
#[test]
#[ignore = "slow"]
fn path_to_a_deploy_does_not_change_the_result() {
    for_each_seed(SEEDS, simulate_twins);
}

/// The later deploy has taken a group for an old one, which the earlier deploy had given.
#[test]
fn rollback_past_a_given_group_does_not_keep_it() {
    simulate_twins(1969, false);
}

/// The undo has waited while one deploy took the user out of the group, and the next dropped it.
#[test]
fn late_rollback_gives_no_revoked_group_back() {
    simulate(785, false);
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
