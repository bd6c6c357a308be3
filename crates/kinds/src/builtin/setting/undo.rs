//! Records the old value of a setting in its old spelling, and puts it back.

use std::ops::Range;
use std::path::Path;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::{Address, Setting, ini, json, read, splice, toml};
use crate::builtin::edit_undo;
use crate::kind::fields::Reader;
use crate::kind::{
    PUT_BACK, Passage, Profile, REMOVE, Reverted, TextUndo, Undo, UndoEffect, UndoJob, VALIDATE,
};
use crate::ledger::{Claim, Entry, ObjectNotes, Part, digest};
use crate::risk::Risk;
use crate::shared::access::rules::{may_restore_rules, profile_of_edit};
use crate::shared::lines::{self, Removed, split_mark};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::bytes::Bytes;
use quorate_machine::line_end;

const KIND: &str = "setting";
const GAP: &str = "gap";

/// The old state of a setting.
#[derive(Serialize, Deserialize)]
struct Before {
    address: Address,
    dialect: Option<String>,
    /// The text of the value. `None` if the file lacked the setting.
    value: Option<Bytes>,
    /// The lines of a setting that the agent has removed or moved.
    lines: Vec<Removed>,
}

/// What an edit has added around a setting.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Section {
    /// The JSON object at this path.
    Object(Vec<String>),
    /// A heading. The entry's `written` has [`GAP`] if an empty line came with it.
    Heading(Bytes),
}

impl Setting {
    /// The place of the value that counts. In an INI file, it starts after the key.
    fn value_in(&self, text: &[u8]) -> Option<Range<usize>> {
        let (mark, body) = split_mark(text);
        let range = match &self.address {
            Address::Ini { .. } => ini::value_range(body, self.ini(body)?),
            Address::Json { objects, key } => {
                json::value_range(str::from_utf8(body).ok()?, objects, key)
            }
            Address::Toml { tables, key } => {
                toml::value_range(str::from_utf8(body).ok()?, tables, key)
            }
        }?;
        Some(range.start + mark.len()..range.end + mark.len())
    }

    /// The file with another value, or without the setting.
    fn with(&self, text: &[u8], value: Option<&[u8]>) -> Result<Vec<u8>, String> {
        let value = value.map(|value| String::from_utf8_lossy(value).into_owned());
        let edit = Setting { value, ..self.clone() }.plan(text, &())?;
        Ok(edit.map_or_else(|| text.to_vec(), |edit| edit.content))
    }

    /// The sections around the setting, from the outside, and then the setting itself.
    fn parts(&self) -> (Vec<Part>, Part) {
        let (sections, key) = match &self.address {
            Address::Ini { section, key } => (vec![section.clone().unwrap_or_default()], key),
            Address::Toml { tables, key } => (vec![tables.join(".")], key),
            Address::Json { objects, key } => {
                ((0..=objects.len()).map(|depth| objects[..depth].join(".")).collect(), key)
            }
        };
        let own = format!("[{}] {key}", sections.last().map_or("", |name| name));
        (sections.into_iter().map(Part::Section).collect(), Part::Setting(own))
    }

    pub(crate) fn claims(&self) -> Vec<Claim> {
        let (sections, own) = self.parts();
        let parts = sections.into_iter().chain([Part::Existence, Part::LineBreak, own]);
        Claim::all(&self.path.to_string_lossy(), parts)
    }

