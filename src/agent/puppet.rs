//! Keeps the catalog of Puppet in the running program up to date; see [`crate::puppet`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::EXIT_FAILED;
use super::event_loop::Agent;
use super::executor::runs::RunEnd;
use super::graph_file::read::ParsedFile;
use super::settings::Input;
use crate::engine::Event;
use crate::events::Cause;
use crate::graph::{Collected, Program, Vertex};
use crate::ident::HostName;
use crate::kind::puppet::catalog::{Catalog, Inputs, Installation, Setup};
use crate::kind::puppet::{DATA, Exports, PUPPET, Recheck, Worker};
use crate::kind::str_field;
use crate::matching::{Globs, ThisHost};
use crate::puppet::{self, Compilation, Splice};

/// The state of a program that uses Puppet.
#[derive(Clone)]
pub(crate) struct Spliced {
    splice: Splice,
    /// The last catalog, and what it was compiled from.
    catalog: Option<(Arc<Catalog>, Inputs)>,
    result: Arc<Program>,
}

impl std::fmt::Debug for Spliced {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.splice.inputs.setup.fmt(f)
    }
}

impl Spliced {
    /// Whether the catalog is that of the newest uses.
    pub(crate) fn is_current(&self) -> bool {
        self.catalog.as_ref().is_some_and(|(_, inputs)| *inputs == self.splice.inputs)
    }

    pub(super) fn worker(&self) -> &Worker {
        &self.splice.worker
    }
}

/// The program for the PATH of `quorate run puppet`.
pub(crate) fn program_at(path: &Path) -> Result<Program, String> {
    let cannot = |why: std::io::Error| format!("cannot read {}: {why}", path.display());
    let real = path.canonicalize().map_err(cannot)?;
    Ok(puppet::program_of(&real.to_string_lossy(), real.join("manifests").is_dir()))
}

/// The exports of other hosts that the rules have selected. Puppet finds its own by itself.
pub(super) fn exports_for(host: &HostName, collected: &[Collected]) -> Exports {
    let others = collected.iter().filter(|it| it.id.kind() == PUPPET && !it.from.contains(host));
    let data =
        others.filter_map(|it| Some((it.id.name().into(), str_field(&it.fields, DATA)?.into())));
    Arc::new(data.collect::<BTreeMap<_, _>>())
}

impl ParsedFile {
    /// Puts the last catalog into the program, if the program is new. `follows` watches the code.
    pub(super) fn splice(&mut self, me: &ThisHost, installation: &Installation, follows: bool) {
        let before = self.puppet.take();
        let same = before.as_ref().filter(|it| Arc::ptr_eq(&it.result, &self.program));
        let declared = same.map_or(&self.program, |it| &it.splice.declared).clone();
        let source = self.site.as_ref().map(|site| &site.source);
        let groups = source.iter().flat_map(|source| source.groups());
        let groups =
            groups.filter(|(_, all)| Globs::new(all).is_ok_and(|it| it.matches(me.host.as_str())));
        let setup = Setup {
            installation: installation.clone(),
            host: me.host.to_string(),
            labels: me.labels.clone(),
            groups: groups.map(|(name, _)| name.to_owned()).collect(),
            ..Setup::default()
        };
        let Some(inputs) = puppet::inputs(&declared, setup) else {
            // A compilation that waits for exports must end.
            before.map(|it| it.worker().offer(Some(Exports::default())));
            return;
        };
        if same.is_some_and(|it| it.splice.inputs == inputs) {
            return self.puppet = before;
        }
        let same_inputs = before.as_ref().filter(|it| it.splice.inputs == inputs);
        let compilation = same_inputs.map_or(Compilation::Pending, |it| it.splice.compilation);
        let (worker, mut catalog) = match before.map(|it| *it) {
            Some(Spliced { splice, catalog, .. }) => (splice.worker, catalog),
            None => (Worker::new(follows), None),
        };
        let terms = source.map(|source| source.puppet_terms()).unwrap_or_default();
        let splice = Splice { declared, inputs, worker, terms, compilation };
        let program = catalog.as_ref().and_then(|(catalog, _)| splice.with(catalog).ok());
        // The old catalog does not fit the other roles, for example after a file has moved there.
        catalog.take_if(|_| program.is_none());
        self.program = Arc::new(program.unwrap_or_else(|| splice.without_catalog()));
        self.puppet = Some(Box::new(Spliced { splice, catalog, result: self.program.clone() }));
    }

    /// Lets the old catalog go on after a compilation has failed.
    fn keep_catalog(&mut self) {
        if let Some(Spliced { splice, catalog: Some((catalog, _)), result }) =
            self.puppet.as_deref_mut()
            && splice.compilation == Compilation::Pending
        {
            splice.compilation = Compilation::Failed;
            if let Ok(program) = splice.with(catalog) {
                *result = Arc::new(program);
                self.program = result.clone();
            }
        }
    }

    /// Puts a new catalog into the program, and returns the warnings that the last one lacked.
    pub(super) fn adopt_catalog(&mut self) -> Result<Vec<String>, String> {
        let Some(Spliced { splice, catalog, result }) = self.puppet.as_deref_mut() else {
            return Ok(Vec::new());
        };
        let holder = splice.worker.take_candidate().filter(|it| it.inputs == splice.inputs);
        let Some(holder) = holder else { return Ok(Vec::new()) };
        let done = Splice { compilation: Compilation::Done, ..splice.clone() };
        *result = Arc::new(done.with(&holder.catalog).map_err(|found| match &self.site {
            Some(site) => site.describe(&[found]).0,
            None => found.message,
        })?);
        self.program = result.clone();
        *splice = done;
        let old = catalog.replace((holder.catalog.clone(), splice.inputs.clone()));
        let known = old.map(|(old, _)| splice.warnings(&old)).unwrap_or_default();
        let mut warnings = splice.warnings(&holder.catalog);
        warnings.retain(|text| !known.contains(text));
        splice.worker.adopt(holder);
        Ok(warnings)
    }
}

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
        let are_enough = count >= puppet::expected(&spliced.result)
            && !planner.is_waiting()
            && self.exchange.site.policy.judge().is_ok();
        let are_known = are_read && (are_enough || spliced.catalog.is_some());
        let exports = || exports_for(&self.settings.host, self.desired.planner.collected());
        spliced.worker().offer((are_known || !puppet::collects(&spliced.result)).then(exports))
    }

    pub(super) async fn compile_catalog_again(&mut self) {
        if self.graph_file.source.puppet.is_some() {
            let compiler = puppet::compiler();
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
            let is_due = |it: &Vertex| {
                let is_command = matches!(it.id.name().split('[').next(), Some("Exec" | "Notify"));
                it.id.kind() == PUPPET
                    && it.is_of_catalog()
                    && !it.resource.is_border()
                    && (recheck == Recheck::All || !is_command)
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
        let compiler = puppet::compiler();
        let Some(run) = ended.iter_mut().find(|run| run.vertex.resource == compiler) else {
            return;
        };
        // Newer inputs have replaced this compilation.
        if self.executor.engine.vertex(&run.vertex).is_none() {
            return;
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
