//! Decides what one host writes to take and release its restart locks.
//!
//! A request without an answer can still reach the store later, even after a restart of the agent.
//! So each request compares the keys of the host, and the host relies only on a record that it has
//! written since it last asked for a release. That write makes all earlier requests fail.

use std::collections::{BTreeMap, BTreeSet};

use super::failures::add_failure;
use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Committed, Compare, LeaseId, Op, StoreError, Txn};
use quorate_exchange::locks::{
    self, Claim, FailedChange, HostStanding, Names, Table, Wait, held_key, pass_key, standing_key,
    waiting_key,
};

/// Locks that a host takes together.
#[derive(Clone, Debug, Default)]
pub struct LockWish {
    pub locks: Names,
    /// The changes that the turn tries, each with its lock. They are stored with the locks.
    pub changes: Vec<(String, FailedChange)>,
}

/// What a host needs at present.
#[derive(Clone, Debug, Default)]
pub struct Demand {
    pub wanted: Vec<LockWish>,
    /// The locks that the host must keep as they are, if it has them.
    pub keeps: Names,
    /// The other holders that are offline, so that nobody waits for them.
    pub offline: BTreeSet<HostName>,
    /// `None` leaves the standing as the store has it.
    pub standing: Option<HostStanding>,
    /// The revision at which the host has come online. Nobody trusts an older standing.
    pub online_since: i64,
    /// The revision of the operator's pass that the host has acted on.
    pub used_pass: Option<i64>,
}

impl Demand {
    /// Those of the `held` locks that the host neither keeps nor wants.
    pub(super) fn unneeded(&self, held: &Names) -> Names {
        let mut unneeded = held - &self.keeps;
        for lock in self.wanted.iter().flat_map(|wish| &wish.locks) {
            unneeded.remove(lock);
        }
        unneeded
    }
}

/// What the store tells a [`Locker`].
#[derive(Debug)]
pub enum LockEvent {
    /// News about the keys below [`locks::prefix`].
    Observed(FollowEvent),
    /// The result of the last request. [`LockEvent::PauseEnded`] must follow some time later.
    Answered(Result<Committed, StoreError>),
    /// Allows another request although the last one has shown no effect.
    PauseEnded,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Queue(Names),
    Leave,
    /// Writes the held locks, and gives up the place in the queue.
    Hold(Names),
    Release,
}

/// The revisions of a host's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Revisions {
    held: Option<i64>,
    waiting: Option<i64>,
    standing: Option<i64>,
    pass: Option<i64>,
}

/// A write to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRequest {
    host: HostName,
    step: Option<Step>,
    standing: Option<HostStanding>,
    removes_pass: bool,
    expected: Revisions,
}

impl LockRequest {
    /// Whether [`LockRequest::txn`] needs a new lease.
    pub fn needs_lease(&self) -> bool {
        matches!(self.step, Some(Step::Queue(_)))
    }

    pub fn txn(&self, lease: Option<LeaseId>) -> Txn {
        let held = held_key(&self.host);
        let waiting = waiting_key(&self.host);
        let standing = standing_key(&self.host);
        let pass = pass_key(&self.host);
        let unchanged = |key: &String, revision| match revision {
            Some(revision) => Compare::Revision(key.clone(), revision),
            None => Compare::Missing(key.clone()),
        };
        let when = vec![
            unchanged(&held, self.expected.held),
            unchanged(&waiting, self.expected.waiting),
            unchanged(&standing, self.expected.standing),
            unchanged(&pass, self.expected.pass),
        ];

        let mut then = match &self.step {
            None => Vec::new(),
            Some(Step::Queue(locks)) => {
                vec![Op::Put { key: waiting, value: locks::encode_claim(locks), lease }]
            }
            Some(Step::Leave) => vec![Op::Delete { key: waiting }],
            Some(Step::Hold(locks)) => {
                let value = locks::encode_claim(locks);
                vec![Op::Put { key: held, value, lease: None }, Op::Delete { key: waiting }]
            }
            Some(Step::Release) => vec![Op::Delete { key: held }],
        };
        match &self.standing {
            None => {}
            Some(services) if services.is_empty() => then.push(Op::Delete { key: standing }),
            Some(services) => {
                then.push(Op::Put {
                    key: standing,
                    value: locks::encode_standing(services),
                    lease: None,
                });
            }
        }
        if self.removes_pass {
            then.push(Op::Delete { key: pass });
        }
        Txn { when, then }
    }
}

