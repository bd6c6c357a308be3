//! The examples in quorate's repository. The README of each one is a chapter.

use std::fs;

use anyhow::Context as _;

use super::{Page, Project, documents};
use crate::document::problem;

/// The folders that contain examples. Those in the first are for readers, and those in the second
/// are only tests.
pub(crate) const FOLDERS: [&str; 2] = ["examples", "xtask/tests/examples"];

/// The names of all examples: folders with a README.
pub fn names(project: &Project) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for folder in FOLDERS {
        let entries = fs::read_dir(project.root.join(folder));
        for entry in entries.with_context(|| format!("cannot read {folder}"))? {
            let entry = entry?;
            if entry.path().join("README.md").is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
    }
    names.sort();
    Ok(names)
}

/// Loads the steps of an example: the book's page of the same name, or else the README in its
/// folder.
pub fn load(project: &Project, name: &str) -> anyhow::Result<Page> {
    let (file, path) = locate(project, name);
    let chapter = documents::load(project, &file, &path).map_err(problem::error)?;
    Ok(Page { path, chapter })
}

/// The file with the steps of an example, and its [`Page::path`].
pub(crate) fn locate(project: &Project, name: &str) -> (String, String) {
    if teaches(project, name) {
        let page = format!("{name}.md");
        return (project.page_path(&page), page);
    }
    let [for_readers, for_tests] = FOLDERS.map(|folder| format!("{folder}/{name}/README.md"));
    let readme = if project.root.join(&for_tests).is_file() { for_tests } else { for_readers };
    (readme.clone(), readme)
}

/// The name of the example whose README has this path.
pub(crate) fn of_readme(path: &str) -> Option<&str> {
    let folder = path.strip_suffix("/README.md")?;
    FOLDERS.iter().find_map(|parent| folder.strip_prefix(parent)?.strip_prefix('/'))
}

/// Whether the book has a page for this example.
fn teaches(project: &Project, example: &str) -> bool {
    project.sources().join(format!("{example}.md")).is_file()
}

/// The names of the examples that have no page in the book. Only quorate's book has examples.
pub(crate) fn outside_book(project: &Project) -> anyhow::Result<Vec<String>> {
    let mut names = if project.is_own { names(project)? } else { Vec::new() };
    names.retain(|name| !teaches(project, name));
    Ok(names)
}

/// All pages of the book, and then the examples that it has no page for.
pub fn with_book(project: &Project) -> anyhow::Result<Vec<Page>> {
    let mut pages = documents::all(project)?;
    for name in outside_book(project)? {
        pages.push(load(project, &name)?);
    }
    Ok(pages)
}
