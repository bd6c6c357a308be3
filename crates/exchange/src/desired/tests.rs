//! Where possible, the planner updates the previous graph instead of compiling a new one. These
//! tests check that both ways give the same graph.

use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tracing::field::Field;
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::desired::{Input, Overrides, Plan, Planner};
use crate::exports::collector::KnownExports;
use crate::exports::{Address, Content, DEFAULT_CHANNEL, Export, OperatorSettings};
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Fields, Semaphore, Value};
use quorate_engine::graph::{Program, compile};
use quorate_site::yaml;
use quorate_template::matching::ThisHost;

const SITE: &str = "\
graph: g
resources:
  file:
  - name: /d/
    state: exists
  - name: /d/mine
    content: x
collect:
- kind: file
  pattern: /d/
";

fn export(from: &str, name: &str, content: &str) -> Arc<Export> {
    let from = HostName::parse(from).expect("a host name");
    let (channel, kind) = (DEFAULT_CHANNEL.to_owned(), "file".to_owned());
    let address = Address { channel, kind, from, name: name.to_owned() };
    let pairs = [("content", content), ("path", "/x/")];
    let path = |value: &str| format!("{value}{name}");
    let pairs = pairs.map(|(field, value)| match field {
        "path" => (field, Value::Str(path(value))),
        _ => (field, Value::Str(value.to_owned())),
    });
    Arc::new(Export {
        address,
        content: Content::Fields(Fields::from(pairs)),
        revision: 1,
        labels: Default::default(),
        to: quorate_base::spec::HostSelector::everybody(),
    })
}

/// A parsed graph file, and the host h1 that runs it. There are no labels and no policy.
struct Place {
    program: Arc<Program>,
    version: u64,
    me: ThisHost,
    site: Arc<OperatorSettings>,
}

static VERSIONS: AtomicU64 = AtomicU64::new(0);

impl Place {
    fn new(text: &str) -> Self {
        let program = Arc::new(yaml::parse(text).0.expect("the file is good"));
        let me = ThisHost::new(HostName::parse("h1").expect("a host name"));
        let version = VERSIONS.fetch_add(1, Ordering::Relaxed);
        Place { program, version, me, site: Arc::default() }
    }

    fn step(&self, planner: &mut Planner, exports: &[Arc<Export>], overrides: &Overrides) -> Plan {
        let Place { program, version, me, site } = self;
        let known = KnownExports { is_complete: true, was_complete: true };
        let input = Input {
            program,
            version: *version,
            me,
            operator_settings: site,
            exports,
            known,
            overrides,
        };
        planner.step(Duration::ZERO, input).expect("it compiles")
    }
}

/// The resources that the log of this thread has named.
#[derive(Clone, Default)]
struct Logged(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for Logged {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "resource" {
                self.0.lock().unwrap().push(format!("{value:?}"));
            }
        });
    }
}

/// Reads from the log which resources are built.
struct BuildLog {
    logged: Logged,
    _guard: DefaultGuard,
    /// With a single subscriber, `tracing` lets another test's thread turn the message off.
    _second: Dispatch,
}

impl BuildLog {
    fn start() -> BuildLog {
        let (logged, _second) = (Logged::default(), Dispatch::new(NoSubscriber::new()));
        let subscriber = tracing_subscriber::registry().with(logged.clone());
        BuildLog { logged, _guard: tracing::subscriber::set_default(subscriber), _second }
    }

    fn built(&self) -> Vec<ResourceId> {
        let id = |text: &String| {
            let (kind, name) = text.trim_end_matches(']').split_once('[').unwrap();
            ResourceId::new(kind, name)
        };
        let mut all: Vec<ResourceId> = self.logged.0.lock().unwrap().iter().map(id).collect();
        all.sort();
        all
    }
}

#[test]
fn step_gives_the_same_as_compiling_everything() {
    let a = |content| export("h2", "a", content);
    let table = [
        ("nothing", vec![a("x"), export("h2", "b", "x")], true),
        ("a value", vec![a("y"), export("h2", "b", "x")], true),
        (
            "another host exports the same content",
            vec![a("x"), export("h2", "b", "x"), export("h3", "a", "x")],
            true,
        ),
        ("other content", vec![a("x"), export("h2", "b", "x"), export("h3", "a", "y")], true),
        ("an added export", vec![a("x"), export("h2", "b", "x"), export("h2", "c", "x")], false),
        ("a withdrawn export", vec![a("x")], false),
        (
            "a local resource overrides the export",
            vec![a("x"), export("h2", "b", "x"), export("h2", "mine", "y")],
            true,
        ),
    ];
    let place = Place::new(SITE);
    let lock = Semaphore::parse("all").ok();
    for overrides in [Overrides::default(), Overrides { noop: true, lock, ..Overrides::default() }]
    {
        let mut before = Planner::default();
        let first = place.step(&mut before, &[a("x"), export("h2", "b", "x")], &overrides);
        assert_eq!(before.collected().len(), 2, "{:?}", first.messages);
        for (what, exports, amends) in &table {
            let mut planner = before.clone();
            let next = place.step(&mut planner, exports, &overrides);
            let mut fresh = Planner::default();
            fresh.built_from.collected = before.built_from.collected.clone();
            let whole = place.step(&mut fresh, exports, &overrides);
            assert_eq!(next.graph, whole.graph, "{what}");
            assert_eq!(next.messages, whole.messages, "{what}");
            assert_eq!(planner.collected(), fresh.collected(), "{what}");
            let is_same = *next.graph == *first.graph;
            assert_eq!(Arc::ptr_eq(&next.graph, &first.graph), is_same, "{what}");
            assert_eq!(next.is_amended, *amends, "{what}");
        }
    }
}

