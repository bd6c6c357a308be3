//! The records of the restart locks in the store, and who must wait for whom.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::standing::{self, HostStanding};
use crate::exchange::records::keys::{self, Key};
use quorate_base::ident::{HostName, listed, shown};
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

/// What an operator can do about a holder that is offline.
pub fn offline_advice(holder: &HostName) -> String {
    format!(
        "{holder} is offline. `quorate lock release {holder}` lets the next host restart, which \
         spreads the change even if it has broken {holder}"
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

/// All keys of a host.
pub fn host_keys(host: &HostName) -> [String; 4] {
    [held_key(host), waiting_key(host), pass_key(host), standing_key(host)]
}

fn host_of(key: &str, suffix: &str) -> Option<HostName> {
    match keys::parse(key.strip_suffix(suffix)?)? {
        Key::Presence(host) => Some(host),
        _ => None,
    }
}

#[derive(Serialize, Deserialize)]
struct Record {
    v: u32,
    locks: Names,
}

pub fn encode(locks: &Names) -> Vec<u8> {
    let record = Record { v: VERSION, locks: locks.clone() };
    serde_json::to_vec(&record).expect("a record has only text keys, so encoding cannot fail")
}

/// The locks that a host holds, or those that it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub locks: Names,
    pub revision: i64,
    pub lease: Option<LeaseId>,
}

impl Claim {
    pub fn decode(entry: &Entry) -> Claim {
        let locks = match serde_json::from_slice::<Record>(&entry.value) {
            Ok(record) => record.locks,
            Err(_) => Names::from([ANY.to_owned()]),
        };
        Claim { locks, revision: entry.revision, lease: entry.lease }
    }

    /// The first of these locks that the claim covers.
    fn shared<'n>(&self, locks: &'n Names) -> Option<&'n String> {
        locks.iter().find(|lock| self.locks.contains(*lock) || self.locks.contains(ANY))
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

/// One line of `quorate lock list`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRow {
    pub lock: String,
    pub holder: Option<String>,
    /// The next host comes first.
    pub waiting: Vec<String>,
    /// Why the holder keeps the lock, or else why the first host waits. An older agent does not
    /// say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredStanding {
    pub services: HostStanding,
    pub revision: i64,
}

/// What `quorate lock release` does for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockRelease {
    /// Takes these locks away, and lets the others ignore the host's failures.
    Holder(Names),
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
                Some(Entry { value, revision, .. }) => {
                    let services = standing::decode(value);
                    self.standings.insert(host, StoredStanding { services, revision: *revision })
                }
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

    /// Another host that holds one of these locks.
    pub fn holder(&self, host: &HostName, locks: &Names) -> Option<Wait> {
        let mut others = self.held.iter().filter(|(holder, _)| *holder != host);
        others.find_map(|(holder, claim)| {
            Some(Wait::Held { lock: claim.shared(locks)?.clone(), holder: holder.clone() })
        })
    }

    /// The locks for which a rule keeps a host from queueing.
    fn blocked(&self, host: &HostName) -> Names {
        let services = self.standings.get(host).into_iter().flat_map(|stored| &stored.services);
        services.filter(|service| service.is_blocked).map(|own| own.lock.clone()).collect()
    }

    /// Decides what an operator's release of `host` means, and returns the write for it.
    ///
    /// # Errors
    /// Says why nothing can be released.
    pub fn release(&self, host: &HostName) -> Result<(LockRelease, Txn), String> {
        let pass =
            |locks: &Names| Op::Put { key: pass_key(host), value: encode(locks), lease: None };
        let blocked = self.blocked(host);
        let held = self.held.get(host);
        if !blocked.is_empty() && self.holder(host, &blocked).is_none() && held.is_none() {
            let txn = Txn { when: Vec::new(), then: vec![pass(&blocked)] };
            return Ok((LockRelease::Waiting(blocked), txn));
        }

        let Some(held) = held else {
            let wanted = self.waiting.get(host).map_or(&blocked, |place| &place.locks);
            return Err(match self.holder(host, wanted) {
                Some(wait) => format!("{host} is {wait}; see `quorate lock list`"),
                None => format!(
                    "no host named {host} holds a lock or waits for one; see `quorate lock list`"
                ),
            });
        };
        let mut then = vec![Op::Delete { key: held_key(host) }];
        // An older agent would never remove the key.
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

    /// What keeps a host in the queue from taking its locks.
    pub fn obstacle(&self, host: &HostName) -> Option<Wait> {
        let place = self.waiting.get(host)?;
        if let Some(wait) = self.holder(host, &place.locks) {
            return Some(wait);
        }

        // A deploy can give a holder one more lock. It must not queue behind those who wait for it.
        let own = self.held.get(host);
        let (ahead, _, lock) = (self.waiting.iter())
            .filter(|(_, other)| other.revision < place.revision)
            .filter(|(_, other)| own.is_none_or(|own| own.shared(&other.locks).is_none()))
            .filter_map(|(name, other)| Some((name, other.revision, other.shared(&place.locks)?)))
            .min_by_key(|(_, revision, _)| *revision)?;
        // The operator needs the first host in the queue. Each step leads to an earlier place.
        let behind = || Wait::Behind { lock: lock.clone(), host: ahead.clone() };
        Some(self.obstacle(ahead).unwrap_or_else(behind))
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
            let holder = self.held.iter().find(|(_, claim)| claim.locks.contains(lock));
            let waiting = queue.iter().filter(|(_, locks)| locks.contains(lock));
            rows.push(LockRow {
                lock: lock.clone(),
                holder: holder.map(|(host, _)| host.to_string()),
                waiting: waiting.map(|((_, host), _)| host.to_string()).collect(),
                why: None,
            });
        }
        rows
    }
}
