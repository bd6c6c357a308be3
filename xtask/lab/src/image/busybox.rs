//! The commands that a busybox provides.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

/// The commands that the toolkit itself runs in every node.
pub(super) const NEEDED: [&str; 5] = ["sh", "timeout", "mkdir", "mv", "sleep"];
/// Further commands that every usual build of busybox has.
const USUAL: &str = "[ awk cat chmod chown cp cut date diff echo env false find grep head hostname \
    id ip kill less ln ls nc ping printf ps rm sed sha256sum sort stat stty tail tar tee test \
    touch tr true vi wc wget xargs";

/// Asks the program for its commands, such as `ls`. If this machine cannot start it, as for an
/// engine of another architecture, returns the usual commands.
pub(super) fn applets(program: &Path) -> Vec<String> {
    // The name decides which command runs. A path without a folder must not be searched in `PATH`.
    let asked = Command::new(Path::new(".").join(program)).arg0("busybox").arg("--list").output();
    let Ok(answer) = asked else {
        return NEEDED.into_iter().chain(USUAL.split(' ')).map(str::to_owned).collect();
    };
    let is_applet = |name: &&str| !["", ".", "..", "busybox"].contains(name) && !name.contains('/');
    String::from_utf8_lossy(&answer.stdout).lines().filter(is_applet).map(str::to_owned).collect()
}
