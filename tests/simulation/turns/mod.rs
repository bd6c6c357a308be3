//! Simulates a service with several backends, its database and a balancer, on a bad day. It runs
//! the real rollout, turns, gate, locks, guard and verdict. Only the machines are models.
//!
//! One step is a second. `faults` lists what happens, and `judge` what must hold at every moment.
//!
//! `QUORATE_SEEDS=N` tries N seeds, and `QUORATE_SEED=N` repeats one.

mod backend;
mod balancer;
mod faults;
mod judge;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use dice::Dice;
use quorate::ident::HostName;

use self::backend::{Backend, Release};
use self::balancer::Balancer;
use self::judge::Judge;
use self::operator::Operator;
use super::asked;
use super::store::Store;

const SEEDS: u64 = 40;
/// The hosts have the first release before anything goes wrong.
const FAULTS_BEGIN: u64 = 15;
const FAULTS_END: u64 = 200;
const END: u64 = 900;
/// How many times in a second each agent sees the store.
const ROUNDS: usize = 2;

/// What all hosts share.
struct Cluster {
    now: u64,
    store: Store,
    is_stalled: bool,
    is_database_down: bool,
    /// The exports in the store, each with the release whose port it names.
    exports: BTreeMap<HostName, Release>,
    /// The hosts that the store takes for online, each with the time when it last heard of them.
    claims: BTreeMap<HostName, u64>,
    /// Whether a template gives each host other definitions.
    has_template: bool,
    trace: Option<String>,
}

impl Cluster {
    fn time(&self) -> Duration {
        Duration::from_secs(self.now)
    }

    fn note(&mut self, text: std::fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace.push_str(&format!("{:4} {text}\n", self.now));
        }
    }
}

struct Shop {
    dice: Dice,
    cluster: Cluster,
    backends: Vec<Backend>,
    balancer: Balancer,
    operator: Operator,
    judge: Judge,
}

impl Shop {
    fn new(seed: u64, trace: Option<String>) -> Shop {
        let mut dice = Dice::new(seed);
        let name = |number| HostName::parse(&format!("w{number}")).expect("a host name");
        let backends = (1..=2 + dice.index(3)).map(|number| Backend::new(name(number))).collect();
        let cluster = Cluster {
            now: 0,
            store: Store::default(),
            is_stalled: false,
            is_database_down: false,
            exports: BTreeMap::new(),
            claims: BTreeMap::new(),
            has_template: dice.one_in(2),
            trace,
        };
        let balancer = Balancer::new(dice.one_in(2));
        Shop {
            dice,
            cluster,
            backends,
            balancer,
            operator: Operator::new(),
            judge: Judge::default(),
        }
    }

    fn run(&mut self) -> Result<(), String> {
        let mut last_release = None;
        for now in 0..END {
            self.cluster.now = now;
            if (FAULTS_BEGIN..FAULTS_END).contains(&now) {
                self.suffer();
            } else if now == FAULTS_END {
                last_release = Some(self.recover());
            }
            self.pass_second()?;

            let Some(release) = last_release.filter(|_| !self.operator.is_busy()) else { continue };
            if self.backends.iter().all(|backend| backend.rests_with(release, &self.balancer)) {
                return self.judge.no_lock_is_left(&self.cluster);
            }
            // The operator repeats the command that a waiting host has stopped.
            if now % 20 == 0 {
                self.operator.deploy(release, &mut self.dice, &mut self.cluster);
            }
        }
        Err(format!("the last release has not reached every host: {:?}", self.waits()))
    }

    fn pass_second(&mut self) -> Result<(), String> {
        self.expire_leases();
        for backend in &mut self.backends {
            backend.check(&self.cluster)?;
        }
        for _ in 0..ROUNDS {
            for at in self.dice.order(self.backends.len()) {
                let deploy = self.operator.deploy_for(&self.backends[at].name);
                let news = std::mem::take(&mut self.cluster.store.news);
                self.backends.iter_mut().for_each(|backend| backend.hear(&news));

                let is_slow = self.dice.one_in(4);
                let deeds = self.backends[at].work(&mut self.cluster, deploy, is_slow);
                for deed in deeds {
                    let name = &self.backends[at].name;
                    self.cluster.note(format_args!("{name}: {deed:?}"));
                    self.judge.review(deed, &self.backends[at], &self.backends, &self.cluster)?;
                }
                self.backends[at].explains_its_waits()?;
            }
            self.balancer.work(&self.cluster, &mut self.backends, &mut self.dice);
        }
        self.judge.observe(&self.backends, &self.balancer, &self.cluster);
        let is_at_risk = self.cluster.now < FAULTS_END;
        self.operator.work(&mut self.cluster, &self.backends, &mut self.dice, is_at_risk);
        Ok(())
    }

    fn waits(&self) -> Vec<String> {
        self.backends.iter().map(|own| format!("{}: {:?}", own.name, own.reason())).collect()
    }
}

// tier: repeat with QUORATE_SEEDS=20000
#[test]
fn bad_release_stays_put_and_the_last_backend_serves() {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { SEEDS });
    let mut restarts = 0;
    let mut bad_starts = 0;
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        let mut shop = Shop::new(seed, (count == 1).then(String::new));
        let result = shop.run();
        print!("{}", shop.cluster.trace.take().unwrap_or_default());
        if let Err(violation) = result {
            panic!("QUORATE_SEED={seed}: at {} s, {violation}", shop.cluster.now);
        }
        restarts += shop.judge.restarts;
        bad_starts += shop.judge.bad_starts();
    }
    println!("{count} seeds, {restarts} restarts, {bad_starts} of them into a bad release");
    assert!(count < SEEDS || (restarts > 4 * count && bad_starts > count / 2), "little happens");
}

/// These seeds have a last backend that holds the lock, maintenance between a write and its
/// restart, and a rollback to a change that has failed under the number of another deploy.
#[test]
fn rare_combinations_of_faults_keep_the_promises() {
    for seed in [1535, 2120, 2917, 5998, 16527, 17158] {
        assert_eq!(Shop::new(seed, None).run(), Ok(()), "QUORATE_SEED={seed}");
    }
}
