//! The details of one host. Its exports are in the store, but only the host itself knows its events
//! and error texts. The store decides whether this login may ask for them.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::ask::{Asking, NoAnswer, obstacle, try_right};
use quorate_base::events::{Event, Listing, Selection};
use quorate_base::ident::HostName;
use quorate_base::store::{Rejection, Store, StoreError};
use quorate_cluster::time;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::exports::Exports;
use quorate_exchange::exports::requests::document;
use quorate_exchange::questions::Query;

/// How long a host may take to answer one question.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const NEEDS_DEPLOYER: &str = "Events, error messages and the content of files need a deployer's \
    login. Your login may only read the store.";

/// The exports of one host, as `quorate exports list --json` prints them.
pub(super) fn exports(all: &Exports, host: &str) -> Value {
    let own = all.iter().filter(|export| export.address.from.as_str() == host);
    serde_json::from_str(&document::write(&Vec::from_iter(own.cloned()))).unwrap_or_default()
}

/// `target` is the host to ask, or the reason not to ask it.
pub(super) async fn fetch(
    store: &dyn Store,
    target: Result<(HostName, KnownHost), &'static str>,
    exports: Value,
) -> Value {
    let mut answers = json!({"status": null, "collect": null, "events": [], "exports": exports});
    let result = match target {
        Ok((name, host)) => add_answers(store, &name, &host, &mut answers).await,
        Err(why) => Err(why.to_owned()),
    };
    json!({"answers": answers, "why_not": result.err().unwrap_or_default()})
}

/// The answers before a failure are kept.
async fn add_answers(
    store: &dyn Store,
    name: &HostName,
    host: &KnownHost,
    answers: &mut Value,
) -> Result<(), String> {
    try_right(store).await.map_err(|error| match error {
        StoreError::Refused(Rejection::PermissionDenied(_)) => NEEDS_DEPLOYER.to_owned(),
        error => format!("Cannot ask {name}: {error}."),
    })?;
    if let Some(why) = obstacle(host) {
        return Err(format!("Cannot ask {name}: {}.", why.describe().1));
    }

    answers["status"] = ask(store, name, Query::Status).await?;
    let listing = ask(store, name, Query::Events(Selection::default())).await?;
    let listing = Listing::deserialize(&listing).unwrap_or_default();
    answers["events"] = listing.events.iter().map(line).collect();
    answers["collect"] = ask(store, name, Query::Collect).await?;
    // An agent of the previous generation does not know this question, but has answered the rest.
    answers["files"] = ask(store, name, Query::CollectedFiles).await.unwrap_or_default();
    Ok(())
}

async fn ask(store: &dyn Store, name: &HostName, query: Query) -> Result<Value, String> {
    let answers = Asking::new(store, ANSWER_LIMIT).ask(std::slice::from_ref(name), &query).await;
    let mut answers = answers.map_err(|error| format!("Cannot ask {name}: {}.", error.sentence))?;
    match answers.remove(name) {
        Some(Ok(answer)) => Ok(answer),
        Some(Err(NoAnswer::Failed(why))) => Err(format!("{name} cannot answer: {why}.")),
        _ => Err(format!("{name} has not answered in time. Click it to try again.")),
    }
}

fn line(event: &Event) -> String {
    format!("{}  {}", time::date(event.at_ms / 1000), event.text)
}
