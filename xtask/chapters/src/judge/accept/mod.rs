//! Computes the edits that make a document show new output. Lines that still match stay.
//!
//! A block stays as it is if a later run is likely to contradict its new output. An unexpected exit
//! code is never accepted. The author must add `exit=` to the block. After a failure, the later
//! blocks stay too.

pub(crate) mod failures;
pub(crate) mod hidden;
mod order;
mod quote;
pub(crate) mod renew;
mod varying;
mod volatile;
mod wildcards;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use self::quote::Frame;
use self::volatile::Volatile;
use super::compare::{self, has_failed, ignores_output, is_up_to_date};
use super::{Drift, client_errors, masked_failures};
use crate::document::directives::patterns::{self, Row};
use crate::document::directives::steps;
use crate::document::markup::NamedPrompt;
use crate::document::pattern::json;
use crate::document::{
    Action, Block, Chapter, Console, Edit, Layout, Match, Mode, Op, Pattern, Place, Step, values,
};
use crate::record::{BlockResult, ChapterRecord, ChapterResult, Line, Outputs, StepRecord};

const LINES_DIFFER: &str = "the lines differ between two runs; write `...` for those that come and \
                            go, or add `match=subset`";

const ORDER_CHANGES: &str = "the order of the lines can change; add `match=unordered`";

pub(crate) const NOT_REACHED: &str =
    "a further run ended before this block; correct its failure, and accept again";

pub(crate) const FAILED_LATER: &str = "the block failed in a further run";

const WRITE_GOAL: &str = "write the line to wait for";

const BY_HAND: &str = "a check would reject the corrected lines; edit them or `match` by hand";

/// Computes the edits that replace a chapter's expected output with the output of this run. `seen`
/// is indexed by block position. `again` holds the output of a second run, if there was one.
pub(crate) fn edits(chapter: &Chapter, seen: &Outputs, again: &Outputs) -> Vec<Edit> {
    let of_each = seen.iter().map(|(index, seen)| {
        of_block(chapter, &chapter.blocks[*index], seen, again.get(index)).unwrap_or_default()
    });
    // After a reset, the blocks of earlier pages run again. Their text must change only once.
    let mut all: Vec<Edit> = Vec::new();
    for mut edits in of_each {
        edits.retain(|edit| all.iter().all(|earlier| earlier.at != edit.at));
        all.extend(edits);
    }
    all
}

/// The positions of the blocks that [`edits`] changes.
pub(crate) fn edited_blocks(chapter: &Chapter, observed: &ChapterResult) -> Vec<usize> {
    let mut edited = Vec::new();
    for (index, seen) in &observed.blocks {
        let edits = of_block(chapter, &chapter.blocks[*index], seen, observed.again.get(index));
        if edits.is_ok_and(|edits| !edits.is_empty()) {
            edited.push(*index);
        }
    }
    edited
}

/// Makes each block after a failure keep its text.
pub(crate) fn hold_consequences(chapter: &Chapter, observed: &mut ChapterResult) {
    let edited = edited_blocks(chapter, observed);
    for (index, advice) in failures::advice_after_failures(chapter, observed) {
        if let Some(seen) = observed.blocks.get_mut(&index).filter(|_| edited.contains(&index)) {
            seen.unconfirmed = Some(advice);
        }
    }
}

/// Makes a `new` block keep its text if its output names one of several other nodes. A single run
/// cannot tell whether that node was elected.
pub(crate) fn hold_elected(chapter: &Chapter, new: &BTreeSet<usize>, observed: &mut ChapterResult) {
    for (index, seen) in observed.blocks.iter_mut().filter(|(index, _)| new.contains(index)) {
        let block = &chapter.blocks[*index];
        let is_printed = |node: &&String| {
            let mut lines = seen.steps.iter().flat_map(|step| &step.lines);
            lines.any(|line| *line != format!("{node}:") && values::has_word(line, node))
        };
        let is_stated = |node: &String| {
            block.place == Place::Nodes(vec![node.clone()])
                || seen.steps.iter().any(|step| values::has_word(&step.command, node))
        };
        let names = &chapter.header.names;
        let printed = Vec::from_iter(names.iter().filter(is_printed));
        if let [node] = printed[..]
            && names.len() > 2
            && !is_stated(node)
        {
            seen.unconfirmed = Some(format!(
                "another run may name another node than `{node}`; `capture` it if it is elected, \
                 or else write the output, or run `accept`"
            ));
        }
    }
}

