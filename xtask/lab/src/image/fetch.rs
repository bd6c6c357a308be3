//! Downloads the Linux distribution's etcd and busybox packages into the target folder. This module
//! needs no root privileges and installs nothing.
//!
//! The module downloads its own copy of apt's package lists, because the machine's lists may be
//! missing or old.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::sources::{self, fetched};

/// The packages that contain etcd, etcdctl and busybox. These names are valid in Debian 11 to 13,
/// and in Ubuntu from 20.04.
const PACKAGES: [&str; 3] = ["etcd-server", "etcd-client", "busybox-static"];

/// Debian releases that ship different etcd versions: bookworm has 3.4, trixie has an early 3.5,
/// and sid has the current 3.5.
pub const SUITES: [&str; 3] = ["bookworm", "trixie", "sid"];

/// The file that describes this machine's package sources for Debian.
const DEBIAN: &str = "/etc/apt/sources.list.d/debian.sources";

/// Downloads the packages of etcd, etcdctl and busybox, and unpacks them.
///
/// # Errors
/// Fails if apt-get is missing or exits with an error. The error contains the last line of
/// apt-get's output. It also says which packages to install.
pub(crate) async fn programs() -> anyhow::Result<()> {
    let missing = |why: String| sources::missing_program("etcd", arch(), &why);
    unpack(&fetched(), &PACKAGES, None).await.map_err(missing)
}

/// Returns the path of the etcd binary from the Debian release `suite`. Downloads the binary if it
/// is not on disk yet.
///
/// # Errors
/// Fails if this machine does not use packages from Debian, or if the download fails.
pub async fn etcd_of_release(suite: &str) -> Result<PathBuf, String> {
    let home = crate::paths::target().join("tools").join(format!("etcd-{suite}"));
    let etcd = home.join("usr/bin/etcd");
    if !etcd.is_file() {
        let lists = std::fs::read_to_string(DEBIAN).map_err(|why| format!("{DEBIAN}: {why}"))?;
        unpack(&home, &PACKAGES[..2], Some(&lists_of(suite, &lists))).await?;
    }
    Ok(etcd)
}

/// Returns the first entry of an apt sources file, with the release replaced by `suite`. The
/// parameter `all` is the file's text.
fn lists_of(suite: &str, all: &str) -> String {
    let first = all.lines().take_while(|line| !line.trim().is_empty());
    let line = |line: &str| match line.starts_with("Suites:") {
        true => format!("Suites: {suite}\n"),
        false => format!("{line}\n"),
    };
    first.map(line).collect()
}

/// Downloads packages and unpacks them into `home`. Uses the package sources in `lists`, or the
/// machine's sources if `lists` is `None`.
async fn unpack(home: &Path, packages: &[&str], lists: Option<&str>) -> Result<(), String> {
    let cannot = |why: std::io::Error| why.to_string();
    let parent = home.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(parent).map_err(cannot)?;
    // Dropping `work` removes this temporary folder, so an interrupted download leaves nothing
    // behind.
    let work = tempfile::Builder::new().prefix("node.").tempdir_in(parent).map_err(cannot)?;
    apt_folders(work.path()).map_err(cannot)?;
    std::fs::create_dir(work.path().join("root")).map_err(cannot)?;
    // Give apt an empty list of installed packages. It can then download any version, even if this
    // machine has another version installed.
    std::fs::write(work.path().join("status"), "").map_err(cannot)?;
    if let Some(lists) = lists {
        std::fs::write(work.path().join("sources/debian.sources"), lists).map_err(cannot)?;
    }
    apt(work.path(), lists.is_some(), &["update"]).await?;
    let download: Vec<&str> = ["download"].iter().chain(packages).copied().collect();
    apt(work.path(), lists.is_some(), &download).await?;
    let root = work.path().join("root");
    for deb in std::fs::read_dir(work.path().join("debs")).map_err(cannot)? {
        let mut command = Command::new("dpkg-deb");
        command.arg("-x").arg(deb.map_err(cannot)?.path()).arg(&root);
        finish(command).await?;
    }
    // Another process may have finished first. In that case, keep the files that it unpacked.
    if std::fs::rename(&root, home).is_err() && !home.join("usr/bin/etcd").is_file() {
        std::fs::remove_dir_all(home).or_else(gone).map_err(cannot)?;
        std::fs::rename(&root, home).map_err(cannot)?;
    }
    Ok(())
}

/// This machine's architecture: `amd64` or `arm64`. The Linux distribution and the container engine
/// both use these names.
pub fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "aarch64" => "arm64",
        _ => "amd64",
    }
}

fn gone(failure: std::io::Error) -> std::io::Result<()> {
    match failure.kind() {
        std::io::ErrorKind::NotFound => Ok(()),
        _ => Err(failure),
    }
}

/// Creates the folders that [`apt`] needs below `work`.
pub(super) fn apt_folders(work: &Path) -> std::io::Result<()> {
    let folders = ["lists/partial", "cache/archives/partial", "debs", "sources"];
    folders.iter().try_for_each(|folder| std::fs::create_dir_all(work.join(folder)))
}

/// Runs `apt-get` with its state below `work`. The file `status` there lists the installed
/// packages. With `own_lists`, the folder `sources` replaces this machine's package sources.
pub(super) async fn apt(work: &Path, own_lists: bool, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("apt-get");
    if own_lists {
        let folder = work.join("sources");
        command.args(["-o", "Dir::Etc::sourcelist=/dev/null"]);
        command.args(["-o", &format!("Dir::Etc::sourceparts={}", folder.display())]);
    }
    command
        .arg("-q")
        .args(["-o", &format!("Dir::State::Lists={}", work.join("lists").display())])
        .args(["-o", &format!("Dir::State::status={}", work.join("status").display())])
        .args(["-o", &format!("Dir::Cache={}", work.join("cache").display())])
        // Make apt download as the current user. By default, apt switches to its sandbox user, who
        // cannot read the toolkit's temporary folder.
        .args(["-o", "APT::Sandbox::User="])
        .args(arguments)
        .current_dir(work.join("debs"));
    finish(command).await
}

/// Runs a program to its end. An error holds the line that tells the cause.
pub(super) async fn finish(mut command: Command) -> Result<(), String> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let ended = command.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = ended.map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => format!("this machine has no {name}"),
        _ => format!("{name}: {e}"),
    })?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    // apt names the cause in its first error, and only its effects after that.
    let cause = said.lines().find(|line| line.starts_with("E: ")).or(said.trim().lines().last());
    Err(format!("{name} failed: {}", cause.unwrap_or("it printed nothing")))
}

/// Whether this machine can download packages.
pub(crate) fn possible() -> bool {
    is_installed("apt-get") && is_installed("dpkg-deb")
}

/// Whether `program` is in `PATH`.
pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_another_release_come_from_the_same_place() {
        let own = "Types: deb\nURIs: http://deb.debian.org/debian\nSuites: bookworm \
            bookworm-updates\nComponents: main\n\nTypes: deb\nSuites: bookworm-security\n";
        let wanted =
            "Types: deb\nURIs: http://deb.debian.org/debian\nSuites: sid\nComponents: main\n";
        assert_eq!(lists_of("sid", own), wanted);
    }
}
