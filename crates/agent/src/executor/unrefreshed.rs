//! Warns about a changed file whose service nothing refreshes.
//!
//! The answer needs systemd, so a task finds it. The run counts as running until then. So the
//! warning comes before the host has converged, and a single run does not end without it.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Executor;
use super::run::RunEnd;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_kinds::builtin::svc::unrefreshed::{ChangedFile, ServiceFiles};
use quorate_kinds::kind::Outcome;

/// A warning is not worth a longer delay of the resources after the file.
const REVIEW_LIMIT: Duration = Duration::from_secs(10);

pub(crate) struct ReviewedRun {
    ended: RunEnd,
    warnings: Vec<String>,
}

#[derive(Default)]
pub(super) struct ChangeReviews {
    files: Arc<Mutex<ServiceFiles>>,
    tasks: JoinSet<Vec<ReviewedRun>>,
}

impl ChangeReviews {
    /// `None` at once if no review runs.
    pub(super) async fn next(&mut self) -> Option<Vec<ReviewedRun>> {
        self.tasks.join_next().await?.ok()
    }
}

impl Executor {
    /// Starts the review of the runs that need one, and returns the others.
    pub(super) fn review_changed_files(&mut self, mut all: Vec<RunEnd>) -> Vec<RunEnd> {
        let graph = &self.running.graph;
        let mut changes = Vec::new();
        let needs_review = |ended: &mut RunEnd| {
            // A paused agent would repeat the warning with each check.
            let counts = match ended.result {
                Ok(Outcome::Changed(_)) => true,
                Ok(Outcome::WouldChange(_)) => self.is_single_run,
                _ => false,
            };
            if counts
                && let Some(change) =
                    ChangedFile::of(&**graph, &ended.vertex.resource, &*ended.resource)
            {
                changes.push(change);
                return true;
            }
            false
        };
        let held: Vec<RunEnd> = all.extract_if(.., needs_review).collect();
        if held.is_empty() {
            return all;
        }

        let graph = graph.clone();
        let files = self.reviews.files.clone();
        self.reviews.tasks.spawn(async move {
            let review = async { files.lock().await.warnings(&*graph, &changes).await };
            // The runs must end, whatever becomes of the review.
            let found = timeout(REVIEW_LIMIT, AssertUnwindSafe(review).catch_unwind()).await;
            let mut found = found.ok().and_then(Result::ok).unwrap_or_default().into_iter();
            let with_warnings =
                |ended| ReviewedRun { ended, warnings: found.next().unwrap_or_default() };
            held.into_iter().map(with_warnings).collect()
        });
        all
    }

    pub(super) async fn reviewed_run_ended(&mut self, reviewed: ReviewedRun) {
        let id = reviewed.ended.vertex.resource.clone();
        self.run_ended(reviewed.ended).await;

        // `quorate apply` shows the events, and not the log.
        for text in reviewed.warnings {
            tracing::warn!("{text}");
            journal::record(Event::new(
                Kind::Resource,
                Action::Held,
                &id,
                format!("warning: {text}"),
            ));
        }
    }
}
