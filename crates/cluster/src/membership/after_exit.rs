//! Selects the next step when etcd has exited by itself. Usually the agent restarts etcd. If etcd's
//! data is unusable and the other members have a copy, the host joins again as a new member. If the
//! problem needs an operator, the agent keeps restarting etcd, with long pauses.

use crate::etcd::log::Class;
use crate::state_folder::Phase;

/// The limit on consecutive etcd exits that have the same cause. Below the limit, the agent usually
/// restarts etcd after a short pause. At the limit, the agent either waits much longer, or archives
/// etcd's data and joins as a new member.
pub const TRIES: u32 = 5;

/// Why etcd has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// etcd reported the reason in its log.
    Logged(Class),
    /// etcd was killed by a signal that did not come from the agent.
    Signal,
    /// The reason is not known.
    Unknown,
}

/// What the agent knows after its etcd has exited. [`next`] selects the next step from these facts.
#[derive(Clone, Copy, Debug)]
pub struct EtcdExit {
    /// Why etcd exited.
    pub cause: Cause,
    /// The phase of this host's membership, such as joining or leaving.
    pub phase: Phase,
    /// Whether the other voters have a quorum without this member. If so, those voters have every
    /// committed write, and this member's data can be discarded.
    pub others: bool,
    /// How many exits in a row had the same cause, including this exit.
    pub times: u32,
}

/// What the agent does after its etcd has exited by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterExit {
    /// Start etcd again after a pause.
    Again,
    /// Archive etcd's data, and offer to join the cluster again. The string is the reason, which
    /// becomes part of the archive's name.
    Rejoin(&'static str),
    /// This host's etcd member cannot run again. Ask the cluster to remove the member, and then
    /// offer to join as a new member.
    GiveUp,
    /// Wait for a long time before the next attempt, and report that a person has to solve the
    /// problem.
    Rest,
}

/// Decides what the agent does after its etcd has exited by itself.
pub fn next(end: EtcdExit) -> AfterExit {
    let (joins, last) = (end.phase == Phase::Joining, end.times >= TRIES);
    let member = matches!(end.phase, Phase::Member | Phase::Leaving);
    match end.cause {
        Cause::Logged(Class::Removed) => AfterExit::Rejoin("removed"),
        // If etcd cannot start during a join, cancel the join and ask to join again. The new member
        // has no data to lose, and an unfinished join blocks other hosts from joining.
        //
        // Normally, a person has to fix a version error. During a join, however, etcd can report a
        // version error merely because another member is down. So during a join, the agent treats a
        // version error like any other error, and retries.
        Cause::Logged(Class::Amnesia | Class::Disk) if joins => AfterExit::Rejoin("failed"),
        _ if joins && last => AfterExit::Rejoin("failed"),
        Cause::Logged(Class::Version) if !joins => AfterExit::Rest,
        // This host's etcd and another member disagree about the member list. If the other member
        // has just restarted, its list may be briefly out of date. So rejoin only after repeated
        // failures.
        Cause::Logged(Class::StaleList) if last => AfterExit::Rejoin("stale"),
        Cause::Logged(Class::Amnesia | Class::Disk) if member && end.others => AfterExit::GiveUp,
        // A single panic may be transient. After five panics in a row, assume that the data are
        // damaged.
        Cause::Logged(Class::Panic) if last && member && end.others => AfterExit::GiveUp,
        _ if last => AfterExit::Rest,
        _ => AfterExit::Again,
    }
}

/// Counts consecutive exits that have the same reason.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExitStreak {
    last: Option<Cause>,
    times: u32,
}

