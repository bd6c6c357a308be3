//! Implements `build`: makes the pages of a book, and checks them. The caller brings mdBook.

mod browser;
pub mod devtools;
pub mod links;
mod shown;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::{report, select};
use crate::project::limit::{self, Limit};
use crate::project::{Project, checked, documents, git, inputs, provenance, records};
use crate::render::repository::MANUAL;
use crate::render::{self, Texts};
use lab::paths::Exit;
use lab::ui::{Phase, Ui};

/// The file among the pages that lists the files of the last build.
const BUILT: &str = ".built-files";

/// The options of `build`.
#[derive(Clone, Debug, clap::Args)]
pub struct Build {
    /// Fail if there are uncommitted changes, or if the whole book has not passed a check on this
    /// commit
    #[arg(long)]
    require_provenance: bool,
    /// Write the pages to this directory [default: a directory in the cache; for quorate's own
    /// book, target/book/html]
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
    /// Also run `mdbook build` directly, and check that it produces the same files. This runs the
    /// `command` in book.toml on this machine, so use it only for a book that you trust
    #[arg(long)]
    plain: bool,
}

impl Build {
    /// The folder for the built pages.
    pub fn folder(&self, project: &Project) -> anyhow::Result<PathBuf> {
        let folder = self.out.clone().unwrap_or_else(|| project.work().join("html"));
        Ok(limit::resolved(&folder)?)
    }
}

/// Runs mdBook on a book, and writes the pages into a directory. The pages get the given texts.
/// Without them, mdBook runs the preprocessor that `book.toml` names.
pub type MdBook = fn(&Project, Option<Texts>, &Path) -> anyhow::Result<()>;

/// Renders the pages. Unless they are a draft, fails if a record is stale or a chapter is unused.
pub fn texts(project: &Project, is_draft: bool) -> anyhow::Result<Texts> {
    let pages = select::pages(project, &[])?;
    if !is_draft {
        report::ensure_all_listed(project, &pages)?;
    }
    render::render_all(project, &pages, is_draft)
}

/// Builds the pages and checks them.
pub fn run(project: &Project, args: &Build, mdbook: MdBook) -> anyhow::Result<()> {
    let stamp = provenance::current(project);
    if let Some(why) = args.require_provenance.then(|| unchecked(project)).transpose()?.flatten() {
        return Err(Exit::error(Exit::FAILED, project.hint(&why)));
    }
    let out = output(project, args)?;
    let progress = progress("build", 0);
    // mdBook empties its directory, and would delete the user's files in `out`.
    let staging = tempfile::tempdir()?;
    let pages = staging.path();
    mdbook(project, Some(texts(project, false)?), pages)?;
    drop(progress);
    let mut wrong = if args.plain { plain(project, pages, mdbook)? } else { Vec::new() };
    add_manual(project, pages, mdbook, false)?;
    if stamp.is_some() {
        fs::copy(project.work().join(provenance::FILE), pages.join(provenance::FILE))?;
    }
    publish(project, pages, &out)?;
    wrong.extend(check(pages)?);
    wrong.extend(unlike_record(project, pages)?);
    if args.browser || args.pictures.is_some() {
        wrong.extend(browser::check(project, pages, args.pictures.as_deref())?);
    }
    if !wrong.is_empty() {
        return Err(Exit::error(Exit::FAILED, wrong.join("\n       ")));
    }
    println!("built   {}", out.join("index.html").display());
    Ok(())
}

/// Builds the pages for an author who is still writing. Blocks without a record say so.
pub fn draft(project: &Project, args: &Build, mdbook: MdBook) -> anyhow::Result<()> {
    let out = output(project, args)?;
    let staging = tempfile::tempdir()?;
    mdbook(project, Some(texts(project, true)?), staging.path())?;
    add_manual(project, staging.path(), mdbook, true)?;
    publish(project, staging.path(), &out)
}

/// Builds the manual for authors below the pages of quorate's own book, which links to it.
fn add_manual(
    project: &Project,
    pages: &Path,
    mdbook: MdBook,
    is_draft: bool,
) -> anyhow::Result<()> {
    if !project.is_own() {
        return Ok(());
    }
    let book = Project::at(&project.folder().join(MANUAL))?;
    mdbook(&book, Some(texts(&book, is_draft)?), &pages.join(MANUAL))
}

/// Copies the pages to `out`, and removes what is left of the last build. Other files stay.
fn publish(project: &Project, pages: &Path, out: &Path) -> anyhow::Result<()> {
    if is_default(project, out) && out.exists() {
        fs::remove_dir_all(out)?;
    }
    let limit = Limit(out.to_owned());
    let mut names = files(pages)?;
    names.retain(|name| name.split('/').all(|part| part != ".git"));
    let before = limit.read_text(&out.join(BUILT)).unwrap_or_default();
    for name in before.lines().filter(|name| !names.contains(*name)) {
        if let Some(file) = limit.resolve(&out.join(name)).ok().filter(|file| file.is_file()) {
            fs::remove_file(file)?;
        }
    }
    let write = |name: &str, bytes: &[u8]| {
        let file = out.join(name);
        limit.write(&file, bytes).with_context(|| format!("cannot write {}", file.display()))
    };
    names.iter().try_for_each(|name| write(name, &fs::read(pages.join(name))?))?;
    write(BUILT, names.iter().flat_map(|name| [name, "\n"]).collect::<String>().as_bytes())
}

