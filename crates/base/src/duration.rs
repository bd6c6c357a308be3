//! Reads and writes durations such as `5m`, for flags and for site files alike.

use std::time::Duration;

use thiserror::Error;

/// The units that [`format`] writes, largest first, each with its length in milliseconds.
const UNITS: [(&str, u128); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// `humantime` panics if the parts add up to exactly 2^64 seconds, which takes more digits.
const DIGITS_MAX: usize = 13;

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DurationError {
    #[error("write a whole number and one unit (ms, s, m, h or d), such as 30s or 90m")]
    Malformed,
    #[error("the number is too large; write a duration such as 30s or 90m")]
    TooLong,
}

/// Reads a duration of whole milliseconds, such as `300ms`, `1h30m`, `1.5h` or `5 min`.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    // Months and years have no fixed length, and `5M` is more likely a typo for minutes.
    let is_of_calendar = |unit: &str| unit.starts_with(['M', 'y']) || unit.starts_with("month");
    if is_number(text) || text.split(|sign: char| !sign.is_alphabetic()).any(is_of_calendar) {
        return Err(DurationError::Malformed);
    }
    if text.bytes().filter(u8::is_ascii_digit).count() > DIGITS_MAX {
        return Err(DurationError::TooLong);
    }

    // Stored deploys can have `500 milliseconds` and `.5h`, which the library does not know.
    let mut text = text.trim().replace("milliseconds", "ms").replace("millisecond", "ms");
    if text.starts_with('.') {
        text.insert(0, '0');
    }
    match humantime::parse_duration(&text) {
        Ok(time) if time.subsec_nanos().is_multiple_of(1_000_000) => Ok(time),
        _ => Err(DurationError::Malformed),
    }
}

/// Like [`parse`], but `bare` converts a number without a unit.
pub fn parse_or(text: &str, bare: fn(u64) -> Duration) -> Result<Duration, DurationError> {
    if is_number(text) {
        return text.parse().map(bare).map_err(|_| DurationError::TooLong);
    }
    parse(text)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the text has the form that [`format`] writes: digits, and one short unit.
pub fn has_one_unit(text: &str) -> bool {
    UNITS.iter().any(|(suffix, _)| text.strip_suffix(suffix).is_some_and(is_number))
}

/// Writes a duration in the largest unit that is exact. Keys in the store have this form.
pub fn format(duration: Duration) -> String {
    let millis = duration.as_millis();
    match UNITS.iter().find(|(_, length)| millis > 0 && millis.is_multiple_of(*length)) {
        Some((suffix, length)) => format!("{}{suffix}", millis / length),
        None => "0s".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_unit_is_read_and_written() {
        for (text, millis) in [
            ("0s", 0),
            ("1500ms", 1_500),
            ("90s", 90_000),
            ("5m", 300_000),
            ("2h", 7_200_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)));
            assert_eq!(format(Duration::from_millis(millis)), text);
        }
    }

    #[test]
    fn other_spellings_keep_their_meaning() {
        for (text, wanted) in [
            ("1h30m", "90m"),
            (" 5 min ", "5m"),
            ("1.5h", "90m"),
            (".5h", "30m"),
            ("2 days 1 hour", "49h"),
            ("1s 500ms", "1500ms"),
            ("1 second 1 millisecond", "1001ms"),
            ("250 milliseconds", "250ms"),
        ] {
            assert_eq!(parse(text).map(format).as_deref(), Ok(wanted), "{text}");
        }
    }

    #[test]
    fn bare_number_needs_a_default_unit() {
        for text in ["60", "0"] {
            assert_eq!(parse(text), Err(DurationError::Malformed));
        }
        assert_eq!(parse_or("60", Duration::from_millis), parse("60ms"));
        assert_eq!(parse_or("60s", Duration::from_millis), parse("1m"));
    }

    #[test]
    fn months_and_years_are_rejected() {
        for text in ["5M", "1h5M", "1 month", "2months", "1y", "1 yr", "2 years 1 day"] {
            assert_eq!(parse(text), Err(DurationError::Malformed), "{text}");
        }
    }

    #[test]
    fn malformed_and_huge_durations_are_rejected() {
        for text in ["", "h", "-1h", "+5", "1h30", "0.5ms", "1.2.3s", "5us", "é"] {
            assert_eq!(
                parse_or(text, Duration::from_secs),
                Err(DurationError::Malformed),
                "{text}"
            );
        }
        for text in ["9999999999999999999d", "18446744073709551615s 1000ms"] {
            assert_eq!(parse(text), Err(DurationError::TooLong));
        }
    }
}
