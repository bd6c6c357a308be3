//! Lists all records in the store, including expired records. The values of sealed fields are never
//! shown.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{HostRow, Listing};
use crate::exports::operator_settings::policy::{self, Policy, Ruling};
use crate::exports::records::host::{Presence, Publisher, is_live};
use crate::exports::records::keys::{self, Key};
use crate::exports::records::record::{self, Body, SEALED, json_fields};
use crate::exports::sealing::Keys;
use crate::exports::{Address, Content};
use quorate_base::facts::{self, FactsRecord};
use quorate_base::ident::{HostName, encode_segment};
use quorate_base::spec::HostSelector;
use quorate_base::spec::rule::{LabelTest, Matcher};
use quorate_base::store::host_settings::{self, HostSettings};
use quorate_base::store::{PREFIX, Snapshot};

/// One record.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Row {
    /// The exporting host.
    pub from: String,
    /// The channel that the export is published in.
    pub channel: String,
    /// The resource kind.
    pub kind: String,
    /// The name under which the export is published.
    pub name: String,
    /// The hosts that may collect the export.
    pub to: Vec<String>,
    /// The labels that a host needs in order to collect the export. This value has the same JSON
    /// format here as in the export's record. Set only if the export selects hosts by their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_labels: Option<Json>,
    /// The export's lifetime: `session`, `permanent` or a duration.
    pub life: String,
    /// The export's state: `live`, `gone` (expired after its host went offline), `decommissioned`,
    /// `denied` (by the policy) or `unreadable`.
    pub state: String,
    /// Details about the state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The store revision of the last change.
    pub revision: i64,
    /// The time of the last change, in seconds since 1970. It comes from the clock of the exporting
    /// host. `None` if the record contains no time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// The size of the record in the store, in bytes.
    pub bytes: usize,
    /// Whether etcd authentication verified the writer of the record.
    pub proved: bool,
    /// The export's labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The names of the fields that are sealed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sealed: Vec<String>,
    /// The export's fields, if the request asked for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<serde_json::Map<String, Json>>,
    /// Set if the export's fields must still be fetched, because they are too large to be stored in
    /// the record. Always `None` if the request did not ask for fields.
    #[serde(skip)]
    pub missing_body: Option<Body>,
}

impl Row {
    /// Whether other hosts can collect the export.
    pub fn is_live(&self) -> bool {
        self.state == "live"
    }

    /// Adds the fields of a large export to the row. Such fields must be fetched separately (see
    /// [`Row::missing_body`]). If the fetch failed, the row gets the reason instead.
    pub fn add_fields(&mut self, content: Content) {
        self.fields = content.open().map(json_fields);
        if let Some(fields) = &mut self.fields {
            fields.retain(|name, _| name != SEALED && !self.sealed.contains(name));
        }
        if let (Content::Broken(why), "live") = (content, self.state.as_str()) {
            (self.state, self.why) = ("unreadable".to_owned(), Some(why));
        }
    }
}

/// Data that was read from the store. Each [`Snapshot`] holds the entries under one key prefix.
#[derive(Clone, Debug, Default)]
pub struct StoredSettings {
    /// The export records, possibly of one channel or kind only.
    pub records: Snapshot,
    /// One record per exporting host, with a summary of that host's exports.
    pub publishers: Snapshot,
    /// The presence records of all hosts. Such a record shows that a host's agent is running.
    pub presences: Snapshot,
    /// The settings that operators have given each host: its labels, and whether it is
    /// decommissioned.
    pub hosts: Snapshot,
    /// The policy, if there is one.
    pub policy: Snapshot,
    /// The public keys of all hosts, used for sealing.
    pub keys: Snapshot,
    /// The store revision at which etcd authentication took effect.
    pub proved: Option<i64>,
}

/// The key prefixes to read for a [`StoredSettings`], in the order of that struct's fields. The
/// first prefix selects the export records. `channel` limits these records to one channel. `kind`
/// limits them further to one kind, but only if `channel` is set.
pub fn prefixes(channel: Option<&str>, kind: Option<&str>) -> [String; 6] {
    [
        records_prefix(channel, kind),
        keys::publishers_prefix(),
        keys::presence_prefix(),
        host_settings::prefix(),
        policy::key(),
        keys::seal_keys_prefix(),
    ]
}

fn records_prefix(channel: Option<&str>, kind: Option<&str>) -> String {
    let segment = |text: &str| format!("{}/", encode_segment(text));
    let channel_part = channel.map(segment).unwrap_or_default();
    // In a key, the channel comes before the kind. So the prefix can include the kind only if a
    // channel is given.
    let kind_part = channel.and(kind).map(segment).unwrap_or_default();
    format!("{PREFIX}x/{channel_part}{kind_part}")
}

