//! Decides whether a source that is leaving must make room for a new one, and keeps an undo from
//! leaving the package manager with sources that it cannot use.

use std::path::{Path, PathBuf};

use async_trait::async_trait;

use super::format::Format;
use super::trial::{self, SourceFile, TrialError};
use super::{KIND, Repository};
use crate::kind::{Context, str_field};
use crate::kinds::file;
use crate::kinds::pkg::keys;
use crate::ledger::{self, Claim, Effect, Job, Newcomer, Part, Room, Undo};
use crate::machine::atomic_write::blocking;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

#[derive(Debug)]
pub(super) struct Repositories;

#[async_trait]
impl Undo for Repositories {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let claims = |path: &String| Claim::all(path, [Part::Existence, Part::Content, Part::Mode]);
        Repository::of(id, fields).paths().iter().flat_map(claims).collect()
    }

    fn wants(&self, _: &ResourceId, fields: &Fields) -> Vec<Room> {
        if ledger::removes(fields) { Vec::new() } else { vec![Room::Sources] }
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        file::undo::Files.undo(job).await
    }
}

/// Whether the file of an entry must go for a new source, which is a `repository` or a `file`.
/// Any other old source goes last, because an old package may have to come back from it.
pub(crate) async fn is_in_the_way(job: &Job, new: &Newcomer, has_failed: bool) -> bool {
    let has_content = job.entry.is_creation() || job.entry.claim.aspect == Part::Content;
    if has_failed || !has_content {
        return false;
    }

    let job = job.clone();
    let new = new.clone();
    let ask = move || must_go(job.entry.claim.path()?, &new, &job.cx);
    blocking(move || Ok(ask())).await == Ok(Some(true))
}

/// Whether the undo of another entry is going to change this source. A step undoes a source before
/// its key, so its own source has had its turn.
fn is_undone_too(source: &Path, job: &Job) -> bool {
    job.needs.of_packaging.iter().any(|other| {
        let has_had_turn = job.cx.apply && other.owner.resource == job.entry.owner.resource;
        other.claim.path() == Some(source) && !has_had_turn
    })
}

/// Why the package manager could no longer work if the file at `path` had this content. This
/// blocks.
pub(crate) fn objection_to_undo(path: &Path, content: &[u8], job: &Job) -> Option<String> {
    let format = Format::of_source(path).filter(|_| !content.is_empty())?;
    let text = String::from_utf8_lossy(content);
    let old = SourceFile { format, path: path.to_owned(), text: &text };
    old.conflict()?;

    let mut others = format.source_files();
    others.retain(|other| other != path && !is_undone_too(other, job));
    Some(others.iter().find_map(|other| old.conflict_with(other))?.to_string())
}

/// A source of others that stays, and that names the file at `path` as its key. This blocks.
pub(crate) fn source_with_key(path: &Path, job: &Job) -> Option<PathBuf> {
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

fn must_go(old: &Path, new: &Newcomer, cx: &Context) -> Option<bool> {
    if new.id.kind() == KIND.name {
        let repository = Repository::of(&new.id, &new.fields);
        let run = repository.run_in(cx)?;
        return Some(hinders(old, &run.source, cx) && run.is_usable());
    }

    let path = file::KIND.build(&new.id, &new.fields).ok()?.hints().path?;
    let text = match str_field(&new.fields, "content") {
        Some(content) => content.to_owned(),
        None => trial::read(str_field(&new.fields, "source")?)?,
    };
    Some(hinders(old, &SourceFile { format: Format::of_source(&path)?, path, text: &text }, cx))
}

fn hinders(old: &Path, new: &SourceFile<'_>, cx: &Context) -> bool {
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
