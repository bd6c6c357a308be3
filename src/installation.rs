//! How quorate is installed on a host. The agent and the commands that set it up agree on this.

use std::path::Path;

use nix::unistd::Uid;

/// The script that installs quorate.
pub(crate) const INSTALL: &str = include_str!("../packaging/install");
/// The program that the service runs.
pub(crate) const PROGRAM: &str = "/usr/bin/quorate";

/// Whether this process can manage the units of the system.
pub(crate) fn controls_systemd() -> bool {
    Uid::effective().is_root() && Path::new("/run/systemd/system").is_dir()
}
