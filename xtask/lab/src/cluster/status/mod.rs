//! Builds the status of a cluster from the containers' states and the agents' answers.

pub(crate) mod list;
pub(crate) mod look;
pub(crate) mod screen;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::plan::cuts::Cut;
use super::plan::network_faults::Wear;
use super::plan::objects::CLIENT_PORT;
use super::plan::{Listed, cuts, labels, names, network_faults};
use crate::engine::State;
use crate::ui::counted;

/// Version of the JSON that `status` prints.
const SCHEMA: u32 = 1;

/// A node as the container engine sees it, with the status of its agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// Host name.
    pub node: String,
    /// The container's id. Empty if the container is gone.
    pub id: String,
    /// State of its container.
    pub state: State,
    /// Whether the node should run an agent.
    pub managed: bool,
    /// Whether the toolkit has asked this node's agent for its status.
    pub asked: bool,
    /// The container's exit code, and whether it ran out of memory. `None` if it has not exited.
    pub ended: Option<(i64, bool)>,
    /// Whether the OOM killer has killed a process in the node since the node started.
    pub starved: bool,
    /// The output of `quorate status --json`. Null if no agent answers.
    pub agent: Value,
}

/// The state that a command waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Goal {
    /// Every node is healthy, and the store has its facts.
    All,
    /// These nodes are healthy.
    There(Vec<String>),
    /// The named node is no longer a member, and the remaining nodes have a quorum.
    Gone(String),
}

impl Goal {
    /// Whether this goal can be reached only if the node `host` keeps running.
    pub fn needs(&self, host: &str) -> bool {
        match self {
            Goal::All => true,
            Goal::There(hosts) => hosts.iter().any(|there| there == host),
            Goal::Gone(_) => false,
        }
    }
}

/// A cluster as this machine sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct View {
    /// The name of the cluster.
    pub cluster: String,
    /// The nodes, sorted by number.
    pub nodes: Vec<Node>,
    /// Number of voters that the cluster was created with.
    pub voters: usize,
    /// Two addresses for each node: its IP address, and the `host:port` through which this machine
    /// reaches the node's client port.
    pub addresses: Vec<(String, String)>,
    /// The node-to-node connections that the toolkit is currently blocking.
    pub cuts: BTreeSet<Cut>,
    /// The packet losses, delays and rate limits that the toolkit is currently injecting.
    pub wears: Vec<Wear>,
}

impl View {
    /// Builds the view from the objects that the container engine lists. The agents' answers are
    /// added later.
    pub fn new(cluster: &str, ours: &Listed, now: u64) -> View {
        let place = ours.place();
        let nodes: Vec<Node> = (ours.nodes().into_iter())
            .map(|(node, container)| Node {
                node,
                id: container.id.clone(),
                state: container.state,
                managed: labels::get(&container.labels, labels::AGENT) != "manual",
                asked: true,
                ended: None,
                starved: false,
                agent: Value::Null,
            })
            .collect();
        let address = |node: &Node| match (names::number(&node.node), place) {
            (Some(n), Some(place)) if place.local() => {
                (place.address(n), format!("{}:{CLIENT_PORT}", place.address(n)))
            }
            (Some(n), Some(place)) => (place.address(n), format!("127.0.0.1:{}", place.port(n))),
            _ => ("-".to_owned(), "-".to_owned()),
        };
        View {
            cluster: cluster.to_owned(),
            addresses: nodes.iter().map(address).collect(),
            voters: ours.voters().min(nodes.len()),
            wears: network_faults::recorded(ours)
                .into_iter()
                .filter(|wear| wear.holds(now))
                .collect(),
            cuts: cuts::recorded(ours).into_iter().filter(|cut| cut.holds(now)).collect(),
            nodes,
        }
    }

