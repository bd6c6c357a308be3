//! A page as the browser gets it: its prose, with a place for each block, and the blocks.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;

use super::{Role, own_lines, prose};
use crate::chapter::block::{Action, Block, Chapter, Console, Mode};
use crate::chapter::header::{Language, Making};
use crate::chapter::markup::Part as Markup;
use crate::chapter::source;
use crate::library::{Library, Page};
use crate::output::topology::escape;
use crate::pages::{self, chapter::Sources};

/// A larger image is left out.
const IMAGE_BYTES_MAX: u64 = 4 << 20;

/// A rendered page. Its HTML is the book's, so the browser must not trust it.
#[derive(Serialize)]
pub struct Text {
    html: String,
    blocks: Vec<Part>,
    nodes: Vec<String>,
    /// Whether one of the blocks starts the nodes.
    starts_itself: bool,
    has_systemd: bool,
    /// Whether the blocks show recorded output, which the reader's own can replace.
    is_recorded: bool,
}

/// A block of a [`Text`].
#[derive(Serialize)]
struct Part {
    id: String,
    role: Role,
    html: String,
    /// The word on its button.
    verb: &'static str,
    /// The whole text of a file that the reader can edit.
    file: Option<String>,
}

pub(super) fn of(library: &Library, all: &[Page], page: &Page) -> anyhow::Result<Text> {
    let chapter = &page.chapter;
    let is_recorded = chapter.header.dialect.is_recorded;
    let record = if is_recorded { library.record(&chapter.name)? } else { Default::default() };
    let sources = Sources {
        record: &record,
        files: &library.files(chapter),
        rules: &library.rules(Language::One)?,
        stamp: None,
        checked: None,
        tour: None,
        is_draft: true,
        replayed: pages::replayed(library, all, chapter)?,
    };

    let mut blocks = Vec::new();
    for block in &chapter.blocks {
        let role = Role::of(chapter, block);
        let markdown = if block.hide {
            pages::chapter::setup(block, chapter.header.dialect)
        } else if is_recorded || matches!(block.action, Action::Event { .. }) {
            pages::chapter::html(chapter, block, &sources)
        } else {
            as_written(chapter, block)
        };
        let verb = match &block.action {
            Action::File(_) => "Apply",
            Action::Console(Console { mode: Mode::Stop { .. }, .. }) => "Stop the command",
            _ => "Run",
        };
        let file = if role == Role::File { of_file(library, chapter, block) } else { None };
        let html = prose::html(&markdown, &|_| None);
        blocks.push(Part { id: block.label(), role, html, verb, file });
    }

    let markdown = prose::with_places(&lines(library, page), &chapter.blocks);
    Ok(Text {
        html: prose::html(&markdown, &|address| image(library, page, address)),
        blocks,
        nodes: chapter.header.names.clone(),
        starts_itself: chapter.header.making == Making::Page,
        has_systemd: chapter.header.has_systemd(),
        is_recorded,
    })
}

/// The Markdown of a page.
pub(super) fn lines<'p>(library: &Library, page: &'p Page) -> Cow<'p, [String]> {
    let own = &page.chapter.source.lines[..own_lines(&page.chapter)];
    // The library leaves a page empty if only mdBook can resolve its includes.
    if own.iter().all(String::is_empty) {
        let text = library.read(&file_of(library, page)).unwrap_or_default();
        return text.lines().map(str::to_owned).collect();
    }
    Cow::Borrowed(own)
}

fn file_of(library: &Library, page: &Page) -> String {
    if library.is_book() { library.page_path(&page.path) } else { page.path.clone() }
}

/// The text that a block saves in a file.
pub(super) fn of_file(library: &Library, chapter: &Chapter, block: &Block) -> Option<String> {
    let Action::File(file) = &block.action else { return None };
    if chapter.header.dialect.has_inline_files {
        return Some(block.frame.body.join("\n") + "\n");
    }
    String::from_utf8(library.read_input(chapter, &file.path).ok()?).ok()
}

/// Renders a block that has no record.
fn as_written(chapter: &Chapter, block: &Block) -> String {
    let place = match &block.action {
        Action::NotRun(reason) => format!("not run: {reason}"),
        Action::File(file) => {
            format!("{} {}", block.place_name(), file.to.as_deref().unwrap_or_default())
        }
        _ => block.place_name(),
    };

    // A fence that is divided among nodes is several blocks, so the frame has too many lines.
    let lines = &chapter.source.lines;
    let mut shown = Vec::new();
    for at in block.span.0..=block.span.1 {
        let line = lines[at].get(block.frame.prefix.len()..).unwrap_or_default();
        let is_mark = at == block.span.0 && Markup::comment(lines, at).is_some();
        if !is_mark && !line.trim_start().starts_with(&block.frame.mark) {
            shown.push(line);
        }
    }
    let mut text = shown.join("\n").trim_matches('\n').to_owned();
    if text.is_empty() {
        text = block.first_command();
    }
    pages::chapter::pre("", &escape(&place), "text", &escape(&text))
}

/// An image of the book as a data URL, in which it can neither run scripts nor load anything.
fn image(library: &Library, page: &Page, address: &str) -> Option<String> {
    let extension = address.rsplit_once('.')?.1.to_ascii_lowercase();
    let format = match extension.as_str() {
        "svg" => "svg+xml",
        "jpg" => "jpeg",
        format @ ("png" | "jpeg" | "gif" | "webp") => format,
        _ => return None,
    };
    let file = library.root().join(source::beside(&file_of(library, page), address));
    if file.metadata().ok()?.len() > IMAGE_BYTES_MAX {
        return None;
    }
    let bytes = library.limit().read(&file).ok()?;
    Some(format!("data:image/{format};base64,{}", STANDARD.encode(bytes)))
}
