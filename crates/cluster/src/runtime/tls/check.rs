//! Reads certificates with the TLS library, and finds out what is wrong with them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

use crate::time::date_to_minute;
use crate::tls::lifetime::Validity;
use crate::tls::token::digest;
use crate::tls::{join, names};

/// Why a certificate is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The certificate expired at this time.
    Ended(u64),
    /// The certificate is not valid before this time.
    NotYet(u64),
    /// An untrusted CA issued the certificate.
    Issuer,
    /// The certificate lacks the expected name. The list holds the names that it does contain.
    Name(Vec<String>),
    /// Another reason, as rustls describes it.
    Other(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Ended(at) => write!(f, "it expired on {}", date_to_minute(*at)),
            Fault::NotYet(at) => {
                write!(f, "it is valid only from {}; check the clock", date_to_minute(*at))
            }
            Fault::Issuer => f.write_str("an unknown CA issued it"),
            Fault::Name(names) => {
                write!(f, "it has the wrong names: {}", names.join(", ").escape_debug())
            }
            Fault::Other(why) => f.write_str(why),
        }
    }
}

/// The algorithms that all TLS connections use.
#[expect(deprecated, reason = "the other provider, AWS-LC, is much larger and slower to build")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

/// Reads the certificates in a PEM text.
pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if found.is_empty() => Err("it contains no certificate in PEM format".into()),
        Ok(found) => Ok(found),
        Err(why) => Err(format!("it is not a valid PEM file ({why})")),
    }
}

/// Returns a set of trusted CAs.
pub(super) fn roots(certificates: &[CertificateDer<'static>]) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for one in certificates {
        roots.add(one.clone()).map_err(|why| format!("it is not a valid certificate ({why})"))?;
    }
    Ok(roots)
}

/// Checks that the first certificate of `chain` is valid for `name` at the time `now`.
pub(super) fn judge(
    chain: &[CertificateDer<'static>],
    roots: Arc<RootCertStore>,
    name: &str,
    now: u64,
) -> Result<(), Fault> {
    let other = |why: &dyn std::fmt::Display| Fault::Other(why.to_string());
    let (own, between) = chain.split_first().ok_or_else(|| other(&"there is no certificate"))?;
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider());
    let verifier = verifier.build().map_err(|why| other(&why))?;
    let name = ServerName::try_from(name.to_owned()).map_err(|why| other(&why))?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    match verifier.verify_server_cert(own, between, &name, &[], now) {
        Ok(_) => Ok(()),
        Err(Error::InvalidCertificate(error)) => Err(fault(&error)),
        Err(error) => Err(other(&error)),
    }
}

/// Converts a rustls error to a [`Fault`].
pub(super) fn fault(error: &CertificateError) -> Fault {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => Fault::Ended(not_after.as_secs()),
        CertificateError::NotValidYetContext { not_before, .. } => {
            Fault::NotYet(not_before.as_secs())
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Fault::Issuer,
        CertificateError::NotValidForNameContext { presented, .. } => {
            Fault::Name(presented.iter().map(|name| plain(name)).collect())
        }
        other => Fault::Other(other.to_string()),
    }
}

/// Converts `DnsName("h1")` to `h1`.
fn plain(presented: &str) -> String {
    let inner = presented.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(presented).trim_matches('"').to_owned()
}

/// Returns the validity period of a certificate. rustls reveals the two dates only in its errors
/// "not valid yet" and "expired". To provoke these errors, the function verifies the certificate at
/// a very early date and at a very late date.
pub(super) fn validity(certificate: &CertificateDer<'static>) -> Option<Validity> {
    let mut roots = RootCertStore::empty();
    // The verification needs a trusted CA, so use the certificate itself. The choice does not
    // matter: rustls fails on the dates before it checks the issuer.
    roots.add(certificate.clone()).ok()?;
    let roots = Arc::new(roots);
    let chain = std::slice::from_ref(certificate);
    let far = Duration::from_hours(24 * 365 * 9_000).as_secs();
    match (judge(chain, roots.clone(), "h", 0), judge(chain, roots, "h", far)) {
        (Err(Fault::NotYet(from)), Err(Fault::Ended(until))) => Some(Validity { from, until }),
        _ => None,
    }
}

/// Returns the SHA-256 of a certificate's public key. This function assumes a P-256 key, which has
/// a fixed length and is at the end of the `SubjectPublicKeyInfo`. So pass only certificates from
/// the cluster's CA, which certifies no other type of key.
pub(super) fn key_digest(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    let described = parsed.subject_public_key_info();
    let point = described.len().checked_sub(join::KEY).and_then(|at| described.get(at..))?;
    Some(digest(point))
}

/// Whether a certificate contains this host name, compared case-sensitively. The usual DNS name
/// check ignores case, but `H1` and `h1` are different hosts.
pub(super) fn names_exactly(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (name, parsed) = (names::identity(host), webpki::EndEntityCert::try_from(certificate));
    parsed.is_ok_and(|one| one.valid_dns_names().any(|known| known == name))
}

/// Whether the certificate has exactly one DNS name, and that name identifies `host`. An example is
/// `h1.host.quorate`; see [`names::identity`]. `host` may also be a deployer: a machine that
/// deploys without running an agent.
pub(super) fn names_only(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (name, parsed) = (names::identity(host), webpki::EndEntityCert::try_from(certificate));
    parsed.is_ok_and(|one| one.valid_dns_names().eq([name.as_str()]))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn made(names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        let key = KeyPair::generate().unwrap();
        CertificateParams::new(names).unwrap().self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn validity_is_read_from_a_certificate() {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["h1".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2001, 9, 9);
        params.not_after = rcgen::date_time_ymd(2033, 5, 18);
        let made = params.self_signed(&key).unwrap();
        let validity = validity(made.der()).unwrap();
        let dates = [validity.from, validity.until].map(crate::time::date_to_minute);
        assert_eq!(dates, ["2001-09-09 00:00 UTC", "2033-05-18 00:00 UTC"]);
    }

    #[test]
    fn certificate_for_other_names_is_reported_with_them() {
        let certificate = made(&["h1", "10.0.0.1"]);
        let trusted = roots(std::slice::from_ref(&certificate)).unwrap();
        let now = 1_700_000_000;
        let judged =
            |name| judge(std::slice::from_ref(&certificate), trusted.clone().into(), name, now);
        assert_eq!(judged("h1"), Ok(()));
        assert_eq!(judged("10.0.0.1"), Ok(()));
        let names = vec!["h1".to_owned(), "10.0.0.1".to_owned()];
        assert_eq!(judged("h2"), Err(Fault::Name(names)));
    }

    #[test]
    fn certificate_proves_only_the_exact_host_name() {
        let long = "h".repeat(200);
        for (named, host, wanted) in [
            ("h1.host.quorate", "h1", true),
            ("H1.host.quorate", "H1", true),
            ("H1.host.quorate", "h1", false),
            ("h1.host.Quorate", "h1", false),
            ("h1", "h1", false),
        ] {
            assert_eq!(names_exactly(&made(&["x", named]), host), wanted, "{named} {host}");
        }
        assert!(!names_exactly(&made(&["x"]), &long));
    }

    #[test]
    fn certificate_of_another_authority_is_reported() {
        let trusted = roots(&[made(&["authority"])]).unwrap();
        let judged = judge(&[made(&["h1"])], trusted.into(), "h1", 1_700_000_000);
        assert_eq!(judged, Err(Fault::Issuer));
        assert!(certificates(b"nonsense").unwrap_err().contains("no certificate in PEM form"));
    }
}
