//! Chooses the subnet and the published ports of a cluster.
//!
//! Each node has a static IP address, because etcd members store each other's addresses.
//!
//! By default, the cluster's name determines which subnet and ports are tried first. A recreated
//! cluster therefore usually gets the same addresses, and two clusters rarely collide.

use std::net::Ipv4Addr;

use super::chosen::ChosenAddresses;
use super::{compose, names};

/// The start of the port range in which the toolkit publishes the nodes' client ports by default.
/// This port is below the ephemeral ports that the system uses for outgoing connections.
const FIRST_PORT: u16 = 24_000;
/// Number of ports that each cluster gets: one for each of up to 30 nodes, plus a small reserve.
const PORTS_EACH: u16 = 32;
/// Number of subnets and port ranges that can be tried.
const PLACES: u16 = 256;

/// The subnet and ports of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The first three octets of the /24 subnet.
    pub subnet: [u8; 3],
    /// The base port. The client port of node n is published on port `ports + n`.
    pub ports: u16,
    /// The addresses that the nodes have in place of those in the subnet.
    pub(crate) chosen: Option<ChosenAddresses>,
}

impl Place {
    /// A place whose nodes have the addresses of the subnet.
    pub(crate) const fn new(subnet: [u8; 3], ports: u16) -> Place {
        Place { subnet, ports, chosen: None }
    }

    /// The subnet.
    pub(crate) fn cidr(&self) -> String {
        let [a, b, c] = self.subnet;
        format!("{a}.{b}.{c}.0/24")
    }

    /// Address of the n-th node.
    pub fn address(&self, number: u8) -> String {
        self.ip(number).to_string()
    }

    /// Like [`Place::address`], as a number.
    pub(crate) fn ip(&self, number: u8) -> Ipv4Addr {
        self.chosen.and_then(|chosen| chosen.of(number)).unwrap_or(self.engine_ip(number))
    }

    /// The address that the engine gives the n-th node.
    pub(crate) fn engine_ip(&self, number: u8) -> Ipv4Addr {
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, number.saturating_add(10))
    }

    /// Whether the nodes' addresses are loopback addresses of this machine. In that case, no port
    /// is published.
    pub fn local(&self) -> bool {
        self.subnet[0] == 127
    }

    /// Published client port of the n-th node.
    pub fn port(&self, number: u8) -> u16 {
        self.ports + u16::from(number)
    }

    /// The published port of h1's web server. It is the last one of the cluster's range.
    pub(crate) fn web_port(&self) -> u16 {
        self.ports + PORTS_EACH - 1
    }
}

/// The subnet and ports that the user wants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Site {
    /// The subnet, or `None` for the first free one.
    pub subnet: Option<[u8; 3]>,
    /// The base of the published ports: node n is reachable at base + n. `None` selects the first
    /// free range.
    pub ports: Option<u16>,
}

/// Returns the first three octets of a /24 subnet, or `None` for any other text.
pub(crate) fn subnet_of(cidr: &str) -> Option<[u8; 3]> {
    let numbers: Vec<u8> =
        cidr.strip_suffix(".0/24")?.split('.').map(str::parse).collect::<Result<_, _>>().ok()?;
    numbers.try_into().ok()
}

/// Reads the value of `--subnet`.
///
/// # Errors
/// The text is not a private subnet of 256 addresses.
pub(crate) fn parse_subnet(text: &str) -> Result<[u8; 3], String> {
    let private = |[a, b, _]: &[u8; 3]| matches!((a, b), (10, _) | (172, 16..=31) | (192, 168));
    subnet_of(text).filter(private).ok_or_else(|| {
        "expected a private /24 subnet, such as 10.91.7.0/24 or 192.168.50.0/24".to_owned()
    })
}

/// Reads the value of `--publish-base`.
///
/// # Errors
/// The text is not a number, or the ports of some nodes would be outside the range 1024 to 65535.
pub(crate) fn parse_ports(text: &str) -> Result<u16, String> {
    let base = text.parse().ok().filter(|base| (1023..=u16::MAX - PORTS_EACH).contains(base));
    base.ok_or_else(|| format!("not a port from 1023 to {}", u16::MAX - PORTS_EACH))
}

