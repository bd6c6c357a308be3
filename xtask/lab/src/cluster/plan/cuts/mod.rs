//! Describes cuts: blocked connections between nodes. The toolkit records each cut in the labels of
//! an empty Docker volume. To block the connection, the toolkit adds an IP route. This module
//! builds and parses these labels and routes.
//!
//! The route is on the sending node. In the mode `drop`, the route sends all packets for the peer
//! to the loopback device. The sender gets no answer, as with a broken link. A blackhole route
//! would be less realistic, because the sender would get an error at once. The toolkit does not use
//! packet filter rules for cuts. This keeps the cuts separate from the container engine's own
//! filter rules. Nodes that can have further addresses also get the filters of [`frames`].
//!
//! Those filters use `tc` rather than nftables, because most firewall scripts begin with `flush
//! ruleset`.

pub(crate) mod frames;

use std::collections::BTreeSet;

use clap::ValueEnum;
use serde_json::{Value, json};

use super::addresses::Place;
use super::labels::get;
use super::{Listed, labels, names};
use crate::engine::{Labels, Volume};
use crate::paths::Exit;

/// How a cut blocks the traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Mode {
    /// Packets are dropped: connections time out
    Drop,
    /// Connections fail immediately: no route to host
    Reject,
    /// The network cable is unplugged: the node is unreachable, even from this machine
    Unplug,
}

impl Mode {
    fn as_str(self) -> &'static str {
        match self {
            Mode::Drop => "drop",
            Mode::Reject => "reject",
            Mode::Unplug => "unplug",
        }
    }

    fn parse(text: &str) -> Mode {
        match text {
            "reject" => Mode::Reject,
            "unplug" => Mode::Unplug,
            _ => Mode::Drop,
        }
    }
}

/// A one-way network fault: `node` cannot send to `peer`. A cut with `node == peer` means that this
/// node is unplugged.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    /// The node whose outgoing packets are blocked, such as 1 for h1.
    pub node: u8,
    /// The destination of the blocked packets, such as 2 for h2.
    pub peer: u8,
    /// How the traffic is blocked.
    pub mode: Mode,
    /// The time when the cut began, in seconds of Unix time.
    pub since: u64,
    /// The time when the cut ends. `None` if it lasts until it is healed.
    pub until: Option<u64>,
}

impl Cut {
    /// Whether the connection should still be blocked at the time `now`.
    pub fn holds(&self, now: u64) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Name of the Docker volume that records this network cut.
    pub(crate) fn volume(&self, cluster: &str) -> String {
        let (node, peer) = (names::node(self.node), names::node(self.peer));
        format!("quorate-{cluster}-cut-{node}-{peer}")
    }

    /// Returns the labels of the empty Docker volume that records this cut. The cluster name and
    /// owner are copied from the labels in `network`, so the volume is removed with the cluster.
    pub fn labels(&self, network: &Labels) -> Labels {
        let mut labels = inherited(network);
        let until = self.until.map(|until| until.to_string()).unwrap_or_default();
        for (name, value) in [
            (labels::ROLE, "cut".to_owned()),
            (labels::NODE, names::node(self.node)),
            (labels::PEER, names::node(self.peer)),
            (labels::MODE, self.mode.as_str().to_owned()),
            (labels::MADE, self.since.to_string()),
            (labels::UNTIL, until),
        ] {
            labels.insert(name.to_owned(), value);
        }
        labels
    }

    /// Describes the cut, for example "does not reach h2". The caller prints the sending node's
    /// name before this text.
    pub fn phrase(&self) -> String {
        let peer = names::node(self.peer);
        match self.mode {
            Mode::Drop => format!("does not reach {peer}"),
            Mode::Reject => format!("does not reach {peer} (packets are rejected)"),
            Mode::Unplug => "unplugged".to_owned(),
        }
    }

    /// Describes this network fault for a command's JSON output.
    pub fn json(&self, state: &str) -> Value {
        let mut fault = json!({
            "node": names::node(self.node),
            "fault": "unplugged",
            "since": self.since,
            "until": self.until,
            "state": state,
        });
        if self.mode != Mode::Unplug {
            fault["fault"] = json!("cut");
            fault["peer"] = json!(names::node(self.peer));
            fault["mode"] = json!(self.mode.as_str());
        }
        fault
    }

    fn read(volume: &Volume) -> Option<Cut> {
        let labels = &volume.labels;
        if get(labels, labels::ROLE) != "cut" {
            return None;
        }
        Some(Cut {
            node: names::number(get(labels, labels::NODE))?,
            peer: names::number(get(labels, labels::PEER))?,
            mode: Mode::parse(get(labels, labels::MODE)),
            since: get(labels, labels::MADE).parse().ok()?,
            until: get(labels, labels::UNTIL).parse().ok(),
        })
    }
}

/// Returns the labels that volumes and helper containers inherit from the cluster's network, such
/// as the cluster's name and owner.
pub(crate) fn inherited(network: &Labels) -> Labels {
    [labels::SCHEMA, labels::CLUSTER, labels::OWNER, labels::LEASE, labels::MADE]
        .map(|name| (name.to_owned(), get(network, name).to_owned()))
        .into()
}

