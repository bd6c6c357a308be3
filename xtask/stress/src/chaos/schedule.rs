//! Generates a schedule of faults from a random seed.
//!
//! The earlier events determine which faults can come next. For example, a stopped node is never
//! paused. At most one partition is active at a time. Packet loss, delays and rate limits never
//! overlap with each other. The caller repairs the remaining faults at the end.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use dice::Dice;
use serde::{Deserialize, Serialize};

/// The shortest and the longest time between two events, in milliseconds.
const GAP_MS: (u64, u64) = (700, 3500);
/// In a blackout, all nodes lose power at once. This is the average number of events between two
/// blackouts. Blackouts are kept rare, because no node answers for a while afterwards.
const BLACKOUT: u64 = 24;
/// A node may leave the cluster only if at least this many nodes are running.
const LEAST: usize = 4;
/// The cluster sizes, in voters, that a schedule can request with `quorate cluster size`.
const SIZES: [u8; 3] = [1, 3, 5];
/// Packet loss in percent. Higher rates would break connections completely.
const LOSSES: [u32; 3] = [5, 15, 30];
/// Delays in milliseconds. Two are shorter than etcd's heartbeat interval, and one is longer.
const DELAYS: [u32; 3] = [20, 80, 200];
/// Rate limits in kbit/s. They slow a member down, but still let it keep up.
const RATES: [u32; 3] = [1000, 2000, 4000];

/// A kind of fault. Actions that repair a fault have no kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// A node loses power
    Kill,
    /// All nodes lose power at once
    Blackout,
    /// A node is shut down
    Stop,
    /// A node hangs
    Pause,
    /// A node leaves permanently, and a new node takes its name
    Leave,
    /// The network splits into two groups of nodes that cannot reach each other
    Cut,
    /// Some nodes can receive packets from the other nodes, but cannot send to them
    OneWay,
    /// Some packets to a node are lost
    Loss,
    /// A node receives its network packets late
    Delay,
    /// A node's outgoing bandwidth is limited
    Rate,
    /// The desired number of voters changes
    Size,
    /// A directory is deployed; needs --tls
    Deploy,
    /// The newest deploy is rolled back; needs --tls
    Rollback,
    /// The whole store hangs for longer than a lease
    StallStore,
    /// The leader hangs for longer than a lease
    StallLeader,
    /// A collecting host hangs for longer than a lease
    StallCollector,
    /// A collecting host is stopped or killed, and starts again while the store is down
    RestartInOutage,
    /// Several hosts lose power, and stay dead for longer than their exports live
    FailTogether,
    /// A collecting host loses its state directory, or its key for sealed exports
    LoseState,
    /// A deploy in steps renames an export, and is rolled back
    RenameExport,
    /// A deploy renames collect rules while they have fewer exports than they expect
    RenameRule,
    /// A deploy takes hosts out of the group that the rules select
    EditGroup,
    /// Hosts lose the label that the rules select
    EditLabels,
    /// A release is deployed in steps, and rolled back in steps
    Rollout,
    /// A release fails in its last step
    FailRollout,
}

impl Kind {
    /// Whether this fault belongs to the test of the collected files, and not to that of the store.
    pub(super) fn is_for_files(self) -> bool {
        matches!(
            self,
            Kind::StallStore
                | Kind::StallLeader
                | Kind::StallCollector
                | Kind::RestartInOutage
                | Kind::FailTogether
                | Kind::LoseState
        ) || self.is_edit()
    }

    /// Whether an operator causes this fault, in the test of the collected files.
    pub(super) fn is_edit(self) -> bool {
        matches!(
            self,
            Kind::RenameExport
                | Kind::RenameRule
                | Kind::EditGroup
                | Kind::EditLabels
                | Kind::Rollout
                | Kind::FailRollout
        )
    }

    /// The name of this kind in `--kinds`.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// How a node's network is degraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bad {
    /// The node drops this percentage of its incoming packets.
    Loss(u32),
    /// The latency that is added to the replies from other nodes, in milliseconds.
    Delay(u32),
    /// The limit of the node's sending rate, in kbit/s.
    Rate(u32),
}

/// A step of a schedule. Nodes are numbered from 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// The node loses power.
    Kill(u8),
    /// These nodes lose power at the same time.
    KillAll(Vec<u8>),
    /// The node is shut down.
    Stop(u8),
    /// The node restarts with its old data.
    Start(u8),
    /// The node hangs.
    Pause(u8),
    /// The paused node resumes.
    Unpause(u8),
    /// The node leaves permanently.
    Leave(u8),
    /// The node joins with an empty disk.
    Join(u8),
    /// These nodes are cut off from all others.
    Cut(Vec<u8>),
    /// Packets from these nodes to the other nodes are lost.
    Mute(Vec<u8>),
    /// The node's network is degraded.
    Worsen(u8, Bad),
    /// All partitions and other network faults end.
    Heal,
    /// Runs `quorate cluster size` on a node (first field) to set the desired number of voters
    /// (second field). The request fails without a quorum.
    Resize(u8, u8),
    /// Deploys a directory. The fields are the deploy's number and its target node (`None`: all
    /// nodes).
    Deploy(u32, Option<u8>),
    /// Runs `quorate deploy rollback` on the node.
    Rollback(u8),
}