    /// Adds the nodes that the cluster should have, but whose containers are gone.
    pub(crate) fn with_lost_nodes(mut self, ours: &Listed) -> View {
        for number in ours.intended_nodes() {
            let name = names::node(number);
            if self.nodes.iter().any(|node| node.node == name) {
                continue;
            }
            let lost = Node {
                node: name,
                id: String::new(),
                state: State::Other,
                managed: false,
                asked: false,
                ended: None,
                starved: false,
                agent: Value::Null,
            };
            let row = self.nodes.partition_point(|node| names::number(&node.node) < Some(number));
            self.nodes.insert(row, lost);
            self.addresses.insert(row, ("-".to_owned(), "-".to_owned()));
        }
        self.voters = ours.voters().min(self.nodes.len());
        self
    }

    /// Whether every node is healthy and the cluster has the intended number of voters.
    pub fn healthy(&self) -> bool {
        let managed = self.nodes.iter().any(|node| node.managed);
        let voters = !managed || self.voting() == self.target();
        let all = self.nodes.iter().all(Node::healthy) && self.behind().is_empty();
        !self.nodes.is_empty() && voters && all
    }

    /// A number that grows with each agent that answers, becomes healthy or gets a vote.
    pub(crate) fn progress(&self) -> usize {
        let steps = |node: &Node| usize::from(!node.agent.is_null()) + usize::from(node.healthy());
        self.nodes.iter().map(steps).sum::<usize>() + self.voting()
    }

    /// Nodes that the cluster lists as voters, but whose own agents still report another role.
    fn behind(&self) -> Vec<&str> {
        let voters = self.voters_seen();
        let behind = |node: &&Node| {
            node.managed
                && node.healthy()
                && node.role() != "voter"
                && voters.contains(&node.node.as_str())
        };
        self.nodes.iter().filter(behind).map(|node| node.node.as_str()).collect()
    }

    /// The number of voters that the cluster will reach.
    ///
    /// Agents grow a cluster only to an odd size, because an even size does not improve the failure
    /// tolerance. So a desired size of 4 normally gives 3 voters. But if the cluster already has 4
    /// voters, for example because one of 5 voters has left, it keeps all 4.
    pub fn target(&self) -> usize {
        let wanted = self.wanted();
        let even = wanted.is_multiple_of(2) && self.voting() != wanted;
        if even { wanted.saturating_sub(1) } else { wanted }
    }

    /// The current and the intended number of voters, as text.
    pub fn seats(&self) -> String {
        format!("{} of {}", self.voting(), counted(self.target(), "voter"))
    }

    /// How many voters the cluster should have: the desired size that the agents report, but at
    /// most the number of nodes. If no agent reports a desired size, returns the number of voters
    /// that the cluster was created with.
    fn wanted(&self) -> usize {
        self.desired().map_or(self.voters, |said| said.min(self.nodes.len()))
    }

    /// The desired number of voters, as reported by the agents.
    pub fn desired(&self) -> Option<usize> {
        let said = self.asked()?.agent["cluster"]["desired"].as_u64()?;
        usize::try_from(said).ok()
    }

    /// Selects one node as the source of information about the whole cluster. Prefers the leader,
    /// and falls back to the first node that knows of a leader.
    fn asked(&self) -> Option<&Node> {
        let leads = self.nodes.iter().find(|node| node.leader() == Some(node.node.as_str()));
        leads.or_else(|| self.nodes.iter().find(|node| node.leader().is_some()))
    }

    /// The leader that the agents report.
    pub fn leader(&self) -> Option<&str> {
        self.nodes.iter().find_map(Node::leader)
    }

    /// The number of voters that are up, according to the leader's agent. If that agent has not
    /// answered, this function uses the answer of the first agent that names a leader.
    ///
    /// A leader that is cut off sees only itself. So without a quorum, the result is the largest
    /// number of voters that answer one node.
    pub(crate) fn voting(&self) -> usize {
        if self.asked().is_some_and(Node::quorum) {
            return self.voters_seen().len();
        }
        let answers = |member: &&Value| {
            member["role"] == "voter" && (member["up"] != false || member["answers"] == true)
        };
        let lists =
            self.nodes.iter().filter_map(|node| node.agent["cluster"]["members"].as_array());
        lists.map(|members| members.iter().filter(answers).count()).max().unwrap_or_default()
    }

