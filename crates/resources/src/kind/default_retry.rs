//! Decides which resources a running agent retries without `meta.retry`, and how often.
//!
//! A run can still exclude its own failure with [`super::InGraph::forbid_retry`].

use std::time::Duration;

use quorate_base::spec::Fields;

/// How quickly the retries of a resource follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// A retry is cheap.
    Quick,
    /// A retry may download or unpack a lot, and all hosts may ask the same server.
    Slow,
}

impl Pace {
    /// The pace that a kind declares for these fields.
    pub fn of(kind: &str, fields: &Fields) -> Option<Pace> {
        match super::find(kind) {
            Some(kind) => (kind.conduct.retries)(fields),
            // The graph makes this resource out of the field `validate` of others.
            None => (kind == super::VALIDATE).then_some(Pace::Quick),
        }
    }

    /// The pause that follows this many failed retries.
    pub fn pause(self, retries: u8) -> Duration {
        let (first_seconds, longest_seconds): (u64, u64) = match self {
            Pace::Quick => (1, 60),
            Pace::Slow => (10, 15 * 60),
        };
        Duration::from_secs((first_seconds << retries.min(16)).min(longest_seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit() {
        let pauses = |pace: Pace| [0, 1, 2, 6, u8::MAX].map(|count| pace.pause(count).as_secs());
        assert_eq!(pauses(Pace::Quick), [1, 2, 4, 60, 60]);
        assert_eq!(pauses(Pace::Slow), [10, 20, 40, 640, 900]);
    }
}