impl Action {
    /// The kind of fault. `None` if the action ends a fault.
    pub(super) fn kind(&self) -> Option<Kind> {
        Some(match self {
            Action::Kill(_) => Kind::Kill,
            Action::KillAll(_) => Kind::Blackout,
            Action::Stop(_) => Kind::Stop,
            Action::Pause(_) => Kind::Pause,
            Action::Leave(_) => Kind::Leave,
            Action::Cut(_) => Kind::Cut,
            Action::Mute(_) => Kind::OneWay,
            Action::Worsen(_, Bad::Loss(_)) => Kind::Loss,
            Action::Worsen(_, Bad::Delay(_)) => Kind::Delay,
            Action::Worsen(_, Bad::Rate(_)) => Kind::Rate,
            Action::Resize(..) => Kind::Size,
            Action::Deploy(..) => Kind::Deploy,
            Action::Rollback(_) => Kind::Rollback,
            Action::Start(_) | Action::Unpause(_) | Action::Join(_) | Action::Heal => return None,
        })
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Kill(n) => write!(f, "kill h{n}"),
            Action::KillAll(nodes) => write!(f, "kill {}", hosts(nodes)),
            Action::Stop(n) => write!(f, "stop h{n}"),
            Action::Start(n) => write!(f, "start h{n}"),
            Action::Pause(n) => write!(f, "pause h{n}"),
            Action::Unpause(n) => write!(f, "unpause h{n}"),
            Action::Leave(n) => write!(f, "leave h{n}"),
            Action::Join(n) => write!(f, "join h{n}"),
            Action::Cut(nodes) => write!(f, "cut {}", hosts(nodes)),
            Action::Mute(nodes) => write!(f, "mute {}", hosts(nodes)),
            Action::Worsen(n, Bad::Loss(percent)) => write!(f, "lose {percent} % at h{n}"),
            Action::Worsen(n, Bad::Delay(ms)) => write!(f, "delay h{n} by {ms} ms"),
            Action::Worsen(n, Bad::Rate(kbit)) => write!(f, "slow h{n} down to {kbit} kbit/s"),
            Action::Heal => f.write_str("heal"),
            Action::Resize(n, size) => write!(f, "set size {size} via h{n}"),
            Action::Deploy(number, None) => write!(f, "deploy {number}"),
            Action::Deploy(number, Some(n)) => write!(f, "deploy {number} on h{n}"),
            Action::Rollback(n) => write!(f, "roll back via h{n}"),
        }
    }
}

/// The names of nodes, such as `h1,h2`.
pub(super) fn hosts(nodes: &[u8]) -> String {
    let names: Vec<String> = nodes.iter().map(|n| format!("h{n}")).collect();
    names.join(",")
}

/// An action and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Event {
    /// Time since the start of the schedule.
    pub(super) at: Duration,
    /// The action.
    pub(super) action: Action,
}

/// Describes the events in one line.
pub(super) fn describe(events: &[Event]) -> String {
    let event = |event: &Event| format!("{:.1} s {}", event.at.as_secs_f64(), event.action);
    events.iter().map(event).collect::<Vec<_>>().join(", ")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Up,
    Down,
    Paused,
    Gone,
}

/// The settings that a schedule depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    /// Number of nodes.
    pub(super) nodes: u8,
    /// Duration of the schedule.
    pub(super) over: Duration,
    /// Whether new nodes need a join token. The cluster needs a quorum to create a token.
    pub(super) tokens: bool,
    /// The kinds of faults that the schedule can contain.
    pub(super) kinds: Vec<Kind>,
}

impl Frame {
    /// Whether any of the kinds belongs to the test of the store.
    pub(super) fn tests_store(&self) -> bool {
        self.kinds.iter().any(|kind| !kind.is_for_files())
    }
}