/// All recorded network cuts of a cluster, including those that have expired.
pub(crate) fn recorded(ours: &Listed) -> BTreeSet<Cut> {
    ours.volumes.iter().filter_map(Cut::read).collect()
}

/// Lists the (sender, receiver) pairs that must be blocked to separate two groups of nodes.
///
/// # Errors
/// A node is on both sides, or a side is empty.
pub(crate) fn between(one: &[u8], other: &[u8], one_way: bool) -> anyhow::Result<Vec<(u8, u8)>> {
    if let Some(both) = one.iter().find(|node| other.contains(node)) {
        let text = format!("{} is on both sides of the cut", names::node(*both));
        return Err(Exit::error(Exit::USAGE, text));
    }
    if one.is_empty() || other.is_empty() {
        return Err(Exit::error(Exit::USAGE, "a cut needs a node on each side"));
    }
    let there = one.iter().flat_map(|a| other.iter().map(|b| (*a, *b)));
    let back = other.iter().flat_map(|a| one.iter().map(|b| (*a, *b)));
    let pairs: BTreeSet<(u8, u8)> =
        if one_way { there.collect() } else { there.chain(back).collect() };
    Ok(pairs.into_iter().collect())
}

/// The cuts that form a ring, in which each node reaches only its two neighbours. Each pair of
/// separated nodes is listed once.
///
/// # Errors
/// There are fewer than four nodes. In such a small ring, all nodes are neighbours.
pub(crate) fn ring(nodes: &[u8]) -> anyhow::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    if nodes.len() < 4 {
        let text = "a ring partition needs at least 4 nodes: with fewer, all nodes are neighbours";
        return Err(Exit::error(Exit::USAGE, text));
    }
    let last = nodes.len() - 1;
    let apart = |i: usize, j: usize| i.abs_diff(j) > 1 && i.abs_diff(j) != last;
    let far = |i: usize| -> Vec<u8> {
        let later = nodes.iter().enumerate().skip(i + 1);
        later.filter(|(j, _)| apart(i, *j)).map(|(_, node)| *node).collect()
    };
    let sides = nodes.iter().enumerate().map(|(i, node)| (vec![*node], far(i)));
    Ok(sides.filter(|(_, far)| !far.is_empty()).collect())
}

/// Plans a bridge partition: two groups of nodes cannot reach each other, but the node `over`
/// reaches both. Returns the two groups.
///
/// # Errors
/// There are fewer than two nodes besides `over`.
pub(crate) fn bridge(over: u8, nodes: &[u8]) -> anyhow::Result<(Vec<u8>, Vec<u8>)> {
    let others: Vec<u8> = nodes.iter().copied().filter(|node| *node != over).collect();
    if others.len() < 2 {
        let text = "a bridge partition needs at least 3 nodes: one on each side and one that \
             reaches both";
        return Err(Exit::error(Exit::USAGE, text));
    }
    let (one, other) = others.split_at(others.len().div_ceil(2));
    Ok((one.to_vec(), other.to_vec()))
}

/// Returns the nodes that `--mode unplug` must disconnect to create the requested cuts.
///
/// # Errors
/// Fails if unplugging the nodes would cut more connections than requested.
pub(crate) fn alone(
    pairs: &[(u8, u8)],
    sides: &[(Vec<u8>, Vec<u8>)],
    all: &[u8],
) -> anyhow::Result<BTreeSet<u8>> {
    let nodes: BTreeSet<u8> = sides.iter().flat_map(|(one, _)| one.iter().copied()).collect();
    let whole = all.iter().flat_map(|a| all.iter().map(|b| (*a, *b)));
    let whole = whole.filter(|(a, b)| a != b && (nodes.contains(a) || nodes.contains(b)));
    if whole.collect::<BTreeSet<_>>() == pairs.iter().copied().collect() {
        return Ok(nodes);
    }
    let names: Vec<String> = nodes.iter().map(|node| names::node(*node)).collect();
    let text = format!(
        "--mode unplug cuts a node off from all other nodes, but this cut of {} keeps some \
         connections. Use isolate, or another --mode.",
        names.join(", ")
    );
    Err(Exit::error(Exit::USAGE, text))
}

/// Whether any entry of `cuts` blocks the traffic from `node` to `peer`. The traffic is also
/// blocked if either node is unplugged.
pub(crate) fn parts(node: u8, peer: u8, cuts: &BTreeSet<Cut>) -> bool {
    let ends = [(node, peer), (node, node), (peer, peer)];
    node != peer && cuts.iter().any(|cut| ends.contains(&(cut.node, cut.peer)))
}

