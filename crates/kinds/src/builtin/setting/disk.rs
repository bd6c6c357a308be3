//! Shows a plan the other files of a program.

use std::path::{Path, PathBuf};

use super::ini::Surroundings;
use crate::kind::Context;
use quorate_machine::small_file;
use quorate_template::matching::Globs;

/// The directory and the pattern for its entries, if the last part of the path has a wildcard.
pub(super) fn split_pattern(path: &Path) -> Option<(&Path, &str)> {
    let name = path.file_name()?.to_str().filter(|name| name.contains(['*', '?', '[']))?;
    Some((path.parent()?, name))
}

/// The surroundings of a run that edits the file `own`, which may not exist yet.
pub(super) struct Disk<'a> {
    pub(super) cx: &'a Context,
    pub(super) own: &'a Path,
}

impl Surroundings for Disk<'_> {
    fn find(&self, pattern: &Path) -> Vec<PathBuf> {
        let Some((directory, name)) = split_pattern(pattern) else { return vec![pattern.into()] };
        let Ok(glob) = Globs::new(&[name.to_owned()]) else { return Vec::new() };
        let fits = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            path.parent() == Some(directory) && !name.starts_with('.') && glob.matches(&name)
        };
        let entries = directory.read_dir().into_iter().flatten().flatten().map(|it| it.path());
        let mut paths: Vec<PathBuf> = entries.chain([self.own.into()]).filter(fits).collect();
        paths.sort();
        paths
    }

    fn read(&self, path: &Path) -> Vec<u8> {
        small_file::read(path)
    }

    fn is_managed(&self, path: &Path) -> bool {
        self.cx.managed.paths().contains(path)
    }

    fn warn(&self, text: &str) {
        self.cx.in_graph.warn(text);
    }
}
