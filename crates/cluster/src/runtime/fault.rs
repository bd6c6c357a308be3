//! Fault points, at which a test can kill this agent or one of its tasks. Fault points work only in
//! debug builds.

use crate::records::keys::ChangeKind;

/// Marks a place where a test can inject a crash. The parameter `step` gives the place a name. A
/// test puts that name in the environment variable `QUORATE_FAULT`. For example, `point("spawned")`
/// reacts to these values:
///
/// - `spawned`: the agent is killed.
/// - `spawned@FILE`: the agent is killed if it can delete `FILE`. Only one agent can delete the
///   file, so a test can kill just one of several agents.
/// - `spawned!`: the calling task panics.
pub fn point(step: &str) {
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

/// Calls [`point`], so that a test can crash the controller during a membership change. The name of
/// the fault point is `{kind}-{done}`, for example `add-opened`.
///
/// The parameter `done` is the step that has just finished:
///
/// - `opened`: the controller has recorded the change in the store.
/// - `made`: etcd has made the change.
/// - `closed`: the controller has recorded the outcome.
pub(super) fn change_point(kind: ChangeKind, done: &str) {
    if cfg!(debug_assertions) {
        let kind = match kind {
            ChangeKind::Add => "add",
            ChangeKind::Promote => "promote",
            ChangeKind::Remove => "remove",
        };
        point(&format!("{kind}-{done}"));
    }
}
