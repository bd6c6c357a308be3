//! Feeds arbitrary bytes to the decoders for values in the store:
//! - the record of an export
//! - the body of an export
//! - the publisher record of a host
//! - the presence record of a host
//! - the export policy
//! - a deploy
//!
//! The same bytes go to the readers of the saved exports and guards.
//!
//! Invalid bytes must be rejected with a reason. A decoded value must survive a round trip. This
//! fuzz target recomputes the record's digest, because almost every input would otherwise fail the
//! digest check.

#![no_main]

use libfuzzer_sys::fuzz_target;
use quorate_base::spec::Fields;
use quorate_exchange::deploys::{DeployRecord, Directory};
use quorate_exchange::exports::collector::SavedGuards;
use quorate_exchange::exports::records::host::{Presence, Publisher};
use quorate_exchange::exports::records::record::{
    About, Body, Decoded, Record, content_of, decode, decode_any, digest_of, encode, encode_apart,
};
use quorate_exchange::exports::working_set::saved;
use quorate_exchange::exports::{Content, Policy, sealing};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};

fuzz_target!(|bytes: &[u8]| {
    let _ = (Publisher::decode(bytes), Presence::decode(bytes), Policy::decode(bytes).judge());
    let _ = sealing::decode(bytes)
        .map(|key| assert_eq!(sealing::decode(&sealing::encode(&key)), Some(key)));
    read(bytes);
    drop(saved::read(bytes));
    if let Some(guards) = SavedGuards::decode(bytes, Default::default()) {
        let again = SavedGuards::decode(&guards.encode(Default::default()), Default::default());
        assert_eq!(again, Some(guards));
    }
    if let Some(record) = DeployRecord::decode(bytes) {
        assert_eq!(DeployRecord::decode(&record.encode()), Some(record));
    }
    if let Ok(directory) = Directory::decode(bytes.to_vec()) {
        for path in directory.paths() {
            assert!(path.split('/').all(|part| !["", ".."].contains(&part)), "{path}");
            assert!(directory.input(path).is_some(), "{path}");
        }
    }
    if let Some(mended) = mended(bytes) {
        read(&mended);
    }
    if let Content::Fields(fields) = body(bytes) {
        apart(&fields);
    }
});

/// Decodes these bytes as the body of a record.
fn body(bytes: &[u8]) -> Content {
    let mut digest = "sha256:".to_owned();
    for byte in Sha256::digest(bytes) {
        digest.push_str(&format!("{byte:02x}"));
    }
    content_of(&Body { digest, size: bytes.len() }, bytes)
}

/// Returns the record in `bytes` with its digest recomputed, so that it passes the digest check.
fn mended(bytes: &[u8]) -> Option<Vec<u8>> {
    let Ok(Json::Object(mut map)) = serde_json::from_slice(bytes) else { return None };
    let fields = serde_json::to_vec(map.get("fields")?).ok()?;
    let Content::Fields(fields) = body(&fields) else { return None };
    let Decoded { labels, to, seal, .. } = decode("file", bytes);
    let about = About { labels: &labels, to: &to, seal: seal.as_ref() };
    map.insert("digest".to_owned(), digest_of(&fields, about).into());
    serde_json::to_vec(&map).ok()
}

/// Reads a record, writes it and reads it again.
fn read(bytes: &[u8]) {
    let decoded = decode("file", bytes);
    assert_eq!(decode("file", bytes), decoded);
    let fields = match &decoded.content {
        Content::Fields(fields) => fields.clone(),
        Content::Sealed(sealed) => sealed.fields(),
        Content::Unknown(_) | Content::Broken(_) => return,
    };
    let record = Record {
        generation: decoded.generation,
        session: decoded.at.map_or_default(|at| format!("s@{at}")),
        life: decoded.life,
        fields,
        labels: decoded.labels.clone(),
        to: decoded.to.clone(),
        seal: decoded.seal.clone(),
    };
    // Use `decode_any`: the re-encoded record may exceed the size that a host accepts.
    assert_eq!(decode_any("file", &encode("file", &record)), decoded);
}

/// Encodes an export in two parts: a record, and a separate body that holds the fields. Checks that
/// both parts can be decoded.
fn apart(fields: &Fields) {
    let record = Record {
        generation: 1,
        session: String::new(),
        life: quorate_base::spec::lifetime::Lifetime::Session,
        fields: fields.clone(),
        labels: Default::default(),
        to: quorate_base::spec::HostSelector::everybody(),
        seal: None,
    };
    let (written, body, bytes) = encode_apart("file", &record);
    assert_eq!(decode("file", &written).body, Some(body.clone()));
    assert_eq!(content_of(&body, &bytes), Content::Fields(fields.clone()));
}
