//! Decides whether a write, or an old owner, group or mode, would open a path to further users.

use std::collections::HashSet;
use std::path::Path;

use super::mode::Mode;
use crate::kind::InGraph;
use crate::ledger::snapshot::Snapshot;
use crate::ledger::{Claim, Entry, Fate, Part, Recorder};

/// The bits that let the group and all others read and write.
const SHARED: u32 = 0o066;
const ALL_READ: u32 = 0o004;
const GROUP_READS: u32 = 0o040;

/// The mode of a new file with private content.
pub(crate) const OWNER_ONLY: u32 = 0o600;

/// Follows the path of a file that has not received private content.
pub(crate) const IS_OPEN: &str = "all users can read it, and the content is private; declare its \
    `mode` with a `file` resource, such as \"0600\" with the right `owner`, or \"0644\" to \
    allow this";

/// The mode that an existing path takes from the source of a copy. A group or others who cannot
/// read the path now gain nothing.
pub(crate) fn without_new_readers(copied: u32, now: u32) -> u32 {
    let mut mode = copied;
    for class in [0o070, 0o007] {
        if now & class & 0o044 == 0 {
            mode &= now | !class;
        }
    }
    mode
}

/// Whether a declared mode itself lets all users read, whatever the file had before.
pub(crate) fn grants_reading(mode: &Mode) -> bool {
    !is_private(mode.apply(0, false))
}

pub(crate) fn is_private(mode: u32) -> bool {
    mode & ALL_READ == 0
}

/// For a private file with `group` and no `mode`. A site cannot tell if only the host knows that
/// the content is private.
pub(crate) fn warn_about_group(mode: Option<u32>, in_graph: &InGraph) {
    if mode.is_some_and(|mode| mode & GROUP_READS == 0) {
        in_graph.warn("its content is private, so its group cannot read it; declare its `mode`");
    }
}

/// Whether the change of an attribute from `now` to `before` lets further users in.
pub(crate) fn opens(part: &Part, now: u32, before: u32, is_private: impl Fn() -> bool) -> bool {
    match part {
        Part::Mode => before & !now & SHARED != 0,
        // root needs no permission.
        Part::Owner | Part::Group => before != now && before != 0 && is_private(),
        _ => false,
    }
}

fn written_value(entry: &Entry) -> Option<u32> {
    entry.written.last()?.parse().ok()
}

/// The mode that the agent has written, if the entry is one for a mode that locks others out.
fn private_mode(entry: &Entry) -> Option<u32> {
    written_value(entry).filter(|mode| entry.claim.aspect == Part::Mode && is_private(*mode))
}

/// The same for the undo of an entry, as far as the ledger tells.
pub fn undo_widens_access(entry: &Entry, is_private: impl Fn() -> bool) -> bool {
    // A created path has no old mode. Without its entry, it would be created again for all to read.
    if entry.before.is_null() {
        return private_mode(entry).is_some();
    }

    let part = &entry.claim.aspect;
    let before = || entry.before::<Option<u32>>().ok().flatten();
    let values = part.is_attribute().then(|| written_value(entry).zip(before())).flatten();
    values.is_some_and(|(now, before)| opens(part, now, before, is_private))
}

/// Whether an undo takes a private mode away, alone or with its path. A rollback may lead to a
/// deploy that has kept the mode without declaring it, and then only this entry knows it.
pub(crate) fn loses_private_mode(entry: &Entry) -> bool {
    private_mode(entry).is_some() && undo_widens_access(entry, || true)
}

/// The private mode that the agent keeps for a path, even if no resource declares it any more.
/// Whichever resource creates the path again must use it.
pub(crate) fn kept_mode(path: &Path, recorder: Option<&Recorder>) -> Option<u32> {
    let entry = recorder?.entry(&Claim::new(path.to_str()?, Part::Mode))?;
    private_mode(&entry).filter(|_| entry.fate == Fate::Managed)
}

impl Entry {
    /// Explains an owner or a mode that stays, because its undo would open the path.
    pub fn why_rights_stay(&self) -> String {
        let what = match written_value(self) {
            Some(mode) if self.claim.aspect == Part::Mode && !is_private(mode) => {
                format!("its mode stays {mode:04o}")
            }
            _ => "it stays private".to_owned(),
        };
        format!("{what}, because it has content from the site")
    }
}

/// The files that the agent has created with a content. That stays for as long as the file does.
pub fn filled_paths<'e>(entries: impl Iterator<Item = &'e Entry>) -> HashSet<&'e str> {
    let filled = entries.filter(|it| it.is_open() && it.is_creation() && it.is_no_directory());
    filled.map(|entry| entry.claim.object.as_str()).collect()
}

/// The paths that the agent has made or found private.
pub fn private_paths<'e>(entries: impl Iterator<Item = &'e Entry>) -> HashSet<&'e str> {
    let mode = |entry: &Entry| match entry.claim.aspect {
        Part::Mode => written_value(entry),
        Part::Content => match entry.before().ok()? {
            Snapshot::File { attributes, .. } => Some(attributes.mode),
            _ => None,
        },
        _ => None,
    };
    let private = entries.filter(|entry| mode(entry).is_some_and(is_private));
    private.map(|entry| entry.claim.object.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_gives_an_existing_path_no_new_readers() {
        for (copied, now, wanted) in [
            (0o644, 0o600, 0o600),
            (0o755, 0o640, 0o750),
            (0o755, 0o711, 0o711),
            (0o755, 0o644, 0o755),
            (0o600, 0o644, 0o600),
        ] {
            assert_eq!(without_new_readers(copied, now), wanted, "{copied:o} {now:o}");
        }
    }

    #[test]
    fn only_further_readers_and_writers_open_a_path() {
        for (part, now, before, is_private, wanted) in [
            (Part::Mode, 0o600, 0o644, true, true),
            (Part::Mode, 0o644, 0o666, false, true),
            (Part::Mode, 0o644, 0o600, false, false),
            (Part::Mode, 0o644, 0o755, false, false),
            (Part::Owner, 0, 33, true, true),
            (Part::Owner, 0, 33, false, false),
            (Part::Group, 33, 0, true, false),
        ] {
            assert_eq!(opens(&part, now, before, || is_private), wanted, "{part:?} {before:o}");
        }
    }
}
