//! Hands the content that a dry run would write to the agent, which decides whether to show it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_machine::replaced::COPY_BYTES_MAX;

/// How much content one run hands over, in bytes.
const RUN_BYTES_MAX: usize = 16 << 20;

/// The content that a file would get.
pub struct Preview {
    pub path: PathBuf,
    /// Empty if the file would be removed. `None` for a download, and if it is too large.
    pub content: Option<Vec<u8>>,
    /// The mode that the run would set.
    pub mode: Option<u32>,
    /// The local files from which the content comes.
    pub sources: Vec<PathBuf>,
}

impl Preview {
    pub(crate) fn of(path: &Path, content: &[u8]) -> Self {
        let content = (content.len() as u64 <= COPY_BYTES_MAX).then(|| content.to_vec());
        Preview { path: path.to_owned(), content, mode: None, sources: Vec::new() }
    }
}

/// The previews of one run, and the size of their content.
#[derive(Clone, Default)]
pub struct Previews(Arc<Mutex<(Vec<Preview>, usize)>>);

impl std::fmt::Debug for Previews {
    /// Omits the content, which may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Previews")
    }
}

impl Previews {
    pub(crate) fn add(&self, mut preview: Preview) {
        let (all, bytes) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *bytes += preview.content.as_ref().map_or(0, Vec::len);
        if *bytes > RUN_BYTES_MAX {
            preview.content = None;
        }
        all.push(preview);
    }

    pub fn take(&self) -> Vec<Preview> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)).0
    }
}
