//! Chooses the URLs that an agent listens on, the URLs that it advertises, and its seeds. Rejects
//! URLs that would not work or would leave the store open to the network.

use std::net::SocketAddr;

pub use self::url::Url;
use super::StartError;
use super::tls::TlsError;

mod url;

/// The default port for clients.
pub const CLIENT_PORT: u16 = 2379;
/// The default peer port, on which members connect to each other.
pub const PEER_PORT: u16 = 2380;

/// The flag that sets the client URLs.
pub const CLIENT_FLAG: &str = "--client-urls";
/// The flag that sets the peer URLs.
pub const PEER_FLAG: &str = "--server-urls";

/// The URLs as given on the command line.
#[derive(Clone, Copy, Debug)]
pub struct Typed<'a> {
    /// `--client-urls`.
    pub client: &'a [String],
    /// `--server-urls`.
    pub peer: &'a [String],
    /// `--advertise-client-urls`.
    pub advertise_client: &'a [String],
    /// `--advertise-server-urls`.
    pub advertise_peer: &'a [String],
    /// `--seeds`.
    pub seeds: &'a [String],
    /// `--insecure-network`.
    pub insecure: bool,
    /// The name of a flag that requires TLS, if the user passed any such flag.
    pub asks_for_tls: Option<&'static str>,
}

/// The checked URLs of an agent: listen URLs, advertised URLs and seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The URLs on which etcd listens for clients. Host names in these URLs are not resolved yet.
    pub listen_client: Vec<Url>,
    /// The URLs on which etcd listens for other members. Host names in these URLs are not resolved
    /// yet.
    pub listen_peer: Vec<Url>,
    /// The advertised client URLs.
    pub client: Vec<String>,
    /// The advertised peer URLs.
    pub peer: Vec<String>,
    /// The seed URLs to join through. This host's own URLs are left out.
    pub seeds: Vec<Url>,
    /// Whether the URLs use `https`. They all use the same scheme.
    pub tls: bool,
}

/// Checks the URLs of an agent that may run etcd, and fills in defaults.
pub fn choose(typed: Typed<'_>) -> Result<Addresses, StartError> {
    let asks = asks_for_tls(&typed);
    let tls = asks.is_some();
    let listen_client = parse_all((CLIENT_FLAG, CLIENT_PORT), typed.client, tls)?;
    let listen_peer = parse_all((PEER_FLAG, PEER_PORT), typed.peer, tls)?;
    let flag = ("--advertise-client-urls", CLIENT_PORT);
    let client = advertised(flag, typed.advertise_client, &listen_client, tls)?;
    let flag = ("--advertise-server-urls", PEER_PORT);
    let peer = advertised(flag, typed.advertise_peer, &listen_peer, tls)?;
    if let Some(url) = listen_client.iter().find(|c| listen_peer.iter().any(|p| same(c, p))) {
        return Err(StartError::BadUrl {
            flag: PEER_FLAG,
            url: url.text.clone(),
            why: "the client URL and the peer URL need different ports",
        });
    }
    let mut seeds = parse_seeds(typed.seeds, tls)?;
    let served = listen_client.iter().chain(&listen_peer);
    refuse_open(served.clone(), typed.insecure)?;
    refuse_mixed(served.chain(&client).chain(&peer).chain(&seeds), asks)?;
    let remote = seeds.iter().any(|s| !s.is_loopback());
    for (flag, urls) in [(CLIENT_FLAG, &client), (PEER_FLAG, &peer)] {
        if let Some(url) = urls.iter().find(|u| remote && u.is_loopback()) {
            let scheme = if tls { "https" } else { "http" };
            let (url, port) = (url.text.clone(), url.port);
            return Err(StartError::LoopbackAdvertised { url, flag, scheme, port });
        }
    }
    seeds.retain(|s| !listen_client.iter().chain(&client).any(|own| same(own, s)));
    let texts = |urls: Vec<Url>| urls.into_iter().map(|u| u.text).collect();
    let (client, peer) = (texts(client), texts(peer));
    Ok(Addresses { listen_client, listen_peer, client, peer, seeds, tls })
}

/// Checks the seeds of an agent that never runs etcd.
pub fn choose_client(typed: Typed<'_>) -> Result<Addresses, StartError> {
    let asks = asks_for_tls(&typed);
    let tls = asks.is_some();
    let seeds = parse_seeds(typed.seeds, tls)?;
    refuse_open(seeds.iter(), typed.insecure)?;
    refuse_mixed(seeds.iter(), asks)?;
    let (listen_client, listen_peer, client, peer) = Default::default();
    Ok(Addresses { listen_client, listen_peer, client, peer, seeds, tls })
}

