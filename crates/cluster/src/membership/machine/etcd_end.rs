//! Defines how the state machine reacts when etcd answers, fails to answer, or exits.

use std::time::Duration;

use super::stage::{AfterKill, Stage};
use super::{FAILED, FIRST_RESTART_PAUSE, Membership, REMOVED, WRITE_RETRY_PAUSE};
use crate::membership::after_exit::{self, AfterExit, Cause, TRIES};
use crate::membership::{Command, Follows, Health, Wording};
use crate::records::keys::DISK_LOST;
use crate::state_folder::Phase;
use crate::topology::status::Role;

/// After this long without a leader, the agent reports the problem in its status.
const LEADERLESS: Duration = Duration::from_secs(3);
/// After etcd has run this long, the restart backoff is reset.
const HEALTHY: Duration = Duration::from_secs(60);
/// The first pause before a restart if etcd has a problem that needs an operator. The agent keeps
/// trying, because disk space may be freed, or the other members may regain a quorum.
const FIRST_REPAIR_PAUSE: Duration = Duration::from_secs(60);
/// How often that pause doubles. It has to grow, because the controller replaces only members that
/// stay down for a long time.
const MAX_REPAIR_PAUSE_DOUBLINGS: u32 = 5;

/// If creating a cluster fails, the agent moves etcd's data to a new directory in `archive/`. The
/// name of that directory contains this constant.
const UNFOUNDED: &str = "unfounded";

/// Texts for the status.
const TOO_FEW: &str = "waiting for quorum: too few members answer";
const NO_LEADER: &str = "waiting for quorum: this host's etcd has no leader";
const TAKEN_OUT: &str = "this member was removed from the cluster; data moved to archive/";

impl Membership {
    pub(super) fn on_probe(
        &mut self,
        health: Option<Health>,
        quorum: bool,
        now: Duration,
    ) -> Vec<Command> {
        let leads = health.filter(|h| h.led);
        match (self.stage, leads) {
            (Stage::Starting { .. }, Some(health)) if !health.has_expected_ids => {
                self.abort_start(Wording::EventMessage)
            }
            (Stage::Starting { .. }, Some(health)) => {
                let votes = !health.learner;
                let accept = Command::SaveMemberIds { mode: self.etcd_mode(), votes };
                self.enter(Stage::SavingIds { votes }, accept)
            }
            (Stage::Starting { since, quorum_checked_at }, None)
                if now.saturating_sub(quorum_checked_at) > LEADERLESS =>
            {
                self.stage = Stage::Starting { since, quorum_checked_at: now };
                // etcd does not answer clients if it starts without a quorum. But a missing answer
                // can have other causes too. So report a lost quorum only if too few other voters
                // are reachable.
                let alone = self.phase == Phase::Member && !quorum;
                if health.is_none() && !alone {
                    return Vec::new();
                }
                vec![Command::SetRole(Role::Waiting, Wording::Text(TOO_FEW))]
            }
            (Stage::Serving { has_current_urls, .. }, Some(health)) => {
                self.stage = Stage::Serving {
                    leader_seen_at: now,
                    votes: !health.learner,
                    has_current_urls,
                };
                if health.learner {
                    return vec![Command::SetRole(Role::Learner, Wording::Nothing)];
                }
                let mut all =
                    vec![Command::SetRole(Role::Voter, Wording::Nothing), Command::UseLocalEtcd];
                if !has_current_urls && self.pending.is_none() {
                    all.push(Command::UpdateUrlsViaLocalEtcd);
                }
                all
            }
            (Stage::Serving { leader_seen_at, has_current_urls, .. }, None) => {
                self.stage = Stage::Serving { leader_seen_at, votes: false, has_current_urls };
                let long = now.saturating_sub(leader_seen_at) > LEADERLESS;
                let say = Command::SetRole(Role::Waiting, Wording::Text(NO_LEADER));
                long.then_some(say).into_iter().collect()
            }
            _ => Vec::new(),
        }
    }

    /// Kills an etcd that is still starting. The possible reasons are:
    /// - etcd has reported an unexpected cluster ID or member ID.
    /// - etcd has found no leader in time.
    /// - The controller has cancelled the join.
    pub(super) fn abort_start(&mut self, why: Wording) -> Vec<Command> {
        let (said, then) = match self.phase {
            // This host was creating a new cluster. Starting over is safe. No host can have joined,
            // since the cluster's records are not written yet.
            Phase::Bootstrapping => {
                (Command::LogFailure(why, Follows::CreateAgain), AfterKill::CreateAgain)
            }
            Phase::Joining => (Command::LogFailure(why, Follows::AskAgain), AfterKill::GiveUp),
            // An existing member keeps its data and only restarts etcd. An unexpected cluster ID or
            // member ID does not prove that the data is wrong. The answer may have come from
            // another etcd that listens on this host's port.
            _ => (Command::SetRole(Role::Blocked, why), AfterKill::Restart),
        };
        let mut all = vec![said];
        all.extend(self.kill_etcd(then));
        all
    }

