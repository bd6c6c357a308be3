//! Generates the faults for the collected files from a random seed.
//!
//! A plan is a row of episodes. Each is one fault with its repair, and ends when all files are
//! right again. So a slow machine makes a run longer, but does not change what it proves.

use std::fmt;
use std::time::Duration;

use dice::Dice;

use super::edits::{self, EditEpisode};
use super::timeline::{CollectedFile, Layout};
use crate::chaos::recipes::{DEFAULT_LIFETIME, SHORT_LIFETIME};
use crate::chaos::schedule::{Frame, Kind, hosts};

/// How much longer than a lease a stall lasts.
const BEYOND_LEASE: Duration = Duration::from_secs(3);
/// The time that a restarted or resumed agent gets to make a mistake, before the next step.
const REACTION: Duration = Duration::from_secs(3);
/// How long a host without its state directory runs while a sealing host is dead. Its name is taken
/// for the first 10 s.
const WITHOUT_SEALER: Duration = Duration::from_secs(14);
/// The longest time between the last edits and a fault. Many edits are still on their way then.
const LEAD_MS: u64 = 400;

/// One thing that the test does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Some hosts change or withdraw an export.
    Edit,
    /// Lets the faults last for this time, while hosts go on editing.
    Wait(Duration),
    Kill(Vec<u8>),
    Stop(u8),
    Start(Vec<u8>),
    Pause(u8),
    PauseLeader,
    /// Resumes all paused hosts.
    Resume,
    BeginOutage(Outage),
    EndOutage(Outage),
    /// Revokes the leases that existed before the last pause, as etcd does after a long one.
    RevokeLeases,
    LoseStateDirectory(u8),
    LoseKey(u8),
    /// Deletes the file, and waits until it is back.
    DeleteFile(CollectedFile),
    /// Waits until these dead hosts have left the lists of backends.
    AwaitDeparture(Vec<u8>),
}

/// How the whole store fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// Each etcd hangs, and its agent runs on.
    PausedEtcd,
    PausedVoters,
    KilledVoters,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Edit => f.write_str("edit"),
            Step::Wait(time) => write!(f, "wait {:.1} s", time.as_secs_f64()),
            Step::Kill(all) => write!(f, "kill {}", hosts(all)),
            Step::Stop(host) => write!(f, "stop h{host}"),
            Step::Start(all) => write!(f, "start {}", hosts(all)),
            Step::Pause(host) => write!(f, "pause h{host}"),
            Step::PauseLeader => f.write_str("pause the leader"),
            Step::Resume => f.write_str("resume"),
            Step::BeginOutage(Outage::PausedEtcd) => f.write_str("pause each etcd"),
            Step::BeginOutage(Outage::PausedVoters) => f.write_str("pause the voters"),
            Step::BeginOutage(Outage::KilledVoters) => f.write_str("kill the voters"),
            Step::EndOutage(_) => f.write_str("end the outage"),
            Step::RevokeLeases => f.write_str("revoke the leases"),
            Step::LoseStateDirectory(host) => write!(f, "delete the state of h{host}"),
            Step::LoseKey(host) => write!(f, "delete the key of h{host}"),
            Step::DeleteFile(file) => write!(f, "delete {file}"),
            Step::AwaitDeparture(dead) => write!(f, "await the departure of {}", hosts(dead)),
        }
    }
}

/// One fault with its repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Episode {
    pub(super) kind: Kind,
    pub(super) steps: Vec<Step>,
}

impl Episode {
    /// About how long the episode takes on an idle machine.
    fn duration(&self) -> Duration {
        let of_step = |step: &Step| match step {
            Step::Wait(time) => *time,
            Step::AwaitDeparture(_) => SHORT_LIFETIME,
            _ => Duration::ZERO,
        };
        self.steps.iter().map(of_step).sum()
    }
}

/// The hosts and the faults of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::chaos) struct Plan {
    pub(super) seed: u64,
    pub(super) variant: Variant,
    pub(super) layout: Layout,
    pub(super) episodes: Vec<Episode>,
    pub(super) edits: Vec<EditEpisode>,
}

/// The settings of a plan, besides its [`Frame`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::chaos) struct Variant {
    /// Whether every second host runs an older agent.
    pub(in crate::chaos) is_mixed: bool,
    /// Whether a stall outlasts the default lifetime, instead of the short one.
    pub(in crate::chaos) has_whole_leases: bool,
}

