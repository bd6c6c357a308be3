//! The environment that commands inherit from the agent. A command should work as it does in a
//! shell, also if systemd has started the agent.

use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{Uid, User};
use tokio::process::Command;

/// This variable holds the state directory of the agent that has started a command.
pub const AGENT_VARIABLE: &str = "QUORATE_AGENT_STATE";

/// The variables that commands do not get: the join token, and systemd's description of the
/// agent's service. A program would take that description for its own.
const WITHHELD: [&str; 19] = [
    "QUORATE_TOKEN",
    "CACHE_DIRECTORY",
    "CONFIGURATION_DIRECTORY",
    "FDSTORE",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "LISTEN_FDNAMES",
    "LISTEN_FDS",
    "LISTEN_PID",
    "LOGS_DIRECTORY",
    "MANAGERPID",
    "MEMORY_PRESSURE_WATCH",
    "MEMORY_PRESSURE_WRITE",
    "NOTIFY_SOCKET",
    "RUNTIME_DIRECTORY",
    "STATE_DIRECTORY",
    "SYSTEMD_EXEC_PID",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
];

/// The limit on open files for a process that needs many of them.
const MANY_FILES: u64 = 65_536;

/// The variables that commands get in addition to those of the agent.
static ADDED: OnceLock<Vec<(&'static str, PathBuf)>> = OnceLock::new();

/// Determines the additional variables of all commands: [`AGENT_VARIABLE`], and the variables of a
/// login that the agent lacks. systemd does not set those for a service without `User=`.
pub fn prepare(state_dir: &Path) {
    let user = LazyLock::new(|| User::from_uid(Uid::effective()).ok().flatten());
    let is_unset = |name: &&str| std::env::var_os(name).is_none_or(|value| value.is_empty());
    let login = ["HOME", "USER", "LOGNAME"].into_iter().filter(is_unset).filter_map(|name| {
        let user = user.as_ref()?;
        Some((name, if name == "HOME" { user.dir.clone() } else { user.name.clone().into() }))
    });
    ADDED.get_or_init(|| login.chain([(AGENT_VARIABLE, state_dir.to_owned())]).collect());
}

/// Sets the environment of a command that is about to start.
pub fn apply(command: &mut Command) {
    for name in WITHHELD {
        command.env_remove(name);
    }
    command.envs(ADDED.get().into_iter().flatten().cloned());
    fit_open_files();
}

/// Raises the limit on open files only while the agent uses half of them, which takes more than a
/// hundred simultaneous commands. Commands inherit the limit, and programs that use `select` fail
/// with more than the usual 1,024.
fn fit_open_files() {
    static AT_START: LazyLock<Option<(u64, u64)>> =
        LazyLock::new(|| getrlimit(Resource::RLIMIT_NOFILE).ok());
    let Some((soft, hard)) = AT_START.filter(|(soft, hard)| *soft < MANY_FILES.min(*hard)) else {
        return;
    };
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count) as u64;
    let wanted = if open > soft / 2 { MANY_FILES.min(hard) } else { soft };
    if let Err(error) = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) {
        tracing::debug!(%error, "cannot change the limit on open files");
    }
}
