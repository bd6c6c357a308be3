//! Keeps an original that leaves the ledger without having come back.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::copies::Copies;
use quorate_base::disk::RECORDS;
use quorate_base::events::{Action, Event, Kind, journal};
use quorate_base::state_file;
use quorate_kinds::builtin::file::undo::unrestored_original;
use quorate_kinds::ledger::{Entries, Entry, digest};
use quorate_machine::replaced::COPY_BYTES_MAX;

const ARCHIVE: &str = "archive/originals";

/// Saves the originals of the `ended` entries. An entry stays if that fails.
pub(crate) fn keep(ended: &mut Vec<u64>, entries: &Entries, copies: &mut Copies, state_dir: &Path) {
    let mut saved = BTreeSet::new();
    ended.retain(|n| {
        let Some(entry) = entries.get(n) else { return true };
        let Some(content) = unrestored_original(entry, state_dir) else { return true };
        saved.insert(*n);
        let path = &entry.claim.object;
        let warn = |error: &io::Error| tracing::warn!(%path, %error, "cannot keep the original");
        save(entry, content, copies, state_dir).inspect_err(warn).is_ok()
    });
    if !saved.is_empty() && RECORDS.flush().is_err() {
        ended.retain(|n| !saved.contains(n));
    }
}

fn save(entry: &Entry, content: Vec<u8>, copies: &mut Copies, state_dir: &Path) -> io::Result<()> {
    let path = Path::new(&entry.claim.object);
    // Operators on other hosts can ask for a copy, and one answer has a limit.
    let (copy, place) = if entry.owner.secret || content.len() as u64 > COPY_BYTES_MAX {
        (None, archive(path, &content, state_dir)?.display().to_string())
    } else {
        let n = copies.keep_original(path, content)?;
        (Some(n), format!("`quorate copy {n}`"))
    };
    let resource = &entry.owner.resource;
    let text = format!("{resource}: the original of {} has not come back", path.display());
    let whole = format!("{text}; see {place}");
    tracing::info!("{whole}");
    let text = if copy.is_some() { text } else { whole };
    journal::record(Event { copy, ..Event::new(Kind::Resource, Action::Kept, resource, text) });
    Ok(())
}

fn archive(path: &Path, content: &[u8], state_dir: &Path) -> io::Result<PathBuf> {
    let folder = state_dir.join(ARCHIVE);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    let file = folder.join(&digest([path.as_os_str().as_encoded_bytes(), content].concat())[..16]);
    state_file::write_durably(&file, content)?;
    Ok(file)
}