/// The subnets to try for a cluster, in order. The subnets in `listed` are in use and are skipped.
/// The first subnet depends on the cluster's name, and the others follow in ascending order. If
/// `local` is set, the subnets are in this machine's loopback range.
pub(crate) fn subnets(cluster: &str, listed: &[String], local: bool) -> Vec<[u8; 3]> {
    let first = u16::from(names::hash(cluster));
    let [a, b] = if local { [127, 0] } else { [10, 91] };
    let all = (0..PLACES).map(|step| [a, b, ((first + step) % PLACES) as u8]);
    // Skip 127.0.0.0/24, because other programs on this machine use it. Also skip the fixed
    // subnets of the Compose files.
    let all = all.filter(|n| *n != [127, 0, 0] && !compose::uses_subnet(*n));
    all.filter(|n| !listed.iter().any(|cidr| subnet_of(cidr) == Some(*n))).collect()
}

/// The base ports to try for a cluster, in order. The base ports in `taken` belong to other
/// clusters and are skipped.
pub(crate) fn blocks(cluster: &str, taken: &[u16]) -> Vec<u16> {
    let first = u16::from(names::hash(cluster));
    let all = (0..PLACES).map(|step| FIRST_PORT + ((first + step) % PLACES) * PORTS_EACH);
    all.filter(|base| !taken.contains(base)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_follow_the_name_and_skip_used_ones() {
        let first = subnets("demo", &[], false)[0];
        assert_eq!(subnets("demo", &[], false)[0], first);
        assert_eq!(subnets("demo", &[], false).len(), 253);
        let [_, _, third] = first;
        let second =
            subnets("demo", &[format!("10.91.{third}.0/24"), "172.17.0.0/16".to_owned()], false);
        assert_eq!(second[0], [10, 91, third.wrapping_add(1)]);
        assert_eq!(second.len(), 252);
        let local = subnets("demo", &[], true);
        assert!(local.len() == 255 && !local.contains(&[127, 0, 0]), "{local:?}");
        assert!(Place::new(local[0], 1).local());

        let base = blocks("demo", &[])[0];
        assert_eq!((base - FIRST_PORT) % PORTS_EACH, 0);
        assert!(!blocks("demo", &[base]).contains(&base));
        assert!(blocks("demo", &[]).iter().all(|b| b + PORTS_EACH <= 32_768));
    }

    #[test]
    fn only_private_subnets_and_enough_ports_are_accepted() {
        assert_eq!(parse_subnet("192.168.50.0/24"), Ok([192, 168, 50]));
        for text in ["8.8.8.0/24", "172.32.0.0/24", "10.0.0.0/8", "10.91.7.0", "auto", ""] {
            assert!(
                parse_subnet(text).unwrap_err().starts_with("expected a private /24 subnet"),
                "{text}"
            );
        }
        assert_eq!((parse_ports("1023"), parse_ports("65503")), (Ok(1023), Ok(65_503)));
        for text in ["1022", "65504", "-1", "x", ""] {
            assert_eq!(parse_ports(text).unwrap_err(), "not a port from 1023 to 65503", "{text}");
        }
    }

    #[test]
    fn only_subnets_with_256_addresses_are_read() {
        for (cidr, wanted) in [
            ("10.91.12.0/24", Some([10, 91, 12])),
            ("10.92.12.0/24", Some([10, 92, 12])),
            ("10.91.12.1.0/24", None),
            ("10.91.0.0/16", None),
            ("10.91.12.0/25", None),
            ("10.91.300.0/24", None),
            ("", None),
        ] {
            assert_eq!(subnet_of(cidr), wanted, "{cidr}");
        }
    }

    #[test]
    fn nodes_have_fixed_addresses_and_ports() {
        let place = Place::new([10, 91, 12], 24_032);
        assert_eq!(place.cidr(), "10.91.12.0/24");
        assert_eq!((place.address(1), place.port(1)), ("10.91.12.11".to_owned(), 24_033));
        assert_eq!((place.address(30), place.port(30)), ("10.91.12.40".to_owned(), 24_062));
    }
}
