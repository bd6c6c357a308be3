//! The files of a book, or of pages outside a book. A [`Project`] knows where they are. Each module
//! here reads one sort of them.

pub(crate) mod checked;
pub(crate) mod directory;
pub mod documents;
pub mod examples;
pub mod git;
pub(crate) mod host_files;
pub(crate) mod inputs;
pub mod limit;
pub(crate) mod page_files;
pub(crate) mod provenance;
pub(crate) mod records;

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;

pub use self::documents::Page;
use self::limit::Limit;
use self::page_files::PageFile;
use crate::document::settings::{self, Settings};
use crate::document::{self, Chapter, problem, source};
use lab::paths::{self, Exit};
use lab::surroundings::{self, Hint};

/// The locations of a book's sources and generated files.
#[derive(Debug)]
pub struct Project {
    /// The paths in messages are relative to this directory.
    root: PathBuf,
    /// The book's directory, relative to `root`. It is empty or ends with a slash.
    folder: String,
    /// The folder for generated files: built pages, `provenance.json`, cache and logs.
    work: PathBuf,
    /// The repository. Outside git, the parent of the book's directory.
    limit: Limit,
    pub(crate) settings: Settings,
    /// Whether this is quorate's own book.
    is_own: bool,
    /// Whether commands find this book only with `--book`.
    needs_flag: bool,
    /// Whether the book has the next two rights without any flag.
    is_trusted: bool,
    /// Whether the user trusts the book with nodes that run systemd.
    pub allows_systemd: bool,
    /// Whether the user trusts the book with nodes that may change their own network.
    pub allows_net_admin: bool,
    /// What the command line says in place of the headers.
    pub overrides: Overrides,
    /// The files, if the user has named pages instead of a book.
    loose: Option<Vec<PageFile>>,
}

/// The flags that go before the header of a chapter or a page.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Overrides {
    /// Count masked failures as errors even if the header has `lenient = true`. Examples are a
    /// command that fails before a pipe, and a server that has crashed
    #[arg(long, global = true)]
    strict: bool,
    /// Replace a placeholder in the commands with this text; may be given several times
    #[arg(long, global = true, value_name = "PLACEHOLDER=TEXT", value_parser = assignment)]
    value: Vec<String>,
}

impl Overrides {
    /// Whether a masked failure fails this chapter.
    pub(crate) fn is_strict(&self, chapter: &Chapter) -> bool {
        self.strict || chapter.header.is_strict
    }
}

/// A text as one word of a command for the user, with quotes only if it needs them.
pub(crate) fn as_word(text: &str) -> String {
    shlex::try_quote(text).unwrap_or_default().into_owned()
}

fn assignment(text: &str) -> Result<String, &'static str> {
    let is_valid = text.split_once('=').is_some_and(|(placeholder, _)| !placeholder.is_empty());
    if is_valid { Ok(text.to_owned()) } else { Err("write it like '<port>=8080'") }
}

impl Project {
    /// The book of this repository.
    pub fn own() -> anyhow::Result<Project> {
        Project::at(&paths::root().join("book"))
    }

    /// Opens the book whose `book.toml` is in the current directory or above it.
    pub fn find() -> anyhow::Result<Project> {
        let here = std::env::current_dir().context("cannot read the current directory")?;
        let Some(folder) = here.ancestors().find(|folder| folder.join("book.toml").is_file())
        else {
            let text = "there is no book.toml in this directory or above it; name the book with \
                        --book DIR, or create one with `quorate-book new DIR`";
            return Err(Exit::error(Exit::ABSENT, text));
        };
        Ok(Project { needs_flag: false, ..Project::at(folder)? })
    }

    /// Opens the book in `folder`, which must contain `src/SUMMARY.md`.
    pub fn at(folder: &Path) -> anyhow::Result<Project> {
        Project::with_settings(folder, None)
    }

    /// Like [`Project::at`]. `settings` stands for the text of `book.toml`.
    pub(crate) fn with_settings(folder: &Path, settings: Option<&str>) -> anyhow::Result<Project> {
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
        let settings = settings::parse(settings.unwrap_or(&text), &file.to_string_lossy())
            .map_err(problem::error)?;
        if !full.join(&settings.src).join("SUMMARY.md").is_file() {
            return Err(absent(&format!("has no {}/SUMMARY.md", settings.src)));
        }
        let root = match &settings.root {
            Some(root) => fs::canonicalize(full.join(root)).unwrap_or_default(),
            None => full.clone(),
        };
        let inner = full.strip_prefix(&root).ok().filter(|_| root.is_absolute());
        let inner = inner.ok_or_else(|| absent("is not below the `root` of its book.toml"))?;
        let surroundings = surroundings::get();
        let own =
            surroundings.toolkit.as_ref().and(fs::canonicalize(paths::root().join("book")).ok());
        let is_own = own.as_ref() == Some(&full);
        let is_trusted = own.is_some_and(|own| full.starts_with(own));
        // Two books can be in folders of the same name, so the name gets a digest of the path.
        let digest = document::digest(&[full.display().to_string()]);
        let work =
            if is_own { "book".to_owned() } else { format!("books/{name}-{}", &digest[..8]) };
        Ok(Project {
            folder: inner.iter().map(|part| format!("{}/", part.to_string_lossy())).collect(),
            work: std::path::absolute(surroundings.cache.join(work))?,
            limit,
            is_trusted,
            allows_systemd: is_trusted,
            allows_net_admin: is_trusted,
            needs_flag: !is_own,
            root,
            settings,
            is_own,
            overrides: Overrides::default(),
            loose: None,
        })
    }

