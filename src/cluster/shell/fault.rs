//! Fault points, at which a test can kill this agent or one of its tasks. Fault points work only in
//! debug builds.

use crate::cluster::records::keys::ChangeKind;

/// Kills this agent if `QUORATE_FAULT` is set to `step`. With the value `STEP@FILE`, the agent dies
/// only if it can delete `FILE`. Only one agent can delete the file, so a test can kill just one of
/// several agents. With the value `STEP!`, only the calling task panics.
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

/// A fault point in a membership change by the controller. The name of the step consists of the
/// kind of change and its progress: `add-opened`, `promote-made`, `remove-closed` and so on.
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
