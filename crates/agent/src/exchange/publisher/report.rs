//! Reports the publisher's results and problems to the agent, as a [`PublishView`], and to the log.

use tokio::time::Instant;

use super::Publisher;
use super::state::{FULL_STORE_FIRST_PAUSE, PublisherState, Refusal};
use crate::exchange::tracker::OwnRecords;
use crate::exchange::{PublishView, Refused};
use quorate_base::ident::counted;
use quorate_base::store::StoreError;
use quorate_exchange::exports::publish::plan::PublishPlan;

impl Publisher {
    /// Sends the agent a view if it has changed, and logs the messages that are new in it.
    pub(super) fn update_view(&self, view: PublishView) {
        self.view.send_if_modified(|current| {
            if *current == view {
                return false;
            }
            for message in &view.messages {
                if !current.messages.contains(message) {
                    tracing::warn!("{message}");
                }
            }
            *current = view;
            true
        });
    }

    /// Reports the writes of a plan that `--dry-run` prevents.
    pub(super) fn report_dry_run(&self, stored: &OwnRecords, plan: PublishPlan) {
        let mut messages = plan.messages;
        let problems = messages.len();
        for (verb, count) in [("publish", plan.put), ("withdraw", plan.deleted)] {
            if count > 0 {
                let exports = counted(count, "export");
                messages.push(format!("without --dry-run, the agent would {verb} {exports}"));
            }
        }
        let exports = stored.exports.records.len();
        self.update_view(PublishView { exports, messages, problems, ..PublishView::default() });
    }

    pub(super) fn report_decommissioned(&self, state: &mut PublisherState) {
        let host = &self.host;
        let problem = format!("XE03 cannot publish the exports of {host}: the host was removed");
        let advice = format!("to undo, run `quorate host decommission {host} --undo`");
        self.report_permanent_problem(state, format!("{problem}; {advice}"));
    }

    /// Reports a problem that keeps this host from publishing, and that no retry can fix.
    pub(super) fn report_permanent_problem(&self, state: &mut PublisherState, message: String) {
        state.refusal = None;
        self.update_view(PublishView {
            messages: vec![message],
            problems: 1,
            refused: Refused::All,
            ..PublishView::default()
        });
    }

    /// Reports an error, and returns the time of the next step.
    pub(super) fn report_error(&self, state: &mut PublisherState, error: &StoreError) -> Instant {
        // The full message of `Unavailable` starts with "the store is unavailable". Omit those
        // words, because they can be wrong: a write conflict causes this error too.
        let why = match error {
            StoreError::Unavailable(why) => why.clone(),
            other => other.to_string(),
        };
        tracing::debug!(error = why, "cannot publish exports, retrying");

        // Only a rejection changes the status. Other errors are simply retried.
        let StoreError::Refused(why) = error else { return state.backoff.next_try() };
        let previous = self.view.borrow().clone();
        let message = format!("XE03 cannot publish the exports of {}: {why}; retrying", self.host);
        self.update_view(PublishView {
            messages: vec![message],
            problems: 1,
            retrying: true,
            refused: Refused::All,
            ..previous
        });

        state.refusal = Some(Refusal::new(state.refusal.take(), error));
        // A step during the pause only refreshes the leases.
        state.backoff.next_try().min(Instant::now() + FULL_STORE_FIRST_PAUSE)
    }
}
