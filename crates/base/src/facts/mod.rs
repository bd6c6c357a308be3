//! The facts of a host, which templates read as `me.facts`, and their record in the store.
//!
//! [`Network`] chooses the addresses, and [`Machine`] interprets the files of the system.
//! `agent::facts` reads the inputs for both.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde_json::{Value as Json, json};

use crate::ident::{HostName, decode_segment, encode_segment};
use crate::spec::Value;
use crate::store::PREFIX;

mod machine;
mod network;

pub use machine::{Limits, Machine, OsRelease};
pub use network::{Address, DefaultRoute, Interface, Network};

/// The names of all facts.
pub const NAMES: [&str; 11] = [
    "ip",
    "ip6",
    "addresses",
    "os",
    "os_version",
    "os_codename",
    "os_like",
    "arch",
    "kernel",
    "cpus",
    "memory_mb",
];

/// The newest `language` of graph files that this program knows.
pub const NEWEST_LANGUAGE: u32 = 3;

/// The format version of a [`FactsRecord`].
const VERSION: u64 = 1;
/// The size limit of an encoded [`FactsRecord`].
const RECORD_MAX: usize = 4096;
/// The size limit of the facts as JSON. The rest is for the other keys of the record.
const FACTS_MAX: usize = RECORD_MAX - 384;
/// The longest text in bytes. With [`LIKE_MAX`], it ensures that all facts except `addresses` fit.
const TEXT_MAX: usize = 128;
/// How many items `os_like` can have.
const LIKE_MAX: usize = 8;

/// The facts of one host. They fit into a record, and contain no control characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts(BTreeMap<String, Value>);

impl Facts {
    /// Combines what the agent has read.
    pub fn of(machine: &Machine, network: &Network) -> Facts {
        let Machine { os, arch, kernel, cpus, memory_mb } = machine;
        let mut facts = Facts::from_json(&json!({
            "ip": network.ip(),
            "ip6": network.ip6(),
            "os": os.as_ref().map(|os| &os.id),
            "os_version": os.as_ref().map(|os| &os.version),
            "os_codename": os.as_ref().map(|os| &os.codename),
            "os_like": os.as_ref().map(|os| &os.like),
            "arch": arch,
            "kernel": kernel,
            "cpus": cpus,
            "memory_mb": memory_mb,
        }));
        facts.set_addresses(network.addresses());
        facts
    }

    /// The facts by name. `cpus` and `memory_mb` are numbers, `addresses` is a map from interfaces
    /// to texts, and `os_like` is a list of texts. The others are texts. An unknown fact is absent.
    pub fn values(&self) -> &BTreeMap<String, Value> {
        &self.0
    }

    /// The facts as a JSON object.
    pub fn to_json(&self) -> Json {
        self.0.iter().map(|(name, value)| (name.clone(), value.to_json())).collect()
    }

    /// Reads facts that another host wrote. Skips all that is unknown, malformed or too large.
    pub fn from_json(json: &Json) -> Facts {
        let known = NAMES.iter().filter_map(|name| Some(((*name).to_owned(), fact(name, json)?)));
        let mut facts = Facts(known.collect::<BTreeMap<_, _>>());
        if let Some(addresses) = json["addresses"].as_object() {
            let parsed = addresses.iter().filter_map(|(name, address)| {
                Some((name.as_str(), address.as_str()?.parse().ok()?))
            });
            facts.set_addresses(parsed);
        }
        facts
    }

    /// Sets `addresses` to as many of the first entries as fit.
    fn set_addresses<'a>(&mut self, entries: impl Iterator<Item = (&'a str, IpAddr)>) {
        let used = self.to_json().to_string().len() + r#","addresses":{}"#.len();
        let mut room = FACTS_MAX.saturating_sub(used);
        let mut addresses = BTreeMap::new();
        for (name, address) in entries.filter(|(name, _)| is_plain(name)) {
            // The brackets and the comma of this pair count for the colon and comma of the entry.
            let size = json!([name, address]).to_string().len() - 1;
            let Some(rest) = room.checked_sub(size) else { break };
            room = rest;
            addresses.insert(name.to_owned(), Value::Str(address.to_string()));
        }
        self.0.insert("addresses".to_owned(), Value::Map(addresses));
    }
}

/// Reads one fact other than `addresses`.
fn fact(name: &str, facts: &Json) -> Option<Value> {
    let text = |json: &Json| Some(Value::Str(json.as_str().filter(|it| is_plain(it))?.to_owned()));
    let json = &facts[name];
    match name {
        "addresses" => None,
        "ip" => json.as_str()?.parse::<Ipv4Addr>().ok().and_then(|_| text(json)),
        "ip6" => json.as_str()?.parse::<Ipv6Addr>().ok().and_then(|_| text(json)),
        "cpus" | "memory_mb" => json.as_i64().filter(|number| *number > 0).map(Value::Int),
        "os_like" => {
            Some(Value::List(json.as_array()?.iter().filter_map(text).take(LIKE_MAX).collect()))
        }
        _ => text(json),
    }
}

