//! Finds and builds the test programs of the workspace.
//!
//! A single cargo call builds all packages. If only some packages were selected, cargo would choose
//! other features for the shared dependencies and compile those dependencies again.

use std::collections::HashMap;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::process::Command;

use lab::paths;

/// A test program.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Program {
    /// The directory of the program's package. The program runs in this directory.
    pub(super) folder: PathBuf,
    /// The kind of cargo target: `lib` or `bin` for unit tests, `test` for a program under
    /// `tests/`.
    pub(super) kind: String,
    /// The name of the cargo target, such as `integration` for `tests/main.rs`.
    pub(super) name: String,
}

impl Program {
    /// Whether the program belongs to the agent or to one of its libraries.
    pub(super) fn is_of_agent(&self) -> bool {
        let is_library = self.folder.starts_with(paths::root().join("crates"));
        self.folder == paths::root() || is_library
    }
}

/// A test program that has been built.
pub(super) struct Built {
    pub(super) program: Program,
    pub(super) executable: PathBuf,
    /// The program's output for `--list`.
    pub(super) list: String,
}

impl Built {
    /// The names of the program's tests.
    pub(super) fn tests(&self) -> impl Iterator<Item = &str> {
        self.list.lines().filter_map(|line| line.strip_suffix(": test"))
    }
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
    name: String,
    test: bool,
}

/// The JSON message that cargo prints for each built file. Cargo's other messages lack some of
/// these fields, so they do not parse as this type.
#[derive(Deserialize)]
struct Artifact {
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Returns all test programs of the workspace, built or not.
pub(super) fn list() -> anyhow::Result<Vec<Program>> {
    let mut cargo = paths::cargo();
    cargo.args(["metadata", "--no-deps", "--locked", "--format-version", "1"]);
    let output = cargo.current_dir(paths::root()).output().context("cannot start cargo")?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cannot list the tests with cargo: {why}");
    listed(&output.stdout).context("cannot list the tests: unexpected output of cargo")
}

fn listed(metadata: &[u8]) -> serde_json::Result<Vec<Program>> {
    let metadata: Metadata = serde_json::from_slice(metadata)?;
    let packages = metadata.packages.into_iter();
    Ok(packages
        .flat_map(|package| {
            let targets = package.targets.into_iter().filter(|target| target.test);
            targets.filter_map(move |target| program(package.manifest_path.clone(), target))
        })
        .collect())
}

fn program(mut manifest: PathBuf, target: Target) -> Option<Program> {
    manifest.pop();
    Some(Program { folder: manifest, kind: target.kind.into_iter().next()?, name: target.name })
}

/// Builds all test programs, shows cargo's messages, and asks each program for its tests.
pub(super) async fn build(programs: Vec<Program>) -> anyhow::Result<Vec<Built>> {
    let mut cargo = Command::from(paths::cargo());
    cargo.args(["test", "--locked", "--workspace", "--no-run"]);
    cargo.arg("--message-format=json-render-diagnostics").kill_on_drop(true);
    cargo.current_dir(paths::root()).stdin(Stdio::null()).stdout(Stdio::piped());
    let child = cargo.spawn().context("cannot start cargo")?;
    let output = child.wait_with_output().await.context("cannot wait for cargo")?;
    ensure!(output.status.success(), "the tests do not compile");
    let mut executables: HashMap<Program, PathBuf> =
        String::from_utf8_lossy(&output.stdout).lines().filter_map(of_message).collect();
    let mut built = Vec::new();
    for program in programs {
        let executable = executables.remove(&program);
        let executable = executable.with_context(|| format!("{program:?} was not built"))?;
        let output = Command::new(&executable).args(["--list", "--format=terse"]).output().await;
        let output = output.with_context(|| format!("cannot start {}", executable.display()))?;
        ensure!(output.status.success(), "{} does not list its tests", executable.display());
        built.push(Built { program, executable, list: String::from_utf8(output.stdout)? });
    }
    Ok(built)
}

fn of_message(message: &str) -> Option<(Program, PathBuf)> {
    let artifact: Artifact = serde_json::from_str(message).ok()?;
    let executable = artifact.executable.filter(|_| artifact.profile.test)?;
    Some((program(artifact.manifest_path, artifact.target)?, executable))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(folder: &str, kind: &str, name: &str) -> Program {
        Program { folder: folder.into(), kind: kind.into(), name: name.into() }
    }

    #[test]
    fn test_directories_are_programs_but_benchmarks_are_not() {
        let metadata = br#"{"packages": [{"manifest_path": "/q/Cargo.toml", "targets": [
            {"kind": ["lib"], "name": "q", "test": true, "src_path": "/q/src/lib.rs"},
            {"kind": ["test"], "name": "life", "test": true, "src_path": "/q/tests/life/main.rs"},
            {"kind": ["bench"], "name": "core", "test": false, "src_path": "/q/benches/core.rs"}
        ]}], "version": 1}"#;
        let programs = listed(metadata).unwrap();
        assert_eq!(programs, [one("/q", "lib", "q"), one("/q", "test", "life")]);
    }

    #[test]
    fn only_test_programs_are_read_from_cargo_messages() {
        let message = |test: bool, executable: &str| {
            format!(
                r#"{{"reason": "compiler-artifact", "manifest_path": "/q/Cargo.toml",
                "target": {{"kind": ["bin"], "name": "q", "test": true}},
                "profile": {{"test": {test}}}, "executable": {executable}}}"#
            )
        };
        let built = of_message(&message(true, "\"/q/target/q-1\""));
        assert_eq!(built, Some((one("/q", "bin", "q"), "/q/target/q-1".into())));
        assert_eq!(of_message(&message(false, "\"/q/target/q\"")), None);
        assert_eq!(of_message(&message(true, "null")), None);
        assert_eq!(of_message(r#"{"reason": "build-finished", "success": true}"#), None);
    }

    #[test]
    fn test_programs_of_agent_and_toolkit_are_listed() {
        let programs = list().unwrap();
        for name in ["integration", "toolkit"] {
            assert!(programs.iter().any(|it| it.kind == "test" && it.name == name), "{name}");
        }
    }
}
