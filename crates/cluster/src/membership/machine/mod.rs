//! Transitions of the state machine, from one stage to the next.

mod etcd_end;

use std::time::Duration;

use super::after_exit::Streak;
use super::{Command, Event, Nomination, ProbeTiming, Wording};
use crate::etcd::flags::Mode;
use crate::startup::Start;
use crate::state_folder::Phase;
use crate::topology::status::Role;

/// How long a joining member may take to find the leader. Without this limit, a peer that hangs
/// could block the join for ever.
const JOIN: Duration = Duration::from_secs(30);
/// How long the first member may take to become the leader. If this time runs out, the agent
/// creates the cluster again.
///
/// The limit is needed because the election may never succeed. Suppose etcd is killed before it
/// writes its first raft entries. After a restart, the raft log lists no voters, so no member can
/// be elected.
const FOUND: Duration = Duration::from_secs(15);
/// The time limit for correcting this host's URLs in the member list. The agent makes this
/// correction before it starts etcd.
const READDRESS: Duration = Duration::from_secs(2);
/// The pause before etcd restarts, as `(initial, maximum)`. The pause doubles with each restart.
pub(super) const BACKOFF: (Duration, Duration) =
    (Duration::from_millis(200), Duration::from_secs(10));
/// The pause after a failed write to the state directory. During this pause, an operator can fix
/// the problem.
pub(super) const REFUSED: Duration = Duration::from_secs(10);
/// The long delay before the agent restarts etcd. It applies when etcd has failed and the problem
/// needs an operator. The first value is the initial delay. The second value is how many times the
/// delay can double.
///
/// The agent keeps trying because the problem may go away: disk space may be freed, or the other
/// members may regain a quorum.
///
/// The controller replaces only members that stay down for a long time. With frequent restarts,
/// this member might never stay down long enough to be replaced. That is why the delay grows.
pub(super) const MENDED: (Duration, u32) = (Duration::from_secs(60), 5);
/// The initial and the maximum delay between attempts to join, in seconds. The delay doubles with
/// each failure.
const REST: (u64, u64) = (5, 300);

/// Reasons why a host discards its etcd member. These strings appear in the names of data archives
/// and in requests to leave the cluster.
pub(super) const REMOVED: &str = "removed";
pub(super) const FAILED: &str = "failed";
pub(super) const DISK_LOST: &str = crate::records::keys::DISK_LOST;

/// `LATE` and `TAKEN_BACK` are messages for the log. `STAYS_OUT` is shown in the status.
const LATE: &str = "this host's etcd did not find a leader in time";
const TAKEN_BACK: &str = "the cluster cancelled the join";
const STAYS_OUT: &str = "this host was removed from the cluster, and its old data is in archive/. \
    To rejoin as a new member, start the agent without `--no-rejoin`.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Idle,
    Seeking,
    Offering {
        since: Duration,
    },
    Offered {
        since: Duration,
    },
    Founding,
    Following,
    Readdressing {
        until: Duration,
    },
    Spawning,
    /// etcd is running. The state machine waits until etcd reports three things: a leader, the
    /// expected cluster ID and the expected member ID.
    Starting {
        since: Duration,
        /// The time when the state machine last checked whether to show the status "waiting for
        /// quorum".
        judged: Duration,
    },
    Accepting {
        votes: bool,
    },
    Serving {
        /// The last time at which etcd reported that it has a leader.
        led: Duration,
        votes: bool,
        /// The member list has this host's current URLs.
        listed: bool,
    },
    /// The agent is killing etcd. The value says what to do once etcd has exited.
    Ending(Then),
    /// The state machine waits before it starts etcd again.
    Pausing {
        until: Duration,
    },
    Clearing,
    Archiving(&'static str),
    GivingUp(&'static str),
    /// The state machine does nothing more until an operator acts.
    Resting,
}

/// The next step after etcd was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Then {
    Again,
    /// Restart etcd after a longer pause, because a write to the state directory failed.
    Later,
    CreateAgain,
    GiveUp,
    /// Archive etcd's data, because the member was removed from the cluster.
    Removed,
}

