//! Remembers which version of a source has worked.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Repository;
use crate::kind::Context;
use crate::ledger::{self, digest};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::resource_state::{state_file, write_state};

pub(super) const FORMAT: u32 = 1;

/// The last successful trial of a source. A missing or unreadable record only costs another trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) format: u32,
    /// The digest of the source and its key.
    pub(super) files: String,
    /// The digest of the fields that have given these files. `None` while a change of them fails.
    pub(super) declaration: Option<String>,
    /// Since 1970.
    pub(super) tried_at_ms: u64,
}

impl Record {
    pub(super) fn load(id: &ResourceId, cx: &Context) -> Option<Record> {
        Record::parse(&std::fs::read(state_file(&cx.state_dir, id)).ok()?)
    }

    fn parse(bytes: &[u8]) -> Option<Record> {
        serde_json::from_slice(bytes).ok().filter(|record: &Record| record.format == FORMAT)
    }

    /// Stores this as the record of the running resource.
    pub(super) fn save(&self, cx: &Context) -> Result<(), String> {
        let id = cx.in_graph.id();
        if Record::load(id, cx).as_ref() == Some(self) {
            return Ok(());
        }
        write_state(&state_file(&cx.state_dir, id), serde_json::json!(self).to_string().as_bytes())
    }

    /// Whether one of these moments has passed since the trial.
    pub(super) fn is_outdated(&self, moments_ms: &[u64], now_ms: u64) -> bool {
        moments_ms.iter().any(|moment| (self.tried_at_ms..=now_ms).contains(moment))
    }
}

/// The digest of the fields of a resource, without the values that it receives.
pub(super) fn declaration(id: &ResourceId, cx: &Context) -> Option<String> {
    let fields = cx.in_graph.graph.fields_of(id)?;
    let names: Vec<&str> = fields.keys().collect();
    Some(digest(serde_json::json!(ledger::stored(fields, &names)).to_string()))
}

/// Whether the source is missing, or has not worked yet as it is declared now.
pub(super) fn is_untried(id: &ResourceId, fields: &Fields, cx: &Context) -> bool {
    !Path::new(&Repository::of(id, fields).source_path()).exists()
        || Record::load(id, cx).is_none_or(|record| record.declaration != declaration(id, cx))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"declaration":"d1","files":"f1","format":1,"tried_at_ms":2000}"#;

    #[test]
    fn stored_record_opens_unless_its_format_is_newer() {
        let declaration = Some("d1".to_owned());
        let record = Record { format: 1, files: "f1".to_owned(), declaration, tried_at_ms: 2000 };
        assert_eq!(Record::parse(STORED.as_bytes()), Some(record));
        assert_eq!(Record::parse(STORED.replace(":1,", ":2,").as_bytes()), None);
    }

    #[test]
    fn only_an_event_since_the_trial_calls_for_another() {
        let record = Record::parse(STORED.as_bytes()).unwrap();
        assert!(!record.is_outdated(&[1000, 4000], 3000));
        assert!(record.is_outdated(&[1000, 4000], 4000));
    }
}
