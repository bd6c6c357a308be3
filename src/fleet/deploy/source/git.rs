//! Asks git about the checkout that contains the directory to deploy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_base::ident::shown_up_to;
use quorate_exchange::deploy::Checkout;

/// How many characters of a commit's subject a deploy records. Every host reads every record.
const SUBJECT_MAX: usize = 72;

/// What git's index says about a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tracked {
    File,
    Link,
    Submodule,
    /// A sparse checkout may omit the path.
    Skipped,
    Conflict,
}

/// Whether this directory is the top of a checkout.
pub(super) fn is_top(folder: &Path) -> bool {
    folder.join(".git").exists()
}

/// Starting git takes as long as storing a small deploy, so this test comes first.
fn may_be_checkout(path: &Path) -> bool {
    std::env::var_os("GIT_DIR").is_some() || path.ancestors().any(is_top)
}

/// The tracked paths below `root`. Empty if git is missing, or distrusts the checkout's owner.
pub(super) fn index(root: &Path) -> BTreeMap<String, Tracked> {
    let listed = may_be_checkout(root).then(|| git(root, &["ls-files", "-z", "-t", "-s"]));
    // Each line has the form `TAG MODE OBJECT STAGE<tab>PATH`.
    let one = |line: &str| {
        let (about, path) = line.split_once('\t')?;
        let tracked = match about.split(' ').collect::<Vec<_>>()[..] {
            [.., stage] if stage != "0" => Tracked::Conflict,
            ["S", ..] => Tracked::Skipped,
            [_, "120000", ..] => Tracked::Link,
            [_, "160000", ..] => Tracked::Submodule,
            _ => Tracked::File,
        };
        Some((path.to_owned(), tracked))
    };
    listed.flatten().unwrap_or_default().split('\0').filter_map(one).collect()
}

/// The entries below `root` that git ignores. Git does not look into other repositories.
pub(super) fn ignored(root: &Path) -> Option<BTreeSet<PathBuf>> {
    let listed = git(root, &["ls-files", "-z", "-o", "-i", "--exclude-standard", "--directory"])?;
    let mut all: BTreeSet<PathBuf> =
        listed.split_terminator('\0').map(|it| root.join(it)).collect();
    // Git also lists a directory that merely has no other entries than ignored ones.
    let parents: Vec<PathBuf> = all.iter().filter_map(|path| Some(path.parent()?.into())).collect();
    for parent in parents {
        all.remove(&parent);
    }
    Some(all)
}

/// The submodules that `.gitmodules` in this directory lists. An archive of a repository has this
/// file, but no index.
pub(super) fn submodules(folder: &Path) -> Vec<PathBuf> {
    let file = Some(folder.join(".gitmodules")).filter(|file| file.is_file());
    let text = file.and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
    let settings = text.lines().filter_map(|line| line.split_once('='));
    let paths = settings.filter(|(key, _)| key.trim() == "path");
    paths.map(|(_, path)| folder.join(path.trim().trim_matches('"'))).collect()
}

/// If the directory is in a git checkout, returns the state of that checkout. Returns `None` if git
/// is not installed.
pub(crate) fn checkout(path: &Path) -> Option<Checkout> {
    let folder = if path.is_dir() { path } else { path.parent()? };
    if !may_be_checkout(&path.canonicalize().ok()?) {
        return None;
    }
    let status = git(folder, &["status", "--porcelain=v2", "--branch", "--", "."])?;
    let header = |key, none| {
        let value = status.lines().find_map(|line| line.strip_prefix(key));
        value.filter(|value| *value != none).map(str::to_owned)
    };
    let subject = git(folder, &["log", "-1", "--no-show-signature", "--format=%s"]);
    Some(Checkout {
        commit: header("# branch.oid ", "(initial)")?,
        branch: header("# branch.head ", "(detached)"),
        changed: status.lines().any(|line| !line.starts_with('#')),
        subject: subject.filter(|it| !it.is_empty()).map(|it| shown_up_to(&it, SUBJECT_MAX)),
    })
}

/// Whether `commit` is missing from the git history of this directory. Also returns true if the git
/// command fails.
pub(crate) fn lacks(path: &Path, commit: &str) -> bool {
    let is_hash = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    let folder = if path.is_dir() { path } else { path.parent().unwrap_or(Path::new(".")) };
    is_hash && git(folder, &["merge-base", "--is-ancestor", commit, "HEAD"]).is_none()
}

/// The output of a git command, if it succeeds.
fn git(folder: &Path, args: &[&str]) -> Option<String> {
    let folder = if folder.is_empty() { Path::new(".") } else { folder };
    let mut command = Command::new("git");
    command.arg("-C").arg(folder).args(args).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned())
}
