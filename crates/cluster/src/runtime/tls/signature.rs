//! Lets a deployer prove to a voter who it is. The store does not say who has written a key.

use rcgen::{KeyPair, SigningKey as _};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};

use crate::tls::Secret;
use crate::tls::token::digest;

/// Keeps a signature from passing for one of a TLS handshake.
const CONTEXT: &str = "quorate question ";

/// Signs a text with the key of a certificate. Returns `PUBLIC-KEY.SIGNATURE` in hex digits.
pub fn sign(key: &Secret, text: &str) -> Option<String> {
    let key = KeyPair::from_pem(key.expose()).ok()?;
    let signature = key.sign(format!("{CONTEXT}{text}").as_bytes()).ok()?;
    Some(format!("{}.{}", hex::encode(key.public_key_raw()), hex::encode(signature)))
}

/// Returns the SHA-256 of the key that has signed the text.
pub(in crate::runtime) fn signer(signed: &str, text: &str) -> Option<String> {
    let (key, signature) = signed.split_once('.')?;
    let (key, signature) = (hex::decode(key).ok()?, hex::decode(signature).ok()?);
    let verifier = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &key);
    verifier.verify(format!("{CONTEXT}{text}").as_bytes(), &signature).ok()?;
    Some(digest(&key))
}

#[cfg(test)]
mod tests {
    use super::super::authority;
    use super::*;

    #[test]
    fn signature_fits_only_its_text_and_its_key() {
        let [own, other] = [(); 2].map(|()| authority::key().unwrap());
        let signed = sign(&own, "a").unwrap();
        assert_eq!(signer(&signed, "a"), Some(digest(&authority::public(&own).unwrap())));
        assert_eq!(signer(&signed, "b"), None);
        let other = hex::encode(authority::public(&other).unwrap());
        assert_eq!(signer(&format!("{other}.{}", signed.split_once('.').unwrap().1), "a"), None);
    }
}
