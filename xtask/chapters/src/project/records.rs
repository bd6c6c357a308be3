//! Reads the records of a book, and the rules that mask values in them.

use std::{fs, io};

use anyhow::Context as _;

use super::{Page, Project, examples};
use crate::document::directives::shared::RULES_FILE;
use crate::document::{Chapter, Rules};
use crate::record::{self, ChapterRecord};
use lab::paths::Exit;

/// The path of a chapter's record, the file that holds its recorded output.
pub(crate) fn path(project: &Project, chapter: &str) -> String {
    project.inside(&format!("verified/{chapter}.json"))
}

/// Reads the recorded output of a chapter. The result is empty if nothing has been recorded
/// yet.
pub(crate) fn read(project: &Project, chapter: &str) -> anyhow::Result<ChapterRecord> {
    let path = path(project, chapter);
    match project.read(&path) {
        Ok(text) => {
            record::parse(&text).map_err(|why| Exit::error(Exit::FAILED, format!("{path}: {why}")))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ChapterRecord::default()),
        Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
    }
}

/// Like [`read`], but empty for a chapter that is not recorded.
pub(crate) fn read_for(project: &Project, chapter: &Chapter) -> anyhow::Result<ChapterRecord> {
    if !chapter.is_recorded {
        return Ok(ChapterRecord::default());
    }
    read(project, &chapter.name)
}

/// The names of all chapters that have a file with recorded output, sorted alphabetically.
pub(crate) fn names(project: &Project) -> Vec<String> {
    let entries = fs::read_dir(project.root.join(project.inside("verified")));
    let name = |entry: io::Result<fs::DirEntry>| {
        let file = entry.ok()?.file_name().into_string().ok()?;
        file.strip_suffix(".json").map(str::to_owned)
    };
    let mut names: Vec<String> = entries.into_iter().flatten().filter_map(name).collect();
    names.sort();
    names
}

/// The names of the chapters that have recorded output, but are no longer in the book.
pub(crate) fn orphans(project: &Project, pages: &[Page]) -> anyhow::Result<Vec<String>> {
    let mut used = examples::outside_book(project)?;
    used.extend(pages.iter().map(|page| page.chapter.name.clone()));
    let mut names = names(project);
    names.retain(|name| !used.contains(name));
    Ok(names)
}

/// The rules beside `book.toml`.
pub(crate) fn rules(project: &Project) -> anyhow::Result<Rules> {
    let path = project.inside(RULES_FILE);
    Rules::parse(&rules_text(project)?.unwrap_or_default())
        .map_err(|why| Exit::error(Exit::FAILED, format!("{path}: {why}")))
}

/// The text of the book's own rules, if it has any.
pub(crate) fn rules_text(project: &Project) -> anyhow::Result<Option<String>> {
    let path = project.inside(RULES_FILE);
    match project.read(&path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {path}")),
    }
}
