//! Rules 3 to 7 of [`super::turns`]: which services take a turn together, and whether the standing
//! of the other hosts lets them queue for their locks.

use std::collections::BTreeSet;
use std::time::Duration;

use super::gate::Gate;
use super::locker::LockWish;
use super::peers::LockPeers;
use super::primary::{SwitchoverRequest, SwitchoverStage};
use super::record::TurnStage;
use super::tracked::{Condition, HEAD_START, TrackedService, TrackedServices};
use super::turn_wait::TurnWait;
use super::view::HostView;
use quorate_base::ident::HostName;
use quorate_exchange::locks::Names;

/// The next turn of a service.
pub(super) struct TurnPlan<'a> {
    pub(super) members: Vec<&'a TrackedService>,
    /// Without the change, the service restarts with the files that it has.
    pub(super) has_change: bool,
    /// What keeps the members from queueing for their locks.
    pub(super) obstacle: Option<TurnWait>,
}

impl TurnPlan<'_> {
    pub(super) fn wish(&self, host: HostView<'_>) -> LockWish {
        let mut wish = LockWish::default();
        for member in &self.members {
            let Some(lock) = &member.service.lock else { continue };
            wish.locks.insert(lock.clone());
            let change = member.next_trial(host).filter(|_| self.has_change);
            wish.changes.extend(change.map(|change| (lock.clone(), change)));
        }
        wish
    }
}

pub(super) struct TurnRules<'a> {
    pub(super) services: &'a TrackedServices,
    /// The locks under which an operator has allowed one turn despite rules 4 and 5.
    pub(super) overrides: &'a Names,
    pub(super) gate: &'a Gate,
    pub(super) now: Duration,
    pub(super) host: HostView<'a>,
}

impl<'a> TurnRules<'a> {
    /// Plans the turns of the `wanting` services, and returns each plan with the services for which
    /// it stands. The members of a turn share one plan, unless each must name its own obstacle.
    pub(super) fn plan_all(
        &self,
        wanting: impl Iterator<Item = &'a TrackedService>,
    ) -> Vec<(Vec<&'a TrackedService>, TurnPlan<'a>)> {
        let mut plans = Vec::new();
        let mut planned = BTreeSet::new();
        for tracked in wanting {
            if planned.contains(&tracked.id) {
                continue;
            }
            let plan = self.plan(tracked);
            let services =
                if plan.obstacle.is_none() { plan.members.clone() } else { vec![tracked] };
            planned.extend(services.iter().copied().map(|own| &own.id));
            plans.push((services, plan));
        }
        plans
    }

