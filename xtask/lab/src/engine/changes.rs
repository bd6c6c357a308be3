//! Tells when containers and volumes change.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::future::ready;
use futures_util::stream::{self, BoxStream, StreamExt as _};

use super::{Backend, Engine};

/// How often the lists are read if the engine reports no events.
const POLL: Duration = Duration::from_millis(500);

/// A change in the engine. Each text is the ID of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Killed(String),
    Ended(String),
    Started(String),
    /// Another change of a container or a volume.
    Other,
    /// Anything may have changed.
    Unknown,
}

impl Engine {
    /// Yields the changes of the objects whose names start with `prefix`, each with its time if
    /// that is known. All times are Unix milliseconds. The stream never ends.
    pub(crate) fn changes(
        &self,
        prefix: String,
        since: u64,
    ) -> BoxStream<'static, (Option<u64>, Change)> {
        let polls = stream::repeat((None, Change::Unknown)).then(async |change| {
            tokio::time::sleep(POLL).await;
            change
        });
        let Backend::Docker(docker) = &self.backend else { return polls.boxed() };
        let actions = vec!["create", "start", "kill", "die", "pause", "unpause", "destroy"];
        let filters = HashMap::from([("type", vec!["container", "volume"]), ("event", actions)]);
        let since = format!("{}.{:03}", since / 1000, since % 1000);
        let options = EventsOptionsBuilder::new().since(&since).filters(&filters).build();
        let events = docker.events(Some(options)).take_while(|event| ready(event.is_ok()));
        let ours = events.filter_map(move |event| ready(event.ok().and_then(|it| of(it, &prefix))));
        ours.chain(polls).boxed()
    }
}

fn of(event: EventMessage, prefix: &str) -> Option<(Option<u64>, Change)> {
    let actor = event.actor?;
    let (id, attributes) = (actor.id?, actor.attributes.unwrap_or_default());
    let attribute = |key: &str| attributes.get(key).map(String::as_str);
    // The ID of a volume is its name.
    if !attribute("name").unwrap_or(&id).starts_with(prefix) {
        return None;
    }
    let change = match (event.action?.as_str(), attribute("signal"), attribute("exitCode")) {
        ("kill", Some("9"), _) | ("die", _, Some("137")) => Change::Killed(id),
        ("die", ..) => Change::Ended(id),
        ("start", ..) => Change::Started(id),
        _ => Change::Other,
    };
    Some((event.time_nano.and_then(|nanos| u64::try_from(nanos / 1_000_000).ok()), change))
}
