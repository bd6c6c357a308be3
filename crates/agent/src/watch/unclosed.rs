//! Tracks files that were written or truncated, but have not been closed. The agent waits for a
//! pause in the writes before it checks such a file. An immediate check could read incomplete
//! content. The watcher cannot simply wait for a close event, because truncate(2) causes none.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

/// How long the agent waits after the last write before it checks an unclosed file.
const PAUSE: Duration = Duration::from_millis(500);

/// The files that were written but not closed. Maps each file's watch ID to the time of the last
/// write.
#[derive(Debug, Default)]
pub(super) struct Unclosed {
    written: HashMap<u64, Instant>,
    check_at: Option<Instant>,
}

impl Unclosed {
    pub(super) fn wrote(&mut self, id: u64, now: Instant) {
        self.written.insert(id, now);
        self.check_at.get_or_insert(now + PAUSE);
    }

    /// Forgets a file after it was closed or its watch was removed.
    pub(super) fn forget(&mut self, id: u64) {
        self.written.remove(&id);
    }

    /// Returns the time at which the next call of [`Unclosed::at_rest`] is due.
    pub(super) fn next(&self) -> Option<Instant> {
        self.check_at
    }

    /// Returns the watch IDs of the files without a recent write, and stops tracking these files.
    pub(super) fn at_rest(&mut self, now: Instant) -> BTreeSet<u64> {
        let rests = |written: &Instant| *written + PAUSE <= now;
        let ids = self.written.iter().filter(|(_, at)| rests(at)).map(|(id, _)| *id).collect();
        self.written.retain(|_, at| !rests(at));
        // Use a single timer for all files, because there can be many files.
        self.check_at = (!self.written.is_empty()).then(|| now + PAUSE / 2);
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_file_is_reported_once_after_a_pause() {
        let (mut unclosed, start) = (Unclosed::default(), Instant::now());
        let after = |millis| start + Duration::from_millis(millis);
        unclosed.wrote(1, start);
        unclosed.wrote(2, after(400));
        unclosed.wrote(3, after(100));
        unclosed.forget(3);
        assert_eq!(unclosed.next(), Some(after(500)));
        assert_eq!(unclosed.at_rest(after(500)), BTreeSet::from([1]));
        assert_eq!(unclosed.next(), Some(after(750)));
        assert_eq!(unclosed.at_rest(after(750)), BTreeSet::new());
        assert_eq!(unclosed.at_rest(after(1000)), BTreeSet::from([2]));
        assert_eq!(unclosed.next(), None);
    }
}
