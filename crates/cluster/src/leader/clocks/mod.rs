//! Measures how long each member has been unreachable or ready. Also measures the age of records in
//! the store, such as a host's announcement of planned downtime. From these durations, the
//! controller decides whether a voter is dead, and whether to promote or remove a learner.
//!
//! The times come from the monotonic clock of this host. Times from other hosts are never used, so
//! a new controller starts to measure from zero.

use std::collections::HashMap;
use std::time::Duration;

use super::decide::{DecisionInput, Learner, RemovalReason, SpareHost, UnusableReason, Voter};
use super::eligible;
use crate::etcd::flags::{self, Version};
use crate::records::keys::SpareRecord;
use crate::time::LONGEST_ABSENCE;
use crate::topology::records::{Records, Versioned};
use crate::topology::{Member, Topology};

/// If a voter is unreachable but its agent still runs, `dead_after` is multiplied by this factor.
/// The longer wait gives the agent time to restart its etcd.
const WITH_AGENT: u32 = 10;
/// A voter can count as dead only after this many consecutive probes have failed.
const MISSES: u32 = 3;
/// A learner counts as failed if its etcd has not answered probes for this long.
const READY: Duration = Duration::from_secs(30);
/// A reachable learner that is catching up counts as stuck if its log does not grow for this long.
const PROGRESS: Duration = Duration::from_secs(60);
/// How long a learner must stay ready before the controller promotes it. This wait applies only if
/// a voter is unhealthy or leaving.
///
/// A controller skips the wait during its own first 10 s, for two reasons. A new controller cannot
/// know how long the learner has already been ready. Also, a controller often starts because the
/// previous leader has failed, and waiting would delay the recovery.
const STABLE: Duration = Duration::from_secs(10);
/// How long the controller waits before it removes a voter that an operator has added manually. The
/// wait gives the operator time to start that voter. After the wait, the voter is removed even if
/// it is running, because no agent manages it.
const STRANGER: Duration = Duration::from_secs(60);

/// This host's settings for membership decisions.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long a voter may be unreachable before it counts as dead.
    pub dead_after: Duration,
    /// The desired cluster size, used while no size is set in the store.
    pub ideal: u16,
    /// Whether etcd also runs its own check of membership changes (`--strict-reconfig-check`).
    pub strict: bool,
}

/// The controller's timers. They measure, for example, how long a voter has been unreachable or a
/// learner has been ready. All times come from this host's monotonic clock.
#[derive(Clone, Debug)]
pub struct Clocks {
    settings: Settings,
    began: Option<Duration>,
    /// How many probes each voter has failed in a row, and since when.
    misses: HashMap<u64, (u32, Duration)>,
    /// The time when each ready learner became ready.
    ready: HashMap<u64, Duration>,
    /// The time when each learner last answered. If a learner has never answered, this is when it
    /// was first seen.
    silent: HashMap<u64, Duration>,
    /// The log position of each learner, and when the position last changed.
    progress: HashMap<u64, (u64, Duration)>,
    unknown: HashMap<u64, Duration>,
    /// Maps the revision of a record in the store to the time when the controller first saw that
    /// revision.
    records: HashMap<i64, Duration>,
}

impl Clocks {
    /// Creates the clocks. No timer runs until the first call of [`Clocks::observe`].
    pub fn new(settings: Settings) -> Self {
        Clocks {
            settings,
            began: None,
            misses: HashMap::new(),
            ready: HashMap::new(),
            silent: HashMap::new(),
            progress: HashMap::new(),
            unknown: HashMap::new(),
            records: HashMap::new(),
        }
    }

    /// The time since the controller first saw the record with this revision.
    pub fn age(&mut self, revision: i64, now: Duration) -> Duration {
        now.saturating_sub(*self.records.entry(revision).or_insert(now))
    }