/// Says why the output of a block must not be written into the chapter. `again` is its output in a
/// second run.
fn obstacle(
    chapter: &Chapter,
    block: &Block,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Option<String> {
    of_block(chapter, block, seen, again).err()
}

/// The edits for a block, or why it must stay.
fn of_block(
    chapter: &Chapter,
    block: &Block,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Result<Vec<Edit>, String> {
    let Some(console) = block.console() else { return Ok(Vec::new()) };
    if let Some(why) = [seen].into_iter().chain(again).find_map(|run| unasked_error(block, run)) {
        return Err(why);
    }
    if let Some(why) = &seen.unconfirmed {
        return Err(why.clone());
    }

    if block.at.file != chapter.source.at(0).file {
        return Err("correct this block with an `accept` of its own page".to_owned());
    }

    let edits = if console.steps.last().is_some_and(|step| step.layout != Layout::Visible) {
        Vec::from_iter(hidden::edit(chapter, block, seen, again)?)
    } else {
        shown_output(chapter, block, console, seen, again)?
    };
    if !edits.is_empty() {
        check_wait(block, console, seen, again)?;
    }
    Ok(edits)
}

/// Fails if new output may be a state that the block should wait out.
fn check_wait(
    block: &Block,
    console: &Console,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Result<(), String> {
    let Some(time) = console.waiting_time().map(humantime::format_duration) else { return Ok(()) };
    let has_goal = console.steps.iter().any(Step::expects_text);
    let runs = Vec::from_iter([seen].into_iter().chain(again));
    let reached = runs.iter().filter(|run| has_goal && compare::matches_shown_output(block, run));

    match reached.count() {
        0 if runs.iter().all(|run| run.has_waited_out) => {
            runs.iter().find_map(|run| failures::missed_goal(block, run)).map_or(Ok(()), Err)
        }
        0 => Err(format!("the block waits, so its first output may be outdated; {WRITE_GOAL}")),
        count if count < runs.len() => Err(format!(
            "only one of two runs printed these lines within {time}; wait longer, or write `[..]` \
             for a value that changes"
        )),
        // Only the spacing changes.
        _ => Ok(()),
    }
}

/// The edits for a block that shows its output, or why it must stay.
fn shown_output(
    chapter: &Chapter,
    block: &Block,
    console: &Console,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Result<Vec<Edit>, String> {
    let volatile = Volatile::of(chapter, seen);
    let old = Vec::from_iter(console.steps.iter().map(|step| patterns::rows(chapter, block, step)));
    let mut rows = old.clone();
    for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
        // If the exit code was unexpected, do not write the output into the chapter.
        if compare::expected_exit_if_wrong(console, &seen.steps, number).is_some() {
            break;
        }
        let second = again.and_then(|again| again.steps.get(number));
        let second = second.filter(|second| second.exit == got.exit).unwrap_or(got);
        if is_kept(block, step, [got, second]) {
            continue;
        }

        check_no_dialogue(step, got)?;
        if console.match_mode == Match::Exact && order::can_change(&got.lines, &second.lines) {
            return Err(ORDER_CHANGES.to_owned());
        }
        let expected = merged(console, step, &got.lines, &second.lines, &volatile);
        let mut new = Step { expected, ..step.clone() };
        steps::trim(&mut new, false);
        if !is_up_to_date(console, &new, &got.lines) {
            return Err(BY_HAND.to_owned());
        }
        if !is_up_to_date(console, &new, &second.lines) {
            return Err(LINES_DIFFER.to_owned());
        }
        if blind_lines(&new.expected) > blind_lines(&step.expected) {
            return Err(blind_advice(&got.lines, &second.lines));
        }
        let real = seen.real.get(number).map(|lines| lines.iter().map(Line::shown).collect());
        let real: Vec<String> = real.unwrap_or_default();
        rows[number] = new_rows(chapter, block, console, &old[number], &new.expected, &real)?;
    }

    if rows == old {
        return Ok(Vec::new());
    }
    if rows.iter().all(Vec::is_empty) && !console.page.is_exact {
        return Err("none of these lines was printed; if that is right, remove them".into());
    }
    let has_room = console.page.has_prompts && !matches!(console.mode, Mode::Stop { .. });
    if !has_room && console.page.output.is_none() {
        return Err("the command prints more lines; add a block with the directive `output`".into());
    }
    Ok(patterns::edits(chapter, block, rows))
}

/// Gives each of the `expected` lines its text for readers: its old text, or else a `real` line.
fn new_rows(
    chapter: &Chapter,
    block: &Block,
    console: &Console,
    old: &[Row],
    expected: &[String],
    real: &[String],
) -> Result<Vec<Row>, String> {
    let examples = patterns::examples(expected, real, console.match_mode, &block.rules);
    // An author who shows readers wildcards keeps them, unless the page follows a record.
    let shows_wildcards =
        !chapter.is_recorded && old.iter().any(|row| wildcards::has_wildcard(&row.shown));
    let (mut old, mut rows) = (old.iter(), Vec::new());
    for (pattern, example) in expected.iter().zip(examples) {
        let mut rest = old.clone();
        if let Some(kept) = rest.find(|row| row.pattern == *pattern) {
            old = rest;
            rows.push(kept.clone());
            continue;
        }

        let pattern = quote::in_frame(pattern, frame(block, console));
        let is_wanted = !shows_wildcards || !wildcards::has_wildcard(&pattern);
        let shown = example.filter(|line| is_wanted && can_show(block, console, line));
        let shown = shown.unwrap_or(&pattern).clone();
        if is_syntax(block, console, &shown) {
            return Err(format!("the page cannot show `{shown}` as output; write `...`"));
        }
        rows.push(Row { pattern, shown });
    }
    Ok(rows)
}

fn frame<'b>(block: &'b Block, console: &'b Console) -> Frame<'b> {
    let output = console.page.output.as_ref();
    Frame { mark: &output.unwrap_or(&block.frame).mark, commands: output.is_none() }
}

/// Whether a page would read a real line of output as that line.
pub(crate) fn can_show(block: &Block, console: &Console, line: &str) -> bool {
    quote::in_frame(&quote::printed(line), frame(block, console)) == line
        && !is_syntax(block, console, line)
}

/// Whether a line would be typed, or would end the comment that holds the block.
fn is_syntax(block: &Block, console: &Console, line: &str) -> bool {
    let has_name = |line: &str| NamedPrompt::of(line).is_some();
    let is_typed = (has_name(line) && block.frame.body.iter().take(1).any(|first| has_name(first)))
        || console.page.prompt.as_ref().is_some_and(|prompt| prompt.is_match(&format!("{line} ")));
    (is_typed && console.page.output.is_none()) || (block.hide && line.contains("-->"))
}

/// How many expected lines match any line.
fn blind_lines(expected: &[String]) -> usize {
    expected.iter().filter(|line| varying::is_blind(line)).count()
}

/// Names the line of which no word is sure to stay.
fn blind_advice(first: &[String], second: &[String]) -> String {
    let mut pairs = first.iter().zip(second);
    let what = match pairs.find(|(one, other)| varying::is_blind(&varying::pattern(one, other))) {
        Some((one, other)) => format!("one run printed `{one}`, and the other `{other}`"),
        None => "all words of a line can change".to_owned(),
    };
    format!("{what}; if any line is right here, write `[..]`")
}

/// Says why a further run does not confirm the new text of a block. `old` is the block with its
/// output in the first run.
pub(crate) fn contradiction(
    old: (&Block, &BlockResult),
    new: &Block,
    further: Option<&BlockResult>,
) -> Option<String> {
    let Some(further) = further else {
        return Some(NOT_REACHED.to_owned());
    };
    if has_failed(new, further) && !has_failed(old.0, old.1) {
        return Some(FAILED_LATER.to_owned());
    }

    let console = new.console()?;
    for (number, (step, got)) in console.steps.iter().zip(&further.steps).enumerate() {
        let has_right_exit =
            compare::expected_exit_if_wrong(console, &further.steps, number).is_none();
        if has_right_exit && !ignores_output(new, step) && !is_up_to_date(console, step, &got.lines)
        {
            let pattern =
                console.pattern(&step.expected).filter(|_| console.match_mode != Match::Json);
            let missing =
                pattern.and_then(|lines| lines.first_missing(&got.lines, console.match_mode));
            let what = match missing {
                Some(at) => format!("did not print `{}` in its place", step.expected[at].trim()),
                None => "printed other lines".to_owned(),
            };
            return Some(format!(
                "a further run {what}; write the output yourself, with `[..]` for values that \
                 change, `match=unordered` for a changing order, or `eventually` to wait"
            ));
        }
    }
    let known = masked_failures::seen_in_run(old.0, old.1).len();
    let masked_failure = masked_failures::seen_in_run(new, further).into_iter().nth(known)?;
    Some(format!("in a further run, {}", masked_failure.text))
}

/// The blocks that pass as they are, and whose new output is not written, each with the reason.
pub(crate) fn left_out<'c>(
    chapter: &'c Chapter,
    observed: &ChapterResult,
) -> Vec<(&'c Block, String)> {
    let mut found = Vec::new();
    for (index, seen) in &observed.blocks {
        let block = &chapter.blocks[*index];
        let again = observed.again.get(index);
        let is_wanted = seen.unconfirmed.is_some() || hidden::is_collected(block);
        if is_wanted && refusal(chapter, block, seen, again).is_none() {
            found.extend(obstacle(chapter, block, seen, again).map(|why| (block, why)));
        }
    }
    found
}

/// Tells the author which of the `new` blocks take their whole waiting time.
pub(crate) fn long_waits(chapter: &Chapter, new: &BTreeSet<usize>) -> Vec<String> {
    let note = |block: &Block| {
        let console = block.console()?;
        let time = humantime::format_duration(console.eventually?);
        Some(format!(
            "{}: the block shows no output, so it waits all of {time}; {WRITE_GOAL}",
            block.at
        ))
    };
    new.iter().filter_map(|index| note(&chapter.blocks[*index])).collect()
}

/// Whether the expected output of a step stays, after these two runs.
fn is_kept(block: &Block, step: &Step, runs: [&StepRecord; 2]) -> bool {
    let Some(console) = block.console().filter(|_| !ignores_output(block, step)) else {
        return true;
    };
    // An empty subset matches everything, but the page would show nothing.
    let shows_nothing = !console.steps.iter().any(Step::expects_text)
        && step.expected.is_empty()
        && !runs[0].lines.is_empty();
    !shows_nothing && runs.iter().all(|got| is_up_to_date(console, step, &got.lines))
}

/// Once the text showed such an error, no check would report it again.
fn unasked_error(block: &Block, seen: &BlockResult) -> Option<String> {
    if let Some((_, error)) = client_errors::unexpected(block, seen).first() {
        return Some(format!("`{error}` is not recorded; {}", client_errors::ADVICE));
    }
    let unit = seen.failed_unit.as_ref()?;
    Some(format!(
        "{unit} does not work; correct that, or add `lenient` to the block that starts it"
    ))
}

/// Fails if new output would replace the lines that a reader types into a program.
fn check_no_dialogue(step: &Step, got: &StepRecord) -> Result<(), String> {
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
    let next = "start a command with `$ `, mark a dialogue with `run prompt='REGEX'`";
    Err(format!("nothing has typed `{line}`; {next}, or remove the line"))
}

/// Lets a recorded chapter collect the output of each transcript that has neither output nor a
/// record. Returns their positions.
pub(crate) fn collect_new(chapter: &mut Chapter, record: &ChapterRecord) -> BTreeSet<usize> {
    let mut new = BTreeSet::new();
    for (index, block) in chapter.blocks.iter_mut().enumerate() {
        let Action::Console(console) = &mut block.action else { continue };
        let has_no_output =
            |step: &Step| step.expected.is_empty() && step.layout == Layout::Visible;
        if (chapter.is_recorded && block.key.is_some() && !block.hide)
            && (console.page.has_prompts && console.page.output.is_none())
            && console.steps.iter().all(has_no_output)
            && record.blocks.iter().all(|known| known.fence != block.digest)
        {
            console.steps.iter_mut().for_each(|step| step.is_checked = true);
            new.insert(index);
        }
    }
    new
}

/// Returns the new expected output of a step, updated to match `actual`. Where possible, lines that
/// still match are kept, including their wildcards. The other lines are taken from `actual`, with
/// `[..]` for each word that is different in `second`, the output of another run, or that is
/// `volatile`.
fn merged(
    console: &Console,
    step: &Step,
    actual: &[String],
    second: &[String],
    volatile: &Volatile<'_>,
) -> Vec<String> {
    // Only outputs of the same length can be compared line by line.
    let mut second = if second.len() == actual.len() { second } else { actual };
    let partners: Vec<String>;
    if console.match_mode == Match::Unordered {
        let pairs = actual.iter().zip(order::partners(actual, second));
        partners = pairs.map(|(line, partner)| partner.unwrap_or(line).clone()).collect();
        second = &partners;
    }
    let both = |(one, other): (&String, &String)| {
        let line = volatile.masked(&varying::pattern(one, other));
        if varying::is_blind(&line) { varying::form(one, other).unwrap_or(line) } else { line }
    };
    let all = |one: &[String], other: &[String]| one.iter().zip(other).map(both).collect();
    let pattern = match (console.match_mode, console.pattern(&step.expected)) {
        (Match::Json, _) => {
            let one = json(actual).unwrap_or_else(|| actual.to_vec());
            let other = json(second).filter(|other| other.len() == one.len());
            return all(&one, other.as_ref().unwrap_or(&one));
        }
        (_, None) => return all(actual, second),
        (_, Some(pattern)) => pattern,
    };
    let written = |line: usize| both((&actual[line], &second[line]));
    let was_empty = step.expected.is_empty();
    let mut lines = Vec::new();
    // Positions say little if the order is free, or if other lines may stand between.
    let is_loose = console.match_mode != Match::Exact && console.labels.is_empty() && !was_empty;
    let ops = match is_loose {
        true => loose_changes(&pattern, &step.expected, actual, console.match_mode),
        false => pattern.align(actual),
    };
    for op in ops {
        match op {
            Op::Keep(at, line)
                if console.match_mode != Match::Subset && !pattern.fits(at, &second[line]) =>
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
            Op::Insert(_) if console.match_mode == Match::Subset && !was_empty => {}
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

/// Gives each wrong line the most similar one that is left.
fn loose_changes(pattern: &Pattern, expected: &[String], actual: &[String], how: Match) -> Vec<Op> {
    let mut left: Vec<usize> = (0..actual.len()).collect();
    let mut ops = Vec::new();
    for (at, text) in expected.iter().enumerate() {
        ops.push(match left.iter().position(|line| pattern.fits(at, &actual[*line])) {
            Some(found) => Op::Keep(at, left.remove(found)),
            None if text == "..." => Op::Gap(at, 0, 0),
            None => Op::Drop(at),
        });
    }
    for op in &mut ops {
        let Op::Drop(at) = *op else { continue };
        let distance = |it: &usize| strsim::levenshtein(&expected[at], &actual[left[*it]]);
        if let Some(found) = (0..left.len()).min_by_key(distance) {
            *op = Op::Replace(at, left.remove(found));
        }
    }
    if how == Match::Unordered && !expected.iter().any(|line| line == "...") {
        ops.extend(left.into_iter().map(Op::Insert));
    }
    ops
}

fn has_same_words(expected: &str, actual: &str) -> bool {
    expected.split_whitespace().eq(quote::printed(actual).split_whitespace())
}

/// Removes the blocks that do not match the written chapter from `observed`, and says why.
pub(crate) fn drop_unacceptable(chapter: &Chapter, observed: &mut ChapterResult) -> Vec<Drift> {
    let mut refusals = Vec::new();
    observed.blocks.retain(|index, seen| {
        let found = refusal(chapter, &chapter.blocks[*index], seen, observed.again.get(index));
        refusals.extend(found.clone());
        found.is_none()
    });
    refusals
}

fn refusal(
    chapter: &Chapter,
    block: &Block,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Option<Drift> {
    let in_further_run = || {
        let drift = compare::find_drift(chapter, block, again?)?;
        let next = match block.console().and_then(Console::waiting_time) {
            _ if !has_failed(block, again?) => LINES_DIFFER.to_owned(),
            Some(time) => format!(
                "this happened only in a further run, although the block waits {}; wait longer, \
                 or correct an earlier block",
                humantime::format_duration(time)
            ),
            None => "this happened only in a further run; if the block must wait, add \
                     `eventually=10s`"
                .to_owned(),
        };
        Some(Drift { advice: next, ..drift })
    };
    if again.is_some_and(|again| has_failed(block, again)) && !has_failed(block, seen) {
        return in_further_run();
    }
    let drift = compare::find_drift(chapter, block, seen).or_else(in_further_run)?;
    let obstacle = obstacle(chapter, block, seen, again).filter(|_| !has_failed(block, seen));
    Some(Drift { advice: obstacle.unwrap_or(drift.advice), ..drift })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::document::redact::Memory;
    use crate::document::tests::{chapter, on_machines, page};
    use crate::document::{Rules, edit};
    use crate::judge::accept::renew::{drop_outdated, record};
    use crate::judge::stale;
    use crate::record::real;

    #[test]
    fn changed_table_is_written_with_aligned_columns() {
        let chapter = chapter("@run id=a\n```console\n$ ls\na  1\nb  2\n```\n").unwrap();
        let Action::Console(console) = &chapter.blocks[0].action else { panic!("no console") };
        let actual = ["a     1", "long  2"].map(String::from);
        let volatile = Volatile::default();
        assert_eq!(merged(console, &console.steps[0], &actual, &actual, &volatile), actual);
    }

    /// A run in which the first block has printed `text`. A line that ends with `:` is a label.
    fn run(text: &str) -> Outputs {
        let rules = Rules::parse("").unwrap();
        let line = |line: &str| match line.strip_suffix(':') {
            Some(node) => real::Line::label(node),
            None => real::Line::of(rules.pieces(line, &mut Memory::default())),
        };
        let lines = text.lines().map(str::to_owned).collect();
        let steps = vec![StepRecord { lines, ..StepRecord::default() }];
        let real = vec![text.lines().map(line).collect()];
        BTreeMap::from([(0, BlockResult { steps, real, ..BlockResult::default() })])
    }

    fn block(words: &str, expected: &str) -> Chapter {
        let text = format!("@run id=a {words}\n```console\n$ x\n{expected}```\n");
        let mut chapter = on_machines(&text).unwrap();
        collect_new(&mut chapter, &ChapterRecord::default());
        chapter
    }

    fn accepted(chapter: &Chapter, one: &str, other: &str) -> Chapter {
        let edits = edits(chapter, &run(one), &run(other));
        page(&edit::apply(&chapter.source.text(), &Vec::from_iter(&edits))).unwrap()
    }

    fn passes(chapter: &Chapter, text: &str) -> bool {
        compare::find_drift(chapter, &chapter.blocks[0], &run(text)[&0]).is_none()
    }

    #[test]
    fn real_values_are_shown_and_patterns_go_into_a_comment() {
        let first = accepted(&block("", ""), "up 1\nup 12\nat 10:11:12", "up 1\nup 7\nat 10:11:13");
        let text = "up 12\nat 10:11:12\n```\n<!-- quorate: expect\nup 1\nup [..]\nat [..]\n-->\n";
        assert!(first.source.text().ends_with(text), "{}", first.source.text());
        assert!(
            passes(&first, "up 1\nup 3\nat 09:00:00") && !passes(&first, "up 2\nup 3\nat 09:00:00")
        );

        let second = accepted(&first, "down", "down");
        assert!(second.source.text().ends_with("$ x\ndown\n```\n"), "{}", second.source.text());
    }

    #[test]
    fn written_line_is_not_replaced_with_a_bare_wildcard() {
        let (one, other) = (run("yes"), run("no"));
        let chapter = block("", "yes\n");
        assert_eq!(edits(&chapter, &one, &other), []);
        let why = obstacle(&chapter, &chapter.blocks[0], &one[&0], other.get(&0)).unwrap();
        assert!(why.starts_with("one run printed `yes`, and the other `no`"), "{why}");
        assert_eq!(edits(&block("", ""), &one, &other), []);
    }

    #[test]
    fn line_that_is_only_a_changing_value_keeps_its_form() {
        for (one, other, later) in
            [("12", "149", "7"), ("03 Jan 2027", "03 Jan 2027", "14 Feb 2028")]
        {
            let chapter = accepted(&block("", ""), one, other);
            assert!(passes(&chapter, later) && !passes(&chapter, "no such file"), "{one}");
        }
    }

    #[test]
    fn output_of_a_waiting_block_counts_only_after_the_whole_time() {
        let waited = |text: &str| {
            let mut outputs = run(text);
            outputs.get_mut(&0).unwrap().has_waited_out = true;
            outputs
        };
        for shown in ["", "is new\n"] {
            let chapter = block("eventually=15s", shown);
            let why = obstacle(&chapter, &chapter.blocks[0], &run("is old")[&0], None).unwrap();
            assert!(why.ends_with(WRITE_GOAL), "{why}");
            assert_eq!(edits(&chapter, &waited("is up"), &waited("is up"))[0].lines, ["is up"]);
        }
        // A slow second run must not turn the goal into a wildcard.
        let chapter = block("eventually=15s", "is new\n");
        assert_eq!(edits(&chapter, &run("is new"), &waited("is old")), []);
    }

    #[test]
    fn block_that_waits_is_not_advised_to_wait() {
        let chapter = block("eventually=30s", "up\n");
        let mut failed = run("down").remove(&0).unwrap();
        failed.steps[0].exit = 1;
        let drift = refusal(&chapter, &chapter.blocks[0], &run("up")[&0], Some(&failed)).unwrap();
        assert!(
            drift.advice.contains("waits 30s") && !drift.advice.contains("10s"),
            "{}",
            drift.advice
        );
    }

    #[test]
    fn json_with_a_number_that_differs_passes_after_accept() {
        let chapter = accepted(&block("match=json", ""), "{\"pid\":1}", "{\"pid\":2}");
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
        let steps = renew::steps(&chapter.blocks[0], &run(right)[&0]);
        assert_eq!(steps[0].varies, ["0:0..3", "2:0..2"]);
    }

    #[test]
    fn record_is_stale_with_other_nodes_or_a_new_secret() {
        let (mut chapter, seen) = (block("", "key [..]\n"), run("key 12"));
        let (mut old, files) = (ChapterRecord::default(), BTreeMap::new());
        drop_outdated(&chapter, &seen, &mut old);
        let record = record(&chapter, &seen, &old, &files);
        assert_eq!(stale::of_chapter(&chapter, &record, &files), []);
        let rule = "[[rule]]\nname = 'r'\nregex = 'key (.+)'\nstem = 'KEY'\nhide = true\n";
        chapter.blocks[0].rules = Rules::parse(rule).unwrap();
        assert_eq!(stale::secrets(&chapter, &record).len(), 1);
        chapter.header.names.pop();
        let drifts = stale::of_chapter(&chapter, &record, &files);
        assert_eq!(drifts[0].what, "was recorded on other nodes: web, db with Debian 13");
    }
}
