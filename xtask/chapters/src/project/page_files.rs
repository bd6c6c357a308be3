//! Finds the pages that the paths of a command line mean.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;

use super::Project;
use crate::document::marks::Sort;
use crate::document::printable;
use lab::paths::Exit;
use lab::project::CHAPTER_HEADER;
use lab::surroundings::Hint;

/// A Markdown file.
#[derive(Debug)]
pub(crate) struct PageFile {
    pub(crate) path: String,
    /// Whether the user has named it, and not only its directory.
    pub(crate) is_named: bool,
}

/// The files in the order of the paths, each once. Also says which ones are left out, and why.
pub(crate) fn find(paths: &[PathBuf]) -> anyhow::Result<(Vec<PageFile>, Vec<String>)> {
    let mut named = BTreeSet::new();
    for path in paths {
        let absent = |_| Exit::error(Exit::ABSENT, format!("{} does not exist", path.display()));
        named.insert(fs::canonicalize(path).map_err(absent)?);
    }
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    let mut left_out = Vec::new();
    let mut left: Vec<PathBuf> = paths.iter().rev().cloned().collect();
    while let Some(path) = left.pop() {
        let Some(full) = fs::canonicalize(&path).ok().filter(|it| seen.insert(it.clone())) else {
            continue;
        };
        let short: PathBuf = path.components().filter(|it| *it != Component::CurDir).collect();
        let (name, is_named) = (short.display().to_string(), named.contains(&full));
        if is_for_book(&full) || is_included_chapter(&full) {
            let text = printable(&format!(
                "{} belongs to a book; run `{} --book DIR check`",
                path.display(),
                Hint::Book
            ));
            if is_named && !full.is_dir() {
                return Err(Exit::error(Exit::USAGE, text));
            }
            left_out.push(text);
        } else if full.is_dir() {
            left.extend(
                entries(&path).with_context(|| format!("cannot read {name}"))?.into_iter().rev(),
            );
        } else {
            found.push(PageFile { path: name, is_named });
        }
    }
    Ok((found, left_out))
}

/// The pages and directories in a directory. Links to directories are left out.
fn entries(directory: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let is_wanted = match entry.file_type()?.is_dir() {
            true => !name.starts_with('.') && name != "node_modules",
            false => (name.ends_with(".md") || name.ends_with(".mdx")) && entry.path().is_file(),
        };
        found.extend(is_wanted.then(|| entry.path()));
    }
    Ok(found)
}

fn text_of(file: &Path) -> String {
    if file.is_file() { fs::read_to_string(file).unwrap_or_default() } else { String::new() }
}

/// Whether this is a chapter of a book, or a directory with chapters but no pages. An mdBook that
/// does not use this program has only pages.
fn is_for_book(path: &Path) -> bool {
    let is_book = |book: &&Path| {
        book.join("verified").is_dir()
            || text_of(&book.join("book.toml")).contains("[preprocessor.quorate]")
    };
    let mut sources = path.ancestors().filter(|directory| directory.join("SUMMARY.md").is_file());
    let Some(book) = sources.find_map(|src| src.ancestors().take(2).find(is_book)) else {
        return false;
    };
    let has_marks = Project::at(book).is_ok_and(|project| project.settings.has_marks);

    let mut has_chapter = false;
    let mut left = vec![path.to_owned()];
    while let Some(path) = left.pop() {
        left.extend(entries(&path).unwrap_or_default());
        match Sort::of(&text_of(&path)) {
            Sort::Page => return false,
            Sort::Either if has_marks => return false,
            Sort::Chapter | Sort::Either => has_chapter = true,
            Sort::Ordinary => {}
        }
    }
    has_chapter
}

/// Whether a file outside `src` is a chapter: a book nearby has a record of one of its blocks.
fn is_included_chapter(file: &Path) -> bool {
    let text = text_of(file);
    let fences = text.lines().filter(|line| line.starts_with("```console {"));
    let id =
        fences.flat_map(|line| line.split([' ', '{', '}'])).find_map(|it| it.strip_prefix("id="));
    let Some(id) = id.filter(|_| text.starts_with(CHAPTER_HEADER)) else { return false };
    let inside = |directory: &Path| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        Vec::from_iter(entries.map(|entry| entry.path()))
    };
    let has_record = |book: &Path| {
        let records = inside(&book.join("verified"));
        records.iter().any(|record| text_of(record).contains(&format!("\"id\": \"{id}\"")))
    };
    for directory in file.ancestors().skip(1) {
        if has_record(directory) || inside(directory).iter().any(|book| has_record(book)) {
            return true;
        }
        if directory.join(".git").exists() {
            break;
        }
    }
    false
}
