//! How a collecting host acknowledges that it has applied some exports, and reloaded after them.
//!
//! Whoever waits for that keeps a [`Request`] in the store, with a lease. Each named host adds an
//! [`Ack`] to its report of convergence for as long as the request exists. Without a request,
//! nothing is written. The same report lists the topics that the host collects, so the waiting side
//! needs no copy of the rules.
//!
//! A deployer asks at `ask/ack/ID`, and a host at `s/HOST/ack`. With authentication, these are keys
//! that each may already write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::convergence::Ack;
use super::records::keys;
use super::{Address, ExportTopic};
use crate::deploys::progress::KnownHost;
use crate::questions::{self, QUESTION_BYTES_MAX};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::rule::Reference;
use quorate_base::store::{Change, Entry};
use quorate_engine::graph::{Collected, Graph};
use quorate_template::{CollectRule, FullRule};

/// The format version of a request.
const VERSION: u32 = 1;
const HOST_SUFFIX: &str = "/ack";

/// The prefix of the requests of deployers.
pub fn deployer_prefix() -> String {
    questions::prefix() + "ack/"
}

/// The key of a host's request. A host has at most one, so it cannot flood the others.
pub fn host_key(host: &HostName) -> String {
    keys::presence(host) + HOST_SUFFIX
}

fn is_request_key(key: &str) -> bool {
    let presence = key.strip_suffix(HOST_SUFFIX).and_then(keys::parse);
    matches!(presence, Some(keys::Key::Presence(_))) || key.starts_with(&deployer_prefix())
}

/// Asks some hosts to acknowledge exports. The revision of its key identifies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    v: u32,
    /// The hosts that should answer.
    pub collectors: BTreeSet<String>,
    /// Only the rules for these topics count.
    pub topics: BTreeSet<String>,
    /// The revision of a publisher record. The answer covers all that was published up to it.
    pub revision: i64,
    /// The keys of the exports that a drain has withdrawn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    withdrawn: Vec<String>,
}

impl Request {
    pub fn new(collectors: BTreeSet<String>, topics: BTreeSet<String>, revision: i64) -> Self {
        Request { v: VERSION, collectors, topics, revision, withdrawn: Vec::new() }
    }

    /// Asks whether the entries of these withdrawn exports are still applied. It names no host yet.
    pub fn for_drain(exports: &BTreeSet<Address>, revision: i64) -> Self {
        let topics = exports.iter().map(|export| export.topic().to_string()).collect();
        let withdrawn = exports.iter().map(keys::record).collect();
        Request { withdrawn, ..Request::new(BTreeSet::new(), topics, revision) }
    }

    pub fn withdrawn(&self) -> Vec<Address> {
        let address = |key: &String| match keys::parse(key)? {
            keys::Key::Record(address) => Some(address),
            _ => None,
        };
        self.withdrawn.iter().filter_map(address).collect()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a request has only text keys, so encoding cannot fail")
    }

    fn has_topic(&self, channel: &str, kind: &str) -> bool {
        self.topics.contains(&ExportTopic::new(channel, kind).to_string())
    }

    pub fn concerns(&self, rule: &FullRule) -> bool {
        rule.channels.iter().any(|on| rule.kinds.iter().any(|kind| self.has_topic(on, kind)))
    }

    /// The resources that the rules for these topics make, and all that follow them. A drain gives
    /// the names of the rules that have had its exports in `only`, and the others do not count.
    pub fn resources(
        &self,
        rules: &[CollectRule],
        only: Option<&BTreeSet<Arc<str>>>,
        collected: &[Collected],
        graph: &Graph,
    ) -> BTreeSet<ResourceId> {
        let mut names = BTreeSet::new();
        let mut start = Vec::new();
        let is_meant = |name: &str| only.is_none_or(|names| names.contains(name));
        // A purge removes the files of a rule, but no entry of a gathered list.
        let mut needs_purge = only.is_none();
        for rule in rules {
            let rule = match rule {
                CollectRule::Full(rule) => rule,
                CollectRule::Mgmt { kind, .. } => {
                    needs_purge |= is_meant(kind);
                    continue;
                }
            };
            if !self.concerns(rule) || !is_meant(&rule.id) {
                continue;
            }
            needs_purge |= rule.gather.is_none();
            names.insert(&**rule.maker());
            // After a removal, no collected resource leads to these.
            for reference in rule.notify.iter().chain(&rule.before) {
                match reference {
                    Reference::Resource(id) => start.push(id),
                    Reference::Rule(name) => drop(names.insert(&**name)),
                }
            }
        }

        for one in collected {
            let counts = match &one.rule {
                Some(rule) => names.contains(&**rule),
                None => {
                    self.has_topic(super::DEFAULT_CHANNEL, one.id.kind()) && is_meant(one.id.kind())
                }
            };
            if counts {
                start.push(&one.id);
            }
        }
        if needs_purge {
            let vertices = graph.vertices.values();
            let purges = vertices.filter(|vertex| vertex.resource.depends_on_managed_paths());
            start.extend(purges.map(|vertex| &vertex.id));
        }
        reached(&start, graph.dependencies()).into_iter().cloned().collect()
    }
}

