//! Nodes are added and removed while the cluster runs.

use serde_json::Value;

use super::{Named, need_engine, rounds};

fn hosts(demo: &Named, role: &str) -> Vec<String> {
    let text = demo.run(&["status", "--json"]).stdout;
    let status: Value = serde_json::from_slice(&text).unwrap();
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let of = nodes.filter(|node| node["role"] == role);
    of.filter_map(|node| node["name"].as_str().map(str::to_owned)).collect()
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_added_node_replaces_a_leaving_voter() {
    need_engine();
    let demo = Named::new("node");
    demo.expect(0, &["up", "--insecure", "--wait", "60s"]);
    let ctl = "ETCDCTL_API=3 etcdctl --endpoints http://h3:2379";
    demo.expect(0, &["exec", "h3", "--", &format!("{ctl} put kept yes")]);
    let before = demo.left();

    assert!(demo.expect(0, &["node", "add", "--plan"]).contains("would create container quorate-"));
    let text = demo.expect(0, &["node", "add", "--wait", "60s"]);
    assert!(text.ends_with("added     h4\n"), "{text}");
    assert_eq!(demo.expect(0, &["node", "add", "h4"]), "unchanged  h4 already exists\n");
    assert_eq!(hosts(&demo, "volunteer"), ["h4"]);

    demo.expect(0, &["partition", "h2", "--from", "h4"]);
    let text = demo.expect(0, &["node", "rm", "h2", "--wait", "60s"]);
    assert!(text.starts_with("removed   h2\n"), "{text}");
    assert_eq!(demo.expect(0, &["faults"]), "no faults\n");
    demo.until(&["status"]);
    assert_eq!(hosts(&demo, "voter"), ["h1", "h3", "h4"]);
    assert_eq!(demo.expect(0, &["node", "rm", "h2"]), "unchanged  there is no h2\n");

    demo.expect(0, &["kill", "h4"]);
    let text = demo.expect(5, &["node", "rm", "h4"]);
    assert!(text.contains("h4 is not running, so it cannot leave"), "{text}");
    demo.expect(0, &["start", "h4"]);
    demo.expect(0, &["node", "add", "--wait", "60s"]);
    demo.until(&["status"]);
    assert_eq!(hosts(&demo, "volunteer"), ["h2"]);
    demo.expect(0, &["node", "rm", "h4", "--wait", "60s"]);
    demo.until(&["status"]);
    assert_eq!(hosts(&demo, "voter"), ["h1", "h2", "h3"]);
    for _ in 1..rounds(crate::scaled(1, 2)) {
        demo.expect(0, &["node", "add", "--wait", "60s"]);
        demo.expect(0, &["node", "rm", "h4", "--wait", "60s"]);
        demo.until(&["status"]);
        assert_eq!(hosts(&demo, "voter"), ["h1", "h2", "h3"]);
    }
    assert_eq!(demo.expect(0, &["exec", "h3", "--", &format!("{ctl} get kept")]), "kept\nyes\n");
    let sorted = |mut names: Vec<String>| {
        // The marker gets a suffix when the nodes change.
        for name in &mut names {
            name.truncate(name.find('.').unwrap_or(name.len()));
        }
        names.sort();
        names
    };
    assert_eq!(sorted(demo.left()), sorted(before));
}

#[test]
#[ignore = "needs a container engine"]
fn engine_status_reports_nodes_out_of_memory() {
    need_engine();
    let demo = Named::new("memory");
    let up = demo.run(&["up", "--nodes", "1", "--memory", "250m", "--wait", "60s"]);
    assert!(up.status.success(), "{up:?}");
    let read = "cd /sys/fs/cgroup; cat memory.max memory/memory.limit_in_bytes 2>/dev/null; true";
    let limit = demo.expect(0, &["exec", "h1", "--", read]);
    if limit.is_empty() {
        let note = String::from_utf8_lossy(&up.stderr);
        assert!(note.contains("note: nodes have no limit on memory"), "{note}");
        drop(demo);
        return lab::skip::always("one test needs an engine that can limit memory");
    }
    assert_eq!(limit, format!("{}\n", 250 << 20));

    // Exhaust the node's 250 MB of memory by sorting a 300 MB line.
    let much = "head -c 300000000 /dev/zero | tr '\\0' x | sort";
    let text = demo.expect(137, &["exec", "h1", "--timeout", "120s", "--", much]);
    assert!(!text.contains("xxx"), "it was not killed");
    // The lack of memory may have stalled the node.
    let status: Value = serde_json::from_str(&demo.until(&["status", "--json"])).unwrap();
    assert_eq!(status["nodes"][0]["out_of_memory"], true, "{status:#}");
    assert!(demo.until(&["status"]).contains("  ran out of memory\n"));
}

// tier: repeat with QUORATE_LONG=1
#[test]
#[ignore = "needs a container engine"]
fn engine_a_cluster_shrinks_to_one_node_that_can_not_be_removed() {
    need_engine();
    let demo = Named::new("shrink");
    let hosts_before = &["h1", "h2", "h3"][..crate::scaled(2, 3)];
    demo.expect(0, &["up", "--nodes", &hosts_before.len().to_string(), "--wait", "60s"]);
    let (last, others) = hosts_before.split_last().unwrap();
    for (index, host) in others.iter().enumerate() {
        demo.expect(0, &["node", "rm", host, "--wait", "60s"]);
        demo.until(&["status"]);
        assert_eq!(hosts(&demo, "voter"), hosts_before[index + 1..]);
    }
    let text = demo.expect(5, &["node", "rm", last, "--force"]);
    let advice = format!("{last} is the only node. Remove the whole cluster instead:");
    assert!(text.contains(&advice), "{text}");
    assert!(text.contains("cargo xtask cluster --name "), "{text}");
}
