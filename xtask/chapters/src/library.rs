//! Reads and writes the files of a book: chapters, examples, redaction rules and recorded output.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use pulldown_cmark::{Event, Parser, Tag};

use super::chapter::block::{Action, Chapter};
use super::chapter::source;
use super::problem::{self, Problem};
use super::records::compare::Drift;
use super::records::{ChapterRecord, FileRecord};
use super::runner::redact::Rules;
use super::{chapter, records};
use lab::paths::{self, Exit};
use lab::project::REDACTIONS;

/// The locations of a book's sources and generated files.
#[derive(Debug)]
pub struct Library {
    /// The parent of the book's folder. Paths in chapters are relative to this parent.
    root: PathBuf,
    /// The name of the book's folder.
    folder: String,
    /// The folder for generated files: built pages, `provenance.json`, cache and logs.
    work: PathBuf,
}

/// The files shown in chapters, keyed by their path relative to [`Library::root`].
pub type Files = BTreeMap<String, FileRecord>;

/// A page of the book: its path and its parsed text.
#[derive(Clone, Debug)]
pub struct Page {
    /// The path of the page, relative to the book's `src`. If the page is the README of an example
    /// project, the path is relative to [`Library::root`].
    pub path: String,
    /// The chapter on this page.
    pub chapter: Chapter,
}

impl Page {
    /// The path of the built HTML page. In mdBook, each `README.md` becomes the `index.html` of its
    /// folder.
    pub fn html(&self) -> String {
        let path = self.path.strip_suffix(".md").unwrap_or(&self.path);
        let (folder, name) =
            path.rsplit_once('/').map_or(("", path), |(folder, name)| (folder, name));
        let name = if name.eq_ignore_ascii_case("readme") { "index" } else { name };
        if folder.is_empty() { format!("{name}.html") } else { format!("{folder}/{name}.html") }
    }
}

impl Library {
    /// The book of this repository.
    pub fn own() -> anyhow::Result<Library> {
        let (root, work) = (paths::root().to_owned(), paths::target().join("book"));
        Ok(Library { root, folder: "book".to_owned(), work })
    }

    /// Opens the book in `folder`, which must contain `src/SUMMARY.md`.
    pub fn at(folder: &Path) -> anyhow::Result<Library> {
        let absent = |what: &str| {
            let text = format!(
                "{} {what}; a book is a folder with src/SUMMARY.md and the chapters it names",
                folder.display()
            );
            Exit::error(Exit::ABSENT, text)
        };
        let full = fs::canonicalize(folder).map_err(|_| absent("does not exist"))?;
        if fs::canonicalize(paths::root().join("book")).is_ok_and(|own| own == full) {
            return Library::own();
        }
        let parts = full.parent().zip(full.file_name().and_then(|name| name.to_str()));
        let (root, name) = parts.ok_or_else(|| absent("has no parent folder or no valid name"))?;
        if !full.join("src/SUMMARY.md").is_file() {
            return Err(absent("has no src/SUMMARY.md"));
        }
        // Each book needs its own folder for generated files. Two books can be in folders of the
        // same name, so append a digest of the book's full path to the name.
        let digest = chapter::digest(&[full.display().to_string()]);
        let work = paths::target().join("books").join(format!("{name}-{}", &digest[..8]));
        Ok(Library { root: root.to_owned(), folder: name.to_owned(), work })
    }

    /// Whether this is the book of this repository.
    pub fn is_own(&self) -> bool {
        self.root == paths::root() && self.folder == "book"
    }

    /// Inserts `--book FOLDER` into each `cargo xtask book` command in a message, so that the user
    /// can copy the command. The book of this repository is the default, and needs no such flag.
    pub(crate) fn hint(&self, text: &str) -> String {
        if self.is_own() {
            return text.to_owned();
        }
        let folder = self.folder().display().to_string();
        let plain = |c: char| c.is_alphanumeric() || "/._-+@".contains(c);
        let folder = match folder.chars().all(plain) {
            true => folder,
            false => format!("'{}'", folder.replace('\'', r"'\''")),
        };
        text.replace("cargo xtask book", &format!("cargo xtask book --book {folder}"))
    }

    /// Formats a [`Drift`] for the terminal. Adds `--book` to the suggested command if needed.
    pub fn report(&self, drift: &Drift) -> String {
        Drift { next: self.hint(&drift.next), ..drift.clone() }.report()
    }

    /// The base folder for relative paths in chapters.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The book's own folder.
    pub fn folder(&self) -> PathBuf {
        self.root.join(&self.folder)
    }

    /// The folder for generated files: built pages, `provenance.json`, cache and logs.
    pub fn work(&self) -> &Path {
        &self.work
    }

    /// Converts a path in the book's folder to a path relative to [`Self::root`].
    pub(crate) fn inside(&self, path: &str) -> String {
        format!("{}/{path}", self.folder)
    }

