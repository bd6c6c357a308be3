//! TLS for a probe.
//!
//! A list of roots is not enough. `openssl req -x509` marks a self-signed certificate as an
//! authority, and rustls rejects that from a server. A certificate also seldom names the address
//! that a probe asks. ureq takes no other verifier, so this module connects it to rustls.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};
use ureq::Agent;
use ureq::http::Uri;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};

use super::certificate::CertificateFacts;
use crate::shared::http::request::{client_config, crypto_provider};
use crate::shared::http::route::origin;
use crate::shared::http::tls_failure::USABLE_KEYS;
use quorate_machine::atomic_write::open;
use quorate_machine::os_error::reason;

/// A bundle of all public authorities has a quarter of this size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The certificates that a probe trusts.
#[derive(Debug)]
pub(super) struct TrustedCertificates {
    /// A server may present one of these under any name.
    pinned: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
}

impl TrustedCertificates {
    pub(super) fn of_host() -> Arc<Self> {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(TrustedCertificates { pinned: Vec::new(), authorities })
    }

    /// The certificates in this file, and those that they have issued.
    pub(super) fn of_file(path: &Path) -> Result<Arc<Self>, String> {
        let pinned = read(path)?;
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(pinned.iter().cloned());
        if authorities.is_empty() {
            return Err(format!("{} has no certificate in PEM format", path.display()));
        }

        // A server with such a key would end the handshake without a reason.
        let unusable_keys: Option<Vec<&str>> =
            pinned.iter().map(|der| CertificateFacts::read(der).ok()?.unusable_key()).collect();
        if let Some([key, ..]) = unusable_keys.as_deref() {
            return Err(format!(
                "the certificate {} has {key}, which quorate cannot verify; {USABLE_KEYS}",
                path.display()
            ));
        }
        Ok(Arc::new(TrustedCertificates { pinned, authorities }))
    }
}

/// A client for requests to `url`. With a `site_name`, it asks that server for the certificate of
/// this name.
pub(super) fn client(
    trusted: Arc<TrustedCertificates>,
    url: &Uri,
    site_name: Option<&str>,
) -> Agent {
    let tls =
        TlsConnector { trusted, url: url.clone(), site_name: site_name.and_then(server_name) };
    let connector =
        ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()).chain(tls);
    Agent::with_parts(client_config(&[]), connector, DefaultResolver::default())
}

fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok()
}

fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let failed = |error: io::Error| {
        format!("cannot read the certificate {}: {}", path.display(), reason(&error))
    };
    // Tools that renew certificates often keep a link to the newest one.
    let file = open(path.canonicalize().map_err(failed)?.as_path())?;
    let file = file.ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    // The comments between certificates may have any encoding.
    let text = quorate_base::text::decode(&bytes).unwrap_or_else(|invalid| invalid.lossy.into());
    Ok(CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok).collect())
}

#[derive(Debug)]
struct Verifier {
    trusted: Arc<TrustedCertificates>,
    /// The name in the URL. It is right too, if the handshake has asked for another.
    url_name: ServerName<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let TrustedCertificates { pinned, authorities } = &*self.trusted;
        if pinned.iter().any(|known| known[..] == presented[..]) {
            CertificateFacts::read(presented)?.check_dates(now)?;
            return Ok(ServerCertVerified::assertion());
        }

        let parsed = ParsedCertificate::try_from(presented)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            authorities,
            intermediates,
            now,
            algorithms,
        )?;
        if verify_server_name(&parsed, &self.url_name).is_err() {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    /// The library's own function would reject a certificate of version 1.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let facts = CertificateFacts::read(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&facts.key)
            .or(Err(CertificateError::BadEncoding))?;

        // In TLS 1.2, a scheme does not name the curve, so it has several algorithms.
        let offered = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        for algorithm in offered.flat_map(|(_, algorithms)| *algorithms) {
            if key.verify_signature(*algorithm, message, signed.signature()).is_ok() {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = CertificateFacts::read(certificate)?.key;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

struct TlsConnector {
    trusted: Arc<TrustedCertificates>,
    url: Uri,
    site_name: Option<ServerName<'static>>,
}

/// Leaves out the URL, which may be secret.
impl std::fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsConnector")
    }
}

impl TlsConnector {
    /// `target` may also be a proxy, or the target of a redirect.
    fn session(&self, target: &Uri) -> Result<ClientConnection, ureq::Error> {
        let url_name = target.host().and_then(server_name).ok_or(ureq::Error::HostNotFound)?;
        let name = match &self.site_name {
            Some(name) if origin(target) == origin(&self.url) => name.clone(),
            Some(_) | None => url_name.clone(),
        };

        let provider = crypto_provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { trusted: self.trusted.clone(), url_name, algorithms };
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(ClientConnection::new(Arc::new(config), name)?)
    }
}

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        plain: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        let Some(plain) = plain else { return Ok(None) };
        if !details.needs_tls() {
            return Ok(Some(Either::A(plain)));
        }

        let mut session = self.session(details.uri)?;
        let mut socket = TransportAdapter::new(plain.boxed(), details.current_time.clone());
        socket.set_timeout(details.timeout);
        session.complete_io(&mut socket)?;

        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { buffers, stream: StreamOwned::new(session, socket) })))
    }
}

struct TlsTransport {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    /// Each check makes a new connection.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}
