//! Compares the exit codes and the output of a block with what its text shows.

use similar::TextDiff;

use super::accept::failures;
use super::{Drift, advice, lookalikes};
use crate::document::pattern::{Checked, json};
use crate::document::{
    Action, Block, Chapter, Console, MaskedFailure, Match, Mode, Op, Role, Step, colour,
};
use crate::record::{Seen, StepRecord};
use lab::surroundings::Hint;

/// Of a long output, a report shows so many lines from the start, and from the end.
const SHOWN_AT_EACH_END: usize = 50;
/// The same for a background command that has not printed the expected lines.
const SHOWN_OF_SERVER: usize = 5;

/// Compares the output of a block with the chapter's text. Returns `None` if they match.
pub(crate) fn run(chapter: &Chapter, block: &Block, seen: &Seen) -> Option<Drift> {
    let mut place = block.place_name();
    if let Some(nodes) = &seen.place {
        place += &format!(" ({nodes} in this run)");
    }
    let elapsed = seen.elapsed.as_secs_f64();
    let accept = match seen.trouble {
        Some(_) => "correct the block, and run it again".to_owned(),
        None => format!("if the new output is right: {}", accept(chapter)),
    };
    let drift = |index: usize, what: String, diff: Vec<String>| Drift {
        at: chapter.source.at(index),
        label: format!("block {}", block.label()),
        what: match place.is_empty() {
            true => format!("({what}, {elapsed:.2} s)"),
            false => format!("on {place}  ({what}, {elapsed:.2} s)"),
        },
        diff,
        next: accept.clone(),
    };
    let Action::Console(console) = &block.action else {
        let trouble = seen.trouble.clone()?;
        return Some(drift(block.span.0, trouble, Vec::new()));
    };
    for (number, (step, got)) in console.steps.iter().zip(&seen.steps).enumerate() {
        let wrong_exit = missed_exit(console, &seen.steps, number);
        let matches = unchecked(block, step) || fits(console, step, &got.lines);
        if wrong_exit.is_none() && matches {
            continue;
        }
        let what = match wrong_exit {
            Some(expected) => format!("exit {} instead of {expected}", got.exit),
            None => format!("exit {}", got.exit),
        };
        if wrong_exit.is_some() {
            let found =
                drift(step.line, what, printed(chapter, step, &got.lines, SHOWN_AT_EACH_END));
            let is_last = console.steps.iter().rfind(|it| it.role != Role::Output) == Some(step);
            let next = advice::after_failure(chapter, console, got, is_last);
            return Some(Drift { next, ..found });
        }
        let (index, diff) = difference(chapter, console, step, &got.lines);
        let mut found = drift(index, what, diff);
        if let Some(why) = failures::in_output(block, seen) {
            found.next = why;
        }
        if console.waiting_time().is_some() && step.role == Role::Command && number > 0 {
            found.next += "\n  `eventually` repeats only this command; if it needs an earlier one \
                           again, join them with `&&`";
        }
        return Some(found);
    }
    let trouble = seen.trouble.clone()?;
    let step = console.steps.get(seen.steps.len());
    let mut diff = Vec::new();
    if let Some(step) = step {
        // A background command never stops printing, and the saved logs have all its lines.
        let is_running = matches!(console.mode, Mode::Start(_));
        let each_end = if is_running { SHOWN_OF_SERVER } else { SHOWN_AT_EACH_END };
        diff = printed(chapter, step, &seen.unfinished, each_end);
        diff.extend(missing(chapter, console, step, &seen.unfinished));
    }
    Some(drift(step.map_or(block.span.0, |step| step.line), trouble, diff))
}

/// Describes a masked failure, with the end of its output.
pub(crate) fn of_masked_failure(
    chapter: &Chapter,
    block: &Block,
    masked_failure: MaskedFailure,
) -> Drift {
    const LINES_MAX: usize = 20;
    let output =
        masked_failure.output.iter().skip(masked_failure.output.len().saturating_sub(LINES_MAX));
    Drift {
        at: chapter.source.at(masked_failure.line),
        label: format!("block {}", block.label()),
        diff: output.map(|line| format!("        {line}")).collect(),
        what: masked_failure.text,
        next: masked_failure.next.to_owned(),
    }
}

/// Names the first expected line that the output lacks, and the most similar line that it has.
fn missing(chapter: &Chapter, console: &Console, step: &Step, actual: &[String]) -> Vec<String> {
    const COMPARED_MAX: usize = 300;
    let pattern = console.pattern(&step.expected).filter(|_| console.how != Match::Json);
    let Some(at) = pattern.and_then(|it| it.first_missing(actual, console.how)) else {
        return Vec::new();
    };
    let start = |line: &str| line.chars().take(COMPARED_MAX).collect::<String>();
    let wanted = start(&step.expected[at]);
    let likeness = |line: &&String| strsim::sorensen_dice(&wanted, &start(line));
    let place = chapter.source.at(step.line_of(at));
    if wanted.trim().is_empty() {
        return vec![format!("  missing: an empty line  ({place})")];
    }

    let with_text = actual.iter().rev().filter(|line| !line.trim().is_empty());
    let nearest = with_text.max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    let mut lines = vec![format!("  missing: {}  ({place})", step.expected[at])];
    if let Some(nearest) = nearest {
        lines.push(format!("  nearest: {nearest}"));
        lines.extend(lookalikes::difference(&step.expected[at], nearest));
    }
    lines
}