/// Whether `out` is the directory in the cache, to which only this tool writes.
fn is_default(project: &Project, out: &Path) -> bool {
    limit::resolved(&project.work().join("html")).is_ok_and(|default| default == out)
}

/// Says why the book must be checked before it is published. `None` if it was checked.
fn unchecked(project: &Project) -> anyhow::Result<Option<String>> {
    if git::commit(project).is_some() {
        let stamp = provenance::current(project);
        return Ok(provenance::lacking(stamp.as_ref(), git::dirty(project)));
    }
    // Without a commit, each chapter speaks for itself.
    let pages = documents::all(project)?;
    let page = pages.iter().find(|page| !checked::has_passed(project, &page.chapter));
    let check = lab::surroundings::Hint::Check;
    Ok(page.map(|page| format!("{} has not passed as it is; run {check} --no-cache", page.path)))
}

/// The directory for the pages. Rejects one in which the build could overwrite the user's work.
fn output(project: &Project, args: &Build) -> anyhow::Result<PathBuf> {
    let out = args.folder(project)?;
    for named in args.out.iter().chain(&args.pictures) {
        project.limit().check_result(named)?;
    }
    let sources = limit::resolved(&project.sources())?;
    let why = if project.folder().starts_with(&out) || sources.starts_with(&out) {
        "contains the book"
    } else if out.starts_with(sources) {
        "is in the directory of the chapters"
    } else if is_default(project, &out) || replaceable(&out) {
        return Ok(out);
    } else {
        "contains files other than built pages, and the build could overwrite them"
    };
    let text = format!("{} {why}. Choose a new directory with --out", out.display());
    Err(Exit::error(Exit::CONFLICT, text))
}

/// Whether this folder is empty, or contains an earlier build and no `.git`.
fn replaceable(out: &Path) -> bool {
    let empty = fs::read_dir(out).map_or(true, |mut entries| entries.next().is_none());
    let has = |name: &str| out.join(name).exists();
    empty || (has(".nojekyll") && has("toc.html") && !has(".git"))
}

/// Compares each block on the built pages with its recorded output, and lists the differences.
fn unlike_record(project: &Project, out: &Path) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    let pages = documents::all(project)?;
    let progress = progress("compare", pages.len());
    for page in pages {
        progress.step();
        let name = page.html();
        let html = fs::read_to_string(out.join(&name))?;
        let record = records::read(project, &page.chapter.name)?;
        let files = inputs::files(project, &page.chapter);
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
        let is_404 = Path::new(name).ends_with("404.html");
        if kinds.iter().any(|kind| name.ends_with(kind)) && !is_404 {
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
fn unlike(one: &Path, other: &Path) -> anyhow::Result<Vec<String>> {
    let all: BTreeSet<String> = files(one)?.into_iter().chain(files(other)?).collect();
    let differs = |name: &&String| fs::read(one.join(name)).ok() != fs::read(other.join(name)).ok();
    Ok(all.iter().filter(differs).cloned().collect())
}

/// Checks that a plain `mdbook build` gives the same pages, and reports the files that differ. The
/// plain build uses the preprocessor command from book.toml.
fn plain(project: &Project, out: &Path, mdbook: MdBook) -> anyhow::Result<Vec<String>> {
    let _progress = progress("plain", 0);
    let folder = tempfile::tempdir()?;
    mdbook(project, None, folder.path())?;
    let (ours, unlike) = (files(out)?.len(), unlike(folder.path(), out)?);
    println!(
        "plain   {ours} files, {} of them differ from the output of plain mdbook",
        unlike.len()
    );
    let message = |name: String| format!("{name}: differs from the output of plain mdbook");
    Ok(unlike.into_iter().map(message).collect())
}

/// Shows a bar for so many pages on a terminal, or a spinner for 0, until it is dropped.
fn progress(about: &str, pages: usize) -> Phase {
    Ui::new(false, false).phase(about, pages as u64)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use lab::paths;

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
    fn only_folders_of_built_pages_are_overwritten() {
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

    /// The packages that `package` depends on, directly or not.
    fn dependencies(package: &str) -> BTreeSet<String> {
        let lock = lock();
        let (mut reached, mut next) = (BTreeSet::new(), vec![package.to_owned()]);
        while let Some(name) = next.pop() {
            if reached.insert(name.clone()) {
                next.extend(lock.get(&name).into_iter().flatten().cloned());
            }
        }
        reached
    }

    #[test]
    fn each_program_compiles_only_its_own_libraries() {
        for (package, needed, foreign) in [
            ("quorate", "etcd-client", ["mdbook", "bollard"]),
            // The benchmarks are in this package, and talk to etcd.
            ("xtask", "bollard", ["mdbook", "quorate-cluster"]),
            ("quorate-book", "mdbook-driver", ["rcgen", "etcd-client"]),
        ] {
            let reached = dependencies(package);
            assert!(reached.contains(needed), "{package}: {reached:?}");
            let is_foreign = |name: &&String| foreign.iter().any(|start| name.starts_with(start));
            assert_eq!(reached.iter().find(is_foreign), None, "{package}");
        }
    }
}
