//! Asks git about the checkout of a project.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Project;

/// The directory with `.git`, if the project uses git.
pub(crate) fn checkout(project: &Project) -> Option<&Path> {
    project.root.ancestors().find(|folder| folder.join(".git").exists())
}

/// The commit that is checked out. Building a book works without the program git, unless the
/// repository keeps its references in the format reftable.
pub(crate) fn commit(project: &Project) -> Option<String> {
    let root = checkout(project)?;
    let is_id = |text: &String| text.chars().all(|c| c.is_ascii_hexdigit());
    commit_in_files(root)
        .filter(is_id)
        .or_else(|| answer(root, &["rev-parse", "--verify", "--quiet", "HEAD"]))
}

/// What git prints in this directory, if it succeeds.
pub fn answer(directory: &Path, arguments: &[&str]) -> Option<String> {
    let output = command().args(arguments).current_dir(directory).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn commit_in_files(root: &Path) -> Option<String> {
    let mut folder = root.join(".git");
    if let Ok(link) = fs::read_to_string(&folder) {
        folder = root.join(link.strip_prefix("gitdir:")?.trim());
    }
    let head = fs::read_to_string(folder.join("HEAD")).ok()?;
    let Some(name) = head.trim().strip_prefix("ref: ") else { return Some(head.trim().to_owned()) };
    let common = fs::read_to_string(folder.join("commondir")).ok();
    let shared = common.map_or_else(|| folder.clone(), |path| folder.join(path.trim()));
    let loose =
        [&folder, &shared].into_iter().find_map(|at| fs::read_to_string(at.join(name)).ok());
    if let Some(commit) = loose {
        return Some(commit.trim().to_owned());
    }
    let packed = fs::read_to_string(shared.join("packed-refs")).ok()?;
    let found = packed.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix(' '));
    found.map(str::to_owned)
}

fn command() -> Command {
    // A directory of the book may look like a bare repository, whose settings could name a command.
    let mut git = Command::new("git");
    git.args(["-c", "safe.bareRepository=explicit", "-c", "core.fsmonitor=false"]);
    git.arg("--literal-pathspecs");
    git
}

/// The files and directories below `directory` that git ignores. If it ignores the directory
/// itself, the list has nothing below that.
pub(crate) fn ignored(project: &Project, directory: &Path) -> BTreeSet<PathBuf> {
    let root = &project.limit.0;
    let mut git = command();
    git.args(["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"]);
    let Ok(output) = git.arg("--").arg(directory).current_dir(root).output() else {
        return BTreeSet::new();
    };
    String::from_utf8_lossy(&output.stdout)
        .split_terminator('\0')
        .map(|path| root.join(path))
        .collect()
}

/// Whether git reports changes below a path. `None` if git cannot tell, for example outside a
/// checkout.
pub(crate) fn changed(project: &Project, path: &str) -> Option<bool> {
    let mut git = command();
    git.args(["status", "--porcelain", "--"]).arg(project.root().join(path));
    let output = git.current_dir(checkout(project)?).output().ok()?;
    output.status.success().then_some(!output.stdout.is_empty())
}

/// Whether the book's checkout has uncommitted changes. If `git status` fails in a checkout,
/// assumes that there are changes.
pub(crate) fn dirty(project: &Project) -> bool {
    changed(project, ".").unwrap_or_else(|| commit(project).is_some())
}

/// Whether the commit lacks this file or a change of another one. Other new files do not count,
/// because the report of a check may be one.
pub(crate) fn has_local_changes(project: &Project, file: &str) -> bool {
    let Some(root) = checkout(project) else { return false };
    let edits = answer(root, &["status", "--porcelain", "--untracked-files=no"]);
    edits.is_none_or(|edits| !edits.is_empty()) || changed(project, file) != Some(false)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn outside_of_a_checkout_nothing_is_uncommitted() {
        let parent = tempfile::tempdir().expect("a folder");
        let source = parent.path().join("guide/src");
        fs::create_dir_all(&source).expect("a folder");
        fs::write(source.join("SUMMARY.md"), "# Summary\n").expect("a file");
        let project = Project::at(&parent.path().join("guide")).expect("a book");
        assert_eq!(changed(&project, "examples"), None);
        assert!(!dirty(&project));
        let git = |words: &[&str]| {
            let done = Command::new("git").arg("-C").arg(parent.path()).args(words).output();
            assert!(done.expect("git").status.success(), "{words:?}");
        };
        git(&["init", "--quiet"]);
        assert_eq!(changed(&project, "examples"), Some(false));
        fs::create_dir(parent.path().join("examples")).expect("a folder");
        fs::write(parent.path().join("examples/new"), "").expect("a file");
        assert_eq!(changed(&project, "examples"), Some(true));
    }

    #[test]
    fn commit_is_found_without_files_for_references() {
        let parent = tempfile::tempdir().unwrap();
        // A reference to another one stands in for reftable, which older versions of git lack.
        let script = "git init -q -b main; mkdir -p book/src; : >book/src/SUMMARY.md; git add .
            git -c user.name=a -c user.email=a@b.test commit -qm a
            git symbolic-ref refs/heads/other refs/heads/main
            git symbolic-ref HEAD refs/heads/other";
        let made = Command::new("sh").args(["-ec", script]).current_dir(&parent).status();
        assert!(made.unwrap().success());
        let project = Project::at(&parent.path().join("book")).unwrap();
        assert_eq!(commit(&project), answer(parent.path(), &["rev-parse", "main"]));
    }

    #[test]
    fn settings_of_an_embedded_repository_are_ignored() {
        let parent = tempfile::tempdir().unwrap();
        let script = r"git init -q; git init -q --bare book; cd book; mkdir src; : >src/SUMMARY.md
            printf '[preprocessor.quorate]\nlanguage = 2\n' >book.toml
            printf '[core]\nrepositoryformatversion = 0\nworktree = .\n' >config
            echo fsmonitor = touch $PWD/ran >>config";
        let made = Command::new("sh").args(["-ec", script]).current_dir(&parent).status();
        assert!(made.unwrap().success());
        assert!(dirty(&Project::at(&parent.path().join("book")).unwrap()));
        assert!(!parent.path().join("book/ran").exists());
    }
}
