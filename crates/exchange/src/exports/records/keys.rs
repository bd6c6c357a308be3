//! Builds and parses the store keys for the exchange of exports between hosts.
//!
//! - `x/CHANNEL/KIND/FROM/NAME` holds one export of the host `FROM`.
//! - `xb/FROM/SHA256/NNNN` holds one piece of a large export's fields.
//! - `xo/FROM` holds a summary of the host's exports.
//! - `s/FROM` shows that the host is online.
//! - `s/FROM/DURATION` expires when the host has been offline for that duration.
//! - `s/FROM/lock`, `lock-wait`, `lock-pass` and `services` belong to [`crate::locks`].
//! - `sk/HOST` holds the host's public encryption key.
//! - `conv/HOST` says whether the host has converged.
//! - `h/HOST` holds the host's labels and other settings made by operators.
//! - `optional-digests` exists while a host may report its convergence without a digest.
//!
//! Keys in any other format are ignored.

use super::record::Life;
use crate::exports::{Address, ExportTopic};
use quorate_base::ident::{HostName, decode_segment, encode_segment};
use quorate_base::store::{PREFIX, host_settings};

/// The key segment for export records. In a key, it comes directly after [`PREFIX`], as in
/// `/quorate/1/x/`.
const RECORD: &str = "x";
/// The first segment of the key `xo/HOST`. The record under this key summarises the host's exports.
const PUBLISHER: &str = "xo";
/// The key segment for presence records. A presence record shows that a host is online.
const PRESENCE: &str = "s";
/// The key segment for export fields that are too large to fit into the export's record. Such
/// separately stored fields are called a body.
const BODY: &str = "xb";
/// The key segment for convergence records. In such a record, a host reports whether it has
/// converged.
const CONVERGENCE: &str = "conv";
/// The first segment of `sk/HOST`, where the store keeps the host's public encryption key.
const SEAL: &str = "sk";

/// A parsed store key. Each variant is one kind of record that hosts use to exchange exports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// A record of one export.
    Record(Address),
    /// A host's publisher record, which summarises the host's exports.
    Publisher(HostName),
    /// The presence record of a host.
    Presence(HostName),
    /// A key that expires when the host has been offline for the given number of seconds. For
    /// example, an export with a lifetime of 60 seconds stays valid until the 60-second key
    /// expires.
    Lifetime(HostName, u64),
    /// The settings that operators have given a host, such as its labels.
    Host(HostName),
}

/// The key prefix for all exports with the given channel and kind, whichever host published them.
pub fn slot_prefix(slot: &ExportTopic) -> String {
    let [channel, kind] = [&slot.channel, &slot.kind].map(|part| encode_segment(part));
    format!("{PREFIX}{RECORD}/{channel}/{kind}/")
}

/// The key prefix for one host's exports in one topic (channel and kind).
pub fn own_prefix(slot: &ExportTopic, from: &HostName) -> String {
    format!("{}{}/", slot_prefix(slot), encode_segment(from.as_str()))
}

/// The key prefix of all export records.
pub fn records_prefix() -> String {
    format!("{PREFIX}{RECORD}/")
}

/// The prefix of all publisher records. Each of these records summarises one host's exports.
pub fn publishers_prefix() -> String {
    format!("{PREFIX}{PUBLISHER}/")
}

/// The key that expires when the host has been offline for the given number of seconds.
pub fn lifetime(host: &HostName, seconds: u64) -> String {
    format!("{}/{}", presence(host), Life::For(seconds))
}

/// The prefix of all bodies (separately stored large fields) of a host.
pub fn bodies_prefix(from: &HostName) -> String {
    format!("{PREFIX}{BODY}/{}/", encode_segment(from.as_str()))
}

/// Returns the store key for one piece of a body. A body holds the fields of a large export, split
/// into pieces. `digest` is the hash of all pieces together, in the form `sha256:HEX`.
pub fn chunk(from: &HostName, digest: &str, number: usize) -> String {
    let digits = digest.trim_prefix("sha256:");
    format!("{}{}/{number:04}", bodies_prefix(from), encode_segment(digits))
}

