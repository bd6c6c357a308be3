//! Records whether a file had a line, and undoes the edit.

use std::collections::BTreeSet;
use std::path::Path;

use async_trait::async_trait;

use super::plan::{Search, Wanted};
use super::spans::{self, Digests, Original};
use crate::builtin::edit_undo;
use crate::kind::fields::{Reader, text};
use crate::kind::{
    EditCache, PUT_BACK, Passage, Profile, REMOVE, Reverted, TextUndo, Undo, UndoEffect, UndoJob,
    VALIDATE, removes,
};
use crate::ledger::{Claim, Entry, ObjectNotes, Part, digest};
use crate::risk::Risk;
use crate::shared::access::rules;
use crate::shared::access::rules::{may_restore_rules, profile_of_edit};
use crate::shared::lines::{self, ByTrimmedText, LineIndex, Removed, split_mark};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::line_end;

/// The old state of a line.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Before {
    Missing,
    There,
    Removed(Vec<Removed>),
    /// What a pattern or a block has replaced, in version 1 of this form.
    #[serde(rename = "replaced-1")]
    Replaced(Vec<Original>),
    /// What a pattern or a block has removed, in version 1 of this form.
    #[serde(rename = "cut-1")]
    Cut(Vec<Removed>),
    /// Like `Missing`, after an undo has removed the lines here. In version 1 of this form.
    #[serde(rename = "vacated-1")]
    Vacated(Place),
}

/// Where an undo has removed the lines of a resource.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Place {
    /// How many lines were above them.
    pub(super) at: usize,
    /// The digest of the line below.
    pub(super) next: String,
}

/// Whether the agent has added the lines of an entry, and has replaced none by them.
pub(super) fn is_addition(entry: &Entry) -> bool {
    match entry.before() {
        Ok(Before::Missing | Before::Vacated(_)) => true,
        Ok(Before::Replaced(originals)) => originals.iter().all(|it| it.text.0.is_empty()),
        _ => false,
    }
}

impl Wanted {
    /// The part stays the same with a new content if the resource still finds its old lines.
    pub(super) fn part(&self) -> Part {
        let content = self.lines.join("\n");
        let search = match &self.search {
            Search::Content if self.is_single() => {
                return Part::Line(digest(if self.trim { content.trim_ascii() } else { &content }));
            }
            Search::Content => format!("lines\n{content}"),
            Search::Markers => format!("marker\n{}", self.lines[0]),
            Search::Pattern(pattern) if !self.present || pattern.matches(content.as_bytes()) => {
                format!("regexp\n{}", pattern.as_str())
            }
            Search::Pattern(pattern) | Search::Rewrite(pattern, _) => {
                format!("regexp\n{}\n{content}", pattern.as_str())
            }
        };
        Part::Line(digest(format!("{}\n{search}", self.present)))
    }

    pub(super) fn note(&self, notes: &mut ObjectNotes<'_>, old: &[u8], new: Option<&[u8]>) {
        let old = split_mark(old).1;
        let new = new.map(|new| split_mark(new).1);
        let before = match (self.present, new) {
            (false, None) => return,
            (true, _) if !self.is_single() => return self.note_spans(notes, old, new.is_some()),
            (true, None) => Before::There,
            (true, Some(_)) => Before::Missing,
            (false, Some(new)) if self.is_single() => Before::Removed(lines::removed(old, new)),
            (false, Some(new)) => Before::Cut(lines::removed(old, new)),
        };

        let part = self.part();
        if notes.record_original("line", &part, before) {
            notes.record_write(&part, None, &digest(&self.lines[0]));
        }
    }

    fn note_spans(&self, notes: &mut ObjectNotes<'_>, old: &[u8], has_change: bool) {
        let splices = self.splices(old).unwrap_or_default();
        if splices.is_empty() {
            return;
        }

        let part = self.part();
        let originals = splices.iter().map(|splice| Original::of(splice, old)).collect();
        notes.record_original("line", &part, Before::Replaced(originals));
        if has_change {
            let now =
                spans::token(splices.iter().map(|splice| lines::of(&old[splice.old.clone()])));
            let new = spans::token(splices.iter().map(|splice| &splice.new[..]));
            notes.record_write(&part, Some(&now), &new);
        }
    }
}

#[derive(Debug)]
pub(super) struct Lines;

#[async_trait]
impl Undo for Lines {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let line = super::fields::read(&mut Reader::new(fields)).part();
        let path = super::managed_object(id, fields).unwrap_or_default();
        Claim::all(&path, [Part::Existence, Part::LineBreak, line])
    }

    fn fields(&self) -> &'static [&'static str] {
        &[VALIDATE, "regexp"]
    }

    fn rewrites(&self, old: &Fields, new: &Fields) -> bool {
        let wanted = super::fields::read(&mut Reader::new(new));
        // Another pattern may have other originals.
        wanted.present
            && !matches!(wanted.search, Search::Rewrite(..))
            && !removes(old)
            && text(old, "regexp") == text(new, "regexp")
    }

    fn is_own_text(&self, entry: &Entry) -> bool {
        let has_pattern = entry.owner.fields.contains_key("regexp");
        entry.claim.aspect.is_edit()
            && !entry.written.is_empty()
            && (is_addition(entry)
                || (has_pattern && matches!(entry.before(), Ok(Before::Replaced(_)))))
    }

    fn outlasts_resource(&self, entry: &Entry) -> bool {
        matches!(entry.before(), Ok(Before::Vacated(_)))
    }

    fn profile(&self, entry: &Entry) -> Profile {
        profile_of_edit(entry)
    }

    fn may_restore(&self, id: &ResourceId, fields: &Fields, _: Passage) -> Option<Risk> {
        may_restore_rules(&self.claims(id, fields))
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let is_break = job.entry.claim.aspect == Part::LineBreak;
        job.blocking(if is_break { undo_line_break } else { undo_line }).await
    }

    fn in_text(&self) -> Option<TextUndo> {
        Some(revert)
    }
}

