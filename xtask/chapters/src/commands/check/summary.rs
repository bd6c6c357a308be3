//! Prints the summary at the end of `check`: how many code blocks passed and how many failed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{pages, second_try};
use crate::commands::report;
use crate::commands::trial::Trial;
use crate::document::{Action, Block, Chapter, Making, Mode, Problem, printable};
use crate::judge::{Drift, proof};
use crate::project::Project;

/// How many blocks passed and how many failed. A block that fails several checks counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    /// The number of blocks. This leaves out `provenance` blocks. Such a block runs nothing. It
    /// displays details of the book's last verification, such as the time and the program versions.
    total: usize,
    /// Blocks that failed a check. A block fails if its output is unexpected. It also fails if the
    /// block, or a file that it shows, has changed since the last `accept`.
    drifted: usize,
    /// Blocks that ran and passed all checks.
    matched: usize,
    /// The number of failures that belong to no existing block. For example, a recorded block was
    /// deleted, or a whole chapter could not run.
    other: usize,
}

impl Counts {
    fn of(all: &[Trial]) -> Counts {
        let mut counts = Counts::default();
        for trial in all {
            let blocks = &trial.page.chapter.blocks;
            let differs = |block: &Block| trial.drifts.iter().any(|drift| drift.is_of(block));
            counts.total += blocks.iter().filter(|block| made_by_run(block)).count();
            counts.drifted += blocks.iter().filter(|block| differs(block)).count();
            counts.matched += matched(trial).count();
            let of_none = |drift: &&Drift| !blocks.iter().any(|block| drift.is_of(block));
            counts.other += trial.drifts.iter().filter(of_none).count();
        }
        counts
    }
}

/// The blocks that ran and passed all checks.
fn matched(trial: &Trial) -> impl Iterator<Item = &Block> {
    let ran = trial.observed.blocks.keys().map(|at| &trial.page.chapter.blocks[*at]);
    ran.filter(|block| !trial.drifts.iter().any(|drift| drift.is_of(block)))
}

/// A book has many pages without a header. Only those with commands count.
fn lacks_header(project: &Project, chapter: &Chapter) -> bool {
    chapter.header.making == Making::Nothing && (!project.is_book() || !chapter.skipped.is_empty())
}

/// Whether a block must print some text. `None` if readers see no commands in it.
fn is_compared(block: &Block) -> Option<bool> {
    let console = block.console().filter(|_| !block.hide)?;
    let is_compared = block.compares_output();
    (is_compared || !matches!(console.mode, Mode::Stop { .. })).then_some(is_compared)
}

fn made_by_run(block: &Block) -> bool {
    !matches!(block.action, Action::Provenance)
}

/// Names the chapters that have passed, but prove little.
fn notes(all: &[Trial]) -> Vec<Problem> {
    let passed =
        all.iter().filter(|trial| trial.drifts.is_empty() && trial.missing_feature.is_none());
    let mut notes = Vec::new();
    for trial in passed {
        notes.extend(proof::package_note(&trial.page.chapter));
        notes.extend(proof::notes(&trial.page.chapter, &trial.observed.daemons));
    }
    notes
}

