//! Reads and writes the files of a [`Memory`].

use std::io;
use std::path::Path;
use std::time::Duration;

use super::desired::{Desired, Memory, StateFile};
use super::exchange::{operator_settings, saved_exports};
use quorate_base::disk::CHANGES;
use quorate_base::state_file::{remove, write_durably};
use quorate_base::task;
use quorate_exchange::exports::collector::FirstResults;

const KEEPS_FILES: &str = "this host might keep files that are no longer exported";

/// Gives a new state directory an empty list of results. Only so can a later start tell it from
/// that of an older agent. Call this before any task saves labels or exports.
pub(super) fn prepare(state_dir: &Path) {
    let results = StateFile::Results;
    let traces =
        [results.name(), StateFile::Heard.name(), saved_exports::FILE, operator_settings::FILE];
    if !traces.iter().any(|name| state_dir.join(name).exists()) {
        // The first plan writes the file again, and reports a failure.
        drop(write(&state_dir.join(results.name()), results, FirstResults::default().encode()));
    }
}

pub(super) fn recall(state_dir: &Path, has_lasting_store: bool, start: Duration) -> Memory {
    let mut memory = Memory::new(start);
    if has_lasting_store {
        memory.assume_results();
    }
    for file in StateFile::ALL {
        let path = state_dir.join(file.name());
        if (has_lasting_store || file == StateFile::Heard)
            && let Ok(bytes) = std::fs::read(&path)
            && memory.recall(file, &bytes).is_err()
        {
            let effect = match file {
                StateFile::Guards => "`max_drop` starts with the present exports",
                StateFile::Heard | StateFile::Removals => KEEPS_FILES,
                StateFile::Results => "the present rules count as having had a result",
            };
            tracing::warn!(path = %path.display(), "ignoring a damaged state file; {effect}");
        }
    }
    memory
}

/// Waits for the disk, and tells `desired` about a failure.
pub(super) async fn save(
    state_dir: &Path,
    file: StateFile,
    content: Option<Vec<u8>>,
    desired: &mut Desired,
) {
    let path = state_dir.join(file.name());
    let target = path.clone();
    let written = task::spawn_blocking(move || write(&target, file, content)).await;
    let Err(error) = written.unwrap_or_else(|failure| Err(failure.into())) else { return };

    let path = path.display();
    match file {
        StateFile::Guards => {
            let effect = "a restart would end the holds of `max_drop`";
            desired.note_unsaved(file, Some(format!("cannot save {path}: {error}; {effect}")));
        }
        StateFile::Heard => tracing::warn!(%path, %error, "cannot update a state file"),
        StateFile::Results => {
            let effect = "after a restart, resources may wait for their rules again";
            tracing::warn!(%path, %error, "cannot save a state file; {effect}");
            desired.note_unsaved(file, None);
        }
        StateFile::Removals => {
            let effect = format!("after a restart, {KEEPS_FILES}");
            tracing::warn!(%path, %error, "cannot save a state file; {effect}");
            desired.note_unsaved(file, None);
        }
    }
}

fn write(path: &Path, file: StateFile, content: Option<Vec<u8>>) -> io::Result<()> {
    let Some(content) = content else { return remove(path) };
    match file {
        // An outdated file could bring back older exports, so a failure leaves none.
        StateFile::Guards => write_durably(path, &content).inspect_err(|_| drop(remove(path))),
        StateFile::Heard | StateFile::Results => write_durably(path, &content),
        // A removal leaves the list only when it is on the disk.
        StateFile::Removals => CHANGES.flush().and_then(|()| write_durably(path, &content)),
    }
}
