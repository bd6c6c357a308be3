//! Runs the test of the collected files of `cargo xtask chaos`. It needs no containers.

use std::process::Command;

use serde_json::{Value, json};

/// The faults of the seed below. A stalled leader comes with the loss of all leases.
const KINDS: [&str; 4] = ["stall-leader", "restart-in-outage", "fail-together", "lose-state"];

// tier: long
#[test]
#[ignore = "needs etcd of bookworm"]
fn collected_files_are_right_at_every_moment() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["chaos", "--seeds", "5", "--for", "45s", "--kinds", &KINDS.join(",")]);
    let output = command.arg("--history").arg(&file).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));

    let line: Value = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    assert!(KINDS.iter().all(|kind| line["faults"][kind] == 1), "{line}");
    assert!(line["files"]["versions"].as_u64() > Some(0), "{line}");
    assert!(line["files"]["reloads"].as_u64() > Some(0), "{line}");
    assert_eq!(line["files"]["findings"], json!({}));
}

#[test]
#[ignore = "needs etcd of bookworm"]
fn services_load_the_right_lists_after_edits() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["chaos", "--seeds", "1", "--nodes", "4", "--for", "20s"]);
    command.args(["--kinds", "rename-rule,rollout", "--history"]).arg(&file);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));

    let line: Value = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    assert!(line["faults"]["rename-rule"] == 1 && line["faults"]["rollout"] == 1, "{line}");
    assert!(line["files"]["reloads"].as_u64() > Some(0), "{line}");
}
