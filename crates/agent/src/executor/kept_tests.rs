//! Tests what a resource remembers when a new graph replaces the running one.

use crate::test_run::context;
use quorate_base::ident::ResourceId;
use quorate_engine::graph::{Graph, compile};
use quorate_kinds::kind::{Context, Outcome};

/// Runs the `msg`, `password` and `exec` resources of the graph. Returns whether each resource
/// still had state from an earlier run.
async fn remember_runs(graph: &Graph) -> [bool; 3] {
    let resource = |kind: &str| graph.vertices[&ResourceId::new(kind, "x")].resource.clone();
    let (cx, refresh) = (context(), Context { refresh: true, ..context() });
    let [message, password] = [resource("msg").run(&cx).await, resource("password").run(&cx).await];
    cx.outbox.take();
    // Find out whether the `exec` resource remembers an earlier run of its command. Run the
    // resource without a refresh, so that `refreshonly` skips the command. A resource that has
    // forgotten the earlier run sends its default value for `stdout`. The variable `fallback` is
    // true in that case.
    let command = resource("exec");
    command.run(&cx).await.unwrap();
    let fallback = cx.outbox.take().contains_key("stdout");
    command.run(&refresh).await.unwrap();
    [message == Ok(Outcome::Unchanged), password == Ok(Outcome::Unchanged), !fallback]
}

#[tokio::test]
async fn only_kept_vertices_remember_earlier_runs() {
    let text = r#"{graph: g, resources: {
        msg: [{name: x, body: hello}],
        password: [{name: x, saved: false}],
        exec: [{name: x, cmd: "true", refreshonly: true, send_stdout: none}],
    }}"#;
    let program = quorate_site::yaml::parse(text).0.unwrap();
    let graph = || compile(&program, &[]).unwrap().graph;
    let first = graph();
    assert_eq!(remember_runs(&first).await, [false; 3], "at the start");
    assert_eq!(remember_runs(&first).await, [true; 3], "after a run");
    let mut kept = graph();
    kept.reuse_unchanged_vertices(&first);
    assert_eq!(remember_runs(&kept).await, [true; 3], "kept over a swap");
    assert_eq!(remember_runs(&graph()).await, [false; 3], "new in a graph");
}
