//! Retells a chapter for a terminal: its headings, the prose next to each block, its files and its
//! commands with their real output. The rest of the prose and all hidden blocks are left out.

use std::ops::Range;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::chapter::sentence;
use crate::document::{Action, Block, Chapter, Console, Mode, Place, Shown, Step};
use crate::record::{BlockResult, Files, Line, real};

/// Of a longer output, only the lines that the chapter checks are shown.
const WHOLE_OUTPUT_LINES_MAX: usize = 12;
/// A longer file or output is cut off.
const LINES_MAX: usize = 24;

/// A part of the narration.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Passage {
    Heading(String),
    Paragraph(String),
    List(Vec<String>),
    /// A command with its prompt, or what else happens to the nodes.
    Action(String),
    /// The lines of a file or an output.
    Lines(Vec<String>),
}

/// Whether the narration shows this block. Figures and tables need a browser.
pub(crate) fn is_told(block: &Block) -> bool {
    !block.hide
        && matches!(block.action, Action::Console(_) | Action::File(_) | Action::Event { .. })
}

/// The prose between the previous block that is told and this line.
pub(crate) fn prose_before(chapter: &Chapter, end: usize) -> Vec<Passage> {
    shortened(parts_before(chapter, end))
}

/// The prose after the last block that is told, up to the end of its section.
pub(crate) fn prose_after(chapter: &Chapter) -> Vec<Passage> {
    let mut parts = parts_before(chapter, chapter.own_lines());
    let end = parts.iter().position(is_heading).unwrap_or(parts.len());
    parts.truncate(end);
    shortened(parts)
}

fn parts_before(chapter: &Chapter, end: usize) -> Vec<Option<Passage>> {
    let previous = chapter.blocks.iter().rfind(|block| is_told(block) && block.span.1 < end);
    let start = previous.map_or(0, |block| block.extent.1 + 1);
    parts(&markdown(chapter, start..end))
}

fn is_heading(part: &Option<Passage>) -> bool {
    matches!(part, Some(Passage::Heading(_)))
}

/// These lines of a chapter. A hidden block leaves no trace, and another one leaves a rule.
fn markdown(chapter: &Chapter, lines: Range<usize>) -> String {
    let mut text = String::new();
    for at in lines.clone() {
        let block = chapter.blocks.iter().find(|it| (it.extent.0..=it.extent.1).contains(&at));
        match block {
            // The directive of the next block that is told ends the text.
            Some(block) if block.hide || block.extent.1 >= lines.end => {}
            Some(_) => text.push_str("\n***\n"),
            None => text.push_str(&chapter.source.lines[at]),
        }
        text.push('\n');
    }
    text
}

/// The outermost elements of a text. `None` stands for one that is not retold, such as a table.
fn parts(markdown: &str) -> Vec<Option<Passage>> {
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut items = Vec::new();
    let mut depth = 0;
    for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
        match event {
            Event::Text(words) => text.push_str(&words),
            Event::Code(code) => text.push_str(&format!("`{code}`")),
            Event::SoftBreak | Event::HardBreak => text.push(' '),
            Event::Rule => parts.push(None),
            Event::Start(tag) => {
                if matches!(tag, Tag::Item) && !text.is_empty() {
                    items.push(std::mem::take(&mut text));
                }
                depth += 1;
            }
            Event::End(_) if depth > 1 => depth -= 1,
            Event::End(tag) => {
                depth = 0;
                let text = std::mem::take(&mut text).trim().to_owned();
                let items = std::mem::take(&mut items);
                match tag {
                    TagEnd::Heading(_) => parts.push(Some(Passage::Heading(text))),
                    TagEnd::Paragraph => parts.push(Some(Passage::Paragraph(text))),
                    TagEnd::List(_) => {
                        parts.push(Some(Passage::List([items, vec![text]].concat())))
                    }
                    TagEnd::HtmlBlock => {}
                    _ => parts.push(None),
                }
            }
            _ => {}
        }
    }
    parts
}

/// Keeps the part that follows a block or a heading, since it explains that, and the last part,
/// which introduces the next block. A section without a block is left out.
fn shortened(parts: Vec<Option<Passage>>) -> Vec<Passage> {
    let first_heading = parts.iter().position(is_heading);
    let last_heading = parts.iter().rposition(is_heading);
    let last = parts.len().saturating_sub(1);

    let mut kept = Vec::new();
    let mut is_first = true;
    for (at, part) in parts.into_iter().enumerate() {
        let follows_title = first_heading == Some(0) && at <= 1;
        let is_between = first_heading.is_some_and(|first| first <= at) && Some(at) < last_heading;
        if is_between && !follows_title {
            continue;
        }

        let is_wanted = match &part {
            Some(Passage::Heading(_)) => true,
            // Such a paragraph would introduce something that is left out.
            Some(Passage::Paragraph(text)) if text.ends_with(':') => at == last,
            _ => is_first || at == last,
        };
        is_first = is_heading(&part);
        if is_wanted {
            kept.extend(part);
        }
    }
    kept
}

