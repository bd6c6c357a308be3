//! `cargo xtask`: builds and runs the developer toolkit (the crate in `xtask/`).
//!
//! This program has no dependencies, so that cargo builds it within a second. Before the toolkit's
//! first build, this program prints what it will build and how long that takes. The toolkit and the
//! agent are always built with the Cargo features of the whole workspace. With different features,
//! cargo would compile their common dependencies twice.

mod build;
mod prefetch;
mod wrapper;

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode};

// `.cargo/config.toml` sets this variable to the path of the checkout. The program reads the
// variable at compile time, so cargo rebuilds the program when the path changes.
const _: Option<&str> = option_env!("QUORATE_CHECKOUT");

/// The subcommands that start agents. For these subcommands, the first build of the toolkit also
/// builds the agent.
const START_AGENTS: [&str; 7] = ["cluster", "tour", "dev", "examples", "book", "chaos", "test"];

/// The main program of the toolkit.
const TOOLKIT: &str = "xtask";
/// The part of the toolkit for `cargo xtask cluster`.
const CLUSTER: &str = "xtask-cluster";
/// The part of the toolkit for [`STRESS_COMMANDS`]. The toolkit starts it.
const STRESS: &str = "xtask-stress";
const STRESS_COMMANDS: [&str; 2] = ["bench", "chaos"];
const AGENT: &str = "quorate";

/// The toolkit's exit code for a machine that lacks something.
const MISSING: u8 = 3;

/// The file in the target directory that names the folder in which cargo last put the toolkit.
const LAST_FOLDER: &str = "xtask-folder";

/// The command line tool for dev containers forwards no ports, so the tour would not open with it.
const DEV_CONTAINER: &str =
    "Then open this folder in VS Code, choose \"Dev Containers: Reopen in Container\", and run this
command in its terminal.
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
    let target = build::target_directory(cargo(), root())?;
    // This folder only shows whether this is a first start. Cargo reports which program to run.
    let last_folder = std::fs::read_to_string(target.join(LAST_FOLDER));
    let folder = target.join(last_folder.as_deref().unwrap_or("debug"));
    let programs = [TOOLKIT, CLUSTER, STRESS, AGENT];
    let built = programs.into_iter().filter(|name| folder.join(name).exists());
    let plan = plan(arguments, &Vec::from_iter(built), given_agent());
    if let Some(message) = plan.message {
        eprintln!("{message}");
    }

    let mut cargo = cargo();
    cargo.args(["build", "--workspace"]).current_dir(root()).env("CARGO_TARGET_DIR", &target);
    for program in &plan.programs {
        cargo.args(["--bin", program]);
    }
    let is_quiet = plan.message.is_none();
    if is_quiet {
        cargo.arg("--quiet");
    }
    wrapper::set(&mut cargo, root());

    let mut toolkit = None;
    let mut prefetch = None;
    let on_silence = || {
        if is_quiet {
            eprintln!("waiting for cargo; another build may be holding its lock");
        }
    };
    let status = build::run(&mut cargo, on_silence, |program| {
        if let Some(arguments) = &plan.prefetch
            && program.ends_with(CLUSTER)
        {
            prefetch = prefetch::start(&program, arguments, &target).ok();
        }
        if program.ends_with(plan.programs[0]) {
            toolkit = Some(program);
        }
    });
    if let Some(prefetch) = prefetch {
        prefetch::finish(prefetch, &mut std::io::stdout());
    }
    let status = status.map_err(|e| format!("cannot start cargo: {e}"))?;
    if !status.success() {
        return Ok(ExitCode::from(u8::try_from(status.code().unwrap_or(101)).unwrap_or(101)));
    }

    let toolkit = toolkit.ok_or("cargo has not reported the path of the toolkit")?;
    if let Some(reported) = toolkit.parent().filter(|reported| *reported != folder) {
        let reported = reported.strip_prefix(&target).unwrap_or(reported);
        drop(std::fs::write(target.join(LAST_FOLDER), reported.as_os_str().as_encoded_bytes()));
    }
    let mut command = without_package(Command::new(&toolkit));
    command.env("CARGO_TARGET_DIR", &target);
    wrapper::set(&mut command, root());
    let failure = become_program(command.args(arguments));
    Err(format!("cannot start {}: {failure}", toolkit.display()))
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
    /// The arguments of a `cluster` command, whose image is prepared during the build.
    prefetch: Option<Vec<OsString>>,
}

