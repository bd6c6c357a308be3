//! Explains why no seed answers, by trying a plain TCP connection to each seed.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::address::Url;

/// The time limit for establishing a TCP connection. The limit allows for one lost SYN packet,
/// which the kernel resends after a second.
const CONNECT: Duration = Duration::from_secs(2);

/// The result of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    /// The connection was accepted.
    Open,
    /// The name does not resolve.
    NoName,
    /// The host answers, but nothing listens on the port.
    Refused,
    /// There was no answer.
    Silent,
    /// `connect` failed with some other error.
    Failed(ErrorKind),
}

/// Explains for each seed why it is unreachable. Returns `None` if any seed can be reached.
pub(crate) async fn reasons(seeds: &[Url]) -> Option<String> {
    let found = join_all(seeds.iter().map(connect)).await;
    if seeds.is_empty() || found.contains(&ProbeResult::Open) {
        return None;
    }
    Some(sentence(seeds, &found))
}

/// Builds the error message. It says why each seed is unreachable, and then what the operator can
/// do.
fn sentence(seeds: &[Url], found: &[ProbeResult]) -> String {
    let clauses: Vec<String> =
        seeds.iter().zip(found).map(|(seed, found)| clause(seed, *found)).collect();
    let mut text = format!("cannot connect to the cluster, retrying: {}", clauses.join("; "));
    let refused = || seeds.iter().zip(found).filter(|(_, found)| **found == ProbeResult::Refused);
    // Suggest fixes for the two likely causes of a refused connection. The seed may run a
    // standalone agent, which does not listen for clients at all. Or the seed may listen only on
    // loopback, which is the default.
    if refused().any(|(seed, _)| !seed.is_loopback()) {
        text.push_str(
            ". Check that the agent on the seed host was started with `--ideal-cluster-size` and \
             `--client-urls`.",
        );
    } else if refused().next().is_some() {
        text.push_str(
            ". Check that the agent on the seed host was started with `--ideal-cluster-size`.",
        );
    }
    // Every seed refused the connection. Perhaps all hosts were started with `--seeds` and are
    // waiting for each other, so that no host creates the cluster.
    if seeds.len() > 1 && refused().count() == seeds.len() {
        text.push_str(" If there is no cluster yet, start one of the hosts without `--seeds`.");
    }
    text
}

async fn connect(seed: &Url) -> ProbeResult {
    let connected = timeout(CONNECT, async {
        let addresses: Vec<_> = match lookup_host((seed.host.as_str(), seed.port)).await {
            Ok(addresses) => addresses.collect(),
            Err(_) => return Ok(ProbeResult::NoName),
        };
        TcpStream::connect(addresses.as_slice()).await.map(|_| ProbeResult::Open)
    });
    match connected.await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => judge(&error),
        Err(_) => ProbeResult::Silent,
    }
}

fn judge(error: &io::Error) -> ProbeResult {
    match error.kind() {
        ErrorKind::ConnectionRefused => ProbeResult::Refused,
        ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
            ProbeResult::Silent
        }
        other => ProbeResult::Failed(other),
    }
}

fn clause(seed: &Url, found: ProbeResult) -> String {
    let url = &seed.text;
    match found {
        ProbeResult::Open => format!("{url} accepts connections"),
        ProbeResult::NoName => format!("the name {} in {url} does not resolve", seed.host),
        ProbeResult::Refused => format!("{url} refused the connection"),
        ProbeResult::Silent => format!("the host of {url} is down or unreachable"),
        ProbeResult::Failed(kind) => format!("the connection to {url} failed ({kind})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse("--seeds", text, 2379).unwrap()
    }

    #[test]
    fn refused_connection_to_a_seed_names_the_missing_flag() {
        for (seed, found, want) in [
            ("http://h1:2379", ProbeResult::Refused, "with `--ideal-cluster-size` and"),
            ("http://10.0.0.1:2379", ProbeResult::Refused, "and `--client-urls`"),
            ("http://h1:2379", ProbeResult::NoName, "h1 in http://h1:2379 does not resolve"),
            ("http://h1:2379", ProbeResult::Silent, "http://h1:2379 is down or unreachable"),
            ("http://127.0.0.1:2379", ProbeResult::Refused, "refused the connection"),
            ("http://localhost:2379", ProbeResult::Refused, "refused the connection"),
        ] {
            let said = sentence(&[url(seed)], &[found]);
            assert!(said.contains(want), "{said}");
            let local = seed.contains("127.0.0.1") || seed.contains("localhost");
            assert!(!(local && said.contains("--client-urls")), "{said}");
        }
    }

    #[test]
    fn refused_seeds_are_reported_with_a_way_to_create_a_cluster() {
        let seeds = [url("http://h1:2379"), url("http://h2:2379")];
        let begins = |found: &[ProbeResult]| {
            sentence(&seeds[..found.len()], found)
                .ends_with("start one of the hosts without `--seeds`.")
        };
        assert!(begins(&[ProbeResult::Refused, ProbeResult::Refused]));
        assert!(!begins(&[ProbeResult::Refused]));
        assert!(!begins(&[ProbeResult::Refused, ProbeResult::Silent]));
    }

    #[tokio::test]
    async fn only_closed_ports_are_reported_as_refused() {
        let open = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = open.local_addr().unwrap().port();
        let seed = url(&format!("http://127.0.0.1:{port}"));
        assert_eq!(reasons(std::slice::from_ref(&seed)).await, None);
        drop(open);
        let said = reasons(&[seed]).await.unwrap();
        assert!(said.contains("refused the connection. Check that"), "{said}");
        assert_eq!(reasons(&[]).await, None);
    }
}
