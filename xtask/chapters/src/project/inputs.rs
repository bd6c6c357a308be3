//! The files that a chapter shows, or copies to its nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::Project;
use crate::document::directives::includes::check_listing;
use crate::document::{self, Action, Block, Chapter, Making, Problem, problem};
use crate::record::{self, FileRecord, Files};

/// The blocks that show or copy a file, each with its path.
pub(crate) fn file_blocks(chapter: &Chapter) -> impl Iterator<Item = (&Block, &String)> {
    chapter.blocks.iter().filter_map(|block| Some((block, shown_path(block)?)))
}

/// The file of the project that a block shows or copies.
pub(crate) fn shown_path(block: &Block) -> Option<&String> {
    match &block.action {
        Action::File(shown) if !shown.is_inline => Some(&shown.path),
        _ => None,
    }
}

/// The file that a header means by `path`.
pub(crate) fn locate(project: &Project, chapter: &Chapter, path: &str) -> PathBuf {
    project.root.join(&*chapter.source.at(0).file).with_file_name(path)
}

/// Reads the file of a block.
pub(crate) fn read_shown(project: &Project, path: &str) -> io::Result<Vec<u8>> {
    project.limit.read(&project.root.join(path))
}

/// Reads the file that a header means by `path`.
pub(crate) fn read(project: &Project, chapter: &Chapter, path: &str) -> io::Result<Vec<u8>> {
    project.limit.read(&locate(project, chapter, path))
}

/// The current texts of all files that a chapter shows or uploads. Missing files are skipped.
pub(crate) fn files(project: &Project, chapter: &Chapter) -> Files {
    let is_shown =
        |path: &String| file_blocks(chapter).any(|(block, other)| other == path && !block.hide);
    let file = |(_, path): (&Block, &String)| {
        let bytes = read_shown(project, path).ok()?;
        Some((path.clone(), FileRecord::of_bytes(&bytes, is_shown(path))))
    };
    file_blocks(chapter).filter_map(file).collect()
}

/// The digest of each file in the key `programs`.
pub(crate) fn programs(project: &Project, chapter: &Chapter) -> BTreeMap<String, String> {
    let paths = chapter.header.machines.iter().flat_map(|machines| &machines.programs);
    let digest = |path: &str| document::sum(&read(project, chapter, path).unwrap_or_default());
    paths.map(|path| (path.clone(), digest(path))).collect()
}

/// Reports the files of a chapter that lie outside the repository, or that a page cannot show.
pub(crate) fn check(project: &Project, chapter: &Chapter) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut check = |at: &problem::At, name: &str, file: &Path| {
        if let Err(why) = project.limit.resolve(file)
            && why.kind() == io::ErrorKind::Other
        {
            problems.push(Problem::new(at.clone(), format!("{name} {why}")));
        }
    };
    let machines = chapter.header.machines.iter();
    for path in machines.flat_map(|machines| {
        machines.package_files.iter().chain(&machines.programs).chain(&machines.directory)
    }) {
        check(&chapter.source.at(0), path, &locate(project, chapter, path));
    }
    let mut unfit = Vec::new();
    for (block, path) in file_blocks(chapter) {
        let file = project.root.join(path);
        check(&block.at, path, &file);
        if !block.hide && project.limit.read(&file).is_ok_and(|bytes| !record::is_text(&bytes)) {
            let text = format!("{path} is not text in UTF-8; to copy it unseen, add `hide`");
            unfit.push(Problem::new(block.at.clone(), text));
        } else if let Action::File(shown) = &block.action
            && chapter.header.making == Making::Nothing
            && block.shown_at.is_some()
        {
            // Such a page never runs, so its listings are compared here.
            let text = project.limit.read_text(&file).context(format!("cannot read {path}"));
            let result = text.and_then(|text| check_listing(&chapter.source, block, shown, &text));
            unfit
                .extend(result.err().map(|why| Problem::new(block.at.clone(), format!("{why:#}"))));
        }
    }
    [problems, unfit].concat()
}
