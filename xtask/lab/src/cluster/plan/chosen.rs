//! The addresses that a tutorial has chosen for its nodes.
//!
//! The engine never learns them. It would reject two networks with the same addresses, and might
//! add a route to this machine. So each node starts with an address of the engine, and a helper
//! exchanges that. The nodes are on a switch that has no way out, not even to this machine.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::names::MOST_NODES;

/// The exit code of [`ChosenAddresses::script`] in an image that lacks `ip`.
pub(crate) const LACKS_IP: i64 = 127;

/// An address for each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChosenAddresses {
    addresses: [Option<Ipv4Addr>; MOST_NODES as usize],
    prefix_length: u32,
}

impl ChosenAddresses {
    /// Takes the addresses in the order of the nodes.
    pub fn new(of_nodes: &[Ipv4Addr], prefix_length: u32) -> ChosenAddresses {
        let addresses = std::array::from_fn(|index| of_nodes.get(index).copied());
        ChosenAddresses { addresses, prefix_length: prefix_length.clamp(1, 32) }
    }

    /// The address of the n-th node.
    pub(crate) fn of(&self, number: u8) -> Option<Ipv4Addr> {
        *self.addresses.get(usize::from(number).checked_sub(1)?)?
    }

    fn all(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.addresses.into_iter().flatten()
    }

    /// The value of the label [`super::labels::ADDRESSES`], such as `10.0.0.1,10.0.0.2/24`.
    pub(crate) fn label(&self) -> String {
        let addresses = Vec::from_iter(self.all().map(|address| address.to_string()));
        format!("{}/{}", addresses.join(","), self.prefix_length)
    }

    /// The opposite of [`Self::label`].
    pub(crate) fn from_label(label: &str) -> Option<ChosenAddresses> {
        let (list, prefix_length) = label.split_once('/')?;
        let addresses = list.split(',').map(str::parse).collect::<Result<Vec<_>, _>>().ok()?;
        Some(ChosenAddresses::new(&addresses, prefix_length.parse().ok()?))
    }

    /// The subnets that the engine must not use, because a node would start with the address of
    /// another.
    pub(crate) fn taken_subnets(&self) -> impl Iterator<Item = String> {
        self.all().map(|address| network(address, 24))
    }

    /// A script that gives the n-th node its address in place of `first`, and a direct route to the
    /// networks of the other nodes. It does nothing if the node has no device with `first`.
    pub(crate) fn script(&self, number: u8, first: Ipv4Addr) -> Option<String> {
        let (address, length) = (self.of(number)?, self.prefix_length);
        let mut others = BTreeSet::from_iter(self.all().map(|other| network(other, length)));
        others.remove(&network(address, length));

        let mut steps = vec![format!("ip address add {address}/{length} broadcast + dev $d")];
        for other in others {
            steps.push(format!("ip route add {other} dev $d src {address}"));
        }
        // This step comes last, because `wait_for_exchange` waits for it.
        steps.push(format!("ip address del {first}/24 dev $d"));

        Some(format!(
            "command -v ip >/dev/null || exit {LACKS_IP}; set -e; \
             for d in /sys/class/net/eth*; do [ -e $d ] || continue; d=${{d##*/}}; \
             case $(ip address show dev $d) in *' {first}/'*) {};; esac; done",
            steps.join("; ")
        ))
    }
}

/// Shell text that waits until the node has lost the address `first`. A service that starts earlier
/// could not listen on the chosen one.
pub(crate) fn wait_for_exchange(first: Ipv4Addr) -> String {
    format!("while ip address | grep -qF ' {first}/'; do sleep 0.1; done")
}

/// The network that has this address, such as `10.0.0.0/24`.
fn network(address: Ipv4Addr, prefix_length: u32) -> String {
    let start = Ipv4Addr::from(address.to_bits() & (u32::MAX << (32 - prefix_length)));
    format!("{start}/{prefix_length}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_gets_routes_only_to_the_networks_of_other_nodes() {
        let label = "10.0.0.1,10.0.0.2,10.0.7.1/24";
        let chosen = ChosenAddresses::from_label(label).unwrap();
        assert_eq!(chosen.label(), label);

        let script = chosen.script(2, Ipv4Addr::new(10, 91, 5, 12)).unwrap();
        let steps = "ip address add 10.0.0.2/24 broadcast + dev $d; \
                     ip route add 10.0.7.0/24 dev $d src 10.0.0.2; \
                     ip address del 10.91.5.12/24 dev $d;;";
        assert!(script.contains(steps), "{script}");
        assert_eq!(chosen.script(4, Ipv4Addr::new(10, 91, 5, 14)), None);
    }
}
