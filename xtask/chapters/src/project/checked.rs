//! Remembers the chapters that have passed. A note counts only for exactly that text, its files and
//! its record. The next check can then skip the chapter, and its built page says "Checked".

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{Project, directory, host_files, inputs, records};
use crate::document::{Chapter, Making, Place, digest, sum};
use crate::record::check::{CheckRecord, Circumstances};
use crate::record::{Figures, StepPlace};

/// What a check has noted about a chapter.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note {
    /// See [`inputs`].
    pub(crate) inputs: String,
    #[serde(flatten)]
    pub(crate) circumstances: Circumstances,
    /// The commands that have left a server running.
    #[serde(default)]
    pub(crate) daemons: Vec<StepPlace>,
    #[serde(default)]
    pub(crate) pictures: Figures,
    /// See [`key`]. Without one, the next check runs the chapter again.
    pub(crate) key: Option<String>,
    /// The names of the redaction rules that matched.
    #[serde(default)]
    pub(crate) fired: BTreeSet<String>,
}

/// Increase this version when you change how chapters are run or compared.
const RUNNER: &str = concat!("10 ", env!("CARGO_PKG_VERSION"));

/// A digest of what a result depends on besides the [`inputs`].
pub(crate) fn key(project: &Project, chapter: &Chapter, image: &str, toolkit: &str) -> String {
    let files = host_files::digests(chapter, project.root());
    let mut parts = vec![RUNNER.to_owned(), image.to_owned(), format!("{files:?}")];
    if chapter.blocks.iter().any(|block| block.place == Place::Host) {
        parts.push(toolkit.to_owned());
    }
    parts.extend(chapter.header.debian.as_ref().map(lab::Debian::recipe));
    digest(&parts)
}

/// A digest of a chapter's settings, text, files and record, and of the book's rules.
pub(crate) fn inputs(project: &Project, chapter: &Chapter) -> String {
    let mut parts = vec![format!("{:?}", chapter.header), digest(&chapter.source.lines)];
    parts.extend(inputs::files(project, chapter).into_values().map(|file| file.digest));
    for path in chapter.header.machines.iter().flat_map(|machines| &machines.package_files) {
        parts.push(sum(&inputs::read(project, chapter, path).unwrap_or_default()));
    }
    parts.extend(inputs::programs(project, chapter).into_values());
    parts.extend(directory::fingerprint(project, chapter));
    parts.push(chapter.rules.sum.clone());
    if chapter.is_recorded {
        parts.push(project.read(&records::path(project, &chapter.name)).unwrap_or_default());
    }
    digest(&parts)
}

/// Saves a note, or removes it after a failure. Ignores errors: the page then says "Recorded".
pub(crate) fn save(project: &Project, chapter: &Chapter, note: Option<Note>) {
    let path = path(project, chapter);
    let Some(note) = note else { return drop(fs::remove_file(path)) };
    let text = serde_json::to_string(&note);
    let folder = path.parent().map(fs::create_dir_all);
    drop((folder, text.map(|text| fs::write(&path, text))));
}

/// Whether the chapter has passed a check as it is now, or has nothing to run.
pub(crate) fn has_passed(project: &Project, chapter: &Chapter) -> bool {
    chapter.header.making == Making::Nothing || current(project, chapter).is_some()
}

/// What readers are told about a chapter. `None` if nothing is meant to run, and if it has neither
/// passed nor a record.
pub(crate) fn record(project: &Project, chapter: &Chapter) -> Option<CheckRecord> {
    let has_commands = chapter.blocks.iter().any(|block| block.action.has_output());
    if chapter.header.making == Making::Nothing || (chapter.is_recorded && !has_commands) {
        return None;
    }

    match current(project, chapter) {
        Some(Note { circumstances, pictures, .. }) => {
            Some(CheckRecord { pictures, ..CheckRecord::passed(chapter, Some(circumstances)) })
        }
        None => chapter.is_recorded.then(|| CheckRecord::passed(chapter, None)),
    }
}

pub(crate) fn current(project: &Project, chapter: &Chapter) -> Option<Note> {
    let note: Note = serde_json::from_slice(&fs::read(path(project, chapter)).ok()?).ok()?;
    (note.inputs == inputs(project, chapter)).then_some(note)
}

/// The note counts whether the check has named the page or its book.
fn path(project: &Project, chapter: &Chapter) -> PathBuf {
    let file = project.root().join(&*chapter.source.at(0).file);
    let name = digest(&[fs::canonicalize(&file).unwrap_or(file).display().to_string()]);
    lab::surroundings::get().cache.join(format!("pages/checked/{name}.json"))
}

/// The day in UTC, like `2026-03-01`.
pub(crate) fn today() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()[.."2026-03-01".len()]
        .to_owned()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn note_without_commit_and_versions_is_read() {
        let stored = r#"{"inputs":"a","date":"2027-01-04","software":"Debian 13","key":null}"#;
        let Circumstances { date, software, commit, .. } =
            serde_json::from_str::<Note>(stored).unwrap().circumstances;
        assert_eq!((date.as_str(), software.as_str(), commit), ("2027-01-04", "Debian 13", None));
    }
}