/// The state machine that makes this host a member of the etcd cluster and keeps its etcd running.
#[derive(Clone, Debug)]
pub struct Membership {
    stage: Stage,
    /// This host has an etcd program and may use it.
    serves: bool,
    /// The host does not join again after its member was removed.
    no_rejoin: bool,
    /// The phase of this host's membership, such as joining or leaving, as saved in the state
    /// directory.
    phase: Phase,
    member: Option<u64>,
    /// The running command whose result is still pending.
    in_hand: Option<Command>,
    /// The time at which to repeat the command in `in_hand`. Set after a write to the state
    /// directory has failed.
    retry: Option<Duration>,
    /// The sequence number of the last nomination that this host acted on. A nomination is the
    /// controller's request to start etcd. The host remembers the number so that it does not act on
    /// the same nomination again after a failed join.
    failed: Option<i64>,
    /// How many times in a row the host had to discard its etcd member and start over.
    fails: u32,
    /// How many times in a row etcd exited for the same reason.
    streak: Streak,
    pause: Duration,
    /// The time when etcd was started.
    started: Duration,
}

impl Membership {
    /// Creates the state machine. If `serves` is false, the host is a client and never runs etcd.
    /// With `no_rejoin`, the host does not join again after its member was removed.
    pub fn new(serves: bool, no_rejoin: bool) -> Self {
        Membership {
            stage: Stage::Idle,
            serves,
            no_rejoin,
            phase: Phase::None,
            member: None,
            in_hand: None,
            retry: None,
            failed: None,
            fails: 0,
            streak: Streak::default(),
            pause: BACKOFF.0,
            started: Duration::ZERO,
        }
    }

    /// The time at which the `runtime` must report [`Event::Time`], unless another event
    /// comes first.
    pub fn until(&self) -> Option<Duration> {
        self.retry.or(match self.stage {
            Stage::Starting { since, .. } => Some(since + self.patience()?),
            Stage::Pausing { until } | Stage::Readdressing { until } => Some(until),
            _ => None,
        })
    }

    /// How often the I/O layer has to probe this host's etcd; `None` if no probes are needed.
    pub fn looks(&self) -> Option<ProbeTiming> {
        match self.stage {
            Stage::Starting { .. } => Some(ProbeTiming::Starting),
            Stage::Serving { votes: true, .. } => Some(ProbeTiming::Voting),
            Stage::Serving { .. } => Some(ProbeTiming::Waiting),
            _ => None,
        }
    }

    /// Whether the state machine needs [`Event::Order`] from the I/O layer. That event says whether
    /// the controller is asking this host to start etcd. While this method returns true, the caller
    /// must report the controller's current request and every later change.
    pub fn awaits_order(&self) -> bool {
        match self.stage {
            Stage::Offered { .. } => true,
            Stage::Starting { .. } => self.phase == Phase::Joining,
            _ => false,
        }
    }

    /// Whether the state machine needs [`Event::Claim`] from the I/O layer. True while the host
    /// offers to run etcd.
    ///
    /// In the store, the offer is attached to the lease that reserves this host's name. If that
    /// lease ends, the offer disappears. [`Event::Claim`] reports that the lease was lost or
    /// replaced. The state machine then writes the offer again.
    pub fn awaits_claim(&self) -> bool {
        matches!(self.stage, Stage::Offered { .. })
    }

    /// The command whose result the state machine waits for.
    pub fn in_hand(&self) -> Option<Command> {
        self.in_hand
    }

