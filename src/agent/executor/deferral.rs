//! Puts a run back that has no permit to interrupt its service; see [`Permits`].
//!
//! [`Permits`]: quorate_resources::kind::Permits

use super::Executor;
use super::runs::RunEnd;
use quorate_base::spec::Fields;
use quorate_resources::engine::Event;
use quorate_resources::kind::Outcome;

impl Executor {
    pub(super) async fn defer(&mut self, mut ended: RunEnd) {
        ended.result = Ok(Outcome::NotYet(String::new()));
        self.note_change(&ended);
        self.runs.late.remove(&ended.run);
        self.failed_changes.run_ended(&ended.vertex, &ended.resource, false);
        self.brake_end(&ended);

        let RunEnd { vertex, run, result, refreshed, .. } = ended;
        let id = vertex.resource.clone();
        if refreshed {
            // The refresh is owed again, also by the next agent.
            self.end_refresh(&id, false);
            // The engine does not know a refresh from a pause.
            if self.engine.notifiers_of(&id).next().is_none() {
                self.held_refreshes.insert(id);
            }
        }
        if self.engine.defer(&vertex, run) {
            self.feed(Event::Due).await;
        } else {
            self.feed(Event::Finished { vertex, run, result, sent: Fields::new() }).await;
        }
    }
}
