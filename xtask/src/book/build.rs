//! Implements `book build`, `book serve` and `book preprocess`.
//!
//! The xtask binary contains mdBook only if it was built with the cargo feature `book`. Otherwise,
//! xtask runs cargo to build a copy of itself with that feature.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::checks::{browser, links, shown};
use super::library::Library;
use super::progress::Progress;
use super::provenance;
use crate::paths::{self, Exit};

/// The options of `cargo xtask book build`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Build {
    /// Fail if there are uncommitted changes, or if the book has not passed `book verify` on this
    /// commit
    #[arg(long)]
    require_provenance: bool,
    /// Write the pages to this directory [default: target/book/html]. With --book, the default is a
    /// directory under target/books
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Check the layout and content of every page in Chromium
    ///
    /// Each page is opened at phone and desktop size, in the light and the dark theme. The check
    /// fails if a page is too wide, writes to the browser console, loads external resources or does
    /// not show its recorded output.
    #[arg(long)]
    browser: bool,
    /// Take four screenshots of each page and save them in this directory; implies --browser
    #[arg(long, value_name = "DIR")]
    pictures: Option<PathBuf>,
    /// Also run `mdbook build` directly, and check that it produces the same files
    #[arg(long)]
    plain: bool,
}

impl Build {
    /// The folder for the built pages.
    pub(crate) fn folder(&self, library: &Library) -> anyhow::Result<PathBuf> {
        let folder = self.out.clone().unwrap_or_else(|| library.work().join("html"));
        Ok(std::path::absolute(folder)?)
    }
}

/// Builds the pages and checks them.
pub(crate) fn run(library: &Library, args: &Build) -> anyhow::Result<ExitCode> {
    let stamp = provenance::current(library);
    if args.require_provenance {
        let changed = provenance::dirty(library);
        if let Some(why) = provenance::lacking(stamp.as_ref(), changed) {
            return Err(Exit::error(Exit::FAILED, library.hint(&why)));
        }
    }
    let out = args.folder(library)?;
    // The build deletes the contents of `out`, so reject a folder that may hold the user's files.
    // Skip this check for the default folder, because only xtask writes there. The check could
    // wrongly reject the default folder if an interrupted build has left files in it.
    if out != library.work().join("html") && !replaceable(&out) {
        let text = format!(
            "{} contains files other than built pages, and the build would delete them. Choose a \
             new directory with --out",
            out.display()
        );
        return Err(Exit::error(Exit::CONFLICT, text));
    }
    if !cfg!(feature = "book") {
        return again(library, args);
    }
    let progress = Progress::begin("building the pages from the records", 0);
    html(library, &out)?;
    drop(progress);
    let mut wrong = if args.plain { plain(library, &out)? } else { Vec::new() };
    if stamp.is_some() {
        fs::copy(library.work().join(provenance::FILE), out.join(provenance::FILE))?;
    }
    wrong.extend(check(&out)?);
    wrong.extend(unlike_record(library, &out)?);
    if args.browser || args.pictures.is_some() {
        wrong.extend(browser::check(library, &out, args.pictures.as_deref())?);
    }
    if !wrong.is_empty() {
        return Err(Exit::error(Exit::FAILED, wrong.join("\n       ")));
    }
    println!("built   {}", out.join("index.html").display());
    Ok(ExitCode::SUCCESS)
}

/// Whether mdBook may safely empty this folder before it builds. That is safe if the folder is
/// already empty, or if it contains an earlier build and no `.git`.
fn replaceable(out: &Path) -> bool {
    let empty = fs::read_dir(out).map_or(true, |mut entries| entries.next().is_none());
    let has = |name: &str| out.join(name).exists();
    empty || (has(".nojekyll") && has("toc.html") && !has(".git"))
}

/// Compiles xtask with the feature `book`, which includes mdBook.
///
/// # Errors
/// Fails if cargo is missing or exits with an error.
pub(crate) fn build_toolkit() -> anyhow::Result<()> {
    // Pass `--workspace`, as xtask does in its other builds. The dependencies then get the same
    // features, so cargo does not have to compile them again.
    let mut cargo = paths::cargo();
    cargo.args(["build", "--quiet", "--workspace", "--bin", "xtask", "--features", "xtask/book"]);
    cargo.env("CARGO_TARGET_DIR", paths::target()).current_dir(paths::root());
    let progress =
        Progress::begin("building the toolkit with mdBook; the first time takes some minutes", 0);
    let built = cargo.status()?.success();
    drop(progress);
    if !built {
        return Err(Exit::error(Exit::FAILED, "the toolkit does not build with mdBook"));
    }
    Ok(())
}

