//! Faults that degrade a network: packet loss, delay and rate limits. This module creates the
//! labels and commands for them, and reads the results of probes.
//!
//! Packet loss uses its own nftables table in the node's network namespace. Delays and rate limits
//! use `tc` queues on the interface that is in the cluster's subnet. In two cases, the toolkit's
//! program `netshim` delays the packets instead: if the kernel lacks `netem`, or if the delay
//! applies only to some peers.

use std::time::Duration;

use serde_json::{Value, json};

use super::addresses::Place;
use super::cuts::inherited;
use super::labels::get;
use super::{Listed, labels, names};
use crate::engine::{Labels, Volume};

/// The network tools are called by their full paths. Otherwise the shell in the helper container
/// would use its built-in `tc`.
const NFT: &str = "/usr/sbin/nft";
const TC: &str = "/usr/sbin/tc";
const SHIM: &str = "/usr/sbin/netshim";
/// The nftables table for delayed packets. Packet loss has its own table, so that the two faults
/// can change independently.
const LATE: &str = "quorate-late";
/// [`script`] prints this line if `netshim` must be started to delay the packets.
pub(crate) const BY_SHIM: &str = "by netshim";
/// The line that `netshim` prints when it is ready to delay packets.
pub(crate) const READY: &str = "ready";
/// The burst size of a rate-limited queue: how many bytes it may send without delay.
const BURST: u32 = 16 * 1024;
/// How many bytes a rate-limited queue can hold. This is enough for several seconds of traffic. A
/// full queue drops packets.
const HELD: u32 = 1_000_000;
/// Number of probe packets that measure packet loss. With 10 % loss, about 20 of them are lost.
const LOSS_PROBES: u32 = 200;
/// Number of probe packets that measure a delay.
const DELAY_PROBES: u32 = 11;
/// Approximate duration of the probe that measures a rate limit, in milliseconds.
const RATE_PROBE_MS: u32 = 300;
/// The header size and the maximum payload size of one packet, in bytes. The large ping that
/// measures a rate limit is split into several such packets.
const PACKET: (u32, u32) = (34, 1480);

/// The kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Percentage of incoming packets that are lost.
    Loss(u32),
    /// The added latency and its random variation, both in milliseconds.
    Delay(u32, u32),
    /// Maximum sending rate, in kbit/s.
    Rate(u32),
}

/// A fault of one node's network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wear {
    /// The node's number.
    pub node: u8,
    /// The fault.
    pub kind: Kind,
    /// The fault affects only the traffic with these nodes. An empty list means all nodes.
    pub peers: Vec<u8>,
    /// The time when the fault began, in seconds of Unix time.
    pub since: u64,
    /// The time when the fault ends, or `None` if the fault lasts until it is healed.
    pub until: Option<u64>,
}

impl Kind {
    /// The name of this kind of fault.
    pub fn word(self) -> &'static str {
        match self {
            Kind::Loss(_) => "loss",
            Kind::Delay(..) => "delay",
            Kind::Rate(_) => "rate",
        }
    }

    /// Describes the fault and its strength, such as `loses 20 %`.
    pub fn words(self) -> String {
        match self {
            Kind::Loss(percent) => format!("loses {percent} % of packets"),
            Kind::Delay(ms, 0) => format!("receives packets delayed by {ms} ms"),
            Kind::Delay(ms, jitter) => {
                format!("receives packets delayed by {ms} ms, plus or minus {jitter} ms")
            }
            Kind::Rate(kbit) => format!("sends {kbit} kbit/s at most"),
        }
    }

    fn parse(word: &str, amount: &str) -> Option<Kind> {
        let mut numbers = amount.split(' ').map(|text| text.parse::<u32>().ok());
        let first = numbers.next()??;
        match word {
            "loss" => Some(Kind::Loss(first)),
            "delay" => Some(Kind::Delay(first, numbers.next().flatten().unwrap_or(0))),
            "rate" => Some(Kind::Rate(first)),
            _ => None,
        }
    }
}

impl Wear {
    /// Whether the fault is active at the time `now`.
    pub fn holds(&self, now: u64) -> bool {
        self.until.is_none_or(|until| now < until)
    }

