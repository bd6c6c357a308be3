//! Says which state from before quorate an undo brings back.
//!
//! The rule knows no paths and no kinds. An undo either takes away what the agent has added, or
//! it puts back what the agent has found. The second is harmful, because nobody has asked for that
//! state since the site replaced it.

use super::{Claim, Effect, Entry, Fate, PUT_BACK, Part, Reason, Step, Verb};

/// The default of [`super::Undo::returning`].
pub(super) fn returning(entry: &Entry, verb: Verb) -> Option<String> {
    // The old state `false` says that the agent has added something, such as a membership.
    if verb != PUT_BACK || entry.before == false {
        return None;
    }

    // The text has no old value that may be a secret.
    let what = match (&entry.claim.aspect, entry.before.as_u64()) {
        (Part::Mode, Some(mode)) => format!("mode {mode:04o}"),
        (Part::Owner, _) => "owner".to_owned(),
        (Part::Group, _) => "group".to_owned(),
        (Part::Line(_), _) => "lines".to_owned(),
        (Part::Setting(_), _) => "value".to_owned(),
        (Part::Field(name), _) => name.clone(),
        _ => "content".to_owned(),
    };
    Some(format!("its old {what}"))
}

impl Step {
    /// What comes back from before quorate with this effect of an entry.
    pub(super) fn returning(&self, entry: &Entry, effect: &Effect) -> Option<String> {
        // A rollback is meant to bring things back, and a harmful effect has its own name.
        let (Effect::Undone(verb) | Effect::Partly(verb, _)) = effect else { return None };
        if entry.fate == Fate::Due(Reason::Rollback) {
            return None;
        }
        let what = super::of(&entry.kind)?.returning(entry, *verb)?;

        // What the agent has created has no past. But an edit may have replaced a value of others
        // in such a file, which counts for as long as the file stays.
        let Claim { object, aspect } = &entry.claim;
        let existence = self.ledger.open(&Claim::new(object, Part::Existence));
        let is_created = existence.is_some_and(|entry| entry.is_creation());
        let has_past = !is_created || (aspect.is_edit() && !self.needs.is_leaving(object));
        has_past.then_some(what)
    }
}
