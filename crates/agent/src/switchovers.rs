//! Runs the switchovers that the services ask for, and records them as events.

use std::future::pending;

use tokio::task::JoinSet;

use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_kinds::builtin::probe::switchover::{SwitchoverOutcome, switch_over};
use quorate_services::SwitchoverRequest;

/// With `Ok`, this host is not the primary of the service now.
pub(super) struct EndedSwitchover {
    pub(super) service: ResourceId,
    pub(super) result: Result<(), String>,
}

#[derive(Default)]
pub(super) struct Switchovers(JoinSet<EndedSwitchover>);

impl Switchovers {
    pub(super) fn begin(&mut self, request: SwitchoverRequest) {
        self.0.spawn(run(request));
    }

    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> EndedSwitchover {
        match self.0.join_next().await {
            Some(ended) => ended.expect("nothing aborts a switchover"),
            None => pending().await,
        }
    }
}

async fn run(
    SwitchoverRequest { service, probe_fields, command }: SwitchoverRequest,
) -> EndedSwitchover {
    let outcome = switch_over(&probe_fields, &command).await;
    let outcome = outcome.map_err(|error| secrets::hide(&error).into_owned());
    match &outcome {
        Ok(SwitchoverOutcome::WasNotPrimary) => {}
        Ok(SwitchoverOutcome::HandedOver) => {
            let text = format!("{service}: switched over, so this host is no longer the primary");
            tracing::info!("{text}");
            journal::record(Event::new(Kind::Job, Action::Ended, &service, text));
        }
        Err(error) => {
            let text = format!("{service}: the switchover has failed: {error}");
            tracing::warn!("{text}");
            journal::record(Event::new(Kind::Job, Action::Failed, &service, text));
        }
    }
    EndedSwitchover { service, result: outcome.map(drop) }
}
