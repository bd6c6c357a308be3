//! Completes a cut on the receiving node, with a filter that drops the sender's Ethernet frames.
//!
//! The sender's route covers only the peer's own address. The filter also covers floating
//! addresses, their announcements by ARP, and multicast. It belongs to `tc`, so it stays when a
//! node flushes its firewall or its routes. It is written in classic BPF, because some kernels lack
//! the action that other filters need to drop a frame.

use std::collections::BTreeSet;

use super::{Cut, Mode};
use crate::cluster::plan::addresses::Place;

/// Begins a loop over the node's devices. A node that is plugged in again can get a new one.
/// Also sets `$tc`, because the shell of busybox would prefer its own, which has no filters.
const EACH_DEVICE: &str = "tc=/usr/sbin/tc; [ -x $tc ] || tc=tc; \
    for d in $(ls /sys/class/net | grep '^eth[0-9]*$'); do";
/// The priority of our filters. The handle of each one is the number of the sender.
const PRIORITY: u16 = 91;

const LOAD_WORD: u16 = 0x20;
const LOAD_HALF_WORD: u16 = 0x28;
const JUMP_IF_EQUAL: u16 = 0x15;
const RETURN: u16 = 0x06;

/// The last four bytes of the sender's MAC address, which equal its address from the engine.
const SOURCE_MAC_OFFSET: u32 = 8;
const TYPE_OFFSET: u32 = 12;
const IPV4_SOURCE_OFFSET: u32 = 26;
const ARP_SENDER_OFFSET: u32 = 28;
const TYPE_IPV4: u32 = 0x0800;
const TYPE_ARP: u32 = 0x0806;

/// `TC_ACT_SHOT`.
const DROP: u32 = 2;
/// `TC_ACT_UNSPEC`.
const NEXT_FILTER: u32 = u32::MAX;

/// The cuts for which `node` needs a filter.
fn incoming(node: u8, cuts: &BTreeSet<Cut>) -> impl Iterator<Item = &Cut> {
    cuts.iter().filter(move |cut| cut.peer == node && cut.mode != Mode::Unplug)
}

/// Returns a command that leaves `node` with the filters for `cuts`, and with none for its other
/// `peers`. The command fails if it cannot add a filter.
pub(crate) fn script(node: u8, peers: &[u8], cuts: &BTreeSet<Cut>, place: &Place) -> String {
    let mut commands = Vec::new();
    for &peer in peers {
        if !incoming(node, cuts).any(|cut| cut.node == peer) {
            commands.push(removal(peer));
            continue;
        }

        let program = program(place.ip(peer).to_bits(), place.engine_ip(peer).to_bits());
        commands.push(format!(
            "{EACH_DEVICE} $tc qdisc add dev $d clsact 2>/dev/null; $tc filter replace dev $d \
             ingress pref {PRIORITY} handle {peer} bpf da bytecode '{program}' || exit; done"
        ));
    }
    format!("({}; true)", commands.join("; "))
}

/// Returns a command that removes the filter for a sender, if there is one.
pub(super) fn removal(sender: u8) -> String {
    format!(
        "{EACH_DEVICE} $tc filter del dev $d ingress pref {PRIORITY} handle {sender} bpf \
         2>/dev/null; done"
    )
}

/// The filter for the node with this address, in the notation of `tc`. A jump has the numbers of
/// the instructions that it skips if the values are equal, and if they are not.
fn program(sender: u32, end_of_mac: u32) -> String {
    let instructions = [
        (LOAD_HALF_WORD, 0, 0, TYPE_OFFSET),
        // ARP for the sender's own address passes, because the opposite direction may be open.
        (JUMP_IF_EQUAL, 0, 2, TYPE_ARP),
        (LOAD_WORD, 0, 0, ARP_SENDER_OFFSET),
        (JUMP_IF_EQUAL, 6, 3, sender),
        // VRRP can send from a virtual MAC address.
        (JUMP_IF_EQUAL, 0, 2, TYPE_IPV4),
        (LOAD_WORD, 0, 0, IPV4_SOURCE_OFFSET),
        (JUMP_IF_EQUAL, 2, 0, sender),
        (LOAD_WORD, 0, 0, SOURCE_MAC_OFFSET),
        (JUMP_IF_EQUAL, 0, 1, end_of_mac),
        (RETURN, 0, 0, DROP),
        (RETURN, 0, 0, NEXT_FILTER),
    ];
    let lines = instructions.map(|(code, yes, no, value)| format!("{code} {yes} {no} {value}"));
    format!("{},{}", lines.len(), lines.join(","))
}
