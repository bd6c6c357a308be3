//! Simulates the gates of three backends, with a slow store, a slow balancer and an ideal lock.
//! Services break, agents are killed, and the store or the balancer stalls.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dice::Dice;
use quorate::exchange::Address;
use quorate::gate::backends::Backend;
use quorate::gate::collectors::{Collectors, Standing};
use quorate::gate::{Gate, Offer, Subject, Surroundings};
use quorate::ident::{HostName, ResourceId};
use quorate::questions::DrainState;
use quorate_base::spec::HealthTerms;

/// One step of the simulation is a second.
const FAULTS_END: u64 = 250;
const END: u64 = 500;
const DRAIN_LIMIT: u64 = 20;
const LINGER: u64 = 1;

fn service() -> ResourceId {
    ResourceId::new("svc", "app")
}

fn new_gate() -> Gate {
    let from = HostName::parse("web").expect("a name");
    let export =
        Address { channel: "default".into(), kind: "value".into(), from, name: "b".into() };
    let terms = HealthTerms {
        check: ResourceId::new("probe", "health"),
        services: None,
        drain_limit: Duration::from_secs(DRAIN_LIMIT),
        linger: Duration::from_secs(LINGER),
    };
    let mut gate = Gate::default();
    gate.declare(
        [(export, Backend { terms, services: [service()].into() })].into(),
        &BTreeSet::new(),
    );
    gate
}

#[derive(Default)]
struct Host {
    is_broken: bool,
    /// When the service answers again after a restart. Its unit is up earlier.
    ready_at: u64,
    health: Option<bool>,
    owes_restart: bool,
    is_in_maintenance: bool,
    has_lock: bool,
    is_stored: bool,
    /// What the balancer has yet to apply: whether to list the host, and the round that asks.
    inbox: VecDeque<(bool, Option<u64>)>,
    is_listed: bool,
    asked_round: u64,
    /// The answers of the balancer that are on their way.
    acks: VecDeque<u64>,
    draining_since: Option<u64>,
    clean_restarts: u64,
}

impl Surroundings for Host {
    fn is_healthy(&self, _: &ResourceId) -> bool {
        self.health == Some(true)
    }

    fn is_unhealthy(&self, check: &ResourceId) -> bool {
        check.kind() == "probe" && self.health == Some(false)
    }

    fn may_change_soon(&self, _: &ResourceId) -> bool {
        self.owes_restart
    }

    fn should_run(&self, _: &ResourceId) -> bool {
        true
    }

    fn is_published(&self, _: &Address) -> bool {
        self.is_stored
    }

    fn lock_wait(&self, subject: &Subject) -> Option<String> {
        let needs_lock = *subject != Subject::Maintenance && self.health != Some(false);
        (needs_lock && !self.has_lock).then(|| "waiting for the lock".to_owned())
    }

    fn is_cut_off(&self) -> bool {
        false
    }
}

fn ensure(holds: bool, violation: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(violation) }
}

fn offer(gate: &Gate) -> Offer {
    *gate.offers().values().next().expect("a step has run")
}

impl Host {
    fn suffer(&mut self, gate: &mut Gate, dice: &mut Dice) {
        match dice.below(120) {
            0..4 => self.owes_restart = true,
            4 => self.is_broken = true,
            5 => self.is_in_maintenance = true,
            6..12 => self.is_in_maintenance = false,
            12..16 => self.is_broken = false,
            16 => {
                *gate = new_gate();
                self.health = None;
                self.draining_since = None;
                self.asked_round = 0;
                self.acks.clear();
                self.inbox.iter_mut().for_each(|(_, round)| *round = None);
            }
            _ => {}
        }
    }

    fn end(&mut self, gate: &mut Gate, subject: &Subject) {
        if gate.end(subject).iter().any(|check| check.kind() == "probe") {
            self.health = None;
        }
    }

    fn run_agent(&mut self, gate: &mut Gate, now: u64) -> Result<(), &'static str> {
        let restart = Subject::Resource(service());
        if self.is_in_maintenance {
            gate.ask(Subject::Maintenance, None);
        } else {
            self.end(gate, &Subject::Maintenance);
        }
        if self.owes_restart {
            gate.ask(restart.clone(), Some(service()));
        }
        let was_withdrawn = gate.offers().values().any(|it| *it == Offer::Withdraw);
        gate.step(Duration::from_secs(now), self);