    /// Updates the timers, and returns the input for the controller's next membership decision.
    pub fn observe(&mut self, seen: &Topology, now: Duration) -> DecisionInput {
        self.keep_to(seen, now);
        self.began.get_or_insert(now);
        let size = seen.records.size.as_ref().map(|size| &size.record);
        let mut observation = DecisionInput {
            desired: size.map_or(self.settings.ideal, |s| s.n),
            floor: size.map_or(1, |s| s.floor),
            allow_even: size.is_some_and(|s| s.allow_even),
            strict: self.settings.strict,
            leader: seen.local_member.leader,
            ticket: seen
                .records
                .change
                .as_ref()
                .map(|one| (one.record.kind, one.record.host.clone())),
            ..DecisionInput::default()
        };
        for member in seen.members.iter().filter(|m| !m.learner) {
            observation.voters.push(self.voter(seen, member, now));
        }
        let calm = observation.voters.iter().all(|v| v.up && !v.leaving);
        for member in seen.members.iter().filter(|m| m.learner) {
            observation.learners.push(self.learner(seen, member, calm, now));
        }
        let hosts: Vec<String> = seen.members.iter().map(|m| seen.host_of(m.id)).collect();
        for (host, offer) in seen.records.spares.iter().filter(|(h, _)| !hosts.contains(h)) {
            let agent = seen.agent(host);
            // An offer to run etcd is valid only while the agent that wrote it is still running.
            // The instance ID identifies that agent.
            if agent.is_some_and(|agent| agent.instance == offer.record.instance) {
                observation.spares.push(self.spare(seen, host, offer, now));
            }
        }
        observation
    }

    fn voter(&mut self, seen: &Topology, member: &Member, now: Duration) -> Voter {
        let host = seen.host_of(member.id);
        // One failed probe is enough to set `up` to false. But `dead` becomes true only after
        // several failed probes in a row.
        let up = seen.is_healthy(member);
        let entry = self.misses.entry(member.id).or_insert((0, now));
        *entry = if up { (0, now) } else { (entry.0.saturating_add(1), entry.1) };
        let (misses, since) = *entry;
        let dead = misses >= MISSES && now >= self.dies_at(seen, &host, since, now);
        let order = seen.records.nominations.values().find(|o| o.record.member == member.id);
        let stranger = order.is_none() && !flags::is_ours(&member.name);
        let stranger = stranger && {
            let since = *self.unknown.entry(member.id).or_insert(now);
            now.saturating_sub(since) >= STRANGER
        };
        let data_lost =
            seen.has_discarded_data(member.id) || (!up && replaced(seen, member, &host));
        Voter {
            id: member.id,
            zone: seen.agent(&host).and_then(|agent| agent.zone.clone()),
            up,
            dead,
            leaving: seen.has_leave_request(member.id)
                || data_lost
                || eligible::must_leave(&seen.records.site, &host).is_some(),
            data_lost,
            stranger,
            joined: order.map_or(0, |order| order.record.seq),
            index: member.status.as_ref().map_or(0, |status| status.index),
            host,
        }
    }

    /// Returns the time at which an unreachable voter will count as dead. The parameter `since` is
    /// the time at which the voter stopped answering.
    fn dies_at(&mut self, seen: &Topology, host: &str, since: Duration, now: Duration) -> Duration {
        if seen.agent(host).is_some() {
            return since + self.settings.dead_after * WITH_AGENT;
        }
        let planned = seen.records.away.get(host).map(|away| {
            let began = now.saturating_sub(self.age(away.revision, now));
            began + Duration::from_secs(away.record.seconds.min(LONGEST_ABSENCE))
        });
        since.max(planned.unwrap_or_default()) + self.settings.dead_after
    }

    fn learner(&mut self, seen: &Topology, member: &Member, calm: bool, now: Duration) -> Learner {
        let id = member.id;
        let host = seen.host_of(id);
        let ready = seen.is_healthy(member) && member.status.as_ref().is_some_and(|p| p.learner);
        let since = *self.ready.entry(id).or_insert(now);
        if !ready {
            self.ready.remove(&id);
        }
        let young = now.saturating_sub(self.began.unwrap_or(now)) < STABLE;
        let stable = ready && (calm || young || now.saturating_sub(since) >= STABLE);
        let ordered = seen.records.nominations.values().any(|o| o.record.member == id);
        let known = ordered || seen.records.change.is_some();
        let overdue = self.overdue(member, ready, now);
        let agent = seen.agent(&host);
        let lost = match () {
            () if !known => Some(RemovalReason::Foreign),
            () if seen.has_leave_request(id)
                || eligible::must_leave(&seen.records.site, &host).is_some() =>
            {
                Some(RemovalReason::Leaving)
            }
            () if agent.is_none() && !ready => Some(RemovalReason::Gone),
            () => overdue,
        };
        let zone = agent.and_then(|agent| agent.zone.clone());
        Learner { id, host, zone, ready, stable, lost }
    }

