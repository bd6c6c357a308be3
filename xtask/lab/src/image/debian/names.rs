//! Keeps the names of Debian's packages from the last download. With them, a misspelt name fails at
//! once, instead of after apt has updated and read its lists.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::downloads;
use crate::image::apt::{self, Apt, SUITE};
use crate::image::archive;
use crate::paths::Exit;

/// An older list is ignored, because a point release can add packages.
const LIST_AGE_MAX: Duration = Duration::from_hours(24);

/// Saves the names, also those of virtual packages, unless a recent list exists.
pub(super) async fn save(apt: &Apt) -> anyhow::Result<()> {
    if recent_list().is_none() {
        apt.script("apt-cache -c apt.conf --all-names pkgnames >names; [ -s names ]").await?;
        fs::rename(apt.result("names").await?, path())?;
    }
    Ok(())
}

/// Fails if a recent list lacks one of the packages.
pub(super) fn check(packages: &BTreeSet<&str>) -> anyhow::Result<()> {
    recent_list().map_or(Ok(()), |list| check_against(&list, packages))
}

fn check_against(list: &str, packages: &BTreeSet<&str>) -> anyhow::Result<()> {
    let mut unknown = packages.clone();
    for name in list.lines() {
        unknown.remove(name);
    }
    if unknown.is_empty() {
        return Ok(());
    }

    let names = Vec::from_iter(unknown).join(" or ");
    let text = format!("Debian {SUITE} has no package {names}; check the names of the packages");
    Err(Exit::error(Exit::MISSING, text))
}

fn recent_list() -> Option<String> {
    let age = fs::metadata(path()).ok()?.modified().ok()?.elapsed().ok()?;
    if age < LIST_AGE_MAX { fs::read_to_string(path()).ok() } else { None }
}

/// Each mirror has its own list.
fn path() -> PathBuf {
    downloads::folder().join(format!("names-{}", archive::key(apt::source(SUITE).as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_only_the_unknown_package() {
        assert!(check_against("curl\nnginx\n", &["nginx"].into()).is_ok());
        let error = check_against("curl\nnginx\n", &["curl", "ngin"].into()).unwrap_err();
        assert!(error.to_string().contains("has no package ngin;"), "{error}");
    }
}
