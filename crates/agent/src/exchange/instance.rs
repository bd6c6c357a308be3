//! A random ID that distinguishes this agent from another agent with the same host name. The ID is
//! kept in the state directory, so it survives a restart. Even a standalone agent has an ID.
//!
//! The ID is part of the record that marks this host as online. A restarted agent recognizes its
//! own record by the ID and keeps the record, so the host does not appear offline.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use quorate_base::state_file::{Survives, write_from_task};

/// The agent's random ID is saved under this file name in the state directory.
const FILE: &str = "exchange.json";

#[derive(Serialize, Deserialize)]
struct Instance {
    v: u64,
    instance: String,
}

/// Reads the ID, or creates one if it is missing or damaged.
///
/// An ID that cannot be saved lasts only until the agent exits. After a restart, the agent then
/// gets a new ID, as if the host had been reinstalled.
pub(super) async fn instance(state_dir: &Path) -> String {
    let path = state_dir.join(FILE);
    match tokio::fs::read(&path).await {
        Ok(bytes) => match serde_json::from_slice::<Instance>(&bytes) {
            Ok(identity) if identity.v == 1 && !identity.instance.is_empty() => {
                return identity.instance;
            }
            _ => {
                tracing::warn!(
                    path = %path.display(),
                    "the identity file of this agent is damaged, creating a new identity"
                )
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the identity of this agent")
        }
    }
    let instance = Uuid::new_v4().to_string();
    if let Err(error) = keep(&path, &instance).await {
        tracing::warn!(path = %path.display(), %error, "cannot save the identity of this agent");
    }
    instance
}

async fn keep(path: &Path, instance: &str) -> io::Result<()> {
    let identity = Instance { v: 1, instance: instance.to_owned() };
    tokio::fs::create_dir_all(path.parent().unwrap_or(path)).await?;
    write_from_task(path, serde_json::to_vec(&identity)?, Survives::PowerFailure).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn identity_survives_restarts_and_is_replaced_if_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let first = instance(&state).await;
        assert_eq!(instance(&state).await, first);
        tokio::fs::write(state.join(FILE), b"{\"v\":1").await.unwrap();
        let second = instance(&state).await;
        assert_ne!(second, first);
        assert_eq!(instance(&state).await, second);
    }
}
