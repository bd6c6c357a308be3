//! Tests power failures of nodes and a restart of the container engine. Unaffected nodes keep
//! running, and each failed node comes back with the same name, address and member id.

use std::process::Command;

use serde_json::Value;

use super::faults::PUT;
use super::{Named, eventually, need_engine, skip, wait_for, within};

const HOSTS: [&str; 3] = ["h1", "h2", "h3"];

/// The name, address and member id of each node. Waits until every node reports its member id.
fn who(demo: &Named) -> Vec<[String; 3]> {
    eventually(|| {
        let text = demo.expect(0, &["status", "--json"]);
        let status: Value = serde_json::from_str(&text).unwrap();
        status["nodes"].as_array().unwrap().iter().map(member).collect::<Option<_>>().ok_or(text)
    })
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
    demo.until(&["status"]);
    assert_eq!(who(demo), before);
    let get = "ETCDCTL_API=3 etcdctl --endpoints http://$(hostname):2379 get kept";
    for host in HOSTS {
        assert_eq!(demo.expect(0, &["exec", host, "--", get]), "kept\nyes\n");
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_cluster_returns_after_a_power_cut() {
    need_engine();
    let demo = Named::new("outage");
    comes_back(&demo, || {
        demo.expect(0, &["kill", "--all"]);
    });
}

/// This test stops every container of the machine. It runs only if `QUORATE_RESTART_ENGINE` is set
/// to a command that restarts the container engine.
#[test]
#[ignore = "needs a container engine"]
fn engine_a_cluster_outlives_the_engine() {
    let Ok(command) = std::env::var("QUORATE_RESTART_ENGINE") else {
        return skip::always("one test restarts the engine, and needs QUORATE_RESTART_ENGINE");
    };
    let demo = Named::new("engine");
    comes_back(&demo, || {
        let done = Command::new("sh").args(["-c", &command]).status().unwrap();
        assert!(done.success(), "{command}: {done}");
        wait_for("the engine comes back", engine_answers);
    });
}

fn engine_answers() -> bool {
    super::ask("GET", "/version", &Value::Null).is_ok_and(|(status, _)| status == 200)
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "needs a container engine"]
    fn engine_cluster_accepts_writes_while_a_node_is_dead() {
        need_engine();
        let demo = Named::new("power");
        demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
        for (victim, other) in [("h1", "h2"), ("h2", "h3"), ("h3", "h1")] {
            demo.expect(0, &["kill", victim]);
            let put = format!("{PUT} without {victim}");
            within("a write", 5.0, || demo.until(&["exec", other, "--", &put]));
            demo.expect(0, &["start", victim]);
            within("a healthy cluster", 10.0, || demo.until(&["status"]));
        }
    }
}
