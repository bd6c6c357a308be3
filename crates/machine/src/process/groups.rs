//! Starts a program with all groups of its user.
//!
//! The standard library can set these groups only in unsafe code. So `setpriv` switches the user,
//! and then becomes the program.

use std::collections::BTreeMap;

use nix::unistd::Gid;
use tokio::process::Command;

use super::identity::Identity;
use super::{environment, find_tool};

/// Variables whose names start like this make the C library load or write files. `setpriv` starts
/// as root, so they are set only after it has switched the user.
const LOADER_VARIABLES: [&str; 7] =
    ["LD_", "GCONV_", "GLIBC_", "MALLOC_", "LOCPATH", "NLSPATH", "OPENSSL_"];

/// The command for `program`, without its arguments. `None` if the host lacks the tools.
pub(super) fn command(
    program: &str,
    uid: u32,
    identity: &Identity,
    env: &BTreeMap<String, String>,
) -> Option<Command> {
    let gid = identity.gid.unwrap_or_else(|| Gid::effective().as_raw());
    let mut command = Command::new(find_tool("setpriv")?);
    command.arg(format!("--reuid={uid}")).arg(format!("--regid={gid}"));
    command.args(["--init-groups", "--"]);

    environment::apply(&mut command);
    command.envs(identity.variables.iter().cloned());
    let mut assignments = Vec::new();
    for (name, value) in env {
        if LOADER_VARIABLES.iter().any(|start| name.starts_with(start)) {
            assignments.push(format!("{name}={value}"));
        } else {
            command.env(name, value);
        }
    }
    if !assignments.is_empty() {
        command.arg(find_tool("env")?).args(assignments);
    }

    command.arg(program);
    Some(command)
}
