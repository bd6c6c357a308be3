//! Keeps the program of a site up to date. Its inputs are the files of the site,
//! and the labels, facts and outputs of this host.

use std::path::PathBuf;
use std::sync::Arc;

use super::EXIT_FAILED;
use super::event_loop::Agent;
use super::executor::runs::RunEnd;
use super::graph_file::GraphFile;
use crate::diag::Diagnostic;
use crate::expand::OUTPUT;
use crate::kind::Outcome;
use crate::secrets;
use crate::spec::Value;

/// An output of this length may be a password, unless it looks like a path or an address.
const FOREIGN_BYTES_MIN: usize = 8;

impl Agent {
    /// Expands the site, and returns whether its program has changed. Does nothing for a file that
    /// is no site.
    pub(super) fn expand(&mut self) -> Result<bool, Vec<Diagnostic>> {
        let GraphFile { source, outputs, .. } = &mut self.graph_file;
        if source.site.is_none() {
            return Ok(false);
        }
        // A large site keeps this thread busy, so let other threads run the waiting resources.
        self.executor.runs.hand_over();
        let facts = self.facts.borrow().clone();
        Arc::make_mut(source).expand((&self.exchange.me, &facts), outputs)
    }

    /// Expands the site after an input has changed, and returns whether its program has changed.
    /// After an error that concerns the whole host, the previous program keeps running.
    pub(super) async fn expand_again(&mut self) -> bool {
        if self.graph_file.source.site.is_none() || !self.exchange.site.complete {
            return false;
        }
        let expanded = self.expand();
        self.watch_site_files().await;
        let findings = match expanded {
            Ok(is_new) => return is_new,
            Err(findings) => findings,
        };
        Arc::make_mut(&mut self.graph_file.source).keep_program(&findings);
        // A host in a cluster stays in it, and can still get other labels.
        let stays =
            self.settings.cluster.is_some() && self.settings.converged.is_none_or(|it| !it.exit);
        if self.graph_file.source.is_unexpanded() && !stays {
            let end = self.shutdown.end(EXIT_FAILED);
            self.feed_all(end).await;
        }
        false
    }

    pub(super) async fn facts_changed(&mut self) {
        self.graph_file.retry();
        if self.expand_again().await {
            self.apply_desired().await;
        }
    }

    /// Gives the values of finished outputs to their readers. Call this before the engine learns
    /// that the runs have ended. It would otherwise start the readers with the old values.
    pub(super) async fn take_outputs(&mut self, ended: &mut [RunEnd]) {
        ended.iter_mut().for_each(|run| self.hide_outputs(run));
        let mut is_any_new = false;
        for run in ended.iter_mut().filter(|run| run.vertex.resource.kind() == OUTPUT) {
            let (Ok(outcome), Some(Value::Str(value))) = (&mut run.result, run.sent.get("value"))
            else {
                continue;
            };
            let before = self.graph_file.outputs.insert(run.vertex.resource.clone(), value.clone());
            is_any_new |= before.as_ref() != Some(value);
            if before.is_some_and(|before| before != *value) {
                *outcome = Outcome::Changed("new value".to_owned());
            }
        }
        if is_any_new && self.expand_again().await {
            self.apply_desired().await;
        }
    }

    /// Hides the outputs that a resource reads in the message of its run. An error can also quote
    /// other outputs, from the files that have them.
    fn hide_outputs(&self, run: &mut RunEnd) {
        let is_error = run.result.is_err();
        let Some(message) = Outcome::text_of(&mut run.result) else { return };
        let edges = &self.executor.running.graph.edges;
        for (output, value) in &self.graph_file.outputs {
            if edges.contains_key(&(output.clone(), run.vertex.resource.clone())) {
                *message = secrets::hide_input(message, value);
            } else if is_error && value.len() >= FOREIGN_BYTES_MIN && !value.contains(['/', '.']) {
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
            Ok(true) => self.graph_file.read_again(),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "cannot watch a file of the site"),
        }
    }
}
