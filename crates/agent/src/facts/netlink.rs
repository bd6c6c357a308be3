//! Asks the kernel for interfaces, addresses and default routes, and waits for their changes. The
//! formats and numbers are those of rtnetlink(7).

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use rustix::io::{Errno, retry_on_intr};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use quorate_base::facts::{Address, DefaultRoute, Interface};

/// The kernel puts at most this many bytes into one datagram of a listing.
const DATAGRAM_MAX: usize = 32 << 10;
/// How often a listing is requested if changes keep interrupting it. The last result is used.
const TRIES: usize = 3;
/// The size of `nlmsghdr`.
const HEADER: usize = 16;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST_DUMP: u16 = 0x301;
const NLM_F_DUMP_INTR: u16 = 0x10;
const RTM_GETLINK: u16 = 18;
const RTM_GETADDR: u16 = 22;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
/// `RTMGRP_LINK`, and the groups for the addresses and routes of IPv4 and IPv6.
const GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x100 | 0x400;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IFLA_IFNAME: u16 = 3;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
/// `IFA_F_SECONDARY` (for IPv6: temporary), `DADFAILED`, `DEPRECATED` and `TENTATIVE`.
const IFA_F_INELIGIBLE: u8 = 0x01 | 0x08 | 0x20 | 0x40;
const IFA_F_PERMANENT: u8 = 0x80;
const RT_SCOPE_UNIVERSE: u8 = 0;
const RT_TABLE_MAIN: u8 = 254;
const RTN_UNICAST: u8 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
const RTA_MULTIPATH: u16 = 9;

/// Lists all interfaces, the oldest first.
pub(super) fn interfaces() -> io::Result<Vec<Interface>> {
    let socket = open()?;
    let mut all: BTreeMap<u32, Interface> = list(&socket, RTM_GETLINK, link)?.into_iter().collect();
    let mut addresses = list(&socket, RTM_GETADDR, address)?;
    addresses.sort_by_key(|(_, created, _)| *created);
    for (index, _, address) in addresses {
        all.entry(index).and_modify(|interface| interface.addresses.push(address));
    }
    for (index, route) in list(&socket, RTM_GETROUTE, default_route)? {
        all.entry(index).and_modify(|interface| interface.routes.push(route));
    }
    Ok(all.into_values().collect())
}

/// The kernel's reports about changes. Without a socket, there are none.
pub(super) struct Changes(Option<AsyncFd<OwnedFd>>);

impl Changes {
    #[expect(
        deprecated,
        reason = "the new API is an unsafe function, since a type may lie about its descriptor; \
                  `OwnedFd` keeps one descriptor until it is dropped"
    )]
    pub(super) fn subscribe() -> Changes {
        let socket = open().and_then(|socket| {
            net::bind(&socket, &SocketAddrNetlink::new(0, GROUPS))?;
            AsyncFd::with_interest(socket, Interest::READABLE)
        });
        let warn = |error: &_| tracing::warn!(%error, "cannot watch the addresses of this host");
        Changes(socket.inspect_err(warn).ok())
    }

    /// Waits until an interface, an address or a default route may have changed.
    pub(super) async fn next(&mut self) {
        while let Some(socket) = &self.0
            && let Ok(mut ready) = socket.readable().await
        {
            ready.clear_ready();
            if self.take() {
                return;
            }
        }
        std::future::pending().await
    }

    /// Empties the socket. Returns whether any report matters.
    pub(super) fn take(&self) -> bool {
        let Some(socket) = &self.0 else { return false };
        let matters = |one: Message<'_>| {
            !matches!(one.kind, RTM_NEWROUTE | RTM_DELROUTE) || default_route(one.body).is_some()
        };
        let (mut buffer, mut found) = (vec![0; DATAGRAM_MAX], false);
        loop {
            match net::recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
                Ok((length, _)) => found |= messages(&buffer[..length]).any(matters),
                // The kernel has dropped reports.
                Err(Errno::NOBUFS) => found = true,
                Err(_) => return found,
            }
        }
    }
}

fn open() -> io::Result<OwnedFd> {
    Ok(net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?)
}

/// Requests a listing for all address families, and keeps the entries that `parse` accepts.
fn list<T>(socket: &OwnedFd, kind: u16, parse: fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    // The body is the fixed part of an entry, filled with zeros.
    let size = match kind {
        RTM_GETLINK => 16,
        RTM_GETADDR => 8,
        _ => 12,
    };
    let mut request = ((HEADER + size) as u32).to_ne_bytes().to_vec();
    request.extend([kind, NLM_F_REQUEST_DUMP].into_iter().flat_map(u16::to_ne_bytes));
    request.resize(HEADER + size, 0);
    let mut found = Vec::new();
    for _ in 0..TRIES {
        found.clear();
        retry_on_intr(|| net::send(socket, &request, SendFlags::empty()))?;
        if receive(socket, |body| found.extend(parse(body)))? {
            break;
        }
    }
    Ok(found)
}

