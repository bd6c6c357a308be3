//! Prints the summary at the end of `book verify`: how many code blocks passed and how many failed.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Played, second_try};
use crate::chapter::block::{Action, Block};
use crate::records::compare::Drift;

/// How many blocks passed and how many failed. A block that fails several checks counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    /// The number of blocks. This leaves out `provenance` blocks. Such a block runs nothing. It
    /// displays details of the book's last verification, such as the time and the program versions.
    total: usize,
    /// Blocks that failed a check. A block fails if its output is unexpected. It also fails if the
    /// block, or a file that it shows, has changed since the last `book bless`.
    drifted: usize,
    /// Blocks that ran and passed all checks.
    matched: usize,
    /// The number of failures that belong to no existing block. For example, a recorded block was
    /// deleted, or a whole chapter could not run.
    other: usize,
}

impl Counts {
    fn of(all: &[Played]) -> Counts {
        let mut counts = Counts::default();
        for played in all {
            let blocks = &played.page.chapter.blocks;
            let differs = |block: &Block| played.drifts.iter().any(|drift| is_of(drift, block));
            counts.total += blocks.iter().filter(|block| made_by_run(block)).count();
            counts.drifted += blocks.iter().filter(|block| differs(block)).count();
            let ran = played.outcome.seen.keys();
            counts.matched += ran.filter(|at| !differs(&blocks[**at])).count();
            let of_none = |drift: &&Drift| !blocks.iter().any(|block| is_of(drift, block));
            counts.other += played.drifts.iter().filter(of_none).count();
        }
        counts
    }
}

fn made_by_run(block: &Block) -> bool {
    !matches!(block.action, Action::Provenance)
}

/// Whether the mismatch `drift` belongs to `block`.
fn is_of(drift: &Drift, block: &Block) -> bool {
    drift.at == block.at
        || drift.label == format!("block {}", block.label())
        || drift.label == format!("file shown at {}", block.at)
}

/// Prints the results as text or JSON. Returns whether all blocks passed. `second` lists the
/// chapters that needed a second try.
pub(crate) fn print(all: &[Played], second: &[String], json: bool, took: Duration) -> bool {
    let drifted: Vec<&Drift> = all.iter().flat_map(|one| &one.drifts).collect();
    let blocks = || all.iter().flat_map(|one| &one.page.chapter.blocks);
    let hidden = blocks().filter(|block| block.hide).count();
    let not_run = blocks().filter(|block| matches!(block.action, Action::NotRun(_))).count();
    let counts = Counts::of(all);
    let absent: Vec<_> = all
        .iter()
        .filter_map(|one| Some((one.page.chapter.name.as_str(), one.lacking.as_ref()?)))
        .collect();
    if json {
        let ran: usize = all.iter().map(|one| one.outcome.seen.len()).sum();
        let entry = |drift: &&Drift| {
            serde_json::json!({"file": &*drift.at.file, "line": drift.at.line, "what": drift.what,
                "label": drift.label, "diff": drift.diff, "next": drift.next})
        };
        let report = serde_json::json!({"v": 1, "blocks": counts.total, "ran": ran,
            "hidden": hidden, "not_run": not_run, "lacking": BTreeMap::from_iter(absent),
            "second_try": second, "drifted": drifted.iter().map(entry).collect::<Vec<_>>()});
        println!("{report}");
        return drifted.is_empty();
    }
    let some = |count: usize, what: &str| match count {
        0 => String::new(),
        count => format!(", {count} {what}"),
    };
    let other = some(counts.other, "other differences");
    let known = all.iter().filter(|one| one.known).count();
    let known = some(known, "unchanged chapters skipped");
    let absent = some(absent.len(), "chapters cannot run here");
    if let Some(line) = second_try::describe(second) {
        println!("{line}");
    }
    println!(
        "{} of {} blocks drifted, {} matched, {hidden} hidden, {not_run} not \
         run{other}{known}{absent}, {:.0} s",
        counts.drifted,
        counts.total,
        counts.matched,
        took.as_secs_f64(),
    );
    drifted.is_empty()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::chapter::tests::chapter;
    use crate::library::Page;
    use crate::records::compare::Seen;
    use crate::runner::Outcome;

    #[test]
    fn a_block_with_several_differences_counts_once() {
        let text = "```console {node=h1 id=a}\n$ one\n```\n\n\
                    ```console {node=h1 id=b}\n$ two\n```\n\n\
                    ```yaml {file=x.yaml node=h1 to=/x}\n```\n";
        let page = Page { path: "c.md".into(), chapter: chapter(text).expect("a chapter") };
        let at = |index: usize| page.chapter.blocks[index].at.clone();
        let drift = |at, label: String| Drift {
            at,
            label,
            what: String::new(),
            diff: Vec::new(),
            next: String::new(),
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
        let seen: BTreeMap<usize, Seen> = (0..3).map(|at| (at, Seen::default())).collect();
        let outcome = Outcome { seen, ..Outcome::default() };
        let all = [Played { outcome, drifts, ..Played::idle(&page) }];
        let wanted = Counts { total: 3, drifted: 2, matched: 1, other: 1 };
        assert_eq!(Counts::of(&all), wanted);
    }
}
