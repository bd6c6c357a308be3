//! Simulates a service with several hosts, its database, a balancer and an operator, on a bad day.
//! It runs the real engine, [`quorate_services`], collector and rollout. Only the disks, the
//! processes, the store and the operator are models.
//!
//! One step is a second. `faults` lists what happens, and `judge` what must hold at every moment.
//!
//! `QUORATE_SEEDS=N` tries N seeds, and `QUORATE_SEED=N` repeats one and prints its story.

mod agent;
mod balancer;
mod deploys;
mod faults;
mod judge;
mod machine;
mod old_agent;
mod primary;
mod records;
mod scenarios;
mod site;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dice::Dice;
use quorate_base::ident::HostName;
use quorate_base::store::Txn;
use quorate_exchange::exports::drains::lists::SharedLists;
use quorate_exchange::locks::{self, Claim, Names, Table};

use self::agent::{Agent, Round};
use self::balancer::Balancer;
use self::deploys::Deployer;
use self::judge::Judge;
use self::machine::Machine;
use self::primary::Role;
use self::site::{Release, Shape, Version};
use self::store::Store;

const SEEDS: u64 = 30;
/// The hosts have the first release before anything goes wrong.
const FAULTS_BEGIN: u64 = 15;
const FAULTS_END: u64 = 200;
const END: u64 = 2400;
/// How many times in a second each agent sees the store.
const ROUNDS: usize = 2;

/// What all hosts share.
struct Cluster {
    shape: Shape,
    now: u64,
    store: Store,
    is_stalled: bool,
    /// Whether agents and commands may die at any moment.
    is_at_risk: bool,
    /// The address of the primary database.
    database: usize,
    is_database_down: bool,
    /// `None` until the service has elected a primary.
    role: Option<Role>,
    /// The deploy that the store has for each host.
    deploys: BTreeMap<HostName, u64>,
    /// The exports in the store, each with the port that it names.
    exports: BTreeMap<HostName, usize>,
    /// The files of the balancer, which have `HOST:PORT` for each entry.
    entries: String,
    /// The hosts whose exports the balancer has seen, and that nobody has taken away.
    once_listed: BTreeSet<HostName>,
    /// What its report in the store says about each backend.
    lists: SharedLists,
    /// The hosts that the store takes for online.
    claims: BTreeMap<HostName, OnlineClaim>,
    /// The deployed versions of `conf` by their numbers, which is all that a template has.
    confs: BTreeMap<usize, Version>,
    removed: BTreeSet<HostName>,
    trace: Option<String>,
}

struct OnlineClaim {
    revision: i64,
    heard_at: u64,
}

impl Cluster {
    fn renew_claim(&mut self, host: &HostName, is_new_agent: bool) {
        let revision = match self.claims.get(host) {
            Some(claim) if !is_new_agent => claim.revision,
            _ => self.store.txn(Txn { when: Vec::new(), then: Vec::new() }).revision,
        };
        self.claims.insert(host.clone(), OnlineClaim { revision, heard_at: self.now });
    }

    fn time(&self) -> Duration {
        Duration::from_secs(self.now)
    }

    fn is_listed(&self, host: &HostName) -> bool {
        self.entries.contains(&format!("{host}:"))
    }

    /// Whether the balancer has the port on which the backend listens.
    fn is_reached(&self, machine: &Machine) -> bool {
        let has_port = |port| self.entries.contains(&format!("{}:{port} ", machine.name));
        machine.port().is_some_and(has_port)
    }

    fn table(&self) -> Table {
        Table::new(&self.store.range(&locks::prefix()))
    }

    fn locks_of(&self, host: &HostName) -> Names {
        let entry = self.store.get(&locks::held_key(host));
        entry.map(|entry| Claim::decode(entry).locks).unwrap_or_default()
    }

    /// Whether the standing of a host says that `app` has worked there.
    fn has_passed(&self, host: &HostName) -> bool {
        let table = self.table();
        let mut services = table.standings.get(host).into_iter().flat_map(|own| &own.services);
        services.any(|own| own.lock == self.shape.lock("app") && own.passed.is_some())
    }

    fn note(&mut self, text: std::fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace.push_str(&format!("{:4} {text}\n", self.now));
        }
    }
}

struct Host {
    machine: Machine,
    agent: Option<Agent>,
}

struct Shop {
    dice: Dice,
    cluster: Cluster,
    hosts: Vec<Host>,
    balancer: Balancer,
    deployer: Deployer,
    judge: Judge,
    /// The backup of the store, once the operator has made one.
    backup: Option<Store>,
}