/// Prints the results as text or JSON. Returns whether all blocks passed. `second` lists the
/// chapters that needed a second try.
pub(crate) fn print(
    project: &Project,
    all: &[Trial],
    second: &[String],
    json: bool,
    took: Duration,
) -> bool {
    let drifted: Vec<&Drift> = all.iter().flat_map(|one| &one.drifts).collect();
    let blocks = || all.iter().flat_map(|one| &one.page.chapter.blocks);
    let hidden = blocks().filter(|block| block.hide).count();
    let chapters = || all.iter().map(|one| &one.page.chapter);
    let (without_header, others): (Vec<_>, Vec<_>) =
        chapters().partition(|it| lacks_header(project, it));
    let skipped = || others.iter().flat_map(|chapter| &chapter.skipped);
    let marked = blocks().filter(|block| matches!(block.action, Action::NotRun(_)));
    let not_run = marked.count() + skipped().count();
    let passed = Vec::from_iter(all.iter().flat_map(matched).filter_map(is_compared));
    let compared = passed.iter().filter(|is_compared| **is_compared).count();
    let exit_only = passed.len() - compared;
    let counts = Counts::of(all);
    let warnings: Vec<&Drift> = all.iter().flat_map(|one| &one.warnings).collect();
    let absent: Vec<_> = all
        .iter()
        .filter_map(|one| Some((one.page.chapter.name.as_str(), one.missing_feature.as_ref()?)))
        .collect();
    let notes = notes(all);
    for note in &notes {
        report::annotate(project, "notice", &note.at, &note.message);
    }
    if json {
        let note = |Problem { at, message, .. }: &Problem| {
            let file = &*at.file;
            serde_json::json!({"file": file, "line": at.line, "what": message})
        };
        let pages = Vec::from_iter(all.iter().filter_map(|trial| pages::entry(project, trial)));
        let ran: usize = all.iter().map(|one| one.observed.blocks.len()).sum();
        let entry = |drift: &&Drift| {
            serde_json::json!({"file": &*drift.at.file, "line": drift.at.line, "what": drift.what,
                "label": drift.label, "diff": drift.diff, "next": drift.advice})
        };
        let report = serde_json::json!({"v": 1, "blocks": counts.total, "ran": ran,
            "hidden": hidden, "not_run": not_run, "exit_only": exit_only, "compared": compared,
            "without_header": without_header.len(), "lacking": BTreeMap::from_iter(absent),
            "warnings": warnings.iter().map(entry).collect::<Vec<_>>(),
            "notes": notes.iter().map(note).collect::<Vec<_>>(), "pages": pages,
            "second_try": second, "drifted": drifted.iter().map(entry).collect::<Vec<_>>()});
        println!("{report}");
        return drifted.is_empty();
    }
    let some = |count: usize, what: &str| match count {
        0 => String::new(),
        count => format!(", {count} {what}"),
    };
    let warned = some(warnings.len(), if warnings.len() == 1 { "warning" } else { "warnings" });
    let known = all.iter().filter(|one| one.is_cached).count();
    let known = some(known, "unchanged chapters skipped");
    let absent = some(absent.len(), "chapters cannot run here");
    if let Some(line) = second_try::describe(second) {
        println!("{line}");
    }
    for skipped in skipped() {
        println!("not run    {}", printable(&format!("{}  {}", skipped.at, skipped.command)));
    }
    for note in &notes {
        println!("note: {}", printable(&note.to_string()));
    }
    for chapter in without_header.iter().filter(|it| !it.skipped.is_empty()) {
        println!("no header  {}", printable(&chapter.source.at(0).file));
    }
    let pages = if without_header.len() == 1 { "page" } else { "pages" };
    let pages = some(without_header.len(), &format!("{pages} without a header"));
    // Readers do not see a hidden step, so it is counted apart from those that prove the page.
    let hidden = some(hidden, "hidden");
    let ran = format!("{compared} compared, {exit_only} only by exit code");
    println!("blocks     {ran}{hidden}, {not_run} not run");

    let (passed, failed) = (counts.matched, counts.drifted + counts.other);
    let result = format!("{passed} passed, {failed} failed, {not_run} skipped");
    println!("{result} in {:.0} s{warned}{absent}{pages}{known}", took.as_secs_f64());
    drifted.is_empty()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;
    use crate::project::Page;
    use crate::record::{BlockResult, ChapterResult, Outputs};

    #[test]
    fn a_block_with_several_differences_counts_once() {
        let text = "@run id=a\n```console\n$ one\n```\n\n\
                    @run id=b\n```console\n$ two\n```\n\n\
                    @file=x.yaml node=h1 to=/x\n```yaml\n```\n";
        let page = Page { path: "c.md".into(), chapter: chapter(text).expect("a chapter") };
        let at = |index: usize| page.chapter.blocks[index].at.clone();
        let drift = |at, label: String| Drift {
            at,
            label,
            what: String::new(),
            diff: Vec::new(),
            advice: String::new(),
        };
        let mut inside = at(0);
        inside.line += 1;
        let drifts = vec![
            drift(inside.clone(), "block a".into()),
            drift(at(0), "block a".into()),
            drift(at(2), "block x.yaml".into()),
            drift(inside, format!("file shown at {}", at(2))),
            drift(page.chapter.source.at(0), "fence".into()),
        ];
        let seen: Outputs = (0..3).map(|at| (at, BlockResult::default())).collect();
        let observed = ChapterResult { blocks: seen, ..ChapterResult::default() };
        let all = [Trial { observed, drifts, ..Trial::not_run(&page) }];
        let wanted = Counts { total: 3, drifted: 2, matched: 1, other: 1 };
        assert_eq!(Counts::of(&all), wanted);
    }
}
