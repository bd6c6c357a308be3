//! Decides whether a package source that is leaving must make room for a new one.

use std::path::Path;

use crate::builtin::file;
use crate::builtin::pkg::sources::format::Format;
use crate::builtin::pkg::sources::trial::{self, SourceFile};
use crate::builtin::pkg::sources::undo::hinders;
use crate::kind;
use crate::kind::{Context, Newcomer, UndoJob, str_field};
use crate::ledger::Part;
use quorate_machine::blocking::blocking;

/// Whether the file of an entry must go for a new source, which is a `repository` or a `file`.
/// Any other old source goes last, because an old package may have to come back from it.
pub(crate) async fn is_in_the_way(job: &UndoJob, new: &Newcomer, has_failed: bool) -> bool {
    let has_content = job.entry.is_creation() || job.entry.claim.aspect == Part::Content;
    if has_failed || !has_content {
        return false;
    }

    let job = job.clone();
    let new = new.clone();
    let ask = move || must_go(job.entry.claim.path()?, &new, &job.cx);
    blocking(move || Ok(ask())).await == Ok(Some(true))
}

fn must_go(old: &Path, new: &Newcomer, cx: &Context) -> Option<bool> {
    let by_its_kind =
        kind::find_undo(new.id.kind()).and_then(|undo| undo.displaces_source(old, new, cx));
    if by_its_kind.is_some() {
        return by_its_kind;
    }

    let path = file::KIND.build(&new.id, &new.fields).ok()?.hints().path?;
    let text = match str_field(&new.fields, "content") {
        Some(content) => content.to_owned(),
        None => trial::read(str_field(&new.fields, "source")?)?,
    };
    Some(hinders(old, &SourceFile { format: Format::of_source(&path)?, path, text: &text }, cx))
}
