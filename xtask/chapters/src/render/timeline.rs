//! Draws a recorded timeline. Each node has its own row, called a lane.

use std::fmt::Write as _;

use super::escape;

/// Width of the picture, in SVG units. This includes the column of node names on the left.
const WIDTH: f64 = 400.0;

const NAMES: f64 = 32.0;

/// Height of one node's row in the picture, in SVG units.
const LANE: f64 = 34.0;

/// One point on the timeline. The field `lane` identifies a node. A point with a lane shows when a
/// resource on that node reached a state. A point without a lane is an event. It shows when a
/// `{host}` code block began to run. Such a block runs a `cargo xtask` command outside the nodes.
struct Drawn<'a> {
    lane: Option<usize>,
    at: f64,
    state: &'a str,
    name: &'a str,
}

fn read<'a>(lines: &'a [String], lanes: &[&str]) -> Vec<Drawn<'a>> {
    let drawn = |line: &'a String| {
        if let Some(rest) = line.strip_prefix("event ") {
            let (at, name) = rest.split_once(' ')?;
            return Some(Drawn { lane: None, at: at.parse().ok()?, state: "event", name });
        }
        let mut words = line.strip_prefix("mark ")?.splitn(4, ' ');
        let (host, at) = (words.next()?, words.next()?);
        let (state, name) = (words.next()?, words.next()?);
        let lane = lanes.iter().position(|lane| *lane == host);
        Some(Drawn { lane, at: at.parse().ok()?, state, name })
    };
    lines.iter().filter_map(drawn).collect()
}

/// Shortens the event names by removing their common prefix, which is often the chapter's name. For
/// example, `backup-save` and `backup-restore` become `save` and `restore`.
fn shorten_event_names(drawn: &mut [Drawn<'_>]) {
    let mut events: Vec<_> = drawn.iter_mut().filter(|one| one.lane.is_none()).collect();
    let [first, _, ..] = &events[..] else { return };
    let Some(prefix) = first.name.find('-').map(|dash| &first.name[..=dash]) else { return };
    if events.iter().all(|one| one.name.starts_with(prefix)) {
        events.iter_mut().for_each(|one| one.name = &one.name[prefix.len()..]);
    }
}

/// Renders recorded lines as SVG. The output is deterministic, and the page's style sheet sets its
/// colours.
pub(crate) fn svg(lines: &[String], caption: &str) -> String {
    let lanes: Vec<&str> = lines.iter().filter_map(|line| line.strip_prefix("lane ")).collect();
    let mut drawn = read(lines, &lanes);
    shorten_event_names(&mut drawn);
    let last = drawn.iter().map(|one| one.at).fold(1.0, f64::max);
    let x = |at: f64| NAMES + (WIDTH - NAMES - 20.0) * at / last;
    let y = |lane: usize| LANE * (lane as f64 + 1.0);
    let bottom = y(lanes.len());
    let mut svg = format!(
        "<svg viewBox=\"0 0 {WIDTH} {:.0}\" role=\"img\" class=\"timeline\">",
        bottom + LANE
    );
    // Writing to a string cannot fail.
    let _ok = write!(svg, "<title>{}</title>", escape(caption));
    for (lane, host) in lanes.iter().enumerate() {
        let (host, y) = (escape(host), y(lane));
        let _ok = write!(
            svg,
            "<g data-lane=\"{host}\"><text x=\"4\" y=\"{y:.1}\">{host}</text>\
             <line class=\"lane\" x1=\"{NAMES}\" x2=\"{WIDTH}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/></g>"
        );
    }
    for one in &drawn {
        let (x, name, state) = (x(one.at), escape(one.name), escape(one.state));
        let seconds = one.at / 1000.0;
        let _ok = match one.lane {
            Some(lane) => write!(
                svg,
                "<circle class=\"mark {state}\" cx=\"{x:.1}\" cy=\"{:.1}\" r=\"5\">\
                 <title>{name} {state} after {seconds:.1} s</title></circle>",
                y(lane)
            ),
            None => {
                // Put the label on the side that faces the middle of the picture, so that the label
                // is not cut off.
                let (anchor, gap) = if x > WIDTH / 2.0 { ("end", -4.0) } else { ("start", 4.0) };
                write!(
                    svg,
                    "<line class=\"event\" x1=\"{x:.1}\" x2=\"{x:.1}\" \
                     y1=\"8\" y2=\"{bottom:.1}\"/>\
                     <text class=\"event\" x=\"{:.1}\" y=\"10\" \
                     text-anchor=\"{anchor}\">{name}</text>",
                    x + gap
                )
            }
        };
    }
    let _ok = write!(
        svg,
        "<text class=\"time\" x=\"{NAMES}\" y=\"{:.1}\">0 s</text>\
         <text class=\"time last\" x=\"{:.1}\" y=\"{:.1}\">{:.1} s in the recorded run\
         </text></svg>",
        bottom + 10.0,
        WIDTH,
        bottom + 10.0,
        last / 1000.0
    );
    svg
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;
    use crate::record::timeline::{describe, same, timeless};

    fn lines(shift: u64) -> Vec<String> {
        let status = |state: &str, at: u64| {
            let since = at + shift;
            Some(json!({"resources": [{"id": "file[a]", "state": state, "since_ms": since}]}))
        };
        let statuses = vec![
            ("h1".to_owned(), status("ok", 1000)),
            ("h2".to_owned(), status("failed", 3000)),
            ("h3".to_owned(), None),
        ];
        describe(&statuses, &[(2000, "cut".to_owned())])
    }

    #[test]
    fn timeline_has_one_lane_for_each_node() {
        let wanted = [
            "lane h1",
            "lane h2",
            "lane h3",
            "event 1000 cut",
            "mark h1 0 ok file[a]",
            "mark h2 2000 failed file[a]",
        ];
        assert_eq!(lines(0), wanted);
        let svg = svg(&lines(0), "after a <cut>");
        for part in [
            "<title>after a &lt;cut&gt;</title>",
            "data-lane=\"h3\"",
            "file[a] failed after 2.0 s",
            ">cut</text>",
            "2.0 s in the recorded run",
        ] {
            assert!(svg.contains(part), "{part} is not in {svg}");
        }
    }

    #[test]
    fn event_labels_are_short_and_stay_inside() {
        let svg = svg(&["event 0 one-up", "event 900 one-start"].map(String::from), "");
        assert!(svg.contains("\"start\">up<") && svg.contains("\"end\">start<"), "{svg}");
    }

    #[test]
    fn timelines_are_compared_without_times() {
        assert!(same(&lines(0), &lines(7)));
        let other: Vec<String> = lines(0).iter().map(|line| line.replace("failed", "ok")).collect();
        assert!(!same(&lines(0), &other));
        assert_eq!(timeless("mark h2 2000 ok exec[1 2]"), "mark h2 ok exec[1 2]");
    }
}
