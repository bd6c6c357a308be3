//! Finds the file that decides a parameter at boot, as sysctl.d(5) describes it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{dotted, folded};
use quorate_machine::small_file;

/// A file hides the files with its name in the directories before its own.
pub(super) const DIRECTORIES: [&str; 5] =
    ["/lib/sysctl.d", "/usr/lib/sysctl.d", "/usr/local/lib/sysctl.d", "/run/sysctl.d", LOCAL];
pub(super) const LOCAL: &str = "/etc/sysctl.d";
/// systemd reads this file only if a link in one of the directories leads to it.
pub(super) const CLASSIC: &str = "/etc/sysctl.conf";

/// The files of a boot in their order, with the file `planned`, which may not exist yet.
pub(super) fn files(planned: &Path) -> Vec<PathBuf> {
    let mut by_name = BTreeMap::new();
    for directory in DIRECTORIES.map(Path::new) {
        let entries = directory.read_dir().into_iter().flatten().flatten().map(|it| it.path());
        let planned = Some(planned).filter(|path| path.parent() == Some(directory));
        let all = entries.chain(planned.map(PathBuf::from));
        let all = all.filter(|path| path.extension() == Some("conf".as_ref()));
        by_name.extend(all.map(|path| (path.file_name().map(ToOwned::to_owned), path)));
    }
    by_name.into_values().collect()
}

/// The last value that a file gives the parameter.
pub(super) fn value_in(file: &Path, name: &str) -> Option<String> {
    String::from_utf8_lossy(&small_file::read(file)).lines().rev().find_map(|line| {
        let (key, value) = line.split_once('=')?;
        (dotted(key.trim().trim_start_matches('-')) == name).then(|| folded(value))
    })
}
