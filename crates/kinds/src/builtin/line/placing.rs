//! Puts the lines of a resource where a new host would have them.
//!
//! A new text replaces the one that the agent has written before, where it stands. A missing line
//! returns to the place from which an undo has removed it, or goes above the next line of the site.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::plan::{Position, Refusal, Search, Splice, Wanted, spliced};
use super::spans::{self, Digests};
use super::undo::{Before, Lines, Place, is_addition};
use crate::kind::fields::Reader;
use crate::kind::file_edit::Edit;
use crate::kind::{Context, Undo as _};
use crate::ledger::{Claim, Entry, Ledger, ObjectNotes, Part, digest};
use crate::shared::lines;
use crate::shared::lines::split_mark;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::line_end;

/// One run of a resource, with what the ledger knows about its lines.
pub(super) struct Placing<'a> {
    wanted: &'a Wanted,
    path: &'a Path,
    cx: &'a Context,
    /// Set if the agent has written a text for the resource.
    entry: Option<Entry>,
    /// Stands for the present text of the resource in the ledger.
    own_token: String,
    digests: Arc<Digests>,
}

/// An earlier text of the resource that is still in the file.
struct EarlierText {
    token: String,
    places: Vec<Range<usize>>,
    /// Whether it only goes, because the file has the new text from others.
    is_surplus: bool,
}

/// Whether a token of the ledger stands for the text with the token `own`.
fn is_same_text(token: &str, own: &str) -> bool {
    spans::as_spans(token).split(' ').all(|span| span == own)
}

impl Wanted {
    /// The entry of the resource in a file, if the agent has written a text for it.
    fn written_entry(&self, path: &Path, ledger: &Ledger) -> Option<Entry> {
        if !self.present || matches!(self.search, Search::Rewrite(..)) {
            return None;
        }
        let entry = ledger.open(&Claim::new(path.to_str()?, self.part()))?;
        Lines.is_own_text(&entry).then_some(entry)
    }
}

/// Whether the next run of a resource may take an earlier text out of the file at `path`.
pub(crate) fn has_earlier_text(path: &Path, fields: &Fields, ledger: &Ledger) -> bool {
    let wanted = super::fields::read(&mut Reader::new(fields));
    let entry = wanted.written_entry(path, ledger);
    let own = spans::span_token(&wanted.lines);
    entry.is_some_and(|entry| entry.written.iter().any(|token| !is_same_text(token, &own)))
}

impl<'a> Placing<'a> {
    pub(super) fn new(wanted: &'a Wanted, path: &'a Path, cx: &'a Context) -> Self {
        let entry = cx.recorder.as_ref().and_then(|it| wanted.written_entry(path, &it.ledger));
        let own_token = spans::span_token(&wanted.lines);
        Placing { wanted, path, cx, entry, own_token, digests: cx.cache.get() }
    }

    fn is_own(&self, token: &str) -> bool {
        is_same_text(token, &self.own_token)
    }

    /// Like [`Wanted::plan`].
    pub(super) fn plan(&self, old: &[u8]) -> Result<Option<Edit>, Refusal> {
        let (mark, body) = split_mark(old);
        if let Some(EarlierText { places, is_surplus, .. }) = self.earlier_text(body) {
            let splice = |old| {
                if is_surplus { Splice { old, new: Vec::new() } } else { self.wanted.at(old) }
            };
            let replaced =
                [mark, &spliced(body, places.into_iter().map(splice).collect())].concat();
            let content = self.wanted.plan(&replaced)?.map_or(replaced, |edit| edit.content);
            let step =
                if self.wanted.lines.len() == 1 { "line replaced" } else { "block replaced" };
            return Ok(Some(Edit { content, step }));
        }

        let Some(edit) = self.wanted.plan(old)? else { return Ok(None) };
        match self.place_for_addition(body) {
            Some(offset) => {
                Wanted { position: Position::Offset(offset), ..self.wanted.clone() }.plan(old)
            }
            None => Ok(Some(edit)),
        }
    }

    /// Like [`Wanted::note`].
    pub(super) fn note(&self, notes: &mut ObjectNotes<'_>, old: &[u8], new: Option<&[u8]>) {
        let own = || self.own_token.clone();
        match self.earlier_text(split_mark(old).1) {
            // The next run sees whether the write has succeeded.
            Some(EarlierText { is_surplus: true, .. }) => {}
            Some(EarlierText { token, places, .. }) => {
                let written = vec![own(); places.len()].join(" ");
                notes.set_written(&self.wanted.part(), vec![token, written]);
            }
            None => {
                self.wanted.note(notes, old, new);
                let is_plain = matches!(self.wanted.search, Search::Content);
                // Once the file has the present text, the earlier ones are no longer the agent's.
                let is_settled = self.is_pending() || new.is_none();
                let Some(entry) = self.entry.as_ref().filter(|_| is_plain && is_settled) else {
                    return;
                };
                let part = &entry.claim.aspect;
                if new.is_none() && !entry.written.iter().any(|token| self.is_own(token)) {
                    notes.set_original(part, Before::There);
                }
                notes.set_written(part, vec![own()]);
            }
        }
    }

