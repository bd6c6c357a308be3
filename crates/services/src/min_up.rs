//! Rule 4 of [`super::turns`]: whether enough other hosts are up for this one to go down.
//!
//! A probe may test a whole cluster, and then fails on members that still keep its quorum. Only the
//! times tell that from a failure of the host itself, so each host notes when the others go down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::peers::{LockPeers, PeerState, PeerStates};
use super::record::TurnStage;
use super::tracked::{Condition, TrackedService};
use super::turn_wait::TurnWait;
use super::view::HostView;
use quorate_base::ident::HostName;
use quorate_exchange::locks::Wait;
use quorate_exchange::locks::turns::min_up;

/// How long a dead host can still count as online.
const OFFLINE_DELAY: Duration = Duration::from_secs(12);

/// When the hosts of a service have gone down.
#[derive(Default)]
pub(super) struct Outages {
    /// When the service must be up after a start of the agent, a pause or a restart.
    start_ends: Option<Duration>,
    /// Whether it has passed its probe since then, or has had the time for that.
    pub(super) has_started: bool,
    failing_since: Option<Duration>,
    /// Until then, the probe may fail for a dead host that the store still lists as healthy.
    doubt_ends: Option<Duration>,
    /// Since when no other host explains the failure.
    alone_since: Option<Duration>,
    /// For each other host that is not healthy, its state, and when it can last have gone down.
    others: BTreeMap<HostName, (PeerState, Duration)>,
}

impl Outages {
    pub(super) fn timers(&self) -> [Option<Duration>; 2] {
        [self.start_ends.filter(|_| !self.has_started), self.doubt_ends]
    }
}

impl TrackedService {
    fn peer_states<'a>(&'a self, host: HostView<'a>) -> Option<PeerStates<'a>> {
        let mut states = self.peers(host)?.states(self)?;
        // An offline or paused host cannot tell that its lock has a new name.
        if let Some(former) = &self.record.former_lock {
            for name in LockPeers::of(former, host)?.absent() {
                states.entry(name).or_insert(PeerState::Offline);
            }
        }
        Some(states)
    }

