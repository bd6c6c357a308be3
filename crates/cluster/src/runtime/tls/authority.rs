//! The certificate authority of a cluster: its certificate and key, and the certificates that it
//! issues. The caller must have checked the names and keys in a request.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};

use crate::etcd::users::ROOT;
use crate::tls::lifetime::Validity;
use crate::tls::succession::CONFIRMED;
use crate::tls::token::digest;
use crate::tls::{Secret, names};

/// Hosts send their public keys without an algorithm, so all versions must use the same one.
const ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;

/// A certificate authority (CA) whose key is on this host.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's certificate, in PEM form.
    pub(super) certificate: String,
}

/// Creates a new CA. Returns its certificate and key in PEM form.
pub(super) fn make(now: u64) -> Result<(String, Secret), String> {
    let key = KeyPair::generate_for(ALGORITHM).map_err(|why| why.to_string())?;
    let mut params = params(&key).map_err(|why| why.to_string())?;
    limit(&mut params, Validity::of_authority(now));
    let certificate = params.self_signed(&key).map_err(|why| why.to_string())?;
    Ok((certificate.pem(), Secret::new(key.serialize_pem())))
}

/// Creates a new key for a host, in PEM form.
pub(super) fn key() -> Result<Secret, String> {
    let key = KeyPair::generate_for(ALGORITHM).map_err(|why| why.to_string())?;
    Ok(Secret::new(key.serialize_pem()))
}

/// Returns the public half of a key.
pub(super) fn public(key: &Secret) -> Result<Vec<u8>, String> {
    let key = KeyPair::from_pem(key.expose()).map_err(|why| why.to_string())?;
    Ok(key.public_key_raw().to_vec())
}

impl Authority {
    /// Loads the CA from its certificate and key.
    pub(super) fn load(certificate: String, key: &Secret) -> Result<Authority, String> {
        let key = KeyPair::from_pem(key.expose()).map_err(|why| why.to_string())?;
        let params = params(&key).map_err(|why| why.to_string())?;
        Ok(Authority { issuer: Issuer::new(params, key), certificate })
    }

    /// Issues a certificate that a host can use as a TLS client and server. Returns it in PEM form.
    pub(super) fn issue(
        &self,
        host: &str,
        known_by: &[String],
        public_key: &[u8],
        validity: Validity,
    ) -> Result<String, String> {
        self.issue_as(false, host, known_by, public_key, validity)
    }

    /// Issues a certificate for a host. If `member` is true, the certificate also contains the name
    /// [`names::MEMBER`], which marks the host as an etcd member.
    pub(super) fn issue_as(
        &self,
        member: bool,
        host: &str,
        known_by: &[String],
        public_key: &[u8],
        validity: Validity,
    ) -> Result<String, String> {
        let mut all = vec![names::identity(host)];
        all.extend(member.then(|| names::MEMBER.to_owned()));
        all.extend_from_slice(known_by);
        let mut params = CertificateParams::new(all).map_err(|why| why.to_string())?;
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::CommonName, host);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        limit(&mut params, validity);
        let key = PublicKey(public_key);
        let issued = params.signed_by(&key, &self.issuer).map_err(|why| why.to_string())?;
        Ok(issued.pem())
    }

    /// Issues a certificate for etcd's `root` user, who may do everything. It is a client
    /// certificate without a host name, so no server can use it.
    pub(super) fn operator(&self, public: &[u8], validity: Validity) -> Result<String, String> {
        self.special(ROOT, (ExtendedKeyUsagePurpose::ClientAuth, &[][..]), public, validity)
    }

    /// Issues a certificate for a machine that deploys without an agent. The certificate cannot be
    /// used for a server, or to act as a host.
    pub(super) fn deployer(
        &self,
        name: &str,
        public: &[u8],
        validity: Validity,
    ) -> Result<String, String> {
        let identity = names::identity(name);
        let said = (ExtendedKeyUsagePurpose::ClientAuth, &[identity.as_str()][..]);
        self.special(name, said, public, validity)
    }

    /// Signs the public key of the new CA that will replace this CA. The signature proves to hosts
    /// that they can trust the new CA.
    pub(super) fn confirm(&self, public: &[u8], validity: Validity) -> Result<String, String> {
        let said = (ExtendedKeyUsagePurpose::ServerAuth, &[CONFIRMED][..]);
        self.special("authority", said, public, validity)
    }

    fn special(
        &self,
        subject: &str,
        (usage, names): (ExtendedKeyUsagePurpose, &[&str]),
        public: &[u8],
        validity: Validity,
    ) -> Result<String, String> {
        let names: Vec<String> = names.iter().map(|&name| name.into()).collect();
        let mut params = CertificateParams::new(names).map_err(|why| why.to_string())?;
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::CommonName, subject);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![usage];
        params.use_authority_key_identifier_extension = true;
        limit(&mut params, validity);
        let issued = params.signed_by(&PublicKey(public), &self.issuer);
        issued.map(|cert| cert.pem()).map_err(|why| why.to_string())
    }
}

/// Returns the parameters of the CA's certificate. The parameters depend only on the CA's key. So
/// any host with that key can rebuild them and issue certificates.
fn params(key: &KeyPair) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    let hash = digest(key.public_key_raw());
    let short = hash.get(..8).unwrap_or_default();
    params.distinguished_name.push(DnType::CommonName, format!("quorate authority {short}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn limit(params: &mut CertificateParams, validity: Validity) {
    let origin = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = origin + Duration::from_secs(validity.from);
    params.not_after = origin + Duration::from_secs(validity.until);
}

/// Only the public half of a key.
struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        ALGORITHM
    }
}

#[cfg(test)]
mod tests {
    use super::super::check::{self, Fault};
    use super::*;

    #[test]
    fn issued_certificate_is_valid_for_its_names_and_period() {
        let now = 1_800_000_000;
        let (certificate, secret) = make(now).unwrap();
        // Load the CA in the same way as another voter would.
        let authority = Authority::load(certificate.clone(), &secret).unwrap();
        let public = public(&key().unwrap()).unwrap();
        let validity = Validity::new(now, 100);
        let known_by = ["h1.example".to_owned(), "10.0.0.1".to_owned()];
        let issued = authority.issue("h1", &known_by, &public, validity).unwrap();
        let chain = check::certificates(issued.as_bytes()).unwrap();
        let roots = check::roots(&check::certificates(certificate.as_bytes()).unwrap()).unwrap();
        let judged = |name, at| check::judge(&chain, roots.clone().into(), name, at);
        for name in ["h1.host.quorate", "h1.example", "10.0.0.1"] {
            assert_eq!(judged(name, now), Ok(()), "{name}");
        }
        assert!(matches!(judged("h2.host.quorate", now), Err(Fault::Name(_))));
        assert_eq!(judged("h1.example", now + 101), Err(Fault::Ended(validity.until)));
        assert_eq!(check::validity(&chain[0]), Some(validity));
        let (other, _) = make(now).unwrap();
        let roots = check::roots(&check::certificates(other.as_bytes()).unwrap()).unwrap();
        assert_eq!(check::judge(&chain, roots.into(), "h1.example", now), Err(Fault::Issuer));
    }
}
