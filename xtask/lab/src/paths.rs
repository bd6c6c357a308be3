//! Paths in the repository, the command for cargo, and the exit codes of `cargo xtask`.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::LazyLock;

use anyhow::Context as _;
use nix::unistd::geteuid;

/// An error with an exit code. If a command fails with an `Exit` as the root cause, the process
/// exits with this code.
#[derive(Debug)]
pub struct Exit {
    code: u8,
    message: String,
}

impl Exit {
    /// A check failed. For example, an output was not as expected, or a cluster is degraded.
    pub const FAILED: u8 = 1;
    /// The request is not valid.
    pub const USAGE: u8 = 2;
    /// The container engine does not answer, or a program is missing.
    pub const MISSING: u8 = 3;
    /// The cluster or node does not exist.
    pub const ABSENT: u8 = 4;
    /// A name, subnet, port or lock is used by another cluster or program.
    pub const CONFLICT: u8 = 5;
    /// The time limit expired.
    pub(crate) const TIMED_OUT: u8 = 6;
    /// The machine cannot inject the requested fault, or the injected fault had no effect.
    pub const NO_EFFECT: u8 = 7;
    /// The operation failed only in part, for example on one of three nodes.
    pub(crate) const PARTIAL: u8 = 8;
    /// Stopped by the user.
    pub(crate) const INTERRUPTED: u8 = 130;

    /// Creates an error with an exit code. The message should say what failed, why, and what to do
    /// next.
    pub fn error(code: u8, message: impl Into<String>) -> anyhow::Error {
        anyhow::Error::new(Exit { code, message: message.into() })
    }

    /// The exit code for the shell.
    pub fn code(&self) -> ExitCode {
        ExitCode::from(self.code)
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Exit {}

/// The repository's root, which contains the workspace's manifest.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new("."))
}

/// Returns a command that runs `cargo`. The command does not inherit the `CARGO_PKG_*` and
/// `CARGO_MANIFEST_*` variables, which `cargo run` sets for this program. The build script of the
/// `ring` crate reads these variables. If they were passed on, cargo would rebuild `ring` and all
/// packages that use it.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    for (name, _) in std::env::vars_os() {
        let about_us = name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        });
        if about_us {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// The path of the running program. If the program has been rebuilt since it started, Linux appends
/// ` (deleted)` to the path, and this function removes that suffix.
pub fn program() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("cannot find the path of this program")?;
    let name = own.to_string_lossy();
    Ok(name.strip_suffix(" (deleted)").map_or_else(|| own.clone(), PathBuf::from))
}

/// Whether `program` is in `PATH`.
pub fn is_installed(program: &str) -> bool {
    which::which(program).is_ok()
}

/// The directory in an environment variable, unless it belongs to another user. `su` and `sudo`
/// can pass on the variables of the user who has called them.
pub(crate) fn own_directory(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os(variable)?);
    let is_foreign = path.metadata().is_ok_and(|data| data.uid() != geteuid().as_raw());
    (!is_foreign).then_some(path)
}

/// The absolute path of this workspace's target folder.
pub fn target() -> PathBuf {
    static TARGET: LazyLock<PathBuf> = LazyLock::new(|| {
        // The variable overrides cargo's other settings. `cargo xtask` sets it to cargo's answer.
        let given = std::env::var_os("CARGO_TARGET_DIR").map(|path| root().join(path));
        given.or_else(crate::cargo::target_directory).unwrap_or_else(|| root().join("target"))
    });
    TARGET.clone()
}

/// Prints the error of a command, if it has one. Returns the exit code for the process.
pub fn exit_code(result: anyhow::Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|failure| {
        eprintln!("error: {failure:#}");
        failure.downcast_ref::<Exit>().map_or(ExitCode::FAILURE, Exit::code)
    })
}
