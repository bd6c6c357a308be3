//! Runs the graph of each new catalog of Puppet.

use super::Agent;
use crate::Input;
use crate::api::EXIT_FAILED;
use crate::executor::run::RunEnd;
use crate::graph_file::read::ParsedFile;
use quorate_base::events::Cause;
use quorate_engine::graph::catalog;
use quorate_engine::scheduler::Event;
use quorate_kinds::builtin::puppet::Recheck;
use quorate_kinds::kind::{Outcome, Vertex};
use quorate_kinds::names::PUPPET;

impl Agent {
    pub(super) async fn compile_catalog_again(&mut self) {
        if self.desired.source().puppet.is_some() {
            let compiler = catalog::compiler();
            self.executor.rerun_matching(|vertex| vertex.id == compiler).await;
        }
    }

    /// Applies the program. Nothing starts before all that is due has queued in Puppet's order.
    async fn run_catalog(&mut self, has_compiled: bool) {
        let spliced = self.desired.source().puppet.as_ref();
        let recheck = spliced.and_then(|it| it.worker().recheck(has_compiled));
        self.executor.feed(Event::Pause).await;
        self.desired.plan_again();
        self.apply_desired().await;
        if let Some(recheck) = recheck {
            let failed = self.executor.engine.summary().failed;
            let is_due = |it: &Vertex| {
                let is_worth_it = recheck == Recheck::All
                    || !it.resource.acts_each_time()
                    || failed.iter().any(|failure| failure.id == it.id);
                it.id.kind() == PUPPET
                    && it.is_of_catalog()
                    && !it.resource.is_border()
                    && is_worth_it
            };
            self.executor.rerun_matching(is_due).await;
        }
        self.feed(Event::Resume).await;
    }

    /// Runs the graph of a new catalog. Call this before the engine learns that the compilation has
    /// ended. It would otherwise start the successors of the uses.
    pub(super) async fn take_catalog(&mut self, ended: &mut [RunEnd]) {
        let Some(spliced) = &self.desired.source().puppet else { return };
        let had_catalog = spliced.catalog.is_some();
        let was_current = spliced.is_current();
        let compiler = catalog::compiler();
        let Some(run) = ended.iter_mut().find(|run| run.vertex.resource == compiler) else {
            return;
        };
        // Newer inputs have replaced this compilation.
        if self.executor.engine.vertex(&run.vertex).is_none() {
            return;
        }
        if matches!(run.result, Ok(Outcome::WouldChange(_))) {
            return self.run_catalog(false).await;
        }
        let watches = run.resource.watches();
        let adopt = |_| self.desired.revise_catalog(ParsedFile::adopt_catalog);
        match run.result.clone().and_then(adopt) {
            Ok(warnings) => {
                warnings.iter().for_each(|text| tracing::warn!("{text}"));
                if run.resource.watches() != watches {
                    self.executor.watch_again(&run.vertex).await;
                }
                self.executor.causes.input = match self.executor.causes.take(&compiler) {
                    Some(cause) => cause,
                    None if !had_catalog => Cause::Start,
                    None if self.deploys.is_some() && !was_current => Cause::Deploy,
                    None => Cause::Edit,
                };
                self.run_catalog(true).await;
            }
            Err(why) if had_catalog => {
                run.result = Err(format!("not updated, so the old catalog keeps running: {why}"));
                self.desired.revise_catalog(ParsedFile::keep_catalog);
                self.run_catalog(false).await;
            }
            Err(why) => {
                run.result = Err(why);
                if matches!(self.settings.input, Input::Puppet(_)) {
                    let end = self.shutdown.stop_with_code(EXIT_FAILED);
                    self.feed_if_some(end).await;
                }
            }
        }
    }
}
