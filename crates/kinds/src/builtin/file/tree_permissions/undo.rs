//! Records the owners and modes that a tree had, and puts them back.
//!
//! The ledger has one entry for each declared attribute of a tree. The old values are in the file
//! for that entry's original content. A path that appears later has no old value.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Member, list};
use crate::kind::fields::text;
use crate::kind::{self, PUT_BACK, UndoEffect};
use crate::ledger::{Ledger, Part};
use crate::shared::paths::entry::{DirEntry, EntryKind};
use crate::shared::paths::job::FileJob;
use crate::shared::paths::privacy;
use crate::shared::paths::private_content::outlasts_undos;
use crate::shared::paths::root::Root;
use quorate_base::disk::CHANGES;
use quorate_base::spec::Fields;
use quorate_machine::directory::OpenDirectory;
use quorate_machine::permissions::{SET_ID_BITS, WantedPermissions};
use quorate_machine::resource_state::write_state;

const VERSION: u32 = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::builtin::file) enum Attribute {
    Owner,
    Group,
    Mode,
}

impl Attribute {
    const ALL: [Attribute; 3] = [Attribute::Owner, Attribute::Group, Attribute::Mode];

    pub(in crate::builtin::file) fn declared(fields: &Fields) -> impl Iterator<Item = Attribute> {
        Attribute::ALL.into_iter().filter(|attribute| match attribute {
            Attribute::Owner => text(fields, "owner").is_some(),
            Attribute::Group => text(fields, "group").is_some(),
            Attribute::Mode => text(fields, "mode").or(text(fields, "dirmode")).is_some(),
        })
    }

    pub(in crate::builtin::file) fn part(self) -> Part {
        Part::field(match self {
            Attribute::Owner => "owners",
            Attribute::Group => "groups",
            Attribute::Mode => "modes",
        })
    }

    fn of_one_path(self) -> Part {
        match self {
            Attribute::Owner => Part::Owner,
            Attribute::Group => Part::Group,
            Attribute::Mode => Part::Mode,
        }
    }

    fn found_on(self, member: &Member) -> u32 {
        match self {
            Attribute::Owner => member.found.attributes.uid,
            Attribute::Group => member.found.attributes.gid,
            Attribute::Mode => member.found.attributes.mode,
        }
    }

    fn among(self, rights: &mut WantedPermissions) -> &mut Option<u32> {
        match self {
            Attribute::Owner => &mut rights.ids.uid,
            Attribute::Group => &mut rights.ids.gid,
            Attribute::Mode => &mut rights.mode,
        }
    }
}

/// One attribute of all paths of a tree.
#[derive(Debug, Serialize, Deserialize)]
struct OldValues {
    v: u32,
    /// By the path in the tree, with escapes for all but printable ASCII.
    paths: BTreeMap<String, OldValue>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OldValue {
    before: u32,
    written: u32,
}

impl OldValues {
    fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|values: &OldValues| values.v == VERSION)
    }

    fn read(file: &Path) -> Option<Self> {
        OldValues::decode(&std::fs::read(file).ok()?)
    }
}

fn key(member: &Member) -> String {
    member.path.as_os_str().as_bytes().escape_ascii().to_string()
}

/// Saves the values that the first run finds, and those that each run is about to write.
pub(super) fn record(path: &Path, members: &[Member], job: &FileJob<'_>) -> Result<(), String> {
    let Some((recorder, object)) = job.recorder.zip(path.to_str()) else { return Ok(()) };
    for attribute in Attribute::declared(&recorder.fields) {
        let mut notes = recorder.start_notes(object);
        notes.record_original("file", &attribute.part(), ());
        notes.save()?;
        let Some(entry) = notes.get(&attribute.part()) else { continue };
        let file = Ledger::original(job.state_dir, entry.n);
        if file.exists() && !members.iter().any(Member::differs) {
            continue;
        }

        let known = OldValues::read(&file);
        let is_first = known.is_none();
        let mut has_news = is_first;
        let mut values = known.unwrap_or(OldValues { v: VERSION, paths: BTreeMap::new() });
        for member in members {
            let mut wanted = member.wanted;
            let Some(written) = *attribute.among(&mut wanted) else { continue };
            if is_first {
                values
                    .paths
                    .insert(key(member), OldValue { before: attribute.found_on(member), written });
            } else if let Some(value) = values.paths.get_mut(&key(member)) {
                has_news |= value.written != written;
                value.written = written;
            }
        }
        if has_news {
            write_state(&file, &serde_json::to_vec(&values).expect("all keys are text"))?;
        }
    }
    Ok(())
}

/// Puts back one attribute wherever it still is as the agent has set it.
pub(in crate::builtin::file) fn put_back(
    path: &Path,
    job: &kind::UndoJob,
) -> io::Result<UndoEffect> {
    let attribute = Attribute::ALL.into_iter().find(|it| it.part() == job.entry.claim.aspect);
    let values = OldValues::read(&Ledger::original(&job.cx.state_dir, job.entry.n));
    let Some((attribute, values)) = attribute.zip(values) else { return Ok(UndoEffect::Nothing) };

    let mut root = Root::of(DirEntry::of(&OpenDirectory::to(path)?).enter()?)?;
    let mut effect = UndoEffect::Nothing;
    let mut stays_private = false;
    let managed = job.cx.managed.paths();
    for mut member in list(&mut root, &job.cx.cancel)?.members.into_iter().rev() {
        let Some(&OldValue { mut before, written }) = values.paths.get(&key(&member)) else {
            continue;
        };
        if before == written || attribute.found_on(&member) != written {
            continue;
        }

        let is_private = || privacy::is_private(member.found.attributes.mode);
        let whole = path.join(&member.path);
        let is_filled = !job.is_rollback() && managed.contains(&whole);
        if member.found.sort != EntryKind::Directory
            && privacy::opens(&attribute.of_one_path(), written, before, is_private)
            && (is_filled || outlasts_undos(&whole, job))
        {
            stays_private = true;
            continue;
        }

        // The interim owner may have replaced the program.
        if attribute == Attribute::Mode && member.found.sort != EntryKind::Directory {
            before &= written | !SET_ID_BITS;
        }
        *attribute.among(&mut member.wanted) = Some(before);
        if job.cx.apply {
            member.correct(&mut root)?;
        }
        effect = UndoEffect::Undone(PUT_BACK);
    }
    CHANGES.places().add_tree(path);
    let why = "the files that the site still fills stay private";
    Ok(match effect {
        UndoEffect::Undone(verb) if stays_private => UndoEffect::Partly(verb, vec![why.to_owned()]),
        _ if stays_private => UndoEffect::Withheld(why.to_owned()),
        effect => effect,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_sample_is_read_and_written_the_same() {
        let sample = r#"{"v":1,"paths":{"lib/\\xff":{"before":0,"written":33}}}"#;
        let values = OldValues::decode(sample.as_bytes()).unwrap();
        assert_eq!(values.paths[r"lib/\xff"], OldValue { before: 0, written: 33 });
        assert_eq!(serde_json::to_string(&values).unwrap(), sample);
        assert!(OldValues::decode(sample.replace(":1,", ":2,").as_bytes()).is_none());
    }
}