/// The inverse of [`chunk`]: extracts the digest and the piece number from a key. The key must name
/// a piece from the given host. For any other key, returns `None`.
pub fn chunk_of(from: &HostName, key: &str) -> Option<(String, usize)> {
    let (digits, number) = key.strip_prefix(&bodies_prefix(from))?.split_once('/')?;
    let found = (format!("sha256:{}", decode_segment(digits)?), number.parse().ok()?);
    (chunk(from, &found.0, found.1) == key).then_some(found)
}

/// The common prefix of export records (`x/`), publisher records (`xo/`) and separately stored
/// large fields (`xb/`). A single etcd watch on this prefix covers all three. The watch receives
/// the changes in the order in which they were written.
pub fn exports_prefix() -> String {
    format!("{PREFIX}{RECORD}")
}

/// The prefix of all presence records.
pub fn presence_prefix() -> String {
    format!("{PREFIX}{PRESENCE}/")
}

/// The key of an export record.
pub fn record(address: &Address) -> String {
    let Address { channel, kind, from, name } = address;
    let [channel, kind, from, name] = [channel, kind, from.as_str(), name].map(encode_segment);
    format!("{PREFIX}{RECORD}/{channel}/{kind}/{from}/{name}")
}

/// The key of a host's publisher record, which summarises the host's exports.
pub fn publisher(host: &HostName) -> String {
    format!("{PREFIX}{PUBLISHER}/{}", encode_segment(host.as_str()))
}

/// The key of a host's presence record.
pub fn presence(host: &HostName) -> String {
    format!("{PREFIX}{PRESENCE}/{}", encode_segment(host.as_str()))
}

/// The prefix of the keys under which hosts report whether they have converged.
pub fn convergence_prefix() -> String {
    format!("{PREFIX}{CONVERGENCE}/")
}

/// The key under which a host reports whether it has converged.
pub fn convergence(from: &HostName) -> String {
    format!("{PREFIX}{CONVERGENCE}/{}", encode_segment(from.as_str()))
}

/// The inverse of [`convergence`]: extracts the host name from a key.
pub fn convergence_of(key: &str) -> Option<HostName> {
    host(key.strip_prefix(PREFIX)?.strip_prefix(CONVERGENCE)?.strip_prefix('/')?)
}

/// The prefix under which all hosts publish their public encryption keys.
pub fn seal_keys_prefix() -> String {
    format!("{PREFIX}{SEAL}/")
}

/// The store key under which a host publishes its public encryption key.
pub fn seal_key(host: &HostName) -> String {
    format!("{PREFIX}{SEAL}/{}", encode_segment(host.as_str()))
}

/// The inverse of [`seal_key`]: extracts the host name from a store key.
pub fn seal_key_of(key: &str) -> Option<HostName> {
    let found = host(key.strip_prefix(&seal_keys_prefix())?)?;
    (seal_key(&found) == key).then_some(found)
}

/// Parses a full key. Returns `None` if it does not belong to the exchange or is not in a format
/// that this module writes.
pub fn parse(key: &str) -> Option<Key> {
    let parts: Vec<&str> = key.strip_prefix(PREFIX)?.split('/').collect();
    match parts[..] {
        [RECORD, channel, kind, from, name] => Some(Key::Record(Address {
            channel: filled(channel)?,
            kind: filled(kind)?,
            from: host(from)?,
            name: filled(name)?,
        })),
        [PUBLISHER, from] => Some(Key::Publisher(host(from)?)),
        [PRESENCE, from] => Some(Key::Presence(host(from)?)),
        [PRESENCE, from, duration] => match Life::parse(duration)? {
            life @ Life::For(seconds) if life.to_string() == duration => {
                Some(Key::Lifetime(host(from)?, seconds))
            }
            _ => None,
        },
        [host_settings::SEGMENT, name] => Some(Key::Host(host(name)?)),
        _ => None,
    }
}

fn filled(segment: &str) -> Option<String> {
    decode_segment(segment).filter(|text| !text.is_empty())
}

