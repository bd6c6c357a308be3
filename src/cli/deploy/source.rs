//! Reads the directory to deploy, and the state of its git checkout.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::cli::site::CommandError;
use crate::deploy::{Checkout, Directory, SourceFile, check_limits};
use crate::ident::shown;

/// Git's metadata directory, which is not deployed.
const GIT: &str = ".git";
/// If the user deploys a single graph file instead of a directory, the file gets this name.
const SITE_FILE: &str = "site.yaml";

/// A file that was found in the directory to deploy. Its content has not been read yet.
struct Found {
    /// The path, relative to the deployed directory.
    path: String,
    size: u64,
    executable: bool,
}

/// Reads all files of a directory, or a single graph file.
pub(super) fn read(path: &Path) -> Result<Directory, CommandError> {
    let about = fs::metadata(path).map_err(|why| unreadable(path, &why))?;
    if !about.is_dir() {
        let bytes = fs::read(path).map_err(|why| unreadable(path, &why))?;
        let file = SourceFile { path: SITE_FILE.to_owned(), executable: false, bytes };
        return Directory::new(vec![file]).map_err(|why| CommandError::failed(why.to_string()));
    }
    let found = walk(path)?;
    // Check the size limits before reading any content, so that the files of an oversized directory
    // are never loaded.
    check_limits(found.iter().map(|file| (file.path.as_str(), file.size)))
        .map_err(|why| CommandError::failed(why.to_string()))?;
    let files = found.into_iter().map(|Found { path: below, executable, .. }| {
        let place = path.join(&below);
        let bytes = fs::read(&place).map_err(|why| unreadable(&place, &why))?;
        Ok(SourceFile { path: below, executable, bytes })
    });
    let files: Vec<SourceFile> = files.collect::<Result<_, CommandError>>()?;
    Directory::new(files).map_err(|why| CommandError::failed(why.to_string()))
}

fn unreadable(path: &Path, why: &std::io::Error) -> CommandError {
    CommandError::failed(format!("cannot read {}: {why}", shown(&path.display().to_string())))
}

/// Lists the files below a directory. Links and special files are errors, because a deploy cannot
/// store them.
fn walk(root: &Path) -> Result<Vec<Found>, CommandError> {
    let (mut files, mut open) = (Vec::new(), vec![String::new()]);
    while let Some(folder) = open.pop() {
        let place = root.join(&folder);
        for entry in fs::read_dir(&place).map_err(|why| unreadable(&place, &why))? {
            let entry = entry.map_err(|why| unreadable(&place, &why))?;
            let at = entry.path();
            let about = fs::symlink_metadata(&at).map_err(|why| unreadable(&at, &why))?;
            let name = entry.file_name();
            if name == GIT && folder.is_empty() {
                continue;
            }
            let Some(name) = name.to_str() else {
                let path = shown(&at.display().to_string());
                let why = format!("cannot deploy {path}: its name is not UTF-8 text; rename it");
                return Err(CommandError::failed(why));
            };
            let path = if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") };
            if about.is_dir() {
                open.push(path);
            } else if about.is_file() {
                let executable = about.permissions().mode() & 0o100 != 0;
                files.push(Found { path, size: about.len(), executable });
            } else {
                let what =
                    if about.is_symlink() { "a symbolic link" } else { "not a regular file" };
                return Err(CommandError::failed(format!(
                    "cannot deploy {}: it is {what}; replace it by a file, or remove it",
                    shown(&path)
                )));
            }
        }
    }
    Ok(files)
}

