//! The examples in quorate's repository. The README of each one is a chapter.

use std::fs;

use anyhow::Context as _;

use super::{Page, Project, documents};
use crate::document::problem;

/// The names of all examples: folders with a README.
pub fn names(project: &Project) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(project.root.join("examples")).context("cannot read examples")? {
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
pub fn load(project: &Project, name: &str) -> anyhow::Result<Page> {
    let (file, path) = if teaches(project, name) {
        let page = format!("{name}.md");
        (project.page_path(&page), page)
    } else {
        let readme = format!("examples/{name}/README.md");
        (readme.clone(), readme)
    };
    let chapter = documents::load(project, &file, &path).map_err(problem::error)?;
    Ok(Page { path, chapter })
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
