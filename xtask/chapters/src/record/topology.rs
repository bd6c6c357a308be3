//! Records the status of the nodes of a cluster as lines of text.

use std::collections::BTreeMap;

use serde_json::Value;

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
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

    pub(crate) fn read(word: &str) -> Option<State> {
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
