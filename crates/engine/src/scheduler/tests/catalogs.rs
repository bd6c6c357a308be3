//! Tests the order in which the vertices of Puppet's catalog run.

use std::sync::Arc;

use crate::graph::catalog::tests::{catalog, splice};
use crate::scheduler::{Command, Engine, Event, Options, Timestamp};
use quorate_kinds::kind::Outcome;

/// Returns the commands that run. A watch is only armed when nothing else can happen, last first.
fn runs(engine: &mut Engine, commands: &[&str]) -> Vec<String> {
    let resources: Vec<_> = commands.iter().map(|name| (*name, serde_json::json!({}))).collect();
    let program = splice(&[], &[]).with(&catalog(&resources)).unwrap();
    let graph = crate::graph::compile(&program, &[]).unwrap().graph;
    let mut events = vec![Event::Graph(Arc::new(graph))];
    let mut ran = Vec::new();
    while let Some(event) = events.pop() {
        for command in engine.step(Timestamp(std::time::Duration::ZERO), event) {
            match command {
                Command::Watch(vertex) => events.push(Event::Watching { vertex, error: None }),
                Command::Run { vertex, run, .. } => {
                    ran.push(vertex.resource.name().to_owned());
                    let result = Ok(Outcome::Unchanged);
                    events.push(Event::Finished { vertex, run, result, sent: Default::default() });
                }
                _ => {}
            }
        }
    }
    ran.retain(|name| commands.contains(&name.as_str()));
    ran
}

#[test]
fn catalog_keeps_its_order_and_repeats_no_equal_resource() {
    let mut engine = Engine::new(Options { converged_after: None });
    assert_eq!(runs(&mut engine, &["B", "A", "Z"]), ["B", "A", "Z"]);
    assert_eq!(runs(&mut engine, &["M", "Z", "B", "N", "A", "L"]), ["M", "N", "L"]);
}
