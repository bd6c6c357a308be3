//! Checks this host against a directory that is not deployed, for `quorate plan --live`.
//!
//! The resources run one after the other, and change nothing. Guards and outputs are executed. A
//! resource that would get a refresh runs with one.

mod forecast;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::lines::Comparer;
use super::reader::Reader;
use super::storage::Storage;
use crate::exchange::read_all;
use crate::executor::RunSurroundings;
use crate::executor::outcome::describe;
use crate::executor::received::ReceivedValues;
use crate::executor::run::ReadyRun;
use crate::executor::runs::Runs;
use crate::graph_file::read::ParsedFile;
use crate::graph_file::site::SiteInputs;
use crate::puppet::exports_for;
use crate::secret_files::{paths_with_secret, sealing_hosts};
use crate::undo::{HostSite, Preview, owners};
use quorate_base::diag::Diagnostic;
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_base::task;
use quorate_engine::graph::{Graph, ranks};
use quorate_engine::scheduler::{RunId, VertexId, timeout_message};
use quorate_engine::undo::{Conditions, Inputs, Plan, Supply, Undoer, history_after_deploy};
use quorate_exchange::deploys::Directory;
use quorate_exchange::desired::{Input, Overrides, Planner};
use quorate_exchange::exports::collector::KnownExports;
use quorate_exchange::exports::{Exports, OperatorSettings};
use quorate_exchange::questions::{Difference, WaitingUndo};
use quorate_kinds::kind::{self, Context, Outcome, PathsInGraph, Previews, SentValues, Vertex};
use quorate_kinds::ledger::history::History;
use quorate_kinds::ledger::{Entry, Ledger};
use quorate_kinds::names::{PUPPET, UNDO};
use quorate_site::expand::OUTPUT;
use quorate_site::expand::mcl::{Answers, Mode};
use quorate_template::matching::ThisHost;

/// How often the site is expanded, at most. An output can read the value of another one.
const EXPANSIONS: usize = 8;
/// The directory for the files of a dry run, in the state directory.
const SCRATCH: &str = "dry-run";

/// What a dry run needs to know about its host.
pub(crate) struct DryRun {
    /// `None` if the host runs its own graph file. Deployers have no rights there.
    pub(crate) reader: Option<Reader>,
    /// The directory of that graph file.
    pub(crate) own_site: Option<PathBuf>,
    /// The files into which `running` may write a secret.
    pub(crate) with_secret: BTreeSet<PathBuf>,
    pub(crate) me: ThisHost,
    pub(crate) facts: Arc<Facts>,
    pub(crate) answers: Arc<Answers>,
    pub(crate) site: Arc<OperatorSettings>,
    pub(crate) running: Arc<Graph>,
    /// The values of the outputs of `running`.
    pub(crate) outputs: BTreeMap<ResourceId, String>,
    /// Those of them that are private.
    pub(crate) private_outputs: BTreeSet<ResourceId>,
    /// The resources of `running` that are not known to be applied.
    pub(crate) unsettled: BTreeSet<ResourceId>,
    pub(crate) around: RunSurroundings,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) history: Arc<History>,
    pub(crate) puppet: quorate_kinds::builtin::puppet::catalog::Installation,
}

/// The directory with the files of a dry run. It is removed even if the asker gives up.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// A site as this host would run it.
struct ExpandedSite {
    source: ParsedFile,
    graph: Arc<Graph>,
    planner: Planner,
    exports: Exports,
    outputs: BTreeMap<ResourceId, String>,
    /// Why Puppet's catalog is missing.
    uncompiled: Vec<Difference>,
}

/// Where an expansion gets the values of outputs from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OutputValues {
    Executed,
    /// The running graph has the values of the unchanged outputs. The others stay unknown.
    Remembered,
}

impl DryRun {
    /// Returns the differences. Of the resources that the host has applied already, only those run
    /// whose state it cannot watch.
    pub(crate) async fn of(
        &self,
        directory: Directory,
        diff: bool,
    ) -> Result<Vec<Difference>, String> {
        let (reader, folder) = self.scratch_reader().await?;
        self.check(reader, directory, diff.then_some(&folder.0)).await
    }

    /// A reader that unpacks into a directory of its own.
    async fn scratch_reader(&self) -> Result<(Reader, Scratch), String> {
        let reader =
            self.reader.clone().ok_or("it runs its own graph file, so it makes no dry run")?;
        let folder = Scratch(self.around.state_dir.join(SCRATCH));
        // Only one dry run is under way at a time, so this is the leftover of a killed agent.
        drop(tokio::fs::remove_dir_all(&folder.0).await);
        // The inputs have other places here, so the next deploy could not use these roles.
        let compiled = Arc::new(reader.compiled_roles().into());
        Ok((Reader { storage: Storage::new(&folder.0), compiled, ..reader }, folder))
    }

