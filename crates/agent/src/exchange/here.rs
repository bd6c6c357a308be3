//! Connects the agent's event loop to the tasks that exchange exports with other hosts.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::convergence::Reports;
use super::{ExchangeTasks, ExportsView};
use quorate_engine::graph::Program;
use quorate_exchange::exports::OperatorSettings;
use quorate_exchange::exports::convergence::ConvergenceRecord;

pub(crate) struct Exchange {
    pub(crate) tasks: ExchangeTasks,
    /// The latest site data: host labels, decommissioned hosts and the policy.
    pub(crate) operator_settings: watch::Receiver<Arc<OperatorSettings>>,
    /// The convergence records of other hosts.
    pub(crate) heard: watch::Receiver<Reports>,
}

/// Notifies the agent's loop of a change in the exports or in the site data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExchangeEvent {
    /// The exports of some host have changed.
    Exports,
    /// The site data has changed: host labels, the policy, or the list of decommissioned hosts.
    OperatorSettings,
    /// The publishing status of this host's own exports has changed.
    Published,
}

impl Exchange {
    /// Waits for the next event. Dropping the future loses no event.
    pub(crate) async fn next(&mut self) -> ExchangeEvent {
        tokio::select! {
            Ok(()) = self.tasks.exports.changed() => ExchangeEvent::Exports,
            Ok(()) = self.operator_settings.changed() => ExchangeEvent::OperatorSettings,
            Ok(()) = self.tasks.published.changed() => ExchangeEvent::Published,
            else => std::future::pending().await,
        }
    }

    /// Waits up to `patience` for this host's labels, which templates and collect rules need.
    /// Returns true if the labels arrive in time. Without either, returns false at once.
    pub(crate) async fn wait_for_labels(&mut self, program: &Program, patience: Duration) -> bool {
        let needed = program.resources.iter().any(|one| one.fields.contains_key("template"))
            || program.full_rules().next().is_some();
        let complete = self.operator_settings.wait_for(|site| site.complete);
        needed && matches!(tokio::time::timeout(patience, complete).await, Ok(Ok(_)))
    }

    /// The exports of all hosts. From now on, they are not new.
    pub(crate) fn take_exports(&mut self) -> ExportsView {
        self.tasks.exports.borrow_and_update().clone()
    }

    /// Whether the exports have changed since the agent last read them.
    pub(crate) fn has_new_exports(&self) -> bool {
        self.tasks.exports.has_changed().unwrap_or(false)
    }

    /// Publishes the delayed exports with these indexes.
    pub(crate) fn release_delayed_exports(&self, indexes: &[usize]) {
        self.tasks.publish.send_if_modified(|wanted| {
            let Some(wanted) = wanted else { return false };
            for index in indexes {
                wanted[*index].awaits = None;
            }
            !indexes.is_empty()
        });
    }

    /// True if the store seems to have been replaced or restored. The agent then ignores the
    /// exports in the store.
    pub(crate) fn distrusts_store(&self) -> bool {
        self.tasks.exports.borrow().doubt.is_some()
    }

    /// Publishes this host's convergence record.
    pub(crate) fn publish_convergence(&self, record: ConvergenceRecord) {
        let record = Some(record);
        self.tasks.convergence.send_if_modified(|before| {
            let differs = *before != record;
            *before = record;
            differs
        });
    }
}
