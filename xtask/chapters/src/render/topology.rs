//! Draws a cluster from the recorded status of its nodes.

use std::f64::consts::TAU;
use std::fmt::Write as _;

use super::escape;
use crate::record::topology::State;

/// Half the width of the picture, in SVG units.
const CENTRE: f64 = 200.0;

/// Distance of the nodes from the centre.
const RADIUS: f64 = 130.0;

/// Radius of a node's circle.
const DISC: f64 = 34.0;

/// One node in the picture.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    host: String,
    role: String,
    state: State,
    leader: bool,
}

/// Whether these two nodes cannot reach each other. `one` must come before `other` in the node
/// list.
fn is_cut(lines: &[String], one: &Node, other: &Node) -> bool {
    lines.iter().any(|line| *line == format!("cut {} {}", one.host, other.host))
}

fn read(lines: &[String]) -> Vec<Node> {
    let leader = lines.iter().find_map(|line| line.strip_prefix("leader "));
    let node = |line: &String| {
        let mut words = line.strip_prefix("node ")?.split(' ');
        let (host, role, state) = (words.next()?, words.next()?, words.next()?);
        let (state, leader) = (State::read(state)?, leader == Some(host));
        Some(Node { host: host.to_owned(), role: role.to_owned(), state, leader })
    };
    lines.iter().filter_map(node).collect()
}

/// Draws the cluster as SVG, from its recorded lines. The output is deterministic,
/// and the page's style sheet sets its colours.
pub(crate) fn svg(lines: &[String], caption: &str) -> String {
    let nodes = read(lines);
    let place = |index: usize| {
        let angle = TAU * index as f64 / nodes.len().max(1) as f64 - TAU / 4.0;
        (CENTRE + RADIUS * angle.cos(), CENTRE + RADIUS * angle.sin())
    };
    let lowest = (0..nodes.len()).map(|index| place(index).1).fold(0.0, f64::max);
    let height = lowest + DISC + 30.0;
    let mut svg = format!("<svg viewBox=\"0 0 400 {height:.0}\" role=\"img\" class=\"topology\">");
    // Writing to a string cannot fail.
    let _ok = write!(svg, "<title>{}</title>", escape(caption));
    for (one, a) in nodes.iter().enumerate() {
        for (other, b) in nodes.iter().enumerate().skip(one + 1) {
            let both_members = is_member(a) && is_member(b);
            if !(both_members || uses(a, b) || uses(b, a)) {
                continue;
            }
            let ((x1, y1), (x2, y2)) = (place(one), place(other));
            let up = a.state == State::Up && b.state == State::Up;
            let heard = up && !is_cut(lines, a, b);
            let kind = if both_members { "link" } else { "link uses" };
            let state = if heard { "" } else { " cut" };
            let _ok = write!(
                svg,
                "<line class=\"{kind}{state}\" data-edge=\"{}-{}\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" \
                 x2=\"{x2:.1}\" y2=\"{y2:.1}\"/>",
                a.host, b.host
            );
        }
    }
    for (index, node) in nodes.iter().enumerate() {
        let (x, y) = place(index);
        // If the node is in the upper half of the picture, put its role label above it. Otherwise,
        // put the label below it. This keeps the label clear of the lines between the nodes.
        let side = if y <= CENTRE + 1.0 { -1.0 } else { 1.0 };
        let mut class = String::from("node");
        let (more, role) = match (node.state, node.leader) {
            (State::Down, _) => (" down", "down"),
            (State::NoAgent, _) => ("", "no agent"),
            (State::Up, true) => (" up leader", "leader"),
            (State::Up, false) if node.role == "volunteer" => (" up", "spare"),
            (State::Up, false) => (" up", node.role.as_str()),
        };
        class.push_str(more);
        let _ok = write!(
            svg,
            "<g class=\"{class}\" data-node=\"{host}\"><circle cx=\"{x:.1}\" cy=\"{y:.1}\" \
             r=\"{DISC}\"/><text x=\"{x:.1}\" y=\"{y:.1}\">{host}</text>\
             <text class=\"role\" x=\"{x:.1}\" y=\"{beside:.1}\">{role}</text></g>",
            host = escape(&node.host),
            beside = y + side * (DISC + 16.0),
            role = escape(role),
        );
    }
    svg.push_str("</svg>");
    svg
}

/// Whether a node is an etcd member. The picture draws thick links between members.
fn is_member(node: &Node) -> bool {
    matches!(node.role.as_str(), "voter" | "learner")
}

/// Whether `node` is a spare or a client that uses the etcd of `server`. The picture draws a thin
/// link for this, because a node without links would look cut off.
fn uses(node: &Node, server: &Node) -> bool {
    matches!(node.role.as_str(), "volunteer" | "client") && server.role == "voter"
}

