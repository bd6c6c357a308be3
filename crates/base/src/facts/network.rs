//! Chooses the primary address of each interface, and of the host.
//!
//! The choice is stable: an address that joins or leaves beside the primary one changes nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Containers and virtual machines of this host hang on bridges whose names start like this.
const GUEST_BRIDGES: [&str; 8] =
    ["br-", "cni", "docker", "incusbr", "lxcbr", "lxdbr", "podman", "virbr"];

/// A network interface, as the kernel reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// The name, such as `eth0`.
    pub name: String,
    /// The addresses of both families, the oldest first.
    pub addresses: Vec<Address>,
    /// The default routes through this interface.
    pub routes: Vec<DefaultRoute>,
}

/// An address of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// The address itself.
    pub ip: IpAddr,
    /// The length of the subnet's prefix.
    pub prefix: u8,
    /// Whether the scope is global, and the address is not secondary, temporary, deprecated or
    /// tentative.
    pub is_eligible: bool,
    /// Whether the address expires, as one from DHCP does.
    pub expires: bool,
}

/// A default route in the main table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefaultRoute {
    /// Whether the route is for IPv6.
    pub is_ipv6: bool,
    /// The route with the lowest metric is used.
    pub metric: u32,
    /// The router.
    pub gateway: Option<IpAddr>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
}

impl Address {
    /// Whether the address is a fixed /32 or /128, as virtual addresses usually are.
    fn looks_virtual(&self) -> bool {
        !self.expires && self.prefix == if self.ip.is_ipv6() { 128 } else { 32 }
    }

    fn is_in_subnet(&self, other: IpAddr) -> bool {
        let common = match (self.ip, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common >= u32::from(self.prefix)
    }
}

impl Interface {
    /// The primary address of one family. `before` is the last choice, which stays if it is lost.
    fn primary(&self, is_ipv6: bool, before: Option<Address>) -> Option<Address> {
        let is_source = |one: &Address| self.routes.iter().any(|it| it.source == Some(one.ip));
        let is_routed = |one: &Address| {
            let mut gateways = self.routes.iter().filter_map(|route| route.gateway);
            is_source(one) || gateways.any(|gateway| one.is_in_subnet(gateway))
        };
        let may_replace = |one: &Address| {
            let is_alike = |before: Address| before.ip == one.ip || before.looks_virtual();
            !one.looks_virtual() || is_source(one) || before.is_none_or(is_alike)
        };
        let rank = |one: &Address| {
            let is_new = before.is_none_or(|before| before.ip != one.ip);
            let is_private = matches!(one.ip, IpAddr::V6(ip) if ip.is_unique_local());
            (!is_routed(one), is_new, !is_source(one), one.looks_virtual(), is_private)
        };
        let of_family = self.addresses.iter().copied().filter(|one| one.ip.is_ipv6() == is_ipv6);
        of_family.filter(|one| one.is_eligible && may_replace(one)).min_by_key(rank).or(before)
    }
}

/// The choices for IPv4 or for IPv6.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Family {
    primary: BTreeMap<String, Address>,
    /// The interface of the default route, or of the last one.
    uplink: Option<String>,
    ip: Option<IpAddr>,
}

impl Family {
    fn update(&mut self, is_ipv6: bool, interfaces: &[Interface]) {
        let primary = interfaces.iter().filter_map(|one| {
            Some((one.name.clone(), one.primary(is_ipv6, self.primary.get(&one.name).copied())?))
        });
        self.primary = primary.collect::<BTreeMap<_, _>>();
        let routes = interfaces.iter().flat_map(|one| one.routes.iter().map(|it| (it, &one.name)));
        let best = routes
            .filter(|(route, _)| route.is_ipv6 == is_ipv6)
            .min_by_key(|(route, name)| (route.metric, self.uplink.as_ref() != Some(name)));
        if let Some((_, name)) = best {
            self.uplink = Some(name.clone());
        }
        let found = self.uplink.as_ref().and_then(|name| self.primary.get(name));
        self.ip = found.map(|address| address.ip).or(self.ip);
    }

    /// Takes the address of the only interface that can lead to other hosts, if there is just one.
    fn choose_only_address(&mut self) {
        let leads_outside =
            |name: &str| name != "lo" && !GUEST_BRIDGES.iter().any(|start| name.starts_with(start));
        let mut candidates = self.primary.iter().filter(|(name, _)| leads_outside(name));
        if let Some((_, address)) = candidates.next()
            && candidates.next().is_none()
        {
            self.ip = Some(address.ip);
        }
    }
}

/// The addresses that are facts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    v4: Family,
    v6: Family,
    /// The interfaces, the most important first.
    names: Vec<String>,
}

impl Network {
    /// Takes the current interfaces, the oldest first. Forgets those that were removed.
    pub fn update(&mut self, interfaces: &[Interface]) {
        self.v4.update(false, interfaces);
        self.v6.update(true, interfaces);
        if self.v4.uplink.is_none() && self.v6.uplink.is_none() {
            self.v4.choose_only_address();
            self.v6.choose_only_address();
        }

        self.names = interfaces.iter().map(|one| one.name.clone()).collect();
        let uplinks = [self.v4.uplink.as_ref(), self.v6.uplink.as_ref()];
        self.names.sort_by_key(|name| !uplinks.contains(&Some(name)));
    }

    /// The primary IPv4 address on the interface of the default route for IPv4. A host without
    /// any default route uses its only interface.
    pub fn ip(&self) -> Option<IpAddr> {
        self.v4.ip
    }

    /// Like [`Network::ip`], for IPv6.
    pub fn ip6(&self) -> Option<IpAddr> {
        self.v6.ip
    }

