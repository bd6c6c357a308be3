//! Prints what a rollback has undone on the hosts, and what it has kept.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use crate::cli::remote;
use quorate_base::events::{Action, Event};
use quorate_base::ident::HostName;

/// How many events of each action are printed for a host.
const SHOWN: usize = 20;

/// The events of each host about the undos of a rollback.
pub(super) struct Undos(pub(super) BTreeMap<HostName, Vec<Event>>);

impl Undos {
    pub(super) fn text(&self) -> String {
        remote::blocks(self.0.iter().map(|(host, events)| {
            let of =
                |action: Action| events.iter().filter(move |it| it.action == action).take(SHOWN);
            let undone: Vec<&str> = of(Action::Undone).map(|event| &*event.subject).collect();
            let mut lines = Vec::from_iter(
                (!undone.is_empty()).then(|| format!("undone: {}", undone.join(", "))),
            );
            for event in of(Action::Kept) {
                // The event about the copy of an original says nothing about an undo.
                let prefix = if event.copy.is_some() { "" } else { "not undone: " };
                lines.push(format!("{prefix}{}", event.text));
            }
            let more = events.len() - undone.len() - of(Action::Kept).count();
            lines.extend((more > 0).then(|| format!("and {more} more; see `quorate events`")));
            (host, lines)
        }))
    }

    pub(super) fn add_to(&self, document: &mut Json) {
        if !self.0.is_empty() {
            let entry =
                |(host, events): (&HostName, _)| json!({"host": host.as_str(), "events": events});
            document["undos"] = self.0.iter().map(entry).collect();
        }
    }
}
