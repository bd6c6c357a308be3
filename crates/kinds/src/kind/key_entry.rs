//! Names an ssh key in the graph.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// One key of one user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyEntry {
    pub(crate) user: String,
    /// `None` for the usual files in the home directory.
    pub(crate) file: Option<PathBuf>,
    /// The fingerprint, because the key may be sealed.
    pub(crate) fingerprint: String,
}
