//! The records of the restart locks in the store, and who must wait for whom.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::standing::{self, HostStanding, ServiceStanding};
use crate::exports::records::keys::{self, Key};
use quorate_base::ident::{HostName, Lenient, listed, shown};
use quorate_base::store::{Change, Compare, Entry, LeaseId, Op, Snapshot, Txn};

/// The format version of a record. Later versions must keep the meaning of `locks`.
const VERSION: u32 = 1;
const HELD_SUFFIX: &str = "/lock";
const WAITING_SUFFIX: &str = "/lock-wait";
const PASS_SUFFIX: &str = "/lock-pass";
const STANDING_SUFFIX: &str = "/services";
/// Stands for the locks of an unreadable record, which could be any.
const ANY: &str = "*";

/// Names of locks.
pub type Names = BTreeSet<String>;

/// Names some locks in a sentence.
pub fn mention(locks: &Names) -> String {
    let noun = if locks.len() == 1 { "lock" } else { "locks" };
    format!("the {noun} {}", listed(locks.iter().map(|lock| format!("`{}`", shown(lock)))))
}

/// What it means that a holder is offline.
pub fn offline_advice(holder: &HostName) -> String {
    format!(
        "{holder} has gone offline in its turn, so it counts as down, and the rollout of its \
         change is halted. `quorate lock release {holder}` lets the other hosts try that change"
    )
}

/// The prefix of all records. Other keys share it.
pub fn prefix() -> String {
    keys::presence_prefix()
}

pub fn held_key(host: &HostName) -> String {
    keys::presence(host) + HELD_SUFFIX
}

pub fn waiting_key(host: &HostName) -> String {
    keys::presence(host) + WAITING_SUFFIX
}

pub fn pass_key(host: &HostName) -> String {
    keys::presence(host) + PASS_SUFFIX
}

pub fn standing_key(host: &HostName) -> String {
    keys::presence(host) + STANDING_SUFFIX
}

fn host_of(key: &str, suffix: &str) -> Option<HostName> {
    match keys::parse(key.strip_suffix(suffix)?)? {
        Key::Presence(host) => Some(host),
        _ => None,
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Record {
    v: u32,
    locks: Names,
    /// The locks that an earlier agent has kept outside a turn. They hold nobody back.
    #[serde(default, skip_serializing)]
    out: Names,
}

/// The record of a host that holds these locks, or waits for them.
pub fn encode_claim(locks: &Names) -> Vec<u8> {
    let record = Record { v: VERSION, locks: locks.clone(), out: Names::new() };
    serde_json::to_vec(&record).expect("a record has only text keys, so encoding cannot fail")
}

/// The locks that a host holds, or those that it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    pub locks: Names,
    pub revision: i64,
    pub lease: Option<LeaseId>,
}

impl Claim {
    pub fn decode(entry: &Entry) -> Claim {
        let unreadable = |_| Record { locks: Names::from([ANY.to_owned()]), ..Record::default() };
        let Record { locks, out, .. } =
            serde_json::from_slice(&entry.value).unwrap_or_else(unreadable);
        Claim { locks: &locks - &out, revision: entry.revision, lease: entry.lease }
    }

    fn covers(&self, lock: &str) -> bool {
        self.locks.contains(lock) || self.locks.contains(ANY)
    }

    /// The first of these locks that the claim covers.
    fn shared<'n>(&self, locks: &'n Names) -> Option<&'n String> {
        locks.iter().find(|lock| self.covers(lock))
    }
}

/// Why a host does not have its locks yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Another host holds a lock that this one needs, or that a host ahead of it needs.
    Held { lock: String, holder: HostName },
    /// Another host has asked earlier, and is about to take the lock.
    Behind { lock: String, host: HostName },
    /// The store has failed with this error.
    Store(String),
    /// The store has not answered yet.
    Asking,
}

/// Continues a sentence such as "svc\[app\] is".
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Held { lock, holder } => {
                write!(f, "waiting for the lock `{}`, which {holder} holds", shown(lock))
            }
            Wait::Behind { lock, host } => {
                write!(f, "waiting for the lock `{}`, which {host} gets first", shown(lock))
            }
            Wait::Store(error) => write!(f, "waiting for its lock, because {error}"),
            Wait::Asking => f.write_str("waiting for the store to grant its lock"),
        }
    }
}

/// Why a lock holds hosts back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LockReason {
    /// The holder takes its turn.
    Turn,
    /// Too few hosts are up for another turn.
    MinUp,
    /// Nobody holds the lock, but the change of the waiting hosts has failed elsewhere.
    Stopped,
}

/// One line of `quorate lock list`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRow {
    pub lock: String,
    pub holder: Option<String>,
    /// The next host comes first.
    pub waiting: Vec<String>,
    /// Why the holder keeps the lock, or else why the first host waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Lenient<LockReason>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredStanding {
    pub services: HostStanding,
    pub revision: i64,
    /// The positions in `services`, sorted by lock.
    by_lock: Vec<usize>,
}

