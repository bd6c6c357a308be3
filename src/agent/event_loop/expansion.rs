//! Keeps the program of a site up to date. Its inputs are the files of the site,
//! and the labels, facts, outputs and live values of this host.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::Agent;
use crate::agent::executor::runs::RunEnd;
use crate::agent::graph_file::GraphFile;
use crate::agent::graph_file::read::ParsedFile;
use crate::protocol::EXIT_FAILED;
use quorate_base::diag::Diagnostic;
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::Value;
use quorate_resources::kind::Outcome;
use quorate_site::expand::OUTPUT;
use quorate_site::expand::mcl::Mode;

/// An output of this length may be a password, unless it looks like a path or an address.
const FOREIGN_BYTES_MIN: usize = 8;

/// How long a role without a result holds up the loop, to get its first answers. Nearly all take
/// milliseconds, so no graph runs in which the role only waits.
const ANSWER_PATIENCE: Duration = Duration::from_secs(1);
/// How long the old graph runs while a new version of a role waits for answers. The answers may
/// need the new version's other roles, so the wait must end.
const RELOAD_PATIENCE: Duration = Duration::from_secs(30);
/// The kind whose results `value.get_str` reads.
const VALUE: &str = "value";

impl Agent {
    /// Expands the site, and returns whether its program has changed. Does nothing for a file that
    /// is no site.
    pub(super) async fn expand(&mut self) -> Result<bool, Vec<Diagnostic>> {
        if self.graph_file.source.site.is_none() {
            return Ok(false);
        }
        // A large site keeps this thread busy, so let other threads run the waiting resources.
        self.executor.runs.hand_over();
        let facts = self.facts.borrow().clone();
        let is_first = self.graph_file.source.is_unexpanded();
        let mut deadline = None;
        let mut is_new = false;
        loop {
            let GraphFile { source, outputs, .. } = &mut self.graph_file;
            let live = (self.live.take_answers(), Mode::Usual);
            let result = Arc::make_mut(source).expand((&self.exchange.me, &facts), outputs, live);
            is_new |= result == Ok(true);
            let has_asked = self.live.start(&source.queries());
            self.exchange.list(self.live.listed_kinds(), &source.program);
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + ANSWER_PATIENCE);
            if !has_asked || !(is_first || source.lacks_a_result()) || Instant::now() >= deadline {
                return result.map(|_| is_new);
            }
            drop(timeout_at(deadline, self.live.all_answered()).await);
        }
    }

    /// Goes back to `old`, and lets the new site wait, if that site would interrupt a running role.
    pub(super) fn postpones(&mut self, old: &Arc<ParsedFile>) -> bool {
        let file = &mut self.graph_file;
        let until = file.waits_until.take().unwrap_or_else(|| Instant::now() + RELOAD_PATIENCE);
        let waits = file.source.would_interrupt() && Instant::now() < until;
        if waits {
            let new = std::mem::replace(&mut file.source, old.clone());
            file.waiting = Some(Arc::unwrap_or_clone(new));
            file.waits_until = Some(until);
            file.error = None;
            self.live.offer_again();
        }
        waits
    }

    /// Ends the queries that no version of the site has any more.
    pub(super) fn end_old_queries(&mut self) {
        let source = &self.graph_file.source;
        self.live.keep_only(&self.graph_file.versions().flat_map(ParsedFile::queries).collect());
        self.exchange.list(self.live.listed_kinds(), &source.program);
        let vertices = &self.executor.running.graph.vertices;
        self.live.keep_senders(|name| vertices.contains_key(&ResourceId::new(VALUE, name)));
    }

    pub(super) async fn answers_changed(&mut self) {
        let start = Instant::now();
        let answers = self.live.take_answers();
        let is_ready =
            |site: &ParsedFile| site.queries().keys().all(|query| answers.contains_key(query));
        if self.graph_file.waiting.as_ref().is_some_and(is_ready) {
            self.take_waiting().await;
        }
        let old = self.graph_file.program().clone();
        if self.expand_again().await {
            self.take_expansion(&old).await;
        }
        self.live.rest_after(start.elapsed());
    }

    /// Expands the site after an input has changed, and returns whether its program has changed.
    /// After an error that concerns the whole host, the previous program keeps running.
    pub(super) async fn expand_again(&mut self) -> bool {
        if self.graph_file.source.site.is_none() || !self.exchange.site.complete {
            return false;
        }
        let expanded = self.expand().await;
        self.end_old_queries();
        self.watch_site_files().await;
        let findings = match expanded {
            Ok(is_new) => return is_new,
            Err(findings) => findings,
        };
        Arc::make_mut(&mut self.graph_file.source).keep_program(&findings);
        // A host in a cluster stays in it, and can still get other labels or live values.
        let stays = (self.settings.cluster.is_some() || self.live.is_used())
            && self.settings.converged.is_none_or(|it| !it.exit);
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
        for run in ended.iter().filter(|run| run.vertex.resource.kind() == VALUE) {
            self.live.note_sent(run.vertex.resource.name(), &run.sent);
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