fn is_plain(text: &str) -> bool {
    (1..=TEXT_MAX).contains(&text.len()) && !text.chars().any(char::is_control)
}

/// What an agent stores under `f/HOST`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FactsRecord {
    /// The newest language that the agent knows.
    pub language: u32,
    /// The facts of its host.
    pub facts: Facts,
}

impl FactsRecord {
    /// Encodes the record. Equal records give equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let facts = self.facts.to_json();
        let json = json!({"facts": facts, "language": self.language, "v": VERSION});
        json.to_string().into_bytes()
    }

    /// Decodes a record. Returns `None` if it is too large, or its format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > RECORD_MAX {
            return None;
        }
        let json = serde_json::from_slice(bytes).ok().filter(|json: &Json| json["v"] == VERSION)?;
        let language = json["language"].as_u64()?.try_into().ok()?;
        let facts = Facts::from_json(&json["facts"]);
        Some(FactsRecord { language, facts })
    }
}

/// The prefix of the keys of all [`FactsRecord`]s.
pub fn prefix() -> String {
    format!("{PREFIX}f/")
}

/// The key of a host's [`FactsRecord`].
pub fn key(host: &HostName) -> String {
    format!("{}{}", prefix(), encode_segment(host.as_str()))
}

/// The inverse of [`key`].
pub fn host_of(key: &str) -> Option<HostName> {
    let host = HostName::parse(&decode_segment(key.strip_prefix(&prefix())?)?).ok()?;
    (self::key(&host) == key).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = concat!(
        r#"{"facts":{"addresses":{"eth0":"192.0.2.7"},"arch":"x86_64","cpus":8,"ip":"192.0.2.7","#,
        r#""ip6":"2001:db8::7","kernel":"6.8.0","memory_mb":2048,"os":"ubuntu","#,
        r#""os_like":["debian"],"os_version":"24.04"},"language":2,"v":1}"#
    );

    #[test]
    fn stored_sample_is_read_whole() {
        let record = FactsRecord::decode(SAMPLE.as_bytes()).unwrap();
        assert_eq!(record.facts.to_json(), SAMPLE.parse::<Json>().unwrap()["facts"]);
        let values = record.facts.values();
        assert_eq!((record.language, values.len()), (2, 10));
        assert_eq!(values["cpus"], Value::Int(8));
        assert_eq!(values["os_like"], Value::List(vec![Value::Str("debian".into())]));
        let newer = SAMPLE.replace(r#""arch""#, r#""gpus":1,"arch""#).replace("2,", r#"2,"x":0,"#);
        assert_eq!(FactsRecord::decode(newer.as_bytes()), Some(record));
    }

    #[test]
    fn foreign_and_oversized_records_are_not_read() {
        let large = format!("{SAMPLE}{}", " ".repeat(RECORD_MAX));
        for text in ["", "[]", r#"{"v":1}"#, r#"{"v":2,"language":2}"#, &large] {
            assert_eq!(FactsRecord::decode(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn malformed_facts_are_skipped() {
        let facts = Facts::from_json(&json!({
            "ip": "::1", "ip6": 6, "os": "a\u{1b}[2J", "kernel": "k".repeat(129), "cpus": "8",
            "memory_mb": -1, "arch": "arm", "os_like": [1, "rhel"],
            "addresses": {"a\n": "192.0.2.1", "b": "none", "c": "192.0.2.3"},
        }));
        let kept = json!({"arch": "arm", "os_like": ["rhel"], "addresses": {"c": "192.0.2.3"}});
        assert_eq!(facts.to_json(), kept);
        assert_eq!(Facts::from_json(&json!([1])), Facts::default());
    }

    #[test]
    fn largest_facts_fit_into_a_record() {
        let text = "\"".repeat(TEXT_MAX);
        let addresses: BTreeMap<_, _> = (0..900).map(|n| (format!("\"{n}"), "::1")).collect();
        let facts = Facts::from_json(&json!({
            "os": text, "os_version": text, "arch": text, "kernel": text, "os_codename": text,
            "os_like": vec![&text; 99], "cpus": i64::MAX, "memory_mb": i64::MAX,
            "ip": "255.255.255.255", "ip6": "ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255",
            "addresses": addresses,
        }));
        let record = FactsRecord { language: u32::MAX, facts };
        assert_eq!(FactsRecord::decode(&record.encode()), Some(record));
    }

    #[test]
    fn key_names_its_host() {
        let host = HostName::parse("web1").unwrap();
        assert_eq!(key(&host), "/quorate/1/f/web1");
        assert_eq!(host_of(&key(&host)), Some(host));
        for other in ["/quorate/1/f/", "/quorate/1/f/a/b", "/quorate/1/h/web1"] {
            assert_eq!(host_of(other), None, "{other}");
        }
    }
}
