//! Asks git about the checkout that contains the directory to deploy.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_base::ident::shown_up_to;
use quorate_exchange::deploys::Checkout;

/// How many characters of a commit's subject a deploy records. Every host reads every record.
const SUBJECT_MAX: usize = 72;
/// How many earlier edits of one file are read. Each of them starts git twice.
const EDITS_MAX: usize = 100;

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
pub fn checkout(path: &Path) -> Option<Checkout> {
    let folder = if path.is_dir() { path } else { path.parent()? };
    if !may_be_checkout(&path.canonicalize().ok()?) {
        return None;
    }
    let status = git(folder, &["status", "--porcelain=v2", "--branch", "--", "."])?;
    let header = |key, none| {
        let value = status.lines().find_map(|line| line.strip_prefix(key));
        value.filter(|value| *value != none).map(str::to_owned)
    };
    let head = git(folder, &["log", "-1", "--no-show-signature", "--format=%at %s"]);
    let (authored, subject) = head.as_deref().and_then(|line| line.split_once(' ')).unzip();
    Some(Checkout {
        commit: header("# branch.oid ", "(initial)")?,
        branch: header("# branch.head ", "(detached)"),
        changed: status.lines().any(|line| !line.starts_with('#')),
        subject: subject.filter(|it| !it.is_empty()).map(|it| shown_up_to(it, SUBJECT_MAX)),
        authored: authored.and_then(|seconds| seconds.parse().ok()),
    })
}

/// A file as one commit has it.
pub(crate) struct FileVersion {
    pub(crate) executable: bool,
    pub(crate) bytes: Vec<u8>,
}

/// A part of the history of `HEAD`.
#[derive(Clone, Copy)]
pub(crate) enum Since<'a> {
    Start,
    /// The commits after this ancestor.
    Commit(&'a str),
    /// The commits from this time on, in seconds since 1970.
    Time(u64),
}

/// The commits that lead to `HEAD`, as far as the clone has them.
pub(crate) struct GitHistory {
    folder: PathBuf,
    /// The name of the graph file, if only that is deployed.
    single_file: Option<String>,
    /// The parents that a shallow clone names, but does not have.
    missing_parents: OnceCell<Vec<String>>,
}

impl GitHistory {
    /// The history of the directory or the single file to deploy.
    pub(crate) fn of(path: &Path) -> Self {
        let (folder, single_file) = if path.is_dir() {
            (path, None)
        } else {
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
            (path.parent().unwrap_or(Path::new(".")), name)
        };
        GitHistory { folder: folder.to_owned(), single_file, missing_parents: OnceCell::new() }
    }

    pub(crate) fn is_shallow(&self) -> bool {
        !self.missing_parents().is_empty()
    }

    fn missing_parents(&self) -> &[String] {
        self.missing_parents.get_or_init(|| {
            let mut parents = Vec::new();
            // Git treats the oldest commits of a shallow clone as roots, but keeps their headers.
            for root in self.ask(&["rev-list", "--max-parents=0", "HEAD"]).lines() {
                let commit = self.ask(&["cat-file", "commit", root]);
                let header = commit.lines().take_while(|line| !line.is_empty());
                let named = header.filter_map(|line| line.strip_prefix("parent "));
                parents.extend(named.map(str::to_owned));
            }
            parents
        })
    }

    /// Whether `commit` is `HEAD` or one of its ancestors.
    pub(crate) fn includes(&self, commit: &str) -> bool {
        is_hash(commit)
            && (git(&self.folder, &["merge-base", "--is-ancestor", commit, "HEAD"]).is_some()
                || self.missing_parents().iter().any(|parent| parent == commit))
    }

    /// Whether the history has an amended or rebased version of the `deployed` commit.
    pub(crate) fn has_rewritten(&self, deployed: &Checkout, since: Since<'_>) -> bool {
        let authored = match deployed.authored {
            Some(seconds) => seconds.to_string(),
            None if is_hash(&deployed.commit) => {
                self.ask(&["log", "-1", "--no-show-signature", "--format=%at", &deployed.commit])
            }
            None => return false,
        };
        for line in self.log(since, &["--format=%H %at %s"], None).lines() {
            let mut parts = line.splitn(3, ' ');
            let (Some(commit), Some(date)) = (parts.next(), parts.next()) else { continue };
            if date != authored {
                continue;
            }
            // Two people can commit in the same second, so the date alone is not enough.
            let subject = parts.next().map(|subject| shown_up_to(subject, SUBJECT_MAX));
            if subject == deployed.subject || self.is_amended_here(commit) {
                return true;
            }
        }
        false
    }

    fn is_amended_here(&self, commit: &str) -> bool {
        let reflog = self.ask(&["reflog", "--no-show-signature", "--format=%H %gs"]);
        reflog.contains(&format!("{commit} commit (amend)"))
    }

    /// A deployed file before and after each commit that has changed it. `None` is a missing file.
    pub(crate) fn edits_of(
        &self,
        path: &str,
        since: Since<'_>,
    ) -> impl Iterator<Item = [Option<FileVersion>; 2]> {
        let path = self.single_file.as_deref().unwrap_or(path);
        let options = ["--format=", "--raw", "--root", "--no-abbrev", "--no-renames"];
        let listed = self.log(since, &options, Some(path));
        let lines = Vec::from_iter(listed.lines().take(EDITS_MAX).map(str::to_owned));
        // Each line has the form `:MODE MODE OBJECT OBJECT STATUS<tab>PATH`.
        lines.into_iter().filter_map(|line| {
            let words = Vec::from_iter(line.strip_prefix(':')?.split(' '));
            let [old_mode, new_mode, old, new, ..] = words[..] else { return None };
            Some([self.version(old_mode, old)?, self.version(new_mode, new)?])
        })
    }

    /// `None` if the object is unreadable, and `Some(None)` if the mode stands for a missing file.
    fn version(&self, mode: &str, object: &str) -> Option<Option<FileVersion>> {
        if mode == "000000" {
            return Some(None);
        }
        let bytes = git_bytes(&self.folder, &["cat-file", "blob", object])?;
        Some(Some(FileVersion { executable: mode == "100755", bytes }))
    }

    fn log(&self, since: Since<'_>, options: &[&str], path: Option<&str>) -> String {
        let limit = match since {
            Since::Commit(commit) if is_hash(commit) => format!("^{commit}"),
            Since::Time(seconds) => format!("--max-age={seconds}"),
            Since::Start | Since::Commit(_) => "HEAD".to_owned(),
        };
        let mut args = vec!["--literal-pathspecs", "log", "--no-show-signature"];
        args.extend(options);
        // A shallow clone may lack the ancestor itself.
        args.extend(["--ignore-missing", &limit, "HEAD", "--"]);
        args.extend(path);
        self.ask(&args)
    }

    fn ask(&self, args: &[&str]) -> String {
        git(&self.folder, args).unwrap_or_default()
    }
}

/// A record in the store could have any text in the place of a commit, such as an option of git.
fn is_hash(commit: &str) -> bool {
    commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The output of a git command, if it succeeds.
fn git(folder: &Path, args: &[&str]) -> Option<String> {
    let output = git_bytes(folder, args)?;
    Some(String::from_utf8_lossy(&output).trim_end_matches('\n').to_owned())
}

fn git_bytes(folder: &Path, args: &[&str]) -> Option<Vec<u8>> {
    let folder = if folder.is_empty() { Path::new(".") } else { folder };
    let mut command = Command::new("git");
    command.arg("-C").arg(folder).args(args).stdin(Stdio::null()).stderr(Stdio::null());
    Some(command.output().ok().filter(|output| output.status.success())?.stdout)
}
