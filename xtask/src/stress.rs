//! Passes `bench` and `chaos` on to their own program, whose code is in `xtask/stress/`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use anyhow::Context as _;

const PROGRAM: &str = "xtask-stress";
/// The subcommands of that program.
pub(crate) const VERBS: [&str; 2] = ["bench", "chaos"];

/// Whether these arguments run one of the [`VERBS`], or ask for its help.
pub(crate) fn is_meant(arguments: &[OsString]) -> bool {
    let verb = arguments.iter().find(|word| *word != "help");
    verb.is_some_and(|verb| VERBS.iter().any(|known| verb == known))
}

/// Lets the program run this process's command. Returns only after a failure.
pub(crate) fn hand_over() -> anyhow::Result<ExitCode> {
    lab::cargo::hand_over(PROGRAM)
}

/// The path of the program. Builds it if it is missing.
pub(crate) fn program() -> anyhow::Result<PathBuf> {
    lab::cargo::part_of_toolkit(PROGRAM)
}

/// The program's completion script for bash, in which it is called `xtask`.
pub(crate) fn completions() -> anyhow::Result<String> {
    let output = Command::new(program()?).arg("completions").output();
    let output = output.with_context(|| format!("cannot start {PROGRAM}"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{PROGRAM} does not list its flags: {}", why.trim());
    Ok(String::from_utf8_lossy_owned(output.stdout))
}