    /// The path of a chapter's record, the file that holds its recorded output.
    pub(crate) fn record_path(&self, chapter: &str) -> String {
        self.inside(&format!("verified/{chapter}.json"))
    }

    /// The commit that is checked out, if the project uses git.
    pub(crate) fn commit(&self) -> Option<String> {
        head(self.root.ancestors().find(|folder| folder.join(".git").exists())?)
    }

    /// Reads a text file. `path` is relative to [`Self::root`].
    pub fn read(&self, path: &str) -> io::Result<String> {
        fs::read_to_string(self.root.join(path))
    }

    /// Writes `text` to the file at `path`, which is relative to [`Self::root`]. Does nothing if
    /// the file already has this content.
    pub fn write(&self, path: &str, text: &str) -> anyhow::Result<()> {
        if self.read(path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        let full = self.root.join(path);
        if let Some(parent) = full.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::write(&full, text).with_context(|| format!("cannot write {path}"))
    }

    /// All pages of the book in the order of `SUMMARY.md`. If pages are invalid, the error lists
    /// all their mistakes.
    pub fn pages(&self) -> anyhow::Result<Vec<Page>> {
        let path = self.inside("src/SUMMARY.md");
        let summary = self.read(&path).with_context(|| format!("cannot read {path}"))?;
        let mut pages = Vec::new();
        let mut problems = Vec::new();
        for path in linked(&summary) {
            match self.load(&self.inside(&format!("src/{path}"))) {
                Ok(chapter) => pages.push(Page { path, chapter }),
                Err(more) => problems.extend(more),
            }
        }
        let chapters: Vec<Chapter> = pages.iter().map(|page| page.chapter.clone()).collect();
        problems.extend(chapter::duplicate_ids(&chapters));
        problem::refuse(&problems)?;
        Ok(pages)
    }

    /// The names of all examples: folders with a README.
    pub fn examples(&self) -> anyhow::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.root.join("examples")).context("cannot read examples")? {
            let entry = entry?;
            if entry.path().join("README.md").is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Loads `examples/NAME/README.md` as a page of the book.
    pub fn example(&self, name: &str) -> anyhow::Result<Page> {
        let path = format!("examples/{name}/README.md");
        match self.load(&path) {
            Ok(chapter) => Ok(Page { path, chapter }),
            Err(problems) => {
                problem::refuse(&problems)?;
                Err(Exit::error(Exit::FAILED, format!("cannot read {path}")))
            }
        }
    }

    fn load(&self, path: &str) -> Result<Chapter, Vec<Problem>> {
        let source = source::load(path, &|path| self.read(path)).map_err(|one| vec![one])?;
        let name = name_of(path, &source.at(0).file);
        chapter::chapter(&name, source)
    }

    /// The book's redaction rules. A book without `redactions.toml` uses the rules of quorate's
    /// book.
    pub fn rules(&self) -> anyhow::Result<Rules> {
        let path = self.inside("redactions.toml");
        let text = self.rules_text()?;
        Rules::parse(&text).map_err(|why| Exit::error(Exit::FAILED, format!("{path}: {why}")))
    }

    /// The text of the redaction rules.
    pub(crate) fn rules_text(&self) -> anyhow::Result<String> {
        let path = self.inside("redactions.toml");
        match self.read(&path) {
            Ok(text) => Ok(text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(REDACTIONS.to_owned()),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// Whether the book has its own redaction rules. A book without its own rules uses the rules of
    /// quorate's book. `book verify` reports unused rules only if they are the book's own.
    pub(crate) fn has_rules(&self) -> bool {
        self.root.join(self.inside("redactions.toml")).is_file()
    }

    /// Reads the recorded output of a chapter. The result is empty if nothing has been recorded
    /// yet.
    pub fn record(&self, chapter: &str) -> anyhow::Result<ChapterRecord> {
        let path = self.record_path(chapter);
        match self.read(&path) {
            Ok(text) => records::parse(&text)
                .map_err(|why| Exit::error(Exit::FAILED, format!("{path}: {why}"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ChapterRecord::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// The current texts of all files that a chapter shows or uploads. Missing files are skipped.
    pub fn files(&self, chapter: &Chapter) -> Files {
        let shown = chapter.blocks.iter().filter_map(|block| match &block.action {
            Action::File(shown) => Some(shown.path.clone()),
            _ => None,
        });
        shown
            .filter_map(|path| Some((path.clone(), FileRecord::of(&self.read(&path).ok()?))))
            .collect()
    }

    /// The names of all chapters that have a file with recorded output, sorted alphabetically.
    pub fn recorded(&self) -> Vec<String> {
        let entries = fs::read_dir(self.root.join(self.inside("verified")));
        let name = |entry: io::Result<fs::DirEntry>| {
            let file = entry.ok()?.file_name().into_string().ok()?;
            file.strip_suffix(".json").map(str::to_owned)
        };
        let mut names: Vec<String> = entries.into_iter().flatten().filter_map(name).collect();
        names.sort();
        names
    }

    /// The names of the chapters that have recorded output, but are no longer in the book.
    pub(crate) fn orphans(&self, pages: &[Page]) -> Vec<String> {
        let mut names = self.recorded();
        names.retain(|name| pages.iter().all(|page| page.chapter.name != *name));
        names
    }
}

/// The commit that is checked out. Reads the files in `.git` directly, so that building the book
/// does not need to run git.
fn head(root: &Path) -> Option<String> {
    let mut folder = root.join(".git");
    if let Ok(link) = fs::read_to_string(&folder) {
        folder = root.join(link.strip_prefix("gitdir:")?.trim());
    }
    let head = fs::read_to_string(folder.join("HEAD")).ok()?;
    let Some(name) = head.trim().strip_prefix("ref: ") else { return Some(head.trim().to_owned()) };
    let common = fs::read_to_string(folder.join("commondir")).ok();
    let shared = common.map_or_else(|| folder.clone(), |path| folder.join(path.trim()));
    let loose =
        [&folder, &shared].into_iter().find_map(|at| fs::read_to_string(at.join(name)).ok());
    if let Some(commit) = loose {
        return Some(commit.trim().to_owned());
    }
    let packed = fs::read_to_string(shared.join("packed-refs")).ok()?;
    let found = packed.lines().find_map(|line| line.strip_suffix(name)?.strip_suffix(' '));
    found.map(str::to_owned)
}

/// Returns the name under which the output of a page is recorded. Normally the name comes from the
/// page's path below `src`: `a/intro.md` gives `a-intro`.
///
/// If the page starts with an `{{#include}}` of `examples/NAME/README.md`, the name is `NAME`. The
/// page and the example then share one recording.
///
/// If the page starts with an include, the parameter `first` is the path of the included file.
/// Otherwise, `first` equals `path`.
fn name_of(path: &str, first: &str) -> String {
    let example = first.strip_prefix("examples/").and_then(|rest| rest.strip_suffix("/README.md"));
    let own = path.split_once("/src/").map_or(path, |(_, own)| own);
    example.map_or_else(|| own.strip_suffix(".md").unwrap_or(own).replace('/', "-"), str::to_owned)
}

/// Returns the paths of the pages listed in `SUMMARY.md`, in order.
fn linked(summary: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for event in Parser::new(summary) {
        if let Event::Start(Tag::Link { dest_url, .. }) = event {
            let path = dest_url.strip_prefix("./").unwrap_or(&dest_url).to_owned();
            if path.ends_with(".md") && !pages.contains(&path) {
                pages.push(path);
            }
        }
    }
    pages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_that_starts_with_an_example_has_its_name() {
        assert_eq!(name_of("book/src/examples/a.md", "examples/etcd1/README.md"), "etcd1");
        assert_eq!(name_of("book/src/backup.md", "book/src/backup.md"), "backup");
        assert_eq!(name_of("guide/src/a/intro.md", "guide/src/a/intro.md"), "a-intro");
    }

    #[test]
    fn a_readme_is_the_index_of_its_folder() {
        let html = |path: &str| {
            let chapter = crate::chapter::tests::chapter("Words.\n").expect("a chapter");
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
        let project = tempfile::tempdir().expect("a folder");
        let folder = project.path().join("docs");
        let none = Library::at(&folder).expect_err("refused").to_string();
        assert!(none.contains("docs does not exist; a book is a folder with"), "{none}");
        fs::create_dir_all(folder.join("src")).expect("made");
        let empty = Library::at(&folder).expect_err("refused").to_string();
        assert!(empty.contains("docs has no src/SUMMARY.md; "), "{empty}");
        fs::write(folder.join("src/SUMMARY.md"), "- [A](a.md)\n").expect("written");
        fs::write(folder.join("src/a.md"), "# A\n\n{{#include ../../b.md}}\n").expect("written");
        fs::write(project.path().join("b.md"), "words\n").expect("written");
        let library = Library::at(&folder).expect("a book");
        let pages = library.pages().expect("read");
        assert_eq!((pages.len(), pages[0].path.as_str()), (1, "a.md"));
        assert_eq!(&*pages[0].chapter.source.at(0).file, "docs/src/a.md");
        assert_eq!(&*pages[0].chapter.source.at(2).file, "b.md");
        assert_eq!(library.record_path("a"), "docs/verified/a.json");
        assert!(!library.is_own() && !library.has_rules() && library.rules().is_ok());
        assert!(Library::at(&paths::root().join("book")).is_ok_and(|own| own.is_own()));
        assert_ne!(library.work(), Library::own().unwrap().work());
    }
}
