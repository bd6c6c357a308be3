//! Places where a test kills this agent or ends one of its tasks. Only debug builds have them.

use crate::cluster::records::keys::ChangeKind;

/// Kills this agent if `QUORATE_FAULT` names this step. `STEP@FILE` kills it only if the file
/// exists, and removes the file. So only one of several hosts with the same setting dies. `STEP!`
/// ends only the calling task, not the agent.
pub(crate) fn point(step: &str) {
    if !cfg!(debug_assertions) {
        return;
    }
    let Ok(wanted) = std::env::var("QUORATE_FAULT") else { return };
    let (wanted, file) = wanted.split_once('@').map_or((&*wanted, None), |(w, f)| (w, Some(f)));
    assert!(wanted.strip_suffix('!') != Some(step), "a test wanted this task to end here");
    if wanted == step && file.is_none_or(|file| std::fs::remove_file(file).is_ok()) {
        nix::sys::signal::raise(nix::sys::signal::Signal::SIGKILL).ok();
    }
}

/// A fault point in a membership change by the controller. The step consists of the kind of change
/// and its progress: `add-opened`, `promote-made`, `remove-closed` and so on.
pub(super) fn change(kind: ChangeKind, done: &str) {
    if cfg!(debug_assertions) {
        let kind = match kind {
            ChangeKind::Add => "add",
            ChangeKind::Promote => "promote",
            ChangeKind::Remove => "remove",
        };
        point(&format!("{kind}-{done}"));
    }
}
