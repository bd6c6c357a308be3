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
    /// Returns `None` for a kind that runs the user's code, recovers by itself, or cannot fail.
    pub fn of(kind: &str, fields: &Fields) -> Option<Pace> {
        match kind {
            "archive" | "gzip" | "pkg" | "repository" | "tar" => Some(Pace::Slow),
            "file" if fields.contains_key("url") => Some(Pace::Slow),
            "cron" | "file" | "group" | "hostname" | "kv" | "line" | "mount" | "password"
            | "setting" | "ssh:authorized_key" | "svc" | "sysctl" | "user" | "validate" => {
                Some(Pace::Quick)
            }
            _ => None,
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

    #[test]
    fn only_the_listed_kinds_go_without_default_retries() {
        let names = crate::kind::exportable().map(|kind| kind.name());
        let left: Vec<_> = names.filter(|it| Pace::of(it, &Fields::new()).is_none()).collect();
        assert_eq!(left.join(" "), "exec msg noop output print probe test timer value puppet");
    }
}
