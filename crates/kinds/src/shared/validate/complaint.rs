//! `rejected/` in the state directory: the output of a `validate` that may quote a secret.
//!
//! No message can show such an output, because messages leave the host. Each resource has one file
//! with its last complaint, until the command accepts a change.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use crate::ledger::digest;
use quorate_base::ident::ResourceId;
use quorate_base::state_file::{self, Survives};
use quorate_machine::os_error::reason;

const FOLDER: &str = "rejected";

fn file_of(state_dir: &Path, id: &ResourceId) -> PathBuf {
    state_dir.join(FOLDER).join(format!("{:.12}.txt", digest(id.to_string())))
}

/// Saves the output for the agent's user alone. Returns the words that say where it is.
pub(super) fn save(state_dir: &Path, id: &ResourceId, output: &[u8]) -> String {
    let file = file_of(state_dir, id);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(state_dir.join(FOLDER));
    match created.and_then(|()| state_file::write(&file, output, Survives::Restart)) {
        Ok(()) => format!("may quote a secret, so it is only in {} on the host", file.display()),
        Err(error) => format!(
            "may quote a secret, and cannot be saved in {}: {}",
            file.display(),
            reason(&error)
        ),
    }
}

pub(super) fn remove(state_dir: &Path, id: &ResourceId) {
    drop(fs::remove_file(file_of(state_dir, id)));
}