/// The state of the nodes after the planned events.
struct World {
    nodes: Vec<Fate>,
    cut: bool,
    /// Whether packet loss, a delay or a rate limit is active. A schedule has only one such fault
    /// at a time. The toolkit measures the effect of each new fault, and a second fault would
    /// distort that measurement.
    bad: bool,
    /// Whether the cluster might have a single voter. This field becomes true when the schedule
    /// resizes the cluster to one voter. The field stays true even if the schedule later asks for
    /// more voters. The schedule is planned in advance, so the planner cannot know whether the
    /// request for more voters will succeed.
    alone: bool,
    /// Whether the cluster uses TLS and join tokens (`--tls`). Without TLS, the test uses local
    /// graph files instead of deploys. So the schedule can contain deploys and rollbacks only with
    /// TLS. Creating a join token needs a quorum. With TLS, a node therefore joins only while no
    /// fault is active.
    tokens: bool,
    /// How many deploys have been planned so far.
    deploys: u32,
}

impl World {
    fn new(nodes: u8, tokens: bool) -> World {
        World {
            nodes: vec![Fate::Up; usize::from(nodes)],
            cut: false,
            bad: false,
            alone: false,
            tokens,
            deploys: 0,
        }
    }

    fn of(&self, fate: Fate) -> Vec<u8> {
        (1u8..).zip(&self.nodes).filter(|(_, own)| **own == fate).map(|(n, _)| n).collect()
    }

    fn set(&mut self, node: u8, fate: Fate) {
        if let Some(own) = self.nodes.get_mut(usize::from(node).saturating_sub(1)) {
            *own = fate;
        }
    }

    /// Lists the actions that can come next. Too many faults at once would stop the cluster, and
    /// the test would have no responses to check. So if two or more faults are already active, this
    /// function usually (in 75% of calls) lists no new single-node fault and no new network fault.
    ///
    /// A power failure of all nodes is meant to stop the cluster. It is chosen separately, so the
    /// rule above does not apply to it.
    fn choices(&self, dice: &mut Dice, kinds: &[Kind]) -> Vec<Action> {
        let mut choices = Vec::new();
        let (up, down) = (self.of(Fate::Up), self.of(Fate::Down));
        let (paused, gone) = (self.of(Fate::Paused), self.of(Fate::Gone));
        let networks = usize::from(self.cut) + usize::from(self.bad);
        let broken = down.len() + paused.len() + networks;
        let calm = broken < 2 || dice.below(4) == 0;
        let mut one = |nodes: &[u8], make: fn(u8) -> Action| {
            choices.extend(dice.pick(nodes).map(|node| make(*node)));
        };
        one(&down, Action::Start);
        one(&paused, Action::Unpause);
        if broken == 0 || !self.tokens {
            one(&gone, Action::Join);
        }
        if calm && up.len() * 2 > self.nodes.len() {
            one(&up, Action::Kill);
            one(&up, Action::Stop);
            one(&up, Action::Pause);
            // Leaving requires a connection to the other nodes, so a node leaves only while no
            // fault is active. No node leaves if the cluster might have a single voter (`alone`).
            // Removing that voter would remove the only copy of the data.
            if broken == 0 && up.len() >= LEAST && !self.alone {
                one(&up, Action::Leave);
            }
        }
        if let (Some(node), Some(size)) = (dice.pick(&up), dice.pick(&SIZES)) {
            choices.push(Action::Resize(*node, *size));
        }
        if self.tokens {
            let on = dice.pick(&up).copied().filter(|_| dice.below(3) == 0);
            choices.push(Action::Deploy(self.deploys + 1, on));
            choices.extend(dice.pick(&up).map(|node| Action::Rollback(*node)));
        }
        if networks > 0 {
            choices.push(Action::Heal);
        }
        if calm && up.len() > 2 {
            choices.extend(self.networks(&up, dice));
        }
        choices.retain(|action| action.kind().is_none_or(|kind| kinds.contains(&kind)));
        let odds = if choices.is_empty() { 1 } else { BLACKOUT };
        let all = kinds.contains(&Kind::Blackout) && paused.is_empty() && !up.is_empty();
        if all && dice.below(odds) == 0 {
            choices = vec![Action::KillAll(up)];
        }
        choices
    }

    /// The network faults that can be injected into the running nodes.
    fn networks(&self, up: &[u8], dice: &mut Dice) -> Vec<Action> {
        let mut choices = Vec::new();
        if !self.cut {
            choices.push(Action::Cut(dice.some(up)));
            choices.push(Action::Mute(dice.some(up)));
        }
        if !self.bad {
            let mut one = |amounts: &[u32], make: fn(u32) -> Bad| {
                let (node, amount) = (dice.pick(up).copied(), dice.pick(amounts).copied());
                choices.extend(node.zip(amount).map(|(n, much)| Action::Worsen(n, make(much))));
            };
            one(&LOSSES, Bad::Loss);
            one(&DELAYS, Bad::Delay);
            one(&RATES, Bad::Rate);
        }
        choices
    }