/// All hosts that the store has data about.
#[derive(Default)]
struct Hosts {
    sessions: BTreeMap<HostName, String>,
    present: BTreeMap<HostName, Option<String>>,
    /// An export can stay valid for some time after its host goes offline. This time is the
    /// export's lifetime. The store has one expiring key for each combination of host and lifetime.
    /// This set lists the keys that still exist. For example, `(web1, 60)` means that web1's
    /// exports with a lifetime of 60 seconds are still valid.
    kept: BTreeSet<(HostName, u64)>,
    said: BTreeMap<HostName, HostSettings>,
}

impl Hosts {
    fn of(parts: &StoredSettings) -> Self {
        let mut hosts = Hosts::default();
        for entry in parts.publishers.entries.iter().chain(&parts.presences.entries) {
            match keys::parse(&entry.key) {
                Some(Key::Publisher(host)) => {
                    if let Some(publisher) = Publisher::decode(&entry.value) {
                        hosts.sessions.insert(host, publisher.session);
                    }
                }
                Some(Key::Presence(host)) => {
                    let presence = Presence::decode(&entry.value);
                    hosts.present.insert(host, presence.map(|one| one.session));
                }
                Some(Key::Lifetime(host, seconds)) => {
                    hosts.kept.insert((host, seconds));
                }
                _ => {}
            }
        }
        for entry in &parts.hosts.entries {
            let record = HostSettings::in_effect(&entry.value).unwrap_or_default();
            hosts.said.extend(host_settings::host_of(&entry.key).map(|host| (host, record)));
        }
        hosts
    }

    fn is_live(&self, host: &HostName) -> bool {
        let present = self.present.get(host).and_then(Option::as_ref);
        present.is_some_and(|session| self.sessions.get(host) == Some(session))
    }
}

/// The hosts, sorted by name. The `known` ones are listed even without exports or labels.
pub fn hosts(parts: &StoredSettings, known: &[HostName]) -> Vec<HostRow> {
    let (hosts, keys) = (Hosts::of(parts), Keys::of(parts.keys.clone()));
    let mut counts: BTreeMap<HostName, usize> = BTreeMap::new();
    for entry in &parts.records.entries {
        if let Some(Key::Record(address)) = keys::parse(&entry.key) {
            *counts.entry(address.from).or_default() += 1;
        }
    }
    let names: BTreeSet<&HostName> =
        counts.keys().chain(hosts.present.keys()).chain(hosts.said.keys()).chain(known).collect();
    let row = |host: &HostName| {
        let said = hosts.said.get(host).cloned().unwrap_or_default();
        HostRow {
            host: host.to_string(),
            present: hosts.present.contains_key(host),
            decommissioned: said.decommissioned,
            sealable: keys.get(host, parts.proved).is_some(),
            labels: said.labels().clone(),
            exports: counts.get(host).copied().unwrap_or_default(),
            ..HostRow::default()
        }
    };
    names.into_iter().map(row).collect()
}

/// Adds the stored facts to the rows of their hosts. A restore can bring back the facts of a
/// decommissioned host, so such a host gets none.
pub fn add_facts(rows: &mut [HostRow], stored: &Snapshot) {
    let records = stored.entries.iter().filter_map(|entry| {
        Some((facts::host_of(&entry.key)?.to_string(), FactsRecord::decode(&entry.value)?))
    });
    let records: BTreeMap<String, FactsRecord> = records.collect();
    for row in rows.iter_mut().filter(|row| !row.decommissioned) {
        if let Some(FactsRecord { language, facts, .. }) = records.get(&row.host) {
            (row.language, row.facts) = (Some(*language), Some(facts.to_json()));
        }
    }
}

/// Which records are listed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListFilter<'a> {
    /// Only records that the given host has exported.
    pub from: Option<&'a HostName>,
    /// Only records of this kind.
    pub kind: Option<&'a str>,
    /// Only records with this name.
    pub name: Option<&'a str>,
    /// Whether each listed record also shows the fields of the exported resource.
    pub in_full: bool,
}