/// One host's side of the locks.
#[derive(Debug)]
pub struct Locker {
    host: HostName,
    /// `None` until the store has been read.
    table: Option<Table>,
    /// The record of held locks that the host may rely on.
    confirmed: Option<Claim>,
    in_flight: Option<LockRequest>,
    /// What the last request has expected. The next one waits for news, or for the end of a pause.
    tried: Option<Revisions>,
    watch_error: Option<StoreError>,
    write_error: Option<StoreError>,
}

impl Locker {
    pub fn new(host: HostName) -> Locker {
        Locker {
            host,
            table: None,
            confirmed: None,
            in_flight: None,
            tried: None,
            watch_error: None,
            write_error: None,
        }
    }

    pub fn take_event(&mut self, event: LockEvent) {
        match event {
            LockEvent::Observed(event) => self.observe(&event),
            LockEvent::Answered(result) => self.answered(result),
            LockEvent::PauseEnded => self.tried = None,
        }
    }

    fn observe(&mut self, event: &FollowEvent) {
        self.watch_error = None;
        match event {
            FollowEvent::Reset(snapshot) => {
                // The store may be a restored one, whose revisions mean something else.
                self.confirmed = None;
                self.table = Some(Table::new(snapshot));
            }
            FollowEvent::Changes(batch) => {
                let Some(table) = &mut self.table else { return };
                batch.changes.iter().for_each(|change| table.change(change));
                table.revision = batch.revision;
            }
            FollowEvent::Lost(error) => self.watch_error = Some(error.clone()),
        }
        self.notice_loss();
    }

    /// An operator may have released the locks.
    fn notice_loss(&mut self) {
        let Some(table) = &self.table else { return };
        let stored = table.held.get(&self.host).map(|claim| claim.revision);
        self.confirmed
            .take_if(|own| table.revision >= own.revision && stored != Some(own.revision));
    }

    /// The next write, if one is due.
    pub fn next_request(&mut self, demand: &Demand) -> Option<LockRequest> {
        let table = self.table.as_ref()?;
        let stored_standing = table.standings.get(&self.host);
        let expected = Revisions {
            held: self.stored().map(|claim| claim.revision),
            waiting: self.place_in_queue().map(|claim| claim.revision),
            standing: stored_standing.map(|stored| stored.revision),
            pass: table.passes.get(&self.host).map(|pass| pass.revision),
        };
        if self.in_flight.is_some() || self.tried == Some(expected) {
            return None;
        }

        let step = self.next_step(table, demand);
        let is_outdated = |wanted: &HostStanding| match stored_standing {
            Some(stored) => {
                wanted.is_empty()
                    || stored.services != *wanted
                    || stored.revision < demand.online_since
                    || stored.revision < table.last_roll_call(&self.host, wanted)
            }
            None => !wanted.is_empty(),
        };
        let standing = self.standing(step.as_ref(), demand).filter(is_outdated);
        let removes_pass = expected.pass.is_some() && expected.pass == demand.used_pass;
        if step.is_none() && standing.is_none() && !removes_pass {
            self.write_error = None;
            return None;
        }

        match (&step, &mut self.confirmed) {
            (Some(Step::Release), confirmed) => *confirmed = None,
            (Some(Step::Hold(locks)), Some(own)) => own.locks.retain(|lock| locks.contains(lock)),
            _ => {}
        }
        self.tried = Some(expected);
        self.in_flight =
            Some(LockRequest { host: self.host.clone(), step, standing, removes_pass, expected });
        self.in_flight.clone()
    }