    /// Returns the differences of the files that the running graph manages, with their lines.
    pub(crate) async fn of_running_files(&self) -> Vec<Difference> {
        let (graph, state_dir) = (&self.running, &self.around.state_dir);
        let comparer =
            Comparer::new(graph, self.with_secret.clone(), state_dir, self.own_site.clone());
        let is_file =
            |it: &Vertex| it.id.kind() == "file" || it.resource.partly_managed_file().is_some();
        let mut differences = self.run(graph, is_file, Some(comparer)).await.0;
        differences.retain(|difference| !difference.lines.is_empty());
        differences
    }

    /// Without a directory, the site is empty.
    async fn expand(
        &self,
        reader: &Reader,
        directory: Option<Directory>,
        values: OutputValues,
    ) -> Result<ExpandedSite, String> {
        let prepared = reader.load(None, directory).await.map_err(|why| why.to_string())?;
        let (mut source, _) = prepared.loaded.map_err(|refused| refused.summary)?;
        let exports = read_all(&*self.around.store).await.map_err(|error| error.to_string())?;
        let first_error = |findings: Vec<Diagnostic>| {
            findings.into_iter().find(Diagnostic::is_error).map(|it| it.message).unwrap_or_default()
        };
        let (mut outputs, mut graph) = (BTreeMap::new(), Arc::default());
        let compiler = quorate_engine::graph::catalog::compiler();
        let mut uncompiled = Vec::new();
        let mut planner = Planner::default();
        for _ in 0..EXPANSIONS {
            let DryRun { me, facts, answers, .. } = self;
            let inputs = SiteInputs {
                me,
                facts,
                outputs: &outputs,
                private_outputs: &self.private_outputs,
                answers,
                mode: Mode::DryRun,
            };
            source.expand(inputs).map_err(first_error)?;
            source.splice(&self.me, &self.puppet, false);
            let input = Input {
                program: &source.program,
                version: 0,
                me: &self.me,
                operator_settings: &self.site,
                exports: &exports,
                known: KnownExports { is_complete: true, was_complete: true },
                overrides: &Overrides::default(),
            };
            planner = Planner::default();
            graph = planner.step(Duration::ZERO, input).map_err(first_error)?.graph;
            if let Some(spliced) =
                source.puppet.as_ref().filter(|it| !it.is_current() && uncompiled.is_empty())
            {
                spliced.worker().offer(Some(exports_for(&self.me.host, planner.collected())));
                uncompiled = self.run(&graph, |it| it.id == compiler, None).await.0;
                source.adopt_catalog()?;
                continue;
            }
            let is_open = |it: &Vertex| it.id.kind() == OUTPUT && !outputs.contains_key(&it.id);
            let found = match values {
                OutputValues::Executed => self.execute_outputs(&graph, is_open).await,
                OutputValues::Remembered => self.remembered_outputs(&graph),
            };
            let before = outputs.len();
            outputs.extend(found);
            if outputs.len() == before {
                break;
            }
        }
        Ok(ExpandedSite { source, graph, planner, exports, outputs, uncompiled })
    }

    async fn execute_outputs(
        &self,
        graph: &Arc<Graph>,
        is_open: impl Fn(&Vertex) -> bool,
    ) -> Vec<(ResourceId, String)> {
        let (_, sent) = self.run(graph, is_open, None).await;
        let values = sent.into_iter().filter_map(|(id, sent)| match sent.get("value")? {
            Value::Str(value) if id.kind() == OUTPUT => Some((id, value.clone())),
            _ => None,
        });
        values.collect()
    }

    fn remembered_outputs(&self, graph: &Graph) -> Vec<(ResourceId, String)> {
        let mut values = Vec::new();
        for (id, value) in &self.outputs {
            if graph.vertices.get(id).is_some_and(|vertex| !self.has_other_fields(vertex)) {
                values.push((id.clone(), value.clone()));
            }
        }
        values
    }

    fn has_other_fields(&self, vertex: &Vertex) -> bool {
        // A deployed file has the same name in both directories if its content is the same.
        let state_dir = self.around.state_dir.to_string_lossy();
        let scratch = format!("{state_dir}/{SCRATCH}");
        let text = |fields: &Fields| {
            let pairs = fields.iter().map(|(name, value)| format!("{name}={}", value.to_json()));
            Vec::from_iter(pairs).join("\n").replace(&scratch, &state_dir)
        };
        let running = self.running.vertices.get(&vertex.id);
        running.is_none_or(|old| {
            old.fields != vertex.fields && text(&old.fields) != text(&vertex.fields)
        })
    }

