//! Tests with the book's own chapters and their recorded output. After an edit to a code block, the
//! output must be recorded again. After an edit to prose, the record stays valid.

use std::collections::BTreeMap;

use super::accept::renew;
use super::{Drift, stale};
use crate::document::{Action, Block, Chapter};
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::{BlockResult, ChapterRecord, FileRecord};

/// A chapter of the book after a change of its lines. `None` if it is no longer valid.
pub(super) fn changed(page: &Page, change: impl Fn(&mut Vec<String>)) -> Option<Chapter> {
    let mut lines = page.chapter.source.lines.clone();
    change(&mut lines);
    let texts = BTreeMap::from([(page.chapter.source.at(0).file.to_string(), lines.join("\n"))]);
    documents::with_texts(&Project::own().unwrap(), page, &texts).ok()
}

/// How a chapter differs from its record after a change.
fn drifts_after(page: &Page, change: impl Fn(&mut Vec<String>)) -> Option<Vec<Drift>> {
    let project = Project::own().unwrap();
    let record = records::read(&project, &page.chapter.name).unwrap();
    let files = inputs::files(&project, &page.chapter);
    Some(stale::of_chapter(&changed(page, change)?, &record, &files))
}

fn recorded_pages() -> Vec<Page> {
    let mut pages = documents::all(&Project::own().unwrap()).expect("the book is read");
    pages.retain(|page| page.chapter.is_recorded && page.chapter.header.needs_toolkit());
    pages
}

/// The tests edit only every 23rd code block of the book. Each edit requires parsing the chapter
/// again, which is slow.
const STEP: usize = 23;

#[test]
fn edited_and_removed_blocks_are_reported() {
    let all = recorded_pages();
    let blocks = all.iter().flat_map(|page| page.chapter.blocks.iter().map(move |it| (page, it)));
    let (mut edits, mut removals) = (0, 0);
    for (page, block) in blocks.step_by(STEP) {
        let step = block.console().and_then(|console| console.steps.first());
        if let Some(step) = step.filter(|step| step.command.contains(' '))
            && let Some(drifts) = drifts_after(page, |lines| lines[step.line].push_str(" x"))
        {
            assert!(drifts.iter().any(|drift| drift.at == block.at), "{}: an edit", block.at);
            edits += 1;
        }
        let (first, last) = block.extent;
        if let Some(drifts) = drifts_after(page, |lines| drop(lines.drain(first..=last))) {
            assert_ne!(drifts, [], "{}: a removal is not reported", block.at);
            removals += 1;
        }
    }
    assert!(edits >= 10 && removals >= 8, "{edits} edits, {removals} removals");
}

#[test]
fn new_block_is_reported_and_new_prose_is_not() {
    for page in recorded_pages().into_iter().step_by(STEP / 4) {
        let after = |text: &str| drifts_after(&page, |lines| lines.push(text.to_owned())).unwrap();
        let drifts = after("\n<!-- quorate: skip -->\n```sh\nls\n```");
        let lines = Vec::from_iter(drifts.iter().map(|drift| drift.at.line));
        assert_eq!(lines, [page.chapter.source.lines.len() + 3], "{}", page.path);
        assert_eq!(after("\nMore words."), [], "{}", page.path);
    }
}

/// A chapter in which no code block has recorded output.
const SILENT: &str = "@run hide\n```console\n$ true\n```\n\n\
                      @file=x.yaml node=h1 to=/x\n```yaml\n```\n\n\
                      Words.\n\n@skip\n```sh\nls\n```\n";

#[test]
fn block_without_record_is_blessed_after_a_run() {
    let chapter = |text: &str| crate::document::tests::chapter(text).expect("a chapter");
    let files = BTreeMap::from([("x.yaml".to_owned(), FileRecord::of("a: 1\n"))]);
    let first = chapter(SILENT);
    let seen = BTreeMap::from([(0, BlockResult::default()), (1, BlockResult::default())]);
    let record = renew::record(&first, &seen, &ChapterRecord::default(), &files);
    assert!(stale::of_chapter(&first, &record, &files).is_empty());
    let ran = |block: &Block| matches!(block.action, Action::Console(_) | Action::File(_));
    assert_eq!(first.blocks.iter().filter(|block| ran(block)).count(), 2);
    for (old, new, line, needs_run) in [
        ("$ true", "$ false", 3, true),
        ("to=/x", "to=/y", 8, true),
        ("node=h1 to", "node=h2 to", 8, true),
        ("ls", "ls -l", 14, false),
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
