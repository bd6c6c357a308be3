//! Decides which resource kinds each host may export, and to which channels, once etcd
//! authenticates the hosts. etcd's permissions, a plan and the publisher all use
//! [`ExportPermissions::check`].
//!
//! Powerful kinds such as `exec` need a rule of the export policy that allows them. The rights
//! ignore resource names, even if a policy rule allows only certain names.

use std::collections::{BTreeMap, BTreeSet};

use super::policy::{self, Judge, Policy};
use crate::exports::records::keys;
use crate::exports::requests::listing::StoredSettings;
use crate::exports::{DEFAULT_CHANNEL, ExportTopic};
use quorate_base::ident::{HostName, shown};
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_kinds::kind::{self, Power};

/// Why a host may not write the exports of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissingRight {
    /// A rule of the policy denies the whole topic.
    Denied,
    /// The kind is powerful, and no rule allows it.
    Kind(String),
    /// No host has a right to this channel.
    Channel(String),
    /// The policy allows the topic, but the voters have not told etcd yet.
    NotGranted,
}

impl std::fmt::Display for MissingRight {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            MissingRight::Denied => {
                f.write_str("the export policy denies it; see `quorate exports policy show`")
            }
            MissingRight::Kind(kind) => write!(
                f,
                "the export policy does not allow `{kind}`; add `- allow: {{kinds: [{kind}]}}` to \
                 its `rules`, and run `quorate exports policy set FILE`",
                kind = shown(kind)
            ),
            MissingRight::Channel(channel) => write!(
                f,
                "no host may write to the channel `{channel}`; run `quorate cluster auth enable \
                 --channel {channel}` on a voter",
                channel = shown(channel)
            ),
            MissingRight::NotGranted => {
                f.write_str("etcd has not granted this host the permission yet; retrying")
            }
        }
    }
}

/// What the hosts may export.
#[derive(Debug)]
pub struct ExportPermissions {
    judge: Judge,
    channels: BTreeSet<String>,
}

impl ExportPermissions {
    /// `channels` are those in use and those of `auth enable --channel`. The default channel and
    /// the channels that the policy names are added. Returns `None` for an unreadable policy.
    pub fn new(policy: &Policy, mut channels: BTreeSet<String>) -> Option<Self> {
        channels.insert(DEFAULT_CHANNEL.to_owned());
        if let Policy::Rules(rules) = policy {
            let named = rules.iter().flat_map(|rule| &rule.channels);
            let plain = |name: &&String| !name.contains(['*', '?', '[', '{', '\\']);
            channels.extend(named.filter(plain).cloned());
        }
        Some(ExportPermissions { judge: policy.judge().ok()?, channels })
    }

    /// Whether a host with these labels may export in a topic.
    pub fn check(
        &self,
        host: &HostName,
        labels: &BTreeMap<String, String>,
        ExportTopic { channel, kind }: &ExportTopic,
    ) -> Result<(), MissingRight> {
        let is_powerful = kind::find(kind).is_some_and(|kind| kind.power() == Power::Powerful);
        match self.judge.permits((channel, kind), host, labels) {
            Some(false) => Err(MissingRight::Denied),
            None if is_powerful => Err(MissingRight::Kind(kind.clone())),
            _ if !self.channels.contains(channel) => Err(MissingRight::Channel(channel.clone())),
            _ => Ok(()),
        }
    }
}

/// Returns what each host in `hosts` may export, as pairs of a channel and a resource kind.
pub fn slots(
    parts: &StoredSettings,
    hosts: &BTreeSet<HostName>,
    more_channels: &BTreeSet<String>,
) -> BTreeMap<HostName, BTreeSet<(String, String)>> {
    let policy = parts.policy.get(&policy::key());
    let policy = policy.map_or(Policy::Absent, |entry| Policy::decode(&entry.value));
    let mut channels = more_channels.clone();
    for entry in &parts.records.entries {
        if let Some(keys::Key::Record(address)) = keys::parse(&entry.key) {
            channels.insert(address.channel);
        }
    }
    // If the policy cannot be read, no host gets new permissions.
    let Some(rights) = ExportPermissions::new(&policy, channels) else { return BTreeMap::new() };
    let said: BTreeMap<HostName, HostSettings> = parts
        .hosts
        .entries
        .iter()
        .filter_map(|entry| {
            Some((host_settings::host_of(&entry.key)?, HostSettings::in_effect(&entry.value)?))
        })
        .collect::<BTreeMap<_, _>>();
    let of_host = |host: &HostName| {
        let said = said.get(host).cloned().unwrap_or_default();
        let mut slots = BTreeSet::new();
        for channel in rights.channels.iter().filter(|_| !said.decommissioned) {
            for kind in kind::exportable() {
                let topic = ExportTopic::new(channel, kind.name());
                if rights.check(host, said.labels(), &topic).is_ok() {
                    slots.insert((topic.channel, topic.kind));
                }
            }
        }
        (host.clone(), slots)
    };
    hosts.iter().map(of_host).collect()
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
        let parts = StoredSettings { policy, ..StoredSettings::default() };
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