    fn voters_seen(&self) -> Vec<&str> {
        let members = self.asked().and_then(|node| node.agent["cluster"]["members"].as_array());
        let votes = |member: &&Value| member["role"] == "voter" && member["up"] != false;
        let names = members.into_iter().flatten().filter(votes);
        names.map(|member| member["host"].as_str().unwrap_or_default()).collect()
    }

    /// Selects up to two nodes whose logs may explain why the cluster is not ready. One is a node
    /// that has exited or is unhealthy. The other is the cluster's first node: that node creates
    /// the cluster, so all other nodes wait for it.
    pub(crate) fn suspects(&self) -> Vec<&Node> {
        let first = self.nodes.first();
        let blamed = (self.nodes.iter().find(|node| node.ended.is_some()))
            .or_else(|| self.nodes.iter().find(|node| !node.healthy()))
            .or(first);
        let founder = first.filter(|first| blamed.is_some_and(|blamed| blamed.node != first.node));
        blamed.into_iter().chain(founder).collect()
    }

    /// Describes why the cluster is not healthy yet. `None` if it is healthy.
    pub fn missing(&self) -> Option<String> {
        if self.healthy() {
            return None;
        }
        let mut what: Vec<String> =
            (self.nodes.iter()).filter(|node| !node.healthy()).map(Node::account).collect();
        what.extend(self.behind().iter().map(|node| format!("{node} is becoming a voter")));
        if self.nodes.iter().any(|node| node.managed) {
            what.push(self.seats());
        }
        Some(what.join(", "))
    }

    /// Describes why the cluster has not reached `goal` yet. `None` if the goal is reached.
    pub fn lacks(&self, goal: &Goal) -> Option<String> {
        match goal {
            Goal::All => self.missing(),
            Goal::There(hosts) => {
                let of = |node: &&Node| hosts.contains(&node.node) && !node.healthy();
                let what: Vec<String> = self.nodes.iter().filter(of).map(Node::account).collect();
                (!what.is_empty()).then(|| what.join(", "))
            }
            Goal::Gone(host) if self.nodes.iter().any(|node| node.managed) => {
                let Some(asked) = self.asked().filter(|node| node.quorum()) else {
                    return Some("no node has a quorum".to_owned());
                };
                let members = asked.agent["cluster"]["members"].as_array();
                let still = members.into_iter().flatten().any(|m| m["host"] == host.as_str());
                still.then(|| format!("{host} is still a member"))
            }
            Goal::Gone(_) => None,
        }
    }

    /// Names the agents whose facts are missing in `list`, the JSON of `quorate host list`.
    /// A deploy cannot be checked for them yet.
    pub(crate) fn lacks_facts(&self, list: &Value) -> Option<String> {
        let rows = list["hosts"].as_array()?;
        let mut hosts = Vec::new();
        for node in self.nodes.iter().filter(|node| node.managed) {
            let row = rows.iter().find(|row| row["host"] == node.agent["host"]);
            // A removed host reports no facts.
            if !row.is_some_and(|row| row["facts"].is_object() || row["decommissioned"] == true) {
                hosts.push(node.node.as_str());
            }
        }
        (!hosts.is_empty()).then(|| format!("no facts of {} yet", hosts.join(", ")))
    }

    /// Whether the agents have a quorum, or there are none that need one.
    pub(crate) fn has_quorum(&self) -> bool {
        self.nodes.iter().any(Node::quorum) || !self.nodes.iter().any(|node| node.managed)
    }

