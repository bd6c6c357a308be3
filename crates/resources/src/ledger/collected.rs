//! Says which rule and which exports an entry comes from.

use serde::{Deserialize, Serialize};

/// Where a collected resource comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CollectedFrom {
    pub rule: String,
    /// Each as `HOST/CHANNEL/KIND/NAME`.
    pub exports: Vec<String>,
}

impl CollectedFrom {
    /// Whether no export is left. `is_withdrawn` gets each one, its topic, and its host.
    pub fn is_withdrawn(&self, is_withdrawn: impl Fn(&str) -> bool) -> bool {
        self.exports.iter().all(|export| {
            let mut starts = export.match_indices('/').take(3).map(|(at, _)| &export[..at]);
            is_withdrawn(export) || starts.any(&is_withdrawn)
        })
    }
}