/// Decides which programs to build. Usually that is only the toolkit, which builds the agent on
/// demand. But if neither program exists yet and the subcommand needs the agent, both are built
/// together. This keeps all processors busy. Until another subcommand needs the whole toolkit,
/// `cluster` builds only its own part. The part for `bench` and `chaos` waits for its first use.
fn plan(arguments: &[OsString], built: &[&str], is_agent_given: bool) -> Plan {
    let subcommand = arguments.first().and_then(|word| word.to_str()).unwrap_or_default();
    let own_words = arguments.split(|word| word == "--").next().unwrap_or_default();
    let has_word = |wanted: &str| own_words.iter().any(|word| word == wanted);
    // This is a guess. If the part turns out to need the whole toolkit, it builds that itself.
    let needs_only_part = subcommand == "cluster" && !has_word("view") && !has_word("--example");
    let toolkit = if needs_only_part && !built.contains(&TOOLKIT) { CLUSTER } else { TOOLKIT };
    let mut programs = vec![toolkit];
    // Other commands start that part too, such as `book`. So it must never be outdated.
    if STRESS_COMMANDS.contains(&subcommand) || (toolkit == TOOLKIT && built.contains(&STRESS)) {
        programs.push(STRESS);
    }
    if programs.iter().all(|program| built.contains(program)) {
        return Plan { programs, message: None, prefetch: None };
    }
    if built.contains(&toolkit) {
        let message =
            "Cargo compiles another part of the toolkit. This takes up to a minute, once.";
        return Plan { programs, message: Some(message), prefetch: None };
    }

    let wants_help = has_word("--help") || has_word("-h");
    let has_agent = is_agent_given || built.contains(&AGENT);
    if !START_AGENTS.contains(&subcommand) || has_agent || wants_help {
        let message = "First start: cargo compiles the toolkit. This takes up to 3 minutes on 2 \
            processors. Later starts take a second.";
        return Plan { programs, message: Some(message), prefetch: None };
    }

    programs.push(AGENT);
    let prefetch = match subcommand {
        "cluster" => Some(arguments[1..].to_vec()),
        "tour" => Some(vec!["up".into(), "--quiet".into(), "--engine=docker".into()]),
        "dev" => Some(["up", "--quiet", "--engine=docker", "--os=debian"].map(Into::into).into()),
        _ => None,
    };
    if prefetch.is_some() && toolkit != CLUSTER {
        programs.push(CLUSTER);
    }
    let message = "First start: cargo compiles the toolkit and the agent. This takes 2 to 8 \
        minutes on 2 processors. Later starts take a second.";
    Plan { programs, message: Some(message), prefetch }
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
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::*;

    /// A temporary directory.
    pub(crate) struct Scratch {
        pub(crate) path: PathBuf,
    }

    impl Scratch {
        pub(crate) fn new(name: &str) -> Scratch {
            let path = std::env::temp_dir().join(format!("start-{name}-{}", std::process::id()));
            fs::create_dir(&path).unwrap();
            Scratch { path }
        }

        pub(crate) fn write(&self, place: &str, text: &str) {
            let path = self.path.join(place);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            drop(fs::remove_dir_all(&self.path));
        }
    }

    fn words(command: &str) -> Vec<OsString> {
        command.split(' ').map(Into::into).collect()
    }

    #[test]
    fn first_build_prefetches_with_the_users_flags() {
        let prefetch = |command, built| plan(&words(command), built, false).prefetch;
        assert_eq!(prefetch("cluster up --etcd mine", &[]), Some(words("up --etcd mine")));
        assert_eq!(prefetch("cluster up", &[CLUSTER, AGENT]), None);
        assert_eq!(prefetch("cluster up --help", &[]), None);
        assert_eq!(prefetch("book build", &[]), None);
    }

    #[test]
    fn first_build_has_only_what_the_command_needs() {
        let cases: [(&str, &[&str], bool, &[&str]); 19] = [
            ("cluster exec h1 -- view", &[CLUSTER, AGENT], false, &[CLUSTER]),
            ("cluster view", &[], false, &[TOOLKIT, AGENT, CLUSTER]),
            ("cluster up --example etcd1", &[], false, &[TOOLKIT, AGENT, CLUSTER]),
            ("dev site", &[], false, &[TOOLKIT, AGENT, CLUSTER]),
            ("tour", &[], false, &[TOOLKIT, AGENT, CLUSTER]),
            ("cluster up", &[], false, &[CLUSTER, AGENT]),
            ("test", &[], false, &[TOOLKIT, AGENT]),
            ("tidy", &[], false, &[TOOLKIT]),
            ("cluster up --help", &[], false, &[CLUSTER]),
            ("cluster up", &[AGENT], false, &[CLUSTER]),
            ("cluster up", &[], true, &[CLUSTER]),
            ("cluster down", &[CLUSTER, AGENT], false, &[CLUSTER]),
            ("test", &[CLUSTER, AGENT], false, &[TOOLKIT]),
            ("cluster up", &[CLUSTER, TOOLKIT], false, &[TOOLKIT]),
            ("examples run etcd1", &[CLUSTER, AGENT], false, &[TOOLKIT]),
            ("chaos", &[], false, &[TOOLKIT, STRESS, AGENT]),
            ("bench --list", &[TOOLKIT], false, &[TOOLKIT, STRESS]),
            ("book check", &[TOOLKIT, STRESS], false, &[TOOLKIT, STRESS]),
            ("cluster up", &[CLUSTER, STRESS], false, &[CLUSTER]),
        ];
        for (command, built, is_agent_given, programs) in cases {
            let plan = plan(&words(command), built, is_agent_given);
            assert_eq!(plan.programs, programs, "{command}, with {built:?}");
            let is_first = programs.iter().any(|program| !built.contains(program));
            assert_eq!(plan.message.is_some(), is_first, "{command}");
        }
    }

    #[test]
    fn every_system_but_linux_gets_advice() {
        let advised = ["linux", "macos", "windows", "freebsd"].map(how_to_get_linux);
        assert_eq!(advised.map(|advice| advice.is_some()), [false, true, true, true]);
    }
}