impl Plan {
    /// The same arguments always give the same plan. Returns `None` if the frame has no kind of
    /// fault for the collected files.
    pub(in crate::chaos) fn new(seed: u64, frame: &Frame, variant: Variant) -> Option<Plan> {
        let mut kinds: Vec<Kind> =
            frame.kinds.iter().copied().filter(|it| it.is_for_files()).collect();
        if kinds.is_empty() {
            return None;
        }
        kinds.retain(|kind| !kind.is_edit());
        let mut dice = Dice::new(seed);
        let order: Vec<Kind> = dice.order(kinds.len()).into_iter().map(|at| kinds[at]).collect();
        // Without a second voter, a stalled leader is the same as a stalled store.
        let has_one_voter = order.is_empty() || (dice.one_in(3) && order[0] != Kind::StallLeader);
        let is_older = |host: &u8| variant.is_mixed && u64::from(*host) % 2 == seed % 2;
        let layout = Layout {
            hosts: frame.nodes,
            voters: if has_one_voter { 1 } else { 3 },
            older: (1..=frame.nodes).filter(is_older).collect(),
        };

        let mut planner = Planner { dice, layout: &layout, variant };
        let mut episodes: Vec<Episode> = Vec::new();
        for kind in order.into_iter().cycle() {
            episodes.push(planner.episode(kind));
            if episodes.iter().map(Episode::duration).sum::<Duration>() >= frame.over {
                break;
            }
        }
        let edits = edits::episodes(seed, frame);
        Some(Plan { seed, variant, layout, episodes, edits })
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voters {}", hosts(&self.layout.voters()))?;
        if !self.layout.older.is_empty() {
            write!(f, "; older agents {}", hosts(&self.layout.older))?;
        }
        for episode in &self.episodes {
            let steps: Vec<String> = episode.steps.iter().map(Step::to_string).collect();
            write!(f, "; {}: {}", episode.kind.name(), steps.join(", "))?;
        }
        self.edits.iter().try_for_each(|episode| write!(f, "; {episode}"))
    }
}

struct Planner<'a> {
    dice: Dice,
    layout: &'a Layout,
    variant: Variant,
}