/// The expected lines that match although their indentation differs, each with the line that it
/// matches. The cells of a table move with their values, so they do not count.
pub(crate) fn misindented(console: &Console, step: &Step, lines: &[String]) -> Vec<(usize, usize)> {
    if !step.expected.iter().any(|line| line.starts_with("  ")) {
        return Vec::new();
    }
    let pairs = console.pattern(&step.expected).and_then(|it| it.pairs(lines, console.how));
    let mut found = Vec::new();
    for (line, checked) in pairs.unwrap_or_default().into_iter().enumerate() {
        let Checked::By(at) = checked else { continue };
        if is_misindented(&step.expected[at], lines, line) {
            found.push((at, line));
        }
    }
    found
}

/// Whether an expected line that matches `lines[line]` has another indentation.
pub(crate) fn is_misindented(expected: &str, lines: &[String], line: usize) -> bool {
    let depth = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let text = expected.trim();
    let first = text.split(' ').next().unwrap_or(text);
    let is_title = lines.get(line + 1).is_some_and(|next| next.starts_with("----"));
    let has_columns = (text.contains("  ") || text.contains(" | ")) && !first.ends_with(':');
    let is_value =
        first.starts_with(|c: char| c.is_ascii_digit() || c == '[') || first.starts_with("{{re:");
    let is_cell = is_title || has_columns || is_value;
    let wanted = depth(expected);
    // The width of a tab depends on the program from which the author has copied the line.
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    !is_cell
        && !has_tab(expected)
        && !has_tab(&lines[line])
        && wanted >= 2
        && wanted != depth(&lines[line])
}

/// Whether `accept` can leave the expected output of a step as it is.
pub(crate) fn is_right(console: &Console, step: &Step, lines: &[String]) -> bool {
    fits(console, step, lines) && misindented(console, step, lines).is_empty()
}

/// Whether a command of the block did not end, or ended with an unexpected exit code.
pub(crate) fn has_failed(block: &Block, seen: &Seen) -> bool {
    let has_wrong_exit = |console: &Console| {
        (0..seen.steps.len()).any(|number| missed_exit(console, &seen.steps, number).is_some())
    };
    seen.trouble.is_some() || block.console().is_some_and(has_wrong_exit)
}

/// The exit code that the step at `number` should have had, if it has a wrong one.
pub(crate) fn missed_exit(console: &Console, got: &[StepRecord], number: usize) -> Option<i64> {
    let step = console.steps.get(number)?;
    let exit = got.get(number)?.exit;
    let expected = step.exit.filter(|expected| *expected != exit)?;
    let Some(failure) = console.page.failure else {
        return Some(expected);
    };

    let failures = got.iter().filter(|it| it.exit != 0).count();
    let is_right = if exit == 0 {
        failures > 0 || failure.may_be_elsewhere
    } else {
        // A silent failure beside the one that the page means is a mistake.
        let next = console.steps.get(number + 1);
        let is_shown = step.expects_text() || next.is_some_and(|it| it.command.contains("$?"));
        let is_only = failures == 1 && !failure.may_be_elsewhere;
        failure.code.is_none_or(|code| code == exit) && (is_shown || is_only)
    };
    (!is_right).then_some(expected)
}

/// Shows a failed command with its output, whatever the chapter expects. Of a long output, it shows
/// the start and the end.
fn printed(chapter: &Chapter, step: &Step, lines: &[String], each_end: usize) -> Vec<String> {
    let mut lines = lines.to_vec();
    if lines.len() > 2 * each_end {
        let middle = each_end..lines.len() - each_end;
        lines.splice(middle.clone(), [format!("({} more lines)", middle.len())]);
    }
    let lines = lines.iter().map(|line| format!("        {line}"));
    std::iter::once(heading(chapter, step)).chain(lines).collect()
}

fn heading(chapter: &Chapter, step: &Step) -> String {
    let command = step.command.lines().next().unwrap_or("(output of the background command)");
    let prompt = if step.role == Role::Typed { '>' } else { '$' };
    format!("{:>5} | {prompt} {command}", chapter.source.at(step.line).line)
}

/// The commands whose output a step compares. For the output of a whole block, these are all.
fn headings(chapter: &Chapter, console: &Console, step: &Step) -> Vec<String> {
    if step.role != Role::Output {
        return vec![heading(chapter, step)];
    }
    // The page does not show the command of such a client.
    let implied = usize::from(console.client().is_some_and(|client| client.is_implied));
    let commands = console.steps.iter().skip(implied).filter(|own| own.role != Role::Output);
    commands.map(|command| heading(chapter, command)).collect()
}

