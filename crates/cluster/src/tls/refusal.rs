//! The error messages for rejecting a certificate, a token or a request. A message may be printed,
//! so it must not contain a secret.
//!
//! If an external etcd rejects the user, the operator corrects the file of `--password-file`, and
//! restarts the agent.

use std::path::PathBuf;

use thiserror::Error;

use crate::time::date_to_minute;

/// Why certificates, tokens or requests were rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TlsError {
    /// A flag was given without another flag that it requires.
    #[error("{given} needs {missing}")]
    Needs {
        /// The flag.
        given: &'static str,
        /// The missing flag.
        missing: &'static str,
    },
    /// Two flags contradict each other.
    #[error("{one} and {other} cannot be used together")]
    Excludes {
        /// The first of the two conflicting flags.
        one: &'static str,
        /// The second of the two conflicting flags.
        other: &'static str,
    },
    /// A URL has `http`, but another option needs TLS.
    #[error("{asks} needs TLS, but {url} does not use it; use https:// in all URLs")]
    Mixed {
        /// The offending `http://` URL.
        url: String,
        /// The argument that makes TLS necessary: a TLS flag, or an `https://` URL.
        asks: String,
    },
    /// A file cannot be read, or its content is wrong.
    #[error("cannot use {flag} {}: {why}", file.display())]
    File {
        /// The flag that names the file.
        flag: &'static str,
        /// The file.
        file: PathBuf,
        /// What is wrong with the file, and how the user can fix it.
        why: String,
    },
    /// The key belongs to another certificate.
    #[error(
        "{} is not the key of {}; pass a key and a certificate that belong together",
        key.display(),
        cert.display()
    )]
    KeyMismatch {
        /// The key.
        key: PathBuf,
        /// The certificate.
        cert: PathBuf,
    },
    /// This host's certificate has expired.
    #[error("the certificate {} expired on {}; renew it", cert.display(), date_to_minute(*at))]
    Expired {
        /// The certificate.
        cert: PathBuf,
        /// The time when the certificate expired.
        at: u64,
    },
    /// The certificate from the cluster's CA has expired.
    #[error(
        "this host's certificate {} expired on {}; run `quorate cluster token` on a host in the \
         cluster, and pass the token with --token",
        cert.display(),
        date_to_minute(*at)
    )]
    Ended {
        /// The certificate.
        cert: PathBuf,
        /// The time when the certificate expired.
        at: u64,
    },
    /// The text is not a join token.
    #[error(
        "invalid join token: expected three groups of hex digits separated by dots; copy the full \
         output of `quorate cluster token`"
    )]
    BadToken,
    /// The cluster rejected this host's certificate request.
    #[error("{url} did not issue a certificate: {why}")]
    JoinRefused {
        /// The URL to which this host sent its certificate request.
        url: String,
        /// The reason for the rejection.
        why: String,
        /// Whether the reason is a revoked certificate.
        revoked: bool,
    },
    /// This host's certificate is not valid yet.
    #[error(
        "the certificate {} is not valid until {}; check the clock of this host",
        cert.display(),
        date_to_minute(*at)
    )]
    NotYet {
        /// The certificate.
        cert: PathBuf,
        /// The time when the certificate becomes valid.
        at: u64,
    },
    /// An untrusted CA issued this host's certificate.
    #[error(
        "the certificate {} was not issued by any CA listed in {}; pass a certificate and a CA \
         file that belong together",
        cert.display(),
        authority.display()
    )]
    NotIssued {
        /// The certificate.
        cert: PathBuf,
        /// The file with the trusted CAs.
        authority: PathBuf,
    },
    /// This host advertises a name that its certificate lacks.
    #[error(
        "this host advertises {name}, but the certificate {} lacks that name. Use another \
         certificate, or advertise one of these names: {presented}",
        cert.display()
    )]
    NotForUs {
        /// The certificate.
        cert: PathBuf,
        /// The names in the certificate.
        presented: String,
        /// The required name that is missing from this host's certificate.
        name: String,
    },
    /// This host has no certificate.
    #[error(
        "this host has no certificate for the cluster. Run `quorate cluster token` on a host in \
         the cluster, and pass the result with --token. To use your own certificate, pass \
         --cert-file, --key-file and --trusted-ca-file"
    )]
    NoCertificate,
    /// This host has no certificate, because its cluster was created without TLS.
    #[error(
        "this host belongs to a cluster without TLS; change its URLs back to http://, or create a \
         new cluster with https:// URLs"
    )]
    PlainCluster,
    /// An untrusted CA issued the seed's certificate.
    #[error(
        "{url} uses a different CA than {trusted}; the seed may belong to another cluster, so \
         check `--seeds`"
    )]
    SeedOtherAuthority {
        /// The seed.
        url: String,
        /// The CAs that this host trusts.
        trusted: String,
    },
    /// The seed's certificate has expired, or is not valid yet.
    #[error(
        "the certificate of {url} {when}; check this host's clock, or renew the certificate on \
         that host"
    )]
    SeedOutOfTime {
        /// The seed.
        url: String,
        /// The part of the message that says why the certificate is invalid: `expired on …` or
        /// `is not valid until …`.
        when: String,
    },
    /// The seed's certificate names another host.
    #[error(
        "the certificate of {url} does not contain the name {host}; in --seeds, use one of its \
         names: {presented}"
    )]
    SeedOtherHost {
        /// The seed.
        url: String,
        /// The names in the certificate.
        presented: String,
        /// The name in the seed's URL.
        host: String,
    },
    /// The seed does not use TLS.
    #[error(
        "{url} does not use TLS; if that cluster was started with --insecure-network, use http:// \
         in --seeds, and pass --insecure-network here, too"
    )]
    SeedPlain {
        /// The seed.
        url: String,
    },
    /// The seed accepts only TLS.
    #[error(
        "{url} accepts only TLS. Use https://, and pass a token from `quorate cluster token` with \
         --token. To use your own certificate, pass --cert-file, --key-file and --trusted-ca-file"
    )]
    SeedSpeaksTls {
        /// The seed.
        url: String,
    },
    /// The seed requires this host to present a certificate.
    #[error(
        "{url} requires a certificate from this host; pass --token (see `quorate cluster token`), \
         or --cert-file and --key-file"
    )]
    SeedWantsCertificate {
        /// The seed.
        url: String,
    },
    /// The seed rejects this host's certificate.
    #[error("{url} trusts a different CA, so it rejects the certificate of this host ({alert})")]
    SeedRefusesOurs {
        /// The seed.
        url: String,
        /// The TLS alert that the seed sent.
        alert: String,
    },
    /// The seed rejects the user or the password.
    #[error("{url} does not accept the user {user} ({why}); check --user and --password-file")]
    SeedRefusesUser {
        /// The seed.
        url: String,
        /// The user.
        user: String,
        /// The message from etcd.
        why: String,
    },
    /// The handshake failed in some other way.
    #[error("cannot connect to {url} with TLS: {why}")]
    SeedOther {
        /// The seed.
        url: String,
        /// The reason.
        why: String,
    },
}

impl TlsError {
    /// Whether the server may belong to another cluster, which has another CA or no TLS at all.
    pub(crate) fn is_of_stranger(&self) -> bool {
        matches!(
            self,
            TlsError::SeedOtherAuthority { .. }
                | TlsError::SeedRefusesOurs { .. }
                | TlsError::SeedPlain { .. }
                | TlsError::SeedSpeaksTls { .. }
        )
    }

    /// The exit code: 2 for wrong options, else 3.
    pub fn exit_code(&self) -> u8 {
        match self {
            TlsError::Needs { .. }
            | TlsError::Excludes { .. }
            | TlsError::Mixed { .. }
            | TlsError::BadToken => 2,
            _ => 3,
        }
    }
}
