//! Uses one TLS handshake to find out why a reachable seed does not accept this host.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{AlertDescription, ClientConfig, Error, RootCertStore};

use super::check::{self, Fault};
use super::config;
use super::files::Material;
use crate::address::Url;
use crate::etcd_store::{Access, ChannelOptions, rejected_login};
use crate::time::date_to_minute;
use crate::tls::TlsError;

/// The timeout for connecting to a seed and completing the TLS handshake. After a timeout, the
/// probe reports no error for that seed.
const HANDSHAKE: Duration = Duration::from_secs(1);
/// The timeout for a login with a password. etcd checks passwords with bcrypt, which can take more
/// than a second on a busy machine.
const LOGIN: Duration = Duration::from_secs(5);
/// How long to wait for a rejection after the handshake. In TLS 1.3, the server checks the client's
/// certificate only after the client has finished the handshake.
const SECOND_THOUGHTS: Duration = Duration::from_millis(300);

/// This host's credentials for probing a seed. The field `trusted` describes the trusted CAs for
/// error messages, for example "the CAs in --trusted-ca-file ca.pem".
pub(super) struct Shown<'a> {
    pub(super) material: Option<&'a Material>,
    pub(super) trusted: &'a str,
    pub(super) access: &'a Access,
}

/// Finds out why a seed (the URL through which this host joins) did not answer an etcd request.
/// First attempts a TLS handshake, and then tests the etcd password. Returns the configuration
/// error that these attempts reveal, if any.
pub(super) async fn verdict(seed: &Url, shown: &Shown<'_>) -> Option<TlsError> {
    // Open a plain TCP connection first. If the seed is down, this avoids the cost of setting up
    // TLS.
    let there = TcpStream::connect((seed.host.as_str(), seed.port));
    timeout(HANDSHAKE, there).await.ok()?.ok()?;
    let fault = match (seed.tls, shown.material) {
        (true, Some(material)) => with_tls(seed, config::client(material).ok()?, shown).await,
        // The seed's URL starts with `http://`, but the seed may expect TLS. To find out, try a
        // handshake that trusts no CA. A certificate error then proves that the seed uses TLS.
        (false, _) => {
            let nobody = check_nobody()?;
            match timeout(HANDSHAKE, handshake(seed, nobody)).await.ok()? {
                Err(Failed::Tls(Error::InvalidCertificate(_))) => {
                    Some(TlsError::SeedSpeaksTls { url: seed.text.clone() })
                }
                _ => None,
            }
        }
        (true, None) => None,
    };
    match fault {
        None => password(seed, shown.access).await,
        fault => fault,
    }
}

/// Checks the certificate of a seed against the CAs in `material`. Returns `None` if the seed does
/// not complete a handshake in time.
pub(super) async fn verify(seed: &Url, material: &Material) -> Option<Result<(), TlsError>> {
    match timeout(LOGIN, handshake(seed, config::client(material).ok()?)).await.ok()? {
        Ok(()) | Err(Failed::Tls(Error::AlertReceived(_))) => Some(Ok(())),
        Err(Failed::NoConnection | Failed::Cut) => None,
        Err(Failed::Tls(error)) => Some(Err(sentence(seed, &error, "this machine"))),
    }
}

async fn with_tls(seed: &Url, config: ClientConfig, shown: &Shown<'_>) -> Option<TlsError> {
    let url = seed.text.clone();
    let error = match timeout(HANDSHAKE, handshake(seed, config)).await.ok()? {
        Ok(()) | Err(Failed::NoConnection) => return None,
        Err(Failed::Cut) => {
            return speaks_http(seed).await.then_some(TlsError::SeedPlain { url });
        }
        Err(Failed::Tls(Error::AlertReceived(alert))) => {
            return Some(judge_alert(url, alert, shown.material));
        }
        Err(Failed::Tls(error)) => error,
    };
    Some(sentence(seed, &error, shown.trusted))
}