    /// The primary IPv4 address of each interface, or else its IPv6 address. The interfaces of the
    /// default routes come first, and the newest interfaces last.
    pub fn addresses(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        self.names.iter().filter_map(|name| {
            let address = self.v4.primary.get(name).or_else(|| self.v6.primary.get(name))?;
            Some((name.as_str(), address.ip))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::{Facts, FactsRecord, Machine};

    /// Parses `NAME WORD…`. A word is a gateway or an address. `!` marks an ineligible address.
    fn interface(text: &str) -> Interface {
        let mut words = text.split(' ');
        let mut made = Interface { name: words.next().unwrap().into(), ..Interface::default() };
        for word in words {
            if let Some((ip, prefix)) = word.trim_start_matches('!').split_once('/') {
                let (ip, prefix) = (ip.parse().unwrap(), prefix.parse().unwrap());
                let is_eligible = !word.starts_with('!');
                made.addresses.push(Address { ip, prefix, is_eligible, expires: false });
            } else {
                let (is_ipv6, gateway) = (word.contains(':'), word.parse().ok());
                made.routes.push(DefaultRoute { is_ipv6, gateway, ..DefaultRoute::default() });
            }
        }
        made
    }

    /// `ip` and `ip6` after these states. Commas separate the interfaces of a state.
    fn after(states: &[&str]) -> String {
        let mut network = Network::default();
        for state in states {
            network.update(&state.split(", ").map(interface).collect::<Vec<_>>());
        }
        let found = [network.ip(), network.ip6()].into_iter().flatten();
        found.map(|ip| ip.to_string()).collect::<Vec<_>>().join(" ")
    }

    const USUAL: &str = "eth0 10.0.0.7/24 10.0.0.1 2001:db8::7/64 fe80::1";

    #[test]
    fn virtual_address_or_bridge_leaves_ip_unchanged() {
        for more in [
            " !10.0.0.100/24",
            " 10.0.0.100/32",
            " 192.0.2.100/24",
            " 2001:db8::100/128",
            " 2001:db8::100/64",
            " !2001:db8::abcd/64",
            ", docker0 172.17.0.1/16 2001:db8:1::1/64",
        ] {
            let state = format!("{USUAL}{more}");
            assert_eq!(after(&[USUAL, &state]), "10.0.0.7 2001:db8::7", "{more}");
            assert_eq!(after(&[&state]), "10.0.0.7 2001:db8::7", "after a restart: {more}");
        }
    }

    #[test]
    fn real_address_wins_over_an_older_virtual_one() {
        let both = "eth0 192.0.2.100/24 10.0.0.100/32 10.0.0.7/24 10.0.0.1";
        assert_eq!(after(&["eth0 10.0.0.100/32", both]), "10.0.0.7");
        assert_eq!(
            after(&["eth0 fd00::7/64 2001:db8::9/128 2001:db8::7/64 fe80::1"]),
            "2001:db8::7"
        );
    }

    #[test]
    fn lost_address_stays_until_there_is_a_new_one() {
        for lost in ["eth0", "lo", "eth0 10.0.0.100/32 10.0.0.1 !2001:db8::7/64", "tun0 10.8.0.1"] {
            assert_eq!(after(&[USUAL, lost]), "10.0.0.7 2001:db8::7", "{lost}");
            let new = "eth0 10.0.0.8/24 10.0.0.1 !2001:db8::7/64 2001:db8::8/64 fe80::1";
            assert_eq!(after(&[USUAL, lost, new]), "10.0.0.8 2001:db8::8", "{lost}");
        }
        assert_eq!(after(&["eth0 10.0.0.7/32 10.0.0.1", "eth0 10.0.0.8/32 10.0.0.1"]), "10.0.0.8");
    }

    #[test]
    fn host_without_a_default_route_uses_its_only_interface() {
        let one = "eth0 10.0.0.7/24";
        let two = "eth0 10.0.0.7/24, eth1 10.1.0.7/24";
        for (states, expected) in [
            (&["eth0 10.0.0.7/24 fd00::7/64"][..], "10.0.0.7 fd00::7"),
            (&["lo 192.0.2.1/32, docker0 172.17.0.1/16, eth0 10.0.0.7/24"], "10.0.0.7"),
            (&["docker0 172.17.0.1/16"], ""),
            (&[two], ""),
            (&[one, two], "10.0.0.7"),
            (&[one, "eth0 10.0.0.7/24, eth1 10.1.0.7/24 10.1.0.1"], "10.1.0.7"),
            (&["eth0 10.0.0.7/24 10.0.0.1, wg0 fd00::7/64"], "10.0.0.7"),
        ] {
            assert_eq!(after(states), expected, "{states:?}");
        }
    }

    #[test]
    fn default_route_with_the_lowest_metric_counts() {
        let mut all = ["wlan0 10.1.0.7/24 10.1.0.1", USUAL].map(interface);
        all[0].routes[0].metric = 600;
        let mut network = Network::default();
        network.update(&all);
        assert_eq!(network.ip(), "10.0.0.7".parse().ok());
    }

    #[test]
    fn hundreds_of_interfaces_keep_the_uplink_and_the_oldest() {
        let bridges = (0..600).rev().map(|n| interface(&format!("br{n} 2001:db8:{n}::1/64")));
        let mut network = Network::default();
        network.update(&bridges.chain([interface(USUAL)]).collect::<Vec<_>>());
        let facts = Facts::of(&Machine::default(), &network);
        let addresses = &facts.to_json()["addresses"];
        assert_eq!(addresses["eth0"], "10.0.0.7");
        assert_eq!(addresses["br599"], "2001:db8:599::1");
        let record = FactsRecord { language: 2, facts };
        assert_eq!(FactsRecord::decode(&record.encode()), Some(record));
    }
}
