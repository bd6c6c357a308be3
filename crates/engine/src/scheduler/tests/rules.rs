//! Tests of the scheduling rules.

use super::super::{Engine, Event, Options, RunId, State, Timestamp};
use super::test_engine::{TestEngine, graph};
use quorate_base::spec::Fields;

#[test]
fn vertices_run_in_the_order_of_their_edges() {
    let mut world = TestEngine::new();
    world.graph("a b c d a>b b>c");
    assert_eq!(world.commands(), "watch:a watch:b watch:c watch:d run:a run:d");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:b");
    world.changed("b");
    world.unchanged("d");
    assert_eq!(world.commands(), "run:c");
    world.unchanged("c");
    assert_eq!(world.states(), "a:ok b:ok c:ok d:ok");
}

#[test]
fn vertex_runs_only_after_its_watch_is_active() {
    let mut world = TestEngine::new();
    world.watches_answered = false;
    world.graph("a b a>b");
    world.watching("b", None);
    assert_eq!(world.commands(), "watch:a watch:b");
    world.watching("a", None);
    assert_eq!(world.commands(), "run:a");
}

#[test]
fn vertex_without_a_watch_counts_as_failed() {
    let mut world = TestEngine::new();
    world.watches_answered = false;
    world.graph("a b a>b");
    world.watching("b", None);
    world.watching("a", Some("no watches left"));
    assert_eq!(world.states(), "a:failed b:blocked");
    assert_eq!(world.engine.summary().failed[0].error, "no watches left");
    world.watching("a", None);
    world.unchanged("a");
    world.unchanged("b");
    world.watching("a", Some("lost"));
    assert_eq!(world.states(), "a:failed b:ok");
    world.commands();
    world.watching("a", None);
    assert_eq!(world.commands(), "run:a", "the lost watch may have missed an event");
}

#[test]
fn event_during_a_run_triggers_another_run() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.touch("a");
    world.touch("a");
    world.commands();
    world.unchanged("a");
    assert_eq!(world.commands(), "run:a", "one run handles both events, and b waits");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn event_runs_only_its_own_vertex() {
    let mut world = TestEngine::settled("a b c a>b b>c");
    world.touch("b");
    world.unchanged("b");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn failure_blocks_only_successors() {
    let mut world = TestEngine::new();
    world.graph("a b c d e a>b b>c d>e");
    world.fails("a");
    assert_eq!(world.states(), "a:failed b:blocked c:blocked d:running e:pending");
    world.unchanged("d");
    world.unchanged("e");
    let summary = world.engine.summary();
    let blocked = summary.blocked.iter().map(|b| format!("{} by {:?}", b.id, b.by));
    let blocked: Vec<_> = blocked.collect();
    assert_eq!(blocked, ["t[b] by [t[a]]", "t[c] by [t[b]]"]);
    assert_eq!((summary.ok, summary.pending, summary.running), (2, 0, 0));
    assert!(!summary.is_clean());
}

#[test]
fn recovery_after_an_event_unblocks_successors() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.fails("a");
    world.commands();
    world.touch("a");
    assert_eq!(world.commands(), "run:a");
    assert_eq!(world.states(), "a:running b:pending");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn unhandled_refreshes_pass_to_the_next_engine() {
    let text = "a b c d a>>b a>>c c>>d";
    let mut first = TestEngine::settled(text);
    first.touch("b");
    first.touch("a");
    first.commands();
    first.changed("a");
    assert_eq!(first.commands(), "refresh:c");
    first.send(Event::Stop);
    first.changed("c");
    let refreshes = first.engine.unhandled_refreshes();
    assert_eq!(format!("{refreshes:?}"), "[(t[a], t[b]), (t[c], t[d])]");
    let mut next = TestEngine::new();
    next.engine.inherit_refreshes(refreshes);
    next.graph(text);
    next.commands();
    next.unchanged("a");
    next.unchanged("c");
    assert_eq!(next.commands(), "refresh:b run:c refresh:d");
}

#[test]
fn failed_successor_reruns_when_its_predecessor_changes() {
    let mut world = TestEngine::settled("a b a>b");
    world.touch("b");
    world.fails("b");
    world.touch("a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:b run:a", "nothing changed, so b stays failed");
    world.touch("a");
    world.changed("a");
    assert_eq!(world.commands(), "run:a run:b");
}

#[test]
fn failed_successor_reruns_when_its_predecessor_recovers() {
    let mut world = TestEngine::settled("a b a>b");
    world.touch("b");
    world.fails("b");
    world.touch("a");
    world.fails("a");
    world.commands();
    world.touch("a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:a run:b");
}

#[test]
fn run_is_repeated_if_its_predecessor_changed_meanwhile() {
    let mut world = TestEngine::settled("a b a>b");
    world.touch("b");
    world.touch("a");
    world.changed("a");
    world.commands();
    world.fails("b");
    assert_eq!(world.commands(), "run:b");
    world.fails("b");
    assert_eq!(world.commands(), "", "b is rerun only once");
}

#[test]
fn change_of_one_predecessor_refreshes_the_successor() {
    let mut world = TestEngine::settled("u1 u2 v u1>>v u2>>v");
    world.touch("u1");
    world.changed("u1");
    assert_eq!(world.commands(), "run:u1 refresh:v", "u2 does not run");
    world.unchanged("v");
    world.touch("u1");
    world.unchanged("u1");
    assert_eq!(world.commands(), "run:u1");
}

#[test]
fn change_along_a_plain_edge_sends_no_refresh() {
    let mut world = TestEngine::settled("a b a>b");
    world.touch("a");
    world.changed("a");
    assert_eq!(world.commands(), "run:a");
    assert_eq!(world.states(), "a:ok b:ok");
}

#[test]
fn refresh_is_kept_until_a_run_succeeds() {
    let mut world = TestEngine::settled("a b a>>b");
    world.touch("a");
    world.changed("a");
    world.fails("b");
    assert_eq!(world.commands(), "run:a refresh:b", "b is not retried automatically");
    world.touch("b");
    world.unchanged("b");
    assert_eq!(world.commands(), "refresh:b");
    world.touch("b");
    assert_eq!(world.commands(), "run:b");
}

#[test]
fn refresh_during_a_run_triggers_another_run() {
    let mut world = TestEngine::settled("a b a>>b");
    world.touch("b");
    world.touch("a");
    world.changed("a");
    world.unchanged("b");
    assert_eq!(world.commands(), "run:b run:a refresh:b");
}

#[test]
fn noop_vertex_unblocks_successors_but_sends_no_refresh() {
    let mut world = TestEngine::new();
    world.graph("a! b a>>b");
    world.would_change("a");
    assert_eq!(world.commands(), "watch:a watch:b run:a run:b");
    assert_eq!(world.states(), "a:would-change b:running");
    world.unchanged("b");
    assert!(world.engine.summary().is_clean());
    world.touch("a");
    world.changed("a");
    assert_eq!(world.commands(), "run:a", "no refresh, even if a reports a change");
}

#[test]
fn timer_event_refreshes_successors_along_any_edge() {
    let mut world = TestEngine::new();
    world.graph("tick* exec tick>exec");
    world.unchanged("tick");
    assert_eq!(world.commands(), "watch:exec watch:tick run:tick run:exec", "no tick has come yet");
    world.unchanged("exec");
    for _ in 0..3 {
        world.touch("tick");
        world.unchanged("tick");
        world.unchanged("exec");
        assert_eq!(world.commands(), "run:tick refresh:exec");
    }
    world.touch("tick");
    world.fails("tick");
    world.commands();
    world.touch("tick");
    world.unchanged("tick");
    assert_eq!(world.commands(), "run:tick refresh:exec");
}

#[test]
fn events_of_an_old_generation_are_ignored() {
    let mut world = TestEngine::new();
    world.graph("a b");
    let (old, run) = world.runs["a"].clone();
    world.fails("a");
    world.graph("a=2 b");
    world.unchanged("a");
    let states = world.states();
    world.commands();
    let finished = |run| Event::Finished {
        vertex: old.clone(),
        run,
        result: Err("late".into()),
        sent: Fields::new(),
    };
    world.send(Event::Touched(old.clone()));
    world.send(Event::Watching { vertex: old.clone(), error: Some("late".into()) });
    world.send(finished(run));
    let (vertex, _) = world.runs["b"].clone();
    world.send(Event::Finished {
        vertex,
        run: RunId(99),
        result: Err("made up".into()),
        sent: Fields::new(),
    });
    assert_eq!(world.commands(), "");
    assert_eq!(world.states(), states);
}

#[test]
fn engine_without_a_graph_never_converges() {
    let mut engine = Engine::new(Options { converged_after: Some(std::time::Duration::ZERO) });
    for event in [Event::Due, Event::Pause, Event::Resume, Event::Due] {
        assert_eq!(engine.step(Timestamp::default(), event), []);
    }
    assert!(!engine.is_converged());
    let commands = engine.step(Timestamp::default(), Event::Graph(graph("").into()));
    assert_eq!(format!("{commands:?}"), "[Converged(true)]");
}

#[test]
fn pause_delays_runs_until_resume() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.send(Event::Pause);
    world.send(Event::Pause);
    world.unchanged("a");
    world.commands();
    assert_eq!(world.state("b"), State::Pending);
    world.touch("a");
    assert_eq!(world.commands(), "");
    world.send(Event::Resume);
    assert_eq!(world.commands(), "run:a");
    world.send(Event::Resume);
    assert_eq!(world.commands(), "");
}