    /// Processes an event, and returns the next commands.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Command> {
        let before = self.stage;
        let commands = match event {
            Event::Begin { start, phase, member } => self.begin(start, phase, member, now),
            Event::Done => self.done(now),
            Event::Failed => Vec::new(),
            Event::Refused => self.refused(now),
            Event::Silent => self.silent(now),
            Event::Barred => vec![Command::Say(Role::Blocked, Wording::Heard)],
            Event::Claim => match self.stage {
                Stage::Offered { since } => self.offer(since),
                _ => Vec::new(),
            },
            Event::Order(order) => self.order(order),
            Event::Look { health, quorum } => self.looked(health, quorum, now),
            Event::ChildEnded { cause, others } => self.child_ended(cause, others, now),
            Event::Unlisted => self.unlisted(),
            Event::Time if self.until().is_some_and(|until| now >= until) => self.time(now),
            Event::Time => Vec::new(),
        };
        // Forget the pending command once it has finished or the stage has changed.
        let outcome = matches!(event, Event::Done | Event::Failed);
        if outcome || std::mem::discriminant(&before) != std::mem::discriminant(&self.stage) {
            (self.in_hand, self.retry) = (None, None);
        }
        self.in_hand = commands.iter().copied().rfind(|c| c.has_outcome()).or(self.in_hand);
        commands
    }

    fn begin(
        &mut self,
        start: Start,
        phase: Phase,
        member: Option<u64>,
        now: Duration,
    ) -> Vec<Command> {
        (self.phase, self.member) = (phase, member);
        match start {
            Start::Found => self.hand(Stage::Founding, Command::Found),
            Start::FoundAgain | Start::Spawn => self.run(now),
            Start::Archive => self.archive(REMOVED),
            Start::DiskLost | Start::FinishLeaving => self.give_up(DISK_LOST),
            // The `Start::Refuse…` variants never get here: they make the agent exit before it
            // starts this state machine.
            _ => self.seek(),
        }
    }

    fn done(&mut self, now: Duration) -> Vec<Command> {
        match self.stage {
            Stage::Founding | Stage::Following => {
                let founds = self.stage == Stage::Founding;
                self.phase = if founds { Phase::Bootstrapping } else { Phase::Joining };
                self.run(now)
            }
            Stage::Seeking if self.serves => {
                // Each spare writes an offer to run etcd. Among equally suitable spares, the
                // controller picks the one with the oldest offer. After a failed join, set the
                // timestamp of this host's offer to the current time. That makes it the newest
                // offer, so other spares are tried first.
                self.offer(if self.fails == 0 { Duration::ZERO } else { now })
            }
            Stage::Seeking => self.rest(Role::Client, Wording::NoEtcd),
            Stage::Offering { since } => {
                self.stage = Stage::Offered { since };
                vec![Command::Say(Role::Volunteer, Wording::Nothing)]
            }
            Stage::Readdressing { .. } => self.spawn(now),
            Stage::Spawning => {
                self.stage = Stage::Starting { since: now, judged: now };
                Vec::new()
            }
            Stage::Accepting { votes } => {
                self.phase = Phase::Member;
                self.stage = Stage::Serving { led: now, votes, listed: false };
                Vec::new()
            }
            Stage::Serving { led, votes, .. } => {
                self.stage = Stage::Serving { led, votes, listed: true };
                Vec::new()
            }
            Stage::Clearing => self.pause(now),
            Stage::Archiving(reason) => {
                let served = matches!(self.phase, Phase::Member | Phase::Leaving);
                (self.phase, self.member) = (Phase::None, None);
                if reason == REMOVED && served && self.no_rejoin {
                    return self.rest(Role::Removed, Wording::Text(STAYS_OUT));
                }
                self.seek()
            }
            Stage::GivingUp(reason) => self.archive(reason),
            _ => Vec::new(),
        }
    }

    fn refused(&mut self, now: Duration) -> Vec<Command> {
        let mut all = vec![Command::Say(Role::Blocked, Wording::Heard)];
        match self.stage {
            Stage::Spawning => self.stage = Stage::Pausing { until: now + REFUSED },
            // The cluster ID and member ID could not be saved in the state directory, so etcd must
            // not keep running.
            Stage::Accepting { .. } => all.extend(self.kill(Then::Later)),
            _ => self.retry = Some(now + REFUSED),
        }
        all
    }

    fn silent(&mut self, now: Duration) -> Vec<Command> {
        let role = match self.stage {
            Stage::GivingUp(_) => Role::Blocked,
            _ if self.serves => Role::Volunteer,
            _ => Role::Client,
        };
        if matches!(self.stage, Stage::GivingUp(_)) && self.phase == Phase::Joining {
            // The host is cancelling its join: it has stopped etcd and asked to be removed from the
            // member list. But the store does not answer. The stopped etcd may be the cause: if
            // this host has already become a voter, the cluster may need its vote for a quorum. So
            // start etcd again.
            self.fails = self.fails.saturating_sub(1);
            self.pause(now);
        }
        vec![Command::Say(role, Wording::Heard)]
    }

    fn order(&mut self, order: Option<Nomination>) -> Vec<Command> {
        match (self.stage, order) {
            (Stage::Offered { .. }, Some(order)) if self.failed != Some(order.seq) => {
                (self.failed, self.member) = (Some(order.seq), Some(order.member));
                // The host starts over as a new member without data. So forget etcd's earlier
                // failures, and reset the restart delay.
                (self.streak, self.pause) = (Streak::default(), BACKOFF.0);
                self.hand(Stage::Following, Command::Follow)
            }
            (Stage::Starting { .. }, _) if self.phase == Phase::Joining => {
                let ours = order.map(|o| o.member) == self.member;
                if ours { Vec::new() } else { self.cut(Wording::Text(TAKEN_BACK)) }
            }
            _ => Vec::new(),
        }
    }

    /// Handles [`Event::Time`] once the deadline from [`Membership::until`] has passed.
    fn time(&mut self, now: Duration) -> Vec<Command> {
        if self.retry.take().is_some() {
            return self.in_hand.into_iter().collect();
        }
        match self.stage {
            Stage::Starting { .. } => self.cut(Wording::Text(LATE)),
            Stage::Pausing { .. } => self.run(now),
            // The update of this host's URLs in the member list has timed out. Start etcd anyway.
            // Even if the list still has the old URLs, etcd can connect to the other members.
            Stage::Readdressing { .. } => self.spawn(now),
            _ => Vec::new(),
        }
    }

    /// How long a newly started etcd may take to find a leader. There is no limit for an existing
    /// member that restarts.
    fn patience(&self) -> Option<Duration> {
        match self.phase {
            Phase::Joining => Some(JOIN),
            Phase::Bootstrapping => Some(FOUND),
            _ => None,
        }
    }

    pub(super) fn mode(&self) -> Mode {
        if self.phase == Phase::Bootstrapping { Mode::New } else { Mode::Existing }
    }

    /// Starts etcd. An existing member first corrects its URLs in the member list, since the URLs
    /// may have changed. A new member skips this step.
    fn run(&mut self, now: Duration) -> Vec<Command> {
        match self.phase {
            Phase::Member | Phase::Leaving => {
                self.hand(Stage::Readdressing { until: now + READDRESS }, Command::Readdress)
            }
            _ => self.spawn(now),
        }
    }

    fn spawn(&mut self, now: Duration) -> Vec<Command> {
        (self.stage, self.started) = (Stage::Spawning, now);
        vec![Command::Say(Role::Starting, Wording::Nothing), Command::Spawn(self.mode())]
    }

    pub(super) fn pause(&mut self, now: Duration) -> Vec<Command> {
        self.stage = Stage::Pausing { until: now + self.pause };
        self.pause = (self.pause * 2).min(BACKOFF.1);
        Vec::new()
    }

    fn offer(&mut self, since: Duration) -> Vec<Command> {
        let tries = |n: u32| REST.0.saturating_mul(1 << n.min(16)).min(REST.1);
        let not_before = self.fails.checked_sub(1).map_or(0, tries);
        self.hand(Stage::Offering { since }, Command::Offer { since, not_before })
    }

    pub(super) fn give_up(&mut self, reason: &'static str) -> Vec<Command> {
        self.fails = self.fails.saturating_add(1);
        self.hand(Stage::GivingUp(reason), Command::GiveUp(reason))
    }

    pub(super) fn archive(&mut self, reason: &'static str) -> Vec<Command> {
        self.hand(Stage::Archiving(reason), Command::Archive(reason))
    }

    fn seek(&mut self) -> Vec<Command> {
        self.hand(Stage::Seeking, Command::Seek)
    }

    fn rest(&mut self, role: Role, why: Wording) -> Vec<Command> {
        self.stage = Stage::Resting;
        vec![Command::Say(role, why)]
    }

    pub(super) fn hand(&mut self, stage: Stage, command: Command) -> Vec<Command> {
        self.stage = stage;
        vec![command]
    }
}