    fn apply(&mut self, action: &Action) {
        match action {
            Action::Kill(n) | Action::Stop(n) => self.set(*n, Fate::Down),
            Action::KillAll(nodes) => nodes.iter().for_each(|n| self.set(*n, Fate::Down)),
            Action::Start(n) | Action::Unpause(n) | Action::Join(n) => self.set(*n, Fate::Up),
            Action::Pause(n) => self.set(*n, Fate::Paused),
            Action::Leave(n) => self.set(*n, Fate::Gone),
            Action::Cut(_) | Action::Mute(_) => self.cut = true,
            Action::Worsen(..) => self.bad = true,
            Action::Heal => (self.cut, self.bad) = (false, false),
            Action::Resize(_, size) => self.alone |= *size == 1,
            Action::Deploy(number, _) => self.deploys = *number,
            Action::Rollback(_) => {}
        }
    }
}

/// Generates a schedule of faults. The same `seed` and `frame` always give the same schedule.
pub(super) fn plan(seed: u64, frame: &Frame) -> Vec<Event> {
    let mut dice = Dice::new(seed);
    let mut world = World::new(frame.nodes, frame.tokens);
    let mut events = Vec::new();
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_millis(GAP_MS.0 + dice.below(GAP_MS.1 - GAP_MS.0));
        if at >= frame.over {
            return events;
        }
        let choices = world.choices(&mut dice, &frame.kinds);
        let Some(action) = dice.pick(&choices).cloned() else { continue };
        world.apply(&action);
        events.push(Event { at, action });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn frame(tokens: bool, kinds: &[Kind]) -> Frame {
        Frame { nodes: 5, over: Duration::from_secs(30), tokens, kinds: kinds.to_vec() }
    }

    fn kinds_for_store() -> impl Iterator<Item = Kind> {
        Kind::value_variants().iter().copied().filter(|kind| !kind.is_for_files())
    }

    #[test]
    fn schedule_follows_from_its_seed() {
        let all = frame(false, Kind::value_variants());
        assert_eq!(plan(7, &all), plan(7, &all));
        assert_ne!(plan(7, &all), plan(8, &all));
    }

    /// Whether an action is possible in this state.
    fn fits(world: &World, action: &Action) -> bool {
        let fate = |n: &u8| world.nodes[usize::from(*n) - 1];
        let broken = world.of(Fate::Down).len() + world.of(Fate::Paused).len();
        let whole = broken == 0 && !world.cut && !world.bad;
        match action {
            Action::Kill(n) | Action::Stop(n) | Action::Pause(n) => fate(n) == Fate::Up,
            Action::Leave(n) => fate(n) == Fate::Up && whole && !world.alone,
            Action::Resize(n, size) => fate(n) == Fate::Up && SIZES.contains(size),
            Action::Start(n) => fate(n) == Fate::Down,
            Action::Unpause(n) => fate(n) == Fate::Paused,
            Action::Join(n) => fate(n) == Fate::Gone && (!world.tokens || whole),
            Action::KillAll(all) => *all == world.of(Fate::Up),
            Action::Cut(some) | Action::Mute(some) => {
                !world.cut && some.len() < world.of(Fate::Up).len() && !some.is_empty()
            }
            Action::Worsen(n, _) => fate(n) == Fate::Up && !world.bad,
            Action::Heal => world.cut || world.bad,
            Action::Deploy(number, on) => {
                *number == world.deploys + 1 && on.is_none_or(|n| fate(&n) == Fate::Up)
            }
            Action::Rollback(n) => fate(n) == Fate::Up,
        }
    }

    #[test]
    fn schedules_have_all_faults_and_only_possible_ones() {
        let mut kinds = BTreeSet::new();
        for seed in 1..=200 {
            let frame = frame(seed % 2 == 0, Kind::value_variants());
            let mut world = World::new(frame.nodes, frame.tokens);
            let events = plan(seed, &frame);
            assert!((8..=42).contains(&events.len()), "{seed}: {}", events.len());
            for Event { at, action } in events {
                assert!(at < frame.over && fits(&world, &action), "{seed}: {action}");
                kinds.extend(action.kind());
                world.apply(&action);
                assert!(5 - world.of(Fate::Gone).len() >= LEAST - 1, "{seed}: {action}");
            }
        }
        assert_eq!(kinds, kinds_for_store().collect());
    }

    #[test]
    fn schedule_has_only_the_chosen_kinds() {
        for kind in kinds_for_store() {
            for seed in 1..=20 {
                let needs_tls = matches!(kind, Kind::Deploy | Kind::Rollback);
                let events = plan(seed, &frame(needs_tls, &[kind]));
                let kinds: BTreeSet<Kind> =
                    events.iter().filter_map(|event| event.action.kind()).collect();
                assert_eq!(kinds, BTreeSet::from([kind]), "{seed}");
            }
            assert_eq!(Kind::from_str(&kind.name(), false), Ok(kind));
        }
    }
}
