//! Renders the pages of a book from its records, without running any commands.
//!
//! This is the last stage of a page. `build` calls `render_all` once, which prepares the changes
//! for all pages as [`Texts`]. The mdBook preprocessor then calls [`Texts::render_page`] for each
//! page. That replaces blocks with HTML, such as a terminal with the recorded output, and adds a
//! *notice* that tells readers how the page was checked.
//!
//! A chapter's *record* is the output that `accept` has stored for it. The book's *stamp* says when
//! the whole book last passed `check`, and with which program versions.
//!
//! [`plain`] is the counterpart for those who read the Markdown files directly.

mod ansi;
pub(crate) mod chapter;
pub(crate) mod checked;
mod figure;
pub(crate) mod lines;
pub(crate) mod narration;
pub(crate) mod page;
pub mod plain;
mod player;
pub mod repository;
pub(crate) mod tables;
mod timeline;
mod topology;
pub(crate) mod tour;

use std::collections::BTreeMap;

use pulldown_cmark::{Event, Parser, Tag};

use self::page::PageEdits;
use crate::document::{Action, Block, Chapter, Problem, problem};
use crate::judge::{Drift, stale};
use crate::project::{self, Page, Project, inputs, provenance, records};
use crate::record::check::CheckRecord;
use lab::paths::Exit;

/// The styles of the rendered blocks.
pub const STYLE: &str = include_str!("style.css");

/// Renders all pages, including the recorded output of their commands. Fails if a record is stale,
/// which means that it no longer matches its chapter, unless the pages are only a draft.
pub(crate) fn render_all(
    project: &Project,
    pages: &[Page],
    is_draft: bool,
) -> anyhow::Result<Texts> {
    let book_stamp = provenance::current(project);
    let mut texts = Texts { links: repository::Links::of(project), ..Texts::default() };
    let mut stale_reports = Vec::new();

    for Page { path, chapter } in pages {
        let last_check = project::checked::record(project, chapter);
        let notice = Notice {
            html: notice_html(project, chapter, last_check.as_ref()),
            // A book should open with its author's words.
            is_at_foot: *path == pages[0].path,
        };
        texts.notices.insert(path.clone(), notice);

        let record = &records::read_for(project, chapter)?;
        let files = &inputs::files(project, chapter);
        // The stamp covers only the records. A page without a record may have changed since, so
        // it shows the stamp only if its current text has passed a check.
        let is_stamp_valid = chapter.is_recorded || last_check.is_some();
        let sources = chapter::Sources {
            record,
            files,
            stamp: if is_stamp_valid { book_stamp.as_ref() } else { None },
            checked: last_check,
            replayed: replayed_recordings(project, pages, chapter)?,
        };
        texts.edits.insert(path.clone(), PageEdits::of(chapter, &sources));

        if chapter.is_recorded {
            let mut drifts = stale::secrets(chapter, record);
            drifts.extend(stale::of_chapter(chapter, record, files));
            stale_reports.extend(drifts.iter().map(|drift| report(project, drift)));
        }
    }

    for orphan in records::orphans(project, pages)? {
        let path = records::path(project, &orphan);
        stale_reports.push(format!("{path} belongs to no chapter; remove it\n"));
    }
    if stale_reports.is_empty() || is_draft {
        return Ok(texts);
    }
    Err(Exit::error(Exit::FAILED, format!("the records are stale\n{}", stale_reports.concat())))
}

/// Tells readers how a page was checked, and how they can try its commands. May be empty.
fn notice_html(project: &Project, chapter: &Chapter, last_check: Option<&CheckRecord>) -> String {
    let mut html = String::new();
    if let Some(last_check) = last_check {
        html = checked::summary_html(chapter, last_check) + "\n\n";
    }
    if chapter.is_recorded
        && let Some(command) = tour::command(project, chapter)
    {
        html += &format!(
            "<p class=\"tour\">To try the commands of this page on test machines, clone this \
             book's repository and run <code>{}</code> in it.</p>\n\n",
            escape(&command)
        );
    }
    html
}

/// Loads the recordings that a chapter plays again with `recording of=ID`, by their IDs.
pub(crate) fn replayed_recordings(
    project: &Project,
    pages: &[Page],
    chapter: &Chapter,
) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut recordings = BTreeMap::new();
    for block in &chapter.blocks {
        if let Action::Replay { of: id, .. } = &block.action {
            recordings.insert(id.clone(), load_recording(project, pages, block, id)?);
        }
    }
    Ok(recordings)
}