    /// Names the faults that are in force, each with the command that repairs it.
    pub(crate) fn fault_advice(&self) -> Vec<String> {
        let cluster = format!("cargo xtask cluster{}", names::flag(&self.cluster));
        let mut advice = Vec::new();
        for (state, word, verb) in
            [(State::Exited, "down", "start"), (State::Paused, "frozen", "unpause")]
        {
            let nodes = self.nodes.iter().filter(|node| node.state == state);
            let hosts = Vec::from_iter(nodes.map(|node| node.node.as_str()));
            let (is, them) = match hosts.len() {
                0 => continue,
                1 => ("is", "it"),
                _ => ("are", "them"),
            };
            let command = format!("{cluster} {verb} {}", hosts.join(" "));
            advice.push(format!("{} {is} {word}; to {verb} {them}: {command}", hosts.join(", ")));
        }
        if !self.cuts.is_empty() {
            advice.push(format!("the network is split; to repair it: {cluster} heal"));
        }
        advice
    }

    /// The table that `up` and `status` print.
    pub fn table(&self) -> Vec<Vec<String>> {
        let head = ["NAME", "ROLE", "STATE", "ADDRESS", "CLIENT", "FAULTS"];
        let mut rows = vec![head.map(str::to_owned).to_vec()];
        for (node, (address, client)) in self.nodes.iter().zip(&self.addresses) {
            rows.push(vec![
                node.node.clone(),
                if node.role() == "volunteer" { "spare".to_owned() } else { node.role() },
                node.condition(),
                address.clone(),
                client.clone(),
                self.faults(node),
            ]);
        }
        rows
    }

    fn faults(&self, node: &Node) -> String {
        let Some(number) = names::number(&node.node) else { return "-".to_owned() };
        let cuts = Some(cuts::words(number, &self.cuts)).filter(|cuts| cuts != "-");
        let starved = node.starved.then(|| "ran out of memory".to_owned());
        let all = [cuts, network_faults::words(number, &self.wears), starved];
        let all: Vec<String> = all.into_iter().flatten().collect();
        if all.is_empty() { "-".to_owned() } else { all.join("; ") }
    }

    fn unreached(&self, node: &Node) -> Vec<String> {
        let Some(number) = names::number(&node.node) else { return Vec::new() };
        let all = self.nodes.iter().filter_map(|node| names::number(&node.node));
        all.filter(|peer| cuts::parts(number, *peer, &self.cuts)).map(names::node).collect()
    }

    /// A node's packet loss, delay and rate limit, as JSON.
    fn faults_json(&self, node: &Node) -> Vec<Value> {
        let own = |wear: &&Wear| names::number(&node.node) == Some(wear.node);
        self.wears.iter().filter(own).map(|wear| wear.json("in force")).collect()
    }

    /// The output of `status --json`.
    pub fn json(&self) -> Value {
        let node = |(node, (address, client)): (&Node, &(String, String))| {
            json!({
                "name": node.node,
                "role": node.role(),
                "state": node.condition(),
                "healthy": node.healthy(),
                "address": address,
                "client": client,
                "unreached": self.unreached(node),
                "faults": self.faults_json(node),
                "exit": node.ended.map(|(code, _)| code),
                "out_of_memory": node.starved || node.ended.is_some_and(|(_, starved)| starved),
                "agent": node.agent,
            })
        };
        json!({
            "schema": SCHEMA,
            "cluster": self.cluster,
            "healthy": self.healthy(),
            "leader": self.leader(),
            "voters": {"wanted": self.target(), "voting": self.voting()},
            "nodes": self.nodes.iter().zip(&self.addresses).map(node).collect::<Vec<_>>(),
        })
    }
}

impl Node {
    /// Whether the node is running and its agent has reported a role, a leader and a quorum. If no
    /// agent is expected on the node, it is enough that the node is running.
    pub fn healthy(&self) -> bool {
        let settled = ["voter", "learner", "volunteer", "client"].contains(&self.role().as_str());
        let runs = self.state == State::Running;
        runs && (!self.managed || (settled && self.leader().is_some() && self.quorum()))
    }

    fn is_lost(&self) -> bool {
        self.id.is_empty()
    }

