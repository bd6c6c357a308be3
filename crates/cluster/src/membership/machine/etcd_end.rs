//! Defines how the state machine reacts when etcd answers, fails to answer, or exits.

use std::time::Duration;

use super::{BACKOFF, DISK_LOST, FAILED, MENDED, Membership, REFUSED, REMOVED, Stage, Then};
use crate::membership::after_exit::{self, AfterExit, Cause, TRIES};
use crate::membership::{Command, Follows, Health, Wording};
use crate::state_folder::Phase;
use crate::topology::status::Role;

/// After this long without a leader, the agent reports the problem in its status.
const LEADERLESS: Duration = Duration::from_secs(3);
/// After etcd has run this long, the restart backoff is reset.
const HEALTHY: Duration = Duration::from_secs(60);

/// If creating a cluster fails, the agent moves etcd's data to a new directory in `archive/`. The
/// name of that directory contains this constant.
const UNFOUNDED: &str = "unfounded";

/// Texts for the status.
const TOO_FEW: &str = "waiting for quorum: too few members answer";
const NO_LEADER: &str = "waiting for quorum: this host's etcd has no leader";
const TAKEN_OUT: &str = "this member was removed from the cluster; data moved to archive/";

impl Membership {
    pub(crate) fn looked(
        &mut self,
        health: Option<Health>,
        quorum: bool,
        now: Duration,
    ) -> Vec<Command> {
        let leads = health.filter(|h| h.led);
        match (self.stage, leads) {
            (Stage::Starting { .. }, Some(health)) if !health.ours => self.cut(Wording::Heard),
            (Stage::Starting { .. }, Some(health)) => {
                let votes = !health.learner;
                let accept = Command::Accept { mode: self.mode(), votes };
                self.hand(Stage::Accepting { votes }, accept)
            }
            (Stage::Starting { since, judged }, None)
                if now.saturating_sub(judged) > LEADERLESS =>
            {
                self.stage = Stage::Starting { since, judged: now };
                // etcd does not answer clients if it starts without a quorum. But a missing answer
                // can have other causes too. So report a lost quorum only if too few other voters
                // are reachable.
                let alone = self.phase == Phase::Member && !quorum;
                if health.is_none() && !alone {
                    return Vec::new();
                }
                vec![Command::Say(Role::Waiting, Wording::Text(TOO_FEW))]
            }
            (Stage::Serving { listed, .. }, Some(health)) => {
                self.stage = Stage::Serving { led: now, votes: !health.learner, listed };
                if health.learner {
                    return vec![Command::Say(Role::Learner, Wording::Nothing)];
                }
                let mut all = vec![Command::Say(Role::Voter, Wording::Nothing), Command::UseOwn];
                if !listed && self.in_hand.is_none() {
                    all.push(Command::Correct);
                }
                all
            }
            (Stage::Serving { led, listed, .. }, None) => {
                self.stage = Stage::Serving { led, votes: false, listed };
                let long = now.saturating_sub(led) > LEADERLESS;
                let say = Command::Say(Role::Waiting, Wording::Text(NO_LEADER));
                long.then_some(say).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Kills an etcd that is still starting. The possible reasons are:
    /// - etcd has reported an unexpected cluster ID or member ID.
    /// - etcd has found no leader in time.
    /// - The controller has cancelled the join.
    pub(crate) fn cut(&mut self, why: Wording) -> Vec<Command> {
        let (said, then) = match self.phase {
            // This host was creating a new cluster. Starting over is safe. No host can have joined,
            // since the cluster's records are not written yet.
            Phase::Bootstrapping => (Command::Tell(why, Follows::CreateAgain), Then::CreateAgain),
            Phase::Joining => (Command::Tell(why, Follows::AskAgain), Then::GiveUp),
            // An existing member keeps its data and only restarts etcd. An unexpected cluster ID or
            // member ID does not prove that the data is wrong. The answer may have come from
            // another etcd that listens on this host's port.
            _ => (Command::Say(Role::Blocked, why), Then::Again),
        };
        let mut all = vec![said];
        all.extend(self.kill(then));
        all
    }

    pub(super) fn kill(&mut self, then: Then) -> Vec<Command> {
        self.stage = Stage::Ending(then);
        vec![Command::Kill]
    }

    pub(crate) fn child_ended(
        &mut self,
        cause: Cause,
        others: bool,
        now: Duration,
    ) -> Vec<Command> {
        let then = match self.stage {
            // `Event::ChildEnded` can also arrive in the stage `Spawning`. It then means that etcd
            // could not start because the member's data is missing.
            Stage::Spawning
            | Stage::Starting { .. }
            | Stage::Accepting { .. }
            | Stage::Serving { .. } => None,
            Stage::Ending(then) => Some(then),
            _ => return Vec::new(),
        };
        let healthy = now.saturating_sub(self.started) > HEALTHY;
        if healthy {
            (self.pause, self.fails) = (BACKOFF.0, 0);
        }
        match then {
            None => self.after(cause, others, healthy, now),
            Some(Then::Again) => self.pause(now),
            Some(Then::Later) => {
                self.stage = Stage::Pausing { until: now + REFUSED };
                Vec::new()
            }
            Some(Then::CreateAgain) => self.hand(Stage::Clearing, Command::Clear(UNFOUNDED)),
            Some(Then::GiveUp) => self.give_up(FAILED),
            Some(Then::Removed) => self.archive(REMOVED),
        }
    }

    /// Handles `Event::Unlisted`: the other members have removed this member, but the local etcd
    /// has not noticed.
    pub(crate) fn unlisted(&mut self) -> Vec<Command> {
        if !matches!(self.phase, Phase::Member | Phase::Leaving) {
            return Vec::new();
        }
        let mut all = vec![Command::Say(Role::Removed, Wording::Text(TAKEN_OUT))];
        match self.stage {
            Stage::Starting { .. } => all.extend(self.kill(Then::Removed)),
            Stage::Ending(_) => self.stage = Stage::Ending(Then::Removed),
            Stage::Readdressing { .. } | Stage::Pausing { .. } => all.extend(self.archive(REMOVED)),
            // In other stages, ignore the removal for now. The next check of the member list will
            // send `Event::Unlisted` again.
            _ => return Vec::new(),
        }
        all
    }

    /// Selects the next step after etcd has exited by itself.
    fn after(&mut self, cause: Cause, others: bool, healthy: bool, now: Duration) -> Vec<Command> {
        let times = self.streak.count(cause, healthy);
        let end = after_exit::EtcdExit { cause, phase: self.phase, others, times };
        let (said, next) = match after_exit::next(end) {
            AfterExit::Again => (Command::Say(Role::Starting, Wording::Heard), self.pause(now)),
            AfterExit::Rejoin(REMOVED) => {
                (Command::Say(Role::Removed, Wording::Text(TAKEN_OUT)), self.archive(REMOVED))
            }
            // Ask the controller to remove this member now. Only one host can join at a time.
            // Without the removal, the next host would have to wait until this attempt times out.
            AfterExit::Rejoin(FAILED) => {
                (Command::Tell(Wording::Heard, Follows::AskAgain), self.give_up(FAILED))
            }
            AfterExit::Rejoin(reason) => {
                (Command::Tell(Wording::Heard, Follows::Volunteer), self.archive(reason))
            }
            AfterExit::GiveUp => {
                (Command::Tell(Wording::Heard, Follows::GiveUp), self.give_up(DISK_LOST))
            }
            AfterExit::Rest => {
                let class = if let Cause::Logged(class) = cause { Some(class) } else { None };
                let doubled = 1 << times.saturating_sub(TRIES).min(MENDED.1);
                self.stage = Stage::Pausing { until: now + MENDED.0 * doubled };
                (Command::Say(Role::Blocked, Wording::Mend { class, times }), Vec::new())
            }
        };
        [vec![said], next].concat()
    }
}
