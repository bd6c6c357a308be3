//! Finds the seeds that refer to this host itself. The agent ignores these seeds, so all hosts can
//! use the same list of seeds. If a seed's name does not resolve, the agent assumes that the seed
//! is another host. That host may start later.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::address::{Addresses, Url};
use quorate_base::ident::HostName;

/// The time limit for a name lookup. It is short because lookups delay the agent's start.
const LOOKUP: Duration = Duration::from_secs(2);

/// Debian's `/etc/hosts` maps the host's own name, and no other name, to this loopback address.
const OWN_NAME: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// The names of this host.
pub(crate) struct Names(Vec<String>);

impl Names {
    /// Collects this host's names: the parameter `host`, and the host part of each client URL. The
    /// operating system's host name is left out: a machine that was cloned from a seed may still
    /// have the seed's name.
    pub(crate) fn new(host: &HostName, addresses: &Addresses) -> Names {
        let advertised = addresses.client.iter().filter_map(|url| Url::parse("", url, 1).ok());
        let urls = addresses.listen_client.iter().cloned().chain(advertised).map(|url| url.host);
        Names(urls.chain([host.to_string()]).collect())
    }

    /// Whether `name` is one of this host's names. The domain is ignored, so `h1.example.com`
    /// matches `h1`.
    fn has(&self, name: &str) -> bool {
        let first = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
        self.0.iter().any(|own| first(own) == first(name))
    }
}

/// Seeds, grouped by whether they resolve to this host.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Sorted {
    /// Other hosts.
    pub(crate) others: Vec<Url>,
    /// Seeds that have another host's name but resolve to this host. For example, h2 was cloned
    /// from h1, and `/etc/hosts` on h2 still maps `h1` to 127.0.1.1.
    pub(crate) mistaken: Vec<Url>,
}

/// Resolves the seeds to find out which of them are other hosts.
///
/// A seed that is this host itself is dropped, because a host cannot join through itself. If a seed
/// has another host's name but resolves to this host, it goes into [`Sorted::mistaken`].
pub(crate) async fn sort(seeds: Vec<Url>, listen: &[SocketAddr], names: &Names) -> Sorted {
    let found = join_all(seeds.iter().map(addresses)).await;
    let mut sorted = Sorted::default();
    for (seed, found) in seeds.into_iter().zip(found) {
        match leads_to(&seed, &found, listen, names) {
            SeedPlace::Here => {}
            SeedPlace::Elsewhere => sorted.others.push(seed),
            SeedPlace::Mistaken => sorted.mistaken.push(seed),
        }
    }
    sorted
}

async fn addresses(seed: &Url) -> Vec<SocketAddr> {
    match timeout(LOOKUP, lookup_host((seed.host.as_str(), seed.port))).await {
        Ok(Ok(found)) => found.collect(),
        _ => Vec::new(),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeedPlace {
    Here,
    Elsewhere,
    Mistaken,
}

fn leads_to(seed: &Url, found: &[SocketAddr], listen: &[SocketAddr], names: &Names) -> SeedPlace {
    let served = |at: &SocketAddr| {
        let everywhere = |own: &SocketAddr| own.ip().is_unspecified() && own.port() == at.port();
        listen.contains(at) || (listen.iter().any(everywhere) && is_here(at.ip()))
    };
    // Debian maps the host's own name to 127.0.1.1, even if etcd listens on another address. So a
    // seed that resolves to 127.0.1.1 may be this host.
    //
    // It would be dangerous to assume the same for other loopback addresses. Suppose that a wrong
    // line in `/etc/hosts` maps the only seed to 127.0.0.1. This host would then mistake the seed
    // for its own address, drop the seed, and create a second cluster.
    let own_name = seed.address().is_none()
        && found.iter().any(|at| at.ip() == OWN_NAME)
        && listen.iter().any(|own| own.port() == seed.port);
    match own_name {
        true if names.has(&seed.host) => SeedPlace::Here,
        true => SeedPlace::Mistaken,
        false if found.iter().any(served) => SeedPlace::Here,
        false => SeedPlace::Elsewhere,
    }
}

/// Whether `address` belongs to this host. The function tries to bind a socket, which works only
/// for a local address.
fn is_here(address: IpAddr) -> bool {
    TcpListener::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_is_recognised_by_any_name_of_this_host() {
        use SeedPlace::{Elsewhere, Here, Mistaken};
        for (seed, found, listen, wanted) in [
            ("http://h1:2379", "10.0.0.1:2379", "10.0.0.1:2379", Here),
            ("http://h1:2379", "127.0.1.1:2379", "10.0.0.1:2379", Here),
            ("http://h1.site:2379", "127.0.1.1:2379", "0.0.0.0:2379", Here),
            ("http://h1:2379", "10.0.0.2:2379", "10.0.0.1:2379", Elsewhere),
            ("http://h1:2379", "127.0.0.1:2379", "10.0.0.1:2379", Elsewhere),
            ("http://h1:2381", "10.0.0.1:2381", "10.0.0.1:2379", Elsewhere),
            ("http://h1:2381", "127.0.1.1:2381", "10.0.0.1:2379", Elsewhere),
            ("http://127.0.0.1:2379", "127.0.0.1:2379", "0.0.0.0:2379", Here),
            ("http://192.0.2.1:2379", "192.0.2.1:2379", "0.0.0.0:2379", Elsewhere),
            // Several agents run on one machine, each with its own address.
            ("http://127.0.0.2:2379", "127.0.0.2:2379", "127.0.0.1:2379", Elsewhere),
            // This machine is a clone of the seed db1, and still has db1's /etc/hosts.
            ("http://db1:2379", "127.0.1.1:2379", "10.0.0.1:2379", Mistaken),
            ("http://db1:2379", "127.0.1.1:2379", "0.0.0.0:2379", Mistaken),
        ] {
            let url = Url::parse("--seeds", seed, 2379).unwrap();
            let (found, listen) = (found.parse().unwrap(), listen.parse().unwrap());
            let names = Names(vec!["h1".into(), "10.0.0.1".into()]);
            let place = leads_to(&url, &[found], &[listen], &names);
            assert_eq!(place, wanted, "{seed} at {found}, {listen}");
        }
    }

    #[tokio::test]
    async fn seed_that_does_not_resolve_counts_as_another_host() {
        let seed = Url::parse("--seeds", "http://no-such-host.invalid:2379", 2379).unwrap();
        let listen = ["0.0.0.0:2379".parse().unwrap()];
        let sorted = sort(vec![seed.clone()], &listen, &Names(Vec::new())).await;
        assert_eq!(sorted, Sorted { others: vec![seed], mistaken: Vec::new() });
    }
}
