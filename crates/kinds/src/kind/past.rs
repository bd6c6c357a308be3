//! Says which state from before quorate an undo brings back.
//!
//! The rule knows no paths and no kinds. An undo either takes away what the agent has added, or
//! it puts back what the agent has found. The second is harmful, because nobody has asked for that
//! state since the site replaced it.

use super::{PUT_BACK, UndoEffect, Verb};
use crate::ledger::{Entry, Part};

/// Where the object of an entry comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectOrigin {
    Found,
    CreatedAndStays,
    CreatedAndLeaves,
}

/// What comes back from before quorate with this effect of an entry.
pub fn returning(
    entry: &Entry,
    effect: &UndoEffect,
    origin: impl FnOnce() -> ObjectOrigin,
) -> Option<String> {
    // A rollback is meant to bring things back, and a harmful effect has its own name.
    let (UndoEffect::Undone(verb) | UndoEffect::Partly(verb, _)) = effect else { return None };
    if entry.is_rollback() {
        return None;
    }
    let what = super::find_undo(&entry.kind)?.returning(entry, *verb)?;

    let has_past = match origin() {
        ObjectOrigin::Found => true,
        // An edit may have replaced a value of others in a file that the agent has created.
        ObjectOrigin::CreatedAndStays => entry.claim.aspect.is_edit(),
        ObjectOrigin::CreatedAndLeaves => false,
    };
    has_past.then_some(what)
}

/// The default of [`super::Undo::returning`].
pub(super) fn old_state(entry: &Entry, verb: Verb) -> Option<String> {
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
