//! The names in a host's certificate. Besides the host's DNS names and addresses, the certificate
//! has an identity name, such as `h1.host.quorate`. Only the CA adds the identity name.

use std::net::SocketAddr;

use super::super::address::{Addresses, Url};

/// The local names and addresses at which every agent reaches its own etcd.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The suffix of the name that identifies a host in its certificate, as in `h1.host.quorate`. The
/// CA adds this name itself. A host cannot request any name with this suffix. Such names are never
/// looked up in DNS.
const IDENTITY: &str = ".host.quorate";

/// The extra name that the CA puts into the certificates of etcd members. Members require this name
/// in each other's certificates. No host can get this name as its identity name
/// (`HOST.host.quorate`), because `_member` is not a valid host name.
pub const MEMBER: &str = "_member.host.quorate";

/// A deployer is a machine that runs `quorate deploy` without an agent. The name in a deployer's
/// certificate ends with this suffix, as in `ann.deployer.quorate`.
const DEPLOYER_IDENTITY: &str = ".deployer.quorate";
/// The prefix that distinguishes a deployer's name from host names. No host name can have this
/// prefix.
const DEPLOYER: &str = "deployer:";

/// Like [`DEPLOYER_IDENTITY`], for a reader: a machine without an agent that may change nothing.
const READER_IDENTITY: &str = ".reader.quorate";
/// Like [`DEPLOYER`], for a reader. Older voters reject such a name, so none makes it a deployer.
const READER: &str = "reader:";

/// Returns the name that identifies a host in its certificate: `h1` gives `h1.host.quorate`. Also
/// works for a [`deployer`]: `deployer:ann` gives `ann.deployer.quorate`.
pub fn identity(host: &str) -> String {
    match (of_deployer(host), of_reader(host)) {
        (Some(name), _) => format!("{name}{DEPLOYER_IDENTITY}"),
        (_, Some(name)) => format!("{name}{READER_IDENTITY}"),
        _ => format!("{host}{IDENTITY}"),
    }
}

/// Returns a deployer's name with its prefix, as in `deployer:ann`. This form appears in store
/// records, and is the deployer's etcd user name.
pub fn deployer(name: &str) -> String {
    format!("{DEPLOYER}{}", name.strip_prefix(DEPLOYER).unwrap_or(name))
}

/// Turns `deployer:ann` into `ann`. Returns `None` for a host name such as `h1`.
pub fn of_deployer(host: &str) -> Option<&str> {
    host.strip_prefix(DEPLOYER)
}

/// Turns `ann` and `deployer:ann` into `reader:ann`.
pub fn reader(name: &str) -> String {
    format!("{READER}{}", of_deployer(name).unwrap_or(name))
}

/// Turns `reader:ann` into `ann`. Returns `None` for the name of a host or a deployer.
pub fn of_reader(host: &str) -> Option<&str> {
    host.strip_prefix(READER)
}

/// Whether this is the name of a deployer or a reader, which have no agent.
pub fn is_outsider(host: &str) -> bool {
    of_deployer(host).or(of_reader(host)).is_some()
}

/// Returns the names in the advertised URLs of this host, except local names such as `localhost`.
pub fn advertised(addresses: &Addresses) -> Vec<String> {
    let urls = addresses.client.iter().chain(&addresses.peer);
    let hosts = urls.filter_map(|url| Some(Url::parse("", url, 1).ok()?.host));
    let mut names = Vec::new();
    for host in hosts.filter(|host| !LOCAL.contains(&host.as_str())) {
        if !names.contains(&host) {
            names.push(host);
        }
    }
    names
}

