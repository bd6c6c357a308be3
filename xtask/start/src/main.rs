//! `cargo xtask`: builds and runs the developer toolkit (the crate in `xtask/`).
//!
//! This program has no dependencies, so that cargo builds it within a second. Before the toolkit's
//! first build, this program prints what it will build and how long that takes. The toolkit and the
//! agent are always built with the Cargo features of the whole workspace. With different features,
//! cargo would compile their common dependencies twice.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

// `.cargo/config.toml` sets this variable to the path of the checkout. The program reads the
// variable at compile time, so cargo rebuilds the program when the path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

/// The subcommands that start agents. For these subcommands, the first build of the toolkit also
/// builds the agent.
const START_AGENTS: [&str; 5] = ["cluster", "examples", "book", "chaos", "test"];

/// The toolkit's exit code for a machine that lacks something.
const MISSING: u8 = 3;

fn main() -> ExitCode {
    if let Some(advice) = how_to_get_linux(std::env::consts::OS) {
        eprintln!("error: quorate needs Linux; {advice}, and run this command there");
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
    let folder = own.parent().unwrap_or(Path::new("."));
    let [toolkit, agent] = ["xtask", "quorate"].map(|name| folder.join(name));
    let plan = plan(arguments, toolkit.exists(), agent.exists(), given_agent());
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
    }
    let status = cargo.status().map_err(|e| format!("cannot start cargo: {e}"))?;
    if !status.success() {
        return Ok(ExitCode::from(u8::try_from(status.code().unwrap_or(101)).unwrap_or(101)));
    }
    let failure = become_program(without_package(Command::new(&toolkit)).args(arguments));
    Err(format!("cannot start {}: {failure}", toolkit.display()))
}

/// `None` on Linux. This program compiles on every system, but the toolkit does not.
fn how_to_get_linux(system: &str) -> Option<&'static str> {
    match system {
        "linux" => None,
        "windows" => Some("install it with `wsl --install`"),
        "macos" => Some("start a virtual machine with `brew install lima && limactl start`"),
        _ => Some("start a virtual machine with it"),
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

/// The programs to build before the toolkit starts, and the message to print before that build.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    programs: Vec<&'static str>,
    message: Option<&'static str>,
}

/// Decides which programs to build. Usually that is only the toolkit, which builds the agent on
/// demand. But if neither program exists yet and the subcommand needs the agent, both are built
/// together. This keeps all processors busy.
fn plan(arguments: &[OsString], toolkit: bool, agent: bool, given: bool) -> Plan {
    let help = |one: &OsString| one == "--help" || one == "-h";
    let starts_agents =
        START_AGENTS.iter().any(|name| arguments.first().is_some_and(|a| a == name));
    let with_agent = starts_agents && !agent && !given && !arguments.iter().any(help);
    match (toolkit, with_agent) {
        (true, _) => Plan { programs: vec!["xtask"], message: None },
        (false, true) => Plan {
            programs: vec!["xtask", "quorate"],
            message: Some(
                "First start: cargo compiles the toolkit and the agent. This takes 4 to 7 minutes \
                 on 2 processors. Later starts take a second.",
            ),
        },
        (false, false) => Plan {
            programs: vec!["xtask"],
            message: Some(
                "First start: cargo compiles the toolkit. This takes about 2 minutes on 2 \
                 processors. Later starts take a second.",
            ),
        },
    }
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

    fn programs(command: &str, toolkit: bool, agent: bool, given: bool) -> Vec<&'static str> {
        let words: Vec<OsString> = command.split(' ').map(Into::into).collect();
        let plan = plan(&words, toolkit, agent, given);
        assert_eq!(plan.message.is_some(), !toolkit, "{command}");
        plan.programs
    }

    #[test]
    fn first_build_includes_the_agent_if_the_command_needs_it() {
        let both = ["xtask", "quorate"];
        assert_eq!(programs("cluster up", false, false, false), both);
        assert_eq!(programs("test", false, false, false), both);
        for (command, toolkit, agent, given) in [
            ("tidy", false, false, false),
            ("cluster up --help", false, false, false),
            ("cluster up", false, true, false),
            ("cluster up", false, false, true),
            ("cluster up", true, false, false),
        ] {
            assert_eq!(programs(command, toolkit, agent, given), ["xtask"], "{command}");
        }
    }

    #[test]
    fn every_system_but_linux_gets_advice() {
        let advised = ["linux", "macos", "windows", "freebsd"].map(how_to_get_linux);
        assert_eq!(advised.map(|advice| advice.is_some()), [false, true, true, true]);
    }
}