impl ExitStreak {
    /// Counts an exit, and returns the number of consecutive exits with this cause. The count
    /// restarts if etcd was `healthy` before this exit.
    pub fn count(&mut self, cause: Cause, healthy: bool) -> u32 {
        if healthy || self.last != Some(cause) {
            self.times = 0;
        }
        self.last = Some(cause);
        self.times = self.times.saturating_add(1);
        self.times
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHASES: [Phase; 4] =
        [Phase::Bootstrapping, Phase::Joining, Phase::Member, Phase::Leaving];
    const CAUSES: [Cause; 13] = [
        Cause::Logged(Class::StaleList),
        Cause::Logged(Class::Removed),
        Cause::Logged(Class::Amnesia),
        Cause::Logged(Class::Version),
        Cause::Logged(Class::Port),
        Cause::Logged(Class::Locked),
        Cause::Logged(Class::Disk),
        Cause::Logged(Class::Panic),
        Cause::Logged(Class::Space),
        Cause::Logged(Class::Slow),
        Cause::Logged(Class::Usage),
        Cause::Signal,
        Cause::Unknown,
    ];

    fn all() -> impl Iterator<Item = EtcdExit> {
        let times = 1..=TRIES + 1;
        times.flat_map(|times| {
            PHASES.into_iter().flat_map(move |phase| {
                CAUSES.into_iter().flat_map(move |cause| {
                    [false, true].map(|others| EtcdExit { cause, phase, others, times })
                })
            })
        })
    }

    #[test]
    fn member_is_given_up_only_if_others_have_its_data() {
        for end in all().filter(|end| next(*end) == AfterExit::GiveUp) {
            assert!(end.others && end.phase != Phase::Bootstrapping, "{end:?}");
            let bad = [Class::Amnesia, Class::Disk, Class::Panic].map(Cause::Logged);
            assert!(bad.contains(&end.cause), "{end:?}");
        }
    }

    #[test]
    fn etcd_is_not_restarted_after_five_equal_failures() {
        for end in all().filter(|end| end.times >= TRIES) {
            assert_ne!(next(end), AfterExit::Again, "{end:?}");
        }
    }

    #[test]
    fn each_exit_has_its_designed_next_step() {
        use Phase::{Joining, Member};
        for (class, phase, others, times, want) in [
            (Class::Removed, Member, true, 1, AfterExit::Rejoin("removed")),
            (Class::StaleList, Joining, true, 4, AfterExit::Again),
            (Class::StaleList, Joining, true, 5, AfterExit::Rejoin("failed")),
            (Class::StaleList, Member, true, 5, AfterExit::Rejoin("stale")),
            (Class::Amnesia, Member, true, 1, AfterExit::GiveUp),
            (Class::Disk, Member, true, 1, AfterExit::GiveUp),
            (Class::Disk, Member, false, 1, AfterExit::Again),
            (Class::Disk, Member, false, 5, AfterExit::Rest),
            (Class::Panic, Member, true, 4, AfterExit::Again),
            (Class::Panic, Member, true, 5, AfterExit::GiveUp),
            (Class::Panic, Joining, true, 5, AfterExit::Rejoin("failed")),
            (Class::Version, Member, true, 1, AfterExit::Rest),
            (Class::Version, Joining, true, 4, AfterExit::Again),
            (Class::Version, Joining, true, 5, AfterExit::Rejoin("failed")),
            (Class::Port, Member, true, 4, AfterExit::Again),
            (Class::Port, Member, true, 5, AfterExit::Rest),
            (Class::Port, Joining, true, 5, AfterExit::Rejoin("failed")),
        ] {
            let end = EtcdExit { cause: Cause::Logged(class), phase, others, times };
            assert_eq!(next(end), want, "{end:?}");
        }
        let killed = EtcdExit { cause: Cause::Signal, phase: Member, others: true, times: 5 };
        assert_eq!(next(killed), AfterExit::Rest, "good data are not given up");
    }

    #[test]
    fn joining_host_never_keeps_its_place_while_resting() {
        for end in all().filter(|end| end.phase == Phase::Joining) {
            assert_ne!(next(end), AfterExit::Rest, "{end:?}");
        }
    }

    #[test]
    fn another_kind_of_end_or_a_healthy_life_begins_a_new_row() {
        let mut streak = ExitStreak::default();
        let port = Cause::Logged(Class::Port);
        let row = [(port, false), (port, false), (Cause::Unknown, false), (port, false)];
        assert_eq!(row.map(|(cause, healthy)| streak.count(cause, healthy)), [1, 2, 1, 1]);
        assert_eq!([false, true].map(|healthy| streak.count(port, healthy)), [2, 1]);
    }
}
