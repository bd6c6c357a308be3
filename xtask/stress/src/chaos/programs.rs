//! Finds the programs under test, and identifies their build by the current commit and by digests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use lab::paths;
use lab::ui::Ui;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The source paths of the agent and of the toolkit. The check for uncommitted changes looks only
/// at these paths.
const SOURCES: [&str; 5] = ["src", "crates", "xtask", "Cargo.toml", "Cargo.lock"];

/// The programs of the hosts that run as processes.
pub(super) struct Programs {
    pub(super) agent: PathBuf,
    pub(super) older_agent: Option<PathBuf>,
    pub(super) etcd: PathBuf,
    /// The digest of all of them.
    pub(super) digest: String,
    pub(super) etcd_version: String,
}

impl Programs {
    /// Builds the agent and fetches etcd, if necessary.
    pub(super) fn find(older_agent: Option<&Path>) -> anyhow::Result<Programs> {
        let mut digest = Sha256::new();
        let mut resolve = |path: &Path| -> anyhow::Result<PathBuf> {
            digest
                .update(fs::read(path).with_context(|| format!("cannot read {}", path.display()))?);
            Ok(fs::canonicalize(path)?)
        };
        let older_agent = older_agent.map(&mut resolve).transpose()?;
        let agent = resolve(&lab::agent_program()?)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let etcd = resolve(&runtime.block_on(lab::image::etcd(&Ui::new(false, true)))?)?;

        let version = Command::new(&etcd).arg("--version").output().context("cannot run etcd")?;
        let version = String::from_utf8_lossy(&version.stdout);
        let etcd_version = version.split_whitespace().nth(2).unwrap_or_default().to_owned();
        let digest = hex::encode(digest.finalize());
        Ok(Programs { agent, older_agent, etcd, digest, etcd_version })
    }
}

/// Identifies the build of quorate that was tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Build {
    /// The commit that was checked out.
    pub(super) commit: String,
    /// Whether the tested programs were built from a clean checkout of `commit`.
    pub(super) exact: bool,
    /// The content digest of the container image that the nodes run.
    pub(super) image: String,
}

impl Build {
    /// Whether two builds are equivalent: they have the same image, or both were built from clean
    /// checkouts of the same commit.
    pub(super) fn same(&self, other: &Build) -> bool {
        let commit = self.exact && other.exact && self.commit == other.commit;
        commit || self.image == other.image
    }
}

/// Identifies the current build. With `has_nodes`, builds the nodes' image first if necessary.
///
/// # Errors
/// Fails if the container engine does not answer, or if there is no image.
pub(super) fn now(has_nodes: bool) -> anyhow::Result<Build> {
    let image = if has_nodes { lab::image_key()? } else { String::new() };
    let commit = git(&["rev-parse", "HEAD"]).unwrap_or_default();
    let changed = git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat());
    let unchanged = changed.is_some_and(|files| files.is_empty());
    // The environment variable `QUORATE_AGENT` can name an existing agent binary. That binary may
    // come from any commit, so `exact` is false if the variable is set.
    let exact = unchanged && !commit.is_empty() && std::env::var_os("QUORATE_AGENT").is_none();
    Ok(Build { commit, exact, image })
}

/// The output of a git command, if it succeeds.
fn git(words: &[&str]) -> Option<String> {
    let root = paths::root();
    let mut git = Command::new("git");
    // Set `safe.directory`, because the clone may belong to another user.
    git.arg("-c").arg(format!("safe.directory={}", root.display())).args(words);
    let output = git.current_dir(root).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
