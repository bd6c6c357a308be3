//! The functions for the time. Only the clock and the time zone are queries, so one evaluation is
//! enough for each second.

use jiff::{Timestamp, ZonedDateTime};

use super::{Call, Row};
use crate::mcl::fault::{Fault, Outcome};
use crate::mcl::value::Value;
use crate::mcl::world::{Answer, Query};

/// The parts of Go's layouts, each with its letter for `strftime`. A longer one comes first.
const LAYOUT: [(&str, &str); 12] = [
    ("2006", "%Y"),
    ("01", "%m"),
    ("02", "%d"),
    ("15", "%H"),
    ("04", "%M"),
    ("05", "%S"),
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("-0700", "%z"),
];

/// The starts of the other parts that Go replaces. Left as text, they would give a wrong time.
const UNSUPPORTED: [&str; 13] =
    ["1", "2", "3", "4", "5", "06", "002", "PM", "pm", "-07", "Z07", ".000", ".999"];

pub(super) const ROWS: &[Row] =
    &[
        ("datetime.now", "() int", |call, _| call.live(Query::Now, None)),
        ("datetime.hour", "(int) int", |call, args| {
            Ok(i64::from(local(call, &args[0])?.hour()).into())
        }),
        ("datetime.weekday", "(int) str", |call, args| {
            Ok(format(call, &args[0], "Monday")?.to_lowercase().into())
        }),
        ("datetime.print", "(int) str", |call, args| {
            format(call, &args[0], "2006-01-02 15:04:05 -0700 MST").map(Value::from)
        }),
        ("datetime.format", "(int, str) str", |call, args| {
            format(call, &args[0], args[1].text()?).map(Value::from)
        }),
    ];

fn local(call: &mut Call<'_, '_>, seconds: &Value) -> Outcome<ZonedDateTime> {
    let Answer::Zone(zone) = call.ask(Query::Zone, None)? else { return Err(Fault::unknown()) };
    let time = Timestamp::from_second(seconds.int()?)
        .map_err(|_| call.misused("the year has more than 4 digits"))?;
    Ok(time.to_zoned_datetime(zone))
}

fn format(call: &mut Call<'_, '_>, seconds: &Value, mut layout: &str) -> Outcome<String> {
    call.evaluator.pay(16 * layout.len())?;
    let time = local(call, seconds)?;
    let mut all = String::new();
    while let Some(letter) = layout.chars().next() {
        let part = LAYOUT.iter().find_map(|(part, code)| {
            let rest = layout.strip_prefix(part)?;
            // `Month` and `Janet` are text.
            let is_word = matches!(*part, "Jan" | "Mon")
                && rest.starts_with(|it: char| it.is_ascii_lowercase());
            (!is_word).then_some((code, rest))
        });
        layout = if let Some((code, rest)) = part {
            all += &time.strftime(code).to_string();
            rest
        } else if UNSUPPORTED.iter().any(|part| layout.starts_with(part)) {
            return Err(call
                .misused(&format!("a layout supports only {}", LAYOUT.map(|it| it.0).join(" "))));
        } else {
            all.push(letter);
            &layout[letter.len_utf8()..]
        };
    }
    Ok(all)
}