impl Planner<'_> {
    fn episode(&mut self, kind: Kind) -> Episode {
        let lead = Duration::from_millis(self.dice.below(LEAD_MS));
        let (kind, fault) = match kind {
            Kind::StallLeader if self.layout.voters > 1 => (kind, self.stall_leader()),
            Kind::StallCollector => (kind, self.stall_collector()),
            Kind::RestartInOutage => (kind, self.restart_in_outage()),
            Kind::FailTogether => (kind, self.fail_together()),
            Kind::LoseState => (kind, self.lose_state()),
            _ => (Kind::StallStore, self.stall_store()),
        };
        Episode { kind, steps: [vec![Step::Edit, Step::Wait(lead)], fault].concat() }
    }

    fn choose<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.dice.index(from.len())]
    }

    fn stall(&self) -> Step {
        let lease = if self.variant.has_whole_leases { DEFAULT_LIFETIME } else { SHORT_LIFETIME };
        Step::Wait(lease + BEYOND_LEASE)
    }

    /// The steps after a stall of the leader. No setting shortens the lease of a host's session. So
    /// after a short stall, the test mostly ends all leases itself.
    fn aftermath(&mut self) -> Vec<Step> {
        if self.variant.has_whole_leases || self.dice.one_in(4) {
            vec![Step::Wait(REACTION)]
        } else {
            vec![Step::RevokeLeases, Step::Wait(REACTION)]
        }
    }

    fn stall_store(&mut self) -> Vec<Step> {
        let outage = self.choose(&[Outage::PausedEtcd, Outage::PausedVoters]);
        let stall = vec![Step::BeginOutage(outage), self.stall(), Step::EndOutage(outage)];
        [stall, self.aftermath()].concat()
    }

    fn stall_leader(&mut self) -> Vec<Step> {
        [vec![Step::PauseLeader, self.stall(), Step::Resume], self.aftermath()].concat()
    }

    fn stall_collector(&mut self) -> Vec<Step> {
        let collector = self.choose(&self.layout.clients());
        vec![Step::Pause(collector), self.stall(), Step::Resume]
    }

    fn restart_in_outage(&mut self) -> Vec<Step> {
        let outage = self.choose(&[Outage::PausedVoters, Outage::KilledVoters]);
        let host = self.choose(&self.layout.clients());
        let recipe = self.choose(&self.layout.collected_by(host));
        vec![
            Step::BeginOutage(outage),
            if self.dice.one_in(3) { Step::Stop(host) } else { Step::Kill(vec![host]) },
            Step::Start(vec![host]),
            Step::Wait(REACTION),
            Step::DeleteFile(CollectedFile { host, recipe }),
            Step::EndOutage(outage),
            Step::Wait(REACTION),
        ]
    }

    /// The hosts that can all be dead while the store works.
    fn dispensable(&mut self) -> Vec<u8> {
        let mut all = self.layout.clients();
        if self.layout.voters > 1 {
            all.insert(0, self.choose(&self.layout.voters()));
        }
        all
    }

    fn fail_together(&mut self) -> Vec<Step> {
        let mut dead = self.dispensable();
        let survivor = (dead.len() > 2).then(|| dead.remove(self.dice.index(dead.len())));
        let mut steps = vec![Step::Kill(dead.clone()), Step::AwaitDeparture(dead.clone())];
        // A collector that restarts must neither keep the dead hosts for ever, nor bring them back.
        if let Some(host) = survivor.filter(|host| *host > self.layout.voters) {
            let restart = [Step::Kill(vec![host]), Step::Start(vec![host]), Step::Wait(REACTION)];
            let at = if self.dice.one_in(3) { 1 } else { 2 };
            steps.splice(at..at, restart);
        }
        steps.push(Step::Start(dead));
        steps
    }

    fn lose_state(&mut self) -> Vec<Step> {
        let mut databases = self.layout.clients();
        databases.retain(|host| self.layout.databases().contains(host));
        let host = self.choose(&databases);
        // While this host is dead, its password stays sealed for the lost key.
        let mut others = self.dispensable();
        others.retain(|other| *other != host);
        let sealer = self.choose(&others);

        let mut steps = vec![Step::Kill(vec![sealer, host])];
        let loses_only_key = self.dice.one_in(4);
        if loses_only_key {
            steps.push(Step::LoseKey(host));
        } else {
            steps.push(Step::LoseStateDirectory(host));
        }
        if self.dice.one_in(2) {
            steps.extend([
                Step::BeginOutage(Outage::PausedEtcd),
                Step::Start(vec![host]),
                Step::Wait(REACTION),
                Step::EndOutage(Outage::PausedEtcd),
            ]);
        } else {
            steps.push(Step::Start(vec![host]));
        }
        steps.push(Step::Wait(if loses_only_key { REACTION } else { WITHOUT_SEALER }));
        steps.push(Step::Start(vec![sealer]));
        steps
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum;

    use super::*;

    fn plan(seed: u64, nodes: u8, variant: Variant) -> Plan {
        let kinds = Kind::value_variants().to_vec();
        let frame = Frame { nodes, over: Duration::from_secs(30), tokens: false, kinds };
        Plan::new(seed, &frame, variant).unwrap()
    }

    #[test]
    fn plans_differ_by_seed_and_have_all_faults() {
        let of_seed = |seed| plan(seed, 5, Variant::default());
        assert_eq!(of_seed(7), of_seed(7));
        assert_ne!(of_seed(7), of_seed(8));
        let episodes = (1..=20).flat_map(|seed| of_seed(seed).episodes);
        let mut kinds: BTreeSet<Kind> = episodes.map(|episode| episode.kind).collect();
        kinds.extend((1..=20).flat_map(|seed| of_seed(seed).edits).map(|episode| episode.kind));
        let wanted = Kind::value_variants().iter().copied().filter(|kind| kind.is_for_files());
        assert_eq!(kinds, wanted.collect());
    }

    #[test]
    fn episode_keeps_a_quorum_and_restarts_its_hosts() {
        for seed in 1..=200 {
            let plan = plan(seed, 4 + u8::try_from(seed % 4).unwrap(), Variant::default());
            for episode in &plan.episodes {
                let mut dead = BTreeSet::new();
                for step in &episode.steps {
                    match step {
                        Step::Kill(all) => assert!(all.iter().all(|host| dead.insert(*host))),
                        Step::Stop(host) => assert!(dead.insert(*host)),
                        Step::Start(all) => assert!(all.iter().all(|host| dead.remove(host))),
                        _ => {}
                    }
                    let voters = usize::from(plan.layout.voters);
                    assert!(dead.range(..=plan.layout.voters).count() * 2 < voters, "{plan}");
                }
                assert!(dead.is_empty(), "{plan}");
            }
        }
    }

    #[test]
    fn mixed_plans_give_each_role_to_both_agents() {
        let mixed = Variant { is_mixed: true, ..Variant::default() };
        assert_eq!(plan(1, 5, mixed).layout.older, [1, 3, 5]);
        assert_eq!(plan(2, 5, mixed).layout.older, [2, 4]);
    }
}
