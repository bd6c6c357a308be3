//! Loads the chapters and the pages of a project.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::page_files::PageFile;
use super::{Project, examples, inputs, records};
use crate::document::header::NO_HEADER;
use crate::document::markup::Part;
use crate::document::{self, Chapter, Making, Problem, Source, directives, problem, source};

/// A page of the book: its path and its parsed text.
#[derive(Clone, Debug)]
pub struct Page {
    /// The path of the page, relative to the book's `src`. If the page is the README of an example
    /// project, the path is relative to [`Project::root`].
    pub path: String,
    /// The chapter on this page.
    pub chapter: Chapter,
}

impl Page {
    /// The path of the built HTML page. In mdBook, each `README.md` becomes the `index.html` of its
    /// folder.
    pub fn html(&self) -> String {
        let path = self.path.trim_suffix(".md");
        let (folder, name) =
            path.rsplit_once('/').map_or(("", path), |(folder, name)| (folder, name));
        let name = if name.eq_ignore_ascii_case("readme") { "index" } else { name };
        if folder.is_empty() { format!("{name}.html") } else { format!("{folder}/{name}.html") }
    }
}

/// All pages in the order of `SUMMARY.md`. The error lists the mistakes of all invalid ones.
pub fn all(project: &Project) -> anyhow::Result<Vec<Page>> {
    let (pages, problems) = read(project)?;
    problem::refuse(&problems).map(|()| pages)
}

/// All pages of the book in the order of `SUMMARY.md`. Also returns the mistakes of those
/// that are invalid.
pub(crate) fn read(project: &Project) -> anyhow::Result<(Vec<Page>, Vec<Problem>)> {
    let (mut pages, problems) = match &project.loose {
        Some(files) => loose_pages(project, files),
        None => listed_pages(project)?,
    };
    for page in &mut pages {
        project.overrides.value.iter().for_each(|it| page.chapter.header.values.set(it));
    }
    Ok((pages, problems))
}

fn loose_pages(project: &Project, files: &[PageFile]) -> (Vec<Page>, Vec<Problem>) {
    let (mut pages, mut problems) = (Vec::new(), Vec::new());
    for PageFile { path, is_named } in files {
        let one = |text: String| {
            vec![Problem::new(problem::At { file: path.as_str().into(), line: 1 }, text)]
        };
        let read = || {
            let bytes = project
                .limit
                .read(&project.root.join(path))
                .map_err(|error| one(format!("cannot read the page: {error}")))?;
            // A file in another encoding is a mistake only if it has a header.
            let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
            let chapter = directives::read(path, &text, &|earlier| project.read(earlier))?;
            match chapter.header.making {
                Making::Nothing if *is_named => Err(one(NO_HEADER.into())),
                Making::Fresh if is_malformed || text.contains('\0') => {
                    Err(one("the page is not in UTF-8; save it in that encoding".into()))
                }
                _ => Ok(chapter),
            }
        };
        match read() {
            Ok(chapter) => {
                problems.extend(inputs::check(project, &chapter));
                pages.push(Page { path: path.clone(), chapter });
            }
            Err(more) => problems.extend(more),
        }
    }
    (pages, problems)
}

fn listed_pages(project: &Project) -> anyhow::Result<(Vec<Page>, Vec<Problem>)> {
    let listing = project.inside(&format!("{}/SUMMARY.md", project.settings.src));
    let summary = project.read(&listing).with_context(|| format!("cannot read {listing}"))?;
    let mut pages = Vec::new();
    let mut problems = Vec::new();
    for path in linked(&summary) {
        match load(project, &project.page_path(&path), &path) {
            Ok(chapter) => pages.push(Page { path, chapter }),
            Err(more) => problems.extend(more),
        }
    }
    let chapters: Vec<Chapter> = pages.iter().map(|page| page.chapter.clone()).collect();
    problems.extend(document::duplicate_ids(&chapters));
    let mut names = BTreeMap::new();
    for page in &pages {
        if let Some(other) = names.insert(&page.chapter.name, page)
            && [page, other].iter().any(|it| !it.chapter.blocks.is_empty())
        {
            let record = records::path(project, &page.chapter.name);
            let text = format!(
                "{} and {} would share the record {record}; rename one of them",
                other.path, page.path
            );
            problems.push(Problem::new(page.chapter.source.at(0), text));
        }
    }
    Ok((pages, problems))
}

