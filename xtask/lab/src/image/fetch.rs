//! Downloads the packages of etcd and busybox, and unpacks them into the target folder.

use std::path::{Path, PathBuf};

use super::apt::{self, Apt, Purpose};
use super::libraries::OWN;
use super::sources::{chosen_release, fetched};
use crate::ui::Ui;

/// The packages that contain etcd, etcdctl and busybox. These names are valid in Debian 11 to 13,
/// and in Ubuntu from 20.04.
const PACKAGES: [&str; 3] = ["etcd-server", "etcd-client", "busybox-static"];

/// Debian releases that ship different etcd versions: bookworm has 3.4, trixie has an early 3.5,
/// and sid has the current 3.5.
pub const SUITES: [&str; 3] = ["bookworm", "trixie", "sid"];

const NEWEST: &str = SUITES[SUITES.len() - 1];

/// Writes the licences of the Go libraries that are linked into etcd to the file `libraries`.
const COLLECT_LICENCES: &str = r#"sources=$(apt-cache -c apt.conf show etcd-server |
    sed -n 's/^Static-Built-Using: //p' | sed 's/ ([^)]*)//g; s/, /|/g')
apt-get -q -c apt.conf download "?source-package(\"^($sources)\$\") ?name(-dev\$)"
for package in *.deb; do
    printf '\n==== %s\n\n' "$(dpkg-deb --field "$package" Package)"
    dpkg-deb --fsys-tarfile "$package" | tar -xO --wildcards './usr/share/doc/*/copyright'
done >libraries"#;

/// Unpacks the downloads into `root`. Ubuntu before 24.04 has an etcd that the agent rejects.
const UNPACK: &str = r#"version=$(dpkg-deb --field etcd-server_*.deb Version)
case $version in [0-2].* | 3.[0-3].*) echo "etcd $version is older than 3.4" >&2; exit 1; esac
for package in *.deb; do dpkg-deb --extract "$package" root; done"#;

/// Downloads etcd, etcdctl and busybox.
///
/// # Errors
/// Fails if apt works neither here nor in a container. The error says what to install.
pub(crate) async fn programs(ui: &Ui) -> anyhow::Result<()> {
    if let Some(release) = chosen_release()? {
        ui.line("programs", &format!("fetching etcd and busybox of Debian {release}"));
        return etcd_of_release(release).await.map(drop);
    }

    let purpose = Purpose::of_programs();
    let way = purpose.way();
    ui.line("programs", &format!("fetching etcd and busybox {way} into the target folder"));
    let home = fetched(None);
    apt::with(purpose, &home.with_file_name(""), ui, async |apt| {
        let is_from_debian = purpose == Purpose::Packages || apt.is_in_container();
        unpack(apt, is_from_debian.then_some(apt::SUITE), &home).await
    })
    .await
}

/// Returns the path of the etcd binary from the Debian release `suite`. That release's etcdctl is
/// beside it, and from Debian 13 on, its busybox too. Downloads them if they are not on disk yet.
///
/// # Errors
/// Fails if apt works neither here nor in a container.
pub async fn etcd_of_release(suite: &str) -> anyhow::Result<PathBuf> {
    let home = fetched(Some(suite));
    let etcd = home.join("usr/bin/etcd");
    if !etcd.is_file() {
        let work = async |apt: &Apt| unpack(apt, Some(suite), &home).await;
        apt::with(Purpose::Packages, &home.with_file_name(""), &Ui::new(true, true), work).await?;
    }
    Ok(etcd)
}

