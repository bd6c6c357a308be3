//! Records the output of a page's blocks in comments, which readers do not see.
//!
//! Such a comment allows any order of lines, and has `[..]` for IDs, dates, versions, sizes and
//! durations. Blocks that wait, the output of apt, and an output that is long or differs after a
//! pause are left out and listed. Of a background command, the comment keeps one line, for which a
//! check then waits.

use std::sync::LazyLock;

use regex::Regex;

use super::volatile::Volatile;
use super::{order, varying, wildcards};
use crate::document::directives::comments::Expectation;
use crate::document::directives::steps;
use crate::document::markup::Part;
use crate::document::syntax::Command;
use crate::document::{Action, Block, Chapter, Console, Edit, Layout, Match, Mode, Step};
use crate::judge::compare::{has_failed, is_up_to_date};
use crate::judge::masked_failures;
use crate::record::BlockResult;

/// Nobody would review a longer output of a node.
const LINES_MAX: usize = 20;

/// Makes a run collect the output of each block that shows none.
pub(crate) fn collect(chapter: &mut Chapter) {
    // The lines that a start waits for would be missing from the output of these stops.
    let mut stops_with_output = Vec::new();
    for console in chapter.blocks.iter().filter_map(Block::console) {
        if let Mode::Stop { name, .. } = &console.mode
            && console.steps.iter().any(|step| step.is_checked)
        {
            stops_with_output.push(name.clone());
        }
    }

    let file = chapter.source.at(0).file;
    for block in chapter.blocks.iter_mut().filter(|it| !it.hide && it.at.file == file) {
        let Action::Console(console) = &mut block.action else { continue };
        let ends_code = console.page.code_start.is_some();
        if !ends_code || console.steps.iter().any(|step| step.is_checked) {
            continue;
        }
        let Some(last) = console.steps.last_mut() else { continue };
        match &console.mode {
            Mode::Run => {
                let output = last.whole_output(Layout::Hidden);
                console.steps.push(output);
            }
            Mode::Start(name) if !stops_with_output.contains(name) => last.layout = Layout::Hidden,
            Mode::Start(_) | Mode::Stop { .. } => {}
        }
    }
}

/// Whether [`collect`] has asked for the output of a block.
pub(crate) fn is_collected(block: &Block) -> bool {
    block
        .console()
        .and_then(|console| console.steps.last())
        .is_some_and(|last| last.layout == Layout::Hidden && !last.is_checked)
}

