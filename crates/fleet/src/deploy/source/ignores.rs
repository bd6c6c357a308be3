//! Reads the patterns of `.quorateignore` and of git's ignore files.
//!
//! Only git knows all its settings, so its own answer counts. But git may be missing, and it
//! refuses a checkout of another user, as under `sudo`. The patterns then take its place.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::git;
use quorate_exchange::deploys::contents::Unwanted;

const OWN_FILE: &str = ".quorateignore";

/// The patterns that apply in one directory. Later files take precedence.
#[derive(Clone, Default)]
pub(super) struct Ignores {
    own: Vec<Rc<Gitignore>>,
    /// `None` outside a checkout.
    git: Option<Vec<Rc<Gitignore>>>,
    /// The entries that git itself reports as ignored, and the directory where it was asked.
    answer: Option<Rc<(PathBuf, BTreeSet<PathBuf>)>>,
}

impl Ignores {
    /// What git ignores because of the directories above `root`. `is_tracked` says that git works,
    /// and tracks some file below `root`.
    pub(super) fn above(root: &Path, is_tracked: bool) -> Self {
        let mut ignores = Ignores::default();
        if let Some(ignored) = is_tracked.then(|| git::ignored(root)).flatten() {
            return Ignores { answer: Some(Rc::new((root.to_owned(), ignored))), ..ignores };
        }
        let Some(top) = root.ancestors().position(git::is_top) else { return ignores };
        let folders: Vec<&Path> = root.ancestors().take(top + 1).collect();
        for pair in folders.windows(2).rev() {
            ignores.add_git(pair[1]);
            // A directory that git ignores as a whole, such as the result of a build, is not a part
            // of the repository.
            if ignores.git_ignores(pair[0], true) {
                return Ignores::default();
            }
        }
        ignores
    }

    /// Adds the patterns of a directory. The errors name the invalid lines of its `.quorateignore`.
    pub(super) fn enter(&self, folder: &Path) -> (Self, Option<ignore::Error>) {
        let mut inner = self.clone();
        inner.add_git(folder);
        let (own, error) = patterns(folder, &folder.join(OWN_FILE));
        inner.own.extend(own);
        (inner, error)
    }

    fn add_git(&mut self, folder: &Path) {
        let is_asked = self.answer.as_ref().is_some_and(|answer| answer.0 == folder);
        if !is_asked && git::is_top(folder) {
            self.answer = None;
            let global = Rc::new(GitignoreBuilder::new(folder).build_global().0);
            let private = patterns(folder, &folder.join(".git/info/exclude")).0;
            self.git = Some([global].into_iter().chain(private).collect());
        }
        if let Some(git) = &mut self.git {
            git.extend(patterns(folder, &folder.join(".gitignore")).0);
        }
    }

    fn git_ignores(&self, path: &Path, is_directory: bool) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.1.contains(path))
            || self.git.as_ref().and_then(|git| matched(git, path, is_directory)) == Some(true)
    }

    /// The reason to leave an entry out. `inherited` is the reason of its directory. A `!` pattern
    /// in `.quorateignore` overrides all reasons, except for version control data.
    pub(super) fn reason(
        &self,
        path: &Path,
        is_directory: bool,
        inherited: Option<Unwanted>,
    ) -> Option<Unwanted> {
        let by_name = Unwanted::by_name(&path.file_name()?.to_string_lossy(), is_directory);
        let strongest = by_name.into_iter().chain(inherited).min();
        match matched(&self.own, path, is_directory) {
            _ if strongest == Some(Unwanted::Repository) => strongest,
            Some(true) => Some(Unwanted::Excluded),
            Some(false) => None,
            None => strongest.or(self.git_ignores(path, is_directory).then_some(Unwanted::Ignored)),
        }
    }
}

/// Whether the deciding pattern ignores the path. `None` if no pattern matches.
fn matched(files: &[Rc<Gitignore>], path: &Path, is_directory: bool) -> Option<bool> {
    files.iter().rev().find_map(|file| match file.matched(path, is_directory) {
        Match::None => None,
        found => Some(found.is_ignore()),
    })
}

fn patterns(folder: &Path, file: &Path) -> (Option<Rc<Gitignore>>, Option<ignore::Error>) {
    if !file.is_file() {
        return (None, None);
    }
    let mut builder = GitignoreBuilder::new(folder);
    // The library would stop at the first line that is not UTF-8, even if it is a comment.
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(why) => return (None, Some(why.into())),
    };
    let text = quorate_base::text::decode(&bytes).unwrap_or_else(|invalid| invalid.lossy.into());
    let mut error = text.contains('\0').then(|| io::Error::other("save it as UTF-8").into());
    for line in text.lines() {
        error = error.or(builder.add_line(None, line).err());
    }
    match builder.build() {
        Ok(patterns) => (Some(Rc::new(patterns)), error),
        Err(error) => (None, Some(error)),
    }
}
