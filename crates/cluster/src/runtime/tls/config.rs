//! Settings for the TLS library. Only the given CAs are trusted, not the system's CAs.

use std::sync::Arc;

use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, ServerConfig};

use super::check;
use super::files::Material;

/// Returns the TLS settings for a client.
pub(super) fn client(material: &Material) -> Result<ClientConfig, String> {
    let roots = check::roots(&check::certificates(material.authority.as_bytes())?)?;
    let builder = ClientConfig::builder_with_provider(check::provider())
        .with_safe_default_protocol_versions()
        .map_err(|why| why.to_string())?
        .with_root_certificates(roots);
    let Some((cert, key)) = &material.own else { return Ok(builder.with_no_client_auth()) };
    let chain = check::certificates(cert.as_bytes())?;
    let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes())
        .map_err(|_| "this host's private key is missing or damaged")?;
    builder.with_client_auth_cert(chain, key).map_err(|why| why.to_string())
}

/// Returns the settings of a server that accepts clients with and without a certificate. The server
/// sends the CA's certificate along with its own. A joining host needs the CA's certificate to
/// verify the server, but starts with only a hash of the CA's certificate.
pub(super) fn server(material: &Material) -> Result<ServerConfig, String> {
    let authority = check::certificates(material.authority.as_bytes())?;
    let roots = Arc::new(check::roots(&authority)?);
    let known = WebPkiClientVerifier::builder_with_provider(roots, check::provider());
    let known = known.allow_unauthenticated().build().map_err(|why| why.to_string())?;
    let (cert, key) = material.own.as_ref().ok_or("this host has no certificate")?;
    let mut chain = check::certificates(cert.as_bytes())?;
    chain.extend(authority);
    let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes())
        .map_err(|_| "this host's private key is missing or damaged")?;
    ServerConfig::builder_with_provider(check::provider())
        .with_safe_default_protocol_versions()
        .map_err(|why| why.to_string())?
        .with_client_cert_verifier(known)
        .with_single_cert(chain, key)
        .map_err(|why| why.to_string())
}
