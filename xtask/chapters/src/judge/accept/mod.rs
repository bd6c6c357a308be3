//! Computes the edits that make a document show new output. Lines that still match stay.
//!
//! An unexpected exit code is never accepted. The author must add `exit=` to the block.

mod corrections;
pub(crate) mod hidden;
mod quote;
pub(crate) mod renew;
mod varying;
mod wildcards;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use self::quote::Frame;
use super::compare::{self, fits, has_failed, is_right, unchecked};
use super::{Drift, client_errors};
use crate::document::pattern::json;
use crate::document::{Action, Block, Chapter, Console, Edit, Match, Mode, Op, Step};
use crate::record::{ChapterRecord, Observed, Outputs, Seen, StepRecord};

const LINES_DIFFER: &str = "the lines differ between two runs; write `...` for those that come and \
                            go, or add `match=subset`";

const BY_HAND: &str = "a check would reject the corrected lines; edit them or `match` by hand";

/// Computes the edits that replace a chapter's expected output with the output of this run. `seen`
/// is indexed by block position. `again` holds the output of a second run, if there was one.
pub(crate) fn edits(chapter: &Chapter, seen: &Outputs, again: &Outputs) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let (Action::Console(console), Some(seen)) = (&block.action, seen.get(&index)) else {
            continue;
        };
        if obstacle(chapter, block, seen, again.get(&index)).is_some() {
            continue;
        }
        if !chapter.header.dialect.is_recorded {
            edits.extend(
                corrections::of(chapter, block, seen, again.get(&index)).unwrap_or_default(),
            );
            continue;
        }

        for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
            // If the exit code was unexpected, do not write the output into the chapter.
            if step.exit.is_some_and(|exit| exit != got.exit) {
                break;
            }
            let second = again.get(&index).and_then(|seen| seen.steps.get(number));
            let second = second.filter(|second| second.exit == got.exit).unwrap_or(got);
            if is_kept(chapter, block, step, [got, second]) {
                continue;
            }
            let at = chapter.source.at(step.first);
            let mark = &block.frame.mark;
            let frame = Frame { mark, commands: !matches!(console.mode, Mode::Stop { .. }) };
            let lines = quote::body(merged(console, step, &got.lines, &second.lines), frame);
            let lines = lines.iter().map(|line| block.frame.indented(line)).collect();
            edits.push(Edit { at, remove: step.expected.len(), lines });
        }
    }
    edits
}

/// Says why the output of a block must not be written into the chapter. `again` is its output in a
/// second run.
pub(crate) fn obstacle(
    chapter: &Chapter,
    block: &Block,
    seen: &Seen,
    again: Option<&Seen>,
) -> Option<String> {
    let Action::Console(console) = &block.action else { return None };
    if let Some(why) = [seen].into_iter().chain(again).find_map(|it| unasked_error(block, it)) {
        return Some(why);
    }
    if !chapter.header.dialect.is_recorded {
        return corrections::of(chapter, block, seen, again).err();
    }
    for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
        let second = again.and_then(|again| again.steps.get(number)).unwrap_or(got);
        if is_kept(chapter, block, step, [got, second]) {
            continue;
        }
        if let Err(why) = check_no_dialogue(chapter, step, got) {
            return Some(why);
        }
        if console.how == Match::Exact && has_moved(&got.lines, &second.lines) {
            return Some("the lines come in another order each time; add `match=unordered`".into());
        }
        let new =
            Step { expected: merged(console, step, &got.lines, &second.lines), ..step.clone() };
        if !is_right(console, &new, &got.lines) {
            return Some(BY_HAND.to_owned());
        }
        if second.exit == got.exit && !is_right(console, &new, &second.lines) {
            return Some(LINES_DIFFER.to_owned());
        }
    }
    if !chapter.source.is_in_one_piece(block.span) {
        return Some("the block contains `{{#include}}`, so edit its output by hand".to_owned());
    }
    let bare = |lines: &[String]| lines.iter().filter(|line| line.trim() == "[..]").count();
    let mut steps = console.steps.iter().zip(&seen.steps).zip(&again?.steps);
    let (one, other) = steps.find_map(|((step, got), second)| {
        let is_right = [got, second].iter().all(|got| fits(console, step, &got.lines));
        if is_right || got.exit != second.exit {
            return None;
        }
        let lines = merged(console, step, &got.lines, &second.lines);
        let loses_line = bare(&lines) > bare(&step.expected)
            && step.expected.iter().any(|line| !lines.contains(line));
        let mut pairs = got.lines.iter().zip(&second.lines).filter(|_| loses_line);
        pairs.find(|(one, other)| one != other && varying::pattern(one, other).trim() == "[..]")
    })?;
    Some(format!(
        "one run printed `{one}`, and the other `{other}`; if any line is right here, write `[..]`"
    ))
}

