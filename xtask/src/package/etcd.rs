//! Chooses the etcd that the agent's packages bring: the release that `packaging/etcd` names, or
//! Debian's where that release cannot be reached.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use sha2::{Digest as _, Sha256};

use super::finish;
use lab::image::{self, BundledFile};
use lab::paths::{self, Exit};
use lab::ui::Ui;

/// The exit code of `packaging/etcd fetch` if it cannot reach the release.
const UNREACHABLE: i32 = 3;

/// The variables with which `packaging/etcd` downloads from other servers.
const MIRRORS: [&str; 2] = ["XTASK_ETCD_REPOSITORY", "XTASK_GO_PROXY"];

/// The etcd for a package.
pub(super) struct BundledEtcd {
    /// The programs and their licences.
    pub(super) files: Vec<BundledFile>,
    /// The version of the official release. `None` for Debian's etcd.
    pub(super) release: Option<String>,
}

/// Downloads etcd unless it is on disk already, and reports which one it is.
///
/// # Errors
/// Fails if the release is damaged or a licence is missing. With `requires_release`, also fails if
/// the release cannot be reached.
pub(super) async fn choose(requires_release: bool, ui: Ui) -> anyhow::Result<BundledEtcd> {
    let script = paths::root().join("packaging/etcd");
    let mut ask = Command::new(&script);
    ask.arg("version");
    let version = finish(ask)?.trim().to_owned();

    let folder = download_folder(&script)?;
    if !folder.is_dir() {
        let mut fetch = tokio::process::Command::new(&script);
        fetch.args(["fetch", image::arch()]).arg(&folder).kill_on_drop(true);
        let output = fetch.output().await.context("cannot start packaging/etcd")?;
        let why = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        if output.status.code() == Some(UNREACHABLE) && !requires_release {
            let risk = format!("Debian sid's, which may lack security fixes of {version}");
            ui.line("etcd", &format!("{risk} ({why})"));
            return Ok(BundledEtcd { files: image::debian_etcd().await?, release: None });
        }
        if !output.status.success() {
            return Err(Exit::error(Exit::FAILED, format!("cannot get etcd {version}: {why}")));
        }
    }

    ui.line("etcd", &format!("the official release {version}, with a verified checksum"));
    let [etcd, copyright, libraries] =
        ["etcd", "copyright", "libraries"].map(|name| folder.join(name));
    Ok(BundledEtcd { files: image::etcd_files(etcd, copyright, libraries), release: Some(version) })
}

/// Where the download is kept. Another version, architecture or server gets another folder.
fn download_folder(script: &Path) -> anyhow::Result<PathBuf> {
    let mut digest = Sha256::new();
    digest.update(std::fs::read(script).with_context(|| script.display().to_string())?);
    for name in MIRRORS {
        digest.update(format!("{name}={}\n", std::env::var(name).unwrap_or_default()));
    }
    let digest = hex::encode(&digest.finalize()[..8]);
    Ok(paths::target().join(format!("tools/etcd-{}-{digest}", image::arch())))
}
