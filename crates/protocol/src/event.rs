//! What has happened on a host, as `quorate events --json` prints it.

use serde::{Deserialize, Serialize};

use crate::text::shown_up_to;
use crate::{Lenient, is_default};

/// The longest text of an event, in characters. An error can quote the output of a command.
const TEXT_MAX: usize = 1_000;

/// Something that has happened on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// The version of the format. A recording of the toolkit leaves out this key and the next two.
    #[serde(skip_serializing_if = "is_default")]
    pub v: u32,
    /// The number of the event. It grows by one with each event, also across restarts.
    #[serde(skip_serializing_if = "is_default")]
    pub n: u64,
    /// The time, in Unix milliseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub at_ms: u64,
    /// What the event is about.
    pub kind: Lenient<Kind>,
    /// What has happened.
    pub action: Lenient<Action>,
    /// The resource, export, role, deploy number or etcd member ID.
    pub subject: String,
    /// One sentence for people.
    pub text: String,
    /// Why a resource has run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Lenient<Cause>>,
    /// The number of the copy of the content that the run has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copy: Option<u64>,
    /// The step that a deploy has reached, and the number of its steps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<(u32, u32)>,
    /// The user's description of a stored deploy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The host's role in its cluster.
    Role,
    /// An election of the host's etcd.
    Election,
    /// A run of a resource.
    Resource,
    /// An export of this host.
    Export,
    /// A deploy.
    Deploy,
    /// `quorate pause`.
    Pause,
    /// A command, reboot or upgrade, or a token or label for a deployer.
    Job,
}

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// A run has changed the host, or the host has another role.
    Changed,
    /// A run has found a difference, and has left it.
    WouldChange,
    /// A run has failed.
    Failed,
    /// A run has succeeded after a failure.
    Recovered,
    /// The host's etcd has lost its leader.
    LostLeader,
    /// The host's etcd asks for votes.
    Candidate,
    /// The host's etcd has voted.
    Voted,
    /// The host's etcd knows a new leader.
    Elected,
    /// An export was written.
    Published,
    /// An export was removed.
    Withdrawn,
    /// A deploy is new in the store, or has reached more hosts.
    Stored,
    /// A deploy was rolled back.
    RolledBack,
    /// The host has begun to run a deploy.
    Applied,
    /// The host cannot use a deploy.
    Rejected,
    /// A deploy has cut the host off, so the host has returned to the previous one.
    Abandoned,
    /// The agent has stopped changing the host.
    Paused,
    /// The agent changes the host again.
    Resumed,
    /// The changes of a resource were undone.
    Undone,
    /// An undo has left something in place.
    Kept,
    /// An undo waits for `quorate undo`, or a changed file for a refresh of its service.
    Held,
    /// A job has started.
    Started,
    /// A job is over.
    Ended,
    /// The host has not started a job.
    Refused,
}

/// Why a resource has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The agent has started.
    Start,
    /// A deploy or a rollback.
    Deploy,
    /// An edit of the graph file, or of a file that the resource copies.
    Edit,
    /// An export of another host.
    Export,
    /// A label of the host, or the export policy.
    Label,
    /// A fact of the host, or the value of an `output`.
    Fact,
    /// Another resource has notified this one, or has sent it a new value.
    Refresh,
    /// Something else has changed what the resource manages.
    Drift,
}

/// Returns the JSON word of a kind, an action or a cause.
pub fn word(value: &impl Serialize) -> String {
    serde_json::to_value(value)
        .ok()
        .and_then(|word| Some(word.as_str()?.to_owned()))
        .unwrap_or_default()
}

impl Event {
    /// Creates an event that has no number and no time yet.
    pub fn new(kind: Kind, action: Action, subject: impl ToString, text: String) -> Event {
        let text = if text.len() > TEXT_MAX { shown_up_to(&text, TEXT_MAX) } else { text };
        let (kind, action, subject) = (kind.into(), action.into(), subject.to_string());
        Event { v: 1, kind, action, subject, text, ..Event::default() }
    }

    /// Adds the description of a deploy.
    pub fn with_message(self, message: Option<&str>) -> Event {
        Event { message: message.map(|message| shown_up_to(message, TEXT_MAX)), ..self }
    }

    /// Whether a resource or a deploy has failed.
    pub fn is_failure(&self) -> bool {
        matches!(self.action.known(), Some(Action::Failed | Action::Rejected | Action::Abandoned))
    }

    /// The cause, if there is one that this version knows.
    pub fn known_cause(&self) -> Option<Cause> {
        self.cause.as_ref()?.known()
    }

    /// Whether something else has changed a resource.
    pub fn is_drift(&self) -> bool {
        self.cause == Some(Cause::Drift.into())
    }
}