/// Whether the expected output of a step stays, after these two runs.
fn is_kept(chapter: &Chapter, block: &Block, step: &Step, runs: [&StepRecord; 2]) -> bool {
    let Some(console) = block.console().filter(|_| !unchecked(block, step)) else { return true };
    // An empty subset matches everything, but a page of version 2 would show nothing.
    let shows_nothing = chapter.header.dialect.shows_real_values
        && step.expected.is_empty()
        && !runs[0].lines.is_empty();
    !shows_nothing && runs.iter().all(|got| is_right(console, step, &got.lines))
}

/// Once the text showed such an error, no check would report it again.
fn unasked_error(block: &Block, seen: &Seen) -> Option<String> {
    if let Some((_, error)) = client_errors::unexpected(block, seen).first() {
        return Some(format!("`{error}` is not recorded; {}", client_errors::ADVICE));
    }
    let unit = seen.failed_unit.as_ref()?;
    Some(format!(
        "{unit} does not work; correct that, or add `lenient` to the block that starts it"
    ))
}

/// Fails if new output would replace the lines that a reader types into a program.
pub(super) fn check_no_dialogue(
    chapter: &Chapter,
    step: &Step,
    got: &StepRecord,
) -> Result<(), String> {
    static TYPED: LazyLock<Regex> = LazyLock::new(|| {
        let prompt = r"[\w\[][^\s<>]*(?: \S+\])?[>#$]|[>#]|>>>|\(\w*db\)|(?:\(\S+\))?\s*\$";
        // An indented flag is the rest of a command that lacks its backslash.
        Regex::new(&format!(r"^(?:(?:{prompt})\s\S|\s+--\w)")).expect("a constant")
    });
    let is_typed = |line: &&String| TYPED.is_match(line);
    let Some(line) = step.expected.iter().find(is_typed) else { return Ok(()) };
    if got.lines.iter().any(|line| is_typed(&line)) {
        return Ok(());
    }
    let next = match chapter.header.dialect.has_marks {
        true => "start a command with `$ `, mark a dialogue with `run prompt='REGEX'`",
        false => "give it to the command in a here-document",
    };
    Err(format!("nothing has typed `{line}`; {next}, or remove the line"))
}

/// Whether lines have changed their places between two outputs.
fn has_moved(one: &[String], other: &[String]) -> bool {
    let pairs = one.iter().zip(other).filter(|(a, b)| one.len() == other.len() && a != b);
    let (here, there): (BTreeSet<_>, BTreeSet<_>) = pairs.unzip();
    here.intersection(&there).count() > 1
}

/// Computes the edits that give an ID to each block that has run well and needs one. `taken` holds
/// the IDs of the whole book.
pub(crate) fn ids(chapter: &Chapter, seen: &Outputs, taken: &BTreeSet<&str>) -> Vec<Edit> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let stem: String = chapter.name.chars().map(plain).collect();
    let free = (1..).map(|number| format!("{stem}-{number}")).filter(|id| !taken.contains(&**id));
    let blocks = seen.iter().map(|(index, seen)| (&chapter.blocks[*index], seen));
    let blocks = blocks.filter(|(it, seen)| {
        chapter.header.dialect.is_recorded
            && it.id.is_none()
            && it.has_result()
            && !has_failed(it, seen)
    });
    let edit = |((block, _), id): ((&Block, &Seen), String)| {
        let line = chapter.source.lines[block.span.0].trim_end();
        let line = match line.strip_suffix('}').map(str::trim_end) {
            Some(start) if start.ends_with('{') => format!("{start}id={id}}}"),
            Some(start) => format!("{start} id={id}}}"),
            None => format!("{line} {{id={id}}}"),
        };
        Edit { at: block.at.clone(), remove: 1, lines: vec![line] }
    };
    blocks.zip(free).map(edit).collect()
}

/// The positions of the blocks of version 2 that have neither output nor a record.
pub(crate) fn new_blocks(chapter: &Chapter, record: &ChapterRecord) -> BTreeSet<usize> {
    let is_new = |block: &Block| {
        let Action::Console(console) = &block.action else { return false };
        block.has_result()
            && console.steps.iter().all(|step| step.expected.is_empty())
            && record.blocks.iter().all(|known| known.fence != block.digest)
    };
    let blocks = chapter.blocks.iter().enumerate();
    let dialect = chapter.header.dialect;
    let takes_any_output = dialect.is_recorded && !dialect.is_explicit;
    blocks.filter(|(_, block)| takes_any_output && is_new(block)).map(|(index, _)| index).collect()
}

