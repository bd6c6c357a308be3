//! Tests of the meta parameters, and of values that one resource sends to another.

use std::time::Duration;

use super::super::{Attempt, Event, State, Timestamp};
use super::test_engine::TestEngine;

fn at(millis: u64) -> Timestamp {
    Timestamp(Duration::from_millis(millis))
}

/// The retry that is scheduled for the first vertex of the graph, if any.
fn attempt(world: &TestEngine) -> Option<Attempt> {
    world.engine.vertices().next().unwrap().retry
}

#[test]
fn failed_run_retries_with_configured_count_and_delay() {
    let mut world = TestEngine::new();
    world.graph("a@retry/2,delay/5000 b a>b");
    world.fails("a");
    assert_eq!(world.states(), "a:failed b:blocked");
    assert_eq!(attempt(&world), Some(Attempt { at: at(5_000), left: Some(2) }));
    world.commands();
    world.pass(4_999);
    assert_eq!(world.commands(), "");
    world.pass(1);
    assert_eq!(world.commands(), "run:a");
    world.fails("a");
    assert_eq!(attempt(&world), Some(Attempt { at: at(10_000), left: Some(1) }));
    world.pass(5_000);
    world.fails("a");
    assert_eq!(attempt(&world), None, "no retries are left");
    world.pass(60_000);
    assert_eq!(world.commands(), "run:a");
}

#[test]
fn default_and_endless_retries_back_off_from_one_second() {
    for metas in ["retry/4", "forever", "forever,delay/3"] {
        let mut world = TestEngine::new();
        world.graph(&format!("a@{metas}"));
        for wait in [1_000, 2_000, 4_000] {
            world.fails("a");
            assert_eq!(attempt(&world).unwrap().at, world.now.after(at(wait).0), "{metas}");
            world.pass(wait);
        }
    }
}

#[test]
fn event_reruns_failed_vertex_and_resets_retry_count() {
    let mut world = TestEngine::new();
    world.graph("a@retry/2,delay/5000");
    world.fails("a");
    world.pass(5_000);
    world.fails("a");
    world.commands();
    world.touch("a");
    assert_eq!(world.commands(), "run:a");
    world.fails("a");
    assert_eq!(attempt(&world).unwrap().left, Some(2));
    world.pass(5_000);
    world.fails("a");
    world.pass(5_000);
    world.fails("a");
    assert_eq!(attempt(&world), None);
    world.commands();
    world.touch("a");
    assert_eq!(world.commands(), "run:a", "an event still triggers a run");
}

#[test]
fn success_resets_retry_count_unless_retryreset_is_off() {
    for (metas, left) in [("retry/1,delay/1", Some(1)), ("retry/1,delay/1,keep", None)] {
        let mut world = TestEngine::new();
        world.graph(&format!("a@{metas}"));
        world.fails("a");
        world.pass(1);
        world.unchanged("a");
        world.touch("a");
        world.fails("a");
        assert_eq!(attempt(&world).map(|next| next.left), left.map(Some), "{metas}");
    }
}

