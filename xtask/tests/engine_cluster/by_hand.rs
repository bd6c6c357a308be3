//! `up --example` starts a cluster on which a reader can follow the steps of an example.

use super::{Named, need_engine};

#[test]
#[ignore = "needs a container engine"]
fn engine_example_starts_with_its_files() {
    need_engine();
    let demo = Named::new("follow");
    let plan = demo.expect(0, &["up", "--example", "standalone", "--plan"]);
    let file = "examples/standalone/site.yaml to /root/site.yaml of h1";
    assert!(plan.ends_with(&format!("would copy {file}\n")), "{plan}");
    let text = demo.expect(0, &["up", "--example", "standalone"]);
    let wanted = format!("copied    {file}\nfollow    book/src/standalone.md\n");
    assert!(text.contains(&wanted) && text.contains(" shell h1\nwatch "), "{text}");
    demo.expect(0, &["exec", "h1", "--", "cd; quorate check site.yaml"]);
    let text = demo.expect(1, &["exec", "h1", "--", "quorate status"]);
    assert!(text.contains("no agent is running on this host"), "{text}");
    let text = demo.expect(1, &["exec", "h1", "--", "quorate view"]);
    assert!(text.contains("logged in to no cluster") && !text.contains("quorate run"), "{text}");

    assert!(demo.expect(0, &["status"]).contains("  no agent  "));
    assert!(demo.expect(0, &["status", "--nodes-only"]).contains("  running  "));
    assert_eq!(demo.expect(0, &["-q", "up", "--nodes", "1", "--no-agents"]), "");
    demo.expect(0, &["exec", "h1", "--", "echo mine >/root/site.yaml"]);
    let text = demo.expect(0, &["up", "--example", "standalone"]);
    let kept =
        "kept      the nodes' other data; to start fresh, first run: cargo xtask cluster --name ";
    assert!(text.starts_with("unchanged") && text.contains(kept), "{text}");
    demo.expect(0, &["exec", "h1", "--", "cd; quorate check site.yaml"]);
    links(&demo);
    demo.expect(0, &["pause", "h1"]);
    assert!(demo.expect(1, &["status", "--nodes-only"]).contains("degraded: h1 paused\n"));
    let text = demo.expect(4, &["up", "--example", "nowhere"]);
    assert!(text.contains("no example nowhere; choose one of backends, "), "{text}");
}

/// Checks that the Dockerfile creates the same busybox links as the toolkit's image. Building the
/// Dockerfile needs a registry, so the test runs only the command that creates the links.
fn links(demo: &Named) {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../compose/Dockerfile");
    let text = std::fs::read_to_string(file).unwrap();
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("RUN "));
    let line = lines.find(|line| line.contains("--install")).unwrap();
    let before = demo.expect(0, &["exec", "h1", "--", "ls /bin"]);
    assert!(before.lines().count() > 100, "{before}");
    let remove = "busybox find /bin -type l -exec busybox rm {} +; busybox ls /bin";
    let script = format!("{remove}; {line}; busybox ls /bin");
    assert_eq!(demo.expect(0, &["exec", "h1", "--", &script]), format!("busybox\n{before}"));
}