/// Returns the new expected output of a step, updated to match `actual`. Where possible, lines that
/// still match are kept, including their wildcards. The other lines are taken from `actual`, with
/// `[..]` for each word that is different in `second`, the output of another run.
pub(crate) fn merged(
    console: &Console,
    step: &Step,
    actual: &[String],
    second: &[String],
) -> Vec<String> {
    // Only outputs of the same length can be compared line by line.
    let second = if second.len() == actual.len() { second } else { actual };
    let both = |(one, other): (&String, &String)| match one == other {
        true => quote::printed(one),
        false => varying::pattern(one, other),
    };
    let all = |one: &[String], other: &[String]| one.iter().zip(other).map(both).collect();
    let pattern = match (console.how, console.pattern(&step.expected)) {
        (Match::Json, _) => {
            let one = json(actual).unwrap_or_else(|| actual.to_vec());
            let other = json(second).filter(|other| other.len() == one.len());
            return all(&one, other.as_ref().unwrap_or(&one));
        }
        (Match::Unordered, _) => return all(actual, &in_order_of(actual, second)),
        (_, None) => return all(actual, second),
        (_, Some(pattern)) => pattern,
    };
    let written = |line: usize| both((&actual[line], &second[line]));
    let was_empty = step.expected.is_empty();
    let mut lines = Vec::new();
    for op in pattern.align(actual) {
        match op {
            Op::Keep(at, line)
                if console.how == Match::Exact && !pattern.fits(at, &second[line]) =>
            {
                lines.push(written(line));
            }
            // The expected and the actual line differ at most in their spacing. Use the actual
            // line, because the column widths of a table may have changed.
            Op::Keep(at, line) if has_same_words(&step.expected[at], &actual[line]) => {
                lines.push(quote::printed(&actual[line]));
            }
            Op::Keep(at, line) if compare::is_misindented(&step.expected[at], actual, line) => {
                let depth = actual[line].len() - actual[line].trim_start().len();
                lines.push(" ".repeat(depth) + step.expected[at].trim_start());
            }
            Op::Keep(at, _) | Op::Gap(at, ..) => lines.push(step.expected[at].clone()),
            Op::Insert(_) if console.how == Match::Subset && !was_empty => {}
            Op::Replace(at, line) => {
                let fits_both = |it: &str| {
                    [actual, second].iter().all(|run| wildcards::matches(it, &run[line]))
                };
                lines.push(wildcards::keep(&step.expected[at], &written(line), &fits_both));
            }
            Op::Insert(line) => lines.push(written(line)),
            Op::Drop(_) => {}
        }
    }
    lines
}

/// Sorts `second` so that it has the same rank at each position as `first`.
fn in_order_of(first: &[String], second: &[String]) -> Vec<String> {
    let mut positions: Vec<usize> = (0..first.len()).collect();
    positions.sort_by_key(|at| &first[*at]);
    let mut sorted = second.to_vec();
    sorted.sort();
    let mut placed: Vec<(usize, String)> = positions.into_iter().zip(sorted).collect();
    placed.sort();
    placed.into_iter().map(|(_, line)| line).collect()
}

fn has_same_words(expected: &str, actual: &str) -> bool {
    expected.split_whitespace().eq(quote::printed(actual).split_whitespace())
}

/// Removes the blocks that do not match the written chapter from `observed`, and says why.
pub(crate) fn drop_unacceptable(chapter: &Chapter, observed: &mut Observed) -> Vec<Drift> {
    let mut refusals = Vec::new();
    observed.seen.retain(|index, seen| {
        let found = refusal(chapter, &chapter.blocks[*index], seen, observed.again.get(index));
        refusals.extend(found.clone());
        found.is_none()
    });
    refusals
}

