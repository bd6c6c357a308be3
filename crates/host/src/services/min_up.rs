//! Rule 4 of [`super::turns`]: whether enough other hosts are up for this one to go down.
//!
//! A probe may test a whole cluster, and then fails on members that still keep its quorum. Only the
//! times tell that from a failure of the host itself, so each host notes when the others go down.

use std::collections::BTreeMap;
use std::time::Duration;

use super::peers::{LockPeers, PeerState, PeerStates};
use super::rules::TurnWait;
use super::tracked::{Condition, TrackedService};
use super::view::HostView;
use quorate_base::ident::HostName;
use quorate_exchange::locks::Wait;
use quorate_exchange::turns::min_up;

/// How long a dead host can still count as online.
const OFFLINE_DELAY: Duration = Duration::from_secs(12);

/// When the hosts of a service have gone down.
#[derive(Default)]
pub(super) struct Outages {
    failing_since: Option<Duration>,
    /// For each other host that is not healthy, the earliest and the latest possible time.
    others: BTreeMap<HostName, (Duration, Duration)>,
}

impl TrackedService {
    fn peer_states<'a>(&'a self, host: HostView<'a>) -> Option<PeerStates<'a>> {
        let mut states = LockPeers::of(self.service.lock.as_ref()?, host)?.states(self)?;
        // An offline host cannot tell that its lock has a new name.
        if let Some(former) = &self.record.former_lock {
            for name in LockPeers::of(former, host)?.absent() {
                states.entry(name).or_insert(PeerState::Offline);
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

        // Without the store, the times are lost. All failures then seem to have begun together.
        let before = std::mem::take(&mut self.outages);
        let Some(states) = self.peer_states(host) else { return };
        let peers = self.service.lock.as_ref().and_then(|lock| LockPeers::of(lock, host));
        let Some(peers) = peers else { return };
        let mut others = BTreeMap::new();
        for (name, state) in states.into_iter().filter(|(_, state)| *state != PeerState::Healthy) {
            let delay = if state == PeerState::Offline { OFFLINE_DELAY } else { Duration::ZERO };
            let known = before.others.get(name).copied();
            let (earliest, mut latest) = known.unwrap_or((now.saturating_sub(delay), now));
            // A host counts as down for its whole turn, and may stop its service at any time in it.
            if peers.holders().any(|holder| holder == name) && state != PeerState::Offline {
                latest = now;
            }
            others.insert(name.clone(), (earliest, latest));
        }
        let is_failing = self.condition(host) != Condition::Healthy;
        let failing_since = is_failing.then(|| before.failing_since.unwrap_or(now));
        self.outages = Outages { failing_since, others };
    }

    /// Whether the probe has failed ever since another host went down that is at most `state` now.
    pub(super) fn fails_with_peer(&self, state: PeerState, host: HostView<'_>) -> bool {
        let (Some(since), Some(states)) = (self.outages.failing_since, self.peer_states(host))
        else {
            return true;
        };
        let delay = self.service.probe_delay;
        self.outages.others.iter().any(|(name, (earliest, latest))| {
            states.get(name).is_some_and(|own| *own <= state)
                && (earliest.saturating_sub(delay)..=latest.saturating_add(delay)).contains(&since)
        })
    }

    /// Whether a turn can take nothing away from the service.
    pub(super) fn is_down_by_itself(&self, host: HostView<'_>) -> bool {
        if self.service.is_command {
            return self.service.min_up.is_none();
        }
        if !self.record.has_worked || self.service.stays_stopped || self.is_stopped(host) {
            return true;
        }
        if !self.exports().is_empty() {
            return self.is_withdrawn(host);
        }
        // A change that has passed its turn is not to blame if another host has just died.
        let is_excused =
            self.record.must_stay_healthy && self.fails_with_peer(PeerState::Offline, host);
        self.condition(host) == Condition::Unhealthy
            && ((self.is_broken(host) && !is_excused)
                || !self.fails_with_peer(PeerState::Healthy, host))
    }

    /// Why this host may not go down yet.
    pub(super) fn wait_for_min_up(&self, host: HostView<'_>) -> Option<TurnWait> {
        if self.is_down_by_itself(host) {
            return None;
        }
        let Some(states) = self.peer_states(host) else {
            return Some(TurnWait::Lock(Wait::Asking));
        };
        let is_failing = self.condition(host) == Condition::Unhealthy;
        let needed = if is_failing { PeerState::Running } else { PeerState::Healthy };
        let down = states.iter().filter(|(_, state)| **state < needed);
        let down = Vec::from_iter(down.map(|(name, _)| (*name).clone()));
        let min_up = min_up(self.service.min_up, states.len() + 1);
        let up = states.len() - down.len();
        (up < min_up).then_some(TurnWait::MinUp { min_up, up, down })
    }
}