/// A file of etcd: its place here, its path in a package, and its mode.
pub type BundledFile = (PathBuf, &'static str, u32);

/// Places the program `etcd`, and the `etcdutl` beside it, in a package.
fn program_files(etcd: PathBuf) -> [BundledFile; 2] {
    [
        (etcd.with_file_name("etcdutl"), "usr/lib/quorate/bundled/etcdutl", 0o755),
        (etcd, "usr/lib/quorate/bundled/etcd", 0o755),
    ]
}

/// Places those programs in a package, with etcd's licence and those of its `libraries`.
pub fn etcd_files(etcd: PathBuf, copyright: PathBuf, libraries: PathBuf) -> Vec<BundledFile> {
    let mut files = Vec::from(program_files(etcd));
    files.extend([
        (copyright, "usr/share/doc/quorate/etcd/copyright", 0o644),
        (libraries, "usr/share/doc/quorate/etcd/libraries", 0o644),
        (crate::paths::root().join("LICENSE-APACHE"), "usr/share/doc/quorate/etcd/LICENSE", 0o644),
    ]);
    files
}

/// The programs of Debian's newest etcd, which enforces permissions, at their places in a package.
pub(super) async fn bundled_programs() -> anyhow::Result<[BundledFile; 2]> {
    Ok(program_files(etcd_of_release(NEWEST).await?))
}

/// Debian's newest etcd with its licences.
///
/// # Errors
/// Fails if apt works neither here nor in a container.
pub async fn debian_etcd() -> anyhow::Result<Vec<BundledFile>> {
    let etcd = etcd_of_release(NEWEST).await?;
    let home = fetched(Some(NEWEST));
    let libraries = home.join("libraries");
    if !libraries.is_file() {
        let work = async |apt: &Apt| {
            apt.update(Some(NEWEST), b"").await?;
            apt.script(COLLECT_LICENCES).await?;
            Ok(std::fs::rename(apt.result("libraries").await?, &libraries)?)
        };
        apt::with(Purpose::Packages, &home.with_file_name(""), &Ui::new(true, true), work).await?;
    }

    Ok(etcd_files(etcd, home.join("usr/share/doc/etcd-server/copyright"), libraries))
}

/// Packs the newest etcd like a release of its makers, and returns the path of the archive.
///
/// # Errors
/// Fails if apt works neither here nor in a container.
pub async fn etcd_archive() -> anyhow::Result<PathBuf> {
    let etcd = etcd_of_release(NEWEST).await?;
    // The book names this path, so it does not follow cargo's settings.
    let target = crate::paths::root().join("target");
    std::fs::create_dir_all(&target)?;
    let packed = tempfile::NamedTempFile::new_in(&target)?;
    let mut tar = tokio::process::Command::new("tar");
    tar.args(["-I", "gzip -1", "-cf"]).arg(packed.path()).arg("-C").arg(etcd.with_file_name(".."));
    tar.args(["bin/etcd", "bin/etcdutl"]);
    anyhow::ensure!(tar.status().await?.success(), "tar cannot pack etcd");
    let archive = target.join("etcd.tar.gz");
    packed.persist(&archive)?;
    Ok(archive)
}

async fn unpack(apt: &Apt, suite: Option<&str>, home: &Path) -> anyhow::Result<()> {
    // One stale source of this machine fails the update, but the others may have the packages. If
    // they do not, the failed update is the cause.
    let updated = apt.update(suite, b"").await;
    if let Err(failure) = apt.get(&[&["download"], &PACKAGES[..]].concat()).await {
        return updated.and(Err(failure));
    }
    apt.script(UNPACK).await?;
    if apt.is_in_container() {
        // This machine's C library may be older, or not glibc at all.
        let list = "ldd etcd etcdctl | grep -o '/[^ ]*' | sort -u";
        apt.script(&format!("cd root/usr/bin; mkdir {OWN}; {list} | xargs -r cp -t {OWN}")).await?;
    }
    let root = apt.result("root").await?;
    // Another process may have finished first. In that case, keep the files that it unpacked.
    if std::fs::rename(&root, home).is_err() && !home.join("usr/bin/etcd").is_file() {
        std::fs::remove_dir_all(home)?;
        std::fs::rename(&root, home)?;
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