fn undo_line(job: &UndoJob) -> Result<UndoEffect, String> {
    let entry = &job.entry;
    edit_undo::undo(job, |old| {
        if !matches!(entry.before()?, Before::There) {
            note_place(job, old);
            return revert(job, old);
        }
        let line = similar_line(old, entry, &job.cx.cache).unwrap_or_default();
        Ok(Err(rules::effect_of_staying(Path::new(&entry.claim.object), line, job)))
    })
}

/// The first line that equals that of the entry, apart from the white space around it.
fn similar_line<'t>(text: &'t [u8], entry: &Entry, cache: &EditCache) -> Option<&'t [u8]> {
    let Part::Line(name) = &entry.claim.aspect else { return None };
    let place = cache.get::<LineIndex<ByTrimmedText>>().find(name, text).next()?;
    Some(&text[place])
}

/// Remembers where added lines stand, so that a rollback returns them there.
fn note_place(job: &UndoJob, text: &[u8]) {
    let entry = &job.entry;
    if entry.deploy.is_none() || job.is_rollback() || !job.cx.apply || !is_addition(entry) {
        return;
    }
    // The lines return from the top down, so the earlier undos of a group must not shift this one.
    let on_disk = job.cx.edits.as_ref().and_then(|group| group.content_on_disk());
    let body = split_mark(on_disk.unwrap_or(text)).1;
    let digests = job.cx.cache.get::<Digests>();
    let mut tokens = entry.written.iter().rev();
    if let Some(place) = tokens.find_map(|token| spans::find(body, token, &digests)?.pop())
        && let Some(next) = lines::following(body, place.end, 1)
    {
        job.amend(Before::Vacated(Place {
            at: lines::count(&body[..place.start]),
            next: digest(line_end::without(&body[next])),
        }));
    }
}

fn revert(job: &UndoJob, text: &[u8]) -> Result<Reverted, String> {
    let (mark, body) = split_mark(text);
    let reverted = undone(body, &job.entry.before()?, &job.entry, &job.cx.cache);
    Ok(reverted.map(|(new, verb)| ([mark, &new].concat(), verb)))
}

/// The content without the edit, or the effect of an undo that changes nothing.
fn undone(old: &[u8], before: &Before, entry: &Entry, cache: &EditCache) -> Reverted {
    let digests = cache.get::<Digests>();
    let written = Vec::from_iter(entry.written.iter().map(|token| spans::as_spans(token)));
    match before {
        // The agent has added its lines once. A second copy comes from others.
        Before::Missing | Before::Vacated(_) => {
            match with_originals(old, &[Original::NOTHING], &written, &digests) {
                Err(UndoEffect::Nothing) if similar_line(old, entry, cache).is_some() => {
                    Err(UndoEffect::changed_by_others())
                }
                result => result,
            }
        }
        Before::Removed(removed) if !entry.written.iter().any(|line| digests.has(line, old)) => {
            Ok((lines::put_back(old, removed), PUT_BACK))
        }
        Before::Replaced(originals) => with_originals(old, originals, &written, &digests),
        Before::Cut(removed) => {
            let present = BTreeSet::from_iter(lines::of(old).into_iter().map(line_end::without));
            if removed.iter().all(|line| present.contains(line_end::without(&line.text.0))) {
                return Err(UndoEffect::Nothing);
            }
            Ok((lines::put_back(old, removed), PUT_BACK))
        }
        _ => Err(UndoEffect::Nothing),
    }
}

fn with_originals(
    old: &[u8],
    originals: &[Original],
    written: &[String],
    digests: &Digests,
) -> Reverted {
    let was_added = originals.iter().all(|original| original.text.0.is_empty());
    let mut tokens = written.iter().rev();
    if let Some(new) = tokens.find_map(|token| spans::put_back(old, originals, token, digests)) {
        let verb = if was_added { REMOVE } else { PUT_BACK };
        return if new == old { Err(UndoEffect::Nothing) } else { Ok((new, verb)) };
    }

    let is_as_before = if was_added {
        !written.iter().any(|token| spans::has_start(old, token, digests))
    } else {
        written.is_empty() || spans::has_originals(old, originals)
    };
    Err(if is_as_before { UndoEffect::Nothing } else { UndoEffect::changed_by_others() })
}

/// The entry has the digest of the last line that had no ending.
fn undo_line_break(job: &UndoJob) -> Result<UndoEffect, String> {
    edit_undo::undo(job, |old| {
        let open = line_end::without(old);
        let is_same = lines::of(open).last().is_some_and(|last| job.entry.before == digest(last));
        Ok((is_same && open != old).then(|| (open.to_vec(), REMOVE)).ok_or(UndoEffect::Nothing))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_entries_of_patterns_are_undone() {
        let restored = include_str!("stored-1.jsonl").lines().map(|line| {
            let entry: Entry = serde_json::from_str(line).unwrap();
            undone(b"a=2\n", &entry.before().unwrap(), &entry, &EditCache::default()).unwrap().0
        });
        assert_eq!(Vec::from_iter(restored), [&b"a=1\n"[..], b"a=1\na=2\n"]);
    }
}
