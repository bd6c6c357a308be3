//! A small test environment for the engine. It records all commands of the engine, and confirms
//! each `Watch` command with a `Watching` event. Each run stays unfinished until the test ends it.
//! Graphs are written as text.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::super::{Command, Engine, Event, Options, RunId, State, Timestamp, VertexId};
use crate::graph::{Edge, EdgeOrigin, Graph};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Limit, Meta, Receive, Retry, Semaphore, Value};
use quorate_kinds::kind::{Context, Origin, Outcome, Resource, Vertex, Watch};

/// A stub resource for engine tests. If `ticks` is set, the engine treats each watch event as a
/// change of the resource, as it does for a timer.
#[derive(Debug)]
struct FakeResource {
    ticks: bool,
}

#[async_trait]
impl Resource for FakeResource {
    fn watches(&self) -> Vec<Watch> {
        Vec::new()
    }
    fn event_is_change(&self) -> bool {
        self.ticks
    }
    async fn run(&self, _: &Context) -> Result<Outcome, String> {
        Ok(Outcome::Unchanged)
    }
}

/// Creates a vertex whose only field is `version`. Pass another version to simulate an edited
/// resource.
pub(super) fn vertex(name: &str, version: i64, meta: Meta, ticks: bool) -> Vertex {
    Vertex {
        id: id(name),
        fields: Fields::from([("version".to_owned(), Value::Int(version))]),
        meta: Arc::new(meta),
        receives: BTreeMap::new(),
        origin: Origin::Local,
        resource: Arc::new(FakeResource { ticks }),
    }
}

pub(super) fn edge(notify: bool) -> Edge {
    Edge { notify, origin: EdgeOrigin::Declared, name: None }
}

pub(super) fn id(name: &str) -> ResourceId {
    ResourceId::new("t", name)
}

/// Makes `to` receive a value from `from`.
pub(super) fn receive(graph: &mut Graph, from: &str, to: &str) {
    graph.edges.entry((id(from), id(to))).or_insert(edge(false));
    let receive = Receive { from: id(from), key: "out".to_owned() };
    let receiver = Arc::make_mut(graph.vertices.get_mut(&id(to)).expect("it is there"));
    receiver.receives.insert("in".to_owned(), receive);
}

/// Builds the values that a resource sends to other resources. The only key is `out`, and it holds
/// the given number.
pub(super) fn sent(number: i64) -> Fields {
    Fields::from([("out".to_owned(), Value::Int(number))])
}

/// Parses a graph from space-separated items:
/// - `a` is a vertex, and `a=2` is the same vertex with changed fields.
/// - `a!` is a vertex with the meta parameter `noop`.
/// - `a*` is a vertex that acts like a timer: each of its watch events is treated as a change.
/// - `a>b` is an edge, and `a>>b` is one that notifies.
/// - `b<a` makes vertex `b` receive a value from vertex `a`.
/// - `a@retry/3,delay/500` sets meta parameters, with times in milliseconds.
pub(super) fn graph(text: &str) -> Graph {
    let mut graph = Graph::default();
    let mut receivers = Vec::new();
    for word in text.split_whitespace() {
        if let Some((to, from)) = word.split_once('<') {
            receivers.push((from, to));
            continue;
        }
        if let Some((from, to)) = word.split_once('>') {
            let (to, notify) = (to.trim_start_matches('>'), to.starts_with('>'));
            graph.edges.insert((id(from), id(to)), edge(notify));
            continue;
        }
        let (word, metas) = word.split_once('@').unwrap_or((word, ""));
        let (name, version) = word.split_once('=').unwrap_or((word, "1"));
        let bare = name.trim_end_matches(['!', '*']);
        let version = version.parse().unwrap();
        let made = vertex(bare, version, meta(metas, name.contains('!')), name.contains('*'));
        graph.vertices.insert(id(bare), Arc::new(made));
    }
    for (from, to) in receivers {
        receive(&mut graph, from, to);
    }
    graph
}

fn meta(text: &str, noop: bool) -> Meta {
    let mut meta = Meta { noop, ..Meta::default() };
    let millis = |text: &str| Duration::from_millis(text.parse().unwrap());
    for word in text.split(',').filter(|word| !word.is_empty()) {
        let (key, value) = word.split_once('/').unwrap_or((word, ""));
        match key {
            "retry" => meta.retry = Retry::Times(value.parse().unwrap()),
            "forever" => meta.retry = Retry::Forever,
            "keep" => meta.retryreset = false,
            "delay" => meta.delay = millis(value),
            "poll" => meta.poll = Some(millis(value)),
            "limit" => {
                let (every, burst) = value.split_once('/').unwrap();
                let (every, burst) = (millis(every), burst.parse().unwrap());
                meta.limit = Some(Limit { every, burst });
            }
            "sema" => meta.hold(Semaphore::parse(value).unwrap()),
            "rewatch" => meta.rewatch = true,
            "timeout" => meta.timeout = Some(millis(value)),
            other => panic!("{other}"),
        }
    }
    meta
}

/// The engine under test, together with a fake agent that responds to the engine's commands.
pub(super) struct TestEngine {
    pub(super) engine: Engine,
    pub(super) now: Timestamp,
    /// Whether each `Watch` command is answered immediately with a `Watching` event.
    pub(super) watches_answered: bool,
    /// Maps each resource name to the vertex ID in the latest `Watch` command for that resource.
    pub(super) watched: BTreeMap<String, VertexId>,
    /// The unfinished runs, by the name of the resource.
    pub(super) runs: BTreeMap<String, (VertexId, RunId)>,
    /// The recorded commands that the test has not read yet, in the format of `short`.
    recorded: Vec<String>,
}

