//! Carries out the commands of the engine on the simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate::graph::Graph;
use quorate::ident::ResourceId;
use quorate_agent::desired::Run;
use quorate_base::spec::{Fields, Retry};
use quorate_engine::scheduler::{Command, Engine, Event, Options, RunId, Timestamp, VertexId};
use quorate_kinds::kind::{Outcome, Vertex, str_field};

use super::host::{Host, HostEvent, Timer};
use super::sites::Edition;
use super::world::{StateDirectory, Step};

pub(crate) struct Runs {
    pub(crate) engine: Engine,
    pub(crate) graph: Arc<Graph>,
    /// The edition that the graph comes from, without its flaw.
    pub(crate) edition: Edition,
    removals: BTreeSet<ResourceId>,
    /// The path that each vertex manages.
    watched: BTreeMap<VertexId, String>,
    /// The polled vertices whose paths have changed since their last run.
    pub(crate) unnoticed: BTreeSet<VertexId>,
    running: BTreeMap<RunId, Running>,
    succeeded: BTreeSet<ResourceId>,
}

struct Running {
    id: VertexId,
    vertex: Arc<Vertex>,
    is_cancelled: bool,
}

impl Runs {
    pub(crate) fn new(state: &StateDirectory) -> Runs {
        let mut engine = Engine::new(Options { converged_after: None });
        engine.inherit_refreshes(state.refreshes.iter().cloned().collect());
        Runs {
            engine,
            edition: Edition::FIRST,
            graph: Arc::default(),
            removals: BTreeSet::new(),
            watched: BTreeMap::new(),
            unnoticed: BTreeSet::new(),
            running: BTreeMap::new(),
            succeeded: BTreeSet::new(),
        }
    }

    /// Why a resource must not start now.
    fn obstacle(&self, vertex: &Vertex) -> Option<String> {
        let is_busy = |id: &ResourceId| self.running.values().any(|run| run.vertex.id == *id);
        if is_busy(&vertex.id) {
            return Some("twice at once".to_owned());
        }
        for (from, _) in self.graph.edges.keys().filter(|(_, to)| *to == vertex.id) {
            if is_busy(from) || !self.succeeded.contains(from) {
                return Some(format!("before {from} is done"));
            }
        }
        for lock in &vertex.meta.sema {
            let holders = self.running.values().filter(|run| run.vertex.meta.sema.contains(lock));
            if holders.count() >= lock.count() as usize {
                return Some(format!("beyond {lock:?}"));
            }
        }
        None
    }
}

/// A `value` counts as a file with its name. A service has no file.
fn path_of(vertex: &Vertex) -> String {
    let hints = vertex.resource.hints();
    match hints.path {
        Some(path) if hints.directory => format!("{}/", path.display()),
        Some(path) => path.display().to_string(),
        None if vertex.id.kind() == "exec" => String::new(),
        None => vertex.id.name().to_owned(),
    }
}

