//! Tests `cargo xtask chaos`, which injects a schedule of faults while clients write.

use std::process::Command;

use serde_json::Value;

use super::need_engine;

// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_cluster_recovers_from_a_schedule_of_faults() {
    need_engine();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let chaos = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        command.args(["chaos", "--only", "store", "--seeds", "2", "--for", "15s"]);
        command.arg("--history").arg(&file);
        let output = command.args(more).env("QUORATE_SPEED_LIMITS", "off").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{text}{said}");
        text
    };
    let text = chaos(&[]);
    assert!(text.ends_with("1 of 1 schedules recovered without lost writes\n"), "{text}");
    let line: Value = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    assert_eq!((&line["seed"], &line["fine"]), (&2.into(), &true.into()), "{line}");
    assert!(line["writes"].as_u64() > Some(0), "{line}");
    assert!(!line["schedule"].as_str().unwrap_or_default().is_empty(), "{line}");
    // `--resume` does not repeat a finished schedule. It writes the report from the stored result.
    let page = folder.path().join("page.md");
    let text = chaos(&["--resume", "--report", page.to_str().unwrap()]);
    assert!(text.starts_with("1 of 1 schedules have already run; "), "{text}");
    assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 1);
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("**1 of 1 schedules passed all checks.**"), "{page}");
}

/// With random seed 17, `chaos` kills all nodes after 3 s and then sends five deploy or rollback
/// requests. There is no quorum, so each request waits 10 s for the store. These waits must not
/// delay the restart of the killed nodes.
// tier: long
#[test]
#[ignore = "needs a container engine"]
fn engine_requests_without_a_quorum_do_not_delay_the_repair() {
    need_engine();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history");
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["chaos", "--tls", "--seeds", "17", "--for", "20s", "--history"]).arg(&file);
    let output = command.env("QUORATE_SPEED_LIMITS", "off").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let line: Value = serde_json::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
    assert!(line["gap_ms"].as_u64().is_some_and(|gap| gap < 50_000), "{line}");
}

#[test]
fn a_seed_has_the_same_schedule_each_time() {
    let plan = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
        command.args(["chaos", "--plan", "--seeds", "5..6"]).output().unwrap()
    };
    let text = String::from_utf8_lossy(&plan().stdout).into_owned();
    assert_eq!(text, String::from_utf8_lossy(&plan().stdout));
    assert!(text.starts_with("seed 5: ") && text.contains("\nseed 6: "), "{text}");
}