/// Loads the lines of the recording `id`, which the block `replay` names. It may be on any page.
fn load_recording(
    project: &Project,
    pages: &[Page],
    replay: &Block,
    id: &str,
) -> anyhow::Result<Vec<String>> {
    let mut chapters_by_id = BTreeMap::new();
    for Page { chapter, .. } in pages {
        for block in &chapter.blocks {
            if let (Action::Recording(_), Some(block_id)) = (&block.action, &block.id) {
                chapters_by_id.insert(block_id.as_str(), chapter);
            }
        }
    }
    let Some(chapter) = chapters_by_id.get(id) else {
        let known_ids = Vec::from_iter(chapters_by_id.into_keys());
        problem::refuse(&[Problem::unknown(replay.at.clone(), "recording", id, &known_ids)])?;
        return Ok(Vec::new());
    };

    // A missing record gives no lines here, because it is reported for its own chapter.
    let record = records::read(project, &chapter.name)?;
    let blocks = record.blocks.into_iter().filter(|block| block.id == id);
    Ok(blocks.flat_map(|block| block.steps).flat_map(|step| step.lines).collect())
}

/// The changes to the pages of a book. Each page is identified by its path below `src`.
#[derive(Debug, Default)]
pub struct Texts {
    /// The HTML that replaces or labels the blocks of each page.
    edits: BTreeMap<String, PageEdits>,
    /// Rewrites the links that need the address of the book's repository.
    links: Option<repository::Links>,
    notices: BTreeMap<String, Notice>,
}

/// The paragraphs that say how a page was checked, and how readers can run it.
#[derive(Debug)]
struct Notice {
    html: String,
    /// Whether the notice ends the page. Otherwise it stands below the title.
    is_at_foot: bool,
}

impl Texts {
    /// Applies the changes for the page at `path` to `markdown`, the text that mdBook has for it.
    pub fn render_page(&self, path: &str, markdown: &str) -> String {
        let path = path.trim_start_matches("./");
        let mut text = match self.edits.get(path) {
            Some(edits) if edits.needs_styles => with_styles(&edits.put_into(markdown)),
            Some(edits) => edits.put_into(markdown),
            None => markdown.to_owned(),
        };
        if let Some(links) = &self.links {
            text = links.put_into(&text);
        }

        if let Some(notice) = self.notices.get(path)
            && !notice.html.is_empty()
        {
            let offset = if notice.is_at_foot { text.len() } else { end_of_title(&text) };
            text.insert_str(offset, &format!("\n\n{}", notice.html));
        }
        text
    }
}

/// Adds the styles and the script that the blocks need. An mdBook preprocessor cannot add files.
/// The styles are in a layer, so that each rule of a book's own style sheet wins.
fn with_styles(page: &str) -> String {
    let script = include_str!("copy.js");
    let player = if page.contains(player::MARK) { player::script() } else { String::new() };
    format!(
        "<style>@layer quorate {{\n{STYLE}}}</style>\n\n<script>\n{script}</script>\n\n\
         {player}{page}"
    )
}

/// The offset after the heading with which a page starts, or 0 if other content comes first.
fn end_of_title(markdown: &str) -> usize {
    for (event, range) in Parser::new(markdown).into_offset_iter() {
        match event {
            Event::Start(Tag::Heading { .. }) => return range.end,
            Event::Start(Tag::Paragraph | Tag::CodeBlock(_)) => break,
            // A rendered block counts as content. Styles, scripts and comments do not.
            Event::Html(html) if html.contains("<div class=") => break,
            _ => {}
        }
    }
    0
}

