//! Starts `quorate-book`, which has the containers and the web server that some commands need.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use super::request::CommandError;

const PROGRAM: &str = "quorate-book";

/// The path of this program.
pub(super) fn agent() -> Result<PathBuf, CommandError> {
    std::env::current_exe().map_err(CommandError::of("find this program"))
}

/// The `quorate-book` beside this program, or else the one in `PATH`.
pub(super) fn command() -> Command {
    let beside = agent().ok().map(|agent| agent.with_file_name(PROGRAM));
    Command::new(beside.filter(|path| path.exists()).unwrap_or(PROGRAM.into()))
}

/// Replaces this process, so that signals and the exit code need no passing on. Returns only if
/// that fails.
pub(super) fn hand_over(arguments: impl FnOnce(&mut Command)) -> CommandError {
    let mut command = command();
    arguments(&mut command);
    let why = command.exec();
    CommandError::refused(format!("cannot start {PROGRAM}: {why}; install that package"))
}