    /// `diff` is the directory with the files of the site, if the asker wants to see lines.
    async fn check(
        &self,
        reader: Reader,
        directory: Directory,
        diff: Option<&PathBuf>,
    ) -> Result<Vec<Difference>, String> {
        let sha256 = directory.sha256().to_owned();
        let site = self.expand(&reader, Some(directory), OutputValues::Executed).await?;
        let ExpandedSite { source, graph, exports, outputs, .. } = &site;
        let compiler = quorate_engine::graph::catalog::compiler();
        let is_due = |it: &Vertex| {
            let is_changed = self.running.vertices.get(&it.id).is_none_or(|old| **old != *it);
            let has_guard = match it.id.kind() {
                "exec" | PUPPET => !it.resource.acts_each_time(),
                "probe" => it.fields.contains_key("cmd"),
                _ => false,
            };
            it.id != compiler
                && !outputs.contains_key(&it.id)
                && (is_changed || has_guard || self.unsettled.contains(&it.id))
        };
        let comparer = diff.map(|site| {
            let mut with_secret =
                paths_with_secret(graph, source.secret_holders(), &sealing_hosts(exports));
            with_secret.extend(self.with_secret.iter().cloned());
            Comparer::new(graph, with_secret, &self.around.state_dir, Some(site.clone()))
        });
        let differences = self.run(graph, is_due, comparer).await.0;
        let undos = self.undos(&site, &sha256).await;
        Ok([site.uncompiled, differences, undos].concat())
    }

    /// Runs the chosen resources, those that would follow them, and those that send values.
    /// Returns the differences of the first two, and the sent values.
    async fn run(
        &self,
        graph: &Arc<Graph>,
        is_chosen: impl Fn(&Vertex) -> bool,
        mut comparer: Option<Comparer>,
    ) -> (Vec<Difference>, BTreeMap<ResourceId, Fields>) {
        let received = graph.vertices.values().flat_map(|vertex| vertex.receives.values());
        let senders: BTreeSet<&ResourceId> = received.map(|receive| &receive.from).collect();
        let (managing, copying) = (graph.clone(), graph.clone());
        let managed = PathsInGraph::new(move || managing.managed_paths())
            .with_copies(move || copying.copied_directories());
        let (mut runs, mut found) = (Runs::new(), Vec::new());
        let mut sent: BTreeMap<ResourceId, Fields> = BTreeMap::new();
        let mut effects = Effects::of(graph);
        for vertex in in_order(graph) {
            let notifier = effects.refreshes.get(&vertex.id).copied();
            let follows = effects.after_change.contains(&vertex.id);
            if follows {
                effects.pass_on(&vertex.id);
            }
            let is_listed = is_chosen(vertex)
                || notifier.is_some()
                || (follows && vertex.resource.follows_changes());
            if !is_listed && !senders.contains(&vertex.id) {
                continue;
            }

            let previews = Previews::default();
            let mut context = self.around.dry_context(graph, &vertex.id, managed.clone());
            (context.within, context.refresh) = (vertex.origin.within(), notifier.is_some());
            if comparer.is_some() {
                context.outbox = SentValues::with_previews(previews.clone());
            }
            let (result, overwrites) = run_one(vertex, context, &mut runs, &mut sent).await;
            let is_border = vertex.resource.is_border();
            if is_listed && matches!(result, Ok(Outcome::WouldChange(_) | Outcome::Changed(_))) {
                effects.change(&vertex.id, notifier.filter(|_| is_border).unwrap_or(&vertex.id));
            }

            let text = result.as_ref().map_or_else(|why| Some(why.clone()), describe);
            let Some(mut text) = text.filter(|_| is_listed && !is_border) else { continue };
            if let Some(notifier) = notifier.filter(|_| result.is_ok()) {
                text += &format!(", after {notifier}");
            }
            let lines = lines_of(previews.take(), &mut comparer).await;
            let (resource, failed) = (vertex.id.to_string(), result.is_err());
            found.push(Difference { resource, text, failed, overwrites, lines });
        }
        (found, sent)
    }

    /// What the site with this digest would mean for the ledger, after this history.
    fn plan_undos(&self, site: &ExpandedSite, sha256: &str, history: History) -> Plan {
        let ExpandedSite { source, graph, planner, .. } = site;
        let site = HostSite { source, me: &self.me, state_dir: &self.around.state_dir };
        let last = self.ledger.basis();
        let conditions = Conditions {
            supply: Supply::Deploys,
            site: sha256.into(),
            history: Arc::new(history),
            ..site.conditions()
        };
        let next = Inputs { owners: Arc::new(owners(graph.clone(), source, planner)), conditions };
        self.ledger.with(|all| Undoer::preview(all, last.as_ref(), &next, &site))
    }