impl Shop {
    fn new(seed: u64, trace: Option<String>) -> Shop {
        let mut dice = Dice::new(seed);
        let shape = Shape::of_seed(seed, &mut dice);
        let count = match shape {
            Shape { is_clustered: true, .. } => [3, 3, 5][dice.index(3)],
            Shape { has_pools: true, .. } => 5,
            _ => 2 + dice.index(3),
        };
        let old_agent = dice.one_in(4).then(|| dice.index(count)).filter(|_| !shape.has_primary);
        let mut shop = Shop::with_hosts(dice, shape, count, trace);
        if let Some(at) = old_agent {
            shop.hosts[at].machine.has_old_agent = true;
        }
        shop
    }

    fn with_hosts(mut dice: Dice, shape: Shape, count: usize, trace: Option<String>) -> Shop {
        let mut cluster = Cluster {
            shape,
            now: 0,
            store: Store::default(),
            is_stalled: false,
            is_at_risk: false,
            database: 1,
            is_database_down: false,
            role: None,
            deploys: BTreeMap::new(),
            exports: BTreeMap::new(),
            entries: String::new(),
            once_listed: BTreeSet::new(),
            lists: SharedLists::new(),
            claims: BTreeMap::new(),
            confs: BTreeMap::from([(Version::FIRST.number, Version::FIRST)]),
            removed: BTreeSet::new(),
            trace,
        };
        cluster.note(format_args!("{shape:?}"));

        let mut hosts = Vec::new();
        for number in 1..=count {
            let name = HostName::parse(&format!("w{number}")).expect("a host name");
            let mut machine = Machine::new(name, &cluster);
            hosts.push(Host { agent: Some(Agent::start(&mut machine)), machine });
        }
        let balancer = Balancer::new(shape, dice.index(3));
        Shop {
            dice,
            cluster,
            hosts,
            balancer,
            deployer: Deployer::new(),
            judge: Judge::default(),
            backup: None,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        let mut last_release = None;
        let mut next_visit = FAULTS_END + 340;
        for now in 0..END {
            self.cluster.now = now;
            self.judge.note_late_failures(&self.hosts, &self.cluster);
            self.cluster.is_at_risk = (FAULTS_BEGIN..FAULTS_END).contains(&now);
            if self.cluster.is_at_risk {
                self.suffer();
            } else if now == FAULTS_END {
                last_release = Some(self.recover());
            } else if now % 20 == 10 {
                // The operator resumes the hosts that were repaired by hand.
                self.hosts.iter_mut().for_each(|host| host.machine.pause = None);
            }
            self.pass_second()?;

            let Some(release) = last_release.as_ref().filter(|_| !self.deployer.is_busy()) else {
                continue;
            };
            if self.hosts.iter().all(|host| self.rests_with(host, release)) {
                return Ok(());
            }
            // The operator repeats the command that a waiting host has stopped. A good release
            // should need no more, but for the repairs that the judge allows.
            if now % 20 != 0 {
                continue;
            }
            if now >= next_visit {
                next_visit = now + 120;
                Judge::may_need_operator(&self.hosts, &self.cluster)?;
                self.repair_all();
            }
            self.deployer.deploy(release.clone(), &mut self.dice, &mut self.cluster);
        }
        Err(format!("the last release has not reached every host: {}", judge::waits(&self.hosts)))
    }

    fn pass_second(&mut self) -> Result<(), String> {
        self.expire_leases();
        if self.cluster.shape.has_primary {
            self.keep_a_primary();
        }
        let is_whole = !self.cluster.shape.is_clustered
            || self.hosts.iter().all(|host| host.machine.works("app", &self.cluster));
        for Host { machine, agent } in &mut self.hosts {
            agent.iter_mut().for_each(|agent| agent.check(machine, &self.cluster, is_whole));
        }
        for _ in 0..ROUNDS {
            for at in self.dice.order(self.hosts.len()) {
                self.work(at)?;
            }
            self.balancer.work(&mut self.cluster, &mut self.hosts, &mut self.dice);
        }
        self.judge.observe(&mut self.hosts, &self.cluster)?;
        self.deployer.work(&mut self.cluster, &self.hosts, &mut self.dice);
        Ok(())
    }

    fn work(&mut self, at: usize) -> Result<(), String> {
        let news = std::mem::take(&mut self.cluster.store.news);
        for agent in self.hosts.iter_mut().flat_map(|host| &mut host.agent) {
            agent.hear(&news);
        }
        if self.cluster.trace.is_some() {
            news.iter()
                .for_each(|batch| self.cluster.note(format_args!("{}", store::story(batch))));
        }

        if self.cluster.shape.has_primary {
            let deploy_of = |own: &Host| {
                (own.machine.name.clone(), self.deployer.deploy_for(&own.machine.name).id)
            };
            self.cluster.deploys = self.hosts.iter().map(deploy_of).collect();
        }

        let Host { machine, agent: slot } = &mut self.hosts[at];
        let Some(agent) = slot else { return Ok(()) };
        let deploy = self.deployer.deploy_for(&machine.name);
        let is_slow = self.dice.one_in(4);
        machine.locks = self.cluster.locks_of(&machine.name);
        let mut round =
            Round { machine, cluster: &mut self.cluster, dice: &mut self.dice, deeds: Vec::new() };
        let result = agent.work(&mut round, deploy, is_slow);
        let deeds = round.deeds;
        if result.is_err() {
            *slot = None;
            self.cluster.note(format_args!("-- {}: its agent crashes", machine.name));
        }

        for deed in deeds {
            let host = &self.hosts[at];
            self.cluster.note(format_args!("{}: {deed:?}", host.machine.name));
            self.judge.review(deed, host, &self.hosts, &self.cluster)?;
        }
        Ok(())
    }

    /// Whether the host works with this release, and has nothing left to do.
    fn rests_with(&self, Host { machine, agent }: &Host, release: &Release) -> bool {
        let is_idle = |agent: &Agent| {
            agent.passed_deploy().is_some()
                && agent.services.locker().is_some_and(|locker| !locker.has_record())
        };
        let is_listed = self.cluster.shape.is_clustered || self.cluster.is_reached(machine);
        machine.is_removed
            || (machine.runs(release, &self.cluster)
                && is_listed
                && agent.as_ref().is_some_and(is_idle))
    }
}

fn asked(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().expect("a number"))
}

