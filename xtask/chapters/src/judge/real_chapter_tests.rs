//! Tests with the book's own chapters and their recorded output. After an edit to a code block, the
//! output must be recorded again. After an edit to prose, the record stays valid.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::accept::renew;
use super::{Drift, stale};
use crate::document::{self, Action, Block, Chapter, Source};
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::{ChapterRecord, FileRecord, Files, Seen};

/// A chapter of the book, with the recorded output of its code blocks.
struct Kept {
    chapter: Chapter,
    record: ChapterRecord,
    files: Files,
}

impl Kept {
    /// Applies `change` to a copy of the chapter's text. Returns the changed chapter and its
    /// differences from the recorded run. Returns `None` if the new text is not a valid chapter.
    /// The tests count `None` as a detected change, because an invalid chapter makes the build
    /// fail.
    fn drifts_after(&self, change: impl Fn(&mut Source)) -> Option<(Chapter, Vec<Drift>)> {
        let mut source = self.chapter.source.clone();
        change(&mut source);
        let chapter = document::chapter(
            &self.chapter.name,
            source,
            &Project::own().unwrap().settings.defaults,
        )
        .ok()?;
        let drifts = stale::of_chapter(&chapter, &self.record, &self.files);
        Some((chapter, drifts))
    }

    /// The line range of each code block.
    fn fences(&self) -> Vec<RangeInclusive<usize>> {
        let lines = &self.chapter.source.lines;
        let open = |fence: &crate::document::block::Fence| {
            let origins = &self.chapter.source.origins;
            origins.iter().position(|at| *at == fence.at).expect("a line of the chapter")
        };
        let close = |open: usize| {
            let mark: String = lines[open].chars().take_while(|c| *c == '`').collect();
            let end = lines[open + 1..].iter().position(|line| line.starts_with(&mark));
            open..=open + 1 + end.expect("a closed fence")
        };
        self.chapter.fences.iter().map(|fence| close(open(fence))).collect()
    }
}

/// All chapters of the book, as they are checked in. A page that runs nothing has no record.
fn kept() -> Vec<Kept> {
    let project = Project::own().unwrap();
    let one = |page: Page| {
        let record = records::read(&project, &page.chapter.name).expect("a record or none");
        let files = inputs::files(&project, &page.chapter);
        Kept { chapter: page.chapter, record, files }
    };
    let pages = documents::all(&project).expect("the book is read").into_iter();
    pages.filter(|page| !page.chapter.blocks.is_empty()).map(one).collect()
}

/// The tests edit only every 23rd code block of the book. Each edit requires parsing the chapter
/// again, which is slow.
const STEP: usize = 23;

#[test]
fn edited_and_removed_blocks_are_reported_with_place() {
    let all = kept();
    let fences = all.iter().flat_map(|one| {
        let own = one.fences().into_iter().enumerate();
        own.map(move |(index, lines)| (one, index, lines))
    });
    let (mut edits, mut removals) = (0, 0);
    for (one, index, lines) in fences.step_by(STEP) {
        let open = *lines.start();
        let at = one.chapter.source.at(open);
        // Add one letter to the block's language name. This tiny edit keeps the Markdown valid.
        let edit = |source: &mut Source| source.lines[open].insert(3, 'x');
        if let Some((_, drifts)) = one.drifts_after(edit) {
            assert!(drifts.iter().any(|drift| drift.at == at), "{at}: an edit is not reported");
            edits += 1;
        }
        let remove = |source: &mut Source| {
            source.lines.drain(lines.clone());
            source.origins.drain(lines.clone());
        };
        // Without its only block, a page runs nothing, and needs no record.
        if let Some((chapter, drifts)) = one.drifts_after(remove)
            && !chapter.blocks.is_empty()
        {
            let next = chapter.fences.get(index).map(|fence| fence.at.clone());
            let next = next.unwrap_or_else(|| chapter.source.at(usize::MAX));
            assert!(drifts.iter().any(|drift| drift.at == next), "{at}: a removal is not reported");
            removals += 1;
        }
    }
    assert!(edits >= 10 && removals >= 8, "{edits} edits, {removals} removals");
}

#[test]
fn new_block_is_reported_and_new_prose_is_not() {
    for one in kept().into_iter().step_by(STEP / 4) {
        let end = one.chapter.source.lines.len();
        let last = one.chapter.source.at(end - 1);
        let add = |lines: &[&str], source: &mut Source| {
            source.lines.extend(lines.iter().map(|&line| line.to_owned()));
            source.origins.extend((1..=lines.len()).map(|more| {
                let mut at = last.clone();
                at.line += more;
                at
            }));
        };
        let (_, drifts) =
            one.drifts_after(|source| add(&["", "```sh", "ls", "```"], source)).expect("text");
        assert_eq!(drifts.len(), 1, "{}: {drifts:?}", one.chapter.name);
        assert_eq!(drifts[0].at.line, last.line + 2);
        let (_, drifts) =
            one.drifts_after(|source| add(&["", "More words."], source)).expect("text");
        assert!(drifts.is_empty(), "{}: {drifts:?}", one.chapter.name);
    }
}

/// A chapter in which no code block has recorded output.
const SILENT: &str = "```console {node=h1 hide}\n$ true\n```\n\n\
                      ```yaml {file=x.yaml node=h1 to=/x}\n```\n\nWords.\n\n```sh\nls\n```\n";

#[test]
fn block_without_record_is_blessed_after_a_run() {
    let chapter = |text: &str| crate::document::tests::chapter(text).expect("a chapter");
    let files = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("a: 1\n"))]);
    let first = chapter(SILENT);
    let seen = BTreeMap::from([(0, Seen::default()), (1, Seen::default())]);
    let record = renew::record(&first, &seen, &ChapterRecord::default(), &files);
    assert!(stale::of_chapter(&first, &record, &files).is_empty());
    let ran = |block: &Block| matches!(block.action, Action::Console(_) | Action::File(_));
    assert_eq!(first.blocks.iter().filter(|block| ran(block)).count(), 2);
    for (old, new, line, needs_run) in [
        ("$ true", "$ false", 2, true),
        ("to=/x", "to=/y", 6, true),
        ("node=h1 to", "node=h2 to", 6, true),
        ("ls", "ls -l", 11, false),
        ("Words.", "Other words.", 0, false),
    ] {
        let edited = chapter(&SILENT.replace(old, new));
        let lines = |record: &ChapterRecord| -> Vec<usize> {
            let drifts = stale::of_chapter(&edited, record, &files);
            drifts.iter().map(|drift| drift.at.line).collect()
        };
        let wanted = if line == 0 { Vec::new() } else { vec![line] };
        assert_eq!(lines(&record), wanted, "{new}");
        let idle = renew::record(&edited, &BTreeMap::new(), &record, &files);
        assert_eq!(lines(&idle).is_empty(), !needs_run, "{new} without a run");
        let run = renew::record(&edited, &seen, &record, &files);
        assert!(lines(&run).is_empty(), "{new} after a run");
    }
}
