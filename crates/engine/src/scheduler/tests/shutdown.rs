//! Tests of convergence and shutdown.

use super::super::{Engine, Event, Options, Timestamp};
use super::test_engine::{TestEngine, graph};

#[test]
fn engine_converges_after_idle_time() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.pass(5_000);
    assert_eq!(world.timer_commands(), "", "work is under way");
    world.finish_all();
    assert_eq!(world.timer_commands(), "wake:6000");
    world.pass(999);
    assert_eq!(world.timer_commands(), "wake:6000", "woken too early, so it asks again");
    world.pass(1);
    assert_eq!(world.timer_commands(), "converged:true");
    world.pass(5_000);
    assert_eq!(world.timer_commands(), "");
    world.touch("a");
    assert_eq!(world.timer_commands(), "converged:false");
    world.unchanged("a");
    assert_eq!(world.timer_commands(), "wake:12000");
}

#[test]
fn convergence_waits_for_a_complete_graph() {
    let mut world = TestEngine::new();
    world.send(Event::Complete(false));
    world.graph("a");
    world.unchanged("a");
    world.pass(10_000);
    assert!(!world.engine.is_converged(), "the exports of other hosts are missing");
    world.send(Event::Complete(true));
    world.pass(999);
    assert!(!world.engine.is_converged(), "the idle period has just begun");
    world.pass(1);
    assert!(world.engine.is_converged());
    world.send(Event::Complete(false));
    assert!(!world.engine.is_converged());
}

#[test]
fn each_run_restarts_the_convergence_timer() {
    let mut world = TestEngine::settled("a");
    world.pass(600);
    world.touch("a");
    world.unchanged("a");
    assert_eq!(
        world.timer_commands(),
        "wake:1000 wake:1600",
        "the second request replaces the first"
    );
    world.pass(400);
    assert!(!world.engine.is_converged());
    world.pass(600);
    assert!(world.engine.is_converged());
}

#[test]
fn engine_converges_with_failed_and_blocked_vertices() {
    let mut world = TestEngine::new();
    world.graph("a b a>b c!");
    world.fails("a");
    world.would_change("c");
    world.pass(1_000);
    assert!(world.engine.is_converged());
    assert!(!world.engine.summary().is_clean());
    world.timer_commands();
    world.touch("b");
    assert_eq!(world.timer_commands(), "", "b is blocked: there is nothing to do");
    world.touch("a");
    assert_eq!(world.timer_commands(), "converged:false");
}

#[test]
fn paused_work_prevents_convergence() {
    let mut world = TestEngine::settled("a b");
    world.send(Event::Pause);
    world.touch("a");
    world.pass(60_000);
    assert!(!world.engine.is_converged());
    world.send(Event::Resume);
    world.unchanged("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());
}

#[test]
fn convergence_time_can_be_zero_or_unset() {
    let zero = Some(std::time::Duration::ZERO);
    for (converged_after, expected) in [(zero, "[Converged(true)]"), (None, "[]")] {
        let mut engine = Engine::new(Options { converged_after });
        let commands = engine.step(Timestamp::default(), Event::Graph(graph("").into()));
        assert_eq!(format!("{commands:?}"), expected);
    }
}

#[test]
fn stop_waits_for_runs_and_starts_none() {
    let mut world = TestEngine::new();
    world.graph("a b c a>b");
    world.commands();
    world.send(Event::Stop);
    world.unchanged("a");
    world.touch("a");
    world.graph("a b c d");
    world.send(Event::Resume);
    assert_eq!(world.commands(), "");
    world.unchanged("c");
    assert_eq!(world.commands(), "stopped");
    for event in [Event::Stop, Event::Hurry, Event::Due, Event::Resume] {
        world.send(event);
    }
    assert_eq!((world.commands(), world.timer_commands()), (String::new(), String::new()));
}

#[test]
fn stop_without_runs_completes_immediately() {
    let mut world = TestEngine::new();
    world.send(Event::Stop);
    assert_eq!(world.commands(), "stopped");
    let mut world = TestEngine::settled("a");
    world.send(Event::Pause);
    world.send(Event::Stop);
    assert_eq!(world.commands(), "stopped");
}

#[test]
fn hurry_cancels_each_run_once_and_awaits_its_end() {
    let mut world = TestEngine::new();
    world.graph("a b c a>c");
    world.send(Event::Stop);
    world.commands();
    world.send(Event::Hurry);
    world.send(Event::Hurry);
    assert_eq!(world.commands(), "cancel:a cancel:b");
    world.fails("a");
    world.fails("b");
    assert_eq!(world.commands(), "stopped");
}

#[test]
fn hurry_implies_stop() {
    let mut world = TestEngine::new();
    world.graph("a b a>b");
    world.commands();
    world.send(Event::Hurry);
    world.fails("a");
    assert_eq!(world.commands(), "cancel:a stopped");
}

#[test]
fn stop_waits_for_runs_of_removed_vertices() {
    let mut world = TestEngine::new();
    world.graph("a b");
    world.graph("b");
    world.unchanged("b");
    world.commands();
    world.send(Event::Stop);
    let left: Vec<String> = world.engine.running().map(ToString::to_string).collect();
    assert_eq!(left, ["t[a]@1"]);
    world.send(Event::Hurry);
    world.unchanged("a");
    assert_eq!(world.commands(), "cancel:a stopped");
}
