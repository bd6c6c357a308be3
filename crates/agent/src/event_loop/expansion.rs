//! Passes outputs and live values to a site, and watches its files.

use std::path::PathBuf;

use futures_util::FutureExt as _;
use tokio::task::unconstrained;
use tokio::time::Instant;

use super::Agent;
use crate::executor::run::RunEnd;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::Value;
use quorate_kinds::builtin::value::VALUE;
use quorate_kinds::kind::{Outcome, private};
use quorate_site::expand::OUTPUT;

/// An output of this length may be a password, unless it looks like a path or an address.
const FOREIGN_BYTES_MIN: usize = 8;

impl Agent {
    pub(super) fn forget_removed_value_senders(&mut self) {
        let vertices = &self.executor.running.graph.vertices;
        self.live.keep_senders(|name| vertices.contains_key(&ResourceId::new(VALUE, name)));
    }

    pub(super) async fn answers_changed(&mut self) {
        let start = Instant::now();
        self.desired.set_answers(self.live.take_answers());
        self.apply_desired().await;
        self.live.rest_after(start.elapsed());
    }

    /// Adds the other runs that have ended by now, if `ended` has an output. Each event with a new
    /// value makes a whole graph, so many outputs must not come one by one.
    pub(super) fn gather_outputs(&mut self, ended: &mut Vec<RunEnd>) {
        if ended.iter().any(|run| run.vertex.resource.kind() == OUTPUT) {
            while let Some(more) = unconstrained(self.executor.runs.next()).now_or_never() {
                ended.extend(more);
            }
        }
    }

    /// Gives the values of finished outputs to their readers. Call this before the engine learns
    /// that the runs have ended. It would otherwise start the readers with the old values.
    pub(super) async fn take_outputs(&mut self, ended: &mut [RunEnd]) {
        ended.iter_mut().for_each(|run| self.hide_outputs(run));
        for run in ended.iter_mut().filter(|run| run.vertex.resource.kind() == OUTPUT) {
            let (Ok(outcome), Some(Value::Str(value))) = (&mut run.result, run.sent.get("value"))
            else {
                continue;
            };
            self.desired.set_output_privacy(&run.vertex.resource, private::is_marked(&run.sent));
            if self.desired.set_output(run.vertex.resource.clone(), value) {
                *outcome = Outcome::Changed("new value".to_owned());
            }
        }
        for run in ended.iter().filter(|run| run.vertex.resource.kind() == VALUE) {
            self.live.note_sent(run.vertex.resource.name(), &run.sent);
        }
        self.apply_desired().await;
    }

    /// Hides the outputs that a resource reads in the message of its run. An error can also quote
    /// other outputs, from the files that have them.
    fn hide_outputs(&self, run: &mut RunEnd) {
        let is_error = run.result.is_err();
        let Some(message) = Outcome::text_of(&mut run.result) else { return };
        let outputs = &self.desired.inputs().outputs;
        let predecessors = self.executor.engine.predecessors_of(&run.vertex.resource);
        for (id, value) in predecessors.filter_map(|id| outputs.get_key_value(id)) {
            if !self.is_public_output(id) {
                *message = secrets::hide_input(message, value);
            }
        }
        if !is_error {
            return;
        }
        for (id, value) in outputs {
            let may_be_secret = value.len() >= FOREIGN_BYTES_MIN && !value.contains(['/', '.']);
            if may_be_secret && message.contains(value) && !self.is_public_output(id) {
                *message = message.replace(value, secrets::HIDDEN);
            }
        }
    }

    /// Watches the files that the site has read since the last call.
    pub(super) async fn watch_site_files(&mut self) {
        let paths = self.graph_file.extras.asked.take();
        if !self.settings.follow || paths.is_empty() {
            return;
        }
        match self.executor.watches.add_sources(paths.iter().map(PathBuf::as_path)).await {
            // A file may have changed before it had a watch.
            Ok(true) => self.graph_file.read_again(self.desired.source()),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "cannot watch a file of the site"),
        }
    }
}