/// Whether the output of this step is ignored. This applies if the block is hidden from readers and
/// the step lists no expected output.
pub(crate) fn unchecked(block: &Block, step: &Step) -> bool {
    !step.is_checked || (block.hide && step.expected.is_empty())
}

/// Whether the actual output in `lines` matches the expected output of a step.
pub(crate) fn fits(console: &Console, step: &Step, lines: &[String]) -> bool {
    console.pattern(&step.expected).is_some_and(|pattern| pattern.matches(lines, console.how))
}

pub(crate) fn accept(chapter: &Chapter) -> String {
    // Outside a book, the name of a page is its path.
    if *chapter.name == *chapter.source.at(0).file {
        return format!("{} {}", Hint::Accept, lab::quoted(&chapter.name));
    }
    format!("{} --chapter {}", Hint::Accept, chapter.name)
}

/// Compares `actual` with the expected output of `step`. Returns a line index in the chapter, and a
/// diff. The index points to the first expected line that does not match. If `actual` only has
/// extra lines, there is no such line, and the index points to the step's command.
pub(crate) fn difference(
    chapter: &Chapter,
    console: &Console,
    step: &Step,
    actual: &[String],
) -> (usize, Vec<String>) {
    let mut diff = headings(chapter, console, step);
    // The diff of such a step leaves out lines, and may pair the wrong ones.
    let skips_lines = console.how != Match::Exact || step.expected.iter().any(|it| it == "...");
    let missing = skips_lines.then(|| missing(chapter, console, step, actual));
    let (mut expected, mut actual) = (step.expected.clone(), actual.to_vec());
    match console.how {
        Match::Unordered => {
            // Each node's lines stay below its label.
            for lines in [&mut expected, &mut actual] {
                lines.split_mut(|line| console.labels.contains(line)).for_each(<[_]>::sort);
            }
        }
        Match::Json => {
            expected = json(&expected).unwrap_or(expected);
            actual = json(&actual).unwrap_or(actual);
        }
        Match::Exact | Match::Subset => {}
    }
    let ops = console.pattern(&expected).map(|pattern| pattern.align(&actual)).unwrap_or_default();
    let mut first = None;
    // Sorted lines keep the numbers that they have in the chapter.
    let index = |at: usize| {
        let written = || step.expected.iter().position(|line| *line == expected[at]);
        step.line_of((console.how == Match::Unordered).then(written).flatten().unwrap_or(at))
    };
    let number = |at: usize| chapter.source.at(index(at)).line;
    // The columns of a table follow its rows, so other rows explain other spaces.
    let has_other_rows = ops.iter().any(|op| matches!(op, Op::Drop(_) | Op::Insert(_)));
    for op in ops {
        match op {
            Op::Keep(at, line) => diff.push(format!("{:>5}   {}", number(at), actual[line])),
            Op::Gap(at, ..) => diff.push(format!("{:>5}   ...", number(at))),
            Op::Replace(at, line) => {
                first.get_or_insert(at);
                diff.push(format!("{:>5} - {}", number(at), expected[at]));
                diff.push(format!("      + {}", actual[line]));
                if !(has_other_rows && expected[at].contains(" | ")) {
                    diff.extend(lookalikes::difference(&expected[at], &actual[line]));
                }
            }
            Op::Drop(at) => {
                first.get_or_insert(at);
                diff.push(format!("{:>5} - {}", number(at), expected[at]));
            }
            Op::Insert(_) if console.how == Match::Subset => {}
            Op::Insert(line) => diff.push(format!("      + {}", actual[line])),
        }
    }
    diff.extend(missing.unwrap_or_default());
    (first.map_or(step.line, index), diff)
}

pub(crate) fn accept_chapter(chapter: &Chapter) -> String {
    format!("accept with: {} --chapter {}", Hint::Accept, chapter.name)
}

/// A unified diff, without file names.
pub(crate) fn unified(old: &[String], new: &[String]) -> Vec<String> {
    let text = |lines: &[String]| lines.iter().map(|l| format!("{l}\n")).collect::<String>();
    let (old, new) = (text(old), text(new));
    let diff = TextDiff::from_lines(old.as_str(), new.as_str());
    diff.unified_diff()
        .context_radius(2)
        .to_string()
        .lines()
        .map(|l| format!("      {l}"))
        .collect()
}

/// Whether each command that has run has printed what the text shows.
pub(crate) fn has_shown_output(block: &Block, seen: &Seen) -> bool {
    let Some(console) = block.console() else { return true };
    let mut steps = console.steps.iter().zip(&seen.steps);
    steps.all(|(step, got)| unchecked(block, step) || fits(console, step, &got.lines))
}

/// The output without the lines around it that a page need not show.
pub(crate) fn essential<'l>(step: &Step, lines: &'l [String]) -> &'l [String] {
    let has_text = |line: &String| !colour::plain(line).trim().is_empty();
    let lines = &lines[lines.iter().position(has_text).unwrap_or(lines.len())..];
    let last = lines.iter().rposition(|line| has_text(line) && !step.remarks.contains(line));
    &lines[..last.map_or(0, |last| last + 1)]
}
