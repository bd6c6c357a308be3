//! Renders the pages of a book from its records, without running any commands.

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

use self::page::PageEdits;
use crate::document::{Action, Block, Chapter, Problem, problem};
use crate::judge::{Drift, stale};
use crate::project::{self, Page, Project, inputs, provenance, records};
use lab::paths::Exit;

/// The styles of the rendered blocks.
pub const STYLE: &str = include_str!("style.css");

/// Renders all pages, including the recorded output of their commands. Fails if any recorded output
/// no longer matches its chapter, unless the pages are only a draft.
pub(crate) fn render_all(project: &Project, all: &[Page], is_draft: bool) -> anyhow::Result<Texts> {
    let stamp = provenance::current(project);
    let mut texts = Texts { links: repository::Links::of(project), ..Texts::default() };
    let mut problems = Vec::new();
    for page in all {
        let checked = project::checked::record(project, &page.chapter);
        let mut notice = String::new();
        if let Some(record) = &checked {
            notice = checked::summary_html(&page.chapter, record) + "\n\n";
        }
        if page.chapter.is_recorded {
            notice.extend(tour::command(project, &page.chapter).as_deref().map(tour_html));
        }
        // A book opens with its own words.
        let is_at_foot = page.path == all[0].path;
        texts.notices.insert(page.path.clone(), Notice { html: notice, is_at_foot });

        let is_recorded = page.chapter.is_recorded;
        let record = &records::read_for(project, &page.chapter)?;
        let files = &inputs::files(project, &page.chapter);
        // The stamp covers the records, but does not notice that a page has changed.
        let stamp = stamp.as_ref().filter(|_| is_recorded || checked.is_some());
        let replayed = replayed(project, all, &page.chapter)?;
        let sources = chapter::Sources { record, files, stamp, checked, replayed };
        texts.edits.insert(page.path.clone(), PageEdits::of(&page.chapter, &sources));
        if is_recorded {
            let mut drifts = stale::secrets(&page.chapter, record);
            drifts.extend(stale::of_chapter(&page.chapter, record, files));
            problems.extend(drifts.iter().map(|drift| report(project, drift)));
        }
    }
    for orphan in records::orphans(project, all)? {
        let path = records::path(project, &orphan);
        problems.push(format!("{path} belongs to no chapter; remove it\n"));
    }
    if problems.is_empty() || is_draft {
        return Ok(texts);
    }
    Err(Exit::error(Exit::FAILED, format!("the records are stale\n{}", problems.concat())))
}

/// The lines of the recordings that a chapter plays again, by ID.
pub(crate) fn replayed(
    project: &Project,
    all: &[Page],
    chapter: &Chapter,
) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut replayed = BTreeMap::new();
    for block in &chapter.blocks {
        if let Action::Replay { of, .. } = &block.action {
            replayed.insert(of.clone(), recorded(project, all, (block, of))?);
        }
    }
    Ok(replayed)
}

/// Finds the lines of the recording that a block plays again.
fn recorded(
    project: &Project,
    all: &[Page],
    (own, id): (&Block, &str),
) -> anyhow::Result<Vec<String>> {
    let blocks = all.iter().flat_map(|page| page.chapter.blocks.iter().map(move |it| (it, page)));
    let recordings = blocks.filter(|(block, _)| matches!(block.action, Action::Recording(_)));
    let pages =
        BTreeMap::from_iter(recordings.filter_map(|(it, page)| Some((it.id.as_deref()?, page))));
    let Some(page) = pages.get(id) else {
        let ids = Vec::from_iter(pages.into_keys());
        return problem::refuse(&[Problem::unknown(own.at.clone(), "recording", id, &ids)])
            .map(|()| Vec::new());
    };
    // A missing record is reported for its own chapter.
    let records =
        records::read(project, &page.chapter.name)?.blocks.into_iter().filter(|it| it.id == id);
    Ok(records.flat_map(|record| record.steps).flat_map(|step| step.lines).collect())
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

/// Escapes text for HTML and XML.
pub(crate) fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '"' => safe.push_str("&quot;"),
            c => safe.push(c),
        }
    }
    safe
}

/// What the pages of a book get, each by its path below `src`.
#[derive(Debug, Default)]
pub struct Texts {
    edits: BTreeMap<String, PageEdits>,
    links: Option<repository::Links>,
    notices: BTreeMap<String, Notice>,
}

/// The paragraphs that say how a page was checked, and how readers can run it.
#[derive(Debug)]
struct Notice {
    html: String,
    /// Otherwise they stand below the title.
    is_at_foot: bool,
}

impl Texts {
    /// The text to build the page at `path` from. `given` is the text that mdBook has for it.
    pub fn of(&self, path: &str, given: &str) -> String {
        let path = path.trim_start_matches("./");
        let mut text = match self.edits.get(path) {
            Some(edits) if edits.needs_styles => with_styles(&edits.put_into(given)),
            Some(edits) => edits.put_into(given),
            None => given.to_owned(),
        };
        if let Some(links) = &self.links {
            text = links.put_into(&text);
        }

        if let Some(notice) = self.notices.get(path).filter(|notice| !notice.html.is_empty()) {
            let at = if notice.is_at_foot { text.len() } else { after_title(&text).unwrap_or(0) };
            text.insert_str(at, &format!("\n\n{}", notice.html));
        }
        text
    }
}

/// The offset after the heading with which a text starts.
fn after_title(text: &str) -> Option<usize> {
    use pulldown_cmark::{Event, Parser, Tag};
    let first = Parser::new(text).into_offset_iter().find_map(|(event, range)| match event {
        Event::Start(Tag::Heading { .. }) => Some(Some(range.end)),
        Event::Start(Tag::Paragraph | Tag::CodeBlock(_)) => Some(None),
        Event::Html(html) if html.contains("<div class=") => Some(None),
        _ => None,
    });
    first.flatten()
}

fn tour_html(command: &str) -> String {
    format!(
        "<p class=\"tour\">To try the commands of this page on test machines, clone this book's \
         repository and run <code>{}</code> in it.</p>\n\n",
        escape(command)
    )
}

/// Formats a drift for the terminal. Adds `--book` to the suggested command if that needs it.
pub(crate) fn report(project: &Project, drift: &Drift) -> String {
    Drift { next: project.hint(&drift.next), ..drift.clone() }.report()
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
            texts.insert(path.clone(), built.of(&path, &chapter.source.text()));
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
