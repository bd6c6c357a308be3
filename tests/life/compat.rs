//! Checks that the current version is compatible with the state, output and library interface of a
//! released version.
//!
//! `tests/compat/1ad41e5.tar.gz` was made with quorate at commit 1ad41e5 and etcd 3.4.23. The
//! archive comes from the host `compat`, the only voter of its cluster. It holds that host's state
//! (`state/`), graph (`site.yaml`) and command output (`out/`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::support::etcd::etcd;
use crate::support::process::Process;
use crate::support::{LONG, PROGRAM, wait_with};

/// The client and peer URLs for the agent under test. They must match the URLs in the archived
/// state directory from `tests/compat`.
const ADDRESSES: [&str; 4] =
    ["--client-urls", "http://127.77.0.1:23790", "--server-urls", "http://127.77.0.1:23800"];
/// The directory in which the archived graph (`site.yaml`) manages files.
const FILES: &str = "/tmp/quorate-compat";

fn unpack(folder: &Path) {
    let file = File::open("tests/compat/1ad41e5.tar.gz").expect("the stored sample");
    tar::Archive::new(flate2::read::GzDecoder::new(file)).unpack(folder).expect("it unpacks");
}

/// The output of a command.
fn said(words: &[&str], state: Option<&Path>) -> String {
    let mut command = Command::new(PROGRAM);
    command.args(words);
    state.iter().for_each(|state| {
        command.arg("--prefix").arg(state);
    });
    let output = command.output().expect("the program starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{words:?}: {error}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn state_of_released_version_opens() {
    let folder = tempfile::tempdir().expect("a folder");
    unpack(folder.path());
    let state = folder.path().join("state");
    let mut command = Command::new(PROGRAM);
    command
        .args(["run", "--hostname", "compat", "--prefix"])
        .arg(&state)
        .args(ADDRESSES)
        .arg("yaml")
        .arg(folder.path().join("site.yaml"))
        .env("QUORATE_ETCD", etcd())
        .stdin(Stdio::null())
        .stderr(File::create(folder.path().join("log")).expect("a log"));
    let mut agent = Process::start(&mut command);
    let status = |words: &[&str]| -> Option<Value> {
        let output = Command::new(PROGRAM).args(words).arg("--prefix").arg(&state).output().ok()?;
        serde_json::from_slice(&output.stdout).ok()
    };
    let log = || fs::read_to_string(folder.path().join("log")).unwrap_or_default();
    wait_with(
        LONG,
        || format!("the cluster is back and all is applied; {}", log()),
        || {
            let now = status(&["status", "--json"])?;
            (now["converged"] == true && now["collected"] == 1 && now["cluster"]["quorum"] == true)
                .then_some(())
        },
    );

    let mut wrong = Vec::new();
    for (name, words) in [
        ("status", &["status", "--json"][..]),
        ("cluster-status", &["cluster", "status", "--json"]),
        ("cluster-explain", &["cluster", "explain", "--json"]),
        ("exports", &["exports", "list", "--json"]),
        ("explain", &["collect", "explain", "--json"]),
        ("graph", &["graph", "--format", "json"]),
    ] {
        let old =
            fs::read(folder.path().join(format!("out/{name}.json"))).expect("a stored answer");
        let old: Value = serde_json::from_slice(&old).expect("JSON");
        let new: Value = serde_json::from_str(&said(words, Some(&state))).expect("JSON");
        missing(name, &old, &new, &mut wrong);
        if name == "exports" {
            assert_eq!(new["exports"], old["exports"], "the exports are those that were stored");
        }
        if name == "cluster-status" {
            assert_eq!(new["cluster"]["uuid"], old["cluster"]["uuid"], "the cluster is the same");
            assert_eq!(new["instance"], old["instance"], "the agent is the same");
        }
    }
    assert!(wrong.is_empty(), "missing in what is printed now: {wrong:#?}");

    // The managed files must be unchanged. One contains a generated password, which must not be
    // generated again.
    let sums = fs::read_to_string(folder.path().join("out/files.sha256")).expect("stored sums");
    for line in sums.lines() {
        let (sum, name) = line.split_once("  ").expect("a sum and a name");
        let bytes = fs::read(Path::new(FILES).join(name)).expect(name);
        let found: String = Sha256::digest(bytes).iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(found, sum, "{name}");
    }
    let snapshots = said(&["cluster", "snapshot", "list"], Some(&state));
    assert!(snapshots.contains("20261221T232301Z-1797895381-asked"), "{snapshots}");
    assert!(agent.stop(Signal::SIGTERM).is_some_and(|status| status.success()), "{}", log());
    fs::remove_dir_all(FILES).expect("the files of this test");
}

/// Collects the JSON keys that are in the old output but not in the new output. In lists, only the
/// first element is compared.
fn missing(at: &str, old: &Value, new: &Value, wrong: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in old {
                match new.get(key) {
                    Some(now) => missing(&format!("{at}.{key}"), value, now, wrong),
                    None => wrong.push(format!("{at}.{key}")),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            if let (Some(old), Some(new)) = (old.first(), new.first()) {
                missing(&format!("{at}[0]"), old, new, wrong);
            }
        }
        _ => {}
    }
}

#[test]
fn released_commands_flags_and_variables_exist() {
    let folder = tempfile::tempdir().expect("a folder");
    unpack(folder.path());
    let old = fs::read_to_string(folder.path().join("out/help.txt")).expect("the stored help");
    let mut commands: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for section in old.split("## quorate").skip(1) {
        let (command, text) = section.split_once('\n').expect("a heading");
        commands.insert(command.trim(), offered(text));
    }
    assert!(commands.len() > 40, "{}", commands.len());
    for (command, offers) in commands {
        let mut words: Vec<&str> = command.split_whitespace().collect();
        words.push("--help");
        let now = said(&words, None);
        let now = offered(&now);
        let gone: Vec<_> = offers.difference(&now).collect();
        assert!(gone.is_empty(), "quorate {command} lacks {gone:?}");
    }
}

/// The flags, variables and subcommands in a help text. The examples in the text are skipped.
fn offered(help: &str) -> BTreeSet<&str> {
    let text = help.split("Examples:").next().unwrap_or(help);
    let mut found = BTreeSet::new();
    let mut of_commands = false;
    for line in text.lines() {
        if !line.starts_with(' ') {
            of_commands = line == "Commands:";
        }
        if of_commands && line.starts_with("  ") && !line.starts_with("   ") {
            found.extend(line.split_whitespace().next());
        }
        let words = line.split(|c: char| !(c.is_ascii_alphanumeric() || "-_".contains(c)));
        found.extend(words.filter(|word| {
            word.len() > 2 && (word.starts_with("--") || word.starts_with("QUORATE_"))
        }));
    }
    found
}

/// A sample program that uses quorate as a library. It was written for the API at commit 1ad41e5,
/// and must still build.
mod library {
    include!("../compat/library.rs.txt");

    #[test]
    fn program() {
        main();
    }
}

#[test]
fn released_library_example_builds_and_prints_the_same() {
    let own = std::env::current_exe().expect("this program");
    let output =
        Command::new(own).args(["compat::library::program", "--exact", "--nocapture"]).output();
    let output = String::from_utf8(output.expect("it starts").stdout).expect("text");
    let expected = include_str!("../compat/library.expected");
    assert!(output.contains(expected), "expected:\n{expected}\nfound:\n{output}");
}