/// Compiles xtask with the feature `book`, which includes mdBook. Then runs `book build` with the
/// new binary.
fn again(library: &Library, args: &Build) -> anyhow::Result<ExitCode> {
    build_toolkit()?;
    let mut command = std::process::Command::new(paths::target().join("debug/xtask"));
    command.current_dir(paths::root()).arg("book");
    command.arg("--book").arg(library.folder()).arg("build");
    if args.require_provenance {
        command.arg("--require-provenance");
    }
    if args.browser {
        command.arg("--browser");
    }
    if args.plain {
        command.arg("--plain");
    }
    if let Some(folder) = &args.pictures {
        command.arg("--pictures").arg(std::path::absolute(folder)?);
    }
    let status = command.arg("--out").arg(args.folder(library)?).status()?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(Exit::FAILED)))
}

/// Compares each block on the built pages with its recorded output, and lists the differences.
fn unlike_record(library: &Library, out: &Path) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    let pages = library.pages()?;
    let progress = Progress::begin("comparing the pages with the records", pages.len());
    for page in pages {
        progress.step();
        let name = page.html();
        let html = fs::read_to_string(out.join(&name))?;
        let record = library.record(&page.chapter.name)?;
        let files = library.files(&page.chapter);
        let found = shown::differing(&page.chapter, &record, &files, &html);
        wrong.extend(found.into_iter().map(|one| format!("{name}: {one}")));
    }
    Ok(wrong)
}

/// Searches the built pages for dead links and for content that loads from other machines.
fn check(out: &Path) -> anyhow::Result<Vec<String>> {
    let files = files(out)?;
    let mut pages = BTreeMap::new();
    for name in &files {
        // Skip `404.html`, because its links are absolute. They have to be absolute, since a server
        // shows this page at any unknown URL.
        let kinds = [".html", ".css"];
        if kinds.iter().any(|kind| name.ends_with(kind)) && name != "404.html" {
            pages.insert(name.clone(), fs::read_to_string(out.join(name))?);
        }
    }
    Ok(links::check(&pages, &files))
}

/// The paths of all files below a folder.
fn files(out: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    let mut folders = vec![out.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else {
                files.insert(path.strip_prefix(out)?.to_string_lossy().replace('\\', "/"));
            }
        }
    }
    Ok(files)
}

/// Finds files that differ between two folders or are missing in one of them.
#[cfg(any(test, feature = "book"))]
fn unlike(one: &Path, other: &Path) -> anyhow::Result<Vec<String>> {
    let all: BTreeSet<String> = files(one)?.into_iter().chain(files(other)?).collect();
    let differs = |name: &&String| fs::read(one.join(name)).ok() != fs::read(other.join(name)).ok();
    Ok(all.iter().filter(differs).cloned().collect())
}

#[cfg(not(feature = "book"))]
fn html(_library: &Library, _out: &Path) -> anyhow::Result<()> {
    anyhow::bail!("this program was built without mdBook")
}

#[cfg(feature = "book")]
fn html(library: &Library, out: &Path) -> anyhow::Result<()> {
    use mdbook_driver::MDBook;
    let texts = super::pages::render_all(library)?;
    let mut book = MDBook::load(library.folder())?;
    book.config.build.build_dir = out.to_owned();
    book.with_preprocessor(with_mdbook::Recorded { texts });
    book.build()
}

#[cfg(not(feature = "book"))]
fn plain(_library: &Library, _out: &Path) -> anyhow::Result<Vec<String>> {
    anyhow::bail!("this program was built without mdBook")
}

/// Checks that a plain `mdbook build` gives the same pages, and reports the files that differ. The
/// plain build uses the preprocessor command from book.toml.
#[cfg(feature = "book")]
fn plain(library: &Library, out: &Path) -> anyhow::Result<Vec<String>> {
    use mdbook_driver::MDBook;
    let _progress = Progress::begin("building the pages with plain mdbook", 0);
    let folder = tempfile::tempdir()?;
    let mut book = MDBook::load(library.folder())?;
    book.config.build.build_dir = folder.path().to_owned();
    book.build()?;
    let (ours, unlike) = (files(out)?.len(), unlike(folder.path(), out)?);
    println!(
        "plain   {ours} files, {} of them differ from the output of plain mdbook",
        unlike.len()
    );
    let message = |name: String| format!("{name}: differs from the output of plain mdbook");
    Ok(unlike.into_iter().map(message).collect())
}

