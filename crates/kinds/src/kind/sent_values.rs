//! Collects what a run hands back besides its outcome: the values that it sends to other resources,
//! and the files that it has replaced.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Previews;
use quorate_base::spec::{Fields, Value};
use quorate_machine::replaced::{COPIES_BYTES_MAX, Replaced};

/// The values that one run sends to other resources. A value is sent only if its key is listed in
/// [`Kind::sends`](super::Kind::sends).
#[derive(Clone, Debug, Default)]
pub struct SentValues {
    outbox: Arc<Mutex<Outbox>>,
    previews: Option<Previews>,
}

#[derive(Debug, Default)]
struct Outbox {
    sent: Fields,
    withheld: Withheld,
    replaced: Vec<Replaced>,
    /// The total size of the old content of the replaced files.
    replaced_bytes: u64,
}

/// Explains why some values cannot be sent to other resources. Each key is the name of a value,
/// such as `stdout`. The text for that key gives the reason, and advice for the user.
pub type Withheld = BTreeMap<&'static str, &'static str>;

impl SentValues {
    /// For a dry run that also says which content it would write.
    pub fn with_previews(previews: Previews) -> Self {
        SentValues { outbox: Arc::default(), previews: Some(previews) }
    }

    /// Set if the agent wants the content that a dry run would write.
    pub(crate) fn previews(&self) -> Option<&Previews> {
        self.previews.as_ref()
    }

    /// Stores a value under the name `key`. If the run succeeds, other resources can receive the
    /// value.
    pub fn put(&self, key: &str, value: Value) {
        self.lock().sent.insert(key.to_owned(), value);
    }

    /// Records that the value named `key` cannot be sent to other resources. The parameter `why`
    /// gives the reason, such as `is longer than 64 KiB; write it to a file`. The error message
    /// shows this reason directly after `key`.
    pub fn withhold(&self, key: &'static str, why: &'static str) {
        self.lock().withheld.insert(key, why);
    }

    /// Removes and returns all values that [`SentValues::put`] has stored.
    pub fn take(&self) -> Fields {
        std::mem::take(&mut self.lock().sent)
    }

    /// Notes a file whose content the run has replaced. Holds no more content than the agent could
    /// keep.
    pub(crate) fn replaced(&self, mut file: Replaced) {
        let mut outbox = self.lock();
        outbox.replaced_bytes += file.content.len() as u64;
        if outbox.replaced_bytes > COPIES_BYTES_MAX {
            file.content = Vec::new();
        }
        outbox.replaced.push(file);
    }

    /// Removes and returns the sent values, the withheld values and the replaced files.
    pub fn take_all(&self) -> (Fields, Withheld, Vec<Replaced>) {
        let Outbox { sent, withheld, replaced, .. } = std::mem::take(&mut *self.lock());
        (sent, withheld, replaced)
    }

    fn lock(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
