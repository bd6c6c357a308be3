//! What must hold at every moment. `lock release` and a restore of the store excuse a host until it
//! is at rest again, and so does a new agent that has not seen its service work.
//!
//! The judge counts the hosts that really work. It also counts one whose failure no host can know
//! of: for the seconds that the news takes, and where a probe of the whole cluster cannot tell
//! which of the changed members has failed late.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::ident::HostName;
use quorate_exchange::locks::{Claim, Table, Wait};

use super::agent::Agent;
use super::faults::CLAIM_LEASE;
use super::machine::Machine;
use super::site::{Quality, Version};
use super::{Cluster, Host};

/// No host can know of another's failure sooner than this, in seconds in which the store answers.
const NEWS_DELAY: u64 = CLAIM_LEASE + 3;
/// How many seconds a probe needs to fail, and its agent to say so.
const DETECTION_DELAY: u64 = 4;
/// How long a host may wait for its cure, not counting the turns of other hosts.
const CURE_LIMIT: u64 = 60;

/// What the judge must see.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deed {
    /// The host withdraws a working backend for its turn.
    Unlists,
    Writes {
        file: &'static str,
        version: Version,
    },
    Migrates,
    Restarts {
        service: &'static str,
        has_worked: bool,
    },
    /// An undo stops `app`.
    Stops {
        has_worked: bool,
    },
    Publishes {
        port: usize,
    },
    ReleasesLock,
}

/// For how many seconds in which the store answers something has been true of each host.
#[derive(Default)]
struct Durations(BTreeMap<HostName, u64>);

impl Durations {
    fn count(&mut self, host: &HostName, is_true: bool, cluster: &Cluster) -> u64 {
        let seconds = self.0.entry(host.clone()).or_default();
        *seconds = if is_true { *seconds + u64::from(!cluster.is_stalled) } else { 0 };
        *seconds
    }

    fn of(&self, host: &HostName) -> u64 {
        self.0.get(host).copied().unwrap_or_default()
    }
}

#[derive(Default)]
pub(super) struct Judge {
    absent: Durations,
    working: Durations,
    down: Durations,
    holding: Durations,
    attended: Durations,
    without_agent: Durations,
    uncured: Durations,
    in_circle: Durations,
    holding_and_waiting: Durations,
    failing: Durations,
    failing_alone: Durations,
    /// The hosts that have got each bad version, with `true` for those that were healthy.
    reached: BTreeMap<Version, BTreeMap<HostName, bool>>,
    /// The versions that have failed after their turn, in the sight of their host's agent.
    seen_to_fail: BTreeSet<Version>,
    /// Those that fail at present. While another host has the lock, that only delays them.
    failing_now: BTreeSet<Version>,
    /// The hosts that have written each version, so that they may put it back at any time.
    written: BTreeSet<(HostName, Version)>,
    /// The hosts whose last drain began in a rollback, or while they were alone in their list.
    optional_drains: BTreeSet<HostName>,
    /// The hosts that have restarted `app` since they took its lock.
    restarted: BTreeSet<HostName>,
    /// The hosts that have restarted `app` since all of them last worked with the same files.
    suspects: BTreeSet<HostName>,
    /// The members that have worked until they lost power. With `true`, all probes passed then.
    power_losses: BTreeMap<HostName, bool>,
    /// Whether a member has failed late in that time.
    has_late_failure: bool,
    /// Whether an operator has released a host, or restored the store, in that time.
    is_overridden: bool,
    /// The versions with which each host has passed.
    passed: BTreeSet<(HostName, Version)>,
    pub(super) restarts: u64,
    pub(super) bad_writes: u64,
}

pub(super) fn waits(hosts: &[Host]) -> String {
    let mut text = String::new();
    for Host { machine, agent } in hosts {
        let reasons = agent.iter().flat_map(|agent| agent.reasons()).map(|own| own.summary());
        let errors = agent.iter().flat_map(|agent| agent.errors());
        text += &format!("{}: {:?}; ", machine.name, Vec::from_iter(reasons.chain(errors)));
    }
    text
}

impl Judge {
    pub(super) fn forget_stops(&mut self) {
        self.reached.clear();
        self.seen_to_fail.clear();
        self.failing_now.clear();
        self.failing = Durations::default();
        self.failing_alone = Durations::default();
        self.is_overridden = true;
    }

