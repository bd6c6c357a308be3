//! Translates the addresses and the networks of a tutorial into those of its nodes, where these
//! cannot have the addresses of [`super::own_addresses`].
//!
//! That holds for Podman and for nodes with `internet`. They are on a bridge, where the reader's
//! machine would answer for its own addresses.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{LazyLock, Mutex, PoisonError};

use regex::{Captures, Regex};

use crate::document::Header;

/// In the book, the addresses of every cluster are shown with this prefix.
pub(super) const BOOK_SUBNET: &str = "10.91.1.";

/// Numbers with dots, and what makes them a network: a prefix length, a mask or a wildcard.
pub(super) static NUMBERS: LazyLock<Regex> = LazyLock::new(|| {
    let mask = r"(?<gap>/|[ \t]+(?:netmask[ \t]+)?)(?<mask>255(?:\.[0-9]+){3})";
    let network = format!(r"{mask}|/(?<length>[0-9]+)|(?<any>(?:\.[%*])+)");
    Regex::new(&format!(r"(?<numbers>[0-9]+(?:\.[0-9]+)+)(?:{network})?")).expect("a constant")
});

pub(super) fn in_book(header: &Header, node: &str) -> String {
    let index = header.names.iter().position(|name| name == node).unwrap_or_default();
    format!("{BOOK_SUBNET}{}", 11 + index)
}

/// Each address in `hosts`, with its node.
pub(super) fn own(header: &Header) -> impl Iterator<Item = (Ipv4Addr, &String)> {
    let hosts = header.machines.iter().flat_map(|machines| &machines.hosts);
    hosts.filter_map(|(host, node)| Some((host.parse().ok()?, node)))
}

/// The address that a node has in the text.
pub(super) fn in_text(header: &Header, node: &str) -> String {
    let address = own(header).find(|(_, other)| *other == node);
    address.map_or_else(|| in_book(header, node), |(address, _)| address.to_string())
}

/// Whether `text` has the address of a node without an agent.
pub(super) fn has_any(header: &Header, text: &str) -> bool {
    let has_own = own(header).any(|(address, _)| text.contains(&address.to_string()));
    has_own || (header.machines.is_some() && text.contains(BOOK_SUBNET))
}

/// The prefix length after an address, in either notation.
pub(super) fn prefix_length(found: &Captures<'_>) -> Option<u32> {
    match found.name("mask") {
        Some(mask) => Some(mask.as_str().parse::<Ipv4Addr>().ok()?.to_bits().leading_ones()),
        None => found.name("length")?.as_str().parse().ok(),
    }
}

/// Translates between the addresses of a text and those of the book.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    to_book: BTreeMap<Ipv4Addr, String>,
    /// From the book's addresses, and from the networks that have been used, back to the text.
    to_text: Mutex<BTreeMap<String, String>>,
    /// The addresses that the engine and the nodes have in the book.
    taken: Vec<String>,
    /// Whether the nodes can take further addresses.
    has_net_admin: bool,
}

impl Addresses {
    /// `text` is the whole page, which can show an address first without its prefix length.
    pub(super) fn of(header: &Header, text: &str) -> Addresses {
        let to_book =
            BTreeMap::from_iter(own(header).map(|(own, node)| (own, in_book(header, node))));
        let mut to_text =
            to_book.iter().map(|(own, fixed)| (fixed.clone(), own.to_string())).collect();
        let mut taken = Vec::from_iter(header.names.iter().map(|node| in_book(header, node)));
        taken.push(format!("{BOOK_SUBNET}1"));
        let has_net_admin = header.has_net_admin();
        let addresses = Addresses { to_book, to_text: Mutex::default(), taken, has_net_admin };

        for found in NUMBERS.captures_iter(text) {
            addresses.host(&found, &mut to_text);
        }
        Addresses { to_text: Mutex::new(to_text), ..addresses }
    }

    /// The book's address for that of a node, or for a free one in the nodes' network. A free
    /// address keeps its last number if it can.
    fn host(&self, found: &Captures<'_>, to_text: &mut BTreeMap<String, String>) -> Option<String> {
        let numbers = &found["numbers"];
        let address: Ipv4Addr = numbers.parse().ok()?;
        if let Some((known, _)) = to_text.iter().find(|(_, own)| *own == numbers) {
            return Some(known.clone());
        }
        if numbers.starts_with(BOOK_SUBNET) || !self.is_neighbour(address, prefix_length(found)) {
            return None;
        }

        let candidates = std::iter::once(address.octets()[3].max(1)).chain((2..255).rev());
        let free = candidates
            .map(|last| format!("{BOOK_SUBNET}{last}"))
            .find(|it| !self.taken.contains(it) && !to_text.contains_key(it))?;
        to_text.insert(free.clone(), numbers.to_owned());
        Some(free)
    }

    /// Whether this is the address of a host in the same network as a node.
    fn is_neighbour(&self, address: Ipv4Addr, prefix_length: Option<u32>) -> bool {
        let length = match prefix_length {
            Some(length @ 1..=31) => length,
            // Without network rights, no node can take the address, so it is only data.
            None | Some(32) if self.has_net_admin => 24,
            _ => return false,
        };
        let network = |address: &Ipv4Addr| address.to_bits() & (u32::MAX << (32 - length));
        address.to_bits() != network(&address)
            && self.to_book.keys().any(|node| network(node) == network(&address))
    }

