//! The transitions of the membership state machine.
//!
//! The runtime passes each [`Event`] to [`Membership::step`], and carries out the [`Command`]s that
//! it returns. A host that joins a cluster passes through these stages:
//!
//! ```text
//! Seeking → Offering → Offered → SavingNomination → Spawning → Starting → SavingIds → Serving
//! ```
//!
//! With its *offer* to run etcd, the host becomes a *spare*. It stays one until the *controller*,
//! the agent that manages the membership, sends a *nomination*, the request to start etcd. The
//! first host of a cluster begins with `CreatingCluster` instead, and a member that restarts with
//! `UpdatingUrls`. Both continue at `Spawning`.
//!
//! The *stage* lives only in memory, while the coarser *phase* is saved in the state directory.
//! [`etcd_end`] has the transitions that follow a probe or an exit of etcd.

mod etcd_end;
mod stage;

use std::mem::discriminant;
use std::time::Duration;

use self::stage::{AfterKill, Stage};
use super::after_exit::ExitStreak;
use super::{Command, Event, Nomination, ProbeTiming, Wording};
use crate::etcd::flags::Mode;
use crate::records::keys::DISK_LOST;
use crate::startup::Start;
use crate::state_folder::Phase;
use crate::topology::status::Role;

/// How long a joining member may take to find the leader. Without this limit, a peer that hangs
/// could block the join for ever.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the first member may take to become the leader, before the agent creates the cluster
/// again. The election may never succeed: if etcd is killed before it writes its first raft
/// entries, its log lists no voters after a restart.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the agent tries to correct this host's URLs in the member list before it starts etcd.
const URL_UPDATE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before etcd restarts. It doubles with each restart, up to [`MAX_RESTART_PAUSE`].
pub(super) const FIRST_RESTART_PAUSE: Duration = Duration::from_millis(200);
const MAX_RESTART_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a failed write to the state directory, in which an operator can fix the problem.
const WRITE_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The delay before the next attempt to join. It doubles with each failure, up to
/// [`MAX_REJOIN_DELAY_SECS`].
const FIRST_REJOIN_DELAY_SECS: u64 = 5;
const MAX_REJOIN_DELAY_SECS: u64 = 300;

// Reasons why a host discards its etcd member, besides `DISK_LOST`. They appear in the names of
// data archives and in requests to leave the cluster.
pub(super) const REMOVED: &str = "removed";
pub(super) const FAILED: &str = "failed";

// Messages for the log and the status.
const NO_LEADER_IN_TIME: &str = "this host's etcd did not find a leader in time";
const JOIN_CANCELLED: &str = "the cluster cancelled the join";
const NO_REJOIN: &str = "this host was removed from the cluster, and its old data is in archive/. \
    To rejoin as a new member, start the agent without `--no-rejoin`.";

/// The state machine that makes this host a member of the etcd cluster and keeps its etcd running.
/// All its times count from a moment that the caller chooses.
#[derive(Clone, Debug)]
pub struct Membership {
    stage: Stage,
    /// This host has an etcd program and may use it. If not, the host is a client.
    can_run_etcd: bool,
    /// The host does not join again after its member was removed.
    no_rejoin: bool,
    /// The phase that is saved in the state directory.
    phase: Phase,
    /// The ID of this host's member, from the state directory or from a nomination.
    member: Option<u64>,
    /// The running command whose result is still pending.
    pending: Option<Command>,
    /// When to repeat `pending`, after a write to the state directory has failed.
    retry_at: Option<Duration>,
    /// The sequence number of the last nomination that this host has followed, so that it does not
    /// follow the same one again after a failed join.
    last_nomination: Option<i64>,
    /// How many times in a row the host had to discard its etcd member and start over.
    failed_joins: u32,
    /// How many times in a row etcd exited for the same reason.
    exit_streak: ExitStreak,
    /// The pause before the next restart of etcd.
    restart_pause: Duration,
    /// When etcd was last started.
    spawned_at: Duration,
}

impl Membership {
    /// Creates a state machine that waits for [`Event::Begin`].
    pub fn new(can_run_etcd: bool, no_rejoin: bool) -> Self {
        Membership {
            stage: Stage::Idle,
            can_run_etcd,
            no_rejoin,
            phase: Phase::None,
            member: None,
            pending: None,
            retry_at: None,
            last_nomination: None,
            failed_joins: 0,
            exit_streak: ExitStreak::default(),
            restart_pause: FIRST_RESTART_PAUSE,
            spawned_at: Duration::ZERO,
        }
    }