/// Regression test: a second pause crashed if a vertex had failed permanently.
#[test]
fn repeated_pauses_work_with_failed_vertices() {
    let mut world = TestEngine::new();
    world.graph("file other file>other");
    world.fails("file");
    for round in 0..3 {
        for event in [Event::Pause, Event::Pause, Event::Resume, Event::Resume] {
            world.send(event);
        }
        world.graph(&format!("file other file>other new={round}"));
        world.finish_all();
        assert_eq!(world.states(), "file:failed new:ok other:blocked");
    }
    world.graph("dir file other dir>file file>other");
    world.changed("dir");
    world.finish_all();
    assert_eq!(world.states(), "dir:ok file:ok other:ok");
}

#[test]
fn vertex_waits_for_a_predecessor_that_may_be_refreshed() {
    for more in ["", " z"] {
        let mut world = TestEngine::settled("a b c a>>b b>c");
        world.graph(&format!("a=2 b c=2 a>>b b>c{more}"));
        assert_eq!(world.state("c"), State::Pending);
        world.changed("a");
        world.fails("b");
        assert_eq!(world.state("c"), State::Blocked);
    }
}

#[test]
fn waiting_vertex_runs_if_no_refresh_comes() {
    let mut world = TestEngine::settled("a b c d a>>b b>>c c>d");
    world.touch("a");
    world.touch("d");
    assert_eq!(world.commands(), "run:a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:d");
}

#[test]
fn declared_order_holds_through_an_unchanged_vertex() {
    let mut world = TestEngine::settled("a b c a>b b>c");
    world.graph("a=2 b c=2 a>b b>c");
    assert_eq!(world.state("c"), State::Pending);
    world.fails("a");
    assert_eq!(world.states(), "a:failed b:ok c:blocked");

    world.touch("a");
    world.finish_all();
    assert_eq!(world.states(), "a:ok b:ok c:ok");
}