    pub(crate) fn note(&self, notes: &mut ObjectNotes<'_>, old: &[u8], new: Option<&[u8]>) {
        let (sections, part) = self.parts();
        if new.is_none() && (self.value.is_none() || notes.get(&part).is_some()) {
            return;
        }
        let new = new.unwrap_or(old);
        let from = self.value_in(old);
        let to = self.value_in(new);
        // A setting that the agent adds once more may need its section once more.
        let is_added = |entry: &Entry| from.is_none() && entry.before["value"].is_null();
        if notes.get(&part).is_none_or(is_added) {
            let mut lines = Vec::new();
            if let Address::Json { objects, .. } = &self.address {
                for (depth, section) in sections.iter().enumerate() {
                    if object_in(old, &objects[..depth]).is_none() {
                        notes.record_original(
                            KIND,
                            section,
                            Section::Object(objects[..depth].to_vec()),
                        );
                    }
                }
            } else if from.as_ref().map(|it| it.start) != to.as_ref().map(|it| it.start)
                && let (Ok(old_rest), Ok(new_rest)) = (self.with(old, None), self.with(new, None))
            {
                lines = lines::removed(old, &old_rest);
                let added = lines::removed(&new_rest, &old_rest);
                if let Some(heading) = added.iter().find(|it| !it.text.0.trim_ascii().is_empty()) {
                    notes.record_original(
                        KIND,
                        &sections[0],
                        Section::Heading(heading.text.clone()),
                    );
                    notes.record_write(
                        &sections[0],
                        None,
                        if added.len() > 1 { GAP } else { "no gap" },
                    );
                }
            }
            let before = Before {
                address: self.address.clone(),
                dialect: self.ini(split_mark(old).1).map(|it| it.dialect.name.to_owned()),
                value: from.clone().map(|range| Bytes(old[range].to_vec())),
                lines,
            };
            notes.record_original(KIND, &part, before);
        }
        notes.record_write(&part, Some(&token(old, from)), &token(new, to));
    }

    fn put_back(&self, text: &[u8], before: &Before, written: &[String]) -> Reverted {
        if let Err(why) = self.with(text, None).or_else(|_| self.with(text, Some(b"0"))) {
            return Err(UndoEffect::Kept(why));
        }
        let range = self.value_in(text);
        let old = before.value.as_ref().map(|value| &*value.0);
        let is_ours = written.contains(&token(text, range.clone()));
        if range.clone().map(|range| &text[range]) == old && (before.lines.is_empty() || !is_ours) {
            return Err(UndoEffect::Nothing);
        }
        if !is_ours {
            return Err(UndoEffect::changed_by_others());
        }
        let rest = match (range, old) {
            (Some(range), Some(old)) if before.lines.is_empty() => {
                return Ok((splice(text, range, old, "").content, PUT_BACK));
            }
            (Some(range), _) => self.remove(text, range)?,
            (None, _) => text.to_vec(),
        };
        if old.is_none() {
            return Ok((rest, REMOVE));
        }
        let whole = lines::put_back(&rest, &before.lines);
        match self.address {
            _ if self.value_in(&whole).map(|range| &whole[range]) == old => Ok((whole, PUT_BACK)),
            Address::Ini { .. } => Err(UndoEffect::kept("its old place in the file is gone")),
            _ => Ok((self.with(&rest, old).map_err(UndoEffect::Kept)?, PUT_BACK)),
        }
    }

    /// Removes the setting whose value is at `value`, and nothing that others have added.
    fn remove(&self, text: &[u8], value: Range<usize>) -> Result<Vec<u8>, UndoEffect> {
        let without = self.with(text, None).map_err(UndoEffect::Kept)?;
        if matches!(self.address, Address::Json { .. }) {
            return Ok(without);
        }
        let tail = &text[value.end..lines::around(text, value.end).end];
        if !matches!(tail.trim_ascii(), b"" | b";") {
            return Err(UndoEffect::kept("others have added text to its line"));
        }
        let above = text[..value.start].iter().rposition(|byte| *byte == b'\n');
        let start = above.map_or(split_mark(text).0.len(), |end| end + 1);
        Ok(splice(text, start..value.end + tail.len(), b"", "").content)
    }
}

/// Identifies a value, whatever white space is around its separator.
fn token(text: &[u8], value: Option<Range<usize>>) -> String {
    let Some(value) = value.map(|range| text[range].trim_ascii()) else {
        return "missing".to_owned();
    };
    digest(value.trim_prefix(b"=").trim_ascii())
}