fn host(segment: &str) -> Option<HostName> {
    HostName::parse(&decode_segment(segment)?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn address(channel: &str, kind: &str, from: &str, name: &str) -> Address {
        Address {
            channel: channel.into(),
            kind: kind.into(),
            from: HostName::parse(from).unwrap(),
            name: name.into(),
        }
    }

    #[test]
    fn name_with_slash_is_one_segment_of_its_key() {
        let address = address("default", "file", "h1", "/tmp/x");
        assert_eq!(record(&address), "/quorate/1/x/default/file/h1/%2Ftmp%2Fx");
        assert_eq!(parse(&record(&address)), Some(Key::Record(address)));
    }

    #[test]
    fn malformed_keys_are_ignored() {
        for key in [
            "",
            "/quorate/1/",
            "/quorate/1/x",
            "/quorate/1/x/default/file/h1",
            "/quorate/1/x/default/file/h1/",
            "/quorate/1/x/default/file/h1/a/b",
            "/quorate/1/x/default/file/-h1/a",
            "/quorate/1/x/default/file/h1/%2fa",
            "/quorate/1/xb/h1",
            "/quorate/1/xo/h1/x",
            "/quorate/1/s/h1/600s",
            "/quorate/1/s/h1/session",
            "/quorate/1/s/h1/1s",
            "/quorate/1/h/",
            "/quorate/2/s/h1",
            "/mgmt/s/h1",
        ] {
            assert_eq!(parse(key), None, "{key:?}");
        }
    }

    #[test]
    fn part_of_large_field_is_found_only_below_its_host() {
        let [h1, h10] = ["h1", "h10"].map(|name| HostName::parse(name).unwrap());
        let key = chunk(&h1, "sha256:00ff", 7);
        assert_eq!(key, "/quorate/1/xb/h1/00ff/0007");
        assert_eq!(chunk_of(&h1, &key), Some(("sha256:00ff".to_owned(), 7)));
        assert_eq!(chunk_of(&h10, &key), None);
        assert_eq!(chunk_of(&h1, "/quorate/1/xb/h1/00ff/7"), None);
        assert_eq!(parse(&key), None);
    }

    #[test]
    fn records_and_publishers_share_one_prefix() {
        let host = HostName::parse("h1").unwrap();
        assert!(publisher(&host).starts_with(&exports_prefix()));
        assert!(record(&address("c", "file", "h1", "a")).starts_with(&exports_prefix()));
        assert!(!presence(&host).starts_with(&exports_prefix()));
        assert!(presence(&host).starts_with(&presence_prefix()));
    }

    proptest! {
        #[test]
        fn key_is_parsed_as_written(
            channel in "\\PC{1,8}", kind in "\\PC{1,8}", from in "[a-z0-9][a-zA-Z0-9_.-]{0,20}",
            name in "(?s).{1,60}",
        ) {
            let address = address(&channel, &kind, &from, &name);
            let host = address.from.clone();
            prop_assert_eq!(parse(&record(&address)), Some(Key::Record(address)));
            prop_assert_eq!(parse(&publisher(&host)), Some(Key::Publisher(host.clone())));
            prop_assert_eq!(parse(&presence(&host)), Some(Key::Presence(host.clone())));
            prop_assert_eq!(parse(&host_settings::key(&host)), Some(Key::Host(host.clone())));
            for seconds in [10, 90, 600, 7_200, 86_400] {
                let wanted = Some(Key::Lifetime(host.clone(), seconds));
                prop_assert_eq!(parse(&lifetime(&host, seconds)), wanted);
            }
        }

        #[test]
        fn parsed_key_is_written_the_same(
            tail in "(x|xo|s)(/[a-z%2F.~-]{0,6}){0,5}",
        ) {
            let key = format!("{PREFIX}{tail}");
            match parse(&key) {
                Some(Key::Record(address)) => prop_assert_eq!(record(&address), key),
                Some(Key::Publisher(host)) => prop_assert_eq!(publisher(&host), key),
                Some(Key::Presence(host)) => prop_assert_eq!(presence(&host), key),
                Some(Key::Lifetime(host, s)) => prop_assert_eq!(lifetime(&host, s), key),
                Some(Key::Host(host)) => prop_assert_eq!(host_settings::key(&host), key),
                None => {}
            }
        }
    }
}
