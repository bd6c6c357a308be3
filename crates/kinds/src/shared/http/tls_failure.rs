//! Says why TLS with a server has failed, and what to change.
//!
//! No text has the current time, so that a repeated failure reads the same.

use std::path::Path;

use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, OtherError};

use quorate_base::ident::{listed, shown_up_to};

/// The next step for a key that the library cannot verify.
pub(crate) const USABLE_KEYS: &str =
    "use a key of the type P-256, P-384, Ed25519, or RSA with at least 2048 bits";

/// How many characters of a certificate's names a message shows.
const NAMES_MAX: usize = 200;

/// The certificates that a request trusts. They decide what the user can do about a failure.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trust<'a> {
    /// The host's authorities, for a download.
    Download,
    /// The host's authorities, for a probe without `certificate`.
    Probe,
    /// The file in `certificate` of a probe.
    File(&'a Path),
}

/// The error of TLS behind a failed request.
pub(crate) fn inside(error: &ureq::Error) -> Option<&Error> {
    match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref(),
        _ => None,
    }
}

pub(super) fn explain(error: &Error, trust: Trust<'_>) -> String {
    match error {
        Error::InvalidCertificate(error) => explain_certificate(error, trust),
        Error::InvalidMessage(_) => {
            "the server does not speak TLS on this port; check the port, or write `http://`"
                .to_owned()
        }
        // The server does not say which of our offers it lacks.
        Error::AlertReceived(
            AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity,
        ) => format!(
            "the server has refused the TLS handshake, as it does if its certificate has a P-521 \
             key, if it has only old ciphers, or if it demands a client certificate; see its \
             log, and {USABLE_KEYS}"
        ),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the server demands a client certificate, which quorate cannot send; use a port \
             without that demand"
                .to_owned()
        }
        Error::AlertReceived(AlertDescription::UnrecognisedName) => {
            format!("the server has no certificate for this name; {}", choose_name(trust))
        }
        Error::AlertReceived(AlertDescription::ProtocolVersion) | Error::PeerIncompatible(_) => {
            "the server offers no usable version of TLS; enable TLS 1.2 or 1.3 there".to_owned()
        }
        other => format!("TLS has failed ({other}); see the server's log"),
    }
}

fn explain_certificate(error: &CertificateError, trust: Trust<'_>) -> String {
    let (problem, fix) = match error {
        CertificateError::ExpiredContext { not_after, .. } => (
            format!("expired on {}", date(*not_after)),
            "renew it and reload the server, or correct this host's clock".to_owned(),
        ),
        CertificateError::NotValidYetContext { not_before, .. } => (
            format!("is not valid before {}", date(*not_before)),
            "check the clocks of this host and of the issuer".to_owned(),
        ),
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => (
            "has no `subjectAltName`, and its common name does not count".to_owned(),
            reissue("with that extension", trust),
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            (wrong_name(expected, presented), choose_name(trust).to_owned())
        }
        CertificateError::UnknownIssuer => unknown_issuer(trust),
        CertificateError::BadSignature => (
            "has a signature that cannot be verified".to_owned(),
            "check that its authority has not got a new key, and that no RSA key has fewer than \
             2048 bits"
                .to_owned(),
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => (
            "is signed in a way that quorate cannot verify, such as SHA-1 or P-521".to_owned(),
            reissue("with SHA-256, by an authority with a P-256, P-384 or RSA key", trust),
        ),
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            ("is not meant for a server".to_owned(), reissue("with the usage `serverAuth`", trust))
        }
        CertificateError::Other(OtherError(cause)) => match (cause.downcast_ref(), trust) {
            // This is what `openssl req -x509` makes.
            (Some(webpki::Error::CaUsedAsEndEntity), Trust::File(_)) => unknown_issuer(trust),
            (Some(webpki::Error::CaUsedAsEndEntity), Trust::Probe) => (
                "is self-signed, or is that of an authority".to_owned(),
                "to trust it, set `certificate` to a copy of it".to_owned(),
            ),
            (Some(webpki::Error::CaUsedAsEndEntity), Trust::Download) => (
                "is self-signed, or is that of an authority".to_owned(),
                "issue one with `CA:FALSE`, and add its issuer to the host's CA certificates"
                    .to_owned(),
            ),
            (Some(webpki::Error::UnsupportedCertVersion), _) => (
                "has version 1, which cannot name a server".to_owned(),
                reissue("of version 3 with a `subjectAltName`", trust),
            ),
            _ => (format!("is invalid ({cause})"), "issue a new one".to_owned()),
        },
        other => (format!("is invalid ({other})"), "issue a new one".to_owned()),
    };
    format!("the server's certificate {problem}; {fix}")
}

fn unknown_issuer(trust: Trust<'_>) -> (String, String) {
    let untrusted = "is self-signed, lacks an intermediate certificate, or has an unknown issuer";
    match trust {
        Trust::Download => (
            untrusted.to_owned(),
            "install the package ca-certificates, or add the issuer to the host's CA certificates"
                .to_owned(),
        ),
        Trust::Probe => (
            untrusted.to_owned(),
            "set `certificate` to a copy of it or of its issuer's, or install the package \
             ca-certificates"
                .to_owned(),
        ),
        Trust::File(path) => (
            format!("is neither in {} nor issued by one there", path.display()),
            "set `certificate` to the one that the server uses, or reload the server".to_owned(),
        ),
    }
}

fn wrong_name(expected: &ServerName<'_>, presented: &[String]) -> String {
    // The library writes `DnsName("shop")`.
    let names = presented.iter().map(|name| {
        let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
        inner.unwrap_or(name).trim_matches('"')
    });
    let names = shown_up_to(&listed(names), NAMES_MAX);
    format!("is not valid for {}, but only for {names}", expected.to_str())
}

fn choose_name(trust: Trust<'_>) -> &'static str {
    match trust {
        Trust::Download => "use the server's name in `url`",
        Trust::Probe | Trust::File(_) => {
            "use the server's name in `url`, or as `Host` in `headers`"
        }
    }
}

/// A probe can also trust the certificate as it is.
fn reissue(how: &str, trust: Trust<'_>) -> String {
    match trust {
        Trust::Download => format!("issue one {how}"),
        Trust::Probe | Trust::File(_) => {
            format!("issue one {how}, or set `certificate` to a copy of this one")
        }
    }
}

fn date(time: UnixTime) -> String {
    let time = i64::try_from(time.as_secs()).ok().map(jiff::Timestamp::from_second);
    match time {
        Some(Ok(time)) => time.strftime("%Y-%m-%d %H:%M UTC").to_string(),
        Some(Err(_)) | None => "a distant day".to_owned(),
    }
}
