//! Tests which histories in a real repository lack a deployed change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::*;
use quorate_exchange::deploys::SourceFile;

/// Commit number N has the date `FIRST_DATE + N`.
const FIRST_DATE: u64 = 1_700_000_000;

/// A repository with the one file `site.yaml`, and the deploys that were made from it.
struct Story {
    home: tempfile::TempDir,
    checkout: PathBuf,
    now: u64,
    deploys: Vec<(Checkout, Directory, u64)>,
}

impl Story {
    /// Plays steps that `;` separates: `deploy`, `clone FLAGS`, a command of git, or `=LINES`,
    /// which commits a file with these lines. `~LINES` amends the last commit instead.
    fn play(steps: &str) -> Story {
        let home = tempfile::tempdir().unwrap();
        let checkout = home.path().join("site");
        fs::create_dir(&checkout).unwrap();
        let mut story = Story { home, checkout, now: FIRST_DATE, deploys: Vec::new() };
        story.git("init -b main");
        for step in steps.split(';').map(str::trim) {
            story.now += 1;
            story.take_step(step);
        }
        story
    }

    fn take_step(&mut self, step: &str) {
        if let Some(lines) = step.strip_prefix(['=', '~']) {
            fs::write(self.checkout.join("site.yaml"), lines.replace(' ', "\n")).unwrap();
            self.git("add .");
            let amend = if step.starts_with('~') { " --amend" } else { "" };
            self.git(&format!("commit -m {}{amend}", self.now));
        } else if step == "deploy" {
            let commit = source::checkout(&self.checkout).unwrap();
            self.deploys.push((commit, files_in(&self.checkout), self.now));
        } else if step.starts_with("clone") {
            self.git(&format!("{step} --single-branch file://{} ../ci", self.checkout.display()));
            self.checkout = self.home.path().join("ci");
        } else {
            self.git(step);
        }
    }

    fn git(&self, words: &str) {
        let mut git = Command::new("git");
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").env_remove("GIT_DIR").current_dir(&self.checkout);
        let date = format!("{} +0000", self.now);
        git.env("GIT_AUTHOR_DATE", &date).env("GIT_COMMITTER_DATE", &date);
        git.args(["-c", "user.name=a", "-c", "user.email=a@b"]).args(words.split(' '));
        let said = git.output().unwrap();
        assert!(said.status.success(), "{words}: {said:?}");
    }

    fn asks(mut self) -> bool {
        let git = GitHistory::of(&self.checkout);
        let (commit, deployed, _) = self.deploys.pop().unwrap();
        let mut earlier = Vec::new();
        for (checkout, files, at) in self.deploys.into_iter().rev() {
            if earlier.last().is_none_or(|last: &EarlierDeploy| last.ancestor.is_none()) {
                let ancestor = Some(checkout.commit).filter(|hash| git.includes(hash));
                earlier.push(EarlierDeploy { files, at, ancestor });
            }
        }
        let new = files_in(&self.checkout);
        !git.includes(&commit.commit)
            && !lacking_paths(&git, &new, (&commit, &deployed), &earlier).is_empty()
    }
}

fn files_in(checkout: &Path) -> Directory {
    let bytes = fs::read(checkout.join("site.yaml")).unwrap();
    let file = SourceFile { path: "site.yaml".to_owned(), executable: false, bytes };
    Directory::new(vec![file]).unwrap()
}

const BRANCH: &str = "=a:1 b:1 c:1; deploy; switch -c try; =a:2 b:1 c:1; deploy";
const SQUASH: &str = "switch main; merge --squash try; commit -m squashed";

fn assert_asks(expected: bool, stories: &[String]) {
    if Command::new("git").arg("--version").output().is_ok() {
        for steps in stories {
            assert_eq!(Story::play(steps).asks(), expected, "{steps}");
        }
    }
}

#[test]
fn rewritten_history_with_the_deployed_changes_asks_nothing() {
    let stories = [
        format!("{BRANCH}; ~a:2 b:2 c:1"),
        format!("{BRANCH}; ~a:3 b:1 c:1"),
        format!("{BRANCH}; switch main; =a:1 b:1 c:2; switch try; rebase main"),
        format!("{BRANCH}; {SQUASH}; =a:2 b:2 c:1"),
        format!("{BRANCH}; {SQUASH}; =a:3 b:1 c:1"),
        format!("{BRANCH}; {SQUASH}; =a:3 b:1 c:1; clone"),
        // A later commit takes the change back on purpose.
        format!("{BRANCH}; {SQUASH}; =a:1 b:1 c:1"),
        format!("=a:1; switch -c try; =a:2; deploy; {SQUASH}; =a:3; clone"),
        "=a:1; deploy; ~a:2".to_owned(),
    ];
    assert_asks(false, &stories);
}

#[test]
fn shallow_clone_with_the_deployed_changes_asks_nothing() {
    let stories = [
        format!("{BRANCH}; =a:1 b:1 c:1; clone --depth 1"),
        format!("{BRANCH}; =a:3 b:1 c:1; =a:4 b:1; clone --depth 1"),
        format!("{BRANCH}; {SQUASH}; clone --depth 1"),
        format!("{BRANCH}; {SQUASH}; =a:3 b:2 c:1; clone --depth 1"),
        "=a:1 b:1; deploy; =a:2 b:1; =a:3 b:1 c:1; clone --depth 1".to_owned(),
    ];
    assert_asks(false, &stories);
}

#[test]
fn checkout_without_a_deployed_change_asks() {
    let stories = [
        format!("{BRANCH}; switch main"),
        format!("{BRANCH}; switch main; =a:1 b:2 c:1"),
        format!("{BRANCH}; switch main; =a:3 b:1 c:1"),
        format!("{BRANCH}; switch main; =a:3 b:1 c:1; clone --depth 1"),
        format!("{BRANCH}; switch main; =a:1 b:2 c:1; =a:1 b:3 c:1; clone --depth 1"),
        format!("{BRANCH}; =a:2 b:1 c:2; deploy; switch main; cherry-pick try"),
        format!("{BRANCH}; ~a:1 b:2 c:1"),
        "=a:1; switch -c try; =a:2; deploy; switch main; =a:1 b:1; clone".to_owned(),
        // The removal of `bob` is no change against the ancestor, only against the squashed deploy.
        format!(
            "=ann; deploy; switch -c try; =ann bob; deploy; {SQUASH}; switch -c revoke; =ann; \
             deploy; switch main"
        ),
    ];
    assert_asks(true, &stories);
}
