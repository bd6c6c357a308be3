//! Finds text that was meant as a block with commands, but that Markdown does not read as one.
//! Without this check, the commands would be on the page although they never ran.

use super::attributes::KNOWN;
use super::block::Skipped;
use super::markup::Part;
use super::own_programs::OwnPrograms;
use super::{Block, Problem, Source, source};

/// Reports each such place. `fences` holds the first and the last line of every fenced code block.
pub(super) fn problems(source: &Source, fences: &[(usize, usize)]) -> Vec<Problem> {
    let problem = |(index, line): (usize, &String)| {
        let around = fences.iter().find(|(open, close)| (*open..=*close).contains(&index));
        let text = match (around, opening(line)) {
            (None, _) if includes_markdown(line) => {
                "`{{#include}}` of Markdown must stand alone at the start of a line, and must \
                 include the whole file"
            }
            (None, Some(_)) => {
                "Markdown does not read this as a code block; put an empty line before it, indent \
                 it no further than the text around it, and keep it out of comments"
            }
            // A chapter can show a block as an example, inside a block with a longer fence.
            (Some((open, close)), Some(mark)) if *open != index => {
                let (_, outer, info) = fence(&source.lines[*open])?;
                let is_output =
                    info.contains('{') && !line.trim_start_matches(' ').starts_with(mark);
                let last = fence(&source.lines[*close]).filter(|_| close > open);
                let is_closed = last.is_some_and(|(_, last, _)| last.starts_with(outer));
                if is_closed && (is_output || !mark.starts_with(outer)) {
                    return None;
                }
                "this block is inside another code block that is not closed"
            }
            _ => return None,
        };
        Some(Problem::new(source.at(index), text))
    };
    source.lines.iter().enumerate().filter_map(problem).collect()
}

/// The fences that look like commands, and are none of these blocks.
pub(super) fn skipped(source: &Source, blocks: &[Block], own: &OwnPrograms) -> Vec<Skipped> {
    let (mut found, mut line) = (Vec::new(), 0);
    while line < source.lines.len() {
        if let Some(code) = Part::fence(&source.lines, line) {
            let has_commands = code.looks_runnable() || own.are_called_in(&code);
            if has_commands && blocks.binary_search_by_key(&line, |it| it.span.0).is_err() {
                found.push(code.skipped(source, "it is no `console` block"));
            }
            line = code.span.1;
        }
        line += 1;
    }
    found
}

/// Reports a comment before the first fence that was meant as the header.
pub(super) fn near_header(source: &Source) -> Option<Problem> {
    let mut lines =
        (0..source.lines.len()).take_while(|it| Part::fence(&source.lines, *it).is_none());
    let line =
        lines.find(|line| Part::comment(&source.lines, *line).is_some_and(|it| it.0.is_meant()))?;
    let is_reported = source.lines[line].contains(lab::project::CHAPTER_HEADER);
    let text = "no block would run; write the header in line 1, like `<!-- quorate: nodes = 1 -->`";
    (!is_reported).then(|| Problem::new(source.at(line), text))
}

/// Reports the includes that a page would show as they are written. Inside a block, they are text.
pub(super) fn includes(source: &Source, blocks: &[Block]) -> Vec<Problem> {
    let is_left = |(index, line): &(usize, &String)| {
        source::directives(line).next().is_some()
            && !includes_markdown(line)
            && !blocks.iter().any(|block| (block.span.0..=block.span.1).contains(index))
    };
    let text = "this page can only include a whole file, with `{{#include PATH}}` alone on a line; \
                to show a part, use a block with `file=` and `lines=`";
    let left = source.lines.iter().enumerate().filter(is_left);
    left.map(|(index, _)| Problem::new(source.at(index), text)).collect()
}

/// Splits a line at its fence: the text before it, its backticks or tildes, and the info string.
pub(super) fn fence(line: &str) -> Option<(&str, &str, &str)> {
    let start = ["```", "~~~"].into_iter().filter_map(|mark| line.find(mark)).min()?;
    let (before, rest) = line.split_at(start);
    let info = rest.trim_start_matches(&rest[..1]);
    Some((before, &rest[..rest.len() - info.len()], info))
}

/// Whether an info string without braces was meant for the toolkit, as in `console,node=h1`.
pub(super) fn is_for_toolkit(info: &str) -> bool {
    let is_attribute =
        |word: &str| word.split_once('=').is_some_and(|(key, _)| KNOWN.contains(&key));
    let mut words = info.trim().split([' ', '\t', ',']).peekable();
    words.peek().is_some_and(|language| language.eq_ignore_ascii_case("console"))
        || words.any(is_attribute)
}

/// Returns the backticks or tildes of a line that looks like the start of a block for the toolkit.
fn opening(line: &str) -> Option<&str> {
    let (before, mark, info) = fence(line)?;
    let is_marker = |c: char| c.is_whitespace() || c.is_ascii_digit() || "-*+.)".contains(c);
    let starts_line = before.chars().all(is_marker) || before.trim_end().ends_with('>');
    let is_inline_code = info.contains("```");
    // After other text, as in a footnote, only a complete list of attributes is a sure sign.
    let has_attributes = info.trim_end().ends_with('}') && is_for_toolkit(info);
    let is_meant = has_attributes || starts_line && (info.contains('{') || is_for_toolkit(info));
    (is_meant && !is_inline_code).then_some(mark)
}

/// Whether mdBook would include a Markdown file here. [`Source`] has replaced all the includes that
/// the toolkit supports.
fn includes_markdown(line: &str) -> bool {
    line.match_indices("{{").any(|(at, _)| {
        let rest = line[at + 2..].trim_start().strip_prefix("#include");
        let target = rest.and_then(|rest| rest.split(['}', ':']).next());
        !line[..at].ends_with('\\') && target.is_some_and(|it| it.trim().ends_with(".md"))
    })
}