    /// The states of the other hosts, with the `silent` ones as offline.
    pub(super) fn answered_states<'a>(
        &'a self,
        silent: &BTreeSet<&HostName>,
        host: HostView<'a>,
    ) -> Option<PeerStates<'a>> {
        let mut states = self.peer_states(host)?;
        for (name, state) in &mut states {
            if silent.contains(name) {
                *state = PeerState::Offline;
            }
        }
        Some(states)
    }

    pub(super) fn follow_outages(&mut self, now: Duration, host: HostView<'_>) {
        let former = self.record.former_lock.as_ref().and_then(|lock| LockPeers::of(lock, host));
        if former.is_some_and(|peers| peers.absent().next().is_none()) {
            self.record.former_lock = None;
            self.is_revised = true;
        }

        let before = std::mem::take(&mut self.outages);
        let is_healthy = self.condition(host) == Condition::Healthy;
        if self.is_present(host) {
            let end = before.start_ends.unwrap_or(now + self.service.probe_timeout);
            self.outages.start_ends = Some(end);
            self.outages.has_started = before.has_started || is_healthy || end <= now;
        }
        // A turn or an operator may have cured the service, so the diagnosis then begins anew.
        let has_returned = before.start_ends.is_none() && self.is_present(host);
        let starts_over = is_healthy || has_returned || self.stage() == Some(TurnStage::Checking);
        let alone_since = before.alone_since.filter(|_| !starts_over);
        // A host that goes down later takes nothing back.
        let is_certain = alone_since.is_some_and(|since| since + OFFLINE_DELAY <= now);
        self.outages.alone_since = alone_since.filter(|_| is_certain);

        // Without the store, the times are lost. All failures then seem to have begun together.
        let (Some(peers), Some(states)) = (self.peers(host), self.peer_states(host)) else {
            return;
        };
        let mut others = BTreeMap::new();
        for (&name, &state) in states.iter().filter(|(_, state)| **state != PeerState::Healthy) {
            // A host may stop its service at any time in its turn, or may have done so unseen.
            let is_known = |(old, _): &&(PeerState, Duration)| {
                !peers.is_turn_of(name) && (*old == state || *old != PeerState::Offline)
            };
            let known = before.others.get(name).filter(is_known);
            others.insert(name.clone(), (state, known.map_or(now, |(_, down_at)| *down_at)));
        }
        let is_any_absent = states.values().any(|state| *state <= PeerState::Away);
        // A change is to blame if another host passes the probe, or if all of them run.
        let is_blamed = if states.values().any(|state| *state == PeerState::Healthy) {
            self.has_tried_change() || self.record.probation.is_some()
        } else {
            self.is_broken_by_change(host) && states.values().all(|own| *own == PeerState::Running)
        };
        self.outages.others = others;
        if is_healthy {
            return;
        }

        self.outages.failing_since = before.failing_since.or(Some(now));
        let doubt_ends =
            before.failing_since.map_or(Some(now + OFFLINE_DELAY), |_| before.doubt_ends);
        self.outages.doubt_ends = doubt_ends.filter(|end| now < *end && !is_certain);
        let is_alone = is_certain || is_blamed || !self.fails_with_peer(PeerState::Healthy);
        self.outages.alone_since = is_alone.then(|| alone_since.unwrap_or(now));
        // The change may only seem to have failed, because another host has gone down meanwhile.
        let is_excused = self.fails_with_peer(PeerState::Offline)
            || (self.record.must_stay_healthy && is_any_absent);
        if !is_alone && is_excused && self.is_broken(host) {
            self.note_may_be_intact();
        }
    }

    /// Whether the probe has failed ever since another host went down that is at most `state` now.
    pub(super) fn fails_with_peer(&self, state: PeerState) -> bool {
        let Some(since) = self.outages.failing_since else { return true };
        self.outages.others.values().any(|(own, down_at)| {
            *own <= state && since <= down_at.saturating_add(self.service.probe_delay)
        })
    }

    pub(super) fn has_tried_change(&self) -> bool {
        self.record.turn.as_ref().is_some_and(|turn| turn.change.is_some())
    }

    /// A turn that has not got as far as its restart has broken nothing.
    fn is_broken_by_change(&self, host: HostView<'_>) -> bool {
        self.has_tried_change() && self.is_broken(host) && !self.has_unloaded_parts()
    }

    /// Whether a turn can take nothing away from the service.
    pub(super) fn is_down_by_itself(&self, host: HostView<'_>) -> bool {
        self.is_plainly_down(host) || self.seems_to_fail_alone(host)
    }

    /// Whether the host knows that without a look at the others.
    fn is_plainly_down(&self, host: HostView<'_>) -> bool {
        if self.service.is_command {
            return self.service.min_up.is_none();
        }
        if !self.record.has_worked || self.service.stays_stopped || self.is_stopped(host) {
            return true;
        }
        !self.exports().is_empty() && self.is_withdrawn(host)
    }

    /// Whether no other host explains a failing probe that may test the whole cluster.
    fn seems_to_fail_alone(&self, host: HostView<'_>) -> bool {
        if self.service.is_command || !self.exports().is_empty() {
            return false;
        }
        // Two broken hosts must not wait for each other.
        let are_present =
            |states: PeerStates<'_>| states.values().all(|own| *own > PeerState::Away);
        self.condition(host) == Condition::Unhealthy
            && self.outages.doubt_ends.is_none()
            && (self.outages.alone_since.is_some()
                || (self.is_broken_by_change(host)
                    && self.peer_states(host).is_some_and(are_present)))
    }

    /// Whether a withdrawn host must not try a new change yet. Its probe may pass again in a
    /// moment, and a bad change would then have taken the service below `min_up`.
    pub(super) fn is_trial_in_doubt(&self, host: HostView<'_>) -> bool {
        let has_just_failed = self.condition(host) == Condition::Unhealthy
            && self.outages.doubt_ends.is_some()
            && !self.is_stopped(host);
        let may_be_cure =
            self.has_tried_change() || self.record.probation.is_some() || host.around.is_rollback();
        if self.exports().is_empty() || !has_just_failed || may_be_cure {
            return false;
        }
        let (Some(trial), Some(peers), Some(states)) =
            (self.next_trial(host), self.peers(host), self.peer_states(host))
        else {
            return false;
        };

        let up = states.values().filter(|state| **state == PeerState::Healthy).count();
        up < min_up(self.service.min_up, states.len() + 1)
            && !peers.passed().any(|passed| passed.is_same(&trial.change))
    }

    /// Why this host may not go down yet. The `silent` hosts count as down.
    pub(super) fn wait_for_min_up(
        &self,
        silent: &BTreeSet<&HostName>,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        // A host that has just died may be the cause of the failure.
        let may_answer = silent.iter().any(|name| host.around.is_online(name) == Some(true));
        if self.is_plainly_down(host) || (self.seems_to_fail_alone(host) && !may_answer) {
            return None;
        }
        let (Some(peers), Some(states)) = (self.peers(host), self.answered_states(silent, host))
        else {
            return Some(TurnWait::Lock(Wait::Asking));
        };
        let is_failing = self.condition(host) == Condition::Unhealthy;
        let needed = if is_failing { PeerState::Running } else { PeerState::Healthy };
        let down = states.iter().filter(|(_, state)| **state < needed);
        let down = Vec::from_iter(down.map(|(name, _)| peers.describe_down(name)));
        let min_up = min_up(self.service.min_up, states.len() + 1);
        let up = states.len() - down.len();

        // One death would explain the failure, so there must be a host to spare.
        let may_miss_one = states.values().any(|state| *state == PeerState::Healthy);
        if is_failing
            && self.outages.doubt_ends.is_some()
            && up < min_up + usize::from(may_miss_one)
        {
            return Some(TurnWait::Doubt);
        }
        (up < min_up).then_some(TurnWait::MinUp { min_up, up, down })
    }
}
