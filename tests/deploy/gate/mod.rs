//! Crosses every cause of a change with every effect, on real agents. The judge looks only at the
//! machine: no byte that only the host had is lost, no service stops, no revoked access returns,
//! and a way to become root remains, unless the operator has confirmed that very change. What the
//! operator confirms must then happen, so an agent cannot pass by doing nothing.
//!
//! The seed picks the order of trials and resources, the last login of each cause, and whether the
//! operator confirms. `QUORATE_SEED=N` repeats one seed and prints its commands, `QUORATE_SEEDS=N`
//! tries N seeds, and `QUORATE_CAUSE=LostStore` selects one cause. With `QUORATE_LONG=1`, each
//! cause meets each login.

mod judge;
mod machine;
mod stakes;
mod trial;

use std::panic::{self, AssertUnwindSafe};
use std::sync::Mutex;
use std::thread;

use dice::Dice;

use self::machine::Machine;
use self::stakes::{FAILED_HANDOVER, LOGINS, SHARED, Stake};
use self::trial::Trial;

/// How many trials run at once. Each spends much of its time waiting for etcd.
const PARALLEL_TRIALS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// A deploy removes the resources.
    Deploy,
    /// A deploy declares the resources `absent`.
    DeployAbsent,
    Apply,
    ApplyAbsent,
    OrderedRollback,
    /// A deploy with `--steps` fails, and is rolled back.
    FailedStep,
    /// The host loses the store while a deploy is on trial, and returns to the older one.
    LostStore,
    RemovedRule,
    NarrowedRule,
    /// The exporting host loses the label that a rule selects.
    ExporterLabel,
    /// The host loses the label that gives it a role.
    RoleLabel,
}

impl Cause {
    const ALL: [Cause; 11] = [
        Cause::Deploy,
        Cause::DeployAbsent,
        Cause::Apply,
        Cause::ApplyAbsent,
        Cause::OrderedRollback,
        Cause::FailedStep,
        Cause::LostStore,
        Cause::RemovedRule,
        Cause::NarrowedRule,
        Cause::ExporterLabel,
        Cause::RoleLabel,
    ];

    fn is_explicit(self) -> bool {
        matches!(self, Cause::DeployAbsent | Cause::ApplyAbsent)
    }

    fn uses_apply(self) -> bool {
        matches!(self, Cause::Apply | Cause::ApplyAbsent)
    }

    fn uses_rule(self) -> bool {
        matches!(self, Cause::RemovedRule | Cause::NarrowedRule | Cause::ExporterLabel)
    }

    fn changes_label(self) -> bool {
        matches!(self, Cause::ExporterLabel | Cause::RoleLabel)
    }

    fn is_automatic_rollback(self) -> bool {
        matches!(self, Cause::FailedStep | Cause::LostStore)
    }

    fn is_rollback(self) -> bool {
        self == Cause::OrderedRollback || self.is_automatic_rollback()
    }

    /// Whether a site can express this cause for the stake.
    fn reaches(self, stake: &Stake) -> bool {
        if self.is_explicit() {
            return !stake.absent.is_empty();
        }
        // Only a rollback returns to resources that the current site no longer has.
        if stake.current.is_empty() {
            return self.is_rollback();
        }
        stake.is_collectable || !self.uses_rule()
    }
}

/// One cause, and the stakes that it meets on a new machine.
struct Crossing {
    seed: u64,
    cause: Cause,
    stakes: Vec<&'static Stake>,
    operator_confirms: bool,
    violations: Mutex<Vec<String>>,
}

impl Crossing {
    fn report(&self, violation: &str) {
        let line = format!("QUORATE_SEED={} {:?}: {violation}", self.seed, self.cause);
        self.violations.lock().expect("a lock").push(line);
    }
}

fn draw_crossings(seed: u64) -> Vec<Crossing> {
    let mut dice = Dice::new(seed);
    let mut crossings = Vec::new();
    for cause in shuffled(&mut dice, &Cause::ALL).into_iter().copied() {
        let mut shared = shuffled(&mut dice, SHARED);
        shared.retain(|stake| cause.reaches(stake));
        let mut machines = vec![shared];
        for login in shuffled(&mut dice, LOGINS).into_iter().take(support::scaled(1, usize::MAX)) {
            machines.push(vec![login]);
        }
        if cause.is_explicit() {
            machines.push(vec![&FAILED_HANDOVER]);
        }

        for stakes in machines {
            let operator_confirms = dice.one_in(2);
            let violations = Mutex::default();
            crossings.push(Crossing { seed, cause, stakes, operator_confirms, violations });
        }
    }
    crossings
}

fn shuffled<'a, T>(dice: &mut Dice, items: &'a [T]) -> Vec<&'a T> {
    dice.order(items.len()).into_iter().map(|index| &items[index]).collect()
}

/// Runs the trials of one crossing. A declined question stops the whole change, and so shields the
/// stakes that it does not name. Those get another trial without the others.
fn cross(crossing: &mut Crossing) {
    while let Some(declined_question) = Trial::run(crossing) {
        let count_before = crossing.stakes.len();
        crossing.stakes.retain(|stake| !judge::is_named(stake, &declined_question));
        if crossing.stakes.is_empty() || crossing.stakes.len() == count_before {
            return;
        }
    }
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is a number, not {text}")))
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs etcd, needs root"]
fn no_cause_has_a_destructive_effect_unconfirmed() {
    if !nix::unistd::geteuid().is_root() || Machine::boot("h1").is_none() {
        return support::skip("this test needs root, mount namespaces and overlayfs");
    }

    let first_seed = number_in("QUORATE_SEED").unwrap_or(1 + dice::seed_offset());
    let seeds = first_seed..first_seed + number_in("QUORATE_SEEDS").unwrap_or(1);
    let mut crossings: Vec<Crossing> = seeds.flat_map(draw_crossings).collect();
    if let Ok(cause) = std::env::var("QUORATE_CAUSE") {
        crossings.retain(|crossing| format!("{:?}", crossing.cause) == cause);
        assert!(!crossings.is_empty(), "QUORATE_CAUSE is one of {:?}", Cause::ALL);
    }

    let waiting = Mutex::new(crossings.iter_mut());
    let next_crossing = || waiting.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..PARALLEL_TRIALS {
            scope.spawn(|| {
                while let Some(crossing) = next_crossing() {
                    // A trial that gets stuck must not hide the results of the others.
                    if panic::catch_unwind(AssertUnwindSafe(|| cross(crossing))).is_err() {
                        crossing.report("the trial has panicked");
                    }
                }
            });
        }
    });

    let mut violations = Vec::new();
    for crossing in crossings {
        violations.extend(crossing.violations.into_inner().unwrap());
    }
    violations.sort();
    violations.dedup();
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}