impl TestEngine {
    /// Creates a test engine that converges after one second of idle time.
    pub(super) fn new() -> Self {
        TestEngine {
            engine: Engine::new(Options { converged_after: Some(Duration::from_secs(1)) }),
            now: Timestamp::default(),
            watches_answered: true,
            watched: BTreeMap::new(),
            runs: BTreeMap::new(),
            recorded: Vec::new(),
        }
    }

    /// Creates a test engine, loads the graph in `text`, and finishes all runs. Then clears the
    /// recorded commands.
    pub(super) fn settled(text: &str) -> Self {
        let mut world = TestEngine::new();
        world.graph(text);
        world.finish_all();
        world.recorded.clear();
        world
    }

    pub(super) fn send(&mut self, event: Event) {
        let mut answers = Vec::new();
        for command in self.engine.step(self.now, event) {
            self.recorded.push(short(&command));
            match command {
                Command::Watch(vertex) => {
                    self.watched.insert(vertex.resource.name().to_owned(), vertex.clone());
                    answers.push(Event::Watching { vertex, error: None });
                }
                Command::Run { vertex, run, .. } => {
                    let name = vertex.resource.name().to_owned();
                    assert!(self.runs.insert(name, (vertex, run)).is_none(), "one run at a time");
                }
                _ => {}
            }
        }
        for answer in answers.into_iter().filter(|_| self.watches_answered).collect::<Vec<_>>() {
            self.send(answer);
        }
    }

    pub(super) fn graph(&mut self, text: &str) {
        self.send(Event::Graph(Arc::new(graph(text))));
    }

    pub(super) fn touch(&mut self, name: &str) {
        self.send(Event::Touched(self.watched[name].clone()));
    }

    pub(super) fn watching(&mut self, name: &str, error: Option<&str>) {
        let vertex = self.watched[name].clone();
        self.send(Event::Watching { vertex, error: error.map(str::to_owned) });
    }

    pub(super) fn finish(&mut self, name: &str, result: Result<Outcome, String>) {
        self.end(name, result, Fields::new());
    }

    fn end(&mut self, name: &str, result: Result<Outcome, String>, sent: Fields) {
        let (vertex, run) = self.runs.remove(name).unwrap_or_else(|| panic!("{name} is idle"));
        self.send(Event::Finished { vertex, run, result, sent });
    }

    /// Ends a run successfully. The run sends `number` as its value.
    pub(super) fn sends(&mut self, name: &str, number: i64) {
        self.end(name, Ok(Outcome::Unchanged), sent(number));
    }

    pub(super) fn unchanged(&mut self, name: &str) {
        self.finish(name, Ok(Outcome::Unchanged));
    }

    pub(super) fn changed(&mut self, name: &str) {
        self.finish(name, Ok(Outcome::Changed("made right".into())));
    }

    pub(super) fn would_change(&mut self, name: &str) {
        self.finish(name, Ok(Outcome::WouldChange("would be made right".into())));
    }

    pub(super) fn fails(&mut self, name: &str) {
        self.finish(name, Err("out of order".into()));
    }

    /// Ends every run successfully, including the runs that the engine starts in response.
    pub(super) fn finish_all(&mut self) {
        while let Some(name) = self.runs.keys().next().cloned() {
            self.unchanged(&name);
        }
    }

    /// Advances the clock and sends [`Event::Due`].
    pub(super) fn pass(&mut self, millis: u64) {
        self.now = self.now.after(Duration::from_millis(millis));
        self.send(Event::Due);
    }

    /// Clears the recorded commands and returns all except `WakeAt` and `Converged`.
    pub(super) fn commands(&mut self) -> String {
        self.take(|word| !is_about_time(word))
    }

    /// Clears the recorded commands and returns only `WakeAt` and `Converged`.
    pub(super) fn timer_commands(&mut self) -> String {
        self.take(is_about_time)
    }

    fn take(&mut self, wanted: fn(&str) -> bool) -> String {
        let mut words = std::mem::take(&mut self.recorded);
        words.retain(|word| wanted(word));
        words.join(" ")
    }

    /// The states of all vertices, such as `a:ok b:failed`.
    pub(super) fn states(&self) -> String {
        let view = |view: super::super::VertexView<'_>| {
            format!("{}:{}", view.id.resource.name(), view.state)
        };
        self.engine.vertices().map(view).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn state(&self, name: &str) -> State {
        let mut views = self.engine.vertices();
        views.find(|view| view.id.resource == id(name)).expect("it is in the graph").state
    }
}

fn is_about_time(word: &str) -> bool {
    word.starts_with("wake:") || word.starts_with("converged:")
}

/// The short form of a command. For example, `run:a` is a run of vertex `a`. The same run with a
/// refresh is `refresh:a`. If the run receives the value 1, the form is `run:a(1)`.
fn short(command: &Command) -> String {
    match command {
        Command::Watch(vertex) => format!("watch:{}", vertex.resource.name()),
        Command::Unwatch(vertex) => format!("unwatch:{}", vertex.resource.name()),
        Command::Run { vertex, refresh, received, .. } => {
            let what = if *refresh { "refresh" } else { "run" };
            let with = match received.get("in") {
                Some(Value::Int(number)) => format!("({number})"),
                _ => String::new(),
            };
            format!("{what}:{}{with}", vertex.resource.name())
        }
        Command::Cancel { vertex, .. } => format!("cancel:{}", vertex.resource.name()),
        Command::WakeAt(at) => format!("wake:{}", at.0.as_millis()),
        Command::Converged(converged) => format!("converged:{converged}"),
        Command::Stopped => "stopped".to_owned(),
    }
}
