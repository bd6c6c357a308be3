//! The address at which a browser on this machine reaches the web server of h1.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use super::find;
use crate::engine::Engine;
use crate::http::{self, Response};

/// The port of h1 that `cluster up` publishes for a web server.
pub(crate) const WEB_PORT: u16 = 8080;
/// The server is on this machine, so it answers soon or never.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Returns the address, whether or not a server listens there. `None` if there is no cluster.
pub async fn web_address(engine: &Engine, cluster: &str) -> Option<SocketAddr> {
    let place = find::cluster(engine, cluster).await.ok()?.place()?;
    if place.local() {
        // See `NODE_PORT` in the environment of plain processes.
        return Some((place.ip(1), place.port(1)).into());
    }
    Some((Ipv4Addr::LOCALHOST, place.web_port()).into())
}

/// Returns the link to the page, if a web server answers.
pub(super) async fn link(engine: &Engine, cluster: &str) -> Option<String> {
    let address = web_address(engine, cluster).await?;
    // The engine accepts connections to a published port even if nothing listens behind it.
    let ask = move || {
        let mut connection = TcpStream::connect_timeout(&address, ANSWER_LIMIT).ok()?;
        connection.set_read_timeout(Some(ANSWER_LIMIT)).ok()?;
        http::send(&mut connection, "HEAD /", &[&format!("Host: {address}")], "").ok()?;
        Response::read(connection).ok()?.status()
    };
    tokio::task::spawn_blocking(ask).await.ok()??;
    Some(format!("http://{address}/"))
}
