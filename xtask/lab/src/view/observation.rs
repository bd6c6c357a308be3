//! What the toolkit sees of a cluster. A recording stores observations, one line of JSON for each.
//!
//! Within format version 1, keys and words may be added, but are never changed or removed.
//!
//! Recordings store no sentences, so that better wording also reaches old recordings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::collected::Collected;
use super::error_text::unfolded;
use quorate_protocol::Lenient;
pub(super) use quorate_protocol::event::{Action, Cause, Event, Kind, word};
use quorate_protocol::snapshot::{ExportReport, Snapshot};
pub(super) use quorate_protocol::status::State;
use quorate_protocol::status::{self, Problem, ResourceStatus};
use quorate_protocol::verdict::WaitReason;

/// The version of the formats of observations and steps.
pub(super) const VERSION: u32 = 1;
/// How many resources of a host the dashboard has.
pub(super) const RESOURCES_MAX: usize = 200;
/// An agent probes the members once a second. So its status can name the old leader for this many
/// milliseconds after an election.
pub(super) const STATUS_LAG: u64 = 1_500;
/// The longest text from a host, in characters.
const TEXT_MAX: usize = 2_000;

/// Something that the toolkit has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The time, in Unix milliseconds. All nodes share one clock.
    pub t: u64,
    /// The node. Empty if the observation is about the whole cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host: String,
    /// What the toolkit has seen.
    #[serde(flatten)]
    pub what: What,
}

/// The kinds of [`Observation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum What {
    /// The settings of the cluster.
    Cluster(Settings),
    /// Commands begin, one in each line. An empty text says that they have had no effect.
    Command(String),
    /// The state of a node.
    Power(Power),
    /// All pairs of nodes between which packets are blocked.
    Cuts(BTreeSet<(String, String)>),
    /// A line of `quorate events`.
    Event(Event),
    /// The status of an agent.
    Status(Box<Status>),
    /// What the rules of an agent collect.
    Collected(Collected),
    /// The exports in the store of a test cluster.
    Exports(Vec<ExportReport>),
    /// The store of a real cluster.
    Store(Box<Snapshot>),
    /// What has become of the site that the user edits. It replaces the last banner.
    Banner(Banner),
    /// All forwarded ports.
    Ports(Vec<Port>),
}

/// A message above the dashboard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Banner {
    /// Decides its colour and its sign.
    pub tone: Tone,
    /// One line.
    pub title: String,
    /// Any number of lines, such as a mistake with its place. They keep their columns.
    pub text: String,
}

/// The kinds of [`Banner`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    /// Something is under way.
    Progress,
    /// It has succeeded.
    Done,
    /// It has succeeded as far as is known, but some hosts are out of reach.
    Warning,
    /// The user has to correct something.
    Mistake,
}

/// A port of a node that is forwarded to the loopback address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The node.
    pub host: String,
    /// The port in the node.
    pub port: u16,
    /// The port on this machine.
    pub local: u16,
    /// The scheme of its link, unless that is `http`. A browser cannot open `tcp`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheme: Option<String>,
}

/// The settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub(super) v: u32,
    pub(super) name: String,
    /// The number of voters that the cluster was created with.
    pub(super) voters: usize,
    /// Whether the nodes are plain processes.
    pub(super) local: bool,
    /// Whether the nodes have an agent only if the user starts one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) manual: bool,
    /// For nodes that run other software: the toolkit's name for each of them, such as `h1`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) foreign: BTreeMap<String, String>,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Power {
    #[default]
    Running,
    Killed,
    Stopped,
    Paused,
    Removed,
}

/// What a node is in the dashboard: the role of its agent, or that it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Role {
    Standalone,
    Client,
    Volunteer,
    Learner,
    Voter,
    Waiting,
    Leaving,
    Removed,
    Blocked,
    /// No agent answers in the node.
    NoAgent,
    #[default]
    #[serde(other)]
    Starting,
}

impl Role {
    pub(super) fn of(word: &str) -> Role {
        serde_json::from_value(word.into()).unwrap_or_default()
    }
}

/// What a recording keeps of an agent's status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The name that the agent uses. It may differ from that of its node.
    pub(super) name: String,
    pub(super) role: Role,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) reason: Option<String>,
    /// Whether this host is the leader, and has a quorum.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) leads: bool,
    pub(super) desired: Option<usize>,
    /// The name and role of each member, by ID.
    pub(super) members: BTreeMap<String, (String, Role)>,
    pub(super) graph: String,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) deploy: Option<u64>,
    /// Whether the host has a graph file of its own.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) has_file: bool,
    /// Why the host has rejected its newest deploy or graph file.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) rejected: Option<String>,
    pub(super) exports: usize,
    pub(super) resources: BTreeMap<String, Resource>,
    /// The number of resources that are left out.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) more: usize,
    /// The host's roles in the site.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) roles: Vec<String>,
    /// Its groups in the site.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) groups: Vec<String>,
    /// The hosts whose exports it uses.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) collects_from: BTreeSet<String>,
    /// Whether it holds back exports with `while`.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) drained: bool,
    /// Whether `quorate pause` holds.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) paused: bool,
    /// Whether resources that are not listed are running or pending.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) busy: bool,
    /// The agent's word for a problem that the listed resources may not show.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) problem: Option<String>,
    /// Why it holds something back, apart from ordinary work.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) waits: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Resource {
    pub(super) state: State,
    /// The exporting host.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) from: Option<String>,
    /// The number of further exporting hosts.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) others: usize,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) error: Option<String>,
}

