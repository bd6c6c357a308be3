//! Finds the times that systemd would reject, so that `check` reports them before a host does.
//!
//! The check knows the shapes and ranges of `man systemd.time`. What it cannot judge, such as the
//! name of a time zone, passes.

use std::ops::RangeInclusive;

const SHORTHANDS: &str = "minutely hourly daily weekly monthly quarterly semiannually \
                          semi-annually biannually bi-annually yearly annually anually";
const WEEKDAYS: &str =
    "mon tue wed thu fri sat sun monday tuesday wednesday thursday friday saturday sunday";
const SPAN_UNITS: &str = "us usec µs μs ms msec s sec second seconds m min minute minutes h hr \
                          hour hours d day days w week weeks M month months y year years";

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// The next step if `time` is no calendar event.
pub(super) fn calendar_advice(time: &str) -> Option<String> {
    if is_calendar_event(time) {
        return None;
    }
    Some(if let Some(hour) = hour_of_day(time) {
        format!("write `time: \"{hour:02}:00\"`")
    } else if is_span(time) && !time.ends_with(|sign: char| sign.is_ascii_digit()) {
        "that is a time span; for every five minutes, write `time: \"*:0/5\"`".to_owned()
    } else if time.to_ascii_lowercase().starts_with("sun..") {
        "systemd's week starts on Monday, so write a list such as `Sun,Mon..Thu`".to_owned()
    } else {
        "write a time such as `daily` or `Mon..Fri 02:30`; see `man systemd.time`".to_owned()
    })
}

/// Reads `2am` or `11 pm`.
fn hour_of_day(time: &str) -> Option<u8> {
    let time = time.to_ascii_lowercase();
    let (hour, offset) = match time.strip_suffix("am") {
        Some(hour) => (hour, 0),
        None => (time.strip_suffix("pm")?, 12),
    };
    let hour = hour.trim().parse::<u8>().ok().filter(|hour| (1..=12).contains(hour))?;
    Some(hour % 12 + offset)
}

fn is_calendar_event(time: &str) -> bool {
    // A specifier, or the seconds since 1970.
    if time.contains(['%', '@']) {
        return true;
    }

    let mut words = time.split_whitespace().peekable();
    if words.next_if(|word| has(SHORTHANDS, word)).is_none() {
        let weekdays = words.next_if(|word| are_weekdays(word));
        let date = words.next_if(|word| is_date(word));
        let time_of_day = words.next_if(|word| is_time_of_day(word));
        if weekdays.or(date).or(time_of_day).is_none() {
            return false;
        }
    }
    words.next_if(|word| may_be_time_zone(word));
    words.next().is_none()
}

fn are_weekdays(word: &str) -> bool {
    let number = |day: &str| {
        let position = WEEKDAYS.split(' ').position(|known| known.eq_ignore_ascii_case(day))?;
        Some(position % 7)
    };
    word.trim_end_matches(',').split(',').all(|range| {
        let days = range.split("..").flat_map(|part| part.split('-'));
        let numbers: Option<Vec<usize>> = days.map(number).collect();
        // A range cannot cross the end of the week, which is Sunday.
        numbers.is_some_and(|numbers| numbers.is_sorted())
    })
}

fn is_date(word: &str) -> bool {
    // After `~`, the days count back from the end of the month, and so does their step.
    let word = match word.rsplit_once('/') {
        Some((start, step)) if start.contains('~') && step.parse::<u8>().is_ok() => start,
        _ => word,
    };
    let is_month_and_day = |month, day| is_within(month, 1..=12) && is_within(day, 1..=31);
    match Vec::from_iter(word.split(['-', '~']))[..] {
        [month, day] => is_month_and_day(month, day),
        [year, month, day] => is_within(year, 0..=9999) && is_month_and_day(month, day),
        _ => false,
    }
}

fn is_time_of_day(word: &str) -> bool {
    match Vec::from_iter(word.split(':'))[..] {
        [hour, minute] => is_within(hour, 0..=23) && is_within(minute, 0..=59),
        [hour, minute, second] => {
            is_within(hour, 0..=23) && is_within(minute, 0..=59) && is_within(second, 0..=59)
        }
        _ => false,
    }
}

