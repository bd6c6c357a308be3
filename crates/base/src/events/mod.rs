//! The bounded list of what has happened on a host.

pub mod journal;

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

pub use quorate_protocol::event::{Action, Cause, Event, Kind, word};

/// How many events of each `Class` a host keeps.
pub const KEPT: usize = 1_000;

/// An event pushes out only older events of its own class.
enum Class {
    Failure,
    Drift,
    Change,
    Job,
    Other,
}

impl Class {
    fn of(event: &Event) -> Class {
        match event.kind.known() {
            _ if event.is_failure() => Class::Failure,
            _ if event.is_drift() => Class::Drift,
            _ if event.action == Action::Kept => Class::Drift,
            Some(Kind::Resource | Kind::Export) => Class::Change,
            Some(Kind::Job) => Class::Job,
            _ => Class::Other,
        }
    }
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
        let class = &mut self.classes[Class::of(&event) as usize];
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
            let class = &mut self.classes[Class::of(&event) as usize];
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