/// The text of the JSON object at a path.
fn object_in<'t>(text: &'t [u8], path: &[String]) -> Option<&'t str> {
    let text = str::from_utf8(split_mark(text).1).ok()?;
    let Some((key, objects)) = path.split_last() else {
        return Some(text.trim()).filter(|text| !text.is_empty());
    };
    Some(&text[json::value_range(text, objects, key)?])
}

fn remove_section(file: &Path, text: &[u8], section: &Section, has_gap: bool) -> Reverted {
    let not_empty = || UndoEffect::kept("its section is not empty");
    match section {
        Section::Object(path) => match (object_in(text, path), path.split_last()) {
            (None, _) => Err(UndoEffect::Nothing),
            (Some("{}"), None) => Ok((Vec::new(), REMOVE)),
            (Some("{}"), Some((key, objects))) => {
                let address = Address::Json { objects: objects.to_vec(), key: key.clone() };
                Ok((
                    Setting::at(file, address, None).with(text, None).map_err(UndoEffect::Kept)?,
                    REMOVE,
                ))
            }
            (Some(_), _) => Err(not_empty()),
        },
        Section::Heading(heading) => {
            let mut lines = lines::of(text);
            let is_ours = |line: &&[u8]| line_end::without(line) == line_end::without(&heading.0);
            let at = lines.iter().rposition(is_ours).ok_or(UndoEffect::Nothing)?;
            let is_blank = |line: &&[u8]| line.trim_ascii().is_empty();
            let starts: &[&[u8]] =
                if heading.0.starts_with(b"[") { &[b"["] } else { &[b"match ", b"host "] };
            let next = lines[at + 1..].iter().find(|line| !is_blank(line));
            let next = next.map(|line| line.trim_ascii().to_ascii_lowercase());
            if next.is_some_and(|next| !starts.iter().any(|start| next.starts_with(start))) {
                return Err(not_empty());
            }
            lines.remove(at);
            let mut around = [at.wrapping_sub(1), at].into_iter().filter(|_| has_gap);
            if let Some(gap) = around.find(|at| lines.get(*at).is_some_and(is_blank)) {
                lines.remove(gap);
            }
            Ok((lines.concat(), REMOVE))
        }
    }
}

#[derive(Debug)]
pub(super) struct Settings;

#[async_trait]
impl Undo for Settings {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        read(&mut Reader::new(fields), id).claims()
    }

    fn fields(&self) -> &'static [&'static str] {
        &[VALIDATE]
    }

    fn profile(&self, entry: &Entry) -> Profile {
        profile_of_edit(entry)
    }

    fn may_restore(&self, id: &ResourceId, fields: &Fields, _: Passage) -> Option<Risk> {
        may_restore_rules(&self.claims(id, fields))
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        job.blocking(|job| {
            let path = Path::new(&job.entry.claim.object);
            if matches!(job.entry.claim.aspect, Part::Section(_)) {
                let section = job.entry.before()?;
                // In a dry run, the section still has its settings.
                let plan = |text: &[u8]| {
                    Ok(remove_section(path, text, &section, job.entry.written == [GAP]))
                };
                return if job.cx.apply {
                    edit_undo::undo(job, plan)
                } else {
                    Ok(UndoEffect::Nothing)
                };
            }
            edit_undo::undo(job, |text| revert(job, text))
        })
        .await
    }

    fn in_text(&self) -> Option<TextUndo> {
        Some(revert)
    }
}

fn revert(job: &UndoJob, text: &[u8]) -> Result<Reverted, String> {
    let entry = &job.entry;
    let before: Before = entry.before()?;
    let dialect = ini::DIALECTS.iter().find(|it| before.dialect.as_deref() == Some(it.name));
    let setting = Setting::at(Path::new(&entry.claim.object), before.address.clone(), dialect);
    let setting = Setting { parses: job.cx.cache.get(), ..setting };
    Ok(setting.put_back(text, &before, &entry.written))
}
