//! Gives exports to Puppet's compiler, and runs the graph of each new catalog.

use std::sync::Arc;

use super::Agent;
use crate::agent::executor::runs::RunEnd;
use crate::agent::puppet::exports_for;
use crate::agent::settings::Input;
use crate::protocol::EXIT_FAILED;
use quorate_base::events::Cause;
use quorate_resources::engine::Event;
use quorate_resources::graph::{Vertex, catalog};
use quorate_resources::kind::Outcome;
use quorate_resources::kind::puppet::{PUPPET, Recheck};

impl Agent {
    pub(super) fn splice_catalog(&mut self) {
        let source = &mut self.graph_file.source;
        if source.puppet.is_some()
            || matches!(self.settings.input, Input::Puppet(_))
            || source.site.as_ref().is_some_and(|site| site.source.uses_puppet())
        {
            Arc::make_mut(source).splice(
                &self.exchange.me,
                &self.settings.puppet,
                self.settings.follow,
            );
        }
    }

    /// Gives the collected exports to the compiler. Without them, a restart would empty a load
    /// balancer.
    pub(super) fn offer_exports(&self, are_read: bool) -> bool {
        let Some(spliced) = &self.graph_file.source.puppet else { return false };
        let planner = &self.desired.planner;
        let count = planner.collected().iter().filter(|it| it.id.kind() == PUPPET).count();
        let are_enough = count >= catalog::expected(&spliced.result)
            && !planner.is_waiting()
            && self.exchange.site.policy.judge().is_ok();
        let are_known = are_read && (are_enough || spliced.catalog.is_some());
        let exports = || exports_for(&self.settings.host, self.desired.planner.collected());
        spliced.worker().offer((are_known || !catalog::collects(&spliced.result)).then(exports))
    }

    pub(super) async fn compile_catalog_again(&mut self) {
        if self.graph_file.source.puppet.is_some() {
            let compiler = catalog::compiler();
            self.executor.touch_all(|vertex| vertex.id == compiler).await;
        }
    }

    /// Applies the program. Nothing starts before all that is due has queued in Puppet's order.
    async fn run_catalog(&mut self, has_compiled: bool) {
        let spliced = self.graph_file.source.puppet.as_ref();
        let recheck = spliced.and_then(|it| it.worker().recheck(has_compiled));
        self.executor.feed(Event::Pause).await;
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
            self.executor.touch_all(is_due).await;
        }
        self.feed(Event::Resume).await;
    }

    /// Runs the graph of a new catalog. Call this before the engine learns that the compilation has
    /// ended. It would otherwise start the successors of the uses.
    pub(super) async fn take_catalog(&mut self, ended: &mut [RunEnd]) {
        let Some(spliced) = &self.graph_file.source.puppet else { return };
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
        let adopt = |_| Arc::make_mut(&mut self.graph_file.source).adopt_catalog();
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
                Arc::make_mut(&mut self.graph_file.source).keep_catalog();
                self.run_catalog(false).await;
            }
            Err(why) => {
                run.result = Err(why);
                if matches!(self.settings.input, Input::Puppet(_)) {
                    let end = self.shutdown.end(EXIT_FAILED);
                    self.feed_all(end).await;
                }
            }
        }
    }
}
