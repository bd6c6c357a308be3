//! Builds the two layers that come from a Debian mirror, and keeps them in the target folder. The
//! name of each file is a digest of the settings that it was built with.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tokio::process::Command;

use crate::image::{archive, fetch};
use crate::paths::Exit;
use crate::ui::Ui;

/// The script that adds packages to a repository, here and in a node.
pub(super) const REPO_ADD: &str = include_str!("../../../debian/repo-add");

const SUITE: &str = "trixie";
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// The options of `mmdebstrap`. The hook removes what it has copied from this machine, and the
/// script that would keep packages from starting their services.
const BOOTSTRAP: [&str; 4] = [
    "--variant=minbase",
    "--format=tar",
    "--include=systemd,systemd-sysv,procps,passwd,mount,libgcc-s1",
    "--customize-hook=cd \"$1\" && rm -f etc/hostname etc/resolv.conf usr/sbin/policy-rc.d \
     etc/apt/sources.list etc/apt/sources.list.d/*",
];

/// Names a tool that the layers need and that this machine lacks, with the way to get it.
pub(crate) fn missing_tool() -> Option<&'static str> {
    if !fetch::possible() {
        Some("Debian nodes are built with apt; use a machine with Debian or Ubuntu")
    } else if !fetch::is_installed("mmdebstrap") {
        Some("Debian nodes need mmdebstrap; run: sudo apt install mmdebstrap uidmap")
    } else if !Path::new(KEYRING).exists() {
        Some("Debian nodes need Debian's keys; run: sudo apt install debian-archive-keyring")
    } else if nix::unistd::geteuid().is_root() {
        None
    } else if !fetch::is_installed("newuidmap") {
        Some("without root, mmdebstrap needs newuidmap; run: sudo apt install uidmap")
    } else if !has_subordinate_ids() {
        Some(
            "without root, mmdebstrap needs your user in /etc/subuid and /etc/subgid; run: sudo \
             usermod --add-subuids 100000-165535 --add-subgids 100000-165535 $USER",
        )
    } else {
        None
    }
}

/// Whether this user may map other users in a namespace.
fn has_subordinate_ids() -> bool {
    let id = nix::unistd::geteuid();
    let name = nix::unistd::User::from_uid(id).ok().flatten().map(|user| user.name);
    let is_own = |owner: &str| owner == id.to_string() || Some(owner) == name.as_deref();
    ["/etc/subuid", "/etc/subgid"].iter().all(|path| {
        let ranges = fs::read_to_string(path).unwrap_or_default();
        ranges.lines().filter_map(|line| line.split(':').next()).any(is_own)
    })
}

/// Waits until no other process builds a Debian image. Dropping the file ends the lock.
pub(super) async fn lock() -> anyhow::Result<File> {
    fs::create_dir_all(folder())?;
    let file = File::create(folder().join("lock"))?;
    // The runtime would wait for one of its own threads when it ends, also after Ctrl-C.
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(file.lock().map(|()| file)));
    Ok(receiver.await??)
}

/// Returns the path of the layer with Debian itself.
pub(super) async fn system(ui: &Ui) -> anyhow::Result<PathBuf> {
    let path = folder().join(format!("system-{}.tar", system_key()));
    if path.exists() {
        return Ok(path);
    }
    let work = begin()?;
    ui.line("debian", "building the system with mmdebstrap; this takes a minute, once");
    let built = work.path().join("system.tar");
    let mut command = Command::new("mmdebstrap");
    command.args(BOOTSTRAP).arg(SUITE).arg(&built).arg(source());
    // `mmdebstrap` removes its mounts and files when it gets Ctrl-C, so it must not be killed.
    let output = command.stdin(std::process::Stdio::null()).output().await?;
    if !output.status.success() {
        let log = String::from_utf8_lossy(&output.stderr);
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(10)..].join("\n");
        let text = format!("mmdebstrap failed; check the network, or set DEBIAN_MIRROR:\n{end}");
        return Err(Exit::error(Exit::MISSING, text));
    }
    fs::rename(built, &path)?;
    Ok(path)
}

