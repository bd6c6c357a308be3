//! The undo of `repository`, which leaves its two files to the kind `file`.

use std::path::Path;

use async_trait::async_trait;

use super::Repository;
use crate::builtin::file;
use crate::builtin::pkg::sources::undo::hinders;
use crate::kind::{self, Context, Newcomer, Room, Undo, UndoEffect, UndoJob};
use crate::ledger::{Claim, Part};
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
        if kind::removes(fields) { Vec::new() } else { vec![Room::Sources] }
    }

    fn displaces_source(&self, old: &Path, new: &Newcomer, cx: &Context) -> Option<bool> {
        let repository = Repository::of(&new.id, &new.fields);
        let run = repository.run_in(cx);
        Some(run.is_some_and(|run| hinders(old, &run.source, cx) && run.is_usable()))
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        file::undo::Files.undo(job).await
    }
}
