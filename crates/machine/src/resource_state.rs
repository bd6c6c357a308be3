//! The state file of a resource, which holds the data that must survive a restart of the agent.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::atomic_write::explain;
use super::os_error::reason;
use quorate_base::disk::CHANGES;
use quorate_base::ident::ResourceId;
use quorate_base::state_file::write_durably;

/// Returns the path of a resource's state file. The file name is a digest of the resource name,
/// because resource names may be long and contain any character.
pub fn state_file(state_dir: &Path, id: &ResourceId) -> PathBuf {
    let digest = Sha256::digest(id.name().as_bytes());
    let name = hex::encode(digest);
    state_dir.join("kinds").join(id.kind()).join(name)
}

/// Writes the state file of a resource, after the changes that it may describe. Only the agent's
/// user can read the file. The error is a message for the user.
pub fn write_state(path: &Path, bytes: &[u8]) -> Result<(), String> {
    if let Some(parent) = path.parent() {
        let mut builder = fs::DirBuilder::new();
        let made = builder.recursive(true).mode(0o700).create(parent);
        made.map_err(|error| format!("cannot create {}: {}", parent.display(), reason(&error)))?;
    }
    await_changes()?;
    write_durably(path, bytes).map_err(|error| explain(path, &error))
}

/// Waits until the changes so far are on the disk. The error is a message for the user.
pub fn await_changes() -> Result<(), String> {
    CHANGES.flush().map_err(|error| format!("cannot sync a change to disk: {}", reason(&error)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::permissions::MODE_MASK;

    #[test]
    fn state_of_any_name_has_a_short_private_place() {
        let dir = tempfile::tempdir().unwrap();
        let id = ResourceId::new("password", "../../x/".repeat(300).as_str());
        let path = state_file(dir.path(), &id);
        write_state(&path, b"secret").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & MODE_MASK, 0o600);
        assert_eq!(fs::metadata(path.parent().unwrap()).unwrap().mode() & MODE_MASK, 0o700);
    }
}
