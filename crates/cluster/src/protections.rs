//! Decides which protections a restore carries over. A snapshot brings back old data, but must not
//! bring back a host, a certificate or a token that was locked out after the snapshot was saved.

use std::collections::{BTreeMap, BTreeSet};

use super::etcd::users::{self, AuthRecord};
use super::records::keys::{self, IssuedRecord, PerHost};
use super::tls::{names, succession};
use quorate_base::ident::{counted, encode_segment, shown};
use quorate_base::store::host_settings::HostSettings;
use quorate_base::store::{Entry, Op, PREFIX};

/// The records of a store that say who is locked out, and who is let in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Protections(BTreeMap<String, Vec<u8>>);

impl FromIterator<Entry> for Protections {
    fn from_iter<T: IntoIterator<Item = Entry>>(entries: T) -> Self {
        Protections(entries.into_iter().map(|entry| (entry.key, entry.value)).collect())
    }
}

impl Protections {
    /// The key prefixes of the records.
    pub fn prefixes() -> [String; 7] {
        [
            keys::cluster(),
            keys::revocations(),
            keys::tokens(),
            PerHost::Issued.all(),
            PerHost::Site.all(),
            users::key(),
            succession::key(),
        ]
    }

    /// Whether the records were read from the store of a cluster.
    pub fn are_known(&self) -> bool {
        self.0.contains_key(&keys::cluster())
    }

    /// Whether etcd authentication is enabled.
    pub fn has_auth(&self) -> bool {
        let record = self.0.get(&users::key()).and_then(|value| keys::read::<AuthRecord>(value));
        record.is_some_and(|record| record.on)
    }

    /// The deployers and readers whose certificate is not revoked. Each name has a form such as
    /// `deployer:NAME`.
    pub fn deployers(&self) -> BTreeSet<String> {
        self.users().0.into_iter().filter(|name| names::is_outsider(name)).collect()
    }

    /// Returns the hosts and deployers that need an etcd user, and those that must have none.
    pub fn users(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let is_revoked = |key: &String| self.0.contains_key(&keys::revoked(key));
        let (mut admitted, mut barred) = (BTreeSet::new(), self.decommissioned());
        for (name, issued) in self.issued() {
            if names::is_outsider(&name) && issued.keys.iter().all(is_revoked) {
                barred.insert(name);
            } else if !barred.contains(&name) {
                admitted.insert(name);
            }
        }
        admitted.remove(users::ROOT);
        barred.remove(users::ROOT);
        (admitted, barred)
    }

    /// Whether this key belongs to a deployer, and is not revoked.
    pub fn is_deployer(&self, key: &str) -> bool {
        let mut issued = self.issued().into_iter();
        !self.0.contains_key(&keys::revoked(key))
            && issued.any(|(name, of)| names::of_deployer(&name).is_some() && of.keys.contains(key))
    }

    /// The logins that the owners of these keys have created, also through other logins. Returns
    /// the name of each key.
    pub fn created_by(&self, keys: &BTreeSet<String>) -> BTreeMap<String, String> {
        let issued = self.issued();
        let mut created = BTreeMap::new();
        let mut creators: Vec<&String> = keys.iter().collect();
        while let Some(creator) = creators.pop() {
            for (name, record) in &issued {
                for (key, _) in record.creators.iter().filter(|(_, by)| *by == creator) {
                    if created.insert(key.clone(), name.clone()).is_none() {
                        creators.push(key);
                    }
                }
            }
        }
        created
    }