/// The chapters below `src` that the book does not use, so that nothing would test them.
pub(crate) fn unlisted(project: &Project, pages: &[Page]) -> anyhow::Result<Vec<Problem>> {
    let src = project.limit.resolve(&project.sources()).context("cannot read the chapters")?;
    let mut used = Vec::new();
    for Page { path, chapter } in pages {
        let starts = chapter.source.origins.iter().filter(|at| at.line == 1);
        used.extend(starts.map(|at| project.root.join(&*at.file)));
        used.extend(inputs::file_blocks(chapter).map(|(_, path)| project.root.join(path)));
        let text = project.limit.read_text(&src.join(path)).unwrap_or_default();
        used.extend(source::directives(&text).map(|(_, to)| src.join(source::beside(path, to))));
        used.push(src.join(path));
    }
    let used: Vec<_> = used.iter().filter_map(|file| fs::canonicalize(file).ok()).collect();
    let is_unlisted = |file: &PathBuf| {
        let has_header =
            |text: String| !matches!(directives::keys_of(&Source::of("", &text)), Ok(None));
        file.extension().is_some_and(|extension| extension == "md")
            && fs::canonicalize(file).is_ok_and(|file| !used.contains(&file))
            && project.limit.read_text(file).is_ok_and(has_header)
    };
    let folders = folders(&src);
    let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
    let mut problems = Vec::new();
    for file in entries.map(|entry| entry.path()).filter(is_unlisted) {
        let (page, folder) =
            (file.strip_prefix(&src)?.display(), project.inside(&project.settings.src));
        let at = problem::At { file: format!("{folder}/{page}").into(), line: 1 };
        let text = format!(
            "the file has a header but is not in {folder}/SUMMARY.md; add `- [Title]({page})`"
        );
        problems.push(Problem::new(at, text));
    }
    Ok(problems)
}

/// Reads the chapter in the file `path`, which `SUMMARY.md` calls `page`.
pub(crate) fn load(project: &Project, path: &str, page: &str) -> Result<Chapter, Vec<Problem>> {
    let mut chapter = parse(project, path, page, &BTreeMap::new())?;
    let mut problems = inputs::check(project, &chapter);
    let has_header = chapter.header.making != Making::Nothing;
    // In quorate's own book, each transcript must run, and each output must be recorded.
    if project.is_own && !has_header {
        let is_transcript = |code: &Part| code.language() == "console";
        let first = Part::fences(&chapter.source.lines).find(is_transcript);
        problems.extend(first.map(|code| Problem::new(chapter.source.at(code.span.0), NO_HEADER)));
    }
    chapter.is_recorded = project.read(&records::path(project, &chapter.name)).is_ok()
        || (project.is_own && has_header && !chapter.blocks.is_empty());
    if problems.is_empty() { Ok(chapter) } else { Err(problems) }
}

/// Reads a chapter, as if these files had these texts.
pub(crate) fn parse(
    project: &Project,
    path: &str,
    page: &str,
    texts: &BTreeMap<String, String>,
) -> Result<Chapter, Vec<Problem>> {
    let read = |path: &str| texts.get(path).cloned().map_or_else(|| project.read(path), Ok);
    let text = read(path).map_err(|error| {
        let at = problem::At { file: path.into(), line: 1 };
        vec![Problem::new(at, format!("cannot read {path}: {error}"))]
    })?;
    if !project.is_book() {
        return directives::read(path, &text, &read);
    }

    // `a/intro.md` is `a-intro`. An example has the name of its directory, and the book's settings.
    let example = examples::of_readme(path).filter(|_| path == page);
    let place = example.map_or(path.to_owned(), |name| project.page_path(&format!("{name}.md")));
    let name = example.unwrap_or(page.trim_suffix(".md")).replace('/', "-");
    Ok(Chapter { name, ..directives::read_as(path, &place, &text, &read)? })
}

