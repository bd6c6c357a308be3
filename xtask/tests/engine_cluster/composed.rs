//! Tests that Docker Compose accepts the generated Compose files and can start their clusters.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use super::{need_engine, skip};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("compose")
}

/// Returns the command that runs Docker Compose on this machine, if there is one.
fn compose() -> Option<Vec<&'static str>> {
    let forms = [vec!["docker-compose"], vec!["docker", "compose"]];
    let there = |form: &Vec<&str>| {
        let mut command = Command::new(form[0]);
        command.args(&form[1..]).arg("version").output().is_ok_and(|done| done.status.success())
    };
    forms.into_iter().find(there)
}

fn run(form: &[&str], project: &str, file: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(form[0]);
    command.args(&form[1..]).args(["-p", project, "-f", file]).args(arguments);
    command.current_dir(folder()).output().unwrap()
}

/// Whether all three nodes report good health before the time limit expires.
fn all_healthy(start: Instant) -> bool {
    let filter = "%7B%22health%22%3A%5B%22healthy%22%5D%2C%22label%22%3A%5B%22com.docker.compose.\
        project%3Dquorate-test%22%5D%7D";
    let path = format!("/containers/json?filters={filter}");
    while start.elapsed() < super::DEADLINE {
        // Podman leaves the checks to timers of systemd, which may be missing. Docker has no such
        // request.
        for node in ["h1", "h2", "h3"] {
            let check = format!("/v4.0.0/libpod/containers/quorate-test-{node}-1/healthcheck");
            super::ask("GET", &check, &serde_json::Value::Null).unwrap();
        }
        let (_, seen) = super::ask("GET", &path, &serde_json::Value::Null).unwrap();
        if seen.as_array().is_some_and(|all| all.len() == 3) {
            return true;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    false
}

mod timing {
    use super::*;

    // tier: alone
    #[test]
    #[ignore = "needs a container engine"]
    fn engine_compose_takes_the_files_and_three_nodes_get_healthy() {
        need_engine();
        let Some(form) = compose() else {
            return skip::unless_ci("one test needs Docker Compose");
        };
        let files = std::fs::read_dir(folder()).unwrap().flatten();
        let files = files.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let files: Vec<String> = files.filter(|name| name.ends_with(".yaml")).collect();
        assert!(files.len() >= 2, "{files:?}");
        for file in &files {
            let checked = run(&form, "quorate-test", file, &["config", "-q"]);
            assert!(
                checked.status.success()
                    && !String::from_utf8_lossy(&checked.stderr).contains("obsolete"),
                "{file}: {checked:?}"
            );
        }
        // The Compose files must get the image from the last `image build`. That must hold even if
        // the engine already has this image, and has loaded another image since.
        for options in [&[][..], &["--agent", "/bin/false"], &[]] {
            let mut image = Command::new(env!("CARGO_BIN_EXE_xtask"));
            let built = image.args(["image", "build"]).args(options).output().unwrap();
            assert!(built.status.success(), "{built:?}");
        }
        let start = Instant::now();
        let up = run(&form, "quorate-test", "3-node.yaml", &["up", "-d"]);
        let healthy = up.status.success() && all_healthy(start);
        let took = start.elapsed();
        let listed = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["cluster", "ls"]).output();
        let [states, logs] = [&["ps"][..], &["logs", "--no-color", "--tail=20"]].map(|arguments| {
            let output = run(&form, "quorate-test", "3-node.yaml", arguments);
            String::from_utf8_lossy(&output.stdout).into_owned()
        });
        let down = run(&form, "quorate-test", "3-node.yaml", &["down", "-v"]);
        assert!(healthy, "{up:?}\n{states}\n{logs}");
        crate::engine_cluster::assert_within("three healthy nodes", 15.0, took);
        let listed = String::from_utf8_lossy(&listed.unwrap().stdout).into_owned();
        assert!(listed.contains("foreign (compose)"), "{listed}");
        assert!(down.status.success(), "{down:?}");
    }
}
