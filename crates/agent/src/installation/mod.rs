//! How quorate is installed on a host. The agent's jobs and the commands that set it up share this.

pub mod etcd;
pub mod removal;
pub mod service;

use std::ffi::OsStr;
use std::fmt::Display;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sys::stat::{Mode, umask};
use nix::unistd::Uid;
use tokio::process::Command;

use crate::Surroundings;
use quorate_base::ident::{HostName, shown_up_to};
use quorate_base::state_file::{Survives, write};
use quorate_cluster::state_folder::StateIdentity;

/// The script that installs quorate.
pub const INSTALL: &str = include_str!("../../../../packaging/install");
/// The program that the service runs.
pub const PROGRAM: &str = "/usr/bin/quorate";
/// The state directory that systemd gives to the service.
pub const STATE: &str = "/var/lib/quorate";
/// The graph file of a service that receives no deploys, and its first content.
pub const GRAPH: (&str, &str) =
    ("/etc/quorate/site.yaml", include_str!("../../../../packaging/site.yaml"));
/// How much of a program's complaint an error quotes, in characters.
const QUOTE_MAX: usize = 2_000;

/// A step has failed. The text says which, and why.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

impl Error {
    /// For `map_err`: makes the sentence "cannot `what`: why".
    pub(crate) fn of<E: Display>(what: impl Display) -> impl FnOnce(E) -> Self {
        move |why| Error(format!("cannot {what}: {why}"))
    }
}

/// Whether this process can manage the units of the system.
pub fn controls_systemd() -> bool {
    Uid::effective().is_root() && Path::new("/run/systemd/system").is_dir()
}

/// Gives this process the umask of a service, whatever the login had.
pub fn use_umask_of_service() {
    umask(Mode::from_bits_truncate(0o022));
}

/// The state directory of the service.
pub fn state_dir(host: &HostName) -> PathBuf {
    Surroundings { state_directory: Some(STATE.into()), ..Surroundings::default() }.state_dir(host)
}

pub fn identity(state_dir: &Path) -> Option<StateIdentity> {
    StateIdentity::parse(&fs::read_to_string(state_dir.join("identity.json")).ok()?).ok()
}

/// Runs a program, and returns its output. Ctrl-C does not reach it.
pub async fn run(words: &[&str]) -> Result<String, Error> {
    let mut command = Command::new(words[0]);
    output(&format!("run `{}`", words.join(" ")), command.args(&words[1..])).await
}

/// Runs a verb of [`INSTALL`]. The error is "cannot `what`". There is no time limit, because a
/// killed dpkg leaves a package half installed.
pub(crate) async fn script(what: &str, verb: &str, arguments: &[&OsStr]) -> Result<String, Error> {
    output(what, Command::new("sh").args(["-c", INSTALL, "sh", verb]).args(arguments)).await
}

async fn output(what: &str, command: &mut Command) -> Result<String, Error> {
    let output = command.process_group(0).stdin(Stdio::null()).output().await;
    let output = output.map_err(Error::of(what))?;
    if !output.status.success() {
        let lines = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " / ");
        let why = if lines.is_empty() { output.status.to_string() } else { lines };
        return Err(Error::of(what)(shown_up_to(&why, QUOTE_MAX)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Replaces a file at once, and creates its directory.
pub fn put(path: &str, bytes: &[u8], mode: u32) -> Result<(), Error> {
    let file = Path::new(path);
    (file.parent().map_or(Ok(()), fs::create_dir_all))
        .and_then(|()| write(file, bytes, Survives::PowerFailure))
        .and_then(|()| fs::set_permissions(file, fs::Permissions::from_mode(mode)))
        .map_err(Error::of(format!("write {path}")))
}