/// Fails with all seeds that the judge rejects, by kind. Returns how many restarts and writes of a
/// bad release it has seen.
fn try_seeds(seeds: &[u64]) -> (u64, u64) {
    let (mut restarts, mut bad_writes) = (0, 0);
    let mut kinds: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for &seed in seeds {
        let mut shop = Shop::new(seed, (seeds.len() == 1).then(String::new));
        let result = shop.run();
        print!("{}", shop.cluster.trace.take().unwrap_or_default());
        if let Err(violation) = result {
            println!("QUORATE_SEED={seed}: at {} s, {violation}", shop.cluster.now);
            let kind = violation.split([':', '{']).next().unwrap_or_default();
            kinds.entry(kind.replace(char::is_numeric, "")).or_default().push(seed);
        }
        restarts += shop.judge.restarts;
        bad_writes += shop.judge.bad_writes;
    }
    println!("{} seeds, {restarts} restarts, {bad_writes} writes of a bad release", seeds.len());
    assert!(kinds.is_empty(), "{kinds:?}");
    (restarts, bad_writes)
}

#[test]
#[ignore = "slow"]
fn every_wait_ends_beside_a_primary() {
    let has_primary = |seed: &u64| Shape::of_seed(*seed, &mut Dice::new(*seed)).has_primary;
    let seeds = (dice::seed_offset() + SEEDS..).filter(has_primary);
    let count = asked("QUORATE_SEEDS").unwrap_or(8);
    let (restarts, _) = try_seeds(&Vec::from_iter(seeds.take(count as usize)));
    assert!(restarts > count, "little happens");
}

// tier: long, repeat with QUORATE_SEEDS=1000
#[test]
#[ignore = "slow"]
fn bad_release_stays_stopped_whatever_the_operator_does() {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { SEEDS });
    let first = first.unwrap_or_else(dice::seed_offset);
    let (restarts, bad_writes) = try_seeds(&Vec::from_iter(first..first + count));
    assert!(count < SEEDS || (restarts > 4 * count && bad_writes > count / 2), "little happens");
}

/// Each of these has once shown a fault in the rules of turns, or in the judge.
#[test]
#[ignore = "slow"]
fn seeds_that_have_failed_pass() {
    try_seeds(&[151, 308, 709, 735, 918, 1024, 1678, 1882, 1928, 2205, 3711, 4122, 5180, 5638]);
}
