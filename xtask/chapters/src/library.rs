//! Reads and writes the files of a book: chapters, examples, redaction rules and recorded output.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use pulldown_cmark::{Event, Parser, Tag};

use super::chapter::block::{Action, Block, Chapter};
use super::chapter::dialect::PathStart;
use super::chapter::header::{Language, Making};
use super::chapter::page::Sort;
use super::chapter::source::{self, Source};
use super::limit::Limit;
use super::page_files::{self, PageFile};
use super::problem::{self, Problem};
use super::records::compare::{self, Drift};
use super::records::{ChapterRecord, FileRecord};
use super::runner::redact::Rules;
use super::settings::{self, Settings};
use super::{chapter, records};
use lab::paths::{self, Exit};
use lab::project::CHAPTER_HEADER;
use lab::surroundings::{self, Hint};

/// The locations of a book's sources and generated files.
#[derive(Debug)]
pub struct Library {
    /// The paths in messages are relative to this directory. So are those in chapters, except in a
    /// chapter of version 2 in a book of version 1.
    root: PathBuf,
    /// The book's directory, relative to `root`. It is empty or ends with a slash.
    folder: String,
    /// The folder for generated files: built pages, `provenance.json`, cache and logs.
    work: PathBuf,
    /// The repository. Outside git, the parent of the book's directory.
    limit: Limit,
    settings: Settings,
    /// Whether this is quorate's own book.
    is_own: bool,
    /// Whether commands find this book only with `--book`.
    needs_flag: bool,
    /// Whether the user trusts the book with nodes that run systemd.
    pub allows_systemd: bool,
    /// What the command line says in place of the headers.
    pub overrides: Overrides,
    /// The files, if the user has named pages instead of a book.
    loose: Option<Vec<PageFile>>,
}

/// The flags that go before the header of a chapter or a page.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Overrides {
    /// Fail at each finding, such as a failure before a pipe or a server that has ended
    #[arg(long, global = true)]
    strict: bool,
    /// Give a placeholder in the text this value; may be given several times
    #[arg(long, global = true, value_name = "PLACEHOLDER=TEXT", value_parser = assignment)]
    value: Vec<String>,
}

