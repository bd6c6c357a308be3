//! What the store knows about the removal of a host.

use serde::{Deserialize, Serialize};

use crate::questions;
use quorate_base::ident::HostName;

/// `host remove` gives this label to a host as its last step. `host add` lets only such a name in
/// again by itself.
pub const LABEL: &str = "quorate/removed";

const VERSION: u32 = 1;

/// How far a host has got. Its job writes this, because no agent is left to answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Progress {
    /// The agent is about to stop.
    Begun,
    /// The agent has stopped for good, and the keys are deleted.
    Stopped,
    /// The programs are gone too.
    Uninstalled,
    /// Why the job has not finished.
    Failed(String),
}

#[derive(Serialize, Deserialize)]
struct Record {
    v: u32,
    progress: Progress,
}

impl Progress {
    /// The key in the store. It is among the answers, which each host may write.
    pub fn key(host: &HostName) -> String {
        questions::answer_key(host, "removal")
    }

    pub fn encode(self) -> Vec<u8> {
        serde_json::json!(Record { v: VERSION, progress: self }).to_string().into_bytes()
    }

    /// Returns `None` if the format is invalid or unknown.
    pub fn decode(bytes: &[u8]) -> Option<Progress> {
        let record: Record = serde_json::from_slice(bytes).ok()?;
        (record.v == VERSION).then_some(record.progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_of_format_1_opens() {
        let stored = include_bytes!("../../../../tests/compat/removal-1.json");
        assert_eq!(Progress::decode(stored), Some(Progress::Uninstalled));
    }
}