    /// The standing after this step. A turn's change is in the store as soon as its locks are, so
    /// it stays known whatever becomes of the host.
    fn standing(&self, step: Option<&Step>, demand: &Demand) -> Option<HostStanding> {
        let running = match step {
            Some(Step::Hold(locks)) => Some(locks),
            Some(Step::Release) => None,
            _ => self.stored().map(|held| &held.locks),
        };
        let is_running = |wish: &&LockWish| running.is_some_and(|all| wish.locks.is_subset(all));
        let mut changes: BTreeMap<&String, Vec<&FailedChange>> = BTreeMap::new();
        for (lock, change) in demand.wanted.iter().filter(is_running).flat_map(|wish| &wish.changes)
        {
            changes.entry(lock).or_default().push(change);
        }

        let mut standing = demand.standing.clone()?;
        for service in &mut standing {
            for &change in changes.get(&service.lock).into_iter().flatten() {
                // A change that is replaced before it has passed must not go further either.
                if let Some(earlier) = service.trying.replace(change.clone())
                    && earlier.change.digest != change.change.digest
                    && !service.is_healthy
                {
                    add_failure(&mut service.failures, earlier);
                }
                // Saying so now saves a write that all hosts would have to read.
                service.is_healthy &= service.is_command;
            }
        }
        Some(standing)
    }

    /// Whether these held locks are all that the wish needs.
    fn fulfils(&self, held: &Claim, wish: &LockWish, offline: &BTreeSet<HostName>) -> bool {
        // Another holder may have been offline when this host took the lock.
        let is_blocked = |table: &Table| table.holder(&self.host, &wish.locks, offline).is_some();
        wish.locks.is_subset(&held.locks) && !self.table.as_ref().is_some_and(is_blocked)
    }

    fn next_step(&self, table: &Table, demand: &Demand) -> Option<Step> {
        let offline = &demand.offline;
        let is_fulfilled =
            |wish: &&LockWish| self.stored().is_some_and(|held| self.fulfils(held, wish, offline));
        let mut locks = Names::new();
        if let Some(held) = self.stored() {
            // Two hosts that kept a part of a turn's locks could wait for each other.
            locks = &held.locks & &demand.keeps;
            for wish in demand.wanted.iter().filter(is_fulfilled) {
                locks.extend(wish.locks.iter().cloned());
            }
            if locks.is_empty() {
                return Some(Step::Release);
            }
            if held.locks != locks || self.confirmed.as_ref().is_none_or(|own| own.locks != locks) {
                return Some(Step::Hold(locks));
            }
        }

        let missing = Vec::from_iter(demand.wanted.iter().filter(|wish| !is_fulfilled(wish)));
        if let Some(place) = self.place_in_queue()
            && is_made_of_wishes(&place.locks, &missing)
            && table.admission(&self.host, offline).is_ok()
        {
            return Some(Step::Hold(&locks | &place.locks));
        }
        self.next_place(table, &missing, offline)
    }

    /// The host has one place in the queue. It goes to a turn whose locks are free, if any are.
    ///
    /// The turns for whose locks no other host has asked share that place, so that they need two
    /// writes in all. If another host has been quicker, the place goes to one turn again. So no
    /// turn waits for the lock of another one.
    fn next_place(
        &self,
        table: &Table,
        missing: &[&LockWish],
        offline: &BTreeSet<HostName>,
    ) -> Option<Step> {
        let is_held = |wish: &LockWish| table.holder(&self.host, &wish.locks, offline).is_some();
        let rank = |wish: &&LockWish| (is_held(wish), !self.is_placed(wish));
        let Some(first) = missing.iter().copied().min_by_key(rank) else {
            return self.place_in_queue().map(|_| Step::Leave);
        };
        if self.is_placed(first) {
            return None;
        }

        let is_unclaimed =
            |wish: &&LockWish| !is_held(wish) && !table.is_awaited(&self.host, &wish.locks);
        if !is_unclaimed(&first) {
            return Some(Step::Queue(first.locks.clone()));
        }
        let unclaimed = missing.iter().copied().filter(is_unclaimed);
        Some(Step::Queue(unclaimed.flat_map(|wish| &wish.locks).cloned().collect()))
    }

