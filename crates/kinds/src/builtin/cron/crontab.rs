//! Recognizes the time expressions of crontab, and translates the easy ones for an error message.

use std::ops::RangeInclusive;

const WEEKDAYS: [&str; 8] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];

/// Whether `time` is written as in a crontab. A calendar event has at most four words.
pub(super) fn is_crontab(time: &str) -> bool {
    let starts_like_minutes = time.starts_with(|sign: char| sign == '*' || sign.is_ascii_digit());
    let is_timestamp = |rest: &str| rest.starts_with(|sign: char| sign.is_ascii_digit());
    time.strip_prefix('@').is_some_and(|rest| !is_timestamp(rest))
        || starts_like_minutes && time.split_whitespace().count() >= 5
}

/// The calendar event with the same times, if there is a simple one.
pub(super) fn calendar_event(time: &str) -> Option<String> {
    match time.split_whitespace().collect::<Vec<_>>()[..] {
        ["@hourly" | "@daily" | "@monthly" | "@yearly" | "@annually"] => {
            Some(time.replace('@', ""))
        }
        ["@midnight"] => Some("daily".to_owned()),
        // systemd's `weekly` means Monday.
        ["@weekly"] => Some("Sun *-*-* 00:00".to_owned()),
        // If both days are given, cron needs either to fit, but systemd needs both.
        [minute, hour, day, month, weekday] if day == "*" || weekday == "*" => Some(format!(
            "{}*-{}-{} {}:{}",
            weekdays(weekday)?,
            numbers(month, 1..=12)?,
            numbers(day, 1..=31)?,
            numbers(hour, 0..=23)?,
            numbers(minute, 0..=59)?
        )),
        _ => None,
    }
}

fn numbers(field: &str, range: RangeInclusive<u8>) -> Option<String> {
    let number = |text: &str| text.parse().ok().filter(|number| range.contains(number));
    if field == "*" {
        return Some(field.to_owned());
    }
    if let Some(step) = field.strip_prefix("*/") {
        let step =
            number(step).filter(|step| *step > 0 && range.contains(&(range.start() + step)))?;
        return Some(format!("{:02}/{step}", range.start()));
    }
    list(field, number, |number| format!("{number:02}"))
}

/// The days of the week and a space, or the empty text for every day.
fn weekdays(field: &str) -> Option<String> {
    if field == "*" {
        return Some(String::new());
    }
    let number = |text: &str| {
        let named = WEEKDAYS.iter().position(|day| day.eq_ignore_ascii_case(text));
        let number = named.or_else(|| text.parse().ok()).filter(|day| *day < WEEKDAYS.len())?;
        // systemd's week ends with Sunday.
        u8::try_from(if number == 0 { 7 } else { number }).ok()
    };
    if field.split(',').any(|item| item == "0-7") {
        return Some(String::new());
    }
    Some(list(field, number, |day| WEEKDAYS[usize::from(day)].to_owned())? + " ")
}

/// Translates a list of values and ranges, such as `1,3-5`.
fn list(field: &str, parse: impl Fn(&str) -> Option<u8>, show: fn(u8) -> String) -> Option<String> {
    let item = |item: &str| match item.split_once('-') {
        Some((first, last)) => {
            let range = parse(first)?..=parse(last)?;
            (!range.is_empty()).then(|| format!("{}..{}", show(*range.start()), show(*range.end())))
        }
        None => parse(item).map(show),
    };
    Some(field.split(',').map(item).collect::<Option<Vec<_>>>()?.join(","))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn easy_expressions_are_translated() {
        for (crontab, event) in [
            ("30 2 * * *", Some("*-*-* 02:30")),
            ("*/15 * * * *", Some("*-*-* *:00/15")),
            ("0  8-17 * * 1-5", Some("Mon..Fri *-*-* 08..17:00")),
            ("0 0 1,15 */3 *", Some("*-01/3-01,15 00:00")),
            ("5 4 * * sun,6", Some("Sun,Sat *-*-* 04:05")),
            ("@daily", Some("daily")),
            ("@weekly", Some("Sun *-*-* 00:00")),
            ("@reboot", None),
            ("0 0 1 * 1", None),
            ("0 0 * * 0-3", None),
            ("60 0 * * *", None),
            ("*/0 0 * * *", None),
            ("0 3 * * * root backup", None),
        ] {
            assert!(is_crontab(crontab), "{crontab}");
            assert_eq!(calendar_event(crontab).as_deref(), event, "{crontab}");
        }
        for event in ["daily", "*:0/15", "Mon *-*-* 02:30:00 Europe/Berlin", "@1700000000"] {
            assert!(!is_crontab(event), "{event}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn suggestion_is_never_rejected_as_crontab(
            time in r"((\*|\*/[0-9]{1,3}|[0-9]([-,][0-9]{1,2})?|é) ){5}",
        ) {
            prop_assert!(calendar_event(&time).is_none_or(|event| !is_crontab(&event)));
        }
    }
}
