//! Lets a run write to the ledger, so that its changes can be undone later.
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

/// Describes a resource as the owner of one of its parts.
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
    /// Whether a collect rule has made the resource. Such a run continues even if its entries
    /// cannot be saved, because a list of backends must stay current when the disk is full.
    pub is_collected: bool,
    /// Whether an earlier agent may have managed the resource without a ledger.
    pub may_adopt: bool,
    /// The numbers of the entries that this run has made.
    pub made: Mutex<Vec<u64>>,
}

impl Recorder {
    /// Starts recording the parts of one object. Nothing is written until [`ObjectNotes::save`].
    pub(crate) fn notes<'a>(&'a self, object: &'a str) -> ObjectNotes<'a> {
        ObjectNotes { recorder: self, object, drafts: Vec::new(), forgets_a_value: false }
    }

    /// Returns the open entry of a part.
    pub(crate) fn entry(&self, claim: &Claim) -> Option<Entry> {
        self.ledger.open(claim)
    }

    /// Whether the agent has created this object.
    pub(crate) fn has_created(&self, object: &str) -> bool {
        let existence = self.entry(&Claim::new(object, Part::Existence));
        existence.is_some_and(|entry| entry.is_creation())
    }

    /// Call this if the run has changed nothing. The state that it found may then be the work of an
    /// earlier agent, so its new entries are marked as having no original.
    pub fn note_unchanged(&self) {
        let new_entries = self.lock_new_entries();
        if self.may_adopt && !new_entries.is_empty() {
            self.ledger.adopt(&new_entries);
        }
    }

    /// Removes the entries of a rejected change. Others may change the object before the next
    /// attempt, which must then record the original again.
    pub(crate) fn retract(&self) {
        let ended = std::mem::take(&mut *self.lock_new_entries());
        drop(self.ledger.revise(|_| Revision { ended, ..Revision::default() }));
    }

    /// Makes the running resource the owner of an entry. This blocks.
    pub(crate) fn take_over(&self, number: u64) -> Result<(), String> {
        self.edit_entry(number, |entry| entry.owner = (self.owner)(&entry.claim.aspect))
    }

    /// Replaces the original state in an entry. This blocks.
    pub(crate) fn amend(&self, number: u64, before: Json) -> Result<(), String> {
        self.edit_entry(number, |entry| entry.before = before)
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
        self.made.lock().unwrap_or_else(PoisonError::into_inner)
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
    forgets_a_value: bool,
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
        before: impl Serialize,
    ) -> bool {
        if self.load_draft(part).is_some() {
            return false;
        }

        let claim = Claim::new(self.object, part.clone());
        let owner = (self.recorder.owner)(part);
        let mut entry = Entry::new(kind, claim, serde_json::json!(before), owner);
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
            // A missing path is created again with the last mode, so the new mode must be last.
            Part::Mode => written.last().is_some_and(|last| last == new),
            _ => written.iter().any(|value| value == new),
        };
        if is_recorded {
            return;
        }

        // The change may still fail, so the current value stays listed if the agent has written it.
        let is_current = |value: &String| Some(value.as_str()) == current;
        let forgets_a_value = written.iter().any(|value| !is_current(value) && value != new);
        written.retain(|value| is_current(value) && value != new);
        written.push(new.to_owned());

        draft.needs_saving = true;
        self.forgets_a_value |= forgets_a_value;
    }

    /// Replaces the whole list of written values. The last one is the value that the run writes.
    pub(crate) fn set_written(&mut self, part: &Part, written: Vec<String>) {
        let Some(draft) = self.load_draft(part) else { return };
        if draft.entry.written == written {
            return;
        }

        let forgets_a_value = draft.entry.written.iter().any(|value| !written.contains(value));
        draft.entry.written = written;
        draft.needs_saving = true;
        self.forgets_a_value |= forgets_a_value;
    }

    /// Replaces the original state of a part that has an entry.
    pub(crate) fn set_before(&mut self, part: &Part, before: impl Serialize) {
        let before = serde_json::json!(before);
        if let Some(draft) = self.load_draft(part)
            && draft.entry.before != before
        {
            draft.entry.before = before;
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

        // The change that replaced a forgotten value must reach the disk first. Otherwise a power
        // failure could bring that value back, and it would no longer count as the agent's.
        if self.forgets_a_value {
            self.forgets_a_value = false;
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
