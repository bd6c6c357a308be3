//! Checks this host against a directory that is not deployed, for `quorate deploy plan --live`.
//!
//! The resources run one after the other, and change nothing. Guards and outputs are executed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::reader::Reader;
use super::storage::Storage;
use crate::agent::exchange::read_all;
use crate::agent::executor::RunSurroundings;
use crate::agent::executor::outcome::describe;
use crate::agent::executor::received::ReceivedValues;
use crate::agent::executor::runs::Runs;
use crate::agent::graph_file::read::ParsedFile;
use crate::agent::puppet::exports_for;
use crate::agent::undo::{Preview, in_source, owners};
use quorate_base::diag::Diagnostic;
use quorate_base::facts::Facts;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_exchange::deploy::Directory;
use quorate_exchange::desired::{Input, Overrides, Planner};
use quorate_exchange::exchange::Site;
use quorate_exchange::exchange::collector::KnownExports;
use quorate_exchange::questions::{Difference, WaitingUndo};
use quorate_resources::engine::{RunId, VertexId, timeout_message};
use quorate_resources::graph::{Graph, Vertex, ranks};
use quorate_resources::kind::ledger::{Fate, Ledger, UNDO};
use quorate_resources::kind::{Context, Outcome, PathsInGraph};
use quorate_resources::undo::{self, Certainty, History, Situation};
use quorate_site::expand::OUTPUT;
use quorate_site::expand::mcl::{Answers, Mode};
use quorate_template::matching::ThisHost;

/// How often the site is expanded, at most. An output can read the value of another one.
const EXPANSIONS: usize = 8;

/// What a dry run needs to know about its host.
pub(in crate::agent) struct DryRun {
    pub(in crate::agent) reader: Reader,
    pub(in crate::agent) me: ThisHost,
    pub(in crate::agent) facts: Arc<Facts>,
    pub(in crate::agent) answers: Arc<Answers>,
    pub(in crate::agent) site: Arc<Site>,
    pub(in crate::agent) running: Arc<Graph>,
    /// The resources of `running` that are not known to be applied.
    pub(in crate::agent) unsettled: BTreeSet<ResourceId>,
    pub(in crate::agent) around: RunSurroundings,
    pub(in crate::agent) ledger: Arc<Ledger>,
    pub(in crate::agent) puppet: quorate_resources::kind::puppet::catalog::Installation,
}

/// The directory with the files of a dry run. It is removed even if the asker gives up.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

impl DryRun {
    /// Returns the differences. Leaves out the resources that the host has applied already.
    pub(in crate::agent) async fn of(
        self,
        directory: Directory,
    ) -> Result<Vec<Difference>, String> {
        let folder = Scratch(self.around.state_dir.join("dry-run"));
        // Only one dry run is under way at a time, so this is the leftover of a killed agent.
        drop(tokio::fs::remove_dir_all(&folder.0).await);
        self.check(Storage::new(&folder.0), directory).await
    }

    async fn check(
        &self,
        storage: Storage,
        directory: Directory,
    ) -> Result<Vec<Difference>, String> {
        let prepared =
            Reader { storage, ..self.reader.clone() }.load(None, Some(directory)).await?;
        let (mut source, _) = prepared.loaded.map_err(|refused| refused.summary)?;
        let exports = read_all(&*self.around.store).await.map_err(|error| error.to_string())?;
        let first_error = |findings: Vec<Diagnostic>| {
            findings.into_iter().find(Diagnostic::is_error).map(|it| it.message).unwrap_or_default()
        };
        let (mut outputs, mut graph) = (BTreeMap::new(), Arc::default());
        let compiler = quorate_resources::graph::catalog::compiler();
        let mut uncompiled = Vec::new();
        for _ in 0..EXPANSIONS {
            source
                .expand((&self.me, &self.facts), &mut outputs, (self.answers.clone(), Mode::DryRun))
                .map_err(first_error)?;
            source.splice(&self.me, &self.puppet, false);
            let input = Input {
                program: &source.program,
                me: &self.me,
                site: &self.site,
                exports: &exports,
                known: KnownExports { now: true, once: true },
                overrides: &Overrides::default(),
            };
            let mut planner = Planner::default();
            graph = planner.step(Duration::ZERO, input).map_err(first_error)?.graph;
            if let Some(spliced) =
                source.puppet.as_ref().filter(|it| !it.is_current() && uncompiled.is_empty())
            {
                spliced.worker().offer(Some(exports_for(&self.me.host, planner.collected())));
                uncompiled = self.run(&graph, |it| it.id == compiler).await.0;
                source.adopt_catalog()?;
                continue;
            }
            let is_open = |it: &Vertex| it.id.kind() == OUTPUT && !outputs.contains_key(&it.id);
            let (_, sent) = self.run(&graph, is_open).await;
            let before = outputs.len();
            outputs.extend(sent.into_iter().filter_map(|(id, sent)| match sent.get("value")? {
                Value::Str(value) if id.kind() == OUTPUT => Some((id, value.clone())),
                _ => None,
            }));
            if outputs.len() == before {
                break;
            }
        }
        let is_new = |it: &Vertex| {
            let is_changed = self.running.vertices.get(&it.id).is_none_or(|old| **old != *it);
            it.id != compiler
                && !outputs.contains_key(&it.id)
                && (is_changed || self.unsettled.contains(&it.id))
        };
        let differences = self.run(&graph, is_new).await.0;
        Ok([uncompiled, differences, self.undos(graph, &source).await].concat())
    }