    /// If a learner takes too long to become ready, returns the reason for removing it. Returns
    /// `None` if the learner still has time.
    fn overdue(&mut self, member: &Member, ready: bool, now: Duration) -> Option<RemovalReason> {
        let id = member.id;
        let status = member.status.as_ref().filter(|p| p.member == id && p.leader != 0);
        let applied = status.map(|status| status.applied);
        let silent = *self.silent.entry(id).or_insert(now);
        if ready || applied.is_some() {
            self.silent.insert(id, now);
        }
        let entry = self.progress.entry(id).or_insert((0, now));
        match applied {
            Some(applied) if ready || applied > entry.0 => *entry = (applied, now),
            _ => {}
        }
        let stuck = now.saturating_sub(entry.1) >= PROGRESS;
        match applied {
            _ if ready => None,
            Some(_) => stuck.then_some(RemovalReason::Stuck),
            None => (now.saturating_sub(silent) >= READY).then_some(RemovalReason::Silent),
        }
    }

    fn spare(
        &mut self,
        seen: &Topology,
        host: &str,
        offer: &Versioned<SpareRecord>,
        now: Duration,
    ) -> SpareHost {
        let Versioned { record, revision, .. } = offer;
        let quarantine = seen.records.quarantined.get(host);
        let alone = quarantine.is_some_and(|kept| {
            self.age(kept.revision, now) < Duration::from_secs(kept.record.seconds)
        });
        let rests = self.age(*revision, now) < Duration::from_secs(record.not_before);
        let failed = quarantine.filter(|_| alone).map(|kept| UnusableReason::Quarantined {
            fails: kept.record.fails,
            why: kept.record.why.clone(),
        });
        let leaves = seen.records.leaves.contains_key(host);
        SpareHost {
            host: host.to_owned(),
            zone: seen.agent(host).and_then(|agent| agent.zone.clone()),
            fails: quarantine.map_or(0, |kept| kept.record.fails),
            since: record.since,
            barred: eligible::may_not_join(&seen.records.site, host)
                .map(UnusableReason::Excluded)
                .or(failed)
                .or(rests.then_some(UnusableReason::Resting))
                .or(leaves.then_some(UnusableReason::Leaving))
                .or_else(|| address(seen, record))
                .or_else(|| version(seen, record)),
        }
    }

    /// Drops the timers of removed members, and of records that were deleted from the store. Starts
    /// a timer for each new record.
    fn keep_to(&mut self, seen: &Topology, now: Duration) {
        let listed = |id: &u64| seen.members.iter().any(|m| m.id == *id);
        self.misses.retain(|id, _| listed(id));
        self.ready.retain(|id, _| listed(id));
        self.silent.retain(|id, _| listed(id));
        self.progress.retain(|id, _| listed(id));
        self.unknown.retain(|id, _| listed(id));
        let Records { change, away, leaves, spares, quarantined, .. } = &seen.records;
        let mut kept: Vec<i64> = change.iter().map(|one| one.revision).collect();
        kept.extend(away.values().map(|one| one.revision));
        kept.extend(leaves.values().map(|one| one.revision));
        kept.extend(spares.values().map(|one| one.revision));
        kept.extend(quarantined.values().map(|one| one.revision));
        self.records.retain(|revision, _| kept.contains(revision));
        for revision in kept {
            self.records.entry(revision).or_insert(now);
        }
    }
}

/// Whether the host's state directory was replaced after the host started this etcd member.
///
/// Each state directory has a random instance ID. The agent uses the first 8 characters of that ID
/// as the suffix of the member's name. So if the agent now reports an ID that does not match the
/// suffix, the directory was replaced.
fn replaced(seen: &Topology, member: &Member, host: &str) -> bool {
    let other =
        |instance: &str| instance.get(..8).is_some_and(|short| !member.name.ends_with(short));
    !member.name.is_empty() && seen.agent(host).is_some_and(|agent| other(&agent.instance))
}

/// A spare cannot join if a member already uses one of the spare's peer URLs. In that case, this
/// function returns the reason.
fn address(seen: &Topology, offer: &SpareRecord) -> Option<UnusableReason> {
    let same = |m: &&Member| m.peer.iter().any(|url| offer.peer.contains(url));
    let member = seen.members.iter().find(same)?;
    Some(UnusableReason::Address { host: seen.host_of(member.id) })
}

/// A spare cannot join if its etcd version is incompatible with the members' versions. In that
/// case, this function returns the reason. A spare with an unknown version is allowed to join.
fn version(seen: &Topology, offer: &SpareRecord) -> Option<UnusableReason> {
    let has = Version::parse(&offer.etcd)?;
    let oldest = seen.members.iter().filter_map(|m| m.status.as_ref()?.version).min()?;
    (!has.may_join(oldest)).then_some(UnusableReason::Version { has, oldest })
}

#[cfg(test)]
pub(crate) mod tests;
