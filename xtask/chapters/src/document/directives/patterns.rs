//! Lets a block show real values, while a comment `expect` below it has their patterns. Each line
//! of the comment takes the place of the next shown line that it matches.
//!
//! A value that a rule covers needs no pattern, because the rules mask the shown lines too.

use super::comments::Expectation;
use crate::document::pattern::Checked;
use crate::document::{
    Block, Chapter, Console, Edit, Layout, Match, Pattern, Rules, Step, retired,
};

/// One line of expected output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// What a check compares.
    pub(crate) pattern: String,
    /// What readers see.
    pub(crate) shown: String,
}

/// A line without the widths of its columns, which a check ignores.
pub(super) fn without_widths(line: &str) -> String {
    let mut text = line.trim_end().to_owned();
    while text.contains("   ") {
        text = text.replace("   ", "  ");
    }
    text
}

/// Whether a pattern can stand for a shown line, which is masked already.
fn stands_for(pattern: &str, masked: &str, rules: &Rules) -> bool {
    let fits =
        || Pattern::parse(&[rules.without_numbers(pattern)]).is_ok_and(|own| own.fits(0, masked));
    masked != "..." && (pattern == masked || fits())
}

/// Puts the patterns of the comment into the steps. Returns the first one that matches no line.
pub(super) fn apply(console: &mut Console, rules: &Rules) -> Result<(), String> {
    let mut lines = console.steps.iter_mut().flat_map(|step| &mut step.expected);
    for written in &console.page.patterns {
        let pattern = rules.masked(written);
        let line = lines.find(|line| stands_for(&pattern, line, rules));
        *line.ok_or_else(|| written.clone())? = pattern;
    }
    Ok(())
}

/// The expected lines of a step as the page has them.
pub(crate) fn rows(chapter: &Chapter, block: &Block, step: &Step) -> Vec<Row> {
    let output = block.console().and_then(|console| console.page.output.as_ref());
    let margin = output.unwrap_or(&block.frame).indented("x").len() - 1;
    let row = |(pattern, line): (&String, &String)| Row {
        pattern: pattern.clone(),
        shown: line.get(margin..).unwrap_or_default().to_owned(),
    };
    step.expected.iter().zip(&chapter.source.lines[step.first..]).map(row).collect()
}

/// For each pattern, a line of a real output that it matches.
pub(crate) fn examples<'l>(
    patterns: &[String],
    real: &'l [String],
    how: Match,
    rules: &Rules,
) -> Vec<Option<&'l String>> {
    let masked = Vec::from_iter(real.iter().map(|line| rules.masked(line)));
    let mut loose = Vec::from_iter(patterns.iter().map(|line| rules.without_numbers(line)));
    loose.push("...".to_owned());
    let Ok(all) = Pattern::parse(&loose) else { return vec![None; patterns.len()] };

    // A record joins the nodes that have printed the same, so its lines may not pair up.
    let how = if how == Match::Unordered { how } else { Match::Subset };
    let pairs = all.pairs(&masked, how).unwrap_or_default();
    let example = |at: usize| {
        let paired = pairs.iter().position(|checked| *checked == Checked::By(at));
        let line = paired.or_else(|| masked.iter().position(|line| all.fits(at, line)))?;
        (masked[line] != "...").then_some(&real[line])
    };
    (0..patterns.len()).map(example).collect()
}

/// The edits that give each step of a block these rows.
pub(crate) fn edits(chapter: &Chapter, block: &Block, mut steps: Vec<Vec<Row>>) -> Vec<Edit> {
    // A value that the retired word `vary` covers needs no pattern.
    let vary = block.console().map(|console| &console.page.vary).filter(|vary| !vary.is_empty());
    if let Some(vary) = vary {
        for row in steps.iter_mut().flatten() {
            let mut covered = [block.rules.masked(&retired::mark_varying(&row.shown, vary))];
            retired::ignore_varying(&mut covered);
            if stands_for(&covered[0], &row.pattern, &block.rules) && covered[0] != row.shown {
                row.pattern.clone_from(&row.shown);
            }
        }
    }
    edits_with_patterns(chapter, block, steps)
}

