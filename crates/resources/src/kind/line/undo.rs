//! Records whether a file had a line, and undoes the edit.

use async_trait::async_trait;

use super::Wanted;
use crate::kind::fields::flag;
use crate::kind::ledger::{
    Claim, Effect, Entry, Job, Notes, PUT_BACK, Part, Profile, REMOVE, Undo, digest,
    profile_of_edit,
};
use crate::kind::lines::{self, Removed};
use crate::kind::{VALIDATE, edit, line_end, str_field};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;

/// The old state of a line.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
enum Before {
    Missing,
    There,
    Removed(Vec<Removed>),
}

fn part(content: &str, trim: bool) -> Part {
    Part::Line(digest(if trim { content.trim_ascii() } else { content }))
}

impl Wanted {
    pub(super) fn note(&self, notes: &mut Notes<'_>, old: &[u8], new: Option<&[u8]>) {
        let part = part(&self.content, self.trim);
        let before = match (self.present, new) {
            (true, None) => Before::There,
            (true, Some(_)) => Before::Missing,
            (false, None) => return,
            (false, Some(new)) => Before::Removed(lines::removed(old, new)),
        };
        if notes.first("line", &part, before) {
            notes.writes(&part, None, &digest(&self.content));
        }
    }
}

#[derive(Debug)]
pub(super) struct Lines;

#[async_trait]
impl Undo for Lines {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let content = str_field(fields, "content").unwrap_or_default();
        let line = part(content.strip_suffix('\n').unwrap_or(content), flag(fields, "trim"));
        let path = super::managed_object(id, fields).unwrap_or_default();
        Claim::all(&path, [Part::Existence, Part::LineBreak, line])
    }

    fn fields(&self) -> &'static [&'static str] {
        &[VALIDATE]
    }

    fn profile(&self, entry: &Entry) -> Profile {
        profile_of_edit(entry)
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let is_break = job.entry.claim.aspect == Part::LineBreak;
        job.blocking(if is_break { undo_line_break } else { undo_line }).await
    }
}

fn undo_line(job: &Job) -> Result<Effect, String> {
    let before: Before = job.entry.before()?;
    edit::undo(job, |old| {
        let mut lines = lines::of(old);
        let is_ours = |line: &&[u8]| job.entry.written.contains(&digest(line_end::without(line)));
        let is_similar =
            |line: &&[u8]| job.entry.claim.aspect == Part::Line(digest(line.trim_ascii()));
        match (&before, lines.iter().position(is_ours)) {
            // The agent has added one line. A second one comes from others.
            (Before::Missing, Some(at)) => {
                lines.remove(at);
                Ok((lines.concat(), REMOVE))
            }
            (Before::Removed(removed), None) => Ok((lines::put_back(old, removed), PUT_BACK)),
            (Before::Missing, None) if lines.iter().any(is_similar) => {
                Err(Effect::changed_by_others())
            }
            _ => Err(Effect::Nothing),
        }
    })
}

/// The entry has the digest of the last line that had no ending.
fn undo_line_break(job: &Job) -> Result<Effect, String> {
    edit::undo(job, |old| {
        let open = line_end::without(old);
        let is_same = lines::of(open).last().is_some_and(|last| job.entry.before == digest(last));
        (is_same && open != old).then(|| (open.to_vec(), REMOVE)).ok_or(Effect::Nothing)
    })
}
