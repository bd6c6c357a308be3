//! Decides which resources a running agent retries without `meta.retry`, and how often.
//!
//! The kind sets the usual pace. A run that knows why it has failed overrides that with
//! [`super::InGraph::note_cause`].

use std::io;
use std::path::Path;
use std::time::Duration;

use thiserror::Error;

use crate::names::{UNDO, UNDONE_KIND};
use quorate_base::spec::Fields;
use quorate_machine::free_space::{DiskFull, DiskNeed};

/// The longest wait for a limit of systemd. Its end is only an estimate, and can be never.
const LIMIT_WAIT_SECONDS_MAX: u16 = 15 * 60;

/// Why a run has failed, if that decides when another one is worth trying.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// A command may have done half of its work, so only `meta.retry` repeats the run.
    Unrepeatable,
    /// A retry does nothing until the disk has this much room.
    NoRoom(DiskNeed),
    /// systemd allows another start after this time.
    StartLimit(Duration),
    /// Most likely, the server will send the same bytes again.
    WrongChecksum,
}

impl FailureCause {
    /// The cause that the error of a write to `path` carries.
    pub(crate) fn of_write(path: &Path, error: &io::Error) -> Option<FailureCause> {
        if error.get_ref()?.is::<WrongChecksum>() {
            return Some(FailureCause::WrongChecksum);
        }
        let bytes = DiskFull::bytes_in(error)?;
        // The path itself may be a link to another disk.
        let directory = path.parent().unwrap_or(path).to_owned();
        Some(FailureCause::NoRoom(DiskNeed { path: directory, bytes, files: 0 }))
    }

    /// The pace that replaces that of the kind. `None` means no retry.
    pub fn pace(&self) -> Option<Pace> {
        match self {
            FailureCause::Unrepeatable => None,
            // Until there is room, a retry only asks for the free space.
            FailureCause::NoRoom(_) => Some(Pace::Quick),
            FailureCause::StartLimit(left) => {
                let seconds = u16::try_from(left.as_secs().saturating_add(1)).unwrap_or(u16::MAX);
                Some(Pace::NotBefore { seconds: seconds.min(LIMIT_WAIT_SECONDS_MAX) })
            }
            FailureCause::WrongChecksum => Some(Pace::Rare),
        }
    }
}

/// The content of an `io::Error` about a download with another digest. It holds the message.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct WrongChecksum(pub(crate) String);

/// How a run relates to the last failure of its resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Attempt {
    /// Nothing has failed, or another refresh has arrived since.
    #[default]
    First,
    /// It tries what has failed before.
    Repeated,
    /// After a failure, an operator has changed the declaration or run `quorate retry`.
    Requested,
}

/// How quickly the retries of a resource follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// A retry is cheap.
    Quick,
    /// A retry may download or unpack a lot, and all hosts may ask the same server.
    Slow,
    /// A retry is costly, and will probably fail until a person has acted.
    ///
    /// The pause grows from a minute to six hours.
    Rare,
    /// A retry is cheap, but cannot succeed before this time has passed.
    NotBefore { seconds: u16 },
}

impl Pace {
    /// The pace that a kind declares for these fields.
    pub fn of(kind: &str, fields: &Fields) -> Option<Pace> {
        match super::find(kind) {
            Some(kind) => (kind.conduct.retries)(fields),
            // An `undocmd` may have done half of its work.
            None if kind == UNDO => {
                let undone =
                    super::str_field(fields, UNDONE_KIND).filter(|kind| *kind != "exec")?;
                Pace::of(undone, &Fields::new()).or(Some(Pace::Quick))
            }
            // The graph makes this resource out of the field `validate` of others.
            None => (kind == super::VALIDATE).then_some(Pace::Quick),
        }
    }

    /// The pause that follows this many failed retries.
    pub fn pause(self, retries: u8) -> Duration {
        let (first_seconds, factor, longest_seconds): (u64, u64, u64) = match self {
            Pace::Quick => (1, 2, 60),
            Pace::Slow => (10, 2, 15 * 60),
            Pace::Rare => (60, 4, 6 * 60 * 60),
            Pace::NotBefore { seconds } => {
                return Pace::Quick.pause(retries).max(Duration::from_secs(seconds.into()));
            }
        };
        let grown = first_seconds.saturating_mul(factor.saturating_pow(retries.into()));
        Duration::from_secs(grown.min(longest_seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_limit() {
        let pauses = |pace: Pace| [0, 1, 2, 6, u8::MAX].map(|count| pace.pause(count).as_secs());
        assert_eq!(pauses(Pace::Quick), [1, 2, 4, 60, 60]);
        assert_eq!(pauses(Pace::Slow), [10, 20, 40, 640, 900]);
        assert_eq!(pauses(Pace::Rare), [60, 240, 960, 21_600, 21_600]);
    }

    #[test]
    fn retry_waits_for_the_start_limit_but_not_for_ever() {
        let first_pause = |left| FailureCause::StartLimit(left).pace().unwrap().pause(0).as_secs();
        assert_eq!(first_pause(Duration::from_millis(42_500)), 43);
        assert_eq!(first_pause(Duration::MAX), 900);
    }
}
