//! Makes an agent look to the others like one of version 0.10, whose standing promises no answer to
//! a roll call, and which gives none.

use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Change, Op, Txn};
use quorate_exchange::locks::standing_key;

use super::Cluster;

const KEY: &str = "answers_roll_calls";
/// The other agents ignore a key that they do not know.
const HIDDEN_KEY: &str = "hidden";

fn rename(value: &mut Vec<u8>, from: &str, to: &str) {
    *value = String::from_utf8_lossy(value).replace(from, to).into_bytes();
}

/// Hides the promise, and leaves out a write that is only an answer.
pub(super) fn write_own_standing(txn: &mut Txn, host: &HostName, cluster: &Cluster) {
    let own = standing_key(host);
    let online_since = cluster.claims[host].revision;
    let stored = cluster.store.get(&own).filter(|entry| entry.revision >= online_since);
    txn.then.retain_mut(|op| match op {
        Op::Put { key, value, .. } if *key == own => {
            rename(value, KEY, HIDDEN_KEY);
            stored.is_none_or(|entry| entry.value != *value)
        }
        _ => true,
    });
}

/// Lets the agent find its standing as it has written it.
pub(super) fn read_own_standing(event: &mut FollowEvent, host: &HostName) {
    let mut entries = Vec::new();
    match event {
        FollowEvent::Reset(all) => entries.extend(&mut all.entries),
        FollowEvent::Changes(batch) => {
            for change in &mut batch.changes {
                if let Change::Put(entry) = change {
                    entries.push(entry);
                }
            }
        }
        FollowEvent::Lost(_) => {}
    }
    let own = standing_key(host);
    for entry in entries.into_iter().filter(|entry| entry.key == own) {
        rename(&mut entry.value, HIDDEN_KEY, KEY);
    }
}