    /// Runs the chosen resources, and those that send values. Returns the differences of the
    /// chosen ones, and the sent values.
    async fn run(
        &self,
        graph: &Arc<Graph>,
        is_chosen: impl Fn(&Vertex) -> bool,
    ) -> (Vec<Difference>, BTreeMap<ResourceId, Fields>) {
        let received = graph.vertices.values().flat_map(|vertex| vertex.receives.values());
        let senders: BTreeSet<&ResourceId> = received.map(|receive| &receive.from).collect();
        let (managing, copying) = (graph.clone(), graph.clone());
        let managed = PathsInGraph::new(move || managing.managed_paths())
            .with_copies(move || copying.copied_directories());
        let (mut runs, mut found) = (Runs::new(), Vec::new());
        let mut sent: BTreeMap<ResourceId, Fields> = BTreeMap::new();
        for vertex in in_order(graph).filter(|it| is_chosen(it) || senders.contains(&it.id)) {
            let id = VertexId { resource: vertex.id.clone(), generation: 0 };
            let values = vertex.receives.iter().filter_map(|(field, receive)| {
                Some((field.clone(), sent.get(&receive.from)?.get(&receive.key)?.clone()))
            });
            let (result, replaced) =
                match ReceivedValues::default().resource(&id, vertex, values.collect()).result {
                    Ok(resource) => {
                        let context = self.around.dry_context(graph, &vertex.id, managed.clone());
                        let context = Context { within: vertex.origin.within(), ..context };
                        let cancels = context.cancel.clone().drop_guard();
                        runs.start(id, RunId(0), resource, context, None);
                        let limit = vertex.meta.timeout.unwrap_or(Duration::MAX);
                        if let Ok(mut ended) = tokio::time::timeout(limit, runs.next()).await {
                            let Some(ended) = ended.pop() else { continue };
                            sent.insert(vertex.id.clone(), ended.sent);
                            (ended.result, ended.replaced)
                        } else {
                            drop(cancels);
                            runs.next().await;
                            (Err(timeout_message(limit)), Vec::new())
                        }
                    }
                    Err(why) => (Ok(Outcome::NotYet(why)), Vec::new()),
                };
            let text = result.as_ref().map_or_else(|why| Some(why.clone()), describe);
            found.extend(text.filter(|_| is_chosen(vertex)).map(|text| Difference {
                resource: vertex.id.to_string(),
                text,
                failed: result.is_err(),
                overwrites: replaced.iter().map(|it| it.path.display().to_string()).collect(),
            }));
        }
        (found, sent)
    }

    /// What the undos would do that the graph causes.
    async fn undos(&self, graph: Arc<Graph>, source: &ParsedFile) -> Vec<Difference> {
        let mut entries = self.ledger.with(|all| {
            let situation = Situation {
                owners: &owners(graph.clone(), source),
                history: &History { allowed: usize::MAX, ..History::default() },
                certainty: if source.is_whole() { Certainty::Full } else { Certainty::None },
                doubt: None,
                deselected: &BTreeSet::new(),
                running: &[],
                in_source: &in_source(self.around.state_dir.clone()),
            };
            undo::plan(all, &situation).revision.changed
        });
        entries.retain(|entry| matches!(entry.fate, Fate::Due(_) | Fate::Held(_)));
        let preview =
            Preview { entries, ledger: self.ledger.clone(), graph, around: self.around.clone() };
        let difference = |WaitingUndo { resource, held, plan }| Difference {
            resource: format!("{UNDO}[{resource}]"),
            text: held.map(|why| format!("held, because {why}: ")).unwrap_or_default() + &plan,
            failed: false,
            overwrites: Vec::new(),
        };
        preview.run(Duration::MAX).await.into_iter().map(difference).collect()
    }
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
