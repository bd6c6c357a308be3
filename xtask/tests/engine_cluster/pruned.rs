//! Another program, such as `docker rm` or `docker network prune`, removes a part of a cluster.

use serde_json::Value;

use super::{Named, ask, is_podman, need_engine, skip};

fn remove(path: &str) {
    let (status, answer) = ask("DELETE", path, &Value::Null).unwrap();
    assert!(status < 300, "{path}: {answer}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_status_names_a_node_whose_container_is_gone() {
    need_engine();
    let demo = Named::new("lost");
    demo.expect(0, &["up", "--nodes", "2", "--no-agents"]);
    demo.expect(0, &["node", "add", "h4"]);
    demo.expect(0, &["node", "rm", "h2"]);
    demo.expect(0, &["status"]);

    remove(&format!("/containers/quorate-{}-h4?force=1", demo.name));
    let said = demo.expect(1, &["status"]);
    assert!(said.contains("node add h4") && said.contains("degraded: h4 gone"), "{said}");
    demo.expect(0, &["node", "rm", "h4"]);
    demo.expect(0, &["status"]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_up_and_start_repair_a_pruned_network() {
    need_engine();
    if is_podman() {
        return skip::always("one test needs Docker: Podman keeps the network of stopped nodes");
    }
    let demo = Named::new("pruned");
    let up = ["up", "--nodes", "2", "--no-agents"];
    demo.expect(0, &up);
    let before = demo.expect(0, &["status"]);

    for repair in [&up[..], &["start", "--all"]] {
        demo.expect(0, &["stop", "--all"]);
        remove(&format!("/networks/quorate-{}", demo.name));
        assert!(demo.expect(0, repair).contains("repaired"));
        assert_eq!(demo.expect(0, &["status"]), before);
        demo.expect(0, &["exec", "h1", "--", "nslookup -type=a h2. | grep '\\.12$'"]);
    }
}
