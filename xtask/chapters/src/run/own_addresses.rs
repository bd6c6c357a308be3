//! Chooses the real addresses of the nodes, if a tutorial names some in `hosts`.
//!
//! A node that the tutorial gives no address joins the network of the first one that has one, so
//! that a rule for this network lets it in. In the text, it keeps the book's address.

use std::net::Ipv4Addr;

use regex::Captures;

use super::addresses::{self, NUMBERS};
use crate::document::Header;

/// The prefix length of the nodes' networks, unless the text has another one.
const USUAL_LENGTH: u32 = 24;
/// The search for a free address starts at this last number, which few tutorials use.
const FIRST_FREE: u8 = 211;

/// The addresses of the nodes of a tutorial.
#[derive(Debug)]
pub(super) struct OwnAddresses {
    /// In the order of the nodes.
    nodes: Vec<NodeAddress>,
    prefix_length: u32,
}

#[derive(Debug)]
struct NodeAddress {
    real: Ipv4Addr,
    /// The address that the text can use without `hosts`.
    in_book: String,
    /// Whether `hosts` has the real one.
    is_named: bool,
}

impl OwnAddresses {
    /// `None` if the header names no address. The error says why no node can have one of them.
    pub(super) fn of(header: &Header, text: &str) -> Option<Result<OwnAddresses, String>> {
        let named_for = |node: &String| {
            addresses::own(header).find(|(_, owner)| *owner == node).map(|(address, _)| address)
        };
        let named = Vec::from_iter(header.names.iter().filter_map(named_for));
        let first = *named.first()?;

        let Some(prefix_length) = prefix_length(&named, text) else {
            return Some(Err("one of them is the first or the last of its network".to_owned()));
        };
        let is_special = |address: &&Ipv4Addr| matches!(address.octets()[0], 0 | 127 | 224..);
        if let Some(special) = named.iter().find(is_special) {
            return Some(Err(format!("other machines cannot reach {special}")));
        }

        let mentioned = NUMBERS.captures_iter(text).flat_map(|found| found["numbers"].parse());
        let mut taken = Vec::from_iter(mentioned.chain(named.iter().copied()));
        let mut nodes = Vec::new();
        for node in &header.names {
            let real = named_for(node).or_else(|| free_address(first, prefix_length, &taken));
            let Some(real) = real else {
                return Some(Err(format!("no address is left for {node}")));
            };
            taken.push(real);
            let in_book = addresses::in_book(header, node);
            nodes.push(NodeAddress { real, in_book, is_named: named.contains(&real) });
        }
        Some(Ok(OwnAddresses { nodes, prefix_length }))
    }

    pub(super) fn for_lab(&self) -> lab::ChosenAddresses {
        let real = Vec::from_iter(self.nodes.iter().map(|node| node.real));
        lab::ChosenAddresses::new(&real, self.prefix_length)
    }

    /// Replaces the book's addresses with the real ones.
    pub(super) fn to_real(&self, text: &str) -> String {
        replace(text, |numbers| {
            if self.nodes.iter().any(|node| node.real.to_string() == numbers) {
                return None;
            }
            let node = self.nodes.iter().find(|node| node.in_book == numbers)?;
            Some(node.real.to_string())
        })
    }

    /// Replaces the real addresses that the text does not know with those of the book.
    pub(super) fn to_text(&self, text: &str) -> String {
        replace(text, |numbers| {
            let node = self.nodes.iter().find(|node| node.real.to_string() == numbers)?;
            (!node.is_named).then(|| node.in_book.clone())
        })
    }
}

/// Replaces each address for which `new` returns another.
fn replace(text: &str, new: impl Fn(&str) -> Option<String>) -> String {
    let replace = |found: &Captures<'_>| {
        let (numbers, rest) = found[0].split_at(found["numbers"].len());
        new(numbers).unwrap_or_else(|| numbers.to_owned()) + rest
    };
    NUMBERS.replace_all(text, replace).into_owned()
}