/// Escapes text for HTML and XML.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Formats a drift for the terminal. Adds `--book` to the suggested command if that needs it.
pub(crate) fn report(project: &Project, drift: &Drift) -> String {
    Drift { advice: project.hint(&drift.advice), ..drift.clone() }.report()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

    use super::*;
    use crate::commands::build::{self, links};
    use crate::project::documents;
    use crate::record::{self, ChapterRecord};
    use crate::render::repository::MANUAL;

    /// Converts a page's Markdown to minimal HTML, with the same links and heading anchors that
    /// mdBook would create.
    fn outline(markdown: &str) -> String {
        let mut html = String::new();
        let (mut used, mut heading) = (BTreeSet::new(), None::<String>);
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => {
                    let id = anchor(&heading.take().unwrap_or_default());
                    let more = (1..).map(|number| format!("{id}-{number}"));
                    let free =
                        std::iter::once(id.clone()).chain(more).find(|id| !used.contains(id));
                    let id = free.expect("numbers have no end");
                    html.push_str(&format!("<h2 id=\"{id}\">\n"));
                    used.insert(id);
                }
                Event::Start(Tag::Link { dest_url, .. }) => {
                    let page = dest_url.replace(".md#", ".html#");
                    let page =
                        page.strip_suffix(".md").map_or(page.clone(), |p| p.to_owned() + ".html");
                    html.push_str(&format!("<a href=\"{page}\">\n"));
                }
                Event::Text(text) | Event::Code(text) => {
                    heading.iter_mut().for_each(|heading| heading.push_str(&text));
                }
                Event::Html(text) | Event::InlineHtml(text) => html.push_str(&text),
                _ => {}
            }
        }
        html
    }

    /// The anchor of a heading.
    fn anchor(heading: &str) -> String {
        let letter = |c: char| match c {
            c if c.is_whitespace() => Some('-'),
            c => (c.is_alphanumeric() || c == '_' || c == '-').then_some(c),
        };
        heading.trim().to_lowercase().chars().filter_map(letter).collect()
    }

    #[test]
    fn hints_name_the_book_that_was_given() {
        let parent = tempfile::tempdir().expect("a folder");
        let source = parent.path().join("my guide/src");
        std::fs::create_dir_all(&source).expect("a folder");
        std::fs::write(source.join("SUMMARY.md"), "- [A](a.md)\n").expect("a file");
        let text = "<!-- quorate: nodes = 1 -->\n# A\n\n```console\n$ ls\n```\n";
        std::fs::write(source.join("a.md"), text).expect("a file");
        let project = Project::at(&parent.path().join("my guide")).expect("a book");
        let record = ChapterRecord { schema: record::SCHEMA, ..ChapterRecord::default() };
        project.write("verified/a.json", &record::print(&record)).expect("a file");
        let stale = build::texts(&project, false).expect_err("no record").to_string();
        let folder = std::fs::canonicalize(parent.path()).expect("a folder").join("my guide");
        let command = format!("cargo xtask book --book '{}' accept --chapter a", folder.display());
        assert!(stale.contains(&command), "{stale}");
    }

    /// The tour runs a hidden block together with the next one that has a button.
    #[test]
    fn own_book_hides_no_fault_from_readers_of_the_tour() {
        let fault = regex::Regex::new(r"xtask cluster (kill|stop|pause|isolate|partition|down)\b");
        let fault = fault.unwrap();
        for Page { chapter, .. } in documents::all(&Project::own().unwrap()).unwrap() {
            for block in chapter.blocks.iter().filter(|block| block.hide) {
                let is_event = matches!(block.action, Action::Event { .. });
                assert!(!is_event && !fault.is_match(&block.frame.body.join("\n")), "{}", block.at);
            }
        }
    }

    #[test]
    fn pages_show_their_records_with_working_links() {
        let project = Project::own().unwrap();
        let built = build::texts(&project, false).unwrap_or_else(|stale| panic!("{stale:#}"));
        let mut texts = BTreeMap::new();
        for Page { path, chapter } in documents::all(&project).unwrap() {
            texts.insert(path.clone(), built.render_page(&path, &chapter.source.text()));
        }
        let pages = texts.iter().map(|(path, text)| (path.replace(".md", ".html"), outline(text)));
        let mut pages: BTreeMap<String, String> = pages.collect();
        let mut files: BTreeSet<String> = pages.keys().cloned().collect();
        let manual = documents::all(&Project::at(&project.folder().join(MANUAL)).unwrap()).unwrap();
        files.extend(manual.iter().map(|page| format!("{}/{}", MANUAL, page.html())));
        assert!(pages.len() >= 30, "{} pages", pages.len());
        assert_eq!(links::check(&pages, &files), Vec::<String>::new());
        let links: usize = pages.values().map(|html| html.matches("<a href=").count()).sum();
        assert!(links >= 15, "{links} links");
        // Add a broken link, and expect it to be reported. All pages get the same check, so testing
        // one page is enough.
        let page = pages.values_mut().next_back().expect("a page");
        page.push_str(&outline("[x](introduction.md#not-there)"));
        assert_eq!(links::check(&pages, &files).len(), 1);
    }
}
