//! Describes the planned actions of a `file` for the outcome of its run.

use super::observed::Observed;
use super::plan::Action;
use super::wanted::Wanted;

/// Describes the steps for the user, for example `content written, mode set to 0644 (was 0600)`.
pub(super) fn describe(observed: &Observed, actions: &[Action], wanted: &Wanted) -> String {
    let words = actions.iter().map(|action| match action {
        // A file and a link replace each other in one step. The user must still see the removal.
        Action::MakeLink { new: false, .. } if matches!(observed, Observed::File { .. }) => {
            "old file removed, link created".to_owned()
        }
        Action::Write { new: false, .. } if matches!(observed, Observed::Link { .. }) => {
            "old link removed, file created".to_owned()
        }
        // If there are several steps, each step names its object. For example, when a file replaces
        // a directory, the message is `empty directory removed, file created`.
        Action::MakeFile(_) | Action::Write { new: true, .. } if actions[0] != *action => {
            "file created".to_owned()
        }
        Action::RemoveFile if actions.len() > 1 => "old file removed".to_owned(),
        Action::RemoveDirectory if actions.len() > 1 => "empty directory removed".to_owned(),
        Action::RemoveTree if actions.len() > 1 => "old directory tree removed".to_owned(),
        _ => describe_action(action, wanted),
    });
    words.collect::<Vec<_>>().join(", ")
}

fn describe_action(action: &Action, wanted: &Wanted) -> String {
    match action {
        Action::MakeParents => "parent directories created".to_owned(),
        Action::MakeDirectory(_) => "directory created".to_owned(),
        Action::MakeFile(_) | Action::Write { new: true, .. } => "created".to_owned(),
        Action::Write { new: false, .. } => "content written".to_owned(),
        Action::MakeLink { new: true, .. } => "link created".to_owned(),
        Action::MakeLink { new: false, .. } => "link target changed".to_owned(),
        Action::SetMode { from, to } => format!("mode set to {to:04o} (was {from:04o})"),
        Action::RemoveFile | Action::RemoveDirectory => "removed".to_owned(),
        Action::RemoveTree => "removed with all its content".to_owned(),
        Action::SetOwner(ids) => {
            let mut changes = Vec::new();
            if let (Some(_), Some(owner)) = (ids.uid, &wanted.owner) {
                changes.push(format!("owner set to {owner}"));
            }
            if let (Some(_), Some(group)) = (ids.gid, &wanted.group) {
                changes.push(format!("group set to {group}"));
            }
            changes.join(", ")
        }
    }
}
