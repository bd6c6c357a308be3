//! Lets a run write to the ledger.
//!
//! A resource records each part at its first run, even if it changes nothing. Otherwise the repair
//! of a deleted file would count as its creation.

use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;
use serde_json::Value as Json;

use super::{Claim, Deploy, Entry, Ledger, Part, Revision, SharedOwner};
use quorate_base::spec::Fields;
use quorate_machine::atomic_write::await_changes;

/// Describes a resource for the entry of one of its parts.
pub type Describer = Box<dyn Fn(&Part) -> SharedOwner + Send + Sync>;

/// The way of one run to the ledger. Only a resource that may have to be undone gets one.
pub struct Recorder {
    pub ledger: Arc<Ledger>,
    pub deploy: Option<Deploy>,
    /// The fields of the resource, as declared.
    pub fields: Fields,
    /// Describes the resource for a new entry.
    pub owner: Describer,
    /// Whether a rule makes the resource. A list of backends must follow them even if the state
    /// directory is too full for its original.
    pub is_collected: bool,
    /// Whether an earlier agent may have managed the resource without a ledger.
    pub may_adopt: bool,
    /// The entries that this run has made.
    pub made: Mutex<Vec<u64>>,
}

impl Recorder {
    pub(crate) fn notes<'a>(&'a self, object: &'a str) -> Notes<'a> {
        Notes { recorder: self, object, entries: Vec::new(), forgets_a_value: false }
    }

    /// Ends the entries of a rejected change. Others may change the part before the next attempt.
    pub(crate) fn retract(&self) {
        let ended = std::mem::take(&mut *self.made.lock().unwrap_or_else(PoisonError::into_inner));
        drop(self.ledger.revise(|_| Revision { ended, ..Revision::default() }));
    }

    /// Call this if the run has changed nothing. It may then have found the agent's own work.
    pub fn note_unchanged(&self) {
        let made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if self.may_adopt && !made.is_empty() {
            self.ledger.adopt(&made);
        }
    }

    /// Gives an entry to the running resource. This blocks.
    pub(crate) fn take_over(&self, n: u64) -> Result<(), String> {
        let revision = |all: &super::Entries| {
            let mut changed = Vec::from_iter(all.get(&n).cloned());
            for entry in &mut changed {
                entry.owner = (self.owner)(&entry.claim.aspect);
            }
            Revision { changed, ..Revision::default() }
        };
        Ok(self.ledger.revise(revision)?)
    }

    /// The open entry of a part.
    pub(crate) fn entry(&self, claim: &Claim) -> Option<Entry> {
        self.ledger.open(claim)
    }

    /// Replaces the old state in entry `n`. This blocks.
    pub(crate) fn amend(&self, n: u64, before: Json) -> Result<(), String> {
        let revision = |all: &super::Entries| {
            let amended = all.get(&n).map(|entry| Entry { before, ..entry.clone() });
            Revision { changed: Vec::from_iter(amended), ..Revision::default() }
        };
        Ok(self.ledger.revise(revision)?)
    }

    /// Whether the agent has created this object.
    pub(crate) fn has_created(&self, object: &str) -> bool {
        self.ledger.open(&Claim::new(object, Part::Existence)).is_some_and(|it| it.is_creation())
    }
}

/// The entries of one object that a run has looked at, and whether it has changed each.
pub(crate) struct Notes<'a> {
    recorder: &'a Recorder,
    object: &'a str,
    entries: Vec<(Entry, bool)>,
    /// Whether an earlier value stops counting as the agent's. No power loss may bring it back.
    forgets_a_value: bool,
}

impl Notes<'_> {
    fn find(&mut self, part: &Part) -> Option<&mut (Entry, bool)> {
        if !self.entries.iter().any(|(entry, _)| entry.claim.aspect == *part) {
            let entry = self.recorder.ledger.open(&Claim::new(self.object, part.clone()))?;
            self.entries.push((entry, false));
        }
        self.entries.iter_mut().find(|(entry, _)| entry.claim.aspect == *part)
    }

    pub(crate) fn get(&mut self, part: &Part) -> Option<&Entry> {
        self.find(part).map(|(entry, _)| &*entry)
    }

    /// Makes the entry of a part, unless it has one. Returns whether the entry is new.
    pub(crate) fn first(&mut self, kind: &str, part: &Part, before: impl Serialize) -> bool {
        if self.find(part).is_some() {
            return false;
        }
        let claim = Claim::new(self.object, part.clone());
        let entry = Entry {
            deploy: self.recorder.deploy.clone(),
            ..Entry::new(kind, claim, serde_json::json!(before), (self.recorder.owner)(part))
        };
        self.entries.push((entry, true));
        true
    }

    /// Notes that the object, which was missing, becomes a directory.
    pub(crate) fn creates_directory(&mut self) {
        if let Some((entry, true)) = self.find(&Part::Existence) {
            entry.directory = entry.is_creation();
        }
    }

    /// Notes that the run replaces the value `now` with `new`. The change may still fail, so `now`
    /// goes on counting if the agent has written it.
    pub(crate) fn writes(&mut self, part: &Part, now: Option<&str>, new: &str) {
        // A path is created again with the last mode, so a mode that returns must move to the end.
        let is_known = |written: &[String]| match part {
            Part::Mode => written.last().is_some_and(|last| last == new),
            _ => written.iter().any(|old| old == new),
        };
        if let Some((entry, is_changed)) = self.find(part)
            && !is_known(&entry.written)
        {
            let forgets_a_value = entry.written.iter().any(|old| Some(&**old) != now && old != new);
            entry.written.retain(|old| Some(&**old) == now && old != new);
            entry.written.push(new.to_owned());
            *is_changed = true;
            self.forgets_a_value |= forgets_a_value;
        }
    }

    /// Says exactly which values count as the agent's. The last one is what the run writes.
    pub(crate) fn set_written(&mut self, part: &Part, written: Vec<String>) {
        if let Some((entry, is_changed)) = self.find(part)
            && entry.written != written
        {
            let forgets_a_value = entry.written.iter().any(|old| !written.contains(old));
            entry.written = written;
            *is_changed = true;
            self.forgets_a_value |= forgets_a_value;
        }
    }

    /// Replaces the old state of a part that has an entry.
    pub(crate) fn set_before(&mut self, part: &Part, before: impl Serialize) {
        let before = serde_json::json!(before);
        if let Some((entry, is_changed)) = self.find(part)
            && entry.before != before
        {
            entry.before = before;
            *is_changed = true;
        }
    }

    /// Writes the changed entries. They reach the disk with [`Context::before_change`].
    pub(crate) fn save(&mut self) -> Result<(), String> {
        let changed = self.entries.drain(..).filter(|(_, is_changed)| *is_changed);
        let changed: Vec<Entry> = changed.map(|(entry, _)| entry).collect();
        if changed.is_empty() {
            return Ok(());
        }
        if std::mem::take(&mut self.forgets_a_value) {
            await_changes()?;
        }
        let new = self.recorder.ledger.add(changed, !self.recorder.is_collected)?;
        self.recorder.made.lock().unwrap_or_else(PoisonError::into_inner).extend(new);
        Ok(())
    }
}
