//! A state machine that stops the agent's etcd and, on request, leaves the cluster. Each step has a
//! time limit. If the agent receives a second or third stop signal, it skips steps.
//!
//! The `runtime` carries out one command at a time. If a command has a result, the layer
//! reports it as [`Event::Done`] or [`Event::Failed`]. At the deadline that [`Leave::until`]
//! returns, the layer reports [`Event::Time`].

use std::time::Duration;

/// The time limit for [`Command::Look`]. [`Command::Prepare`] has the same limit.
const LOOK: Duration = Duration::from_secs(3);
/// The time limit for each of [`Command::Cease`], [`Command::Note`] and [`Command::Revoke`].
const NOTE: Duration = Duration::from_secs(1);
/// The time limit for moving the leadership. The move usually takes 0.1 s.
const HAND_OVER: Duration = Duration::from_secs(2);
/// How long the agent waits for the controller to remove this member. This is also the time limit
/// for [`Command::Ask`], which writes the request to leave.
const REMOVAL: Duration = Duration::from_secs(10);
/// How long the last voter waits for another host to take its place. That host may have to copy the
/// data first.
const SUCCESSION: Duration = Duration::from_secs(45);
/// The time limit for [`Command::RemoveSelf`], which asks another voter to remove this member. The
/// limit is slightly longer than etcd's own timeout of 7 s.
const SELF_REMOVAL: Duration = Duration::from_secs(8);
/// After this member's removal, the agent waits this long for the local etcd to exit by itself.
const SETTLE: Duration = Duration::from_secs(1);
/// How long etcd may take to exit after SIGTERM. In `Mode::Hurry`, the limit is `TERM_HURRY`
/// instead.
const TERM: Duration = Duration::from_secs(5);
const TERM_HURRY: Duration = Duration::from_secs(1);

/// How an agent stops. The variants are sorted by urgency, and a stop can only become more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// Stop, but stay a member of the cluster (SIGTERM).
    Stay,
    /// Leave the cluster (SIGINT).
    Leave,
    /// Stop without waiting for the cluster (after a second signal).
    Hurry,
    /// Kill etcd at once. This mode applies when the agent receives a third stop signal.
    Now,
}

/// The state of this host's etcd at the moment when the agent begins to shut down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoleAtLeave {
    /// Whether the agent has a running etcd process.
    pub child: bool,
    /// Whether this host's etcd is a member of the cluster and serves clients.
    pub member: bool,
}

/// The next action for the `runtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Find out whether this member is the only voter, and how many other voters answer.
    Look,
    /// Write two things to the state directory: the phase `leaving`, and the URLs of the other
    /// members.
    Prepare,
    /// Ask the controller to remove this member, by writing the key `leave/HOST` to the store.
    Ask,
    /// Record in the store that this host's absence is planned.
    Note,
    /// If this member is the leader, move the leadership to another reachable voter.
    HandOver,
    /// Ask another voter to remove this member, provided that the remaining voters have a quorum.
    RemoveSelf,
    /// Archive etcd's data directory, and forget that this host was a member.
    Archive,
    /// Stop the controller task, and the task that keeps this host's name registered in the store.
    /// If the second task kept running, it would undo [`Command::Revoke`].
    Cease,
    /// Release this host's name, by revoking the lease of its key in the store.
    Revoke,
    /// Send TERM to etcd.
    Term,
    /// Send KILL to etcd.
    Kill,
    /// Log the progress.
    Tell(LeaveReport),
    /// Finish the shutdown. This is the last command. The state machine never returns it while etcd
    /// is running.
    Exit,
}

/// A log message about this host's progress in leaving the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveReport {
    /// The member stays in the cluster, because it is the only voter or because the cluster has no
    /// quorum.
    Stays,
    /// The member is the only voter, and leaves as soon as another host has become a voter.
    HandsOn,
    /// The other members did not remove this member. The agent completes the removal when it starts
    /// again.
    Unfinished,
    /// The member has left.
    Left,
}