/// Adds or corrects the comment of a block, or says why it cannot. `again` is its output in a
/// second run.
pub(super) fn edit(
    chapter: &Chapter,
    block: &Block,
    seen: &BlockResult,
    again: Option<&BlockResult>,
) -> Result<Option<Edit>, String> {
    let Some(console) = block.console().filter(|_| !has_failed(block, seen)) else {
        return Ok(None);
    };
    let number = console.steps.len() - 1;
    let Some(got) = seen.steps.get(number) else { return Ok(None) };
    let (page, step) = (&console.page, &console.steps[number]);
    // The numbers of placeholders depend on earlier output, which a page need not show.
    let [one, other] = &[got, again.and_then(|again| again.steps.get(number)).unwrap_or(got)]
        .map(|run| Vec::from_iter(run.lines.iter().map(|line| block.rules.without_numbers(line))));
    if step.is_checked && [one, other].iter().all(|lines| is_up_to_date(console, step, lines)) {
        return Ok(None);
    }

    // Nobody would see that the comment expects the message of an error.
    let masked_failures = masked_failures::all(block, seen);
    if let Some(masked_failure) =
        masked_failures.iter().find(|masked_failure| masked_failure.line <= block.span.1)
    {
        return Err(format!("{}; {}", masked_failure.text, masked_failure.advice));
    }
    if !step.is_checked && console.steps.iter().any(runs_apt) {
        return Err("the output of apt changes with Debian's archive".to_owned());
    }

    let volatile = Volatile::of(chapter, seen).for_comment();
    if !step.is_checked && matches!(console.mode, Mode::Start(_)) {
        let line = line_to_wait_for(console, step, [one, other], &volatile)
            .ok_or("the command prints no line that is sure to come; test it in a later block")?;
        let new = Expectation { words: String::new(), lines: vec![line], layout: Layout::Hidden };
        return Ok(page.code_start.map(|start| new.after(chapter, start, block.span.1)));
    }

    if !step.is_checked {
        check_is_lasting(console, [one, other])?;
    }
    let comment =
        page.expectation.and_then(|(first, _)| Part::comment(&chapter.source.lines, first));
    let mut new = match &comment {
        Some((comment, _)) => Expectation::read(comment)?,
        None => Expectation { words: String::new(), lines: Vec::new(), layout: Layout::Hidden },
    };
    let mut how = console.match_mode;
    if let Some(lines) = corrected(console, step, [one, other], &volatile) {
        new.lines = lines;
    } else {
        new.lines = common(console, step, [one, other], &volatile);
        // No number of equal runs proves that an order is fixed.
        if how == Match::Exact && new.lines.len() > 1 && !new.words.contains("match=") {
            new.words = format!("match=unordered {}", new.words).trim_end().to_owned();
            how = Match::Unordered;
        }
    }

    let console = Console { match_mode: how, ..console.clone() };
    let mut step = Step { expected: new.lines.clone(), ..step.clone() };
    steps::trim(&mut step, false);
    let has_text = step
        .expected
        .iter()
        .any(|line| !console.labels.contains(line) && !matches!(line.trim(), "" | "..."));
    let is_silent = one.is_empty() && other.is_empty();
    if !has_text && !is_silent {
        return Err("no line of the output is sure to stay the same".to_owned());
    }
    if ![one, other].iter().all(|lines| is_up_to_date(&console, &step, lines)) {
        return Err(super::LINES_DIFFER.to_owned());
    }

    let Some(((first, last), (comment, _))) = page.expectation.zip(comment) else {
        return Ok(page.code_start.map(|start| new.after(chapter, start, block.span.1)));
    };
    let at = chapter.source.at(first);
    let lines = new.written(&at.file, &comment.frame.prefix, chapter.is_recorded);
    Ok(Some(Edit { lines, at, remove: last - first + 1 }))
}

/// Fails if an output is long, or if the run after a pause differs in more than its values.
fn check_is_lasting(console: &Console, runs: [&Vec<String>; 2]) -> Result<(), String> {
    let mut outputs = runs.iter().flat_map(|lines| of_each_node(console, lines));
    if outputs.any(|lines| lines.len() > LINES_MAX) {
        return Err(format!("the output has over {LINES_MAX} lines; write an `expect` yourself"));
    }

    // A value has a digit, or is as long as an ID.
    let is_word = |word: &&str| word.len() < 16 && !word.contains(|c: char| c.is_ascii_digit());
    let [one, other] = runs.map(|lines| {
        let words =
            |line: &String| Vec::from_iter(line.split_whitespace().filter(is_word)).join(" ");
        let mut texts = Vec::from_iter(lines.iter().map(words));
        texts.sort();
        texts
    });
    if one == other {
        Ok(())
    } else {
        Err("the output differs after a pause; add `eventually`, and the line to wait for".into())
    }
}

fn runs_apt(step: &Step) -> bool {
    Command::of(&step.command).runs_any(&["apt", "apt-get", "aptitude"])
}

/// The last line that a background command has printed on each node, in both runs. For a server,
/// that is usually the one that says "ready". The rest of its log is too likely to change.
fn line_to_wait_for(
    console: &Console,
    step: &Step,
    [one, other]: [&Vec<String>; 2],
    volatile: &Volatile<'_>,
) -> Option<String> {
    let outputs = [of_each_node(console, one), of_each_node(console, other)].concat();
    let is_everywhere = |expected: &String| {
        let step = Step { expected: vec![expected.clone()], is_checked: true, ..step.clone() };
        let has_it = |lines: &&[String]| lines.iter().any(|it| wildcards::matches(expected, it));
        console.compares(&step) && outputs.iter().all(has_it)
    };
    common(console, step, [one, other], volatile).into_iter().rfind(is_everywhere)
}