/// Passes each entry of a listing to `take`. Returns false if a change interrupted the listing.
fn receive(socket: &OwnedFd, mut take: impl FnMut(&[u8])) -> io::Result<bool> {
    let (mut buffer, mut is_whole) = (vec![0; DATAGRAM_MAX], true);
    loop {
        let (length, _) = retry_on_intr(|| net::recv(socket, &mut buffer[..], RecvFlags::empty()))?;
        for Message { kind, flags, body } in messages(&buffer[..length]) {
            is_whole &= flags & NLM_F_DUMP_INTR == 0;
            if !matches!(kind, NLMSG_DONE | NLMSG_ERROR) {
                take(body);
                continue;
            }
            return match u32_at(body, 0).unwrap_or(0).cast_signed() {
                code @ ..0 => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                _ => Ok(is_whole),
            };
        }
    }
}

struct Message<'a> {
    kind: u16,
    flags: u16,
    body: &'a [u8],
}

fn messages(mut rest: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let length = u32_at(rest, 0)? as usize;
        let body = rest.get(HEADER..length)?;
        let message = Message { kind: u16_at(rest, 4)?, flags: u16_at(rest, 6)?, body };
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// Finds the value of an attribute in a list of attributes.
fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16_at(rest, 0)?);
        let value = rest.get(4..length)?;
        if u16_at(rest, 2)? == wanted {
            return Some(value);
        }
        rest = rest.get(length.next_multiple_of(4)..)?;
    }
}

/// Parses `ifinfomsg` into the index and the interface.
fn link(body: &[u8]) -> Option<(u32, Interface)> {
    let name = attribute(body.get(16..)?, IFLA_IFNAME)?.strip_suffix(&[0])?;
    let name = String::from_utf8(name.to_vec()).ok()?;
    Some((u32_at(body, 4)?, Interface { name, ..Interface::default() }))
}

/// Parses `ifaddrmsg` into the index of the interface, the time of creation, and the address.
fn address(body: &[u8]) -> Option<(u32, u32, Address)> {
    let (&[AF_INET | AF_INET6, prefix, flags, scope, ..], rest) = body.split_at_checked(8)? else {
        return None;
    };
    // On a point-to-point link, `IFA_ADDRESS` is the other end.
    let ip = ip(attribute(rest, IFA_LOCAL).or_else(|| attribute(rest, IFA_ADDRESS))?)?;
    let is_global =
        scope == RT_SCOPE_UNIVERSE && !matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
    let is_eligible = is_global && flags & IFA_F_INELIGIBLE == 0;
    let created = attribute(rest, IFA_CACHEINFO).and_then(|times| u32_at(times, 8)).unwrap_or(0);
    let expires = flags & IFA_F_PERMANENT == 0;
    Some((u32_at(body, 4)?, created, Address { ip, prefix, is_eligible, expires }))
}

/// Parses `rtmsg` into the index of the interface and the route. `None` for any other route.
fn default_route(body: &[u8]) -> Option<(u32, DefaultRoute)> {
    let (fixed, rest) = body.split_at_checked(12)?;
    let &[family @ (AF_INET | AF_INET6), 0, _, _, RT_TABLE_MAIN, _, _, RTN_UNICAST, ..] = fixed
    else {
        return None;
    };
    let (index, hop) = match attribute(rest, RTA_MULTIPATH) {
        // Of several next hops, the first one counts.
        Some(hops) => (u32_at(hops, 4)?, hops.get(8..usize::from(u16_at(hops, 0)?))?),
        None => (u32_at(attribute(rest, RTA_OIF)?, 0)?, rest),
    };
    let route = DefaultRoute {
        is_ipv6: family == AF_INET6,
        metric: attribute(rest, RTA_PRIORITY).and_then(|value| u32_at(value, 0)).unwrap_or(0),
        gateway: attribute(hop, RTA_GATEWAY).and_then(ip),
        source: attribute(rest, RTA_PREFSRC).and_then(ip),
    };
    Some((index, route))
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_of_this_machine_is_listed_but_not_eligible() {
        let all = interfaces().unwrap();
        let lo = all.iter().find(|one| one.name == "lo").unwrap();
        let ip = IpAddr::from([127, 0, 0, 1]);
        let wanted = Address { ip, prefix: 8, is_eligible: false, expires: false };
        assert!(lo.addresses.contains(&wanted), "{lo:?}");
    }
}