/// An event for the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The result of [`Command::Look`].
    Seen {
        /// This host is the only voter, and no other host can replace it.
        alone: bool,
        /// More than half of the voters answer.
        quorum: bool,
    },
    /// The result of [`Command::Look`]: this host is the only voter, and another host can replace
    /// it.
    Heir,
    /// The last command was carried out.
    Done,
    /// The last command failed.
    Failed,
    /// etcd has exited. The field `removed` is true if the end of etcd's log reports the removal of
    /// this member. If `removed` is false, the member may still exist, and its data may still be
    /// needed.
    EtcdExited {
        /// Whether the local etcd member was removed from the cluster.
        removed: bool,
    },
    /// The agent is already shutting down and has received another request to stop, for example a
    /// second signal.
    Wish(Mode),
    /// Time has passed.
    Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Look,
    Prepare,
    Ask,
    Wait,
    RemoveSelf,
    Settle,
    Archive,
    Cease,
    Note,
    HandOver,
    Revoke,
    Term,
    Kill,
    Over,
}

/// The state machine that stops this host's etcd and, on request, leaves the cluster.
#[derive(Clone, Debug)]
pub struct Leave {
    mode: Mode,
    step: Step,
    /// The deadline of the current step.
    until: Duration,
    child: bool,
    member: bool,
    /// Whether this host's etcd was removed from the cluster. If so, its data directory must be
    /// archived.
    left: bool,
    /// Whether this host is the only voter, and has to wait until another host has become a voter.
    hands_on: bool,
}

impl Leave {
    /// Begins the shutdown. Returns the state machine and its first commands.
    pub fn begin(mode: Mode, standing: RoleAtLeave, now: Duration) -> (Leave, Vec<Command>) {
        let RoleAtLeave { child, member } = standing;
        let (left, hands_on) = (false, false);
        let mut ladder =
            Leave { mode, step: Step::Over, until: now, child, member, left, hands_on };
        let commands = match mode {
            Mode::Leave if member => ladder.enter(Step::Look, now),
            Mode::Stay | Mode::Leave => ladder.enter(Step::Cease, now),
            Mode::Hurry | Mode::Now => ladder.press(now),
        };
        (ladder, commands)
    }

    /// The time at which the `runtime` must report [`Event::Time`], unless another event
    /// comes first.
    pub fn until(&self) -> Option<Duration> {
        (self.step != Step::Over).then_some(self.until)
    }

