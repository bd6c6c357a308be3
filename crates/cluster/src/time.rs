//! Times and durations as text for people.

use jiff::Timestamp;

pub use quorate_protocol::text::date;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// The longest planned absence of a host, in seconds.
pub const LONGEST_ABSENCE: u64 = 7 * DAY;

/// Formats a Unix timestamp as a time of day, such as `10:31 UTC`.
pub fn clock(at: u64) -> String {
    in_utc(at, "%H:%M UTC")
}

/// The date and time without seconds: `2026-11-22 10:31 UTC`.
pub fn date_to_minute(at: u64) -> String {
    in_utc(at, "%Y-%m-%d %H:%M UTC")
}

/// What every list says about an offline host: `last seen 2026-11-22 10:31 UTC`.
pub fn last_seen(at: u64) -> String {
    format!("last seen {}", date_to_minute(at))
}

/// A time beyond the end of the calendar is shown as that end, in the year 9999.
fn in_utc(at: u64, format: &str) -> String {
    let time = i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok());
    time.unwrap_or(Timestamp::MAX).strftime(format).to_string()
}

/// A duration in its largest useful unit: `3 s`, `12 min`, `5 h`, `9 days`.
pub fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / MINUTE),
        7200..172_800 => format!("{} h", seconds / HOUR),
        _ => format!("{} days", seconds / DAY),
    }
}

/// Formats the time that has passed since `at`. The clocks of hosts can differ, so `at` may be in
/// the future. In that case, the result is `0 s`.
pub fn ago(at: u64, now: u64) -> String {
    span(now.saturating_sub(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_those_of_the_calendar() {
        for (at, expected) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_583_020_799, "2020-02-29 23:59:59 UTC"),
            (1_795_392_439, "2026-11-23 00:07:19 UTC"),
        ] {
            assert_eq!(date(at), expected);
        }
        assert_eq!(clock(1_795_392_439), "00:07 UTC");
    }

    #[test]
    fn dates_to_the_minute_are_those_of_the_calendar() {
        for (seconds, want) in [
            (0, "1970-01-01 00:00 UTC"),
            (951_782_400, "2000-02-29 00:00 UTC"),
            (951_868_799, "2000-02-29 23:59 UTC"),
            (1_735_689_599, "2024-12-31 23:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00 UTC"),
        ] {
            assert_eq!(date_to_minute(seconds), want);
        }
        assert!(date_to_minute(u64::MAX).ends_with("UTC"));
    }

    #[test]
    fn spans_are_shown_in_one_unit() {
        for (seconds, expected) in
            [(0, "0 s"), (119, "119 s"), (120, "2 min"), (7200, "2 h"), (200_000, "2 days")]
        {
            assert_eq!(span(seconds), expected);
        }
        assert_eq!(ago(10, 5), "0 s");
    }
}
