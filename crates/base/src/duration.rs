//! Reads and writes durations such as `5m`, for flags and for site files alike.

use std::time::Duration;

use thiserror::Error;

/// A unit of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
}

impl Unit {
    const LARGEST_FIRST: [Unit; 5] =
        [Unit::Day, Unit::Hour, Unit::Minute, Unit::Second, Unit::Millisecond];

    fn suffix(self) -> &'static str {
        match self {
            Unit::Millisecond => "ms",
            Unit::Second => "s",
            Unit::Minute => "m",
            Unit::Hour => "h",
            Unit::Day => "d",
        }
    }

    /// What people write in place of the suffix.
    fn words(self) -> &'static [&'static str] {
        match self {
            Unit::Millisecond => &["ms", "msec", "millisecond", "milliseconds"],
            Unit::Second => &["s", "sec", "secs", "second", "seconds"],
            Unit::Minute => &["m", "min", "mins", "minute", "minutes"],
            Unit::Hour => &["h", "hr", "hrs", "hour", "hours"],
            Unit::Day => &["d", "day", "days"],
        }
    }

    fn millis(self) -> u64 {
        match self {
            Unit::Millisecond => 1,
            Unit::Second => 1_000,
            Unit::Minute => 60_000,
            Unit::Hour => 3_600_000,
            Unit::Day => 86_400_000,
        }
    }

    fn times(self, count: u64) -> Option<Duration> {
        match self {
            Unit::Millisecond => Some(Duration::from_millis(count)),
            _ => count.checked_mul(self.millis() / 1_000).map(Duration::from_secs),
        }
    }
}

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DurationError {
    #[error("write a whole number and one unit (ms, s, m, h or d), such as 30s or 90m")]
    Malformed,
    #[error("the number is too large; write a duration such as 30s or 90m")]
    TooLong,
}

/// Reads digits and a unit, such as `300ms` or `2h`.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    read(text, None)
}

/// Like [`parse`], but a number without a unit counts in `bare`.
pub fn parse_or(text: &str, bare: Unit) -> Result<Duration, DurationError> {
    read(text, Some(bare))
}

fn read(text: &str, bare: Option<Unit>) -> Result<Duration, DurationError> {
    let (digits, suffix) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    if digits.is_empty() {
        return Err(DurationError::Malformed);
    }

    let unit = match suffix {
        "" => bare,
        _ => Unit::LARGEST_FIRST.into_iter().find(|unit| unit.suffix() == suffix),
    };
    let unit = unit.ok_or(DurationError::Malformed)?;
    digits.parse().ok().and_then(|count| unit.times(count)).ok_or(DurationError::TooLong)
}

/// Rewrites a duration such as `1h30m`, `1.5h` or `5 min` for [`parse`], which is all that older
/// agents read. `None` if the text needs no rewriting, or is no duration.
pub fn respell(text: &str) -> Option<String> {
    if parse(text).is_ok() {
        return None;
    }

    // Each unit must be smaller than the one before, so that `1m30m` stays a mistake.
    let mut units = Unit::LARGEST_FIRST.into_iter();
    let mut millis: u64 = 0;
    let mut rest = text.trim();
    loop {
        let (number, after) = split_after(rest, |sign| sign.is_ascii_digit() || sign == '.');
        let (word, after) = split_after(after.trim_start(), |sign| sign.is_ascii_alphabetic());
        let unit = units.find(|unit| unit.words().contains(&word))?;
        millis = millis.checked_add(exact_millis(number, unit)?)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(format(Duration::from_millis(millis)));
        }
    }
}

fn split_after(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|sign| !belongs(sign)).unwrap_or(text.len()))
}

/// `None` unless the decimal number makes whole milliseconds.
fn exact_millis(number: &str, unit: Unit) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let divisor = 10_u64.checked_pow(fraction.len().try_into().ok()?)?;
    let scaled = format!("{whole}{fraction}").parse::<u64>().ok()?.checked_mul(unit.millis())?;
    scaled.is_multiple_of(divisor).then_some(scaled / divisor)
}

/// Writes a duration in the largest unit that is exact, so that [`parse`] reads it back.
pub fn format(duration: Duration) -> String {
    let millis = duration.as_millis();
    let is_exact = |unit: &Unit| millis > 0 && millis.is_multiple_of(unit.millis().into());
    let unit = Unit::LARGEST_FIRST.into_iter().find(is_exact).unwrap_or(Unit::Second);
    format!("{}{}", millis / u128::from(unit.millis()), unit.suffix())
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
    fn other_spellings_are_rewritten_with_one_unit() {
        for (text, wanted) in [
            ("1h30m", "90m"),
            ("5 min", "5m"),
            ("1.5h", "90m"),
            ("2 days 1 hour", "49h"),
            ("1s 500ms", "1500ms"),
        ] {
            assert_eq!(respell(text).as_deref(), Some(wanted), "{text}");
        }
        for text in ["", "5m", "5", "m", "1h30", "1m1h", "1m30m", "0.5ms", "1.2.3s", "5M", "-1h"] {
            assert_eq!(respell(text), None, "{text}");
        }
    }

    #[test]
    fn bare_number_needs_a_default_unit() {
        assert_eq!(parse("60"), Err(DurationError::Malformed));
        assert_eq!(parse_or("60", Unit::Millisecond), parse("60ms"));
        assert_eq!(parse_or("60s", Unit::Millisecond), parse("1m"));
    }

    #[test]
    fn malformed_and_huge_durations_are_rejected() {
        for text in ["", "h", "2w", "-1h", "1.5h", "1h30m", "5 m", "é"] {
            assert_eq!(parse_or(text, Unit::Second), Err(DurationError::Malformed), "{text}");
        }
        for text in ["99999999999999999999s", "9999999999999999999d"] {
            assert_eq!(parse(text), Err(DurationError::TooLong));
        }
    }
}
