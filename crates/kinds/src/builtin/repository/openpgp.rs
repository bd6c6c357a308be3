//! Splits a file of OpenPGP keys into its keys, and finds their fingerprints and expiry (RFC 9580).
//!
//! The package manager checks all signatures. It gets the keys as they were read here, so it
//! cannot find a key in the file that this module has missed.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use thiserror::Error;

const BEGIN: &str = "-----BEGIN PGP PUBLIC KEY BLOCK-----";
const END: &str = "-----END PGP PUBLIC KEY BLOCK-----";
/// How many bytes one line of the armor encodes.
const LINE_BYTES: usize = 48;

const SIGNATURE_TAG: u8 = 2;
const PUBLIC_KEY_TAG: u8 = 6;
const SUBKEY_TAG: u8 = 14;
/// Signatures, user IDs, subkeys and user attributes.
const PART_TAGS: [u8; 4] = [SIGNATURE_TAG, 13, SUBKEY_TAG, 17];
/// Markers, local trust and padding.
const IGNORED_TAGS: [u8; 3] = [10, 12, 21];

const CREATION_SUBPACKET: u8 = 2;
const KEY_LIFETIME_SUBPACKET: u8 = 9;
const KEY_FLAGS_SUBPACKET: u8 = 27;

#[derive(Debug, PartialEq, Eq, Error)]
#[error("is not a public key of OpenPGP, as `gpg --export` writes it")]
pub(super) struct NotAKey;

/// A primary key with all that belongs to it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PublicKey {
    /// In upper-case hexadecimal digits.
    pub(super) fingerprint: String,
    packets: Vec<u8>,
}

impl PublicKey {
    /// The key as text, which both apt and rpm read.
    pub(super) fn armored(&self) -> String {
        let lines = self.packets.chunks(LINE_BYTES).map(|line| BASE64_STANDARD.encode(line) + "\n");
        let sum = BASE64_STANDARD.encode(&crc24(&self.packets).to_be_bytes()[1..]);
        format!("{BEGIN}\n\n{}={sum}\n{END}\n", String::from_iter(lines))
    }

    /// When the primary key and then each subkey expires, since 1970. No signature is verified, so
    /// this may only decide when to ask the package manager.
    pub(super) fn expiries_ms(&self) -> Vec<Option<u64>> {
        let mut keys: Vec<(u64, SelfSignature)> = Vec::new();
        let mut rest = &self.packets[..];
        while let Some(Packet { tag, whole, body }) = Packet::first_of(rest) {
            rest = &rest[whole.len()..];
            if tag == PUBLIC_KEY_TAG || tag == SUBKEY_TAG {
                let created = body.get(1..).and_then(seconds).unwrap_or_default();
                keys.push((created, SelfSignature::default()));
            } else if tag == SIGNATURE_TAG
                && let Some(signature) = SelfSignature::parse(body)
                && let Some((_, newest)) = keys.last_mut()
                && signature.created >= newest.created
            {
                *newest = signature;
            }
        }

        // The key is still valid during its last second.
        let expiry = |(created, newest): (u64, SelfSignature)| {
            (newest.key_lifetime > 0).then_some((created + newest.key_lifetime + 1) * 1000)
        };
        keys.into_iter().map(expiry).collect()
    }
}

/// The times that the owner of a key has signed, in seconds.
#[derive(Default)]
struct SelfSignature {
    created: u64,
    /// 0 if the key never expires.
    key_lifetime: u64,
}

impl SelfSignature {
    /// `None` for the certifications by others, which state neither a lifetime nor flags.
    fn parse(body: &[u8]) -> Option<Self> {
        let ([4, _, _, _, high, low, rest @ ..] | [6, _, _, _, 0, 0, high, low, rest @ ..]) = body
        else {
            return None;
        };
        let mut hashed = rest.get(..usize::from(u16::from_be_bytes([*high, *low])))?;

        let mut signature = SelfSignature::default();
        let mut is_by_owner = false;
        while !hashed.is_empty() {
            let (header, length) = match *hashed {
                [length @ 0..=191, ..] => (1, u16::from(length)),
                [high @ 192..=254, low, ..] => (2, u16::from_be_bytes([high - 192, low]) + 192),
                [255, 0, 0, high, low, ..] => (5, u16::from_be_bytes([high, low])),
                _ => return None,
            };
            let (subpacket, rest) = hashed[header..].split_at_checked(length.into())?;
            hashed = rest;

            // The highest bit of the type marks a subpacket as critical.
            let (subpacket_type, value) = subpacket.split_first()?;
            match subpacket_type & 0x7f {
                CREATION_SUBPACKET => signature.created = seconds(value)?,
                KEY_LIFETIME_SUBPACKET => signature.key_lifetime = seconds(value)?,
                KEY_FLAGS_SUBPACKET => is_by_owner = true,
                _ => {}
            }
        }
        (is_by_owner || signature.key_lifetime > 0).then_some(signature)
    }
}

fn seconds(bytes: &[u8]) -> Option<u64> {
    Some(u32::from_be_bytes(*bytes.first_chunk()?).into())
}

/// Reads one or more keys, in binary or with armor.
pub(super) fn parse(file: &[u8]) -> Result<Vec<PublicKey>, NotAKey> {
    let text = String::from_utf8_lossy(file);
    let binary = if text.contains(BEGIN) { without_armor(&text) } else { Some(file.to_vec()) };
    binary.and_then(|binary| keys_in(&binary)).filter(|keys| !keys.is_empty()).ok_or(NotAKey)
}

