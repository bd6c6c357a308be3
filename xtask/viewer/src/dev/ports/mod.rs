//! Forwards the TCP ports on which a node listens to this machine's loopback address.
//!
//! Each connection runs through a command in the node. That works for a network without a route to
//! this machine, with any engine, and for ports that open after the start of the container. The
//! scripts are in Perl, which every Debian has.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures_util::StreamExt as _;
use lab::engine::Terminal;
use lab::quoted;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

use super::node::Node;
use crate::address::Address;

/// The local port for each host and port that listens now.
pub(super) type Forwarded = BTreeMap<(String, u16), u16>;

/// The ports of etcd, and the one on which hosts join. Access to the store would give root.
const CLUSTER_PORTS: RangeInclusive<u16> = 2379..=2381;
/// Docker's name server listens on this address in each container.
const ENGINE_RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Each connection costs two processes in the node. Further ones to the same port wait.
const CONNECTIONS_MAX: usize = 32;
/// Each forwarded port keeps a file descriptor, also after its service has stopped.
const PORTS_PER_NODE_MAX: usize = 64;
/// Web servers accept no longer head of a request either.
const HEAD_BYTES_MAX: usize = 64 << 10;
const FORBIDDEN: &[u8] = b"HTTP/1.0 403 Forbidden\r\n\r\n\
    quorate dev forwards no requests for other host names or from other sites.\n";

/// Prints the listening addresses after each change. Linux sends no notification about them.
const LIST: &str = r#"$| = 1;
while (1) {
    @ARGV = </proc/net/tcp*>;
    $now = join " ", sort map { /: (\S+) \S+ 0A / } <>;
    print "$now\n" if $now ne $before;
    $before = $now;
    sleep 1;
}"#;
/// Connects its input and output to the address and the port in its arguments.
const RELAY: &str = r"use IO::Socket::IP;
$service = IO::Socket::IP->new(PeerHost => $ARGV[0], PeerPort => $ARGV[1]) or exit;
$| = 1;
if ($child = fork) {
    print while sysread $service, $_, 65536;
    kill KILL => $child;
    wait;
} else {
    print $service $_ while sysread STDIN, $_, 65536;
    shutdown $service, 1;
}";

/// Keeps the entries of one node in `forwarded` up to date.
pub(super) async fn forward(node: Node, forwarded: watch::Sender<Forwarded>) {
    let mut local_ports = BTreeMap::new();
    let update = |line: &str| {
        let mut all = Forwarded::new();
        for service in services(line) {
            if local_ports.len() < PORTS_PER_NODE_MAX
                && let Entry::Vacant(entry) = local_ports.entry(service.port())
            {
                match listen(node.clone(), service) {
                    Ok(port) => _ = entry.insert(port),
                    Err(why) => eprintln!("warning: cannot forward a port of {}: {why}", node.host),
                }
            }
            if let Some(local) = local_ports.get(&service.port()) {
                local.service.send_replace(service);
                all.insert((node.host.clone(), service.port()), local.port);
            }
        }

        forwarded.send_if_modified(|known| {
            all.extend(known.clone().into_iter().filter(|((host, _), _)| *host != node.host));
            std::mem::replace(known, all) != *known
        });
    };
    node.follow(&format!("exec perl -e {}", quoted(LIST)), update).await;
}

/// Reads a line of [`LIST`], and returns one address for each port to forward. IPv4 comes first.
fn services(line: &str) -> Vec<SocketAddr> {
    let mut all: Vec<SocketAddr> = line.split_whitespace().filter_map(parse_address).collect();
    all.retain(|it| !CLUSTER_PORTS.contains(&it.port()) && it.ip() != ENGINE_RESOLVER);
    all.sort_by_key(|it| (it.port(), it.ip()));
    all.dedup_by_key(|it| it.port());
    all
}

