//! Finds the pages that the paths of a command line mean.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;

use crate::document::printable;
use lab::paths::Exit;
use lab::project::CHAPTER_HEADER;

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
        if full.is_dir() {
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
