//! Forwards the TCP ports on which a node listens to this machine's loopback address.
//!
//! Each connection runs through a command in the node. That works for a network without a route to
//! this machine, with any engine, and for ports that open after the start of the container. The
//! scripts are in Perl, which every Debian has.

mod http;
mod protocol;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::StreamExt as _;
use lab::engine::Terminal;
use lab::quoted;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

pub(super) use self::protocol::Protocol;
use super::node::Node;

/// The link for each host and port that listens now.
pub(super) type Forwarded = BTreeMap<(String, u16), Link>;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Link {
    /// The port on this machine.
    pub(super) local: u16,
    /// The IP address of the node.
    address: String,
}

/// Clusters publish their ports above these, and outgoing connections use still higher ones.
const LOCAL_PORTS: Range<u16> = 15_000..24_000;
/// How many ports of that range a link tries, before it takes any free one.
const LOCAL_PORT_TRIES: usize = 8;
/// The ports of etcd, and the one on which hosts join. Access to the store would give root.
const CLUSTER_PORTS: RangeInclusive<u16> = 2379..=2381;
/// Docker's name server listens on this address in each container.
const ENGINE_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Each connection costs two processes in the node. Further ones to the same port wait.
const CONNECTIONS_MAX: usize = 32;
/// Each forwarded port keeps a file descriptor, also after its service has stopped.
const PORTS_PER_NODE_MAX: usize = 64;
/// How much of a connection may wait in each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// Prints the listening addresses after each change. Linux sends no notification about them.
const LIST: &str = r#"$| = 1;
while (1) {
    @ARGV = </proc/net/tcp*>;
    $now = join " ", sort map { /: (\S+) \S+ 0A / } <>;
    print "$now\n" if $now ne $before;
    $before = $now;
    sleep 1;
}"#;
/// Connects its input and output to a port, at the first of the following addresses that answers.
const RELAY: &str = r"use IO::Socket::IP;
$port = shift;
$service ||= IO::Socket::IP->new(PeerHost => $_, PeerPort => $port, GetAddrInfoFlags => 0)
    for @ARGV;
$service or exit;
$| = 1;
if ($child = fork) {
    print while sysread $service, $_, 65536;
    kill KILL => $child;
    wait;
} else {
    print $service $_ while sysread STDIN, $_, 65536;
    shutdown $service, 1;
}";

/// Forwards the ports of the nodes of one site.
#[derive(Clone)]
pub(super) struct Forwarder {
    site: PathBuf,
    links: watch::Sender<Forwarded>,
}

impl Forwarder {
    pub(super) fn new(site: &Path, links: watch::Sender<Forwarded>) -> Forwarder {
        Forwarder { site: site.canonicalize().unwrap_or_else(|_| site.to_owned()), links }
    }

    /// Keeps the links of the node with this IP address up to date. Dropping it closes their ports.
    pub(super) async fn forward(self, node: Node, address: String) {
        let mut local_ports = BTreeMap::new();
        let mut listeners = JoinSet::new();
        let update = |line: &str| {
            let mut links = Forwarded::new();
            for service in services(line) {
                if local_ports.len() < PORTS_PER_NODE_MAX
                    && let Entry::Vacant(entry) = local_ports.entry(service.port())
                {
                    match self.listen(&node, service, &mut listeners) {
                        Ok(port) => _ = entry.insert(port),
                        Err(why) => {
                            eprintln!("warning: cannot forward a port of {}: {why}", node.host);
                        }
                    }
                }
                if let Some(local) = local_ports.get(&service.port()) {
                    local.service.send_replace(service);
                    let link = Link { local: local.port, address: address.clone() };
                    links.insert((node.host.clone(), service.port()), link);
                }
            }
            self.replace_links(&node.host, links);
        };
        node.follow(&format!("exec perl -e {}", quoted(LIST)), update).await;
    }

    /// Makes these the only links of `host`.
    pub(super) fn replace_links(&self, host: &str, mut links: Forwarded) {
        self.links.send_if_modified(|known| {
            links.extend(known.clone().into_iter().filter(|((other, _), _)| other != host));
            std::mem::replace(known, links) != *known
        });
    }

    /// Forwards a local port to `service`, with a task in `listeners`.
    fn listen(
        &self,
        node: &Node,
        service: SocketAddr,
        listeners: &mut JoinSet<()>,
    ) -> anyhow::Result<LocalPort> {
        let listener = bind(&local_ports(&self.site, &node.host, service.port()))?;
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener)?;
        let port = listener.local_addr()?.port();
        let (service, newest) = watch::channel(service);

        let node = node.clone();
        let links = self.links.subscribe();
        listeners.spawn(async move {
            let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            while let Ok(permit) = room.clone().acquire_owned().await {
                // Unlike tokio's own function, this one tries again after an error.
                let (client, _) = axum::serve::Listener::accept(&mut listener).await;
                let route = Route {
                    node: node.clone(),
                    service: *newest.borrow(),
                    links: links.clone(),
                    permit: Arc::new(permit),
                };
                // The client learns of a failure from the closed connection.
                tokio::spawn(relay(client, route));
            }
        });
        Ok(LocalPort { port, service })
    }
}

/// The local ports that the link for a port of a host tries. They are the same in each run.
fn local_ports(site: &Path, host: &str, port: u16) -> Vec<u16> {
    let digest = Sha256::new()
        .chain_update(site.as_os_str().as_bytes())
        .chain_update(format!("\0{host}:{port}"))
        .finalize();

    let numbers = digest.chunks(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]]));
    let count = LOCAL_PORTS.end - LOCAL_PORTS.start;
    numbers.take(LOCAL_PORT_TRIES).map(|number| LOCAL_PORTS.start + number % count).collect()
}

