//! `cargo xtask`: builds and runs the developer toolkit (the crate in `xtask/`).
//!
//! This program has no dependencies, so that cargo builds it within a second. Before the toolkit's
//! first build, this program prints what it will build and how long that takes. The toolkit and the
//! agent are always built with the Cargo features of the whole workspace. With different features,
//! cargo would compile their common dependencies twice.

use std::ffi::OsString;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

// `.cargo/config.toml` sets this variable to the path of the checkout. The program reads the
// variable at compile time, so cargo rebuilds the program when the path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

/// The subcommands that start agents. For these subcommands, the first build of the toolkit also
/// builds the agent.
const START_AGENTS: [&str; 6] = ["cluster", "tour", "examples", "book", "chaos", "test"];

/// The whole toolkit.
const TOOLKIT: &str = "xtask";
/// The part of the toolkit for `cargo xtask cluster`.
const CLUSTER: &str = "xtask-cluster";
const AGENT: &str = "quorate";

/// The toolkit's exit code for a machine that lacks something.
const MISSING: u8 = 3;

const DEV_CONTAINER: &str =
    "Then open this folder in its dev container, and run this command there:
  in VS Code:     choose \"Dev Containers: Reopen in Container\"
  in a terminal:  npx @devcontainers/cli up --workspace-folder .
                  npx @devcontainers/cli exec --workspace-folder . bash
To install nothing, create a codespace from the repository's page on GitHub.";

fn main() -> ExitCode {
    if let Some(advice) = how_to_get_linux(std::env::consts::OS) {
        eprintln!("error: quorate needs Linux. {advice}\n{DEV_CONTAINER}");
        return ExitCode::from(MISSING);
    }
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    match run(&arguments) {
        Ok(code) => code,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[OsString]) -> Result<ExitCode, String> {
    let own = std::env::current_exe().map_err(|e| format!("cannot find this program: {e}"))?;
    let folder = own.ancestors().nth(2).unwrap_or(Path::new(".")).join("debug");
    let built = [TOOLKIT, CLUSTER, AGENT].into_iter().filter(|name| folder.join(name).exists());
    let plan = plan(arguments, &Vec::from_iter(built), given_agent());
    let toolkit = folder.join(plan.programs[0]);
    if let Some(message) = plan.message {
        eprintln!("{message}");
    }
    let mut cargo = cargo();
    cargo.args(["build", "--workspace"]).current_dir(root());
    for program in plan.programs {
        cargo.args(["--bin", program]);
    }
    if toolkit.exists() {
        cargo.arg("--quiet");
        if is_building(&folder) {
            eprintln!("waiting for another cargo to finish its build");
        }
    }
    let status = cargo.status().map_err(|e| format!("cannot start cargo: {e}"))?;
    if !status.success() {
        return Ok(ExitCode::from(u8::try_from(status.code().unwrap_or(101)).unwrap_or(101)));
    }
    let failure = become_program(without_package(Command::new(&toolkit)).args(arguments));
    Err(format!("cannot start {}: {failure}", toolkit.display()))
}

/// Whether a cargo holds the lock of this directory. With `--quiet`, cargo would wait silently.
fn is_building(folder: &Path) -> bool {
    let Ok(lock) = File::open(folder.join(".cargo-lock")) else { return false };
    matches!(lock.try_lock(), Err(TryLockError::WouldBlock))
}

/// `None` on Linux. This program compiles on every system, but the toolkit does not.
fn how_to_get_linux(system: &str) -> Option<&'static str> {
    match system {
        "linux" => None,
        "windows" => Some("Run `wsl --install`, and install and start Docker Desktop."),
        "macos" => Some("Install and start Docker Desktop."),
        _ => Some("Install Docker in a virtual machine with Linux."),
    }
}

#[cfg(unix)]
fn become_program(command: &mut Command) -> std::io::Error {
    std::os::unix::process::CommandExt::exec(command)
}

