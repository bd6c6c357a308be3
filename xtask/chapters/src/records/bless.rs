//! Writes new output into the chapters. Expected lines that still match stay as they are.
//!
//! An unexpected exit code is never accepted automatically. The author must add `exit=` to the
//! block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use super::compare::{Seen, fits, has_failed, is_right, misindented, recorded, unchecked};
use super::quote::{self, Frame};
use super::{
    BlockRecord, ChapterRecord, FileRecord, StepRecord, corrections, real, varying, wildcards,
};
use crate::chapter::block::{Action, Block, Chapter, Console, Fence, Mode, Step};
use crate::chapter::pattern::{Match, Op, json};
use crate::output::{timeline, topology};
use crate::problem::At;
use crate::runner::redact::Rules;

/// An edit that replaces some lines in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The line at which the edit begins. If `remove` is 0, the new lines are inserted before that
    /// line.
    pub at: At,
    /// Number of lines to remove.
    pub remove: usize,
    /// The lines to insert.
    pub lines: Vec<String>,
}

/// Computes the edits that replace a chapter's expected output with the output of this run. `seen`
/// is indexed by block position. `again` holds the output of a second run, if there was one.
pub(crate) fn edits(
    chapter: &Chapter,
    seen: &BTreeMap<usize, Seen>,
    again: &BTreeMap<usize, Seen>,
) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let (Action::Console(console), Some(seen)) = (&block.action, seen.get(&index)) else {
            continue;
        };
        if !chapter.header.dialect.is_recorded {
            edits.extend(
                corrections::of(chapter, block, seen, again.get(&index)).unwrap_or_default(),
            );
            continue;
        }
        if obstacle(chapter, block, seen, again.get(&index)).is_some() {
            continue;
        }
        for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
            // If the exit code was unexpected, do not write the output into the chapter.
            if step.exit.is_some_and(|exit| exit != got.exit) {
                break;
            }
            let second = again.get(&index).and_then(|seen| seen.steps.get(number));
            let second = second.filter(|second| second.exit == got.exit).unwrap_or(got);
            let both_fit = [got, second].iter().all(|got| is_right(console, step, &got.lines));
            // An empty subset matches everything, but a page of version 2 would show nothing.
            let shows_nothing = chapter.header.dialect.shows_real_values
                && step.expected.is_empty()
                && !got.lines.is_empty();
            if unchecked(block, step) || (both_fit && !shows_nothing) {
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
    if !chapter.header.dialect.is_recorded {
        return corrections::of(chapter, block, seen, again).err();
    }
    for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
        let second = again.and_then(|again| again.steps.get(number)).unwrap_or(got);
        if unchecked(block, step) || [got, second].iter().all(|it| fits(console, step, &it.lines)) {
            continue;
        }
        if let Err(why) = check_no_dialogue(chapter, step, got) {
            return Some(why);
        }
        if console.how == Match::Exact && has_moved(&got.lines, &second.lines) {
            return Some("the lines come in another order each time; add `match=unordered`".into());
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
pub(crate) fn ids(
    chapter: &Chapter,
    seen: &BTreeMap<usize, Seen>,
    taken: &BTreeSet<&str>,
) -> Vec<Edit> {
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
    let moved = misindented(console, step, actual);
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
            Op::Keep(at, line) if moved.contains(&(at, line)) => {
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

/// The new text of each file that these edits change.
pub(crate) fn texts(
    edits: &[Edit],
    read: crate::chapter::source::Read<'_>,
) -> std::io::Result<BTreeMap<String, String>> {
    let paths: BTreeSet<&str> = edits.iter().map(|edit| &*edit.at.file).collect();
    let text = |path: &str| {
        let own: Vec<&Edit> = edits.iter().filter(|edit| *edit.at.file == *path).collect();
        Ok((path.to_owned(), apply(&read(path)?, &own)))
    };
    paths.into_iter().map(text).collect()
}

/// Applies edits to the text of a file. Edits must not overlap.
pub(crate) fn apply(text: &str, edits: &[&Edit]) -> String {
    let end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let lacking = if text.ends_with('\n') { "" } else { end };
    let mut lines =
        Vec::from_iter([text, lacking].concat().split_inclusive('\n').map(str::to_owned));
    let mut ordered = edits.to_vec();
    ordered.sort_by_key(|edit| std::cmp::Reverse(edit.at.line));
    for edit in ordered {
        let from = (edit.at.line - 1).min(lines.len());
        let to = (from + edit.remove).min(lines.len());
        lines.splice(from..to, edit.lines.iter().map(|line| [line, end].concat()));
    }
    let text = lines.concat();
    text.strip_suffix(lacking).unwrap_or(&text).to_owned()
}

/// Merges the output of a run into the chapter's old recorded output. A block keeps its old
/// recording if the block was not run, or if the recording is still valid (see [`still_good`]).
pub(crate) fn record(
    chapter: &Chapter,
    seen: &BTreeMap<usize, Seen>,
    old: &ChapterRecord,
    files: &BTreeMap<String, FileRecord>,
) -> ChapterRecord {
    let mut blocks = Vec::new();
    for (index, block) in chapter.blocks.iter().enumerate() {
        let (Some(id), true) = (block.id.as_deref(), recorded(block)) else { continue };
        let before = old.blocks.iter().find(|record| record.id == id);
        let kept = before.filter(|record| still_good(chapter, block, record, seen.get(&index)));
        match (kept, seen.get(&index)) {
            (Some(record), _) => blocks.push(record.clone()),
            (None, Some(seen)) => {
                let steps = steps(chapter, block, seen);
                blocks.push(BlockRecord {
                    fence: block.digest.clone(),
                    id: id.to_owned(),
                    node: block.place_name(),
                    output: BlockRecord::output_digest(&steps),
                    rules: seen.rules.iter().cloned().collect(),
                    steps,
                });
            }
            // The block was not run this time. Keep its old recorded output. `book verify` reports
            // an error if that output is wrong.
            (None, None) => blocks.extend(before.cloned()),
        }
    }
    let fences = fences(chapter, seen, &old.fences);
    let schema = super::schema(chapter.header.language);
    ChapterRecord {
        blocks,
        chapter: chapter.name.clone(),
        fences,
        files: files.clone(),
        nodes: old.nodes.clone(),
        schema,
    }
}

/// What the record keeps of a block's output.
fn steps(chapter: &Chapter, block: &Block, seen: &Seen) -> Vec<StepRecord> {
    match &block.action {
        Action::Console(console) if chapter.header.dialect.shows_real_values => {
            let steps = console.steps.iter().zip(&seen.steps).zip(&seen.real);
            steps.map(|((step, got), lines)| real::record(console, step, got, lines)).collect()
        }
        _ => seen.steps.clone(),
    }
}

/// Drops the records of version 2 that this run must replace, although their blocks are unchanged.
/// The nodes may have changed, or a rule may now hide one of their values. Or another block gets
/// new IDs, and the page would show two IDs for one thing. Also notes the nodes of this run.
pub(crate) fn drop_outdated(
    chapter: &Chapter,
    seen: &BTreeMap<usize, Seen>,
    rules: &Rules,
    old: &mut ChapterRecord,
) {
    if old.schema != super::schema(chapter.header.language) || old.has_other_nodes(&chapter.header)
    {
        (old.blocks, old.fences, old.nodes) = (Vec::new(), Vec::new(), None);
    }
    if !chapter.header.dialect.shows_real_values {
        return;
    }
    let ran = || seen.iter().map(|(index, seen)| (&chapter.blocks[*index], seen));
    let has_run = |record: &BlockRecord| ran().any(|(block, _)| block.digest == record.fence);
    old.blocks.retain(|record| !has_run(record) || !record.has_secret(&chapter.name, rules));
    let is_from_this_run =
        |record: &BlockRecord| ran().any(|(block, _)| block.id.as_ref() == Some(&record.id));
    if !seen.is_empty() && old.blocks.iter().all(is_from_this_run) {
        old.nodes = Some(crate::checked::nodes(&chapter.header));
    }
    let is_numbered = |name: &String| rules.is_numbered(name);
    let brings_ids = ran().any(|(block, seen)| {
        recorded(block)
            && seen.rules.iter().any(is_numbered)
            && old.blocks.iter().all(|record| record.fence != block.digest)
    });
    if brings_ids {
        old.blocks.retain(|record| !has_run(record) || !record.rules.iter().any(is_numbered));
    }
}

/// Returns the digests of the chapter's code blocks, to be saved with the recorded output.
///
/// Leaves out the digest of a new or edited block that still has to run. Because its digest is
/// missing, the block is reported as changed until it has run.
fn fences(chapter: &Chapter, seen: &BTreeMap<usize, Seen>, old: &[String]) -> Vec<String> {
    let mut old = old.iter();
    let mut good = |fence: &&Fence| {
        let mut rest = old.clone();
        if rest.any(|known| *known == fence.digest) {
            old = rest;
            return true;
        }
        let block = chapter.blocks.iter().position(|block| block.at == fence.at);
        block.is_none_or(|at| seen.contains_key(&at) || !runs(&chapter.blocks[at]))
    };
    let good = chapter.fences.iter().filter(|fence| good(fence));
    good.map(|fence| fence.digest.clone()).collect()
}

/// Whether a block acts on the nodes, either to modify them or to query them.
fn runs(block: &Block) -> bool {
    match &block.action {
        Action::File(shown) => shown.to.is_some(),
        action => !action.is_idle(),
    }
}

/// Whether the recorded output of a code block is still valid. It is invalid if someone has edited
/// the block or the recording. Some kinds of block have a further requirement:
///
/// - If the block runs commands, the recording must match the expected output in the chapter.
/// - If the block's picture or table was just generated again, the recording must match the new
///   version.
fn still_good(chapter: &Chapter, block: &Block, record: &BlockRecord, seen: Option<&Seen>) -> bool {
    if record.fence != block.digest || record.output != BlockRecord::output_digest(&record.steps) {
        return false;
    }
    let Action::Console(console) = &block.action else {
        let Some(now) = seen.and_then(|seen| seen.steps.first()) else { return true };
        let same = match &block.action {
            Action::Timeline { .. } => timeline::same,
            Action::Recording(_) => crate::output::recording::same,
            Action::Made { .. } | Action::Picture(_) => {
                |then: &[String], now: &[String]| then == now
            }
            _ => topology::same,
        };
        return record.steps.first().is_some_and(|then| same(&then.lines, &now.lines));
    };
    let good = |(step, got): (&Step, &StepRecord)| {
        step.command == got.command
            && step.exit.is_none_or(|exit| exit == got.exit)
            // A record of version 2 has real values, which the chapter need not match.
            && (chapter.header.dialect.shows_real_values || fits(console, step, &got.lines))
    };
    console.steps.len() == record.steps.len() && console.steps.iter().zip(&record.steps).all(good)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chapter::source;
    use crate::chapter::tests::{chapter, second_version};
    use crate::records::compare;
    use crate::runner::redact::Memory;

    #[test]
    fn changed_table_is_written_with_aligned_columns() {
        let chapter = chapter("```console {node=h1 id=a}\n$ ls\na  1\nb  2\n```\n").unwrap();
        let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
        let actual = ["a     1", "long  2"].map(String::from);
        assert_eq!(merged(console, &console.steps[0], &actual, &actual), actual);
    }

    /// A run in which the first block has printed `text`. A line that ends with `:` is a label.
    fn run(text: &str) -> BTreeMap<usize, Seen> {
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
        let chapter = crate::chapter::chapter("a", source, &toml::Table::new()).unwrap();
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
        let steps = steps(&chapter, &chapter.blocks[0], &run(right)[&0]);
        assert_eq!(steps[0].varies, ["0:0..3", "2:0..2"]);
    }

    #[test]
    fn record_is_stale_with_other_nodes_or_a_new_secret() {
        let (mut chapter, seen) = (block("", "key [..]\n"), run("key 12"));
        let (mut old, files) = (ChapterRecord::default(), BTreeMap::new());
        drop_outdated(&chapter, &seen, &Rules::parse("").unwrap(), &mut old);
        let record = record(&chapter, &seen, &old, &files);
        assert_eq!(compare::records(&chapter, &record, &files), []);
        let rule = "[[rule]]\nname = 'r'\nregex = 'key (.+)'\nstem = 'KEY'\nhide = true\n";
        assert_eq!(compare::secrets(&chapter, &record, &Rules::parse(rule).unwrap()).len(), 1);
        chapter.header.names.pop();
        let drifts = compare::records(&chapter, &record, &files);
        assert_eq!(drifts[0].what, "was recorded on other nodes: web, db with Debian 13");
    }
}