    fn below(&self, prefix: String) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        self.0.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
    }

    fn issued(&self) -> BTreeMap<String, IssuedRecord> {
        let issued = |(key, value): (&String, &Vec<u8>)| {
            Some((PerHost::Issued.host(key)?, keys::read(value)?))
        };
        self.below(PerHost::Issued.all()).filter_map(issued).collect()
    }

    fn decommissioned(&self) -> BTreeSet<String> {
        let is_out =
            |value: &[u8]| keys::read::<HostSettings>(value).is_some_and(|r| r.decommissioned);
        let out = self.below(PerHost::Site.all()).filter(|(_, value)| is_out(value));
        out.filter_map(|(key, _)| PerHost::Site.host(key)).collect()
    }

    /// The prefixes of the keys that the agents of decommissioned hosts have left. A restart lock
    /// among them would block the other hosts, and nobody is left to release it.
    pub fn abandoned_prefixes(&self) -> Vec<String> {
        let prefix = |host: &String| format!("{PREFIX}s/{}/", encode_segment(host));
        self.decommissioned().iter().map(prefix).collect()
    }

    /// Returns the records of a snapshot, with the protections of the store that the snapshot
    /// replaces. All tokens become invalid, because the snapshot lacks their later uses.
    pub fn with(&self, replaced: &Protections) -> Protections {
        let mut next = self.0.clone();
        next.retain(|key, _| !key.starts_with(&keys::tokens()));
        let revoked = replaced.below(keys::revocations());
        next.extend(revoked.map(|(key, value)| (key.clone(), value.clone())));
        // Certificates that were issued after the snapshot stay valid. They can be revoked only if
        // they are on record.
        let mut issued = self.issued();
        for (name, mut later) in replaced.issued() {
            let earlier = issued.remove(&name).unwrap_or_default();
            later.keys.extend(earlier.keys);
            later.creators.extend(earlier.creators);
            next.insert(PerHost::Issued.of(&name), keys::write(&later));
        }
        for host in replaced.decommissioned().difference(&self.decommissioned()) {
            let key = PerHost::Site.of(host);
            let settings = next.get(&key).and_then(|value| HostSettings::decode(value));
            let mut settings = settings.unwrap_or_default();
            settings.decommissioned = true;
            next.insert(key, settings.encode());
        }
        // The CA is not part of a snapshot, so the record about the CA must not be restored either.
        let kept = [(users::key(), replaced.has_auth()), (succession::key(), replaced.are_known())];
        for (key, _) in kept.into_iter().filter(|(_, is_kept)| *is_kept) {
            match replaced.0.get(&key) {
                Some(value) => next.insert(key, value.clone()),
                None => next.remove(&key),
            };
        }
        Protections(next)
    }

    /// Returns the writes that turn these records into `next`.
    pub fn writes_for(&self, next: &Protections) -> Vec<Op> {
        let changed = next.0.iter().filter(|(key, value)| self.0.get(*key) != Some(*value));
        let puts = changed.map(|(key, value)| Op::Put {
            key: key.clone(),
            value: value.clone(),
            lease: None,
        });
        let gone = self.0.keys().filter(|key| !next.0.contains_key(*key));
        puts.chain(gone.map(|key| Op::Delete { key: key.clone() })).collect()
    }

    /// Says how `next` differs from these records of a snapshot. Each sentence ends in a space.
    pub fn describe(&self, next: &Protections) -> String {
        let (before, after) = (self.decommissioned(), next.decommissioned());
        let hosts = after.difference(&before);
        let mut kept: Vec<String> =
            hosts.map(|host| format!("{} was removed", shown(host))).collect();
        let revoked = next.below(keys::revocations()).filter(|(key, _)| !self.0.contains_key(*key));
        let revoked = revoked.count();
        kept.extend((revoked > 0).then(|| format!("{} revoked", counted(revoked, "certificate"))));
        if next.has_auth() && !self.has_auth() {
            kept.push("etcd authentication is enabled".to_owned());
        }
        let mut text = String::new();
        if !kept.is_empty() {
            text = format!("These later changes were kept: {}. ", kept.join(", "));
        }
        if self.below(keys::tokens()).next().is_some() {
            text += "Earlier tokens are no longer valid. ";
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const AUTH: (&str, &str) = ("auth", r#"{"v":1,"on":true,"by":"h1","at":1}"#);

    fn records(all: &[(&str, &str)]) -> Protections {
        let one = |(key, value): &(&str, &str)| (format!("{PREFIX}{key}"), Vec::from(*value));
        Protections(all.iter().map(one).collect())
    }

    #[test]
    fn restore_keeps_later_protections_and_ends_tokens() {
        let ann = PerHost::Issued.of("deployer:ann");
        let ann = (ann.strip_prefix(PREFIX).unwrap(), r#"{"v":1,"keys":["ka"]}"#);
        let snapshot = records(&[
            ("cluster", "old"),
            ("authority", "an earlier change"),
            ("h/h2", r#"{"labels":{"a":"b"},"v":1}"#),
            ("issued/h2", r#"{"v":1,"keys":["k1"]}"#),
            ("token/t", "{}"),
            ann,
        ]);
        let replaced = records(&[
            ("cluster", "new"),
            ("h/h2", r#"{"v":1,"decommissioned":true}"#),
            ("h/h3", r#"{"v":1,"labels":{"later":"label"}}"#),
            ("issued/h2", r#"{"v":1,"keys":["k2"]}"#),
            ("issued/h3", r#"{"v":1,"keys":["k3"]}"#),
            ("revoked/k2", "{}"),
            ("revoked/ka", "{}"),
            ("token/later", "{}"),
            AUTH,
        ]);
        let next = snapshot.with(&replaced);
        let record = |key: &str| {
            serde_json::from_slice::<Value>(next.0.get(&format!("{PREFIX}{key}"))?).ok()
        };
        let h2 = json!({"v": 1, "labels": {"a": "b"}, "decommissioned": true});
        assert_eq!((record("h/h2"), record("h/h3")), (Some(h2), None));
        assert_eq!(record("issued/h2"), Some(json!({"v": 1, "keys": ["k1", "k2"]})));
        assert_eq!(next.abandoned_prefixes(), [format!("{PREFIX}s/h2/")]);
        let barred = ["deployer:ann", "h2"].map(String::from).into();
        assert_eq!(next.users(), (["h3".to_owned()].into(), barred));
        let mut deleted = snapshot.writes_for(&next);
        deleted.retain(|op| matches!(op, Op::Delete { .. }));
        assert_eq!(deleted, [succession::key(), keys::token("t")].map(|key| Op::Delete { key }));
        assert_eq!(
            snapshot.describe(&next),
            "These later changes were kept: h2 was removed, 2 certificates revoked, etcd \
             authentication is enabled. Earlier tokens are no longer valid. "
        );
    }

    #[test]
    fn logins_are_traced_to_their_creator_also_after_a_restore() {
        let entry = |name: &str, value: &str| (PerHost::Issued.of(name), Vec::from(value));
        let stored = Protections(BTreeMap::from([
            entry("deployer:ann", r#"{"v":1,"keys":["a"]}"#),
            entry("deployer:bob", r#"{"v":1,"keys":["b","own"],"creators":{"b":"a"}}"#),
            entry("reader:ci", r#"{"v":1,"keys":["c"],"creators":{"c":"b"}}"#),
        ]));
        let restored = Protections::default().with(&stored);
        let created = restored.created_by(&["a".to_owned()].into());
        assert_eq!(created.keys().collect::<Vec<_>>(), ["b", "c"]);
        assert_eq!(["b", "c", "x"].map(|key| restored.is_deployer(key)), [true, false, false]);
    }

    #[test]
    fn restore_keeps_the_protections_of_the_snapshot() {
        let snapshot =
            records(&[("revoked/k", "{}"), ("h/h2", r#"{"decommissioned":true}"#), AUTH]);
        for replaced in [Protections::default(), records(&[("cluster", "new")])] {
            assert_eq!(snapshot.with(&replaced), snapshot);
        }
        assert_eq!(snapshot.describe(&snapshot), "");
    }
}
