//! The secrets of a deploy. Each is encrypted for the hosts that may read it, its readers. All
//! secrets together are one more file of the deploy.
//!
//! That file changes whenever the hosts do. So a deploy also has a digest of the user's files
//! alone, `files_sha256`, by which the command recognises a version that was rolled back before.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::directory::digest;
use super::{Directory, DirectoryError, SourceFile};
use quorate_base::ident::HostName;
use quorate_base::seal::{PrivateKey, PublicKey};
use quorate_base::secrets::age::SecretFlaw;
use quorate_site::expand::Secret;

/// The path of the file in a deploy.
pub const SEALED_FILE: &str = ".quorate/sealed.json";

/// The format version of the file.
const VERSION: u32 = 1;

/// The sealed secrets, by the path of their age file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    v: u32,
    secrets: BTreeMap<String, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The SHA-256 of the age file.
    sha256: String,
    readers: BTreeMap<String, Reader>,
    /// The encrypted text, in Base64.
    data: String,
    /// The keys of a secret that holds a map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outline: Option<serde_json::Value>,
    /// Lets a later deploy check its templates without the age key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    flaw: Option<SecretFlaw>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reader {
    /// The host's public key.
    public: String,
    /// The key of `data`, encrypted for this host, in Base64.
    key: String,
}

/// A secret with the public keys of the hosts that may read it.
#[derive(Clone, Debug)]
pub struct Wanted {
    /// The secret.
    pub secret: Secret,
    /// The readers.
    pub readers: BTreeMap<HostName, PublicKey>,
}

impl Default for Sealed {
    fn default() -> Self {
        Sealed { v: VERSION, secrets: BTreeMap::new() }
    }
}

/// Ties a ciphertext to its age file, so that it cannot stand in for another secret.
fn context(path: &str, sha256: &str) -> Vec<u8> {
    format!("deploy secret\0{path}\0{sha256}").into_bytes()
}

impl Sealed {
    /// Reads the secrets of a deploy. A missing or unreadable file has none.
    pub fn of(directory: &Directory) -> Self {
        directory.read(SEALED_FILE).map(Sealed::decode).unwrap_or_default()
    }

    /// Bytes in another format have no secrets.
    pub fn decode(bytes: &[u8]) -> Self {
        let read = serde_json::from_slice(bytes).ok();
        read.filter(|sealed: &Sealed| sealed.v == VERSION).unwrap_or_default()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts, so encoding cannot fail")
    }

    /// Whether any secret is not sealed for this host.
    pub fn lacks_reader(&self, host: &HostName) -> bool {
        self.secrets.values().any(|entry| !entry.readers.contains_key(host.as_str()))
    }

    /// Takes the secrets that only `other` has sealed for this host, if their age files are equal.
    pub fn borrow(&mut self, other: &Sealed, host: &HostName) {
        let has_host = |entry: &Entry| entry.readers.contains_key(host.as_str());
        for (path, own) in self.secrets.iter_mut().filter(|(_, own)| !has_host(own)) {
            if let Some(found) = other.secrets.get(path)
                && found.sha256 == own.sha256
                && has_host(found)
            {
                *own = found.clone();
            }
        }
    }

    /// The key of this host for which a secret is sealed.
    pub fn key_of(&self, path: &str, host: &HostName) -> Option<PublicKey> {
        PublicKey::parse(&self.secrets.get(path)?.readers.get(host.as_str())?.public)
    }

    /// Returns the directory with these secrets, in place of any that it has.
    ///
    /// # Errors
    /// The directory becomes too large.
    pub fn add_to(&self, directory: &Directory) -> Result<Directory, DirectoryError> {
        let file = |path: &str| SourceFile {
            path: path.to_owned(),
            executable: directory.is_executable(path),
            bytes: directory.read(path).unwrap_or_default().to_vec(),
        };
        let others = directory.paths().filter(|path| *path != SEALED_FILE).map(file);
        let bytes = self.encode();
        let own = SourceFile { path: SEALED_FILE.to_owned(), executable: false, bytes };
        let files = others.chain((!self.secrets.is_empty()).then_some(own)).collect();
        Directory::with_private_files(files, &|path| directory.mode(path) & 0o004 == 0)
    }

    /// Decrypts the secrets that were sealed for this host and this key.
    pub fn open(&self, host: &HostName, key: &PrivateKey) -> BTreeMap<String, String> {
        let open = |(path, entry): (&String, &Entry)| {
            let own = STANDARD.decode(&entry.readers.get(host.as_str())?.key).ok()?;
            let data = STANDARD.decode(&entry.data).ok()?;
            let text = key.open(&context(path, &entry.sha256), host.as_str(), &own, &data)?;
            Some((path.clone(), String::from_utf8(text.to_vec()).ok()?))
        };
        self.secrets.iter().filter_map(open).collect::<BTreeMap<_, _>>()
    }

    /// The keys of a secret that holds a map, if they are stored for this version of its file.
    pub fn outline(&self, secret: &Secret) -> Option<&serde_json::Value> {
        let entry = self.secrets.get(&secret.path)?;
        entry.outline.as_ref().filter(|_| entry.sha256 == digest(&secret.encrypted))
    }

    /// Stores the keys of a sealed secret.
    pub fn set_outline(&mut self, secret: &Secret, outline: serde_json::Value) {
        if let Some(entry) = self.secrets.get_mut(&secret.path) {
            entry.outline = Some(outline);
        }
    }

    /// The hosts that can read any secret, each with the key for which it is sealed.
    pub fn keys(&self) -> BTreeMap<HostName, PublicKey> {
        let readers = self.secrets.values().flat_map(|entry| &entry.readers);
        readers
            .filter_map(|(name, it)| HostName::parse(name).ok().zip(PublicKey::parse(&it.public)))
            .collect::<BTreeMap<_, _>>()
    }

