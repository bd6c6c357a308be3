//! Opens gRPC channels, and decides when their connections count as dead.
//!
//! A slow member and a broken link need opposite answers. A new connection overtakes the
//! retransmissions of a broken link, but its handshake only adds to the load of a slow member. The
//! kernel of a slow member still acknowledges each packet, so TCP can tell the two apart.

use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Channel, Endpoint};

/// A connection ends if the other machine does not acknowledge a packet within this time.
const UNACKNOWLEDGED: Duration = Duration::from_secs(4);
/// After this time without a packet, the kernel checks that the other machine is still there.
const IDLE: Duration = Duration::from_secs(30);
/// How long a server whose kernel answers may take for the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(30);

/// The HTTP/2 pings that detect a server which hangs. They are sent while a request is pending.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pings {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
}

impl Pings {
    /// An agent notices a hanging member by its own regular calls. So its connection may outlast a
    /// stall, which spares the store a handshake and new watches. gRPC has the same timeout.
    pub(super) const OF_AGENT: Pings =
        Pings { interval: Duration::from_secs(10), timeout: Duration::from_secs(20) };

    pub(super) fn apply(self, endpoint: Endpoint) -> Endpoint {
        endpoint.http2_keep_alive_interval(self.interval).keep_alive_timeout(self.timeout)
    }
}

/// Returns a channel that connects at its first request, and again whenever its connection ends.
pub(super) fn lasting(url: &str, endpoint: Endpoint, pings: Pings) -> Channel {
    let endpoint = pings.apply(endpoint).connect_timeout(HANDSHAKE);
    if url.starts_with("unix:") {
        return endpoint.connect_lazy();
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(UNACKNOWLEDGED));
    tcp.set_tcp_user_timeout(Some(UNACKNOWLEDGED));
    tcp.set_keepalive(Some(IDLE));
    tcp.set_keepalive_interval(Some(UNACKNOWLEDGED / 2));
    endpoint.connect_with_connector_lazy(tcp)
}
