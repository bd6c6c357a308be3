//! Keeps a chapter readable as plain Markdown, where nothing expands the words of a block. `accept`
//! writes listings, tables, pictures and the names of nodes into the source; `check` compares them.

use std::collections::BTreeMap;

use super::chapter::{place, sentence};
use super::{picture, tables, timeline, topology};
use crate::document::plain::{ONLY_PLAIN, is_fence};
use crate::document::{
    Action, At, Block, Chapter, Clip, Dialect, Edit, Made, Mode, Place, Problem, Shown, edit,
};
use crate::judge::{Drift, compare};
use crate::project::{Project, documents, examples, inputs, records};
use crate::record::ChapterRecord;
use lab::project::CHAPTER_HEADER;

/// How a block appears in plain Markdown.
enum Form {
    /// The fence stays, perhaps below a label. A listing gets a body.
    Fence { label: Option<String>, body: Vec<String> },
    /// The fence stands in a comment, above these lines.
    Comment(Vec<String>),
}

/// What differs from the plain form of a chapter.
#[derive(Default)]
struct Changes {
    /// Each edit with the lines that it removes.
    edits: Vec<(Edit, Vec<String>)>,
    /// The text of each picture, by its path.
    pictures: BTreeMap<String, String>,
}

fn changes(project: &Project, chapter: &Chapter, record: &ChapterRecord) -> Changes {
    let source = &chapter.source;
    let mut changes = Changes::default();
    let mut wanted: BTreeMap<usize, (At, Vec<String>)> = BTreeMap::new();
    for block in &chapter.blocks {
        let (open, close) = block.span;
        let is_listing = matches!(
            block.action,
            Action::File(_) | Action::Made { made: Made::Fields(_) | Made::Commands, .. }
        );
        let is_usual = is_listing && !block.hide && !chapter.header.dialect.is_explicit;
        let is_begun = [open, close].iter().any(|line| source.plain.contains_key(line));
        if !(project.settings.is_plain || is_usual || is_begun) {
            continue;
        }
        // No line fits between the sign of a list item and its block.
        let has_room = block.frame.prefix.trim().is_empty();
        let ends_comment = source.lines[open..close].iter().any(|line| line.contains("-->"));
        let texts = match form(project, chapter, block, record, &mut changes.pictures) {
            Form::Fence { label, body } => {
                [Vec::from_iter(label.filter(|_| has_room).map(|it| it + ONLY_PLAIN)), body, vec![]]
            }
            Form::Comment(_) if !has_room || ends_comment => Default::default(),
            Form::Comment(below) => {
                [vec![CHAPTER_HEADER.to_owned()], vec![], [vec!["-->".to_owned()], below].concat()]
            }
        };
        let end = source.at(close);
        let after = At { line: end.line + 1, ..end.clone() };
        let places = [(open, source.at(open)), (close, end), (close + 1, after)];
        for ((line, at), text) in places.into_iter().zip(texts) {
            let (_, lines) = wanted.entry(line).or_insert((at, Vec::new()));
            lines.extend(text.iter().map(|line| block.frame.indented(line.trim_end())));
        }
    }
    for (line, (at, lines)) in wanted {
        let (at, found) = source.plain.get(&line).cloned().unwrap_or((at, Vec::new()));
        if !found.iter().map(|line| line.trim_end()).eq(&lines) {
            changes.edits.push((Edit { at, remove: found.len(), lines }, found));
        }
    }
    changes
        .pictures
        .retain(|path, text| !project.read(path).is_ok_and(|it| it.lines().eq(text.lines())));
    changes
}