fn edits_with_patterns(chapter: &Chapter, block: &Block, mut steps: Vec<Vec<Row>>) -> Vec<Edit> {
    let Some(console) = block.console() else { return Vec::new() };
    let (source, page) = (&chapter.source, &console.page);
    // Nobody reads a hidden block, and no comment fits between the parts of a divided one.
    let start = page.code_start.filter(|_| !block.hide || page.expectation.is_some());
    for row in steps.iter_mut().flatten() {
        if start.is_none() && needs_pattern(row, &block.rules) {
            row.shown.clone_from(&row.pattern);
        }
    }

    let mut edits = Vec::new();
    let frame = page.output.as_ref().unwrap_or(&block.frame);
    for (step, new) in console.steps.iter().zip(&steps) {
        if !rows(chapter, block, step)
            .iter()
            .map(|row| &row.shown)
            .eq(new.iter().map(|row| &row.shown))
        {
            let lines = new.iter().map(|row| frame.indented(&row.shown)).collect();
            edits.push(Edit { at: source.at(step.first), remove: step.expected.len(), lines });
        }
    }

    let lines = comment_lines(&steps.concat(), &block.rules);
    let Some(start) = start.filter(|_| lines != page.patterns) else { return edits };
    let comment = Expectation { words: String::new(), lines, layout: Layout::Hidden };
    let (start, end) = page.output_span.unwrap_or((start, block.span.1));
    let mut edit = comment.after(chapter, start, end);
    if let Some((first, last)) = page.expectation {
        let margin = crate::document::markup::margin(&source.lines[first]).0;
        let lines = comment.written(&edit.at.file, margin, chapter.is_recorded);
        edit = Edit { at: source.at(first), remove: last - first + 1, lines };
    }
    if comment.lines.is_empty() {
        edit.lines.clear();
    }
    edits.push(edit);
    edits
}

/// The edits after which the text of a block states all patterns that its steps have.
pub(crate) fn edits_for_own_patterns(chapter: &Chapter, block: &Block) -> Vec<Edit> {
    let Some(console) = block.console() else { return Vec::new() };
    let Some(hidden) = console.steps.last().filter(|step| step.layout != Layout::Visible) else {
        let steps = console.steps.iter().map(|step| rows(chapter, block, step));
        return edits_with_patterns(chapter, block, steps.collect());
    };

    let Some((first, last)) = console.page.expectation else { return Vec::new() };
    let how = ["", "match=subset", "match=unordered", "match=json"][console.match_mode as usize];
    let (words, lines) = (how.to_owned(), hidden.expected.clone());
    let comment = Expectation { words, lines, layout: hidden.layout };
    let at = chapter.source.at(first);
    let margin = crate::document::markup::margin(&chapter.source.lines[first]).0;
    let lines = comment.written(&at.file, margin, chapter.is_recorded);
    vec![Edit { at, remove: last - first + 1, lines }]
}

fn needs_pattern(row: &Row, rules: &Rules) -> bool {
    row.shown != row.pattern
        && without_widths(&rules.masked(&row.shown)) != without_widths(&row.pattern)
}

fn comment_lines(rows: &[Row], rules: &Rules) -> Vec<String> {
    let (mut lines, mut next) = (Vec::new(), 0);
    for (at, row) in rows.iter().enumerate().filter(|(_, row)| needs_pattern(row, rules)) {
        // The pattern would take an earlier line that it matches, unless the comment has that too.
        let is_rival = |other: &Row| stands_for(&row.pattern, &rules.masked(&other.shown), rules);
        let rivals = rows[next..at].iter().rposition(is_rival).map_or(0, |last| last + 1);
        let pinned = rows[next..next + rivals].iter().filter(|other| other.pattern != "...");
        lines.extend(pinned.chain([row]).map(|own| own.pattern.clone()));
        next = at + 1;
    }
    lines
}
