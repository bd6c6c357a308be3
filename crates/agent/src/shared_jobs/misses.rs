//! Follows the record of a job, and reports a start that no host has taken in time.

use std::future::pending;

use super::{JobTask, LATENESS_MAX, shown_time};
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::store::Change;
use quorate_base::store::follow::{FollowEvent, follow};
use quorate_exchange::jobs::starts::JobStarts;

/// A missed start stays in the status for at least this many seconds, and until a later one runs.
const WARNING_DURATION: i64 = 3600;

impl JobTask {
    pub(super) async fn watch_for_misses(&self) {
        let mut events = follow(self.store.clone(), &self.key);
        // The start that some host must take next.
        let mut expected = self.start_after(self.machine.now()).await;
        let mut missed = None;
        let mut is_cut_off = false;
        let mut has_record = false;
        loop {
            let overdue = async {
                match expected {
                    Some(start) => {
                        self.machine.wait_until(start.saturating_add(LATENESS_MAX + 1)).await
                    }
                    None => pending().await,
                }
            };
            let event = tokio::select! {
                biased;
                Some(event) = events.recv() => event,
                () = overdue => {
                    let now = self.machine.now();
                    if let Some(start) = expected.take_if(|start| *start + LATENESS_MAX < now) {
                        self.report_miss(start, is_cut_off);
                        missed = Some(start);
                    }
                    continue;
                }
            };

            is_cut_off = matches!(event, FollowEvent::Lost(_));
            let Some(starts) = latest_record(event) else { continue };
            let now = self.machine.now();
            if let Some(start) = missed
                && (starts.is_taken(start) || start + WARNING_DURATION < now)
            {
                self.set_warning(None);
                missed = None;
            }

            // A new agent learns from the record what was due before it has begun.
            let is_first = !std::mem::replace(&mut has_record, true);
            if is_first || expected.is_none_or(|start| starts.is_taken(start)) {
                let next = self.still_scheduled(starts.next_open()).await;
                expected = next.or(expected.filter(|start| !starts.is_taken(*start)));
            }
        }
    }

    fn report_miss(&self, start: i64, is_cut_off: bool) {
        let cause = if is_cut_off {
            "this host cannot reach the store, and cannot tell whether another has run it"
        } else {
            "no host was able to take it in time"
        };
        let text = format!("{}: the start of {} was missed: {cause}", self.id, shown_time(start));
        tracing::warn!("{text}");
        journal::record(Event::new(Kind::Job, Action::Failed, &self.id, text.clone()));
        self.set_warning(Some(text));
    }
}

fn latest_record(event: FollowEvent) -> Option<JobStarts> {
    let entry = match event {
        FollowEvent::Reset(mut snapshot) => snapshot.entries.pop()?,
        FollowEvent::Changes(mut batch) => match batch.changes.pop()? {
            Change::Put(entry) => entry,
            Change::Delete { .. } => return None,
        },
        FollowEvent::Lost(_) => return None,
    };
    JobStarts::decode(&entry.value)
}