/// Checks one part of a date or a time, such as `*`, `1,15` or `8..18/2`.
fn is_within(part: &str, range: RangeInclusive<u32>) -> bool {
    let number = |value: &str| {
        let whole = value.split('.').next().unwrap_or_default();
        whole.parse().ok().filter(|number| range.contains(number))
    };
    let is_item = |item: &str| {
        let (values, step) = item.split_once('/').map_or((item, None), |(a, b)| (a, Some(b)));
        let Some(numbers) = values.split("..").map(number).collect::<Option<Vec<u32>>>() else {
            return false;
        };
        let Some(step) = step else { return numbers.is_sorted() };
        let Some(step) = step.parse::<f64>().ok().filter(|step| *step > 0.0) else { return false };
        match numbers[..] {
            // Without an end, the value must repeat at least once.
            [start] => f64::from(start) + step < f64::from(range.end() + 1),
            _ => numbers.is_sorted(),
        }
    };
    let has_no_letter = !part.contains(char::is_alphabetic);
    part == "*" || (has_no_letter && part.split(',').all(is_item))
}

fn may_be_time_zone(word: &str) -> bool {
    let is_other_word = has("am pm", word) || has(SHORTHANDS, word) || are_weekdays(word);
    // The abbreviation of a local zone can be an offset such as `+03`.
    word.starts_with(|sign: char| sign.is_ascii_alphabetic() || "+-".contains(sign))
        && !is_other_word
}

/// Whether `time` is a span such as `90`, `15min` or `1h 30min`.
pub(super) fn is_span(time: &str) -> bool {
    let is_of_number = |sign: char| sign.is_ascii_digit() || "+. ".contains(sign);
    let mut units = time.split(is_of_number).filter(|unit| !unit.is_empty());
    time == "infinity"
        || time.contains('%')
        || (time.starts_with(is_of_number)
            && units.all(|unit| SPAN_UNITS.split(' ').any(|known| known == unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calendar_events_of_systemd_pass() {
        for time in [
            "daily",
            "Weekly Pacific/Auckland",
            "Mon..Fri 02:30",
            "Sat,Thu,Mon..Wed,Sat..Sun",
            "Mon,Sun 12-*-* 2,1:23",
            "Wed, 17:48",
            "Wed-Sat 12-10-15 1:2:3",
            "*-02~03",
            "Mon *-05~07/1",
            "10-15",
            "*:2/3",
            "*:0/59",
            "*:0..10/20",
            "*-*~28/7",
            "12..14:10,20,30",
            "05:40:23.4200004/3.1700005",
            "2003-02..04-05 05:40 UTC",
            "@1700000000",
        ] {
            assert_eq!(calendar_advice(time), None, "{time}");
        }
    }

    #[test]
    fn other_times_get_advice() {
        for (time, advice) in [
            ("2am", "\"02:00\""),
            ("12 PM", "\"12:00\""),
            ("5m", "time span"),
            ("25:00", "systemd.time"),
            ("02:60", "systemd.time"),
            ("2:30 pm", "systemd.time"),
            ("*-13-01", "systemd.time"),
            ("*:*/5", "systemd.time"),
            ("daily 02:00", "systemd.time"),
            ("nightly", "systemd.time"),
            ("Sun..Thu 02:00", "starts on Monday"),
            ("Fri..Mon", "systemd.time"),
            ("*:0/60", "systemd.time"),
            ("*:30/30", "systemd.time"),
            ("*:10..5", "systemd.time"),
        ] {
            assert!(calendar_advice(time).is_some_and(|found| found.contains(advice)), "{time}");
        }
    }

    #[test]
    fn span_has_only_numbers_and_units() {
        assert!(["90", "15min", "1h 30min", "1.5 hours", "infinity"].into_iter().all(is_span));
        assert!(!["daily", "2am", "02:30", "min"].into_iter().any(is_span));
    }
}
