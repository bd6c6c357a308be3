//! Rules 3 to 6 of [`super::turns`]: which services take a turn together, and whether the standing
//! of the other hosts lets them queue for their locks.

use std::fmt;
use std::time::Duration;

use super::locker::LockWish;
use super::peers::LockPeers;
use super::tracked::{Condition, TrackedService};
use super::view::HostView;
use quorate_base::ident::{HostName, counted, listed};
use quorate_exchange::locks::{Names, Wait};

/// How long a healthy host lets an unhealthy one reach the queue first.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);

/// Why a host may not take its turn yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnWait {
    Lock(Wait),
    /// The host does not know yet whether its service works.
    FirstCheck,
    /// The probe has just begun to fail, perhaps because another host has died.
    Doubt,
    /// Too few other hosts are up.
    MinUp {
        min_up: usize,
        up: usize,
        down: Vec<HostName>,
    },
    /// The change has failed on this other host.
    Stopped {
        host: HostName,
        was_healthy: bool,
    },
    /// This other host has taken the change, and it is not known that it works there.
    Unproven(HostName),
    UnhealthyHostFirst(HostName),
}

impl TurnWait {
    /// Whether `quorate lock release` lets the waiting host go on.
    pub(super) fn can_be_overridden(&self) -> bool {
        matches!(self, TurnWait::MinUp { .. } | TurnWait::Stopped { .. } | TurnWait::Unproven(_))
    }

    /// Continues the word "until".
    pub(super) fn end(&self) -> String {
        match self {
            TurnWait::Lock(_) => "the lock is free".to_owned(),
            TurnWait::FirstCheck => "that check ends".to_owned(),
            TurnWait::Doubt => "a dead host would be offline".to_owned(),
            TurnWait::MinUp { .. } => "enough hosts are up".to_owned(),
            TurnWait::Stopped { host, was_healthy: true } | TurnWait::Unproven(host) => {
                format!("{host} passes with it, or you deploy a fix")
            }
            TurnWait::Stopped { .. } => "it passes somewhere, or you deploy a fix".to_owned(),
            TurnWait::UnhealthyHostFirst(host) => format!("{host} has had its turn"),
        }
    }

    /// For a command that shows nothing else while it waits.
    pub(super) fn with_advice(&self, me: &HostName) -> String {
        self.advice(me).map_or_else(|| self.to_string(), |advice| format!("{self}. {advice}"))
    }

    /// What the operator of the waiting host `me` can do.
    pub(super) fn advice(&self, me: &HostName) -> Option<String> {
        Some(match self {
            TurnWait::Lock(Wait::Held { holder, .. }) => {
                format!("`quorate status --on {holder}` shows why")
            }
            TurnWait::MinUp { down, .. } => {
                let repair = down
                    .first()
                    .map(|host| format!("Repair {host}, or run `quorate host remove {host}`. "));
                format!(
                    "{}A lower `min_up` or `quorate lock release {me}` lets it go on anyway",
                    repair.unwrap_or_default()
                )
            }
            TurnWait::Stopped { host, was_healthy: true } | TurnWait::Unproven(host) => {
                format!("`quorate lock release {host}` lets the other hosts try the change anyway")
            }
            TurnWait::Stopped { .. } => {
                format!("`quorate lock release {me}` lets it try the change anyway")
            }
            _ => return None,
        })
    }
}

/// Continues a sentence such as "svc\[app\] is".
impl fmt::Display for TurnWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TurnWait::Lock(wait) => wait.fmt(f),
            TurnWait::FirstCheck => f.write_str("waiting for the first check of its probe"),
            TurnWait::Doubt => f.write_str("waiting, because its probe may fail for a dead host"),
            TurnWait::MinUp { min_up, up, down } if down.is_empty() => {
                write!(
                    f,
                    "waiting, because `min_up` is {min_up}, and its lock has {} in all",
                    counted(up + 1, "host")
                )
            }
            TurnWait::MinUp { min_up, down, .. } => {
                let verb = if down.len() == 1 { "is" } else { "are" };
                write!(f, "waiting, because {} {verb} down, and `min_up` is {min_up}", listed(down))
            }
            TurnWait::Stopped { host, was_healthy: true } => {
                write!(f, "waiting, because this change has failed on {host}")
            }
            TurnWait::Stopped { host, was_healthy: false } => {
                write!(f, "waiting, because this change has not cured {host}")
            }
            TurnWait::Unproven(host) => {
                write!(f, "waiting, because this change may have broken {host}")
            }
            TurnWait::UnhealthyHostFirst(host) => {
                write!(f, "waiting for {host}, which is unhealthy and goes first")
            }
        }
    }
}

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
    /// The services of this host that want a turn.
    pub(super) wanting: Vec<&'a TrackedService>,
    /// The locks under which an operator has allowed one turn despite rules 4 and 5.
    pub(super) overrides: &'a Names,
    pub(super) now: Duration,
    pub(super) host: HostView<'a>,
}

impl<'a> TurnRules<'a> {
    pub(super) fn plan(&self, tracked: &'a TrackedService) -> TurnPlan<'a> {
        let mut members = self.group_of(tracked);
        let mut obstacle = members.iter().find_map(|member| self.stop(member));
        obstacle = obstacle.or_else(|| members.iter().find_map(|own| self.min_up_for_turn(own)));

        // Rule 6: a restart that is due anyway does not wait with the change.
        let has_change = obstacle.is_none() || !tracked.can_restart_without_change(self.host);
        if !has_change {
            members = vec![tracked];
            obstacle = self.min_up_for_turn(tracked);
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
        let mut group = vec![first];
        let mut next = 0;
        while let Some(&member) = group.get(next) {
            for &other in &self.wanting {
                let is_linked = || {
                    member.waiting_parts(self.host).any(|part| other.needs_turn_for(part))
                        || member.brings_along(other, self.host)
                        || other.brings_along(member, self.host)
                };
                if !group.iter().any(|known| known.id == other.id) && is_linked() {
                    group.push(other);
                }
            }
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

    pub(super) fn min_up(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        self.peers(tracked)?;
        tracked.wait_for_min_up(self.host)
    }

    /// The hosts behind a running turn stay in the queue, and count again when it has ended.
    fn min_up_for_turn(&self, tracked: &'a TrackedService) -> Option<TurnWait> {
        self.min_up(tracked).filter(|_| self.peers(tracked).is_some_and(|it| !it.is_turn_running()))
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
