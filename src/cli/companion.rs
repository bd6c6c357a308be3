//! Starts `quorate-book`, which has the containers and the web server that some commands need.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use quorate_fleet::CommandError;

const PROGRAM: &str = "quorate-book";
/// The README has the same command. With `--path`, cargo would install only one package.
const INSTALL: &str = r#"cargo install --locked --git "file://$PWD" quorate quorate-book"#;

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
    not_started(&command.exec())
}

/// The error for a `quorate-book` that does not start.
pub(super) fn not_started(why: &io::Error) -> CommandError {
    CommandError::refused(format!(
        "cannot start {PROGRAM}: {why}; install the package {PROGRAM} of your release, or run this \
         in a clone of quorate:\n  {INSTALL}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_gets_the_command_of_the_readme() {
        assert!(not_started(&io::ErrorKind::NotFound.into()).sentence.ends_with(INSTALL));
        assert!(include_str!("../../README.md").contains(INSTALL));
    }
}
