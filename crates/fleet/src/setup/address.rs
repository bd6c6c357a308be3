//! Chooses the address at which other hosts reach this one.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;

use crate::CommandError;
use crate::progress::Waiting;
use quorate_cluster::StartError;
use quorate_cluster::address::Url;
use quorate_cluster::runtime::check_port;

/// A firewall may drop packets without an answer.
const CONNECT: Duration = Duration::from_secs(3);

/// The address of the first host. A public one must be the user's choice.
pub(crate) fn of_first_host() -> Result<IpAddr, CommandError> {
    let facts = quorate_agent::facts::read().to_json();
    let found = ["ip", "ip6"].iter().find_map(|fact| facts[fact].as_str()?.parse().ok());
    let why = match found {
        Some(address) if is_private(address) => return Ok(address),
        Some(address) => format!("{address} is a public address"),
        None => "this host has no main address".to_owned(),
    };
    Err(CommandError::refused(format!("{why}; choose the address for the cluster with --address")))
}

fn is_private(address: IpAddr) -> bool {
    match address {
        // VPNs use 100.64.0.0/10.
        IpAddr::V4(address) => {
            address.is_private() || matches!(address.octets(), [100, 64..128, ..])
        }
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

/// Waits until a seed accepts connections, and returns the address on the route to it.
pub(super) async fn towards(seeds: &[Url], limit: Duration) -> Result<IpAddr, CommandError> {
    let mut waiting = Waiting::new(limit);
    loop {
        let mut why = String::new();
        for Url { host, port, .. } in seeds {
            let connected =
                tokio::time::timeout(CONNECT, TcpStream::connect((&**host, *port))).await;
            if let Some(own) = connected.ok().and_then(|stream| stream.ok()?.local_addr().ok()) {
                return Ok(own.ip());
            }
            why = format!("cannot connect to {host}:{port}");
        }
        if !waiting.again(&why).await {
            let next = "open the ports 2379 to 2381, and run this command again";
            return Err(CommandError::failed(format!("{why}; {next}")));
        }
    }
}

/// Whether this machine has the address.
pub(crate) fn is_own(address: IpAddr) -> bool {
    std::net::UdpSocket::bind((address, 0)).is_ok()
}

/// Checks that the agent and its etcd can listen on the address.
pub(super) fn has_free_ports(address: IpAddr) -> Result<(), CommandError> {
    match (2379..=2381).try_for_each(|port| check_port(SocketAddr::new(address, port), "--address"))
    {
        Err(StartError::PortTaken { port, by, advice, .. }) => Err(CommandError::refused(format!(
            "port {port} on {address} is taken{by}; free it, or join with --no-server{advice}"
        ))),
        checked => Ok(checked?),
    }
}
