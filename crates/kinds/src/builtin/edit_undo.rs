//! Undoes a line or a setting, unless the old content would do damage.

use std::cell::RefCell;
use std::path::Path;

use crate::kind::file_edit::Edit;
use crate::kind::{Reverted, UndoEffect, UndoJob};
use crate::shared::access::rules;
use crate::shared::edit::{behind_link, part};
use quorate_machine::directory::missing;

/// Undoes a part of the entry's file. `plan` gives the new content, or the effect without a change.
pub(super) fn undo(
    job: &UndoJob,
    plan: impl Fn(&[u8]) -> Result<Reverted, String>,
) -> Result<UndoEffect, String> {
    let path = Path::new(&job.entry.claim.object);
    let target = behind_link(path).unwrap_or_else(|_| path.to_owned());
    match target.symlink_metadata() {
        Err(error) if missing(&error) => return Ok(UndoEffect::Nothing),
        Ok(found) if !found.is_file() => return Ok(UndoEffect::changed_by_others()),
        _ => {}
    }
    let effect = RefCell::new(UndoEffect::Nothing);
    let plan = |old: &[u8]| {
        let (older, verb) = match plan(old)? {
            Ok(planned) => planned,
            Err(without_change) => {
                effect.replace(without_change);
                return Ok(None);
            }
        };
        let (content, of_change) = rules::review(path, old, older, verb, job);
        let objection = job.objection_to(path, &content)?;
        let changes = objection.is_none() && content != old;
        effect.replace(objection.unwrap_or(of_change));
        Ok(changes.then_some(Edit { content, step: verb[1] }))
    };
    part(path, &job.cx, plan, |_, _, _| ())?;
    Ok(effect.into_inner())
}