    pub(super) fn plan(&self, tracked: &'a TrackedService) -> TurnPlan<'a> {
        let mut members = self.group_of(tracked);
        let mut obstacle = members.iter().find_map(|member| self.stop(member));
        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.doubt(own)));
        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.failed_test(own)));
        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.replicas_first(own)));

        // Rule 6: a restart that is due anyway does not wait with the change.
        let has_change = obstacle.is_none() || !tracked.can_restart_without_change(self.host);
        if !has_change {
            members = vec![tracked];
            obstacle = self.failed_test(tracked);
        }

        // A restart without its change keeps a shared file as it is, so that file cannot pass yet.
        let shares_file = |other: &TrackedService| {
            other.stage() == Some(TurnStage::Changing)
                && members.iter().any(|own| other.waits_with(own, self.host))
        };
        if has_change && tracked.family(self.services).any(shares_file) {
            obstacle = obstacle.or(Some(TurnWait::OtherTurn(self.host.name.clone())));
        }

        let is_unchecked = |own: &&TrackedService| {
            own.service.lock.is_some()
                && !own.record.has_worked
                && own.condition(self.host) == Condition::Unchecked
        };
        if members.iter().any(is_unchecked) {
            obstacle = Some(TurnWait::FirstCheck);
        }
        if obstacle.is_none() && members.iter().all(|member| member.is_healthy(self.host)) {
            obstacle = members.iter().find_map(|member| self.unhealthy_host_first(member));
        }
        TurnPlan { members, has_change, obstacle }
    }

    /// Rule 3: the services and commands that one change concerns.
    fn group_of(&self, first: &'a TrackedService) -> Vec<&'a TrackedService> {
        let may_join =
            |other: &&TrackedService| other.wants_since.is_some() && other.id != first.id;
        let mut candidates = Vec::from_iter(first.family(self.services).filter(may_join));
        let mut group = vec![first];
        let mut next = 0;
        while let Some(&member) = group.get(next) {
            let is_linked = |other: &mut &TrackedService| {
                member.waits_with(other, self.host)
                    || other.waits_with(member, self.host)
                    || member.brings_along(other, self.host)
                    || other.brings_along(member, self.host)
            };
            group.extend(candidates.extract_if(.., is_linked));
            next += 1;
        }
        group
    }

    /// The other hosts of a service's lock, unless rules 4 and 5 do not apply to it.
    fn peers(&self, tracked: &'a TrackedService) -> Option<LockPeers<'a>> {
        let lock = tracked.service.lock.as_ref()?;
        let has_worked = tracked.record.has_worked || tracked.service.is_command;
        let applies = has_worked && !self.overrides.contains(lock) && self.host.needs_locks();
        LockPeers::of(lock, self.host).filter(|_| applies)
    }

    fn stop(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        peers.stop_of(&tracked.next_trial(self.host)?.change, tracked)
    }

    fn doubt(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        self.peers(tracked)?;
        tracked.is_trial_in_doubt(self.host).then_some(TurnWait::Doubt)
    }

    fn replicas_first(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        tracked.wait_for_replicas(&self.peers(tracked)?, self.host)
    }

    pub(super) fn switchover_obstacle(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        tracked.switchover_obstacle(self.now, &self.peers(tracked)?, self.host)
    }

    /// The switchover that must still come before a service stops.
    pub(super) fn switchover(&self, tracked: &'a TrackedService) -> Option<SwitchoverRequest> {
        let request = tracked.switchover_request(&self.peers(tracked)?, self.host)?;
        (tracked.switchover.stage != SwitchoverStage::Done).then_some(request)
    }

    pub(super) fn min_up(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        self.peers(tracked)?;
        tracked.wait_for_min_up(&BTreeSet::new(), self.host)
    }

    /// Rule 4, as far as the host can know it before it has the lock.
    fn failed_test(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        // The hosts behind a running turn stay in the queue, and count again when it has ended.
        if !peers.is_turn_running()
            && let Some(wait) = tracked.wait_for_others(&BTreeSet::new(), self.host)
        {
            return Some(wait);
        }
        if let Some(wait) =
            self.switchover_obstacle(tracked).filter(|_| !tracked.only_reloads(self.host))
        {
            return Some(wait);
        }

        let lists = tracked.lists_to_drain(self.host)?;
        if let Some(list) = lists.iter().find(|list| list.is_paused) {
            return Some(TurnWait::PausedCollector(list.collector.clone()));
        }
        let failure = self.gate.recent_failure(&tracked.subject(), self.now);
        failure.map(|text| TurnWait::FailedDrain(text.to_owned()))
    }

    /// Rule 4 for the holder of the lock, which counts only the hosts that have answered it.
    pub(super) fn roll_call(&self, tracked: &'a TrackedService, is_turn: bool) -> Option<TurnWait> {
        let peers = self.peers(tracked).filter(|peers| self.host.has_lock(peers.lock))?;
        let silent = peers.silent_hosts();
        let wait = match is_turn {
            true => tracked.wait_for_others(&silent, self.host),
            false => tracked.wait_for_min_up(&silent, self.host),
        };
        let is_needed = wait.is_some() && !silent.is_empty();
        is_needed.then(|| TurnWait::RollCall(silent.into_iter().cloned().collect()))
    }

    /// The collecting hosts that must drop the exports of a service before it stops.
    pub(super) fn reliant_collectors(
        &self,
        tracked: &'a TrackedService,
    ) -> Option<BTreeSet<HostName>> {
        self.peers(tracked)?;
        let lists = tracked.lists_to_drain(self.host)?;
        Some(lists.iter().map(|list| list.collector.clone()).collect())
    }

    fn unhealthy_host_first(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        let peers = self.peers(tracked)?;
        if self.host.has_lock(peers.lock) {
            return None;
        }
        let is_early = tracked.wants_since.is_some_and(|since| self.now < since + HEAD_START);
        peers.unhealthy_host_first(is_early && tracked.is_outdated())
    }
}
