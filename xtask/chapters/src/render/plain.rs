//! Keeps a recorded chapter readable as plain Markdown. `accept` writes the recorded values,
//! listings, tables, figures and the names of nodes into the source, and `check` compares them.

use std::collections::BTreeMap;

use super::chapter::{place, sentence};
use super::{figure, tables, timeline, topology};
use crate::document::directives::{includes, patterns};
use crate::document::markup::{is_fence, margin};
use crate::document::notation::PLAIN_ONLY_SUFFIX;
use crate::document::{
    Action, At, Block, Chapter, Clip, Edit, Layout, Made, Mode, Place, Problem, Shown, edit, source,
};
use crate::judge::{Drift, accept, advice, diff};
use crate::project::{Project, documents, examples, inputs, records};
use crate::record::{self, ChapterRecord};

/// What differs from the plain form of a chapter.
#[derive(Default)]
struct Changes {
    edits: Vec<Edit>,
    /// The text of each figure, by its path.
    pictures: BTreeMap<String, String>,
}

fn changes(project: &Project, chapter: &Chapter, record: &ChapterRecord) -> Changes {
    let source = &chapter.source;
    let mut changes = Changes::default();
    for block in chapter.own_blocks().filter(|block| chapter.is_recorded && !block.hide) {
        let own = record.of_block(block).filter(|own| own.fence == block.digest);
        let steps = own.map_or(&[][..], |own| &own.steps);
        let lines = steps.first().map_or(&[][..], |step| &step.lines);
        let mut replace = |first: usize, end: usize, lines: Vec<String>| {
            if !source.lines[first..end].iter().map(|line| line.trim_end()).eq(&lines) {
                let at = At { line: first + 1, ..source.at(0) };
                changes.edits.push(Edit { at, remove: end - first, lines });
            }
        };
        let indented = |line: &str| block.frame.indented(line.trim_end());

        let first = block.extent.0;
        let has_label = source.lines[first].ends_with(PLAIN_ONLY_SUFFIX);
        // No line fits between the sign of a list item and its block, or the parts of a block.
        let has_room = margin(&source.lines[first]).0.trim().is_empty()
            && chapter
                .blocks
                .iter()
                .filter(|it| it.shown_at == block.shown_at)
                .all(|it| it.shown_at.is_none() || it.span == block.span);
        if has_room && (project.settings.is_plain || has_label) {
            let label = label(project, chapter, block, lines, &mut changes.pictures);
            let label = label
                .map(|text| format!("{}{text}{PLAIN_ONLY_SUFFIX}", margin(&source.lines[first]).0));
            replace(first, first + usize::from(has_label), Vec::from_iter(label));
        }

        let (below, end) = (block.span.1 + 1, block.extent.1 + 1);
        match &block.action {
            Action::File(shown)
                if !shown.is_inline && !includes::includes_file(source, block, shown) =>
            {
                let first = if block.shown_at.is_some() { block.span.0 } else { below };
                replace(first, end, listing(project, chapter, block, shown));
            }
            Action::Made { made: Made::Fields(_), .. } => {
                let row = |line: &String| {
                    let cells = as_text(line).replacen('\t', "`\t", 1).replace('\t', " | ");
                    indented(&format!("| `{cells} |"))
                };
                let head = ["| field | value | meaning |", "|---|---|---|"].map(indented);
                replace(below, end, head.into_iter().chain(lines.iter().map(row)).collect());
            }
            Action::Made { made: Made::Commands, .. } => {
                let rows = tables::table(lines, as_text);
                replace(below, end, rows.iter().map(|row| indented(row)).collect());
            }
            _ => changes.edits.extend(real_values(chapter, block, steps)),
        }
    }
    changes
        .pictures
        .retain(|path, text| !project.read(path).is_ok_and(|it| it.lines().eq(text.lines())));
    changes
}

/// The edits that show the recorded line for each pattern.
fn real_values(chapter: &Chapter, block: &Block, recorded: &[record::StepRecord]) -> Vec<Edit> {
    let Some(console) = block.console().filter(|it| it.steps.len() == recorded.len()) else {
        return Vec::new();
    };
    if console.steps.iter().any(|step| step.layout != Layout::Visible) {
        return Vec::new();
    }

    let mut steps = Vec::new();
    for (step, got) in console.steps.iter().zip(recorded) {
        let mut rows = patterns::rows(chapter, block, step);
        let varies = |pattern: &str| pattern.contains('[') || pattern.contains("{{re:");
        if step.expected.iter().any(|line| varies(line)) {
            let examples =
                patterns::examples(&step.expected, &got.lines, console.match_mode, &block.rules);
            for (row, example) in rows.iter_mut().zip(examples) {
                let example = example.filter(|line| accept::can_show(block, console, line));
                if let Some(line) = example.filter(|_| varies(&row.pattern)) {
                    row.shown.clone_from(line);
                }
            }
        }
        steps.push(rows);
    }
    patterns::edits(chapter, block, steps)
}