/// Checks the new peer URLs for a recovery, and fills in the scheme and the port. A URL without a
/// scheme gets the same scheme as the `old` URLs.
pub fn new_peer_urls(typed: &[String], old: &[String]) -> Result<Vec<String>, StartError> {
    let tls = old.iter().any(|url| url.starts_with("https://"));
    let urls = advertised((PEER_FLAG, PEER_PORT), typed, &[], tls)?;
    Ok(urls.into_iter().map(|url| url.text).collect())
}

/// Finds a command-line argument that requires TLS. If the user passed a TLS flag, returns that
/// flag. Otherwise, returns the first `https` URL.
fn asks_for_tls(typed: &Typed<'_>) -> Option<String> {
    let lists =
        [typed.client, typed.peer, typed.advertise_client, typed.advertise_peer, typed.seeds];
    let mut urls = lists.into_iter().flatten().flat_map(|list| list.split(','));
    let url = urls.find(|url| url.starts_with("https://")).map(str::to_owned);
    typed.asks_for_tls.map(str::to_owned).or(url)
}

/// Rejects `http` URLs that other machines can reach, unless `insecure` is set. Anybody who reaches
/// such a URL could read and change the store.
fn refuse_open<'a>(urls: impl Iterator<Item = &'a Url>, insecure: bool) -> Result<(), StartError> {
    let mut open = urls.filter(|url| !url.tls && !insecure && !url.is_loopback());
    open.next().map_or(Ok(()), |url| Err(StartError::OpenNetwork { url: url.text.clone() }))
}

/// Rejects a mix of URLs with and without TLS, since a single URL without TLS exposes the store.
fn refuse_mixed<'a>(
    mut urls: impl Iterator<Item = &'a Url>,
    asks: Option<String>,
) -> Result<(), StartError> {
    let Some(asks) = asks else { return Ok(()) };
    let plain = urls.find(|url| !url.tls).map(|url| url.text.clone());
    plain.map_or(Ok(()), |url| Err(TlsError::Mixed { url, asks }.into()))
}

fn parse_seeds(typed: &[String], tls: bool) -> Result<Vec<Url>, StartError> {
    parse_list(("--seeds", CLIENT_PORT), typed, tls)
}

/// Turns resolved addresses into listen URLs. Duplicates are removed, since several names may
/// resolve to one address.
pub fn listen_urls(resolved: &[SocketAddr], tls: bool) -> Vec<String> {
    let scheme = if tls { "https" } else { "http" };
    let mut urls: Vec<String> = resolved.iter().map(|a| format!("{scheme}://{a}")).collect();
    urls.sort();
    urls.dedup();
    urls
}

fn same(a: &Url, b: &Url) -> bool {
    a.port == b.port && (a.host == b.host || (a.address().is_some() && a.address() == b.address()))
}