#[cfg(test)]
mod tests {

    use serde_json::{Value, json};

    use super::*;
    use crate::record::topology::{describe, fits, same};

    fn statuses() -> Vec<(String, Option<Value>)> {
        let cluster = json!({"leader": "h2", "members": [
            {"host": "h1", "role": "voter"}, {"host": "h2", "role": "voter"},
            {"host": "h3", "role": "voter"}]});
        let status = |role: &str| Some(json!({"role": role, "cluster": cluster}));
        vec![
            ("h1".into(), status("voter")),
            ("h2".into(), status("voter")),
            ("h3".into(), None),
            ("h4".into(), status("volunteer")),
        ]
    }

    #[test]
    fn the_description_names_each_node_its_role_and_the_leader() {
        let lines = describe(&statuses());
        assert_eq!(
            lines,
            [
                "node h1 voter up",
                "node h2 voter up",
                "node h3 voter down",
                "node h4 volunteer up",
                "leader h2"
            ]
        );
        assert_eq!(describe(&[("h1".into(), None)]), ["node h1 unknown down", "leader none"]);
    }

    #[test]
    fn a_running_node_without_an_agent_is_not_down() {
        let lines = describe(&[("h1".into(), Some(Value::Null)), ("h2".into(), None)]);
        assert_eq!(lines, ["node h1 unknown no-agent", "node h2 unknown down", "leader none"]);
        let older = ["node h1 unknown down", "node h2 unknown down", "leader none"];
        let older = older.map(str::to_owned);
        assert!(fits(&older, &lines) && !fits(&lines, &older) && !same(&older, &lines));
        let picture = svg(&lines, "");
        assert!(picture.contains("<g class=\"node\" data-node=\"h1\">"), "{picture}");
        assert_eq!(picture.matches(">no agent</text>").count(), 1, "{picture}");
        assert_eq!(picture.matches(">down</text>").count(), 1, "{picture}");
    }

    #[test]
    fn nodes_that_miss_each_other_are_shown_as_cut_off() {
        let status = |missed: &[&str]| {
            let answers = |host: &str| !missed.contains(&host);
            let member =
                |host: &str| json!({"host": host, "role": "voter", "answers": answers(host)});
            let members = ["h1", "h2", "h3"].map(member);
            Some(json!({"cluster": {"leader": "h2", "members": members}}))
        };
        let split = vec![
            ("h1".to_owned(), status(&["h2", "h3"])),
            ("h2".to_owned(), status(&["h1"])),
            ("h3".to_owned(), status(&[])),
        ];
        let lines = describe(&split);
        assert_eq!(lines[3..], ["cut h1 h2", "leader h2"], "h3 still hears h1");
        let picture = svg(&lines, "");
        assert_eq!(picture.matches("class=\"link cut\" data-edge=\"h1-h2\"").count(), 1);
        assert_eq!(picture.matches("class=\"link\"").count(), 2);
        assert!(!same(&lines, &describe(&split[1..])));
    }

    #[test]
    fn spare_is_cut_off_only_from_a_voter_that_answers() {
        let status = |role: &str, answers: bool| {
            let members = json!([{"host": "h1", "role": "voter", "answers": answers}]);
            Some(json!({"role": role, "cluster": {"members": members}}))
        };
        for (voter, spare, is_cut) in
            [(true, true, false), (true, false, true), (false, false, false)]
        {
            let statuses =
                [("h1".into(), status("voter", voter)), ("h2".into(), status("volunteer", spare))];
            let lines = describe(&statuses);
            assert_eq!(lines.contains(&"cut h1 h2".to_owned()), is_cut, "{lines:?}");
            assert_eq!(svg(&lines, "").contains("link uses cut"), is_cut);
        }
    }

    #[test]
    fn topology_comparison_ignores_which_node_leads() {
        let lines = describe(&statuses());
        let change = |to: &str| {
            let mut other = lines.clone();
            other[4] = format!("leader {to}");
            other
        };
        assert!(same(&lines, &change("h1")));
        assert!(!same(&lines, &change("none")));
        assert!(!same(&lines, &lines[1..]));
    }

    #[test]
    fn the_picture_has_one_element_per_node_and_one_per_link() {
        let svg = svg(&describe(&statuses()), "a <b>");
        assert_eq!(svg.matches("data-node=").count(), 4);
        assert_eq!(svg.matches("data-edge=").count(), 6);
        assert_eq!(svg.matches("class=\"link uses\"").count(), 2, "the spare reaches h1 and h2");
        assert_eq!(svg.matches("class=\"link uses cut\" data-edge=\"h3-h4\"").count(), 1);
        assert_eq!(svg.matches("class=\"link cut\"").count(), 2);
        assert!(svg.contains("<title>a &lt;b&gt;</title>"));
    }
}
