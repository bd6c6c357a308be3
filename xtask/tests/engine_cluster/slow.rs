//! Tests that the toolkit tells a slow node from a broken one.

use serde_json::Value;

use super::{Named, need_engine};

#[test]
#[ignore = "needs a container engine"]
fn engine_status_waits_for_a_node_that_starts_programs_slowly() {
    need_engine();
    let demo = Named::new("slow");
    demo.expect(0, &["up", "--nodes", "1", "--wait", "2m"]);
    let slow_down = r#"mkdir -p /usr/sbin; cd /usr/sbin
        printf '#!/bin/sh\nsleep 4; exec /usr/bin/quorate "$@"' >quorate; chmod +x quorate"#;
    demo.expect(0, &["exec", "h1", "--", slow_down]);

    let status: Value = serde_json::from_str(&demo.expect(0, &["status", "--json"])).unwrap();
    assert_eq!(status["healthy"], true);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_long_wait_ends_when_the_first_node_fails() {
    need_engine();
    let demo = Named::new("founder");
    let text = demo.expect(6, &["up", "--nodes", "2", "--wait", "1h", "--agent", "/bin/false"]);
    assert!(text.contains("-h1 exited with code 1: it printed nothing"), "{text}");
    assert_eq!(demo.left(), [""; 0]);
}

#[test]
#[ignore = "needs a container engine"]
fn engine_failed_up_keeps_no_node_that_waits_for_a_token() {
    need_engine();
    let demo = Named::new("tokenless");
    let up = ["up", "--nodes", "2", "--voters", "1", "--keep-on-failure", "--agent", "/bin/false"];
    demo.expect(6, &up);
    let left = demo.left().join(" ");
    assert!(left.contains("-h1") && !left.contains("-h2"), "{left}");
}
