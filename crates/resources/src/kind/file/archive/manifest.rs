//! What an `archive` resource has put into its directory. The agent saves this before each change,
//! so that it can finish the change after a power loss.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::contents::{Items, Selection};
use crate::kind::atomic_write::write_state;

const VERSION: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    v: u32,
    /// The digest of the archive.
    pub(super) sha256: String,
    pub(super) selection: Selection,
    pub(super) items: Items,
    /// The directories that the resource has created. The empty path is its own directory.
    pub(super) created: BTreeSet<PathBuf>,
    /// The tokens of what earlier archives have written, until that is replaced or removed.
    pub(super) outdated: BTreeMap<PathBuf, BTreeSet<String>>,
}

impl Manifest {
    /// Without a usable file, the resource starts afresh, and removes nothing.
    pub(super) fn load(file: &Path) -> Manifest {
        let stored = std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        stored
            .filter(|it: &Manifest| it.v == VERSION)
            .unwrap_or(Manifest { v: VERSION, ..Manifest::default() })
    }

    pub(super) fn save(&self, file: &Path) -> io::Result<()> {
        write_state(file, &serde_json::to_vec(self)?).map_err(io::Error::other)
    }

    /// Turns to the items of another archive.
    pub(super) fn replace_items(&mut self, items: Items) {
        // Whatever is at a new path is no edited copy of its item.
        for path in items.keys().filter(|path| !self.items.contains_key(*path)) {
            self.outdated.entry(path.clone()).or_default();
        }
        for (path, old) in std::mem::replace(&mut self.items, items) {
            if self.items.get(&path).is_none_or(|new| new.token() != old.token()) {
                self.outdated.entry(path).or_default().insert(old.token());
            }
        }
    }

    /// Notes that nothing of earlier archives is left to replace.
    pub(super) fn settle(&mut self) {
        self.outdated.clear();
        self.created.retain(|path| path.file_name().is_none() || self.items.contains_key(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = concat!(
        r#"{"v":1,"sha256":"0a","selection":{"strip":1,"include":[],"exclude":["doc"]},"#,
        r#""items":{"bin":{"directory":{"mode":493}},"#,
        r#""bin/a":{"file":{"sha256":"1b","bytes":2,"mode":420,"entry":3}},"#,
        r#""b":{"link":{"target":"bin/a"}}},"created":["","bin"],"outdated":{"c":["2c"]}}"#,
    );

    #[test]
    fn stored_sample_is_read_and_written_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("manifest");
        std::fs::write(&file, SAMPLE).unwrap();
        let sample: serde_json::Value = serde_json::from_str(SAMPLE).unwrap();
        assert_eq!(serde_json::json!(Manifest::load(&file)), sample);

        std::fs::write(&file, SAMPLE.replace(r#""v":1"#, r#""v":2"#)).unwrap();
        assert_eq!(Manifest::load(&file).items, Items::new());
    }
}