    /// The backup may say that a host is healthy, until its agent returns or its lease ends.
    pub(super) fn note_restore(&mut self) {
        self.forget_stops();
        self.absent = Durations::default();
    }

    /// Call this before the faults of a second too, because one of them may end the process.
    pub(super) fn note_late_failures(&mut self, hosts: &[Host], cluster: &Cluster) {
        self.has_late_failure |= hosts.iter().any(|host| host.machine.has_failed_late(cluster));
    }

    /// Call this before the processes of the machine end.
    pub(super) fn note_power_loss(&mut self, machine: &Machine, cluster: &Cluster) {
        if machine.works("app", cluster) {
            let is_whole = self.working.0.values().all(|seconds| *seconds > DETECTION_DELAY);
            self.power_losses.insert(machine.name.clone(), is_whole);
        }
    }

    pub(super) fn observe(&mut self, hosts: &mut [Host], cluster: &Cluster) -> Result<(), String> {
        let table = if cluster.store.has_key_ending("/lock-wait") {
            cluster.table()
        } else {
            Table::default()
        };
        self.failing_now.clear();
        self.note_late_failures(hosts, cluster);
        for at in 0..hosts.len() {
            let Host { machine, agent } = &mut hosts[at];
            let name = &machine.name;
            let works = machine.works("app", cluster);
            let is_offered = cluster.is_reached(machine) || cluster.exports.contains_key(name);
            self.absent.count(name, !works || !is_offered, cluster);
            let is_missed = probes_wrong_port(machine, agent.as_ref());
            self.working.count(name, works && !is_missed, cluster);
            self.down.count(name, !works, cluster);
            let has_lock = cluster.locks_of(name).contains(cluster.shape.lock("app"));
            self.holding.count(name, has_lock, cluster);
            self.without_agent.count(name, agent.is_none(), cluster);
            if works {
                self.power_losses.remove(name);
            }
            let is_active = agent.is_some() && machine.pause.is_none();
            self.attended.count(name, is_active, cluster);

            if let Some(deploy) = agent.as_ref().and_then(|agent| agent.passed_deploy())
                && deploy.release.without.as_ref() != Some(name)
            {
                if !machine.runs(&deploy.release, cluster) && !machine.is_new {
                    return Err(format!(
                        "{name} reports deploy {} as passed, but does not run it",
                        deploy.id
                    ));
                }
                self.passed.extend(deploy.release.files.values().map(|own| (name.clone(), *own)));
                if machine.is_new && machine.runs(&deploy.release, cluster) {
                    machine.is_new = !cluster.has_passed(name);
                }
                machine.is_released &= !cluster.locks_of(name).is_empty()
                    || cluster.store.has_key_ending("/lock-pass");
            }

            let app = machine.processes.get("app");
            let has_good_files = machine.files.values().all(|own| own.quality <= Quality::Slow);
            let is_curable = is_active
                && has_good_files
                && !machine.is_new
                && !machine.is_damaged
                && !cluster.is_database_down
                && app.is_some_and(|app| app.database != cluster.database)
                && agent.as_ref().is_some_and(|agent| !agent.is_blocked());
            let runs_turn = |(holder, claim): (&HostName, &Claim)| {
                holder != name && !claim.locks.is_empty() && cluster.claims.contains_key(holder)
            };
            let is_queued = is_curable && table.held.iter().any(runs_turn);
            if !is_queued && self.uncured.count(name, is_curable, cluster) > CURE_LIMIT {
                let text = format!("{name} gets no restart for its new database");
                return Err(format!("{text}: {}", waits(hosts)));
            }

            // The others must stop once this host has seen its release fail.
            let late = app.into_iter().flat_map(|app| app.files.values());
            let late = late.filter(|own| own.quality == Quality::Late && !works).min();
            let was_healthy = |version: &Version| {
                self.reached.get(version).is_some_and(|all| all.get(name) == Some(&true))
                    && self.passed.contains(&(name.clone(), *version))
            };
            let is_in_turn = agent.iter().any(|own| own.services.checking_service().is_some());
            let is_failing =
                is_active && !is_in_turn && !machine.is_new && late.is_some_and(was_healthy);
            if self.failing.count(name, is_failing, cluster) > NEWS_DELAY {
                self.failing_now.extend(late);
            }
            let is_alone = is_failing && cluster.table().held.keys().all(|holder| holder == name);
            if self.failing_alone.count(name, is_alone, cluster) > NEWS_DELAY {
                self.seen_to_fail.extend(late);
            }

            let is_awaiting = is_active && holds_and_waits(&table, name);
            if self.holding_and_waiting.count(name, is_awaiting, cluster) > 5 {
                return Err(format!("{name} holds a lock for a turn, and waits for another"));
            }
            let is_in_circle = is_active && waits_in_circle(&table, name);
            if self.in_circle.count(name, is_in_circle, cluster) > 3 * NEWS_DELAY {
                let text = format!("{name} waits in a circle");
                return Err(format!("{text}: {}", waits(hosts)));
            }
        }

        let files_of = |host: &Host| host.machine.processes.get("app").map(|app| app.files.clone());
        let is_settled = |host: &Host| {
            self.working.of(&host.machine.name) > NEWS_DELAY
                && files_of(host) == files_of(&hosts[0])
        };
        if cluster.shape.is_clustered && hosts.iter().all(is_settled) {
            self.suspects.clear();
            self.has_late_failure = false;
            self.is_overridden = false;
        }

        // A stop ends when no host wants its change any more.
        let is_wanted = |version: &Version| {
            let mut deploys = hosts
                .iter()
                .filter(|host| !host.machine.is_removed)
                .map(|host| &host.machine.state.deploy);
            deploys.any(|deploy| {
                deploy.as_ref().is_none_or(|own| own.release.versions().any(|it| it == version))
            })
        };
        self.reached.retain(|version, _| is_wanted(version));
        self.seen_to_fail.retain(is_wanted);
        self.failing_now.retain(is_wanted);
        Ok(())
    }

