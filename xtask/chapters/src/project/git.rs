//! Asks git about the checkout of a project.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Project;

/// The directory with `.git`, if the project uses git.
pub(crate) fn checkout(project: &Project) -> Option<&Path> {
    project.root.ancestors().find(|folder| folder.join(".git").exists())
}

/// The commit that is checked out.
pub(crate) fn commit(project: &Project) -> Option<String> {
    answer(checkout(project)?, &["rev-parse", "--verify", "--quiet", "HEAD"])
}

/// What git prints in this directory, if it succeeds.
pub fn answer(directory: &Path, arguments: &[&str]) -> Option<String> {
    let output = command().args(arguments).current_dir(directory).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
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

/// Whether git ignores a file, so that it would neither show nor undo a change.
pub(crate) fn is_ignored(file: &Path) -> bool {
    let (Some(directory), Some(name)) = (file.parent(), file.file_name()) else { return false };
    let mut git = command();
    git.args(["--no-literal-pathspecs", "check-ignore", "--quiet", "--"])
        .arg(Path::new(".").join(name));
    git.current_dir(directory).output().is_ok_and(|output| output.status.success())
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
    use std::fs;

    use super::*;

    #[test]
    fn file_below_an_ignored_directory_is_ignored() {
        let parent = tempfile::tempdir().unwrap();
        let script = "git init -q; echo venv/ >.gitignore; mkdir -p venv/lib docs";
        let made = Command::new("sh").args(["-ec", script]).current_dir(&parent).status();
        assert!(made.unwrap().success());
        assert!(is_ignored(&parent.path().join("venv/lib/new.md")));
        assert!(!is_ignored(&parent.path().join("docs/new.md")));
    }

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
        fs::create_dir(parent.path().join("guide/examples")).expect("a folder");
        fs::write(parent.path().join("guide/examples/new"), "").expect("a file");
        assert_eq!(changed(&project, "examples"), Some(true));
    }

    #[test]
    fn settings_of_an_embedded_repository_are_ignored() {
        let parent = tempfile::tempdir().unwrap();
        let script = r"git init -q; git init -q --bare book; cd book; mkdir src; : >src/SUMMARY.md
            printf '[core]\nrepositoryformatversion = 0\nworktree = .\n' >config
            echo fsmonitor = touch $PWD/ran >>config";
        let made = Command::new("sh").args(["-ec", script]).current_dir(&parent).status();
        assert!(made.unwrap().success());
        assert!(dirty(&Project::at(&parent.path().join("book")).unwrap()));
        assert!(!parent.path().join("book/ran").exists());
    }
}