    /// The digest that a directory has without its sealed secrets.
    pub fn files_sha256(directory: &Directory) -> String {
        let without =
            directory.read(SEALED_FILE).and_then(|_| Sealed::default().add_to(directory).ok());
        without.as_ref().unwrap_or(directory).sha256().to_owned()
    }

    /// The readers of `wanted` that cannot read this secret so far.
    pub fn new_readers<'w>(&self, wanted: &'w Wanted) -> Vec<&'w HostName> {
        let known = self.secrets.get(&wanted.secret.path).map(|entry| &entry.readers);
        let is_new = |(host, key): &(&HostName, &PublicKey)| {
            let reader = known.and_then(|readers| readers.get(host.as_str()));
            reader.is_none_or(|reader| reader.public != key.to_string())
        };
        wanted.readers.iter().filter(is_new).map(|(host, _)| host).collect()
    }

    /// Takes a secret from an earlier deploy. Returns false if its age file has changed, or if it
    /// has a new reader.
    pub fn copy(&mut self, earlier: &Sealed, wanted: &Wanted) -> bool {
        let (path, sha256) = (&wanted.secret.path, digest(&wanted.secret.encrypted));
        let entry = earlier.secrets.get(path).filter(|entry| entry.sha256 == sha256);
        let Some(mut entry) = entry.filter(|_| earlier.new_readers(wanted).is_empty()).cloned()
        else {
            return false;
        };
        entry.readers.retain(|name, _| {
            HostName::parse(name).is_ok_and(|it| wanted.readers.contains_key(&it))
        });
        self.secrets.insert(path.clone(), entry);
        true
    }

    pub fn flaw_of(&self, secret: &Secret) -> Option<SecretFlaw> {
        self.secrets.get(&secret.path)?.flaw
    }

    /// Encrypts the text of a secret for its readers.
    ///
    /// # Errors
    /// The name of a host whose public key is invalid.
    pub fn seal(&mut self, wanted: &Wanted, text: &str, sender: &PrivateKey) -> Result<(), String> {
        let (path, sha256) = (&wanted.secret.path, digest(&wanted.secret.encrypted));
        let hosts = wanted
            .readers
            .iter()
            .map(|(host, key)| (host.to_string(), *key))
            .collect::<BTreeMap<_, _>>();
        let sealed = sender.seal(&context(path, &sha256), text.as_bytes(), &hosts)?;
        let reader = |(host, key): (String, Vec<u8>)| {
            let reader = Reader { public: hosts[&host].to_string(), key: STANDARD.encode(key) };
            (host, reader)
        };
        let readers = sealed.keys.into_iter().map(reader).collect::<BTreeMap<_, _>>();
        let entry = Entry {
            sha256,
            readers,
            data: STANDARD.encode(sealed.bytes),
            outline: None,
            flaw: SecretFlaw::of(text),
        };
        self.secrets.insert(path.clone(), entry);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploys::directory::tests::directory;

    fn key(seed: u8) -> PrivateKey {
        PrivateKey::parse(&format!("x25519-seed:{}", format!("{seed:02x}").repeat(32))).unwrap()
    }

    fn host(number: u8) -> HostName {
        HostName::parse(&format!("h{number}")).unwrap()
    }

    fn wanted(age: &str, readers: &[u8]) -> Wanted {
        let (variable, path, span) = ("pw".into(), "pw.age".into(), Default::default());
        let secret = Secret { variable, path, encrypted: age.as_bytes().into(), span };
        Wanted {
            secret,
            readers: readers.iter().map(|it| (host(*it), key(*it).public())).collect(),
        }
    }

    fn sealed() -> Sealed {
        let mut sealed = Sealed::default();
        sealed.seal(&wanted("age", &[1, 2]), "a: b\n", &key(9)).unwrap();
        sealed
    }

    #[test]
    fn stored_sample_opens_only_for_its_readers() {
        let sample = include_str!("../../../../tests/compat/sealed-1.json");
        let stored = Sealed::of(&directory(&[(SEALED_FILE, sample)]));
        let with_flaw = include_str!("../../../../tests/compat/sealed-1-flaw.json");
        assert_eq!(Sealed::of(&directory(&[(SEALED_FILE, with_flaw)])), sealed());
        // The first sample is from before a seal noted the flaws of its secret.
        let mut wanted = sealed();
        wanted.secrets.values_mut().for_each(|entry| entry.flaw = None);
        assert_eq!(stored, wanted);
        assert_eq!(stored.open(&host(2), &key(2))["pw.age"], "a: b\n");
        for (name, seed) in [(3, 3), (1, 2), (3, 1)] {
            assert_eq!(stored.open(&host(name), &key(seed)), BTreeMap::new());
        }
        let renamed =
            Sealed::of(&directory(&[(SEALED_FILE, &sample.replace("pw.age", "other.age"))]));
        assert_eq!(renamed.open(&host(1), &key(1)), BTreeMap::new());
    }

    #[test]
    fn secret_is_copied_unless_it_or_a_reader_is_new() {
        let copy = |wanted: &Wanted| {
            let mut new = Sealed::default();
            new.copy(&sealed(), wanted).then_some(new)
        };
        assert_eq!(copy(&wanted("age", &[1, 2])), Some(sealed()));
        assert_eq!(
            copy(&wanted("age", &[2])).unwrap().keys().into_keys().collect::<Vec<_>>(),
            [host(2)]
        );
        let mut rekeyed = wanted("age", &[1]);
        rekeyed.readers.insert(host(2), key(7).public());
        for new in [wanted("other", &[1, 2]), wanted("age", &[1, 3]), rekeyed] {
            assert_eq!(copy(&new), None);
        }
    }
}