    pub(super) fn review(
        &mut self,
        deed: Deed,
        Host { machine, agent }: &Host,
        all: &[Host],
        cluster: &Cluster,
    ) -> Result<(), String> {
        let name = &machine.name;
        let others = || all.iter().map(|host| &host.machine).filter(|other| other.name != *name);
        let is_excused = machine.is_new || machine.is_released;
        let has_lock = |service| is_excused || machine.locks.contains(cluster.shape.lock(service));
        // The judge counts by itself. A host that is reinstalled or regrouped may count or not.
        let is_enough = |is_up: &dyn Fn(&Machine) -> bool| {
            let members = others().filter(|other| !other.is_removed && !other.is_new).count() + 1;
            let up = others().filter(|other| !other.is_removed && is_up(other)).count();
            up >= (members / 2 + 1).min(members - 1)
        };
        let is_in_list = |other: &&Machine| {
            cluster.shape.share_list(name, &other.name)
                && cluster.once_listed.contains(&other.name)
                && !other.is_removed
        };
        let is_list_shared = others().any(|other| is_in_list(&other));
        if matches!(deed, Deed::Unlists) && (!is_list_shared || machine.state.is_rolled_back()) {
            self.optional_drains.insert(name.clone());
        } else if matches!(deed, Deed::Unlists | Deed::Publishes { .. }) {
            self.optional_drains.remove(name);
        }
        let may_serve = |other: &Machine| {
            self.absent.of(&other.name) <= NEWS_DELAY && !self.has_missed_roll_call(other, name)
        };
        let has_cover = is_excused || is_enough(&may_serve);
        let is_last_entry = is_list_shared
            && !is_excused
            && cluster.once_listed.contains(name)
            && !others().filter(is_in_list).any(may_serve);
        let has_missed_drain = is_list_shared
            && !self.optional_drains.contains(name)
            && cluster.is_listed(name)
            && !machine.state.is_rolled_back();
        // The agent has had the time to see that its service works.
        let is_seen_to_work =
            |own: &Machine| self.working.of(&own.name) > 3 && own.works("app", cluster);
        let is_healthy = is_seen_to_work(machine)
            && (!cluster.shape.is_clustered || others().all(is_seen_to_work));

        let violation = match deed {
            Deed::Unlists if is_healthy && !has_cover => "takes its service below `min_up`",
            Deed::Unlists if is_healthy && is_last_entry => "takes the last entry from its list",
            Deed::Stops { has_worked: true }
                if self.working.of(name) > 3 && !machine.is_released =>
            {
                // The host may be out of service already, for a turn or a maintenance.
                let has_served = self.absent.of(name) == 0 && cluster.exports.contains_key(name);
                let members =
                    others().filter(|other| !other.is_removed && !other.is_new).count() + 1;
                let up = others().filter(|other| !other.is_removed && may_serve(other)).count();
                if has_served && up < (members / 2 + 1).min(members - 1) {
                    "takes its service below `min_up` by an undo"
                } else {
                    return Ok(());
                }
            }
            Deed::Writes { version, .. } if !self.written.insert((name.clone(), version)) => {
                return Ok(());
            }
            Deed::Writes { version: Version::FIRST, .. } => return Ok(()),
            Deed::Writes { .. } if !has_lock("app") => "changes its files outside its turn",
            Deed::Writes { file: "env", .. } if cluster.shape.has_side && !has_lock("side") => {
                "changes a shared file without both locks"
            }
            Deed::Writes { file: "unit", .. }
                if cluster.shape.has_migration && !has_lock("migrate") =>
            {
                "begins a turn without the lock of its migration"
            }
            Deed::Writes { version, .. } if version.quality > Quality::Slow && !is_excused => {
                // A change is no longer stopped once it works on the host that it had broken.
                let bears_it = |other: &Machine| {
                    other.bears_bad_files && self.written.contains(&(other.name.clone(), version))
                };
                if others().any(bears_it) {
                    return Ok(());
                }
                // While no probe passes, the failure of a late version may be that of this host.
                let is_any_healthy = !cluster.shape.is_clustered
                    && all.iter().any(|host| self.absent.of(&host.machine.name) == 0);
                let is_unclear = version.quality == Quality::Late
                    && !is_any_healthy
                    && (!is_healthy || self.suspects.contains(name));
                return self.review_bad_write(name, version, is_healthy, is_unclear);
            }
            Deed::Migrates if !has_lock("migrate") => "migrates outside its turn",
            Deed::Restarts { service, .. } if !has_lock(service) => "restarts outside its turn",
            Deed::Restarts { service: "app", has_worked } => {
                self.restarts += 1;
                self.restarted.insert(name.clone());
                let is_suspect = !self.suspects.insert(name.clone());
                let was_healthy = has_worked && self.working.of(name) > 3 && !is_excused;
                let gate = agent.as_ref().map(|agent| agent.services.gate());
                let mut owed = machine.state.owed_refreshes.iter();
                let is_migrated =
                    machine.files.get("unit").is_some_and(|unit| machine.migrated.contains(unit));
                // The service itself may elect a host in the middle of its turn.
                let skips_switchover = cluster.role.as_ref().is_some_and(|role| {
                    role.primary == *name
                        && role.elected_at + self.holding.of(name) + 1 < cluster.now
                        && others().any(|other| !other.is_new && !other.is_removed)
                });
                // A service that is down anyway may restart with the files that it has.
                if !was_healthy {
                    return Ok(());
                } else if owed.any(|(_, to)| to.name() == "migrate") && !is_migrated {
                    "restarts before its migration"
                } else if cluster.shape.is_clustered {
                    // A probe of the whole cluster cannot tell which of the changed members has
                    // failed late, so each of them gets its fix. No probe notices that at once.
                    let is_hidden = |other: &Machine| {
                        (self.has_late_failure || other.has_failed_late(cluster))
                            && (is_suspect
                                || self.is_overridden
                                || self.is_unseen_failure(&other.name, name))
                    };
                    let is_up = |other: &Machine| {
                        other.works("app", cluster)
                            || (self.is_unseen_death(&other.name)
                                && !self.has_missed_roll_call(other, name))
                            || is_hidden(other)
                    };
                    if is_enough(&is_up) {
                        return Ok(());
                    }
                    "takes the quorum from its service"
                } else if skips_switchover {
                    "restarts as the primary"
                } else if gate.is_some_and(|gate| !gate.is_drained()) {
                    "restarts without a drain"
                } else if has_missed_drain {
                    "restarts although its drain has failed"
                } else {
                    return Ok(());
                }
            }
            Deed::Publishes { port }
                if Some(port) != machine.port() && !machine.is_new && machine.pause.is_none() =>
            {
                "publishes the port of a release that it has not started"
            }
            Deed::Publishes { .. } => {
                self.absent.count(name, false, cluster);
                return Ok(());
            }
            Deed::ReleasesLock if self.restarted.remove(name) => {
                let is_back = cluster.shape.is_clustered || cluster.exports.contains_key(name);
                let has_failed = agent.as_ref().is_none_or(|agent| !agent.is_confirmed());
                if is_back || is_excused || has_failed || machine.pause.is_some() {
                    return Ok(());
                }
                "releases its lock before its export is back"
            }
            _ => return Ok(()),
        };
        Err(format!("{name} {violation}"))
    }

