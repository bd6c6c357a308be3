//! Plans how an operator removes export records of a host. The host's publisher record holds
//! checksums over them, so it changes too. Otherwise, collecting hosts would wait forever for the
//! removed records.

use std::collections::{BTreeMap, BTreeSet};

use super::listing::StoredSettings;
use crate::exports::Address;
use crate::exports::records::host::Publisher;
use crate::exports::records::keys::{self, Key};
use crate::exports::records::record;
use crate::exports::records::set_sum::Sum;
use quorate_base::ident::HostName;
use quorate_base::store::{Compare, Entry, Op, Snapshot, Txn};

/// How many records are removed in one transaction. etcd allows 128 operations.
const AT_ONCE: usize = 100;

/// The transactions that remove the records with the keys `gone`, which belong to `host`. `chunks`
/// has the keys of the host's large fields. Commit them in order, and stop if one is not applied.
pub fn transactions(
    parts: &StoredSettings,
    host: &HostName,
    gone: &[String],
    chunks: Snapshot,
) -> Vec<Txn> {
    // An agent writes its presence key when it starts. The condition comes from `parts`, on which
    // the caller has based its decision. A fresh read could accept an agent that has started since.
    let presence = keys::presence(host);
    let guard = match parts.presences.get(&presence) {
        Some(entry) => Compare::Revision(presence, entry.revision),
        None => Compare::Missing(presence),
    };
    let purged = gone.iter().map(String::as_str).collect();
    let mut closing = closing(parts, host, &purged);
    let named = bodies(parts, host, &purged);
    let mut unused = Vec::from_iter(chunks.entries.into_iter().map(|entry| entry.key));
    unused.retain(|key| keys::chunk_of(host, key).is_none_or(|(of, _)| !named.contains(&of)));

    let last = gone.chunks(AT_ONCE).len();
    let mut all = Vec::new();
    for (at, some) in gone.chunks(AT_ONCE).chain(unused.chunks(AT_ONCE)).enumerate() {
        let then = some.iter().map(|key| Op::Delete { key: key.clone() }).collect();
        let mut txn = Txn { when: vec![guard.clone()], then };
        if let Some((unchanged, op)) = closing.take_if(|_| at + 1 == last) {
            txn.when.push(unchanged);
            txn.then.push(op);
        }
        all.push(txn);
    }
    all
}

/// Finds the separately stored data that a purge must keep.
///
/// A large export stores its fields outside its record, in a "body". The remaining exports of
/// `host` still need their bodies. This function returns the digests of these bodies. The parameter
/// `gone` holds the keys of the purged records.
fn bodies(parts: &StoredSettings, host: &HostName, gone: &BTreeSet<&str>) -> BTreeSet<String> {
    let left = left(parts, host, gone);
    left.filter_map(|(address, entry)| record::decode(&address.kind, &entry.value).body)
        .map(|body| body.digest)
        .collect()
}

/// The records of `host` that remain after a purge. The parameter `gone` holds the purged keys.
fn left<'a>(
    parts: &'a StoredSettings,
    host: &'a HostName,
    gone: &'a BTreeSet<&str>,
) -> impl Iterator<Item = (Address, &'a Entry)> {
    let left = parts.records.entries.iter().filter(|entry| !gone.contains(entry.key.as_str()));
    left.filter_map(move |entry| match keys::parse(&entry.key) {
        Some(Key::Record(address)) if address.from == *host => Some((address, entry)),
        _ => None,
    })
}