fn without_armor(text: &str) -> Option<Vec<u8>> {
    let mut binary = Vec::new();
    for block in text.split(BEGIN).skip(1) {
        let lines = block.split_once(END)?.0.lines().map(str::trim);
        // A source file of apt writes an empty line as a dot.
        let is_data = |line: &&str| {
            !line.contains(':') && *line != "." && !(line.starts_with('=') && line.len() == 5)
        };
        BASE64_STANDARD.decode_vec(String::from_iter(lines.filter(is_data)), &mut binary).ok()?;
    }
    Some(binary)
}

fn keys_in(mut rest: &[u8]) -> Option<Vec<PublicKey>> {
    let mut keys = Vec::new();
    while !rest.is_empty() {
        let Packet { tag, whole, body } = Packet::first_of(rest)?;
        rest = &rest[whole.len()..];
        if tag == PUBLIC_KEY_TAG {
            keys.push(PublicKey { fingerprint: fingerprint(body)?, packets: whole.to_vec() });
        } else if PART_TAGS.contains(&tag) {
            keys.last_mut()?.packets.extend(whole);
        } else if !IGNORED_TAGS.contains(&tag) {
            return None;
        }
    }
    Some(keys)
}

struct Packet<'a> {
    tag: u8,
    /// The header and the body.
    whole: &'a [u8],
    body: &'a [u8],
}

impl<'a> Packet<'a> {
    /// Keys have no packets of a partial or an open length.
    fn first_of(bytes: &'a [u8]) -> Option<Self> {
        let number = |digits: std::ops::Range<usize>| {
            Some(bytes.get(digits)?.iter().fold(0, |all, byte| (all << 8) | usize::from(*byte)))
        };
        let (header, length) = match *bytes {
            [0xc0..=0xff, 0..=191, ..] => (2, number(1..2)?),
            [0xc0..=0xff, 192..=223, ..] => (3, number(1..3)? - (192 << 8) + 192),
            [0xc0..=0xff, 255, ..] => (6, number(2..6)?),
            [legacy @ 0x80..=0xbf, ..] if legacy & 3 != 3 => {
                let header = 1 + (1 << (legacy & 3));
                (header, number(1..header)?)
            }
            _ => return None,
        };

        let tag = if bytes[0] >= 0xc0 { bytes[0] & 0x3f } else { (bytes[0] >> 2) & 0x0f };
        let whole = bytes.get(..length.checked_add(header)?)?;
        Some(Packet { tag, whole, body: &whole[header..] })
    }
}

fn fingerprint(key: &[u8]) -> Option<String> {
    let [high, low] = u16::try_from(key.len()).ok()?.to_be_bytes();
    let sum = match key.first()? {
        4 => digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&[0x99, high, low], key].concat()),
        6 => digest(&SHA256, &[&[0x9b, 0, 0, high, low], key].concat()),
        _ => return None,
    };
    Some(hex::encode_upper(sum))
}

fn crc24(bytes: &[u8]) -> u32 {
    let mut sum = 0x00b7_04ce;
    for byte in bytes {
        sum ^= u32::from(*byte) << 16;
        for _ in 0..8 {
            sum <<= 1;
            if sum & 0x0100_0000 != 0 {
                sum ^= 0x0186_4cfb;
            }
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use dice::Dice;

    use super::*;

    /// GnuPG has written this file, and has printed the fingerprint.
    const KEY: &str = include_str!("sample.asc");
    const FINGERPRINT: &str = "8A7EF8680A62495D9DF4B2334F0FD5228A03D78B";

    #[test]
    fn each_spelling_gives_the_key_that_gnupg_wrote() {
        let pasted = format!(
            "\u{feff}Our key:\n{}",
            KEY.replace("\n\n", "\nComment: a\n.\n").replace('\n', "\r\n  ")
        );
        for file in [KEY.into(), pasted.into(), without_armor(KEY).unwrap()] {
            let keys = parse(&file.repeat(2)).unwrap();
            assert_eq!(keys.len(), 2);
            assert_eq!(keys[1].fingerprint, FINGERPRINT);
            assert_eq!(keys[1].armored(), KEY);
        }
        for file in ["", "<html>", &KEY[..100]] {
            assert_eq!(parse(file.as_bytes()), Err(NotAKey));
        }
    }

    /// The key has an old and a new self-signature, and two subkeys. GnuPG has printed the times.
    #[test]
    fn newest_self_signature_decides_the_expiry() {
        let keys = parse(include_bytes!("extended.asc")).unwrap();
        let after = |second: u64| Some((second + 1) * 1000);
        assert_eq!(keys[0].expiries_ms(), [after(1_600_005_100), after(1_600_002_000), None]);
    }

    #[test]
    fn mutated_key_is_refused_or_survives_its_armor() {
        for seed in 0..3000 {
            let mut dice = Dice::new(seed);
            let mut file = if dice.one_in(4) { KEY.into() } else { without_armor(KEY).unwrap() };
            for reach in [4, file.len()] {
                file[dice.index(reach)] = dice.roll() as u8;
            }
            for key in parse(&file).unwrap_or_default() {
                assert!(!key.expiries_ms().is_empty(), "seed {seed}");
                assert_eq!(parse(key.armored().as_bytes()), Ok(vec![key]), "seed {seed}");
            }
        }
    }
}
