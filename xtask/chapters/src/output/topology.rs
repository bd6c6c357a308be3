//! Draws a cluster: records the status of its nodes as lines of text, and renders these lines as
//! SVG.

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::fmt::Write as _;

use serde_json::Value;

/// One node in the picture.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    host: String,
    role: String,
    state: State,
    leader: bool,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The node's agent answers.
    Up,
    /// The node is running, but no agent answers there.
    NoAgent,
    /// The node is not running.
    Down,
}

impl State {
    fn of(status: Option<&Value>) -> State {
        match status {
            Some(Value::Null) => State::NoAgent,
            Some(_) => State::Up,
            None => State::Down,
        }
    }

    /// The word for this state in the text that [`describe`] produces.
    fn word(self) -> &'static str {
        match self {
            State::Up => "up",
            State::NoAgent => "no-agent",
            State::Down => "down",
        }
    }

    fn read(word: &str) -> Option<State> {
        [State::Up, State::NoAgent, State::Down].into_iter().find(|state| state.word() == word)
    }
}

/// Converts the nodes' statuses to lines of text, which the book stores as recorded output. There
/// is one line for each node, one for each pair of nodes that cannot reach each other, and one for
/// the leader.
///
/// In `statuses`, a stopped node has `None`. A running node without an agent has
/// `Some(Value::Null)`.
pub(crate) fn describe(statuses: &[(String, Option<Value>)]) -> Vec<String> {
    let mut roles: BTreeMap<&str, &str> = BTreeMap::new();
    let mut leader = None;
    // The leader learns of membership changes before the other nodes do. So read the leader's
    // status last, to let it override what the other nodes report.
    let leads = |(host, status): &&(String, Option<Value>)| {
        status.as_ref().is_some_and(|one| one["cluster"]["leader"] == host.as_str())
    };
    let views = statuses.iter().chain(statuses.iter().filter(leads));
    for status in views.filter_map(|(_, status)| status.as_ref()) {
        let cluster = &status["cluster"];
        leader = leader.or_else(|| cluster["leader"].as_str());
        for member in cluster["members"].as_array().into_iter().flatten() {
            if let (Some(host), Some(role)) = (member["host"].as_str(), member["role"].as_str()) {
                roles.insert(host, role);
            }
        }
    }
    let mut lines: Vec<String> = statuses
        .iter()
        .map(|(host, status)| {
            let own = status.as_ref().and_then(|status| status["role"].as_str());
            let role = roles.get(host.as_str()).copied().or(own).unwrap_or("unknown");
            format!("node {host} {role} {}", State::of(status.as_ref()).word())
        })
        .collect();
    lines.extend(cuts(statuses).map(|(one, other)| format!("cut {one} {other}")));
    lines.push(format!("leader {}", leader.unwrap_or("none")));
    lines
}

/// Finds network partitions: pairs of running nodes that report each other as unreachable. Skips a
/// node that reports all etcd members as unreachable, including its own. Such a node has a stopped
/// etcd, not a network problem. No member reports on a spare or a client, so see [`lost_voter`].
fn cuts(statuses: &[(String, Option<Value>)]) -> impl Iterator<Item = (&str, &str)> {
    let misses = |status: &Value, other: &str| {
        let members = || status["cluster"]["members"].as_array().into_iter().flatten();
        members().any(|member| member["answers"] == true)
            && members().any(|member| member["host"] == other && member["answers"] == false)
    };
    let up = || statuses.iter().filter_map(|(host, one)| Some((host.as_str(), one.as_ref()?)));
    up().enumerate().flat_map(move |(index, (one, said))| {
        let others = up().skip(index + 1);
        others
            .filter(move |(other, heard)| {
                (misses(said, other) && misses(heard, one))
                    || lost_voter(said, other, heard)
                    || lost_voter(heard, one, said)
            })
            .map(move |(other, _)| (one, other))
    })
}

/// Whether `status` is that of a spare or a client which cannot reach `voter`, although the voter
/// reaches its own etcd.
fn lost_voter(status: &Value, voter: &str, voter_status: &Value) -> bool {
    let answers = |status: &Value| {
        let members = status["cluster"]["members"].as_array()?;
        members.iter().find(|member| member["host"] == voter)?["answers"].as_bool()
    };
    matches!(status["role"].as_str(), Some("volunteer" | "client"))
        && answers(status) == Some(false)
        && answers(voter_status) == Some(true)
}

/// Whether two descriptions show the same nodes in the same roles. They must agree on whether there
/// is a leader. They may name different leaders, because elections are random.
pub(crate) fn same(one: &[String], other: &[String]) -> bool {
    let plain = |lines: &[String]| -> Vec<String> {
        let short = |line: &String| match line.strip_prefix("leader ") {
            Some("none") => line.clone(),
            Some(_) => "leader".to_owned(),
            None => line.clone(),
        };
        lines.iter().map(short).collect()
    };
    plain(one) == plain(other)
}

/// Whether a recorded picture of the cluster (`then`) matches the current picture (`now`).
///
/// Older recordings show a running node without an agent as `down`. The function accepts that old
/// label too.
pub(crate) fn fits(then: &[String], now: &[String]) -> bool {
    let older = |line: &String| match line.strip_suffix(State::NoAgent.word()) {
        Some(node) => format!("{node}{}", State::Down.word()),
        None => line.clone(),
    };
    same(then, now) || same(then, &now.iter().map(older).collect::<Vec<_>>())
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

/// Half the width of the picture, in SVG units.
const CENTRE: f64 = 200.0;
/// Distance of the nodes from the centre.
const RADIUS: f64 = 130.0;
/// Radius of a node's circle.
const DISC: f64 = 34.0;

/// Draws the cluster as SVG, from the text that [`describe`] produced. The output is deterministic,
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

/// Escapes text for HTML and XML.
pub(crate) fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