/// The kernel prints an address as numbers of 32 bits. "Any address" becomes loopback.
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
    let ip = match ip {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

/// A port of this machine that leads to a service.
struct LocalPort {
    port: u16,
    /// A service keeps its link when it moves to another address.
    service: watch::Sender<SocketAddr>,
}

/// Forwards a free local port to `service`.
fn listen(node: Node, service: SocketAddr) -> anyhow::Result<LocalPort> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let mut listener = TcpListener::from_std(listener)?;
    let port = listener.local_addr()?.port();
    let (service, newest) = watch::channel(service);

    tokio::spawn(async move {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = room.clone().acquire_owned().await {
            // Unlike tokio's own function, this one tries again after an error.
            let (client, _) = axum::serve::Listener::accept(&mut listener).await;
            let node = node.clone();
            let service = *newest.borrow();
            tokio::spawn(async move {
                // The client learns of a failure from the closed connection.
                drop(relay(client, &node, service).await);
                drop(permit);
            });
        }
    });
    Ok(LocalPort { port, service })
}

async fn relay(mut client: TcpStream, node: &Node, service: SocketAddr) -> anyhow::Result<()> {
    client.set_nodelay(true)?;
    let address = Address::new(client.local_addr()?.port(), None)?;
    let script =
        format!("exec perl -e {} {} {} 2>/dev/null", quoted(RELAY), service.ip(), service.port());
    let Terminal { mut shown, mut typed, .. } = node.lab.attach(&node.host, &script).await?;
    let (mut reader, mut writer) = client.split();

    let requests = async {
        let mut start = Vec::with_capacity(HEAD_BYTES_MAX);
        while reader.read_buf(&mut start).await? > 0 && is_allowed(&start, &address).is_none() {}
        if is_allowed(&start, &address) != Some(true) {
            return anyhow::Ok(FORBIDDEN);
        }
        typed.write_all(&start).await?;
        tokio::io::copy(&mut reader, &mut typed).await?;
        typed.shutdown().await?;
        std::future::pending().await
    };
    let responses = async {
        while let Some(bytes) = shown.next().await {
            writer.write_all(&bytes?).await?;
        }
        anyhow::Ok(())
    };

    let refusal = tokio::select! {
        done = responses => return done,
        refusal = requests => refusal?,
    };
    Ok(writer.write_all(refusal).await?)
}

/// Judges the first bytes of a connection, or returns `None` if it needs more. A request in HTTP
/// must have the `Host` and `Origin` that the picture demands. So a foreign page cannot read a
/// service by pointing its own name at this machine. Other protocols pass.
fn is_allowed(start: &[u8], address: &Address) -> Option<bool> {
    let text = String::from_utf8_lossy(start);
    let is_http = text
        .split_once(" /")
        .is_some_and(|(method, _)| method.bytes().all(|it| it.is_ascii_graphic()));
    if !is_http {
        return Some(true);
    }
    let Some((head, _)) = text.split_once("\r\n\r\n").or_else(|| text.split_once("\n\n")) else {
        return (start.len() >= HEAD_BYTES_MAX).then_some(false);
    };

    let header = |wanted: &str| {
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
    };
    Some(address.allows(header("host").unwrap_or("localhost"), header("origin")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_is_forwarded_once_but_never_that_of_etcd() {
        let any = "0".repeat(32);
        let own = "00000000:094B 0B015B0A:094C 0B015B0A:094D 0B00007F:9C40";
        let line = format!("{any}:0050 00000000:0050 {own} 0B015B0A:1538 {any}:1F90 é:1 00:50\n");
        let found = Vec::from_iter(services(&line).iter().map(ToString::to_string));
        assert_eq!(found, ["127.0.0.1:80", "10.91.1.11:5432", "[::1]:8080"]);
    }

    #[test]
    fn requests_of_foreign_pages_are_not_forwarded() {
        let address = Address::new(80, None).unwrap();
        for (start, wanted) in [
            ("GET / HTTP/1.1\r\nHost: 127.0.0.1:80\r\n\r\n", Some(true)),
            ("GET / HTTP/1.1\r\nhost: other.test\r\n\r\n", Some(false)),
            ("PUT / HTTP/1.1\r\nHost: localhost\r\nOrigin: http://a.test\r\n\r\n", Some(false)),
            ("GET / HTTP/1.1\r\nHost: localhost\r\n", None),
            (&format!("GET /{}", "a".repeat(HEAD_BYTES_MAX)), Some(false)),
            ("SSH-2.0-client\r\n", Some(true)),
            ("\u{16}\u{3}\u{1} /", Some(true)),
        ] {
            assert_eq!(is_allowed(start.as_bytes(), &address), wanted, "{start}");
        }
    }
}
