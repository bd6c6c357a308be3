//! Encrypts ("seals") data so that only selected hosts can decrypt it.
//!
//! The data is encrypted once with ChaCha20-Poly1305. The symmetric key for this step is called the
//! content key, and is never used for other data. The content key is then encrypted for each host
//! with HPKE (RFC 9180: X25519, HKDF-SHA256, ChaCha20-Poly1305).
//!
//! Sealing is deterministic: the content key and all other secrets are derived from the sender's
//! private key, the data and the recipients. Sealing the same data again therefore gives the same
//! bytes. An observer who sees the same bytes twice learns only that the data is unchanged. Because
//! sealing uses no random number generator, a bad generator cannot weaken the encryption.

use std::collections::BTreeMap;
use std::fmt;

use chacha20::ChaCha20Rng;
use chacha20::rand_core::SeedableRng;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{ChaCha20Poly1305, KeyInit, Nonce};
use hkdf::Hkdf;
use hpke::kem::{Kem as _, X25519HkdfSha256 as Kem};
use hpke::{Deserializable, OpModeR, OpModeS, Serializable};
use sha2::Sha256;
use zeroize::Zeroizing;

type Cipher = hpke::aead::ChaCha20Poly1305;
type Kdf = hpke::kdf::HkdfSha256;

/// A fixed label that is passed to HPKE as `info`. HPKE decrypts only data that was encrypted with
/// the same label. So it rejects data from other protocols and from other format versions.
const PURPOSE: &[u8] = b"quorate seal 1";
/// The length of each key (public, private or symmetric), in bytes.
const KEY_BYTES: usize = 32;
/// The prefix in the text form of a public key.
const PUBLIC_PREFIX: &str = "x25519:";
/// The prefix in the text form of a private key.
const PRIVATE_PREFIX: &str = "x25519-seed:";

/// The public key of a host. Other hosts use it to seal data for this host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey([u8; KEY_BYTES]);

/// The private key of a host. This key is needed to open data that was sealed for the host.
#[derive(Clone)]
pub struct PrivateKey {
    seed: Zeroizing<[u8; KEY_BYTES]>,
    private: <Kem as hpke::Kem>::PrivateKey,
    public: PublicKey,
}

/// Sealed data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedData {
    /// The symmetric key that decrypts `bytes`. It is encrypted separately for each recipient host.
    pub keys: BTreeMap<String, Vec<u8>>,
    /// The encrypted data.
    pub bytes: Vec<u8>,
}

impl PublicKey {
    /// Parses a public key in the format that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        parse_hex(text.strip_prefix(PUBLIC_PREFIX)?).map(PublicKey)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PUBLIC_PREFIX}{}", hex::encode(self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl PrivateKey {
    /// Creates a key from random bytes.
    pub fn new(seed: Zeroizing<[u8; KEY_BYTES]>) -> Self {
        let (private, public) = Kem::derive_keypair(&*seed);
        PrivateKey { seed, private, public: PublicKey(public.to_bytes().into()) }
    }

    /// Parses the form that [`PrivateKey::expose`] returns.
    pub fn parse(text: &str) -> Option<Self> {
        parse_hex(text.strip_prefix(PRIVATE_PREFIX)?)
            .map(|seed| PrivateKey::new(Zeroizing::new(seed)))
    }

    /// Returns the private key as text, in the format of the key file.
    pub fn expose(&self) -> Zeroizing<String> {
        let digits = Zeroizing::new(hex::encode(self.seed.as_slice()));
        Zeroizing::new(format!("{PRIVATE_PREFIX}{}\n", *digits))
    }