/// Returns all names and addresses for this host's certificate. The parameter `listen` holds the IP
/// addresses that the host's names resolve to. The certificate includes these addresses, because
/// etcd checks a peer's source address against the peer's certificate until it demands [`MEMBER`].
pub fn wanted(host: &str, addresses: &Addresses, listen: &[SocketAddr]) -> Vec<String> {
    let mut names = vec![host.to_owned()];
    let behind = listen.iter().filter(|at| !at.ip().is_unspecified()).map(|at| at.ip().to_string());
    let local = LOCAL.iter().map(|name| (*name).to_owned());
    for name in advertised(addresses).into_iter().chain(behind).chain(local) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Finds out which host already uses the DNS name or address `name`. `others` lists the hosts to
/// search, each with its advertised URLs. A host matches if it is called `name`, or if one of its
/// URLs points to `name`. Returns `None` for local names such as `localhost`, which every host
/// uses.
pub fn owner<'a>(name: &str, others: &'a [(String, Vec<String>)]) -> Option<&'a str> {
    let wanted = plain(name);
    if LOCAL.contains(&wanted.as_str()) {
        return None;
    }
    let advertises =
        |url: &String| Url::parse("", url, 1).is_ok_and(|url| plain(&url.host) == wanted);
    let owns =
        |one: &&(String, Vec<String>)| plain(&one.0) == wanted || one.1.iter().any(advertises);
    others.iter().find(owns).map(|(host, _)| host.as_str())
}

/// Normalises a name for comparison: lower case, and no trailing dot.
fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether two names or addresses are the same.
pub fn is_same(one: &str, other: &str) -> bool {
    plain(one) == plain(other)
}

/// Whether a host may request this name for its certificate.
pub fn may_be_asked_for(name: &str) -> bool {
    let is_reserved =
        [IDENTITY, DEPLOYER_IDENTITY, READER_IDENTITY].iter().any(|end| plain(name).ends_with(end));
    !name.is_empty() && name.len() <= 253 && !name.contains('*') && !is_reserved
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(client: &[&str], peer: &[&str]) -> Addresses {
        let texts = |urls: &[&str]| urls.iter().map(|u| (*u).to_owned()).collect();
        Addresses {
            listen_client: Vec::new(),
            listen_peer: Vec::new(),
            client: texts(client),
            peer: texts(peer),
            seeds: Vec::new(),
            tls: true,
        }
    }

    #[test]
    fn certificate_has_host_name_advertised_and_local_names() {
        let named = addresses(&["https://h1:2379"], &["https://h1:2380", "https://[fd00::1]:2380"]);
        assert_eq!(advertised(&named), ["h1", "fd00::1"]);
        let listen = ["10.0.0.1:2379", "0.0.0.0:2380"].map(|at| at.parse().unwrap());
        let want = ["h1", "fd00::1", "10.0.0.1", "localhost", "127.0.0.1", "::1"];
        assert_eq!(wanted("h1", &named, &listen), want);
        let local = addresses(&["https://127.0.0.1:2379"], &["https://localhost:2380"]);
        assert_eq!(advertised(&local), [""; 0]);
    }

    #[test]
    fn names_and_addresses_belong_to_the_host_that_advertises_them() {
        let urls = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        let others = [
            ("h1".to_owned(), urls(&["https://10.0.0.1:2379", "https://Node1.example:2380"])),
            ("h2".to_owned(), urls(&["https://127.0.0.1:2379"])),
        ];
        for (name, owned_by) in [
            ("10.0.0.1", Some("h1")),
            ("node1.example.", Some("h1")),
            ("H2", Some("h2")),
            ("127.0.0.1", None),
            ("h3", None),
        ] {
            assert_eq!(owner(name, &others), owned_by, "{name}");
        }
    }

    #[test]
    fn identity_names_and_wildcards_cannot_be_requested() {
        assert_eq!(identity("h1"), "h1.host.quorate");
        for (name, may) in [
            ("h1", true),
            ("10.0.0.1", true),
            ("h2.host.quorate", false),
            ("h2.host.Quorate", false),
            ("h2.HOST.quorate.", false),
            (MEMBER, false),
            ("*.example", false),
            ("", false),
        ] {
            assert_eq!(may_be_asked_for(name), may, "{name}");
        }
    }
}