        let is_unhealthy = self.health == Some(false);
        let must_withdraw = is_unhealthy || self.is_in_maintenance;
        let may_withdraw = must_withdraw || was_withdrawn || (self.owes_restart && self.has_lock);
        match offer(gate) {
            Offer::Withdraw => ensure(may_withdraw, "withdrawn without a reason")?,
            Offer::Keep => ensure(!must_withdraw, "not withdrawn")?,
            Offer::Publish => {
                ensure(!must_withdraw && now >= self.ready_at, "published too early")?
            }
        }

        let Some(state) = gate.state(&restart) else { return Ok(()) };
        ensure(!state.text().is_empty(), "no reason in the status")?;
        if matches!(state, DrainState::Locked(_)) {
            return ensure(!is_unhealthy, "the lock blocks the cure");
        }
        let waited = now - *self.draining_since.get_or_insert(now);
        match state {
            DrainState::Draining(_) => {
                ensure(gate.next_due().is_some(), "no timer")?;
                return ensure(waited < DRAIN_LIMIT + LINGER, "the time limit has passed");
            }
            DrainState::GivenUp(_) => ensure(waited >= DRAIN_LIMIT, "given up too early")?,
            _ if is_unhealthy => {}
            _ => {
                ensure(!self.is_listed, "restarted while the balancer uses it")?;
                self.clean_restarts += 1;
            }
        }
        ensure(self.has_lock || is_unhealthy, "restarted without the lock")?;
        self.owes_restart = false;
        self.draining_since = None;
        self.ready_at = now + 4;
        self.end(gate, &restart);
        Ok(())
    }

    fn use_store(&mut self, gate: &mut Gate, is_lock_free: bool) {
        if offer(gate) != Offer::Keep && self.is_stored != (offer(gate) == Offer::Publish) {
            self.is_stored = !self.is_stored;
            self.inbox.push_back((self.is_stored, None));
        }
        let round = gate.round();
        if !round.exports.is_empty() && !self.is_stored && self.asked_round != round.number {
            self.asked_round = round.number;
            self.inbox.push_back((false, Some(round.number)));
        }
        if let Some(round) = self.acks.pop_front() {
            let balancer = HostName::parse("lb").expect("a name");
            gate.hear(round, Collectors(BTreeMap::from([(balancer, Standing::Dropped)])));
        }
        match gate.lock_demand().find(|(subject, _)| **subject != Subject::Maintenance) {
            Some((_, wants)) => self.has_lock |= wants && is_lock_free,
            None => self.has_lock &= !gate.is_back(&service(), self),
        }
    }
}

/// Returns the number of restarts after a complete drain.
fn simulate(seed: u64) -> Result<u64, &'static str> {
    let mut dice = Dice::new(seed);
    let mut hosts = [(); 3].map(|()| (Host::default(), new_gate()));
    let mut stalls = [0; 2];
    for now in 0..END {
        if now < FAULTS_END && dice.one_in(50) {
            stalls[dice.index(2)] = now + dice.below(2 * DRAIN_LIMIT);
        }
        let [store_returns, balancer_returns] = stalls;
        for at in dice.order(hosts.len()) {
            let is_lock_free = hosts.iter().all(|(host, _)| !host.has_lock);
            let (host, gate) = &mut hosts[at];
            if now < FAULTS_END {
                host.suffer(gate, &mut dice);
            } else {
                host.is_broken = false;
                host.is_in_maintenance = false;
            }
            if dice.one_in(2) && now >= host.ready_at {
                host.health = Some(!host.is_broken);
            }

            host.run_agent(gate, now)?;
            if now >= store_returns && dice.one_in(2) {
                let had_lock = host.has_lock;
                host.use_store(gate, is_lock_free);
                let serves = host.is_stored && now >= host.ready_at;
                ensure(!had_lock || host.has_lock || serves, "released too early")?;
            }
            if now >= balancer_returns
                && dice.one_in(2)
                && let Some((lists, round)) = host.inbox.pop_front()
            {
                host.is_listed = lists;
                host.acks.extend(round);
            }
        }
    }

    for (host, gate) in &hosts {
        ensure(host.is_listed && !host.owes_restart && !host.has_lock, "not back in the end")?;
        ensure(gate.round().exports.is_empty() && gate.next_due().is_none(), "not calm")?;
    }
    Ok(hosts.iter().map(|(host, _)| host.clean_restarts).sum())
}

// tier: repeat with QUORATE_SEEDS=20000
#[test]
fn no_backend_restarts_while_a_balancer_uses_it() {
    let first = super::asked("QUORATE_SEED");
    let count = super::asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { 100 });
    let mut restarts = 0;
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        restarts += simulate(seed).unwrap_or_else(|why| panic!("QUORATE_SEED={seed}: {why}"));
    }
    assert!(restarts >= count - 1, "only {restarts} restarts were drained");
}
