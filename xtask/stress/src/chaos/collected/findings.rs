//! The ways in which a collected file can break the promise, and their words.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::timeline::{CollectedFile, Moment};

/// A part of the promise that a file has broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::chaos) enum Breach {
    WentBack,
    LostRunningHost,
    LostUnusableEntry,
    LostOwnEntry,
    KeptDeadHost,
    Invented,
    NotRepaired,
    EndedWrong,
    BrokeGuard,
    NotReloaded,
    SkippedStep,
    RestartedTogether,
    WrongExitCode,
}

impl Breach {
    pub(in crate::chaos) const ALL: [Breach; 13] = [
        Breach::WentBack,
        Breach::LostRunningHost,
        Breach::LostUnusableEntry,
        Breach::LostOwnEntry,
        Breach::KeptDeadHost,
        Breach::Invented,
        Breach::NotRepaired,
        Breach::EndedWrong,
        Breach::BrokeGuard,
        Breach::NotReloaded,
        Breach::SkippedStep,
        Breach::RestartedTogether,
        Breach::WrongExitCode,
    ];

    pub(in crate::chaos) fn name(self) -> &'static str {
        match self {
            Breach::WentBack => "went-back",
            Breach::LostRunningHost => "lost-running-host",
            Breach::LostUnusableEntry => "lost-unusable-entry",
            Breach::LostOwnEntry => "lost-own-entry",
            Breach::KeptDeadHost => "kept-dead-host",
            Breach::Invented => "invented",
            Breach::NotRepaired => "not-repaired",
            Breach::EndedWrong => "ended-wrong",
            Breach::BrokeGuard => "broke-guard",
            Breach::NotReloaded => "not-reloaded",
            Breach::SkippedStep => "skipped-step",
            Breach::RestartedTogether => "restarted-together",
            Breach::WrongExitCode => "wrong-exit-code",
        }
    }

    /// The part of the promise.
    pub(in crate::chaos) fn promise(self) -> &'static str {
        match self {
            Breach::WentBack => "a file never goes back to older exports",
            Breach::LostRunningHost => "a host loses no entry before its lifetime is over",
            Breach::LostUnusableEntry => "an entry that is sealed for a lost key stays",
            Breach::LostOwnEntry => "a host waits for its own export",
            Breach::KeptDeadHost => "a dead host leaves after its lifetime",
            Breach::Invented => "a file has only whole entries that a host has exported",
            Breach::NotRepaired => "a host repairs a deleted file without the store",
            Breach::EndedWrong => "after a fault, each file and service gets the newest exports",
            Breach::BrokeGuard => {
                "no edit makes a service load fewer entries than its guard allows"
            }
            Breach::NotReloaded => "a reload follows each change, including a removal",
            Breach::SkippedStep => "a step waits for the restarts and reloads of the step before",
            Breach::RestartedTogether => "hosts with a lock restart one at a time",
            Breach::WrongExitCode => "a deploy or a rollback fails exactly if a host is broken",
        }
    }
}

/// One version of a file that breaks the promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) breach: Breach,
    pub(super) file: CollectedFile,
    pub(super) at: Duration,
    /// What is wrong, such as `h2 is missing`.
    pub(super) detail: String,
    /// Whether the service was reloaded with this version.
    pub(super) was_reloaded: bool,
    /// The faults that led up to it.
    pub(super) faults: Vec<Moment>,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.at.as_secs_f64();
        write!(f, "{}: {} at {seconds:.2} s: {}", self.breach.name(), self.file, self.detail)?;
        if self.was_reloaded {
            f.write_str(", and the service was reloaded")?;
        }
        if self.faults.is_empty() {
            return f.write_str("; without a fault");
        }
        let faults: Vec<String> = self.faults.iter().map(Moment::to_string).collect();
        write!(f, "; after {}", faults.join(", "))
    }
}
