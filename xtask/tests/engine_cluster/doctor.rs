//! Tests that `doctor` judges an engine by what it does.

use std::process::{Command, Stdio};

use serde_json::Value;

use super::wire::Proxy;
use super::{Named, ask_text, need_engine};

/// Runs `doctor`, and checks that it leaves nothing. Returns its exit code and the names of the
/// findings that are not fine.
fn doctor(proxy: &Proxy) -> (Option<i32>, Vec<String>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.args(["doctor", "--json"]).env("DOCKER_HOST", proxy.host());
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    let cluster = Named::docker(format!("doctor-{}", child.id()));
    let output = child.wait_with_output().unwrap();

    assert_eq!(cluster.left(), [""; 0]);
    let (_, images) = ask_text("GET", "/images/json", &Value::Null).unwrap();
    assert!(!images.contains(&cluster.name), "{images}");

    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    println!("{report:#}");
    let problems = report["findings"].as_array().unwrap().iter().filter(|it| it["fine"] == false);
    (output.status.code(), problems.map(|it| it["what"].as_str().unwrap().to_owned()).collect())
}

// tier: smoke
#[test]
#[ignore = "needs a container engine"]
fn engine_doctor_tries_nodes_and_leaves_nothing() {
    need_engine();
    let (code, problems) = doctor(&Proxy::new());
    assert_eq!(code, Some(0));
    assert!(!problems.contains(&"debian".to_owned()), "{problems:?}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_doctor_rejects_an_engine_that_cannot_run_nodes() {
    need_engine();
    let (code, problems) = doctor(&Proxy::refusing(b"POST /networks/create"));
    assert_eq!(code, Some(3));
    assert_eq!(problems[..2], ["nodes", "debian"]);
}
