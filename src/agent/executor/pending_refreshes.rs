//! Saves the refreshes that are still pending when the agent stops, and delivers them after the
//! next start. For example, the agent changes a config file, but stops before it can reload the
//! service. The agent then reloads the service after the next start.
//!
//! A refresh is delivered only once. Otherwise, a refresh that reboots the machine would cause an
//! endless reboot loop. If the agent is killed, its refreshes are lost.

use std::path::Path;

use super::Executor;
use crate::ident::ResourceId;
use crate::state_file::{Survives, write_from_task};

/// The file in the state directory that holds the pending refreshes.
const FILE: &str = "refreshes.json";

/// One pending refresh: the kind and name of the changed resource, then the kind and name of the
/// resource to refresh.
type Line = [String; 4];

/// Reads the list of pending refreshes that the agent saved when it last stopped. Then deletes the
/// file.
pub(crate) fn recall(state_dir: &Path) -> Vec<(ResourceId, ResourceId)> {
    let path = state_dir.join(FILE);
    let Ok(bytes) = std::fs::read(&path) else { return Vec::new() };
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(
            path = %path.display(),
            %error,
            "cannot update a state file; some pending refreshes will not run"
        );
        return Vec::new();
    }
    let lines: Vec<Line> = serde_json::from_slice(&bytes).unwrap_or_default();
    let pair = |[kind, name, to_kind, to_name]: Line| {
        (ResourceId::new(kind, name), ResourceId::new(to_kind, to_name))
    };
    lines.into_iter().map(pair).collect()
}

impl Executor {
    /// Saves the list of pending refreshes in the state directory.
    pub(in crate::agent) async fn keep_refreshes(&self, noop: bool) {
        let pending = self.engine.unhandled_refreshes();
        if pending.is_empty() || noop {
            return;
        }
        let part = |id: &ResourceId| [id.kind().to_owned(), id.name().to_owned()];
        let line = |(from, to): &(ResourceId, ResourceId)| [part(from), part(to)].concat();
        let lines: Vec<Vec<String>> = pending.iter().map(line).collect();
        let bytes = serde_json::to_vec(&lines).unwrap_or_default();
        let path = self.surroundings.state_dir.join(FILE);
        if let Err(error) = write_from_task(&path, bytes, Survives::Restart).await {
            tracing::warn!(path = %path.display(), %error, "cannot save the list of resources that \
             still need a refresh");
        }
    }
}