/// Writes the files of a deploy to a new directory.
pub(super) fn write(files: &Directory, path: &Path) -> Result<(), CommandError> {
    let failed = |at: &Path, why: &std::io::Error| {
        CommandError::failed(format!("cannot write {}: {why}", at.display()))
    };
    let is_free = fs::read_dir(path).map_or(!path.exists(), |mut found| found.next().is_none());
    if !is_free {
        let shown = path.display();
        let why = format!("{shown} exists and is not empty; choose a new directory");
        return Err(CommandError::failed(why));
    }
    for below in files.paths() {
        let at = path.join(below);
        let folder = at.parent().unwrap_or(path);
        fs::create_dir_all(folder).map_err(|why| failed(folder, &why))?;
        let bytes = files.read(below).unwrap_or_default();
        fs::write(&at, bytes).map_err(|why| failed(&at, &why))?;
        if files.is_executable(below) {
            let mode = fs::Permissions::from_mode(0o755);
            fs::set_permissions(&at, mode).map_err(|why| failed(&at, &why))?;
        }
    }
    Ok(())
}

/// If the directory is in a git checkout, returns the state of that checkout. Returns `None` if git
/// is not installed.
pub(super) fn checkout(path: &Path) -> Option<Checkout> {
    let folder = if path.is_dir() { path } else { path.parent()? };
    // Starting git is slow: it takes as long as storing a small deploy. So start git only if a
    // `.git` exists or `GIT_DIR` is set.
    let has_git = |folder: &Path| folder.join(GIT).exists();
    if std::env::var_os("GIT_DIR").is_none() && !path.canonicalize().ok()?.ancestors().any(has_git)
    {
        return None;
    }
    let commit = git(folder, &["rev-parse", "HEAD"])?;
    let branch = git(folder, &["symbolic-ref", "--short", "-q", "HEAD"]);
    let changed = git(folder, &["status", "--porcelain", "--", "."]);
    Some(Checkout { commit, branch, changed: changed.is_some_and(|text| !text.is_empty()) })
}

/// Whether `commit` is missing from the git history of this directory. Also returns true if the git
/// command fails.
pub(super) fn lacks(path: &Path, commit: &str) -> bool {
    let is_hash = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    let folder = if path.is_dir() { path } else { path.parent().unwrap_or(Path::new(".")) };
    is_hash && git(folder, &["merge-base", "--is-ancestor", commit, "HEAD"]).is_none()
}

/// The output of a git command, if it succeeds.
fn git(folder: &Path, args: &[&str]) -> Option<String> {
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let mut command = Command::new("git");
    command.arg("-C").arg(folder).args(args).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_deployed_without_that_of_git() {
        let home = tempfile::tempdir().unwrap();
        let at = |path: &str| home.path().join(path);
        for folder in [".git", "files/deep"] {
            fs::create_dir_all(at(folder)).unwrap();
        }
        for file in [".git/config", "site.yaml", "files/deep/run.sh", ".hidden"] {
            fs::write(at(file), file).unwrap();
        }
        fs::set_permissions(at("files/deep/run.sh"), PermissionsExt::from_mode(0o744)).unwrap();
        let read = read(home.path()).ok().unwrap();
        assert_eq!(read.paths().collect::<Vec<_>>(), [".hidden", "files/deep/run.sh", "site.yaml"]);
        assert!(read.is_executable("files/deep/run.sh") && !read.is_executable("site.yaml"));
        let one = super::read(&at("files/deep/run.sh")).ok().unwrap();
        assert_eq!(one.paths().collect::<Vec<_>>(), ["site.yaml"], "a single graph file");
    }

    #[test]
    fn link_is_rejected_by_name() {
        let home = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/passwd", home.path().join("users")).unwrap();
        let refused = read(home.path()).err().unwrap().sentence;
        assert!(refused.contains("users: it is a symbolic link"), "{refused}");
    }

    #[test]
    fn large_file_is_rejected_before_it_is_read() {
        let home = tempfile::tempdir().unwrap();
        let file = fs::File::create(home.path().join("image")).unwrap();
        file.set_len(50 << 20).unwrap();
        let refused = read(home.path()).err().unwrap().sentence;
        assert!(refused.contains("is 16 MiB") && refused.contains("image (50 MiB)"));
    }
}
