//! Formats counts, lists, times and untrusted text for messages.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// The last second of the year 9999.
const CALENDAR_END_SECONDS: u64 = 253_402_300_799;
/// A message quotes at most this many characters of another host's text.
const MAX_SHOWN: usize = 80;

/// Prepares text from another host for a message: one line, limited length, no control characters.
pub fn shown(text: &str) -> String {
    shown_up_to(text, MAX_SHOWN)
}

/// Works like [`shown`], but keeps up to `limit` characters.
pub fn shown_up_to(text: &str, limit: usize) -> String {
    let plain = |c: char| if c.is_control() { '\u{fffd}' } else { c };
    let mut shown: String = text.chars().take(limit).map(plain).collect();
    if text.chars().nth(limit).is_some() {
        shown.push('…');
    }
    shown
}

/// A count with its noun, such as `1 voter` or `2 voters`.
pub fn counted(n: usize, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

/// Joins items as in a sentence: `a`, `a and b`, or `a, b and c`.
pub fn listed<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    let last = items.pop().unwrap_or_default();
    if items.is_empty() { last } else { format!("{} and {last}", items.join(", ")) }
}

/// Like [`listed`], but names at most `limit` items: `a, b and 7 more`.
pub fn listed_up_to<T: fmt::Display>(items: impl IntoIterator<Item = T>, limit: usize) -> String {
    let mut items = items.into_iter();
    let mut names: Vec<String> = items.by_ref().take(limit).map(|item| item.to_string()).collect();
    let others = items.count();
    if others > 0 {
        names.push(format!("{others} more"));
    }
    listed(names)
}

/// Formats seconds since 1970, such as `2026-11-22 10:31:07 UTC`. A time beyond the end of the
/// calendar is shown as that end.
pub fn date(seconds: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(seconds.min(CALENDAR_END_SECONDS));
    humantime::format_rfc3339_seconds(time).to_string().replace('T', " ").replace('Z', " UTC")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_has_and_before_its_last_item() {
        let of = |count: usize| listed(&["a", "b", "c"][..count]);
        assert_eq!([0, 1, 2, 3].map(of), ["", "a", "a and b", "a, b and c"]);
    }

    #[test]
    fn long_list_counts_its_other_items() {
        assert_eq!(listed_up_to(1..=2, 2), "1 and 2");
        assert_eq!(listed_up_to(1..=9, 2), "1, 2 and 7 more");
    }

    #[test]
    fn date_stops_at_the_end_of_the_calendar() {
        assert_eq!(date(86_461), "1970-01-02 00:01:01 UTC");
        assert_eq!(date(u64::MAX), "9999-12-31 23:59:59 UTC");
    }
}
