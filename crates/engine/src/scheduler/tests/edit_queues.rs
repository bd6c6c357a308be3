//! Tests the order in which the edits of one file run.

use std::sync::Arc;

use super::super::Event;
use super::test_engine::{TestEngine, edge, id, vertex};
use crate::graph::Graph;
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Meta, Value};
use quorate_kinds::kind::VALIDATE;

/// The lines `a`, `b` and `c` of one file. `b` has `validate`, so each of them runs alone.
fn lines() -> Graph {
    let mut graph = Graph::default();
    for name in ["a", "b", "c"] {
        let mut line = vertex(name, 1, Meta::default(), false);
        line.id = ResourceId::new("line", name);
        line.fields.insert("file".to_owned(), Value::Str("/f".into()));
        if name == "b" {
            line.fields.insert(VALIDATE.to_owned(), Value::Str("true %s".into()));
        }
        graph.vertices.insert(line.id.clone(), Arc::new(line));
    }
    graph
}

fn started(graph: Graph) -> TestEngine {
    let mut world = TestEngine::new();
    world.send(Event::Graph(Arc::new(graph)));
    world
}

/// Sends the events of one change of the file, in the worst order.
fn touch_file(world: &mut TestEngine) {
    for name in ["c", "b", "a"] {
        world.touch(name);
    }
}

#[test]
fn edits_start_over_if_the_file_changes_during_a_check() {
    let mut world = started(lines());
    world.unchanged("a");
    world.commands();

    touch_file(&mut world);
    world.fails("b");
    assert_eq!(world.commands(), "run:a");
}

#[test]
fn edits_go_on_after_the_event_of_their_own_write() {
    let mut world = started(lines());
    world.changed("a");
    world.commands();

    touch_file(&mut world);
    world.unchanged("b");
    assert_eq!(world.commands(), "run:c");
}

#[test]
fn edits_keep_their_order_while_a_later_one_has_to_wait() {
    let mut graph = lines();
    graph.vertices.insert(id("slow"), Arc::new(vertex("slow", 1, Meta::default(), false)));
    graph.edges.insert((id("slow"), ResourceId::new("line", "c")), edge(false));
    let mut world = started(graph);
    world.changed("a");
    world.changed("b");
    world.commands();

    touch_file(&mut world);
    assert_eq!(world.commands(), "run:a");
}
