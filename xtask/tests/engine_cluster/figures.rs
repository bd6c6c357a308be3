//! Checks that toolkit commands finish within time limits. The limits are meant for an otherwise
//! idle machine with two processors. Set `QUORATE_QUIET=1` on such a machine. Without this
//! variable, the limits are doubled.

use std::process::Command;

use serde_json::Value;

use super::{Named, ask, need_engine, within};

/// Whether nothing else runs on this machine.
fn quiet() -> bool {
    std::env::var("QUORATE_QUIET").is_ok_and(|value| value == "1")
}

/// Runs `work`, prints its duration and checks it against the limit.
fn bounded<T>(what: &str, seconds: f64, work: impl FnOnce() -> T) -> T {
    within(what, if quiet() { seconds } else { 2.0 * seconds }, work)
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_clusters_of_each_size_come_up_and_go_in_time() {
    need_engine();
    let demo = Named::new("size");
    demo.expect(0, &["up", "--nodes", "1", "--no-wait"]);
    demo.expect(0, &["down"]);
    let sizes = [("3", 5.0, 2.0), ("10", 10.0, 3.0), ("30", 25.0, 6.0)];
    // Thirty nodes take almost a minute. Test that size only if `QUORATE_QUIET=1` says that the
    // machine is otherwise idle.
    for (nodes, seconds, gone) in &sizes[..if quiet() { 3 } else { 2 }] {
        let up = ["up", "--nodes", nodes, "--voters", "3", "--wait", "90s"];
        let text = bounded(&format!("{nodes} nodes up"), *seconds, || demo.expect(0, &up));
        assert!(text.contains("3 of 3 voters, leader h"), "{text}");
        let text = bounded(&format!("{nodes} nodes again"), 1.0, || demo.expect(0, &up));
        assert_eq!(text, format!("unchanged  {nodes} nodes with the same image and options\n"));
        bounded(&format!("{nodes} nodes down"), *gone, || demo.expect(0, &["down"]));
        assert_eq!(demo.left(), Vec::<String>::new());
    }
}

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_snapshot_is_saved_in_time() {
    need_engine();
    let demo = Named::new("saved");
    demo.expect(0, &["up", "--wait", "60s"]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("demo.db");
    bounded("snapshot save", 1.0, || {
        demo.expect(0, &["snapshot", "save", file.to_str().unwrap()]);
    });
    assert!(file.metadata().unwrap().len() < 5_000_000);
}

/// Builds a node image that contains the binary `agent`. Returns the image's tag.
fn build(agent: &std::path::Path) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    let output = command.args(["image", "build", "--agent"]).arg(agent).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split_whitespace().nth(1).unwrap().to_owned()
}

/// An image's id and its layers, the lowest first.
fn image(tag: &str) -> (String, Vec<Value>) {
    let (status, seen) = ask("GET", &format!("/images/{tag}/json"), &Value::Null).unwrap();
    assert_eq!(status, 200, "{tag}");
    (seen["Id"].as_str().unwrap().to_owned(), seen["RootFS"]["Layers"].as_array().unwrap().clone())
}

/// The size of an image's archive. The sizes that an engine reports depend on its image store,
/// which may keep each layer both packed and unpacked.
fn exported_bytes(id: &str) -> u64 {
    let connection = super::send("GET", &format!("/images/{id}/get"), &Value::Null).unwrap();
    let mut response = lab::http::Response::read(connection).unwrap();
    assert_eq!(response.status(), Some(200));
    std::io::copy(&mut response.body, &mut std::io::sink()).unwrap()
}

/// Removes an image with all of its tags.
fn forget(id: &str) {
    let path = format!("/images/{id}?force=1");
    assert_eq!(ask("DELETE", &path, &Value::Null).unwrap().0, 200);
}

// tier: alone
#[test]
#[ignore = "needs a container engine"]
fn engine_image_is_small_and_reproducible() {
    need_engine();
    // Run `up` first, so that the measurements below do not include building the agent or locating
    // the image's other programs, such as etcd.
    let demo = Named::new("image");
    demo.expect(0, &["up", "--no-wait", "--nodes", "1"]);
    let (_, seen) =
        ask("GET", &format!("/containers/quorate-{}-h1/json", demo.name), &Value::Null).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let agent = folder.path().join("quorate");
    let back = folder.path().to_str().unwrap();
    demo.expect(0, &["cp", "h1:/usr/bin/quorate", back]);
    demo.expect(0, &["down"]);
    let (first, first_layers) = image(seen["Image"].as_str().unwrap());
    let size = exported_bytes(&first);
    eprintln!("image {:.1} MB", size as f64 / 1e6);
    let mut bytes = std::fs::read(&agent).unwrap();
    let rest = size - bytes.len() as u64;
    assert!(rest < 45_000_000, "{rest} bytes besides the agent");

    // Bytes 12 to 15 of an ELF file are padding, so changing them is harmless.
    bytes[12..16].copy_from_slice(&std::process::id().to_le_bytes());
    std::fs::write(&agent, &bytes).unwrap();
    let tag = bounded("image build, cold", 2.0, || build(&agent));
    let (changed, layers) = image(&tag);
    assert_eq!(layers.len(), 2);
    assert_eq!(layers[0], first_layers[0], "a changed agent costs only its own layer");
    assert_ne!(changed, first);
    assert_eq!(bounded("image build, present", 0.3, || build(&agent)), tag);
    forget(&changed);
    assert_eq!(build(&agent), tag);
    assert_eq!(image(&tag).0, changed, "the same inputs give the same image");

    // The toolkit keeps only the two newest unused images.
    let newer = [1, 2].map(|padding| {
        bytes[11] = padding;
        std::fs::write(&agent, &bytes).unwrap();
        build(&agent)
    });
    assert_eq!(ask("GET", &format!("/images/{changed}/json"), &Value::Null).unwrap().0, 404);
    for tag in newer {
        forget(&image(&tag).0);
    }
}
