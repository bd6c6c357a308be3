//! Stores pending removals in the state directory. These are the resources collected by rules with
//! `gone: remove`. After a restart, the agent must remove those that are no longer exported. The
//! file of pending removals does not exist if the store is only in memory. An agent with `--noop`
//! does not write this file.

use std::path::Path;

use crate::exchange::collector::{read_removals, write_removals};
use crate::graph::Collected;
use crate::state_file::{Survives, write_from_task};
use crate::store::Store;

/// The file in the state directory that lists the pending removals.
const FILE: &str = "removes.json";

/// Reads the pending removals from before the restart. These collected resources must be removed if
/// no host exports them any more.
pub(crate) fn recall(store: &dyn Store, state_dir: &Path) -> Vec<Collected> {
    let path = state_dir.join(FILE);
    if !store.leases_expire() {
        return Vec::new();
    }
    let Ok(bytes) = std::fs::read(&path) else { return Vec::new() };
    let pending = read_removals(&bytes);
    if pending.is_none() {
        tracing::warn!(path = %path.display(), "ignoring the damaged list of pending removals");
    }
    pending.unwrap_or_default()
}

/// Stores the removals for the next start of the agent.
pub(in crate::agent) async fn keep(
    kept: &mut Vec<Collected>,
    pending: Vec<Collected>,
    state_dir: &Path,
) {
    if pending == *kept {
        return;
    }
    let path = state_dir.join(FILE);
    match write_from_task(&path, write_removals(&pending), Survives::Restart).await {
        Ok(()) => *kept = pending,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot save the pending removals");
        }
    }
}