impl Default for Resource {
    fn default() -> Self {
        Resource { state: State::Pending, from: None, others: 0, error: None }
    }
}

impl Resource {
    fn of(resource: &ResourceStatus) -> Resource {
        Resource {
            state: resource.state.known().unwrap_or(State::Pending),
            from: resource.from.first().map(|host| plain(host)),
            others: resource.from.len().saturating_sub(1),
            error: resource.error.as_deref().map(|error| plain(&unfolded(error))),
        }
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a line of `quorate events --json`. An observation has its own time and order.
pub(super) fn event_of(line: &Value) -> Option<Event> {
    let event = Event::deserialize(line).ok().filter(|event| event.kind != Lenient::default())?;
    Some(Event {
        subject: plain(&event.subject),
        text: plain(&unfolded(&event.text)),
        message: event.message.as_deref().map(plain),
        kind: event.kind,
        action: event.action,
        cause: event.cause,
        step: event.step,
        ..Event::default()
    })
}

/// The reasons as the dashboard shows them. Ordinary work comes and goes too fast to read.
pub(super) fn shown_waits(reasons: &[WaitReason]) -> Vec<String> {
    let lasting =
        reasons.iter().filter(|reason| reason.cause.known().is_some() && !reason.is_routine());
    lasting.map(|reason| plain(&unfolded(&reason.to_string()))).collect()
}

impl Status {
    /// Reads a line of `quorate status --json`.
    pub(super) fn of(line: &Value) -> Status {
        let agent = status::Status::from_json(line);
        let verdict = agent.verdict();
        let cluster = agent.cluster.clone().unwrap_or_default();
        let deploy = agent.deploy.clone().unwrap_or_default();
        let texts = |texts: &[String]| Vec::from_iter(texts.iter().map(|text| plain(text)));

        let mut members = BTreeMap::new();
        for member in &cluster.members {
            let role = Role::of(&member.role.to_string());
            members.insert(plain(&member.id), (plain(&member.host), role));
        }

        // A full dashboard keeps the resources that need attention.
        let mut sorted = Vec::from_iter(&agent.resources);
        sorted.sort_by_key(|resource| match resource.state.known() {
            Some(State::Failed) => 0,
            Some(State::Blocked) => 1,
            Some(State::WouldChange) => 2,
            _ => 3,
        });
        let listed = sorted.iter().take(RESOURCES_MAX);

        let rejected = deploy.rejected.map(|rejected| rejected.why).or(agent.graph.error);
        let problem = verdict.main_problem().filter(|problem| *problem != Problem::Resources);
        Status {
            name: plain(&agent.host),
            role: Role::of(&agent.role.to_string()),
            reason: agent.reason.as_deref().map(plain),
            leads: cluster.quorum && cluster.leader.as_ref() == Some(&agent.host),
            desired: cluster.desired.map(usize::from),
            members,
            graph: plain(&agent.graph.name.unwrap_or_default()),
            deploy: deploy.id,
            has_file: !deploy.follows && agent.graph.file.is_some(),
            rejected: rejected.as_deref().map(plain),
            exports: agent.exports,
            resources: listed
                .map(|resource| (plain(&resource.id), Resource::of(resource)))
                .collect(),
            more: sorted.len().saturating_sub(RESOURCES_MAX),
            roles: texts(&agent.roles),
            groups: texts(&agent.groups),
            collects_from: texts(&agent.collects_from).into_iter().collect(),
            drained: agent.drained,
            paused: agent.paused.is_some(),
            busy: false,
            problem: problem.as_ref().map(word),
            waits: shown_waits(&verdict.waits),
        }
    }

    /// Whether the site gives the host a role or a group.
    pub(super) fn has_place(&self) -> bool {
        !self.roles.is_empty() || !self.groups.is_empty()
    }

    /// A host that cannot name its roles stays where it was in the dashboard.
    pub(super) fn keep_place(&mut self, before: &Status) {
        if !self.has_place() {
            self.roles.clone_from(&before.roles);
            self.groups.clone_from(&before.groups);
        }
    }
}

/// Makes text from a host safe to show: one line of limited length, without control characters
/// and direction marks.
pub fn plain(text: &str) -> String {
    let safe = |c: char| match c {
        '\n' | '\r' | '\t' | '\u{2028}' | '\u{2029}' => ' ',
        '\u{61c}' | '\u{200e}' | '\u{200f}' => '\u{fffd}',
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
        c if c.is_control() => '\u{fffd}',
        c => c,
    };
    let mut chars = text.chars().map(safe);
    let mut line: String = chars.by_ref().take(TEXT_MAX).collect();
    line.extend(chars.next().map(|_| '…'));
    line
}

/// Selects what a recording between two times needs. What was known before gets the time 0, and
/// the other times count from the start.
pub fn recording(observations: &[Observation], from: u64, to: u64) -> Vec<Observation> {
    let mut all = Vec::from_iter(observations.iter().filter(|it| it.t <= to));
    all.sort_by_key(|it| it.t);
    let mut seen = std::collections::HashSet::new();
    let mut is_needed = |it: &Observation| match &it.what {
        _ if it.t >= from => true,
        What::Event(event) => event.kind == Kind::Deploy,
        What::Command(_) => false,
        what => seen.insert((it.host.clone(), std::mem::discriminant(what))),
    };
    let kept = all.into_iter().rev().filter(|it| is_needed(it));
    let shifted =
        |it: &Observation| Observation { t: (it.t + 1).saturating_sub(from), ..it.clone() };
    let mut kept: Vec<Observation> = kept.map(shifted).collect();
    kept.reverse();
    kept
}
