//! Identifies which build is being tested, based on the current commit and the nodes' image.

use std::process::Command;

use super::record::Build;
use lab::paths;

/// The source paths of the agent and of the toolkit. The check for uncommitted changes looks only
/// at these paths.
const SOURCES: [&str; 5] = ["src", "crates", "xtask", "Cargo.toml", "Cargo.lock"];

/// Identifies the current build. Builds the agent first if necessary.
///
/// # Errors
/// Fails if the container engine does not answer, or if there is no image.
pub(super) fn now() -> anyhow::Result<Build> {
    let image = lab::image_key()?;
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