/// Lists the export records that match `wanted`, sorted by host, kind and name.
pub fn list(parts: &StoredSettings, wanted: ListFilter<'_>) -> Listing {
    let ListFilter { from, kind, name, in_full } = wanted;
    let hosts = Hosts::of(parts);
    let policy = parts.policy.get(&policy::key());
    let policy = policy.map_or(Policy::Absent, |entry| Policy::decode(&entry.value));
    let judge = policy.judge().unwrap_or_default();
    let mut rows = Vec::new();
    for entry in &parts.records.entries {
        let Some(Key::Record(address)) = keys::parse(&entry.key) else { continue };
        if from.is_some_and(|from| *from != address.from) {
            continue;
        }
        if kind.is_some_and(|it| *it != address.kind) || name.is_some_and(|it| *it != address.name)
        {
            continue;
        }
        let decoded = record::decode(&address.kind, &entry.value);
        let said = hosts.said.get(&address.from).cloned().unwrap_or_default();
        let ruling = judge.ruling(&address, said.labels());
        let has_lease = |seconds| hosts.kept.contains(&(address.from.clone(), seconds));
        let lives = is_live(decoded.life, hosts.is_live(&address.from), has_lease);
        let (state, why) = match (&decoded.content, ruling) {
            _ if said.decommissioned => ("decommissioned", None),
            _ if !lives => ("gone", None),
            (Content::Unknown(why) | Content::Broken(why), _) if decoded.body.is_none() => {
                ("unreadable", Some(why.clone()))
            }
            (_, Ruling::Denied(rule)) => ("denied", Some(format!("policy rule {rule}"))),
            _ => ("live", None),
        };
        let fields = decoded.content.open().filter(|_| in_full).map(json_fields);
        let sealed = decoded.seal.map(|seal| seal.fields).unwrap_or_default();
        let Address { channel, kind, from, name } = address;
        rows.push(Row {
            from: from.to_string(),
            channel,
            kind,
            name,
            to: to(&decoded.to),
            to_labels: record::labels_to_json(&decoded.to),
            life: decoded.life.to_string(),
            state: state.to_owned(),
            why,
            revision: entry.revision,
            at: decoded.at,
            bytes: entry.value.len(),
            proved: parts.proved.is_some_and(|since| entry.revision >= since),
            labels: decoded.labels,
            sealed: sealed.into_iter().collect(),
            fields,
            missing_body: decoded.body.filter(|_| in_full),
        });
    }
    rows.sort_by(|a, b| {
        (&a.from, &a.kind, &a.name, &a.channel).cmp(&(&b.from, &b.kind, &b.name, &b.channel))
    });
    Listing { revision: parts.records.revision, rows }
}

/// Lists the hosts that may collect an export, as text for the user. The entries are either host
/// names, or label conditions such as `role=web`.
pub fn to(to: &HostSelector) -> Vec<String> {
    match to {
        HostSelector::Names(names) => names.clone(),
        HostSelector::Labels(tests) => tests.iter().map(|(key, test)| tested(key, test)).collect(),
    }
}

fn tested(key: &str, test: &LabelTest) -> String {
    match test {
        LabelTest::Exists(true) => key.to_owned(),
        LabelTest::Exists(false) => format!("!{key}"),
        LabelTest::Matches(matcher) => format!("{key}={}", matched(matcher)),
    }
}