    /// Processes an event, and returns the next commands.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Command> {
        let previous_stage = self.stage;
        let commands = match event {
            Event::Begin { start, phase, member } => self.on_begin(start, phase, member, now),
            Event::Done => self.on_command_done(now),
            // Only a URL update fails in this way. A later probe of etcd starts it again.
            Event::Failed => Vec::new(),
            Event::WriteFailed => self.on_write_failed(now),
            Event::ClusterUnreachable => self.on_cluster_unreachable(now),
            Event::Blocked => vec![Command::SetRole(Role::Blocked, Wording::EventMessage)],
            // The offer was deleted together with the old claim to the host name, so write it
            // again.
            Event::NameClaimChanged => match self.stage {
                Stage::Offered { since } => self.offer_as_spare(since),
                _ => Vec::new(),
            },
            Event::Nomination(nomination) => self.on_nomination(nomination),
            Event::Probed { health, quorum } => self.on_probe(health, quorum, now),
            Event::EtcdExited { cause, others_have_quorum } => {
                self.on_etcd_exit(cause, others_have_quorum, now)
            }
            Event::RemovedFromCluster => self.on_removed_from_cluster(),
            Event::TimerFired if self.deadline().is_some_and(|deadline| now >= deadline) => {
                self.on_deadline(now)
            }
            Event::TimerFired => Vec::new(),
        };

