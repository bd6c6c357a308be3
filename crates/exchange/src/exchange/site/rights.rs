//! Lists which resource kinds each host may export, and to which channels. A channel is a namespace
//! for exports. The host's etcd permissions are derived from this list.
//!
//! Powerful kinds such as `exec` are listed only if a rule of the export policy allows them. The
//! list ignores resource names, even if a policy rule allows only certain names. If a kind is
//! listed, the etcd permissions cover all resources of that kind.

use std::collections::{BTreeMap, BTreeSet};

use super::policy::{self, Policy};
use crate::exchange::DEFAULT_CHANNEL;
use crate::exchange::records::keys;
use crate::exchange::requests::listing::StoredSite;
use quorate_base::collections::CollectMap as _;
use quorate_base::ident::HostName;
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_resources::kind::{self, Power};

/// Returns what each host in `hosts` may export, as pairs of a channel and a resource kind.
pub fn slots(
    parts: &StoredSite,
    hosts: &BTreeSet<HostName>,
    more_channels: &BTreeSet<String>,
) -> BTreeMap<HostName, BTreeSet<(String, String)>> {
    let policy = parts.policy.get(&policy::key());
    let policy = policy.map_or(Policy::Absent, |entry| Policy::decode(&entry.value));
    let channels = channels(parts, &policy, more_channels);
    // If the policy cannot be read, no host gets new permissions.
    let Ok(judge) = policy.judge() else { return BTreeMap::new() };
    let said: BTreeMap<HostName, HostSettings> = parts
        .hosts
        .entries
        .iter()
        .filter_map(|entry| {
            Some((host_settings::host_of(&entry.key)?, HostSettings::in_effect(&entry.value)?))
        })
        .collect_map();
    let of_host = |host: &HostName| {
        let said = said.get(host).cloned().unwrap_or_default();
        let mut slots = BTreeSet::new();
        for channel in channels.iter().filter(|_| !said.decommissioned) {
            for kind in kind::exportable() {
                let ruled = judge.permits((channel.as_str(), kind.name()), host, said.labels());
                if ruled.unwrap_or(kind.power() != Power::Powerful) {
                    slots.insert((channel.clone(), kind.name().to_owned()));
                }
            }
        }
        (host.clone(), slots)
    };
    hosts.iter().map(of_host).collect_map()
}

/// Lists all known channels: the default channel, the channels of stored exports, the channels
/// named in the policy, and the channels that the caller passes in `more`.
fn channels(parts: &StoredSite, policy: &Policy, more: &BTreeSet<String>) -> BTreeSet<String> {
    let mut channels = more.clone();
    channels.insert(DEFAULT_CHANNEL.to_owned());
    for entry in &parts.records.entries {
        if let Some(keys::Key::Record(address)) = keys::parse(&entry.key) {
            channels.insert(address.channel);
        }
    }
    if let Policy::Rules(rules) = policy {
        let named = rules.iter().flat_map(|rule| &rule.channels);
        let plain = |name: &&String| !name.contains(['*', '?', '[', '{', '\\']);
        channels.extend(named.filter(plain).cloned());
    }
    channels
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::HostSelector;
    use quorate_base::spec::rule::PolicyRule;
    use quorate_base::store::{Entry, Snapshot};

    #[test]
    fn policy_limits_store_rights_of_each_host() {
        let all = || vec!["*".to_owned()];
        let rule = |allow, host: &str, kind: &str| PolicyRule {
            allow,
            hosts: HostSelector::Names(vec![host.to_owned()]),
            kinds: vec![kind.to_owned()],
            names: all(),
            channels: all(),
        };
        let only = PolicyRule { channels: vec!["keys".into()], ..rule(true, "web*", "exec") };
        let rules = [only, rule(false, "db*", "file")];
        let policy = policy::encode(&rules);
        let entry = Entry { key: policy::key(), value: policy, revision: 1, lease: None };
        let policy = Snapshot { entries: vec![entry], revision: 1 };
        let parts = StoredSite { policy, ..StoredSite::default() };
        let host = |name: &str| HostName::parse(name).unwrap();
        let more = BTreeSet::from(["side".to_owned()]);
        let found = slots(&parts, &[host("web1"), host("db1")].into(), &more);
        let has = |name: &str, channel: &str, kind: &str| {
            found[&host(name)].contains(&(channel.to_owned(), kind.to_owned()))
        };
        for (name, channel, kind, wanted) in [
            ("web1", "default", "file", true),
            ("web1", "side", "kv", true),
            ("web1", "keys", "exec", true),
            ("web1", "default", "exec", false),
            ("db1", "default", "file", false),
            ("db1", "default", "kv", true),
            ("db1", "keys", "exec", false),
        ] {
            assert_eq!(has(name, channel, kind), wanted, "{name} {channel} {kind}");
        }
    }
}