fn form(
    project: &Project,
    chapter: &Chapter,
    block: &Block,
    record: &ChapterRecord,
    pictures: &mut BTreeMap<String, String>,
) -> Form {
    let own = record.of(block);
    let lines = own.and_then(|own| own.steps.first()).map_or(&[][..], |step| &step.lines);
    let labelled = |label| Form::Fence { label, body: Vec::new() };
    let mut draw = |svg: String, caption: &str| {
        let path = project.inside(&format!("verified/{}.svg", block.label()));
        let link = "../".repeat(block.at.file.matches('/').count()) + &path;
        pictures.insert(path, svg + "\n");
        instead(format!("![{}]({link})", as_text(caption)))
    };
    match &block.action {
        _ if block.hide => Form::Comment(Vec::new()),
        Action::Console(console) => {
            let manner = match &console.mode {
                Mode::Run => "",
                Mode::Start(_) => ", keeps running",
                Mode::Stop { signal, .. } if signal == "INT" => ", after Ctrl-C",
                Mode::Stop { .. } => ", after a TERM signal",
            };
            let has_choice =
                chapter.header.nodes > 1 || chapter.blocks.iter().any(|it| it.place == Place::Host);
            let place = place(block, Dialect::VERSION_2);
            if block.frame.body.is_empty() {
                return instead(format!("*On {place}{manner}, the command ends.*"));
            }
            labelled((has_choice || !manner.is_empty()).then(|| format!("*On {place}{manner}:*")))
        }
        Action::NotRun(reason) => labelled(Some(format!("*Not run: {}*", as_text(reason)))),
        Action::File(shown) => listing(project, chapter, block, shown),
        Action::Event { event, is_reset, .. } if block.frame.body.is_empty() => {
            instead(sentence(event, *is_reset))
        }
        Action::Event { .. } => labelled(None),
        Action::Made { made: Made::Fields(_), .. } => {
            let row = |line: &str| {
                format!("| `{} |", as_text(line).replacen('\t', "`\t", 1).replace('\t', " | "))
            };
            let head = ["| field | value | meaning |", "|---|---|---|"].map(str::to_owned);
            Form::Comment(head.into_iter().chain(lines.iter().map(|line| row(line))).collect())
        }
        Action::Made { made: Made::Commands, .. } => Form::Comment(tables::table(lines, as_text)),
        Action::Made { caption, .. } => draw(lines.join("\n"), caption),
        Action::Picture(it) => draw(picture_file(lines, &it.caption), &it.caption),
        Action::Topology { caption } => {
            draw(styled(&topology::svg(lines, caption), "topology"), caption)
        }
        Action::Timeline { caption } => {
            draw(styled(&timeline::svg(lines, caption), "timeline"), caption)
        }
        Action::Recording(Clip { caption, .. }) | Action::Replay { caption, .. } => {
            instead(format!("*The built book plays a recording here: {}.*", as_text(caption)))
        }
        Action::Provenance => instead("*Only the built book has this table.*".to_owned()),
    }
}

fn instead(line: String) -> Form {
    Form::Comment(vec![line + ONLY_PLAIN])
}

fn listing(project: &Project, chapter: &Chapter, block: &Block, shown: &Shown) -> Form {
    let bytes = inputs::read(project, chapter, &shown.path).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let (first, last) = shown.lines.unwrap_or((1, usize::MAX));
    let body: Vec<String> = text.lines().take(last).skip(first - 1).map(str::to_owned).collect();
    let mut label = format!("`{}`", shown.path);
    label.extend(shown.lines.map(|_| format!(", lines {first} to {last}")));
    label.extend(shown.to.iter().map(|to| format!(" → {} `{to}`", block.place_name())));
    // Such a line would end the block or include a file. A chapter that shows itself has one.
    let is_syntax = |it: &String| is_fence(it) || it.contains("{{#");
    if body.is_empty() || body.iter().any(is_syntax) {
        return instead(format!("See {label}."));
    }
    Form::Fence { label: Some(label + ":"), body }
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

/// A picture of the nodes that needs no page around it.
pub(crate) fn picture_file(lines: &[String], caption: &str) -> String {
    styled(&picture::svg(lines, caption), "picture")
}

/// Gives a picture the styles that it would get from a page.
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
        next: compare::accept_chapter(chapter),
    };
    let edits = edits.into_iter().filter(|(_, found)| !found.is_empty());
    let edits = edits.map(|(edit, found)| {
        let same = found.iter().zip(&edit.lines).take_while(|(a, b)| a == b).count();
        drift(At { line: edit.at.line + same, ..edit.at }, compare::unified(&found, &edit.lines))
    });
    let pictures = pictures.into_keys().filter(|path| project.read(path).is_ok());
    edits.chain(pictures.map(|path| drift(At { file: path.into(), line: 1 }, Vec::new()))).collect()
}

/// The new text of each file that the plain form of a chapter changes.
pub fn texts(project: &Project, chapter: &Chapter) -> anyhow::Result<BTreeMap<String, String>> {
    let Changes { edits, pictures } =
        changes(project, chapter, &records::read(project, &chapter.name)?);
    let edits: Vec<Edit> = edits.into_iter().map(|(edit, _)| edit).collect();
    Ok(edit::texts(&edits, &|path| project.read(path))?.into_iter().chain(pictures).collect())
}

/// Reports each page of a book that is not fully in the plain form.
pub fn missing(project: &Project) -> anyhow::Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for page in examples::with_book(project)? {
        let chapter = &page.chapter;
        let Changes { edits, pictures } =
            changes(project, chapter, &records::read(project, &chapter.name)?);
        let picture = pictures.into_keys().next().map(|path| At { file: path.into(), line: 1 });
        if let Some(at) = edits.into_iter().next().map(|(edit, _)| edit.at).or(picture) {
            let next = project.hint(&compare::accept_chapter(chapter));
            problems
                .push(Problem::new(at, format!("the plain Markdown is not up to date; {next}")));
        }
    }
    for page in documents::all(project)? {
        let file = project.page_path(&page.path);
        let text = project.read(&file)?;
        for (_, target) in crate::document::source::directives(&text) {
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