    /// Opens the Markdown files that were found at these paths.
    pub(crate) fn of_pages(paths: &[PathBuf], files: Vec<PageFile>) -> anyhow::Result<Project> {
        let root = fs::canonicalize(".").context("cannot read the current directory")?;
        // Not the page itself is resolved, because a link must not choose its own limit.
        let first = std::path::absolute(paths.first().unwrap_or(&root))?;
        let is_elsewhere = !first.starts_with(&root) || first.iter().any(|part| part == "..");
        let home = first.ancestors().find(|it| it.is_dir()).filter(|_| is_elsewhere);
        let home = fs::canonicalize(home.unwrap_or(&root))?;
        let repository = home.ancestors().find(|folder| folder.join(".git").exists());

        Ok(Project {
            limit: Limit(repository.unwrap_or(&home).to_owned()),
            work: std::path::absolute(surroundings::get().cache.join("pages"))?,
            settings: Settings::default(),
            is_own: false,
            needs_flag: false,
            is_trusted: false,
            allows_systemd: false,
            allows_net_admin: false,
            overrides: Overrides::default(),
            loose: Some(files),
            root,
            folder: String::new(),
        })
    }

    /// False for pages that the command line names, which have no records and no cache.
    pub fn is_book(&self) -> bool {
        self.loose.is_none()
    }

    /// The paths of the pages outside a book.
    pub(crate) fn page_files(&self) -> impl Iterator<Item = &str> {
        self.loose.iter().flatten().map(|file| file.path.as_str())
    }

    /// Lets a page lack its header, even if the user has named it.
    pub(crate) fn allow_no_header(&mut self) {
        self.loose.iter_mut().flatten().for_each(|file| file.is_named = false);
    }

    /// The file that `SUMMARY.md` calls `page`.
    pub(crate) fn page_path(&self, page: &str) -> String {
        source::beside(&self.inside(&format!("{}/SUMMARY.md", self.settings.src)), page)
    }

    /// Whether this is the book of this repository.
    pub fn is_own(&self) -> bool {
        self.is_own
    }

    /// Inserts `--book FOLDER` into each command that a message suggests, if the command would not
    /// find this book otherwise. `accept` also gets the rights that the user has given to this run.
    pub(crate) fn hint(&self, text: &str) -> String {
        let mut accept = Hint::Accept.to_string();
        if self.allows_systemd && !self.is_trusted {
            accept.push_str(" --allow-systemd");
        }
        if self.allows_net_admin && !self.is_trusted {
            accept.push_str(" --allow-net-admin");
        }
        let text = text.replace(&Hint::Accept.to_string(), &accept);
        if !self.needs_flag {
            return text;
        }
        let folder = as_word(&self.folder().to_string_lossy());
        text.replace(&format!("{} ", Hint::Book), &format!("{} --book {folder} ", Hint::Book))
    }

    /// The base folder for the paths in messages.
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

    /// The folder where the nodes' logs are saved if the chapter `name` fails.
    pub(crate) fn logs(&self, name: &str) -> PathBuf {
        let mut folder = name.replace('/', "-");
        if !self.is_book() {
            // The pages of all projects share one cache, and many are called README.md.
            let sum = document::digest(&[self.root().join(name).display().to_string()]);
            folder = format!("{folder}-{}", &sum[..8]);
        }
        self.work().join("failed").join(folder)
    }

    /// The directory that the book's files may not leave.
    pub fn limit(&self) -> &Limit {
        &self.limit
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

        // Some editors need the byte order mark that the file had.
        let file = self.root.join(path);
        let old = self.limit.read(&file).unwrap_or_default();
        let mark = if encoding_rs::Encoding::for_bom(&old).is_some() { "\u{feff}" } else { "" };
        let written = self.limit.write(&file, [mark, text].concat().as_bytes());
        written.with_context(|| format!("cannot write {path}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_is_no_text_but_stays_in_its_file() {
        let parent = tempfile::tempdir().unwrap();
        let summary = parent.path().join("book/src/SUMMARY.md");
        std::fs::create_dir_all(parent.path().join("book/src")).unwrap();
        for bytes in [&b"\xef\xbb\xbfa"[..], b"\xff\xfea\0"] {
            std::fs::write(&summary, bytes).unwrap();
            let project = Project::at(&parent.path().join("book")).unwrap();
            let path = project.page_path("SUMMARY.md");
            assert_eq!(project.read(&path).unwrap(), "a");

            project.write(&path, "b").unwrap();
            assert_eq!(std::fs::read_to_string(&summary).unwrap(), "\u{feff}b");
        }
    }

    #[test]
    fn suggested_accept_has_the_rights_of_this_run() {
        let mut project = Project::of_pages(&[], Vec::new()).unwrap();
        let advice = format!("{} p.md", Hint::Accept);
        assert_eq!(project.hint(&advice), advice);

        project.allows_systemd = true;
        project.allows_net_admin = true;
        assert!(project.hint(&advice).ends_with("accept --allow-systemd --allow-net-admin p.md"));
    }
}