/// Builds the update of a host's publisher record (the summary of its exports) after a purge.
/// Returns a condition and an operation. Add both to the last transaction of the purge. The
/// condition fails if the publisher record has changed since it was read. The parameter `gone`
/// holds the keys of the purged records.
///
/// Returns `None` if the host runs an older agent, which publishes no checksums.
fn closing(
    parts: &StoredSettings,
    host: &HostName,
    gone: &BTreeSet<&str>,
) -> Option<(Compare, Op)> {
    let key = keys::publisher(host);
    let entry = parts.publishers.get(&key)?;
    let publisher = Publisher::decode(&entry.value).filter(|one| one.sets.is_some())?;
    let mut sums: BTreeMap<String, Sum> = BTreeMap::new();
    let mut count = 0;
    for (address, left) in left(parts, host, gone) {
        count += 1;
        let decoded = record::decode(&address.kind, &left.value);
        let sum = sums.entry(address.topic().to_string()).or_default();
        // An unreadable record has no digest, so it cannot be added to its topic's checksum. That
        // does no harm: collecting hosts do not verify the checksum of a topic that contains an
        // unreadable record.
        if let Some(digest) = decoded.digest {
            sum.add(Sum::of(&address.name, decoded.life, &digest));
        }
    }
    let unchanged = Compare::Revision(key.clone(), entry.revision);
    let op = match count {
        0 => Op::Delete { key },
        _ => {
            let sets =
                sums.into_iter().map(|(slot, sum)| (slot, sum.text())).collect::<BTreeMap<_, _>>();
            let value = publisher.with_sets(count, sets).encode();
            Op::Put { key, value, lease: None }
        }
    };
    Some((unchanged, op))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exports::publish::plan::{StoredExports, plan};
    use crate::exports::publish::wanted::WantedExport;
    use crate::exports::records::host::Session;
    use crate::exports::records::record::Life;
    use crate::exports::roster::Roster;
    use quorate_base::spec::{Fields, Value};
    use quorate_base::store::Change;

    fn host() -> HostName {
        HostName::parse("web1").unwrap()
    }

    fn export(name: &str, life: Life) -> WantedExport {
        let fields = Fields::from([("content", Value::Str("x".to_owned()))]);
        WantedExport { life, ..WantedExport::plain("default", "file", name, fields) }
    }

    fn entries(ops: Vec<Op>) -> Vec<Entry> {
        let entry = |op| match op {
            Op::Put { key, value, lease } => Entry { key, value, revision: 7, lease },
            Op::Delete { .. } => panic!("nothing is there to delete"),
        };
        ops.into_iter().map(entry).collect()
    }

    #[test]
    fn rest_of_purged_set_is_collected_at_once() {
        let session =
            Session { instance: "i".into(), run: "r".into(), session: "s".into(), at: None };
        let wanted = ["a", "b", "kept"].map(|name| match name {
            "kept" => export(name, Life::Permanent),
            name => export(name, Life::Session),
        });
        let mut txns = plan(&host(), &StoredExports::default(), &wanted, &session).txns;
        let all = entries(txns.remove(0).then);
        let mut roster = Roster::default();
        roster.apply(all.iter().cloned().map(Change::Put).collect());
        let (publishers, records) = all.into_iter().partition(|entry| entry.key.contains("/xo/"));
        let at = |entries: Vec<Entry>| Snapshot { entries, revision: 9 };
        let parts = StoredSettings {
            records: at(records),
            publishers: at(publishers),
            ..StoredSettings::default()
        };
        let keys: Vec<String> = parts.records.entries.iter().map(|one| one.key.clone()).collect();
        let gone: BTreeSet<&str> = keys[..2].iter().map(String::as_str).collect();
        let (unchanged, op) = closing(&parts, &host(), &gone).unwrap();
        assert_eq!(unchanged, Compare::Revision(keys::publisher(&host()), 7));
        let deleted = gone.iter().map(|key| Change::Delete { key: (*key).to_owned() });
        roster.apply(deleted.collect());
        assert!(!roster.is_complete(&host()), "the checksums are outdated");
        roster.apply(entries(vec![op]).into_iter().map(Change::Put).collect());
        assert!(roster.is_complete(&host()));
        let gone: BTreeSet<&str> = keys.iter().map(String::as_str).collect();
        let (_, op) = closing(&parts, &host(), &gone).unwrap();
        assert_eq!(op, Op::Delete { key: keys::publisher(&host()) });
    }
}