    /// Whether both faults have the same kind and node, so that one replaces the other.
    pub fn replaces(&self, other: &Wear) -> bool {
        self.volume("") == other.volume("")
    }

    /// Returns the name of the empty Docker volume that records this fault. A node has one volume
    /// for each kind of fault.
    pub(crate) fn volume(&self, cluster: &str) -> String {
        format!("quorate-{cluster}-{}-{}", self.kind.word(), names::node(self.node))
    }

    /// Returns the labels of the empty Docker volume that records this fault. The volume gets the
    /// same owner as the cluster's network.
    pub fn labels(&self, network: &Labels) -> Labels {
        let mut labels = inherited(network);
        let amount = match self.kind {
            Kind::Loss(one) | Kind::Rate(one) => one.to_string(),
            Kind::Delay(one, other) => format!("{one} {other}"),
        };
        let peers: Vec<String> = self.peers.iter().map(|peer| names::node(*peer)).collect();
        let until = self.until.map(|until| until.to_string()).unwrap_or_default();
        for (name, value) in [
            (labels::ROLE, "wear".to_owned()),
            (labels::NODE, names::node(self.node)),
            (labels::MODE, self.kind.word().to_owned()),
            (labels::AMOUNT, amount),
            (labels::PEER, peers.join(",")),
            (labels::MADE, self.since.to_string()),
            (labels::UNTIL, until),
        ] {
            labels.insert(name.to_owned(), value);
        }
        labels
    }

    /// The fault as JSON.
    pub fn json(&self, state: &str) -> Value {
        let peers: Vec<String> = self.peers.iter().map(|peer| names::node(*peer)).collect();
        let mut fault = json!({
            "node": names::node(self.node),
            "fault": self.kind.word(),
            "peers": peers,
            "since": self.since,
            "until": self.until,
            "state": state,
        });
        let amounts = match self.kind {
            Kind::Loss(percent) => vec![("percent", percent)],
            Kind::Delay(ms, jitter) => vec![("ms", ms), ("jitter_ms", jitter)],
            Kind::Rate(kbit) => vec![("kbit", kbit)],
        };
        for (name, amount) in amounts {
            fault[name] = json!(amount);
        }
        fault
    }

    fn read(volume: &Volume) -> Option<Wear> {
        let labels = &volume.labels;
        if get(labels, labels::ROLE) != "wear" {
            return None;
        }
        Some(Wear {
            node: names::number(get(labels, labels::NODE))?,
            kind: Kind::parse(get(labels, labels::MODE), get(labels, labels::AMOUNT))?,
            peers: get(labels, labels::PEER).split(',').filter_map(names::number).collect(),
            since: get(labels, labels::MADE).parse().ok()?,
            until: get(labels, labels::UNTIL).parse().ok(),
        })
    }
}

/// All recorded faults of a cluster, including those that have expired.
pub(crate) fn recorded(ours: &Listed) -> Vec<Wear> {
    let mut all: Vec<Wear> = ours.volumes.iter().filter_map(Wear::read).collect();
    all.sort();
    all
}

/// Returns a script that sets the network faults of `node`. The parameter `all` lists the wanted
/// faults of all nodes. The script removes the node's current faults, and then adds the faults that
/// are listed for this node. A helper container runs the script. The script ends with an error at
/// the first fault that the kernel does not support. It prints [`BY_SHIM`] if `netshim` is needed
/// for a delay.
pub(crate) fn script(node: u8, all: &[Wear], place: &Place) -> String {
    let [a, b, c] = place.subnet;
    let mut lines = vec![
        format!(
            "d=$(ip route | sed -n 's|^{a}\\.{b}\\.{c}\\.0/24 dev \\([^ ]*\\).*|\\1|p' | head -n 1)"
        ),
        format!("{NFT} delete table inet quorate 2>/dev/null"),
        format!("{TC} qdisc del dev $d root 2>/dev/null"),
        // The shell variable `q` tells `tc` where to attach the next queue. `n` is the handle of
        // that queue.
        "q='root handle 1:' n=1".to_owned(),
    ];
    if late(node, all).is_none() {
        lines.push(format!("{NFT} delete table ip {LATE} 2>/dev/null"));
    }
    lines.push("set -e".to_owned());
    for wear in all.iter().filter(|wear| wear.node == node) {
        lines.push(match wear.kind {
            Kind::Loss(percent) => loss(percent, &wear.peers, node, place),
            Kind::Delay(ms, jitter) if wear.peers.is_empty() => format!(
                "if {TC} qdisc add dev $d $q netem limit 10000 delay {ms}ms {jitter}ms \
                 2>/dev/null; then q='parent 1:1 handle 2:' n=2; else echo {BY_SHIM}; fi"
            ),
            Kind::Delay(..) => format!("echo {BY_SHIM}"),
            Kind::Rate(kbit) => rate(kbit, &wear.peers, place),
        });
    }
    lines.join("; ")
}

