//! Versions of packages: the patterns that match them, and the record of an upgrade.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The version of each package.
pub(super) type Versions = BTreeMap<String, String>;

/// What one change of a package's version has done to the other installed packages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Upgrade {
    /// The spellings of the version that the package had.
    pub(super) from: Vec<String>,
    /// The old and the new version of each other package.
    pub(super) parts: BTreeMap<String, [String; 2]>,
}

/// Whether `version` equals `pattern`, or starts with the text before its final `*`.
pub(super) fn fits(pattern: &str, version: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == version, |start| version.starts_with(start))
}
