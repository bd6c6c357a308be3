//! Lets a run write to the ledger, the host's record of old states from which changes are undone.
//!
//! The agent puts a [`Recorder`] into the context of a run. Before the run changes an object, it
//! records the *original* state of each *part* that it manages, such as the content or the mode of
//! a file. Each part has one *entry* in the ledger, which stays *open* until it is undone or given
//! up.
//!
//! A resource records each part at its first run, even if it changes nothing. Otherwise the repair
//! of a deleted file would count as its creation.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use serde_json::Value as Json;

use super::{Claim, Deploy, Entries, Entry, Ledger, Part, Revision, SharedOwner};
use quorate_base::spec::Fields;
use quorate_machine::resource_state::await_changes;

/// How many written contents the entry of a collected file lists before the older ones are dropped.
const COLLECTED_CONTENTS_MAX: usize = 8;

/// Returns the *owner* to store in the entry of a part: the resource that manages the part.
pub type Describer = Box<dyn Fn(&Part) -> SharedOwner + Send + Sync>;

/// The access of one run to the ledger. Only a resource that may have to be undone gets one.
pub struct Recorder {
    pub ledger: Arc<Ledger>,
    /// The deploy that new entries belong to, if the host runs one.
    pub deploy: Option<Deploy>,
    /// The fields of the resource, as declared.
    pub fields: Fields,
    /// Describes the resource for a new entry.
    pub owner: Describer,
    /// Whether the resource was collected from another host. Such a run continues even if its
    /// entries cannot be saved, because a load balancer's list of backends, for example, must stay
    /// current when the disk is full.
    pub is_collected: bool,
    /// Whether an earlier agent may have managed the resource without a ledger. See
    /// [`Recorder::note_unchanged`].
    pub may_adopt: bool,
    /// The numbers of the entries that this run has added to the ledger.
    pub new_entries: Mutex<Vec<u64>>,
}

impl Recorder {
    /// Starts recording the parts of one object. Nothing is written until [`ObjectNotes::save`].
    pub(crate) fn start_notes<'a>(&'a self, object: &'a str) -> ObjectNotes<'a> {
        ObjectNotes { recorder: self, object, drafts: Vec::new(), drops_a_written_value: false }
    }

    /// Returns the open entry for `claim`, which names an object and one of its parts.
    pub(crate) fn entry(&self, claim: &Claim) -> Option<Entry> {
        self.ledger.open(claim)
    }

    /// Whether the agent has created this object.
    pub(crate) fn has_created(&self, object: &str) -> bool {
        let existence = self.entry(&Claim::new(object, Part::Existence));
        existence.is_some_and(|entry| entry.is_creation())
    }

    /// Call this if the run has changed nothing. The state that it found may then be the work of an
    /// earlier agent, so its new entries are *adopted*: marked as having no known original.
    pub fn note_unchanged(&self) {
        let new_entries = self.lock_new_entries();
        if self.may_adopt && !new_entries.is_empty() {
            self.ledger.adopt(&new_entries);
        }
    }

    /// Removes this run's entries after its change was rejected. Another program may change the
    /// object before the next attempt, which must then record the original again.
    pub(crate) fn remove_new_entries(&self) {
        let ended = std::mem::take(&mut *self.lock_new_entries());
        let removal = Revision { ended, ..Revision::default() };
        drop(self.ledger.revise(|_| removal));
    }

    /// Makes the running resource the owner of an entry. Does blocking I/O.
    pub(crate) fn take_over(&self, number: u64) -> Result<(), String> {
        self.edit_entry(number, |entry| entry.owner = (self.owner)(&entry.claim.aspect))
    }

    /// Replaces the original state in an entry. Does blocking I/O.
    pub(crate) fn replace_original(&self, number: u64, original: Json) -> Result<(), String> {
        self.edit_entry(number, |entry| entry.before = original)
    }

