//! Reads the durations on the toolkit's command lines.

use std::time::Duration;

/// A longer duration could make a clock overflow.
const DURATION_MAX: Duration = Duration::from_hours(1000 * 366 * 24);

/// Reads a duration such as `5m`. A bare number means seconds.
///
/// # Errors
/// The error says how to write a duration.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    match text.parse().map(Duration::from_secs).or_else(|_| humantime::parse_duration(text)) {
        Ok(duration) if duration <= DURATION_MAX => Ok(duration),
        Ok(_) => Err("the duration is too long"),
        Err(_) => Err("expected a duration such as 30s or 5m, or a number of seconds"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_has_a_unit_or_is_in_seconds() {
        for (text, seconds) in [("60", 60), ("0", 0), ("5m", 300), ("1m 30s", 90)] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)));
        }
        for text in ["", "-1", "5x", "18446744073709551615"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