impl Host<'_> {
    pub(crate) fn run_graph(&mut self, run: Run) -> Step {
        self.process.runs.removals = run.removals;
        self.process.runs.engine.place_rules(run.rules);
        if Arc::ptr_eq(&self.process.runs.graph, &run.graph) {
            if self.process.runs.engine.has_new_rules() {
                self.feed(Event::Due)?;
            }
            return Ok(());
        }
        self.world.note(self.machine.index, format_args!("runs {:?}", run.graph.vertices.keys()));
        if let Some(version) = run.graph.vertices.get(&ResourceId::new("value", "version")) {
            let number = str_field(&version.fields, "any").and_then(|text| text.parse().ok());
            self.process.runs.edition.number = number.expect("a version is a number");
            self.machine.history.last_edition = self.process.runs.edition.number;
            self.machine.history.deselected.extend(self.process.runs.edition.outsider());
        }
        self.process.runs.graph = run.graph.clone();
        self.feed(Event::Graph(run.graph))
    }

    pub(crate) fn feed(&mut self, event: Event) -> Step {
        let now = Timestamp(self.uptime());
        for command in self.process.runs.engine.step(now, event) {
            let runs = &mut self.process.runs;
            match command {
                Command::Watch(vertex) => {
                    runs.watched
                        .insert(vertex.clone(), path_of(&runs.graph.vertices[&vertex.resource]));
                    let at = self.world.within(5);
                    self.plan(at, HostEvent::Engine(Event::Watching { vertex, error: None }));
                }
                Command::Unwatch(vertex) => {
                    runs.watched.remove(&vertex);
                    runs.unnoticed.remove(&vertex);
                }
                Command::Run { vertex, run, refresh, .. } => {
                    self.start_run(vertex, run, refresh)?
                }
                Command::Cancel { run, .. } => {
                    runs.running.entry(run).and_modify(|running| running.is_cancelled = true);
                    self.plan(self.world.now, HostEvent::RunEnds(run));
                }
                Command::WakeAt(at) => {
                    self.plan(self.process.start + at.0, HostEvent::Engine(Event::Due))
                }
                Command::Converged(_) | Command::Stopped => {}
            }
        }
        Ok(())
    }

    fn start_run(&mut self, id: VertexId, run: RunId, is_refresh: bool) -> Step {
        let runs = &mut self.process.runs;
        let vertex = runs.graph.vertices[&id.resource].clone();
        if let Some(obstacle) = runs.obstacle(&vertex) {
            return self.violation(format!("runs {id} {obstacle}"));
        }
        if let Some(index) = self.process.desired.note_started(&id.resource) {
            self.process.release(index);
            self.soon(Timer::NewOwnRecords);
        }
        if id.resource.kind() == "exec" {
            self.start_service(&id.resource, is_refresh)?;
        }

        let running = Running { id, vertex, is_cancelled: false };
        if self.process.runs.running.insert(run, running).is_some() {
            return self.violation(format!("uses {run:?} twice"));
        }
        let longest = if self.world.is_unlucky(10) { 3_000 } else { 50 };
        let end = self.world.within(longest);
        self.plan(end, HostEvent::RunEnds(run));
        Ok(())
    }

    pub(crate) fn end_run(&mut self, run: RunId) -> Step {
        let Some(Running { id, vertex, is_cancelled }) = self.process.runs.running.remove(&run)
        else {
            return Ok(());
        };
        let path = path_of(&vertex);
        let field = |name| str_field(&vertex.fields, name);
        let content = match field("state") {
            Some("absent") => None,
            _ => Some(field("content").or(field("any")).unwrap_or_default()),
        };

        let disk = &self.machine.disk;
        let result =
            if is_cancelled || (vertex.meta.retry == Retry::Forever && self.world.is_unlucky(10)) {
                Err("bad luck".to_owned())
            } else if path.is_empty() || disk.get(&path).map(String::as_str) == content {
                Ok(Outcome::Unchanged)
            } else if path.starts_with("/in/h") && !disk.contains_key("/in/") {
                Err("its directory is missing".to_owned())
            } else {
                self.announce_change(&vertex.id, &path);
                self.write(path, content)?;
                Ok(Outcome::Changed("written".to_owned()))
            };

        let runs = &mut self.process.runs;
        if result.is_ok() {
            runs.unnoticed.remove(&id);
            runs.succeeded.insert(vertex.id.clone());
            if runs.watched.contains_key(&id) && runs.removals.remove(&vertex.id) {
                self.process.desired.note_removed(&vertex.id);
            }
        }
        self.feed(Event::Finished { vertex: id, run, result, sent: Fields::new() })
    }

    fn write(&mut self, path: String, content: Option<&str>) -> Step {
        self.world.note(self.machine.index, format_args!("writes {path}: {content:?}"));
        self.check_write(&path, content)?;
        match content {
            Some(content) => self.machine.disk.insert(path.clone(), content.to_owned()),
            None => self.machine.disk.remove(&path),
        };
        if path.ends_with('/') {
            self.touch(&path)?;
        }
        self.may_crash()
    }

    /// Reports a change to the vertices that manage `path`, or anything below it.
    pub(crate) fn touch(&mut self, path: &str) -> Step {
        let below = self.process.runs.watched.iter().filter(|(_, own)| own.starts_with(path));
        for id in Vec::from_iter(below.map(|(id, _)| id.clone())) {
            if self.process.runs.graph.vertices[&id.resource].meta.poll.is_some() {
                self.process.runs.unnoticed.insert(id);
            } else {
                self.feed(Event::Touched(id))?;
            }
        }
        Ok(())
    }
}
