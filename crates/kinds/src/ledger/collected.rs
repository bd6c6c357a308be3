//! Says which rule and which exports an entry comes from.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Where a collected resource comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CollectedFrom {
    pub rule: String,
    /// Each as `HOST/CHANNEL/KIND/NAME`.
    pub exports: Vec<String>,
    /// Missing in the entries of version 0.10, which go only with a withdrawal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selected_with: Option<SelectionBasis>,
}

/// The settings under which a rule has last selected the exports. If the store has others now, the
/// host can tell whether a person has changed them, or a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SelectionBasis {
    /// A digest of the labels of this host and of each exporting host, unless it has none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The revision of the export policy, or 0.
    pub policy: i64,
}

impl CollectedFrom {
    /// Whether `withdrawn` has an export, its topic, or its host.
    pub fn is_among(export: &str, withdrawn: impl Fn(&str) -> bool) -> bool {
        let mut starts = export.match_indices('/').take(3).map(|(at, _)| &export[..at]);
        withdrawn(export) || starts.any(&withdrawn)
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::{Line, LineReader, lines_of};

    #[test]
    fn stored_line_keeps_the_basis_of_its_selection() {
        let stored = include_bytes!("../../../../tests/compat/ledger-1-selected.jsonl");
        let Some(Line::Entry(entry)) = LineReader::new().read(stored) else { panic!("no entry") };
        assert!(entry.owner.collected.as_ref().unwrap().selected_with.is_some());
        assert_eq!(lines_of(None, [&entry]), stored);
    }
}
