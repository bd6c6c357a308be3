//! What the toolkit sees of a cluster. A recording stores observations, one line of JSON for each.
//!
//! Within format version 1, keys and words may be added, but are never changed or removed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::error_text::unfolded;
use super::snapshot::Snapshot;

/// The version of the formats of observations and steps.
pub(super) const VERSION: u32 = 1;
/// How many resources of a host the picture has.
pub(super) const RESOURCES_MAX: usize = 200;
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
    /// The store of a real cluster.
    Store(Box<Snapshot>),
    /// What has become of the site that the user edits. It replaces the last banner.
    Banner(Banner),
    /// All forwarded ports.
    Ports(Vec<Port>),
}

/// A message above the picture.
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

/// The keys of an event that the picture needs. `quorate events --help` explains them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub(super) kind: Kind,
    pub(super) action: Action,
    pub(super) subject: String,
    pub(super) text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<Cause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) step: Option<(u32, u32)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    Role,
    Election,
    Resource,
    Export,
    Deploy,
    Pause,
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Action {
    Changed,
    WouldChange,
    Failed,
    Recovered,
    LostLeader,
    Candidate,
    Voted,
    Elected,
    Published,
    Withdrawn,
    Stored,
    RolledBack,
    Applied,
    Rejected,
    Abandoned,
    Paused,
    Resumed,
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Cause {
    Start,
    Deploy,
    Edit,
    Export,
    Refresh,
    Drift,
    #[serde(other)]
    Other,
}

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

/// The parts of `quorate status --json` that the picture needs.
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
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Resource {
    pub(super) state: State,
    /// The exporting host.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) from: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) error: Option<String>,
}

/// The state of a resource. The order says which resources a full picture keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    Failed,
    Blocked,
    WouldChange,
    Running,
    Ok,
    #[default]
    #[serde(other)]
    Pending,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Event {
    /// Reads a line of `quorate events --json`.
    pub(super) fn of(line: &Value) -> Option<Event> {
        let event = Event::deserialize(line).ok()?;
        let subject = plain(&event.subject);
        let text = plain(&unfolded(&event.text));
        Some(Event { subject, text, message: event.message.as_deref().map(plain), ..event })
    }
}

impl Status {
    /// Reads a line of `quorate status --json`.
    pub(super) fn of(line: &Value) -> Status {
        let text = |value: &Value| value.as_str().map(plain);
        let word = |value: &Value| text(value).unwrap_or_default();
        let words = |key: &str| line[key].as_array().into_iter().flatten().map(word);
        let count = |value: &Value| value.as_u64().and_then(|it| usize::try_from(it).ok());
        let (cluster, deploy) = (&line["cluster"], &line["deploy"]);
        let member =
            |it: &Value| (word(&it["id"]), (word(&it["host"]), Role::of(&word(&it["role"]))));
        let state = |it: &Value| State::deserialize(&it["state"]).unwrap_or_default();
        let mut resources = Vec::from_iter(line["resources"].as_array().into_iter().flatten());
        resources.sort_by_cached_key(|it| state(it).min(State::Running));
        let resource = |it: &&Value| {
            let from = text(&it["from"][0]);
            let error = it["error"].as_str().map(|error| plain(&unfolded(error)));
            (word(&it["id"]), Resource { state: state(it), from, error })
        };
        Status {
            name: word(&line["host"]),
            role: Role::of(&word(&line["role"])),
            reason: text(&line["reason"]),
            leads: cluster["quorum"] == true && cluster["leader"] == line["host"],
            desired: count(&cluster["desired"]),
            members: cluster["members"].as_array().into_iter().flatten().map(member).collect(),
            graph: word(&line["graph"]["name"]),
            deploy: deploy["id"].as_u64(),
            has_file: deploy["follows"] != true && line["graph"]["file"].is_string(),
            rejected: text(&deploy["rejected"]["why"]).or_else(|| text(&line["graph"]["error"])),
            exports: count(&line["exports"]).unwrap_or_default(),
            resources: resources.iter().take(RESOURCES_MAX).map(resource).collect(),
            more: resources.len().saturating_sub(RESOURCES_MAX),
            roles: words("roles").collect(),
            groups: words("groups").collect(),
            collects_from: words("collects_from").collect(),
            drained: line["drained"] == true,
            paused: line["paused"].is_object(),
            busy: false,
            problem: text(&deploy["problem"]).filter(|problem| problem != "resources"),
        }
    }

    /// Whether the site gives the host a role or a group.
    pub(super) fn has_place(&self) -> bool {
        !self.roles.is_empty() || !self.groups.is_empty()
    }

    /// A host that cannot name its roles stays where it was in the picture.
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