/// Returns a script that updates a node's routing table according to the given cuts. The script
/// then prints the table. A helper container runs the script.
pub(crate) fn script(node: u8, cuts: &BTreeSet<Cut>, place: &Place) -> String {
    let mut lines = vec![removal(
        (1..=names::MOST_NODES)
            .filter(|peer| !cuts.iter().any(|cut| cut.node == node && cut.peer == *peer)),
        place,
    )];
    for cut in cuts.iter().filter(|cut| cut.node == node) {
        let address = place.address(cut.peer);
        lines.push(match cut.mode {
            Mode::Drop => format!("ip route replace {address}/32 dev lo"),
            Mode::Reject => format!("ip route replace unreachable {address}/32"),
            // No route is needed, because the container engine disconnects the node.
            Mode::Unplug => continue,
        });
    }
    lines.push("ip route".to_owned());
    lines.join("; ")
}

/// Returns a script that waits for each cut of `node` to expire, and then removes the cut's route.
/// A helper container runs the script. Returns `None` if none of the node's cuts has an end time.
/// With `has_filters`, the script also removes the filters of the cuts towards `node`.
pub(crate) fn timer(
    node: u8,
    cuts: &BTreeSet<Cut>,
    place: &Place,
    now: u64,
    has_filters: bool,
) -> Option<String> {
    let mut timed = Vec::new();
    for cut in cuts {
        let Some(until) = cut.until else { continue };
        if cut.node == node {
            timed.push((until, removal([cut.peer].into_iter(), place)));
        } else if cut.peer == node && has_filters {
            timed.push((until, frames::removal(cut.node)));
        }
    }
    timed.sort_unstable();
    let mut at = now;
    let mut parts = Vec::new();
    for (until, command) in timed {
        if until > at {
            parts.push(format!("sleep {}", until - at));
            at = until;
        }
        parts.push(command);
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the command that unblocks the traffic to `peers` by deleting the blocking routes. The
/// command ignores missing routes.
fn removal(peers: impl Iterator<Item = u8>, place: &Place) -> String {
    let addresses: Vec<String> = peers.map(|peer| place.address(peer)).collect();
    format!(
        "for a in {}; do ip route del $a/32 dev lo 2>/dev/null; \
         ip route del unreachable $a/32 2>/dev/null; done",
        addresses.join(" ")
    )
}

/// Reads a node's cuts from the output of `ip route`.
pub(crate) fn routed(lines: &[String], place: &Place) -> BTreeSet<(u8, Mode)> {
    let peer =
        |address: &str| (1..=names::MOST_NODES).find(|number| place.address(*number) == address);
    let cut = |line: &String| {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["unreachable", address, ..] => Some((peer(address)?, Mode::Reject)),
            [address, "dev", "lo", ..] => Some((peer(address)?, Mode::Drop)),
            _ => None,
        }
    };
    lines.iter().filter_map(cut).collect()
}

/// Returns a script that checks whether a node is cut off from `peers`. The script tries to connect
/// to all of them at the same time.
pub(crate) fn probe(peers: &[u8], port: u16, place: &Place) -> String {
    let one = |peer: &u8| {
        let (node, address) = (names::node(*peer), place.address(*peer));
        format!(
            "(o=$(timeout 2 $nc -w 1 {address} {port} </dev/null 2>&1 >/dev/null); \
                 echo \"{node} $o\") &"
        )
    };
    let all: Vec<String> = peers.iter().map(one).collect();
    // Other versions of `nc` than that of busybox tell the cause of a failure only with `-v`.
    let nc = "nc='nc -v'; command -v busybox >/dev/null && nc='busybox nc'";
    format!("{nc}; {} wait", all.join(" "))
}

/// The peers that the `probe` script has reached despite a network cut. "Connection refused" counts
/// as reached, because the peer has answered.
pub(crate) fn reached(lines: &[String]) -> Vec<String> {
    const UNREACHED: [&str; 3] = ["timed out", "No route to host", "unreachable"];
    let open = |line: &&String| !UNREACHED.iter().any(|sign| line.contains(sign));
    let node = |line: &String| line.split(' ').next().unwrap_or_default().to_owned();
    lines.iter().filter(open).map(node).collect()
}

/// Describes the blocked network connections of a node, for a table cell. Returns `-` if no
/// connection is blocked.
pub(crate) fn words(node: u8, cuts: &BTreeSet<Cut>) -> String {
    let has = |node: u8, peer: u8| cuts.iter().any(|cut| (cut.node, cut.peer) == (node, peer));
    if has(node, node) {
        return "unplugged".to_owned();
    }
    let list = |pick: &dyn Fn(u8) -> bool| {
        let all: Vec<String> =
            (1..=names::MOST_NODES).filter(|n| pick(*n)).map(names::node).collect();
        (!all.is_empty()).then(|| all.join(", "))
    };
    let parts = [
        list(&|peer| has(node, peer) && has(peer, node)).map(|l| format!("cut from {l}")),
        list(&|peer| has(node, peer) && !has(peer, node)).map(|l| format!("cannot send to {l}")),
        list(&|peer| !has(node, peer) && has(peer, node))
            .map(|l| format!("receives nothing from {l}")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "-".to_owned() } else { parts.join("; ") }
}

#[cfg(test)]
mod tests;
