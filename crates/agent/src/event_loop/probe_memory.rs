//! Saves what the agent knows about its health checks, so that its restart changes no verdict.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Agent;
use quorate_base::state_file::{self, Survives};

/// Exists only while a probe is failed.
const FILE: &str = "probes.json";
const VERSION: u32 = 1;

/// Names of probes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProbeMemory {
    failed: BTreeSet<String>,
    /// Always empty, but version 1 of the file has this key.
    new: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    v: u32,
    probes: ProbeMemory,
}

impl Agent {
    /// Without a readable file, each probe starts without a history.
    pub(super) fn restore_probes(&mut self) {
        let bytes = std::fs::read(self.state_dir.join(FILE)).unwrap_or_default();
        let Ok(Saved { v: VERSION, probes }) = serde_json::from_slice(&bytes) else { return };

        self.executor.recall_failed_probes(probes.failed.clone());
        self.saved_probes = probes;
    }

    pub(super) async fn save_probes(&mut self) {
        let probes =
            ProbeMemory { failed: self.executor.failed_probes().clone(), new: BTreeSet::new() };
        if probes == self.saved_probes || self.settings.noop {
            return;
        }

        self.saved_probes = probes.clone();
        let path = self.state_dir.join(FILE);
        let result = if probes == ProbeMemory::default() {
            state_file::remove(&path)
        } else {
            let bytes = serde_json::to_vec(&Saved { v: VERSION, probes }).unwrap_or_default();
            // A sync would delay the withdrawal, and a power failure restarts the services anyway.
            state_file::write_from_task(&path, bytes, Survives::Restart).await
        };
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "cannot update a state file");
        }
    }
}