/// Returns the path of the layer with `/srv/repo`. It holds `packages`, and those of their
/// dependencies that the layer `system` lacks.
pub(super) async fn repository(
    system: &Path,
    packages: &BTreeSet<&str>,
    ui: &Ui,
) -> anyhow::Result<PathBuf> {
    let path = folder().join(format!("repository-{}.tar", repository_key(packages)));
    if path.exists() {
        return Ok(path);
    }
    let work = begin()?;
    let work = work.path();
    let names: Vec<&str> = packages.iter().copied().collect();
    ui.line("debian", &format!("downloading {}", names.join(", ")));
    extract(system, "./var/lib/dpkg/status", &work.join("status"))?;
    let files = download(work, "install", &names).await?;

    let mut index = Command::new("sh");
    index.args(["-c", &format!("umask 022\n{REPO_ADD}"), "repo-add"]);
    index.args(files);
    index.env("REPOSITORY", work.join("repo"));
    fetch::finish(index).await.map_err(anyhow::Error::msg)?;
    let built = work.join("repository.tar");
    let mut layer = tar::Builder::new(File::create(&built)?);
    layer.mode(tar::HeaderMode::Deterministic);
    layer.append_dir_all("srv/repo", work.join("repo"))?;
    layer.finish()?;
    fs::rename(built, &path)?;
    Ok(path)
}

/// Downloads the packages that the command `verb` of apt would install, and returns their files.
/// The file `status` in `work` lists the packages that are installed already.
pub(super) async fn download(
    work: &Path,
    verb: &str,
    packages: &[&str],
) -> anyhow::Result<Vec<PathBuf>> {
    fetch::apt_folders(work)?;
    fs::write(work.join("sources/debian.list"), source())?;
    let failed = |why: String| {
        let next = "check the names of the packages and the network, or set DEBIAN_MIRROR";
        Exit::error(Exit::MISSING, format!("{why}; {next}"))
    };
    fetch::apt(work, true, &["update", "--error-on=any"]).await.map_err(failed)?;
    let mut words = vec![verb, "--download-only", "--yes", "--no-install-recommends"];
    words.extend(["-o", "APT::Cmd::Pattern-Only=true", "-o", "Debug::NoLocking=true"]);
    words.extend(packages);
    fetch::apt(work, true, &words).await.map_err(failed)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(work.join("cache/archives"))? {
        files.extend(Some(entry?.path()).filter(|file| file.extension() == Some("deb".as_ref())));
    }
    Ok(files)
}

/// A digest of the settings of both layers.
pub(super) fn repository_key(packages: &BTreeSet<&str>) -> String {
    archive::key(format!("{}{packages:?}{REPO_ADD}", system_key()).as_bytes())
}

pub(super) fn system_key() -> String {
    archive::key(format!("{SUITE}{BOOTSTRAP:?}{}", fetch::arch()).as_bytes())
}

pub(super) fn folder() -> PathBuf {
    crate::surroundings::get().cache.join("tools/debian")
}

/// Checks the tools, and creates a folder for one build.
pub(super) fn begin() -> anyhow::Result<tempfile::TempDir> {
    if let Some(problem) = missing_tool() {
        return Err(Exit::error(Exit::MISSING, problem));
    }
    Ok(tempfile::tempdir_in(std::path::absolute(folder())?)?)
}

/// The mirror, as a line of apt's `sources.list`.
fn source() -> String {
    let mirror = std::env::var("DEBIAN_MIRROR").ok().filter(|mirror| !mirror.is_empty());
    let mirror = mirror.as_deref().unwrap_or("http://deb.debian.org/debian");
    format!("deb [signed-by={KEYRING}] {mirror} {SUITE} main")
}

/// Copies the file `name` of a tar archive to `target`.
fn extract(archive: &Path, name: &str, target: &Path) -> anyhow::Result<()> {
    let mut reader = tar::Archive::new(File::open(archive)?);
    let mut entries = reader.entries_with_seek()?.map_while(Result::ok);
    let found = entries.find(|entry| *entry.path_bytes() == *name.as_bytes());
    let mut entry =
        found.with_context(|| format!("{} is damaged; delete it", archive.display()))?;
    entry.unpack(target)?;
    Ok(())
}