/// The name of an option that takes URLs, and the port to use if a URL has none.
type Flag = (&'static str, u16);

fn parse_all(flag: Flag, typed: &[String], tls: bool) -> Result<Vec<Url>, StartError> {
    let urls = parse_list(flag, typed, tls)?;
    match urls.is_empty() {
        true => parse_list(flag, &["127.0.0.1".to_owned()], tls),
        false => Ok(urls),
    }
}

fn parse_list((flag, port): Flag, typed: &[String], tls: bool) -> Result<Vec<Url>, StartError> {
    let texts = typed.iter().flat_map(|s| s.split(',')).filter(|s| !s.is_empty());
    let scheme = |text: &str| match tls && !text.contains("://") {
        true => format!("https://{text}"),
        false => text.to_owned(),
    };
    texts.map(|text| Url::parse(flag, &scheme(text), port)).collect()
}

fn advertised(
    flag: Flag,
    typed: &[String],
    listen: &[Url],
    tls: bool,
) -> Result<Vec<Url>, StartError> {
    let urls = if typed.iter().all(String::is_empty) {
        listen.to_vec()
    } else {
        parse_all(flag, typed, tls)?
    };
    match urls.iter().find(|u| u.address().is_some_and(|a| a.is_unspecified())) {
        Some(url) => Err(StartError::BadUrl {
            flag: flag.0,
            url: url.text.clone(),
            why: "a wildcard address cannot be advertised; use an address that other hosts can \
                 reach",
        }),
        None => Ok(urls),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|s| (*s).to_owned()).collect()
    }

    /// Calls [`choose`] as if the user had passed these URLs. Returns the chosen client URLs, peer
    /// URLs and seeds as one line, or the error message.
    fn judged(client: &[&str], peer: &[&str], seeds: &[&str], insecure: bool) -> String {
        let (client, peer, seeds) = (texts(client), texts(peer), texts(seeds));
        let typed = Typed {
            client: &client,
            peer: &peer,
            advertise_client: &[],
            advertise_peer: &[],
            seeds: &seeds,
            insecure,
            asks_for_tls: None,
        };
        match choose(typed) {
            Ok(chosen) => {
                let seeds: Vec<_> = chosen.seeds.iter().map(|s| s.text.as_str()).collect();
                format!("{} {} {}", chosen.client.join(","), chosen.peer.join(","), seeds.join(","))
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn loopback_is_not_advertised_to_remote_seeds() {
        let said = judged(&[], &[], &["http://10.0.0.7:2379"], false);
        assert_eq!(
            said,
            "this agent would advertise http://127.0.0.1:2379, which other hosts cannot reach; \
             pass --client-urls http://ADDRESS:2379"
        );
        let said = judged(&["http://10.0.0.8"], &["localhost"], &["http://10.0.0.7"], true);
        assert!(said.contains("--server-urls http://ADDRESS:2380"), "{said}");
    }

    #[test]
    fn network_address_needs_insecure_flag_without_tls() {
        let said = judged(&["http://10.0.0.8:2379"], &[], &[], false);
        assert!(said.starts_with("http://10.0.0.8:2379 would let anyone on the network"), "{said}");
        let said = judged(&["http://10.0.0.8"], &["http://10.0.0.8"], &[], true);
        assert_eq!(said, "http://10.0.0.8:2379 http://10.0.0.8:2380 ");
    }

    #[test]
    fn odd_combinations_are_refused_in_one_sentence() {
        for (client, peer, insecure, want) in [
            (
                "127.0.0.1:5",
                "127.0.0.1:5",
                false,
                "the client URL and the peer URL need different ports",
            ),
            (
                "localhost:5",
                "127.0.0.1:5",
                false,
                "the client URL and the peer URL need different ports",
            ),
            ("0.0.0.0:5", "127.0.0.1:6", true, "use an address that other hosts can reach"),
            (
                "https://127.0.0.1:5",
                "http://127.0.0.1:6",
                false,
                "needs TLS, but http://127.0.0.1:6 does not use it; use https://",
            ),
        ] {
            let said = judged(&[client], &[peer], &[], insecure);
            assert!(said.contains(want), "{client} {peer}: {said}");
        }
    }

    #[test]
    fn tls_needs_no_flag_and_requires_https_everywhere() {
        let said = judged(&["https://h1"], &["h1"], &["h2", "10.0.0.7:5"], false);
        assert_eq!(said, "https://h1:2379 https://h1:2380 https://h2:2379,https://10.0.0.7:5");
        let said = judged(&[], &[], &["https://127.0.0.1:5"], false);
        assert_eq!(said, "https://127.0.0.1:2379 https://127.0.0.1:2380 https://127.0.0.1:5");
        for (client, peer, seeds, plain) in [
            ("https://h1", "http://127.0.0.1:2", "", "http://127.0.0.1:2"),
            ("https://h1", "h1", "http://h2", "http://h2:2379"),
            ("http://127.0.0.1:1", "", "https://127.0.0.1:3", "http://127.0.0.1:1"),
        ] {
            let said = judged(&[client], &[peer], &[seeds], false);
            let want = format!(" needs TLS, but {plain} does not use it");
            assert!(
                said.starts_with("https://") && said.contains(&want),
                "{client} {peer} {seeds}: {said}"
            );
        }
    }

    #[test]
    fn client_needs_insecure_flag_for_remote_seed_without_tls() {
        let judged = |seed: &str, insecure, asks_for_tls| {
            let typed = Typed {
                client: &[],
                peer: &[],
                advertise_client: &[],
                advertise_peer: &[],
                seeds: &texts(&[seed]),
                insecure,
                asks_for_tls,
            };
            choose_client(typed).map_or_else(|e| e.to_string(), |a| a.seeds[0].text.clone())
        };
        assert!(judged("http://h1", false, None).contains("would let anyone on the network"));
        assert_eq!(judged("http://h1", true, None), "http://h1:2379");
        assert_eq!(judged("http://127.0.0.1", false, None), "http://127.0.0.1:2379");
        assert_eq!(judged("h1", false, Some("--token")), "https://h1:2379");
        assert!(
            judged("http://h1", true, Some("--token"))
                .contains("--token needs TLS, but http://h1:2379 does not use it")
        );
    }

    #[test]
    fn own_address_is_removed_from_the_seeds() {
        let seeds = ["http://127.0.0.1:2379", "http://127.0.0.1:2381"];
        let said = judged(&["http://127.0.0.1:2379"], &[], &seeds, false);
        assert!(said.ends_with(" http://127.0.0.1:2381"), "{said}");
    }
}
