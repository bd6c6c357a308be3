//! Builds the two layers that come from a Debian mirror, and keeps them in the target folder. The
//! name of each file is a digest of the settings that it was built with.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use crate::image::apt::{self, Apt, Purpose, SUITE};
use crate::image::{archive, fetch};
use crate::paths::Exit;
use crate::surroundings::RECORDED;
use crate::ui::Ui;

/// The script that adds packages to a repository, here and in a node.
pub(super) const REPO_ADD: &str = include_str!("../../../debian/repo-add");

/// The options of `mmdebstrap`. The hook removes what it has copied from this machine, and the
/// script that would keep packages from starting their services.
const BOOTSTRAP: [&str; 4] = [
    "--variant=minbase",
    "--format=tar",
    "--include=systemd,systemd-sysv,procps,passwd,mount,libgcc-s1",
    "--customize-hook=cd \"$1\" && rm -f etc/hostname etc/resolv.conf usr/sbin/policy-rc.d \
     etc/apt/sources.list etc/apt/sources.list.d/*",
];

/// A longer wait for the lock gets a note.
const SILENT_WAIT: Duration = Duration::from_secs(1);

/// Waits until no other process builds a Debian image. Dropping the file ends the lock.
pub(super) async fn lock() -> anyhow::Result<File> {
    fs::create_dir_all(folder())?;
    let file = File::create(folder().join("lock"))?;
    // The runtime would wait for one of its own threads when it ends, also after Ctrl-C.
    let (sender, mut receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || sender.send(file.lock().map(|()| file)));
    if let Ok(locked) = tokio::time::timeout(SILENT_WAIT, &mut receiver).await {
        return Ok(locked??);
    }

    if std::env::var_os(RECORDED).is_none() {
        eprintln!("note: waiting for another check, which is building an image for its nodes");
    }
    Ok(receiver.await??)
}

/// Returns the path of the layer with Debian itself.
pub(super) async fn system(ui: &Ui) -> anyhow::Result<PathBuf> {
    let path = folder().join(format!("system-{}.tar", system_key()));
    if path.exists() {
        return Ok(path);
    }
    let way = Purpose::System.way();
    ui.line("debian", &format!("building the system {way}; this takes a minute, once"));
    let build = async |apt: &Apt| Ok(fs::rename(apt.bootstrap(SUITE, &BOOTSTRAP).await?, &path)?);
    apt::with(Purpose::System, &folder(), ui, build).await?;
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
    let names: Vec<&str> = packages.iter().copied().collect();
    ui.line("debian", &format!("downloading {}", names.join(", ")));
    let installed = extract(File::open(system)?, "./var/lib/dpkg/status")
        .with_context(|| format!("{} is damaged; delete it", system.display()))?;
    let build = async |apt: &Apt| {
        download(apt, &installed, "install", &names).await?;
        // There is no file if the system already has all of the packages.
        let files = r#"mkdir repo; set -- debs/*.deb; [ -e "$1" ] || exit 0"#;
        apt.script(&format!("umask 022; REPOSITORY=repo; {files}\n{REPO_ADD}")).await?;
        let repository = apt.result("repo").await?;
        let built = repository.with_extension("tar");
        let mut layer = tar::Builder::new(File::create(&built)?);
        layer.mode(tar::HeaderMode::Deterministic);
        layer.follow_symlinks(false);
        layer.append_dir_all("srv/repo", repository)?;
        layer.finish()?;
        Ok(fs::rename(built, &path)?)
    };
    apt::with(Purpose::Packages, &folder(), ui, build).await?;
    Ok(path)
}

/// Downloads the packages that the command `verb` of apt would install into the folder `debs`.
/// `installed` is dpkg's status file.
pub(super) async fn download(
    apt: &Apt,
    installed: &[u8],
    verb: &str,
    packages: &[&str],
) -> anyhow::Result<()> {
    apt.update(Some(SUITE), installed).await?;
    // Without the list, a misspelt name only takes longer to fail.
    drop(super::names::save(apt).await);
    download_more(apt, verb, packages).await
}

/// Like [`download`], with the lists that it has fetched.
pub(super) async fn download_more(apt: &Apt, verb: &str, packages: &[&str]) -> anyhow::Result<()> {
    let mut words = vec![verb, "--download-only", "--yes", "--no-install-recommends"];
    words.extend(["-o", "APT::Cmd::Pattern-Only=true", "-o", "Debug::NoLocking=true"]);
    words.extend(packages);
    apt.get(&words).await.map_err(|why| {
        let next = "check the names of the packages and the network, or set DEBIAN_MIRROR";
        Exit::error(Exit::MISSING, format!("{why}; {next}"))
    })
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

/// Reads the file `name` of a tar archive.
pub(super) fn extract(archive: impl std::io::Read, name: &str) -> anyhow::Result<Vec<u8>> {
    let mut reader = tar::Archive::new(archive);
    let mut entries = reader.entries()?.map_while(Result::ok);
    let found = entries.find(|entry| *entry.path_bytes() == *name.as_bytes());
    let mut bytes = Vec::new();
    found.with_context(|| format!("there is no {name}"))?.read_to_end(&mut bytes)?;
    Ok(bytes)
}
