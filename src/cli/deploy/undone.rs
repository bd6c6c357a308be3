//! Asks the hosts what a rollback has undone, and what it has kept.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value as Json, json};

use crate::cli::remote;
use crate::fleet::connection::Connected;
use crate::fleet::known::Known;
use quorate_base::collections::{CollectMap as _, OrderBy as _};
use quorate_base::events::{Action, Event, Listing, Selection};
use quorate_base::ident::HostName;
use quorate_exchange::questions::Query;

/// How long to wait for the answers. The rollback is over, so they are not worth more.
const LIMIT: Duration = Duration::from_secs(3);
/// How many events of each action are printed for a host.
const SHOWN: usize = 20;

/// The events of each host about the undos of a rollback.
#[derive(Default)]
pub(super) struct Undos(BTreeMap<HostName, Vec<Event>>);

impl Undos {
    /// `age` is the time since the rollback began.
    pub(super) async fn ask(
        hosts: &BTreeSet<HostName>,
        age: Duration,
        connected: &Connected,
    ) -> Option<Undos> {
        let hosts = Known::read(&*connected.store).await.ok()?.among(hosts);
        let seconds = Some((age + LIMIT).as_secs() + 1);
        let query = Query::Events(Selection { seconds, ..Selection::default() });
        let answers = remote::ask::<Listing>(connected, &hosts, &query, None, LIMIT).await.ok()?;
        let own = |Listing { mut events, .. }| {
            let start = events.iter().rposition(|event| event.action == Action::RolledBack);
            events.drain(..start.unwrap_or_default());
            events.retain(|event| event.action == Action::Undone || event.action == Action::Kept);
            events.order_by(|left, right| left.text.cmp(&right.text));
            events
        };
        Some(Undos(
            answers.into_iter().filter_map(|(host, it)| Some((host, own(it.ok()?)))).collect_map(),
        ))
    }

    pub(super) fn text(&self) -> String {
        remote::blocks(self.0.iter().map(|(host, events)| {
            let of =
                |action: Action| events.iter().filter(move |it| it.action == action).take(SHOWN);
            let undone: Vec<&str> = of(Action::Undone).map(|event| &*event.subject).collect();
            let mut lines = Vec::from_iter(
                (!undone.is_empty()).then(|| format!("undone: {}", undone.join(", "))),
            );
            lines.extend(of(Action::Kept).map(|event| format!("not undone: {}", event.text)));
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
