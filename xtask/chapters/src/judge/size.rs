//! Checks that a book has enough runnable content. Without this check, verification could succeed
//! without testing anything.

use crate::document::{Action, Block, Chapter};

/// The limits on a book's contents. The book also serves as a test of quorate. So it must have
/// enough blocks that run commands, and few blocks that are hidden or never run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// Minimum number of chapters with recorded output.
    chapters: usize,
    /// Minimum number of blocks that run commands.
    run: usize,
    /// Minimum number of blocks that expect a failure.
    failures: usize,
    /// Minimum number of blocks that retry a command until its output matches (`eventually`).
    waits: usize,
    /// Maximum percentage of blocks that are shown but not run.
    not_run_percent: usize,
    /// Maximum percentage of hidden blocks, which set up nodes or check what readers need not see.
    hidden_percent: usize,
}

/// The limits for quorate's own book.
pub(crate) const OURS: Bounds = Bounds {
    chapters: 15,
    run: 120,
    failures: 10,
    waits: 10,
    not_run_percent: 3,
    hidden_percent: 25,
};
/// The limits for any book other than quorate's own. Such a book needs just one code block that
/// runs a command.
pub(crate) const ANY: Bounds = Bounds {
    chapters: 1,
    run: 1,
    failures: 0,
    waits: 0,
    not_run_percent: 100,
    hidden_percent: 100,
};

/// Counts a book's chapters and code blocks, and compares the numbers with `bounds`. Returns a
/// message for each number that is too low or too high.
pub(crate) fn missed(chapters: &[&Chapter], bounds: &Bounds) -> Vec<String> {
    let blocks = || chapters.iter().flat_map(|chapter| &chapter.blocks);
    let consoles = || {
        blocks().filter_map(|block| match &block.action {
            Action::Console(console) => Some(console),
            _ => None,
        })
    };
    let fails = |exit: Option<i64>| exit.is_some_and(|exit| exit != 0);
    let runs = |chapter: &Chapter| chapter.blocks.iter().any(Block::has_result);
    let running = chapters.iter().filter(|chapter| runs(chapter)).count();
    let failures = consoles().filter(|one| one.steps.iter().any(|step| fails(step.exit))).count();
    let waits = consoles().filter(|one| one.eventually.is_some()).count();
    let mut missed = Vec::new();
    for (what, there, least) in [
        ("chapters that run something", running, bounds.chapters),
        ("blocks that run commands", consoles().count(), bounds.run),
        ("blocks that expect a failure", failures, bounds.failures),
        ("blocks that wait for something", waits, bounds.waits),
    ] {
        if there < least {
            missed.push(format!("the book has {there} {what}, but needs at least {least}"));
        }
    }
    let total = blocks().count();
    let not_run = blocks().filter(|b| matches!(b.action, Action::NotRun(_))).count();
    let hidden = blocks().filter(|block| block.hide).count();
    for (what, there, percent) in [
        ("are not run", not_run, bounds.not_run_percent),
        ("are hidden", hidden, bounds.hidden_percent),
    ] {
        if there * 100 > total * percent {
            missed.push(format!(
                "{there} of {total} blocks {what}, but at most {percent} % are allowed"
            ));
        }
    }
    missed
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::document::tests::chapter;

    #[test]
    fn empty_book_and_too_many_hidden_blocks_are_reported() {
        assert_eq!(missed(&[], &OURS).len(), 4);
        assert_eq!(missed(&[], &ANY).len(), 2);
        let hidden = chapter("@run hide\n```console\n$ true\n```\n").expect("a chapter");
        let shown = chapter("@run id=a exit=1\n```console\n$ false\n```\n").expect("a chapter");
        let all: Vec<&Chapter> = std::iter::repeat_n(&shown, 150).collect();
        assert_eq!(
            missed(&all, &OURS),
            ["the book has 0 blocks that wait for something, but needs at least 10"]
        );
        let more: Vec<&Chapter> = all.into_iter().chain(std::iter::repeat_n(&hidden, 60)).collect();
        let last = missed(&more, &OURS).pop();
        assert_eq!(
            last.as_deref(),
            Some("60 of 210 blocks are hidden, but at most 25 % are allowed")
        );
    }
}
