//! Simulates hosts that restart under locks. Each runs the agent's own `Locker`. Hosts crash and
//! are cut off, the store stalls, views lag, and a request can arrive after its sender gave up.
//!
//! `QUORATE_SEEDS=N` tries N seeds, and `QUORATE_SEED=N` repeats one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use dice::Dice;
use quorate::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{
    Batch, Change, Committed, Compare, Entry, LeaseId, Op, Snapshot, StoreError, Txn,
};
use quorate_exchange::locks::{Claim, Names, Table, Wait, held_key, waiting_key};
use quorate_services::{Demand, LockEvent, LockWish, Locker};

use super::asked;

const SEEDS: u64 = 1_000;
const STEPS: usize = 250;
const LOCK_SETS: [&[&str]; 5] = [&["a"], &["a"], &["b"], &["a", "b"], &["b", "c"]];

fn turn_under(locks: &Names) -> LockWish {
    LockWish { locks: locks.clone(), ..LockWish::default() }
}

fn names(locks: &[&str]) -> Names {
    locks.iter().map(|lock| (*lock).to_owned()).collect()
}

fn outage() -> StoreError {
    StoreError::Unavailable("no answer".to_owned())
}

struct Host {
    name: HostName,
    /// The locks of its graph.
    locks: Names,
    /// `None` while the host is down.
    locker: Option<Locker>,
    wants_restart: bool,
    /// The locks of its other services that want a turn, each for itself.
    side_turns: Names,
    /// The locks under which the service has gone down. Empty while it is healthy.
    down_under: Names,
    is_cut_off: bool,
    /// The events that are on their way. `None` without a watch.
    watch: Option<VecDeque<Rc<FollowEvent>>>,
    request: Option<Txn>,
    answer: Option<Committed>,
}

#[derive(Default)]
struct World {
    seed: u64,
    hosts: Vec<Host>,
    entries: BTreeMap<String, Entry>,
    revision: i64,
    is_stalled: bool,
    /// Requests that nobody waits for any more.
    strays: Vec<Txn>,
    restarts: u64,
}

impl World {
    fn new(seed: u64, locks: &[&[&str]]) -> World {
        let mut world = World { seed, ..World::default() };
        for (number, locks) in locks.iter().enumerate() {
            let name = HostName::parse(&format!("h{number}")).expect("a host name");
            world.hosts.push(Host {
                locker: Some(Locker::new(name.clone())),
                name,
                locks: names(locks),
                wants_restart: false,
                side_turns: Names::new(),
                down_under: Names::new(),
                is_cut_off: false,
                watch: None,
                request: None,
                answer: None,
            });
        }
        world
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot { entries: self.entries.values().cloned().collect(), revision: self.revision }
    }

    fn commit(&mut self, txn: Txn) -> Committed {
        let applied = txn.when.iter().all(|condition| match condition {
            Compare::Missing(key) => !self.entries.contains_key(key),
            Compare::Revision(key, at) => {
                self.entries.get(key).is_some_and(|it| it.revision == *at)
            }
        });
        // Other keys change too.
        self.revision += 1;
        let revision = self.revision;
        if applied {
            let mut changes = Vec::new();
            for op in txn.then {
                match op {
                    Op::Put { key, value, lease } => {
                        let entry = Entry { key: key.clone(), value, revision, lease };
                        self.entries.insert(key, entry.clone());
                        changes.push(Change::Put(entry));
                    }
                    Op::Delete { key } => {
                        changes.extend(self.entries.remove(&key).map(|_| Change::Delete { key }));
                    }
                }
            }
            let event = Rc::new(FollowEvent::Changes(Batch { revision, changes }));
            for watch in self.hosts.iter_mut().filter_map(|host| host.watch.as_mut()) {
                watch.push_back(event.clone());
            }
            let held = self.entries.values().filter(|entry| entry.lease.is_none());
            let mut seen = Names::new();
            for lock in held.flat_map(|entry| Claim::decode(entry).locks) {
                assert!(seen.insert(lock), "QUORATE_SEED={}: two holders are stored", self.seed);
            }
        }
        Committed { applied, repeated: false, revision }
    }

