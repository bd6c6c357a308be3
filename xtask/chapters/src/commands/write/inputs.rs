//! Finds all files that the run of a page, or the preview of a book, depends on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::document::{Block, Chapter, source, sum};
use crate::project::{Page, Project, directory, documents, inputs};
use crate::record::Files;

/// A page with the state of its files, at one moment.
#[derive(Clone)]
pub(super) struct SavedPage {
    pub(super) page: Page,
    /// The files that its blocks show or copy.
    pub(super) files: Files,
    /// The version of each file that new nodes get from the header, by its name for the author.
    pub(super) node_files: BTreeMap<String, String>,
    /// The directories in which a change may matter.
    pub(super) folders: BTreeSet<PathBuf>,
}

impl SavedPage {
    pub(super) fn read(project: &Project, page: Page) -> SavedPage {
        let chapter = &page.chapter;
        let pages = chapter.source.origins.iter().filter(|at| at.line == 1).map(|at| &*at.file);
        let pages = Vec::from_iter(pages.map(|path| project.root().join(path)));
        let shown = inputs::file_blocks(chapter).map(|(_, path)| path);
        let others = shown.chain(&chapter.settings_files).map(|path| project.root().join(path));
        let mut paths = Vec::from_iter(pages.iter().cloned().chain(others));

        let mut node_files = BTreeMap::new();
        let mut folders = BTreeSet::new();
        if let Some(machines) = &chapter.header.machines {
            for name in machines.programs.iter().chain(&machines.package_files) {
                let path = inputs::locate(project, chapter, name);
                node_files.insert(name.clone(), version(&path));
                paths.push(path);
            }
        }
        for (path, entry) in directory::copied_files(project, chapter).unwrap_or_default() {
            if entry.path.is_empty() || entry.path.ends_with('/') {
                folders.insert(path);
            } else if !is_by_product(&path, &pages) {
                node_files.insert(entry.path, format!("{} {}", entry.mode, sum(&entry.bytes)));
            }
        }

        folders.extend(paths.iter().filter_map(|path| folder_of(path)));
        SavedPage { files: inputs::files(project, chapter), node_files, folders, page }
    }

    pub(super) fn chapter(&self) -> &Chapter {
        &self.page.chapter
    }

    /// A file that nodes for the other page would have in another version.
    pub(super) fn changed_node_file<'p>(&'p self, other: &'p SavedPage) -> Option<&'p String> {
        let mut names = self.node_files.keys().chain(other.node_files.keys());
        names.find(|name| self.node_files.get(*name) != other.node_files.get(*name))
    }

    /// How many blocks from the top would do and expect the same in the other page.
    pub(super) fn same_blocks(&self, other: &SavedPage) -> usize {
        let (old, new) = (self.chapter(), other.chapter());
        let is_same = |(before, after): &(&Block, &Block)| {
            let text = before.frame.body.join("\n");
            let path = inputs::shown_path(before);
            before.digest == after.digest
                && before.place == after.place
                && old.header.values.used(&text) == new.header.values.used(&text)
                && path.is_none_or(|path| self.files.get(path) == other.files.get(path))
        };
        old.blocks.iter().zip(&new.blocks).take_while(is_same).count()
    }

    /// Whether a run of the other page would do and expect the same.
    pub(super) fn runs_like(&self, other: &SavedPage) -> bool {
        let (old, new) = (self.chapter(), other.chapter());
        old.header == new.header
            && old.rules.sum == new.rules.sum
            && self.node_files == other.node_files
            && self.same_blocks(other) == old.blocks.len().max(new.blocks.len())
    }
}

/// Whether a file of a copied directory changes with each save: the page itself, its record, or
/// what an editor keeps beside it.
fn is_by_product(file: &Path, pages: &[PathBuf]) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_of_editor = name.ends_with(['~', '#']) || name.ends_with(".swp");
    let is_record = file.parent().is_some_and(|folder| folder.ends_with("verified"));
    let is_page = |page: &PathBuf| fs::canonicalize(page).is_ok_and(|page| page == file);
    is_of_editor || is_record || pages.iter().any(is_page)
}

/// Changes whenever the file is written. A program is too large to read at each save.
fn version(path: &Path) -> String {
    let stamp = |file: fs::Metadata| format!("{} {:?}", file.ino(), file.modified().ok());
    fs::metadata(path).map_or_default(stamp)
}

/// The nearest directory above a file that exists. A build may be about to create the others.
fn folder_of(file: &Path) -> Option<PathBuf> {
    file.ancestors().skip(1).find(|folder| folder.is_dir()).map(Path::to_owned)
}

/// The version of each file from which the preview of a book is built.
pub(super) fn of_preview(project: &Project, pages: &[SavedPage]) -> BTreeMap<PathBuf, String> {
    let mut paths = vec![project.folder().join("book.toml")];
    for folder in documents::folders(&project.sources()) {
        paths
            .extend(fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()));
    }
    paths.retain(|path| path.is_file() && !is_by_product(path, &[]));
    for saved in pages {
        paths.extend(saved.files.keys().map(|path| project.root().join(path)));
    }

    // An included file may include further ones.
    let mut versions = BTreeMap::new();
    while let Some(path) = paths.pop() {
        let path = fs::canonicalize(&path).unwrap_or(path);
        let is_new = versions.insert(path.clone(), version(&path)).is_none();
        if is_new && path.extension().is_some_and(|extension| extension == "md") {
            let text = project.limit().read_text(&path).unwrap_or_default();
            paths.extend(source::directives(&text).map(|(_, target)| path.with_file_name(target)));
        }
    }
    versions
}