impl StoredStanding {
    fn decode(entry: &Entry) -> StoredStanding {
        let services = standing::decode(&entry.value);
        let mut by_lock = Vec::from_iter(0..services.len());
        by_lock.sort_by_key(|position| &services[*position].lock);
        StoredStanding { services, revision: entry.revision, by_lock }
    }

    pub fn services_with<'a>(&'a self, lock: &str) -> impl Iterator<Item = &'a ServiceStanding> {
        let first = self.by_lock.partition_point(|at| self.services[*at].lock.as_str() < lock);
        let from_first = self.by_lock[first..].iter().map(|at| &self.services[*at]);
        from_first.take_while(move |service| service.lock == lock)
    }
}

/// What `quorate lock release` does for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockRelease {
    /// Takes these locks away, and lets the others ignore the host's failures.
    Holder(Names),
    /// Lets the others take the changes that have failed on the host under these locks.
    Stop(Names),
    /// Lets the host take one turn under these locks, although a rule holds it back.
    Waiting(Names),
}

/// The records of all hosts at one revision.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub held: BTreeMap<HostName, Claim>,
    pub waiting: BTreeMap<HostName, Claim>,
    pub passes: BTreeMap<HostName, Claim>,
    pub standings: BTreeMap<HostName, StoredStanding>,
    pub revision: i64,
}

impl Table {
    pub fn new(snapshot: &Snapshot) -> Table {
        let mut table = Table { revision: snapshot.revision, ..Table::default() };
        for entry in &snapshot.entries {
            table.set(&entry.key, Some(entry));
        }
        table
    }

    pub fn change(&mut self, change: &Change) {
        match change {
            Change::Put(entry) => self.set(&entry.key, Some(entry)),
            Change::Delete { key } => self.set(key, None),
        }
    }

    fn set(&mut self, key: &str, entry: Option<&Entry>) {
        if let Some(host) = host_of(key, STANDING_SUFFIX) {
            match entry {
                Some(entry) => self.standings.insert(host, StoredStanding::decode(entry)),
                None => self.standings.remove(&host),
            };
            return;
        }
        for (suffix, claims) in [
            (HELD_SUFFIX, &mut self.held),
            (WAITING_SUFFIX, &mut self.waiting),
            (PASS_SUFFIX, &mut self.passes),
        ] {
            let Some(host) = host_of(key, suffix) else { continue };
            match entry {
                Some(entry) => claims.insert(host, Claim::decode(entry)),
                None => claims.remove(&host),
            };
        }
    }

    fn services_of(&self, host: &HostName) -> impl Iterator<Item = &ServiceStanding> {
        self.standings.get(host).into_iter().flat_map(|stored| &stored.services)
    }

    /// Another host that holds one of these locks, and is not `offline`.
    pub fn holder(
        &self,
        host: &HostName,
        locks: &Names,
        offline: &BTreeSet<HostName>,
    ) -> Option<Wait> {
        let others = self.held.iter().filter(|(holder, _)| *holder != host);
        others.filter(|(holder, _)| !offline.contains(*holder)).find_map(|(holder, claim)| {
            Some(Wait::Held { lock: claim.shared(locks)?.clone(), holder: holder.clone() })
        })
    }

    /// Whether another host is in the queue for one of these locks.
    pub fn is_awaited(&self, host: &HostName, locks: &Names) -> bool {
        self.waiting.iter().any(|(other, place)| other != host && place.shared(locks).is_some())
    }

    /// The revision of the newest roll call that a host with these services must answer, or 0.
    pub fn last_roll_call(&self, host: &HostName, services: &HostStanding) -> i64 {
        let answering = || services.iter().filter(|own| own.answers_roll_calls && own.counts());
        let others = self.held.iter().filter(|(holder, _)| *holder != host);
        let calls = others.filter(|(_, claim)| answering().any(|own| claim.covers(&own.lock)));
        calls.map(|(_, claim)| claim.revision).max().unwrap_or(0)
    }

    /// The locks for which a rule keeps a host from queueing.
    fn blocked(&self, host: &HostName) -> Names {
        self.services_of(host).filter(|own| own.is_blocked).map(|own| own.lock.clone()).collect()
    }

    /// The locks under which a host has stopped a change.
    fn stops(&self, host: &HostName) -> Names {
        let services = self.services_of(host).filter(|_| !self.is_forgiven(host));
        services.filter(|own| own.stops().next().is_some()).map(|own| own.lock.clone()).collect()
    }

    /// The writes that remove a host. The changes that it has stopped stay stopped.
    pub fn removal(&self, host: &HostName) -> Vec<Op> {
        let mut keys = vec![held_key(host), waiting_key(host), pass_key(host)];
        let mut kept = HostStanding::new();
        for own in self.services_of(host).filter(|_| !self.is_forgiven(host)) {
            if own.stops().next().is_some() {
                let flags = ServiceStanding { is_lost: true, ..ServiceStanding::default() };
                let ServiceStanding { lock, passed, failures, trying, .. } = own.clone();
                kept.push(ServiceStanding { lock, passed, failures, trying, ..flags });
            }
        }

        let mut writes = Vec::new();
        if kept.is_empty() {
            keys.push(standing_key(host));
        } else {
            let value = standing::encode_standing(&kept);
            writes.push(Op::Put { key: standing_key(host), value, lease: None });
        }
        writes.extend(keys.into_iter().map(|key| Op::Delete { key }));
        writes
    }

