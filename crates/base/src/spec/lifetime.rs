//! Parses and formats the lifetime of an export.

use std::fmt;
use std::time::Duration;

/// How long an export lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lifetime {
    /// The export lasts while the exporting agent is connected to the store.
    Session,
    /// The export lasts until it is withdrawn.
    Permanent,
    /// The export expires this many seconds after the exporting agent has disconnected.
    For(u64),
}

/// Parses a duration of whole seconds, such as `10m`. Returns seconds.
pub fn seconds(text: &str) -> Option<u64> {
    duration(text).filter(|time| time.subsec_nanos() == 0).map(|time| time.as_secs())
}

/// Parses a duration as [`seconds`] does, but also accepts milliseconds, such as `300ms`.
pub fn duration(text: &str) -> Option<Duration> {
    crate::duration::parse(text).ok()
}

impl Lifetime {
    /// The shortest allowed lifetime, in seconds. etcd grants no shorter lease.
    pub const SECONDS_MIN: u64 = 2;
    /// See [`Lifetime::in_checksum`].
    const CHECKSUM_SECONDS_MIN: u64 = 10;
    /// The longest lifetime in seconds. It equals thirty days.
    pub const SECONDS_MAX: u64 = 30 * 86_400;

    /// Parses a lifetime: `session`, `permanent`, or a duration such as `10m`.
    pub fn parse(text: &str) -> Option<Self> {
        let found = match text {
            "session" => Lifetime::Session,
            "permanent" => Lifetime::Permanent,
            duration => {
                let range = Lifetime::SECONDS_MIN..=Lifetime::SECONDS_MAX;
                Lifetime::For(seconds(duration).filter(|seconds| range.contains(seconds))?)
            }
        };
        Some(found)
    }

    /// Whether the lifetime is shorter than ten seconds.
    pub fn is_short(self) -> bool {
        matches!(self, Lifetime::For(seconds) if seconds < Lifetime::CHECKSUM_SECONDS_MIN)
    }

    /// The time between two renewals of the lease of a short lifetime. `None` for other lifetimes.
    pub fn short_renewal_interval(self) -> Option<Duration> {
        match self {
            Lifetime::For(seconds) if self.is_short() => Some(Duration::from_secs(seconds) / 4),
            _ => None,
        }
    }

    /// The lifetime as it stands in stored records and their checksums, which has a minimum. Every
    /// version must compute the same checksums.
    #[must_use]
    pub fn in_checksum(self) -> Self {
        if self.is_short() { Lifetime::For(Lifetime::CHECKSUM_SECONDS_MIN) } else { self }
    }
}

impl fmt::Display for Lifetime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Lifetime::Session => f.write_str("session"),
            Lifetime::Permanent => f.write_str("permanent"),
            Lifetime::For(seconds) => {
                f.write_str(&crate::duration::format(Duration::from_secs(*seconds)))
            }
        }
    }
}