/// Implements mdBook's preprocessor protocol, so that the standalone `mdbook` program builds the
/// same pages as `book build`.
pub(crate) fn preprocess(supports: Option<&str>) -> anyhow::Result<ExitCode> {
    if let Some(renderer) = supports {
        return Ok(if renderer == "html" { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }
    protocol()?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(not(feature = "book"))]
fn protocol() -> anyhow::Result<()> {
    anyhow::bail!(
        "this command needs mdBook; run: cargo run --package xtask --features book -- book \
         preprocess"
    )
}

#[cfg(feature = "book")]
fn protocol() -> anyhow::Result<()> {
    use mdbook_preprocessor::Preprocessor as _;
    let (context, book) = mdbook_preprocessor::parse_input(std::io::stdin())?;
    // Get the book's folder from mdBook. Do not guess it: the folder can have any name, and mdBook
    // can run in any directory.
    let library = Library::at(&context.root)?;
    let texts = super::pages::render_all(&library)?;
    let book = with_mdbook::Recorded { texts }.run(&context, book)?;
    serde_json::to_writer(std::io::stdout(), &book)?;
    Ok(())
}

#[cfg(feature = "book")]
mod with_mdbook {
    //! The mdBook preprocessor, which replaces each chapter's text with its rendered page.

    use std::collections::BTreeMap;

    use mdbook_preprocessor::book::{Book, BookItem};
    use mdbook_preprocessor::errors::Result;
    use mdbook_preprocessor::{Preprocessor, PreprocessorContext};

    /// An mdBook preprocessor that adds the recorded output to the pages. The field `texts` holds
    /// the finished text of each page, by source path. The preprocessor replaces each page with
    /// that text.
    pub(super) struct Recorded {
        pub(super) texts: BTreeMap<String, String>,
    }

    impl Preprocessor for Recorded {
        // book.toml configures an external preprocessor named `quorate`. `Recorded` uses the same
        // name, so mdBook runs this code instead of the external command.
        fn name(&self) -> &str {
            "quorate"
        }

        fn run(&self, _context: &PreprocessorContext, mut book: Book) -> Result<Book> {
            book.for_each_mut(|item| {
                let BookItem::Chapter(chapter) = item else { return };
                let path = chapter.source_path.as_ref().map(|path| path.to_string_lossy());
                if let Some(text) = path.and_then(|path| self.texts.get(path.as_ref())) {
                    chapter.content.clone_from(text);
                }
            });
            Ok(book)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use crate::paths;

    /// The dependencies of each package in the lock file.
    fn lock() -> BTreeMap<String, Vec<String>> {
        let text = std::fs::read_to_string(paths::root().join("Cargo.lock")).expect("a lock file");
        let lock: toml::Table = text.parse().expect("TOML");
        let packages = lock["package"].as_array().expect("packages");
        let entry = |package: &toml::Value| {
            let list = package.get("dependencies").and_then(toml::Value::as_array);
            let names = list.into_iter().flatten().filter_map(toml::Value::as_str);
            let first = |name: &str| name.split(' ').next().unwrap_or(name).to_owned();
            (package["name"].as_str().expect("a name").to_owned(), names.map(first).collect())
        };
        packages.iter().map(entry).collect()
    }

    #[test]
    fn only_folders_of_built_pages_are_emptied() {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        assert!(super::replaceable(&folder.join("new")) && super::replaceable(folder));
        for (name, wanted) in
            [("thesis.tex", false), (".nojekyll", false), ("toc.html", true), (".git", false)]
        {
            std::fs::write(folder.join(name), "").expect("a file");
            assert_eq!(super::replaceable(folder), wanted, "{name}");
        }
    }

    #[test]
    fn different_and_missing_files_are_reported() {
        let [one, other] = [(), ()].map(|()| tempfile::tempdir().expect("a folder"));
        for (folder, name, text) in [
            (&one, "same", "1"),
            (&other, "same", "1"),
            (&one, "a/differs", "1"),
            (&other, "a/differs", "2"),
            (&one, "a/here", "1"),
            (&other, "there", "1"),
        ] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            std::fs::write(path, text).expect("a file");
        }
        let seen = super::unlike(one.path(), other.path()).expect("two folders");
        assert_eq!(seen, ["a/differs", "a/here", "there"]);
    }

    #[test]
    fn agent_does_not_depend_on_mdbook_or_bollard() {
        let lock = lock();
        let (mut reached, mut next) = (BTreeSet::new(), vec!["quorate".to_owned()]);
        while let Some(name) = next.pop() {
            if reached.insert(name.clone()) {
                next.extend(lock.get(&name).into_iter().flatten().cloned());
            }
        }
        assert!(reached.len() > 50 && reached.contains("etcd-client"), "{reached:?}");
        let heavy = |name: &&String| name.starts_with("bollard") || name.starts_with("mdbook");
        assert_eq!(reached.iter().find(heavy), None);
        assert!(lock.keys().any(|name| heavy(&name)), "the toolkit has them");
    }
}