    /// Changes an entry in the ledger, if it still exists.
    fn edit_entry(&self, number: u64, edit: impl FnOnce(&mut Entry)) -> Result<(), String> {
        self.ledger.revise(|entries: &Entries| {
            let mut revision = Revision::default();
            if let Some(mut entry) = entries.get(&number).cloned() {
                edit(&mut entry);
                revision.changed.push(entry);
            }
            revision
        })?;
        Ok(())
    }

    fn lock_new_entries(&self) -> MutexGuard<'_, Vec<u64>> {
        self.new_entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The entries of one object that a run has read or changed, and not saved yet.
///
/// Besides the original, an entry lists the values that the agent has *written*. An undo reverts
/// only those, because any other value comes from another program or a person.
pub(crate) struct ObjectNotes<'a> {
    recorder: &'a Recorder,
    object: &'a str,
    drafts: Vec<Draft>,
    /// Whether a value was removed from the written values of an entry.
    drops_a_written_value: bool,
}

/// The run's copy of one entry.
struct Draft {
    entry: Entry,
    needs_saving: bool,
}

impl ObjectNotes<'_> {
    /// Records the original state of a part, unless the part already has an entry. Returns whether
    /// the entry is new.
    pub(crate) fn record_original(
        &mut self,
        kind: &str,
        part: &Part,
        original: impl Serialize,
    ) -> bool {
        if self.load_draft(part).is_some() {
            return false;
        }

        let claim = Claim::new(self.object, part.clone());
        let owner = (self.recorder.owner)(part);
        let mut entry = Entry::new(kind, claim, serde_json::json!(original), owner);
        entry.deploy = self.recorder.deploy.clone();
        self.drafts.push(Draft { entry, needs_saving: true });
        true
    }

    /// Records that the object, which was missing, becomes a directory.
    pub(crate) fn record_new_directory(&mut self) {
        if let Some(draft) = self.load_draft(&Part::Existence)
            && draft.needs_saving
        {
            draft.entry.directory = draft.entry.is_creation();
        }
    }

    /// Records that the run is about to replace the value `current` with `new`.
    pub(crate) fn record_write(&mut self, part: &Part, current: Option<&str>, new: &str) {
        let Some(draft) = self.load_draft(part) else { return };
        let written = &mut draft.entry.written;

        let is_recorded = match part {
            // A deleted path is recreated with the last mode in the list, so only that one counts.
            Part::Mode => written.last().is_some_and(|last| last == new),
            _ => written.iter().any(|value| value == new),
        };
        if is_recorded {
            return;
        }

        // The list shrinks to `new`, plus `current` if the agent has written that, because the
        // change may still fail. For example, writing c over b turns [a, b] into [b, c].
        let is_current = |value: &String| Some(value.as_str()) == current;
        let drops_a_written_value = written.iter().any(|value| !is_current(value) && value != new);
        written.retain(|value| is_current(value) && value != new);
        written.push(new.to_owned());

        draft.needs_saving = true;
        self.drops_a_written_value |= drops_a_written_value;
    }

    /// Like [`Self::record_write`], for the whole content of a path.
    ///
    /// Before an older value is dropped, the file and its directory must be synced. A collected
    /// file changes often and is urgent, so it drops several values at a time.
    pub(crate) fn record_content_write(&mut self, part: &Part, current: &str, new: &str) {
        if self.recorder.is_collected
            && let Some(draft) = self.load_draft(part)
            && can_append(&draft.entry.written, new)
        {
            draft.entry.written.push(new.to_owned());
            draft.needs_saving = true;
        } else {
            self.record_write(part, Some(current), new);
        }
    }

    /// Replaces the whole list of written values. The last one is the value that the run writes.
    pub(crate) fn set_written(&mut self, part: &Part, written: Vec<String>) {
        let Some(draft) = self.load_draft(part) else { return };
        if draft.entry.written == written {
            return;
        }

        let drops_a_written_value =
            draft.entry.written.iter().any(|value| !written.contains(value));
        draft.entry.written = written;
        draft.needs_saving = true;
        self.drops_a_written_value |= drops_a_written_value;
    }

    /// Replaces the original state of a part that has an entry.
    pub(crate) fn set_original(&mut self, part: &Part, original: impl Serialize) {
        let original = serde_json::json!(original);
        if let Some(draft) = self.load_draft(part)
            && draft.entry.before != original
        {
            draft.entry.before = original;
            draft.needs_saving = true;
        }
    }

    /// Returns the entry of a part, including the changes that are not saved yet.
    pub(crate) fn get(&mut self, part: &Part) -> Option<&Entry> {
        self.load_draft(part).map(|draft| &draft.entry)
    }

    /// Adds the changed entries to the ledger. `Context::before_change` syncs them to the disk.
    pub(crate) fn save(&mut self) -> Result<(), String> {
        let unsaved = self.drafts.drain(..).filter(|draft| draft.needs_saving);
        let entries: Vec<Entry> = unsaved.map(|draft| draft.entry).collect();
        if entries.is_empty() {
            return Ok(());
        }

        // The change that replaced a dropped value must reach the disk first. Otherwise a power
        // failure could bring that value back, and it would no longer count as the agent's.
        if self.drops_a_written_value {
            self.drops_a_written_value = false;
            await_changes()?;
        }

        let must_be_saved = !self.recorder.is_collected;
        let new_numbers = self.recorder.ledger.add(entries, must_be_saved)?;
        self.recorder.lock_new_entries().extend(new_numbers);
        Ok(())
    }

    /// Returns the draft of a part, and copies it from the ledger on first use. Returns `None` if
    /// the part has no open entry.
    fn load_draft(&mut self, part: &Part) -> Option<&mut Draft> {
        if let Some(index) = self.drafts.iter().position(|draft| draft.entry.claim.aspect == *part)
        {
            return Some(&mut self.drafts[index]);
        }
        let entry = self.recorder.entry(&Claim::new(self.object, part.clone()))?;
        self.drafts.push(Draft { entry, needs_saving: false });
        self.drafts.last_mut()
    }
}