/// The command that creates a rate-limited queue. If the limit applies only to some peers, a parent
/// queue classifies packets by destination. Packets to all other addresses leave at full speed.
fn rate(kbit: u32, peers: &[u8], place: &Place) -> String {
    let slow = format!("tbf rate {kbit}kbit burst {BURST} limit {HELD}");
    if peers.is_empty() {
        return format!("{TC} qdisc add dev $d $q {slow}");
    }
    let addresses: Vec<String> = peers.iter().map(|peer| place.address(*peer)).collect();
    format!(
        "{TC} qdisc add dev $d $q htb direct_qlen 1000; \
         {TC} class add dev $d parent $n: classid $n:1 htb rate 10gbit quantum 60000; \
         {TC} qdisc add dev $d parent $n:1 handle 3: {slow}; \
         for a in {}; do {TC} filter add dev $d parent $n: protocol ip u32 match ip dst $a/32 \
         flowid $n:1; done",
        addresses.join(" ")
    )
}

/// The addresses of `peers`. If `peers` is empty, returns the addresses of all nodes except `node`.
fn addresses(peers: &[u8], node: u8, place: &Place) -> String {
    let all: Vec<u8> = (1..=names::MOST_NODES).filter(|peer| *peer != node).collect();
    let peers = if peers.is_empty() { &all } else { peers };
    let addresses: Vec<String> = peers.iter().map(|peer| place.address(*peer)).collect();
    addresses.join(", ")
}

/// Finds the fault that delays the packets of `node`.
pub(crate) fn late(node: u8, all: &[Wear]) -> Option<&Wear> {
    all.iter().find(|wear| wear.node == node && matches!(wear.kind, Kind::Delay(..)))
}

/// The script that delays a node's packets with `netshim`. A helper container runs the script until
/// the fault ends. The script delays only incoming packets, because delaying outgoing packets would
/// reduce the node's sending rate. After an error, the helper stays alive for 5 seconds, so that
/// its output can be read.
pub(crate) fn hold(wear: &Wear, place: &Place, now: u64) -> Option<String> {
    let Kind::Delay(ms, jitter) = wear.kind else { return None };
    let seconds = wear.until.map_or(0, |until| until.saturating_sub(now).max(1));
    let addresses = addresses(&wear.peers, wear.node, place);
    Some(format!(
        "{NFT} 'table ip {LATE}; delete table ip {LATE}; table ip {LATE} {{ chain late {{ }}; \
         chain input {{ type filter hook input priority 10; ip saddr {{ {addresses} }} jump late; \
         }}; }}' && {SHIM} {LATE} late {ms} {jitter} {seconds} || exec sleep 5; \
         {NFT} delete table ip {LATE}"
    ))
}

/// The command that creates an nftables table to drop the given percentage of packets from other
/// nodes. Packets from outside the cluster are not affected.
fn loss(percent: u32, peers: &[u8], node: u8, place: &Place) -> String {
    // nftables rejects a probability of 100 %, so omit the random condition in that case.
    let chance = match percent {
        100.. => String::new(),
        percent => format!("numgen random mod 100 < {percent} "),
    };
    format!(
        "{NFT} 'table inet quorate {{ chain input {{ type filter hook input priority -10; \
         ip saddr {{ {} }} {chance}drop; }}; }}'",
        addresses(peers, node, place)
    )
}