/// Converts the error of a handshake with a seed to a [`TlsError`]. `trusted` describes the trusted
/// CAs.
pub(super) fn sentence(seed: &Url, error: &Error, trusted: &str) -> TlsError {
    let url = seed.text.clone();
    match error {
        Error::InvalidCertificate(error) => match check::fault(error) {
            Fault::Issuer => TlsError::SeedOtherAuthority { url, trusted: trusted.to_owned() },
            Fault::Ended(at) => {
                TlsError::SeedOutOfTime { url, when: format!("expired on {}", date_to_minute(at)) }
            }
            Fault::NotYet(at) => TlsError::SeedOutOfTime {
                url,
                when: format!("is not valid until {}", date_to_minute(at)),
            },
            Fault::Name(presented) => {
                let (presented, host) = (presented.join(", "), seed.host.clone());
                TlsError::SeedOtherHost { url, presented, host }
            }
            Fault::Other(why) => TlsError::SeedOther { url, why },
        },
        Error::InvalidMessage(_) => TlsError::SeedPlain { url },
        other => TlsError::SeedOther { url, why: other.to_string() },
    }
}

/// Builds a [`TlsError`] from the TLS alert that the other side sent to reject this host.
fn judge_alert(url: String, alert: AlertDescription, shown: Option<&Material>) -> TlsError {
    let ours = shown.is_some_and(|material| material.own.is_some());
    match alert {
        AlertDescription::CertificateRequired | AlertDescription::BadCertificate if !ours => {
            TlsError::SeedWantsCertificate { url }
        }
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError
        | AlertDescription::CertificateExpired => {
            TlsError::SeedRefusesOurs { url, alert: format!("TLS alert {alert:?}") }
        }
        other => TlsError::SeedOther { url, why: format!("TLS alert {other:?}") },
    }
}

/// The result of a failed handshake.
pub(super) enum Failed {
    NoConnection,
    /// The other side closed the connection without an alert.
    Cut,
    Tls(Error),
}

async fn handshake(seed: &Url, config: ClientConfig) -> Result<(), Failed> {
    let host = (seed.host.as_str(), seed.port);
    let stream = TcpStream::connect(host).await.map_err(|_| Failed::NoConnection)?;
    let name = ServerName::try_from(seed.host.clone()).map_err(|_| Failed::NoConnection)?;
    let connector = TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect(name, stream).await.map_err(failed)?;
    let mut byte = [0];
    match timeout(SECOND_THOUGHTS, stream.read(&mut byte)).await {
        Ok(Err(error)) => match failed(error) {
            Failed::Cut => Ok(()),
            failed => Err(failed),
        },
        _ => Ok(()),
    }
}

pub(super) fn failed(error: io::Error) -> Failed {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    inner.map_or(Failed::Cut, |error| Failed::Tls(error.clone()))
}

/// Returns a TLS client configuration that trusts no CA, so that every certificate causes an error.
fn check_nobody() -> Option<ClientConfig> {
    let nobody = RootCertStore::empty();
    let builder = ClientConfig::builder_with_provider(check::provider());
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    Some(builder.with_root_certificates(nobody).with_no_client_auth())
}

/// Whether the seed answers plain HTTP. Used after the seed has closed the connection during a TLS
/// handshake.
async fn speaks_http(seed: &Url) -> bool {
    let asked = async {
        let mut stream = TcpStream::connect((seed.host.as_str(), seed.port)).await?;
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
        let mut start = [0; 5];
        stream.read_exact(&mut start).await?;
        Ok::<_, io::Error>(&start == b"HTTP/")
    };
    matches!(timeout(HANDSHAKE, asked).await, Ok(Ok(true)))
}

/// Logs in to the seed with the configured etcd user and password. Returns an error if the seed
/// rejects them, and `None` in all other cases.
async fn password(seed: &Url, access: &Access) -> Option<TlsError> {
    let user = access.user()?.to_owned();
    let error = access.connect(&seed.text, ChannelOptions::default(), LOGIN).await.err()?;
    let why = rejected_login(&error)?.to_owned();
    Some(TlsError::SeedRefusesUser { url: seed.text.clone(), user, why })
}
