//! Shows a plan the other files of a program.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use super::ini::Surroundings;
use crate::kind::Context;
use quorate_template::matching::Globs;

/// How many bytes of each file are read.
const READ_MAX: u64 = 1 << 20;

/// The start of a regular file. Anything else counts as empty.
pub(in crate::kind) fn read(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let open = || File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(path);
    if let Some(Ok(file)) = path.is_file().then(open) {
        drop(file.take(READ_MAX).read_to_end(&mut bytes));
    }
    bytes
}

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
        read(path)
    }

    fn is_managed(&self, path: &Path) -> bool {
        self.cx.managed.paths().contains(path)
    }

    fn warn(&self, text: &str) {
        self.cx.in_graph.warn(text);
    }
}
