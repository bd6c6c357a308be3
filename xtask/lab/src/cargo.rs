//! Asks cargo where it puts its results. That depends on its version and on the user's settings.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use anyhow::Context as _;
use serde::Deserialize;

use crate::paths::{self, Exit};

#[derive(Deserialize)]
struct Metadata {
    target_directory: PathBuf,
}

/// Cargo's message about a program that it has built.
#[derive(Deserialize)]
struct Artifact {
    executable: PathBuf,
}

/// The target directory of this workspace. `None` on a machine without cargo or without the clone.
pub(crate) fn target_directory() -> Option<PathBuf> {
    let mut cargo = paths::cargo();
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let output = cargo.current_dir(paths::root()).output().ok()?;
    Some(serde_json::from_slice::<Metadata>(&output.stdout).ok()?.target_directory)
}

/// A command that builds in this workspace. It reports the built files on its output, and shows its
/// progress and the compiler's messages on the terminal.
pub fn reporting(arguments: &[&str]) -> Command {
    let mut cargo = paths::cargo();
    cargo.args(arguments).arg("--message-format=json-render-diagnostics");
    cargo.current_dir(paths::root()).env("CARGO_TARGET_DIR", paths::target());
    cargo.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    cargo
}

/// The path of the program `name`, from the output of a [`reporting`] command.
///
/// # Errors
/// Fails if the build has failed, or has not included that program.
pub fn built_program(name: &str, output: &Output) -> anyhow::Result<PathBuf> {
    if !output.status.success() {
        return Err(Exit::error(Exit::FAILED, format!("{name} does not build")));
    }
    for message in String::from_utf8_lossy(&output.stdout).lines() {
        if let Ok(Artifact { executable }) = serde_json::from_str(message)
            && executable.ends_with(name)
        {
            return Ok(executable);
        }
    }
    anyhow::bail!("cargo has not reported the path of {name}")
}

/// Builds the program `name`, and returns its path. With the flag `--workspace`, the libraries get
/// the same features as in the toolkit's own build, so cargo does not compile them again.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub fn build(name: &str, flags: &[&str]) -> anyhow::Result<PathBuf> {
    let output = reporting(&["build", "--bin", name]).args(flags).output();
    built_program(name, &output.context("cannot start cargo")?)
}

/// The path of another program of the toolkit. `cargo xtask` keeps those up to date that lie beside
/// this one, so only a missing one is built.
///
/// # Errors
/// Fails if the program is missing and cannot be built.
pub fn part_of_toolkit(name: &str) -> anyhow::Result<PathBuf> {
    let beside = paths::program()?.with_file_name(name);
    if beside.exists() {
        return Ok(beside);
    }
    eprintln!("Cargo compiles another part of the toolkit. This takes up to a minute, once.");
    build(name, &["--workspace"])
}

/// Replaces this process with a [`part_of_toolkit`], which gets the same arguments.
///
/// # Errors
/// Returns only after a failure.
pub fn hand_over<T>(name: &str) -> anyhow::Result<T> {
    let program = part_of_toolkit(name)?;
    let failure = Command::new(&program).args(std::env::args_os().skip(1)).exec();
    Err(failure).with_context(|| format!("cannot start {}", program.display()))
}
