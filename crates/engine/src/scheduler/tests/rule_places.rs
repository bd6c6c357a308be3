//! Tests the waits for a collect rule, and the refreshes of resources that it has withdrawn.

use std::sync::Arc;

use super::super::{Event, State};
use super::test_engine::{TestEngine, graph, id};
use crate::graph::{RulePlace, RuleWait};
use quorate_kinds::kind::Origin;

/// Runs a graph in which the collected resource `grant` notifies `reload`.
fn with_grant(world: &mut TestEngine, grant: &str) {
    let mut graph = graph(&format!("{grant} reload grant>>reload"));
    let vertex = Arc::make_mut(graph.vertices.get_mut(&id("grant")).unwrap());
    vertex.origin = Origin::Collected { from: Vec::new(), within: None };
    world.send(Event::Graph(Arc::new(graph)));
}

fn is_reloading(world: &TestEngine) -> bool {
    world.state("reload") == State::Running
        && world.engine.owes_refresh(&id("grant"), &id("reload"))
}

#[test]
fn refresh_outlives_its_collected_sender() {
    let mut world = TestEngine::settled("reload");
    with_grant(&mut world, "grant");
    world.send(Event::Pause);
    world.changed("grant");
    world.graph("reload");
    world.graph("reload other");
    world.send(Event::Resume);
    assert!(is_reloading(&world));
}

#[test]
fn resource_that_leaves_during_its_change_still_notifies() {
    let mut world = TestEngine::settled("reload");
    with_grant(&mut world, "grant");
    world.graph("reload");
    world.changed("grant");
    assert!(is_reloading(&world));
}

#[test]
fn change_of_a_replaced_version_notifies_after_it_leaves() {
    let mut world = TestEngine::settled("reload");
    with_grant(&mut world, "grant");
    with_grant(&mut world, "grant=2");
    world.changed("grant");
    world.graph("reload");
    assert!(is_reloading(&world));
}

#[test]
fn rule_delivers_the_refresh_from_before_a_restart() {
    let mut world = TestEngine::settled("reload");
    world.engine.inherit_refreshes(vec![(id("grant"), id("reload"))]);
    let kinds = vec![id("grant").kind().to_owned()];
    let place = RulePlace { kinds, notifies: vec![id("reload")], ..RulePlace::default() };
    world.engine.place_rules(vec![place]);
    world.send(Event::Due);
    assert!(is_reloading(&world));
}

#[test]
fn wait_for_a_rule_ends_with_the_graph_of_its_result() {
    let mut world = TestEngine::new();
    let wait = Some(RuleWait { min: None, resources: [id("init")].into() });
    world.engine.place_rules(vec![RulePlace { wait, ..RulePlace::default() }]);
    world.graph("init other start init>start");
    world.finish_all();
    world.pass(2_000);
    assert_eq!((world.state("other"), world.engine.awaiting_rules()), (State::Ok, 2));
    assert!(world.engine.is_quiescent() && !world.engine.is_converged());

    world.engine.place_rules(vec![RulePlace::default()]);
    world.graph("init list other start list>init init>start");
    assert_eq!(world.state("init"), State::Pending);
    world.finish_all();
    assert_eq!((world.state("start"), world.engine.awaiting_rules()), (State::Ok, 0));
}

#[test]
fn graph_does_not_affect_an_unrelated_running_command() {
    let mut world = TestEngine::settled("backup list reload list>>reload list>backup");
    world.touch("backup");
    world.graph("backup list=2 reload list>>reload list>backup");
    assert!(world.engine.affected_by_graph().eq([&id("list"), &id("reload")]));
}