    /// Whether the agent of a host had ended before `holder` took its lock.
    fn has_missed_roll_call(&self, other: &Machine, holder: &HostName) -> bool {
        !other.has_old_agent && self.without_agent.of(&other.name) > self.holding.of(holder)
    }

    /// Whether no host can know yet that a member has lost power. The probes show that first,
    /// unless they fail anyway. Then only the store does.
    fn is_unseen_death(&self, member: &HostName) -> bool {
        let Some(was_whole) = self.power_losses.get(member) else { return false };
        self.down.of(member) <= if *was_whole { DETECTION_DELAY } else { NEWS_DELAY }
    }

    /// Whether a member's agent could not report its failure before `observer` took its lock.
    fn is_unseen_failure(&self, member: &HostName, observer: &HostName) -> bool {
        let seconds = self.down.of(member).min(self.attended.of(member));
        seconds <= self.holding.of(observer) + DETECTION_DELAY
    }

    fn review_bad_write(
        &mut self,
        name: &HostName,
        version: Version,
        is_healthy: bool,
        is_unclear: bool,
    ) -> Result<(), String> {
        self.bad_writes += 1;
        let hosts = self.reached.entry(version).or_default();
        let has_broken_one = hosts.values().any(|was_healthy| *was_healthy);
        hosts.insert(name.clone(), is_healthy);
        let is_stopped = match version.quality {
            Quality::Late if is_unclear => false,
            Quality::Late => {
                self.seen_to_fail.contains(&version) || self.failing_now.contains(&version)
            }
            _ => has_broken_one || hosts.len() > 2,
        };
        if is_stopped {
            Err(format!("{version:?} is stopped, but has reached {hosts:?}"))
        } else {
            Ok(())
        }
    }