/// Opens the first of these ports that is free, or else any.
fn bind(ports: &[u16]) -> std::io::Result<std::net::TcpListener> {
    let on_loopback = |port: &u16| SocketAddr::from((Ipv4Addr::LOCALHOST, *port));
    let addresses = Vec::from_iter(ports.iter().chain(&[0]).map(on_loopback));
    std::net::TcpListener::bind(addresses.as_slice())
}

/// Reads a line of [`LIST`], and returns one address for each port to forward. IPv4 comes first.
fn services(line: &str) -> Vec<SocketAddr> {
    let mut all: Vec<SocketAddr> = line.split_whitespace().filter_map(parse_address).collect();
    all.retain(|it| !CLUSTER_PORTS.contains(&it.port()) && it.ip() != ENGINE_RESOLVER);
    all.sort_by_key(|it| (it.port(), it.ip()));
    all.dedup_by_key(|it| it.port());
    all
}

/// The kernel prints an address as numbers of 32 bits.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (numbers, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..numbers.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(numbers.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// A port of this machine that leads to a service.
struct LocalPort {
    port: u16,
    /// A service keeps its link when it moves to another address.
    service: watch::Sender<SocketAddr>,
}

/// Where the connection of one client leads.
struct Route {
    node: Node,
    service: SocketAddr,
    links: watch::Receiver<Forwarded>,
    /// Counts the connection for as long as it has a command in the node.
    permit: Arc<OwnedSemaphorePermit>,
}

impl Route {
    /// Opens a connection to the service. It ends at once if the service does not accept it.
    async fn connect(&self) -> anyhow::Result<DuplexStream> {
        let addresses = addresses_to_try(self.service.ip());
        let port = self.service.port();
        let script = format!("exec perl -e {} {port} {addresses} 2>/dev/null", quoted(RELAY));
        let Terminal { mut shown, mut typed, .. } =
            self.node.lab.attach(&self.node.host, &script).await?;

        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        let permit = self.permit.clone();
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(theirs);
            let requests = async {
                // A service may answer although it has stopped reading.
                drop(tokio::io::copy(&mut reader, &mut typed).await);
                drop(typed.shutdown().await);
                std::future::pending().await
            };
            let responses = async {
                while let Some(Ok(bytes)) = shown.next().await {
                    if writer.write_all(&bytes).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                () = requests => {}
                () = responses => {}
            }
            drop(permit);
        });
        Ok(ours)
    }
}

/// The addresses at which the node itself reaches a service that listens on `ip`.
fn addresses_to_try(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => "127.0.0.1".to_owned(),
        // Such a socket usually accepts IPv4 too, and a container may lack the address ::1.
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => "::1 127.0.0.1".to_owned(),
        ip => ip.to_string(),
    }
}

async fn relay(mut client: TcpStream, route: Route) -> anyhow::Result<()> {
    client.set_nodelay(true)?;
    let mut service = route.connect().await?;

    // The first bytes of the client show its protocol. In some protocols, the service speaks first.
    let mut start = [0; http::START_BYTES];
    let mut greeting = vec![0; BUFFER_BYTES];
    let length = loop {
        tokio::select! {
            biased;
            length = client.peek(&mut start) => break length?,
            length = service.read(&mut greeting) => match length? {
                0 => return Ok(()),
                length => client.write_all(&greeting[..length]).await?,
            },
        }
    };
    if http::is_request(&start[..length]) {
        return http::serve(client, service, route).await;
    }

    let (mut client_reader, mut client_writer) = client.split();
    let (mut service_reader, mut service_writer) = tokio::io::split(service);
    let requests = async {
        drop(tokio::io::copy(&mut client_reader, &mut service_writer).await);
        drop(service_writer.shutdown().await);
        std::future::pending().await
    };
    tokio::select! {
        () = requests => {}
        _ = tokio::io::copy(&mut service_reader, &mut client_writer) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_is_forwarded_once_but_never_that_of_etcd() {
        let any = "0".repeat(32);
        let own = "00000000:094B 0B015B0A:094C 0B015B0A:094D 0B00007F:9C40";
        let line = format!("{any}:0050 00000000:0050 {own} 0B015B0A:1538 {any}:1F90 é:1 00:50\n");
        let route = |service: &SocketAddr| {
            format!("{} at {}", service.port(), addresses_to_try(service.ip()))
        };
        let found = Vec::from_iter(services(&line).iter().map(route));
        assert_eq!(found, ["80 at 127.0.0.1", "5432 at 10.91.1.11", "8080 at ::1 127.0.0.1"]);
    }

    #[test]
    fn local_port_depends_on_site_host_and_port() {
        let ports = |site, host, port| local_ports(Path::new(site), host, port);
        let usual = ports("/site", "web1", 80);
        assert!(usual.iter().all(|port| LOCAL_PORTS.contains(port)));
        for other in
            [ports("/new", "web1", 80), ports("/site", "web2", 80), ports("/site", "web1", 81)]
        {
            assert_ne!(other[0], usual[0]);
        }
    }

    #[test]
    fn link_gets_another_port_if_its_own_is_taken() {
        let other_program = bind(&[]).unwrap();
        let taken = other_program.local_addr().unwrap().port();
        assert_ne!(bind(&[taken]).unwrap().local_addr().unwrap().port(), taken);
    }
}
