//! Records when each resource reached its state, and when each visible `host` block began. A later
//! run must have the same nodes, resources, states and blocks, but may have other times.

use serde_json::Value;

/// Converts the data of a timeline to text lines, which are stored as the recorded output. There is
/// one line for each node, each event, and each resource on a node.
///
/// Each entry of `events` has a Unix time in milliseconds and the name of a code block. In the
/// returned lines, all times are milliseconds since the start of the timeline.
pub(crate) fn describe(
    statuses: &[(String, Option<Value>)],
    events: &[(u64, String)],
) -> Vec<String> {
    let mut marks: Vec<(u64, usize, String)> = Vec::new();
    for (lane, (_, status)) in statuses.iter().enumerate() {
        let resources = status.as_ref().and_then(|status| status["resources"].as_array());
        for one in resources.into_iter().flatten() {
            let text = |name: &str| one[name].as_str().unwrap_or("unknown").to_owned();
            let since = one["since_ms"].as_u64().unwrap_or_default();
            marks.push((since, lane, format!("{} {}", text("state"), text("id"))));
        }
    }
    marks.sort();
    let times = marks.iter().map(|mark| mark.0).chain(events.iter().map(|event| event.0));
    let first = times.min().unwrap_or_default();
    let mut lines: Vec<String> = statuses.iter().map(|(host, _)| format!("lane {host}")).collect();
    lines.extend(events.iter().map(|(at, what)| format!("event {} {what}", at - first)));
    lines.extend(
        marks
            .iter()
            .map(|(at, lane, what)| format!("mark {} {} {what}", statuses[*lane].0, at - first)),
    );
    lines
}

/// Whether two timelines from [`describe`] are equal, ignoring timestamps and the order of lines.
pub(crate) fn same(one: &[String], other: &[String]) -> bool {
    let plain = |lines: &[String]| {
        let mut plain: Vec<String> = lines.iter().map(|line| timeless(line)).collect();
        plain.sort();
        plain
    };
    plain(one) == plain(other)
}

pub(crate) fn timeless(line: &str) -> String {
    let is_time = |word: &&str| !word.is_empty() && word.chars().all(|c| c.is_ascii_digit());
    let at = usize::from(line.starts_with("mark ")) + 1;
    let words = line.split(' ').enumerate().filter(|(n, word)| *n != at || !is_time(word));
    words.map(|(_, word)| word).collect::<Vec<_>>().join(" ")
}