    /// Decides what an operator's release of `host` means, and returns the write for it.
    ///
    /// # Errors
    /// Says why nothing can be released.
    pub fn release(&self, host: &HostName) -> Result<(LockRelease, Txn), String> {
        let pass = |locks: &Names| Op::Put {
            key: pass_key(host),
            value: encode_claim(locks),
            lease: None,
        };
        let blocked = self.blocked(host);
        let held = self.held.get(host).filter(|claim| !claim.locks.is_empty());
        if !blocked.is_empty() && held.is_none() {
            let txn = Txn { when: Vec::new(), then: vec![pass(&blocked)] };
            return Ok((LockRelease::Waiting(blocked), txn));
        }

        let Some(held) = held else {
            let stops = self.stops(host);
            if !stops.is_empty() {
                let txn = Txn { when: Vec::new(), then: vec![pass(&Names::new())] };
                return Ok((LockRelease::Stop(stops), txn));
            }
            let wanted = self.waiting.get(host).map_or(&blocked, |place| &place.locks);
            return Err(match self.holder(host, wanted, &BTreeSet::new()) {
                Some(wait) => format!("{host} is {wait}; see `quorate lock list`"),
                None => format!(
                    "no host named {host} holds a lock or waits for one; see `quorate lock list`"
                ),
            });
        };
        let mut then = vec![Op::Delete { key: held_key(host) }];
        // The pass forgives the failures in the standing. A holder without a standing, such as a
        // host that is stopping its only service, has no failures to forgive.
        if self.standings.contains_key(host) {
            then.push(pass(&Names::new()));
        }
        let txn = Txn { when: vec![Compare::Revision(held_key(host), held.revision)], then };
        Ok((LockRelease::Holder(held.locks.clone()), txn))
    }

    /// Whether an operator has released the host from its failures, and it does not know that yet.
    pub fn is_forgiven(&self, host: &HostName) -> bool {
        self.passes.get(host).is_some_and(|pass| pass.locks.is_empty())
    }

    /// Decides whether a host in the queue may take its locks.
    ///
    /// # Errors
    /// Says for whom the host must wait.
    pub fn admission(&self, host: &HostName, offline: &BTreeSet<HostName>) -> Result<(), Wait> {
        let place = self.waiting.get(host).ok_or(Wait::Asking)?;
        if let Some(wait) = self.holder(host, &place.locks, offline) {
            return Err(wait);
        }

        let mut earlier = Vec::from_iter(&self.waiting);
        earlier.retain(|(_, other)| other.revision < place.revision);
        earlier.sort_by_key(|(_, other)| other.revision);
        for (name, other) in earlier {
            let Some(lock) = other.shared(&place.locks) else { continue };
            // A deploy can give a holder one more lock. It must not queue behind those who wait for
            // it.
            if self.held.get(host).is_none_or(|own| own.shared(&other.locks).is_none()) {
                // The operator needs the first host in the queue. Each step leads to an earlier
                // place.
                let behind = || Wait::Behind { lock: lock.clone(), host: name.clone() };
                return Err(self.admission(name, offline).err().unwrap_or_else(behind));
            }
        }
        Ok(())
    }

    /// The locks that are held or awaited, sorted by name. A host that a rule holds back comes
    /// after those in the queue, unless it `is_offline`.
    pub fn rows(&self, is_offline: impl Fn(&HostName) -> bool) -> Vec<LockRow> {
        let mut queue = BTreeMap::new();
        for (host, claim) in &self.waiting {
            queue.insert((claim.revision, host), claim.locks.clone());
        }
        for host in self.standings.keys().filter(|host| !is_offline(host)) {
            queue.insert((i64::MAX, host), self.blocked(host));
        }
        let held = self.held.values().map(|claim| &claim.locks);
        let locks: BTreeSet<&String> = held.chain(queue.values()).flatten().collect();

        let mut rows = Vec::new();
        for lock in locks {
            let holders = self.held.iter().filter(|(_, claim)| claim.locks.contains(lock));
            let holder = holders.map(|(host, _)| host).min_by_key(|host| is_offline(host));
            let is_stopped = self.standings.keys().any(|host| self.stops(host).contains(lock));
            let is_blocked = self.standings.keys().any(|host| self.blocked(host).contains(lock));
            let reason = match holder {
                Some(host) if !is_offline(host) => Some(LockReason::Turn),
                _ if is_stopped => Some(LockReason::Stopped),
                _ => is_blocked.then_some(LockReason::MinUp),
            };

            let waiting = queue.iter().filter(|(_, locks)| locks.contains(lock));
            rows.push(LockRow {
                lock: lock.clone(),
                holder: holder.map(ToString::to_string),
                waiting: waiting.map(|((_, host), _)| host.to_string()).collect(),
                why: None,
                reason: reason.map(Lenient::Known),
            });
        }
        rows
    }
}