        // A command stays pending until it has finished, or its stage is over.
        let has_finished = matches!(event, Event::Done | Event::Failed);
        let has_left_stage = discriminant(&previous_stage) != discriminant(&self.stage);
        if has_finished || has_left_stage {
            self.pending = None;
            self.retry_at = None;
        }
        if let Some(command) = commands.iter().rfind(|command| command.has_outcome()) {
            self.pending = Some(*command);
        }
        commands
    }

    /// The time at which the runtime must report [`Event::TimerFired`], unless another event comes
    /// first.
    pub fn deadline(&self) -> Option<Duration> {
        if self.retry_at.is_some() {
            return self.retry_at;
        }
        match self.stage {
            Stage::Starting { since, .. } => match self.phase {
                Phase::Joining => Some(since + JOIN_TIMEOUT),
                Phase::Bootstrapping => Some(since + BOOTSTRAP_TIMEOUT),
                // An existing member waits for a leader without a time limit.
                _ => None,
            },
            Stage::Pausing { until } | Stage::UpdatingUrls { until } => Some(until),
            _ => None,
        }
    }

    /// How often the runtime has to probe this host's etcd; `None` if no probes are needed.
    pub fn probe_timing(&self) -> Option<ProbeTiming> {
        match self.stage {
            Stage::Starting { .. } => Some(ProbeTiming::Starting),
            Stage::Serving { votes: true, .. } => Some(ProbeTiming::Voting),
            Stage::Serving { .. } => Some(ProbeTiming::Waiting),
            _ => None,
        }
    }

    /// Whether the runtime must report this host's current nomination, and every later change of
    /// it, as [`Event::Nomination`].
    pub fn awaits_nomination(&self) -> bool {
        match self.stage {
            Stage::Offered { .. } => true,
            // The controller may still cancel the join.
            Stage::Starting { .. } => self.phase == Phase::Joining,
            _ => false,
        }
    }

    /// Whether the runtime must report [`Event::NameClaimChanged`] when the lease on this host's
    /// name is lost or replaced. The offer disappears with that lease, so it must then be written
    /// again.
    pub fn watches_name_claim(&self) -> bool {
        matches!(self.stage, Stage::Offered { .. })
    }

    /// The command whose result the state machine waits for.
    pub fn pending_command(&self) -> Option<Command> {
        self.pending
    }

    /// Takes the first step, which [`crate::startup`] has chosen.
    fn on_begin(
        &mut self,
        first_step: Start,
        phase: Phase,
        member: Option<u64>,
        now: Duration,
    ) -> Vec<Command> {
        self.phase = phase;
        self.member = member;
        match first_step {
            Start::CreateCluster => self.enter(Stage::CreatingCluster, Command::CreateCluster),
            Start::CreateClusterAgain | Start::StartEtcd => self.start_etcd(now),
            Start::ArchiveData => self.archive_data(REMOVED),
            Start::ReplaceLostMember | Start::FinishLeaving => self.request_removal(DISK_LOST),
            // Only `Start::FindCluster` remains, because a rejected start makes the agent exit
            // earlier.
            _ => self.seek_cluster(),
        }
    }

    /// Moves on from the current stage, whose command has succeeded.
    fn on_command_done(&mut self, now: Duration) -> Vec<Command> {
        match self.stage {
            Stage::Seeking if self.can_run_etcd => {
                // Among equally suitable spares, the controller picks the oldest offer. After a
                // failed join, make this offer the newest, so that other spares are tried first.
                let since = if self.failed_joins == 0 { Duration::ZERO } else { now };
                self.offer_as_spare(since)
            }
            Stage::Seeking => self.wait_for_operator_as(Role::Client, Wording::NoEtcd),
            Stage::Offering { since } => {
                self.stage = Stage::Offered { since };
                vec![Command::SetRole(Role::Volunteer, Wording::Nothing)]
            }
            Stage::CreatingCluster => {
                self.phase = Phase::Bootstrapping;
                self.start_etcd(now)
            }
            Stage::SavingNomination => {
                self.phase = Phase::Joining;
                self.start_etcd(now)
            }
            Stage::UpdatingUrls { .. } => self.spawn_etcd(now),
            Stage::Spawning => {
                self.stage = Stage::Starting { since: now, quorum_checked_at: now };
                Vec::new()
            }
            Stage::SavingIds { votes } => {
                self.phase = Phase::Member;
                self.stage = Stage::Serving { leader_seen_at: now, votes, has_current_urls: false };
                Vec::new()
            }
            // The member list has this host's current URLs. No other command of this stage has a
            // result.
            Stage::Serving { leader_seen_at, votes, .. } => {
                self.stage = Stage::Serving { leader_seen_at, votes, has_current_urls: true };
                Vec::new()
            }
            Stage::ArchivingFailedCluster => self.schedule_restart(now),
            Stage::RequestingRemoval(reason) => self.archive_data(reason),
            Stage::Archiving(reason) => self.on_data_archived(reason),
            _ => Vec::new(),
        }
    }

    /// Starts over without a membership, unless `--no-rejoin` forbids that.
    fn on_data_archived(&mut self, reason: &str) -> Vec<Command> {
        let was_member = matches!(self.phase, Phase::Member | Phase::Leaving);
        let was_removed = was_member && reason == REMOVED;
        self.phase = Phase::None;
        self.member = None;

        if was_removed && self.no_rejoin {
            return self.wait_for_operator_as(Role::Removed, Wording::Text(NO_REJOIN));
        }
        self.seek_cluster()
    }

    /// Arranges another attempt after a write to the state directory has failed.
    fn on_write_failed(&mut self, now: Duration) -> Vec<Command> {
        let mut commands = vec![Command::SetRole(Role::Blocked, Wording::EventMessage)];
        match self.stage {
            Stage::Spawning => self.stage = Stage::Pausing { until: now + WRITE_RETRY_PAUSE },
            // The cluster ID and member ID could not be saved, so etcd must not keep running.
            Stage::SavingIds { .. } => commands.extend(self.kill_etcd(AfterKill::RestartLater)),
            _ => self.retry_at = Some(now + WRITE_RETRY_PAUSE),
        }
        commands
    }

    /// Shows in the status that the running command is still waiting for the cluster to answer.
    fn on_cluster_unreachable(&mut self, now: Duration) -> Vec<Command> {
        let role = match self.stage {
            Stage::RequestingRemoval(_) => Role::Blocked,
            _ if self.can_run_etcd => Role::Volunteer,
            _ => Role::Client,
        };

        // A host that cancels its join has stopped etcd, which may be why the store does not
        // answer: if the host has already become a voter, the cluster may need its vote for a
        // quorum. So start etcd again, and do not count the join as failed.
        if matches!(self.stage, Stage::RequestingRemoval(_)) && self.phase == Phase::Joining {
            self.failed_joins = self.failed_joins.saturating_sub(1);
            self.schedule_restart(now);
        }
        vec![Command::SetRole(role, Wording::EventMessage)]
    }

    /// Follows a new nomination, or aborts a join whose nomination was withdrawn.
    fn on_nomination(&mut self, nomination: Option<Nomination>) -> Vec<Command> {
        match (self.stage, nomination) {
            (Stage::Offered { .. }, Some(nomination))
                if self.last_nomination != Some(nomination.seq) =>
            {
                self.last_nomination = Some(nomination.seq);
                self.member = Some(nomination.member);

                // The new member has no data, so etcd's earlier failures no longer count.
                self.exit_streak = ExitStreak::default();
                self.restart_pause = FIRST_RESTART_PAUSE;
                self.enter(Stage::SavingNomination, Command::SaveNomination)
            }
            (Stage::Starting { .. }, _) if self.phase == Phase::Joining => {
                let nominated_member = nomination.map(|nomination| nomination.member);
                if nominated_member == self.member {
                    return Vec::new();
                }
                self.abort_start(Wording::Text(JOIN_CANCELLED))
            }
            _ => Vec::new(),
        }
    }

    /// Handles [`Event::TimerFired`] once the deadline from [`Membership::deadline`] has passed.
    fn on_deadline(&mut self, now: Duration) -> Vec<Command> {
        if self.retry_at.is_some() {
            self.retry_at = None;
            return Vec::from_iter(self.pending);
        }
        match self.stage {
            Stage::Starting { .. } => self.abort_start(Wording::Text(NO_LEADER_IN_TIME)),
            Stage::Pausing { .. } => self.start_etcd(now),
            // Even if the member list still has the old URLs, etcd can reach the other members.
            Stage::UpdatingUrls { .. } => self.spawn_etcd(now),
            _ => Vec::new(),
        }
    }

    fn seek_cluster(&mut self) -> Vec<Command> {
        self.enter(Stage::Seeking, Command::FindCluster)
    }

    /// Offers to run etcd. After failed joins, the offer asks the controller to wait.
    fn offer_as_spare(&mut self, since: Duration) -> Vec<Command> {
        let wait_secs = rejoin_delay_secs(self.failed_joins);
        self.enter(Stage::Offering { since }, Command::Offer { since, not_before: wait_secs })
    }

    /// Starts etcd. An existing member first corrects its URLs in the member list, since the URLs
    /// may have changed.
    fn start_etcd(&mut self, now: Duration) -> Vec<Command> {
        match self.phase {
            Phase::Member | Phase::Leaving => {
                let until = now + URL_UPDATE_TIMEOUT;
                self.enter(Stage::UpdatingUrls { until }, Command::UpdateUrlsViaPeers)
            }
            _ => self.spawn_etcd(now),
        }
    }

    fn spawn_etcd(&mut self, now: Duration) -> Vec<Command> {
        self.stage = Stage::Spawning;
        self.spawned_at = now;
        vec![
            Command::SetRole(Role::Starting, Wording::Nothing),
            Command::SpawnEtcd(self.etcd_mode()),
        ]
    }

    /// Whether etcd creates a cluster, or belongs to an existing one.
    fn etcd_mode(&self) -> Mode {
        if self.phase == Phase::Bootstrapping { Mode::New } else { Mode::Existing }
    }

    /// Waits before the next start of etcd, and doubles the pause for the restart after that.
    fn schedule_restart(&mut self, now: Duration) -> Vec<Command> {
        self.stage = Stage::Pausing { until: now + self.restart_pause };
        self.restart_pause = (self.restart_pause * 2).min(MAX_RESTART_PAUSE);
        Vec::new()
    }

    /// Asks the controller to remove this host's member.
    fn request_removal(&mut self, reason: &'static str) -> Vec<Command> {
        self.failed_joins = self.failed_joins.saturating_add(1);
        self.enter(Stage::RequestingRemoval(reason), Command::RequestRemoval(reason))
    }

    fn archive_data(&mut self, reason: &'static str) -> Vec<Command> {
        self.enter(Stage::Archiving(reason), Command::ArchiveAndForgetMember(reason))
    }

    /// Shows this role, and does nothing more until an operator acts.
    fn wait_for_operator_as(&mut self, role: Role, why: Wording) -> Vec<Command> {
        self.enter(Stage::AwaitingOperator, Command::SetRole(role, why))
    }

    /// Enters a stage that begins with one command.
    fn enter(&mut self, stage: Stage, command: Command) -> Vec<Command> {
        self.stage = stage;
        vec![command]
    }
}

/// How long the controller should wait before it adds a host after this many failed joins.
fn rejoin_delay_secs(failed_joins: u32) -> u64 {
    if failed_joins == 0 {
        return 0;
    }
    let factor = 2_u64.saturating_pow(failed_joins - 1);
    FIRST_REJOIN_DELAY_SECS.saturating_mul(factor).min(MAX_REJOIN_DELAY_SECS)
}