/// The line above a block. `lines` are those of its record.
fn label(
    project: &Project,
    chapter: &Chapter,
    block: &Block,
    lines: &[String],
    pictures: &mut BTreeMap<String, String>,
) -> Option<String> {
    let mut draw = |svg: String, caption: &str| {
        let unnamed = || format!("{}_{}", chapter.name, pictures.len() + 1);
        let path =
            project.inside(&format!("verified/{}.svg", block.id.clone().unwrap_or_else(unnamed)));
        let link = crate::document::directives::relative(&block.at.file, &path);
        pictures.insert(path, svg + "\n");
        format!("![{}]({link})", as_text(caption))
    };
    Some(match &block.action {
        Action::Console(console) => {
            let manner = match &console.mode {
                Mode::Run => "",
                Mode::Start(_) => ", keeps running",
                Mode::Stop { signal, .. } if signal == "INT" => ", after Ctrl-C",
                Mode::Stop { .. } => ", after a TERM signal",
            };
            let has_choice =
                chapter.header.nodes > 1 || chapter.blocks.iter().any(|it| it.place == Place::Host);
            let end = if block.shown_at.is_some() { ":" } else { ", the command ends." };
            (has_choice || !manner.is_empty())
                .then(|| format!("*On {}{manner}{end}*", place(block)))?
        }
        Action::NotRun(reason) if reason.is_empty() => return None,
        Action::NotRun(reason) => format!("*Not run: {}*", as_text(reason)),
        Action::File(shown) => {
            // A file among the chapters exists only for the book, so its path means nothing.
            let is_for_book = shown.is_inline || shown.path.starts_with(&project.page_path(""));
            let mut parts = Vec::new();
            if !is_for_book || shown.to.is_none() {
                parts.push(format!("`{}`", shown.path));
            }
            parts.extend(shown.to.iter().map(|to| format!("`{to}` on {}", block.place_name())));
            let part = shown.lines.map(|(first, last)| format!(", lines {first} to {last}"));
            format!("{}{}:", parts.join(" → "), part.unwrap_or_default())
        }
        Action::Event { event, is_reset, .. } if block.frame.body.is_empty() => {
            sentence(event, *is_reset)
        }
        Action::Event { .. } | Action::Made { made: Made::Fields(_) | Made::Commands, .. } => {
            return None;
        }
        Action::Made { caption, .. } => draw(lines.join("\n"), caption),
        Action::Figure(it) => draw(figure_file(lines, &it.caption), &it.caption),
        Action::Topology { caption } => {
            draw(styled(&topology::svg(lines, caption), "topology"), caption)
        }
        Action::Timeline { caption } => {
            draw(styled(&timeline::svg(lines, caption), "timeline"), caption)
        }
        Action::Recording(Clip { caption, .. }) | Action::Replay { caption, .. } => {
            format!("*The built book plays a recording here: {}.*", as_text(caption))
        }
        Action::Provenance => "*Only the built book has this table.*".to_owned(),
    })
}

