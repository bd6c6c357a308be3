//! Resolves the addresses on which this host listens.

use std::net::{IpAddr, SocketAddr};

use crate::StartError;
use crate::address::{self, Addresses, Url};
use crate::runtime::Listen;
use crate::tls::join;

/// The URLs to listen on, with their host names not resolved yet.
pub(super) struct ListenUrls {
    addresses: Addresses,
    join: Vec<Url>,
}

impl ListenUrls {
    pub(super) fn new(addresses: &Addresses, join_port: Option<u16>) -> Result<Self, StartError> {
        let join = if addresses.tls { join::urls(addresses, join_port)? } else { Vec::new() };
        Ok(ListenUrls { addresses: addresses.clone(), join })
    }

    /// Drops the join port, which only a cluster with its own CA needs.
    pub(super) fn without_join(self) -> Self {
        ListenUrls { join: Vec::new(), ..self }
    }

    /// Resolves the host names, since etcd can listen only on IP addresses. Also returns a warning
    /// for each name that leads only to this machine's loopback interface.
    pub(super) async fn resolve(&self) -> Result<(Listen, Vec<String>), StartError> {
        let Addresses { listen_client, listen_peer, tls, .. } = &self.addresses;
        let mut warnings = Vec::new();
        let listen = Listen {
            client: resolve(listen_client, *tls, &mut warnings).await?,
            peer: resolve(listen_peer, *tls, &mut warnings).await?,
            join: resolve(&self.join, *tls, &mut warnings).await?,
        };
        Ok((listen, warnings))
    }
}

async fn resolve(
    urls: &[Url],
    tls: bool,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, StartError> {
    let mut found: Vec<SocketAddr> = Vec::new();
    for url in urls {
        if let Some(address) = url.address() {
            found.push((address, url.port).into());
            continue;
        }
        let looked_up = tokio::net::lookup_host((url.host.as_str(), url.port)).await;
        let mut answers: Vec<SocketAddr> = looked_up.map(Iterator::collect).unwrap_or_default();
        // Debian maps a host's own name to 127.0.1.1. If the name has another address too, use that
        // address.
        if answers.iter().any(|a| !a.ip().is_loopback()) {
            answers.retain(|a| !a.ip().is_loopback());
        }
        let Some(first) = answers.first() else {
            return Err(StartError::Unresolved { name: url.host.clone() });
        };
        let warning = loopback_warning(&url.host, first.ip());
        warnings.extend(warning.filter(|warning| !warnings.contains(warning)));
        found.extend(answers);
    }
    Ok(address::listen_urls(&found, tls))
}

/// A name such as `ip6-localhost` gets no warning, because it asks for the loopback interface.
fn loopback_warning(name: &str, address: IpAddr) -> Option<String> {
    let is_meant = name.contains("localhost") || name.contains("loopback");
    (address.is_loopback() && !is_meant).then(|| {
        format!(
            "other hosts cannot reach this host's etcd: {name} resolves only to the loopback \
             address {address}; map {name} to this host's network address in /etc/hosts, then \
             restart the agent"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_name_on_loopback_gets_a_warning() {
        for (name, address, warns) in [
            ("h1", "127.0.1.1", true),
            ("h1.example.com", "::1", true),
            ("h1", "10.0.0.1", false),
            ("localhost.localdomain", "127.0.0.1", false),
            ("ip6-loopback", "::1", false),
        ] {
            assert_eq!(loopback_warning(name, address.parse().unwrap()).is_some(), warns, "{name}");
        }
    }
}
