//! The line under the title of a chapter, which says what ran and when.
//!
//! A check notes each chapter that has passed, in the folder for generated files. The line says
//! "Checked" only if that note is for exactly this chapter, its files and its record.

use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::chapter::block::Chapter;
use crate::chapter::header::{Header, Making};
use crate::chapter::{digest, sum};
use crate::library::Library;
use crate::runner::stage::Stage;
use lab::project::{AGENT, VERSION};

/// What a check has noted about a chapter.
#[derive(Serialize, Deserialize)]
struct Note {
    /// See [`inputs`].
    inputs: String,
    /// The day of the check, in UTC.
    date: String,
    /// See [`software`].
    software: String,
}

/// A digest of a chapter's settings, text, files and record, and of the book's rules.
pub(crate) fn inputs(library: &Library, chapter: &Chapter) -> String {
    let mut parts = vec![format!("{:?}", chapter.header), digest(&chapter.source.lines)];
    parts.extend(library.files(chapter).into_values().map(|file| file.digest));
    for path in chapter.header.machines.iter().flat_map(|machines| &machines.package_files) {
        parts.push(sum(&library.read_input(chapter, path).unwrap_or_default()));
    }
    parts.extend(library.programs(chapter).into_values());
    if chapter.header.dialect.is_recorded {
        parts.push(library.read(&library.record_path(&chapter.name)).unwrap_or_default());
        parts.extend(library.rules_text().ok().flatten());
    }
    digest(&parts)
}

/// Describes the nodes for a record, such as "web, db with Debian 13 and nginx".
pub(crate) fn nodes(header: &Header) -> String {
    format!("{} with {}", header.names.join(", "), software(header, None))
}

/// Names the software on the nodes, such as "Debian 13 and nginx". With `stage`, asks the first
/// node for the versions.
pub(crate) fn software(header: &Header, stage: Option<&dyn Stage>) -> String {
    let ask = |command: &str| {
        let output = stage?.exec(header.names.first()?, command, lab::STEP_LIMIT).ok()?;
        output.lines.into_iter().next().filter(|line| output.exit == 0 && !line.is_empty())
    };
    let debian = "Debian 13".to_owned();
    let mut parts: Vec<String> = match &header.machines {
        None => {
            let agent = ask(VERSION).unwrap_or_else(|| AGENT.to_owned());
            header.debian.iter().map(|_| debian.clone()).chain([agent]).collect()
        }
        Some(machines) if machines.image.is_some() => {
            machines.image.iter().map(|image| format!("the image {image}")).collect()
        }
        Some(machines) => {
            let versioned = |name: &String| {
                let format = "'${source:Upstream-Version}'";
                let version = ask(&format!("dpkg-query -W -f {format} {name}"));
                version.map_or_else(|| name.clone(), |version| format!("{name} {version}"))
            };
            let files = machines.package_files.iter().filter_map(|path| path.rsplit('/').next());
            let packages = machines.packages.iter().map(versioned);
            [debian].into_iter().chain(packages).chain(files.map(str::to_owned)).collect()
        }
    };
    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() { last } else { format!("{} and {last}", parts.join(", ")) }
}

/// Notes that a chapter has passed with this software. With `None`, it has failed. `inputs` must be
/// from the start of the run. Ignores errors: the page then says "Recorded".
pub(crate) fn note(library: &Library, chapter: &Chapter, inputs: String, software: Option<&str>) {
    let path = path(library, chapter);
    let Some(software) = software else { return drop(fs::remove_file(path)) };
    let mut date = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    date.truncate("2026-03-01".len());
    let text = serde_json::to_string(&Note { inputs, date, software: software.to_owned() });
    let folder = path.parent().map(fs::create_dir_all);
    drop((folder, text.map(|text| fs::write(&path, text))));
}

/// Whether the chapter has passed a check as it is now, or has nothing to run.
pub(crate) fn has_passed(library: &Library, chapter: &Chapter) -> bool {
    chapter.header.making == Making::Nothing || current(library, chapter).is_some()
}

/// The line for a chapter. `None` for version 1, if nothing runs, and for a page that has not
/// passed.
pub(crate) fn line(library: &Library, chapter: &Chapter) -> Option<String> {
    let header = &chapter.header;
    if !header.dialect.shows_real_values || !chapter.blocks.iter().any(|it| it.action.has_output())
    {
        return None;
    }
    let machines = lab::ui::counted(header.nodes.into(), "machine");
    Some(match current(library, chapter) {
        Some(note) => format!("Checked on {} on {machines} with {}", note.date, note.software),
        None if !header.dialect.is_recorded => return None,
        None => format!("Recorded on {machines} with {}", software(header, None)),
    })
}

fn current(library: &Library, chapter: &Chapter) -> Option<Note> {
    let note: Note = serde_json::from_slice(&fs::read(path(library, chapter)).ok()?).ok()?;
    (note.inputs == inputs(library, chapter)).then_some(note)
}

fn path(library: &Library, chapter: &Chapter) -> PathBuf {
    if !chapter.header.dialect.is_recorded {
        // The note counts whether the check has named the page or its book.
        let file = library.root().join(&*chapter.source.at(0).file);
        let name = digest(&[fs::canonicalize(&file).unwrap_or(file).display().to_string()]);
        return lab::surroundings::get().cache.join(format!("pages/checked/{name}.json"));
    }
    library.work().join("checked").join(format!("{}.json", chapter.name))
}