    /// Processes an event, and returns the next commands.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Command> {
        if self.step == Step::Over {
            return Vec::new();
        }
        match event {
            Event::Wish(mode) if mode <= self.mode => Vec::new(),
            Event::Wish(mode) => {
                self.mode = mode;
                // A request to leave the cluster has no effect once a shutdown in `Mode::Stay` has
                // begun.
                if mode < Mode::Hurry { Vec::new() } else { self.press(now) }
            }
            Event::EtcdExited { removed } => {
                self.child = false;
                self.child_ended(removed, now)
            }
            Event::Seen { alone, quorum } if self.step == Step::Look => {
                if quorum && !alone {
                    return self.enter(Step::Prepare, now);
                }
                self.stay(LeaveReport::Stays, now)
            }
            Event::Heir if self.step == Step::Look => {
                self.hands_on = true;
                let mut all = vec![Command::Tell(LeaveReport::HandsOn)];
                all.extend(self.enter(Step::Prepare, now));
                all
            }
            Event::Seen { .. } | Event::Heir => Vec::new(),
            Event::Done => self.ended(true, now),
            Event::Failed => self.ended(false, now),
            Event::Time if now < self.until => Vec::new(),
            Event::Time => self.late(now),
        }
    }

    /// Abandons the remaining steps and stops etcd at once.
    fn press(&mut self, now: Duration) -> Vec<Command> {
        let kills = self.mode == Mode::Now || self.step == Step::Kill;
        let mut all = vec![Command::Cease];
        all.extend(self.enter(if kills { Step::Kill } else { Step::Term }, now));
        all
    }

    fn child_ended(&mut self, removed: bool, now: Duration) -> Vec<Command> {
        match self.step {
            Step::Settle => self.archive(now),
            Step::Ask | Step::Wait | Step::RemoveSelf if removed => self.archive(now),
            // etcd has exited already, so there is nothing to wait for.
            Step::Wait => self.enter(Step::RemoveSelf, now),
            Step::Kill if self.left && self.mode < Mode::Hurry => self.enter(Step::Archive, now),
            Step::Term | Step::Kill => self.enter(Step::Over, now),
            _ => Vec::new(),
        }
    }

    fn archive(&mut self, now: Duration) -> Vec<Command> {
        self.left = true;
        self.enter(Step::Archive, now)
    }

    /// Abandons the attempt to leave the cluster. The agent stops, but the host stays a member.
    fn stay(&mut self, report: LeaveReport, now: Duration) -> Vec<Command> {
        let mut all = vec![Command::Tell(report)];
        all.extend(self.enter(Step::Cease, now));
        all
    }

    /// Selects the next step when a command has finished. `well` is true if the command succeeded.
    fn ended(&mut self, well: bool, now: Duration) -> Vec<Command> {
        let next = match (self.step, well) {
            (Step::Look | Step::Prepare, false) => Step::Cease,
            (Step::Prepare, true) => Step::Ask,
            (Step::Ask, true) if self.child => Step::Wait,
            (Step::Ask, _) => Step::RemoveSelf,
            (Step::RemoveSelf, true) if !self.child => return self.archive(now),
            (Step::RemoveSelf, true) => Step::Settle,
            (Step::RemoveSelf, false) => return self.stay(LeaveReport::Unfinished, now),
            (Step::Archive, _) => {
                let mut all = vec![Command::Tell(LeaveReport::Left)];
                all.extend(self.enter(Step::Cease, now));
                return all;
            }
            (Step::Cease, _) if self.member && !self.left => Step::Note,
            (Step::Note, _) => Step::HandOver,
            (Step::Cease | Step::HandOver, _) => Step::Revoke,
            (Step::Revoke, _) => Step::Term,
            _ => return Vec::new(),
        };
        self.enter(next, now)
    }

    fn late(&mut self, now: Duration) -> Vec<Command> {
        match self.step {
            Step::Wait => self.enter(Step::RemoveSelf, now),
            Step::Settle => {
                self.left = true;
                self.enter(Step::Kill, now)
            }
            Step::Term => self.enter(Step::Kill, now),
            // There is no stronger signal than KILL, so repeat KILL until etcd exits.
            Step::Kill => {
                self.until = now + TERM;
                vec![Command::Kill]
            }
            _ => self.ended(false, now),
        }
    }

    fn enter(&mut self, step: Step, now: Duration) -> Vec<Command> {
        let ends_child = matches!(step, Step::Term | Step::Kill);
        let step = if ends_child && !self.child { Step::Over } else { step };
        let term = if self.mode < Mode::Hurry { TERM } else { TERM_HURRY };
        let (limit, command) = match step {
            Step::Look => (LOOK, Some(Command::Look)),
            Step::Prepare => (LOOK, Some(Command::Prepare)),
            Step::Ask => (REMOVAL, Some(Command::Ask)),
            Step::Wait if self.hands_on => (SUCCESSION, None),
            Step::Wait => (REMOVAL, None),
            Step::RemoveSelf => (SELF_REMOVAL, Some(Command::RemoveSelf)),
            Step::Settle => (SETTLE, None),
            Step::Archive => (TERM, Some(Command::Archive)),
            Step::Cease => (NOTE, Some(Command::Cease)),
            Step::Note => (NOTE, Some(Command::Note)),
            Step::HandOver => (HAND_OVER, Some(Command::HandOver)),
            Step::Revoke => (NOTE, Some(Command::Revoke)),
            Step::Term => (term, Some(Command::Term)),
            Step::Kill => (TERM, Some(Command::Kill)),
            Step::Over => (Duration::ZERO, Some(Command::Exit)),
        };
        self.step = step;
        self.until = now + limit;
        command.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDED: Event = Event::EtcdExited { removed: false };
    const REMOVED: Event = Event::EtcdExited { removed: true };
    const SEEN: Event = Event::Seen { alone: false, quorum: true };
    const VOTER: RoleAtLeave = RoleAtLeave { child: true, member: true };
    /// If the host stays a member, its shutdown ends with these commands.
    const STAYS: [Command; 6] = [
        Command::Cease,
        Command::Note,
        Command::HandOver,
        Command::Revoke,
        Command::Term,
        Command::Exit,
    ];

    /// Simulates a shutdown with these events. Returns the commands and the elapsed seconds. Each
    /// [`Event::Time`] moves the clock to the current step's deadline; other events take no time.
    fn way(mode: Mode, standing: RoleAtLeave, events: &[Event]) -> (Vec<Command>, u64) {
        let mut now = Duration::ZERO;
        let (mut ladder, mut said) = Leave::begin(mode, standing, now);
        for event in events {
            if *event == Event::Time {
                now = ladder.until().unwrap_or(now);
            }
            said.extend(ladder.step(now, *event));
        }
        (said, now.as_secs())
    }

    #[test]
    fn staying_notes_hands_over_gives_back_and_ends_the_child() {
        use Command::{Cease, Exit, HandOver, Kill, Note, Revoke, Term};
        use Event::{Done, Failed, Time};
        assert_eq!(way(Mode::Stay, VOTER, &[Done, Done, Done, Done, ENDED]).0, STAYS);
        // In the worst case, every step times out and etcd is killed after 10 s (1 + 1 + 2 + 1 +
        // 5).
        assert_eq!(way(Mode::Stay, VOTER, &[Failed, Failed, Failed, Failed, ENDED]).0, STAYS);
        let (said, seconds) = way(Mode::Stay, VOTER, &[Time, Time, Time, Time, Time, ENDED]);
        assert_eq!(said, [Cease, Note, HandOver, Revoke, Term, Kill, Exit]);
        assert_eq!(seconds, 10);
        // A host that is not an etcd member only has to release its host name in the store.
        assert_eq!(way(Mode::Stay, RoleAtLeave::default(), &[Done, Done]).0, [Cease, Revoke, Exit]);
    }

    #[test]
    fn leaving_waits_for_the_removal_and_takes_it_into_its_own_hand() {
        use Command::{Archive, Ask, Cease, Exit, Kill, Look, Prepare, RemoveSelf, Revoke, Tell};
        use Event::{Done, Failed, Time};
        let left = [Archive, Tell(LeaveReport::Left), Cease, Revoke, Exit];
        for (what, events, between, seconds) in [
            ("the controller removes the member", vec![Done, REMOVED], vec![], 0),
            ("removed before the request is answered", vec![REMOVED], vec![], 0),
            ("the removal times out", vec![Done, Time, Done, ENDED], vec![RemoveSelf], 10),
            ("the request fails", vec![Failed, Done, ENDED], vec![RemoveSelf], 0),
            (
                "etcd does not notice",
                vec![Done, Time, Done, Time, ENDED],
                vec![RemoveSelf, Kill],
                11,
            ),
            ("etcd has ended before", vec![Done, ENDED, Done], vec![RemoveSelf], 0),
        ] {
            let events = [vec![SEEN, Done], events, vec![Done, Done, Done]].concat();
            let want = [vec![Look, Prepare, Ask], between, left.to_vec()].concat();
            assert_eq!(way(Mode::Leave, VOTER, &events), (want, seconds), "{what}");
        }
    }

    #[test]
    fn last_voter_waits_until_another_host_can_vote() {
        use Command::{Archive, Ask, Cease, Exit, Look, Prepare, RemoveSelf, Revoke, Tell};
        use Event::{Done, Failed, Heir, Time};
        let begins = [Look, Tell(LeaveReport::HandsOn), Prepare, Ask];
        let left = [Archive, Tell(LeaveReport::Left), Cease, Revoke, Exit];
        let (said, seconds) =
            way(Mode::Leave, VOTER, &[Heir, Done, Done, REMOVED, Done, Done, Done]);
        assert_eq!((said, seconds), ([&begins[..], &left[..]].concat(), 0));
        let events = [Heir, Done, Done, Time, Failed, Done, Done, Done, Done, ENDED];
        let (said, seconds) = way(Mode::Leave, VOTER, &events);
        let stays =
            [&begins[..], &[RemoveSelf, Tell(LeaveReport::Unfinished)], &STAYS[..]].concat();
        assert_eq!((said, seconds), (stays, 45));
    }

    #[test]
    fn host_that_cannot_leave_keeps_its_data() {
        use Command::{Ask, Look, Prepare, RemoveSelf, Tell};
        use Event::{Done, Failed, Seen, Time};
        let (stays, unfinished) = (Tell(LeaveReport::Stays), Tell(LeaveReport::Unfinished));
        for (what, events, before) in [
            ("alone", vec![Seen { alone: true, quorum: true }], vec![stays]),
            ("too few answer", vec![Seen { alone: false, quorum: false }], vec![stays]),
            ("its etcd does not answer", vec![Failed], vec![]),
            ("its etcd times out", vec![Time], vec![]),
            ("the disk is full", vec![SEEN, Failed], vec![Prepare]),
            (
                "the member is not removed",
                vec![SEEN, Done, Done, Time, Failed],
                vec![Prepare, Ask, RemoveSelf, unfinished],
            ),
            (
                "the request is not received",
                vec![SEEN, Done, Failed, Failed],
                vec![Prepare, Ask, RemoveSelf, unfinished],
            ),
        ] {
            let events = [events, vec![Done, Done, Done, Done, ENDED]].concat();
            let want = [vec![Look], before, STAYS.to_vec()].concat();
            assert_eq!(way(Mode::Leave, VOTER, &events).0, want, "{what}");
        }
        // In this case, etcd exits before the member is removed. No process is left to stop, so the
        // agent must finish without sending SIGTERM and without waiting for etcd.
        let killed = [SEEN, Done, Done, ENDED, Failed, Done, Done, Done, Done];
        let said = way(Mode::Leave, VOTER, &killed).0;
        assert!(!said.contains(&Command::Archive) && !said.contains(&Command::Term), "{said:?}");
        assert_eq!(said.last(), Some(&Command::Exit));
    }

    #[test]
    fn second_request_skips_waits_and_third_kills_etcd() {
        use Command::{Cease, Exit, Kill, Look, Note, Term};
        use Event::{Done, Time, Wish};
        let hurried = [Wish(Mode::Hurry), ENDED];
        assert_eq!(way(Mode::Leave, VOTER, &hurried).0, [Look, Cease, Term, Exit]);
        let (said, seconds) = way(Mode::Leave, VOTER, &[Wish(Mode::Hurry), Time, ENDED]);
        assert_eq!((said, seconds), (vec![Look, Cease, Term, Kill, Exit], 1));
        let third = [Wish(Mode::Hurry), Wish(Mode::Now), ENDED];
        assert_eq!(way(Mode::Leave, VOTER, &third).0, [Look, Cease, Term, Cease, Kill, Exit]);
        assert_eq!(way(Mode::Now, VOTER, &[ENDED]).0, [Cease, Kill, Exit]);
        assert_eq!(way(Mode::Now, RoleAtLeave::default(), &[]).0, [Cease, Exit]);
        // A second signal arrives while `Look` is still running. Results that arrive after that
        // signal are ignored.
        let late = [Wish(Mode::Hurry), SEEN, Done, Event::Failed, ENDED];
        assert_eq!(way(Mode::Leave, VOTER, &late).0, [Look, Cease, Term, Exit]);
        // A stop request is ignored if the shutdown is already in a more urgent mode. A request to
        // leave is also ignored once a normal stop has begun.
        let softer = [Wish(Mode::Now), Wish(Mode::Stay), ENDED];
        assert_eq!(way(Mode::Leave, VOTER, &softer).0, [Look, Cease, Kill, Exit]);
        assert_eq!(way(Mode::Stay, VOTER, &[Done, Wish(Mode::Leave)]).0, [Cease, Note]);
        // A second signal also shortens the wait for etcd to exit.
        let (said, seconds) =
            way(Mode::Stay, VOTER, &[Done, Done, Done, Done, Wish(Mode::Hurry), Time]);
        assert_eq!((said.last(), seconds), (Some(&Kill), 1));
    }

    #[test]
    fn shutdown_always_ends_after_etcd_has_exited() {
        use Event::{Done, Failed, Time};
        let (hurry, now) = (Event::Wish(Mode::Hurry), Event::Wish(Mode::Now));
        let events = [Done, Failed, Time, SEEN, ENDED, REMOVED, hurry, now];
        for seed in 0..40_000_usize {
            let mode = [Mode::Stay, Mode::Leave, Mode::Hurry, Mode::Now][seed % 4];
            let mut now = Duration::ZERO;
            let (mut ladder, mut said) = Leave::begin(mode, VOTER, now);
            let (mut ended, mut dice) = (false, seed / 4);
            for n in 0..30 {
                let mut event = if n < 6 { events[dice % events.len()] } else { Time };
                dice /= events.len();
                if said.last() == Some(&Command::Kill) {
                    event = ENDED;
                }
                ended |= matches!(event, Event::EtcdExited { .. });
                now = ladder.until().unwrap_or(now);
                let more = ladder.step(now, event);
                // The state machine must never return `Archive` while etcd is still running.
                assert!(!more.contains(&Command::Archive) || ended, "{mode:?} {seed} {said:?}");
                said.extend(more);
            }
            assert_eq!(said.iter().filter(|c| **c == Command::Exit).count(), 1, "{mode:?} {seed}");
            assert_eq!(said.last(), Some(&Command::Exit), "{mode:?} {seed} {said:?}");
            assert!(ended, "{mode:?} {seed} {said:?}");
        }
    }
}
