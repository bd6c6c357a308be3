//! Sealed fields are export fields that only certain hosts can read. The exporting host seals
//! (encrypts) them, and the collecting hosts open (decrypt) them. A recipient without a public key
//! is left out until it has one.
//!
//! Sealing always gives the same bytes for the same fields and keys. An unchanged export is
//! therefore not written again.
//!
//! The ciphertext is bound to these values of the export: host, channel, kind, name, labels,
//! recipients and unencrypted fields. So decryption fails if someone copies the ciphertext into
//! another export. It also fails if someone changes one of these values, for example the
//! unencrypted path of a file.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};

use super::publish::wanted::{Sealing, WantedExport};
use super::records::keys;
use super::records::record::{
    About, HOSTS_MAX, SEALED, Seal, Sealed, digest_of, fields_json, fields_of, shown,
};
use super::{Address, Export, ReasonCode};
use quorate_base::ident::{HostName, counted};
use quorate_base::seal::{PrivateKey, PublicKey, SealedData};
use quorate_base::spec::{Fields, HostSelector, Value};
use quorate_base::store::{Change, Entry, Snapshot};
use quorate_kinds::kind;
use quorate_template::matching::ThisHost;

/// A fixed text that is part of the AEAD associated data of every ciphertext. A ciphertext that was
/// made for another purpose therefore fails to decrypt.
const PURPOSE: &str = "quorate sealed fields 1";
/// Sealed data is padded to a multiple of this many bytes, to hide the length of a password.
const PAD: usize = 256;
/// The format version of published keys.
const VERSION: u64 = 1;

/// The public keys of all hosts. Each key comes with the store revision at which it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys(BTreeMap<HostName, (PublicKey, i64)>);

/// The format of a published key.
#[derive(Serialize, Deserialize)]
struct Shown {
    v: u64,
    key: String,
}

/// Encodes a public key for the store.
pub fn encode(key: &PublicKey) -> Vec<u8> {
    let shown = Shown { v: VERSION, key: key.to_string() };
    serde_json::to_vec(&shown).expect("strings and numbers always serialize to JSON")
}

/// Decodes a public key from the store. Returns `None` if the format is invalid or unknown.
pub fn decode(bytes: &[u8]) -> Option<PublicKey> {
    let shown: Shown = serde_json::from_slice(bytes).ok()?;
    (shown.v == VERSION).then(|| PublicKey::parse(&shown.key)).flatten()
}

impl Keys {
    /// Reads the hosts' public keys from a snapshot of the store.
    pub fn of(snapshot: Snapshot) -> Self {
        let mut keys = Keys::default();
        snapshot.entries.into_iter().for_each(|entry| keys.put(entry));
        keys
    }

    /// Keeps only the public key of `host`. Use this after a read by prefix, which can return other
    /// hosts too: the prefix for `web1` also matches `web10`.
    #[must_use]
    pub fn only(mut self, host: &HostName) -> Self {
        self.0.retain(|name, _| name == host);
        self
    }

    /// Updates the keys from changes that were read from the store.
    pub fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Put(entry) => self.put(entry),
                Change::Delete { key } => {
                    keys::seal_key_of(&key).and_then(|host| self.0.remove(&host));
                }
            }
        }
    }

    fn put(&mut self, entry: Entry) {
        let Some(host) = keys::seal_key_of(&entry.key) else { return };
        match decode(&entry.value) {
            Some(key) => drop(self.0.insert(host, (key, entry.revision))),
            None => drop(self.0.remove(&host)),
        }
    }

    /// The public key of a host. The parameter `since` is the store revision at which etcd
    /// authentication was enabled, or `None` if authentication is off. A key that was written
    /// before that revision is ignored, because any client could have written it.
    pub fn get(&self, host: &HostName, since: Option<i64>) -> Option<&PublicKey> {
        let (key, revision) = self.0.get(host)?;
        since.is_none_or(|since| *revision >= since).then_some(key)
    }
}

/// Seals (encrypts) the secret fields in the exports of one host.
#[derive(Clone, Copy, Debug)]
pub struct Sealer<'a> {
    /// The exporting host.
    pub host: &'a HostName,
    /// The private key of the exporting host.
    pub key: &'a PrivateKey,
    /// The public keys of the other hosts.
    pub keys: &'a Keys,
    /// The store revision at which etcd authentication was enabled. A public key in `keys` is
    /// ignored if it was written before this revision.
    pub since: Option<i64>,
    /// The decommissioned hosts. Nothing is sealed for them, even if `to` still names them.
    pub removed: &'a BTreeSet<HostName>,
}