/// Returns a script that removes each fault of `node` when that fault expires. A helper container
/// runs the script. Returns `None` if no fault of the node has a time limit.
pub(crate) fn timer(node: u8, all: &[Wear], place: &Place, now: u64) -> Option<String> {
    let mut ends: Vec<u64> =
        all.iter().filter(|wear| wear.node == node).filter_map(|wear| wear.until).collect();
    ends.sort_unstable();
    ends.dedup();
    let mut at = now;
    let mut parts = Vec::new();
    for end in ends {
        if end > at {
            parts.push(format!("sleep {}", end - at));
            at = end;
        }
        let left: Vec<Wear> = all.iter().filter(|wear| wear.holds(end)).cloned().collect();
        // Each script runs in its own shell, so that an error does not stop the later scripts.
        parts.push(format!("({})", script(node, &left, place)));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the `ping` command that measures the packet loss, delay or rate towards `address`. A
/// helper container runs the command in the node's network.
pub(crate) fn probe(kind: Kind, address: &str) -> String {
    match kind {
        Kind::Loss(_) => format!("ping -c {LOSS_PROBES} -i 0.005 -W 1 -q {address}"),
        Kind::Delay(..) => format!("ping -c {DELAY_PROBES} -i 0.05 -W 25 -q {address}"),
        Kind::Rate(kbit) => format!("ping -c 2 -i 1 -W 9 -s {} -q {address}", size(kbit)),
    }
}

/// Size in bytes of the ping that measures a rate limit. The size is chosen so that sending takes
/// [`RATE_PROBE_MS`] milliseconds at `kbit` kbit/s. [`BURST`] bytes are added, because the queue
/// sends that many bytes without delay. The size is capped, because a packet cannot exceed 65507
/// bytes.
fn size(kbit: u32) -> u32 {
    (BURST + kbit * RATE_PROBE_MS / 8).min(60_000)
}

/// The statistics from one run of `ping`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Shown {
    /// Number of probes that were sent.
    pub sent: u32,
    /// Number of probes (pings) that were answered.
    pub back: u32,
    /// Mean round-trip time in milliseconds.
    pub(crate) mean_ms: f64,
}

/// Parses the statistics that `ping` prints at the end of a probe.
pub(crate) fn shown(lines: &[String]) -> Option<Shown> {
    let counts = lines.iter().find(|line| line.contains("packets transmitted"))?;
    let mut numbers = counts.split(", ").filter_map(|part| part.split(' ').next()?.parse().ok());
    let (sent, back) = (numbers.next()?, numbers.next()?);
    let times = lines.iter().find_map(|line| line.strip_prefix("round-trip min/avg/max = "));
    let mean = times.and_then(|times| times.split('/').nth(1)?.parse().ok());
    Some(Shown { sent, back, mean_ms: mean.unwrap_or(0.0) })
}

impl Shown {
    /// Describes the measured effect of this kind of fault.
    pub(crate) fn words(self, kind: Kind) -> String {
        match kind {
            Kind::Loss(_) => {
                format!("{} of {} probe packets were lost", self.sent - self.back, self.sent)
            }
            Kind::Delay(..) => format!("answers took {:.1} ms", self.mean_ms),
            Kind::Rate(_) => match self.back {
                0 => "no probe came back".to_owned(),
                _ => format!("the node sent {:.0} kbit/s", self.kbit(kind)),
            },
        }
    }

    /// Computes the measured rate in kbit/s from the probe's size and round-trip time. The first
    /// [`BURST`] bytes do not count, because the queue sends them without delay.
    fn kbit(self, kind: Kind) -> f64 {
        let Kind::Rate(kbit) = kind else { return 0.0 };
        let size = size(kbit) + 8;
        let wire = size + PACKET.0 * size.div_ceil(PACKET.1);
        f64::from(wire - BURST) * 8.0 / self.mean_ms.max(0.001)
    }

    /// Whether the measured loss, delay or rate matches the requested fault. The comparison allows
    /// for random variation and for a busy machine.
    pub(crate) fn fits(self, kind: Kind) -> bool {
        match kind {
            Kind::Loss(percent) => {
                let (sent, share) = (f64::from(self.sent), f64::from(percent) / 100.0);
                let lost = f64::from(self.sent - self.back);
                // Tolerate four standard deviations plus two packets. The two extra packets are
                // important at low loss rates, where the standard deviation is small.
                let spread = 4.0 * (sent * share * (1.0 - share)).sqrt() + 2.0;
                (lost - sent * share).abs() <= spread && (lost > 0.0 || percent == 0)
            }
            Kind::Delay(ms, jitter) => {
                let (ms, jitter) = (f64::from(ms), f64::from(jitter));
                self.back > 0 && (self.mean_ms - ms).abs() <= (ms * 0.2).max(5.0) + jitter
            }
            Kind::Rate(kbit) => {
                self.back > 0 && (self.kbit(kind) / f64::from(kbit) - 1.0).abs() <= 0.25
            }
        }
    }
}

/// A short description of a node's faults. `None` if it has none.
pub(crate) fn words(node: u8, all: &[Wear]) -> Option<String> {
    let own: Vec<String> =
        all.iter().filter(|wear| wear.node == node).map(|wear| wear.kind.words()).collect();
    (!own.is_empty()).then(|| own.join("; "))
}

/// Returns the end time of a fault that starts at `now`, in seconds of Unix time. `None` if the
/// fault has no time limit.
pub(crate) fn until(now: u64, lasting: Option<Duration>) -> Option<u64> {
    lasting.map(|lasting| now + lasting.as_secs().max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::objects::tests::PLACE;

    fn wear(node: u8, kind: Kind, until: Option<u64>) -> Wear {
        Wear { node, kind, peers: vec![], since: 5, until }
    }

    #[test]
    fn condition_is_read_back_from_its_labels() {
        for kind in [Kind::Loss(30), Kind::Delay(50, 10), Kind::Rate(512)] {
            let one = Wear { peers: vec![2, 3], ..wear(1, kind, Some(9)) };
            let labels = one.labels(&Labels::new());
            assert_eq!(Wear::read(&Volume { name: one.volume("demo"), labels }), Some(one.clone()));
            assert_eq!(one.volume("demo"), format!("quorate-demo-{}-h1", kind.word()));
            assert!(one.holds(8) && !one.holds(9));
        }
        assert_eq!(Wear::read(&Volume { name: String::new(), labels: Labels::new() }), None);
    }

    #[test]
    fn script_replaces_the_conditions_of_its_node() {
        let all = [
            Wear { peers: vec![2], ..wear(1, Kind::Loss(30), None) },
            wear(1, Kind::Delay(50, 10), None),
            wear(1, Kind::Rate(512), None),
            wear(2, Kind::Rate(1), None),
        ];
        let text = script(1, &all, &PLACE);
        for part in [
            "s|^10\\.91\\.12\\.0/24 dev",
            "/usr/sbin/nft delete table inet quorate 2>/dev/null; /usr/sbin/tc qdisc del dev $d",
            "ip saddr { 10.91.12.12 } numgen random mod 100 < 30 drop",
            "q='root handle 1:' n=1; set -e; ",
            "tc qdisc add dev $d $q netem limit 10000 delay 50ms 10ms 2>/dev/null; \
             then q='parent 1:1 handle 2:' n=2; else echo by netshim; fi; ",
            "tc qdisc add dev $d $q tbf rate 512kbit",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("rate 1kbit"));
        assert!(script(2, &all, &PLACE).contains("tc qdisc add dev $d $q tbf rate 1kbit"));
        let none = script(3, &all, &PLACE);
        assert!(none.ends_with("nft delete table ip quorate-late 2>/dev/null; set -e"), "{none}");
        let everyone = script(1, &[wear(1, Kind::Loss(5), None)], &PLACE);
        let all = script(1, &[wear(1, Kind::Loss(100), None)], &PLACE);
        assert!(all.contains("} drop; }; }") && !all.contains("numgen"), "{all}");
        assert!(everyone.contains("10.91.12.40") && !everyone.contains("10.91.12.11,"));
    }

    #[test]
    fn delay_or_rate_affects_only_the_selected_nodes() {
        let with = |kind| Wear { peers: vec![2, 4], ..wear(1, kind, Some(30)) };
        let delay = with(Kind::Delay(50, 10));
        let text = script(1, std::slice::from_ref(&delay), &PLACE);
        assert!(text.ends_with("set -e; echo by netshim") && !text.contains("netem"), "{text}");
        let text = hold(&delay, &PLACE, 10).unwrap();
        for part in [
            "ip saddr { 10.91.12.12, 10.91.12.14 } jump late",
            "&& /usr/sbin/netshim quorate-late late 50 10 20 || exec sleep 5; ",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let text = hold(&wear(1, Kind::Delay(5, 0), None), &PLACE, 10).unwrap();
        assert!(text.contains("late 5 0 0 ||") && !text.contains("10.91.12.11,"), "{text}");
        // The fault has already expired. `netshim` still gets a duration of 1 second, because a
        // duration of 0 would mean "run for ever".
        assert!(hold(&delay, &PLACE, 40).unwrap().contains("late 50 10 1 ||"));
        let rate = with(Kind::Rate(64));
        assert_eq!(hold(&rate, &PLACE, 10), None);
        let text = script(1, &[rate], &PLACE);
        let sorted = "for a in 10.91.12.12 10.91.12.14; do /usr/sbin/tc filter add dev $d";
        assert!(text.contains("parent $n:1 handle 3: tbf rate 64kbit"), "{text}");
        assert!(text.contains(sorted), "{text}");
    }

    #[test]
    fn timer_keeps_faults_that_last_longer() {
        let all = [wear(1, Kind::Loss(30), Some(20)), wear(1, Kind::Rate(64), Some(30))];
        let text = timer(1, &all, &PLACE, 10).unwrap();
        let (first, second) = text.split_once("; sleep 10; ").unwrap();
        assert!(first.starts_with("sleep 10; (d=") && first.contains("tbf rate 64kbit"), "{first}");
        assert!(!second.contains("tbf"), "{second}");
        assert_eq!(timer(1, &[wear(1, Kind::Rate(64), None)], &PLACE, 10), None);
        assert_eq!(timer(2, &all, &PLACE, 10), None);
    }

    fn printed(sent: u32, back: u32, mean: f64) -> Vec<String> {
        let percent = (sent - back) * 100 / sent;
        let text = format!(
            "PING 10.91.12.12 (10.91.12.12): 56 data bytes\n\n--- 10.91.12.12 ping statistics ---\n\
             {sent} packets transmitted, {back} packets received, {percent}% packet loss\n\
             round-trip min/avg/max = 0.064/{mean}/4.047 ms"
        );
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn effect_must_be_within_statistical_limits() {
        for (kind, sent, back, mean, fits, words) in [
            (Kind::Loss(30), 200, 136, 0.2, true, "64 of 200 probe packets were lost"),
            (Kind::Loss(30), 200, 200, 0.2, false, "0 of 200 probe packets were lost"),
            (Kind::Loss(30), 200, 100, 0.2, false, "100 of 200 probe packets were lost"),
            (Kind::Loss(1), 200, 198, 0.2, true, "2 of 200 probe packets were lost"),
            (Kind::Delay(50, 0), 11, 11, 50.4, true, "answers took 50.4 ms"),
            (Kind::Delay(50, 0), 11, 11, 0.2, false, "answers took 0.2 ms"),
            (Kind::Rate(512), 2, 2, 316.0, true, "the node sent 508 kbit/s"),
            (Kind::Rate(512), 2, 2, 0.4, false, "the node sent 401160 kbit/s"),
            (Kind::Rate(512), 2, 0, 0.0, false, "no probe came back"),
        ] {
            let seen = shown(&printed(sent, back, mean)).unwrap();
            assert_eq!((seen.fits(kind), seen.words(kind).as_str()), (fits, words), "{kind:?}");
        }
        assert_eq!(shown(&["ping: permission denied".to_owned()]), None);
    }
}
