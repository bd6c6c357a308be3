//! Tests power failures of nodes and a restart of the container engine. Unaffected nodes keep
//! running, and each failed node comes back with the same name, address and member id.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::faults::{PUT, until};
use super::{Named, engine_there};

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

#[test]
fn engine_cluster_accepts_writes_while_a_node_is_dead() {
    if !engine_there("kill and start") {
        return;
    }
    let demo = Named::new("power");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    for (victim, other) in [("h1", "h2"), ("h2", "h3"), ("h3", "h1")] {
        demo.expect(0, &["kill", victim]);
        let killed = Instant::now();
        let put = format!("{PUT} without {victim}");
        until(&demo, 0, Duration::from_secs(5), &["exec", other, "--", &put]);
        let wrote = killed.elapsed();
        demo.expect(0, &["start", victim]);
        let started = Instant::now();
        until(&demo, 0, Duration::from_secs(10), &["status"]);
        eprintln!(
            "{victim}: written after {:.1} s, healthy after {:.1} s",
            wrote.as_secs_f64(),
            started.elapsed().as_secs_f64()
        );
    }
}

/// The name, address and member id of each node. Waits until every node reports its member id.
fn who(demo: &Named) -> Vec<[String; 3]> {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let text = demo.expect(0, &["status", "--json"]);
        let status: Value = serde_json::from_str(&text).unwrap();
        let nodes = status["nodes"].as_array().unwrap();
        if let Some(all) = nodes.iter().map(member).collect() {
            return all;
        }
        assert!(Instant::now() < deadline, "{status:#}");
    }
}

/// The name, address and member id of a node. `None` until its agent knows the members.
fn member(node: &Value) -> Option<[String; 3]> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let members = node["agent"]["cluster"]["members"].as_array()?;
    let own = members.iter().find(|member| member["host"] == node["name"])?;
    Some([text(&node["name"]), text(&node["address"]), text(&own["id"])])
}

/// Checks that each node keeps its name, address, member id and data after an outage. The closure
/// `outage` must stop all nodes at the same time.
fn comes_back(demo: &Named, outage: impl FnOnce()) {
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    demo.expect(0, &["exec", "h1", "--", &format!("{PUT} kept yes")]);
    let before = who(demo);
    assert!(before.iter().all(|[_, _, id]| id.len() == 16), "{before:?}");
    outage();
    demo.expect(1, &["status"]);
    demo.expect(0, &["start", "--all"]);
    until(demo, 0, Duration::from_secs(30), &["status"]);
    assert_eq!(who(demo), before);
    let get = "ETCDCTL_API=3 etcdctl --endpoints http://$(hostname):2379 get kept";
    for host in HOSTS {
        assert_eq!(demo.expect(0, &["exec", host, "--", get]), "kept\nyes\n");
    }
}

#[test]
fn engine_cluster_returns_after_a_power_cut() {
    if !engine_there("start --all") {
        return;
    }
    let demo = Named::new("outage");
    comes_back(&demo, || {
        demo.expect(0, &["kill", "--all"]);
    });
}

/// This test stops every container of the machine. It runs only if `QUORATE_RESTART_ENGINE` is set
/// to a command that restarts the container engine.
#[test]
fn engine_a_cluster_outlives_the_engine() {
    let Ok(command) = std::env::var("QUORATE_RESTART_ENGINE") else {
        eprintln!("skipped: QUORATE_RESTART_ENGINE names no command that restarts the engine");
        return;
    };
    let demo = Named::new("engine");
    comes_back(&demo, || {
        let done = Command::new("sh").args(["-c", &command]).status().unwrap();
        assert!(done.success(), "{command}: {done}");
        let start = Instant::now();
        while !engine_answers() {
            assert!(start.elapsed() < Duration::from_secs(30), "the engine does not come back");
        }
    });
}

fn engine_answers() -> bool {
    super::ask("GET", "/version", &Value::Null).is_ok_and(|(status, _)| status == 200)
}
