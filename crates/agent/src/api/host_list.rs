//! Which hosts exist, and which are online. The agent and the commands list them by the same rule.

use std::collections::BTreeMap;

use quorate_base::ident::HostName;
use quorate_base::store::follow::FollowEvent;
use quorate_base::store::{Change, Snapshot};
use quorate_cluster::records::keys::{self as records, LastSeenRecord, MemberRecord, PerHost};
use quorate_exchange::deploys::progress::{KnownHost, KnownHosts};
use quorate_exchange::exports::convergence::ConvergenceRecord;
use quorate_exchange::exports::records::keys;

/// Every host that has reported its state, is online, or is an etcd member.
pub struct HostList {
    pub hosts: BTreeMap<HostName, KnownHost>,
    /// Seconds since 1970, for the offline hosts that have such a record.
    pub last_seen: BTreeMap<HostName, u64>,
}

impl HostList {
    /// The keys that [`Self::new`] needs.
    pub fn prefixes() -> [String; 4] {
        [
            keys::convergence_prefix(),
            PerHost::Host.all(),
            records::members(),
            PerHost::LastSeen.all(),
        ]
    }

    pub fn new([reports, claims, members, sightings]: [Snapshot; 4]) -> Self {
        let mut hosts = BTreeMap::new();
        for entry in reports.entries.iter().chain(&claims.entries) {
            update_host(&mut hosts, &entry.key, Some(&entry.value));
        }
        for entry in members.entries {
            let member = records::read::<MemberRecord>(&entry.value);
            if let Some(host) = member.and_then(|member| HostName::parse(&member.host).ok()) {
                hosts.entry(host).or_default();
            }
        }

        let mut last_seen = BTreeMap::new();
        for entry in sightings.entries {
            if let Some(Ok(host)) =
                PerHost::LastSeen.host(&entry.key).map(|it| HostName::parse(&it))
                && let Some(record) = records::read::<LastSeenRecord>(&entry.value)
                && !hosts.get(&host).is_some_and(|known| known.online)
            {
                last_seen.insert(host, record.at);
            }
        }
        HostList { hosts, last_seen }
    }
}

/// Updates `hosts` after one key in the store has changed. The key either holds the convergence
/// state of a host or marks the host as online. `value` is `None` if the key was deleted.
pub fn update_host(hosts: &mut BTreeMap<HostName, KnownHost>, key: &str, value: Option<&[u8]>) {
    if let Some(host) = keys::convergence_of(key) {
        hosts.entry(host).or_default().record = value.and_then(ConvergenceRecord::decode);
    } else if let Some(host) = PerHost::Host.host(key).and_then(|name| HostName::parse(&name).ok())
    {
        hosts.entry(host).or_default().online = value.is_some();
    }
}

/// Updates `hosts` from one etcd watch event. A `Reset` event is a full snapshot, so the function
/// first calls `clear` on each host to drop the old data.
pub fn update_hosts(hosts: &mut KnownHosts, event: FollowEvent, clear: fn(&mut KnownHost)) {
    let changes = match event {
        FollowEvent::Reset(all) => {
            hosts.values_mut().for_each(clear);
            all.entries.into_iter().map(Change::Put).collect()
        }
        FollowEvent::Changes(batch) => batch.changes,
        FollowEvent::Lost(_) => return,
    };
    for change in changes {
        match change {
            Change::Put(entry) => update_host(hosts, &entry.key, Some(&entry.value)),
            Change::Delete { key } => update_host(hosts, &key, None),
        }
    }
}
