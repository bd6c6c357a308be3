//! Decides what one host writes to take and release its restart locks.
//!
//! A request without an answer can still reach the store later, even after a restart of the agent.
//! So each request compares both keys of the host, and the host relies only on a record that it has
//! written since it last asked for a release. That write makes all earlier requests fail.

use super::table::{self, Claim, Names, Table, Wait, held_key, waiting_key};
use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Committed, Compare, LeaseId, Op, StoreError, Txn};

/// What a host needs at present.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'n> {
    /// All locks of the host, if a restart waits for one of them.
    pub wanted: Option<&'n Names>,
    /// Whether the host must keep what it holds, because a restart is under way or has not
    /// recovered.
    pub keeps: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Queue(Names),
    Leave,
    /// Writes the held locks, and gives up the place in the queue.
    Hold(Names),
    Release,
}

/// The revisions of a host's two keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Revisions {
    held: Option<i64>,
    waiting: Option<i64>,
}

/// A write to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    host: HostName,
    step: Step,
    expected: Revisions,
}

impl Request {
    /// Whether [`Request::txn`] needs a new lease.
    pub fn needs_lease(&self) -> bool {
        matches!(self.step, Step::Queue(_))
    }

    pub fn txn(&self, lease: Option<LeaseId>) -> Txn {
        let held = held_key(&self.host);
        let waiting = waiting_key(&self.host);
        let unchanged = |key: &String, revision| match revision {
            Some(revision) => Compare::Revision(key.clone(), revision),
            None => Compare::Missing(key.clone()),
        };
        let when =
            vec![unchanged(&held, self.expected.held), unchanged(&waiting, self.expected.waiting)];

        let then = match &self.step {
            Step::Queue(locks) => {
                vec![Op::Put { key: waiting, value: table::encode(locks), lease }]
            }
            Step::Leave => vec![Op::Delete { key: waiting }],
            Step::Hold(locks) => vec![
                Op::Put { key: held, value: table::encode(locks), lease: None },
                Op::Delete { key: waiting },
            ],
            Step::Release => vec![Op::Delete { key: held }],
        };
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
    in_flight: Option<Request>,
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

    /// Takes news about the keys below [`table::prefix`].
    pub fn observe(&mut self, event: &FollowEvent) {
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

    /// The next write, if one is due. Its result must go to [`Locker::answered`].
    pub fn next_request(&mut self, demand: Demand<'_>) -> Option<Request> {
        let expected = Revisions {
            held: self.stored().map(|claim| claim.revision),
            waiting: self.place().map(|claim| claim.revision),
        };
        if self.in_flight.is_some() || self.tried == Some(expected) {
            return None;
        }
        let Some(step) = self.next_step(demand) else {
            self.write_error = None;
            return None;
        };

        if step == Step::Release {
            self.confirmed = None;
        }
        self.tried = Some(expected);
        self.in_flight = Some(Request { host: self.host.clone(), step, expected });
        self.in_flight.clone()
    }

    fn next_step(&self, demand: Demand<'_>) -> Option<Step> {
        let table = self.table.as_ref()?;
        if let Some(held) = self.stored() {
            // Two hosts that kept some locks while they wait for others could wait for each other.
            let is_enough = demand.wanted.is_some_and(|wanted| wanted.is_subset(&held.locks));
            if !demand.keeps && !is_enough {
                return Some(Step::Release);
            }
            if self.confirmed.is_none() {
                return Some(Step::Hold(held.locks.clone()));
            }
        }

        let wanted = match demand.wanted {
            Some(wanted) if !wanted.iter().all(|lock| self.holds(lock)) => wanted,
            _ => return self.place().map(|_| Step::Leave),
        };
        if self.place().is_none_or(|place| place.locks != *wanted) {
            return Some(Step::Queue(wanted.clone()));
        }
        if table.obstacle(&self.host).is_some() {
            return None;
        }
        let earlier = self.stored().into_iter().flat_map(|held| &held.locks);
        Some(Step::Hold(earlier.chain(wanted).cloned().collect()))
    }

    /// Takes the result of the last request. Call [`Locker::end_pause`] some time later.
    pub fn answered(&mut self, result: Result<Committed, StoreError>) {
        if let Some(Request { step: Step::Hold(locks), .. }) = self.in_flight.take()
            && let Ok(Committed { applied: true, revision, .. }) = result
        {
            self.confirmed = Some(Claim { locks, revision, lease: None });
            self.notice_loss();
        }
        self.write_error = result.err();
    }

    /// Allows another request although the last one has shown no effect.
    pub fn end_pause(&mut self) {
        self.tried = None;
    }

    /// Whether a restart under this lock may begin. A holder needs no store for that.
    pub fn holds(&self, lock: &str) -> bool {
        self.confirmed.as_ref().is_some_and(|own| own.locks.contains(lock))
    }

    /// The locks that the store lists as held by this host.
    pub fn stored(&self) -> Option<&Claim> {
        self.table.as_ref()?.held.get(&self.host)
    }

    /// This host's place in the queue. Its lease needs refreshing.
    pub fn place(&self) -> Option<&Claim> {
        self.table.as_ref()?.waiting.get(&self.host)
    }

    /// Whether the host is known to have no record.
    pub fn is_idle(&self) -> bool {
        self.table.is_some() && self.in_flight.is_none() && !self.has_record()
    }

    pub fn has_record(&self) -> bool {
        self.stored().is_some() || self.place().is_some()
    }

    /// Why the store cannot be read or written.
    pub fn error(&self) -> Option<&StoreError> {
        self.watch_error.as_ref().or(self.write_error.as_ref())
    }

    /// Why the host has not got the locks that it wants.
    pub fn wait(&self) -> Wait {
        if let Some(error) = self.error() {
            return Wait::Store(error.to_string());
        }
        self.table.as_ref().and_then(|table| table.obstacle(&self.host)).unwrap_or(Wait::Asking)
    }
}