    /// What the undos would do if the site with this digest were the next deploy.
    async fn undos(&self, site: &ExpandedSite, sha256: &str) -> Vec<Difference> {
        let last = self.ledger.basis();
        let history = history_after_deploy(&self.history, sha256, &self.running, last.as_ref());
        let mut entries = self.plan_undos(site, sha256, history).revision.changed;
        entries.retain(Entry::is_waiting);
        let graph = site.graph.clone();
        let preview =
            Preview { entries, ledger: self.ledger.clone(), graph, around: self.around.clone() };
        let difference = |WaitingUndo { resource, held, plan, .. }| Difference {
            resource: format!("{UNDO}[{resource}]"),
            text: held.map(|why| format!("held, because {why}: ")).unwrap_or_default() + &plan,
            ..Difference::default()
        };
        preview.run(Duration::MAX).await.into_iter().map(difference).collect()
    }
}

/// What the changes so far would mean for the later resources.
struct Effects<'g> {
    /// The successors of each resource, and whether it refreshes them.
    successors: BTreeMap<&'g ResourceId, Vec<(&'g ResourceId, bool)>>,
    /// The resources that would get a refresh, each with its first cause.
    refreshes: BTreeMap<&'g ResourceId, &'g ResourceId>,
    /// The resources that come after a change, also through others.
    after_change: BTreeSet<&'g ResourceId>,
}

impl<'g> Effects<'g> {
    fn of(graph: &'g Graph) -> Self {
        let mut successors: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((from, to), edge) in &graph.edges {
            successors.entry(from).or_default().push((to, edge.notify));
        }
        Effects { successors, refreshes: BTreeMap::new(), after_change: BTreeSet::new() }
    }

    fn pass_on(&mut self, id: &ResourceId) {
        self.after_change.extend(self.successors.get(id).into_iter().flatten().map(|it| it.0));
    }

    fn change(&mut self, id: &ResourceId, cause: &'g ResourceId) {
        self.pass_on(id);
        for (successor, notifies) in self.successors.get(id).into_iter().flatten() {
            if *notifies {
                self.refreshes.entry(successor).or_insert(cause);
            }
        }
    }
}

/// Checks one resource. Also returns the files that it would overwrite.
async fn run_one(
    vertex: &Arc<Vertex>,
    context: Context,
    runs: &mut Runs,
    sent: &mut BTreeMap<ResourceId, Fields>,
) -> (Result<Outcome, String>, Vec<String>) {
    let id = VertexId { resource: vertex.id.clone(), graph_number: 0 };
    let values = vertex.receives.iter().filter_map(|(field, receive)| {
        Some((field.clone(), sent.get(&receive.from)?.get(&receive.key)?.clone()))
    });
    let mut received = ReceivedValues::default();
    for receive in vertex.receives.values() {
        if let Some(values) = sent.get(&receive.from) {
            received.record_sent(&receive.from, values, kind::Withheld::new());
        }
    }
    let resource = match received.resource(&id, vertex, values.collect()).result {
        Ok(resource) => resource,
        Err(why) => return (Ok(Outcome::NotYet(why)), Vec::new()),
    };
    let cancels = context.cancel.clone().drop_guard();
    runs.start(ReadyRun { vertex: id, run: RunId(0), resource, context }, Duration::ZERO);
    let limit = vertex.meta.timeout.unwrap_or(Duration::MAX);
    let Ok(mut ended) = tokio::time::timeout(limit, runs.next()).await else {
        drop(cancels);
        runs.next().await;
        return (Err(timeout_message(limit)), Vec::new());
    };
    let Some(ended) = ended.pop() else { return (Ok(Outcome::Unchanged), Vec::new()) };
    sent.insert(vertex.id.clone(), ended.sent);
    (ended.result, ended.replaced.iter().map(|it| it.path.display().to_string()).collect())
}

async fn lines_of(previews: Vec<kind::Preview>, comparer: &mut Option<Comparer>) -> Vec<String> {
    let Some(mut taken) = comparer.take_if(|_| !previews.is_empty()) else { return Vec::new() };
    let compare = move || (previews.iter().flat_map(|it| taken.lines(it)).collect(), Some(taken));
    let lines;
    (lines, *comparer) = task::spawn_blocking(compare).await.unwrap_or_default();
    lines
}

/// The resources of a graph, each after its predecessors.
fn in_order(graph: &Graph) -> impl Iterator<Item = &Arc<Vertex>> {
    let ids: Vec<&ResourceId> = graph.vertices.keys().collect();
    let at = |id| ids.binary_search(&id).ok();
    let edges = graph.edges.keys().filter_map(|(from, to)| at(from).zip(at(to)));
    let mut ranked: Vec<_> =
        ranks(ids.len(), edges).into_iter().zip(graph.vertices.values()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, vertex)| vertex)
}
