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

/// The files of a directory that count. Those of other formats are only named as left out.
const DOCUMENTS: [&str; 5] = [".md", ".mdx", ".rst", ".adoc", ".asciidoc"];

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
        } else if !is_markdown(&path) || !is_markdown(&full) {
            let text = printable(&format!("{name} is not Markdown; a page ends in .md or .mdx"));
            if is_named {
                return Err(Exit::error(Exit::USAGE, text));
            }
            left_out.push(text);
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
            false => {
                DOCUMENTS.iter().any(|ending| name.ends_with(ending)) && entry.path().is_file()
            }
        };
        found.extend(is_wanted.then(|| entry.path()));
    }
    Ok(found)
}

fn text_of(file: &Path) -> String {
    let bytes = if file.is_file() { fs::read(file).unwrap_or_default() } else { Vec::new() };
    encoding_rs::UTF_8.decode(&bytes).0.into_owned()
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

/// Goes by the name of a file. If that names no format, the text must have a fence or a header.
fn is_markdown(file: &Path) -> bool {
    let extension = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match extension.as_str() {
        "md" | "mdx" | "markdown" | "mdown" | "mkd" | "mdoc" | "qmd" | "rmd" | "myst" => true,
        "" | "txt" | "in" | "tmpl" | "j2" => {
            text_of(file).lines().any(|it| it.starts_with("```") || it.starts_with(CHAPTER_HEADER))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn file_of_another_format_is_refused_by_name() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["a.rst", "a.adoc", "a.html", "Makefile"] {
            let file = folder.path().join(name);
            fs::write(&file, "    sudo ls").unwrap();
            let error = find(&[file]).unwrap_err().to_string();
            assert!(error.contains(&format!("{name} is not Markdown")), "{error}");
        }

        std::os::unix::fs::symlink("a.html", folder.path().join("link.md")).unwrap();
        fs::write(folder.path().join("b.md"), "").unwrap();
        let (pages, left_out) = find(&[folder.path().to_owned()]).unwrap();
        assert_eq!((pages.len(), left_out.len()), (1, 3));
    }
}