    fn delete(&mut self, key: String) {
        if self.entries.contains_key(&key) {
            self.commit(Txn { when: Vec::new(), then: vec![Op::Delete { key }] });
        }
    }

    /// One round of a host's loop.
    fn decide(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(locker) = &mut host.locker else { return };
        if host.wants_restart && host.locks.iter().all(|lock| locker.holds(lock)) {
            host.wants_restart = false;
            host.down_under.extend(host.locks.iter().cloned());
            self.restarts += 1;
        }
        host.down_under.extend(host.side_turns.extract_if(.., |lock| locker.holds(lock)));

        let mut wanted = Vec::from_iter(host.wants_restart.then(|| turn_under(&host.locks)));
        wanted.extend(host.side_turns.iter().map(|lock| turn_under(&names(&[lock]))));
        let demand = Demand { wanted, keeps: host.down_under.clone(), ..Demand::default() };
        if let Some(request) = locker.next_request(&demand) {
            host.request = Some(request.txn(request.needs_lease().then_some(LeaseId(1))));
        }

        for lock in ["a", "b", "c"] {
            let relies = |host: &&Host| {
                host.down_under.contains(lock)
                    || host.locker.as_ref().is_some_and(|it| it.holds(lock))
            };
            let holders = self.hosts.iter().filter(relies).count();
            assert!(holders <= 1, "QUORATE_SEED={}: {holders} hosts hold {lock}", self.seed);
        }
    }

    fn is_connected(&self, at: usize) -> bool {
        !self.is_stalled && !self.hosts[at].is_cut_off && self.hosts[at].locker.is_some()
    }

    /// Moves a request or its answer on. Returns whether there was one.
    fn carry_request(&mut self, at: usize) -> bool {
        if !self.is_connected(at) {
            return false;
        }
        let host = &mut self.hosts[at];
        if let Some(txn) = host.request.take() {
            self.hosts[at].answer = Some(self.commit(txn));
            return true;
        }
        let Some(answer) = host.answer.take() else { return false };
        host.locker.as_mut().expect("the agent runs").take_event(LockEvent::Answered(Ok(answer)));
        true
    }

    /// Delivers one event, or starts the watch. Returns whether there was anything to do.
    fn carry_event(&mut self, at: usize) -> bool {
        if !self.is_connected(at) {
            return false;
        }
        let host = &mut self.hosts[at];
        let Some(watch) = &mut host.watch else {
            self.hosts[at].watch = Some([Rc::new(FollowEvent::Reset(self.snapshot()))].into());
            return true;
        };
        let Some(event) = watch.pop_front() else { return false };
        host.locker
            .as_mut()
            .expect("the agent runs")
            .take_event(LockEvent::Observed((*event).clone()));
        true
    }

    fn time_out(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(locker) = &mut host.locker else { return };
        if host.request.is_some() || host.answer.take().is_some() {
            self.strays.extend(host.request.take());
            locker.take_event(LockEvent::Answered(Err(outage())));
        }
        locker.take_event(LockEvent::PauseEnded);
    }

    fn lose_watch(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        host.watch = None;
        if let Some(locker) = &mut host.locker {
            locker.take_event(LockEvent::Observed(FollowEvent::Lost(outage())));
        }
    }

    fn crash(&mut self, at: usize) {
        self.time_out(at);
        self.lose_watch(at);
        self.hosts[at].locker = None;
    }

    fn revive(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        host.is_cut_off = false;
        host.locker.get_or_insert_with(|| Locker::new(host.name.clone()));
    }

    /// An operator takes a host away, and so frees its locks.
    fn remove(&mut self, at: usize) {
        self.crash(at);
        self.hosts[at].down_under.clear();
        self.delete(held_key(&self.hosts[at].name));
        self.delete(waiting_key(&self.hosts[at].name));
    }