    /// Whether no run has tried to write the present text, since the resource has got it.
    fn is_pending(&self) -> bool {
        let last = self.entry.as_ref().and_then(|entry| entry.written.last());
        last.is_some_and(|token| !self.is_own(token))
    }

    fn earlier_text(&self, body: &[u8]) -> Option<EarlierText> {
        let wanted = self.wanted;
        let mut tokens = self.entry.as_ref()?.written.iter().rev().filter(|it| !self.is_own(it));
        let (token, places) =
            tokens.find_map(|token| Some((token, spans::find(body, token, &self.digests)?)))?;
        let old = places[0].clone();
        let first_line = &body[lines::around(body, old.start)];

        // A pattern finds such a line by itself.
        if matches!(&wanted.search, Search::Pattern(pattern) if pattern.matches(first_line)) {
            return None;
        }
        let mut copies = wanted.occurrences(body);
        // A shorter text can be a part of the earlier one.
        copies.retain(|new| *new == old || new.start < old.start || new.end > old.end);
        if copies.iter().any(|new| new.start < old.end && old.start < new.end) {
            return None;
        }

        let has_new_text = !copies.is_empty();
        if has_new_text && !self.is_pending() {
            return None;
        }
        let is_surplus =
            has_new_text && matches!(wanted.search, Search::Content) && !self.is_text_leaving();
        // After the replacement, another resource may have got the earlier text.
        if (is_surplus || !self.is_pending()) && self.is_declared(first_line) {
            return None;
        }
        Some(EarlierText { token: token.clone(), places, is_surplus })
    }

    /// Whether the file has the present text only for a resource that is about to replace it.
    fn is_text_leaving(&self) -> bool {
        let (Some(recorder), Some(own)) = (&self.cx.recorder, &self.entry) else { return false };
        let is_leaving = |other: &Entry| {
            other.claim.object == own.claim.object
                && other.n != own.n
                && other.is_open()
                && other.written.last().is_some_and(|token| self.is_own(token))
        };
        recorder.ledger.with(|all| all.values().any(is_leaving))
    }

    /// Whether another resource keeps this line in the file.
    fn is_declared(&self, line: &[u8]) -> bool {
        let claim =
            Claim::new(self.path.to_string_lossy(), Part::Line(digest(line_end::without(line))));
        self.cx.recorder.as_ref().is_some_and(|recorder| recorder.entry(&claim).is_some())
    }

    /// The offset at which missing lines belong, if they do not go to the end of the file.
    fn place_for_addition(&self, body: &[u8]) -> Option<usize> {
        let is_appended = self.wanted.present && matches!(self.wanted.position, Position::End);
        if !is_appended || self.cx.recorder.is_none() {
            return None;
        }
        if let Some(Ok(Before::Vacated(Place { at, next }))) =
            self.entry.as_ref().map(Entry::before)
        {
            let below = spans::nearest(body, &spans::as_spans(&next), at, &self.digests);
            let place = below.map_or_else(|| lines::offset_of(body, at), |line| line.start);
            return Some(self.start_of_later_line(body).map_or(place, |later| later.min(place)));
        }

        let appends = self.cx.edits.as_ref().map(|group| &group.appends);
        if appends.is_some_and(|appends| appends.load(Ordering::Relaxed)) {
            return None;
        }
        let place = self.start_of_later_line(body);
        if let Some(appends) = appends.filter(|_| place.is_none()) {
            appends.store(true, Ordering::Relaxed);
        }
        place
    }

    /// The offset of the next line of the site that the agent has appended to the file.
    fn start_of_later_line(&self, body: &[u8]) -> Option<usize> {
        let ledger = &self.cx.recorder.as_ref()?.ledger;
        let start_of = |id: &ResourceId, fields: &Fields| {
            let later = (id.kind() == super::KIND.name)
                .then(|| super::fields::read(&mut Reader::new(fields)))?;
            let entry = later.written_entry(self.path, ledger).filter(is_addition)?;
            matches!(later.position, Position::End).then_some(())?;
            let mut tokens = entry.written.iter().rev();
            tokens.find_map(|token| Some(spans::find(body, token, &self.digests)?[0].start))
        };

        let mut start = None;
        self.cx.in_graph.graph.find_later_edit(self.cx.in_graph.id(), &mut |id, fields| {
            start = start_of(id, fields);
            start.is_some()
        });
        start
    }
}