    fn quorum(&self) -> bool {
        self.agent["cluster"]["quorum"] == true
    }

    fn leader(&self) -> Option<&str> {
        self.agent["cluster"]["leader"].as_str()
    }

    /// The node's role, as its agent reports it.
    pub fn role(&self) -> String {
        self.agent["role"].as_str().unwrap_or("-").to_owned()
    }

    /// Says why the agent has rejected its newest deploy or graph file, if it has.
    fn rejection(&self) -> Option<String> {
        let (what, why) = match self.agent["deploy"]["rejected"]["why"].as_str() {
            Some(why) => ("the deploy", why),
            None => ("its graph file", self.agent["graph"]["error"].as_str()?),
        };
        Some(format!("{} rejected {what}: {}", self.node, crate::view::plain(why)))
    }

    /// The node's condition in one or two words.
    pub(crate) fn condition(&self) -> String {
        match self.state {
            State::Paused => return "paused".to_owned(),
            State::Created => return "not started".to_owned(),
            State::Exited => {
                return match self.ended {
                    Some((_, true)) => "out of memory".to_owned(),
                    Some((code, _)) => format!("exited with {code}"),
                    None => "exited".to_owned(),
                };
            }
            State::Other if self.is_lost() => return "gone".to_owned(),
            State::Other => return "changing".to_owned(),
            State::Running => {}
        }
        if self.agent.is_null() {
            let silent = match (self.asked, self.managed) {
                (false, _) => "running",
                (true, true) => "no answer",
                (true, false) => "no agent",
            };
            return silent.to_owned();
        }
        if self.healthy() || !self.managed {
            let leads = self.leader() == Some(self.node.as_str());
            return if leads { "leader" } else { "healthy" }.to_owned();
        }
        match (self.role().as_str(), self.quorum()) {
            ("blocked", _) => "blocked".to_owned(),
            (_, false) => "no quorum".to_owned(),
            (_, true) => "joining".to_owned(),
        }
    }

