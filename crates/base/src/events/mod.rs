//! What has happened on a host, as `quorate events` prints it, and the bounded list of such events.
//!
//! Within format version 1, keys and words may be added, but are never changed or removed.

pub mod journal;

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::ident::{Lenient, shown_up_to};

/// How many events of each `Class` a host keeps.
pub const KEPT: usize = 1_000;
/// The longest text of an event, in characters. An error can quote the output of a command.
const TEXT_MAX: usize = 1_000;

/// Something that has happened on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// The version of the format.
    pub v: u32,
    /// The number of the event. It grows by one with each event, also across restarts.
    pub n: u64,
    /// The time, in Unix milliseconds.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// An undo waits for `quorate undo`.
    Held,
    /// A job has started.
    Started,
    /// A job is over.
    Ended,
    /// The host has not started a job.
    Refused,
}

/// Why a resource has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
        .and_then(|it| Some(it.as_str()?.to_owned()))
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

    /// Whether something else has changed a resource.
    pub fn is_drift(&self) -> bool {
        self.cause == Some(Cause::Drift.into())
    }

    fn class(&self) -> Class {
        match self.kind.known() {
            _ if self.is_failure() => Class::Failure,
            _ if self.is_drift() => Class::Drift,
            _ if self.action == Action::Kept => Class::Drift,
            Some(Kind::Resource | Kind::Export) => Class::Change,
            Some(Kind::Job) => Class::Job,
            _ => Class::Other,
        }
    }
}

/// An event pushes out only older events of its own class.
enum Class {
    Failure,
    Drift,
    Change,
    Job,
    Other,
}

/// The events that a reader wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Only events with a higher number.
    pub after: Option<u64>,
    /// Only events of the last so many seconds. Each host uses its own clock.
    pub seconds: Option<u64>,
    /// Failures. Together with `drift`, both are selected.
    pub failed: bool,
    /// Drift, and other changes that have replaced content which the agent had not written.
    pub drift: bool,
}

/// The events that a [`Selection`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// The events, oldest first.
    pub events: Vec<Event>,
    /// How many events after [`Selection::after`] the host no longer has.
    pub missed: u64,
    /// The number of the host's newest event.
    pub newest: u64,
}

/// The events that a host keeps.
#[derive(Debug, Default)]
pub struct History {
    classes: [VecDeque<Event>; 5],
    newest: u64,
}

impl History {
    /// Adds an event, with the next number.
    pub fn push(&mut self, event: Event, at_ms: u64) {
        self.newest += 1;
        let class = &mut self.classes[event.class() as usize];
        if class.len() == KEPT {
            class.pop_front();
        }
        class.push_back(Event { n: self.newest, at_ms, ..event });
    }

    /// Renumbers the events so that they follow the `count` events of earlier starts.
    pub fn follow(&mut self, count: u64) {
        self.newest += count;
        self.classes.iter_mut().flatten().for_each(|event| event.n += count);
    }

    /// Adds events of earlier starts, as far as there is room. They must be sorted by number.
    pub fn add_earlier(&mut self, earlier: Vec<Event>) {
        for event in earlier.into_iter().rev() {
            let class = &mut self.classes[event.class() as usize];
            if class.len() < KEPT {
                class.push_front(event);
            }
        }
    }

    /// Returns the selected events.
    pub fn select(&self, selection: Selection, now_ms: u64) -> Listing {
        let Selection { after, seconds, failed, drift } = selection;
        let is_new = |event: &&Event| Some(event.n) > after;
        let newer = self.classes.iter().flat_map(|class| class.iter().rev().take_while(is_new));
        let mut events: Vec<&Event> = newer.collect();
        let expected = after.map_or(0, |after| self.newest.saturating_sub(after));
        let missed = expected.saturating_sub(events.len() as u64);
        let since =
            seconds.map_or(0, |seconds| now_ms.saturating_sub(seconds.saturating_mul(1000)));
        events.retain(|event| {
            let is_foreign = event.is_drift() || event.copy.is_some();
            let is_meant = (failed && event.is_failure()) || (drift && is_foreign);
            event.at_ms >= since && (is_meant || !(failed || drift))
        });
        events.sort_unstable_by_key(|event| event.n);
        Listing { events: events.into_iter().cloned().collect(), missed, newest: self.newest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(action: Action, cause: Cause) -> Event {
        let event = Event::new(Kind::Resource, action, "file[a]", String::new());
        Event { cause: Some(cause.into()), ..event }
    }

    fn numbers(history: &History, selection: Selection) -> Vec<u64> {
        history.select(selection, 9_000).events.iter().map(|event| event.n).collect()
    }

    #[test]
    fn burst_of_changes_pushes_out_neither_failures_nor_drift() {
        let (mut history, all) = (History::default(), Selection::default());
        history.push(event(Action::Failed, Cause::Deploy), 1_000);
        history.push(event(Action::Changed, Cause::Drift), 8_000);
        (0..10_000).for_each(|_| history.push(event(Action::Changed, Cause::Deploy), 2_000));
        assert_eq!(numbers(&history, Selection { failed: true, ..all }), [1]);
        assert_eq!(numbers(&history, Selection { failed: true, drift: true, ..all }), [1, 2]);
        assert_eq!(numbers(&history, Selection { seconds: Some(2), ..all }), [2]);
        let slow = history.select(Selection { after: Some(1), ..all }, 0);
        assert_eq!((slow.events.len(), slow.missed), (1 + KEPT, 9_000));
    }

    #[test]
    fn numbers_go_on_after_a_restart() {
        let mut history = History::default();
        history.push(event(Action::Changed, Cause::Start), 0);
        history.follow(7);
        history.add_earlier(vec![Event { n: 7, ..event(Action::Changed, Cause::Edit) }]);
        history.push(event(Action::Failed, Cause::Start), 0);
        assert_eq!(numbers(&history, Selection::default()), [7, 8, 9]);
    }
}