/// Whether `new` can be added to the contents of a collected file without dropping any. A list with
/// a link or a directory stays short, because its last value must tell the type of the path.
fn can_append(written: &[String], new: &str) -> bool {
    let is_digest = |value: &str| value.bytes().all(|byte| byte.is_ascii_hexdigit());
    written.len() < COLLECTED_CONTENTS_MAX
        && is_digest(new)
        && written.iter().all(|value| is_digest(value) && value != new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Owner, digest};

    /// Writes these values one after another. Returns how often that had to wait for the disk, and
    /// the values that the ledger lists in the end.
    fn write_all(is_collected: bool, values: &[String]) -> (usize, Vec<String>) {
        let state = tempfile::tempdir().unwrap();
        let recorder = Recorder {
            ledger: Arc::new(Ledger::empty(state.path())),
            deploy: None,
            fields: Fields::new(),
            owner: Box::new(|_| Owner::default().into()),
            is_collected,
            may_adopt: false,
            new_entries: Mutex::default(),
        };
        let mut syncs = 0;
        let mut current = "missing";
        for value in values {
            let mut notes = recorder.start_notes("/list");
            notes.record_original("file", &Part::Existence, false);
            notes.record_content_write(&Part::Existence, current, value);
            syncs += usize::from(notes.drops_a_written_value);
            notes.save().unwrap();
            current = value;
        }
        (syncs, recorder.entry(&Claim::new("/list", Part::Existence)).unwrap().written)
    }

    #[test]
    fn collected_file_drops_old_contents_several_at_a_time() {
        let contents = Vec::from_iter((0..17).map(|number| digest(number.to_string())));
        assert_eq!(write_all(true, &contents), (2, contents[14..].to_vec()));
        assert_eq!(write_all(false, &contents), (15, contents[15..].to_vec()));
    }

    #[test]
    fn collected_path_forgets_a_link_as_soon_as_any_other() {
        let values = ["link /target".to_owned(), digest("one"), digest("two")];
        assert_eq!(write_all(true, &values), (1, values[1..].to_vec()));
    }
}
