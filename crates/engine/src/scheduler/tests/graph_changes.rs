//! Tests of graph changes.

use std::sync::Arc;

use super::super::{Event, State, Timestamp};
use super::test_engine::{TestEngine, graph};
use quorate_base::spec::Fields;

/// The new graph drops file1, keeps file2 and adds file3. The engine must run file3, and must not
/// run file2 again.
#[test]
fn graph_change_keeps_equal_vertices() {
    let mut world = TestEngine::settled("file1 file2 file1>file2");
    let kept = world.watched["file2"].clone();
    world.pass(400);
    world.graph("file2 file3 file2>file3");
    assert_eq!(world.commands(), "unwatch:file1 watch:file3 run:file3");
    assert_eq!(world.watched["file2"], kept);
    let view = world.engine.vertices().next().unwrap();
    assert_eq!((view.id, view.state, view.since.0.as_millis()), (&kept, State::Ok, 0));
}

#[test]
fn equal_graph_causes_no_commands() {
    let mut world = TestEngine::new();
    let text = "a b c! a>>b b>c";
    world.graph(text);
    world.commands();
    world.timer_commands();
    world.graph(text);
    world.send(Event::Graph(Arc::new(graph(text))));
    assert_eq!((world.commands(), world.timer_commands()), (String::new(), String::new()));
    assert_eq!(world.states(), "a:running b:pending c:pending");
}

#[test]
fn run_of_an_unchanged_vertex_survives_graph_change() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.graph("a b c a>b");
    world.commands();
    world.changed("a");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn changed_vertex_waits_for_the_run_of_its_old_version() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    let (old, run) = world.runs.remove("a").unwrap();
    world.graph("a=2 b a>b");
    assert_eq!(world.commands(), "watch:a watch:b run:a unwatch:a watch:a");
    assert_eq!(world.engine.summary().running, 1);
    world.send(Event::Finished {
        vertex: old,
        run,
        result: Err("too late".into()),
        sent: Fields::new(),
    });
    assert_eq!(world.commands(), "run:a");
    assert_eq!(world.states(), "a:running b:pending");
}

#[test]
fn readded_vertex_waits_for_its_old_run() {
    let mut world = TestEngine::new();
    world.graph("a");
    let (old, run) = world.runs.remove("a").unwrap();
    for text in ["a=2", "", "b", "a=3", "a"] {
        world.graph(text);
        world.finish_all();
    }
    assert!(!world.runs.contains_key("a"));
    world.send(Event::Finished {
        vertex: old,
        run,
        result: Err("too late".into()),
        sent: Fields::new(),
    });
    assert_eq!(world.runs.keys().collect::<Vec<_>>(), ["a"]);
}

#[test]
fn run_of_a_removed_vertex_delays_only_convergence() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.graph("b");
    assert_eq!(world.commands(), "watch:a watch:b run:a unwatch:a run:b");
    world.unchanged("b");
    world.pass(1_000);
    assert!(!world.engine.is_converged());
    world.unchanged("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());
}

#[test]
fn changed_edges_apply_immediately() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.fails("a");
    world.commands();
    world.graph("a b");
    assert_eq!(world.commands(), "run:b", "a no longer blocks b");
    world.unchanged("b");
    world.graph("a b a>b");
    assert_eq!(world.commands(), "", "b stays in its desired state");
    world.touch("b");
    assert_eq!(world.states(), "a:failed b:blocked");
}

#[test]
fn new_notifying_edge_sends_no_refresh() {
    let mut world = TestEngine::settled("a b a>b");
    world.graph("a b a>>b");
    assert_eq!(world.commands(), "");
    world.touch("a");
    world.changed("a");
    assert_eq!(world.commands(), "run:a refresh:b");
}

/// In the first graph, vertex z depends on vertex x. When x fails, z is blocked. In the second
/// graph, z no longer depends on x, so z is unblocked. A third vertex, b, now depends on z. If the
/// engine updated b before z, b would briefly count as blocked.
#[test]
fn vertex_state_is_updated_after_its_predecessors() {
    let mut world = TestEngine::new();
    world.graph("b x z x>z");
    world.unchanged("b");
    world.fails("x");
    world.send(Event::Pause);
    world.touch("b");
    assert_eq!(world.states(), "b:pending x:failed z:blocked");
    world.pass(400);
    world.graph("b x z z>b");
    assert_eq!(world.states(), "b:pending x:failed z:pending");
    let since = world.engine.vertices().next().unwrap().since;
    assert_eq!(since, Timestamp::default());
}

#[test]
fn change_of_a_replaced_vertex_is_still_reported() {
    let mut world = TestEngine::settled("a b a>>b");
    world.touch("a");
    world.graph("a=2 b a>>b");
    world.changed("a");
    world.unchanged("a");
    assert!(world.commands().ends_with("refresh:b"));
}

#[test]
fn pending_refresh_is_dropped_with_its_edge() {
    let cases = [
        ("a b c a>>b", "refresh:b", "the edge is kept"),
        ("a=2 b c a>>b", "refresh:b", "the sender was replaced"),
        ("a b c a>b", "run:b", "the edge no longer notifies"),
        ("a b c", "run:b", "the edge is gone"),
    ];
    for (text, expected, why) in cases {
        let mut world = TestEngine::settled("a b a>>b");
        world.touch("a");
        world.changed("a");
        world.fails("b");
        world.graph(text);
        if world.runs.contains_key("a") {
            world.unchanged("a");
        } else {
            world.touch("b");
        }
        assert!(world.commands().ends_with(expected), "{why}");
    }
}

#[test]
fn replaced_vertex_keeps_its_pending_refresh() {
    let mut world = TestEngine::settled("a b a>>b");
    world.touch("a");
    world.changed("a");
    world.fails("b");
    world.commands();
    world.graph("a b=2 a>>b");
    assert_eq!(world.commands(), "unwatch:b watch:b refresh:b");
    world.unchanged("b");
    world.touch("b");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn change_is_announced_after_a_run_that_only_checks() {
    let mut world = TestEngine::settled("a b a>>b");
    world.touch("a");
    world.graph("a=2 b a>>b");
    world.changed("a");
    world.would_change("a");
    world.finish_all();

    world.graph("a b a>>b");
    world.commands();
    world.unchanged("a");
    assert_eq!(world.commands(), "refresh:b");
}

#[test]
fn failed_vertex_reruns_after_a_new_predecessor() {
    let mut world = TestEngine::new();
    world.graph("file");
    world.fails("file");
    world.graph("dir file dir>file");
    world.commands();
    world.unchanged("dir");
    assert_eq!(world.commands(), "run:file");
}

#[test]
fn graph_change_during_a_pause_starts_no_runs() {
    let mut world = TestEngine::settled("a");
    world.send(Event::Pause);
    world.graph("a=2 b");
    assert_eq!(world.commands(), "unwatch:a watch:a watch:b");
    world.send(Event::Resume);
    assert_eq!(world.commands(), "run:a run:b");
}

#[test]
fn dangling_edge_is_ignored_and_cycle_blocks_only_members() {
    let mut world = TestEngine::new();
    world.graph("a b c a>nobody nobody>b b>c c>b");
    world.finish_all();
    for name in ["a", "b", "c"] {
        world.touch(name);
    }
    assert_eq!(world.states(), "a:running b:pending c:pending");
}