/// The resources of `start`, and all that the edges lead to from there.
pub fn reached<'g>(
    start: &[&'g ResourceId],
    edges: impl Iterator<Item = (&'g ResourceId, &'g ResourceId)>,
) -> BTreeSet<&'g ResourceId> {
    let mut next: BTreeMap<&ResourceId, Vec<&ResourceId>> = BTreeMap::new();
    for (from, to) in edges {
        next.entry(from).or_default().push(to);
    }

    let mut found = BTreeSet::new();
    let mut open = start.to_vec();
    while let Some(id) = open.pop() {
        found.insert(id);
        open.extend(next.remove(id).unwrap_or_default());
    }
    found
}

/// The requests in the store that name one host, each with the revision of its key.
#[derive(Default)]
pub struct Requests(BTreeMap<String, (i64, Arc<Request>)>);

impl Requests {
    /// Replaces all requests below `prefix`.
    pub fn replace(&mut self, host: &HostName, prefix: &str, entries: &[Entry]) {
        self.0.retain(|key, _| !key.starts_with(prefix));
        entries.iter().for_each(|entry| self.put(host, entry));
    }

    pub fn change(&mut self, host: &HostName, change: &Change) {
        match change {
            Change::Put(entry) => self.put(host, entry),
            Change::Delete { key } => drop(self.0.remove(key)),
        }
    }

    fn put(&mut self, host: &HostName, entry: &Entry) {
        self.0.remove(&entry.key);
        // Without a lease, a request would outlive the one who waits.
        if is_request_key(&entry.key)
            && entry.lease.is_some()
            && entry.value.len() <= QUESTION_BYTES_MAX
            && let Ok(request) = serde_json::from_slice::<Request>(&entry.value)
            && request.v == VERSION
            && request.collectors.contains(host.as_str())
            // A guard drops these exports, so a host may name only its own.
            && request.withdrawn().iter().all(|export| host_key(&export.from) == entry.key)
        {
            self.0.insert(entry.key.clone(), (entry.revision, Arc::new(request)));
        }
    }

    /// The requests that a host can work on if it has the publisher records up to `revision`.
    pub fn up_to(&self, revision: i64) -> Vec<(i64, Arc<Request>)> {
        self.0.values().filter(|(_, request)| request.revision <= revision).cloned().collect()
    }
}

/// Why nobody waits for the acknowledgement of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Absence {
    Offline,
    Paused,
}

impl KnownHost {
    /// The topics that the host collects. `None` if it has not reported yet.
    pub fn topics(&self) -> Option<&BTreeSet<String>> {
        Some(&self.record.as_ref()?.collects)
    }

    pub fn absence(&self) -> Option<Absence> {
        if !self.online || self.record.is_none() {
            return Some(Absence::Offline);
        }
        self.status()?.paused.is_some().then_some(Absence::Paused)
    }

    pub fn ack(&self, request: i64) -> Option<&Ack> {
        self.record.as_ref()?.acks.iter().find(|ack| ack.request == request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::store::LeaseId;

    const STORED: &str = r#"{"v":1,"collectors":["lb"],"topics":["default/value"],"revision":7}"#;

    #[test]
    fn host_takes_only_valid_requests_whose_exports_it_has() {
        let host = |name| HostName::parse(name).unwrap();
        let count = |key: &str, value: &str, lease, read| {
            let entry = Entry { key: key.to_owned(), value: value.into(), revision: 9, lease };
            let mut requests = Requests::default();
            requests.change(&host("lb"), &Change::Put(entry));
            requests.up_to(read).len()
        };
        let key = host_key(&host("w1"));
        let lease = Some(LeaseId(1));
        assert_eq!(keys::parse(&key), None, "the roster ignores the key");
        assert_eq!(count(&key, STORED, lease, 7), 1);
        assert_eq!(count(&(deployer_prefix() + "a"), STORED, lease, 7), 1);

        assert_eq!(count(&key, STORED, lease, 6), 0);
        assert_eq!(count(&key, STORED, None, 7), 0);
        assert_eq!(count(&format!("{key}/ack"), STORED, lease, 7), 0);
        for value in [&STORED.replace("lb", "db"), &STORED.replace(":1", ":2"), "["] {
            assert_eq!(count(&key, value, lease, 7), 0, "{value}");
        }
    }
}
