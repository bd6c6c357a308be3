//! Rule 7 of [`super::turns`]: the primary of a service restarts last, and only after a switchover.

use std::time::Duration;

use super::peers::{LockPeers, PeerState};
use super::record::{RecordedProbe, fields_from_json, resource_id};
use super::tracked::TrackedService;
use super::turn_wait::TurnWait;
use super::view::{CheckHealth, HostView};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// The delay after a failed switchover doubles from the first to the second. Each attempt may make
/// the clients wait.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(30);
const RETRY_DELAY_MAX: Duration = Duration::from_mins(10);

/// What the agent needs for a switchover. It checks the probe first, because the last result of the
/// monitor may be from before a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchoverRequest {
    pub service: ResourceId,
    pub probe_fields: Fields,
    pub command: String,
}

/// How far the switchover for the next turn has got.
#[derive(Default)]
pub(super) struct Switchover {
    pub(super) stage: SwitchoverStage,
    failure: Option<SwitchoverFailure>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SwitchoverStage {
    #[default]
    Idle,
    Running,
    /// The host is not the primary. That counts only as long as it keeps the lock.
    Done,
}

struct SwitchoverFailure {
    error: String,
    delay: Duration,
    retry_at: Duration,
}

impl Switchover {
    pub(super) fn end(&mut self, now: Duration, result: Result<(), String>) {
        let Err(error) = result else {
            *self = Switchover { stage: SwitchoverStage::Done, failure: None };
            return;
        };
        let earlier = self.failure.as_ref().map(|failure| failure.delay);
        let delay = earlier.map_or(RETRY_DELAY_MIN, |delay| RETRY_DELAY_MAX.min(delay * 2));
        self.failure = Some(SwitchoverFailure { error, delay, retry_at: now + delay });
        self.stage = SwitchoverStage::Idle;
    }

    pub(super) fn forget_failure(&mut self) {
        self.failure = None;
    }

    pub(super) fn retry_at(&self) -> Option<Duration> {
        self.failure.as_ref().map(|failure| failure.retry_at)
    }
}

impl TrackedService {
    /// The probe as the running service answers it. The release that adds `primary` has no record.
    fn role_probe(&self) -> Option<&RecordedProbe> {
        let declared = self.service.definitions.primary.as_ref()?;
        Some(self.in_effect().primary.as_ref().unwrap_or(declared))
    }

    pub(super) fn role_probe_id(&self) -> Option<ResourceId> {
        Some(resource_id(&self.role_probe()?.id))
    }

    fn role(&self, host: HostView<'_>) -> Option<CheckHealth> {
        Some(host.health(&self.role_probe_id()?))
    }

    pub(super) fn is_primary(&self, host: HostView<'_>) -> bool {
        matches!(self.role(host), Some(CheckHealth::Healthy | CheckHealth::Confirmed))
    }

    /// What tells the primary that this host has the release.
    pub(super) fn finished_deploy(&self, host: HostView<'_>) -> Option<u64> {
        let has_primary = || self.peers(host).is_some_and(|peers| peers.have_primary());
        let is_finished = !self.is_outdated() && !self.is_in_turn() && host.around.is_graph_whole();
        let is_asked = self.role_probe().is_some() || has_primary();
        host.around.deploy().filter(|_| is_finished && is_asked)
    }

    /// Whether a stop would take a working service away from a primary that has replicas.
    fn role_matters(&self, peers: &LockPeers<'_>, host: HostView<'_>) -> bool {
        self.role_probe().is_some()
            && self.may_be_healthy(host)
            && !self.is_stopped(host)
            && peers.states(self).is_none_or(|states| !states.is_empty())
    }

    /// Why this host must let the others take a release first.
    pub(super) fn wait_for_replicas(
        &self,
        peers: &LockPeers<'_>,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        // The others may be waiting until this host has proved or repaired its last change.
        let has_stopped_others = self.record.standing()?.stops().next().is_some();
        if !self.is_outdated() || host.around.is_rollback() || has_stopped_others {
            return None;
        }
        if !self.role_matters(peers, host) || self.only_reloads(host) {
            return None;
        }
        if self.switchover.stage != SwitchoverStage::Idle {
            return None;
        }
        if self.role(host) == Some(CheckHealth::Unchecked) {
            return Some(TurnWait::FirstCheck);
        }
        let replicas = peers.replicas_without(host.around.deploy()?);
        (self.is_primary(host) && !replicas.is_empty()).then_some(TurnWait::ReplicasFirst(replicas))
    }

    /// Why the host cannot hand its role over at present.
    pub(super) fn switchover_obstacle(
        &self,
        now: Duration,
        peers: &LockPeers<'_>,
        host: HostView<'_>,
    ) -> Option<TurnWait> {
        self.switchover_request(peers, host)?;
        if self.switchover.stage != SwitchoverStage::Idle {
            return None;
        }
        if let Some(failure) = self.switchover.failure.as_ref().filter(|own| now < own.retry_at) {
            return Some(TurnWait::FailedSwitchover(failure.error.clone()));
        }

        // The hosts behind a running turn stay in the queue.
        let states =
            peers.states(self).filter(|_| self.is_primary(host) && !peers.is_turn_running())?;
        let has_replica = states.values().any(|state| *state == PeerState::Healthy);
        let down = states.keys().map(|name| peers.describe_down(name));
        (!has_replica).then(|| TurnWait::NoReplica(down.collect()))
    }

    /// `None` if a stop needs no switchover, whichever role the host has.
    pub(super) fn switchover_request(
        &self,
        peers: &LockPeers<'_>,
        host: HostView<'_>,
    ) -> Option<SwitchoverRequest> {
        // The command is the declared one, so that a deploy can correct it.
        let command =
            self.service.switchover.as_ref().filter(|_| self.role_matters(peers, host))?;
        Some(SwitchoverRequest {
            service: self.id.clone(),
            probe_fields: fields_from_json(&self.role_probe()?.fields),
            command: command.clone(),
        })
    }
}