#[test]
fn refused_graph_leaves_collected_resources_as_they_are() {
    let twice = "graph: g\nresources:\n  file:\n  - {name: /d, hosts: [h1]}\n  - {name: /d, hosts: \
                 [\"h*\"]}\ncollect:\n- {kind: file}\n";
    let (good, bad) = (Place::new(SITE), Place::new(twice));
    let (mut planner, overrides) = (Planner::default(), Overrides::default());
    let exports = [export("h2", "a", "x")];
    let first = good.step(&mut planner, &exports, &overrides);
    let Place { program, version, me, site } = &bad;
    let known = KnownExports { is_complete: true, was_complete: true };
    let input = Input {
        program,
        version: *version,
        me,
        operator_settings: site,
        exports: &[],
        known,
        overrides: &overrides,
    };
    let found = planner.step(Duration::ZERO, input).err().expect("it is declared twice");
    assert_eq!(found[0].message, "file[/d] is declared twice for this host");
    assert_eq!(planner.collected().len(), 1);
    let again = good.step(&mut planner, &exports, &overrides);
    assert!(Arc::ptr_eq(&again.graph, &first.graph));
}

#[test]
fn edited_resource_amends_the_graph_of_the_last_step() {
    let text = |content: &str| {
        let files = format!("  - {{name: /a, content: {content}}}\n  - {{name: /b}}\n");
        format!("graph: g\nresources:\n  file:\n{files}")
    };
    let (old, new) = (Place::new(&text("x")), Place::new(&text("y")));
    let (mut planner, overrides) = (Planner::default(), Overrides::default());
    old.step(&mut planner, &[], &overrides);
    let edited = planner.edited_vertices(new.program.resources[..1].to_vec(), &overrides);
    planner.amend(edited.expect("the edit is isolated"));
    let amended = planner.graph().clone();
    let next = new.step(&mut planner, &[], &overrides);
    assert!(Arc::ptr_eq(&next.graph, &amended), "a step finds nothing left to do");
    let whole = new.step(&mut Planner::default(), &[], &overrides);
    assert_eq!(whole.graph, amended);
}

#[test]
fn amended_graph_keeps_earlier_edits() {
    let place = |[a, b]: [u8; 2]| {
        let files = format!("[{{name: /a, content: a{a}}}, {{name: /b, content: b{b}}}]");
        Place::new(&format!("graph: g\nresources:\n  file: {files}\n"))
    };
    let overrides = Overrides::default();
    let mut planner = Planner::default();
    place([0, 0]).step(&mut planner, &[], &overrides);
    for contents in [[1, 0], [1, 1], [1, 2], [0, 2]] {
        let new = place(contents);
        let edited = planner.edited_vertices(new.program.resources.clone(), &overrides);
        planner.amend(edited.unwrap());
        assert_eq!(*planner.graph(), new.step(&mut Planner::default(), &[], &overrides).graph);
    }
}

#[test]
fn resource_is_built_once_from_text_to_graph() {
    let text = r#"{graph: g, resources: {
        file: [{name: /d/, state: exists}, {name: /d/a, content: x}],
        exec: [{name: e, cmd: "true"}],
        print: [{name: p, recv: {msg: {kind: exec, name: e, key: stdout}}}],
    }}"#;
    let log = BuildLog::start();
    let program = yaml::parse(text).0.unwrap();
    let graph = compile(&program, &[]).unwrap().graph;
    assert!(log.built().iter().eq(graph.vertices.keys()));
}

#[test]
fn resources_of_the_file_and_of_exports_are_built_once() {
    let log = BuildLog::start();
    let (mut planner, overrides) = (Planner::default(), Overrides::default());
    let plan = Place::new(SITE).step(&mut planner, &[export("h2", "a", "x")], &overrides);
    assert_eq!(plan.graph.vertices.len(), 3);
    assert!(log.built().iter().eq(plan.graph.vertices.keys()));
}

#[test]
fn removed_resource_leaves_the_graph_with_the_next_step() {
    let rule = "graph: g\nresources: {}\ncollect:\n- {rule: all, kind: file, into: /d/, \
                gone: remove, allow: [remove]}\n";
    let (place, overrides) = (Place::new(rule), Overrides::default());
    let mut planner = Planner::default();
    let [a, b] = ["a", "b"].map(|name| export("h2", name, "x"));
    place.step(&mut planner, &[a, b.clone()], &overrides);
    let removing = place.step(&mut planner, std::slice::from_ref(&b), &overrides);
    assert_eq!(removing.graph.vertices.len(), 2, "one of them removes the file");
    let gone = planner.collected().iter().find(|one| one.gone).expect("it is removed").id.clone();
    planner.note_removal(&gone);
    let after = place.step(&mut planner, &[b], &overrides);
    assert!(!after.graph.vertices.contains_key(&gone) && after.graph.vertices.len() == 1);
}