    pub(super) fn to_book(&self, text: &str) -> String {
        let mut to_text = self.to_text.lock().unwrap_or_else(PoisonError::into_inner);
        let translate = |found: &Captures<'_>| {
            let numbers = &found["numbers"];
            if let Some(fixed) = self.host(found, &mut to_text) {
                return format!("{fixed}{}", &found[0][numbers.len()..]);
            }
            // Two networks of the text get different ones, so that each can be changed back.
            let is_free = |it: &&String| to_text.get(*it).is_none_or(|own| *own == found[0]);
            let networks = self.networks(found).unwrap_or_default();
            let Some(network) = networks.iter().find(is_free).or(networks.first()) else {
                return found[0].to_owned();
            };
            to_text.entry(network.clone()).or_insert_with(|| found[0].to_owned());
            network.clone()
        };
        NUMBERS.replace_all(text, translate).into_owned()
    }

    /// The networks that could stand for one of the text, in the same notation. If that has only
    /// one of several nodes, so have they.
    fn networks(&self, found: &Captures<'_>) -> Option<Vec<String>> {
        let numbers = &found["numbers"];
        let (start, length) = if found.name("any").is_some() {
            let known = numbers.split('.').count();
            let zeros = ".0".repeat(4_usize.checked_sub(known)?);
            (format!("{numbers}{zeros}").parse().ok()?, u32::try_from(known * 8).ok()?)
        } else {
            (numbers.parse::<Ipv4Addr>().ok()?, prefix_length(found)?)
        };
        let shift = 32_u32.checked_sub(length).filter(|shift| *shift < 32)?;
        let has = |address: &Ipv4Addr| address.to_bits() >> shift == start.to_bits() >> shift;
        let inside = Vec::from_iter(self.to_book.iter().filter(|it| has(it.0)).map(|it| it.1));
        if inside.is_empty() || (length <= 16 && has(&Ipv4Addr::new(10, 91, 0, 0))) {
            return None;
        }
        if let Some(any) = found.name("any") {
            return Some(vec![format!("{BOOK_SUBNET}{}", &any.as_str()[1..2])]);
        }
        let written = |start: &str, length: u32| match found.name("gap") {
            Some(gap) => format!("{start}{}{}", gap.as_str(), Ipv4Addr::from(!0 << (32 - length))),
            None => format!("{start}/{length}"),
        };
        Some(match inside[..] {
            [only] if self.to_book.len() > 1 => vec![written(only, 32)],
            _ => [24, 25, 26].map(|length| written(&format!("{BOOK_SUBNET}0"), length)).into(),
        })
    }

    pub(super) fn to_text(&self, text: &str) -> String {
        let to_text = self.to_text.lock().unwrap_or_else(PoisonError::into_inner);
        if to_text.is_empty() {
            return text.to_owned();
        }
        let translate = |found: &Captures<'_>| {
            let (numbers, rest) = found[0].split_at(found["numbers"].len());
            let address = || format!("{}{rest}", to_text.get(numbers).map_or(numbers, |it| it));
            to_text.get(&found[0]).cloned().unwrap_or_else(address)
        };
        NUMBERS.replace_all(text, translate).into_owned()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn free_address_stays_a_host_in_the_network_of_the_nodes() {
        for (net_admin, own, fixed) in [
            (false, "10.0.0.100 10.0.0.100/24 10.0.0.7", "10.91.1.100 10.91.1.100/24 10.0.0.7"),
            (false, "10.0.3.9 netmask 255.255.0.0", "10.91.1.9 netmask 255.255.0.0"),
            (true, "10.0.0.7 10.0.0.8/32 10.0.1.7", "10.91.1.7 10.91.1.8/32 10.0.1.7"),
            (true, "10.0.0.1 10.0.0.11 10.0.0.0/24", "10.91.1.254 10.91.1.253 10.91.1.0/24"),
        ] {
            let page =
                format!("<!-- quorate: net_admin = {net_admin}, hosts.'10.0.0.5' = 'h1' -->");
            let page =
                crate::document::directives::read("p.md", &page, &|_| Ok(String::new())).unwrap();
            let addresses = Addresses::of(&page.header, own);

            assert_eq!(addresses.to_book(own), fixed);
            assert_eq!(addresses.to_text(fixed), own);
        }
    }

    #[test]
    fn addresses_and_their_networks_are_exchanged() {
        let page = "<!-- quorate: nodes = 2, hosts = { '10.0.0.1' = 'h1', '10.0.0.9' = 'h2' } -->";
        let page = crate::document::directives::read("p.md", page, &|_| Ok(String::new())).unwrap();
        let addresses = Addresses::of(&page.header, "");
        for (own, fixed) in [
            ("10.0.0.1:80,10.0.0.1. 10.0.0.9/24", "10.91.1.11:80,10.91.1.11. 10.91.1.12/24"),
            ("10.0.0.10 110.0.0.1 1.10.0.0.1", "10.0.0.10 110.0.0.1 1.10.0.0.1"),
            ("10.0.0.0/24 10.0.0.0/16", "10.91.1.0/24 10.91.1.0/25"),
            ("10.0.0.8/29", "10.91.1.12/32"),
            ("10.0.0.0  255.255.255.0", "10.91.1.0  255.255.255.0"),
            ("'10.0.%'", "'10.91.1.%'"),
            ("0.0.0.0/0 10.0.0.0/8 10.0.1.0/24 1.2/99", "0.0.0.0/0 10.0.0.0/8 10.0.1.0/24 1.2/99"),
        ] {
            assert_eq!(addresses.to_book(own), fixed);
            assert_eq!(addresses.to_text(fixed), own);
        }
    }
}