/// Reads a chapter again, as if these files had these texts.
pub(crate) fn with_texts(
    project: &Project,
    Page { path, chapter }: &Page,
    texts: &BTreeMap<String, String>,
) -> Result<Chapter, Vec<Problem>> {
    let new = parse(project, &chapter.source.at(0).file, path, texts)?;
    // The header keeps what the command line has changed.
    Ok(Chapter { header: chapter.header.clone(), is_recorded: chapter.is_recorded, ..new })
}

/// Returns the paths of the pages listed in `SUMMARY.md`, in order.
pub(crate) fn linked(summary: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for link in source::links(summary) {
        let path = link.trim_prefix("./").to_owned();
        if path.ends_with(".md") && !pages.contains(&path) {
            pages.push(path);
        }
    }
    pages
}

/// A folder and all folders below it, without links.
pub(crate) fn folders(top: &Path) -> Vec<PathBuf> {
    if !top.is_dir() || top.is_symlink() {
        return Vec::new();
    }
    let entries = fs::read_dir(top).into_iter().flatten().flatten();
    entries.flat_map(|entry| folders(&entry.path())).chain([top.to_owned()]).collect()
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::project::checked;
    use lab::paths;

    #[test]
    fn a_readme_is_the_index_of_its_folder() {
        let html = |path: &str| {
            let chapter = crate::document::tests::chapter("Words.\n").expect("a chapter");
            Page { path: path.to_owned(), chapter }.html()
        };
        for (path, wanted) in [
            ("one.md", "one.html"),
            ("README.md", "index.html"),
            ("a/readme.md", "a/index.html"),
            ("a/two.md", "a/two.html"),
        ] {
            assert_eq!(html(path), wanted);
        }
    }

    #[test]
    fn the_summary_names_the_pages_in_order() {
        let summary = "# Summary\n\n[Front](front.md)\n\n- [One](./one.md)\n  - [Two](a/two.md)\n- \
        [Draft]()\n";
        assert_eq!(linked(summary), ["front.md", "one.md", "a/two.md"]);
    }

    #[test]
    fn folder_without_a_summary_is_no_book() {
        let parent = tempfile::tempdir().expect("a folder");
        let folder = parent.path().join("docs");
        let none = Project::at(&folder).expect_err("refused").to_string();
        assert!(none.contains("docs does not exist; a book is a folder with"), "{none}");
        fs::create_dir_all(folder.join("src")).expect("made");
        let empty = Project::at(&folder).expect_err("refused").to_string();
        assert!(empty.contains("docs has no src/SUMMARY.md; "), "{empty}");
        fs::write(folder.join("src/SUMMARY.md"), "- [A](a.md)\n").expect("written");
        fs::write(folder.join("src/a.md"), "# A\n").expect("written");
        let project = Project::at(&folder).expect("a book");
        let pages = all(&project).expect("read");
        assert_eq!((pages.len(), pages[0].path.as_str()), (1, "a.md"));
        assert_eq!(records::path(&project, "a"), "verified/a.json");
        assert!(Project::at(&paths::root().join("book")).is_ok_and(|own| own.is_own()));
        assert_ne!(project.work(), Project::own().unwrap().work());
    }

    /// A book in `book` with this `book.toml` and the page `a.md`.
    fn book(settings: &str, page: &str) -> (tempfile::TempDir, Project) {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("repo/book");
        fs::create_dir_all(folder.join("src")).unwrap();
        fs::write(folder.join("book.toml"), format!("[preprocessor.quorate]\n{settings}")).unwrap();
        fs::write(folder.join("src/SUMMARY.md"), "- [A](a.md)\n").unwrap();
        fs::write(folder.join("src/a.md"), page).unwrap();
        (parent, Project::at(&folder).unwrap())
    }

    #[test]
    fn chapter_runs_again_after_a_dependency_changes() {
        let page = "<!-- quorate: voters = 1 -->\n<!-- quorate: file=../../x to=/x hide -->\n";
        let (_parent, project) = book("root = '..'", page);
        let state = |image: &str, toolkit: &str| {
            let chapter = &all(&project).unwrap()[0].chapter;
            (checked::inputs(&project, chapter), checked::key(&project, chapter, image, toolkit))
        };
        assert_ne!(state("a", "a"), state("b", "a"));
        assert_eq!(state("a", "a"), state("a", "b"), "none of its blocks runs the toolkit");

        let host = format!("{page}<!-- quorate: setup host\ncargo xtask cluster deploy y\n-->\n");
        for path in ["x", "book/redactions.toml", "book/src/a.md", "y"] {
            let before = state("a", "a");
            project.write(path, if path.ends_with(".toml") { "# a" } else { &host }).unwrap();
            assert_ne!(state("a", "a"), before, "{path}");
        }
        assert_ne!(state("a", "a"), state("a", "b"));
    }

    #[test]
    fn chapter_for_the_agent_has_the_same_guards() {
        let page = "<!-- quorate: voters = 1 -->\n<!-- quorate: file=../../../secret hide -->\n";
        let (parent, project) = book("root = '../..'", page);
        fs::write(parent.path().join("secret"), "").unwrap();
        assert!(all(&project).unwrap_err().to_string().contains("secret leads out of"));
        let (_parent, project) = book("", "<!-- quorate: os = 'debian' -->\n");
        let chapter = &all(&project).unwrap()[0].chapter;
        let refusal = crate::run::requirements::check_allowed(&project, chapter).unwrap_err();
        assert!(refusal.to_string().contains("--allow-systemd"));
    }

    #[test]
    fn page_without_a_header_is_strict_only_in_the_own_book() {
        let (_parent, project) = book("", "```js {1,3}\n```\n```console\n$ ls\n```\n");
        assert!(all(&project).unwrap()[0].chapter.blocks.is_empty());
        let problems = all(&Project { is_own: true, ..project }).unwrap_err().to_string();
        assert!(problems.contains("a.md:3: the page has no header"), "{problems}");
    }

    #[test]
    fn listing_is_compared_on_a_page_without_a_header() {
        let (_parent, project) = book("", "<!-- quorate: file=x -->\n```\nold\n```\n");
        project.write("src/x", "old\n").unwrap();
        assert!(all(&project).is_ok());
        project.write("src/x", "new\n").unwrap();
        assert!(all(&project).unwrap_err().to_string().contains("differs from line 1 of src/x"));
    }

    #[test]
    fn page_means_the_same_in_a_book_and_outside() {
        let page = "<!-- quorate: nodes = 1 -->\n```sh\na\n```\n```console\n$ b\npid 7\n```\n";
        let (parent, book) = book("", page);
        // Outside a repository, a named page reads nothing above its directory.
        std::fs::create_dir_all(parent.path().join(".git")).unwrap();
        let rule = "[[rule]]\nname = 'p'\nregex = 'pid (7)'\nstem = 'PID'\nscope = 'a'\n";
        book.write("redactions.toml", rule).unwrap();
        let path = book.sources().join("a.md");
        let file = PageFile { path: path.display().to_string(), is_named: true };
        let named = Project::of_pages(&[path], vec![file]).unwrap();

        let steps = |project: &Project| {
            let blocks = all(project).unwrap().remove(0).chapter.blocks;
            Vec::from_iter(blocks.iter().flat_map(|block| block.console().unwrap().steps.clone()))
        };
        assert_eq!(steps(&book), steps(&named));
        assert_eq!(steps(&book)[1].expected, ["pid [PID]"]);
    }

    #[test]
    fn chapter_that_the_summary_lacks_is_reported() {
        let (_parent, project) = book("", "{{#include b.md}}\n");
        let check = |name: &str| {
            project.write(name, "<!-- quorate: nodes = 1 -->\n").unwrap();
            let problems = unlisted(&project, &all(&project).unwrap()).unwrap();
            problem::refuse(&problems).map_err(|error| error.to_string())
        };
        assert_eq!(check("src/b.md"), Ok(()));
        let expected = "src/c.md:1: the file has a header but is not in src/SUMMARY.md; add \
                        `- [Title](c.md)`";
        assert_eq!(check("src/c.md"), Err(expected.to_owned()));
    }
}
