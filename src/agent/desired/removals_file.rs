//! Saves a list of resources in the state directory. The list holds each resource that was
//! collected with `gone: remove`. An export can be withdrawn while the agent is stopped. After a
//! restart, the agent uses the list to find the resources that it must remove.
//!
//! The file is not written with `--noop`, or if the store is only in memory.

use std::path::Path;

use quorate_base::disk::CHANGES;
use quorate_base::state_file::write_durably;
use quorate_base::store::Store;
use quorate_exchange::exchange::collector::{read_removals, write_removals};
use quorate_resources::graph::Collected;

/// The file in the state directory that lists the pending removals.
const FILE: &str = "removes.json";

/// Reads the list of resources that the previous agent process collected with `gone: remove`. If
/// one of these resources is no longer exported, the agent must remove it.
pub(crate) fn recall(store: &dyn Store, state_dir: &Path) -> Vec<Collected> {
    let path = state_dir.join(FILE);
    if !store.leases_expire() {
        return Vec::new();
    }
    let Ok(bytes) = std::fs::read(&path) else { return Vec::new() };
    let pending = read_removals(&bytes);
    if pending.is_none() {
        tracing::warn!(
            path = %path.display(),
            "ignoring a damaged state file; this host might keep files that are no longer exported"
        );
    }
    pending.unwrap_or_default()
}

/// Saves `pending` in the state directory. `pending` lists the resources that were collected with
/// `gone: remove`. The parameter `kept` is the caller's copy of the saved list. A successful write
/// sets `kept` to `pending`.
pub(in crate::agent) async fn keep(
    kept: &mut Vec<Collected>,
    pending: Vec<Collected>,
    state_dir: &Path,
) {
    if pending == *kept {
        return;
    }
    let path = state_dir.join(FILE);
    let (file, bytes) = (path.clone(), write_removals(&pending));
    // A removal leaves the list only when it is on the disk.
    let write = move || CHANGES.flush().and_then(|()| write_durably(&file, &bytes));
    match tokio::task::spawn_blocking(write).await.unwrap_or_else(|it| Err(it.into())) {
        Ok(()) => *kept = pending,
        Err(error) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot save a state file; after a restart, this host might keep files that are \
                 no longer exported"
            );
        }
    }
}