/// What a block is about to do. Of several commands, this is the first.
pub(crate) fn announcement(block: &Block, files: &Files) -> Vec<Passage> {
    match &block.action {
        Action::Console(console) => {
            Vec::from_iter(console.steps.first().map(|step| command(block, console, step)))
        }
        Action::File(shown) => file(block, shown, files),
        Action::Event { event, is_reset, .. } => vec![Passage::Action(sentence(event, *is_reset))],
        _ => Vec::new(),
    }
}

fn file(block: &Block, shown: &Shown, files: &Files) -> Vec<Passage> {
    let mut origin = shown.path.clone();
    let mut lines = files.get(&shown.path).map(|file| file.lines.clone()).unwrap_or_default();
    if let Some((first, last)) = shown.lines {
        origin.push_str(&format!(", lines {first} to {last} shown"));
        lines = lines.into_iter().take(last).skip(first - 1).collect();
    }

    let title = match &shown.to {
        Some(to) => format!("{to} on {} ({origin})", block.place_name()),
        None => origin,
    };
    vec![Passage::Action(title), cut_off(lines.iter().map(|line| format!("│ {line}")).collect())]
}

fn command(block: &Block, console: &Console, step: &Step) -> Passage {
    let nodes = if block.place == Place::Host { String::new() } else { block.place_name() };
    Passage::Action(match &console.mode {
        Mode::Stop { name, signal } => format!("{name} gets the signal {signal}"),
        Mode::Run | Mode::Start(_) => format!("{nodes}$ {}", step.command.replace('\n', "\n> ")),
    })
}

/// What follows the [`announcement`] of commands: the output of the first, and then the others.
pub(crate) fn output(block: &Block, seen: &BlockResult) -> Vec<Passage> {
    let Some(console) = block.console() else { return Vec::new() };
    let mut passages = Vec::new();
    for (at, (step, result)) in console.steps.iter().zip(&seen.steps).enumerate() {
        if at > 0 {
            passages.push(command(block, console, step));
        }

        let mut lines = result.lines.clone();
        if let Some(printed) = seen.real.get(at) {
            lines = printed.iter().map(Line::shown).collect();
            let checked = real::record(console, step, result, printed).lines;
            // An output that differs from the chapter has no checked lines.
            if lines.len() > WHOLE_OUTPUT_LINES_MAX && checked.iter().any(|line| line != "...") {
                lines = checked;
            }
        }
        passages.push(cut_off(lines));
    }
    passages
}

fn cut_off(mut lines: Vec<String>) -> Passage {
    if lines.len() > LINES_MAX {
        let rest = lines.split_off(LINES_MAX - 1);
        lines.push(format!("... {} more lines", rest.len()));
    }
    Passage::Lines(lines.iter().map(|line| crate::document::colour::plain(line)).collect())
}

#[cfg(test)]
mod tests {
    use super::Passage::{Action, Heading, Lines, List, Paragraph};
    use super::*;
    use crate::document::tests::chapter;
    use crate::record::StepRecord;

    const BLOCK: &str = "@run id=a\n```console\n$ one\nwanted\n$ two\n```\n";

    /// The prose that is told between two blocks, of a text in which `~` separates the parts.
    fn told(text: &str) -> Vec<Passage> {
        let second = BLOCK.replace("id=a", "id=b");
        let page = chapter(&format!("{BLOCK}\n{}\n\n{second}", text.replace('~', "\n\n"))).unwrap();
        prose_before(&page, page.blocks.last().unwrap().span.0)
    }

    #[test]
    fn only_the_prose_next_to_a_block_is_told() {
        let paragraph = |text: &str| Paragraph(text.to_owned());
        assert_eq!(told("A [`b`](c.md).~Skipped.~Next:"), ["A `b`.", "Next:"].map(paragraph));
        assert_eq!(told("See:~| a |\n|---|\n| b |~Next:"), [paragraph("Next:")]);
        assert_eq!(told("- a\n- b"), [List(vec!["a".into(), "b".into()])]);
        assert_eq!(
            told("End.~## Empty~Skipped.~## Part~First.~Skipped.~Next:"),
            [paragraph("End."), Heading("Part".into()), paragraph("First."), paragraph("Next:")]
        );
    }

    #[test]
    fn hidden_step_leaves_no_trace() {
        let told = told("Next:~@run hide\n```console\n$ secret\n```");
        assert_eq!(told, [Paragraph("Next:".into())]);
    }

    #[test]
    fn output_is_the_real_one_and_is_cut_off() {
        let page = chapter(BLOCK).unwrap();
        let printed = |lines: Vec<String>| StepRecord { lines, ..StepRecord::default() };
        let steps = vec![printed(vec!["other".into()]), printed(vec!["x".into(); 100])];
        let passages = output(&page.blocks[0], &BlockResult { steps, ..BlockResult::default() });

        assert_eq!(passages[..2], [Lines(vec!["other".into()]), Action("h1$ two".into())]);
        let Lines(long) = &passages[2] else { panic!("{passages:?}") };
        assert_eq!((long.len(), long.last().unwrap().as_str()), (LINES_MAX, "... 77 more lines"));
    }
}