    fn is_placed(&self, wish: &LockWish) -> bool {
        self.place_in_queue().is_some_and(|place| place.locks == wish.locks)
    }

    fn answered(&mut self, result: Result<Committed, StoreError>) {
        if let Some(LockRequest { step: Some(Step::Hold(locks)), .. }) = self.in_flight.take()
            && let Ok(Committed { applied: true, revision, .. }) = result
        {
            self.confirmed = Some(Claim { locks, revision, lease: None });
            self.notice_loss();
        }
        self.write_error = result.err();
    }

    /// Whether a restart under this lock may begin. A holder needs no store for that.
    pub fn holds(&self, lock: &str) -> bool {
        self.confirmed.as_ref().is_some_and(|own| own.locks.contains(lock))
    }

    /// `None` until the store has been read.
    pub fn table(&self) -> Option<&Table> {
        self.table.as_ref()
    }

    /// The locks that the store lists as held by this host.
    pub fn stored(&self) -> Option<&Claim> {
        self.table.as_ref()?.held.get(&self.host)
    }

    /// This host's place in the queue. Its lease needs refreshing.
    pub fn place_in_queue(&self) -> Option<&Claim> {
        self.table.as_ref()?.waiting.get(&self.host)
    }

    /// Whether the host is known to have no record.
    pub fn is_idle(&self) -> bool {
        let has_standing = |table: &Table| table.standings.contains_key(&self.host);
        self.table.as_ref().is_some_and(|table| !has_standing(table))
            && self.in_flight.is_none()
            && !self.has_record()
    }

    pub fn has_record(&self) -> bool {
        self.stored().is_some() || self.place_in_queue().is_some()
    }

    /// Why the store cannot be read or written.
    pub fn error(&self) -> Option<&StoreError> {
        self.watch_error.as_ref().or(self.write_error.as_ref())
    }

    /// Why the host does not have these locks. `None` if it has them.
    pub fn wait_for(&self, wish: &LockWish, offline: &BTreeSet<HostName>) -> Option<Wait> {
        let is_held = self.confirmed.as_ref().is_some_and(|own| self.fulfils(own, wish, offline));
        // The answer to a write can overtake the watch, and only the watch shows who has answered
        // the roll call.
        let is_seen = self.stored().is_some_and(|held| wish.locks.is_subset(&held.locks));
        if is_held && is_seen && self.has_recorded(wish) {
            return None;
        }
        if let Some(error) = self.error() {
            return Some(Wait::Store(error.to_string()));
        }
        let Some(table) = &self.table else { return Some(Wait::Asking) };
        let holder = table.holder(&self.host, &wish.locks, offline);
        let in_queue =
            || table.admission(&self.host, offline).err().filter(|_| self.is_placed(wish));
        Some(holder.or_else(in_queue).unwrap_or(Wait::Asking))
    }

    /// Whether the store says that the host tries the changes of this wish.
    fn has_recorded(&self, wish: &LockWish) -> bool {
        let stored = self.table.as_ref().and_then(|table| table.standings.get(&self.host));
        let is_tried = |lock: &String| {
            let services = stored.into_iter().flat_map(|stored| stored.services_with(lock));
            let mut tried = services.flat_map(|own| &own.trying);
            tried.any(|tried| wish.changes.iter().any(|(_, own)| own.change.is_same(&tried.change)))
        };
        wish.changes.iter().all(|(lock, _)| is_tried(lock))
    }
}

/// Whether `locks` are exactly the locks of one or more of these wishes.
fn is_made_of_wishes(locks: &Names, wishes: &[&LockWish]) -> bool {
    let covered = wishes.iter().filter(|wish| wish.locks.is_subset(locks));
    let wanted: BTreeSet<&String> = covered.flat_map(|wish| &wish.locks).collect();
    !wanted.is_empty() && wanted.len() == locks.len()
}
