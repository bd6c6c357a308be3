//! An HTTP client for servers on this machine.

use ureq::tls::TlsConfig;

/// A client that ignores the proxies of the environment. It returns responses with any status.
pub fn client() -> ureq::Agent {
    client_with(TlsConfig::default())
}

/// Like [`client`], with these certificates.
pub(crate) fn client_with(tls: TlsConfig) -> ureq::Agent {
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
    config.tls_config(tls).build().new_agent()
}