    /// The matching public key.
    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// Seals data for these hosts. The data can only be decrypted with the same `context`. The same
    /// arguments always give the same result.
    ///
    /// # Errors
    /// Fails if a host's public key is invalid. The error is the name of that host.
    pub fn seal(
        &self,
        context: &[u8],
        plain: &[u8],
        hosts: &BTreeMap<String, PublicKey>,
    ) -> Result<SealedData, String> {
        let mut parts: Vec<&[u8]> = vec![context, plain];
        for (host, public) in hosts {
            parts.extend([host.as_bytes(), &public.0]);
        }
        let content = self.derive(b"content", &parts);
        let seal = |(host, public): (&String, &PublicKey)| {
            let seed = self.derive(b"host", &[&*content, host.as_bytes(), &public.0]);
            let sealed = seal_key(host, public, &*content, *seed).ok_or_else(|| host.clone())?;
            Ok((host.clone(), sealed))
        };
        let keys = hosts.iter().map(seal).collect::<Result<_, String>>()?;
        let payload = Payload { msg: plain, aad: context };
        // The key is used for this data only, so a constant nonce is safe.
        let bytes = ChaCha20Poly1305::new(&(*content).into())
            .encrypt(&Nonce::default(), payload)
            .expect("data in memory is below the cipher's limit of 256 GiB");
        Ok(SealedData { keys, bytes })
    }

    /// Opens data that was sealed for `host`. Returns `None` if the data is damaged, was sealed for
    /// another host, or was sealed with a different `context`.
    pub fn open(
        &self,
        context: &[u8],
        host: &str,
        key: &[u8],
        bytes: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (sender, sealed) = key.split_at_checked(KEY_BYTES)?;
        let sender = <Kem as hpke::Kem>::EncappedKey::from_bytes(sender).ok()?;
        let content = hpke::single_shot_open::<Cipher, Kdf, Kem>(
            &OpModeR::Base,
            &self.private,
            &sender,
            PURPOSE,
            sealed,
            host.as_bytes(),
        );
        let content = Zeroizing::new(content.ok()?);
        let cipher = ChaCha20Poly1305::new_from_slice(&content).ok()?;
        let payload = Payload { msg: bytes, aad: context };
        cipher.decrypt(&Nonce::default(), payload).ok().map(Zeroizing::new)
    }

    /// Derives a secret with HKDF from three inputs: this private key, the label, and the byte
    /// strings in `parts`.
    fn derive(&self, label: &[u8], parts: &[&[u8]]) -> Zeroizing<[u8; KEY_BYTES]> {
        let mut all = Zeroizing::new(Vec::new());
        for part in parts {
            all.extend((part.len() as u64).to_le_bytes());
            all.extend_from_slice(part);
        }
        let mut made = Zeroizing::new([0; KEY_BYTES]);
        Hkdf::<Sha256>::new(Some(&*self.seed), &all)
            .expand(label, &mut *made)
            .expect("HKDF can always derive 32 bytes");
        made
    }
}

/// Encrypts `key`, the symmetric key of the sealed data, so that only `host` can read it. Returns
/// `None` if the host's public key is invalid.
fn seal_key(host: &str, public: &PublicKey, key: &[u8], seed: [u8; 32]) -> Option<Vec<u8>> {
    let public = <Kem as hpke::Kem>::PublicKey::from_bytes(&public.0).ok()?;
    let (sender, sealed) = hpke::single_shot_seal_with_rng::<Cipher, Kdf, Kem>(
        &OpModeS::Base,
        &public,
        PURPOSE,
        key,
        host.as_bytes(),
        &mut ChaCha20Rng::from_seed(seed),
    )
    .ok()?;
    let mut all = sender.to_bytes().to_vec();
    all.extend(sealed);
    Some(all)
}

impl PartialEq for PrivateKey {
    fn eq(&self, other: &Self) -> bool {
        self.public == other.public
    }
}

impl Eq for PrivateKey {}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(of {})", self.public)
    }
}

