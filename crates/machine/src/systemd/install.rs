//! Reads what systemd does not tell over D-Bus: the section `[Install]`, and the links of init
//! scripts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Scope, UnitName};
use crate::small_file;

fn entries(directory: &str) -> impl Iterator<Item = PathBuf> + use<> {
    Path::new(directory).read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The names after `key` in a unit file.
pub(super) fn listed(file: &Path, key: &str) -> Vec<String> {
    let bytes = small_file::read(file);
    let text = String::from_utf8_lossy(&bytes);
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let values = pairs.filter(|(name, _)| name.trim() == key);
    values.flat_map(|(_, value)| value.split_whitespace()).map(str::to_owned).collect()
}

/// The only unit that has this alias. systemd knows an alias only while its unit is enabled.
pub fn unit_with_alias(alias: &UnitName) -> Option<UnitName> {
    let directories = ["/etc/systemd/system", "/lib/systemd/system"].into_iter();
    let files = directories.filter(|_| alias.scope() == Scope::System).flat_map(entries);
    let files = files.filter(|file| {
        file.extension() == Some(alias.suffix().as_ref())
            && !file.is_symlink()
            && listed(file, "Alias").contains(&alias.to_string())
    });
    let names: BTreeSet<_> = files.filter_map(|it| Some(it.file_name()?.to_owned())).collect();
    alias.other(names.first().filter(|_| names.len() == 1)?.to_str()?)
}

/// Whether a usual runlevel starts this init script.
pub(super) fn starts_at_boot(script: &Path) -> bool {
    let mut links = (2..=5).flat_map(|level| entries(&format!("/etc/rc{level}.d")));
    links.any(|link| {
        let name = link.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with('S') && name.get(3..).is_some_and(|name| script.ends_with(name))
    })
}