/// The lines of the comment, corrected in their order. `None` if the order need not count, or if
/// that would leave a line unchecked.
fn corrected(
    console: &Console,
    step: &Step,
    [one, other]: [&Vec<String>; 2],
    volatile: &Volatile<'_>,
) -> Option<Vec<String>> {
    let keeps_order = match console.match_mode {
        Match::Json => true,
        Match::Subset => step.expects_text(),
        Match::Unordered => false,
        Match::Exact => {
            let is_reordered = |lines: &[String]| {
                let pattern = console.pattern(&step.expected);
                pattern.is_some_and(|pattern| {
                    pattern.matches(lines, Match::Unordered)
                        && !pattern.matches(lines, Match::Exact)
                })
            };
            step.expected.len() > 1
                && one.len() == other.len()
                && !order::can_change(one, other)
                && !is_reordered(one)
        }
    };
    if !keeps_order {
        return None;
    }
    let lines = super::merged(console, step, one, other, volatile);
    (super::blind_lines(&lines) <= super::blind_lines(&step.expected)).then_some(lines)
}

/// The lines that both runs have printed in any order, without the values that are likely to differ
/// in a later run. `...` allows the other lines. An old expected line stays if it still matches.
fn common(
    console: &Console,
    step: &Step,
    [one, other]: [&Vec<String>; 2],
    volatile: &Volatile<'_>,
) -> Vec<String> {
    let old = Vec::from_iter(step.expected.iter().filter(|line| wildcards::has_wildcard(line)));
    let old_patterns = Vec::from_iter(old.iter().map(|line| console.pattern(&[(*line).clone()])));
    let mut is_whole = one.len() == other.len() && !step.expected.iter().any(|line| line == "...");
    let mut lines = Vec::new();

    let others = of_each_node(console, other);
    for (node, own) in of_each_node(console, one).into_iter().enumerate() {
        let partners = order::partners(own, others.get(node).copied().unwrap_or_default());
        for (line, partner) in own.iter().zip(partners) {
            let Some(partner) = partner else {
                is_whole = false;
                continue;
            };
            let kept = old_patterns.iter().position(|pattern| {
                pattern.as_ref().is_some_and(|old| old.fits(0, line) && old.fits(0, partner))
            });
            let new = || without_padding(&volatile.masked(&varying::pattern(line, partner)));
            let expected = kept.map_or_else(new, |at| old[at].clone());
            if varying::is_blind(&expected) {
                is_whole = false;
            } else {
                lines.push(expected);
            }
        }
    }

    // The borders of a table are as wide as its values.
    if lines.iter().any(|line| line.contains("[..]")) {
        static BORDER: LazyLock<Regex> = LazyLock::new(|| Regex::new("-{4,}").expect("a constant"));
        for line in
            lines.iter_mut().filter(|line| line.trim_matches(['-', '+', '|', ' ']).is_empty())
        {
            *line = BORDER.replace_all(line, "-[..]").into_owned();
        }
    }
    if !is_whole {
        lines.push("...".to_owned());
    }
    lines
}

/// Divides an output before each label such as `web:`.
fn of_each_node<'l>(console: &Console, lines: &'l [String]) -> Vec<&'l [String]> {
    lines.chunk_by(|_, next| !console.labels.contains(next)).collect()
}

/// Lets each wildcard also match the spaces that align its value.
fn without_padding(line: &str) -> String {
    static PADDED: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"( )? *\[\.\.\]( )? *").expect("a constant"));
    let line = if line.trim_start().starts_with("[..]") { line.trim_start() } else { line };
    PADDED.replace_all(line, "${1}[..]${2}").into_owned()
}
