//! Finds a link that the host has where the archive has a directory, such as `/usr/local/man`.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use super::error::ArchiveError;
use super::manifest::Manifest;
use super::survey::{Found, Survey};
use crate::builtin::file::overrides::Overrides;
use crate::kind::Context;
use crate::shared::paths::entry::EntryKind;
use quorate_machine::confine::ConfinedPath;
use quorate_machine::directory::link_at;
use quorate_machine::path::clean;

/// Both paths are relative to the directory of the archive.
pub(super) struct Redirection {
    pub(super) link: PathBuf,
    pub(super) target: PathBuf,
}

/// The first link that the archive follows. No other user may have placed it, and it must stay in
/// the directory, because another archive may have brought it.
pub(super) fn next_redirection(
    manifest: &Manifest,
    survey: &Survey,
    overrides: &Overrides,
    cx: &Context,
) -> Result<Option<Redirection>, ArchiveError> {
    let base = &manifest.header.directory;
    for (record, found) in manifest.records.iter().zip(survey) {
        let is_foreign = matches!(found, Some(Found { sort: EntryKind::Link, token: None, .. }));
        if !is_foreign || !record.is_directory() || record.created || record.once {
            continue;
        }
        let path = base.join(&record.path);
        if overrides.at(&path).content {
            continue;
        }

        let Some(target) = trusted_target(&path, cx)? else { continue };
        if let Ok(inside) = target.strip_prefix(base)
            && !target.starts_with(&path)
        {
            return Ok(Some(Redirection { link: record.path.clone(), target: inside.to_owned() }));
        }
    }
    Ok(None)
}

fn trusted_target(path: &Path, cx: &Context) -> Result<Option<PathBuf>, ArchiveError> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
    let directory = ConfinedPath { path, within: cx.within.as_deref() }.directory(parent)?;
    let target = link_at(directory.as_fd(), name, parent)?;
    Ok(target.and_then(|target| Some(clean(parent.join(target).to_str()?).into())))
}