    /// Describes the node's condition in a few words. If the agent reports a reason, the reason
    /// follows in parentheses.
    fn account(&self) -> String {
        match self.agent["reason"].as_str() {
            Some(reason) if self.state == State::Running => {
                format!("{} {} ({reason})", self.node, self.condition())
            }
            _ => format!("{} {}", self.node, self.condition()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(host: &str, role: &str, leader: Option<&str>, voters: usize) -> Value {
        let members: Vec<Value> =
            (1..=voters).map(|n| json!({"host": format!("h{n}"), "role": "voter"})).collect();
        json!({
            "v": 1, "host": host, "role": role, "reason": null,
            "cluster": {"leader": leader, "quorum": leader.is_some(), "members": members},
        })
    }

    fn node(number: usize, state: State, agent: Value) -> Node {
        let node = format!("h{number}");
        let id = node.clone();
        Node { node, id, state, managed: true, asked: true, ended: None, starved: false, agent }
    }

    fn view(nodes: Vec<Node>, voters: usize) -> View {
        let addresses = nodes.iter().map(|_| ("a".to_owned(), "c".to_owned())).collect();
        View {
            cluster: "demo".to_owned(),
            nodes,
            voters,
            addresses,
            cuts: BTreeSet::new(),
            wears: vec![],
        }
    }

    #[test]
    fn status_json_matches_its_schema() {
        let broken = Node { ended: Some((1, false)), ..node(2, State::Exited, Value::Null) };
        let mut view = view(vec![running(1, "voter", Some("h1"), 1), broken], 1);
        let kind = network_faults::Kind::Loss(30);
        view.wears = vec![Wear { node: 1, kind, peers: vec![2], since: 1, until: None }];
        let schema = super::super::schema::of("status").unwrap();
        let status = view.json();
        assert_eq!(super::super::schema::differs(&schema, &status, "status"), None, "{status:#}");
    }

    #[test]
    fn hosts_lack_facts_until_the_store_lists_them() {
        let view = view((1..=4).map(|number| running(number, "voter", Some("h1"), 3)).collect(), 3);
        let list = json!({"hosts": [
            {"host": "h1", "facts": {"cpus": 2}},
            {"host": "h2"},
            {"host": "h4", "decommissioned": true},
        ]});
        assert_eq!(view.lacks_facts(&list).as_deref(), Some("no facts of h2, h3 yet"));
    }

    #[test]
    fn unhealthy_nodes_show_the_reason() {
        let well = |number| running(number, "voter", Some("h1"), 3);
        let mute = |number| node(number, State::Running, Value::Null);
        let ended =
            |number| Node { ended: Some((1, false)), ..node(number, State::Exited, Value::Null) };
        for (nodes, want) in [
            (vec![well(1), mute(2), mute(3)], vec!["h2", "h1"]),
            (vec![mute(1), mute(2), ended(3)], vec!["h3", "h1"]),
            (vec![mute(1), mute(2)], vec!["h1"]),
            (vec![well(1), well(2)], vec!["h1"]),
            (vec![], vec![]),
        ] {
            let view = view(nodes, 3);
            let names: Vec<&str> = view.suspects().iter().map(|n| n.node.as_str()).collect();
            assert_eq!(names, want);
        }
    }

    fn running(number: usize, role: &str, leader: Option<&str>, voters: usize) -> Node {
        let host = format!("h{number}");
        node(number, State::Running, answer(&host, role, leader, voters))
    }

    #[test]
    fn leader_that_is_cut_off_does_not_hide_the_other_voters() {
        let sees = |number, leader, answers: [bool; 3]| {
            let mut node = running(number, "voter", leader, 3);
            node.agent["cluster"]["quorum"] = json!(false);
            for (at, answers) in answers.into_iter().enumerate() {
                let member = &mut node.agent["cluster"]["members"][at];
                member["up"] = json!(answers && leader.is_some());
                member["answers"] = json!(answers);
            }
            node
        };
        let others = [false, true, true];
        let leader = sees(1, Some("h1"), [true, false, false]);
        let nodes = vec![leader, sees(2, None, others), sees(3, None, others)];
        assert_eq!(view(nodes, 3).seats(), "2 of 3 voters");
    }

    #[test]
    fn healthy_cluster_has_a_leader_and_all_voters() {
        let voter = |n, voters| running(n, "voter", Some("h2"), voters);
        let spare = |n| running(n, "volunteer", Some("h2"), 3);
        for (nodes, voters, missing) in [
            (vec![voter(1, 3), voter(2, 3), voter(3, 3)], 3, None),
            (vec![voter(1, 3), voter(2, 3), voter(3, 3), spare(4)], 3, None),
            (vec![voter(1, 2), voter(2, 2)], 3, Some("2 of 3 voters")),
            (
                vec![voter(1, 3), node(2, State::Running, Value::Null), voter(3, 3)],
                3,
                Some("h2 no answer, 3 of 3 voters"),
            ),
            (
                vec![voter(1, 2), voter(2, 2), running(3, "learner", Some("h2"), 2)],
                3,
                Some("2 of 3 voters"),
            ),
            (
                vec![voter(1, 3), voter(2, 3), running(3, "learner", Some("h2"), 3)],
                3,
                Some("h3 is becoming a voter, 3 of 3 voters"),
            ),
            (
                vec![voter(1, 2), voter(2, 2), running(3, "starting", Some("h2"), 2)],
                3,
                Some("h3 joining, 2 of 3 voters"),
            ),
            (vec![voter(1, 1), running(2, "learner", Some("h2"), 1)], 2, None),
            (vec![voter(1, 2), voter(2, 2)], 2, None),
            (vec![running(1, "voter", None, 0)], 1, Some("h1 no quorum, 0 of 1 voter")),
            (
                vec![voter(1, 1), Node { state: State::Paused, ..voter(2, 1) }],
                2,
                Some("h2 paused, 1 of 1 voter"),
            ),
        ] {
            let view = view(nodes, voters);
            assert_eq!(view.missing().as_deref(), missing);
            assert_eq!(view.healthy(), missing.is_none());
        }
        assert!(!view(vec![], 0).healthy());
    }

    #[test]
    fn expected_voters_are_odd_and_limited_by_nodes() {
        for (nodes, said, target) in
            [(3, Some(3), 3), (5, Some(3), 3), (5, Some(5), 5), (4, Some(5), 3), (2, Some(3), 1)]
        {
            let node = |n| {
                let mut node = running(n, "voter", Some("h1"), 3);
                node.agent["cluster"]["desired"] = json!(said);
                node
            };
            assert_eq!(view((1..=nodes).map(node).collect(), 3).target(), target, "{nodes}");
        }
        let two = |n| {
            let mut node = running(n, "voter", Some("h1"), 2);
            node.agent["cluster"]["desired"] = json!(3);
            node
        };
        assert_eq!(view(vec![two(1), two(2)], 3).seats(), "2 of 2 voters", "one has left");
        assert_eq!(view(vec![running(1, "voter", None, 0)], 5).target(), 5);
    }

    #[test]
    fn goal_concerns_only_its_own_nodes() {
        let voter = |n| running(n, "voter", Some("h1"), 3);
        let dead = Node { state: State::Exited, ..node(2, State::Exited, Value::Null) };
        let view = view(vec![voter(1), dead, voter(3)], 3);
        for (goal, lacks) in [
            (Goal::All, Some("h2 exited, 3 of 3 voters")),
            (Goal::There(vec!["h3".to_owned()]), None),
            (Goal::There(vec!["h2".to_owned(), "h3".to_owned()]), Some("h2 exited")),
            (Goal::Gone("h4".to_owned()), None),
            (Goal::Gone("h3".to_owned()), Some("h3 is still a member")),
        ] {
            assert_eq!(view.lacks(&goal).as_deref(), lacks, "{goal:?}");
        }
        assert!(!Goal::Gone("h2".to_owned()).needs("h2") && Goal::All.needs("h2"));
    }

    #[test]
    fn status_shows_a_spare_and_its_rejected_graph_file() {
        let mut spare = running(2, "volunteer", Some("h1"), 1);
        spare.agent["graph"] = json!({"error": "site.yaml:3:5: unknown key"});
        let view = view(vec![running(1, "voter", Some("h1"), 1), spare], 1);
        let expected = "\
NAME  ROLE   STATE    ADDRESS  CLIENT  FAULTS
h1    voter  leader   a        c       -
h2    spare  healthy  a        c       -
h2 rejected its graph file: site.yaml:3:5: unknown key";
        assert_eq!(list::human(&view), expected);
        assert_eq!(view.json()["nodes"][1]["role"], "volunteer");
    }

    #[test]
    fn an_ended_node_tells_how_it_ended() {
        let ended = |ended| Node { ended, ..node(1, State::Exited, Value::Null) }.condition();
        assert_eq!(ended(Some((1, false))), "exited with 1");
        assert_eq!(ended(Some((137, true))), "out of memory");
        assert_eq!(ended(None), "exited");
    }

    #[test]
    fn nodes_whose_agent_is_started_by_hand_are_healthy_without_one() {
        let manual = Node { managed: false, ..node(1, State::Running, Value::Null) };
        let view = view(vec![manual.clone()], 1);
        assert!(view.healthy());
        assert_eq!(view.nodes[0].condition(), "no agent");
        assert_eq!(Node { asked: false, ..manual }.condition(), "running");
    }

    #[test]
    fn an_agent_that_is_blocked_says_why() {
        let mut blocked = running(1, "blocked", None, 0);
        blocked.agent["reason"] = json!("host name h1 is taken");
        assert_eq!(blocked.condition(), "blocked");
        assert_eq!(blocked.account(), "h1 blocked (host name h1 is taken)");
    }
}