#[test]
fn only_limited_retries_delay_convergence() {
    let mut world = TestEngine::new();
    world.graph("a@retry/1,delay/5000");
    world.fails("a");
    world.pass(4_000);
    assert!(!world.engine.is_converged() && !world.engine.is_quiescent());
    world.pass(1_000);
    world.fails("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());

    let mut world = TestEngine::new();
    world.graph("a@forever,delay/5000");
    world.fails("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());
    assert_eq!(world.engine.summary().failed.len(), 1, "the failure counts for the exit code");
}

#[test]
fn retry_survives_pause_and_graph_change_but_not_stop() {
    let mut world = TestEngine::new();
    world.graph("a@retry/1,delay/500");
    world.fails("a");
    world.commands();
    for event in [Event::Pause, Event::Pause] {
        world.send(event);
    }
    world.pass(500);
    assert_eq!((world.commands(), world.states()), (String::new(), "a:pending".to_owned()));
    world.send(Event::Resume);
    assert_eq!(world.commands(), "run:a");
    world.fails("a");
    let mut world = TestEngine::new();
    world.graph("a@retry/1,delay/500");
    world.fails("a");
    world.graph("a@retry/1,delay/500 b");
    assert_eq!(attempt(&world).unwrap().at, at(500), "the retry time is unchanged");
    world.unchanged("b");
    world.commands();
    world.send(Event::Stop);
    assert_eq!(world.commands(), "stopped");
}

#[test]
fn graph_change_restarts_failed_vertex_only_with_rewatch() {
    for (metas, said) in [("", "run:b"), ("@rewatch", "unwatch:a watch:a watch:b run:a run:b")] {
        let mut world = TestEngine::new();
        world.graph(&format!("a{metas}"));
        world.fails("a");
        world.commands();
        world.graph(&format!("a{metas}"));
        assert_eq!(world.commands(), "", "an equal graph changes nothing");
        world.graph(&format!("a{metas} b"));
        assert!(world.commands().ends_with(said), "{metas}");
    }
}

#[test]
fn revive_reruns_all_failed_vertices() {
    let mut world = TestEngine::new();
    world.graph("a b@retry/1,delay/5000 c d d>e e");
    world.fails("a");
    world.fails("b");
    world.unchanged("c");
    world.fails("d");
    world.commands();
    world.send(Event::RetryFailed);
    assert_eq!(world.commands(), "run:a run:b run:d");
}

#[test]
fn events_beyond_the_burst_wait_for_a_token() {
    let mut world = TestEngine::settled("a@limit/5000/2");
    for _ in 0..2 {
        world.touch("a");
        world.unchanged("a");
    }
    assert_eq!(world.commands(), "run:a run:a");
    for _ in 0..3 {
        world.touch("a");
    }
    assert_eq!((world.commands(), world.states()), (String::new(), "a:pending".to_owned()));
    world.pass(4_999);
    assert_eq!(world.commands(), "");
    world.pass(1);
    assert_eq!(world.commands(), "run:a", "one token for all three");
    world.unchanged("a");
    world.pass(60_000);
    assert_eq!(world.commands(), "", "no event is left waiting");
}

#[test]
fn refreshes_and_first_runs_need_no_token() {
    let mut world = TestEngine::settled("a b@limit/5000/1 a>>b");
    for _ in 0..3 {
        world.touch("a");
        world.changed("a");
        world.unchanged("b");
    }
    assert_eq!(world.commands(), "run:a refresh:b run:a refresh:b run:a refresh:b");
}

/// The test simulates repeated edits by another program. The rate limit is a token bucket. While
/// tokens are left, each edit costs one token and triggers a run that undoes the edit. That run
/// causes another watch event, which must not cost a token.
#[test]
fn events_caused_by_a_run_itself_need_no_token() {
    let mut world = TestEngine::settled("a@limit/5000/5");
    let mut healed = 0;
    for _ in 0..10 {
        world.touch("a");
        if world.runs.contains_key("a") {
            healed += 1;
            world.touch("a");
            world.changed("a");
            world.finish_all();
        }
    }
    assert_eq!(healed, 5);
}

/// When a run changes a resource, the engine attributes the next watch event to that change. The
/// engine normally does not count that event against the rate limit. In this test, however, each
/// event comes from an edit by another program. The engine must count these events.
#[test]
fn foreign_event_mistaken_for_an_echo_costs_a_token() {
    let mut world = TestEngine::settled("a@limit/5000/4");
    let mut healed = 0;
    for _ in 0..100 {
        world.touch("a");
        if world.runs.contains_key("a") {
            healed += 1;
            world.changed("a");
        }
    }
    assert_eq!(healed, 4);
    world.pass(4_999);
    assert!(world.runs.is_empty());
    world.pass(1);
    assert!(world.runs.contains_key("a"));
}

#[test]
fn polled_vertex_runs_immediately_and_at_each_interval() {
    let mut world = TestEngine::new();
    world.graph("a@poll/5000");
    assert_eq!(world.commands(), "watch:a run:a");
    world.unchanged("a");
    world.pass(4_999);
    assert_eq!(world.commands(), "");
    world.pass(1);
    assert_eq!(world.commands(), "run:a");
    world.unchanged("a");
    world.pass(60_000);
    assert_eq!(world.commands(), "run:a", "missed polls are skipped");
    world.unchanged("a");
    world.pass(5_000);
    assert_eq!(world.commands(), "run:a");
}

#[test]
fn polls_delay_convergence_only_if_they_change_something() {
    let mut world = TestEngine::new();
    world.graph("a@poll/500 b a>b");
    world.unchanged("a");
    world.unchanged("b");
    world.pass(500);
    assert_eq!(world.commands(), "watch:a watch:b run:a run:b run:a");
    assert!(world.engine.is_quiescent(), "a routine check is not work");
    world.unchanged("a");
    world.pass(500);
    assert!(world.engine.is_converged(), "two polls do not delay convergence");
    world.changed("a");
    assert!(!world.engine.is_converged(), "the poll changed the resource");
    world.pass(500);
    world.unchanged("a");
    world.pass(500);
    assert!(world.engine.is_converged());
    world.touch("a");
    assert!(!world.engine.is_quiescent(), "an event during a routine check is work");
    world.unchanged("a");
    world.unchanged("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());
    world.fails("a");
    world.pass(500);
    assert!(!world.engine.is_quiescent() || world.runs.is_empty(), "a run after a failure is work");
}

#[test]
fn repeated_equal_failures_do_not_delay_convergence() {
    let mut world = TestEngine::new();
    world.graph("a");
    for failures in 1..=6 {
        world.fails("a");
        world.pass(600);
        assert_eq!(world.engine.is_converged(), failures > 3, "{failures}");
        world.touch("a");
    }
    world.unchanged("a");
    assert!(!world.engine.is_converged() || world.engine.is_quiescent());
    world.touch("a");
    assert!(!world.engine.is_quiescent(), "after a recovery, events count as work");
}

/// Regression test: the engine never converged if two vertices with `poll` took turns failing.
#[test]
fn polls_do_not_reset_retry_count() {
    let mut world = TestEngine::new();
    world.graph("a@poll/1300,retry/1,delay/400");
    world.fails("a");
    world.pass(400);
    world.fails("a");
    assert_eq!(attempt(&world), None);
    world.pass(900);
    world.fails("a");
    assert_eq!(attempt(&world), None, "a poll schedules no further retry");
    assert!(world.engine.is_quiescent());
}

#[test]
fn lock_limits_runs_and_serves_them_in_order() {
    let mut world = TestEngine::new();
    world.graph("a@sema/x:2 b@sema/x:2 c@sema/x:2 d@sema/x:2 e");
    world.commands();
    assert_eq!(world.states(), "a:running b:running c:pending d:pending e:running");
    world.touch("a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:c", "a queues for the lock behind c and d");
    world.unchanged("b");
    assert_eq!(world.commands(), "run:d");
    world.fails("c");
    assert_eq!(world.commands(), "run:a", "a failed run also releases the lock");
}

#[test]
fn locks_with_different_counts_are_separate() {
    let mut world = TestEngine::new();
    world.graph("a@sema/x b@sema/x:1 c@sema/x");
    assert_eq!(world.states(), "a:running b:running c:pending");
}

#[test]
fn vertex_takes_all_its_locks_at_once_without_overtaking() {
    let mut world = TestEngine::new();
    world.graph("a@sema/x b@sema/y c@sema/x,sema/y d@sema/x");
    world.commands();
    world.unchanged("a");
    assert_eq!(world.commands(), "", "y is not free, and d came after c");
    world.unchanged("b");
    assert_eq!(world.commands(), "run:c");
    world.unchanged("c");
    assert_eq!(world.commands(), "run:d");
}

#[test]
fn waiting_vertices_hold_no_lock() {
    let mut world = TestEngine::new();
    world.graph("a@sema/x,retry/3,delay/5000 b@sema/x c@sema/x,limit/5000/1 d p p>d");
    world.fails("a");
    world.unchanged("b");
    world.unchanged("c");
    assert_eq!(world.commands(), "watch:a watch:b watch:c watch:d watch:p run:a run:p run:b run:c");
}

#[test]
fn removed_vertex_holds_its_lock_until_its_run_ends() {
    let mut world = TestEngine::new();
    world.graph("a@sema/x b@sema/x");
    world.graph("b@sema/x");
    assert_eq!(world.state("b"), State::Pending);
    world.unchanged("a");
    assert_eq!(world.state("b"), State::Running);
}

#[test]
fn run_fails_after_its_timeout_whatever_its_result() {
    let mut world = TestEngine::new();
    world.graph("a@timeout/250 b a>>b");
    world.commands();
    world.pass(249);
    assert_eq!(world.commands(), "");
    world.pass(1);
    assert_eq!(world.commands(), "cancel:a");
    world.pass(1_000);
    world.send(Event::Hurry);
    assert_eq!(world.commands(), "", "the run is already cancelled");
    world.changed("a");
    assert_eq!(
        world.engine.summary().failed[0].error,
        "the run exceeded its `meta.timeout` of 250 ms"
    );
}

#[test]
fn change_of_a_late_run_is_reported_by_the_next_success() {
    let mut world = TestEngine::settled("a@timeout/250 b a>>b");
    world.touch("a");
    world.pass(250);
    world.changed("a");
    world.touch("a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:a cancel:a run:a refresh:b");
}

#[test]
fn removed_vertex_is_cancelled_after_its_timeout() {
    let mut world = TestEngine::new();
    world.graph("a@timeout/250");
    world.graph("");
    world.commands();
    world.pass(250);
    assert_eq!(world.commands(), "cancel:a");
    world.unchanged("a");
    world.pass(1_000);
    assert!(world.engine.is_converged());
}

#[test]
fn changed_value_triggers_its_receiver() {
    let mut world = TestEngine::new();
    world.graph("a b b<a");
    world.sends("a", 1);
    assert_eq!(world.commands(), "watch:a watch:b run:a run:b(1)");
    world.unchanged("b");
    world.touch("a");
    world.sends("a", 1);
    assert_eq!(world.commands(), "run:a", "an unchanged value triggers no run");
    world.touch("a");
    world.sends("a", 2);
    assert_eq!(world.commands(), "run:a run:b(2)");
}

#[test]
fn receiver_runs_even_if_nothing_was_sent() {
    let mut world = TestEngine::new();
    world.graph("a b b<a");
    world.unchanged("a");
    assert_eq!(world.commands(), "watch:a watch:b run:a run:b");
}

#[test]
fn sent_values_survive_graph_changes() {
    let mut world = TestEngine::new();
    world.graph("a b b<a");
    world.sends("a", 1);
    world.unchanged("b");
    world.graph("a b=2 b<a");
    world.unchanged("b");
    world.touch("a");
    world.finish_all();
    assert!(world.commands().ends_with("unwatch:b watch:b run:b(1) run:a"));
    world.graph("a=2 b=2 b<a");
    world.sends("a", 1);
    assert_eq!(world.commands(), "unwatch:a watch:a run:a run:b(1)", "a changed sender runs again");
}

#[test]
fn failed_run_sends_nothing() {
    let mut world = TestEngine::settled("a@timeout/250 b b<a");
    world.touch("a");
    world.pass(250);
    world.sends("a", 1);
    world.touch("a");
    world.unchanged("a");
    assert_eq!(world.commands(), "run:a cancel:a run:a");
}