fn assignment(text: &str) -> Result<String, &'static str> {
    let is_valid = text.split_once('=').is_some_and(|(placeholder, _)| !placeholder.is_empty());
    if is_valid { Ok(text.to_owned()) } else { Err("write it like '<port>=8080'") }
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
        Library::at(&paths::root().join("book"))
    }

    /// Opens the book whose `book.toml` is in the current directory or above it.
    pub fn find() -> anyhow::Result<Library> {
        let here = std::env::current_dir().context("cannot read the current directory")?;
        let Some(folder) = here.ancestors().find(|folder| folder.join("book.toml").is_file())
        else {
            let text = "there is no book.toml in this directory or above it; name the book with \
                        --book DIR, or create one with `quorate-book new DIR`";
            return Err(Exit::error(Exit::ABSENT, text));
        };
        Ok(Library { needs_flag: false, ..Library::at(folder)? })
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
        let parts = full.parent().zip(full.file_name().and_then(|name| name.to_str()));
        let (parent, name) =
            parts.ok_or_else(|| absent("has no parent folder or no valid name"))?;
        let file = folder.join("book.toml");
        let repository = full.ancestors().find(|folder| folder.join(".git").exists());
        let limit = Limit(repository.unwrap_or(parent).to_owned());
        let text = match limit.read_text(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", file.display()))?,
        };
        let mut settings =
            settings::parse(&text, &file.to_string_lossy()).map_err(problem::error)?;
        if !full.join(&settings.src).join("SUMMARY.md").is_file() {
            return Err(absent(&format!("has no {}/SUMMARY.md", settings.src)));
        }
        if is_ordinary_book(&full, &settings, &limit) {
            settings.language = Language::Two;
            settings.has_marks = true;
            settings.defaults.insert("language".to_owned(), 2.into());
        }
        let root = match (&settings.root, settings.language) {
            (Some(root), _) => fs::canonicalize(full.join(root)).unwrap_or_default(),
            (None, Language::Two) => full.clone(),
            (None, Language::One) => parent.to_owned(),
        };
        let inner = full.strip_prefix(&root).ok().filter(|_| root.is_absolute());
        let inner = inner.ok_or_else(|| absent("is not below the `root` of its book.toml"))?;
        let surroundings = surroundings::get();
        let own =
            surroundings.toolkit.as_ref().and(fs::canonicalize(paths::root().join("book")).ok());
        let is_own = own.as_ref() == Some(&full);
        // Two books can be in folders of the same name, so the name gets a digest of the path.
        let digest = chapter::digest(&[full.display().to_string()]);
        let work =
            if is_own { "book".to_owned() } else { format!("books/{name}-{}", &digest[..8]) };
        Ok(Library {
            folder: inner.iter().map(|part| format!("{}/", part.to_string_lossy())).collect(),
            work: std::path::absolute(surroundings.cache.join(work))?,
            limit,
            allows_systemd: own.is_some_and(|own| full.starts_with(own)),
            needs_flag: !is_own,
            root,
            settings,
            is_own,
            overrides: Overrides::default(),
            loose: None,
        })
    }

    /// Opens these Markdown files and directories as pages. `book` is the flag that excludes them.
    pub fn of_pages(paths: &[PathBuf], book: Option<&Path>) -> anyhow::Result<Library> {
        if book.is_some() {
            return Err(Exit::error(Exit::USAGE, "name either pages or a --book, not both"));
        }
        let files = page_files::find(paths)?;
        let root = fs::canonicalize(".").context("cannot read the current directory")?;
        // Not the page itself is resolved, because a link must not choose its own limit.
        let first = std::path::absolute(paths.first().unwrap_or(&root))?;
        let is_elsewhere = !first.starts_with(&root) || first.iter().any(|part| part == "..");
        let home = first.ancestors().find(|it| it.is_dir()).filter(|_| is_elsewhere);
        let home = fs::canonicalize(home.unwrap_or(&root))?;
        let repository = home.ancestors().find(|folder| folder.join(".git").exists());
        let (src, folder, defaults) = Default::default();
        Ok(Library {
            limit: Limit(repository.unwrap_or(&home).to_owned()),
            work: std::path::absolute(surroundings::get().cache.join("pages"))?,
            settings: Settings {
                src,
                root: None,
                defaults,
                language: Language::Two,
                is_plain: false,
                has_marks: false,
            },
            is_own: false,
            needs_flag: false,
            allows_systemd: false,
            overrides: Overrides::default(),
            loose: Some(files),
            root,
            folder,
        })
    }

    /// False for pages, which have no records, no rules and no cache.
    pub fn is_book(&self) -> bool {
        self.loose.is_none()
    }

    /// Whether a finding fails this chapter.
    pub(crate) fn is_strict(&self, chapter: &Chapter) -> bool {
        self.overrides.strict || chapter.header.is_strict
    }

    /// The paths of the pages outside a book.
    pub(crate) fn page_files(&self) -> impl Iterator<Item = &str> {
        self.loose.iter().flatten().map(|file| file.path.as_str())
    }

    /// Lets a page lack its header, even if the user has named it.
    pub(crate) fn allow_no_header(&mut self) {
        self.loose.iter_mut().flatten().for_each(|file| file.is_named = false);
    }

    pub(crate) fn has_marks(&self) -> bool {
        self.settings.has_marks
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.settings.is_plain
    }

    /// The file that `SUMMARY.md` calls `page`.
    pub(crate) fn page_path(&self, page: &str) -> String {
        source::beside(&self.inside(&format!("{}/SUMMARY.md", self.settings.src)), page)
    }

    /// Lets GitHub Actions show an error at its line.
    pub(crate) fn annotate(&self, at: &problem::At, text: &str) {
        self.annotate_as("error", at, text);
    }

    /// Prints the findings of a run that fail nothing.
    pub(crate) fn warn(&self, warnings: &[Drift]) {
        for warning in warnings {
            self.annotate_as("warning", &warning.at, &warning.warning());
            eprint!("{}", warning.warning());
        }
    }

    fn annotate_as(&self, level: &str, at: &problem::At, text: &str) {
        if std::env::var_os("GITHUB_ACTIONS").is_some() {
            let file = self.limit.resolve(&self.root.join(&*at.file)).unwrap_or_default();
            let file = file.strip_prefix(&self.limit.0).unwrap_or(&file).to_string_lossy();
            eprintln!("{}", problem::annotation(level, &file, at.line, text));
        }
    }

    /// Whether this is the book of this repository.
    pub fn is_own(&self) -> bool {
        self.is_own
    }

    /// Inserts `--book FOLDER` into each command that a message suggests, if the command would not
    /// find this book otherwise.
    pub(crate) fn hint(&self, text: &str) -> String {
        if !self.needs_flag {
            return text.to_owned();
        }
        let folder = self.folder().display().to_string();
        let plain = |c: char| c.is_alphanumeric() || "/._-+@".contains(c);
        let folder = if folder.chars().all(plain) { folder } else { lab::quoted(&folder) };
        text.replace(&format!("{} ", Hint::Book), &format!("{} --book {folder} ", Hint::Book))
    }

    /// Formats a `Drift` for the terminal. Adds `--book` to the suggested command if needed.
    pub fn report(&self, drift: &Drift) -> String {
        Drift { next: self.hint(&drift.next), ..drift.clone() }.report()
    }

    /// The base folder for relative paths in chapters.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The book's own folder.
    pub fn folder(&self) -> PathBuf {
        self.root.join(&self.folder).components().collect()
    }

    /// The directory of the chapters.
    pub(crate) fn sources(&self) -> PathBuf {
        self.folder().join(&self.settings.src)
    }

    /// The folder for generated files: built pages, `provenance.json`, cache and logs.
    pub fn work(&self) -> &Path {
        &self.work
    }

    /// Converts a path in the book's folder to a path relative to [`Self::root`].
    pub(crate) fn inside(&self, path: &str) -> String {
        format!("{}{path}", self.folder)
    }

    /// The path of a chapter's record, the file that holds its recorded output.
    pub(crate) fn record_path(&self, chapter: &str) -> String {
        self.inside(&format!("verified/{chapter}.json"))
    }

    /// The directory that the book's files may not leave.
    pub fn limit(&self) -> &Limit {
        &self.limit
    }

    /// Whether a build may run the programs that `book.toml` names. The toolkit has always done so
    /// for a book of version 1.
    pub fn allows_plugins(&self) -> bool {
        surroundings::get().toolkit.is_some() && self.language() == Language::One
    }

    /// The directory with `.git`, if the project uses git.
    pub(crate) fn checkout(&self) -> Option<&Path> {
        self.root.ancestors().find(|folder| folder.join(".git").exists())
    }

    /// The commit that is checked out, if the project uses git.
    pub(crate) fn commit(&self) -> Option<String> {
        head(self.checkout()?)
    }

    /// Reads a text file. `path` is relative to [`Self::root`].
    pub fn read(&self, path: &str) -> io::Result<String> {
        self.limit.read_text(&self.root.join(path))
    }

    /// Writes `text` to the file at `path`, which is relative to [`Self::root`]. Does nothing if
    /// the file already has this content.
    pub fn write(&self, path: &str, text: &str) -> anyhow::Result<()> {
        if self.read(path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        let written = self.limit.write(&self.root.join(path), text.as_bytes());
        written.with_context(|| format!("cannot write {path}"))
    }

    /// All pages of the book in the order of `SUMMARY.md`. If pages are invalid, the error lists
    /// all their mistakes.
    pub fn pages(&self) -> anyhow::Result<Vec<Page>> {
        let (mut pages, problems) = match &self.loose {
            Some(files) => self.loose_pages(files),
            None => self.listed_pages()?,
        };
        for page in &mut pages {
            self.overrides.value.iter().for_each(|it| page.chapter.header.values.set(it));
        }
        problems.iter().for_each(|problem| self.annotate(&problem.at, &problem.to_string()));
        problem::refuse(&problems).map(|()| pages)
    }

    fn loose_pages(&self, files: &[PageFile]) -> (Vec<Page>, Vec<Problem>) {
        let (mut pages, mut problems) = (Vec::new(), Vec::new());
        for PageFile { path, is_named } in files {
            let one = |text: String| {
                vec![Problem::new(problem::At { file: path.as_str().into(), line: 1 }, text)]
            };
            let read = || {
                let bytes = self
                    .limit
                    .read(&self.root.join(path))
                    .map_err(|error| one(format!("cannot read the page: {error}")))?;
                // This finds the header in UTF-16 too.
                let text = String::from_utf8_lossy(&bytes).replace(['\0', '\u{fffd}'], "");
                let text = str::from_utf8(&bytes).unwrap_or(&text);
                let chapter = chapter::page::read(path, text, &|earlier| self.read(earlier))?;
                match chapter.header.making {
                    Making::Nothing if *is_named => Err(one(chapter::page::NO_HEADER.into())),
                    Making::Fresh if !records::is_text(&bytes) => {
                        Err(one("the page is not in UTF-8; save it in that encoding".into()))
                    }
                    _ => Ok(chapter),
                }
            };
            match read() {
                Ok(chapter) => {
                    problems.extend(self.check_files(&chapter));
                    pages.push(Page { path: path.clone(), chapter });
                }
                Err(more) => problems.extend(more),
            }
        }
        (pages, problems)
    }

    fn listed_pages(&self) -> anyhow::Result<(Vec<Page>, Vec<Problem>)> {
        let listing = self.inside(&format!("{}/SUMMARY.md", self.settings.src));
        let summary = self.read(&listing).with_context(|| format!("cannot read {listing}"))?;
        let mut pages = Vec::new();
        let mut problems = Vec::new();
        for path in linked(summary.trim_start_matches('\u{feff}')) {
            match self.load(&self.page_path(&path), &path) {
                Ok(chapter) => pages.push(Page { path, chapter }),
                Err(more) => problems.extend(more),
            }
        }
        let chapters: Vec<Chapter> = pages.iter().map(|page| page.chapter.clone()).collect();
        problems.extend(chapter::duplicate_ids(&chapters));
        let mut names = BTreeMap::new();
        for page in &pages {
            if let Some(other) = names.insert(&page.chapter.name, page)
                && [page, other].iter().any(|it| !it.chapter.blocks.is_empty())
            {
                let record = self.record_path(&page.chapter.name);
                let text = format!(
                    "{} and {} would share the record {record}; rename one of them",
                    other.path, page.path
                );
                problems.push(Problem::new(page.chapter.source.at(0), text));
            }
        }
        Ok((pages, problems))
    }

    /// Reports the chapters below `src` that the book does not use, because nothing would test
    /// them. In a book of version 1, only warns.
    pub(crate) fn check_listed(&self, pages: &[Page]) -> anyhow::Result<()> {
        let src = self.limit.resolve(&self.sources()).context("cannot read the chapters")?;
        let mut used = Vec::new();
        for Page { path, chapter } in pages {
            let starts = chapter.source.origins.iter().filter(|at| at.line == 1);
            used.extend(starts.map(|at| self.root.join(&*at.file)));
            used.extend(file_blocks(chapter).map(|(_, path)| self.input(chapter, path)));
            let text = self.limit.read_text(&src.join(path)).unwrap_or_default();
            used.extend(
                source::directives(&text).map(|(_, to)| src.join(source::beside(path, to))),
            );
            used.push(src.join(path));
        }
        let used: Vec<_> = used.iter().filter_map(|file| fs::canonicalize(file).ok()).collect();
        let is_unlisted = |file: &PathBuf| {
            let has_header = |text: String| {
                text.trim_start_matches('\u{feff}').starts_with(CHAPTER_HEADER)
                    && !self.is_page(&text)
            };
            file.extension().is_some_and(|extension| extension == "md")
                && fs::canonicalize(file).is_ok_and(|file| !used.contains(&file))
                && self.limit.read_text(file).is_ok_and(has_header)
        };
        let folders = crate::live::folders(std::slice::from_ref(&src));
        let entries = folders.iter().flat_map(fs::read_dir).flatten().flatten();
        let mut problems = Vec::new();
        for file in entries.map(|entry| entry.path()).filter(is_unlisted) {
            let (page, folder) =
                (file.strip_prefix(&src)?.display(), self.inside(&self.settings.src));
            let at = problem::At { file: format!("{folder}/{page}").into(), line: 1 };
            let text = format!(
                "the file has a header but is not in {folder}/SUMMARY.md; add `- [Title]({page})`"
            );
            problems.push(Problem::new(at, text));
        }
        if self.language() == Language::Two {
            return problem::refuse(&problems);
        }
        for problem in problems {
            eprintln!("warning: {problem}");
        }
        Ok(())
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

    /// Loads the steps of an example: the book's page of the same name, or else the README in its
    /// folder.
    pub fn example(&self, name: &str) -> anyhow::Result<Page> {
        let (file, path) = if self.teaches(name) {
            let page = format!("{name}.md");
            (self.page_path(&page), page)
        } else {
            let readme = format!("examples/{name}/README.md");
            (readme.clone(), readme)
        };
        let chapter = self.load(&file, &path).map_err(problem::error)?;
        Ok(Page { path, chapter })
    }

    /// Whether the book has a page for this example.
    fn teaches(&self, example: &str) -> bool {
        self.sources().join(format!("{example}.md")).is_file()
    }

    /// The names of the examples that have no page in the book. Only quorate's book has examples.
    fn further_examples(&self) -> anyhow::Result<Vec<String>> {
        let mut names = if self.is_own { self.examples()? } else { Vec::new() };
        names.retain(|name| !self.teaches(name));
        Ok(names)
    }

    /// All pages of the book, and then the examples that it has no page for.
    pub fn pages_and_examples(&self) -> anyhow::Result<Vec<Page>> {
        self.pages_with(&self.further_examples()?)
    }

    /// All pages of the book, and then the examples outside it that have one of these names.
    pub fn pages_with(&self, names: &[String]) -> anyhow::Result<Vec<Page>> {
        let mut pages = self.pages()?;
        for name in self.further_examples()? {
            if names.contains(&name) {
                pages.push(self.example(&name)?);
            }
        }
        Ok(pages)
    }

    /// Reads the chapter in the file `path`, which `SUMMARY.md` calls `page`.
    fn load(&self, path: &str, page: &str) -> Result<Chapter, Vec<Problem>> {
        if let Ok(text) = self.read(path)
            && self.is_page(&text)
        {
            let chapter = chapter::page::read(path, &text, &|other| self.read(other))?;
            let problems = self.check_files(&chapter);
            let chapter = Chapter { name: name_of(page, path), ..chapter };
            return if problems.is_empty() { Ok(chapter) } else { Err(problems) };
        }

        let source = match source::load(path, &|path| self.read(path)) {
            Ok(source) => source,
            Err(problem) => self.ordinary_page(path).ok_or_else(|| vec![problem])?,
        };
        let name = name_of(page, &source.at(0).file);
        if self.is_own && !source.lines[0].contains(CHAPTER_HEADER) {
            // Each command in quorate's book must run. The rules of version 1 demand that.
            chapter::chapter(&name, source.clone(), &toml::Table::new())?;
        }
        let chapter = chapter::chapter(&name, source, &self.settings.defaults)?;
        let problems = self.check_files(&chapter);
        if problems.is_empty() { Ok(chapter) } else { Err(problems) }
    }

    /// Whether a file of the book is a page with marks, and not a chapter.
    fn is_page(&self, text: &str) -> bool {
        if self.is_own || self.language() == Language::One {
            return false;
        }
        match Sort::of(text) {
            Sort::Page => true,
            Sort::Chapter => false,
            Sort::Ordinary | Sort::Either => self.settings.has_marks && !text.is_empty(),
        }
    }

    /// Stands for a page of a book of version 2 that has no header, and that only mdBook can read.
    /// It may be empty, or include a part of a file.
    fn ordinary_page(&self, path: &str) -> Option<Source> {
        let is_allowed = self.settings.language == Language::Two && !self.is_own;
        let text = self.read(path).ok().filter(|_| is_allowed)?;
        let first = text.lines().next().unwrap_or_default();
        let may_have_header = text.contains(CHAPTER_HEADER) || first.contains(".md}}");
        source::load(path, &|_| Ok("\n".to_owned())).ok().filter(|_| !may_have_header)
    }

    /// Reports the files of a chapter that lie outside the repository, or that a page cannot show.
    fn check_files(&self, chapter: &Chapter) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut check = |at: &problem::At, name: &str, file: &Path| {
            if let Err(why) = self.limit.resolve(file)
                && why.kind() == io::ErrorKind::Other
            {
                problems.push(Problem::new(at.clone(), format!("{name} {why}")));
            }
        };
        for path in chapter
            .header
            .machines
            .iter()
            .flat_map(|it| it.package_files.iter().chain(&it.programs))
        {
            check(&chapter.source.at(0), path, &self.input(chapter, path));
        }
        let mut binary = Vec::new();
        for (block, path) in file_blocks(chapter) {
            let file = self.input(chapter, path);
            check(&block.at, path, &file);
            if !block.hide && self.limit.read(&file).is_ok_and(|bytes| !records::is_text(&bytes)) {
                let text = format!("{path} is not text in UTF-8; to copy it unseen, add `hide`");
                binary.push(Problem::new(block.at.clone(), text));
            }
        }
        [problems, binary].concat()
    }

    /// The file that a chapter means by `path`.
    pub(crate) fn input(&self, chapter: &Chapter, path: &str) -> PathBuf {
        match chapter.header.dialect.paths {
            PathStart::Page => self.root.join(&*chapter.source.at(0).file).with_file_name(path),
            PathStart::Book if self.settings.root.is_none() => self.folder().join(path),
            PathStart::Book | PathStart::Project => self.root.join(path),
        }
    }

    /// Reads the file that a chapter means by `path`.
    pub(crate) fn read_input(&self, chapter: &Chapter, path: &str) -> io::Result<Vec<u8>> {
        self.limit.read(&self.input(chapter, path))
    }

    /// The digest of each file in the key `programs`.
    pub(crate) fn programs(&self, chapter: &Chapter) -> BTreeMap<String, String> {
        let paths = chapter.header.machines.iter().flat_map(|machines| &machines.programs);
        let digest = |path: &str| chapter::sum(&self.read_input(chapter, path).unwrap_or_default());
        paths.map(|path| (path.clone(), digest(path))).collect()
    }

    /// The rules that replace values in the output of a chapter of this version.
    pub(crate) fn rules(&self, language: Language) -> anyhow::Result<Rules> {
        let path = self.inside("redactions.toml");
        Rules::of_book(self.rules_text()?.as_deref(), language)
            .map_err(|why| Exit::error(Exit::FAILED, format!("{path}: {why}")))
    }

    /// The text of the book's own rules, if it has any.
    pub(crate) fn rules_text(&self) -> anyhow::Result<Option<String>> {
        let path = self.inside("redactions.toml");
        match self.read(&path) {
            _ if !self.is_book() => Ok(None),
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
        }
    }

    /// The version of the chapters that name none.
    pub(crate) fn language(&self) -> Language {
        self.settings.language
    }

    /// The keys of a header that `book.toml` sets.
    #[cfg(test)]
    pub(crate) fn defaults(&self) -> &toml::Table {
        &self.settings.defaults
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

    /// The ways in which a record no longer fits its chapter, its files or the rules.
    pub(crate) fn stale(&self, chapter: &Chapter, record: &ChapterRecord) -> Vec<Drift> {
        if !chapter.header.dialect.is_recorded {
            return Vec::new();
        }
        let mut drifts = compare::records(chapter, record, &self.files(chapter));
        if drifts.is_empty() {
            drifts = crate::plain::drifts(self, chapter, record);
        }
        // Wrong rules are reported before a chapter runs.
        if let Ok(rules) = self.rules(chapter.header.language) {
            drifts.extend(compare::secrets(chapter, record, &rules));
        }
        drifts
    }

    /// The current texts of all files that a chapter shows or uploads. Missing files are skipped.
    pub fn files(&self, chapter: &Chapter) -> Files {
        let is_shown = |path: &String| {
            !chapter.header.dialect.shows_real_values
                || file_blocks(chapter).any(|(block, other)| other == path && !block.hide)
        };
        let file = |(_, path): (&Block, &String)| {
            let bytes = self.read_input(chapter, path).ok()?;
            Some((path.clone(), FileRecord::of_bytes(&bytes, is_shown(path))))
        };
        file_blocks(chapter).filter_map(file).collect()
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
    pub(crate) fn orphans(&self, pages: &[Page]) -> anyhow::Result<Vec<String>> {
        let mut used = self.further_examples()?;
        used.extend(pages.iter().map(|page| page.chapter.name.clone()));
        let mut names = self.recorded();
        names.retain(|name| !used.contains(name));
        Ok(names)
    }
}

/// Whether this is an mdBook without chapters. It names no version, but is no book of version 1.
fn is_ordinary_book(folder: &Path, settings: &Settings, limit: &Limit) -> bool {
    if settings.defaults.contains_key("language")
        || folder.join("verified").exists()
        || !folder.join("book.toml").exists()
    {
        return false;
    }

    // Only the toolkit runs version 1, so for it a book must show that it has pages.
    let mut is_ordinary = surroundings::get().toolkit.is_none();
    let read = |path: &str| limit.read_text(&folder.join(&settings.src).join(path));
    for page in linked(&read("SUMMARY.md").unwrap_or_default()) {
        let text = source::load(&page, &read).map(|source| source.text()).unwrap_or_default();
        let names_version = text.lines().next().is_some_and(|line| line.contains("language"));
        match Sort::of(&text) {
            Sort::Chapter => return false,
            Sort::Either if names_version => return false,
            Sort::Page => is_ordinary = true,
            Sort::Either | Sort::Ordinary => {}
        }
    }
    is_ordinary
}

/// The blocks that show or copy a file, each with its path.
pub(crate) fn file_blocks(chapter: &Chapter) -> impl Iterator<Item = (&Block, &String)> {
    chapter.blocks.iter().filter_map(|block| match &block.action {
        Action::File(shown) if !chapter.header.dialect.has_inline_files => {
            Some((block, &shown.path))
        }
        _ => None,
    })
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
/// `first` is the path of the file that holds the page's first line.
fn name_of(page: &str, first: &str) -> String {
    let example = first.strip_prefix("examples/").and_then(|rest| rest.strip_suffix("/README.md"));
    example
        .map_or_else(|| page.strip_suffix(".md").unwrap_or(page).replace('/', "-"), str::to_owned)
}

/// Returns the paths of the pages listed in `SUMMARY.md`, in order.
fn linked(summary: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for link in links(summary) {
        let path = link.strip_prefix("./").unwrap_or(&link).to_owned();
        if path.ends_with(".md") && !pages.contains(&path) {
            pages.push(path);
        }
    }
    pages
}

/// The targets of all links in a Markdown text.
pub(crate) fn links(text: &str) -> Vec<String> {
    let target = |event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => Some(dest_url.into_string()),
        _ => None,
    };
    Parser::new(text).filter_map(target).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_that_starts_with_an_example_has_its_name() {
        assert_eq!(name_of("examples/a.md", "examples/etcd1/README.md"), "etcd1");
        assert_eq!(name_of("backup.md", "book/src/backup.md"), "backup");
        assert_eq!(name_of("a/intro.md", "guide/src/a/intro.md"), "a-intro");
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
        assert!(!library.is_own() && library.rules(Language::One).is_ok());
        assert!(Library::at(&paths::root().join("book")).is_ok_and(|own| own.is_own()));
        assert_ne!(library.work(), Library::own().unwrap().work());
    }

    /// A book in `book` with this `book.toml` and the page `a.md`.
    fn book(settings: &str, page: &str) -> (tempfile::TempDir, Library) {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("repo/book");
        fs::create_dir_all(folder.join("src")).unwrap();
        fs::write(folder.join("book.toml"), format!("[preprocessor.quorate]\n{settings}")).unwrap();
        fs::write(folder.join("src/SUMMARY.md"), "- [A](a.md)\n").unwrap();
        fs::write(folder.join("src/a.md"), page).unwrap();
        (parent, Library::at(&folder).unwrap())
    }

    #[test]
    fn version_1_has_the_same_guards() {
        let page = "<!-- quorate: nodes = 1 -->\n```text {file=secret}\n```\n";
        let (parent, library) = book("root = '../..'", page);
        fs::write(parent.path().join("secret"), "").unwrap();
        assert!(library.pages().unwrap_err().to_string().contains("secret leads out of"));
        let (_parent, library) = book("", "<!-- quorate: os = 'debian' -->\n");
        let chapter = &library.pages().unwrap()[0].chapter;
        let refusal = crate::runner::requirements::check_allowed(&library, chapter).unwrap_err();
        assert!(refusal.to_string().contains("--allow-systemd"));
    }

    #[test]
    fn page_without_a_header_is_strict_only_in_the_own_book() {
        let (_parent, library) = book("language = 2", "```js {1,3}\n```\n```console\n$ ls\n```\n");
        assert!(library.pages().unwrap()[0].chapter.blocks.is_empty());
        let problems = Library { is_own: true, ..library }.pages().unwrap_err().to_string();
        assert!(problems.contains("a.md:3: a console block needs"), "{problems}");
    }

    #[test]
    fn chapter_that_the_summary_lacks_is_reported() {
        let (_parent, library) = book("language = 2", "{{#include b.md}}\n");
        let check = |name: &str| {
            library.write(name, "<!-- quorate: nodes = 1 -->\n").unwrap();
            library.check_listed(&library.pages().unwrap()).map_err(|error| error.to_string())
        };
        assert_eq!(check("src/b.md"), Ok(()));
        let expected = "src/c.md:1: the file has a header but is not in src/SUMMARY.md; add \
                        `- [Title](c.md)`";
        assert_eq!(check("src/c.md"), Err(expected.to_owned()));
    }
}