/// The lines below the directive of a file: a fence with a copy, or else a link.
fn listing(project: &Project, chapter: &Chapter, block: &Block, shown: &Shown) -> Vec<String> {
    let bytes = inputs::read_shown(project, &shown.path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let (first, last) = shown.lines.unwrap_or((1, usize::MAX));
    let body = Vec::from_iter(text.lines().take(last).skip(first - 1));
    let indented = |line: &str| block.frame.indented(line.trim_end());

    // Such a line would end the block or include a file. A chapter that shows itself has one.
    let has_syntax = body.iter().any(|line| is_fence(line) || line.contains("{{#"));
    if has_syntax || *shown.path == *block.at.file {
        let link = crate::document::directives::relative(&block.at.file, &shown.path);
        return vec![indented(&format!("See [the file]({link}).{PLAIN_ONLY_SUFFIX}"))];
    }
    let (open, close) = match block.shown_at {
        Some(_) => (chapter.source.lines[block.span.0].trim_end().to_owned(), &*block.frame.mark),
        None => (indented(&format!("```{}", block.language)), "```"),
    };
    [open].into_iter().chain(body.into_iter().chain([close]).map(indented)).collect()
}

/// Escapes all Markdown but inline code.
fn as_text(text: &str) -> String {
    let mut is_code = false;
    let escaped = |c: char| {
        is_code ^= c == '`';
        (c == '|' || (!is_code && "<*[]\\".contains(c))).then_some('\\').into_iter().chain([c])
    };
    text.chars().flat_map(escaped).collect()
}

/// A figure of the nodes that needs no page around it.
pub(crate) fn figure_file(lines: &[String], caption: &str) -> String {
    styled(&figure::svg(lines, caption), "picture")
}

/// Gives a figure the styles that it would get from a page.
fn styled(svg: &str, class: &str) -> String {
    const COLOURS: &str = "svg { --fg: #222; --bg: #fff; --quote-bg: #f2f5f7; \
                           --sidebar-active: #1f6feb; background: #fff; }";
    let start = format!("svg.{class} ");
    let rules = include_str!("style.css").lines();
    let rules: String = rules.filter(|it| it.starts_with(&start) && !it.contains("100%")).collect();
    let (tag, rest) = svg.split_once('>').unwrap_or_default();
    let width = if tag.contains(" width=") { "" } else { " width=\"400\"" };
    format!(
        "{tag}{width} xmlns=\"http://www.w3.org/2000/svg\"><style>{COLOURS}{rules}</style>{rest}"
    )
}

/// Reports what was written, and is no longer right. A block without such lines stays valid.
pub(crate) fn drifts(project: &Project, chapter: &Chapter, record: &ChapterRecord) -> Vec<Drift> {
    let Changes { edits, pictures } = changes(project, chapter, record);
    let drift = |at: At, diff| Drift {
        label: format!("text at {at}"),
        at,
        what: "differs from the block, file or record that it shows".to_owned(),
        diff,
        advice: advice::accept_chapter(chapter),
    };
    let edits = edits.into_iter().filter(|edit| edit.remove > 0).map(|edit| {
        let found = &chapter.source.lines[edit.at.line - 1..][..edit.remove];
        let same = found.iter().zip(&edit.lines).take_while(|(a, b)| a == b).count();
        drift(At { line: edit.at.line + same, ..edit.at }, diff::unified(found, &edit.lines))
    });
    let pictures = pictures.into_keys().filter(|path| project.read(path).is_ok());
    edits.chain(pictures.map(|path| drift(At { file: path.into(), line: 1 }, Vec::new()))).collect()
}

/// The new text of each file that the plain form of a chapter changes.
pub(crate) fn texts(
    project: &Project,
    chapter: &Chapter,
) -> anyhow::Result<BTreeMap<String, String>> {
    let Changes { edits, pictures } =
        changes(project, chapter, &records::read(project, &chapter.name)?);
    Ok(edit::texts(&edits, &|path| project.read(path))?.into_iter().chain(pictures).collect())
}

/// Saves these [`texts`].
pub(crate) fn write(
    project: &Project,
    chapter: &Chapter,
    texts: &BTreeMap<String, String>,
) -> anyhow::Result<()> {
    texts.iter().try_for_each(|(path, text)| project.write(path, text))?;
    // A chapter may show its own source.
    let mut record = records::read(project, &chapter.name)?;
    for (path, file) in inputs::files(project, chapter) {
        if texts.contains_key(&path) && record.files.insert(path, file).is_some() {
            project.write(&records::path(project, &chapter.name), &record::print(&record))?;
        }
    }
    Ok(())
}

/// Reports each page of a book that is not fully in the plain form.
pub fn missing(project: &Project) -> anyhow::Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for page in examples::with_book(project)? {
        let chapter = &page.chapter;
        let Changes { edits, pictures } =
            changes(project, chapter, &records::read(project, &chapter.name)?);
        let figure = pictures.into_keys().next().map(|path| At { file: path.into(), line: 1 });
        if let Some(at) = edits.into_iter().next().map(|edit| edit.at).or(figure) {
            let next = project.hint(&advice::accept_chapter(chapter));
            problems
                .push(Problem::new(at, format!("the plain Markdown is not up to date; {next}")));
        }
    }
    for page in documents::all(project)? {
        let file = project.page_path(&page.path);
        let text = project.read(&file)?;
        for (_, target) in source::directives(&text) {
            if text.contains(&format!("{target}}}}}"))
                && target.ends_with(".md")
                && !text.contains(&format!("]({target})"))
            {
                let text = format!("plain Markdown shows no include; add a link to {target}");
                problems.push(Problem::new(At { file: file.as_str().into(), line: 1 }, text));
            }
        }
    }
    Ok(problems)
}
