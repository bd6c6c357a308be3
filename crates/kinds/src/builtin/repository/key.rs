//! Gets the key of a package source, and checks it against its digest and its fingerprints.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use thiserror::Error;
use ureq::http::Uri;

use super::openpgp::{self, NotAKey, PublicKey};
use crate::kind::Context;
use crate::kind::fields::Reader;
use crate::ledger::digest;
use crate::shared::http::download::{Capped, parse_digest, parse_url, receive};
use quorate_machine::directory;
use quorate_machine::os_error::reason;
use quorate_machine::resource_state::{state_file, write_state};

/// Even a whole keyring of a distribution is much smaller.
const KEY_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Error)]
pub(super) enum KeyError {
    #[error("the key {0}")]
    Format(#[from] NotAKey),
    #[error("the key has the digest {0}; check it and `sha256`")]
    Digest(String),
    #[error("`fingerprint` does not list the key {0}; compare that with the vendor's")]
    Fingerprint(String),
    #[error("cannot read the key {}: {}; check `key_file`", path.display(), reason(error))]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("cannot get the key from `key_url`: {}", reason(.0))]
    Download(#[from] io::Error),
}

#[derive(Clone, Debug)]
enum KeyOrigin {
    Text(String),
    File(PathBuf),
    Url(Uri),
}

/// The content of a key's file, which has the declared digest and fingerprints.
pub(super) struct Key {
    pub(super) armored: String,
    file: Vec<u8>,
    keys: Vec<PublicKey>,
}

impl Key {
    /// When its keys and subkeys expire, since 1970.
    pub(super) fn expiries_ms(&self) -> Vec<u64> {
        self.keys.iter().flat_map(PublicKey::expiries_ms).flatten().collect()
    }

    /// Whether all of its primary keys have expired.
    pub(super) fn has_expired(&self, now_ms: u64) -> bool {
        self.keys.iter().all(|key| matches!(key.expiries_ms()[..], [Some(at), ..] if at <= now_ms))
    }
}

/// The declared key of a source.
#[derive(Clone, Debug)]
pub(super) struct SourceKey {
    origin: KeyOrigin,
    sha256: Option<String>,
    fingerprints: Vec<String>,
}

impl SourceKey {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let sha256 = reader.text("sha256").map(parse_digest);
        if sha256 == Some(None) {
            let message = "`sha256` must have 64 hexadecimal digits".to_owned();
            reader.refuse("sha256", message, "use the output of `sha256sum FILE`");
        }
        let fingerprints = read_fingerprints(reader);

        let origin = match reader.at_most_one(&["key", "key_file", "key_url"]) {
            Some("key") => KeyOrigin::Text(reader.owned("key")?),
            Some("key_file") => KeyOrigin::File(reader.absolute("key_file")?),
            Some(_) => KeyOrigin::Url(read_url(reader)?),
            None => {
                reader.need(&["sha256", "fingerprint"], "key_url");
                return None;
            }
        };

        let key = SourceKey { origin, sha256: sha256.flatten(), fingerprints };
        if let KeyOrigin::Text(text) = &key.origin
            && let Err(error) = key.verified(text.as_bytes())
        {
            reader.refuse(
                "key",
                error.to_string(),
                "paste the whole key, or use `key_file` or `key_url`",
            );
        }
        Some(key)
    }

    pub(super) fn file(&self) -> Option<&Path> {
        if let KeyOrigin::File(path) = &self.origin { Some(path) } else { None }
    }

    /// The key, unless it has yet to be downloaded. This blocks.
    pub(super) fn known(&self, cx: &Context) -> Result<Option<Key>, KeyError> {
        match &self.origin {
            KeyOrigin::Text(text) => self.verified(text.as_bytes()).map(Some),
            KeyOrigin::Url(url) => {
                let copy = std::fs::read(self.path_of_copy(url, cx)).unwrap_or_default();
                Ok(self.verified(&copy).ok())
            }
            KeyOrigin::File(path) => {
                let mut bytes = Vec::new();
                let read = directory::file(path)
                    .and_then(|file| file.take(KEY_BYTES_MAX).read_to_end(&mut bytes));
                read.map_err(|error| KeyError::Unreadable { path: path.clone(), error })?;
                self.verified(&bytes).map(Some)
            }
        }
    }

    /// `None` if the key has no URL. This blocks.
    pub(super) fn download(&self, cx: &Context) -> Option<Result<Key, KeyError>> {
        let KeyOrigin::Url(url) = &self.origin else { return None };
        let mut download =
            Capped { to: Vec::new(), room: KEY_BYTES_MAX, refusal: "it is larger than 1 MiB" };
        let received = receive(url, &mut download, &cx.cancel).map_err(KeyError::from);
        Some(received.and_then(|_| self.verified(&download.to)))
    }

    /// Keeps a copy of a downloaded key in the state directory, for repairs. This blocks.
    pub(super) fn keep_download(&self, key: &Key, cx: &Context) -> Result<(), String> {
        let KeyOrigin::Url(url) = &self.origin else { return Ok(()) };
        let copy = self.path_of_copy(url, cx);
        if std::fs::read(&copy).is_ok_and(|kept| kept == key.file) {
            return Ok(());
        }
        write_state(&copy, &key.file)
    }

    fn path_of_copy(&self, url: &Uri, cx: &Context) -> PathBuf {
        let version = digest(format!("{url} {}", self.fingerprints.join(",")));
        state_file(&cx.state_dir, cx.in_graph.id()).with_added_extension(version)
    }

    /// Each key of the file could sign packages, so each one must be listed.
    fn verified(&self, file: &[u8]) -> Result<Key, KeyError> {
        let keys = openpgp::parse(file)?;
        if self.sha256.as_ref().is_some_and(|wanted| *wanted != digest(file)) {
            return Err(KeyError::Digest(digest(file)));
        }

        let unlisted = keys.iter().find(|key| !self.fingerprints.contains(&key.fingerprint));
        if let Some(key) = unlisted.filter(|_| !self.fingerprints.is_empty()) {
            return Err(KeyError::Fingerprint(key.fingerprint.clone()));
        }
        let armored = keys.iter().map(PublicKey::armored).collect();
        Ok(Key { armored, file: file.to_vec(), keys })
    }
}

fn read_url(reader: &mut Reader<'_>) -> Option<Uri> {
    if reader.text("sha256").or(reader.text("fingerprint")).is_none() {
        let message = "a key from a URL needs `fingerprint` or `sha256`".to_owned();
        reader.refuse("key_url", message, "`gpg --show-keys FILE` prints the fingerprint");
    }

    let url = parse_url(reader.text("key_url")?);
    if url.is_none() {
        let message = "`key_url` is not an HTTP or HTTPS URL".to_owned();
        reader.refuse("key_url", message, "write `https://HOST/PATH`, or use `key_file`");
    }
    url
}

/// Accepts the spaces, the lower case and the `0x` with which vendors publish fingerprints.
fn read_fingerprints(reader: &mut Reader<'_>) -> Vec<String> {
    let Some(text) = reader.text("fingerprint") else { return Vec::new() };
    let digits = String::from_iter(text.split_whitespace()).to_uppercase().replace("0X", "");
    let all = Vec::from_iter(digits.split(',').map(str::to_owned));

    let is_whole = |it: &String| matches!(it.len(), 40 | 64) && hex::decode(it).is_ok();
    if !all.iter().all(is_whole) {
        let message = "a `fingerprint` has 40 or 64 hexadecimal digits".to_owned();
        reader.refuse("fingerprint", message, "write all digits, and a comma between two keys");
    }
    all
}