    fn step(&mut self, dice: &mut Dice) {
        let at = dice.index(self.hosts.len());
        match dice.below(200) {
            0..55 => drop(self.carry_request(at)),
            55..115 => while self.carry_event(at) && !dice.one_in(3) {},
            115..130 => self.hosts[at].wants_restart = true,
            130..150 => self.hosts[at].down_under.clear(),
            150..160 => self.time_out(at),
            160..166 if !self.strays.is_empty() && !self.is_stalled => {
                let stray = self.strays.swap_remove(dice.index(self.strays.len()));
                self.commit(stray);
            }
            166..169 => self.crash(at),
            169..171 => self.hosts[at].is_cut_off = true,
            171..173 => self.lose_watch(at),
            173..175 => self.is_stalled = true,
            // A lease can end at any time, even that of a host that works.
            175..178 => self.delete(waiting_key(&self.hosts[at].name)),
            178..182 => {
                self.hosts[at].locks = names(dice.pick(&LOCK_SETS).expect("there are sets"))
            }
            182 => self.remove(at),
            183..186 => self.hosts[at].side_turns = names(&["a", "b", "c"]),
            _ => {
                self.is_stalled = false;
                self.revive(at);
            }
        }
        self.decide(at);
    }

    /// Lets all messages arrive and all timers expire. Faults stay, and no service recovers.
    fn settle(&mut self) {
        for at in 0..self.hosts.len() {
            if !self.is_connected(at) {
                self.lose_watch(at);
                self.delete(waiting_key(&self.hosts[at].name));
            }
        }
        for _ in 0..100 {
            let mut has_moved = false;
            for at in 0..self.hosts.len() {
                if let Some(locker) = &mut self.hosts[at].locker {
                    locker.take_event(LockEvent::PauseEnded);
                }
                self.decide(at);
                while self.carry_request(at) || self.carry_event(at) {
                    has_moved = true;
                }
            }
            if !has_moved {
                return;
            }
        }
        panic!("QUORATE_SEED={}: the hosts never stop writing", self.seed);
    }

    /// Checks that each waiting host gives a true reason. Returns the holders that they name.
    fn blamed(&self) -> Vec<usize> {
        let table = Table::new(&self.snapshot());
        let mut blamed = Vec::new();
        // A host has one place in the queue, so only a single turn is sure to get it.
        let has_one_turn = |host: &Host| host.wants_restart && host.side_turns.is_empty();
        for (at, host) in self.hosts.iter().enumerate().filter(|(_, host)| has_one_turn(host)) {
            let Some(wait) = host
                .locker
                .as_ref()
                .and_then(|own| own.wait_for(&turn_under(&host.locks), &BTreeSet::new()))
            else {
                continue;
            };
            let is_true = match &wait {
                Wait::Store(_) => !self.is_connected(at),
                Wait::Held { lock, holder } => {
                    let other =
                        self.hosts.iter().position(|it| it.name == *holder).expect("a host");
                    blamed.push(other);
                    let has_cause =
                        !self.is_connected(other) || !self.hosts[other].down_under.is_empty();
                    has_cause && table.held.get(holder).is_some_and(|it| it.locks.contains(lock))
                }
                Wait::Behind { .. } | Wait::Asking => false,
            };
            assert!(is_true, "QUORATE_SEED={}: {} {wait}\n{table:?}", self.seed, host.name);
        }
        blamed
    }

    fn ask(&mut self, at: usize) {
        self.hosts[at].wants_restart = true;
        self.settle();
    }
}

