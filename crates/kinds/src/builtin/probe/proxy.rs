//! Chooses the proxy for a request of a probe, and tells its failures from those of the server.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, Resolver};
use ureq::unversioned::transport::NextTimeout;
use ureq::{Error, Proxy, Timeout};

use crate::shared::http::request::client_config;
use crate::shared::http::{route, tls_failure};

/// The proxy for a URL. To find out whether a name is this host's own may take as long as `limit`.
pub(super) fn choose(url: &Uri, limit: Duration) -> Option<Proxy> {
    let chosen = route::proxy(url, &route::variables())?;

    let timeout = NextTimeout { after: limit.into(), ..NextTimeout::default() };
    let addresses = DefaultResolver::default().resolve(url, &client_config(&[]), timeout);
    let is_own = addresses.is_ok_and(|all| all.iter().any(|address| is_own(*address)));
    (!is_own).then_some(chosen)
}

/// Asks the kernel for a route from the address to itself, which sends no packet. To bind the
/// address is no proof, because load balancers often set `ip_nonlocal_bind`.
fn is_own(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    if ip.is_loopback() || ip.is_unspecified() {
        return true;
    }

    // With IPv6, the kernel checks no source, but prefers the destination if it has that.
    let source = if ip.is_ipv4() { ip } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let chosen = UdpSocket::bind((source, 0)).and_then(|socket| {
        socket.connect((ip, address.port()))?;
        socket.local_addr()
    });
    chosen.is_ok_and(|chosen| chosen.ip() == ip)
}

/// The same proxy as a tunnel. A proxy that forwards a request replaces its `Host` with the server
/// in the URL.
pub(super) fn as_tunnel(proxy: &Proxy) -> Result<Proxy, Error> {
    let mut builder = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port());
    if let Some(user) = proxy.username() {
        builder = builder.username(user);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.force_tunnel(true).build()
}

/// Whether a working proxy reports that it cannot reach the server.
pub(super) fn finds_no_server(error: &Error) -> bool {
    // The library has the status of a refused tunnel only in its text.
    matches!(error, Error::ConnectProxyFailed(text)
        if ["502", "503", "504"].iter().any(|status| text.ends_with(status)))
}

/// Whether a request has failed at its proxy, and so says nothing about the server.
pub(super) fn has_failed(error: &Error) -> bool {
    match error {
        Error::Io(_) => tls_failure::inside(error).is_none(),
        Error::ConnectProxyFailed(_) => !finds_no_server(error),
        Error::HostNotFound
        | Error::ConnectionFailed
        | Error::InvalidProxyUrl
        | Error::Timeout(Timeout::Resolve | Timeout::Connect) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_this_host_are_its_own() {
        for (address, wanted) in [
            ("127.8.0.1:80", true),
            ("0.0.0.0:80", true),
            ("[::ffff:127.0.0.1]:80", true),
            ("203.0.113.9:80", false),
            ("[2001:db8::9]:80", false),
        ] {
            assert_eq!(is_own(address.parse().unwrap()), wanted, "{address}");
        }
    }
}