fn parse_hex(text: &str) -> Option<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
        return None;
    }
    hex::decode_to_slice(text, &mut key).ok()?;
    Some(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(seed: u8) -> PrivateKey {
        PrivateKey::new(Zeroizing::new([seed; KEY_BYTES]))
    }

    fn hosts() -> BTreeMap<String, PublicKey> {
        BTreeMap::from([("h1".to_owned(), key(1).public()), ("h2".to_owned(), key(2).public())])
    }

    fn open(by: &PrivateKey, context: &[u8], host: &str, lock: &SealedData) -> Option<Vec<u8>> {
        by.open(context, host, &lock.keys["h1"], &lock.bytes).map(|plain| plain.to_vec())
    }

    #[test]
    fn only_the_named_hosts_can_open_sealed_data() {
        let lock = key(9).seal(b"here", b"secret", &hosts()).unwrap();
        for (host, seed) in [("h1", 1), ("h2", 2)] {
            let opened = key(seed).open(b"here", host, &lock.keys[host], &lock.bytes).unwrap();
            assert_eq!(&**opened, b"secret");
        }
        assert_eq!(open(&key(2), b"here", "h1", &lock), None, "another key");
        assert_eq!(open(&key(9), b"here", "h1", &lock), None, "even the sender cannot open it");
        assert_eq!(open(&key(1), b"there", "h1", &lock), None, "another context");
        assert_eq!(open(&key(1), b"here", "h2", &lock), None, "another name");
        assert!(!lock.bytes.windows(6).any(|window| window == b"secret"));
    }

    #[test]
    fn sealing_is_deterministic_and_depends_on_every_input() {
        let seal = |seed, context: &[u8], plain: &[u8], hosts: &BTreeMap<_, _>| {
            key(seed).seal(context, plain, hosts).unwrap()
        };
        let first = seal(9, b"c", b"secret", &hosts());
        assert_eq!(seal(9, b"c", b"secret", &hosts()), first);
        let mut fewer = hosts();
        fewer.remove("h2");
        let mut changed = hosts();
        changed.insert("h2".to_owned(), key(3).public());
        for other in [
            seal(8, b"c", b"secret", &hosts()),
            seal(9, b"d", b"secret", &hosts()),
            seal(9, b"c", b"secreT", &hosts()),
            seal(9, b"cs", b"ecret", &hosts()),
            seal(9, b"c", b"secret", &fewer),
            seal(9, b"c", b"secret", &changed),
        ] {
            assert_ne!(other.bytes, first.bytes);
            assert_ne!(other.keys["h1"], first.keys["h1"]);
        }
    }

    #[test]
    fn seal_reports_the_host_with_an_invalid_key() {
        let zero = BTreeMap::from([("h3".to_owned(), PublicKey([0; KEY_BYTES]))]);
        assert_eq!(key(9).seal(b"", b"x", &zero), Err("h3".to_owned()));
    }

    #[test]
    fn keys_survive_conversion_to_text() {
        let (private, public) = (key(7), key(7).public());
        assert_eq!(PublicKey::parse(&public.to_string()), Some(public));
        assert_eq!(PrivateKey::parse(private.expose().trim()), Some(private.clone()));
        assert!(!format!("{private:?}").contains("0707"), "{private:?}");
        for wrong in ["", "x25519:", "x25519:00", &public.to_string().to_uppercase()] {
            assert_eq!(PublicKey::parse(wrong), None, "{wrong}");
            assert_eq!(PrivateKey::parse(wrong), None, "{wrong}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn damaged_data_cannot_be_opened(
            at in 0..200usize, bit in 0..8u32, cut in 0..200usize, garbage: Vec<u8>,
        ) {
            let lock = key(9).seal(b"here", b"secret", &hosts()).unwrap();
            let flipped = |bytes: &[u8]| {
                let mut bytes = bytes.to_vec();
                let at = at % bytes.len();
                bytes[at] ^= 1 << bit;
                bytes
            };
            let shorter = |bytes: &[u8]| bytes[..cut % bytes.len()].to_vec();
            let (key, of) = (key(1), &lock.keys["h1"]);
            for (lock, bytes) in [
                (flipped(of), lock.bytes.clone()),
                (of.clone(), flipped(&lock.bytes)),
                (shorter(of), lock.bytes.clone()),
                (of.clone(), shorter(&lock.bytes)),
                (garbage.clone(), lock.bytes.clone()),
                (of.clone(), garbage),
            ] {
                prop_assert_eq!(key.open(b"here", "h1", &lock, &bytes), None);
            }
        }
    }
}