impl Sealer<'_> {
    /// Encrypts the fields named in the export's `seal` list. If this fails, the returned export
    /// omits those fields and has the reason in [`Sealing::Waits`].
    pub fn seal(&self, export: &WantedExport) -> WantedExport {
        match &export.sealing {
            Sealing::Wanted(names) => self.sealed(export, names).unwrap_or_else(|why| {
                let id = shown(&export.address(self.host).id().to_string());
                let why = format!("XE06 {id} is not published: {why}");
                WantedExport { sealing: Sealing::Waits(why), ..without(export, names) }
            }),
            _ => export.clone(),
        }
    }

    fn sealed(
        &self,
        export: &WantedExport,
        names: &BTreeSet<String>,
    ) -> Result<WantedExport, String> {
        let (mut recipients, mut missing) = self.recipients(&export.to)?;
        let mut sealed = without(export, names);
        let context = context(&export.address(self.host), &sealed, names);
        let mut secret = export.fields.clone();
        secret.retain(|name, _| names.contains(name));
        let mut plain = fields_json(&secret);
        plain.resize(plain.len().next_multiple_of(PAD), b' ');
        let SealedData { keys, bytes } = loop {
            if recipients.is_empty() {
                return Err(without_keys(&missing));
            }
            match self.key.seal(&context, &plain, &recipients) {
                Ok(data) => break data,
                // A key that is no valid point counts as none.
                Err(host) => {
                    recipients.remove(&host);
                    missing.insert(shown(&host));
                }
            }
        };
        if !missing.is_empty() {
            let id = shown(&export.address(self.host).id().to_string());
            let why = without_keys(&missing);
            sealed.left_out = Some(format!("XE06 {id} reaches only the other hosts: {why}"));
        }
        let keys = keys
            .into_iter()
            .map(|(host, key)| (host, BASE64.encode(key)))
            .collect::<BTreeMap<_, _>>();
        sealed.fields.insert(SEALED, Value::Str(BASE64.encode(bytes)));
        sealed.sealing = Sealing::Done(Seal { fields: names.clone(), keys });
        Ok(sealed)
    }

    /// Returns the public key of `host`. The exporting host's own key is available even before it
    /// is published.
    fn key_of(&self, host: &HostName) -> Option<PublicKey> {
        match host == self.host {
            true => Some(self.key.public()),
            false => self.keys.get(host, self.since).copied(),
        }
    }

    /// Returns the recipients with their keys, and the names of those that have none.
    fn recipients(
        &self,
        to: &HostSelector,
    ) -> Result<(BTreeMap<String, PublicKey>, BTreeSet<String>), String> {
        let HostSelector::Names(names) = to else {
            return Err("an encrypted export needs host names in `to`, not labels".to_owned());
        };
        let (mut found, mut missing) = (BTreeMap::new(), BTreeSet::new());
        for name in names {
            let host = HostName::parse(name).ok();
            if host.as_ref().is_some_and(|host| self.removed.contains(host)) {
                continue;
            }
            match host.and_then(|host| self.key_of(&host)) {
                Some(key) => drop(found.insert(name.clone(), key)),
                None => drop(missing.insert(shown(name))),
            }
        }
        match found.len() + missing.len() {
            0 if !names.is_empty() => Err("all hosts in `to` were removed".to_owned()),
            1..=HOSTS_MAX => Ok((found, missing)),
            hosts => Err(format!(
                "`to` lists {hosts} hosts; an encrypted export must have 1 to {HOSTS_MAX} \
                 recipients"
            )),
        }
    }
}

fn without_keys(hosts: &BTreeSet<String>) -> String {
    let names = quorate_base::ident::listed(hosts.iter().cloned());
    match hosts.len() {
        1 => format!("its recipient {names} has no public key yet"),
        _ => format!("its recipients {names} have no public keys yet"),
    }
}

/// Returns a copy of `export` without the fields listed in `names`.
fn without(export: &WantedExport, names: &BTreeSet<String>) -> WantedExport {
    let mut open = export.clone();
    open.fields.retain(|name, _| !names.contains(name));
    open
}

/// Builds the associated data for the AEAD cipher. This data covers the export's address (channel,
/// kind, host and name) and its unencrypted content.
fn context(address: &Address, open: &WantedExport, names: &BTreeSet<String>) -> Vec<u8> {
    bound(address, &open.fields, names, About { labels: &open.labels, to: &open.to, seal: None })
}

fn bound(address: &Address, open: &Fields, names: &BTreeSet<String>, about: About<'_>) -> Vec<u8> {
    let Address { channel, kind, from, name } = address;
    let said = digest_of(open, about);
    serde_json::to_vec(&(PURPOSE, channel, kind, from.as_str(), name, names, said))
        .expect("texts are JSON")
}

/// Decrypts the sealed fields of an export with this host's private key. Returns all fields, or the
/// reason why the host cannot decrypt them.
pub fn open(
    export: &Export,
    sealed: &Sealed,
    me: &ThisHost,
) -> Result<Fields, (ReasonCode, String)> {
    let seal = &sealed.seal;
    let unsealable = |name: &&String| {
        let kind = kind::find(&export.address.kind);
        kind.is_some_and(|kind| !kind.sealable().contains(&name.as_str()))
    };
    if let Some(name) = seal.fields.iter().find(unsealable) {
        let text =
            format!("its field `{}` is encrypted, but this field must be plain text", shown(name));
        return Err((ReasonCode::Xc07, text));
    }
    let ignored = |why: String| (ReasonCode::Xc13, why);
    let Some(lock) = seal.keys.get(me.host.as_str()) else {
        let others = counted(seal.keys.len(), "other host");
        return Err(ignored(format!("it is encrypted for {others}, but not for this host")));
    };
    let Some(key) = &me.key else {
        return Err(ignored("this host has no key to decrypt it".to_owned()));
    };
    let about = About { labels: &export.labels, to: &export.to, seal: None };
    let context = bound(&export.address, &sealed.open, &seal.fields, about);
    let opened = BASE64
        .decode(lock)
        .ok()
        .zip(BASE64.decode(&sealed.bytes).ok())
        .and_then(|(lock, bytes)| key.open(&context, me.host.as_str(), &lock, &bytes));
    let Some(opened) = opened else {
        let text = format!("the key of {} cannot decrypt it", me.host);
        return Err(ignored(text));
    };
    let secret = fields_of(&opened)
        .filter(|secret| secret.keys().eq(seal.fields.iter().map(String::as_str)));
    let Some(secret) = secret else {
        return Err((
            ReasonCode::Xc07,
            "its encrypted part does not contain the expected fields".to_owned(),
        ));
    };
    let mut all = sealed.open.clone();
    all.extend(secret);
    Ok(all)
}

#[cfg(test)]
mod tests;