/// The prefix length that the text writes after a host in the network of a node. Makes the network
/// larger if a node would otherwise have its first or its last address.
fn prefix_length(named: &[Ipv4Addr], text: &str) -> Option<u32> {
    let mut written = Vec::new();
    for found in NUMBERS.captures_iter(text) {
        if let Ok(address) = found["numbers"].parse()
            && let Some(length @ 8..=30) = addresses::prefix_length(&found)
            && is_host(address, length)
            && named.iter().any(|node| are_neighbours(*node, address, length))
        {
            written.push(length);
        }
    }

    let shortest = written.iter().copied().min().filter(|_| !written.contains(&USUAL_LENGTH));
    let mut lengths = (8..=shortest.unwrap_or(USUAL_LENGTH)).rev();
    lengths.find(|length| named.iter().all(|address| is_host(*address, *length)))
}

/// A free address near `neighbour`, and in its network if that has room.
fn free_address(neighbour: Ipv4Addr, prefix_length: u32, taken: &[Ipv4Addr]) -> Option<Ipv4Addr> {
    let [a, b, c, _] = neighbour.octets();
    let near = (FIRST_FREE..=u8::MAX).chain(0..FIRST_FREE).map(|d| Ipv4Addr::new(a, b, c, d));
    let free = near.filter(|address| is_host(*address, prefix_length) && !taken.contains(address));
    free.min_by_key(|address| !are_neighbours(*address, neighbour, prefix_length))
}

/// Whether an address is neither that of its network nor its broadcast address.
fn is_host(address: Ipv4Addr, prefix_length: u32) -> bool {
    let last = u32::MAX >> prefix_length;
    ![0, last].contains(&(address.to_bits() & last))
}

fn are_neighbours(one: Ipv4Addr, other: Ipv4Addr, prefix_length: u32) -> bool {
    (one.to_bits() ^ other.to_bits()).leading_zeros() >= prefix_length
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The addresses of two nodes, of which the page names that of the first.
    fn of(address: &str, text: &str) -> Result<OwnAddresses, String> {
        let page = format!("<!-- quorate: nodes = 2, hosts.'{address}' = 'h1' -->");
        let page =
            crate::document::directives::read("p.md", &page, &|_| Ok(String::new())).unwrap();
        OwnAddresses::of(&page.header, text).unwrap()
    }

    #[test]
    fn nodes_share_the_network_that_the_text_shows() {
        for (address, text, second, length) in [
            ("10.0.0.5", "10.0.0.0/8 10.0.0.5/32 10.1.0.1/16", "10.0.0.211", 24),
            ("10.0.0.5", "10.0.0.211", "10.0.0.212", 24),
            ("10.0.0.5", "10.0.3.9 netmask 255.255.0.0", "10.0.0.211", 16),
            ("10.0.0.5", "10.0.0.5/8 10.0.0.5/24", "10.0.0.211", 24),
            ("10.0.0.5", "10.0.0.5/29 10.0.0.1", "10.0.0.2", 29),
            ("10.0.0.5", "10.0.0.6/30", "10.0.0.213", 30),
            ("10.0.0.255", "", "10.0.0.211", 23),
        ] {
            let own = of(address, text).unwrap();

            let real = Vec::from_iter(own.nodes.iter().map(|node| node.real.to_string()));
            assert_eq!(real, [address, second], "{text}");
            assert_eq!(own.prefix_length, length, "{text}");
        }
    }

    #[test]
    fn only_a_node_without_an_address_has_that_of_the_book() {
        let own = of("10.0.0.5", "").unwrap();

        let text = "10.0.0.5 10.91.1.12/24 10.91.1.120 10.0.0.0/24";
        let real = "10.0.0.5 10.0.0.211/24 10.91.1.120 10.0.0.0/24";
        assert_eq!(own.to_real(text), real);
        assert_eq!(own.to_text(real), text);
        assert_eq!(own.to_real("10.91.1.11:80"), "10.0.0.5:80");
    }

    #[test]
    fn no_node_gets_a_loopback_address() {
        assert_eq!(of("127.0.0.2", "").unwrap_err(), "other machines cannot reach 127.0.0.2");
    }
}