#[cfg(not(unix))]
fn become_program(_: &mut Command) -> std::io::Error {
    std::io::ErrorKind::Unsupported.into()
}

/// The programs to build, of which the first one runs, and the message to print before that build.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    programs: Vec<&'static str>,
    message: Option<&'static str>,
}

/// Decides which programs to build. Usually that is only the toolkit, which builds the agent on
/// demand. But if neither program exists yet and the subcommand needs the agent, both are built
/// together. This keeps all processors busy. Until another subcommand needs the whole toolkit,
/// `cluster` builds only its own part.
fn plan(arguments: &[OsString], built: &[&str], is_agent_given: bool) -> Plan {
    let subcommand = arguments.first().and_then(|word| word.to_str()).unwrap_or_default();
    let toolkit =
        if subcommand == "cluster" && !built.contains(&TOOLKIT) { CLUSTER } else { TOOLKIT };
    if built.contains(&toolkit) {
        return Plan { programs: vec![toolkit], message: None };
    }

    let wants_help = arguments.iter().any(|word| word == "--help" || word == "-h");
    let has_agent = is_agent_given || built.contains(&AGENT);
    if START_AGENTS.contains(&subcommand) && !has_agent && !wants_help {
        let message = "First start: cargo compiles the toolkit and the agent. This takes 3 to 7 \
            minutes on 2 processors. Later starts take a second.";
        return Plan { programs: vec![toolkit, AGENT], message: Some(message) };
    }
    let message = "First start: cargo compiles the toolkit. This takes up to 3 minutes on 2 \
        processors. Later starts take a second.";
    Plan { programs: vec![toolkit], message: Some(message) }
}

/// Whether the user set `QUORATE_AGENT`. If so, the agent does not need to be built.
fn given_agent() -> bool {
    std::env::var_os("QUORATE_AGENT").is_some_and(|path| !path.is_empty())
}

fn cargo() -> Command {
    without_package(Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into())))
}

/// Removes the environment variables that the parent cargo set for this package. The build scripts
/// of some libraries read these variables. If the variables were passed on, cargo would see changed
/// values and rebuild those libraries.
fn without_package(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// The folder of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_of_another_build_is_noticed() {
        let folder = std::env::temp_dir().join(format!("quorate-start-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        assert!(!is_building(&folder));
        let lock = File::create(folder.join(".cargo-lock")).unwrap();
        assert!(!is_building(&folder));
        lock.lock().unwrap();
        assert!(is_building(&folder));
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn first_build_has_only_what_the_command_needs() {
        let cases: [(&str, &[&str], bool, &[&str]); 9] = [
            ("cluster up", &[], false, &[CLUSTER, AGENT]),
            ("test", &[], false, &[TOOLKIT, AGENT]),
            ("tidy", &[], false, &[TOOLKIT]),
            ("cluster up --help", &[], false, &[CLUSTER]),
            ("cluster up", &[AGENT], false, &[CLUSTER]),
            ("cluster up", &[], true, &[CLUSTER]),
            ("cluster down", &[CLUSTER, AGENT], false, &[CLUSTER]),
            ("test", &[CLUSTER, AGENT], false, &[TOOLKIT]),
            ("cluster up", &[CLUSTER, TOOLKIT], false, &[TOOLKIT]),
        ];
        for (command, built, is_agent_given, programs) in cases {
            let words: Vec<OsString> = command.split(' ').map(Into::into).collect();
            let plan = plan(&words, built, is_agent_given);
            assert_eq!(plan.programs, programs, "{command}, with {built:?}");
            assert_eq!(plan.message.is_some(), !built.contains(&programs[0]), "{command}");
        }
    }

    #[test]
    fn every_system_but_linux_gets_advice() {
        let advised = ["linux", "macos", "windows", "freebsd"].map(how_to_get_linux);
        assert_eq!(advised.map(|advice| advice.is_some()), [false, true, true, true]);
    }
}
