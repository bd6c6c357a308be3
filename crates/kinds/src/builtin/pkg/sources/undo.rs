//! Keeps an undo from leaving the package manager with sources that it cannot use.

use std::path::{Path, PathBuf};

use super::format::Format;
use super::trial::{self, SourceFile, TrialError};
use crate::builtin::pkg::keys;
use crate::kind::{Context, UndoEffect, UndoJob};
use crate::shared::access::lockout::Loss;

/// Whether the undo of another entry is going to change this source. A step undoes a source before
/// its key, so its own source has had its turn.
fn is_undone_too(source: &Path, job: &UndoJob) -> bool {
    job.needs.of_packaging.iter().any(|other| {
        let has_had_turn = job.cx.apply && other.owner.resource == job.entry.owner.resource;
        other.claim.path() == Some(source) && !has_had_turn
    })
}

/// Why the package manager could no longer work if the file at `path` had this content. This
/// blocks.
fn objection_to_undo(path: &Path, content: &[u8], job: &UndoJob) -> Option<String> {
    let format = Format::of_source(path).filter(|_| !content.is_empty())?;
    let text = String::from_utf8_lossy(content);
    let old = SourceFile { format, path: path.to_owned(), text: &text };
    old.conflict()?;

    let mut others = format.source_files();
    others.retain(|other| other != path && !is_undone_too(other, job));
    Some(others.iter().find_map(|other| old.conflict_with(other))?.to_string())
}

/// A source of others that stays, and that names the file at `path` as its key. This blocks.
pub(crate) fn source_with_key(path: &Path, job: &UndoJob) -> Option<PathBuf> {
    let is_key = path.extension().is_some_and(|end| end == "asc" || end == "gpg")
        || path.starts_with("/etc/pki/rpm-gpg");
    if !is_key {
        return None;
    }

    let managed = job.cx.managed.paths();
    let mut sources = [Format::Apt, Format::Dnf].into_iter().flat_map(Format::source_files);
    sources.find(|source| {
        let named = keys::named_in(&trial::read(source).unwrap_or_default());
        named.iter().any(|key| key == path)
            && !managed.contains(source)
            && !is_undone_too(source, job)
    })
}

pub(crate) fn hinders(old: &Path, new: &SourceFile<'_>, cx: &Context) -> bool {
    if Format::of_source(old) != Some(new.format) || old == new.path {
        return false;
    }

    // Unlike apt, dnf installs nothing while one of its sources is dead.
    let is_dead = |text: String| {
        let old = SourceFile { format: Format::Dnf, path: old.to_owned(), text: &text };
        matches!(old.fetch(&cx.cancel), Err(TrialError::Refused { .. }))
    };
    new.conflict_with(old).is_some()
        || (new.format == Format::Dnf && trial::read(old).is_some_and(is_dead))
}

impl UndoJob {
    /// Why the file at `path` must not get this content. This blocks.
    pub(crate) fn objection_to(
        &self,
        path: &Path,
        new: &[u8],
    ) -> Result<Option<UndoEffect>, String> {
        if let Some(why) = objection_to_undo(path, new, self) {
            return Ok(Some(self.cannot_return(&why)));
        }
        Ok(self.locks_out(Loss::Content(path, new))?.then_some(UndoEffect::Held))
    }
}