/// Formats a matcher in short form, for example `web|db`.
fn matched(matcher: &Matcher) -> String {
    match matcher {
        Matcher::Is(text) | Matcher::Glob(text) => text.clone(),
        Matcher::Regex(text) => format!("/{text}/"),
        Matcher::Any(all) => all.iter().map(matched).collect::<Vec<_>>().join("|"),
        Matcher::Not(one) => format!("!{}", matched(one)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exports::records::host::Session;
    use crate::exports::records::record::{Life, Record};
    use quorate_base::spec::{Fields, Value};
    use quorate_base::store::Entry;

    fn entry(key: String, value: Vec<u8>, revision: i64) -> Entry {
        Entry { key, value, revision, lease: None }
    }

    fn record(from: &str, name: &str, life: Life, revision: i64) -> Entry {
        let from = HostName::parse(from).unwrap();
        let (channel, kind) = ("default".to_owned(), "file".to_owned());
        let record = Record {
            generation: 1,
            session: "s".to_owned(),
            life,
            fields: Fields::from([("content", Value::Str("x".to_owned()))]),
            labels: BTreeMap::new(),
            to: HostSelector::Names(vec!["lb*".to_owned()]),
            seal: None,
        };
        let value = record::encode("file", &record);
        let address = Address { channel, kind, from, name: name.to_owned() };
        entry(keys::record(&address), value, revision)
    }

    #[test]
    fn export_with_duration_outlives_its_host_until_then() {
        let mut parts = parts();
        parts.records.entries = vec![record("web2", "long", Life::For(600), 8)];
        let state =
            |parts: &StoredSettings| list(parts, ListFilter::default()).rows.remove(0).state;
        assert_eq!(state(&parts), "gone", "web2 has another session now");
        let kept = keys::lifetime(&HostName::parse("web2").unwrap(), 600);
        parts.presences.entries.push(entry(kept, b"{}".to_vec(), 5));
        assert_eq!(state(&parts), "live");
        let other = keys::lifetime(&HostName::parse("web2").unwrap(), 60);
        parts.presences.entries.pop();
        parts.presences.entries.push(entry(other, b"{}".to_vec(), 5));
        assert_eq!(state(&parts), "gone", "another duration");
    }

    #[test]
    fn host_with_public_key_can_receive_sealed_fields() {
        let mut parts = parts();
        let key =
            quorate_base::seal::PrivateKey::parse(&format!("x25519-seed:{}", "01".repeat(32)));
        let key = key.unwrap().public();
        let at = keys::seal_key(&HostName::parse("web1").unwrap());
        parts.keys.entries = vec![entry(at, crate::exports::sealing::encode(&key), 60)];
        let sealable =
            |parts: &StoredSettings| hosts(parts, &[]).iter().filter(|one| one.sealable).count();
        assert_eq!(sealable(&parts), 1);
        parts.keys.entries[0].revision = 40;
        assert_eq!(sealable(&parts), 0, "written before authentication was enabled");
    }

    fn parts() -> StoredSettings {
        let at = |entries: Vec<Entry>| Snapshot { entries, revision: 90 };
        let host = |name: &str| HostName::parse(name).unwrap();
        let session = |name: &str| Session {
            instance: name.to_owned(),
            run: "r".to_owned(),
            session: format!("{name}-1"),
            at: None,
        };
        let publisher = |name: &str| {
            entry(keys::publisher(&host(name)), Publisher::new(&session(name), 1).encode(), 5)
        };
        let presence = |name: &str, session: &str| {
            entry(keys::presence(&host(name)), Presence::new(name, session).encode(), 5)
        };
        let said = br#"{"v":1,"labels":{"role":"web"},"decommissioned":true}"#.to_vec();
        let denies = br#"{"v":1,"rules":[{"allow":false,"hosts":{"names":["*"]},"kinds":["*"],
            "names":["secret"],"channels":["*"]}]}"#;
        StoredSettings {
            records: at(vec![
                record("web1", "a", Life::Session, 7),
                record("web1", "secret", Life::Session, 80),
                record("web2", "b", Life::Session, 8),
                record("web2", "kept", Life::Permanent, 9),
                record("web3", "c", Life::Permanent, 10),
                entry(format!("{PREFIX}x/default/file/web1/odd"), b"?".to_vec(), 11),
            ]),
            publishers: at(vec![publisher("web1"), publisher("web2")]),
            presences: at(vec![presence("web1", "web1-1"), presence("web2", "web2-2")]),
            hosts: at(vec![entry(format!("{PREFIX}h/web3"), said, 3)]),
            policy: at(vec![entry(policy::key(), denies.to_vec(), 4)]),
            keys: at(Vec::new()),
            proved: Some(50),
        }
    }

    #[test]
    fn listed_record_says_whether_it_is_live() {
        let listing = list(&parts(), ListFilter::default());
        let rows: Vec<String> = listing
            .rows
            .iter()
            .map(|row| {
                let why = row.why.as_deref().map(|why| format!(": {why}")).unwrap_or_default();
                let proved = if row.proved { " proved" } else { "" };
                format!("{} {} {} {}{why}{proved}", row.from, row.name, row.life, row.state)
            })
            .collect();
        let wanted = [
            "web1 a session live",
            "web1 odd session unreadable: it is not a JSON object",
            "web1 secret session denied: policy rule 1 proved",
            "web2 b session gone",
            "web2 kept permanent live",
            "web3 c permanent decommissioned",
        ];
        assert_eq!(rows, wanted);
        assert_eq!((listing.revision, &listing.rows[0].to), (90, &vec!["lb*".to_owned()]));
        let web3 = HostName::parse("web3").unwrap();
        let wanted =
            ListFilter { from: Some(&web3), kind: Some("file"), name: None, in_full: true };
        let one = list(&parts(), wanted);
        assert_eq!(one.rows[0].fields.as_ref().unwrap()["content"], "x");
    }

    #[test]
    fn every_known_host_is_listed_once() {
        let hosts = hosts(&parts(), &[]);
        let found: Vec<_> = hosts
            .iter()
            .map(|row| (row.host.as_str(), row.present, row.decommissioned, row.exports))
            .collect();
        let wanted = [("web1", true, false, 3), ("web2", true, false, 2), ("web3", false, true, 1)];
        assert_eq!(found, wanted);
        assert_eq!(hosts[2].labels["role"], "web");
    }
}
