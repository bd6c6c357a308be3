//! Opens a TLS connection with the certificate of this host.

use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;

use super::config;
use super::files::Material;
use crate::address::Url;
use crate::etcd_store::Access;
use crate::tls::Secret;

/// Performs a TLS handshake over `stream` with the server at `url`, and presents this host's
/// certificate. Returns `None` if the handshake fails.
pub(in crate::runtime) async fn open(
    stream: TcpStream,
    url: &Url,
    access: &Access,
) -> Option<TlsStream<TcpStream>> {
    let (authority, own) = access.host_credentials()?;
    let own = own.map(|(cert, key)| (cert, Secret::from(key.as_str())));
    let config = config::client(&Material { authority, own }).ok()?;
    let name = ServerName::try_from(url.host.clone()).ok()?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.ok()
}
