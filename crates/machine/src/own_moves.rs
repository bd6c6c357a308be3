//! Prevents a resource from reacting to its own writes. A resource writes a temporary file, and
//! then renames it to the target path. The resource must ignore the inotify event for that rename.
//! Otherwise, the rename would look like a change by another program.
//!
//! Before the rename, the resource registers ("announces") the temporary file's name here. The
//! resource then ignores only the event that this rename causes. Other resources that watch the
//! same path still get the event.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The maximum number of entries in [`OwnMoves`]. The limit is far above the number of resources
/// that run at the same time. When the limit is reached, all entries are dropped.
///
/// An entry is normally removed when its inotify event arrives. If the watch is removed first, the
/// entry stays. So without a limit, the list could grow forever.
const ANNOUNCED_MAX: usize = 1024;

/// A list of the temporary files that the agent itself has renamed. Each file stays on the list
/// until the inotify event for its rename arrives. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct OwnMoves(Arc<Mutex<HashMap<OsString, u64>>>);

impl OwnMoves {
    /// Removes a renamed temporary file from the list. Returns the ID of the watch that must ignore
    /// the inotify event for this rename.
    pub fn take(&self, temporary: &OsStr) -> Option<u64> {
        self.lock().remove(temporary)
    }

    /// Empties the list of renamed files. Call this after inotify events were lost.
    pub fn clear(&self) {
        self.lock().clear();
    }

    fn announce(&self, temporary: &Path, watch: u64) {
        let mut announced = self.lock();
        if announced.len() >= ANNOUNCED_MAX {
            announced.clear();
        }
        announced.insert(temporary.into(), watch);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<OsString, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets a resource add an entry to [`OwnMoves`] when it renames a file into place. The resource
/// then does not get an event for its own rename.
#[derive(Clone, Debug, Default)]
pub struct MoveAnnouncer(Option<(OwnMoves, u64)>);

impl MoveAnnouncer {
    /// Creates a handle that records each rename in `moves`. The parameter `watch` identifies the
    /// watch that must ignore these renames.
    pub fn new(moves: OwnMoves, watch: u64) -> Self {
        MoveAnnouncer(Some((moves, watch)))
    }

    /// Registers a rename and performs it. If the rename fails, the registration is removed again.
    pub fn announced<E>(
        &self,
        temporary: &Path,
        put: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let Some((moves, watch)) = &self.0 else { return put() };
        moves.announce(temporary, *watch);
        put().inspect_err(|_| {
            moves.take(temporary.as_os_str());
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_moves_are_counted_once() {
        let moves = OwnMoves::default();
        let mover = MoveAnnouncer::new(moves.clone(), 7);
        let name = Path::new(".quorate-1");
        mover.announced(name, || Ok::<_, ()>(())).unwrap();
        assert_eq!(moves.take(OsStr::new(".quorate-2")), None);
        assert_eq!(moves.take(name.as_os_str()), Some(7));
        assert_eq!(moves.take(name.as_os_str()), None);
        mover.announced(name, || Err(())).unwrap_err();
        assert_eq!(moves.take(name.as_os_str()), None);
        MoveAnnouncer::default().announced(name, || Ok::<_, ()>(())).unwrap();
        assert_eq!(moves.take(name.as_os_str()), None, "nobody watches");
    }

    #[test]
    fn unread_moves_are_bounded() {
        let moves = OwnMoves::default();
        let mover = MoveAnnouncer::new(moves.clone(), 7);
        for number in 0..3 * ANNOUNCED_MAX {
            let name = format!(".quorate-{number}");
            mover.announced(Path::new(&name), || Ok::<_, ()>(())).unwrap();
            assert!(moves.lock().len() <= ANNOUNCED_MAX);
            assert_eq!(moves.lock().get(OsStr::new(&name)), Some(&7));
        }
    }
}
