//! These tests update individual resources in a graph. The updated graph must equal a graph that is
//! compiled from scratch.

use std::collections::BTreeMap;

use super::*;
use crate::graph::{Built, Compiled, EdgeSpec, Program, compile};
use quorate_base::diag::Span;
use quorate_base::ident::{HostName, ResourceId};
use quorate_base::spec::{Export, Fields, Meta, Receive, ReceiveSpec, Value};

fn fields(pairs: &[(&'static str, &str)]) -> Fields {
    pairs.iter().map(|(name, value)| (*name, Value::Str((*value).to_owned()))).collect()
}

fn spec(kind: &str, name: &str, pairs: &[(&'static str, &str)]) -> ResourceSpec {
    ResourceSpec {
        id: ResourceId::new(kind, name),
        fields: fields(pairs),
        meta: Arc::default(),
        receives: BTreeMap::new(),
        export: None,
        hosts: None,
        span: Span::default(),
        field_spans: Vec::new(),
        built: Built::default(),
    }
}

/// A program with five resources:
/// - a directory
/// - a file in that directory
/// - a command
/// - a `print` resource that shows the command's output
/// - a file that is exported but not applied locally
fn site() -> Program {
    let edge = EdgeSpec {
        name: None,
        from: ResourceId::new("exec", "run"),
        to: ResourceId::new("file", "/d/one"),
        notify: true,
        from_span: Span::default(),
        to_span: Span::default(),
    };
    let mut hidden = spec("file", "/d/hidden", &[("content", "x")]);
    hidden.export = Some(Export { hidden: true, ..Export::default() });
    Program {
        name: "site".to_owned(),
        resources: vec![
            spec("file", "/d/", &[("state", "exists")]),
            spec("file", "/d/one", &[("content", "x")]),
            spec("exec", "run", &[("cmd", "echo")]),
            receiving(spec("print", "said", &[("msg", "x")]), "stdout"),
            hidden,
        ],
        edges: vec![edge],
        ..Program::default()
    }
}

fn receiving(mut spec: ResourceSpec, key: &str) -> ResourceSpec {
    let receive = Receive { from: ResourceId::new("exec", "run"), key: key.to_owned() };
    let one = ReceiveSpec { receive, span: Span::default(), from_span: Span::default() };
    spec.receives.insert("msg".to_owned(), one);
    spec
}

fn with_meta(mut spec: ResourceSpec, meta: Meta) -> ResourceSpec {
    spec.meta = Arc::new(meta);
    spec
}

fn compiled(program: &Program, collected: &[Collected]) -> Arc<Graph> {
    let Compiled { graph, messages, .. } = compile(program, collected).expect("it compiles");
    assert!(messages.is_empty(), "{messages:?}");
    Arc::new(graph)
}

#[test]
fn amended_graph_equals_the_compiled_program() {
    let one = |content| spec("file", "/d/one", &[("content", content)]);
    let quiet = Meta { noop: true, ..Meta::default() };
    let apart = Meta { autoedge: false, ..Meta::default() };
    let table = [
        ("another value", one("y"), true),
        ("one more field", spec("file", "/d/one", &[("content", "x"), ("mode", "0600")]), true),
        ("a meta parameter", with_meta(one("x"), quiet), true),
        ("an export-only file", spec("file", "/d/hidden", &[("content", "y")]), true),
        ("another place", spec("file", "/d/one", &[("content", "x"), ("path", "/e/one")]), false),
        ("no automatic edges", with_meta(one("x"), apart), false),
        ("another value to receive", receiving(spec("print", "said", &[]), "stderr"), false),
        ("nothing to receive", spec("print", "said", &[("msg", "x")]), false),
        ("another name", spec("file", "/d/two", &[("content", "x")]), false),
    ];
    for (what, mut changed, alone) in table {
        let mut program = site();
        let before = compiled(&program, &[]);
        let at = program.resources.iter().position(|old| old.id == changed.id).unwrap_or(1);
        if program.resources[at].export.is_some() {
            changed.export = program.resources[at].export.clone();
        }
        program.resources[at] = changed.clone();
        let amended = amend(&before, &[changed]);
        assert_eq!(amended.is_some(), alone, "{what}");
        if let Some(amended) = amended {
            let whole = compiled(&program, &[]);
            assert_eq!(amended, whole, "{what}");
            let hints = |graph: &Graph| -> Vec<_> {
                graph.vertices.values().map(|one| one.resource.hints()).collect()
            };
            assert_eq!(hints(&amended), hints(&whole), "{what}");
        }
    }
}

#[test]
fn edit_without_effect_keeps_the_graph() {
    let program = site();
    let before = compiled(&program, &[]);
    let amended = amend(&before, &program.resources).expect("all resources are in the graph");
    assert!(Arc::ptr_eq(&amended, &before));
}

#[test]
fn unchanged_vertices_keep_their_built_resource() {
    let before = compiled(&site(), &[]);
    let changed = spec("file", "/d/one", &[("content", "y")]);
    let amended = amend(&before, &[changed]).expect("no other resource is affected");
    for (id, vertex) in &amended.vertices {
        assert_eq!(Arc::ptr_eq(vertex, &before.vertices[id]), id.name() != "/d/one", "{id}");
    }
}

fn collected(name: &str, content: &str, from: &[&str]) -> Collected {
    let from = from.iter().map(|host| HostName::parse(host).expect("a host name")).collect();
    let fields = fields(&[("content", content)]);
    let (id, meta) = (ResourceId::new("file", name), Arc::default());
    Collected {
        id,
        fields,
        meta,
        from,
        rule: None,
        within: None,
        gone: false,
        built: Built::default(),
    }
}

#[test]
fn only_changed_values_of_other_hosts_are_amended() {
    let before = [collected("/d/a", "x", &["h2"]), collected("/d/b", "x", &["h2"])];
    let [a, b] = before.clone();
    let elsewhere = {
        let mut moved = a.clone();
        moved.fields.insert("path", Value::Str("/e/a".to_owned()));
        moved
    };
    let table = [
        ("nothing", vec![a.clone(), b.clone()], true),
        ("a value", vec![collected("/d/a", "y", &["h2"]), b.clone()], true),
        ("exporting hosts", vec![collected("/d/a", "x", &["h2", "h3"]), b.clone()], false),
        ("its place", vec![elsewhere, b.clone()], false),
        ("one more", vec![a.clone(), b, collected("/d/c", "x", &["h2"])], false),
        ("a local one", vec![a, collected("/d/one", "y", &["h2"])], false),
    ];
    let graph = compiled(&site(), &before);
    for (what, after, alone) in table {
        let amended = amend_collected(&graph, &after);
        assert_eq!(amended.is_some(), alone, "{what}");
        if let Some(amended) = amended {
            assert_eq!(amended, compiled(&site(), &after), "{what}");
        }
    }
}