fn refusal(chapter: &Chapter, block: &Block, seen: &Seen, again: Option<&Seen>) -> Option<Drift> {
    let in_second_run = || {
        let next = if has_failed(block, again?) {
            "this happened only in the second run; if the block must wait, add `eventually=10s`"
        } else {
            LINES_DIFFER
        };
        Some(Drift { next: next.to_owned(), ..compare::run(chapter, block, again?)? })
    };
    let drift = compare::run(chapter, block, seen).or_else(in_second_run)?;
    let obstacle = obstacle(chapter, block, seen, again).filter(|_| !has_failed(block, seen));
    Some(Drift { next: obstacle.unwrap_or(drift.next), ..drift })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::document::redact::Memory;
    use crate::document::tests::{chapter, second_version};
    use crate::document::{Rules, source};
    use crate::judge::accept::renew::{drop_outdated, record};
    use crate::judge::stale;
    use crate::record::real;

    #[test]
    fn changed_table_is_written_with_aligned_columns() {
        let chapter = chapter("```console {node=h1 id=a}\n$ ls\na  1\nb  2\n```\n").unwrap();
        let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
        let actual = ["a     1", "long  2"].map(String::from);
        assert_eq!(merged(console, &console.steps[0], &actual, &actual), actual);
    }

    /// A run in which the first block has printed `text`. A line that ends with `:` is a label.
    fn run(text: &str) -> Outputs {
        let rules = Rules::parse("").unwrap();
        let line = |line: &str| match line.strip_suffix(':') {
            Some(node) => real::Line::label(node),
            None => real::Line::of(rules.pieces(line, &[], &mut Memory::default())),
        };
        let lines = text.lines().map(str::to_owned).collect();
        let steps = vec![StepRecord { lines, ..StepRecord::default() }];
        let real = vec![text.lines().map(line).collect()];
        BTreeMap::from([(0, Seen { steps, real, ..Seen::default() })])
    }

    fn block(words: &str, expected: &str) -> Chapter {
        second_version(&format!("```console {{id=a {words}}}\n$ x\n{expected}```\n")).unwrap()
    }

    fn passes(chapter: &Chapter, text: &str) -> bool {
        compare::run(chapter, &chapter.blocks[0], &run(text)[&0]).is_none()
    }

    #[test]
    fn block_with_an_include_is_not_edited() {
        let page =
            "<!-- quorate: language = 2 -->\n```console\n$ x\n{{#include out}}\n```\nProse\n";
        let read = |path: &str| Ok(if path == "out" { "1\n2\n3\n" } else { page }.to_owned());
        let source = source::load("a.md", &read).unwrap();
        let chapter = crate::document::chapter("a", source, &toml::Table::new()).unwrap();
        assert_eq!(edits(&chapter, &run("new"), &BTreeMap::new()), []);
    }

    #[test]
    fn written_line_is_not_replaced_with_a_bare_wildcard() {
        let (one, other) = (run("yes"), run("no"));
        let chapter = block("", "yes\n");
        assert_eq!(edits(&chapter, &one, &other), []);
        let why = obstacle(&chapter, &chapter.blocks[0], &one[&0], other.get(&0)).unwrap();
        assert!(why.starts_with("one run printed `yes`, and the other `no`"), "{why}");
        assert_eq!(edits(&block("", ""), &one, &other)[0].lines, ["[..]"]);
    }

    #[test]
    fn json_with_a_number_that_differs_passes_after_accept() {
        let edits = edits(&block("match=json", ""), &run("{\"pid\":1}"), &run("{\"pid\":2}"));
        let chapter = block("match=json", &(edits[0].lines.join("\n") + "\n"));
        assert!(passes(&chapter, "{\"pid\":3}") && !passes(&chapter, "{\"uid\":3}"));
    }

    #[test]
    fn line_below_a_label_must_come_from_that_node() {
        let (right, swapped) = ("web:\nprimary\ndb:\nreplica", "web:\nreplica\ndb:\nprimary");
        for chapter in [
            block("node=all match=subset", "web:\nprimary\n"),
            block("node=web,db match=unordered", &format!("{right}\n")),
        ] {
            assert!(passes(&chapter, right) && !passes(&chapter, swapped));
        }
        let chapter = block("node=all match=subset", "primary\n");
        let steps = renew::steps(&chapter, &chapter.blocks[0], &run(right)[&0]);
        assert_eq!(steps[0].varies, ["0:0..3", "2:0..2"]);
    }

    #[test]
    fn record_is_stale_with_other_nodes_or_a_new_secret() {
        let (mut chapter, seen) = (block("", "key [..]\n"), run("key 12"));
        let (mut old, files) = (ChapterRecord::default(), BTreeMap::new());
        drop_outdated(&chapter, &seen, &Rules::parse("").unwrap(), &mut old);
        let record = record(&chapter, &seen, &old, &files);
        assert_eq!(stale::of_chapter(&chapter, &record, &files), []);
        let rule = "[[rule]]\nname = 'r'\nregex = 'key (.+)'\nstem = 'KEY'\nhide = true\n";
        assert_eq!(stale::secrets(&chapter, &record, &Rules::parse(rule).unwrap()).len(), 1);
        chapter.header.names.pop();
        let drifts = stale::of_chapter(&chapter, &record, &files);
        assert_eq!(drifts[0].what, "was recorded on other nodes: web, db with Debian 13");
    }
}
