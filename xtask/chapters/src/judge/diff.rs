//! Formats the lines of a report that show how the real output differs from the expected one.

use similar::TextDiff;

use super::lookalikes;
use crate::document::pattern::json;
use crate::document::{Chapter, Console, Match, Op, Role, Step};

/// How many characters of two lines are compared to find the most similar line.
const SIMILARITY_CHARS_MAX: usize = 300;

/// The difference between the expected and the real output of a step.
pub(super) struct OutputDiff {
    /// The index of the first expected line that does not match. If the real output only has extra
    /// lines, this is the line of the command.
    pub(super) source_line: usize,
    pub(super) lines: Vec<String>,
}

pub(super) fn of_output(
    chapter: &Chapter,
    console: &Console,
    step: &Step,
    output: &[String],
) -> OutputDiff {
    let mut expected = step.expected.clone();
    let mut actual = output.to_vec();
    normalise(console, &mut expected);
    normalise(console, &mut actual);
    let ops = console.pattern(&expected).map(|pattern| pattern.align(&actual)).unwrap_or_default();

    // Sorted lines keep the numbers that they have in the chapter.
    let source_line = |at: usize| {
        if console.match_mode != Match::Unordered {
            return step.line_of(at);
        }
        step.line_of(step.expected.iter().position(|line| *line == expected[at]).unwrap_or(at))
    };
    let number = |at: usize| chapter.source.at(source_line(at)).line;
    // The columns of a table follow its rows, so other rows explain other spaces.
    let has_other_rows = ops.iter().any(|op| matches!(op, Op::Drop(_) | Op::Insert(_)));

    let mut diff = headings(chapter, console, step);
    let mut first_mismatch = None;
    for op in ops {
        match op {
            Op::Keep(at, line) => diff.push(format!("{:>5}   {}", number(at), actual[line])),
            Op::Gap(at, ..) => diff.push(format!("{:>5}   ...", number(at))),
            Op::Replace(at, line) => {
                first_mismatch.get_or_insert(at);
                diff.push(format!("{:>5} - {}", number(at), expected[at]));
                diff.push(format!("      + {}", actual[line]));
                if !(has_other_rows && expected[at].contains(" | ")) {
                    diff.extend(lookalikes::difference(&expected[at], &actual[line]));
                }
            }
            Op::Drop(at) => {
                first_mismatch.get_or_insert(at);
                diff.push(format!("{:>5} - {}", number(at), expected[at]));
            }
            Op::Insert(_) if console.match_mode == Match::Subset => {}
            Op::Insert(line) => diff.push(format!("      + {}", actual[line])),
        }
    }

    // The diff of such a step leaves out lines, and may pair the wrong ones.
    if console.match_mode != Match::Exact || step.expected.iter().any(|line| line == "...") {
        diff.extend(first_missing_line(chapter, console, step, output));
    }
    OutputDiff { source_line: first_mismatch.map_or(step.line, source_line), lines: diff }
}

/// Removes the differences that the block's `match` ignores.
fn normalise(console: &Console, lines: &mut Vec<String>) {
    match console.match_mode {
        // Each node's lines stay below its label.
        Match::Unordered => {
            lines.split_mut(|line| console.labels.contains(line)).for_each(<[_]>::sort);
        }
        Match::Json => {
            if let Some(formatted) = json(lines) {
                *lines = formatted;
            }
        }
        Match::Exact | Match::Subset => {}
    }
}

/// Names the first expected line that the output lacks, and the most similar line that it has.
pub(super) fn first_missing_line(
    chapter: &Chapter,
    console: &Console,
    step: &Step,
    actual: &[String],
) -> Vec<String> {
    if console.match_mode == Match::Json {
        return Vec::new();
    }
    let pattern = console.pattern(&step.expected);
    let Some(at) = pattern.and_then(|pattern| pattern.first_missing(actual, console.match_mode))
    else {
        return Vec::new();
    };
    let start = |line: &str| line.chars().take(SIMILARITY_CHARS_MAX).collect::<String>();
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

/// Shows a failed command with its output, whatever the chapter expects. Of a long output, it shows
/// the start and the end.
pub(super) fn command_with_output(
    chapter: &Chapter,
    step: &Step,
    lines: &[String],
    each_end: usize,
) -> Vec<String> {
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
    let commands = console.steps.iter().skip(implied).filter(|other| other.role != Role::Output);
    commands.map(|command| heading(chapter, command)).collect()
}

/// A unified diff, without file names.
pub(crate) fn unified(old: &[String], new: &[String]) -> Vec<String> {
    let text = |lines: &[String]| lines.iter().map(|line| format!("{line}\n")).collect::<String>();
    let (old, new) = (text(old), text(new));
    let diff = TextDiff::from_lines(old.as_str(), new.as_str());
    diff.unified_diff()
        .context_radius(2)
        .to_string()
        .lines()
        .map(|line| format!("      {line}"))
        .collect()
}
