//! Restarts the agent in the same process with the same arguments. If the agent's binary was
//! replaced, the new version starts.
//!
//! The etcd process ends before the restart. The system closes all open files during the restart.
//!
//! If a cluster recovery was requested, this module runs it just before the new agent starts. No
//! agent uses the state directory at that time.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::temporary_state;
use crate::api::EXIT_FAILED;
use quorate_base::ident::HostName;
use quorate_base::stderr::tell;
use quorate_cluster::runtime::etcd::process::THIS_PROGRAM;
use quorate_cluster::runtime::{AgentOrder, recovery};

/// Linux adds this suffix to the path of a running binary that was replaced.
const REPLACED: &str = " (deleted)";

/// Replaces this process with a new agent. Returns an exit code if that fails.
pub(super) fn start(order: &AgentOrder, folder: &Path, host: &HostName) -> u8 {
    if let AgentOrder::Recover { request, recovery } = order {
        recovery::and_note(folder, host, request, recovery);
    }
    let program = match std::env::current_exe() {
        Ok(path) => original(path),
        Err(why) => {
            tell(format_args!("error: cannot restart: cannot find the agent's binary: {why}\n"));
            return EXIT_FAILED;
        }
    };
    tracing::info!("restarting the agent");
    let folder = temporary_state::hand_over_to(std::process::id(), folder);
    let exec = |file: &Path| {
        Command::new(file)
            .arg0(&program)
            .args(std::env::args_os().skip(1))
            .env(temporary_state::STATE_DIR_VARIABLE, &folder)
            .exec()
    };
    let mut why = exec(&program);
    // A recovered cluster has no other member, so its agent must come back in any case.
    if matches!(order, AgentOrder::Recover { .. }) {
        tracing::warn!(error = %why, "cannot start {}; keeping this version", program.display());
        why = exec(Path::new(THIS_PROGRAM));
    }
    tell(format_args!("error: cannot restart {}: {why}\n", program.display()));
    EXIT_FAILED
}

/// The path that a replaced binary had.
pub(super) fn original(path: PathBuf) -> PathBuf {
    match path.to_str().and_then(|text| text.strip_suffix(REPLACED)) {
        Some(name) if !path.exists() => PathBuf::from(name),
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_program_is_found_by_its_path() {
        let replaced = PathBuf::from("/usr/bin/quorate (deleted)");
        assert_eq!(original(replaced), PathBuf::from("/usr/bin/quorate"));
        assert_eq!(original("/usr/bin/quorate".into()), PathBuf::from("/usr/bin/quorate"));
    }
}