// tier: repeat with QUORATE_SEEDS=20000
#[test]
fn lock_has_one_holder_and_each_wait_has_a_reason() {
    let first = asked("QUORATE_SEED");
    let count = asked("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { SEEDS });
    let mut restarts = 0;
    let mut waits = 0;
    for seed in (first.unwrap_or_else(dice::seed_offset)..).take(count as usize) {
        let mut dice = Dice::new(seed);
        let size = 2 + dice.index(3);
        let locks: Vec<_> = (0..size).map(|_| *dice.pick(&LOCK_SETS).unwrap()).collect();
        let mut world = World::new(seed, &locks);
        (0..STEPS).for_each(|_| world.step(&mut dice));
        restarts += world.restarts;
        world.settle();
        waits += world.blamed().len();

        // Without faults, each round lets at least one turn begin. No operator is needed.
        let side_turns: usize = world.hosts.iter().map(|host| host.side_turns.len()).sum();
        world.is_stalled = false;
        (0..size).for_each(|at| world.revive(at));
        for _ in 0..=size + side_turns {
            world.hosts.iter_mut().for_each(|host| host.down_under.clear());
            world.settle();
            world.blamed();
        }
        let is_waiting = |host: &Host| host.wants_restart || !host.side_turns.is_empty();
        let is_done = world.entries.is_empty() && !world.hosts.iter().any(is_waiting);
        assert!(is_done, "QUORATE_SEED={seed}: {:?} is left", world.entries.keys());
    }
    println!("{count} seeds, {restarts} restarts during faults, {waits} waits for a holder");
    assert!(count < 100 || (restarts > count && waits > 0), "the hosts hardly compete");
}

#[test]
fn hosts_get_the_lock_in_the_order_of_asking() {
    let mut world = World::new(0, &[&["a"], &["a"], &["a"], &["b"]]);
    for at in [1, 2, 0, 3] {
        world.ask(at);
    }
    assert_eq!(world.blamed(), [1, 1], "h3 has another lock");
    assert_eq!(Table::new(&world.snapshot()).rows(|_| false)[0].waiting, ["h2", "h0"]);
    world.hosts[1].down_under.clear();
    world.settle();
    assert_eq!(world.blamed(), [2]);
}

#[test]
fn free_locks_of_fifty_turns_take_two_writes() {
    let mut world = World::new(0, &[&[]]);
    world.hosts[0].side_turns = (0..50).map(|number| format!("app{number}")).collect();
    world.settle();
    assert_eq!((world.hosts[0].down_under.len(), world.revision), (50, 2));
}

#[test]
fn lost_race_for_one_lock_holds_back_no_other_turn() {
    let mut world = World::new(0, &[&["b"], &[]]);
    world.settle();
    world.hosts[0].wants_restart = true;
    world.hosts[1].side_turns = names(&["a", "b", "c"]);

    // Neither host has seen the place of the other when it asks.
    for at in [0, 1] {
        world.decide(at);
        world.carry_request(at);
    }
    assert_eq!(Claim::decode(&world.entries[&waiting_key(&world.hosts[1].name)]).locks.len(), 3);
    world.settle();
    assert_eq!(world.hosts[0].down_under, names(&["b"]));
    assert_eq!(world.hosts[1].down_under, names(&["a", "c"]));
}

#[test]
fn holder_restarts_again_without_the_store() {
    let mut world = World::new(0, &[&["a"]]);
    world.ask(0);
    world.is_stalled = true;
    world.ask(0);
    assert_eq!(world.restarts, 2);
}

#[test]
fn holder_gets_a_new_lock_before_those_who_wait_for_it() {
    let mut world = World::new(0, &[&["a"], &["a", "b"]]);
    world.ask(0);
    world.ask(1);
    world.hosts[0].locks = names(&["a", "b"]);
    world.ask(0);
    assert_eq!((world.restarts, world.blamed()), (2, vec![0]));
}

#[test]
fn stored_record_is_written_and_read_as_before() {
    let sample = include_str!("../compat/lock-record-1.json").trim_end();
    let mut world = World::new(0, &[&["web", "db"]]);
    world.ask(0);
    let entry = &world.entries["/quorate/1/s/h0/lock"];
    assert_eq!((&entry.value[..], entry.lease), (sample.as_bytes(), None));
    assert_eq!(Claim::decode(entry).locks, names(&["db", "web"]));

    let value = include_bytes!("../compat/lock-record-1-out.json").to_vec();
    assert_eq!(Claim::decode(&Entry { value, ..entry.clone() }).locks, names(&["db", "web"]));
}

#[test]
fn newer_or_damaged_record_still_locks() {
    for value in [r#"{"v":2,"locks":["a"],"more":1}"#, "{"] {
        let mut world = World::new(0, &[&["a"]]);
        let put = Op::Put { key: "/quorate/1/s/h9/lock".into(), value: value.into(), lease: None };
        world.commit(Txn { when: Vec::new(), then: vec![put] });
        world.ask(0);
        let wait = world.hosts[0]
            .locker
            .as_ref()
            .unwrap()
            .wait_for(&turn_under(&names(&["a"])), &BTreeSet::new())
            .unwrap()
            .to_string();
        assert!(wait.contains("which h9 holds"), "{wait}");
    }
}