    pub(super) fn kill_etcd(&mut self, then: AfterKill) -> Vec<Command> {
        self.stage = Stage::Killing(then);
        vec![Command::KillEtcd]
    }

    pub(super) fn on_etcd_exit(
        &mut self,
        cause: Cause,
        others: bool,
        now: Duration,
    ) -> Vec<Command> {
        let then = match self.stage {
            // `Event::EtcdExited` can also arrive in the stage `Spawning`. It then means that etcd
            // could not start because the member's data is missing.
            Stage::Spawning
            | Stage::Starting { .. }
            | Stage::SavingIds { .. }
            | Stage::Serving { .. } => None,
            Stage::Killing(then) => Some(then),
            _ => return Vec::new(),
        };
        let healthy = now.saturating_sub(self.spawned_at) > HEALTHY;
        if healthy {
            self.restart_pause = FIRST_RESTART_PAUSE;
            self.failed_joins = 0;
        }
        match then {
            None => self.after(cause, others, healthy, now),
            Some(AfterKill::Restart) => self.schedule_restart(now),
            Some(AfterKill::RestartLater) => {
                self.stage = Stage::Pausing { until: now + WRITE_RETRY_PAUSE };
                Vec::new()
            }
            Some(AfterKill::CreateAgain) => {
                self.enter(Stage::ArchivingFailedCluster, Command::ArchiveDataOnly(UNFOUNDED))
            }
            Some(AfterKill::GiveUp) => self.request_removal(FAILED),
            Some(AfterKill::Removed) => self.archive_data(REMOVED),
        }
    }

    /// Handles `Event::RemovedFromCluster`: the other members have removed this member, but the
    /// local etcd has not noticed.
    pub(super) fn on_removed_from_cluster(&mut self) -> Vec<Command> {
        if !matches!(self.phase, Phase::Member | Phase::Leaving) {
            return Vec::new();
        }
        let mut all = vec![Command::SetRole(Role::Removed, Wording::Text(TAKEN_OUT))];
        match self.stage {
            Stage::Starting { .. } => all.extend(self.kill_etcd(AfterKill::Removed)),
            Stage::Killing(_) => self.stage = Stage::Killing(AfterKill::Removed),
            Stage::UpdatingUrls { .. } | Stage::Pausing { .. } => {
                all.extend(self.archive_data(REMOVED))
            }
            // In other stages, ignore the removal for now. The next check of the member list will
            // send `Event::RemovedFromCluster` again.
            _ => return Vec::new(),
        }
        all
    }

    /// Selects the next step after etcd has exited by itself.
    fn after(&mut self, cause: Cause, others: bool, healthy: bool, now: Duration) -> Vec<Command> {
        let times = self.exit_streak.count(cause, healthy);
        let end = after_exit::EtcdExit { cause, phase: self.phase, others, times };
        let (said, next) = match after_exit::next(end) {
            AfterExit::Again => (
                Command::SetRole(Role::Starting, Wording::EventMessage),
                self.schedule_restart(now),
            ),
            AfterExit::Rejoin(REMOVED) => (
                Command::SetRole(Role::Removed, Wording::Text(TAKEN_OUT)),
                self.archive_data(REMOVED),
            ),
            // Ask the controller to remove this member now. Only one host can join at a time.
            // Without the removal, the next host would have to wait until this attempt times out.
            AfterExit::Rejoin(FAILED) => (
                Command::LogFailure(Wording::EventMessage, Follows::AskAgain),
                self.request_removal(FAILED),
            ),
            AfterExit::Rejoin(reason) => (
                Command::LogFailure(Wording::EventMessage, Follows::BecomeSpare),
                self.archive_data(reason),
            ),
            AfterExit::GiveUp => (
                Command::LogFailure(Wording::EventMessage, Follows::GiveUp),
                self.request_removal(DISK_LOST),
            ),
            AfterExit::Rest => {
                let class = if let Cause::Logged(class) = cause { Some(class) } else { None };
                let doubled = 1 << times.saturating_sub(TRIES).min(MAX_REPAIR_PAUSE_DOUBLINGS);
                self.stage = Stage::Pausing { until: now + FIRST_REPAIR_PAUSE * doubled };
                (
                    Command::SetRole(Role::Blocked, Wording::RepairNeeded { class, times }),
                    Vec::new(),
                )
            }
        };
        [vec![said], next].concat()
    }
}
