//! Serves the page of the first site from h1, and finds the address at which a browser on this
//! machine reaches a web server there.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use super::find;
use super::inside::command;
use super::plan::Listed;
use crate::engine::{Engine, State};
use crate::http::{self, Response};
use crate::project::CONFIGURATION;

/// The port of h1 that `cluster up` publishes for a web server.
pub(crate) const WEB_PORT: u16 = 8080;
/// The server is on this machine, so it answers soon or never.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Starts the web server, and notes its process. `start.sh` runs this again when the node starts.
/// A node that is a plain process shares this machine, so it has an address and a port of its own.
const SERVER_SCRIPT: &str = r#"
busybox setsid busybox httpd -f -p "${NODE_ADDRESS:-0.0.0.0}:${NODE_PORT:-8080}" -h /tmp/hello-h1 \
    </dev/null >/dev/null 2>&1 &
echo $! >"$0.pid"
"#;

/// Starts or stops the web server for the first site. Another site gets the port for itself.
pub(super) async fn serve(engine: &Engine, ours: &Listed, is_wanted: bool) -> anyhow::Result<()> {
    let nodes = ours.nodes();
    let first = nodes.iter().find(|(host, node)| host == "h1" && node.state == State::Running);
    let Some((_, node)) = first else { return Ok(()) };

    let file = format!("{CONFIGURATION}/page-server");
    let script = if is_wanted {
        // The server listens a moment after its start, and the link is tried next.
        format!(
            "[ ! -f {file} ] && [ -d /tmp/hello-h1 ] && command -v busybox || exit 0
            printf %s '{SERVER_SCRIPT}' >{file}; sh {file}
            for _ in $(seq 500); do
                busybox nc ${{NODE_ADDRESS:-127.0.0.1}} ${{NODE_PORT:-8080}} </dev/null && break
                sleep 0.01
            done"
        )
    } else {
        format!("[ -f {file} ] && kill $(cat {file}.pid); rm -f {file} {file}.pid")
    };
    command::in_open_shell(engine, &node.id, &script, engine.step_limit()).await?;
    Ok(())
}

/// Returns the address, whether or not a server listens there. `None` if there is no cluster.
pub async fn web_address(engine: &Engine, cluster: &str) -> Option<SocketAddr> {
    address_in(&find::cluster(engine, cluster).await.ok()?)
}

fn address_in(ours: &Listed) -> Option<SocketAddr> {
    let place = ours.place()?;
    if place.local() {
        // See `NODE_PORT` in the environment of plain processes.
        return Some((place.ip(1), place.port(1)).into());
    }
    Some((Ipv4Addr::LOCALHOST, place.web_port()).into())
}

/// Returns the link to the page, if a web server answers.
pub(super) async fn link(ours: &Listed) -> Option<String> {
    let address = address_in(ours)?;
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