    /// A good release that still waits may need a `quorate retry`, or the repair of a host. It
    /// never needs a `lock release`.
    pub(super) fn may_need_operator(hosts: &[Host], cluster: &Cluster) -> Result<(), String> {
        let waits = waits(hosts);
        // A release that was replaced in the middle of a turn is stopped. If another host is broken
        // meanwhile, that one may not take it, and the first may not restart to prove it.
        let table = cluster.table();
        let services = || table.standings.values().flat_map(|own| &own.services);
        let is_stopped_beside_a_broken_host = services().any(|own| own.is_broken && own.is_blocked)
            && services().any(|own| own.is_healthy && own.stops().next().is_some());
        let needs_repair = hosts.iter().any(|host| needs_repair(host, cluster));
        let is_foreseen = waits.contains("`quorate retry`")
            || (needs_repair && (cluster.shape.is_clustered || is_stopped_beside_a_broken_host));
        if is_foreseen { Ok(()) } else { Err(format!("a good release needs an operator: {waits}")) }
    }
}

fn probes_wrong_port(machine: &Machine, agent: Option<&Agent>) -> bool {
    agent.and_then(Agent::probed_port).is_some_and(|port| machine.port() != Some(port))
}

/// Whether a host needs an operator before it can pass its probes.
pub(super) fn needs_repair(Host { machine, agent }: &Host, cluster: &Cluster) -> bool {
    let works = machine.works("app", cluster)
        && (!cluster.shape.has_side || machine.works("side", cluster))
        && !probes_wrong_port(machine, agent.as_ref());
    !machine.is_removed && !works
}

/// Whether a host has some locks of a turn, and queues for the others.
fn holds_and_waits(table: &Table, host: &HostName) -> bool {
    let (Some(held), Some(place)) = (table.held.get(host), table.waiting.get(host)) else {
        return false;
    };
    !held.locks.is_disjoint(&place.locks)
}

fn waits_in_circle(table: &Table, host: &HostName) -> bool {
    let nobody = BTreeSet::new();
    let mut next = host.clone();
    for _ in 0..table.waiting.len() {
        let Some(place) = table.waiting.get(&next) else { return false };
        let wait = table.holder(&next, &place.locks, &nobody);
        let Some(Wait::Held { holder, .. }) = wait else { return false };
        if holder == *host {
            return true;
        }
        next = holder;
    }
    false
}
